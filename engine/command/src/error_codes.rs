//! Counts error replies by their code, which is the first word of the reply (`ERR`, `WRONGTYPE`). The number of
//! codes is bounded, because a script can invent them.

/// The maximum number of distinct codes, as in Redis.
const CODES_MAX: usize = 128;
/// Redis's name for the counter of all codes beyond `CODES_MAX`.
const OVERFLOW: &str = "ERRORSTATS_OVERFLOW";
/// The length to which a code is truncated.
const CODE_BYTES_MAX: usize = 64;

/// The count of each error code, in the order of first occurrence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorCodes(Vec<(String, u64)>);

impl ErrorCodes {
    /// Counts an error by its text or its reply line: `ERR no such key`, `-ERR no such key\r\n`.
    #[cold]
    pub fn note(&mut self, text: &[u8]) {
        self.add(&code_of(text), 1);
    }

    /// Reverts one call of `note`, for an error that will be counted again elsewhere.
    #[cold]
    pub fn take_back(&mut self, text: &[u8]) {
        let code = code_of(text);
        if let Some(place) = self.0.iter().position(|(known, _)| *known == code) {
            self.0[place].1 -= 1;
            if self.0[place].1 == 0 {
                self.0.remove(place);
            }
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the total number of errors.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|(_, count)| count).sum()
    }

    fn add(&mut self, code: &str, count: u64) {
        let full = self.0.len() >= CODES_MAX;
        let place = self.0.iter().position(|(known, _)| known == code);
        let code = if place.is_none() && full { OVERFLOW } else { code };
        match self.0.iter_mut().find(|(known, _)| known == code) {
            Some((_, sum)) => *sum += count,
            None => self.0.push((code.to_owned(), count)),
        }
    }

    /// Adds another lane's counts.
    pub fn merge(&mut self, other: &Self) {
        for (code, count) in &other.0 {
            self.add(code, *count);
        }
    }

    /// Returns the counts, sorted by code.
    pub fn sorted(mut self) -> Vec<(String, u64)> {
        self.0.sort_unstable();
        self.0
    }
}

/// Returns the first word of an error, truncated to `CODE_BYTES_MAX`. It becomes part of a field name in INFO, so
/// characters that a parser would take for a separator, a comment or a line end become underscores.
fn code_of(text: &[u8]) -> String {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let code = text.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    let is_unsafe = |it: char| matches!(it, ':' | '#') || it.is_control() || it.is_whitespace();
    String::from_utf8_lossy(&code[..code.len().min(CODE_BYTES_MAX)]).replace(is_unsafe, "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_their_first_word_and_bounded() {
        let mut codes = ErrorCodes::default();
        codes.note(b"-ERR no such key\r\n");
        codes.note(b"WRONGTYPE Operation against a key");
        codes.note(b"ERR");
        let mut other = ErrorCodes::default();
        other.note(b"-ERR syntax error\r\n");
        codes.merge(&other);
        let expected = [("ERR".to_owned(), 3), ("WRONGTYPE".to_owned(), 1)];
        assert_eq!(codes.clone().sorted(), expected);
        assert_eq!(codes.total(), 4);
        codes.note(b"GONE");
        codes.take_back(b"GONE again");
        codes.take_back(b"NEVER");
        assert_eq!(codes.clone().sorted(), expected);
        for number in 0..1000 {
            codes.note(format!("CODE{number} text").as_bytes());
        }
        let all = codes.sorted();
        assert_eq!(all.len(), CODES_MAX + 1);
        assert!(all.contains(&(OVERFLOW.to_owned(), 1000 - (CODES_MAX as u64 - 2))));
    }
}
