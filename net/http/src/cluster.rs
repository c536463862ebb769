//! Serves `/api/v1/cluster`, which returns the same document as `ringlane cluster status --json`. The status comes from
//! this node's control plane.

use std::pin::Pin;
use std::sync::Arc;

use axum::extract::State as With;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

use crate::problem::Problem;
use crate::state::State;

type Told = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Returns the cluster's status as JSON, or a one-line error.
pub type ClusterStatus = Arc<dyn Fn() -> Told + Send + Sync>;

/// Get the cluster's status
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/cluster", tag = "server", responses(
    (status = 200, description = "The cluster's health, nodes and shards", content_type = "application/json"),
    (status = 404, description = "This server is not part of a cluster", body = crate::openapi::Problem, content_type = crate::problem::CONTENT),
)))]
pub async fn status(With(state): With<Arc<State>>) -> Result<Response, Problem> {
    state.require(&[b"INFO"])?;
    let Some(cluster) = &state.cluster else {
        let text = "this server is not part of a cluster: start it with --join to make it one of the \
             nodes";
        return Err(Problem::new(StatusCode::NOT_FOUND, text));
    };
    let status = cluster().await.map_err(Problem::busy)?;
    Ok(([(CONTENT_TYPE, "application/json")], status).into_response())
}
