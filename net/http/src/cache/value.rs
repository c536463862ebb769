//! `/cache/{key}`: the value itself, as bytes, text or JSON.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State as With};
use axum::http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};

use crate::body::{self, Held};
use crate::cache::conditions::{Condition, is_known, is_wanted};
use crate::cache::media::{Form, is_json};
use crate::cache::operation::{
    Operation, Options, Told, deleted, incremented, key_of, read_value, step, tag_of, written,
};
use crate::command::parse;
use crate::memory::Hold;
use crate::problem::Problem;
use crate::state::State;

const PREFIX: &str = "/cache/";
const INCREMENT: &str = "/increment";

/// Reads what the address of a request says beside the key.
pub fn options(uri: &Uri) -> Result<Options, Problem> {
    let read = axum::extract::Query::<Options>::try_from_uri(uri);
    read.map(|query| query.0).map_err(|error| {
        let text = error.body_text();
        let what = text.rsplit_once("query string: ").map_or(&*text, |(_, what)| what);
        Problem::bad(format!("what the address says behind its `?` is wrong: {what}"))
    })
}

/// The key whose value the path is. One that ends like a request to increment has its slash as `%2F`.
fn key(uri: &Uri) -> Result<Vec<u8>, Problem> {
    if uri.path().ends_with(INCREMENT) {
        let problem =
            Problem::new(StatusCode::METHOD_NOT_ALLOWED, "a number is incremented by POST");
        return Err(problem.with(ALLOW, HeaderValue::from_static("POST")));
    }
    key_of(uri, PREFIX)
}

/// An answer that may be kept by who asks each time whether it still holds.
pub fn tagged(tag: String, content_type: &'static str, body: Body) -> Response {
    let head = [
        (CONTENT_TYPE, HeaderValue::from_static(content_type)),
        (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        // A value that looks like a page is none.
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    ];
    ([(ETAG, tag)], head, body).into_response()
}

/// The version that a reader asks for, or that it has already.
pub fn unless_known(head: &HeaderMap, tag: &str) -> Result<Option<Response>, Problem> {
    if !is_wanted(head, tag) {
        let text = "the value is another than If-Match wants";
        return Err(Problem::new(StatusCode::PRECONDITION_FAILED, text));
    }
    let known = || (StatusCode::NOT_MODIFIED, [(ETAG, tag.to_owned())]).into_response();
    Ok(is_known(head, tag).then(known))
}

/// The value of a key
///
/// As bytes, as text, or as JSON: a value that is no JSON is then a string.
#[cfg_attr(test, utoipa::path(get, path = "/cache/{key}", tag = "values", params(("key" = String, Path, min_length = 1), Options), responses(
    (status = 200, description = "The value", headers(("ETag" = String, description = "Names this version of the value")), content(
        (Vec<u8> = "application/octet-stream"), (serde_json::Value = "application/json"), (String = "text/plain"))),
)))]
pub async fn get(
    With(state): With<Arc<State>>,
    uri: Uri,
    head: HeaderMap,
) -> Result<Response, Problem> {
    let form = Form::wanted(&head)?;
    let value = read_value(&state, &key(&uri)?, options(&uri)?).await?;
    let tag = tag_of(&value);
    if let Some(response) = unless_known(&head, &tag)? {
        return Ok(response);
    }
    let body = Held::body(form.write(value)?, Hold::nothing(&state.memory))?;
    Ok(tagged(tag, form.content_type(), body))
}

/// Store the body
///
/// It is kept as it comes. One that says that it is JSON has to be.
#[cfg_attr(test, utoipa::path(put, path = "/cache/{key}", tag = "values", params(("key" = String, Path, min_length = 1), Options),
    request_body(content((Vec<u8> = "application/octet-stream"), (serde_json::Value = "application/json"), (String = "text/plain"))),
    responses(
        (status = 201, description = "The key is new", headers(("ETag" = String))),
        (status = 204, description = "The key had another value", headers(("ETag" = String))),
)))]
pub async fn put(With(state): With<Arc<State>>, request: Request) -> Result<Response, Problem> {
    let (Parts { uri, headers: head, .. }, body) = request.into_parts();
    let (key, options, condition) = (key(&uri)?, options(&uri)?, Condition::of(&head)?);
    let (value, _hold) = body::read(&state, &head, body).await?;
    let told = head.get(CONTENT_TYPE).and_then(|told| told.to_str().ok()).unwrap_or_default();
    let told = told.split(';').next().unwrap_or_default().trim();
    if told.eq_ignore_ascii_case(Form::Json.content_type()) && !is_json(&value) {
        return Err(Problem::bad("the body is no JSON, as its Content-Type says"));
    }
    let write = Operation::write(&key, &value, options, &condition, Told::Value);
    let is_new = written(&write.run(&state).await?)?.is_new;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT };
    Ok((status, [(ETAG, tag_of(&value))]).into_response())
}

