//! This module compresses a string before it is stored, so that room is made only for its compressed form. A long one is
//! stored plain and queued.

use ringlane_entries::classes::ClassIndex;
use ringlane_entries::table::entry::charge_of;
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Codec, Compressed, StoredBytes};
use ringlane_entries::{Detail, Entries, Key, Payload};

use crate::ratio::stored_bytes;
use crate::{Compression, Host, compressing_class};

impl Compression {
    /// Whether a write has to go through `Store::compress_and_store`.
    #[inline(never)]
    pub fn is_compressible(&self, entries: &Entries, key: &Key<'_>, payload: &Payload<'_>) -> bool {
        text_of(payload).is_some_and(|text| {
            self.for_everything.is_some()
                || compressing_class(entries, key.bytes, text.len()).is_some()
        })
    }

    /// Compresses a value that is being written, if its class says so. `with_block` then has the result.
    #[inline]
    pub fn compress_written(
        &mut self,
        entries: &Entries,
        key: &Key<'_>,
        payload: &Payload<'_>,
    ) -> Option<Codec> {
        let text = text_of(payload)?;
        let codec = self.compress_new(entries, key, text)?;
        if entries.log().detail() == Detail::Changes {
            text.clone_into(&mut self.written);
            self.written_codec = Some(codec);
        }
        Some(codec)
    }

    /// Compresses a value that is being written, unless it should be stored plain for now.
    #[inline]
    pub(crate) fn compress_new(
        &mut self,
        entries: &Entries,
        key: &Key<'_>,
        text: &[u8],
    ) -> Option<Codec> {
        if let Some(number) = self.for_everything {
            return self.compress(number, text);
        }
        let index = compressing_class(entries, key.bytes, text.len())?;
        let is_long = text.len() > COMPRESSED_BLOCK_BYTES;
        if is_long {
            self.note_long_value();
        }
        self.sample(index, text);
        if self.class(index).awaits_dictionary() {
            self.add_to_backlog(entries, key, text.len());
        }
        let class = self.class(index);
        if class.current.is_none() || class.monitor.skips() {
            self.note_ratio(index, text.len().min(COMPRESSED_BLOCK_BYTES), None);
            return None;
        }
        if is_long || !self.has_time_to_compress(text.len()) {
            self.defer_compression(entries, key, text.len());
            return None;
        }
        let compressed = self.compress_in(index, text);
        self.note_ratio(index, text.len(), compressed.map(|it| it.1));
        compressed.map(|it| it.0)
    }

    /// Compresses a value with its class's dictionary. Returns its codec and stored length if that saves enough.
    #[inline]
    pub(crate) fn compress_in(&mut self, class: ClassIndex, text: &[u8]) -> Option<(Codec, usize)> {
        let number = self.class(class).current?;
        let codec = self.compress(number, text)?;
        Some((codec, stored_bytes(text.len(), self.block.len())?))
    }
}

/// Calls `write` with the value that was compressed last.
#[inline]
pub fn with_block<H: Host, R>(
    store: &mut H,
    codec: Codec,
    write: impl FnOnce(&mut H, Payload<'_>) -> R,
) -> R {
    let block = std::mem::take(&mut store.compression_mut().block);
    let blocks = StoredBytes::Whole(&block);
    let result = write(store, Payload::compressed(Compressed { codec, blocks }));
    store.compression_mut().block = block;
    result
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
