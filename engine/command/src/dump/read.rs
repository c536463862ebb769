//! Decodes values from Redis's serialisation format. Every length is checked against the remaining bytes, and a
//! payload that is malformed anywhere is refused as a whole.

use std::borrow::Cow;

use ringlane_base::{Due, Millis, Now};

use super::stream::{self, RestoredStream};
use super::{VERSION_VALKEY, lzf, packed, rdb_type};

/// A decoded value.
#[derive(Clone, Debug, PartialEq)]
pub enum Restored {
    Text(Vec<u8>),
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    Sorted(Vec<(Vec<u8>, f64)>),
    Hash(Vec<Field>),
    Stream(Box<RestoredStream>),
}

impl Restored {
    /// Whether this is an empty collection, which cannot be stored. A stream may have no entries, so it never counts.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Text(_) | Self::Stream(_) => false,
            Self::List(elements) | Self::Set(elements) => elements.is_empty(),
            Self::Sorted(members) => members.is_empty(),
            Self::Hash(fields) => fields.is_empty(),
        }
    }

    /// Removes the expired fields of a hash. Returns None if no field remains.
    pub fn without_expired_fields(mut self, now: Now) -> Option<Self> {
        if let Self::Hash(fields) = &mut self {
            fields.retain(|(.., expiry)| expiry.is_none_or(|at| !at.is_due(now)));
            if fields.is_empty() {
                return None;
            }
        }
        Some(self)
    }
}

/// A hash field's name, value and expiry.
pub type Field = (Vec<u8>, Vec<u8>, Option<Due>);

/// The maximum size of a decompressed string.
pub const TEXT_BYTES_MAX: usize = 512 << 20;

/// A cursor over encoded bytes. Every method returns None if the input is truncated.
pub struct Bytes<'a>(pub &'a [u8]);

impl<'a> Bytes<'a> {
    #[inline]
    pub fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    /// Reads a length as `Ok`, or the code of a special string encoding as `Err`.
    #[inline]
    fn length_or_encoding(&mut self) -> Option<Result<u64, u8>> {
        let first = self.byte()?;
        Some(match first >> 6 {
            0 => Ok(u64::from(first & 63)),
            1 => Ok(u64::from(first & 63) << 8 | u64::from(self.byte()?)),
            2 if first == 0x80 => Ok(u64::from(u32::from_be_bytes(self.array()?))),
            2 if first == 0x81 => Ok(u64::from_be_bytes(self.array()?)),
            2 => return None,
            _ => Err(first & 63),
        })
    }

    pub fn length(&mut self) -> Option<u64> {
        self.length_or_encoding()?.ok()
    }

    /// Reads an element count. Returns None if the remaining input cannot hold that many elements of `bytes_min` bytes.
    pub fn count(&mut self, bytes_min: usize) -> Option<usize> {
        let count = usize::try_from(self.length()?).ok()?;
        (count.checked_mul(bytes_min)? <= self.0.len()).then_some(count)
    }

    pub fn string(&mut self) -> Option<Cow<'a, [u8]>> {
        match self.length_or_encoding()? {
            Ok(length) => self.take(usize::try_from(length).ok()?).map(Cow::Borrowed),
            Err(encoding) => {
                let mut text = Vec::new();
                self.decode(encoding, &mut text).map(|()| Cow::Owned(text))
            }
        }
    }

    /// Like `string`, but a string that has to be decoded goes into `buffer`.
    #[inline]
    pub fn string_in<'b>(&mut self, buffer: &'b mut Vec<u8>) -> Option<&'b [u8]>
    where
        'a: 'b,
    {
        match self.length_or_encoding()? {
            Ok(length) => self.take(usize::try_from(length).ok()?),
            Err(encoding) => self.decode(encoding, buffer).map(|()| &buffer[..]),
        }
    }

    fn decode(&mut self, encoding: u8, into: &mut Vec<u8>) -> Option<()> {
        let integer = match encoding {
            0 => i8::from_le_bytes(self.array()?).into(),
            1 => i16::from_le_bytes(self.array()?).into(),
            2 => i32::from_le_bytes(self.array()?),
            3 => {
                let packed = usize::try_from(self.length()?).ok()?;
                let length = usize::try_from(self.length()?).ok()?;
                let packed = self.take(packed).filter(|packed| !packed.is_empty())?;
                // LZF expands its input by a factor of less than 264.
                if length > TEXT_BYTES_MAX || length > packed.len().saturating_mul(264) {
                    return None;
                }
                return lzf::expand(packed, length, into);
            }
            _ => return None,
        };
        itoa::Buffer::new().format::<i32>(integer).as_bytes().clone_into(into);
        Some(())
    }

    fn owned(&mut self) -> Option<Vec<u8>> {
        self.string().map(Cow::into_owned)
    }
}

