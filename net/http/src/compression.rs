//! Decides which responses are compressed for clients that accept compression.

use std::convert::Infallible;
use std::future::ready;

use axum::body::Body;
use axum::http::header::ACCEPT_ENCODING;
use axum::http::{HeaderMap, HeaderValue, Request};
use axum::middleware::Next;
use axum::response::Response;
use tower::{Layer, ServiceExt, service_fn};
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{NotForContentType, Predicate, SizeAbove};

/// Shorter responses are sent as they are, because compressing them costs more than it saves.
const COMPRESSED_BYTES_MIN: u64 = 1024;
const NEVER_COMPRESSED: &str = "application/octet-stream";

/// The middleware for the requests that pass through the router.
pub async fn encode(request: Request<Body>, next: Next) -> Response {
    let codings = Codings::of(request.headers());
    codings.apply(next.run(request).await).await
}

fn predicate() -> impl Predicate {
    SizeAbove::new(COMPRESSED_BYTES_MIN)
        .and(NotForContentType::SSE)
        .and(NotForContentType::const_new(NEVER_COMPRESSED))
}

/// The `Accept-Encoding` of a request.
pub struct Codings(Vec<HeaderValue>);

impl Codings {
    pub fn of(head: &HeaderMap) -> Self {
        Self(head.get_all(ACCEPT_ENCODING).iter().cloned().collect())
    }

    /// Compresses the response if the client accepts that. It costs next to nothing if the response stays unchanged.
    pub async fn apply(self, response: Response) -> Response {
        if predicate().should_compress(&response) {
            return Box::pin(self.compress(response)).await;
        }
        response
    }

    async fn compress(self, response: Response) -> Response {
        let mut request = Request::new(());
        *request.headers_mut() = self.0.into_iter().map(|line| (ACCEPT_ENCODING, line)).collect();
        let status = response.status();
        let mut response = Some(response);
        let respond = service_fn(move |_: Request<()>| {
            ready(Ok::<_, Infallible>(response.take().expect("there is one request")))
        });
        let layer = CompressionLayer::new().compress_when(predicate());
        let Ok(mut response) = layer.layer(respond).oneshot(request).await;
        // The layer answers 406 if the client refuses every coding, although the request has already taken effect.
        *response.status_mut() = status;
        response.map(Body::new)
    }
}

/// Whether `Accept-Encoding` decides how such a body is sent. Its entity tag and its 304 responses depend on that.
pub fn applies_to(content_type: &str, length: usize) -> bool {
    content_type != NEVER_COMPRESSED && length as u64 >= COMPRESSED_BYTES_MIN
}
