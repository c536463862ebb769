//! Keeps a pool of connections to the lanes. Each connection carries one request at a time, so a blocked or slow
//! command delays no other request. A connection whose state is unchanged is kept for reuse, up to a limit. The others
//! are closed. A connection never changes its user, so nothing that one user leaves on it, or that ends that user's
//! connections, affects another.

mod answers;
mod batch;
mod connection;
pub mod reads;

use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::http::HeaderValue;
use axum::response::Response;
use ringlane_resp::Value;
use ringlane_serve::Lanes;
use ringlane_settings::Settings;
use tokio::time::{sleep, timeout};

pub use answers::Answers;
pub use batch::{Batch, Words, may_change};
pub use connection::LaneConnection;

use crate::memory::Memory;
use crate::problem::Problem;
use crate::sender::Sender;
use crate::state::time_limit;

/// The maximum number of idle connections in each list.
const IDLE_MAX: usize = 64;
/// How long an idle connection is kept, unless `timeout` would make the lanes close it earlier.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// How often a request moves to a new connection because the cluster's primary has changed.
const MOVES_MAX: usize = 4;

/// The idle connections, with the most recently used last.
pub struct Pool {
    settings: Arc<Settings>,
    lanes: Lanes,
    memory: Arc<Memory>,
    idle: Arc<Mutex<Idle>>,
    /// The connections for commands about this node. They are kept apart, because the others may be relayed.
    idle_local: Arc<Mutex<Idle>>,
    /// The connections for requests that choose their kind of reads. Those that only read are kept apart for the same
    /// reason.
    idle_prepared: Arc<Mutex<Idle>>,
    idle_readers: Arc<Mutex<Idle>>,
}

#[derive(Default)]
struct Idle {
    connections: Vec<(Instant, LaneConnection)>,
    /// Whether a task is running that closes expired connections.
    is_watched: bool,
}

impl Idle {
    fn take(&mut self, sender: &Sender) -> Option<(Instant, LaneConnection)> {
        let latest =
            self.connections.iter().rposition(|(_, connection)| connection.suits(sender))?;
        Some(self.connections.remove(latest))
    }
}

fn lock(idle: &Mutex<Idle>) -> MutexGuard<'_, Idle> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Pool {
    pub fn new(settings: Arc<Settings>, lanes: Lanes, memory: Arc<Memory>) -> Self {
        let (idle, idle_local, idle_prepared, idle_readers) = Default::default();
        Self { settings, lanes, memory, idle, idle_local, idle_prepared, idle_readers }
    }

    /// Runs the commands in order and returns their replies.
    ///
    /// # Errors
    /// There was no connection, it broke, or the answers took too long or too much memory. Some of the commands may
    /// have run.
    pub async fn ask(&self, batch: &Batch) -> Result<Answers, Problem> {
        let preparation =
            reads::PREPARATION.try_with(Arc::clone).ok().filter(|_| batch.needs_primary());
        let idle = match preparation {
            Some(_) if batch.only_reads() => &self.idle_readers,
            Some(_) => &self.idle_prepared,
            None if batch.needs_primary() => &self.idle,
            None => &self.idle_local,
        };
        let asking = async {
            let mut connection = if batch.needs_new_connection() {
                self.open().await?
            } else {
                self.take(idle).await?
            };
            let answers = self.exchange(&mut connection, preparation.as_deref(), batch).await?;
            if answers.count() < batch.commands() {
                return Box::pin(self.go_on(preparation.as_deref(), batch, answers)).await;
            }
            if batch.leaves_no_trace() {
                self.keep(idle, connection);
            }
            Ok(answers)
        };
        self.in_time(async {
            let result = asking.await;
            let is_answered = result.as_ref().is_ok_and(|it| it.count() == batch.commands());
            if !is_answered && self.lanes.are_in_cluster() && !self.lanes.serve_on() {
                // The node is stopping. The client's connection closes, which sends it to another node.
                pending::<()>().await;
            }
            result
        })
        .await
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
    async fn go_on(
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
        let mut connection = self.take(&self.idle_local).await?;
        let answers = connection.exchange(&Batch::of(&[b"CLIENT", b"TOKEN"]), &self.memory).await?;
        self.keep(&self.idle_local, connection);
        answers.success(1)
    }

    /// Limits exchanges with the lanes to `http-timeout`.
    ///
    /// # Errors
    /// They failed or took too long.
    pub async fn in_time<T>(
        &self,
        exchanges: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        let time = time_limit(&self.settings.live().http);
        timeout(time, exchanges).await.unwrap_or_else(|_| Err(connection::too_late(time)))
    }

    /// Opens a new connection outside the pool.
    ///
    /// # Errors
    /// No connection can be opened.
    pub async fn open(&self) -> Result<LaneConnection, Problem> {
        LaneConnection::open(&self.lanes, Sender::current(&self.settings.live())?, &self.memory)
            .await
    }

    async fn take(&self, idle: &Mutex<Idle>) -> Result<LaneConnection, Problem> {
        let (time, sender) = (self.idle_time(), Sender::current(&self.settings.live())?);
        loop {
            let last = lock(idle).take(&sender);
            match last {
                Some((since, mut connection)) if since.elapsed() < time && connection.is_open() => {
                    connection.pass_to(sender);
                    return Ok(connection);
                }
                Some(_) => {}
                None => return self.open().await,
            }
        }
    }

    fn keep(&self, list: &Arc<Mutex<Idle>>, connection: LaneConnection) {
        let mut idle = lock(list);
        if idle.connections.len() >= IDLE_MAX {
            // The oldest may belong to a user who has gone.
            idle.connections.remove(0);
        }
        idle.connections.push((Instant::now(), connection));
        if !std::mem::replace(&mut idle.is_watched, true) {
            tokio::spawn(watch(Arc::clone(list), self.idle_time()));
        }
    }

    fn idle_time(&self) -> Duration {
        let closed_after = self.settings.live().timeout_seconds.map(u64::from);
        closed_after.map_or(IDLE_TIME_MAX, |it| IDLE_TIME_MAX.min(Duration::from_secs(it) / 2))
    }
}

/// Closes connections that were not used for some time, until none is left.
async fn watch(idle: Arc<Mutex<Idle>>, time: Duration) {
    loop {
        sleep(time).await;
        let mut idle = lock(&idle);
        idle.connections.retain(|(since, _)| since.elapsed() < time);
        if idle.connections.is_empty() {
            idle.is_watched = false;
            return;
        }
    }
}
