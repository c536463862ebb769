//! This module turns an HTTP response into the answer to a job.

use std::time::SystemTime;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::CONTENT_ENCODING;
use hyper::{HeaderMap, Response, StatusCode};
use ringlane_serve::{OriginAction, OriginAnswer};

use super::freshness::ttl_ms;
use crate::failure::{root_cause, too_large};

/// A body that is not a value is read up to this size, so that its connection can be reused.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;
/// The statuses that refuse a call for a reason other than its key or value: credentials and quotas (401, 402, 403, 407), a
/// route that a proxy has lost (404, 405, 421), and the state of other resources (409, 423, 424).
const REFUSALS_FOR_NOW: [u16; 10] = [401, 402, 403, 404, 405, 407, 409, 421, 423, 424];

pub async fn answer(
    action: &OriginAction,
    response: Response<Incoming>,
    value_bytes_max: usize,
) -> Result<OriginAnswer, String> {
    let (head, body) = response.into_parts();
    if *action != OriginAction::Load || head.status != StatusCode::OK {
        // The status decides, whatever becomes of the body.
        let _ = read_body(body, DISCARDED_BYTES_MAX).await;
        return answer_without_value(action, head.status);
    }
    if is_encoded(&head.headers) {
        return Err("the answer has a Content-Encoding, which is not supported".to_owned());
    }
    let value = read_body(body, value_bytes_max).await?;
    let ttl_ms = ttl_ms(&head.headers, SystemTime::now());
    Ok(OriginAnswer::Loaded { value, ttl_ms, tags: tags(&head.headers) })
}

fn answer_without_value(action: &OriginAction, status: StatusCode) -> Result<OriginAnswer, String> {
    let code = status.as_u16();
    let reason = || format!("HTTP status {code}");
    match (action, code) {
        (OriginAction::Load, 404 | 410) => Ok(OriginAnswer::Absent),
        (OriginAction::Store(_), 200..=299) | (OriginAction::Delete, 200..=299 | 404 | 410) => {
            Ok(OriginAnswer::Delivered)
        }
        (_, 300..=399) => Err(format!("{}; redirects are not followed", reason())),
        _ if REFUSALS_FOR_NOW.contains(&code) => Ok(OriginAnswer::RefusedForNow(reason())),
        (_, 400..=499) if !matches!(code, 408 | 425 | 429) => Ok(OriginAnswer::Refused(reason())),
        _ => Err(reason()),
    }
}

async fn read_body(mut body: Incoming, bytes_max: usize) -> Result<Bytes, String> {
    let announced = body.size_hint().lower();
    if announced > bytes_max as u64 {
        return Err(too_large(bytes_max));
    }
    let mut value = Vec::with_capacity(announced as usize);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| format!("incomplete answer: {}", root_cause(&error)))?;
        let Some(data) = frame.data_ref() else { continue };
        if value.len() + data.len() > bytes_max {
            return Err(too_large(bytes_max));
        }
        value.extend_from_slice(data);
    }
    // The store may keep this allocation, so it must have no spare capacity.
    Ok(value.into_boxed_slice().into())
}

fn is_encoded(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(CONTENT_ENCODING).iter();
    let codings = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    codings
        .map(<[u8]>::trim_ascii)
        .any(|it| !it.is_empty() && !it.eq_ignore_ascii_case(b"identity"))
}

fn tags(headers: &HeaderMap) -> Vec<Vec<u8>> {
    let lines = headers.get_all("surrogate-key").iter();
    let words = lines.flat_map(|line| line.as_bytes().split(|byte| b" \t,".contains(byte)));
    words.filter(|word| !word.is_empty()).map(<[u8]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permanent_client_errors_refuse_a_write_for_good() {
        let store = OriginAction::Store(Bytes::new());
        let answer = |code| answer_without_value(&store, StatusCode::from_u16(code).unwrap());
        for code in [401, 403, 404, 405, 409] {
            assert!(matches!(answer(code), Ok(OriginAnswer::RefusedForNow(_))), "{code}");
        }
        for code in [400, 410, 413, 422] {
            assert!(matches!(answer(code), Ok(OriginAnswer::Refused(_))), "{code}");
        }
        for code in [101, 307, 408, 429, 500, 999] {
            assert!(answer(code).is_err(), "{code}");
        }
    }
}
