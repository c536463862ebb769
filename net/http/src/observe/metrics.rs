//! Serves `/metrics` for Prometheus. The lanes report their numbers as they do for INFO, and this thread formats them.

use std::sync::Arc;

use axum::extract::State as With;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use ringlane_serve::metrics::prometheus;

use crate::observe::reports;
use crate::problem::Problem;
use crate::state::State;

/// Get the metrics in the Prometheus text format
#[cfg_attr(test, utoipa::path(get, path = "/metrics", tag = "server", responses(
    (status = 200, description = "All metrics of this node", body = String, content_type = prometheus::CONTENT),
)))]
pub async fn page(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    state.require(&[b"INFO"])?;
    let reports = reports(&state).await?;
    let live = state.live();
    let page = prometheus::page(&state.lanes.facts(&state.settings, &live, &reports));
    Ok(([(CONTENT_TYPE, prometheus::CONTENT)], page).into_response())
}
