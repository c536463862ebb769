//! This module defines the keys and values in the store's interface. They are borrowed on the way in and out, and owned
//! when they move between lanes.

use bytes::Bytes;
use ringlane_base::wire::Malformed;
use ringlane_base::{Database, Due, KeyHash, Slot};
use ringlane_values::{CollectionView, OwnedCollection, TypeName, integer_text_len};

/// The maximum length of a key. `Store::set` reports a longer key as out of memory, so command handlers reject it first
/// with a specific error.
pub const KEY_BYTES_MAX: usize = (1 << 24) - 1;

/// Strings of at least this length have their own reference-counted allocation.
pub const BLOB_BYTES_MIN: usize = 16 * 1024;

/// A key with everything needed to look it up. `slot` and `hash` must match `bytes` and the store's seed.
/// `Entries::key` computes them, and the network path does so once per request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a> {
    pub bytes: &'a [u8],
    pub slot: Slot,
    pub hash: KeyHash,
    pub database: Database,
}

/// An owned `Key`, which can be sent between lanes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OwnedKey {
    pub bytes: Box<[u8]>,
    pub slot: Slot,
    pub hash: KeyHash,
    pub database: Database,
}

impl OwnedKey {
    pub fn as_key(&self) -> Key<'_> {
        Key { bytes: &self.bytes, slot: self.slot, hash: self.hash, database: self.database }
    }
}

impl From<Key<'_>> for OwnedKey {
    fn from(key: Key<'_>) -> Self {
        Self { bytes: key.bytes.into(), slot: key.slot, hash: key.hash, database: key.database }
    }
}

/// A stored value, borrowed from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Text(&'a [u8]),
    Integer(i64),
    Blob(&'a Bytes),
    /// A hash, list, set, sorted set or stream.
    Collection(CollectionView<'a>),
}

/// A value to store. A `Text` that is the canonical form of a 64-bit integer is stored as an integer. A long `Blob` is
/// shared by reference instead of copied.
#[derive(Clone, Copy, Debug)]
pub enum NewValue<'a> {
    Text(&'a [u8]),
    Integer(i64),
    Blob(&'a Bytes),
    Collection(&'a OwnedCollection),
}

impl Value<'_> {
    /// Returns the value as an integer, if it is one or is a string that parses as one.
    pub fn integer(&self) -> Option<i64> {
        match self {
            Self::Integer(integer) => Some(*integer),
            Self::Text(text) => ringlane_base::number::parse_integer(text),
            Self::Blob(_) | Self::Collection(_) => None,
        }
    }

    /// Returns the length of the string in bytes, or None for a collection.
    #[inline]
    pub fn text_len(&self) -> Option<usize> {
        match self {
            Self::Text(text) => Some(text.len()),
            Self::Integer(integer) => Some(integer_text_len(*integer)),
            Self::Blob(blob) => Some(blob.len()),
            Self::Collection(_) => None,
        }
    }
}

/// What a write does to the key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Keeps the current expiry. A new key gets none.
    Keep,
    Never,
    /// An absolute expiry. A time that is not after `Entries::now` removes the key at once.
    At(Due),
}

impl Expiry {
    /// The expiry after the write, if the key had `before`.
    #[inline]
    pub fn or_kept(self, before: Option<Due>) -> Option<Due> {
        match self {
            Self::Keep => before,
            Self::Never => None,
            Self::At(at) => Some(at),
        }
    }
}

/// The reason why a key was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    Deleted,
    Expired,
    Evicted,
    Invalidated,
}

/// The write does not fit under the limits and nothing can be evicted for it. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the memory limit is reached and nothing can be evicted")]
pub struct OutOfMemory;

/// Why a change from another store could not be applied. The two stores now differ, so the replica needs a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// The key or element to change is missing or has another type.
    Differs,
    /// The bytes are not a valid change, or have an unknown format version.
    Malformed,
    /// The memory for the change could not be allocated.
    OutOfMemory,
}

impl From<Malformed> for Misfit {
    fn from(_: Malformed) -> Self {
        Self::Malformed
    }
}

impl From<EditError> for Misfit {
    fn from(error: EditError) -> Self {
        match error {
            EditError::WrongType => Self::Differs,
            EditError::OutOfMemory => Self::OutOfMemory,
        }
    }
}

impl From<OutOfMemory> for Misfit {
    fn from(_: OutOfMemory) -> Self {
        Self::OutOfMemory
    }
}

/// The key holds another type than the command works on. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongType;

/// Why a collection could not be changed. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EditError {
    WrongType,
    OutOfMemory,
}

impl From<OutOfMemory> for EditError {
    fn from(_: OutOfMemory) -> Self {
        Self::OutOfMemory
    }
}

/// What is known of a value without decompressing or fetching it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub type_name: TypeName,
    /// The length, if it is a string.
    pub text_len: Option<usize>,
}

/// What OBJECT and MEMORY USAGE report about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    pub type_name: TypeName,
    /// The encoding that Redis would report, such as `int`, `embstr`, `raw`, `listpack` or `quicklist`.
    pub encoding: &'static str,
    /// The idle time as estimated from the CLOCK bits. It is 0 for an entry that was used since a hand last passed.
    pub idle_seconds: u64,
    /// The use counter scaled to Redis's 0..=255.
    pub frequency: u8,
    /// The allocated bytes: the entry, its share of the table, and its value if that is outside the slab.
    pub bytes: usize,
}
