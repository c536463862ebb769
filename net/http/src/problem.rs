//! Builds all error responses, as `application/problem+json` (RFC 9457). The member `error` repeats the text, because
//! Upstash clients look for it there.

use std::borrow::Cow;

use axum::http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderName, RETRY_AFTER, WWW_AUTHENTICATE,
};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use ringlane_serve::LoginError;
use serde::Serialize;

pub const CONTENT: &str = "application/problem+json";

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub status: StatusCode,
    /// A sentence without its full stop, or the error of a command.
    text: Cow<'static, str>,
    header: Option<(HeaderName, HeaderValue)>,
}

/// Maps the error code of a command to an HTTP status. Any other error is a 400.
const STATUS_OF_CODES: [(&str, StatusCode); 20] = [
    ("NOAUTH", StatusCode::UNAUTHORIZED),
    ("WRONGPASS", StatusCode::UNAUTHORIZED),
    ("NOPERM", StatusCode::FORBIDDEN),
    ("DENIED", StatusCode::FORBIDDEN),
    ("WRONGTYPE", StatusCode::CONFLICT),
    ("BUSYKEY", StatusCode::CONFLICT),
    ("BUSYGROUP", StatusCode::CONFLICT),
    ("READONLY", StatusCode::FORBIDDEN),
    ("WRONGREGION", StatusCode::MISDIRECTED_REQUEST),
    ("ORIGIN", StatusCode::BAD_GATEWAY),
    ("UNKNOWN", StatusCode::GATEWAY_TIMEOUT),
    ("NOREPLICAS", StatusCode::CONFLICT),
    ("CLUSTERDOWN", StatusCode::SERVICE_UNAVAILABLE),
    ("TRYAGAIN", StatusCode::SERVICE_UNAVAILABLE),
    ("MASTERDOWN", StatusCode::SERVICE_UNAVAILABLE),
    ("LOADING", StatusCode::SERVICE_UNAVAILABLE),
    ("BUSY", StatusCode::SERVICE_UNAVAILABLE),
    ("ERR max number of clients", StatusCode::SERVICE_UNAVAILABLE),
    ("MISCONF", StatusCode::INSUFFICIENT_STORAGE),
    ("OOM", StatusCode::INSUFFICIENT_STORAGE),
];

impl Problem {
    pub fn new(status: StatusCode, text: impl Into<Cow<'static, str>>) -> Self {
        Self { status, text: text.into(), header: None }
    }

    /// The request is invalid.
    pub fn bad(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    /// The path does not take the request's method. `allowed` lists those that it takes.
    pub fn wrong_method(text: &'static str, allowed: &'static str) -> Self {
        Self::new(StatusCode::METHOD_NOT_ALLOWED, text)
            .with(ALLOW, HeaderValue::from_static(allowed))
    }

    /// The request is valid, but the server cannot serve it at the moment.
    pub fn busy(text: impl Into<Cow<'static, str>>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, text)
            .with(RETRY_AFTER, HeaderValue::from_static("1"))
    }

    /// The error that a command was answered with.
    pub fn of_command(error: &[u8]) -> Self {
        let text = String::from_utf8_lossy(error).into_owned();
        let is_code = |code: &str| {
            let rest = text.strip_prefix(code);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        let known = STATUS_OF_CODES.iter().find(|(code, _)| is_code(code));
        let status = known.map_or(StatusCode::BAD_REQUEST, |(_, status)| *status);
        let problem = Self::new(status, text);
        if status == StatusCode::UNAUTHORIZED { problem.asking_for_password() } else { problem }
    }

    /// Turns a 400 into a 409, for requests that can fail only because of the stored value.
    #[must_use]
    pub fn of_state(mut self) -> Self {
        if self.status == StatusCode::BAD_REQUEST {
            self.status = StatusCode::CONFLICT;
        }
        self
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    #[must_use]
    pub fn with(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.header = Some((name, value));
        self
    }

    /// Gives this problem's status and header to a response that reports it in another format.
    pub fn set_status_of(self, response: &mut Response) {
        *response.status_mut() = self.status;
        response.headers_mut().extend(self.header);
    }

    /// Makes browsers prompt for the password.
    fn asking_for_password(self) -> Self {
        let ways = HeaderValue::from_static("Bearer, Basic realm=\"ringlane\", charset=\"UTF-8\"");
        self.with(WWW_AUTHENTICATE, ways)
    }
}

impl From<LoginError> for Problem {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Rejected => Self::of_command(error.text().as_bytes()),
            LoginError::NotReady => Self::busy(error.text()),
        }
    }
}

#[derive(Serialize)]
struct Document<'a> {
    r#type: &'static str,
    title: &'a str,
    status: u16,
    detail: &'a str,
    error: &'a str,
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let document = Document {
            r#type: "about:blank",
            title: self.status.canonical_reason().unwrap_or_default(),
            status: self.status.as_u16(),
            detail: &self.text,
            error: &self.text,
        };
        let body = serde_json::to_string(&document).expect("texts and a number");
        // Caches may keep a 404 or a 405 unless they are told not to.
        let head = [(CONTENT_TYPE, CONTENT), (CACHE_CONTROL, "no-store")];
        let mut response = (self.status, head, body).into_response();
        response.headers_mut().extend(self.header);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_commands_have_a_status() {
        for (error, status) in [
            ("ERR syntax error", 400),
            ("WRONGTYPE Operation against a key", 409),
            ("BUSY Redis is busy running a script", 503),
            ("BUSYNESS is no code", 400),
            ("ORIGIN the call failed", 502),
            ("OOM command not allowed", 507),
            ("LOADING Redis is loading the dataset in memory", 503),
            ("MISCONF Errors writing to the AOF file", 507),
            ("READONLY You can't write against a read only replica.", 403),
            ("WRONGPASS invalid", 401),
            ("ERR max number of clients reached", 503),
            ("", 400),
        ] {
            assert_eq!(Problem::of_command(error.as_bytes()).status.as_u16(), status, "{error}");
        }
    }
}
