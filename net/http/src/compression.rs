//! Decides which responses are compressed for clients that accept compression.

use std::convert::Infallible;
use std::future::ready;

use axum::body::Body;
use axum::http::header::ACCEPT_ENCODING;
use axum::http::{HeaderMap, HeaderValue, Request};
use axum::response::Response;
use tower::{Layer, ServiceExt, service_fn};
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::{NotForContentType, Predicate, SizeAbove};

/// Shorter responses are sent as they are, because compressing them costs more than it saves.
const COMPRESSED_BYTES_MIN: u64 = 1024;
const NEVER_COMPRESSED: &str = "application/octet-stream";

pub fn layer() -> CompressionLayer<impl Predicate> {
    CompressionLayer::new().compress_when(predicate())
}

fn predicate() -> impl Predicate {
    SizeAbove::new(COMPRESSED_BYTES_MIN)
        .and(NotForContentType::SSE)
        .and(NotForContentType::const_new(NEVER_COMPRESSED))
}

/// The `Accept-Encoding` of a request that does not pass through the router.
pub struct Codings(Vec<HeaderValue>);

impl Codings {
    pub fn of(head: &HeaderMap) -> Self {
        Self(head.get_all(ACCEPT_ENCODING).iter().cloned().collect())
    }

    /// Does to the response what `layer` would do, but costs next to nothing if that leaves it unchanged.
    pub async fn apply(self, response: Response) -> Response {
        if predicate().should_compress(&response) {
            return Box::pin(self.compress(response)).await;
        }
        response
    }

    async fn compress(self, response: Response) -> Response {
        let mut request = Request::new(());
        *request.headers_mut() = self.0.into_iter().map(|line| (ACCEPT_ENCODING, line)).collect();
        let mut response = Some(response);
        let respond = service_fn(move |_: Request<()>| {
            ready(Ok::<_, Infallible>(response.take().expect("there is one request")))
        });
        let Ok(response) = layer().layer(respond).oneshot(request).await;
        response.map(Body::new)
    }
}

/// Whether `Accept-Encoding` decides how such a body is sent. Its entity tag and its 304 responses depend on that.
pub fn applies_to(content_type: &str, length: usize) -> bool {
    content_type != NEVER_COMPRESSED && length as u64 >= COMPRESSED_BYTES_MIN
}
