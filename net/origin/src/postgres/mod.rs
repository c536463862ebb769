//! This module runs the statements of a PostgreSQL origin on a pool of connections.

mod connection;
mod handshake;
mod limited;
mod listener;
mod ssl_options;
mod values;

use std::cell::RefCell;
use std::time::Instant;

use ringlane_serve::{OriginAction, OriginAnswer, OriginJob};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row, Statement};

pub use self::connection::Endpoint;
use self::connection::{Driver, describe};
pub use self::listener::listen;
use self::values::{Parameter, Value};
use crate::IDLE_MAX;
use crate::failure::too_large;

/// The parameters for the key, the value and the version.
const PLACEHOLDERS: [&str; 3] = ["$1", "$2", "$3"];
/// The SQLSTATE prefixes of errors that the data causes: invalid data, a constraint, a view's check option, a value that
/// is too large for an index, and `RAISE EXCEPTION`.
const REFUSALS: [&str; 5] = ["22", "23", "44", "54000", "P0001"];

/// Holds something for each statement of an origin.
struct Statements<T> {
    load: Option<T>,
    store: Option<T>,
    delete: Option<T>,
}

struct Session {
    client: Client,
    driver: Driver,
    /// Each is prepared at its first use, so that a mistake in one does not break the others.
    prepared: Statements<Statement>,
}

pub struct PostgresOrigin {
    endpoint: Endpoint,
    sql: Statements<String>,
    /// A call connects only if this is empty, so there are never more sessions than concurrent calls.
    idle: RefCell<Vec<(Instant, Box<Session>)>>,
}

impl PostgresOrigin {
    pub fn new(
        endpoint: Endpoint,
        load: String,
        store: Option<String>,
        delete: Option<String>,
    ) -> Self {
        let sql = Statements { load: Some(load), store, delete };
        Self { endpoint, sql, idle: RefCell::default() }
    }

    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// A call that fails or is cancelled closes its connection. A new one sees a changed schema or a new primary.
    pub async fn call(&self, job: &OriginJob) -> Result<OriginAnswer, String> {
        let mut session = match self.take_idle() {
            Some(session) => session,
            None => Box::pin(self.open()).await?,
        };
        let Session { client, driver, prepared } = &mut *session;
        let answer = driver.run(self.execute(client, prepared, job), |_| {}).await?;
        self.idle.borrow_mut().push((Instant::now(), session));
        Ok(answer)
    }

    fn take_idle(&self) -> Option<Box<Session>> {
        let mut idle = self.idle.borrow_mut();
        let expired = idle.partition_point(|(since, _)| since.elapsed() > IDLE_MAX);
        idle.drain(..expired);
        std::iter::from_fn(|| idle.pop())
            .find_map(|(_, mut session)| session.driver.is_open().then_some(session))
    }

    async fn open(&self) -> Result<Box<Session>, String> {
        let (client, driver) = self.endpoint.connect().await?;
        let prepared = Statements { load: None, store: None, delete: None };
        Ok(Box::new(Session { client, driver, prepared }))
    }

    async fn execute(
        &self,
        client: &Client,
        prepared: &mut Statements<Statement>,
        job: &OriginJob,
    ) -> Result<OriginAnswer, String> {
        let (name, sql, prepared, value) = match &job.action {
            OriginAction::Load => ("load", &self.sql.load, &mut prepared.load, None),
            OriginAction::Store(it) => {
                ("store", &self.sql.store, &mut prepared.store, Some(&it[..]))
            }
            OriginAction::Delete => ("delete", &self.sql.delete, &mut prepared.delete, None),
        };
        let Some(sql) = sql else {
            return Ok(OriginAnswer::Refused(format!("the origin has no {name} statement")));
        };
        let is_used = PLACEHOLDERS.map(|placeholder| sql.contains(placeholder));
        let statement = match prepared {
            Some(statement) => &*statement,
            None => prepared.insert(prepare(client, name, sql, is_used).await?),
        };
        let is_load = job.action == OriginAction::Load;
        let version = (!is_load).then(|| job.stamp.to_string());
        let values = [Some(job.key()), value, version.as_deref().map(str::as_bytes)];
        let values = [0, 1, 2].map(|index| Parameter(values[index].filter(|_| is_used[index])));
        let parameters = values.each_ref().map(|value| value as &(dyn ToSql + Sync));
        let result = if is_load {
            client.query_opt(statement, &parameters).await
        } else {
            client.execute(statement, &parameters).await.map(|_| None)
        };
        match result {
            Ok(Some(row)) => self.loaded(&row),
            Ok(None) if is_load => Ok(OriginAnswer::Absent),
            Ok(None) => Ok(OriginAnswer::Delivered),
            Err(error) if is_refusal(&error) => Ok(OriginAnswer::Refused(describe(&error))),
            Err(error) => Err(describe(&error)),
        }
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

/// The server infers the types of the parameters that the statement uses. The others must be given one.
async fn prepare(
    client: &Client,
    name: &str,
    sql: &str,
    is_used: [bool; 3],
) -> Result<Statement, String> {
    let types = is_used.map(|is_used| if is_used { Type::UNKNOWN } else { Type::TEXT });
    let result = client.prepare_typed(sql, &types).await;
    result.map_err(|error| format!("cannot prepare the {name} statement: {}", describe(&error)))
}

fn is_refusal(error: &tokio_postgres::Error) -> bool {
    error.code().is_some_and(|state| REFUSALS.iter().any(|prefix| state.code().starts_with(prefix)))
}
