//! Which path is whose. What is none of these is a command: `/get/key`.

use std::convert::Infallible;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};
use tower::ServiceExt;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{NotForContentType, Predicate, SizeAbove};

use crate::body::read_small;
use crate::guard::guard;
use crate::problem::Problem;
use crate::state::State;
use crate::{cache, cluster, command, console, events, health, observe};

/// Shorter answers are sent as they are: packing them costs more than it saves.
const PACKED_BYTES_MIN: u16 = 1024;

async fn wrong_method() -> Problem {
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "this path takes other methods: see Allow")
}

/// The paths for machines, as `openapi.rs` has written them.
async fn description() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], include_str!("../openapi.json"))
}

/// Pages that are found with a slash behind their name, too: otherwise it would be a command.
const PAGES: [&str; 6] = ["/health", "/ready", "/metrics", "/alerts", "/console", "/openapi.json"];

/// Answers a request. Its body is not read by a layer of the router: each costs a request several allocations.
pub async fn answer(
    state: Arc<State>,
    router: Router,
    request: Request,
) -> Result<Response, Infallible> {
    match read_small(&state, request).await {
        Ok((request, _hold)) => router.oneshot(request).await,
        Err(problem) => Ok(problem.into_response()),
    }
}

pub fn router(state: &Arc<State>) -> Router {
    let packed = SizeAbove::new(PACKED_BYTES_MIN)
        .and(NotForContentType::SSE)
        .and(NotForContentType::const_new("application/octet-stream"));
    let guarded = Router::new()
        .route("/", post(command::one))
        .route("/pipeline", post(command::pipeline))
        .route("/multi-exec", post(command::multi_exec))
        .route("/subscribe/{*channels}", any(events::listen))
        .route("/psubscribe/{*patterns}", any(events::listen))
        .route("/ssubscribe/{*channels}", any(events::listen))
        .route("/monitor", any(events::listen))
        .route("/openapi.json", get(description))
        .route("/alerts", get(observe::alerts))
        .route("/metrics", get(observe::metrics::page))
        .route("/api/v1/history", get(observe::page))
        .route("/api/v1/cluster", get(cluster::status))
        .merge(cache::routes())
        .fallback(command::by_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(Arc::clone(state), guard));
    let mut pages = Router::new();
    for page in PAGES {
        let lead = async move || Redirect::permanent(page);
        pages = pages.route(&format!("{page}/"), any(lead));
    }
    pages
        .route("/health", get(health::health))
        .route("/ready", get(health::ready))
        .merge(console::routes())
        .merge(guarded)
        .layer(CompressionLayer::new().compress_when(packed))
        .with_state(Arc::clone(state))
}
