//! Decodes commands and keys in URL paths. Words are separated by `/`, and may contain any byte as a percent escape.

use std::borrow::Cow;

use axum::http::Uri;
use percent_encoding::percent_decode_str;

use crate::pool::Words;
use crate::problem::Problem;

/// Decodes the percent escapes in a part of a URL.
///
/// # Errors
/// A `%` is not followed by two hexadecimal digits.
pub fn decode(text: &str) -> Result<Vec<u8>, Problem> {
    let mut escapes = text.split('%').skip(1).map(str::as_bytes);
    let is_byte = |escape: &[u8]| {
        escape.first_chunk::<2>().is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !escapes.all(is_byte) {
        let text = "a `%` in a URL must be followed by two hexadecimal digits: write a literal one as \
             `%25`";
        return Err(Problem::bad(text));
    }
    Ok(Cow::from(percent_decode_str(text)).into_owned())
}

/// A name or a value of a query, in which `+` is a space.
pub fn decode_query(text: &str) -> Result<Vec<u8>, Problem> {
    decode(&text.replace('+', " "))
}

/// The words of a part of a path.
pub fn words_of(path: &str) -> Result<Words, Problem> {
    let mut words = Words::default();
    for word in path.split('/') {
        words.push(&decode(word)?);
    }
    Ok(words)
}

/// The command in a request such as `/set/key/value?EX=60`: the words of the path, then the body if there is one, then
/// the name and the value of each query parameter.
pub fn command_of(uri: &Uri, body: &[u8]) -> Result<Words, Problem> {
    let mut words = words_of(uri.path().trim_start_matches('/'))?;
    if !body.is_empty() {
        words.push(body);
    }
    let query = uri.query().unwrap_or_default();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        for word in [name, value].into_iter().filter(|word| !word.is_empty()) {
            words.push(&decode_query(word)?);
        }
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_commands() {
        for (path, body, expected) in [
            ("/get/key", "", &["get", "key"][..]),
            ("/set/key", "a value", &["set", "key", "a value"]),
            ("/set/key?EX=60&NX", "v", &["set", "key", "v", "EX", "60", "NX"]),
            ("/set/a%2Fb/%F0%9F%98%80+%25", "", &["set", "a/b", "😀+%"]),
            ("/set/key/", "", &["set", "key", ""]),
            ("/", "", &[""]),
        ] {
            let words = command_of(&path.parse().unwrap(), body.as_bytes()).unwrap();
            let words: Vec<&str> = words.iter().map(|it| str::from_utf8(it).unwrap()).collect();
            assert_eq!(words, expected, "{path}");
        }
        for path in ["/get/%zz", "/get/100%", "/get/%4", "/get/%é", "/set/k/v?EX=%"] {
            let uri = path.parse();
            assert!(uri.is_err() || command_of(&uri.unwrap(), b"").is_err(), "{path}");
        }
    }
}
