//! This crate is the keyspace of one lane. It decides in which order the entries (`engine/entries`) and the features
//! (`engine/caching`, `engine/cold`, `engine/compression` and `engine/regions`) take part in each operation.
//!
//! | Module | Contents |
//! |---|---|
//! | `read`, `write`, `remove`, `evict` | the paths of a GET, a SET, a removal and an eviction |
//! | `operations`, `metadata` | the other operations on keys: collections, strings, RENAME, expiry, flushes |
//! | `features`, `forward` | what each feature may ask of the store, and the methods that the store only passes on |
//! | `fetch`, `reshape`, `marking` | the work that several features share |
//! | `exported` | values on their way to another store |
//! | `upkeep` | background work, done in bounded slices |
//! | `pace`, `curve` | the coordination of eviction across lanes and nodes, and hit-ratio estimates |
//! | `patterns` | the figures of key patterns, and the largest keys |
//! | `replication` | replay on replicas, full syncs and the roles of shards |
//! | `loading`, `import_mode` | loading a file, and importing another server |
//!
//! Only the lane that owns a slot touches its entries. A store is not `Sync`, never awaits and never reads a clock.

mod curve;
mod evict;
mod exported;
mod features;
mod fetch;
mod forward;
mod import_mode;
mod loading;
mod marking;
mod metadata;
mod operations;
mod pace;
mod patterns;
mod read;
pub mod regions;
mod remove;
mod replication;
mod reshape;
mod store;
mod test_disk;
#[cfg(test)]
mod tests;
mod upkeep;
mod write;

pub use curve::{Curve, MEMORY_FACTORS, PRESENT, SampledReads};
pub use loading::adapter::Unloadable;
pub use loading::shards::{DatabaseChange, ShardWalk};
pub use loading::shedding::{LoadPressure, Shedding};
pub use loading::spilling::Spilling;
pub use operations::items::Item;
pub use operations::prefetch::{Asked, KEYS_AHEAD, Trace, follow};
pub use operations::snapshot::{KeyState, SnapshotWalk};
pub use operations::strings::bytes_to_patch;
pub use patterns::{Figures, LargeKey, PatternCensus, PatternReport, PatternTable};
pub use read::Lifetime;
pub use ringlane_caching::PatternWalk;
pub use ringlane_caching::{ClassCounts, Event};
pub use ringlane_caching::{
    HOT_COPIES_BYTES_MAX, HOT_COPIES_MAX, HOT_COPY_BYTES_MAX, HOT_COPY_MS, HotCopy,
};
pub use ringlane_caching::{Holder, LEASES_MAX};
pub use ringlane_caching::{LeaseEnd, LeaseTerms, Lookup};
pub use ringlane_caching::{Refused, Undelivered, outbox_name};
pub use ringlane_cold::BACKGROUND_STALL_TIMEOUTS_MAX;
pub use ringlane_cold::COLD_JOBS_MAX;
pub use ringlane_cold::record as cold_record;
pub use ringlane_cold::{
    COLD_FILE_BYTES_MAX, COLD_FILE_BYTES_MIN, COLD_KEY_BYTES_MAX, COLD_VALUE_BYTES_MAX,
    COLD_VALUE_BYTES_MIN, ColdOptions,
};
pub use ringlane_cold::{ColdHealth, ColdUsage, Spill, SpillRoom};
pub use ringlane_cold::{ColdIo, ColdJob};
pub use ringlane_compression::CompressionStats;
pub use ringlane_compression::Dictionaries;
pub use ringlane_compression::OwnedCompressed;
pub use ringlane_compression::compressed_bytes;
pub use ringlane_entries::ColdStats;
pub use ringlane_entries::CompressedSizes;
pub use ringlane_entries::DATABASES_MAX;
pub use ringlane_entries::WriteContext;
pub use ringlane_entries::WritePolicy;
pub use ringlane_entries::classes::class::{
    CLASS_OPTIONS, Class, Consistency, LEASE_MS_MAX, WriteMode, check_name, check_template,
    expand_template, parse_duration,
};
pub use ringlane_entries::classes::url_path::UrlPath;
pub use ringlane_entries::classes::{
    CLASSES_MAX, ClassIndex, ClassSet, ClassUses, Classes, OUTBOX_PREFIX,
};
pub use ringlane_entries::memory::arena::Arena;
pub use ringlane_entries::memory::huge_pages::restrict_huge_pages;
pub use ringlane_entries::metadata::{
    Annotations, Attributes, CLASS_TAG_PREFIX, Intent, Marks, Metadata, Stamp, TAG_BYTES_MAX,
    TAGS_MAX, is_valid_tag,
};
pub use ringlane_entries::scan::{
    cursor_at, cursor_end, cursor_slot, cursor_until, cursor_with_replicas,
};
pub use ringlane_entries::tags::Invalidated;
pub use ringlane_entries::tags::Usage;
pub use ringlane_entries::tickets::{FetchFor, FetchTicket, TicketId};
pub use ringlane_entries::{Budget, Limits, Options, Policy, Work};
pub use ringlane_entries::{NOTICE_BYTES_MAX, Notice, NoticeClasses};
pub use test_disk::{DiskFaults, TestDisk};

pub use pace::pacer::{HolderId, Lag, Pacer};
pub use pace::{Demand, LAP, Laps, Ledger, Outlook, SpillState, Supply};
pub use replication::full_sync::{SyncId, SyncProgress};
pub use replication::long_group::{GroupCursor, is_mostly_long_strings};
pub use replication::plain_strings::PlainStrings;
pub use replication::whole::{Scope, visit_effects};
pub use ringlane_base::wire;
pub use ringlane_entries::AccessOptions;
pub use ringlane_entries::KEY_BYTES_MAX;
pub use ringlane_entries::TaskStatus;
pub use ringlane_entries::effects::groups::{
    GROUP_FORMAT_VERSION, GROUP_HEAD_BYTES, begin_group_in,
};
pub use ringlane_entries::effects::{Changed, EffectsIter};
pub use ringlane_entries::table::entry::{
    cold_entry_bytes, compressed_entry_bytes, string_entry_bytes,
};
pub use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, COMPRESSED_VALUE_BYTES_MAX};
pub use ringlane_entries::{
    BLOB_BYTES_MIN, EditError, Expiry, Key, Misfit, NewValue, ObjectInfo, OutOfMemory, OwnedKey,
    Removal, Shape, Value, WrongType,
};
pub use ringlane_entries::{Detail, Listener};
pub use ringlane_entries::{Effect, Effects, Name};
pub use ringlane_entries::{Reads, Stats};
pub use ringlane_entries::{Role, ShardCounts};
pub use ringlane_values::memory::account::{
    CountingAllocator, Memory, UsableSize, set_size_class, thread_allocated, thread_bytes,
};
pub use ringlane_values::memory::relocation::{DefragHooks, set_defrag};
pub use ringlane_values::memory::{prefetch, prefetch_for_writing, prefetch_value};
pub use ringlane_values::types;
pub use ringlane_values::types::{
    Body, BodyView, Collection, CollectionType, Edit, End, PACKED_BYTES_MAX, PackLimits,
};
pub use ringlane_values::{CollectionView, OwnedCollection, TypeName, integer_text_len};
pub use store::Store;

pub use exported::{Exported, OwnedValue};
