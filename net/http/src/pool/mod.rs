//! Keeps a thread's pool of connections to the lanes. Each connection carries one request at a time, so a blocked or slow
//! command delays no other request. A connection whose state is unchanged is kept for reuse, up to a limit. The others
//! are closed. A connection never changes its user, so nothing that one user leaves on it, or that ends that user's
//! connections, affects another.

mod answers;
mod batch;
mod connection;
mod idle;
pub mod reads;

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use axum::http::HeaderValue;
use axum::response::Response;
use ringlane_base::LaneId;
use ringlane_resp::Value;
use ringlane_serve::{Courier, Lanes};
use ringlane_settings::LiveSettings;

pub use answers::Answers;
pub use batch::{Batch, Words, may_change};
pub use connection::LaneConnection;

use crate::live::LiveCache;
use crate::long_requests::within;
use crate::memory::Memory;
use crate::problem::Problem;
use crate::sender::Sender;
use crate::state::time_limit;
use idle::{Idle, Kind};

/// How often a request moves to a new connection because the cluster's primary has changed.
const MOVES_MAX: usize = 4;

/// The connections of one thread.
pub struct Pool {
    live: Arc<LiveCache>,
    lanes: Lanes,
    /// The lane to which new connections are handed, so that the thread's requests travel together.
    lane: LaneId,
    memory: Arc<Memory>,
    courier: Arc<Courier>,
    idle: Arc<Idle>,
}

impl Pool {
    /// The pool of the first thread.
    pub fn new(live: Arc<LiveCache>, lanes: Lanes, memory: Arc<Memory>) -> Self {
        let idle = Idle::first(lanes.count());
        Self { live, lanes, lane: LaneId(0), memory, courier: Arc::default(), idle }
    }

    /// The pool of another lane's thread.
    pub fn for_lane(&self, lane: LaneId, live: Arc<LiveCache>, memory: Arc<Memory>) -> Self {
        let idle = self.idle.sibling(lane.index());
        Self { live, lanes: self.lanes.clone(), lane, memory, courier: Arc::default(), idle }
    }

    /// The task that must run on the pool's thread.
    pub fn courier(&self) -> impl Future<Output = ()> + use<> {
        let (lanes, courier) = (self.lanes.clone(), Arc::clone(&self.courier));
        async move { lanes.run_courier(&courier).await }
    }

    /// Runs the commands in order and returns their replies.
    ///
    /// # Errors
    /// There was no connection, it broke, or the answers took too long or too much memory. Some of the commands may
    /// have run.
    pub async fn ask(&self, batch: &Batch) -> Result<Answers, Problem> {
        let live = self.live.get();
        let time = time_limit(&live.http);
        let asking = pin!(async {
            let result = self.ask_untimed(batch, &live).await;
            let is_answered = result.as_ref().is_ok_and(|it| it.count() == batch.commands());
            if !is_answered && self.lanes.are_in_cluster() && !self.lanes.serve_on() {
                // The node is stopping. The client's connection closes, which sends it to another node.
                pending::<()>().await;
            }
            result
        });
        within(time, asking).await.unwrap_or_else(|| Err(connection::too_late(time)))
    }

    async fn ask_untimed(&self, batch: &Batch, live: &LiveSettings) -> Result<Answers, Problem> {
        let _busy = self.idle.begin_request();
        let preparation =
            reads::PREPARATION.try_with(Arc::clone).ok().filter(|_| batch.needs_primary());
        let kind = match preparation {
            Some(_) if batch.only_reads() => Kind::Reader,
            Some(_) => Kind::Prepared,
            None if batch.needs_primary() => Kind::Usual,
            None => Kind::Local,
        };
        let mut connection = if batch.needs_new_connection() {
            Box::pin(self.open()).await?
        } else {
            self.take(kind, live).await?
        };
        let answers = self.exchange(&mut connection, preparation.as_deref(), batch).await?;
        if answers.count() < batch.commands() {
            return Box::pin(self.finish_on_new_connection(preparation.as_deref(), batch, answers))
                .await;
        }
        if batch.leaves_no_trace() {
            self.idle.keep(kind, connection, live);
        }
        Ok(answers)
    }

