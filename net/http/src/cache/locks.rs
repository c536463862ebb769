//! Serves `/api/v1/locks/{key}`, which takes, renews and releases a lock with a fencing token.

use std::sync::Arc;

use axum::extract::State as With;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use ringlane_resp::Value;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cache::maps::text;
use crate::cache::numbers::{Milliseconds, Stamp};
use crate::cache::operation::{Level, key_of, run_command};
use crate::cache::value::{answer, query};
use crate::conditions::check_untagged;
use crate::memory::Hold;
use crate::problem::Problem;
use crate::state::State;

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Acquisition {
    /// The milliseconds from now until the lock expires.
    #[cfg_attr(test, param(value_type = u64, minimum = 1, maximum = 3_600_000))]
    lease: Milliseconds<1>,
    /// The milliseconds to wait while another client holds the lock. The default is 0.
    #[cfg_attr(test, param(value_type = Option<u64>, maximum = 3_600_000))]
    wait: Option<Milliseconds<0>>,
    /// Locks use at least `quorum`.
    #[serde(default)]
    #[cfg_attr(test, param(value_type = Option<Level>, inline))]
    consistency_level: Level,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Renewal {
    /// The token with which the lock was granted.
    #[cfg_attr(test, param(value_type = String, pattern = "^[0-9]+$"))]
    token: Stamp,
    /// The milliseconds from now until the lock expires.
    #[cfg_attr(test, param(value_type = u64, minimum = 1, maximum = 3_600_000))]
    lease: Milliseconds<1>,
    /// Locks use at least `quorum`.
    #[serde(default)]
    #[cfg_attr(test, param(value_type = Option<Level>, inline))]
    consistency_level: Level,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Release {
    /// The token with which the lock was granted.
    #[cfg_attr(test, param(value_type = String, pattern = "^[0-9]+$"))]
    token: Stamp,
    /// Locks use at least `quorum`.
    #[serde(default)]
    #[cfg_attr(test, param(value_type = Option<Level>, inline))]
    consistency_level: Level,
}

/// A lock that was granted.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Lock {
    /// The fencing token, a decimal number that is greater than those of earlier holders.
    token: String,
}

/// Take a lock
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/locks/{key}", tag = "locks", params(("key" = String, Path, min_length = 1), Acquisition), responses(
    (status = 200, description = "The lock was granted", body = Lock),
    (status = 409, description = "Another client holds the lock", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn lock(With(state): With<Arc<State>>, request: Parts) -> Result<Response, Problem> {
    let (key, terms) = read::<Acquisition>(&request)?;
    let lease = terms.lease.0.to_string();
    let wait = terms.wait.filter(|ms| ms.0 > 0).map(|ms| ms.0.min(state.wait_ms_max()).to_string());
    let mut command: Vec<&[u8]> = vec![b"LOCK", &key, lease.as_bytes()];
    command.extend(wait.iter().flat_map(|ms| [&b"WAIT"[..], ms.as_bytes()]));
    let token = text(&run_command(&state, terms.consistency_level, &command).await?)
        .ok_or_else(|| Problem::new(StatusCode::CONFLICT, "another client holds the lock"))?;
    answer(StatusCode::OK, &Lock { token }, Hold::nothing(&state.memory))
}

/// Renew a lock
#[cfg_attr(test, utoipa::path(put, path = "/api/v1/locks/{key}", tag = "locks", params(("key" = String, Path, min_length = 1), Renewal), responses(
    (status = 204, description = "The lock was renewed"),
    (status = 409, description = "The token does not hold the lock", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn renew_lock(
    With(state): With<Arc<State>>,
    request: Parts,
) -> Result<Response, Problem> {
    let (key, terms) = read::<Renewal>(&request)?;
    let lease = terms.lease.0.to_string();
    let command: [&[u8]; 4] = [b"LOCK.RENEW", &key, terms.token.as_bytes(), lease.as_bytes()];
    run_as_holder(&state, terms.consistency_level, &command).await
}

/// Release a lock
#[cfg_attr(test, utoipa::path(delete, path = "/api/v1/locks/{key}", tag = "locks", params(("key" = String, Path, min_length = 1), Release), responses(
    (status = 204, description = "The lock was released"),
    (status = 409, description = "The token does not hold the lock", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn unlock(With(state): With<Arc<State>>, request: Parts) -> Result<Response, Problem> {
    let (key, terms) = read::<Release>(&request)?;
    run_as_holder(&state, terms.consistency_level, &[b"UNLOCK", &key, terms.token.as_bytes()]).await
}

fn read<T: DeserializeOwned>(request: &Parts) -> Result<(Vec<u8>, T), Problem> {
    check_untagged(&request.headers)?;
    Ok((key_of(&request.uri, "/api/v1/locks/")?, query(&request.uri)?))
}

async fn run_as_holder(
    state: &State,
    level: Level,
    command: &[&[u8]],
) -> Result<Response, Problem> {
    if run_command(state, level, command).await? == Value::Integer(1) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    Err(Problem::new(
        StatusCode::CONFLICT,
        "this token does not hold the lock, which may have expired",
    ))
}