/// Decodes a payload's body. Returns None if it is malformed, an empty collection, or of an unknown type.
pub fn value(bytes: &[u8], version: u16) -> Option<Restored> {
    let (kind, rest) = bytes.split_first()?;
    body(*kind, rest, version).filter(|restored| !restored.is_empty())
}

/// Decodes the value that follows a type code. It may be an empty collection.
pub fn body(kind: u8, body: &[u8], version: u16) -> Option<Restored> {
    let mut bytes = Bytes(body);
    typed(kind, version, &mut bytes).filter(|_| bytes.0.is_empty())
}

fn typed(kind: u8, version: u16, bytes: &mut Bytes<'_>) -> Option<Restored> {
    Some(match kind {
        rdb_type::TEXT => Restored::Text(bytes.owned()?),
        rdb_type::LIST => Restored::List(strings(bytes)?),
        rdb_type::SET => distinct_set(strings(bytes)?)?,
        rdb_type::SORTED_TEXT_SCORES => sorted(bytes, old_score)?,
        rdb_type::SORTED => sorted(bytes, |bytes| Some(f64::from_le_bytes(bytes.array()?)))?,
        rdb_type::HASH => hash(bytes, |_| Some(None))?,
        rdb_type::HASH_ZIPMAP => hash_of(packed::zipmap(&bytes.string()?)?)?,
        rdb_type::LIST_ZIPLIST => Restored::List(packed::ziplist(&bytes.string()?)?),
        rdb_type::SET_INTSET => distinct_set(packed::intset(&bytes.string()?)?)?,
        rdb_type::SORTED_ZIPLIST => sorted_of(packed::ziplist(&bytes.string()?)?)?,
        rdb_type::HASH_ZIPLIST => hash_of(packed::ziplist(&bytes.string()?)?)?,
        rdb_type::LIST_ZIPLISTS => quicklist(bytes, |bytes| packed::ziplist(&bytes.string()?))?,
        rdb_type::HASH_LISTPACK => hash_of(packed::listpack(&bytes.string()?)?)?,
        rdb_type::SORTED_LISTPACK => sorted_of(packed::listpack(&bytes.string()?)?)?,
        rdb_type::LIST_LISTPACKS => quicklist(bytes, |bytes| match bytes.length()? {
            1 => Some(vec![bytes.owned()?]),
            2 => packed::listpack(&bytes.string()?),
            _ => None,
        })?,
        kind if rdb_type::STREAMS.contains(&kind) => {
            Restored::Stream(Box::new(stream::read(kind, bytes)?))
        }
        rdb_type::SET_LISTPACK => distinct_set(packed::listpack(&bytes.string()?)?)?,
        // Valkey 9 reuses a type code from prereleases of Redis 7.4 for its own encoding.
        rdb_type::HASH_EXPIRY_EARLY if version == VERSION_VALKEY => valkey_hash(bytes)?,
        rdb_type::HASH_EXPIRY_EARLY => {
            hash(bytes, |bytes| bytes.length().map(|at| (at > 0).then_some(Due::at(Millis(at)))))?
        }
        rdb_type::HASH_LISTPACK_EXPIRY_EARLY => {
            hash_with_times(packed::listpack(&bytes.string()?)?)?
        }
        rdb_type::HASH_EXPIRY => {
            let first = u64::from_le_bytes(bytes.array()?);
            hash(bytes, |bytes| match bytes.length()? {
                0 => Some(None),
                after => Some(Some(Due::at(Millis(first.checked_add(after - 1)?)))),
            })?
        }
        rdb_type::HASH_LISTPACK_EXPIRY => {
            bytes.array::<8>()?;
            hash_with_times(packed::listpack(&bytes.string()?)?)?
        }
        _ => return None,
    })
}

fn strings(bytes: &mut Bytes<'_>) -> Option<Vec<Vec<u8>>> {
    let count = bytes.count(1)?;
    (0..count).map(|_| bytes.owned()).collect()
}

