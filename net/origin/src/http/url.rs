//! This module makes the URL of a key. The host is fixed beforehand, so no key can change it.

use hyper::Uri;
use hyper::http::uri::{Authority, Scheme};
use ringlane_store::UrlPath;

pub struct UrlTemplate {
    scheme: Scheme,
    authority: Authority,
    path: UrlPath,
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
            path: UrlPath::of(url),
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
        let path = self.path.for_key(key)?;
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
        let url = template.url_of(b"a&\xff:c/b").unwrap();
        assert_eq!(url.to_string(), "http://api:81/c%2Fb?id=a%26%FF%3Ac%2Fb");
        for key in ["a", "a:", "a:.", "a:..", "a:../b"] {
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
