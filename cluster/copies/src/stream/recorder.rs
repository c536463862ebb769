//! Reads a store's effect log, and holds back the changes to locked slots until their command releases them.

use std::collections::BTreeMap;
use std::mem::take;

use ringlane_base::{SLOT_COUNT, SLOTS_PER_SHARD, Shard, Slot};
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_store::regions::Withheld;
use ringlane_store::wire::read_whole;
use ringlane_store::{Effect, Scope, Store, visit_effects};

use super::changes::Changes;

pub struct Recorder {
    /// The number of slots that the lane owns.
    slots: usize,
    is_held: Vec<bool>,
    held: usize,
    /// The changes of commands that have finished.
    finished: Changes,
    /// The changes of a command that holds all slots, up to its last change of whole databases.
    of_all_slots: Changes,
    /// The other changes to held slots, by the index of the slot.
    by_slot: BTreeMap<usize, Changes>,
    withheld: Withheld,
}

impl Recorder {
    pub fn new(slots: usize) -> Self {
        let (held, finished, of_all_slots, by_slot, withheld) = Default::default();
        Self {
            slots,
            is_held: vec![false; SLOT_COUNT],
            held,
            finished,
            of_all_slots,
            by_slot,
            withheld,
        }
    }

    /// Notes that a command has locked these slots. `has_begun` means that it has made the changes since
    /// `Store::begin_command`.
    pub fn hold(&mut self, slots: &[Slot], has_begun: bool, store: &mut Store) {
        store.read_encoded_effects(has_begun, |effects| self.sort(effects));
        for slot in slots.iter().filter(|_| holds(Rule::HeldSlotsWait)) {
            self.held += usize::from(!std::mem::replace(&mut self.is_held[slot.index()], true));
        }
    }

    /// Returns the changes to these slots since they were locked. Slots that are not held are ignored.
    pub fn release(&mut self, slots: &[Slot], store: &mut Store) -> Changes {
        let changes = self.take_held(slots, store);
        // These may also cover changes to other slots that are numbered after this command.
        self.release_steps(slots.iter().copied());
        changes
    }

    fn take_held(&mut self, slots: &[Slot], store: &mut Store) -> Changes {
        self.read(store);
        let mut changes = Changes::default();
        for slot in slots.iter().filter(|slot| take(&mut self.is_held[slot.index()])) {
            if self.held == self.slots {
                changes = take(&mut self.of_all_slots);
            }
            self.held -= 1;
            changes.append(self.by_slot.remove(&slot.index()).unwrap_or_default());
        }
        changes
    }

    /// Releases the slots of a command that has changed no other lane.
    pub fn finish(&mut self, slots: &[Slot], store: &mut Store) {
        let changes = self.take_held(slots, store);
        self.finished.append(changes);
        self.release_steps(slots.iter().copied());
    }

    /// Passes on the changes of version vectors that have waited for these slots.
    fn release_steps(&mut self, slots: impl Iterator<Item = Slot>) {
        if self.withheld.is_empty() {
            return;
        }
        let mut steps = Vec::new();
        slots.for_each(|slot| self.withheld.release(slot, &mut steps));
        if !steps.is_empty() {
            self.finished.push(&steps);
        }
    }

    pub fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    /// Takes the changes of the commands that have finished.
    pub fn take_finished(&mut self, store: &mut Store) -> Changes {
        self.read(store);
        take(&mut self.finished)
    }

    /// Whether the store has changes to this shard that are held back.
    pub fn holds_changes_of(&self, shard: Shard) -> bool {
        let first = shard.index() * SLOTS_PER_SHARD;
        !self.of_all_slots.is_empty()
            || self.by_slot.range(first..first + SLOTS_PER_SHARD).next().is_some()
    }

    fn read(&mut self, store: &mut Store) {
        store.read_encoded_effects(false, |effects| self.sort(effects));
    }

