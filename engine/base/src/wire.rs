//! This module defines the binary encoding of everything that is stored on disk or sent to another node.
//!
//! Numbers are little-endian and have a fixed width. An enum starts with a one-byte tag, and an optional value is
//! preceded by 0 (absent) or 1 (present). Reading any input ends with a value or with [`Malformed`], and never
//! allocates for data that the input does not contain. `docs/cluster-formats.md` lists the formats.
//!
//! Lengths have two encodings:
//!
//! | Encoding | Written by | Read by | Used in |
//! |---|---|---|---|
//! | variable | `Wire for &[u8]`, [`write_length`] | `Wire for &[u8]`, [`Reader::length`] | effects |
//! | fixed, 2 bytes | [`write_list`], [`write_text`] | [`Reader::list`], [`Reader::text`] | the cluster's formats |
//! | fixed, 4 bytes | [`write_bytes`] | [`Reader::bytes`] | payloads in the cluster's formats |
//!
//! A variable length has 7 bits in each byte, the lowest first, and the top bit is set in every byte but the last.
//!
//! **A new format should use variable lengths**, because they can express any length, whereas the writer of a fixed
//! length must ensure that it fits. Its reader should still check each length against the format's own limit. A new
//! field or message in an existing format uses the encoding of that format.

use std::borrow::Cow;

use crate::{Database, Due, LaneId, Millis, Shard};

/// The two-byte length that stands for 65,535 or more. It is above the limit of every format, and is never accepted.
const OVERLONG: u16 = u16::MAX;

/// Why the input could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The input ends too early.
    #[error("the data is truncated")]
    Short,
    /// More bytes follow the end of the value.
    #[error("the data has unexpected trailing bytes")]
    Surplus,
    /// A list or string exceeds its limit.
    #[error("a list or string exceeds its length limit")]
    TooLong,
    /// A number or tag is invalid, or contradicts the rest of the input.
    #[error("a field has an invalid value")]
    Meaningless,
    /// The input has a format version that this release does not support.
    #[error("this release of Ringlane does not support format version {0}")]
    OtherFormatVersion(u8),
}

/// A type that has a binary encoding. A decoded value may borrow from the input for `'a`; a type that owns its data
/// implements `Wire<'_>`.
pub trait Wire<'a>: Sized {
    /// Appends the encoding of the value.
    fn write(&self, out: &mut Vec<u8>);
    /// Decodes one value. After an error, the position of the reader is unspecified.
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed>;
}

/// Encodes one value, for `read_whole`.
pub fn bytes_of<'a>(value: &impl Wire<'a>) -> Vec<u8> {
    let mut out = Vec::new();
    value.write(&mut out);
    out
}

/// Decodes input that holds one value and nothing else.
pub fn read_whole<'a, T: Wire<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    let mut from = Reader::new(bytes);
    let value = T::read(&mut from)?;
    from.end().map(|()| value)
}

