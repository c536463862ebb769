//! Serves `/cache/{key}`, which is the value itself as bytes, text or JSON.

use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, ETAG, VARY};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::body::{self, ChunkedBody};
use crate::cache::conditional::Target;
use crate::cache::leases;
use crate::cache::media::{Accepted, MediaType, is_json};
use crate::cache::numbers::Delta;
use crate::cache::operation::{Options, Told, key_of};
use crate::cache::queries::{DeleteQuery, ReadQuery, WriteQuery};
use crate::command::parse;
use crate::conditions::{Preconditions, tag_of};
use crate::memory::Hold;
use crate::problem::Problem;
use crate::sender::check_write;
use crate::state::State;

pub const PREFIX: &str = "/cache/";
const INCREMENT: &str = "/increment";

/// Parses the query string.
pub fn query<T: DeserializeOwned>(uri: &Uri) -> Result<T, Problem> {
    let read = axum::extract::Query::<T>::try_from_uri(uri);
    read.map(|query| query.0).map_err(|error| {
        let text = error.body_text();
        let what = text.rsplit_once("query string: ").map_or(&*text, |(_, what)| what);
        Problem::bad(format!("the query string is invalid: {what}"))
    })
}

/// Parses a query string whose parameters are all optional.
fn optional_query<T: DeserializeOwned + Default>(uri: &Uri) -> Result<T, Problem> {
    if uri.query().is_some() { query(uri) } else { Ok(T::default()) }
}

/// Whether the path is `/cache/{key}/increment`. A key that ends in `/increment` has its slash as `%2F`.
pub fn is_increment(uri: &Uri) -> bool {
    let key = uri.path().strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(INCREMENT));
    key.is_some_and(|key| !key.is_empty())
}

/// The target of a GET whose path has the key after `prefix`.
///
/// # Errors
/// The URL is malformed, or it sets an expiry and the request may only read.
pub fn target_of_read(request: &Parts, prefix: &str, options: Options) -> Result<Target, Problem> {
    let key = key_of(&request.uri, prefix)?;
    if options.ttl.is_some() {
        check_write()?;
    }
    Ok(Target { key, options, preconditions: Preconditions::of_read(&request.headers) })
}

/// The target of a request that changes `/cache/{key}`.
pub fn target_of_write(request: &Parts, options: Options) -> Result<Target, Problem> {
    let key = key_of(&request.uri, PREFIX)?;
    Ok(Target { key, options, preconditions: Preconditions::of_write(&request.headers)? })
}

/// Read a value
///
/// Returns the value as bytes, text or JSON, as Accept selects. In JSON, a value that is not valid JSON becomes a
/// string.
#[cfg_attr(test, utoipa::path(get, path = "/cache/{key}", tag = "values", params(("key" = String, Path, min_length = 1), ReadQuery), responses(
    (status = 200, description = "The value", headers(("ETag" = String, description = "Identifies this version of the value"),
        ("Ringlane-State" = String, description = "With `lease`: hit or stale"),
        ("Ringlane-Lease" = String, description = "The token, if this request has taken the lease")), content(
        (Vec<u8> = "application/octet-stream"), (serde_json::Value = "application/json"), (String = "text/plain"))),
    (status = 404, description = "The key does not exist", body = crate::openapi::Problem, content_type = crate::problem::CONTENT, headers(
        ("Ringlane-State" = String, description = "With `lease`: miss or absent"),
        ("Ringlane-Lease" = String, description = "The token, if this request has taken the lease"))),
    (status = 503, description = "Another client still holds the lease, or the server is busy", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn get(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, _) = request.into_parts();
    let accepted = Accepted::of(&parts.headers)?;
    let query: ReadQuery = optional_query(&parts.uri)?;
    let target = target_of_read(&parts, PREFIX, query.options())?;
    query.check(&target.preconditions)?;
    let respond = |value| {
        let mut response =
            accepted.represent(value)?.respond(&parts.headers, false, &state.memory)?;
        response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
        Ok(response)
    };
    if let Some(lease) = query.lease {
        check_write()?;
        return Box::pin(leases::get(state, &target.key, lease, &query, respond)).await;
    }
    respond(target.read_value(state).await?)
}

