//! Serves `/health` and `/ready` for supervisors and load balancers. They reveal nothing else, so they need no
//! password.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State as With;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use ringlane_base::LaneId;
use ringlane_command::renames;
use ringlane_serve::Caller;
use ringlane_serve::metrics::readiness;
use tokio::time::timeout;

use crate::problem::Problem;
use crate::state::State;

/// A lane that takes longer to respond is unhealthy. Long commands are offloaded, so they do not delay the response.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

const WELL: &str = "{\"status\":\"ok\"}";

fn well() -> Response {
    ([(CONTENT_TYPE, "application/json")], WELL).into_response()
}

/// Check liveness
///
/// Succeeds if every lane responds. If it keeps failing, restart the server.
#[cfg_attr(test, utoipa::path(get, path = "/health", tag = "server", security(()), responses(
    (status = 200, description = "Every lane responds", body = Status),
    (status = 503, description = "A lane does not respond", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn health(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    for lane in 0..state.lanes.count() {
        // An error reply, such as LOADING, also shows that the lane is alive.
        ask(&state, LaneId(lane as u16), &[b"PING"]).await?;
    }
    Ok(well())
}

/// Check readiness
///
/// Succeeds if the server serves clients and, in a cluster, all shards are served. If it fails, send clients to another
/// server. Under `cluster-allow-reads-when-down`, it also succeeds while the server answers only reads.
#[cfg_attr(test, utoipa::path(get, path = "/ready", tag = "server", security(()), responses(
    (status = 200, description = "The server is ready for clients", body = Status),
    (status = 503, description = "The server is not ready for clients", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn ready(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    // INFO involves every lane.
    let answer = ask(&state, LaneId(0), &[renames::name_to_send("INFO"), b"server"]).await?;
    if answer.starts_with(b"-") {
        return Err(Problem::of_command(answer[1..].trim_ascii()));
    }
    match readiness::read(&String::from_utf8_lossy(&answer)) {
        Ok(None) => Ok(well()),
        Ok(Some(limit)) => {
            let body = serde_json::json!({ "status": "ok", "detail": limit }).to_string();
            Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
        }
        Err(why_not) => Err(Problem::busy(why_not.to_owned())),
    }
}

/// The response to a successful check.
#[cfg(test)]
#[derive(utoipa::ToSchema)]
pub struct Status {
    /// Always `ok`.
    #[allow(dead_code, reason = "describes what `WELL` says")]
    status: String,
    /// Present if the server is ready for reads only.
    #[allow(dead_code, reason = "describes what `ready` says")]
    #[schema(nullable = false)]
    detail: Option<String>,
}

async fn ask(state: &State, lane: LaneId, words: &[&[u8]]) -> Result<Vec<u8>, Problem> {
    let sent = state.lanes.run_on(lane, Caller::default(), words);
    let answer =
        sent.map_err(|_| Problem::busy("the server cannot accept commands at the moment"))?;
    match timeout(ANSWER_TIME_MAX, answer.recv_async()).await {
        Ok(Ok(answer)) => Ok(answer.to_bytes()),
        Ok(Err(_)) => Err(Problem::busy("the server is shutting down")),
        Err(_) => {
            let time = ANSWER_TIME_MAX.as_secs();
            Err(Problem::busy(format!("a lane did not respond within {time} s")))
        }
    }
}
