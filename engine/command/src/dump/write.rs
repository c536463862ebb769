//! Encodes values in Redis's serialisation format. It uses the plain encodings, which every version reads and
//! converts as it likes. Streams have no plain encoding, and are handled in `stream`.

use std::io::{self, Read, Seek, SeekFrom};

use ringlane_base::{Millis, Now};
use ringlane_store::types::{CollectionType, Hash, HashField, Item, List, Set, SortedSet, Stream};
use ringlane_store::{CollectionView, TypeName, Value};

use super::lzf::Compressor;
use super::rdb_type::{self, Flavour};
use super::read::TEXT_BYTES_MAX;
use super::{VERSION, VERSION_VALKEY, VERSION_WITH_FIELD_EXPIRY, stream};
use crate::CommandError;

/// The first byte of a compressed string.
const COMPRESSED: u8 = 0xC3;
/// The latest expiry of a hash field that Redis accepts in a file or payload. Only data from Valkey can exceed it.
const REDIS_FIELD_EXPIRY_MS_MAX: u64 = (1 << 48) - 1;
/// A long string is read in parts of this size.
const PART_BYTES: u64 = 32 << 10;

/// Writes the type code and the value, and returns the RDB version that they need.
///
/// # Errors
/// Fails if a stream entry is too long for the format.
pub fn value(value: Value<'_>, now: Now, out: &mut Vec<u8>) -> Result<u16, CommandError> {
    let type_at = out.len();
    out.push(0);
    out[type_at] = Encoding::default().body(value, now, out)?;
    Ok(Encoding::version_of(out[type_at]))
}

/// The header that precedes the elements of a collection.
#[derive(Clone, Copy)]
pub struct Head {
    pub type_name: TypeName,
    /// The number of elements, or of nodes for a stream.
    pub count: u64,
    /// No field of a hash expires before this time of the wall clock. None if no field expires.
    pub first_expiry: Option<Millis>,
}

impl Head {
    #[inline]
    pub fn of(view: CollectionView<'_>, now: Now) -> Self {
        let (mut count, mut first_expiry) = (0, None);
        match view.type_name {
            TypeName::String => unreachable!("a string is not a collection"),
            TypeName::List => count = List::view(view.body, now).len() as u64,
            TypeName::Set => count = Set::view(view.body, now).len() as u64,
            TypeName::SortedSet => count = SortedSet::view(view.body, now).len() as u64,
            TypeName::Stream => count = stream::count_nodes(Stream::view(view.body, now)),
            TypeName::Hash => {
                // Expired fields are omitted, so the count requires a scan.
                let fields = Hash::view(view.body, now).fields().inspect(|_| count += 1);
                first_expiry = fields.filter_map(|it| Some(it.expiry?.wall(now))).min();
            }
        }
        Self { type_name: view.type_name, count, first_expiry }
    }
}

/// The choices that the format leaves to a writer.
#[derive(Default)]
pub struct Encoding {
    pub flavour: Flavour,
    pub compressor: Option<Compressor>,
}

impl Encoding {
    /// Returns the RDB version needed for a type code that `body` has returned.
    #[inline]
    pub fn version_of(kind: u8) -> u16 {
        match kind {
            rdb_type::HASH_EXPIRY => VERSION_WITH_FIELD_EXPIRY,
            rdb_type::HASH_EXPIRY_EARLY => VERSION_VALKEY,
            _ => VERSION,
        }
    }

    /// Writes a value without its type, and returns the type.
    #[inline]
    pub fn body(
        &mut self,
        value: Value<'_>,
        now: Now,
        out: &mut Vec<u8>,
    ) -> Result<u8, CommandError> {
        match value {
            Value::Text(bytes) => self.string(bytes, out),
            Value::Integer(integer) => self.item(Item::Integer(integer), out),
            Value::Blob(blob) => self.string(blob, out),
            Value::Collection(view) => return self.collection(view, now, out),
        }
        Ok(rdb_type::TEXT)
    }

    fn collection(
        &mut self,
        view: CollectionView<'_>,
        now: Now,
        out: &mut Vec<u8>,
    ) -> Result<u8, CommandError> {
        if view.type_name == TypeName::Stream {
            stream::write(Stream::view(view.body, now), self, out)?;
            return Ok(rdb_type::STREAM_7_0);
        }
        let head = Head::of(view, now);
        self.head(head, out);
        self.elements(view, head.first_expiry, now, out, &mut |_| ())?;
        Ok(self.kind_of(head))
    }

    #[inline]
    pub fn kind_of(&self, head: Head) -> u8 {
        match (head.type_name, head.first_expiry, self.flavour) {
            (TypeName::String, ..) => unreachable!("a string is not a collection"),
            (TypeName::List, ..) => rdb_type::LIST,
            (TypeName::Set, ..) => rdb_type::SET,
            (TypeName::SortedSet, ..) => rdb_type::SORTED,
            (TypeName::Stream, ..) => rdb_type::STREAM_7_0,
            (TypeName::Hash, None, _) => rdb_type::HASH,
            (TypeName::Hash, Some(_), Flavour::Redis) => rdb_type::HASH_EXPIRY,
            (TypeName::Hash, Some(_), Flavour::Valkey) => rdb_type::HASH_EXPIRY_EARLY,
        }
    }

    #[inline]
    pub fn head(&self, head: Head, out: &mut Vec<u8>) {
        if let (Some(first), Flavour::Redis) = (head.first_expiry, self.flavour) {
            out.extend_from_slice(&first.0.min(REDIS_FIELD_EXPIRY_MS_MAX).to_le_bytes());
        }
        length(head.count, out);
    }