    async fn exchange(
        &self,
        connection: &mut LaneConnection,
        preparation: Option<&Batch>,
        batch: &Batch,
    ) -> Result<Answers, Problem> {
        if let Some(preparation) = preparation {
            let answers = connection.exchange(preparation, &self.memory).await?;
            if answers.count() < preparation.commands() {
                return Ok(Answers::new(Vec::new(), Vec::new(), true, answers.hold));
            }
            answers.success(preparation.commands())?;
        }
        connection.exchange(batch, &self.memory).await
    }

    /// Runs the rest of a batch on a new connection, as far as that is safe. In the layout `single`, connections close
    /// when the primary changes.
    async fn finish_on_new_connection(
        &self,
        preparation: Option<&Batch>,
        batch: &Batch,
        mut answers: Answers,
    ) -> Result<Answers, Problem> {
        for _ in 0..MOVES_MAX {
            if answers.count() == batch.commands() || !self.lanes.are_in_cluster() {
                break;
            }
            let Some(rest) = batch.rest(answers.count(), !answers.is_cut_short()) else { break };
            // If MULTI was refused, the commands behind it have run.
            if rest.kept < answers.count() && matches!(answers.get(rest.kept)?, Value::Error(_)) {
                break;
            }
            let more =
                async { self.exchange(&mut self.open().await?, preparation, &rest.batch).await };
            // The cause must not hide that a part of the batch has run.
            let more = more.await.map_err(|_| connection::broken())?;
            answers.splice(rest.kept, &more, rest.restoring)?;
        }
        if answers.count() == 0 { Err(connection::broken()) } else { Ok(answers) }
    }

    /// Serves a request that has chosen its kind of reads, and adds a token to the response.
    pub async fn serve_prepared(
        &self,
        preparation: Batch,
        serve: impl Future<Output = Response>,
    ) -> Response {
        let mut response = reads::PREPARATION.scope(Arc::new(preparation), serve).await;
        // The request has run, so its response must not be replaced by an error.
        if let Ok(Value::Bulk(token)) = self.in_time(self.token()).await
            && let Ok(token) = HeaderValue::from_bytes(&token)
        {
            response.headers_mut().insert(reads::TOKEN, token);
        }
        response
    }

    /// A token covers everything that its node has answered, on any connection.
    async fn token(&self) -> Result<Value, Problem> {
        let live = self.live.get();
        let mut connection = self.take(Kind::Local, &live).await?;
        let answers = connection.exchange(&Batch::of(&[b"CLIENT", b"TOKEN"]), &self.memory).await?;
        self.idle.keep(Kind::Local, connection, &live);
        answers.success(1)
    }

    /// Limits exchanges with the lanes to `http-timeout`, apart from their wait for memory.
    ///
    /// # Errors
    /// They failed or took too long.
    pub async fn in_time<T>(
        &self,
        exchanges: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let time = time_limit(&self.live.get().http);
        within(time, pin!(exchanges)).await.unwrap_or_else(|| Err(connection::too_late(time)))
    }

    /// Opens a new connection outside the pool.
    ///
    /// # Errors
    /// No connection can be opened.
    pub async fn open(&self) -> Result<LaneConnection, Problem> {
        let (sender, courier) = (Sender::current(&self.live.get())?, Arc::clone(&self.courier));
        LaneConnection::open(&self.lanes, self.lane, courier, sender, &self.memory).await
    }

    async fn take(&self, kind: Kind, live: &LiveSettings) -> Result<LaneConnection, Problem> {
        let sender = Sender::current(live)?;
        let mut connection = match self.idle.take(kind, &sender, live) {
            Some(connection) => connection,
            None => Box::pin(self.take_over_or_open(kind, &sender, live)).await?,
        };
        connection.pass_to(sender);
        Ok(connection)
    }

    async fn take_over_or_open(
        &self,
        kind: Kind,
        sender: &Sender,
        live: &LiveSettings,
    ) -> Result<LaneConnection, Problem> {
        let take_over = |is_urgent| {
            self.idle.take_over(kind, sender, live, is_urgent)?.move_here(&self.courier)
        };
        match take_over(false) {
            Some(connection) => Ok(connection),
            // Idle connections count towards `maxclients`, and must not keep a request out.
            None => self.open().await.or_else(|problem| take_over(true).ok_or(problem)),
        }
    }
}
