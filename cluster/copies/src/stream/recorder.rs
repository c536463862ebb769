//! Reads a store's effect log, and holds back the changes to locked slots until their command releases them.

use std::collections::BTreeMap;
use std::mem::take;

use ringlane_base::{SLOT_COUNT, SLOTS_PER_SHARD, Shard, Slot};
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_store::{Scope, Store, visit_effects};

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
}

impl Recorder {
    pub fn new(slots: usize) -> Self {
        let (held, finished, of_all_slots, by_slot) = Default::default();
        Self { slots, is_held: vec![false; SLOT_COUNT], held, finished, of_all_slots, by_slot }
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
        let changes = self.release(slots, store);
        self.finished.append(changes);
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
            Scope::Slot(_) | Scope::Shard(_) => self.finished.push(&effects[position]),
            Scope::Databases => self.sort_database_effect(&effects[position]),
        });
        sorted.expect("the store has encoded them");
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
            self.finished.push(effect);
        }
    }
}