    /// Writes the elements of a collection, and returns their number. `first_expiry` must be that of its `Head`.
    /// `drain` is called after each element, and may remove the bytes from `out` to keep it small.
    pub fn elements(
        &mut self,
        view: CollectionView<'_>,
        first_expiry: Option<Millis>,
        now: Now,
        out: &mut Vec<u8>,
        drain: &mut impl FnMut(&mut Vec<u8>),
    ) -> Result<u64, CommandError> {
        let mut count = 0;
        let mut end_element = |out: &mut Vec<u8>| {
            count += 1;
            drain(out);
        };
        match view.type_name {
            TypeName::String => unreachable!("a string is not a collection"),
            TypeName::List => List::view(view.body, now).iter().for_each(|element| {
                self.item(element, out);
                end_element(out);
            }),
            TypeName::Set => Set::view(view.body, now).iter().for_each(|member| {
                self.item(member, out);
                end_element(out);
            }),
            TypeName::SortedSet => {
                for (member, score) in SortedSet::view(view.body, now).iter() {
                    self.item(member, out);
                    out.extend_from_slice(&score.to_le_bytes());
                    end_element(out);
                }
            }
            TypeName::Hash => {
                for field in Hash::view(view.body, now).fields() {
                    self.field(field, first_expiry, now, out);
                    end_element(out);
                }
            }
            TypeName::Stream => {
                stream::write_nodes(Stream::view(view.body, now), self, out, &mut end_element)?;
            }
        }
        Ok(count)
    }

    #[inline]
    fn field(
        &mut self,
        field: HashField<'_>,
        first_expiry: Option<Millis>,
        now: Now,
        out: &mut Vec<u8>,
    ) {
        // The format stores only Unix times, so a relative expiry is converted.
        let expiry = field.expiry.map(|at| at.wall(now));
        if let (Some(first), Flavour::Redis) = (first_expiry, self.flavour) {
            // The expiry is stored relative to the earliest one, plus 1, because 0 means none.
            let capped = |at: Millis| at.0.min(REDIS_FIELD_EXPIRY_MS_MAX);
            length(expiry.map_or(0, |at| capped(at) - capped(first) + 1), out);
        }
        self.item(field.field, out);
        self.item(field.value, out);
        if first_expiry.is_some() && self.flavour == Flavour::Valkey {
            out.extend_from_slice(&expiry.map_or(-1, |at| at.0 as i64).to_le_bytes());
        }
    }

    /// Like `string`, but holds only one part of the string in memory at a time. It reads the input twice, because the
    /// compressed length comes first. `drain` is as for `elements`.
    pub fn long_string(
        &mut self,
        text: &mut (impl Read + Seek),
        out: &mut Vec<u8>,
        drain: &mut impl FnMut(&mut Vec<u8>),
    ) -> io::Result<()> {
        let (bytes, mut packed_bytes) = (text.seek(SeekFrom::End(0))?, 0);
        let mut compressor = self.compressor.as_mut().filter(|_| bytes <= TEXT_BYTES_MAX as u64);
        if let Some(compressor) = &mut compressor {
            compressor.restart();
            visit_parts(text, |part| packed_bytes += compressor.compress_part(part).len() as u64)?;
            compressor.restart();
        }
        compressor = compressor.filter(|_| packed_bytes < bytes);
        if compressor.is_some() {
            out.push(COMPRESSED);
            length(packed_bytes, out);
        }
        length(bytes, out);
        visit_parts(text, |part| {
            out.extend_from_slice(compressor.as_mut().map_or(part, |it| it.compress_part(part)));
            drain(out);
        })
    }

    fn item(&mut self, item: Item<'_>, out: &mut Vec<u8>) {
        self.string(item.bytes(&mut itoa::Buffer::new()), out);
    }

    /// Writes a string, and compresses it if compression is enabled and saves space.
    #[inline]
    pub fn string(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let compressor = self.compressor.as_mut().filter(|_| bytes.len() <= TEXT_BYTES_MAX);
        let Some(packed) = compressor.and_then(|it| it.compress(bytes)) else {
            return string(bytes, out);
        };
        out.push(COMPRESSED);
        length(packed.len() as u64, out);
        length(bytes.len() as u64, out);
        out.extend_from_slice(packed);
    }
}

/// Reads a source from its start in parts of `PART_BYTES`, so that every pass splits it at the same offsets.
pub fn visit_parts(
    source: &mut (impl Read + Seek),
    mut visit: impl FnMut(&[u8]),
) -> io::Result<()> {
    source.rewind()?;
    let mut part = Vec::with_capacity(PART_BYTES as usize);
    while source.by_ref().take(PART_BYTES).read_to_end(&mut part)? > 0 {
        visit(&part);
        part.clear();
    }
    Ok(())
}

/// Writes a length-prefixed string.
#[inline]
pub fn string(bytes: &[u8], out: &mut Vec<u8>) {
    length(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Writes a big-endian length of 6, 14, 32 or 64 bits. The first byte indicates the width.
#[inline]
pub fn length(length: u64, out: &mut Vec<u8>) {
    if length < 1 << 6 {
        out.push(length as u8);
    } else if length < 1 << 14 {
        out.extend_from_slice(&(length as u16 | 1 << 14).to_be_bytes());
    } else if let Ok(length) = u32::try_from(length) {
        out.push(0x80);
        out.extend_from_slice(&length.to_be_bytes());
    } else {
        out.push(0x81);
        out.extend_from_slice(&length.to_be_bytes());
    }
}
