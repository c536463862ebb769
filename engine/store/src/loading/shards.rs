//! This module flushes or swaps databases in only some shards of a store, key by key. A journal needs that if its writer
//! divided the shards among the lanes in another way.

use std::collections::BTreeSet;

use ringlane_base::{Database, SLOTS_PER_SHARD, Shard, ShardSet};
use ringlane_entries::Entry;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::memory::slab::Handle;
use ringlane_entries::table::entry;

use super::adapter::Unloadable;
use crate::{Effect, Key, Removal, Store};

/// The units of work that swapping the two entries of a name counts for.
const SWAP_UNITS: usize = 8;

#[derive(Clone, Copy, Debug)]
pub enum DatabaseChange {
    Flush(Option<Database>),
    Swap(Database, Database),
}

impl DatabaseChange {
    pub fn effect(self) -> Effect<'static> {
        match self {
            Self::Flush(database) => Effect::Flush { database },
            Self::Swap(a, b) => Effect::Swap { a, b },
        }
    }
}

/// The progress of `Store::change_shards`.
pub struct ShardWalk {
    change: DatabaseChange,
    /// The shards that have not been begun.
    shards: ShardSet,
    has_begun: bool,
    place: Option<(usize, Cursor)>,
    /// The keys of one slot that are to be swapped. They move once the whole slot has been seen.
    names: BTreeSet<Box<[u8]>>,
}

impl ShardWalk {
    /// The store must have room for these shards.
    pub fn new(change: DatabaseChange, shards: ShardSet) -> Self {
        Self { change, shards, has_begun: false, place: None, names: BTreeSet::new() }
    }
}

impl Store {
    /// Does about `units` of the work, and returns whether there is more to do. No effect is recorded.
    pub fn change_shards(
        &mut self,
        walk: &mut ShardWalk,
        units: usize,
    ) -> Result<bool, Unloadable> {
        if !std::mem::replace(&mut walk.has_begun, true) {
            self.check_loadable(&walk.change.effect())?;
            self.follow_databases(&walk.change.effect(), &walk.shards);
        }
        Ok(self.replaying(|store| {
            let mut used = 0;
            while used < units && store.is_changed_by(walk.change) {
                let is_between_slots = walk.place.is_none_or(|it| it.1.is_at_start());
                if let DatabaseChange::Swap(a, b) = walk.change
                    && is_between_slots
                    && let Some(name) = walk.names.pop_first()
                {
                    store.swap_entries([a, b].map(|it| store.key(it, &name)));
                    used += SWAP_UNITS;
                } else if let Some(place) = walk.place {
                    used += store.change_segment(walk, place);
                } else if let Some(shard) = walk.shards.iter().next() {
                    store.begin_shard(walk, shard);
                    used += SLOTS_PER_SHARD;
                } else {
                    break;
                }
            }
            used >= units
        }))
    }

    fn is_changed_by(&self, change: DatabaseChange) -> bool {
        match change {
            DatabaseChange::Flush(None) => !self.is_empty(),
            DatabaseChange::Flush(Some(database)) => self.len(database) > 0,
            DatabaseChange::Swap(a, b) => a != b && self.len(a) + self.len(b) > 0,
        }
    }

    fn begin_shard(&mut self, walk: &mut ShardWalk, shard: Shard) {
        walk.shards.remove(shard);
        // The account of a shard can be subtracted only from the first database.
        let has_account = self.first_shard().is_some()
            && self.len(Database(0)) == self.database_table().entries();
        if has_account && matches!(walk.change, DatabaseChange::Flush(_)) {
            self.remove_keys_of(shard);
        } else {
            walk.place = shard.slots().next().map(|it| (self.slot_index(it), Cursor::default()));
        }
    }

    fn change_segment(&mut self, walk: &mut ShardWalk, place: (usize, Cursor)) -> usize {
        let (next, units) = self.visit_segment(place, |store, found| {
            let entry = store.entry(found);
            let Some(own) = store.database_of(entry) else { return };
            match walk.change {
                DatabaseChange::Flush(database) if database.is_none_or(|it| it == own) => {
                    store.take_found(found, Removal::Deleted);
                }
                DatabaseChange::Swap(a, b) if own == a || own == b => {
                    walk.names.insert(entry.key().into());
                }
                DatabaseChange::Flush(_) | DatabaseChange::Swap(..) => {}
            }
        });
        walk.place =
            next.filter(|next| Shard::of(self.slot_at(next.0)) == Shard::of(self.slot_at(place.0)));
        units
    }

    /// Exchanges the databases of two entries with one name, either of which may be missing. They stay in their cells.
    fn swap_entries(&mut self, [a, b]: [Key<'_>; 2]) {
        for (handle, key) in [(self.detach(&a), b), (self.detach(&b), a)] {
            let Some(mut handle) = handle else { continue };
            let header = Entry::of(self.entries.slab(), &handle).header();
            entry::set_header(
                self.entries.slab(),
                &mut handle,
                header.with_physical(self.database_table().physical(key.database)),
            );
            self.add(&key, handle);
            let found = self.find(&key).expect("it has just been added");
            self.entries.schedule_found(found);
            if header.is_spilled() {
                self.count_marked(found, true);
            }
        }
    }

    fn detach(&mut self, key: &Key<'_>) -> Option<Handle> {
        let found = self.find(key)?;
        self.before_change(found);
        Some(self.entries.detach(found))
    }
}
