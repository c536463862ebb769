//! This module decides whether an error of PostgreSQL may pass.

use ringlane_serve::OriginAnswer;
use tokio_postgres::error::SqlState;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The key or the value is invalid, whatever the other rows hold.
    Data,
    /// The row does not fit the other rows, whose own writes may still be on their way.
    Conflict,
    /// The login has failed, or the user lacks a privilege.
    Credentials,
    /// A prepared statement is missing or its name is taken. A new connection does not have that problem.
    StaleStatement,
    Other,
}

/// The first prefix that matches a SQLSTATE gives its cause.
const CAUSES: [(&str, Cause); 13] = [
    ("23001", Cause::Conflict), // ON DELETE RESTRICT
    ("23503", Cause::Conflict), // a foreign key
    ("23505", Cause::Conflict), // a unique index
    ("23P01", Cause::Conflict), // an exclusion constraint
    ("22", Cause::Data),
    ("23", Cause::Data),    // NOT NULL and CHECK
    ("44", Cause::Data),    // a view's check option
    ("54000", Cause::Data), // a value that is too large for an index
    ("P0001", Cause::Data), // RAISE EXCEPTION
    ("28", Cause::Credentials),
    ("42501", Cause::Credentials),
    ("26000", Cause::StaleStatement),
    ("42P05", Cause::StaleStatement),
];

impl Cause {
    pub fn of(error: &tokio_postgres::Error) -> Self {
        let Some(error) = error.as_db_error() else { return Self::Other };
        // PgBouncer gives all its errors this code.
        if *error.code() == SqlState::PROTOCOL_VIOLATION
            && error.message().contains("authentication failed")
        {
            return Self::Credentials;
        }
        let found = CAUSES.iter().find(|(prefix, _)| error.code().code().starts_with(prefix));
        found.map_or(Self::Other, |(_, cause)| *cause)
    }

    /// The cause of an error that came before the server had seen the key or the value.
    pub fn apart_from_data(self) -> Self {
        if self == Self::Data { Self::Other } else { self }
    }

    pub fn answer(self, reason: String) -> Result<OriginAnswer, String> {
        match self {
            Self::Data => Ok(OriginAnswer::Refused(reason)),
            Self::Conflict | Self::Credentials | Self::StaleStatement => {
                Ok(OriginAnswer::RefusedForNow(reason))
            }
            Self::Other => Err(reason),
        }
    }
}
