//! This module builds the URL path and query for a key at an HTTP origin.
//!
//! Percent-encoding alone does not keep a key within its origin's path. nginx decodes `%2F` and then resolves `..`, and
//! each further proxy may decode again. A key is therefore refused if any amount of decoding gives a dot segment.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::class::expand_template;

/// The limit on the path and query. Common servers accept little more.
const PATH_BYTES_MAX: usize = 8000;
/// All bytes except the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Byte sequences that Unicode normalisation, a Windows code page or a lax UTF-8 decoder turns into special path
/// characters.
const LOOKALIKES: [(&[u8], &[u8]); 18] = [
    ("\u{2024}".as_bytes(), b"."),
    ("\u{2025}".as_bytes(), b".."),
    ("\u{fe52}".as_bytes(), b"."),
    ("\u{ff0e}".as_bytes(), b"."),
    ("\u{2215}".as_bytes(), b"/"),
    ("\u{ff0f}".as_bytes(), b"/"),
    ("\u{2216}".as_bytes(), b"\\"),
    ("\u{fe68}".as_bytes(), b"\\"),
    ("\u{ff3c}".as_bytes(), b"\\"),
    ("\u{fe6a}".as_bytes(), b"%"),
    ("\u{ff05}".as_bytes(), b"%"),
    ("\u{ff1b}".as_bytes(), b";"),
    (b"\xc0\xae", b"."),
    (b"\xe0\x80\xae", b"."),
    (b"\xc0\xaf", b"/"),
    (b"\xe0\x80\xaf", b"/"),
    (b"\xc1\x9c", b"\\"),
    (b"\xe0\x81\x9c", b"\\"),
];

/// The path and query of an origin's URL, with their placeholders.
#[derive(Clone, Debug)]
pub struct UrlPath {
    template: String,
    /// The number of dot segments in the template itself.
    own_dot_segments: usize,
}

impl UrlPath {
    /// Extracts the part of a URL after the host and port.
    pub fn of(url: &str) -> Self {
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let path = &rest[rest.find(['/', '?']).unwrap_or(rest.len())..];
        let template = format!("/{}", path.strip_prefix('/').unwrap_or(path));
        Self { own_dot_segments: dot_segments(template.as_bytes()), template }
    }

    /// Returns the path and query of a key, which is given without the prefix of its class.
    ///
    /// # Errors
    /// Says why the key has no URL. The text quotes neither the key nor the URL.
    pub fn for_key(&self, key: &[u8]) -> Result<Vec<u8>, String> {
        let path = expand_template(&self.template, key, |part, path| {
            let is_in_query = path.contains(&b'?');
            path.extend(percent_encode(part, ENCODED).flat_map(str::bytes).take(PATH_BYTES_MAX));
            !matches!(part, b"" | b"." | b"..") && (is_in_query || !names_nothing(part))
        })
        .ok_or("a part of the key that the URL needs is missing, blank, '.' or '..'")?;
        if path.len() > PATH_BYTES_MAX {
            return Err(format!("the key makes the URL longer than {PATH_BYTES_MAX} bytes"));
        }
        if dot_segments(&path) > self.own_dot_segments {
            let reason = "the key puts a segment '.' or '..' into the URL, which could lead out of the origin's path";
            return Err(reason.to_owned());
        }
        Ok(path)
    }
}

fn is_slash(byte: u8) -> bool {
    matches!(byte, b'/' | b'\\')
}

/// Servers trim these bytes, drop them, or end the path at them.
fn is_blank(byte: u8) -> bool {
    byte <= b' '
}

/// Whether the text that replaces a placeholder has only slashes, blanks and `;` parameters, which servers may drop.
fn names_nothing(part: &[u8]) -> bool {
    part.split(|byte| is_slash(*byte))
        .all(|segment| segment.iter().take_while(|byte| **byte != b';').all(|byte| is_blank(*byte)))
}

/// Counts the dot segments of a path, and of each value in its query, which the origin may use as a path too.
fn dot_segments(url: &[u8]) -> usize {
    let count = |text: &[u8]| {
        decode_fully(text).split(|byte| is_slash(*byte)).filter(|it| is_dot_segment(it)).count()
    };
    url.split(|byte| b"?&=".contains(byte)).map(count).sum()
}

/// Whether a proxy or the origin could read this decoded segment as `.` or `..`. Leading blanks are ignored, as is
/// everything from a blank, `;`, `?` or `#` after the dots. `+` counts as a blank.
fn is_dot_segment(segment: &[u8]) -> bool {
    let mut dots = 0;
    for byte in segment {
        match byte {
            b'.' => dots += 1,
            b';' | b'?' | b'#' => break,
            // A form decoder takes a plus sign for a space.
            _ if is_blank(*byte) || *byte == b'+' => {
                if matches!(dots, 1 | 2) {
                    break;
                }
            }
            _ => return false,
        }
    }
    matches!(dots, 1 | 2)
}

