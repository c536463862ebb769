//! This module holds the methods of `Store` that run a full sync, and the scan that writes its parts.

use std::collections::BTreeSet;

use ringlane_base::wire::Wire;
use ringlane_base::{Database, SLOTS_PER_SHARD, Shard, Slot};

use super::{Copied, FullSync, Long, NAME_BYTES, PART_GROWTH, SyncId, Walk};
use crate::caching::rule::{Rule, holds};
use crate::replication::effect::{PART_BYTES, write_entry, write_part};
use crate::replication::groups::{GROUP_HEAD_BYTES, begin_group};
use crate::table::entry::Entry;
use crate::table::slot_table::Position;
use crate::types::Changes;
use crate::types::rebuild::Progress;
use crate::{Effect, Listener, Name, Removal, Role, Store, TypeName, Value};

impl Store {
    /// Starts a full sync of a shard to a replica that has none of its keys. Until the sync ends, the store must be the
    /// shard's primary or the shard must not change. `Listener::Replicas` must be listening.
    pub fn begin_sync(&mut self, shard: Shard) -> SyncId {
        debug_assert_ne!(self.role(shard), Role::Absent);
        let first = shard.index() * SLOTS_PER_SHARD - usize::from(self.first_slot);
        let walk = |slot| Walk { slot, position: Position::default(), generation: 0 };
        let syncs = self.log.syncs();
        syncs.last += 1;
        let id = SyncId(syncs.last);
        let walks = (first..first + SLOTS_PER_SHARD).map(walk).collect();
        syncs.syncs.push(FullSync {
            id,
            shard,
            walks,
            keys: BTreeSet::new(),
            names_bytes: 0,
            long: None,
            lost: false,
            has_clock: false,
        });
        id
    }

    /// The next part of a full sync, of about `bytes` bytes, encoded as a group like those of `take_groups`. It must be
    /// sent after the groups of all earlier effects, which the caller must have taken.
    pub fn next_sync_part(&mut self, id: SyncId, bytes: usize) -> (Copied, Vec<u8>) {
        debug_assert!(
            !self.has_unread_effects(Listener::Replicas),
            "groups are taken before the next part"
        );
        let mut group = begin_group(self.now.steady);
        let syncs = &mut self.log.syncs().syncs;
        let Some(at) = syncs.iter().position(|sync| sync.id == id) else {
            return (Copied::All, group);
        };
        let mut sync = syncs.swap_remove(at);
        if !std::mem::replace(&mut sync.has_clock, true)
            && self.clock().0 > 0
            && !self.is_legacy()
            && holds(Rule::SyncBringsClock)
        {
            Effect::Clock { shard: sync.shard, stamp: self.clock() }.write(&mut group);
        }
        let bytes_max = group.len() + bytes;
        let how_far = match sync.go_on(self, bytes_max, &mut group) {
            Copied::Waits if group.len() > GROUP_HEAD_BYTES => Copied::Some,
            how_far => how_far,
        };
        self.log.syncs().syncs.push(sync);
        (how_far, group)
    }

    /// Ends a full sync that is complete or no longer needed.
    pub fn end_sync(&mut self, id: SyncId) {
        self.log.syncs().syncs.retain(|sync| sync.id != id);
    }
}

impl FullSync {
    fn go_on(&mut self, store: &Store, bytes_max: usize, group: &mut Vec<u8>) -> Copied {
        let is_free = |key: &[u8]| !store.is_pinned(store.slot_index(Slot::of(key)));
        let mut changes = Changes::default();
        while group.len() < bytes_max {
            if self.lost {
                return Copied::Lost;
            }
            if self.long.is_none()
                && let Some(key) = self.keys.iter().find(|key| is_free(&key.1)).cloned()
            {
                self.keys.remove(&key);
                self.names_bytes -= key.1.len() + NAME_BYTES;
                self.long = Some(Long::new(key));
            }
            if let Some(long) = self.long.as_mut().filter(|long| is_free(&long.key)) {
                if long.go_on(store, &mut changes, group) {
                    self.long = None;
                }
            } else if let Some(at) = self.walks.iter().position(|walk| !store.is_pinned(walk.slot))
            {
                self.walks.swap(0, at);
                if !self.walk(store, bytes_max, &mut changes, group) {
                    self.walks.pop_front();
                }
            } else if self.long.is_none() && self.keys.is_empty() && self.walks.is_empty() {
                return Copied::All;
            } else {
                return Copied::Waits;
            }
        }
        Copied::Some
    }

