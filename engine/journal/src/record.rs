//! This module defines the records of the journal. A frame holds whole records, and is applied entirely or not at all.

use ringlane_base::{LaneId, Shard, choices};

choices! {
    /// `effects` are encoded effects of a store. Adding `ahead_ms` to their steady times gives times of the process that
    /// wrote the file.
    Record<'a> {
        /// The lane of each shard on a standalone server, as two little-endian bytes each.
        0 Owners { lanes: &'a [u8] }
        /// Changes of keys. With a lane they concern only its shards, and so do their flushes and swaps.
        1 Changes { lane: Option<LaneId>, ahead_ms: i64, effects: &'a [u8] }
        /// Changes of one shard in the layout `spread`. A flush empties only that shard.
        2 Group { shard: Shard, ahead_ms: i64, effects: &'a [u8] }
        /// A part of the copy of all keys that makes this file complete. With a lane it has only that lane's keys.
        3 Slice { lane: Option<LaneId>, effects: &'a [u8] }
        /// All keys of the shard, or of all shards, are gone.
        4 Empty { shard: Option<Shard> }
        /// A change of the function libraries, in the format in which nodes exchange it.
        5 Library { update: &'a [u8] }
        /// All classes of a standalone server.
        6 Classes { encoded: &'a [u8] }
        /// The cluster that the records belong to. If it differs from the last one, all `Replica` records are void.
        7 Cluster { id: &'a [u8] }
        /// The state of the node's replica of a row, in the layout that began with the version `layout`. It is empty if
        /// the node has no complete replica.
        8 Replica { layout: u64, row: Shard, state: &'a [u8] }
        /// The replica of the row's last `Replica` record now ends with this group of the same epoch.
        9 Advance { row: Shard, number: u64 }
    }
}
