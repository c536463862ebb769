//! This module groups the keys and slots of a coordinated command by lane, and later its changes too.

use ringlane_base::{Database, KeyHash, LaneId, Owners, Slot};
use ringlane_command::Args;
use ringlane_hooks::rule::{self, Rule};
use ringlane_message::slots::Release;
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_session::Watched;
use ringlane_store::{Effects, Key, Store};

/// The maximum number of bytes that are reserved for a pair whose length is not known yet.
const RESERVED_PAIR_BYTES_MAX: usize = 1024;

/// A command's slots, keys and changes on one lane.
pub(super) struct Group {
    pub(super) lane: LaneId,
    /// Empty if the command claims its keys.
    pub(super) slots: Vec<Slot>,
    /// The keys of the next commands. The list is moved into the lock request until the lane has answered.
    pub(super) keys: KeyList,
    /// The effects that have not yet been sent to the lane, which records them in its effect log.
    pub(super) effects: Effects,
    /// The lane has granted the slots or keys.
    pub(super) is_granted: bool,
    /// The number of cold values that the lane has sent since hits were last counted.
    pub(super) cold_values: u64,
}

impl Group {
    pub(super) fn new(lane: LaneId, slots: Vec<Slot>) -> Self {
        let (keys, effects) = Default::default();
        Self { lane, slots, keys, effects, is_granted: false, cold_values: 0 }
    }

    /// Moves the lane's values and changes into a `Release` message that returns them without unlocking anything.
    pub(super) fn take_changes(&mut self) -> Release {
        let (keys, effects) = (std::mem::take(&mut self.keys), std::mem::take(&mut self.effects));
        Release { keys, effects, ..Release::default() }
    }
}

/// Returns the group of a slot's lane, and creates it if necessary.
pub(super) fn group_of<'a>(
    groups: &'a mut Vec<Group>,
    owners: &Owners,
    slot: Slot,
) -> &'a mut Group {
    group_of_lane(groups, owners.lane_of(slot))
}

pub(super) fn group_of_lane(groups: &mut Vec<Group>, lane: LaneId) -> &mut Group {
    let position = groups.iter().position(|group| group.lane == lane).unwrap_or_else(|| {
        groups.push(Group::new(lane, Vec::new()));
        groups.len() - 1
    });
    &mut groups[position]
}

/// Groups the key-value pairs of an MSET by lane. The groups are not sorted.
pub(super) fn of_pairs(
    args: Args<'_>,
    database: Database,
    owners: &Owners,
    lanes: usize,
    store: &Store,
) -> Vec<Group> {
    let pairs = args.len() / 2;
    // With this capacity, lists rarely have to grow.
    let pairs_each = pairs.min(pairs.div_ceil(lanes) + 1);
    let mut groups = Vec::with_capacity(pairs.min(lanes));
    for index in (1..args.len()).step_by(2) {
        let (key, value, blob) =
            (store.key(database, &args[index]), &args[index + 1], args.blob(index + 1));
        let keys = &mut group_of(&mut groups, owners, key.slot).keys;
        if keys.is_empty() {
            let bytes = key.bytes.len() + if blob.is_some() { 0 } else { value.len() };
            *keys =
                KeyList::with_capacity(pairs_each, pairs_each * bytes.min(RESERVED_PAIR_BYTES_MAX));
        }
        keys.push_pair(&key, value, blob);
    }
    groups
}

/// Adds watched keys to those that are claimed. A claim needs only a key's hash, so the names are left empty.
pub(super) fn add_watched(groups: &mut Vec<Group>, owners: &Owners, watched: &Watched) {
    for (database, slot, hash) in watched.keys() {
        let hash = KeyHash(if rule::holds(Rule::ClaimWatchedKeys) { hash } else { !hash });
        let key = Key { bytes: b"", slot, hash, database };
        group_of(groups, owners, slot).keys.push(&key, Need::Nothing, false);
    }
}

/// Makes the groups lock the whole slots of their keys, and also the slots in `others`.
pub(super) fn add_slots(
    groups: &mut Vec<Group>,
    owners: &Owners,
    others: impl Iterator<Item = Slot>,
) {
    for slot in others {
        group_of(groups, owners, slot).slots.push(slot);
    }
    for Group { slots, keys, .. } in groups {
        slots.extend(keys.slots());
        slots.sort_unstable();
        slots.dedup();
    }
}

/// Gives each effect to the group of its keys.
pub(super) fn add_effects(groups: &mut [Group], owners: &Owners, effects: &Effects) {
    for effect in effects {
        // If an effect has two keys, they are in the same slot.
        let key = effect.first_key().expect("a command over keys changes keys");
        let lane = owners.lane_of(Slot::of(key.bytes));
        let group = groups.iter_mut().find(|group| group.lane == lane);
        group.expect("a command changes only its own keys").effects.push(&effect);
    }
}
