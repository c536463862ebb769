//! This crate is the core of a store: its entries, and all that must stay in step with them. It depends on none of the
//! store's features.
//!
//! | Module | Contents |
//! |---|---|
//! | `entries` | the type `Entries`, whose fields are private to this crate |
//! | `lookup`, `changes`, `large`, `keys` | finding and changing one entry, and whole databases |
//! | `cursor`, `scan` | walking through the tables, for the store and for clients |
//! | `table`, `memory` | the layout of an entry, the hash tables and the slab |
//! | `expiry`, `eviction`, `maintenance` | the timer wheels, the CLOCK hands, and giving memory back |
//! | `metadata`, `trailers`, `tags`, `classes`, `policy` | what an entry has besides its value, and what decides that |
//! | `effects`, `notices` | the effect log and keyspace notifications |
//! | `shards`, `databases` | roles and accounts |
//! | `context`, `options`, `stats`, `value` | the types that callers pass in and get back |
//! | `tickets`, `read_ahead` | waiting for values that cannot be read at once |
//!
//! An entry may refer to a compression dictionary or to the cold file, so only the store inserts, exchanges and frees
//! entries. A feature asks its `Host` for that.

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
pub use context::{AccessOptions, WriteContext};
pub use databases::DATABASES_MAX;
pub use effects::log::{Detail, Listener};
pub use effects::{Effect, Effects, Name};
pub use entries::Entries;
pub use notices::{NOTICE_BYTES_MAX, Notice, NoticeClasses};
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
