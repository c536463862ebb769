//! Monitors the server. Every few seconds the lanes report their metrics, as they do for INFO. The results are kept for
//! an hour and compared with the thresholds of the alerts.

mod alerts;
mod history;
mod measure;
pub mod metrics;
#[cfg(test)]
mod rules;
mod watcher;
mod webhook;

pub use alerts::summary as alert_summary;
pub use watcher::Watcher;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::State as With;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use ringlane_serve::AlertState;
use ringlane_serve::metrics::report::LaneReport;
use serde::Serialize;
use tokio::time::timeout;

use crate::problem::Problem;
use crate::state::State;
use history::History;

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(5);
/// A lane that takes longer to report counts as hanging.
const REPORT_TIME_MAX: Duration = Duration::from_secs(4);

/// The history of samples.
#[derive(Default)]
pub struct Observed(Mutex<History>);

impl Observed {
    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The numbers of all lanes, with the latencies of commands.
///
/// # Errors
/// A lane is busy, or the server is shutting down.
pub async fn reports(state: &State) -> Result<Vec<LaneReport>, Problem> {
    let asked = state.lanes.ask_for_reports(true);
    let asked =
        asked.map_err(|_| Problem::busy("the server cannot report its metrics at the moment"))?;
    let reports = timeout(REPORT_TIME_MAX, asked.all()).await;
    let reports =
        reports.map_err(|_| Problem::busy("a lane did not report its metrics in time"))?;
    reports.ok_or_else(|| Problem::busy("the server is shutting down"))
}

/// Get the metrics of the last hour
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/history", tag = "server", responses(
    (status = 200, description = "This node's metrics over the last hour", body = history::Page),
)))]
pub async fn page(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    state.require(&[b"INFO"])?;
    let page = state.observed.lock().page();
    let page = serde_json::to_string(&page).expect("names and numbers");
    Ok(([(CONTENT_TYPE, "application/json")], page).into_response())
}

/// An alert and its state
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Alert {
    name: &'static str,
    /// `ok`, `pending` or `firing`.
    state: &'static str,
    /// When the alert entered this state.
    since_unix_ms: u64,
    /// The measured value, or null if there was nothing to measure or the alert is turned off.
    value: Option<f64>,
    /// The threshold. 0 means that the alert is turned off.
    threshold: f64,
    /// What it means when the alert fires.
    summary: &'static str,
}

/// List the alerts and their states
#[cfg_attr(test, utoipa::path(get, path = "/alerts", tag = "server", responses(
    (status = 200, description = "All alerts", body = [Alert]),
)))]
pub async fn alerts(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    state.require(&[b"INFO"])?;
    let alert = |it: &AlertState| Alert {
        name: it.name,
        state: it.phase.name(),
        since_unix_ms: it.since_unix_ms,
        value: it.value,
        threshold: it.threshold,
        summary: it.summary,
    };
    let all: Vec<Alert> = state.lanes.alerts().iter().map(alert).collect();
    let all = serde_json::to_string(&all).expect("names and numbers");
    Ok(([(CONTENT_TYPE, "application/json")], all).into_response())
}
