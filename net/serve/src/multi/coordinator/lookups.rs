//! This module supports commands over several lanes that name keys by patterns (SORT's BY and GET). It finds the slots
//! of those keys and looks up their values.
//!
//! For example, `SORT ids BY weight:*` reads `weight:7` if the list `ids` contains 7. It takes these steps:
//!
//! 1. It locks the slot of `ids`, and forms the names of the other keys from the elements.
//! 2. If their slots are not all locked, it releases its locks, locks the old and the new slots at once, and forms the
//!    names again, because the list may have changed. That is one *round*. After `ROUNDS_MAX` rounds, or with more than
//!    `NARROW_KEYS_MAX` names, it locks all slots. A transaction locks all slots from the start.
//! 3. It asks each lane for the values of its keys, one slice at a time. Only those values cross lanes, not whole keys.

use ringlane_base::{LaneId, Slot};
use ringlane_command::lookups::look_up;
use ringlane_command::{CommandError, FormedKeys, Lookups};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::Named;
use ringlane_message::slots::{Asked, LookUp, Release, SlotSet};
use ringlane_script::PausedScript;
use ringlane_session::Watched;
use ringlane_settings::LiveSettings;

use crate::cold::hold::{cold_bytes, is_on_disk};
use crate::lane::state::{LaneState, LaneTasks};
use crate::multi::coordinator::coordinators::{Coordinator, LookingUp, Scratch};

/// The number of rounds in which a command may find that it needs other slots, before it locks all of them.
const ROUNDS_MAX: Threshold = Threshold::new(4, 2);
/// A command that names more keys than this locks all slots. It would need many of them anyway, and computing them
/// would stall the lane.
const NARROW_KEYS_MAX: Threshold = Threshold::new(1024, 4);
/// The maximum number of keys that are requested from other lanes per slice.
const LOOKUPS_PER_SLICE: Threshold = Threshold::new(512, 2);

/// The progress of a command's lookups.
pub(super) enum LookupProgress {
    /// All keys have been looked up.
    All,
    /// Some are still to be looked up.
    Waits,
    /// Some slots of the keys are not locked.
    NeedsSlots,
    /// The script that has called the command may not touch one of the keys.
    Refused(CommandError),
}

impl LaneState {
    /// Runs one slice of the lookups.
    pub(super) fn look_up_on_scratch(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
    ) -> LookupProgress {
        let mut looks_up = scratch.looks_up.take().expect("checked by the caller");
        if !looks_up.locked && !Self::are_slots_locked(coordinator, &looks_up.lookups) {
            return LookupProgress::NeedsSlots;
        }
        looks_up.locked = true;
        let progress = self.look_up_some(index, coordinator, scratch, &mut looks_up);
        scratch.looks_up = Some(looks_up);
        progress
    }

    /// Whether the slots of all keys are locked. If not, it records the slots to lock in the next round.
    fn are_slots_locked(coordinator: &mut Coordinator, lookups: &Lookups) -> bool {
        let widened = coordinator.widened.get_or_insert_default();
        if widened.all {
            return true;
        }
        if lookups.total() > NARROW_KEYS_MAX.get() || widened.rounds == ROUNDS_MAX.get() {
            widened.all = true;
            return false;
        }
        let mut locked = SlotSet::default();
        for group in &coordinator.groups {
            group.slots.iter().for_each(|slot| locked.add(*slot));
        }
        let (mut name, mut are_all_locked) = (Vec::new(), true);
        for index in 0..lookups.total() {
            lookups.name(index, &mut name);
            let slot = Slot::of(&name);
            are_all_locked &= locked.contains(slot);
            widened.slots.add(slot);
        }
        widened.rounds += usize::from(!are_all_locked);
        are_all_locked
    }

    /// Looks up one slice of the keys. It reads those of this lane and of the scratch store, and asks for the others.
    fn look_up_some(
        &mut self,
        index: u32,
        coordinator: &Coordinator,
        scratch: &mut Scratch,
        looks_up: &mut LookingUp,
    ) -> LookupProgress {
        let begun = clock::ticks();
        let request = coordinator.commands.requests[scratch.position];
        let script = scratch.paused_script();
        let call = script.and_then(PausedScript::heavy);
        let database = call.map_or(request.database, |call| call.database);
        let mut messages: Vec<(LaneId, LookUp)> = Vec::new();
        let (mut name, mut asked) = (Vec::new(), 0);
        let LookingUp { lookups, named, .. } = looks_up;
        while let Some(number) = lookups.next() {
            if asked == LOOKUPS_PER_SLICE.get()
                || clock::ticks().wrapping_sub(begun) > self.config.slice_ticks()
            {
                break;
            }
            let field = lookups.name(number, &mut name).cloned();
            let key = self.store.key(database, &name);
            if let Some(Err(refusal)) =
                scratch.paused_script().map(|script| script.check_key_access(&key))
            {
                return LookupProgress::Refused(refusal);
            }
            let lane = self.cluster.owners.lane_of(key.slot);
            let on_scratch =
                named.binary_search_by(|it| (it.0, &*it.1).cmp(&(database, &name[..])));
            let on_scratch = on_scratch.is_ok() && !scratch.store.has_stub(&key);
            let is_here = lane == self.lane
                && !(self.store.has_values_to_fetch() && self.store.fetch_len(&key).is_some());
            if on_scratch || is_here {
                lookups.push(if on_scratch {
                    look_up(scratch.store_mut(), &key, field.as_deref())
                } else {
                    self.look_up_pattern_key(
                        request.access_options,
                        coordinator.fixed_time(),
                        &key,
                        field.as_deref(),
                    )
                });
                continue;
            }
            lookups.push(None);
            let at = messages.iter().position(|(to, _)| *to == lane).unwrap_or_else(|| {
                let message = LookUp {
                    coordinator: index,
                    database,
                    access_options: request.access_options,
                    now: coordinator.fixed_time(),
                    asked: Vec::new(),
                    found: Vec::new(),
                    cold_bytes: 0,
                };
                messages.push((lane, message));
                messages.len() - 1
            });
            messages[at].1.asked.push(Asked { index: number, name: name[..].into(), field });
            asked += 1;
        }
        looks_up.awaited = messages.len();
        for (lane, message) in messages {
            ask(self, lane, Box::new(message));
        }
        if looks_up.awaited > 0 {
            LookupProgress::Waits
        } else if looks_up.lookups.next().is_some() {
            self.tasks.coordinators.due.push_back(index);
            LookupProgress::Waits
        } else {
            LookupProgress::All
        }
    }

