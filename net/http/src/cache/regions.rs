//! Serves `/api/v1/regions`, which is REGION STATUS as JSON.

use std::sync::Arc;

use axum::extract::State as With;
use axum::response::Response;
use ringlane_resp::Value;

use crate::cache::classes::report;
use crate::cache::maps::{pairs, text};
use crate::cache::operation::{Level, run_command};
use crate::problem::Problem;
use crate::state::State;

/// Get the status of the links to other regions
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/regions", tag = "server", responses(
    (status = 200, description = "This region's name, and the state, lag and counters of each link", content_type = "application/json"),
)))]
pub async fn region_status(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    let reply = run_command(&state, Level::Async, &[b"REGION", b"STATUS"]).await?;
    report(&state, &region_status_json(&reply))
}

/// Converts the reply to REGION STATUS in RESP2, where every array is a map.
pub fn region_status_json(reply: &Value) -> serde_json::Value {
    if let Value::Array(_) = reply {
        pairs(reply).map(|(name, value)| (name, region_status_json(value))).collect()
    } else if let Value::Integer(number) = reply {
        (*number).into()
    } else {
        text(reply).into()
    }
}
