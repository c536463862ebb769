//! This module defines the layout of an entry and the hash tables that index entries. Each slot has its own table,
//! which grows one segment at a time. Nothing here refers to the `Store`.
//!
//! | File | Contents |
//! |---|---|
//! | `entry.rs` | the bytes of one key with its value |
//! | `stored.rs` | the forms of a value: plain, compressed or cold |
//! | `chunks.rs` | a compressed value outside the slab |
//! | `trailer.rs` | the metadata that may follow the value |
//! | `hashing.rs` | the hash functions that place an entry |
//! | `segment.rs` | one hash table of bounded size |
//! | `directory.rs` | the index over a large slot's segments |
//! | `slot_table.rs` | all entries of one slot |
//! | `found.rs` | the position of an entry in the tables |

pub mod chunks;
mod directory;
pub mod entry;
pub mod found;
pub mod hashing;
pub mod segment;
pub mod slot_table;
pub mod stored;
pub mod summary;
pub mod trailer;
