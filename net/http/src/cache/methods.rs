//! This module implements the methods `SET` and `INCREMENT` of `/cache/{key}`, which take and return small JSON
//! documents.

use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::ETAG;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::body;
use crate::cache::numbers::{Delta, Ttl};
use crate::cache::operation::Told;
use crate::cache::queries::WriteQuery;
use crate::cache::value::{answer, query, seconds, target_of_write};
use crate::cache::versioned::stored_bytes;
use crate::command::parse;
use crate::conditions::tag_of;
use crate::problem::Problem;
use crate::state::State;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `value`")]
struct Set<'a> {
    #[serde(borrow)]
    value: &'a RawValue,
    ttl: Option<Ttl>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object such as {\"delta\": 5}")]
struct Increment {
    #[serde(default)]
    delta: Delta,
}

/// What the key holds after the request.
#[derive(Serialize)]
struct Outcome<'a, T> {
    key: &'a str,
    value: T,
    /// Seconds until the key expires, or null if it does not.
    ttl: Option<u64>,
}

/// Stores `value`, and returns it as it was sent. A `ttl` in the body takes precedence over one in the query.
pub async fn set(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let query: WriteQuery = query(&parts.uri)?;
    let mut target = target_of_write(&parts, query.options())?;
    let (bytes, hold) = body::read(state, &parts.headers, body).await?;
    let Set { value, ttl } = parse(&bytes, "{\"value\": \"v\", \"ttl\": 60}")?;
    let stored = stored_bytes(value).map_err(|error| Problem::bad(format!("ERR {error}")))?;
    target.options.ttl = ttl.or(target.options.ttl);
    // A class may change the expiry, which only the key's metadata shows.
    let has_class = state.live().classes.find(&target.key).is_some();
    let told = if has_class { Told::Entry } else { Told::Value };
    let written = target.write(state, &stored, &query, told).await?;
    let ttl = seconds(written.class_ttl_ms).or(target.options.ttl.map(|Ttl(seconds)| seconds));
    let outcome = Outcome { key: &String::from_utf8_lossy(&target.key), value, ttl };
    let response = written.metadata.add_header(answer(StatusCode::OK, &outcome, hold)?);
    Ok(([(ETAG, tag_of(&stored))], response).into_response())
}

/// Adds `delta`, or 1 if there is no body.
pub async fn increment(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let target = target_of_write(&parts, query(&parts.uri)?)?;
    let (bytes, hold) = body::read(state, &parts.headers, body).await?;
    let Increment { delta } =
        if bytes.is_empty() { Increment::default() } else { parse(&bytes, "{\"delta\": 1}")? };
    let (value, ttl_ms) = target.increment(state, delta).await?;
    let outcome =
        Outcome { key: &String::from_utf8_lossy(&target.key), value, ttl: seconds(ttl_ms) };
    answer(StatusCode::OK, &outcome, hold)
}
