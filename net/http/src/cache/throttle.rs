//! Serves `/api/v1/throttle/{key}`, which applies a rate limit with `CL.THROTTLE`.

use std::sync::Arc;

use axum::extract::{Request, State as With};
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::Response;
use ringlane_resp::Value;
use serde::{Deserialize, Serialize};

use crate::body;
use crate::cache::operation::{Level, key_of, run_command, unexpected};
use crate::cache::value::{answer, query};
use crate::problem::Problem;
use crate::state::State;

/// The greatest value of each parameter.
const PARAMETER_MAX: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
struct Rate {
    /// A full bucket holds one token more than this.
    #[cfg_attr(test, param(maximum = 1_000_000_000))]
    burst: u64,
    /// The tokens that are added in each period.
    #[cfg_attr(test, param(minimum = 1, maximum = 1_000_000_000))]
    count: u64,
    /// The length of the period.
    #[cfg_attr(test, param(minimum = 1, maximum = 1_000_000_000))]
    seconds: u64,
    /// The tokens to take. The default is 1.
    #[cfg_attr(test, param(maximum = 1_000_000_000))]
    quantity: Option<u64>,
    #[serde(default)]
    #[cfg_attr(test, param(value_type = Option<Level>, inline))]
    consistency_level: Level,
}

/// The state of a rate limit.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RateLimit {
    limited: bool,
    limit: i64,
    remaining: i64,
    /// The seconds until a refused request can pass, or null if it has passed or never can.
    #[cfg_attr(test, schema(required))]
    retry_after: Option<i64>,
    /// The seconds until the bucket is full.
    reset_after: i64,
}

/// Apply a rate limit
///
/// Takes tokens from the key's bucket if it has enough.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/throttle/{key}", tag = "rate limits", params(("key" = String, Path, min_length = 1), Rate), responses(
    (status = 200, description = "The request may pass", body = RateLimit),
    (status = 429, description = "The request is over the limit", body = RateLimit,
        headers(("Retry-After" = u64, description = "The seconds until it can pass, if it ever can"))),
)))]
pub async fn throttle(
    With(state): With<Arc<State>>,
    request: Request,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let (key, rate) = (key_of(&parts.uri, "/api/v1/throttle/")?, query::<Rate>(&parts.uri)?);
    let numbers = [
        ("burst", 0, rate.burst),
        ("count", 1, rate.count),
        ("seconds", 1, rate.seconds),
        ("quantity", 0, rate.quantity.unwrap_or(1)),
    ];
    if let Some((name, least, _)) =
        numbers.iter().find(|(_, least, value)| !(*least..=PARAMETER_MAX).contains(value))
    {
        return Err(Problem::bad(format!(
            "{name} must be an integer from {least} to {PARAMETER_MAX}"
        )));
    }
    let (_, hold) = body::read(&state, &parts.headers, body).await?;
    let [burst, count, seconds, quantity] =
        numbers.map(|(.., value)| value.to_string().into_bytes());
    let command: [&[u8]; 6] = [b"CL.THROTTLE", &key, &burst, &count, &seconds, &quantity];
    let reply =
        run_command(&state, rate.consistency_level, &command).await.map_err(Problem::of_state)?;
    let limit = RateLimit::of(&reply).ok_or_else(unexpected)?;
    let mut response = answer(
        if limit.limited { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK },
        &limit,
        hold,
    )?;
    if let Some(seconds) = limit.retry_after {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    Ok(response)
}

impl RateLimit {
    fn of(reply: &Value) -> Option<Self> {
        use Value::Integer;
        let Value::Array(numbers) = reply else { return None };
        let [
            Integer(limited),
            Integer(limit),
            Integer(remaining),
            Integer(retry),
            Integer(reset_after),
        ] = numbers[..]
        else {
            return None;
        };
        Some(Self {
            limited: limited == 1,
            limit,
            remaining,
            retry_after: (retry >= 0).then_some(retry),
            reset_after,
        })
    }
}