    fn sort(&mut self, effects: &[u8]) {
        // A lane without slots can only repeat the other lanes' changes of whole databases.
        if self.slots == 0 {
            return;
        }
        if self.held == 0 {
            return self.finished.push(effects);
        }
        let sorted = visit_effects(effects, |scope, position| match scope {
            Scope::Slot(slot) if self.is_held[slot.index()] => {
                self.by_slot.entry(slot.index()).or_default().push(&effects[position]);
            }
            Scope::Shard(_) => self.sort_shard_effect(&effects[position]),
            Scope::Slot(_) => self.finished.push(&effects[position]),
            Scope::Databases => self.sort_database_effect(&effects[position]),
        });
        sorted.expect("the store has encoded them");
    }

    /// The version vectors of a shard must not pass the changes that they cover, nor a summary its flush.
    fn sort_shard_effect(&mut self, effect: &[u8]) {
        match read_whole(effect) {
            Ok(Effect::Progress { .. } | Effect::Summary { .. })
                if !self.of_all_slots.is_empty() =>
            {
                self.of_all_slots.push(effect);
            }
            Ok(Effect::Progress { shard, step }) => {
                let held = shard.slots().filter(|slot| self.by_slot.contains_key(&slot.index()));
                if !self.withheld.hold(shard, step, held) {
                    self.finished.push(effect);
                }
            }
            Ok(_) | Err(_) => self.finished.push(effect),
        }
    }

    /// No change may pass an effect on whole databases. A command makes one without holding all slots only on a node
    /// with one lane, and only if it then finishes without a pause.
    fn sort_database_effect(&mut self, effect: &[u8]) {
        let earlier = take(&mut self.by_slot).into_values();
        if self.held == self.slots {
            earlier.for_each(|changes| self.of_all_slots.append(changes));
            self.of_all_slots.push_shared(effect);
        } else {
            earlier.for_each(|changes| self.finished.append(changes));
            self.release_steps(Shard::all().flat_map(Shard::slots));
            self.finished.push(effect);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, HashSeed};
    use ringlane_store::{Class, Classes, Detail, Expiry, Listener, NewValue, Options};

    use super::*;

    fn primary_and_replica() -> (Store, Store) {
        let options =
            Options { hash_seed: HashSeed(1), random_seed: 1, databases: 1, slots: 0..16384 };
        let mut primary = Store::new(options.clone());
        let class = Class::parse(&["all", "", "regions", "copy"]).unwrap();
        primary.set_classes(&Classes::default().with(class).unwrap());
        primary.set_region(Some("a"));
        primary.set_summarizes(true);
        primary.listen(Listener::Replicas, Detail::Changes);
        (primary, Store::new(options))
    }

    #[test]
    fn the_summary_of_a_flush_waits_with_the_flush() {
        let ((mut primary, mut replica), mut recorder) =
            (primary_and_replica(), Recorder::new(SLOT_COUNT));
        let slots: Vec<_> = Shard::all().flat_map(Shard::slots).collect();
        let mut follow = |changes: Changes| {
            replica.replay_encoded(changes.effects(), 0).unwrap();
            replica.regions().has_tombstones(Shard::FIRST)
        };
        recorder.hold(&slots, false, &mut primary);
        primary.flush(None);
        assert!(!follow(recorder.take_finished(&mut primary)));
        assert!(follow(recorder.release(&slots, &mut primary)));
    }

    #[test]
    fn a_version_vector_follows_the_changes_to_a_held_slot() {
        for has_ticket in [false, true] {
            let (mut primary, mut replica) = primary_and_replica();
            let (mut recorder, key) = (Recorder::new(SLOT_COUNT), primary.key(Database(0), b"k"));
            let mut follow = |changes: Changes| {
                replica.replay_encoded(changes.effects(), 0).unwrap();
                (replica.exists(&key), replica.regions().seen(Shard::of(key.slot)).len())
            };
            recorder.hold(&[key.slot], false, &mut primary);
            primary.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
            assert_eq!(follow(recorder.take_finished(&mut primary)), (false, 0));
            if has_ticket {
                assert_eq!(follow(recorder.release(&[key.slot], &mut primary)), (true, 0));
            } else {
                recorder.finish(&[key.slot], &mut primary);
            }
            assert_eq!(follow(recorder.take_finished(&mut primary)), (true, 1));
        }
    }
}
