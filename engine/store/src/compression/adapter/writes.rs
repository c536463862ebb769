//! This module compresses a string before it is stored, so that room is made only for its compressed form. A long one is
//! stored plain and queued.

use ringlane_entries::classes::ClassIndex;
use ringlane_entries::table::entry::charge_of;
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Codec, Compressed, StoredBytes};
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Found, Payload, Written};

use crate::compression::ratio::stored_bytes;
use crate::store::Store;
use crate::{Detail, Expiry, Key, OutOfMemory};
use ringlane_entries::IfFull;

impl Store {
    /// Whether a write has to go through `write_compressed`.
    #[inline(never)]
    pub(crate) fn is_compressible(&self, key: &Key<'_>, payload: &Payload<'_>) -> bool {
        text_of(payload).is_some_and(|text| {
            self.compression.for_everything.is_some()
                || self.compressing_class(key.bytes, text.len()).is_some()
        })
    }

    /// Does what `write_payload` does, and compresses the value if its class says so.
    #[inline(never)]
    pub(crate) fn write_compressed(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        metadata: (Expiry, Option<&Trailer>),
        room: IfFull,
    ) -> Result<Written, OutOfMemory> {
        // A write that depends on the old value is a patch, and more of them are likely to follow.
        let text = text_of(&payload).filter(|_| room != IfFull::Beside);
        let Some((text, codec)) = text.and_then(|it| Some((it, self.compress_new(key, it)?)))
        else {
            return self.write_payload(key, found, payload, metadata, room);
        };
        if self.log().detail() == Detail::Changes {
            text.clone_into(&mut self.compression.written);
            self.compression.written_codec = Some(codec);
        }
        self.with_block(codec, |store, payload| {
            store.write_payload(key, found, payload, metadata, room)
        })
    }

    /// Calls `write` with the value that was compressed last.
    #[inline]
    pub(super) fn with_block<R>(
        &mut self,
        codec: Codec,
        write: impl FnOnce(&mut Self, Payload<'_>) -> R,
    ) -> R {
        let block = std::mem::take(&mut self.compression.block);
        let blocks = StoredBytes::Whole(&block);
        let result = write(self, Payload::compressed(Compressed { codec, blocks }));
        self.compression.block = block;
        result
    }

    /// Compresses a value that is being written, unless it should be stored plain for now.
    #[inline]
    pub(super) fn compress_new(&mut self, key: &Key<'_>, text: &[u8]) -> Option<Codec> {
        if let Some(number) = self.compression.for_everything {
            return self.compression.compress(number, text);
        }
        let index = self.compressing_class(key.bytes, text.len())?;
        let is_long = text.len() > COMPRESSED_BLOCK_BYTES;
        if is_long {
            self.note_long_value();
        }
        self.compression.sample(index, text);
        if self.compression.class(index).awaits_dictionary() {
            self.add_to_backlog(key, text.len());
        }
        let class = self.compression.class(index);
        if class.current.is_none() || class.monitor.skips() {
            self.compression.note_ratio(index, text.len().min(COMPRESSED_BLOCK_BYTES), None);
            return None;
        }
        if is_long || !self.compression.has_time_to_compress(text.len()) {
            self.defer_compression(key, text.len());
            return None;
        }
        let compressed = self.compress_in(index, text);
        self.compression.note_ratio(index, text.len(), compressed.map(|it| it.1));
        compressed.map(|it| it.0)
    }

    /// Compresses a value with its class's dictionary. Returns its codec and stored length if that saves enough.
    #[inline]
    pub(super) fn compress_in(&mut self, class: ClassIndex, text: &[u8]) -> Option<(Codec, usize)> {
        let number = self.compression.class(class).current?;
        let codec = self.compression.compress(number, text)?;
        Some((codec, stored_bytes(text.len(), self.compression.block.len())?))
    }
}

/// The string that a payload holds, unless it has spare room for further patches.
#[inline]
fn text_of<'a>(payload: &'a Payload<'_>) -> Option<&'a [u8]> {
    match payload {
        Payload::Text(text) => Some(text),
        Payload::Outside(blob, charged) => (*charged <= charge_of(blob.len())).then_some(&blob[..]),
        Payload::Integer(_)
        | Payload::Packed(..)
        | Payload::Large(..)
        | Payload::Compressed(..)
        | Payload::Chunked(..)
        | Payload::Cold(_) => None,
    }
}
