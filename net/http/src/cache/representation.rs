//! Builds the response to a read: one representation of a value with its entity tag, or 304 if the client has it
//! already.

use std::sync::Arc;

use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_TYPE, ETAG, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use twox_hash::XxHash3_64;

use crate::body::ChunkedBody;
use crate::conditions::{digest_of, is_cached};
use crate::memory::{Hold, Memory};
use crate::problem::Problem;
use crate::{compression, fields};

pub struct Representation {
    content_type: &'static str,
    bytes: Vec<u8>,
    value_digest: String,
    /// Whether `bytes` are the value itself.
    is_value: bool,
}

impl Representation {
    /// The value's own bytes.
    pub fn of_value(value: Vec<u8>, content_type: &'static str) -> Self {
        Self { content_type, value_digest: digest_of(&value), bytes: value, is_value: true }
    }

    /// A JSON document that was made from the value.
    pub fn of_json(value: &[u8], json: &impl serde::Serialize) -> Self {
        let bytes = serde_json::to_vec(json).expect("texts and numbers");
        let content_type = "application/json";
        Self { content_type, bytes, value_digest: digest_of(value), is_value: false }
    }

    /// Whether `If-None-Match` names the value's own tag, whatever this representation's is.
    pub fn is_value_cached(&self, request: &HeaderMap) -> bool {
        is_cached(request, &format!("\"{}\"", self.value_digest))
    }

    /// `is_known`: answer 304 even if the request does not name this representation's tag.
    ///
    /// # Errors
    /// Other requests hold too much memory.
    pub fn respond(
        self,
        request: &HeaderMap,
        is_known: bool,
        memory: &Arc<Memory>,
    ) -> Result<Response, Problem> {
        let is_compressible = compression::applies_to(self.content_type, self.bytes.len());
        let tag = self.tag(if is_compressible { coding_hash(request) } else { None });
        let mut response = if is_known || is_cached(request, &tag) {
            StatusCode::NOT_MODIFIED.into_response()
        } else {
            let head = [
                (CONTENT_TYPE, HeaderValue::from_static(self.content_type)),
                // A browser must not treat a value as a page or a script.
                (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
            ];
            (head, ChunkedBody::body(self.bytes, Hold::nothing(memory))?).into_response()
        };
        // A 304 repeats these fields of the 200 (RFC 9110, section 15.4.5).
        let head = response.headers_mut();
        head.insert(ETAG, HeaderValue::try_from(tag).expect("digits in quotes"));
        head.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if is_compressible {
            head.append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        Ok(response)
    }

    /// A strong tag differs whenever the bytes that are sent differ (RFC 9110, section 8.8.1).
    fn tag(&self, coding_hash: Option<u64>) -> String {
        if self.is_value && coding_hash.is_none() {
            return ["\"", &self.value_digest, "\""].concat();
        }
        let bytes = if self.is_value { &[][..] } else { &self.bytes };
        let variant = XxHash3_64::oneshot_with_seed(coding_hash.unwrap_or(0), bytes);
        format!("\"{}-{variant:016x}\"", self.value_digest)
    }
}

/// A hash of `Accept-Encoding`, if that could select a compression. The compression layer chooses later, and by this
/// header alone, so requests with the same hash get the same bytes.
fn coding_hash(request: &HeaderMap) -> Option<u64> {
    let codings = || fields::elements(request, ACCEPT_ENCODING);
    let may_compress = codings().any(|coding| !coding.eq_ignore_ascii_case(b"identity"));
    may_compress.then(|| codings().fold(0, XxHash3_64::oneshot_with_seed))
}
