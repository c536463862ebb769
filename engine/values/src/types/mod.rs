//! This module implements hashes, sets, lists, sorted sets and streams as pure data. A small collection (other than a
//! stream) is one packed block of bytes, and a large one is a *structure*, such as a hash table or a tree. The module
//! knows nothing about stores, keys or clocks: the time and the random generator are arguments.

mod block;
mod change;
mod counted;
mod deque;
mod dispatch;
mod due;
mod hash;
mod hash_block;
mod hash_table;
mod intset;
mod list;
mod pack;
mod packable;
pub mod rebuild;
mod run;
mod set;
pub mod sorted;
mod stream;
mod stream_change;
mod stream_groups;
mod table;
pub mod thin;
mod tree;

use std::sync::Arc;

use ringlane_base::Now;
use ringlane_base::wire::Wire;

pub use self::change::{Changes, HashChange, ListChange, SetChange, SortedChange};
pub use self::deque::ListDeque;
pub use self::dispatch::{encoding, next_field_expiry};
pub use self::hash::{Hash, HashField, HashFields, HashView};
pub use self::hash_table::HashTable;
pub use self::list::{List, ListIter, ListView};
pub use self::pack::Item;
pub use self::packable::{Packable, PackableView, Packs, Shared};
pub use self::set::{Set, SetIter, SetTable, SetView};
pub use self::sorted::{Edge, Put, SortedIter, SortedSet, SortedTree, SortedView};
pub use self::stream::{
    Entries, EntriesBack, Stream, StreamEntry, StreamId, StreamLog, StreamView, Trim, TrimTo,
};
pub use self::stream_change::StreamChange;
pub use self::stream_groups::{Consumer, Delivery, Group, Pending};
pub use self::table::{Segmented, hash_bytes as member_hash};
use crate::TypeName;
use crate::memory::account::size_class;
use crate::memory::relocation::Defragging;

/// The maximum size of a packed block, so that it fits an entry's 16-bit length and is quick to move.
pub const PACKED_BYTES_MAX: usize = 16 * 1024 - 1;

/// Returns the number of bytes that the global allocator really uses for a request of `bytes`, or 0 for an empty
/// request.
#[inline]
pub fn heap_bytes(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { size_class(bytes) }
}

/// A type of collection, such as a hash. `Self` is the owned value, and `View` reads a stored value in place.
pub trait CollectionType: Sized {
    /// The representation of a large collection of this type.
    type Structure: Structure;
    const TYPE: TypeName = Self::Structure::TYPE;
    /// A read-only view, which hides hash fields that have expired at the view's time.
    type View<'a>: Copy;

