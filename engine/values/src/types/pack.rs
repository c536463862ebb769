//! This module encodes, decodes and skips the elements of packed blocks. Each type defines what surrounds its elements,
//! such as counts, order and trailing lengths.
//!
//! An element is a header byte and a payload:
//!
//! ```text
//! 0x00..=0x7f  a string of that length; the payload is the string
//! 0x80..=0xbf  the integers 0..=63; no payload
//! 0xc0..=0xdf  the integers 64..=8255: 5 bits in the header, 8 in the payload
//! 0xe0..=0xe7  an integer in 1..=8 bytes, little-endian, signed
//! 0xe8, 0xe9   a string, preceded by its length in 2 or 4 bytes, little-endian
//! 0xea         a double, 8 bytes (scores only; never an `Item`)
//! ```
//!
//! In blocks that can be read backwards, each element has a trailing length, or *back length*. This is the element's
//! size in groups of 7 bits, with the lowest group last. A set top bit means that another byte precedes this one.

use ringlane_base::number::parse_integer;

/// The maximum length of an element. It is far above the protocol's limit of 512 MiB.
pub const ELEMENT_BYTES_MAX: usize = u32::MAX as usize - 64;

/// The maximum length of a string with a one-byte header.
const SHORT_TEXT_MAX: usize = 0x7f;
const TINY: u8 = 0x80;
/// Non-negative integers below this limit are stored in the header byte itself.
const TINY_END: i64 = 64;
const SMALL: u8 = 0xc0;
/// Integers in `TINY_END..SMALL_END` take two bytes.
const SMALL_END: i64 = TINY_END + (1 << 13);
const WIDE: u8 = 0xe0;
const TEXT_2: u8 = 0xe8;
const TEXT_4: u8 = 0xe9;
const DOUBLE: u8 = 0xea;
const DOUBLE_LEN: usize = 9;

/// Scores of a magnitude above 2^53 are never stored as integers, because doubles cannot represent every integer there.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// A decoded element: a byte string, or the integer that the string represents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item<'a> {
    Text(&'a [u8]),
    Integer(i64),
}

impl<'a> Item<'a> {
    /// Returns `Integer` if the bytes are the canonical decimal form of an `i64`, and otherwise `Text`. Two such items
    /// are equal exactly when their bytes are.
    #[inline]
    pub fn of(bytes: &'a [u8]) -> Self {
        // No integer is longer than `i64::MIN`, and the first byte rules out most elements.
        match bytes.first() {
            Some(b'0'..=b'9' | b'-') if bytes.len() <= 20 => {
                parse_integer(bytes).map_or(Item::Text(bytes), Item::Integer)
            }
            Some(_) | None => Item::Text(bytes),
        }
    }

    /// Returns the element's bytes. An integer is formatted into `buffer`.
    #[inline]
    pub fn bytes<'b>(&self, buffer: &'b mut itoa::Buffer) -> &'b [u8]
    where
        'a: 'b,
    {
        match self {
            Item::Text(text) => text,
            Item::Integer(integer) => buffer.format(*integer).as_bytes(),
        }
    }

    /// Returns the element's length as a string.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Item::Text(text) => text.len(),
            Item::Integer(integer) => crate::integer_text_len(*integer),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub fn eq_bytes(&self, bytes: &[u8]) -> bool {
        match self {
            Item::Text(text) => *text == bytes,
            Item::Integer(_) => *self == Item::of(bytes),
        }
    }

    /// Compares the element with `bytes` lexicographically, as Redis compares members.
    #[inline]
    pub fn cmp_bytes(&self, bytes: &[u8]) -> std::cmp::Ordering {
        self.bytes(&mut itoa::Buffer::new()).cmp(bytes)
    }

    pub fn to_vec(&self) -> Vec<u8> {
        self.bytes(&mut itoa::Buffer::new()).to_vec()
    }

    /// Returns the element's encoded size, excluding any trailing length.
    #[inline]
    pub fn packed_len(&self) -> usize {
        match *self {
            Item::Text(text) => match text.len() {
                length @ 0..=SHORT_TEXT_MAX => 1 + length,
                length @ 0x80..=0xffff => 3 + length,
                length => 5 + length,
            },
            Item::Integer(0..TINY_END) => 1,
            Item::Integer(TINY_END..SMALL_END) => 2,
            Item::Integer(integer) => 1 + width_of(integer),
        }
    }
}

/// Returns the minimum number of bytes, from 1 to 8, that represent the integer in two's complement.
#[inline]
fn width_of(integer: i64) -> usize {
    let magnitude_bits = 64 - (integer ^ (integer >> 63)).leading_zeros() as usize;
    magnitude_bits / 8 + 1
}

/// Appends one element.
pub fn write(item: Item<'_>, out: &mut Vec<u8>) {
    let at = out.len();
    out.resize(at + item.packed_len(), 0);
    put(item, &mut out[at..]);
}