/// The input that is left to read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    /// How far the reader's monotonic clock is ahead of the writer's.
    ahead_ms: i64,
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, ahead_ms: 0 }
    }

    /// Converts each `Due` that is read from now on to the local monotonic clock, which showed `here` when the
    /// writer's showed `there`.
    #[inline]
    pub fn set_clocks(&mut self, there: Millis, here: Millis) {
        self.ahead_ms = (here.0 as i64).saturating_sub(there.0 as i64);
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The number of bytes that are left.
    #[inline]
    pub fn left(&self) -> usize {
        self.bytes.len()
    }

    /// Checks that no input is left.
    #[inline]
    pub fn end(&self) -> Result<(), Malformed> {
        if self.is_empty() { Ok(()) } else { Err(Malformed::Surplus) }
    }

    /// Takes the next `length` bytes.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.bytes.split_at_checked(length).ok_or(Malformed::Short)?;
        self.bytes = rest;
        Ok(taken)
    }

    /// Skips the next byte if it equals `byte`, and returns whether it did.
    #[inline]
    pub fn passes(&mut self, byte: u8) -> bool {
        let rest = self.bytes.strip_prefix(&[byte]);
        self.bytes = rest.unwrap_or(self.bytes);
        rest.is_some()
    }

    /// Reads a length in the variable encoding.
    #[inline]
    pub fn length(&mut self) -> Result<usize, Malformed> {
        let mut length = 0;
        for shift in (0..usize::BITS).step_by(7) {
            let [byte] = self.array()?;
            let bits = usize::from(byte & 0x7F);
            if bits << shift >> shift != bits {
                return Err(Malformed::TooLong);
            }
            length |= bits << shift;
            if byte < 0x80 {
                return Ok(length);
            }
        }
        Err(Malformed::TooLong)
    }

    /// Reads a list of at most `max` elements that `write_list` wrote.
    pub fn list<T: Wire<'a>>(&mut self, max: usize) -> Result<Vec<T>, Malformed> {
        let length = self.short_length(max)?;
        // The vector grows with the elements that are read, not with the length that the input claims.
        (0..length).map(|_| T::read(self)).collect()
    }

    /// Reads a UTF-8 string of at most `max` bytes that `write_text` wrote.
    pub fn text(&mut self, max: usize) -> Result<String, Malformed> {
        let length = self.short_length(max)?;
        String::from_utf8(self.take(length)?.to_vec()).map_err(|_| Malformed::Meaningless)
    }

    /// Reads a payload of at most `max` bytes that `write_bytes` wrote.
    #[inline]
    pub fn bytes(&mut self, max: usize) -> Result<&'a [u8], Malformed> {
        let length = u32::read(self)? as usize;
        if length > max { Err(Malformed::TooLong) } else { self.take(length) }
    }

    #[inline]
    fn short_length(&mut self, max: usize) -> Result<usize, Malformed> {
        let length = u16::read(self)?;
        if length == OVERLONG || usize::from(length) > max {
            return Err(Malformed::TooLong);
        }
        Ok(usize::from(length))
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.bytes.split_first_chunk().ok_or(Malformed::Short)?;
        self.bytes = rest;
        Ok(*taken)
    }
}

/// Writes a length in the variable encoding.
#[inline]
pub fn write_length(length: usize, out: &mut Vec<u8>) {
    let mut left = length;
    while left >= 0x80 {
        out.push(left as u8 | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}

/// Writes a two-byte length. A length that does not fit saturates, so that the reader fails with
/// [`Malformed::TooLong`] instead of taking the rest of the value for the fields that follow it.
#[inline]
pub fn write_short_length(length: usize, out: &mut Vec<u8>) {
    u16::try_from(length).unwrap_or(OVERLONG).write(out);
}

/// Writes a two-byte length and the elements. Every reader refuses a list of 65,535 elements or more.
pub fn write_list<'a, T: Wire<'a>>(list: &[T], out: &mut Vec<u8>) {
    write_short_length(list.len(), out);
    for each in list {
        each.write(out);
    }
}

/// Writes a two-byte length and the string. Every reader refuses a string of 65,535 bytes or more.
pub fn write_text(text: &str, out: &mut Vec<u8>) {
    write_short_length(text.len(), out);
    out.extend_from_slice(text.as_bytes());
}

/// Writes a four-byte length and a payload that has its own encoding. The payload must be shorter than 4 GiB.
#[inline]
pub fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    (bytes.len() as u32).write(out);
    out.extend_from_slice(bytes);
}

/// Implements `Wire` for structs by encoding the listed fields in order: `fields! { Member { node, start, lane } }`.
#[macro_export]
#[doc(hidden)]
macro_rules! fields {
    ($($name:ident $(<$part:ident>)? { $($field:tt),* })*) => {$(
        impl<'a $(, $part: $crate::wire::Wire<'a>)?> $crate::wire::Wire<'a> for $name $(<$part>)? {
            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                $($crate::wire::Wire::write(&self.$field, out);)*
            }

            #[inline]
            fn read(
                from: &mut $crate::wire::Reader<'a>,
            ) -> Result<Self, $crate::wire::Malformed> {
                Ok(Self { $($field: $crate::wire::Wire::read(from)?),* })
            }
        }
    )*};
}
#[doc(inline)]
pub use fields;

