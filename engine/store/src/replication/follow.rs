//! This module applies the groups of a primary to the shards of a replica.

use arrayvec::ArrayVec;
use ringlane_base::wire::Wire;
use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_entries::effects::groups::open_group;

use crate::replication::whole::EFFECTS_TOGETHER;
use crate::{Effect, Key, Misfit, Role, Store};

impl Store {
    /// Applies a group to a shard of which the store is a replica. `made_at` is what the local steady clock showed when
    /// the primary created the group.
    ///
    /// # Errors
    /// Returns the first change that could not be applied. All others have been applied, up to any malformed bytes.
    /// During a full sync such errors are expected, for keys that have not arrived yet. After it, an error means that
    /// the shard needs another full sync.
    pub fn follow(&mut self, shard: Shard, group: &[u8], made_at: Millis) -> Result<(), Misfit> {
        if self.role(shard) != Role::Replica {
            return Err(Misfit::Differs);
        }
        let mut effects = open_group(group, made_at)?;
        self.replaying(|store| {
            let mut all_fit = Ok(());
            while !effects.is_empty() {
                let fits = store.replay_in(shard, &Effect::read(&mut effects)?, None);
                all_fit = all_fit.and(fits);
            }
            all_fit
        })
    }

    /// Does what `follow` does for each of these groups, and prefetches their keys. Returns the shards that had an error.
    pub fn follow_all(&mut self, groups: &[(Shard, &[u8], Millis)]) -> ShardSet {
        let (mut misfits, mut effects) =
            (ShardSet::default(), ArrayVec::<_, EFFECTS_TOGETHER>::new());
        for (shard, ..) in groups {
            self.prefetch_account(*shard);
        }
        self.replaying(|store| {
            for &(shard, group, made_at) in groups {
                let (Role::Replica, Ok(mut reader)) =
                    (store.role(shard), open_group(group, made_at))
                else {
                    misfits.insert(shard);
                    continue;
                };
                while !reader.is_empty() {
                    let Ok(effect) = Effect::read(&mut reader) else {
                        misfits.insert(shard);
                        break;
                    };
                    effects.push((shard, effect));
                    if effects.is_full() {
                        store.replay_in_shards(&effects, &mut misfits);
                        effects.clear();
                    }
                }
            }
            store.replay_in_shards(&effects, &mut misfits);
        });
        misfits
    }

    fn replay_in_shards(&mut self, effects: &[(Shard, Effect<'_>)], misfits: &mut ShardSet) {
        let (mut keys, mut places) = (
            ArrayVec::<Option<Key<'_>>, EFFECTS_TOGETHER>::new(),
            ArrayVec::<_, EFFECTS_TOGETHER>::new(),
        );
        for (shard, effect) in effects {
            let key = effect.first_key().map(|name| self.key(name.database, name.bytes));
            // The store may lack the slots of other shards. `replay_in` refuses their keys.
            if let Some(key) = key.filter(|key| Shard::of(key.slot) == *shard) {
                places.push((key.slot, key.hash));
            }
            keys.push(key);
        }
        self.prefetch_keys(&places);
        for ((shard, effect), key) in effects.iter().zip(&keys) {
            if self.replay_in(*shard, effect, key.as_ref()).is_err() {
                misfits.insert(*shard);
            }
        }
    }
}
