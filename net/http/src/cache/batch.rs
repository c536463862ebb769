//! Serves `/api/v1/batch`, which runs many operations in one request. The operations are independent: a failure of one
//! does not stop the others.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State as With;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};

use crate::body::{self, ChunkedBody};
use crate::cache::backing::Backing;
use crate::cache::conditional::Target;
use crate::cache::metadata;
use crate::cache::numbers::{Delta, Ttl};
use crate::cache::operation::{
    Condition, Level, Operation, Options, Told, Write, deleted, found, incremented, results,
    written,
};
use crate::cache::queries::WriteQuery;
use crate::cache::value::seconds;
use crate::cache::versioned::{Document, Entry, Status};
use crate::command::parse;
use crate::conditions::{Preconditions, check_untagged};
use crate::memory::Hold;
use crate::pool::Batch;
use crate::problem::Problem;
use crate::state::State;

/// The maximum number of operations in one request.
const OPERATIONS_MAX: usize = 10_000;

/// One operation.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
enum Each {
    Get(Key),
    Set(Entry),
    Delete(Key),
    Increment(Growing),
}

#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `key`")]
struct Key {
    key: String,
    #[serde(default)]
    #[cfg_attr(test, schema(schema_with = crate::openapi::level_with_default))]
    consistency_level: Level,
}

#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object with `key`, and `by` if it is not 1")]
struct Growing {
    key: String,
    #[serde(default)]
    #[cfg_attr(test, schema(value_type = i64, default = 1, minimum = -9_007_199_254_740_991_i64, maximum = 9_007_199_254_740_991_i64))]
    by: Delta,
    /// The time to live in seconds, applied if the key has no expiry yet.
    #[serde(default)]
    #[cfg_attr(test, schema(value_type = Option<u64>, minimum = 1, maximum = 3_155_760_000_u64))]
    ttl: Option<Ttl>,
    #[serde(default)]
    #[cfg_attr(test, schema(schema_with = crate::openapi::level_with_default))]
    consistency_level: Level,
}

/// The outcome of one operation.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(untagged)]
enum Outcome {
    Entry(Box<Document>),
    Number { key: String, number: i64, ttl: Option<u64> },
    Deleted { key: String, deleted: bool },
    Failed { key: String, error: String },
}

impl Each {
    fn key(&self) -> &str {
        match self {
            Self::Get(Key { key, .. }) | Self::Delete(Key { key, .. }) => key,
            Self::Set(entry) => &entry.key,
            Self::Increment(growing) => &growing.key,
        }
    }

    fn options(&self) -> Options {
        match self {
            Self::Get(key) | Self::Delete(key) => {
                Options { ttl: None, consistency_level: key.consistency_level }
            }
            Self::Set(entry) => entry.options(),
            Self::Increment(growing) => {
                Options { ttl: growing.ttl, consistency_level: growing.consistency_level }
            }
        }
    }

    /// Whether it involves a lease or an origin in a way that a transaction cannot express.
    fn runs_alone(&self, state: &State) -> bool {
        let backing = Backing::of(state, self.key().as_bytes());
        match self {
            Self::Get(_) => backing.fills_misses,
            Self::Set(_) => backing.writes_through(),
            Self::Delete(_) => backing.writes_to_origin(),
            Self::Increment(_) => false,
        }
    }

    async fn run_alone(&self, state: &State) -> Result<Outcome, Problem> {
        let (key, preconditions) = (self.key().to_owned(), Preconditions::default());
        let target = Target { key: key.clone().into(), options: self.options(), preconditions };
        Ok(match self {
            Self::Get(_) => {
                Document::new(&target.key, &target.read_entry(state).await?, Status::Found).into()
            }
            Self::Set(entry) => {
                let written =
                    target.write(state, &entry.value, &WriteQuery::default(), Told::Entry).await?;
                Document::written(entry.clone(), written).into()
            }
            Self::Delete(_) => {
                target.delete(state, None).await?;
                Outcome::Deleted { key, deleted: true }
            }
            Self::Increment(growing) => {
                let (number, ttl_ms) = target.increment(state, growing.by).await?;
                Outcome::Number { key, number, ttl: seconds(ttl_ms) }
            }
        })
    }

