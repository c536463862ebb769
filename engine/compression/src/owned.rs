//! This module defines a compressed value outside a store. Handing many values to a scratch store would take too long if
//! each were decompressed, so they take their dictionaries along.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ringlane_entries::table::chunks::Chunks;
use ringlane_entries::table::stored::{Codec, Compressed, StoredBytes};

use super::blocks::decompress;
use super::dictionary::Dictionary;

/// A string that is decompressed when it is first read.
#[derive(Clone)]
pub struct OwnedCompressed {
    pub(crate) dictionary: Arc<Dictionary>,
    codec: Codec,
    blocks: Chunks,
    plain: OnceLock<Bytes>,
}

impl OwnedCompressed {
    pub fn new(dictionary: &Arc<Dictionary>, Compressed { codec, blocks }: Compressed<'_>) -> Self {
        Self {
            dictionary: Arc::clone(dictionary),
            codec,
            blocks: blocks.to_chunks(),
            plain: OnceLock::new(),
        }
    }

    pub fn plain(&self) -> &Bytes {
        self.plain.get_or_init(|| {
            let mut text = Vec::with_capacity(self.codec.plain_len());
            decompress(&self.dictionary, self.as_stored(), &mut text);
            assert_eq!(
                text.len(),
                self.codec.plain_len(),
                "the blocks were made with this dictionary"
            );
            text.into()
        })
    }

    /// The value as it was stored. The number of its dictionary means nothing to another store.
    pub fn as_stored(&self) -> Compressed<'_> {
        Compressed { codec: self.codec, blocks: StoredBytes::Chunked(&self.blocks) }
    }
}

impl PartialEq for OwnedCompressed {
    fn eq(&self, other: &Self) -> bool {
        self.plain() == other.plain()
    }
}

impl Eq for OwnedCompressed {}

impl fmt::Debug for OwnedCompressed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.plain().fmt(formatter)
    }
}