/// Implements `Wire` for enums by encoding the variant's tag and then its fields:
/// `choices! { Known { 0 Cluster(cluster) 1 Alone { node, promised } } }`.
///
/// For an enum that borrows from the input, as in `choices! { SetChange<'a> { 0 Add { member: &'a [u8] } } }`, the
/// fields are listed with their types and the macro also declares the enum.
#[macro_export]
#[doc(hidden)]
macro_rules! choices {
    (@implement [$($payload:ident)?] $name:ty {$(
        $number:literal $variant:ident $(($($part:ident),*))? $({ $($field:ident),* })?
    )*}) => {
        impl<'a $(, $payload: $crate::wire::Wire<'a>)?> $crate::wire::Wire<'a> for $name {
            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($($part),*))? $({ $($field),* })? => {
                        out.push($number);
                        $($($crate::wire::Wire::write($part, out);)*)?
                        $($($crate::wire::Wire::write($field, out);)*)?
                    }
                )*}
            }

            #[inline]
            fn read(
                from: &mut $crate::wire::Reader<'a>,
            ) -> Result<Self, $crate::wire::Malformed> {
                Ok(match <u8 as $crate::wire::Wire>::read(from)? {
                    $($number => {
                        $($(let $part = $crate::wire::Wire::read(from)?;)*)?
                        $($(let $field = $crate::wire::Wire::read(from)?;)*)?
                        Self::$variant $(($($part),*))? $({ $($field),* })?
                    })*
                    _ => return Err($crate::wire::Malformed::Meaningless),
                })
            }
        }
    };
    (
        $(#[$about:meta])*
        $name:ident<'a> {
            $($(#[$doc:meta])* $number:literal $variant:ident { $($field:ident: $kind:ty),* })*
        }
    ) => {
        $(#[$about])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name<'a> {
            $($(#[$doc])* $variant { $($field: $kind),* }),*
        }

        $crate::choices! { @implement [] $name<'a> { $($number $variant { $($field),* })* } }
    };
    ($($name:ident $(<$payload:ident>)? { $($variants:tt)* })*) => {$(
        $crate::choices! { @implement [$($payload)?] $name $(<$payload>)? { $($variants)* } }
    )*};
}
#[doc(inline)]
pub use choices;

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Wire<'_> for $number {
            #[inline]
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            #[inline]
            fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                from.array().map(Self::from_le_bytes)
            }
        }
    )*};
}
numbers! { u8 u16 u32 u64 i64 f64 }

fields! {
    Database { 0 }
    LaneId { 0 }
    Millis { 0 }
}

impl Wire<'_> for bool {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        match u8::read(from)? {
            0 => Ok(false),
            1 => Ok(true),
            2.. => Err(Malformed::Meaningless),
        }
    }
}

impl Wire<'_> for Shard {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.number().write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Self::new(u16::read(from)?).ok_or(Malformed::Meaningless)
    }
}

/// A deadline records which clock it follows. One on the monotonic clock is converted as `Reader::set_clocks` asks.
impl Wire<'_> for Due {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.to_word().write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self::from_word(u64::read(from)?).moved(from.ahead_ms))
    }
}

/// A byte string is preceded by its length in the variable encoding.
impl<'a> Wire<'a> for &'a [u8] {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        out.extend_from_slice(self);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let length = from.length()?;
        from.take(length)
    }
}

/// A nested reader is encoded as a byte string, and inherits the clocks of the outer one.
impl<'a> Wire<'a> for Reader<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.bytes.write(out);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(Self { bytes: Wire::read(from)?, ..*from })
    }
}

/// A list of byte strings is preceded by their number in the variable encoding.
impl<'a> Wire<'a> for Cow<'a, [&'a [u8]]> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        write_length(self.len(), out);
        self.iter().for_each(|text| text.write(out));
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        // The vector grows with the elements that are read, not with the length that the input claims.
        let texts: Result<Vec<&[u8]>, Malformed> =
            (0..from.length()?).map(|_| Wire::read(from)).collect();
        texts.map(Cow::Owned)
    }
}

