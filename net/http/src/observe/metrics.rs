//! The server's numbers, for Prometheus. The lanes report them as they do for INFO; all else is done here.

use std::sync::Arc;

use axum::extract::State as With;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use ringlane_serve::metrics::prometheus;

use crate::observe::reports;
use crate::problem::Problem;
use crate::state::State;

/// `GET /metrics`: all numbers of this node, in the text format of Prometheus.
#[cfg_attr(test, utoipa::path(get, path = "/metrics", tag = "server", responses(
    (status = 200, description = "All numbers of this node", body = String, content_type = prometheus::CONTENT),
)))]
pub async fn page(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    let reports = reports(&state).await?;
    let live = state.live();
    let page = prometheus::page(&state.lanes.facts(&state.settings, &live, &reports));
    Ok(([(CONTENT_TYPE, prometheus::CONTENT)], page).into_response())
}