/// Encodes one element into `place`.
///
/// # Panics
/// If `place` does not have exactly `packed_len` bytes, or the element is longer than `ELEMENT_BYTES_MAX`.
pub fn put(item: Item<'_>, place: &mut [u8]) {
    match item {
        Item::Text(text) => {
            let (head, rest) = place.split_at_mut(item.packed_len() - text.len());
            match head {
                [short] => *short = text.len() as u8,
                [kind, length @ ..] => {
                    assert!(text.len() <= ELEMENT_BYTES_MAX, "handlers refuse such elements");
                    *kind = if length.len() == 2 { TEXT_2 } else { TEXT_4 };
                    length.copy_from_slice(&text.len().to_le_bytes()[..length.len()]);
                }
                [] => unreachable!("every text has a head"),
            }
            rest.copy_from_slice(text);
        }
        Item::Integer(integer @ 0..TINY_END) => place.copy_from_slice(&[TINY | integer as u8]),
        Item::Integer(integer @ TINY_END..SMALL_END) => {
            let above = (integer - TINY_END) as u16;
            place.copy_from_slice(&[SMALL | (above >> 8) as u8, above as u8]);
        }
        Item::Integer(integer) => {
            let width = width_of(integer);
            place[0] = WIDE + width as u8 - 1;
            place[1..].copy_from_slice(&integer.to_le_bytes()[..width]);
        }
    }
}

/// Decodes the first element of `block`, and returns it with its encoded size.
///
/// # Panics
/// If the block does not begin with a valid element. Only this module encodes elements, so that would be a bug.
#[inline(always)]
pub fn read(block: &[u8]) -> (Item<'_>, usize) {
    let head = block[0];
    match head {
        0..TINY => {
            let end = 1 + usize::from(head);
            (Item::Text(&block[1..end]), end)
        }
        TINY..SMALL => (Item::Integer(i64::from(head & 0x3f)), 1),
        SMALL..WIDE => {
            let above = i64::from(head & 0x1f) << 8 | i64::from(block[1]);
            (Item::Integer(TINY_END + above), 2)
        }
        WIDE..TEXT_2 => {
            let width = usize::from(head - WIDE) + 1;
            (Item::Integer(signed(&block[1..=width])), 1 + width)
        }
        TEXT_2 | TEXT_4 => {
            let from = if head == TEXT_2 { 3 } else { 5 };
            let end = from + unsigned(&block[1..from]);
            (Item::Text(&block[from..end]), end)
        }
        DOUBLE.. => unreachable!("a double is read as a score"),
    }
}

/// Returns the encoded size of the first element or score of `block`.
///
/// # Panics
/// If the block does not begin with a complete header.
#[inline]
pub fn skip(block: &[u8]) -> usize {
    let head = block[0];
    match head {
        0..TINY => 1 + usize::from(head),
        TINY..SMALL => 1,
        SMALL..WIDE => 2,
        WIDE..TEXT_2 => usize::from(head - WIDE) + 2,
        TEXT_2 => 3 + unsigned(&block[1..3]),
        TEXT_4 => 5 + unsigned(&block[1..5]),
        DOUBLE.. => DOUBLE_LEN,
    }
}

#[inline]
fn signed(bytes: &[u8]) -> i64 {
    let negative = bytes.last().is_some_and(|last| last & 0x80 != 0);
    bytes.iter().rfold(-i64::from(negative), |word, byte| word << 8 | i64::from(*byte))
}

fn unsigned(bytes: &[u8]) -> usize {
    let mut word = [0; 8];
    word[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(word) as usize
}

/// Returns the score as an integer element, if that is exact and shorter than a double.
// The exact comparison is intended, because a score must round-trip without loss.
#[allow(clippy::float_cmp)]
fn score_item(score: f64) -> Option<Item<'static>> {
    if score.abs() > EXACT_MAX {
        return None;
    }
    let integer = score as i64;
    (integer as f64 == score).then_some(Item::Integer(integer))
}

/// Encodes a score into `place`. A small integer takes few bytes, and any other score takes 9. Negative zero is stored
/// as zero.
///
/// # Panics
/// If `place` does not have exactly `score_len` bytes.
pub fn put_score(score: f64, place: &mut [u8]) {
    if let Some(item) = score_item(score) {
        return put(item, place);
    }
    place[0] = DOUBLE;
    place[1..].copy_from_slice(&score.to_le_bytes());
}

/// Returns the encoded size of a score.
pub fn score_len(score: f64) -> usize {
    score_item(score).map_or(DOUBLE_LEN, |item| item.packed_len())
}

/// Decodes the score at the start of `block`, and returns it with its encoded size.
///
/// # Panics
/// If the block does not begin with a score.
#[inline(always)]
pub fn read_score(block: &[u8]) -> (f64, usize) {
    if block[0] == DOUBLE {
        let mut word = [0; 8];
        word.copy_from_slice(&block[1..9]);
        return (f64::from_le_bytes(word), 9);
    }
    match read(block) {
        (Item::Integer(integer), length) => (integer as f64, length),
        (Item::Text(_), _) => unreachable!("a score is an integer or a double"),
    }
}