impl<'a, T: Wire<'a>> Wire<'a> for Option<T> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        self.is_some().write(out);
        if let Some(value) = self {
            value.write(out);
        }
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(if bool::read(from)? { Some(T::read(from)?) } else { None })
    }
}

impl<'a, T: Wire<'a>> Wire<'a> for Box<T> {
    fn write(&self, out: &mut Vec<u8>) {
        T::write(self, out);
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        T::read(from).map(Self::new)
    }
}

impl<'a, A: Wire<'a>, B: Wire<'a>> Wire<'a> for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok((A::read(from)?, B::read(from)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Now;

    fn round_trip<'a, T: Wire<'a> + PartialEq + std::fmt::Debug>(
        value: &T,
        bytes: &'a mut Vec<u8>,
    ) {
        value.write(bytes);
        let mut reader = Reader::new(bytes);
        assert_eq!(T::read(&mut reader).as_ref(), Ok(value));
        assert!(reader.is_empty());
        for length in 0..bytes.len() {
            assert!(T::read(&mut Reader::new(&bytes[..length])).is_err(), "{length} of {value:?}");
        }
    }

    #[test]
    fn values_round_trip_and_truncated_input_is_refused() {
        for length in [0, 1, 127, 128, 16_383, 16_384] {
            round_trip(&&vec![7; length][..], &mut Vec::new());
        }
        round_trip(&Some(-5_i64), &mut Vec::new());
        round_trip(&None::<f64>, &mut Vec::new());
        round_trip(&Cow::Borrowed(&[&b"name"[..], b""][..]), &mut Vec::new());
    }

    #[test]
    fn both_length_encodings_keep_their_bytes() {
        assert_eq!(bytes_of(&&[7; 300][..])[..3], [0xAC, 0x02, 7]);
        let mut out = Vec::new();
        write_list(&[(1_u8, true)], &mut out);
        write_text("a", &mut out);
        write_bytes(b"b", &mut out);
        assert_eq!(out, [1, 0, 1, 1, 1, 0, b'a', 1, 0, 0, 0, b'b']);
    }

    #[test]
    fn an_overlong_list_or_text_is_refused_and_never_read_as_a_shorter_one() {
        for length in [65_534, 65_535, 65_536, 65_539, 1 << 17] {
            let expected = if length < 65_535 { Ok(length) } else { Err(Malformed::TooLong) };
            let (mut list, mut text) = (Vec::new(), Vec::new());
            write_list(&vec![7_u8; length], &mut list);
            write_text(&"a".repeat(length), &mut text);
            assert_eq!(Reader::new(&list).list::<u8>(usize::MAX).map(|it| it.len()), expected);
            assert_eq!(Reader::new(&text).text(usize::MAX).map(|it| it.len()), expected);
        }
    }

    #[test]
    fn overflowing_lengths_are_refused() {
        let endless = [0xFF; 20];
        let beyond = [0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 0x02];
        for bytes in [&endless[..], &beyond] {
            assert_eq!(Reader::new(bytes).length(), Err(Malformed::TooLong));
        }
        assert!(
            Cow::<[&[u8]]>::read(&mut Reader::new(&[0xFF, 0xFF, 0xFF, 0xFF, 0x0F, 0])).is_err()
        );
    }

    #[test]
    fn deadlines_are_converted_to_the_local_clock() {
        let now = Now::both(Millis(10_000));
        for due in [Due::after(500, now), Due::at(Millis(10_500))] {
            let mut bytes = Vec::new();
            due.write(&mut bytes);
            let mut reader = Reader::new(&bytes);
            reader.set_clocks(now.steady, Millis(3_000));
            let here = Now { wall: now.wall, steady: Millis(3_000) };
            assert_eq!(Due::read(&mut reader).map(|due| due.left_ms(here)), Ok(500));
        }
    }
}
