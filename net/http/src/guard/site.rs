//! Finds out which site caused a request. A browser sends whatever a web page asks for, from the user's own machine
//! and with the credentials that it remembers, so a browser's request must show that it is not another site's.
//! `docs/decisions/cross-site-requests.md` gives the reasons for each rule.

use std::borrow::Cow;
use std::net::IpAddr;

use axum::http::header::{HOST, ORIGIN, REFERER, USER_AGENT};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri};
use ringlane_settings::HttpSettings;

use crate::guard::credentials::has_bearer_token;
use crate::problem::Problem;

static FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// What caused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A program, a page of this server, or any page if `http-origins` is `*`.
    Trusted,
    /// A page of another origin that `http-origins` allows. The response gets CORS headers.
    AllowedOrigin,
    /// An address that the user opened, or a link in a page of an allowed origin. Another site may have chosen the
    /// address, by a redirect for example, but cannot see the response.
    Link,
    /// A browser that does not say which site sent it.
    Unverified,
}

/// # Errors
/// The request comes from a page of another site, which `http-origins` does not allow.
pub fn source(
    http: &HttpSettings,
    head: &HeaderMap,
    uri: &Uri,
    is_tls: bool,
) -> Result<Source, Problem> {
    let foreign = || {
        let text = "requests from pages of other sites are refused, unless http-origins lists their \
             origin";
        Problem::new(StatusCode::FORBIDDEN, text)
    };
    let is_open_to_all = http.origins.iter().any(|allowed| allowed == "*");
    let is_ours = |origin: &str| {
        // Anyone on the network can forge a plain page of our host. Without TLS here, a proxy may have ended it.
        origin.split_once("://").is_some_and(|(scheme, authority)| {
            (!is_tls || scheme == "https") && Some(authority) == host(head, uri).as_deref()
        })
    };
    if let Some(origin) = head.get(ORIGIN).map(origin_of) {
        return if is_ours(&origin) {
            Ok(Source::Trusted)
        } else if is_open_to_all || http.origins.contains(&origin) {
            Ok(Source::AllowedOrigin)
        } else {
            Err(foreign())
        };
    }
    // Images, scripts, frames and links come without an origin.
    Ok(match head.get(&FETCH_SITE).map(HeaderValue::as_bytes) {
        _ if is_open_to_all => Source::Trusted,
        Some(b"same-origin") => Source::Trusted,
        // A page cannot send a Bearer token to another origin without a preflight, which names its origin.
        Some(b"none") | None if has_bearer_token(head) => Source::Trusted,
        // A prefetch that a page asks for says `none`, too.
        Some(b"none") if head.contains_key("sec-purpose") => Source::Unverified,
        Some(b"none") => Source::Link,
        Some(_) => return Err(foreign()),
        None if !is_browser(head) => Source::Trusted,
        // Browsers send `Sec-Fetch-Site` only to HTTPS URLs and to the usual spellings of the loopback address.
        None => match head.get(REFERER).map(origin_of) {
            Some(origin) if is_ours(&origin) => Source::Trusted,
            Some(origin) if http.origins.contains(&origin) => Source::Link,
            Some(_) | None => Source::Unverified,
        },
    })
}

/// Whether an admitted request comes from another origin's page, which `http-origins` must then have allowed.
pub fn is_other_site(source: Source, head: &HeaderMap) -> bool {
    source == Source::AllowedOrigin
        || head.get(&FETCH_SITE).is_some_and(|site| site != "same-origin" && site != "none")
}

/// The scheme and authority of a URL, in lower case.
fn origin_of(url: &HeaderValue) -> String {
    let url = String::from_utf8_lossy(url.as_bytes());
    let path = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    url[..path].to_ascii_lowercase()
}

/// A page can neither change nor remove `User-Agent` without a preflight, and every browser begins it with `Mozilla/`.
/// So does PowerShell, which is no browser.
pub fn is_browser(head: &HeaderMap) -> bool {
    head.get(USER_AGENT).is_some_and(|agent| {
        let agent = String::from_utf8_lossy(agent.as_bytes());
        agent.starts_with("Mozilla/") && !agent.contains("PowerShell/")
    })
}

/// The name or address by which the client has reached the server, with the port; in lower case.
pub fn host<'a>(head: &'a HeaderMap, uri: &'a Uri) -> Option<Cow<'a, str>> {
    let of_head = || head.get(HOST).map(|host| String::from_utf8_lossy(host.as_bytes()));
    let mut host = uri.authority().map(|authority| authority.as_str().into()).or_else(of_head)?;
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        host.to_mut().make_ascii_lowercase();
    }
    Some(host)
}