fn quicklist(
    bytes: &mut Bytes<'_>,
    node: fn(&mut Bytes<'_>) -> Option<Vec<Vec<u8>>>,
) -> Option<Restored> {
    let nodes = bytes.count(1)?;
    let mut elements = Vec::new();
    for _ in 0..nodes {
        elements.append(&mut node(bytes)?);
    }
    Some(Restored::List(elements))
}

/// Builds a set, or returns None if there is a duplicate member.
fn distinct_set(members: Vec<Vec<u8>>) -> Option<Restored> {
    is_distinct(members.iter()).then_some(Restored::Set(members))
}

fn is_distinct<'a>(items: impl ExactSizeIterator<Item = &'a Vec<u8>>) -> bool {
    let count = items.len();
    items.collect::<std::collections::HashSet<_>>().len() == count
}

fn distinct_sorted(members: Vec<(Vec<u8>, f64)>) -> Option<Restored> {
    let is_valid = members.iter().all(|(_, score)| !score.is_nan())
        && is_distinct(members.iter().map(|(member, _)| member));
    is_valid.then_some(Restored::Sorted(members))
}

fn distinct_hash(fields: Vec<Field>) -> Option<Restored> {
    is_distinct(fields.iter().map(|(field, ..)| field)).then_some(Restored::Hash(fields))
}

fn sorted(bytes: &mut Bytes<'_>, score: fn(&mut Bytes<'_>) -> Option<f64>) -> Option<Restored> {
    let count = bytes.count(2)?;
    let member = |_| Some((bytes.owned()?, score(bytes)?));
    distinct_sorted((0..count).map(member).collect::<Option<_>>()?)
}

/// Reads a score that is encoded as a string, as in old versions of Redis.
fn old_score(bytes: &mut Bytes<'_>) -> Option<f64> {
    match bytes.byte()? {
        253 => None,
        254 => Some(f64::INFINITY),
        255 => Some(f64::NEG_INFINITY),
        length => std::str::from_utf8(bytes.take(usize::from(length))?).ok()?.parse().ok(),
    }
}

/// Builds a sorted set from alternating members and scores.
fn sorted_of(items: Vec<Vec<u8>>) -> Option<Restored> {
    if !items.len().is_multiple_of(2) {
        return None;
    }
    let mut members = Vec::with_capacity(items.len() / 2);
    let mut items = items.into_iter();
    while let (Some(member), Some(score)) = (items.next(), items.next()) {
        members.push((member, std::str::from_utf8(&score).ok()?.parse().ok()?));
    }
    distinct_sorted(members)
}

fn hash(
    bytes: &mut Bytes<'_>,
    expiry: impl Fn(&mut Bytes<'_>) -> Option<Option<Due>>,
) -> Option<Restored> {
    let count = bytes.count(2)?;
    let mut fields = Vec::with_capacity(count.min(bytes.0.len() / 2));
    for _ in 0..count {
        let at = expiry(bytes)?;
        fields.push((bytes.owned()?, bytes.owned()?, at));
    }
    distinct_hash(fields)
}

/// Reads a hash in Valkey's encoding. Each field and value is followed by an 8-byte expiry, which is negative for none.
fn valkey_hash(bytes: &mut Bytes<'_>) -> Option<Restored> {
    let count = bytes.count(10)?;
    let mut fields = Vec::with_capacity(count);
    for _ in 0..count {
        let (field, value) = (bytes.owned()?, bytes.owned()?);
        let at = i64::from_le_bytes(bytes.array()?);
        fields.push((field, value, u64::try_from(at).ok().map(|at| Due::at(Millis(at)))));
    }
    distinct_hash(fields)
}

/// Builds a hash from alternating fields and values.
fn hash_of(items: Vec<Vec<u8>>) -> Option<Restored> {
    if !items.len().is_multiple_of(2) {
        return None;
    }
    let mut fields = Vec::with_capacity(items.len() / 2);
    let mut items = items.into_iter();
    while let (Some(field), Some(value)) = (items.next(), items.next()) {
        fields.push((field, value, None));
    }
    distinct_hash(fields)
}

/// Builds a hash from triples of field, value and expiry. An expiry of 0 means none.
fn hash_with_times(items: Vec<Vec<u8>>) -> Option<Restored> {
    if !items.len().is_multiple_of(3) {
        return None;
    }
    let mut fields = Vec::with_capacity(items.len() / 3);
    let mut items = items.into_iter();
    while let (Some(field), Some(value), Some(at)) = (items.next(), items.next(), items.next()) {
        let at: u64 = std::str::from_utf8(&at).ok()?.parse().ok()?;
        fields.push((field, value, (at > 0).then_some(Due::at(Millis(at)))));
    }
    distinct_hash(fields)
}