    /// Looks up values for a coordinated command that has locked their slots, and sends them to its lane.
    pub fn on_look_up(&mut self, from: LaneId, mut message: Box<LookUp>) {
        let begun = clock::ticks();
        let LookUp { database, access_options, now, asked, found, cold_bytes: bytes, .. } =
            &mut *message;
        for Asked { name, field, .. } in asked {
            let key = self.store.key(*database, name);
            if is_on_disk(&mut self.store, &key) {
                break;
            }
            *bytes += cold_bytes(&mut self.store, &key);
            found.push(self.look_up_pattern_key(*access_options, *now, &key, field.as_deref()));
            if clock::ticks().wrapping_sub(begun) > self.config.slice_ticks() {
                break;
            }
        }
        if message.found.is_empty() {
            self.storage.fetches.look_up(from, message, &mut self.store);
        } else if from == self.lane {
            self.on_looked_up(from, message);
        } else {
            self.exchange.mailer.post(from, LaneMessage::LookedUp(message));
        }
    }

    /// Handles the values that a lane has looked up.
    pub fn on_looked_up(&mut self, from: LaneId, mut message: Box<LookUp>) {
        let index = message.coordinator;
        let coordinator = self.tasks.coordinators.under_way.get(index);
        let looks_up = coordinator.scratch.as_mut().and_then(|scratch| scratch.looks_up.as_mut());
        let looks_up = looks_up.expect("the command is waiting for this result");
        let answered = message.found.len();
        for (asked, found) in message.asked.drain(..answered).zip(message.found.drain(..)) {
            looks_up.lookups.fill(asked.index, found);
        }
        looks_up
            .lookups
            .count_cold(std::mem::take(&mut message.cold_bytes), self.config.handler_limits);
        if !message.asked.is_empty() && !looks_up.lookups.is_refused() {
            return ask(self, from, message);
        }
        looks_up.awaited -= 1;
        if looks_up.awaited == 0 {
            self.advance_coordinator(index);
        }
    }

    /// Releases all slots without changes and starts locking again, because the command needs additional slots.
    pub(super) fn widen(&mut self, coordinator: &mut Coordinator) {
        for mut group in std::mem::take(&mut coordinator.groups) {
            let changes = group.take_changes();
            self.post_release(group.lane, Release { slots: group.slots, ..changes });
        }
        self.metrics.stats.slots_given_back += 1;
        self.end_permit(&mut coordinator.slot_acquire);
        (coordinator.fetched, coordinator.has_begun) = (false, false);
        self.make_groups(coordinator, &Watched::default());
        coordinator.begin_slot_acquire();
    }
}

impl LaneTasks {
    /// Begins to look up the keys that the current command's patterns name.
    pub(super) fn begin_look_up(
        &self,
        live: &LiveSettings,
        coordinator: &Coordinator,
        scratch: &mut Scratch,
        lookups: Box<Lookups>,
    ) {
        let mut named: Vec<Named> = if let Some(undeclared_keys) = &coordinator.undeclared_keys {
            // The script's declared keys may have been returned to their lanes, so only those still on the scratch
            // store are listed.
            let on_scratch = self.scripts.scratch().unwrap_or(&undeclared_keys.on_scratch);
            on_scratch.iter().map(|(database, key)| (database, key.into())).collect()
        } else {
            let named = coordinator.keys(coordinator.segment(), live.databases);
            named.into_iter().map(|(_, named)| named).collect()
        };
        named.sort_unstable();
        let request = &coordinator.commands.requests[scratch.position];
        // No further slots are needed for a script, which may touch only its declared keys, or for a transaction, which
        // has locked them all.
        let locked = scratch.paused_script().is_some()
            || coordinator.is_transaction
            || coordinator.commands.formed_keys(request) != FormedKeys::Any;
        scratch.looks_up = Some(LookingUp { lookups, named, awaited: 0, locked });
    }
}

/// Asks a lane for values. A lane asks itself only for cold ones.
fn ask(state: &mut LaneState, lane: LaneId, message: Box<LookUp>) {
    if lane == state.lane {
        state.storage.fetches.look_up(lane, message, &mut state.store);
    } else {
        state.exchange.mailer.post(lane, LaneMessage::LookUp(message));
    }
}