/// Refuses names that are not ours: a site can make its own name resolve to this server (DNS rebinding), and the
/// browser then takes the server for that site. Programs may leave the name out; browsers never do.
pub fn check_host(http: &HttpSettings, host: Option<&str>) -> Result<(), Problem> {
    let Some(host) = host else { return Ok(()) };
    let port =
        host.rfind(':').filter(|colon| host[colon + 1..].bytes().all(|it| it.is_ascii_digit()));
    let name = host[..port.unwrap_or(host.len())].trim_end_matches('.');
    let address = name.trim_start_matches('[').trim_end_matches(']');
    let is_ours = name == "localhost"
        || name.ends_with(".localhost")
        || address.parse::<IpAddr>().is_ok()
        || http.hosts.iter().any(|ours| ours == name);
    if is_ours {
        return Ok(());
    }
    let text = "without a password, this server accepts only localhost, IP addresses and the names in \
         http-hosts as the Host: add the name to http-hosts, or set requirepass";
    Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn http(hosts: &[&str], origins: &[&str]) -> HttpSettings {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        HttpSettings {
            hosts: words(hosts),
            origins: words(origins),
            connections_max: 1,
            streams_max: 1,
            head_bytes_max: 8192,
            body_bytes_max: 1024,
            memory_bytes_max: 1024,
            timeout_seconds: 1,
        }
    }

    #[test]
    fn names_that_are_not_ours_are_refused() {
        let http = http(&["cache.example"], &[]);
        for (host, is_ours) in [
            ("localhost:8379", true),
            ("a.localhost", true),
            ("127.0.0.1:80", true),
            ("[::1]:8379", true),
            ("[::1]", true),
            ("cache.example:1", true),
            ("cache.example.", true),
            ("evil.example", false),
            ("localhost.evil.example", false),
            ("127.0.0.1.evil.example:8379", false),
            ("", false),
            (":", false),
        ] {
            assert_eq!(check_host(&http, Some(host)).is_ok(), is_ours, "{host}");
        }
        assert!(check_host(&http, None).is_ok());
    }

    #[test]
    fn the_source_of_a_request_follows_from_its_head() {
        use Source::{AllowedOrigin, Link, Trusted, Unverified};
        const BROWSER: &str = "user-agent: Mozilla/5.0 (X11; Linux x86_64)";
        let (closed, open) = (http(&[], &["https://app.example"]), http(&[], &["*"]));
        for (lines, at_closed, at_open) in [
            (&[][..], Some(Trusted), Trusted),
            (&["user-agent: curl/8.5.0"], Some(Trusted), Trusted),
            (&["user-agent: Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4"], Some(Trusted), Trusted),
            (&["origin: http://cache:8379"], Some(Trusted), Trusted),
            (&["origin: http://CACHE:8379"], Some(Trusted), Trusted),
            (&["origin: https://app.example"], Some(AllowedOrigin), AllowedOrigin),
            (&["origin: https://evil.example"], None, AllowedOrigin),
            (&["origin: null"], None, AllowedOrigin),
            (&["origin: http://cache:80"], None, AllowedOrigin),
            (&["sec-fetch-site: cross-site"], None, Trusted),
            (&["sec-fetch-site: same-site"], None, Trusted),
            (&["sec-fetch-site: same-origin"], Some(Trusted), Trusted),
            (&["sec-fetch-site: none"], Some(Link), Trusted),
            (&["sec-fetch-site: none", "sec-purpose: prefetch"], Some(Unverified), Trusted),
            (&["sec-fetch-site: none", "authorization: Bearer any"], Some(Trusted), Trusted),
            (&[BROWSER], Some(Unverified), Trusted),
            (&[BROWSER, "authorization: Basic OnA="], Some(Unverified), Trusted),
            (&[BROWSER, "authorization: Bearer any"], Some(Trusted), Trusted),
            (&[BROWSER, "referer: http://cache:8379/console"], Some(Trusted), Trusted),
            (&[BROWSER, "referer: https://app.example/"], Some(Link), Trusted),
            (&[BROWSER, "referer: http://a.example/://cache:8379"], Some(Unverified), Trusted),
        ] {
            let mut head = HeaderMap::from_iter([(HOST, HeaderValue::from_static("Cache:8379"))]);
            for (name, text) in lines.iter().filter_map(|line| line.split_once(": ")) {
                head.insert(name, text.parse().unwrap());
            }
            let found = |http| source(http, &head, &Uri::from_static("/"), false).ok();
            assert_eq!((found(&closed), found(&open)), (at_closed, Some(at_open)), "{lines:?}");
        }
    }
}