    fn empty() -> Self;
    /// Restores a value from the packed block that `into_body` returned.
    fn from_packed(bytes: Vec<u8>) -> Self;
    /// Restores a value from the structure that `into_body` returned. The structure must be of this type.
    fn from_large(large: Arc<Collection>) -> Self;
    fn into_body(self) -> Body;
    fn view(body: BodyView<'_>, now: Now) -> Self::View<'_>;
    /// Returns whether the value is empty, so that its key should be deleted.
    fn is_empty(&self) -> bool;
    /// Replays a recorded change. Returns false, and changes nothing, if it does not apply to this value, such as the
    /// removal of a missing member.
    fn repeat(
        edit: &mut Edit<'_, Self>,
        change: &<Self::Structure as Structure>::Change<'_>,
    ) -> bool;
}

/// A collection in one of its two representations. The entry's header holds its type.
#[derive(Clone, Debug)]
pub enum Body {
    Packed(Vec<u8>),
    /// The structure is shared only while another lane or thread uses it. A write during that time copies it first.
    Large(Arc<Collection>),
}

/// A borrowed `Body`.
#[derive(Clone, Copy, Debug)]
pub enum BodyView<'a> {
    Packed(&'a [u8]),
    Large(&'a Collection),
}

/// The position at which `Collection::defrag_some` resumes. Its meaning depends on the type, and the default is the
/// start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragCursor(u64, u64);

/// The structure of a large collection.
#[derive(Clone, Debug)]
pub enum Collection {
    Hash(HashTable),
    Set(SetTable),
    List(ListDeque),
    SortedSet(SortedTree),
    /// This variant is boxed because it is larger than the others.
    Stream(Box<StreamLog>),
}

impl Collection {
    /// Returns an empty collection as a temporary placeholder. It must not remain the value of a key.
    pub fn empty(type_name: TypeName) -> Self {
        match type_name {
            TypeName::String => unreachable!("a string is no collection"),
            TypeName::Hash => Self::Hash(HashTable::default()),
            TypeName::Set => Self::Set(SetTable::default()),
            TypeName::List => Self::List(ListDeque::default()),
            TypeName::SortedSet => Self::SortedSet(SortedTree::empty()),
            TypeName::Stream => Self::Stream(Box::new(StreamLog::new())),
        }
    }

    /// Returns the heap usage in constant time, including this value's own allocation.
    pub fn bytes(&self) -> usize {
        // The allocation also holds the two reference counts of the `Arc`.
        let own = size_class(2 * size_of::<usize>() + size_of::<Self>());
        own + match self {
            Self::Hash(hash) => hash.bytes(),
            Self::Set(set) => set.bytes(),
            Self::List(list) => list.bytes(),
            Self::SortedSet(sorted) => sorted.bytes(),
            Self::Stream(log) => log.bytes(),
        }
    }

    pub fn type_name(&self) -> TypeName {
        match self {
            Self::Hash(_) => TypeName::Hash,
            Self::Set(_) => TypeName::Set,
            Self::List(_) => TypeName::List,
            Self::SortedSet(_) => TypeName::SortedSet,
            Self::Stream(_) => TypeName::Stream,
        }
    }

    /// Returns the number of fields (including expired ones), members, list elements or stream entries.
    pub fn len(&self) -> usize {
        match self {
            Self::Hash(hash) => hash.len(),
            Self::Set(set) => set.len(),
            Self::List(list) => list.len(),
            Self::SortedSet(sorted) => sorted.len(),
            Self::Stream(log) => log.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Moves the collection's allocations out of sparse pages, starting at `cursor`, until the slice's budget is used
    /// up. Each call advances the cursor. Returns true once all allocations have been checked.
    pub fn defrag_some(&mut self, cursor: &mut DefragCursor, slice: &mut Defragging) -> bool {
        match self {
            Self::Hash(hash) => hash.defrag_some(cursor, slice),
            Self::Set(set) => set.defrag_some(cursor, slice),
            Self::List(list) => list.defrag_some(cursor, slice),
            Self::SortedSet(sorted) => sorted.defrag_some(cursor, slice),
            Self::Stream(log) => {
                if *cursor == DefragCursor::default() {
                    slice.boxed(log, StreamLog::new());
                }
                log.defrag_some(cursor, slice)
            }
        }
    }

    /// Frees elements until the work budget `units` is used up, at one unit each. Returns true once the collection is
    /// empty, so that dropping it takes constant time.
    pub fn free_some(&mut self, units: &mut u32) -> bool {
        match self {
            Self::Hash(hash) => hash.free_some(units),
            Self::Set(set) => set.free_some(units),
            Self::List(list) => list.free_some(units),
            Self::SortedSet(sorted) => sorted.free_some(units),
            Self::Stream(log) => log.free_some(units),
        }
    }
}

/// Links the large representation of a type to its `Collection` variant and to its type of changes.
pub trait Structure: Clone + 'static {
    const TYPE: TypeName;
    type Change<'a>: Wire<'a>;

    /// Returns the structure, or `None` if the collection has another type.
    fn of(collection: &Collection) -> Option<&Self>;
    /// Returns the structure for modification, or `None` if the collection has another type.
    fn of_mut(collection: &mut Collection) -> Option<&mut Self>;
    fn into_collection(self) -> Collection;
}

macro_rules! structures {
    ($($variant:ident: $structure:ty, $change:ident;)*) => {$(
        impl Structure for $structure {
            const TYPE: TypeName = TypeName::$variant;
            type Change<'a> = $change<'a>;

            #[inline]
            fn of(collection: &Collection) -> Option<&Self> {
                if let Collection::$variant(structure) = collection { Some(structure) } else { None }
            }

            #[inline]
            fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
                if let Collection::$variant(structure) = collection { Some(structure) } else { None }
            }

            fn into_collection(self) -> Collection {
                Collection::$variant(self.into())
            }
        }
    )*};
}

structures! {
    Hash: HashTable, HashChange;
    Set: SetTable, SetChange;
    List: ListDeque, ListChange;
    SortedSet: SortedTree, SortedChange;
    Stream: StreamLog, StreamChange;
}

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end with index 0, at which LPUSH inserts.
    Front,
    /// The end at which RPUSH inserts.
    Back,
}

/// The limits at which a packed collection becomes a large one, named as in Redis. In addition, no block exceeds
/// `PACKED_BYTES_MAX`. Only a list converts back to a packed block when it shrinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackLimits {
    /// The maximum number of fields.
    pub hash_max_listpack_entries: usize,
    /// The maximum length of a field or value in bytes.
    pub hash_max_listpack_value: usize,
    pub set_max_intset_entries: usize,
    pub set_max_listpack_entries: usize,
    /// The maximum length of a member in bytes.
    pub set_max_listpack_value: usize,
    pub zset_max_listpack_entries: usize,
    /// The maximum length of a member in bytes.
    pub zset_max_listpack_value: usize,
    /// A positive value limits the elements in each chunk of a list. The values -1 to -5 limit a chunk to 4, 8, 16, 32
    /// or 64 KiB.
    pub list_max_listpack_size: i32,
    /// The maximum size of a stream's block in bytes, or 0 for no configured limit.
    pub stream_node_max_bytes: usize,
    /// The maximum number of entries in a stream's block, or 0 for no configured limit.
    pub stream_node_max_entries: usize,
}

impl Default for PackLimits {
    fn default() -> Self {
        Self {
            hash_max_listpack_entries: 128,
            hash_max_listpack_value: 64,
            set_max_intset_entries: 512,
            set_max_listpack_entries: 128,
            set_max_listpack_value: 64,
            zset_max_listpack_entries: 128,
            zset_max_listpack_value: 64,
            list_max_listpack_size: -2,
            stream_node_max_bytes: 4096,
            stream_node_max_entries: 100,
        }
    }
}

/// Mutable access to a value, which records every change. Each type's module defines the methods for that type.
pub struct Edit<'s, T> {
    pub value: &'s mut T,
    pub limits: &'s PackLimits,
    pub now: Now,
    /// The log that receives the changes, or `None` if they need not be recorded.
    pub changes: Option<&'s mut Changes>,
}
