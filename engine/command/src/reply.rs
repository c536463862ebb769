//! Defines the interface through which a handler writes its reply, independent of the protocol version.

use bytes::Bytes;

use crate::CommandError;

/// A sequential writer of one command's reply. The implementation chooses RESP2 or RESP3. Every `array`, `map` or `set`
/// must be followed by exactly the announced number of elements (twice as many for a map).
pub trait Reply {
    /// Writes a simple string, `+text`, which must not contain line breaks.
    fn simple(&mut self, text: &'static str);
    /// Writes an error, `-CODE message`.
    fn error(&mut self, error: &CommandError);
    fn integer(&mut self, value: i64);
    /// Writes a bulk string by copying it.
    fn bulk(&mut self, bytes: &[u8]);
    /// Writes a bulk string from a shared buffer, so that a large value reaches the socket without a copy.
    fn blob(&mut self, blob: &Bytes);
    /// Writes a null: `$-1` in RESP2, and `_` in RESP3.
    fn null(&mut self);
    /// Writes a null array: `*-1` in RESP2, and `_` in RESP3.
    fn null_array(&mut self);
    fn array(&mut self, length: usize);
    /// Starts a map, which in RESP2 is an array of `2 * pairs` elements.
    fn map(&mut self, pairs: usize);
    /// Starts a list of pairs, each of which begins with a call of `pair`. It is an array of two-element arrays in
    /// RESP3, and a flat array in RESP2.
    fn pairs(&mut self, pairs: usize) {
        self.array(2 * pairs);
    }
    /// Starts one pair of the list that `pairs` began.
    fn pair(&mut self) {}
    /// Starts a list of name-value entries, each of which begins with a call of `part`. It is a map in RESP3, and an
    /// array of two-element arrays in RESP2.
    fn parts(&mut self, parts: usize) {
        self.array(parts);
    }
    /// Starts one entry of the list that `parts` began.
    fn part(&mut self) {
        self.array(2);
    }
    /// Starts a set, which in RESP2 is an array.
    fn set(&mut self, length: usize);
    /// Writes a double. In RESP2 it is a bulk string with the shortest form that parses to the same value.
    fn double(&mut self, value: f64);
    /// Writes a double as a bulk string in both protocol versions.
    fn double_bulk(&mut self, value: f64) {
        self.double(value);
    }
    /// Writes an already formatted double, which in RESP2 is a bulk string.
    fn formatted_double(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }
    /// Writes a boolean, which in RESP2 is `:1` or `:0`.
    fn boolean(&mut self, value: bool);
    /// Writes a verbatim string of the format `txt`, which in RESP2 is a bulk string.
    fn verbatim(&mut self, text: &str);
    /// Writes a simple string that is computed at run time. Line breaks become spaces.
    fn status(&mut self, text: &[u8]);
    /// Writes a big number, which in RESP2 is a bulk string. Line breaks become spaces.
    fn big_number(&mut self, digits: &[u8]);
    /// Writes a verbatim string of the given format, which in RESP2 is a bulk string.
    fn verbatim_as(&mut self, format: [u8; 3], text: &[u8]);
}
