//! This module runs the statements of a PostgreSQL origin on a pool of connections.

mod connection;
mod handshake;
mod limited;
mod listener;
mod own_writes;
mod session;
mod sqlstate;
mod ssl_options;
mod values;

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_serve::{Lanes, OriginAction, OriginAnswer, OriginJob};
use tokio::time::sleep;
use tokio_postgres::Row;

pub use self::connection::Endpoint;
use self::connection::{ConnectError, describe};
pub use self::listener::listen;
use self::session::{Session, StatementError, Transaction};
use self::sqlstate::Cause;
use self::values::Value;
use crate::failure::too_large;
use crate::growth::Usage;

/// A connection is closed once it has been idle for this long.
const IDLE_MAX: Duration = Duration::from_secs(10);

pub struct Statements {
    pub load: String,
    pub store: Option<String>,
    pub delete: Option<String>,
}

pub struct PostgresOrigin {
    endpoint: Endpoint,
    sql: Statements,
    /// Begins a transaction. Without its limits, the server would go on with one that has been abandoned.
    begin: String,
    /// Whether the cache listens to this database, and must recognise its own writes there.
    marks_writes: bool,
    /// The latest comes last and is reused first, so that the connections which are not needed stay idle.
    idle: RefCell<Vec<(Instant, Box<Session>)>>,
    /// Each session holds a clone of the first, and each attempt to connect one of the second.
    open: Arc<()>,
    opening: Arc<()>,
}

impl PostgresOrigin {
    pub fn new(endpoint: Endpoint, sql: Statements, marks_writes: bool) -> Self {
        let begin = format!(
            "BEGIN; SET LOCAL statement_timeout = {0}; SET LOCAL idle_in_transaction_session_timeout = {0}",
            endpoint.timeout.as_millis()
        );
        let (open, opening) = Default::default();
        Self { endpoint, sql, begin, marks_writes, idle: RefCell::default(), open, opening }
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    pub fn usage(&self, calls: usize) -> Usage {
        let [open, opening] = [&self.open, &self.opening].map(|it| Arc::strong_count(it) - 1);
        Usage { calls, open, opening }
    }

    /// Runs for ever.
    pub async fn close_idle_connections(&self) {
        loop {
            let oldest = self.idle.borrow().first().map(|(since, _)| since.elapsed());
            sleep(IDLE_MAX.saturating_sub(oldest.unwrap_or_default())).await;
            let mut idle = self.idle.borrow_mut();
            let expired = idle.partition_point(|(since, _)| since.elapsed() >= IDLE_MAX);
            idle.drain(..expired).for_each(|(_, session)| session.close());
        }
    }

    pub async fn call(&self, job: &OriginJob, lanes: &Lanes) -> Result<OriginAnswer, String> {
        let Statements { load, store, delete } = &self.sql;
        let statements @ [load, store, delete] =
            [Some(load.as_str()), store.as_deref(), delete.as_deref()];
        let (name, sql, value) = match &job.action {
            OriginAction::Load => ("load", load, None),
            OriginAction::Store(value) => ("store", store, Some(&value[..])),
            OriginAction::Delete => ("delete", delete, None),
        };
        let Some(sql) = sql else {
            return Ok(OriginAnswer::Refused(format!("the origin has no {name} statement")));
        };
        let is_load = job.action == OriginAction::Load;
        let version = (!is_load).then(|| job.stamp.to_string());
        let marked = (self.marks_writes && !is_load).then(|| {
            format!("{}; {}", self.begin, own_writes::begin(lanes.identity(), job.full_key()))
        });
        let transaction = Transaction {
            begin: marked.as_ref().unwrap_or(&self.begin),
            sql,
            values: [Some(job.key()), value, version.as_deref().map(str::as_bytes)],
            is_load,
            epilogue: marked.is_some().then_some(own_writes::END),
            statements,
        };
        self.run(name, &transaction).await
    }

    /// A call that fails or is cancelled closes its connection, since a new one may reach a new primary.
    async fn run(&self, name: &str, transaction: &Transaction<'_>) -> Result<OriginAnswer, String> {
        let (mut reused, mut may_repeat) = (self.take_idle(), true);
        loop {
            let mut session = match reused.take() {
                Some(session) => session,
                None => match Box::pin(self.open()).await {
                    Ok(session) => session,
                    Err(ConnectError { reason, cause }) => return cause.answer(reason),
                },
            };
            let (cause, reason, is_reusable) = match session.run(transaction).await? {
                Ok(row) => {
                    let answer = match row {
                        Some(row) => self.loaded(&row)?,
                        None if transaction.is_load => OriginAnswer::Absent,
                        None => OriginAnswer::Delivered,
                    };
                    self.keep(session);
                    return Ok(answer);
                }
                Err(StatementError::Describing(error)) => {
                    let reason =
                        format!("cannot prepare the {name} statement: {}", describe(&error));
                    (Cause::of(&error).apart_from_data(), reason, false)
                }
                Err(StatementError::Running(error)) => (Cause::of(&error), describe(&error), true),
            };
            match cause {
                Cause::StaleStatement if std::mem::take(&mut may_repeat) => continue,
                Cause::Data | Cause::Conflict | Cause::Credentials if is_reusable => {
                    self.keep(session);
                }
                Cause::Data
                | Cause::Conflict
                | Cause::Credentials
                | Cause::StaleStatement
                | Cause::Other => {}
            }
            return cause.answer(reason);
        }
    }

    fn take_idle(&self) -> Option<Box<Session>> {
        let mut idle = self.idle.borrow_mut();
        std::iter::from_fn(|| idle.pop())
            .find_map(|(_, mut session)| session.is_open().then_some(session))
    }

    fn keep(&self, session: Box<Session>) {
        self.idle.borrow_mut().push((Instant::now(), session));
    }

    async fn open(&self) -> Result<Box<Session>, ConnectError> {
        let _counted = Arc::clone(&self.opening);
        let (client, driver) = self.endpoint.connect().await?;
        Ok(Box::new(Session::new(client, driver, Arc::clone(&self.open))))
    }

    fn loaded(&self, row: &Row) -> Result<OriginAnswer, String> {
        if row.len() != 1 {
            return Err("the load statement must return one column; use to_jsonb for a row".into());
        }
        let bytes_max = self.endpoint.value_bytes_max;
        match row.try_get(0).map_err(|error| describe(&error))? {
            None => Ok(OriginAnswer::Absent),
            Some(Value(value)) if value.len() > bytes_max => Err(too_large(bytes_max)),
            Some(Value(value)) => {
                Ok(OriginAnswer::Loaded { value, ttl_ms: None, tags: Vec::new() })
            }
        }
    }
}
