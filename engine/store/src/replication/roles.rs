//! This module changes the store's role for a shard, and tells the features.

use ringlane_base::{Database, Shard, ShardSet};
use ringlane_entries::Role;

use crate::Store;

impl Store {
    /// Replicates the store as a whole from now on. It keeps these shards, and starts passive.
    pub fn begin_whole(&mut self, is_kept: impl Fn(Shard) -> bool) {
        self.entries.set_whole(true);
        self.note_role(None, false);
        self.spills.note_role_change();
        for shard in Shard::all() {
            self.set_role(shard, if is_kept(shard) { Role::Own } else { Role::Absent });
        }
    }

    /// Replicates the store shard by shard again, as a replica of its shards. Only database 0 keeps its keys.
    pub fn end_whole(&mut self) {
        self.replaying(|store| {
            (1..store.databases()).for_each(|it| store.flush(Some(Database(it))));
        });
        // The accounts of the shards do not distinguish databases.
        while self.database_table().dead() > 0 {
            self.drain(usize::MAX);
        }
        self.entries.set_whole(false);
        for shard in Shard::all() {
            if self.role(shard) == Role::Own {
                self.set_role(shard, Role::Replica);
            }
        }
    }

    /// Demotes or promotes a store that is replicated as a whole.
    pub fn set_passive(&mut self, is_passive: bool) {
        if self.is_passive() == is_passive {
            return;
        }
        self.entries.change_passive(is_passive);
        self.note_role(None, !is_passive);
        self.spills.note_role_change();
        if !is_passive {
            self.cold.reconsider(0..self.slot_count());
        }
    }

    /// Removes all keys of a store that is replicated as a whole. No effect is recorded.
    pub fn empty_whole(&mut self) {
        self.entries.log_mut().observe_emptied(None);
        Shard::all().for_each(|shard| self.clear_region_state(shard));
        self.replaying(|store| store.flush(None));
    }

    /// Changes the store's role for a shard that has no pinned slot. The keys stay through a promotion or demotion, and
    /// are dropped if the new role is `Absent`. No effect is recorded.
    pub fn set_role(&mut self, shard: Shard, role: Role) {
        if self.entries.change_role(shard, role) {
            self.note_role(Some(shard), role == Role::Own);
            self.spills.note_role_change();
            for slot in shard.slots().map(|it| self.entries.slot_index(it)) {
                if self.entries.is_own(slot) && !self.slots()[slot].is_empty() {
                    self.cold.reconsider(slot..slot + 1);
                }
            }
        }
        if role == Role::Absent {
            self.empty_shard(shard);
        }
    }

    /// Removes the keys of the shard, and all that it knows of other regions. No effect is recorded.
    pub fn empty_shard(&mut self, shard: Shard) {
        self.clear_region_state(shard);
        self.remove_keys_of(shard);
    }

    /// Removes every key of the shard at once; `work` frees the memory in slices. No effect is recorded.
    pub(crate) fn remove_keys_of(&mut self, shard: Shard) {
        self.entries.detach_shard(shard);
        self.spills.forget(Some(self.shard_index(shard)));
    }

    /// Empties the shards for which the store is primary. Returns false unless it is replicated shard by shard.
    pub(crate) fn empty_own_shards(&mut self) -> bool {
        let is_by_shard = self.first_shard().is_some() && !self.is_whole();
        if is_by_shard {
            let own: ShardSet = self.own_shards().collect();
            own.iter().for_each(|shard| self.remove_keys_of(shard));
        }
        is_by_shard
    }

    /// Notes that the store has become or has ceased to be the primary of a shard, or of all.
    pub(crate) fn note_role(&mut self, shard: Option<Shard>, is_primary: bool) {
        self.regions.note_role(shard);
        if is_primary {
            self.caching.note_promotion(&self.entries);
            self.begin_marking(shard);
        } else {
            self.caching.note_demotion(&self.entries, shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Due;
    use ringlane_base::{Database, Millis, Now};
    use ringlane_entries::ShardCounts;

    use super::*;
    use crate::tests::small_store;
    use crate::{Budget, Effect, Limits, Policy};

    const DATABASE: Database = Database(0);

    #[test]
    fn replica_keys_are_hidden_and_kept_until_promotion() {
        let mut store = small_store();
        store.keep_shards();
        let key = store.key(DATABASE, b"key");
        let shard = Shard::of(key.slot);
        store.set_role(shard, Role::Replica);
        let expiry = Some(Due::at(Millis(2_000)));
        store.apply(&Effect::Text { key: key.into(), text: b"text", expiry }).expect("it fits");
        let later = |store: &mut Store, milliseconds| {
            store.begin_turn(Now::both(Millis(milliseconds)));
            while store.work(Budget { units: 100 }).more {}
        };
        store.set_limits(Limits {
            bytes_max: Some(1),
            entries_max: None,
            policy: Policy::Adaptive,
        });
        later(&mut store, 3_000);
        assert!(store.peek(&key).is_none(), "it is due");
        assert!(store.random_key(DATABASE).is_none());
        store.scan(DATABASE, 0, 1 << 20, &mut |_, _| panic!("none is its own"));
        store.flush(None);
        assert_eq!((store.len(DATABASE), store.expires(DATABASE)), (0, 0));
        let ShardCounts { keys, expiring, bytes } = store.shard_counts(shard);
        assert!((keys, expiring) == (1, 1) && bytes > 0);
        store.set_limits(Limits::default());
        store.set_role(shard, Role::Own);
        assert_eq!((store.len(DATABASE), store.expires(DATABASE)), (1, 1));
        later(&mut store, 3_100);
        later(&mut store, 3_200);
        assert_eq!(store.shard_counts(shard), ShardCounts::default());
        assert_eq!((store.len(DATABASE), store.stats().expired), (0, 1));
    }
}
