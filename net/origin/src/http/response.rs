//! This module turns an HTTP response into the answer to a job.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_ENCODING};
use hyper::{HeaderMap, Response, StatusCode};
use ringlane_serve::{OriginAction, OriginAnswer};

use crate::failure::{root_cause, too_large};

/// A body that is not a value is read up to this size, so that its connection can be reused.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;
/// A value must live long enough for the clients that wait for it to read it.
const TTL_SECONDS_MIN: u64 = 1;
const TTL_SECONDS_MAX: u64 = 3650 * 86_400;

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
    if head.headers.get(CONTENT_ENCODING).is_some_and(|encoding| encoding != "identity") {
        return Err("the answer has a Content-Encoding, which is not supported".to_owned());
    }
    let value = read_body(body, value_bytes_max).await?;
    Ok(OriginAnswer::Loaded { value, ttl_ms: ttl_ms(&head.headers), tags: tags(&head.headers) })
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
        (_, 400..=499) if !matches!(code, 408 | 429) => Ok(OriginAnswer::Refused(reason())),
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

fn ttl_ms(headers: &HeaderMap) -> Option<u64> {
    let directive = |wanted: &str| {
        let lines = headers.get_all(CACHE_CONTROL).iter().filter_map(|line| line.to_str().ok());
        let mut pairs = lines.flat_map(|line| line.split(',')).filter_map(|it| it.split_once('='));
        let (_, seconds) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
        seconds.trim().trim_matches('"').parse::<u64>().ok()
    };
    let seconds = directive("s-maxage").or_else(|| directive("max-age"))?;
    Some(seconds.clamp(TTL_SECONDS_MIN, TTL_SECONDS_MAX) * 1000)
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
    fn the_ttl_comes_from_cache_control() {
        for (line, seconds) in [
            ("public, Max-Age=60", Some(60)),
            ("max-age=60, s-maxage=\"5\"", Some(5)),
            ("max-age=0", Some(TTL_SECONDS_MIN)),
            ("max-age=18446744073709551615", Some(TTL_SECONDS_MAX)),
            ("max-age=-1", None),
            ("no-cache", None),
        ] {
            let headers = HeaderMap::from_iter([(CACHE_CONTROL, line.parse().unwrap())]);
            assert_eq!(ttl_ms(&headers), seconds.map(|it| it * 1000), "{line}");
        }
    }

    #[test]
    fn only_permanent_client_errors_refuse_a_write() {
        let store = OriginAction::Store(Bytes::new());
        let answer = |code| answer_without_value(&store, StatusCode::from_u16(code).unwrap());
        for code in [400, 404, 409, 422] {
            assert!(matches!(answer(code), Ok(OriginAnswer::Refused(_))), "{code}");
        }
        for code in [101, 307, 408, 429, 500, 999] {
            assert!(answer(code).is_err(), "{code}");
        }
    }
}
