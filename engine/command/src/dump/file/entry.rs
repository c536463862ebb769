//! Defines a key as an RDB file holds it, and restores it into a store.

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Due, Millis};
use ringlane_store::{Key, KeyState, Marks, Metadata, Misfit, NewValue, Store};

use super::build::{self, Buffers};
use super::format::read_metadata;
use crate::dump::read::{self, Bytes};
use crate::dump::{rdb_type, with_footer};

/// A key with its encoded value. It implements `Wire`, so that entries can go to other threads in batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub database: u32,
    pub key: &'a [u8],
    /// The expiry as a Unix time, which may be in the past. It is never 0.
    pub expiry: Option<Millis>,
    /// The store's four eviction bits. For another server's file they are estimated from FREQ or IDLE.
    pub eviction_bits: Option<u8>,
    /// The encoded metadata, which is empty if the key has none.
    pub metadata: &'a [u8],
    /// The version of the file.
    pub version: u16,
    /// `kind` is the RDB type code, and `body` the encoded value that follows it. The reader has only found the end of
    /// `body`, so its contents may be invalid.
    pub kind: u8,
    pub body: &'a [u8],
}

impl Entry<'_> {
    /// Returns the value as a payload for RESTORE.
    pub fn payload(&self) -> Vec<u8> {
        with_footer(&[&[self.kind], self.body].concat(), self.version)
    }

    #[inline]
    pub fn decode_metadata(&self) -> Option<Metadata> {
        if self.metadata.is_empty() {
            return None;
        }
        let (stamp, (attributes, tags)) = read_metadata(self.metadata).ok()?;
        Some(Metadata { stamp, attributes, tags: tags.to_vec() })
    }

    /// Returns the value if it is a valid string, decoding it into `buffer` if necessary.
    pub fn text<'b>(&'b self, buffer: &'b mut Vec<u8>) -> Option<&'b [u8]> {
        if self.kind == rdb_type::TEXT { Bytes(self.body).string_in(buffer) } else { None }
    }

    #[inline]
    pub fn type_name(&self) -> ringlane_store::TypeName {
        rdb_type::type_name(self.kind)
    }

    /// Whether the key is never evicted.
    #[inline]
    pub fn is_kept(&self) -> bool {
        !self.metadata.is_empty()
            && read_metadata(self.metadata).is_ok_and(|(_, (it, _))| it.marks.contains(Marks::KEPT))
    }

    /// Whether the value is an empty collection, which old versions of Redis could leave behind. A load ignores it,
    /// whereas RESTORE refuses it.
    pub fn is_empty(&self) -> bool {
        /// The size of the longest encoding of an empty collection, which is a list of one empty ziplist.
        const BYTES_MAX: usize = 13;
        self.kind != rdb_type::TEXT
            && self.body.len() <= BYTES_MAX
            && read::body(self.kind, self.body, self.version).is_some_and(|it| it.is_empty())
    }

    /// Decodes the value to see whether it can be restored.
    pub fn is_valid(&self) -> bool {
        read::body(self.kind, self.body, self.version).is_some()
    }
}

impl<'a> Wire<'a> for Entry<'a> {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        ((self.database, self.key), (self.expiry, self.eviction_bits)).write(out);
        ((self.metadata, self.version), (self.kind, self.body.len() as u64)).write(out);
        out.extend_from_slice(self.body);
    }

    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((database, key), (expiry, eviction_bits)) = Wire::read(from)?;
        let ((metadata, version), (kind, length)): (_, (_, u64)) = Wire::read(from)?;
        let body = from.take(length as usize)?;
        Ok(Self { database, key, expiry, eviction_bits, metadata, version, kind, body })
    }
}

/// Restores entries, and keeps its buffers between them.
///
/// After the last entry, call `Store::begin_marking(None)`. It resumes the delivery of the writes in the restored
/// outboxes, and assigns each key to its class under the current definitions.
#[derive(Default)]
pub struct Restorer {
    buffers: Buffers,
}

impl Restorer {
    /// Gives `key` exactly the entry's value, expiry, metadata and eviction bits, even if it has expired. Nothing is
    /// evicted, no class applies, and there is no effect or notification. An empty collection is ignored, as in Redis.
    /// The caller creates the key with `Store::key`, so that it can prefetch a batch with `Store::fetch_places`.
    #[inline]
    pub fn restore(
        &mut self,
        store: &mut Store,
        key: &Key<'_>,
        entry: &Entry<'_>,
    ) -> Result<(), Misfit> {
        let state = KeyState {
            expiry: entry.expiry.map(Due::at),
            eviction_bits: entry.eviction_bits,
            metadata: entry.decode_metadata(),
        };
        if entry.kind == rdb_type::TEXT {
            let text =
                Bytes(entry.body).string_in(&mut self.buffers[0]).ok_or(Misfit::Malformed)?;
            return store.restore_text(key, NewValue::Text(text), &state);
        }
        store.restore_collection(key, &state, |store| {
            build::collection(store, key, entry.kind, entry.body, entry.version, &mut self.buffers)
        })
    }

    /// Appends the next part of a split collection (see `Reader::is_within_entry`). Does nothing if the key is not in
    /// the store because the load has dropped it.
    pub fn extend(
        &mut self,
        store: &mut Store,
        key: &Key<'_>,
        entry: &Entry<'_>,
    ) -> Result<(), Misfit> {
        store.extend_loaded(key, entry.eviction_bits, |store| {
            build::extension(store, key, entry.kind, entry.body, entry.version, &mut self.buffers)
        })
    }
}
