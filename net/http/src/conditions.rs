//! Implements entity tags, `If-Match` and `If-None-Match` (RFC 9110, sections 8.8.3 and 13). It never runs a command.
//!
//! The tag of a value's own bytes is its digest: `"0123456789abcdef"`. Any other representation of the value adds a
//! suffix: `"0123456789abcdef-89abcdef01234567"`. A cache revalidates by the whole tag. All other conditions are about
//! the version of the value and compare only the digest, so a write may name the tag of any representation.

use axum::http::header::{IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use twox_hash::XxHash3_64;

use crate::fields;
use crate::problem::Problem;

const DIGEST_LENGTH: usize = 16;

/// The reply of DIGEST for this value.
pub fn digest_of(value: &[u8]) -> String {
    format!("{:0DIGEST_LENGTH$x}", XxHash3_64::oneshot(value))
}

/// The entity tag of a value's own bytes.
pub fn tag_of(value: &[u8]) -> String {
    ["\"", &digest_of(value), "\""].concat()
}

/// Whether `If-None-Match` says that the client has the representation with this tag. The comparison is weak.
pub fn is_cached(head: &HeaderMap, tag: &str) -> bool {
    let tag = without_weakness(tag.as_bytes());
    fields::elements(head, IF_NONE_MATCH)
        .any(|known| known == b"*" || without_weakness(known) == tag)
}

/// For resources without entity tags, such as commands: no tag in `If-Match` can match.
///
/// # Errors
/// The request names one.
pub fn check_untagged(head: &HeaderMap) -> Result<(), Problem> {
    if fields::elements(head, IF_MATCH).all(|tag| tag == b"*") {
        return Ok(());
    }
    let text = "this path has no entity tags; If-Match applies to /cache and /api/v1/cache";
    Err(Problem::new(StatusCode::PRECONDITION_FAILED, text))
}

/// The versions of a value that one header names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Versions {
    /// `*`.
    Any,
    /// Tags that cannot match are left out, so the list may be empty.
    Digests(Vec<String>),
}

impl Versions {
    fn of(head: &HeaderMap, name: HeaderName) -> Option<Self> {
        head.get(&name)?;
        let accepts_weak = name == IF_NONE_MATCH;
        let mut digests = Vec::new();
        for tag in fields::elements(head, name) {
            if tag == b"*" {
                return Some(Self::Any);
            }
            digests.extend(digest_in(if accepts_weak { without_weakness(tag) } else { tag }));
        }
        Some(Self::Digests(digests))
    }

    fn contain(&self, current: Option<&[u8]>) -> bool {
        current.is_some_and(|current| match self {
            Self::Any => true,
            Self::Digests(digests) => digests.iter().any(|digest| digest.as_bytes() == current),
        })
    }
}

/// What a request demands of a key before it may run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preconditions {
    pub if_match: Option<Versions>,
    pub if_none_match: Option<Versions>,
}

impl Preconditions {
    /// `If-None-Match` does not stop a read. It only chooses between 200 and 304: see `is_cached`.
    pub fn of_read(head: &HeaderMap) -> Self {
        Self { if_match: Versions::of(head, IF_MATCH), if_none_match: None }
    }

    /// # Errors
    /// A header is malformed. To ignore it might overwrite what the client meant to protect.
    pub fn of_write(head: &HeaderMap) -> Result<Self, Problem> {
        for name in [IF_MATCH, IF_NONE_MATCH] {
            let is_empty = head.get_all(&name).iter().any(HeaderValue::is_empty);
            let is_tag = |tag| tag == b"*" || opaque(without_weakness(tag)).is_some();
            if is_empty || !fields::elements(head, name).all(is_tag) {
                return Err(Problem::bad(
                    "an entity tag must be quoted, as in \"0123456789abcdef\"",
                ));
            }
        }
        Ok(Self { if_none_match: Versions::of(head, IF_NONE_MATCH), ..Self::of_read(head) })
    }

    pub fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Whether they hold for a value with this digest. `None`: the key does not exist.
    pub fn hold_for(&self, digest: Option<&[u8]>) -> bool {
        self.if_match.as_ref().is_none_or(|versions| versions.contain(digest))
            && self.if_none_match.as_ref().is_none_or(|versions| !versions.contain(digest))
    }
}

fn without_weakness(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

/// What a strong tag has between its quotes.
fn opaque(tag: &[u8]) -> Option<&[u8]> {
    tag.strip_prefix(b"\"")?.strip_suffix(b"\"")
}

/// The digest in a strong tag, if this server could have made the tag.
fn digest_in(tag: &[u8]) -> Option<String> {
    let text = str::from_utf8(opaque(tag)?).ok()?;
    let digest = text.split_once('-').map_or(text, |(digest, _)| digest);
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (digest.len() == DIGEST_LENGTH && digest.bytes().all(is_digit)).then(|| digest.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &[u8] = b"0123456789abcdef";

    #[test]
    fn preconditions_compare_digests() {
        // Whether they hold for that digest, and for a key that does not exist.
        for (name, text, expected) in [
            ("if-match", "*", Some((true, false))),
            ("if-none-match", "*", Some((false, true))),
            ("if-match", r#""0123456789abcdef""#, Some((true, false))),
            ("if-match", r#""0123456789abcdef-5""#, Some((true, false))),
            ("if-match", r#""0123456789ABCDEF""#, Some((false, false))),
            ("if-match", r#"W/"0123456789abcdef""#, Some((false, false))),
            ("if-none-match", r#"W/"0123456789abcdef""#, Some((false, true))),
            ("if-match", r#""a,b", , "0123456789abcdef""#, Some((true, false))),
            ("if-none-match", r#""a,*,b""#, Some((true, true))),
            ("if-match", "0123456789abcdef", None),
            ("if-none-match", "", None),
        ] {
            let head = HeaderMap::from_iter([(name.parse().unwrap(), text.parse().unwrap())]);
            let found = Preconditions::of_write(&head).ok();
            let found = found.map(|it| (it.hold_for(Some(DIGEST)), it.hold_for(None)));
            assert_eq!(found, expected, "{name}: {text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_other_header_matches_a_version(text in "[ -)+-~]{0,40}") {
            let head = HeaderMap::from_iter([(IF_MATCH, text.parse().unwrap())]);
            proptest::prop_assert!(!Preconditions::of_read(&head).hold_for(Some(DIGEST)));
            let write = Preconditions::of_write(&head);
            proptest::prop_assert!(!write.is_ok_and(|it| it.hold_for(Some(DIGEST))));
        }
    }
}
