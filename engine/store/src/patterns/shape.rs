//! This module derives the *shape* of a key, in which each identifier is one wildcard byte.
//!
//! A key consists of *parts*, such as `user` and `7` in `user:7`. Other punctuation divides a part into *words*. A wildcard
//! reaches to the end of its part, so that a UUID or an e-mail address is one identifier.

use arrayvec::ArrayVec;

/// The wildcard for text that looks like an identifier.
pub const IDENTIFIER: u8 = 0;
/// The wildcard for words that have turned out to vary.
pub const FOLDED: u8 = 1;

/// The rest of a longer shape or key becomes a wildcard.
pub const SHAPE_BYTES_MAX: usize = 96;
const KEY_BYTES_MAX: usize = 256;
/// A longer word is an identifier.
const WORD_BYTES_MAX: usize = 28;

pub type Shape = ArrayVec<u8, SHAPE_BYTES_MAX>;

pub fn is_wildcard(byte: u8) -> bool {
    byte <= FOLDED
}

pub fn ends_part(byte: u8) -> bool {
    matches!(byte, b':' | b'/' | b'|' | b'}')
}

pub fn ends_word(byte: u8) -> bool {
    byte.is_ascii_punctuation() || byte == b' '
}

/// The length of the text before the first byte that is an end.
pub fn length_until(text: &[u8], is_end: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|byte| is_end(*byte)).unwrap_or(text.len())
}

pub fn shape_of(key: &[u8]) -> Shape {
    let (mut shape, mut rest) = (Shape::new(), &key[..key.len().min(KEY_BYTES_MAX)]);
    // Django begins its keys with the version of the cache.
    if let [b':', b'0'..=b'9', b':', after @ ..] = rest {
        shape.extend(rest[..3].iter().copied());
        rest = after;
    }
    while !rest.is_empty() {
        let word = &rest[..length_until(rest, ends_word)];
        let name = name_in(word);
        // Two wildcards and a separator may follow.
        if shape.remaining_capacity() < name.len() + 3 {
            break;
        }
        shape.extend(name.iter().copied());
        rest = &rest[name.len()..];
        if name.len() < word.len() {
            shape.push(IDENTIFIER);
            rest = &rest[length_until(rest, ends_part)..];
        }
        shape.extend(rest.split_off_first().copied());
    }
    if !rest.is_empty() || key.len() > KEY_BYTES_MAX {
        shape.push(IDENTIFIER);
    }
    shape
}

/// The beginning of a word that is no identifier: all of `user`, the `user` of `user7`, and nothing of `9f86d0`.
fn name_in(word: &[u8]) -> &[u8] {
    let (name, number) = word.split_at(length_until(word, |byte| byte.is_ascii_digit()));
    let hexadecimal_bytes_min = if number.is_empty() { 8 } else { 4 };
    let is_name = name.len() <= WORD_BYTES_MAX
        && number.iter().all(u8::is_ascii_digit)
        && !(word.len() >= hexadecimal_bytes_min && word.iter().all(u8::is_ascii_hexdigit))
        && !name.iter().any(u8::is_ascii_control)
        && (name.is_ascii() || std::str::from_utf8(name).is_ok());
    if is_name { name } else { &[] }
}

/// The glob that matches the keys of a shape. Wildcards with only punctuation between them become one.
pub fn glob_of(shape: &[u8]) -> Vec<u8> {
    let (mut glob, mut after_wildcard) = (Vec::new(), None);
    for &byte in shape {
        if !is_wildcard(byte) {
            after_wildcard = after_wildcard.filter(|_| ends_word(byte) && byte != b'}');
            glob.extend(matches!(byte, b'*' | b'?' | b'[' | b'\\').then_some(b'\\'));
            glob.push(byte);
        } else if let Some(length) = after_wildcard {
            glob.truncate(length);
        } else {
            glob.push(b'*');
            after_wildcard = Some(glob.len());
        }
    }
    glob
}
