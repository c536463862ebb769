//! This module re-exports the binary encoding of [`ringlane_base::wire`] and implements it for the cluster's ids.
//! Cluster messages and files use the fixed-width lengths of `write_list`, `write_text` and `write_bytes`.

pub use ringlane_base::wire::{
    Malformed, Reader, Wire, bytes_of, choices, fields, read_whole, write_bytes, write_list,
    write_short_length, write_text,
};

use crate::{Epoch, Member, NodeId, Start, Version};

fields! {
    NodeId { 0 }
    Start { 0 }
    Epoch { 0 }
    Version { 0 }
    Member { node, start, lane }
}
