//! Reads request bodies completely, within limits on size, time and memory. A response body keeps its memory
//! reservation until it has been sent.

use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use ringlane_serve::SHORT_BYTES;

use crate::long_requests::{Ticket, within};
use crate::memory::Hold;
use crate::problem::Problem;
use crate::state::State;

/// The size of one chunk of a response, so that other requests make progress while a large one is compressed and sent.
const PIECE_BYTES: usize = 64 << 10;

/// Refuses a PUT of a part of a value, which would otherwise replace the whole value (RFC 9110, section 14.5).
pub fn check_whole(request: &Parts) -> Result<(), Problem> {
    if request.method == Method::PUT && request.headers.contains_key(CONTENT_RANGE) {
        return Err(Problem::bad("PUT stores a whole value and does not accept Content-Range"));
    }
    Ok(())
}

/// The whole body of a request.
///
/// # Errors
/// The body is too long, compressed, too slow or incomplete.
pub async fn read(state: &State, head: &HeaderMap, body: Body) -> Result<(Bytes, Hold), Problem> {
    let longest = state.live().http.body_bytes_max;
    let too_long = || {
        let text = format!("the body is longer than http-body-max ({longest} bytes)");
        Problem::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    };
    if head.contains_key(CONTENT_ENCODING) {
        let text = "Content-Encoding is not supported: send the body uncompressed";
        let problem = Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text);
        return Err(problem.with(ACCEPT_ENCODING, HeaderValue::from_static("identity")));
    }
    let told = head.get(CONTENT_LENGTH).and_then(|told| told.to_str().ok()?.parse::<usize>().ok());
    if told.is_some_and(|told| told > longest) {
        return Err(too_long());
    }
    let mut hold = Hold::for_upload(&state.memory);
    let whole = async {
        let (mut body, mut bytes) = (body, Vec::new());
        // A long body waits before it is read, because the connection's own buffer grows with the first pieces.
        if let Some(told) = told.filter(|told| *told > SHORT_BYTES) {
            let first = told.min(PIECE_BYTES);
            hold.reserve(&mut bytes, first..=first).await?;
            hold.ticket().into_iter().for_each(|ticket| ticket.awaits_client());
        }
        while let Some(frame) = body.frame().await {
            let cut = |_| Problem::bad("the body is incomplete");
            let Ok(piece) = frame.map_err(cut)?.into_data() else { continue };
            let needed = bytes.len() + piece.len();
            if needed > longest {
                return Err(too_long());
            }
            let ample = (2 * bytes.capacity()).min(told.unwrap_or(longest)).max(needed);
            hold.reserve(&mut bytes, needed..=ample).await?;
            bytes.extend_from_slice(&piece);
            if let Some(ticket) = hold.ticket() {
                ticket.awaits_client();
            }
        }
        Ok(Bytes::from(bytes))
    };
    let time = state.time_limit();
    let late = || {
        let text = format!("the body did not arrive within http-timeout ({} s)", time.as_secs());
        Problem::new(StatusCode::REQUEST_TIMEOUT, text)
    };
    let bytes = within(time, pin!(whole)).await.ok_or_else(late)??;
    if let Some(ticket) = hold.ticket() {
        ticket.awaits_server();
    }
    Ok((bytes, hold))
}

/// A response body that is sent in chunks.
pub struct ChunkedBody {
    rest: Bytes,
    ticket: Option<Arc<Ticket>>,
}

/// The owner of a response's bytes. Any chunk that has not been sent keeps all of them, and so their reservation.
struct Held {
    bytes: Vec<u8>,
    _hold: Hold,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ChunkedBody {
    /// # Errors
    /// Other requests hold too much memory.
    pub fn body(bytes: Vec<u8>, mut hold: Hold) -> Result<Body, Problem> {
        hold.grow_to(bytes.capacity())?;
        let ticket = hold.ticket().cloned();
        let body = Self { rest: Bytes::from_owner(Held { bytes, _hold: hold }), ticket };
        body.note_progress();
        Ok(Body::new(body))
    }

    fn note_progress(&self) {
        if let Some(ticket) = &self.ticket {
            ticket.awaits_client();
        }
    }
}

impl http_body::Body for ChunkedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.note_progress();
        let length = self.rest.len().min(PIECE_BYTES);
        let piece = self.rest.split_to(length);
        Poll::Ready((length > 0).then(|| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
