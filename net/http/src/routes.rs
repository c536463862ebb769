//! Maps paths to their handlers. Any other path is a command, such as `/get/key`.
//!
//! The most frequent requests, `/cache/{key}` and `POST /`, bypass the router, whose layers cost a request many
//! allocations. They pass through the same guard and compression.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State as With};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};
use hyper::body::Incoming;
use tower::ServiceExt;

use crate::compression::Codings;
use crate::problem::Problem;
use crate::sender::{PEER, Peer};
use crate::state::State;
use crate::unread::Unread;
use crate::{cache, cluster, command, compression, console, events, guard, health, observe};

async fn wrong_method() -> Problem {
    Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "this path does not support the method: see the Allow header",
    )
}

/// The OpenAPI description that `openapi.rs` has generated.
async fn description() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], include_str!("../openapi.json"))
}

/// These pages also accept a trailing slash, which would otherwise make the path a command.
const PAGES: [&str; 6] = ["/health", "/ready", "/metrics", "/alerts", "/console", "/openapi.json"];

/// The routes of one thread.
pub struct Routes {
    pub state: Arc<State>,
    router: Router,
}

impl Routes {
    pub fn new(state: Arc<State>) -> Self {
        Self { router: router(&state), state }
    }

    pub async fn answer(&self, peer: Peer, request: Request<Incoming>) -> Response {
        let (request, unread) = Unread::track(request);
        let mut response = if is_command(&request) || cache::is_value_path(request.uri().path()) {
            let (codings, is_head) =
                (Codings::of(request.headers()), request.method() == Method::HEAD);
            let response = guard::guard(&self.state, peer, request, |it| self.serve(it)).await;
            frame(codings.apply(response).await, is_head)
        } else {
            let Ok(response) = PEER.scope(peer, self.router.clone().oneshot(request)).await;
            response
        };
        if let Some(unread) = unread {
            unread.dispose(&mut response, self.state.time_limit());
        }
        response
    }

    /// Serves a request that bypasses the router.
    async fn serve(&self, request: Request) -> Response {
        let result = if is_command(&request) {
            Box::pin(command::one(&self.state, request)).await
        } else {
            cache::by_method(&self.state, request).await
        };
        result.unwrap_or_else(IntoResponse::into_response)
    }
}

fn is_command(request: &Request) -> bool {
    request.method() == Method::POST && request.uri().path() == "/"
}

/// States the length of the body and leaves the body out after HEAD, as the router does.
fn frame(mut response: Response, is_head: bool) -> Response {
    if let Some(length) = response.body().size_hint().exact() {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    if is_head {
        *response.body_mut() = Body::empty();
    }
    response
}

fn router(state: &Arc<State>) -> Router {
    // `POST /` never comes here. Its route gives the other methods their guard and their `Allow` header.
    let command =
        async |With(state): With<Arc<State>>, request: Request| command::one(&state, request).await;
    let guarded = Router::new()
        .route("/", post(command))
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
        .layer(from_fn_with_state(Arc::clone(state), guard::layer));
    let mut pages = Router::new();
    for page in PAGES {
        let redirect = async move |uri: Uri| match uri.query() {
            Some(query) => Redirect::permanent(&format!("{page}?{query}")),
            None => Redirect::permanent(page),
        };
        pages = pages.route(&format!("{page}/"), any(redirect));
    }
    pages
        .route("/health", get(health::health))
        .route("/ready", get(health::ready))
        .merge(console::routes())
        .merge(guarded)
        .layer(from_fn(compression::encode))
        .with_state(Arc::clone(state))
}