/// Decodes until nothing changes. Decoding never removes a dot segment, so checking the result covers every
/// intermediate form.
fn decode_fully(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for byte in text {
        out.push(*byte);
        while decode_end(&mut out).is_some() {}
    }
    out
}

/// Decodes the escape or the lookalike with which the text ends, if there is one. That always shortens the text.
fn decode_end(text: &mut Vec<u8>) -> Option<()> {
    let number = |digits: &[u8]| {
        digits.iter().try_fold(0, |sum, digit| Some(sum * 16 + char::from(*digit).to_digit(16)?))
    };
    let mut buffer = [0; 4];
    let (length, decoded): (usize, &[u8]) = match text.as_slice() {
        [.., last] if !last.is_ascii() => LOOKALIKES
            .iter()
            .find(|(lookalike, _)| text.ends_with(lookalike))
            .map(|(lookalike, plain)| (lookalike.len(), *plain))?,
        [.., b'%', high, low] => {
            buffer[0] = number(&[*high, *low])? as u8;
            (3, &buffer[..1])
        }
        // IIS also accepts `%uXXXX`, a UTF-16 code unit.
        [.., b'%', b'u' | b'U', _, _, _, _] => {
            let character = char::from_u32(number(&text[text.len() - 4..])?)?;
            (6, character.encode_utf8(&mut buffer).as_bytes())
        }
        _ => return None,
    };
    text.truncate(text.len() - length);
    text.extend_from_slice(decoded);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(template: &str, key: &[u8]) -> Result<String, String> {
        let path = UrlPath::of(&format!("http://api:81{template}")).for_key(key)?;
        Ok(String::from_utf8(path).unwrap())
    }

    #[test]
    fn ordinary_keys_are_only_encoded() {
        for (template, key, expected) in [
            ("/u/{key}", "a/b", "/u/a%2Fb"),
            ("/u/{key}", "/a//b/", "/u/%2Fa%2F%2Fb%2F"),
            ("/u/{key}", ".a/..b/c../...", "/u/.a%2F..b%2Fc..%2F..."),
            ("/u/{key}", "a;b=..", "/u/a%3Bb%3D.."),
            ("/u/{key}", "#50%", "/u/%2350%25"),
            ("/u/{2}?id={key}", "a&é:b", "/u/b?id=a%26%C3%A9%3Ab"),
            ("/u/../v/./{key}.json", "a", "/u/../v/./a.json"),
            ("?path={key}", "/", "/?path=%2F"),
        ] {
            assert_eq!(path(template, key.as_bytes()).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn no_spelling_of_a_dot_segment_passes() {
        let dots = ["..", ".", "%2e%2E", ".%252e", "%%32%65.", "%u002e.", "\u{ff0e}.", "\u{2025}"];
        let tails = ["", ";x", "%3Bx", "?x", "#x", " ", "+", "\0x", "\r\nx"];
        let slashes = ["/", "\\", "%2f", "%255C", "%c0%af", "\u{ff0f}", "%uff0f", "//"];
        for template in ["/u/{key}", "/u/{1}/x", "/u/../{key}", "/u?file={key}&x"] {
            for (dots, tail) in dots.iter().flat_map(|dots| tails.map(|tail| (dots, tail))) {
                for slash in slashes {
                    let segment = format!("{dots}{tail}");
                    for key in [format!("{segment}{slash}a"), format!("a{slash}{segment}"), segment]
                    {
                        assert!(path(template, key.as_bytes()).is_err(), "{template} {key:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_replacement_is_judged_with_its_neighbours() {
        for (template, key) in [
            ("/u/{1}{2}", "a/.:./b"),
            ("/u/{1}{2}", "%2:e%2e/b"),
            ("/u/{1}.{2}", "a/:/b"),
            ("/u/.{key}", "./b"),
            ("/u/..{key}", "/b"),
            ("/u/{key}..", "a/"),
            ("/u/%2e{key}", "%2e"),
            ("/u/{key}", ".\t./b"),
        ] {
            assert!(path(template, key.as_bytes()).unwrap_err().contains("segment"), "{key}");
        }
    }

    #[test]
    fn a_replacement_must_name_something() {
        for key in ["a", "a:", "a:/", "a:\\/", "a: ", "a:;x", "a:/;x/"] {
            assert!(path("/u/{2}/x", key.as_bytes()).unwrap_err().contains("blank"), "{key}");
        }
        assert!(path("/{key}", &[b'a'; PATH_BYTES_MAX - 1]).is_ok());
        assert!(path("/{key}", &[b'a'; PATH_BYTES_MAX]).unwrap_err().contains("longer"));
    }
}
