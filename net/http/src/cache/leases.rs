//! Takes and ends leases for requests to `/cache/{key}`. A write with a lease is an `Operation`.

use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use ringlane_resp::Value;

use crate::cache::conditional::Target;
use crate::cache::maps::bytes;
use crate::cache::numbers::{Milliseconds, Stamp};
use crate::cache::operation::{missing, run_command, unexpected};
use crate::cache::queries::ReadQuery;
use crate::problem::Problem;
use crate::state::State;

pub fn void() -> Problem {
    Problem::new(
        StatusCode::PRECONDITION_FAILED,
        "the lease is no longer valid: it has ended, or the key has changed or been invalidated",
    )
}

/// Runs LEASE.GET. `respond` makes the response if there is a value.
pub async fn get(
    state: &State,
    key: &[u8],
    Milliseconds(lease_ms): Milliseconds<1>,
    query: &ReadQuery,
    respond: impl FnOnce(Vec<u8>) -> Result<Response, Problem>,
) -> Result<Response, Problem> {
    let wait = query.wait.map_or(lease_ms, |wait| wait.0).min(state.wait_ms_max()).to_string();
    let (lease, stale_ms) = (lease_ms.to_string(), query.stale.map(|ms| ms.to_string()));
    let mut command: Vec<&[u8]> =
        vec![b"LEASE.GET", key, lease.as_bytes(), b"WAIT", wait.as_bytes()];
    command.extend(stale_ms.iter().flat_map(|ms| [&b"STALE"[..], ms.as_bytes()]));
    let reply = run_command(state, query.options().consistency_level, &command).await?;
    let Value::Array(reply) = reply else { return Err(unexpected()) };
    let [outcome, value, token] = <[Value; 3]>::try_from(reply).map_err(|_| unexpected())?;
    // The client needs its token even if the value cannot be sent.
    let mut response = if let Value::Bulk(value) = value {
        respond(value).into_response()
    } else if bytes(&outcome) == Some(b"busy") {
        Problem::busy("another client holds the lease and has not stored a value yet")
            .into_response()
    } else {
        missing().into_response()
    };
    let head = response.headers_mut();
    for (name, value) in [("ringlane-state", outcome), ("ringlane-lease", token)] {
        if let Some(Ok(value)) = bytes(&value).map(HeaderValue::from_bytes) {
            head.insert(name, value);
        }
    }
    // An HTTP cache must not give the token to another client.
    head.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Runs LEASE.END.
pub async fn end(
    state: &State,
    target: &Target,
    token: &Stamp,
    absent: Option<Milliseconds<1>>,
) -> Result<(), Problem> {
    let absent = absent.map(|ms| ms.0.to_string());
    let mut command: Vec<&[u8]> = vec![b"LEASE.END", &target.key, token.as_bytes()];
    command.extend(absent.iter().flat_map(|ms| [&b"ABSENT"[..], ms.as_bytes()]));
    let reply = run_command(state, target.options.consistency_level, &command).await?;
    if reply == Value::Integer(1) { Ok(()) } else { Err(void()) }
}
