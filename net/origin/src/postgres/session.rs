//! This module runs statements on one connection. Each call is one transaction and leaves nothing behind, neither a setting
//! nor a prepared statement. A pooler may thus give each call to another server, and each call sees the current schema.
//!
//! A call usually takes one round trip. It takes a second if the server must first describe the statement.

use std::sync::Arc;

use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Column, Error, Row, SimpleQueryMessage};

use super::connection::Driver;
use super::values::Parameter;

/// The parameters for the key, the value and the version.
const PLACEHOLDERS: [&str; 3] = ["$1", "$2", "$3"];

/// Finds the statements with which the driver has looked up types in this transaction. It would never close them.
const LOOKUPS: &str = "SELECT name FROM pg_catalog.pg_prepared_statements \
                       WHERE name ~ '^s[0-9]+$' AND prepare_time >= pg_catalog.now()";

pub struct Transaction<'a> {
    /// Begins the transaction.
    pub begin: &'a str,
    pub sql: &'a str,
    /// The key, the value and the version.
    pub values: [Option<&'a [u8]>; 3],
    pub is_load: bool,
    /// Follows `sql`.
    pub epilogue: Option<&'a str>,
    /// All statements of the origin.
    pub statements: [Option<&'a str>; 3],
}

pub enum StatementError {
    /// The statement has not run, and the session must be closed because its transaction is still open.
    Describing(Error),
    /// The transaction has ended.
    Running(Error),
}

pub struct Session {
    client: Client,
    driver: Driver,
    known: KnownTypes,
    _counted: Arc<()>,
}

/// What the driver has learned about types. It must do so inside a transaction, since its lookups take several steps.
#[derive(Default)]
struct KnownTypes {
    has_described_load: bool,
    has_custom_types: bool,
}

impl Session {
    /// The session holds `counted` for as long as it is open.
    pub fn new(client: Client, driver: Driver, counted: Arc<()>) -> Self {
        Self { client, driver, known: KnownTypes::default(), _counted: counted }
    }

    pub fn is_open(&mut self) -> bool {
        self.driver.is_open()
    }

    /// Says goodbye to the server, without waiting for it.
    pub fn close(self) {
        let Self { client, mut driver, .. } = self;
        drop(client);
        driver.is_open();
    }

    /// Returns the row of a load. The outer error means that the connection has failed.
    pub async fn run(
        &mut self,
        transaction: &Transaction<'_>,
    ) -> Result<Result<Option<Row>, StatementError>, String> {
        let Self { client, driver, known, .. } = self;
        driver.run(async { Ok(transaction.run(client, known).await) }, |_| {}).await
    }
}

impl Transaction<'_> {
    async fn run(
        &self,
        client: &Client,
        known: &mut KnownTypes,
    ) -> Result<Option<Row>, StatementError> {
        let needs_types = (self.is_load && !known.has_described_load)
            || self.parameters().iter().any(Parameter::depends_on_type);
        let (begin, types) = if needs_types {
            let types = Box::pin(self.begin_and_describe(client, known)).await;
            (None, types.map_err(StatementError::Describing)?)
        } else {
            (Some(self.begin), declared_types(self.sql).to_vec())
        };
        // The driver sends each request when it is first polled. After an error, COMMIT rolls back.
        let (started, row, ended, committed) = tokio::join!(
            biased;
            execute_if_any(client, begin),
            self.execute(client, &types),
            execute_if_any(client, self.epilogue),
            client.batch_execute("COMMIT"),
        );
        match started.and(row).and_then(|row| ended.and(committed).map(|()| row)) {
            // A procedure that commits cannot run inside a transaction.
            Err(error) if error.code() == Some(&SqlState::INVALID_TRANSACTION_TERMINATION) => {
                Box::pin(self.execute(client, &types)).await
            }
            result => result,
        }
        .map_err(StatementError::Running)
    }

    fn parameters(&self) -> [Parameter<'_>; 3] {
        [0, 1, 2]
            .map(|at| Parameter(self.values[at].filter(|_| self.sql.contains(PLACEHOLDERS[at]))))
    }

    async fn execute(&self, client: &Client, types: &[Type]) -> Result<Option<Row>, Error> {
        let parameters = self.parameters();
        let parameters = parameters.iter().map(|it| it as &(dyn ToSql + Sync));
        let parameters: Vec<_> = parameters.zip(types.iter().cloned()).collect();
        if self.is_load {
            client.query_typed_opt(self.sql, &parameters).await
        } else {
            client.execute_typed(self.sql, &parameters).await.map(|_| None)
        }
    }

    /// Returns the types of the parameters. The transaction's locks keep them from changing.
    async fn begin_and_describe(
        &self,
        client: &Client,
        known: &mut KnownTypes,
    ) -> Result<Vec<Type>, Error> {
        let declared = declared_types(self.sql);
        let (started, statement) = tokio::join!(
            biased;
            client.batch_execute(self.begin),
            client.prepare_typed(self.sql, &declared),
        );
        let statement = started.and(statement)?;
        let types = statement.params().to_vec();
        let has_custom_types = (types.iter().chain(statement.columns().iter().map(Column::type_)))
            .any(|it| Type::from_oid(it.oid()).is_none());
        // This closes the statement at the server.
        drop(statement);
        if has_custom_types && !known.has_custom_types {
            self.finish_lookups(client).await?;
            known.has_custom_types = true;
        }
        known.has_described_load |= self.is_load;
        Ok(types)
    }

    /// Makes the driver look up the types of all statements, and then removes its means to do so. If a later schema has
    /// another type, the lookup fails with 26000, and the call is repeated on a new connection.
    async fn finish_lookups(&self, client: &Client) -> Result<(), Error> {
        for sql in self.statements.into_iter().flatten() {
            client.batch_execute("SAVEPOINT lookup").await?;
            // A mistake in one statement must not break the others.
            drop(client.prepare_typed(sql, &declared_types(sql)).await);
            client.batch_execute("ROLLBACK TO lookup; RELEASE lookup").await?;
        }
        for message in client.simple_query(LOOKUPS).await? {
            if let SimpleQueryMessage::Row(row) = message
                && let Some(name) = row.try_get(0)?
            {
                client.batch_execute(&format!("DEALLOCATE {name}")).await?;
            }
        }
        Ok(())
    }
}

/// The server infers the types of the parameters that the statement uses. The others must be given one.
fn declared_types(sql: &str) -> [Type; 3] {
    PLACEHOLDERS.map(|it| if sql.contains(it) { Type::UNKNOWN } else { Type::TEXT })
}

async fn execute_if_any(client: &Client, sql: Option<&str>) -> Result<(), Error> {
    match sql {
        Some(sql) => client.batch_execute(sql).await,
        None => Ok(()),
    }
}
