//! `/api/v1/cluster`: how the cluster is. What it says comes from the node that this server is, and is what `ringlane
//! cluster status --json` prints.

use std::pin::Pin;
use std::sync::Arc;

use axum::extract::State as With;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

use crate::problem::Problem;
use crate::state::State;

type Told = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Tells how the cluster is, as JSON, or in one line why not.
pub type ClusterStatus = Arc<dyn Fn() -> Told + Send + Sync>;

/// `GET /api/v1/cluster`
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/cluster", tag = "server", responses(
    (status = 200, description = "Nodes, who leads, copies, and what moves", content_type = "application/json"),
    (status = 404, description = "This server is no node of a cluster", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn status(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    let Some(cluster) = &state.cluster else {
        let text = "this server is no node of a cluster: --join makes it one";
        return Err(Problem::new(StatusCode::NOT_FOUND, text));
    };
    let status = cluster().await.map_err(Problem::busy)?;
    Ok(([(CONTENT_TYPE, "application/json")], status).into_response())
}