    fn transaction(&self, told: Told) -> Operation {
        let (key, options, backing) = (self.key().as_bytes(), self.options(), Backing::default());
        match self {
            Self::Get(_) => Operation::read(key, options, told),
            Self::Set(entry) => {
                let write =
                    Write { value: &entry.value, query: &WriteQuery::default(), backing, told };
                Operation::write(key, write, options, Condition::None)
            }
            Self::Delete(_) => {
                Operation::delete(key, options.consistency_level, Condition::None, backing)
            }
            Self::Increment(growing) => Operation::increment(key, growing.by, options),
        }
    }

    fn outcome(&self, results: Vec<ringlane_resp::Value>) -> Result<Outcome, Problem> {
        let key = self.key().to_owned();
        Ok(match self {
            Self::Get(_) => Document::new(key.as_bytes(), &found(results)?, Status::Found).into(),
            Self::Set(entry) => {
                Document::written(entry.clone(), written(&results, Condition::None)?).into()
            }
            Self::Delete(_) => {
                let deleted = deleted(&results, Condition::None, Backing::default()).is_ok();
                Outcome::Deleted { key, deleted }
            }
            Self::Increment(_) => {
                let (number, ttl_ms) = incremented(&results)?;
                Outcome::Number { key, number, ttl: seconds(ttl_ms) }
            }
        })
    }

    /// Appends its outcome to a JSON array that has been opened.
    fn report(&self, outcome: Result<Outcome, Problem>, array: &mut Vec<u8>) {
        let outcome = outcome.unwrap_or_else(|problem| Outcome::Failed {
            key: self.key().to_owned(),
            error: problem.text().to_owned(),
        });
        if array.len() > 1 {
            array.push(b',');
        }
        serde_json::to_writer(array, &outcome).expect("texts and numbers");
    }
}

impl From<Document> for Outcome {
    fn from(document: Document) -> Self {
        Self::Entry(Box::new(document))
    }
}

/// Runs the operations in order, and returns their outcomes in JSON. Consecutive transactions are sent together.
async fn run(state: &State, mut rest: &[Each], hold: &mut Hold) -> Result<Vec<u8>, Problem> {
    let keys: Vec<_> = rest.iter().map(|each| each.key().as_bytes()).collect();
    let told = Told::Entry.extended(metadata::is_available(state, keys).await?);
    let mut array = vec![b'['];
    while let Some(first) = rest.first() {
        let mut commands = Batch::default();
        let together = rest.iter().take_while(|each| !each.runs_alone(state));
        let places: Vec<_> =
            together.map(|each| each.transaction(told).join(&mut commands)).collect();
        let taken = places.len().max(1);
        if places.is_empty() {
            first.report(Box::pin(first.run_alone(state)).await, &mut array);
        } else {
            let answers = state.pool.ask(&commands).await?;
            for (each, (places, omitted)) in rest.iter().zip(places) {
                each.report(
                    results(&answers, places, &omitted).and_then(|it| each.outcome(it)),
                    &mut array,
                );
            }
        }
        hold.grow_to(array.capacity())?;
        rest = &rest[taken..];
    }
    array.push(b']');
    Ok(array)
}

/// Run several operations
///
/// The operations run in order, and each has its own result or error.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/batch", tag = "entries", request_body = Vec<Each>, responses(
    (status = 200, description = "The outcome of each operation, in the order of the request", body = Vec<Outcome>),
)))]
pub async fn batch(
    With(state): With<Arc<State>>,
    head: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    check_untagged(&head)?;
    let (bytes, mut hold) = body::read(&state, &head, body).await?;
    let wanted = "an array of operations: [{\"get\": {\"key\": \"k\"}}, …]";
    let all: Vec<Each> = parse(&bytes, wanted)?;
    if all.len() > OPERATIONS_MAX {
        return Err(Problem::bad(format!(
            "a request may contain at most {OPERATIONS_MAX} operations"
        )));
    }
    let outcomes = state.pool.in_time(run(&state, &all, &mut hold)).await?;
    Ok(([(CONTENT_TYPE, "application/json")], ChunkedBody::body(outcomes, hold)?).into_response())
}
