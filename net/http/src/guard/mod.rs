//! Decides who may use the server over HTTP, from the head of a request alone. It never reads a body, so a client
//! without the password cannot take any of `http-memory-max` with one.

mod credentials;
mod site;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::{Request, State as With};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ORIGIN,
    VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ringlane_settings::LiveSettings;

use crate::pool::{Batch, CLIENT, reads};
use crate::problem::Problem;
use crate::state::State;
use credentials::{Credentials, Scheme};
use site::Source;

const METHODS: HeaderValue =
    HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE, SET, INCREMENT");
const SHOWN: HeaderValue = HeaderValue::from_static(
    "ETag, Last-Modified, Location, Retry-After, Ringlane-Token, Ringlane-Version, Ringlane-State, Ringlane-Lease",
);
/// How long a browser remembers what an origin may do, in seconds.
const REMEMBERED: HeaderValue = HeaderValue::from_static("600");
const NO_PASSWORD: &[u8] = b"NOAUTH Authentication required.";
const PROTECTED: &str = "DENIED Ringlane is running in protected mode because no password is set: only this machine \
    may connect. Set requirepass to let others in";
const UNVERIFIED: &str = "this request comes from a browser and does not show which site sent it; use the console, \
    or send an Authorization header with a Bearer token (any token will do while there is no password)";
/// The only user is `default`. Clients that send only a password leave the name empty.
const USERS: [&[u8]; 2] = [b"default", b""];
/// The paths that a browser may request without showing which site sent it. They change nothing and take no key, so
/// another site learns nothing from a response that the browser does not let it read.
const STATUS_PAGES: [&str; 5] =
    ["/metrics", "/alerts", "/openapi.json", "/api/v1/history", "/api/v1/cluster"];

/// What an admitted request may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    ReadWrite,
    /// For a GET or HEAD that a browser may have sent because of a link or a redirect.
    ReadOnly,
}

impl Permission {
    /// # Errors
    /// The request may only read.
    pub fn check_write(self) -> Result<(), Problem> {
        let text = "a GET from a browser's address bar, or with Basic credentials, may not change data; send a \
                    command by POST, or use a Bearer token";
        match self {
            Self::ReadWrite => Ok(()),
            Self::ReadOnly => Err(Problem::new(StatusCode::FORBIDDEN, text)),
        }
    }
}

/// Passes a request on with its `Permission`, or refuses it.
pub async fn guard(With(state): With<Arc<State>>, request: Request, next: Next) -> Response {
    state.numbers.requests.fetch_add(1, Ordering::Relaxed);
    let live = state.live();
    let (mut parts, body) = request.into_parts();
    let source = match site::source(&live.http, &parts.headers, &parts.uri) {
        Ok(source) => source,
        Err(problem) => return problem.into_response(),
    };
    let origin = parts.headers.get(ORIGIN).filter(|_| source == Source::AllowedOrigin).cloned();
    let mut response = if parts.method == Method::OPTIONS {
        preflight(&parts.headers)
    } else {
        match admit(&state, &live, &mut parts, source).await {
            Ok(permission) => {
                parts.extensions.insert(permission);
                let preparation = reads::preparation(&parts.headers);
                let serve = next.run(Request::from_parts(parts, body));
                match preparation {
                    Some(preparation) => {
                        Box::pin(state.pool.serve_prepared(preparation, serve)).await
                    }
                    None => serve.await,
                }
            }
            Err(problem) => problem.into_response(),
        }
    };
    let head = response.headers_mut();
    if let Some(origin) = origin {
        head.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        head.insert(ACCESS_CONTROL_EXPOSE_HEADERS, SHOWN);
    }
    if !live.http.origins.is_empty() {
        head.append(VARY, HeaderValue::from_static("Origin"));
    }
    if source == Source::Unverified {
        head.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
        head.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    response
}

/// The response to a CORS preflight, which browsers send without credentials.
fn preflight(request: &HeaderMap) -> Response {
    let asked = request.get(ACCESS_CONTROL_REQUEST_HEADERS).cloned();
    let mut response = StatusCode::NO_CONTENT.into_response();
    let head = response.headers_mut();
    head.insert(ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    head.insert(ACCESS_CONTROL_MAX_AGE, REMEMBERED);
    head.extend(asked.map(|asked| (ACCESS_CONTROL_ALLOW_HEADERS, asked)));
    response
}

/// Checks the request's source and password, and removes the password from its URI.
async fn admit(
    state: &State,
    live: &LiveSettings,
    request: &mut Parts,
    source: Source,
) -> Result<Permission, Problem> {
    if source == Source::Unverified && !STATUS_PAGES.contains(&request.uri.path()) {
        return Err(Problem::new(StatusCode::FORBIDDEN, UNVERIFIED));
    }
    let credentials = credentials::take(&request.headers, &mut request.uri)?;
    let is_deliberate = match authenticate(state, live, request, credentials).await? {
        // Browsers remember these credentials and add them to requests by themselves.
        Some(Scheme::Basic) => false,
        Some(Scheme::Token) => true,
        None => source != Source::Link,
    };
    let is_safe_method = matches!(request.method, Method::GET | Method::HEAD);
    Ok(if is_safe_method && !is_deliberate { Permission::ReadOnly } else { Permission::ReadWrite })
}

/// Returns how the client gave the password, or `None` if the server has no password.
async fn authenticate(
    state: &State,
    live: &LiveSettings,
    request: &Parts,
    credentials: Option<Credentials>,
) -> Result<Option<Scheme>, Problem> {
    let Some(required) = &live.requirepass else {
        let client = CLIENT.try_with(|client| client.ip().to_canonical());
        if live.protected_mode && !client.is_ok_and(|client| client.is_loopback()) {
            return Err(Problem::new(StatusCode::FORBIDDEN, PROTECTED));
        }
        site::check_host(&live.http, site::host(&request.headers, &request.uri).as_deref())?;
        return Ok(None);
    };
    let Credentials { scheme, user, password } =
        credentials.ok_or_else(|| Problem::of_command(NO_PASSWORD))?;
    if USERS.contains(&&*user) && required.matches(&password) {
        return Ok(Some(scheme));
    }
    // The lanes produce the error and count the failed attempt.
    let user = if user.is_empty() { USERS[0] } else { &user };
    let auth = ringlane_command::renames::name_to_send("AUTH");
    let refused = state.pool.ask(&Batch::of(&[auth, user, &password])).await?.success(1);
    Err(refused.err().unwrap_or_else(|| Problem::busy("the password has just changed")))
}