/// Delete a key
#[cfg_attr(test, utoipa::path(delete, path = "/cache/{key}", tag = "values", params(("key" = String, Path, min_length = 1), Options), responses(
    (status = 204, description = "It is gone"),
)))]
pub async fn delete(
    With(state): With<Arc<State>>,
    uri: Uri,
    head: HeaderMap,
) -> Result<StatusCode, Problem> {
    let (options, condition) = (options(&uri)?, Condition::of(&head)?);
    let delete = Operation::delete(&key(&uri)?, options.consistency_level, &condition);
    deleted(&delete.run(&state).await?, &condition)?;
    Ok(StatusCode::NO_CONTENT)
}

/// How much a number grows.
#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields, expecting = "an object such as {\"by\": 5}")]
pub struct Step {
    /// May be negative.
    #[serde(default = "one", deserialize_with = "step")]
    #[cfg_attr(test, schema(default = 1, minimum = -9_007_199_254_740_991_i64, maximum = 9_007_199_254_740_991_i64))]
    by: i64,
}

fn one() -> i64 {
    1
}

/// A number after it has grown.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Number {
    value: i64,
    /// Seconds that the key stays; null: for good.
    #[cfg_attr(test, schema(required))]
    ttl: Option<u64>,
}

/// Milliseconds as seconds, of which the last counts whole.
pub fn seconds(ttl_ms: Option<u64>) -> Option<u64> {
    ttl_ms.map(|ttl| ttl.div_ceil(1000))
}

/// Add to a number
///
/// A key that is new begins at 0, and stays for `ttl`; one that has an expiry keeps it.
#[cfg_attr(test, utoipa::path(post, path = "/cache/{key}/increment", tag = "values", params(("key" = String, Path, min_length = 1), Options),
    request_body(content = Option<Step>, description = "Without a body it is 1"),
    responses((status = 200, description = "The number that it is now", body = Number))))]
pub async fn increment(
    With(state): With<Arc<State>>,
    request: Request,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let path = parts.uri.path();
    if !path.ends_with(INCREMENT) || path.len() <= PREFIX.len() + INCREMENT.len() {
        let text = "POST goes to /cache/KEY/increment; a value is stored by PUT";
        let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, text);
        return Err(problem.with(ALLOW, HeaderValue::from_static("GET, HEAD, PUT, DELETE")));
    }
    let (key, options) = (key_of(&parts.uri, PREFIX)?, options(&parts.uri)?);
    let (bytes, hold) = body::read(&state, &parts.headers, body).await?;
    let step = if bytes.is_empty() { None } else { parse(&bytes, "{\"by\": 1}")? };
    let Step { by } = step.unwrap_or(Step { by: 1 });
    let key = &key[..key.len() - INCREMENT.len()];
    let results = Operation::increment(key, by, options).run(&state).await;
    // The request is right, so what is wrong is what the key holds.
    let results = results.map_err(Problem::of_state)?;
    let (value, ttl_ms) = incremented(&results)?;
    answer(StatusCode::OK, &Number { value, ttl: seconds(ttl_ms) }, hold)
}

/// A document as JSON.
pub fn answer(
    status: StatusCode,
    document: &impl Serialize,
    hold: Hold,
) -> Result<Response, Problem> {
    let text = serde_json::to_vec(document).expect("texts and numbers");
    let head = [(CONTENT_TYPE, "application/json")];
    Ok((status, head, Held::body(text, hold)?).into_response())
}
