//! This file turns items, classes and function libraries into records.

use std::collections::HashSet;

use bytes::Bytes;
use ringlane_base::wire::Wire;
use ringlane_base::{Charge, Shard};
use ringlane_cluster_copies::disk::Item;
use ringlane_disk::Host;
use ringlane_journal::Record;
use ringlane_store::Classes;

use crate::host::Server;

/// A larger buffer is not kept for the next frame.
const BUFFER_BYTES_MAX: usize = 2 << 20;

/// The record of an item that has one. A slice has one only if it belongs to this copy.
pub fn record_of<'a>(item: &'a Item, copy: Option<u64>, server: &Server) -> Option<Record<'a>> {
    match item {
        Item::Changes { lane, changes } if !changes.is_empty() => {
            Some(Record::Changes { lane: Some(*lane), ahead_ms: 0, effects: changes.effects() })
        }
        Item::Slice(slice) if Some(slice.copy) == copy && !slice.changes.is_empty() => {
            Some(Record::Slice {
                lane: (!server.is_cluster()).then_some(slice.lane),
                effects: slice.changes.effects(),
            })
        }
        Item::Changes { .. } | Item::Slice(_) | Item::Records { .. } => None,
    }
}

/// The content of `Record::Owners`.
pub fn owners_of(server: &Server) -> Vec<u8> {
    Shard::all().flat_map(|shard| server.owners().lane_of_shard(shard).0.to_le_bytes()).collect()
}

/// The records that wait to become the next frame of one file of the journal.
pub struct Unwritten {
    definitions: Definitions,
    bytes: Vec<u8>,
    charge: Charge,
}

impl Unwritten {
    pub fn new(server: &Server) -> Self {
        let charge = Charge::new(&server.disk().frame_bytes, 0);
        Self { definitions: Definitions::default(), bytes: Vec::new(), charge }
    }

    /// Adds these items, with the slices of this copy.
    pub fn push(&mut self, items: &[Item], copy: Option<u64>, server: &Server) {
        self.definitions.write_changes(server, &mut self.bytes);
        for item in items {
            if let Item::Records { bytes, .. } = item {
                self.bytes.extend_from_slice(bytes);
            } else if let Some(record) = record_of(item, copy, server) {
                record.write(&mut self.bytes);
            }
        }
        self.charge.set(self.bytes.capacity());
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(BUFFER_BYTES_MAX);
        self.charge.set(self.bytes.capacity());
    }

    /// Frees the room for later frames.
    pub fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.charge.set(self.bytes.capacity());
    }
}

/// What one file of the journal has besides keys.
#[derive(Default)]
struct Definitions {
    versions: Option<(u64, u64)>,
    classes: Option<Classes>,
    libraries: HashSet<Bytes>,
}

impl Definitions {
    /// Writes the records of what has changed.
    fn write_changes(&mut self, server: &Server, out: &mut Vec<u8>) {
        let versions = (server.settings.version(), server.node.scripts().libraries_version());
        let before = self.versions.replace(versions);
        if before == Some(versions) {
            return;
        }
        if before.is_none() && server.is_cluster() {
            self.classes = Some(Classes::default());
        } else if before.is_none() {
            Record::Owners { lanes: &owners_of(server) }.write(out);
        }
        let classes = server.journal_classes();
        if self.classes.replace(classes.clone()).as_ref() != Some(&classes) {
            Record::Classes { encoded: &classes.encode() }.write(out);
        }
        let all = server.node.scripts().library_updates();
        all.iter()
            .filter(|update| !self.libraries.contains(*update))
            .for_each(|update| Record::Library { update }.write(out));
        self.libraries = all.into_iter().collect();
    }
}