/// Store a value
///
/// Stores the body unchanged. A body with a JSON Content-Type must be valid JSON. This path also accepts the methods
/// SET and INCREMENT, which OpenAPI cannot describe: see docs/http.md.
#[cfg_attr(test, utoipa::path(put, path = "/cache/{key}", tag = "values", params(("key" = String, Path, min_length = 1), WriteQuery),
    request_body(content((Vec<u8> = "application/octet-stream"), (serde_json::Value = "application/json"), (String = "text/plain"))),
    responses(
        (status = 201, description = "The key was created", headers(("ETag" = String), ("Ringlane-Version" = String))),
        (status = 204, description = "The key's value was replaced", headers(("ETag" = String), ("Ringlane-Version" = String))),
)))]
pub async fn put(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let query: WriteQuery = optional_query(&parts.uri)?;
    let target = target_of_write(&parts, query.options())?;
    body::check_whole(&parts)?;
    let (value, _hold) = body::read(state, &parts.headers, body).await?;
    let told = parts.headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let told = told.split(';').next().unwrap_or_default().trim();
    if told.eq_ignore_ascii_case(MediaType::Json.media_type()) && !is_json(&value) {
        return Err(Problem::bad(
            "the Content-Type is application/json, but the body is not valid JSON",
        ));
    }
    let written = target.write(state, &value, &query, Told::Value).await?;
    let status = if written.is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
    Ok(written.metadata.add_header((status, [(ETAG, tag_of(&value))]).into_response()))
}

/// Delete a key
#[cfg_attr(test, utoipa::path(delete, path = "/cache/{key}", tag = "values", params(("key" = String, Path, min_length = 1), DeleteQuery), responses(
    (status = 204, description = "The key was deleted, or the lease was ended"),
)))]
pub async fn delete(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, _) = request.into_parts();
    let query: DeleteQuery = optional_query(&parts.uri)?;
    let target = target_of_write(&parts, query.options())?;
    query.check(&target.preconditions)?;
    match &query.lease {
        Some(token) => leases::end(state, &target, token, query.absent).await?,
        None => target.delete(state, query.if_version.as_ref()).await?,
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The body of an increment.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object such as {\"by\": 5}")]
pub struct Step {
    /// The amount to add, which may be negative.
    #[serde(default)]
    #[cfg_attr(test, schema(value_type = i64, default = 1, minimum = -9_007_199_254_740_991_i64, maximum = 9_007_199_254_740_991_i64))]
    by: Delta,
}

/// The result of an increment.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Number {
    value: i64,
    /// The time to live in seconds, or null if the key does not expire.
    #[cfg_attr(test, schema(required))]
    ttl: Option<u64>,
}

/// Converts milliseconds to seconds, rounding up.
pub fn seconds(ttl_ms: Option<u64>) -> Option<u64> {
    ttl_ms.map(|ttl| ttl.div_ceil(1000))
}

/// Increment a number
///
/// A missing key starts at 0. `ttl` applies only if the key has no expiry yet.
#[cfg_attr(test, utoipa::path(post, path = "/cache/{key}/increment", tag = "values", params(("key" = String, Path, min_length = 1), Options),
    request_body(content = Option<Step>, description = "Without a body, the increment is 1"),
    responses((status = 200, description = "The new value", body = Number))))]
pub async fn increment(state: &State, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let mut target = target_of_write(&parts, query(&parts.uri)?)?;
    target.key.truncate(target.key.len() - INCREMENT.len());
    let (bytes, hold) = body::read(state, &parts.headers, body).await?;
    let step: Option<Step> = if bytes.is_empty() { None } else { parse(&bytes, "{\"by\": 1}")? };
    let (value, ttl_ms) = target.increment(state, step.unwrap_or_default().by).await?;
    answer(StatusCode::OK, &Number { value, ttl: seconds(ttl_ms) }, hold)
}

/// A response with a JSON document.
pub fn answer(
    status: StatusCode,
    document: &impl Serialize,
    hold: Hold,
) -> Result<Response, Problem> {
    let text = serde_json::to_vec(document).expect("texts and numbers");
    let head = [(CONTENT_TYPE, "application/json")];
    Ok((status, head, ChunkedBody::body(text, hold)?).into_response())
}
