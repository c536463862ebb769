//! Disposes of the part of a request's body that is still unread when the response is ready. Many clients send their
//! whole body before they read, and would lose the response if the connection were reset. The bytes are never stored.
//!
//! The response is never delayed. A short rest is discarded in the background, and the connection stays usable.
//! Otherwise the response announces the end of the connection, and `watched.rs` discards the rest while it closes.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, StatusCode, Version};
use axum::response::Response;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The longest rest of a body that is discarded to keep an HTTP/1 connection open. After a longer one, the connection
/// is closed once the response has been sent.
const DISCARDED_BYTES_MAX: u64 = 64 << 10;

/// Receives the body of a request if it is dropped before its end.
pub struct Unread {
    rest: oneshot::Receiver<Incoming>,
    is_http2: bool,
    /// The client may wait for `100 Continue`, so it is unknown whether the body or the next request will follow.
    expects_continue: bool,
}

impl Unread {
    /// Returns the request for the router, and an `Unread` if the request has a body.
    pub fn track(request: Request<Incoming>) -> (Request, Option<Self>) {
        if request.body().is_end_stream() {
            return (request.map(|_| Body::empty()), None);
        }
        let (sender, rest) = oneshot::channel();
        let is_http2 = request.version() == Version::HTTP_2;
        let expects_continue = request.headers().contains_key(EXPECT);
        let request = request.map(|body| Body::new(Tracked(Some((body, sender)))));
        (request, Some(Self { rest, is_http2, expects_continue }))
    }

    /// Discards the rest for at most `time_limit`, or makes the response close the connection.
    pub fn dispose(mut self, response: &mut Response, time_limit: Duration) {
        let Ok(mut rest) = self.rest.try_recv() else { return };
        let is_short = rest.size_hint().upper().is_some_and(|bytes| bytes <= DISCARDED_BYTES_MAX);
        let is_coming = !self.expects_continue && response.status() != StatusCode::REQUEST_TIMEOUT;
        if self.is_http2 || (is_short && is_coming) {
            let discard = async move { while let Some(Ok(_)) = rest.frame().await {} };
            tokio::spawn(timeout(time_limit, discard));
        } else {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// A body that hands itself back if it is dropped early. It holds `None` once it has ended.
struct Tracked(Option<(Incoming, oneshot::Sender<Incoming>)>);

impl HttpBody for Tracked {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some((body, _)) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if frame.is_none() {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |(body, _)| body.size_hint())
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if let Some((body, sender)) = self.0.take() {
            // The receiver is gone if the client has disconnected.
            let _ = sender.send(body);
        }
    }
}