    /// Scans the first slot until the group is large enough or the segment ends. Returns false when the slot is
    /// finished.
    fn walk(
        &mut self,
        store: &Store,
        bytes_max: usize,
        changes: &mut Changes,
        group: &mut Vec<u8>,
    ) -> bool {
        let walk = self.walks.front_mut().expect("the caller has chosen it");
        let table = &store.slots[walk.slot];
        let Some(piece) = table.at(walk.position) else { return false };
        let segment = table.segment(piece);
        if walk.position.bucket == 0 || walk.generation != segment.generation {
            // The entries may have changed buckets, so the whole segment is sent, perhaps for a second time.
            (walk.position.bucket, walk.generation) = (0, segment.generation);
            segment.prefetch_all(&store.slab);
        }
        let buckets = segment.table.num_buckets();
        let mut long = Vec::new();
        while (walk.position.bucket as usize) < buckets && group.len() < bytes_max {
            if let Some(handle) = segment.table.get_bucket(walk.position.bucket as usize) {
                let entry = Entry::of(&store.slab, handle);
                let database = store.databases.logical(entry.header().physical());
                match database.map(|database| Name { database, bytes: entry.key() }) {
                    Some(key) if write_if_invalidated(store, key, entry, group) => {}
                    Some(key) if entry.charged() > PART_BYTES => long.push(key),
                    Some(key) => {
                        write_entry(key, entry, changes, group);
                        write_metadata(store, key, entry, group);
                    }
                    None => {} // Its database has been flushed.
                }
            }
            walk.position.bucket += 1;
        }
        let next = if (walk.position.bucket as usize) < buckets {
            Some(walk.position)
        } else {
            table.after(piece)
        };
        walk.position = next.unwrap_or_default();
        for key in long {
            self.add_key(key);
        }
        next.is_some()
    }
}

impl Long {
    fn new((database, key): (Database, Box<[u8]>)) -> Self {
        let progress = Progress::default();
        Self { database, key, progress, begun: None, changed: false, part_bytes: PART_BYTES }
    }

    /// Writes the next part; whether it was the last.
    fn go_on(&mut self, store: &Store, changes: &mut Changes, group: &mut Vec<u8>) -> bool {
        let Some(found) = store.find(&store.key(self.database, &self.key)) else { return true };
        let entry = store.entry(found);
        let type_name = entry.header().type_name();
        if self.begun.is_some_and(|begun| begun != type_name) {
            // The key was replaced by another type, and the replica has received that effect.
            return true;
        }
        self.begun = Some(type_name);
        let in_order = match type_name {
            TypeName::String | TypeName::List | TypeName::Stream => true,
            TypeName::Set | TypeName::SortedSet | TypeName::Hash => false,
        };
        if std::mem::take(&mut self.changed) && in_order && !self.progress.is_beginning() {
            self.progress = Progress::default();
            self.part_bytes = self.part_bytes.saturating_mul(PART_GROWTH);
        }
        let key = Name { database: self.database, bytes: &self.key };
        if write_if_invalidated(store, key, entry, group) {
            return true;
        }
        let (is_first, expiry) = (self.progress.is_beginning(), entry.expiry());
        let is_last = match entry.value() {
            Value::Text(_) | Value::Integer(_) => {
                write_entry(key, entry, changes, group);
                true
            }
            Value::Blob(blob) => {
                let (bytes, offset) = self.progress.next_bytes(blob, self.part_bytes);
                if is_first {
                    Effect::Text { key, text: bytes, expiry }.write(group);
                } else {
                    Effect::Patch { key, offset: offset as u64, bytes }.write(group);
                }
                offset + bytes.len() == blob.len()
            }
            Value::Collection(view) => {
                let (progress, bytes_max) = (&mut self.progress, self.part_bytes);
                let is_last = write_part(key, view, expiry, progress, bytes_max, changes, group);
                if is_last && !is_first && expiry.is_some() {
                    // If every element that the replica had was removed meanwhile, it lost the key and its expiry.
                    Effect::Expire { key, expiry }.write(group);
                }
                is_last
            }
        };
        if is_last {
            write_metadata(store, key, entry, group);
        }
        is_last
    }
}

/// Writes the removal of an invalidated key, of which the replica may have a part without its tags. Returns whether it did.
fn write_if_invalidated(
    store: &Store,
    key: Name<'_>,
    entry: Entry<'_>,
    group: &mut Vec<u8>,
) -> bool {
    let is_invalidated = store.caching.is_invalidated(entry) && holds(Rule::SyncSkipsInvalidated);
    if is_invalidated {
        Effect::Remove { key, cause: Removal::Invalidated }.write(group);
    }
    is_invalidated
}

fn write_metadata(store: &Store, key: Name<'_>, entry: Entry<'_>, group: &mut Vec<u8>) {
    if entry.header().has_trailer() {
        store.metadata_effect(key, entry, &mut Vec::new()).write(group);
    }
}
