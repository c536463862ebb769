//! Serves `/api/v1/classes` and `/api/v1/origins`, which are the subcommands of CLASS.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Request, State as With};
use axum::http::header::CACHE_CONTROL;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use ringlane_resp::Value;
use ringlane_store::{CLASS_OPTIONS, CompressedSizes};
use serde::{Deserialize, Serialize};

use crate::body;
use crate::cache::maps::{count, elements, field, pairs, text};
use crate::cache::operation::{Level, key_of, run_command};
use crate::cache::value::answer;
use crate::command::parse;
use crate::conditions::check_untagged;
use crate::memory::Hold;
use crate::problem::Problem;
use crate::state::State;

const PREFIX: &str = "/api/v1/classes/";

/// The prefix of a class, and the options of CLASS SET under their names.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(expecting = "an object with `prefix`")]
struct Policy {
    prefix: String,
    #[serde(flatten)]
    options: BTreeMap<String, OptionValue>,
}

/// The value of an option. In a response it is always a string.
#[derive(Debug, Deserialize, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(
    untagged,
    expecting = "an option must be a string, a whole number, a boolean or an array of strings"
)]
pub enum OptionValue {
    Text(String),
    Number(u64),
    Flag(bool),
    List(Vec<String>),
}

/// A class. Its policy has only the options that differ from their defaults.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Class {
    name: String,
    policy: Policy,
    stats: ClassStats,
}

/// The statistics of a class on this node.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ClassStats {
    keys: u64,
    bytes: u64,
    hits: u64,
    misses: u64,
    stale_hits: u64,
    evictions: u64,
    leases: u64,
    loads: u64,
    /// The writes that the origin has not accepted yet.
    undelivered: u64,
    /// The keys whose values are compressed.
    compressed_keys: u64,
    /// The length of those values before compression.
    plain_bytes: u64,
    /// Their length after compression.
    stored_bytes: u64,
    /// The quotient of the two lengths, or 1 if no value is compressed.
    compression_ratio: f64,
}

/// The health of an origin, as this node sees it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Origin {
    name: String,
    /// False if the latest call failed.
    healthy: bool,
    calls: u64,
    failures: u64,
    refusals: u64,
    queued: u64,
    #[cfg_attr(test, schema(required))]
    last_error: Option<String>,
}

impl OptionValue {
    fn into_word(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
            Self::Flag(flag) => if flag { "yes" } else { "no" }.to_owned(),
            Self::List(list) => list.join(","),
        }
    }
}

impl Class {
    /// Combines an element of CLASS LIST with the reply of CLASS STATS.
    fn of(listed: &Value, all_stats: &Value) -> Option<Self> {
        let (name, prefix) = (text(field(listed, "name"))?, text(field(listed, "prefix"))?);
        let options = pairs(listed)
            .filter(|(option, _)| !["name", "prefix"].contains(option))
            .filter_map(|(option, value)| {
                Some((option.to_owned(), OptionValue::Text(text(value)?)))
            })
            .collect();
        let numbers = field(all_stats, &name);
        let number = |name| count(field(numbers, name)).unwrap_or(0);
        let compressed = CompressedSizes {
            keys: number("compressed_keys"),
            plain_bytes: number("plain_bytes"),
            stored_bytes: number("stored_bytes"),
        };
        let stats = ClassStats {
            keys: number("keys"),
            bytes: number("bytes"),
            hits: number("hits"),
            misses: number("misses"),
            stale_hits: number("stale_hits"),
            evictions: number("evictions"),
            leases: number("leases"),
            loads: number("loads"),
            undelivered: number("undelivered"),
            compressed_keys: compressed.keys,
            plain_bytes: compressed.plain_bytes,
            stored_bytes: compressed.stored_bytes,
            compression_ratio: compressed.ratio(),
        };
        Some(Self { name, policy: Policy { prefix, options }, stats })
    }
}

async fn all_classes(state: &State) -> Result<Vec<Class>, Problem> {
    let list = run_command(state, Level::Async, &[b"CLASS", b"LIST"]).await?;
    let numbers = run_command(state, Level::Async, &[b"CLASS", b"STATS"]).await?;
    Ok(elements(&list).iter().filter_map(|listed| Class::of(listed, &numbers)).collect())
}

