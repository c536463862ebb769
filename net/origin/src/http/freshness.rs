//! This module reads the times in the headers of a response, as RFC 9111 and RFC 9110 define them.

use std::time::{Duration, SystemTime};

use hyper::HeaderMap;
use hyper::header::{AGE, CACHE_CONTROL, DATE, EXPIRES, HeaderName, RETRY_AFTER};

/// A value must live long enough for the clients that wait for it to read it.
const TTL_SECONDS_MIN: u64 = 1;
const TTL_SECONDS_MAX: u64 = 3650 * 86_400;
/// One response must not keep all keys from their origin for long.
const PAUSE_SECONDS_MAX: u64 = 60;

/// How much longer the value is fresh, if the response says so.
pub fn ttl_ms(headers: &HeaderMap, now: SystemTime) -> Option<u64> {
    let directive = |wanted: &str| {
        let lines = headers.get_all(CACHE_CONTROL).iter().filter_map(|line| line.to_str().ok());
        let mut pairs = lines.flat_map(|line| line.split(',')).filter_map(|it| it.split_once('='));
        let (_, seconds) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
        seconds.trim().trim_matches('"').parse::<u64>().ok()
    };
    // An invalid date, such as 0, lies in the past.
    let expires = || Some(seconds_until(text(headers, &EXPIRES)?, headers, now).unwrap_or(0));
    let lifetime = directive("s-maxage").or_else(|| directive("max-age")).or_else(expires)?;
    let age = text(headers, &AGE).and_then(|ages| ages.split(',').next()?.trim().parse().ok());
    Some(lifetime.saturating_sub(age.unwrap_or(0)).clamp(TTL_SECONDS_MIN, TTL_SECONDS_MAX) * 1000)
}

/// The pause for which `Retry-After` asks.
pub fn pause(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let value = text(headers, &RETRY_AFTER)?;
    let seconds = value.parse().ok().or_else(|| seconds_until(value, headers, now))?;
    Some(Duration::from_secs(seconds.min(PAUSE_SECONDS_MAX)))
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Counts from the response's `Date`, so that the two clocks need not agree.
fn seconds_until(date: &str, headers: &HeaderMap, now: SystemTime) -> Option<u64> {
    let parse = |date: &str| httpdate::parse_http_date(date).ok();
    let sent = text(headers, &DATE).and_then(parse).unwrap_or(now);
    Some(parse(date)?.duration_since(sent).unwrap_or_default().as_secs())
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn the_ttl_is_the_lifetime_without_the_age() {
        for (lines, seconds) in [
            ("Cache-Control: public, Max-Age=60", Some(60)),
            ("Cache-Control: max-age=60, s-maxage=\"5\"", Some(5)),
            ("Cache-Control: max-age=0", Some(TTL_SECONDS_MIN)),
            ("Cache-Control: max-age=18446744073709551615", Some(TTL_SECONDS_MAX)),
            ("Cache-Control: max-age=-1", None),
            ("Cache-Control: no-cache", None),
            ("Cache-Control: max-age=60\nAge: 45", Some(15)),
            ("Cache-Control: max-age=60\nAge: 99", Some(TTL_SECONDS_MIN)),
            ("Cache-Control: max-age=60\nAge: old\nExpires: 0", Some(60)),
            ("Expires: Thu, 01 Jan 1970 00:02:00 GMT\nAge: 20", Some(100)),
            (
                "Expires: Thu, 01 Jan 1970 00:02:00 GMT\nDate: Thu, 01 Jan 1970 00:01:30 GMT",
                Some(30),
            ),
            ("Expires: -1", Some(TTL_SECONDS_MIN)),
            ("Age: 20", None),
        ] {
            assert_eq!(ttl_ms(&headers(lines), UNIX_EPOCH), seconds.map(|it| it * 1000), "{lines}");
        }
    }

    #[test]
    fn a_pause_is_given_in_seconds_or_as_a_date() {
        for (value, seconds) in [
            ("5", Some(5)),
            ("Thu, 01 Jan 1970 00:00:07 GMT", Some(7)),
            ("86400", Some(PAUSE_SECONDS_MAX)),
            ("soon", None),
        ] {
            let found = pause(&headers(&format!("Retry-After: {value}")), UNIX_EPOCH);
            assert_eq!(found, seconds.map(Duration::from_secs), "{value}");
        }
    }
}
