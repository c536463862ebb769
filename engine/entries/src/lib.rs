//! Entries.

mod changes;
pub mod classes;
mod context;
pub mod cursor;
pub mod databases;
pub mod effects;
mod entries;
pub mod eviction;
pub mod expiry;
mod keys;
pub mod large;
mod lookup;
pub mod maintenance;
pub mod memory;
pub mod metadata;
pub mod notices;
mod options;
mod policy;
pub mod read_ahead;
pub mod rule;
pub mod scan;
pub mod shards;
mod stats;
pub mod table;
pub mod tags;
pub mod tickets;
mod trailers;
pub mod value;

pub use changes::{IfFull, Written};
pub use context::{Traces, WriteContext};
pub use databases::DATABASES_MAX;
pub use effects::log::{Detail, Listener};
pub use effects::{Effect, Effects, Name};
pub use entries::Entries;
pub use notices::{NOTICE_BYTES_MAX, NOTICES_MAX, Notice, NoticeClasses};
pub use options::{Budget, Limits, Options, Policy, Sharing, TaskStatus, Work};
pub use policy::WritePolicy;
pub use shards::{Role, ShardCounts};
pub use stats::{ColdStats, CompressedSizes, Reads, Stats};
pub use table::entry::{Entry, Payload};
pub use table::found::Found;
pub use value::{
    BLOB_BYTES_MIN, EditError, Expiry, KEY_BYTES_MAX, Key, Misfit, NewValue, ObjectInfo,
    OutOfMemory, OwnedKey, Removal, Shape, Value, WrongType,
};
