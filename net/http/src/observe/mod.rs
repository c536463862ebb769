//! Looks at the server's numbers all the time: every few seconds the lanes report them, as they do for INFO. What comes
//! of that is kept for an hour, for people who look later, and held against the thresholds of the alerts.

mod alerts;
mod history;
mod measure;
pub mod metrics;
#[cfg(test)]
mod rules;
mod watcher;
mod webhook;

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

/// Time between two looks.
const INTERVAL: Duration = Duration::from_secs(5);
/// A lane that takes longer to report is not well.
const REPORT_TIME_MAX: Duration = Duration::from_secs(4);

/// What has been seen.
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
/// A lane is busy, or the server ends.
pub async fn reports(state: &State) -> Result<Vec<LaneReport>, Problem> {
    let asked = state.lanes.ask_for_reports(true);
    let asked = asked.map_err(|_| Problem::busy("the server takes no question now"))?;
    let reports = timeout(REPORT_TIME_MAX, asked.all()).await;
    let reports = reports.map_err(|_| Problem::busy("a lane has not reported its numbers"))?;
    reports.ok_or_else(|| Problem::busy("the server is about to end"))
}

/// `GET /api/v1/history`: the last hour of this node in numbers.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/history", tag = "server", responses(
    (status = 200, description = "The last hour of this node", body = history::Page),
)))]
pub async fn page(With(state): With<Arc<State>>) -> Response {
    let page = state.observed.lock().page();
    let page = serde_json::to_string(&page).expect("names and numbers");
    ([(CONTENT_TYPE, "application/json")], page).into_response()
}

/// An alert and its state
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Alert {
    name: &'static str,
    /// `ok`, `pending` or `firing`.
    state: &'static str,
    /// Since when that is so.
    since_unix_ms: u64,
    /// The number that it goes by. Null: there is nothing that it could go by, or it is turned off.
    value: Option<f64>,
    /// 0: it is turned off.
    threshold: f64,
    /// What is wrong while it fires.
    summary: &'static str,
}

/// `GET /alerts`: what is out of the ordinary, and what is not.
#[cfg_attr(test, utoipa::path(get, path = "/alerts", tag = "server", responses(
    (status = 200, description = "All alerts", body = [Alert]),
)))]
pub async fn alerts(With(state): With<Arc<State>>) -> Response {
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
    ([(CONTENT_TYPE, "application/json")], all).into_response()
}
