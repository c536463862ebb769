//! Encodes values in Redis's serialisation format. It uses the plain encodings, which every version reads and
//! converts as it likes. Streams have no plain encoding, and are handled in `stream`.

use ringlane_base::{Due, Now};
use ringlane_store::types::{CollectionType, Hash, HashView, Item, List, Set, SortedSet, Stream};
use ringlane_store::{CollectionView, TypeName, Value};

use super::lzf::Compressor;
use super::rdb_type::{self, Flavour};
use super::read::TEXT_BYTES_MAX;
use super::{VERSION, VERSION_VALKEY, VERSION_WITH_FIELD_EXPIRY, stream};
use crate::CommandError;

/// The first byte of a compressed string.
const COMPRESSED: u8 = 0xC3;
/// Redis refuses a file or payload with a later expiry of a field. Only data from Valkey can have one.
const REDIS_FIELD_EXPIRY_MS_MAX: u64 = (1 << 48) - 1;

/// Writes type and value; returns the version of the form.
///
/// # Errors
/// A stream with an entry that is too long for the form.
pub fn value(value: Value<'_>, now: Now, out: &mut Vec<u8>) -> Result<u16, CommandError> {
    let type_at = out.len();
    out.push(0);
    out[type_at] = Encoding::default().body(value, now, out)?;
    Ok(Encoding::version_of(out[type_at]))
}

/// The choices that the format leaves to a writer.
#[derive(Default)]
pub struct Encoding {
    pub flavour: Flavour,
    pub compressor: Option<Compressor>,
}

impl Encoding {
    /// The version that a type from `body` needs.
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
        Ok(match view.type_name {
            TypeName::String => unreachable!("a string is no collection"),
            TypeName::List => {
                let list = List::view(view.body, now);
                length(list.len() as u64, out);
                list.iter().for_each(|element| self.item(element, out));
                rdb_type::LIST
            }
            TypeName::Set => {
                let set = Set::view(view.body, now);
                length(set.len() as u64, out);
                set.iter().for_each(|member| self.item(member, out));
                rdb_type::SET
            }
            TypeName::SortedSet => {
                let sorted = SortedSet::view(view.body, now);
                length(sorted.len() as u64, out);
                for (member, score) in sorted.iter() {
                    self.item(member, out);
                    out.extend_from_slice(&score.to_le_bytes());
                }
                rdb_type::SORTED
            }
            TypeName::Hash => self.hash(Hash::view(view.body, now), now, out),
            TypeName::Stream => {
                stream::write(Stream::view(view.body, now), self, out)?;
                rdb_type::STREAM_7_0
            }
        })
    }

    fn hash(&mut self, hash: HashView<'_>, now: Now, out: &mut Vec<u8>) -> u8 {
        // The form knows times of the wall clock alone: a span becomes the time at which it ends.
        let latest = match self.flavour {
            Flavour::Redis => REDIS_FIELD_EXPIRY_MS_MAX,
            Flavour::Valkey => u64::MAX,
        };
        let wall = |at: Due| at.wall(now).0.min(latest);
        // Those that are due are not shown, so they are counted by walking.
        let mut count = 0;
        let first =
            hash.fields().inspect(|_| count += 1).filter_map(|it| it.expiry.map(wall)).min();
        let (kind, first) = match (first, self.flavour) {
            (None, _) => (rdb_type::HASH, None),
            (Some(_), Flavour::Redis) => (rdb_type::HASH_EXPIRY, first),
            (Some(_), Flavour::Valkey) => (rdb_type::HASH_EXPIRY_EARLY, None),
        };
        out.extend(first.into_iter().flat_map(u64::to_le_bytes));
        length(count, out);
        for field in hash.fields() {
            if let Some(first) = first {
                // Relative to the first, and one more, since 0 means none.
                length(field.expiry.map_or(0, |at| wall(at) - first + 1), out);
            }
            self.item(field.field, out);
            self.item(field.value, out);
            if kind == rdb_type::HASH_EXPIRY_EARLY {
                out.extend_from_slice(&field.expiry.map_or(-1, |at| wall(at) as i64).to_le_bytes());
            }
        }
        kind
    }

    fn item(&mut self, item: Item<'_>, out: &mut Vec<u8>) {
        self.string(item.bytes(&mut itoa::Buffer::new()), out);
    }

    /// Writes a string, which is compressed if that is wanted and pays.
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

/// A string behind its length.
#[inline]
pub fn string(bytes: &[u8], out: &mut Vec<u8>) {
    length(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// A length: 6, 14, 32 or 64 bits, big-endian, the two highest bits of the first byte telling which.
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
