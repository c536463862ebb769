//! Decides who may use the server over HTTP, from the head of a request alone. It never reads a body, so a client
//! without the password cannot take any of `http-memory-max` with one.

mod credentials;
mod login;
mod site;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::extract::{Request, State as With};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ORIGIN,
    VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use ringlane_settings::LiveSettings;

use crate::pool::reads;
use crate::problem::Problem;
use crate::sender::{PEER, Peer, Permission, SENDER, Sender};
use crate::state::State;
use credentials::Scheme;
use login::Proof;
use site::Source;

const METHODS: HeaderValue =
    HeaderValue::from_static("GET, HEAD, PUT, POST, DELETE, SET, INCREMENT");
const SHOWN: HeaderValue = HeaderValue::from_static(
    "ETag, Last-Modified, Location, Retry-After, Ringlane-Token, Ringlane-Version, Ringlane-State, Ringlane-Lease",
);
/// How long a browser remembers what an origin may do, in seconds.
const REMEMBERED: HeaderValue = HeaderValue::from_static("600");
const PROTECTED: &str = "DENIED Ringlane is running in protected mode because no password is set: only this machine \
    may connect. Set requirepass to let others in";
const UNVERIFIED: &str = "this request comes from a browser and does not show which site sent it; use the console, \
    or send an Authorization header with a Bearer token (any token will do while there is no password)";
/// The paths that a browser may request without showing which site sent it. They change nothing and take no key, so
/// another site learns nothing from a response that the browser does not let it read.
const STATUS_PAGES: [&str; 5] =
    ["/metrics", "/alerts", "/openapi.json", "/api/v1/history", "/api/v1/cluster"];

/// `guard` as a layer of the router.
pub async fn layer(With(state): With<Arc<State>>, request: Request, next: Next) -> Response {
    guard(&state, PEER.get(), request, |request| next.run(request)).await
}

/// Passes a request on to `serve` with its `Sender`, or refuses it.
pub async fn guard<Serving: Future<Output = Response>>(
    state: &State,
    peer: Peer,
    mut request: Request,
    serve: impl FnOnce(Request) -> Serving,
) -> Response {
    state.numbers.requests.fetch_add(1, Ordering::Relaxed);
    login::await_users(&state.lanes).await;
    let live = state.live();
    let source = match site::source(&live.http, request.headers(), request.uri(), peer.is_tls) {
        Ok(source) => source,
        Err(problem) => return problem.into_response(),
    };
    let origin = request.headers().get(ORIGIN).filter(|_| source == Source::AllowedOrigin).cloned();
    let mut response = if request.method() == Method::OPTIONS {
        preflight(request.headers())
    } else {
        match admit(state, &live, &mut request, peer, source) {
            Ok(sender) => match reads::preparation(request.headers()) {
                Some(preparation) => {
                    let serving = Box::pin(state.pool.serve_prepared(preparation, serve(request)));
                    SENDER.scope(sender, serving).await
                }
                None => SENDER.scope(sender, serve(request)).await,
            },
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

/// Checks the request's source and credentials, and removes the password from its URI.
fn admit(
    state: &State,
    live: &LiveSettings,
    request: &mut Request,
    mut peer: Peer,
    source: Source,
) -> Result<Sender, Problem> {
    if source == Source::Unverified && !STATUS_PAGES.contains(&request.uri().path()) {
        return Err(Problem::new(StatusCode::FORBIDDEN, UNVERIFIED));
    }
    let credentials = credentials::take(request)?;
    let head = request.headers();
    let default = live.users.default_user();
    if live.protected_mode
        && default.is_enabled()
        && default.has_no_password()
        && !peer.address.ip().to_canonical().is_loopback()
    {
        return Err(Problem::new(StatusCode::FORBIDDEN, PROTECTED));
    }
    // A browser presents its certificate whichever page has sent the request, so other sites need a token.
    peer.certificate_name.take_if(|_| site::is_other_site(source, head));
    let (user, proof) = login::authenticate(&state.lanes, live, &peer, credentials.as_ref())?;
    let is_deliberate = match proof {
        // Browsers remember these credentials and add them to requests by themselves.
        Proof::Password(Scheme::Basic) => false,
        Proof::Password(Scheme::Token) => true,
        Proof::Certificate => !site::is_browser(head) && source != Source::Link,
        Proof::None => {
            site::check_host(&live.http, site::host(head, request.uri()).as_deref())?;
            source != Source::Link
        }
    };
    let is_safe_method = matches!(*request.method(), Method::GET | Method::HEAD);
    let permission =
        if is_safe_method && !is_deliberate { Permission::ReadOnly } else { Permission::ReadWrite };
    Ok(Sender { address: peer.address, user, permission })
}