pub(super) fn report(state: &State, document: &impl Serialize) -> Result<Response, Problem> {
    let response = answer(StatusCode::OK, document, Hold::nothing(&state.memory))?;
    Ok(([(CACHE_CONTROL, "no-store")], response).into_response())
}

fn no_class() -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "the class does not exist")
}

/// List the classes
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/classes", tag = "classes", responses(
    (status = 200, description = "The policy and the statistics of each class", body = Vec<Class>),
)))]
pub async fn list_classes(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    report(&state, &all_classes(&state).await?)
}

/// Read a class
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/classes/{name}", tag = "classes", params(("name" = String, Path, pattern = "^[A-Za-z0-9_-]{1,64}$")), responses(
    (status = 200, description = "The policy and the statistics of the class", body = Class),
)))]
pub async fn get_class(With(state): With<Arc<State>>, uri: Uri) -> Result<Response, Problem> {
    let name = key_of(&uri, PREFIX)?;
    let classes = all_classes(&state).await?;
    report(&state, classes.iter().find(|class| class.name.as_bytes() == name).ok_or_else(no_class)?)
}

/// Define a class
///
/// Creates the class or replaces its whole policy. The prefix of an existing class cannot change.
#[cfg_attr(test, utoipa::path(put, path = "/api/v1/classes/{name}", tag = "classes", params(("name" = String, Path, pattern = "^[A-Za-z0-9_-]{1,64}$")), request_body = Policy, responses(
    (status = 204, description = "The policy is in force"),
)))]
pub async fn put_class(
    With(state): With<Arc<State>>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let (parts, body) = request.into_parts();
    let name = key_of(&parts.uri, PREFIX)?;
    check_untagged(&parts.headers)?;
    body::check_whole(&parts)?;
    let (bytes, _hold) = body::read(&state, &parts.headers, body).await?;
    let Policy { prefix, options } =
        parse(&bytes, "a policy: {\"prefix\": \"user:\", \"ttl\": \"10m\"}")?;
    if options.len() > CLASS_OPTIONS.len() {
        return Err(Problem::bad(format!(
            "a class has only the options {}",
            CLASS_OPTIONS.join(", ")
        )));
    }
    let options: Vec<String> =
        options.into_iter().flat_map(|(option, value)| [option, value.into_word()]).collect();
    let mut command: Vec<&[u8]> = vec![b"CLASS", b"SET", &name, prefix.as_bytes()];
    command.extend(options.iter().map(String::as_bytes));
    run_command(&state, Level::Async, &command).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Delete a class
///
/// Its keys remain in the cache.
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/classes/{name}", tag = "classes", params(("name" = String, Path, pattern = "^[A-Za-z0-9_-]{1,64}$")), responses(
    (status = 204, description = "The class was deleted"),
)))]
pub async fn delete_class(
    With(state): With<Arc<State>>,
    request: Parts,
) -> Result<StatusCode, Problem> {
    let name = key_of(&request.uri, PREFIX)?;
    check_untagged(&request.headers)?;
    let reply = run_command(&state, Level::Async, &[b"CLASS", b"DEL", &name]).await?;
    if reply == Value::Integer(1) { Ok(StatusCode::NO_CONTENT) } else { Err(no_class()) }
}

/// List the origins
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/origins", tag = "classes", responses(
    (status = 200, description = "The health of each origin", body = Vec<Origin>),
)))]
pub async fn list_origins(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    let reply = run_command(&state, Level::Async, &[b"CLASS", b"ORIGINS"]).await?;
    let origins = pairs(&reply).map(|(name, health)| {
        let number = |name| count(field(health, name)).unwrap_or(0);
        Origin {
            name: name.to_owned(),
            healthy: number("healthy") == 1,
            calls: number("calls"),
            failures: number("failures"),
            refusals: number("refusals"),
            queued: number("queued"),
            last_error: text(field(health, "last_error")),
        }
    });
    report(&state, &origins.collect::<Vec<_>>())
}
