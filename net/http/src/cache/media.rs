//! This module lists the media types in which a value can be sent, and finds which of them a client prefers (RFC 9110,
//! section 12.5.1).

use axum::http::header::ACCEPT;
use axum::http::{HeaderMap, StatusCode};

use crate::cache::representation::Representation;
use crate::fields;
use crate::problem::Problem;

/// How a value is written into a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MediaType {
    /// Its bytes.
    Raw,
    Json,
    Text,
}

impl MediaType {
    /// If a client prefers several media types equally, the first of them is chosen.
    const ALL: [Self; 3] = [Self::Raw, Self::Json, Self::Text];

    pub fn media_type(self) -> &'static str {
        match self {
            Self::Raw => "application/octet-stream",
            Self::Json => "application/json",
            Self::Text => "text/plain",
        }
    }
}

/// The media types that a client accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Accepted {
    preferred: MediaType,
    /// It accepts bytes, which is the only media type of a value that is not UTF-8.
    takes_raw: bool,
}

impl Accepted {
    /// # Errors
    /// The client accepts none of the media types.
    pub fn of(head: &HeaderMap) -> Result<Self, Problem> {
        // Most clients send `*/*`.
        if head.get_all(ACCEPT).iter().all(|line| line == "*/*") {
            return Ok(Self { preferred: MediaType::Raw, takes_raw: true });
        }
        let quality = |media| {
            let matches = fields::elements(head, ACCEPT).filter_map(|range| weigh(range, media));
            matches.max_by_key(|(precedence, _)| *precedence).map_or(0.0, |(_, quality)| quality)
        };
        let mut best = (None, 0.0);
        for media in MediaType::ALL {
            let quality = quality(media);
            if quality > best.1 {
                best = (Some(media), quality);
            }
        }
        let preferred = best.0.ok_or_else(|| {
            let names = MediaType::ALL.map(MediaType::media_type).join(", ");
            Problem::new(StatusCode::NOT_ACCEPTABLE, format!("Accept must allow one of {names}"))
        })?;
        Ok(Self { preferred, takes_raw: quality(MediaType::Raw) > 0.0 })
    }

    /// The value in the most preferred media type that it can take.
    ///
    /// # Errors
    /// The value is not UTF-8, and the client accepts only text.
    pub fn represent(self, value: Vec<u8>) -> Result<Representation, Problem> {
        let text =
            if self.preferred == MediaType::Raw { None } else { str::from_utf8(&value).ok() };
        let content_type = match (self.preferred, text) {
            (MediaType::Json, Some(text)) if !is_json(&value) => {
                return Ok(Representation::of_json(&value, &text));
            }
            (MediaType::Json, Some(_)) => MediaType::Json.media_type(),
            (MediaType::Text, Some(_)) => "text/plain; charset=utf-8",
            (MediaType::Raw, _) | (_, None) if self.takes_raw => MediaType::Raw.media_type(),
            (MediaType::Raw, _) | (_, None) => {
                let text = "the value is not valid UTF-8: request it as application/octet-stream";
                return Err(Problem::new(StatusCode::NOT_ACCEPTABLE, text));
            }
        };
        Ok(Representation::of_value(value, content_type))
    }
}

/// How closely a media range names a media type. The closest range decides the form's quality.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    /// It has a parameter that the media type lacks. It counts only if no other range matches.
    OtherParameters,
    AnyType,
    AnySubtype,
    Exact,
    ExactWithCharset,
}

/// The precedence and quality that a media range gives to a media type, if it matches.
fn weigh(range: &[u8], media: MediaType) -> Option<(Precedence, f32)> {
    let range = range.to_ascii_lowercase();
    let mut parts = fields::split(&range, b';');
    let (name, media_type) = (parts.next()?, media.media_type().as_bytes());
    let mut precedence = match name.strip_suffix(b"*") {
        Some(b"*/") => Precedence::AnyType,
        Some(kind) if kind.ends_with(b"/") && media_type.starts_with(kind) => {
            Precedence::AnySubtype
        }
        None if name == media_type => Precedence::Exact,
        Some(_) | None => return None,
    };
    let mut quality = 1.0;
    for parameter in parts {
        match parameter {
            [b'q', b'=', number @ ..] => {
                let number = str::from_utf8(number).ok().and_then(|text| text.parse::<f32>().ok());
                quality = number.filter(|number| *number >= 0.0).map_or(0.0, |it| it.min(1.0));
            }
            b"charset=utf-8" | b"charset=\"utf-8\"" => {
                if precedence == Precedence::Exact {
                    precedence = Precedence::ExactWithCharset;
                }
            }
            _ => precedence = Precedence::OtherParameters,
        }
    }
    Some((precedence, quality))
}

pub fn is_json(bytes: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn preferred(accept: &str) -> Option<MediaType> {
        let head = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
        Accepted::of(&head).ok().map(|accepted| accepted.preferred)
    }

    #[test]
    fn clients_get_what_they_like_best() {
        for (accept, expected) in [
            ("*/*", Some(MediaType::Raw)),
            ("application/json", Some(MediaType::Json)),
            ("Application/JSON", Some(MediaType::Json)),
            ("application/json, */*;q=0.5", Some(MediaType::Json)),
            ("application/json;Q=0.1, TEXT/*", Some(MediaType::Text)),
            ("text/html, text/*;q=0.9, */*;q=0.8", Some(MediaType::Text)),
            ("text/html, *; q=.2, */*; q=.2", Some(MediaType::Raw)),
            ("application/*", Some(MediaType::Raw)),
            ("*/*, application/octet-stream;q=0", Some(MediaType::Json)),
            ("application/json;version=2", Some(MediaType::Json)),
            ("text/plain, text/plain;format=flowed;q=0", Some(MediaType::Text)),
            ("text/plain;charset=UTF-8;q=0, text/plain", None),
            ("image/png;note=\"a, text/plain, b\"", None),
            ("image/png", None),
            ("application/json;q=x", None),
            ("application/json;q=nan", None),
            ("", None),
        ] {
            assert_eq!(preferred(accept), expected, "{accept}");
        }
        assert_eq!(Accepted::of(&HeaderMap::new()).unwrap().preferred, MediaType::Raw);
    }

    proptest::proptest! {
        #[test]
        fn an_unknown_range_changes_nothing(text in "[ !#-)+-~]{0,40}") {
            proptest::prop_assert_eq!(preferred(&format!("{text}, text/plain")), Some(MediaType::Text));
        }
    }
}