/// Returns the size of the trailing length for an element of `element_bytes` bytes.
#[inline]
pub fn back_len(element_bytes: usize) -> usize {
    match element_bytes {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        0x20_0000..0x1000_0000 => 4,
        _ => 5,
    }
}

/// Encodes `element_bytes` as a trailing length into a slice of exactly `back_len` bytes.
pub fn put_back(element_bytes: usize, place: &mut [u8]) {
    // The first byte holds the highest 7 bits, and is the only one without a continuation bit.
    for (group, byte) in place.iter_mut().rev().enumerate() {
        *byte = (element_bytes >> (7 * group)) as u8 | 0x80;
    }
    place[0] &= 0x7f;
}

/// Decodes the trailing length at the end of `block`. Returns the size of the last element and of the length itself.
///
/// # Panics
/// If the block is empty.
#[inline]
pub fn read_back(block: &[u8]) -> (usize, usize) {
    let mut element_bytes = 0;
    for (group, &byte) in block.iter().rev().enumerate() {
        element_bytes |= usize::from(byte & 0x7f) << (7 * group);
        if byte & 0x80 == 0 {
            return (element_bytes, group + 1);
        }
    }
    unreachable!("a block that is walked backward ends with a back length")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn write_score(score: f64, out: &mut Vec<u8>) {
        let at = out.len();
        out.resize(at + score_len(score), 0);
        put_score(score, &mut out[at..]);
    }

    fn round(item: Item<'_>) -> usize {
        let mut block = Vec::new();
        write(item, &mut block);
        let length = block.len();
        assert_eq!(length, item.packed_len());
        block.resize(length + back_len(length), 0);
        put_back(length, &mut block[length..]);
        assert_eq!(read_back(&block), (length, back_len(length)));
        block.extend_from_slice(b"what follows");
        assert_eq!(read(&block), (item, length));
        assert_eq!(skip(&block), length);
        length
    }

    #[test]
    fn elements_take_as_few_bytes_as_promised() {
        for (text, bytes) in [
            ("", 1),
            ("0", 1),
            ("63", 1),
            ("64", 2),
            ("8255", 2),
            ("8256", 3),
            ("-1", 2),
            ("-128", 2),
            ("-129", 3),
            ("2147483647", 5),
            ("9223372036854775807", 9),
            ("-9223372036854775808", 9),
            ("9223372036854775808", 20),
            ("007", 4),
            ("-0", 3),
            ("element0001", 12),
        ] {
            assert_eq!(round(Item::of(text.as_bytes())), bytes, "{text}");
            assert_eq!(Item::of(text.as_bytes()).to_vec(), text.as_bytes());
            assert_eq!(Item::of(text.as_bytes()).len(), text.len());
        }
    }

    #[test]
    fn strings_of_every_length_class_round_trip() {
        for length in [0, 1, 63, 64, 127, 128, 129, 16_380, 16_384, 65_535, 65_536, 3_000_000] {
            let text = vec![b'x'; length];
            let overhead = round(Item::of(&text)) - length;
            assert_eq!(
                overhead,
                if length < 128 {
                    1
                } else if length < 65_536 {
                    3
                } else {
                    5
                }
            );
        }
    }

    #[test]
    fn scores_round_trip_exactly_except_negative_zero() {
        for (score, bytes) in [
            (0.0, 1),
            (-0.0, 1),
            (1029.0, 2),
            (-5.0, 2),
            (0.1, 9),
            (f64::INFINITY, 9),
            (f64::NEG_INFINITY, 9),
            (f64::MAX, 9),
            (f64::MIN_POSITIVE, 9),
            (1e15, 8),
            (1e300, 9),
        ] {
            let mut block = Vec::new();
            write_score(score, &mut block);
            assert_eq!(block.len(), bytes, "{score}");
            assert_eq!(score_len(score), bytes, "{score}");
            assert_eq!(skip(&block), bytes);
            let (back, length) = read_score(&block);
            assert_eq!((back.to_bits(), length), ((score + 0.0).to_bits(), bytes));
        }
    }

    proptest! {
        #[test]
        fn any_element_round_trips(bytes: Vec<u8>, integer: i64, shift in 0u32..64, score: f64) {
            round(Item::of(&bytes));
            round(Item::Integer(integer >> shift));
            let text = (integer >> shift).to_string();
            prop_assert_eq!(Item::of(text.as_bytes()), Item::Integer(integer >> shift));
            prop_assert!(Item::Integer(integer >> shift).eq_bytes(text.as_bytes()));
            prop_assert_eq!(Item::of(&bytes).cmp_bytes(text.as_bytes()), bytes[..].cmp(text.as_bytes()));
            if !score.is_nan() {
                let mut block = Vec::new();
                write_score(score, &mut block);
                prop_assert_eq!(read_score(&block), (score, block.len()));
            }
        }
    }
}
