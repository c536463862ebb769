//! This module holds the methods of `Store` that hand out groups on a primary and apply them on a replica.

use arrayvec::ArrayVec;
use ringlane_base::wire::Wire;
use ringlane_base::{Millis, SLOTS_PER_SHARD, Shard, ShardSet, Slot};

use super::{Groups, open_group};
use crate::replication::whole::EFFECTS_TOGETHER;
use crate::{Asked, Detail, Effect, Key, Listener, Misfit, Name, Role, Store};

impl Store {
    /// Marks that the user of this pinned slot has finished changing it, which completes the slot's group.
    pub fn end_work(&mut self, slot: Slot) {
        if self.log.detail() == Detail::Changes && self.has_groups() {
            self.log.record(&Effect::EndOf { slot: u32::from(slot.number()) });
        }
    }

    /// Whether `take_groups` has something to give.
    #[inline]
    pub fn has_groups(&self) -> bool {
        self.has_unread_effects(Listener::Replicas) || !self.groups.open.is_empty()
    }

    /// Hands out the effects that the replicas have not read, in order, as one group for each shard that a command,
    /// transaction or script changed. Effects after the last `end_group` form groups too. Effects on a pinned slot are
    /// held back until its user has finished, and then form one group.
    ///
    /// `take` may keep a group's buffer instead of copying it.
    pub fn take_groups(&mut self, take: &mut dyn FnMut(Shard, &mut Vec<u8>)) {
        let now = self.now.steady;
        let mut groups = std::mem::take(&mut self.groups);
        let mut effects = self.unread_effects(Listener::Replicas);
        while let Some((effect, written)) = effects.next_written() {
            let add = |groups: &mut Groups, key: Name<'_>| {
                let slot = Slot::of(key.bytes);
                let has_pinned_slot = self.is_pinned(self.slot_index(slot));
                if !groups.add_open(slot, has_pinned_slot, written, now) {
                    groups.add(Shard::of(slot), written, now);
                }
            };
            match effect {
                Effect::End {} => groups.give_whole(take),
                Effect::EndOf { slot } => {
                    if !groups.withheld.is_empty() {
                        // The steps that leave with the slot also cover earlier effects on other slots.
                        groups.give_whole(take);
                    }
                    groups.give_open(|open| u32::from(open.number()) == slot, now, take);
                }
                Effect::Flush { .. } => {
                    groups.drop_open(now);
                    self.own_shards().for_each(|shard| groups.add(shard, written, now));
                }
                Effect::Touch { .. }
                | Effect::Text { .. }
                | Effect::Integer { .. }
                | Effect::Collection { .. }
                | Effect::Edit { .. }
                | Effect::Patch { .. }
                | Effect::Expire { .. }
                | Effect::Remove { .. }
                | Effect::Rename { .. }
                | Effect::Copy { .. } => {
                    // If there are two keys, they are of one slot.
                    add(&mut groups, effect.keys().next().expect("it is about a key"));
                }
                Effect::Updated { key, .. }
                | Effect::Metadata { key, .. }
                | Effect::Slide { key, .. }
                | Effect::Spill { key }
                | Effect::Record { key, .. } => add(&mut groups, key),
                Effect::Clock { shard, .. } | Effect::Summary { shard, .. } => {
                    groups.add(shard, written, now);
                }
                Effect::Progress { shard, step } => {
                    if !groups.withheld.hold(shard, step, groups.open.iter().map(|it| it.0)) {
                        groups.add(shard, written, now);
                    }
                }
                Effect::Invalidate { shard, .. } | Effect::Cutoff { shard, .. } => {
                    // The changes of a slot that has been released must come first.
                    let is_released =
                        |slot| Shard::of(slot) == shard && !self.is_pinned(self.slot_index(slot));
                    if groups.open.iter().any(|open| is_released(open.0)) {
                        groups.give_whole(take);
                        groups.give_open(is_released, now, take);
                    }
                    groups.add(shard, written, now);
                }
                Effect::Absent { .. }
                | Effect::Queue { .. }
                | Effect::Published { .. }
                | Effect::Usage { .. } => {
                    unreachable!("only scratch stores and full syncs produce these")
                }
                // There is one database, which can be exchanged with itself alone.
                Effect::Swap { .. } => {}
            }
        }
        groups.give_whole(take);
        groups.give_open(|slot| !self.is_pinned(self.slot_index(slot)), now, take);
        self.groups = groups;
        self.mark_effects_read(Listener::Replicas);
    }

    fn own_shards(&self) -> impl Iterator<Item = Shard> + '_ {
        let slots = (0..self.slots.len()).step_by(SLOTS_PER_SHARD);
        let shards = slots.map(|index| Shard::of(self.slot_at(index)));
        shards.filter(|shard| self.role(*shard) == Role::Own)
    }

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
        self.fetch_rest(&mut Asked::default(), &places, |place| *place);
        for ((shard, effect), key) in effects.iter().zip(&keys) {
            if self.replay_in(*shard, effect, key.as_ref()).is_err() {
                misfits.insert(*shard);
            }
        }
    }
}
