//! This module makes the URL of a key. The host is fixed beforehand, so no key can change it.

use hyper::Uri;
use hyper::http::uri::{Authority, Scheme};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use ringlane_store::expand_template;

/// The limit on the path and query. Common servers accept little more.
const PATH_BYTES_MAX: usize = 8000;
/// All bytes except the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub struct UrlTemplate {
    scheme: Scheme,
    authority: Authority,
    path: String,
}

impl UrlTemplate {
    /// Errors do not quote the URL, which may hold a secret.
    pub fn parse(url: &str) -> Result<Self, &'static str> {
        let (scheme, rest) = match url.split_once("://") {
            Some(("http", rest)) => (Scheme::HTTP, rest),
            Some(("https", rest)) => (Scheme::HTTPS, rest),
            Some(_) | None => return Err("the url must begin with http:// or https://"),
        };
        let (host, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let template = Self {
            scheme,
            authority: host
                .parse()
                .ok()
                .filter(|it: &Authority| it.host() == host || it.port().is_some())
                .ok_or("the url has an invalid host or port")?,
            path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
        };
        if path.contains('#') || template.url_of(b"1:2:3:4:5:6:7:8:9").is_err() {
            return Err("the url has an invalid path or query");
        }
        Ok(template)
    }

    pub fn is_tls(&self) -> bool {
        self.scheme == Scheme::HTTPS
    }

    pub fn url_of(&self, key: &[u8]) -> Result<Uri, String> {
        let path = expand_template(&self.path, key, |part, path| {
            let encoded = percent_encode(part, ENCODED).flat_map(str::bytes);
            path.extend(encoded.take(PATH_BYTES_MAX));
            !matches!(part, b"" | b"." | b"..")
        })
        .ok_or("a part of the key that the URL needs is missing, empty, '.' or '..'")?;
        if path.len() > PATH_BYTES_MAX {
            return Err(format!("the key makes the URL longer than {PATH_BYTES_MAX} bytes"));
        }
        let url = Uri::builder().scheme(self.scheme.clone()).authority(self.authority.clone());
        url.path_and_query(path).build().map_err(|error| format!("the URL is invalid: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_text() {
        let template = UrlTemplate::parse("http://api:81/{2}?id={key}").unwrap();
        let url = template.url_of(b"a&\xff:../b").unwrap();
        assert_eq!(url.to_string(), "http://api:81/..%2Fb?id=a%26%FF%3A..%2Fb");
        for key in ["a", "a:", "a:.", "a:..", &"a:".repeat(PATH_BYTES_MAX)] {
            assert!(template.url_of(key.as_bytes()).is_err(), "{key}");
        }
    }

    #[test]
    fn a_query_needs_no_path() {
        let template = UrlTemplate::parse("http://api?id={key}").unwrap();
        assert_eq!(template.url_of(b"1").unwrap().to_string(), "http://api/?id=1");
    }

    #[test]
    fn invalid_templates_are_refused() {
        for rest in ["{key}/", "api{1}", "api:99999/{key}", "api/{id}", "api/#{key}", "/{key}"] {
            assert!(UrlTemplate::parse(&format!("http://{rest}")).is_err(), "{rest}");
        }
    }
}
