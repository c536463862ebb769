//! Reads the password of a request from `Authorization` or from Upstash's query parameter `_token`. Never checks it.

use axum::extract::Request;
use axum::http::header::AUTHORIZATION;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, Uri};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::command::decode_query;
use crate::problem::Problem;

const TOKEN_PARAMETER: &str = "_token";

/// How a client gave its password.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// As a Bearer token, or as `_token`.
    Token,
    Basic,
}

pub struct Credentials {
    pub scheme: Scheme,
    /// Empty if the client named no user.
    pub user: Vec<u8>,
    pub password: Vec<u8>,
}

impl Credentials {
    fn token(password: Vec<u8>) -> Self {
        Self { scheme: Scheme::Token, user: Vec::new(), password }
    }
}

/// Returns the credentials of a request; the header takes precedence. `_token` is always removed from the URI, so that
/// it never becomes an argument of a command.
///
/// # Errors
/// The token has a malformed percent escape.
pub fn take(request: &mut Request) -> Result<Option<Credentials>, Problem> {
    let token = take_token(request.uri_mut())?;
    Ok(of_header(request.headers()).or(token.map(Credentials::token)))
}

/// Whether the request has a Bearer token, right or wrong.
pub fn has_bearer_token(head: &HeaderMap) -> bool {
    of_header(head).is_some_and(|credentials| credentials.scheme == Scheme::Token)
}

fn of_header(head: &HeaderMap) -> Option<Credentials> {
    let text = head.get(AUTHORIZATION)?.as_bytes();
    let space = text.iter().position(|byte| *byte == b' ')?;
    let (scheme, rest) = (&text[..space], text[space..].trim_ascii());
    if scheme.eq_ignore_ascii_case(b"bearer") {
        return Some(Credentials::token(rest.to_vec()));
    }
    let pair = STANDARD.decode(rest).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic"))?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    let (user, password) = (pair[..colon].to_vec(), pair[colon + 1..].to_vec());
    Some(Credentials { scheme: Scheme::Basic, user, password })
}

fn take_token(uri: &mut Uri) -> Result<Option<Vec<u8>>, Problem> {
    let Some(query) = uri.query() else { return Ok(None) };
    let pairs = query.split('&');
    let Some(token) = pairs.clone().find_map(token_of) else { return Ok(None) };
    let token = decode_query(token)?;
    let others: Vec<&str> = pairs.filter(|pair| token_of(pair).is_none()).collect();
    let target = PathAndQuery::try_from(format!("{}?{}", uri.path(), others.join("&")));
    let malformed = || Problem::bad("the URL is malformed");
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.map_err(|_| malformed())?);
    *uri = Uri::from_parts(parts).map_err(|_| malformed())?;
    Ok(Some(token))
}

fn token_of(pair: &str) -> Option<&str> {
    let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
    (name == TOKEN_PARAMETER).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_come_in_a_header() {
        let read = |text: &str| {
            let head = HeaderMap::from_iter([(AUTHORIZATION, text.parse().unwrap())]);
            let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
            of_header(&head).map(|it| (it.scheme, text(it.user), text(it.password)))
        };
        let secret = |scheme, user: &str| Some((scheme, user.to_owned(), "se:cret".to_owned()));
        assert_eq!(read("Bearer se:cret"), secret(Scheme::Token, ""));
        assert_eq!(read("basic ZGVmYXVsdDpzZTpjcmV0"), secret(Scheme::Basic, "default"));
        for text in ["", "Bearer", "Basic !", "Basic ZGVmYXVsdA==", "Digest x", "se:cret"] {
            assert_eq!(read(text), None, "{text}");
        }
    }

    #[test]
    fn the_token_is_taken_out_of_the_uri() {
        for (before, token, after) in [
            ("/get/k", None, "/get/k"),
            ("/get/k?my_token=1&_tokens=2", None, "/get/k?my_token=1&_tokens=2"),
            ("/get/k?_token=a%2Bb+c==", Some("a+b c=="), "/get/k?"),
            (
                "http://cache/set/k?EX=1&_token=a&NX&_token=b",
                Some("a"),
                "http://cache/set/k?EX=1&NX",
            ),
        ] {
            let mut uri: Uri = before.parse().unwrap();
            assert_eq!(take_token(&mut uri).unwrap().as_deref(), token.map(str::as_bytes));
            assert_eq!(uri.to_string(), after);
        }
    }
}
