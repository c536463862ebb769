//! This module lets a script on a scratch store run its calls on the stores that own their keys, without fetching them.
//! That works for its own lane, and for sleeping lanes without pending messages. Such a lane stays borrowed for one
//! slice of the script. The slots stay locked until the script ends, like those of fetched keys.

use ringlane_base::{LaneId, Now, Owners, Slot};
use ringlane_cluster_copies::stream::Stream;
use ringlane_locks::Locks;
use ringlane_message::loan::Borrowed;
use ringlane_script::{LaneScripts, LaneStores};
use ringlane_store::{AccessOptions, ClassUses, Store};

use crate::lane::state::{LaneExchange, LaneState};
use crate::multi::coordinator::coordinators::UndeclaredKeys;
use crate::multi::coordinator::groups::{Group, group_of_lane};
use crate::shared::state::Shared;

/// Whether a script's calls may run directly on this lane's store. They must need nothing but their handlers, so this
/// rules out cold values, regions and origins. It also rules out client tracking and keyspace notifications, whose
/// messages would be reordered.
pub(super) fn are_possible(state: &LaneState) -> bool {
    state.light_load.is_on()
        && !state.store.encodes_values()
        && !state.store.is_passive()
        && !state.store.classes().uses(ClassUses::REGIONS | ClassUses::ORIGIN_WRITES)
        && state.store.notice_mask().is_empty()
        && !state.shared.tracking.any()
}

/// The slots and keys that a script holds, and the options for its calls.
pub(super) struct Caller<'a> {
    pub groups: &'a mut Vec<Group>,
    pub keys: &'a mut UndeclaredKeys,
    pub now: Now,
    pub access_options: AccessOptions,
}

impl Caller<'_> {
    /// Prepares a store for the calls, and returns the state that `leave` restores.
    fn enter(&self, store: &mut Store) -> SavedState {
        let before =
            SavedState { now: store.replace_now(self.now), passes_limit: store.passes_limit() };
        store.begin_command();
        store.set_access_options(self.access_options);
        // The memory limit was checked on the scratch store, so this store must not refuse the script's writes.
        store.set_passes_limit(true);
        before
    }
}

/// The state of a store before a script's direct calls.
#[derive(Clone, Copy)]
struct SavedState {
    now: Now,
    passes_limit: bool,
}

fn leave(store: &mut Store, SavedState { now, passes_limit }: SavedState) {
    store.replace_now(now);
    store.set_access_options(AccessOptions::default());
    store.set_passes_limit(passes_limit);
}

struct DirectCalls<'a> {
    caller: Caller<'a>,
    lane: LaneId,
    own: (&'a mut Store, &'a mut Locks, &'a mut Stream),
    owners: &'a Owners,
    shared: &'a Shared,
    exchange: &'a LaneExchange,
    /// The borrowed lanes, by lane index.
    borrowed: Vec<Option<Host<'a>>>,
}

struct Host<'a> {
    state: Borrowed<'a, LaneState>,
    before: SavedState,
}

/// Runs one slice of a script with access to the lanes' stores. The caller then notifies this lane's key watchers.
pub(super) fn run<T>(
    state: &mut LaneState,
    caller: Caller<'_>,
    slice: impl FnOnce(&mut LaneScripts, &mut dyn LaneStores) -> T,
) -> T {
    let LaneState { lane, shared, store, tasks, cluster, exchange, light_load, .. } = state;
    let before = caller.enter(store);
    let own = (store, &mut tasks.locks, &mut cluster.stream);
    let borrowed = shared.lines.iter().map(|_| None).collect();
    let mut calls = DirectCalls {
        caller,
        lane: *lane,
        own,
        owners: &cluster.owners,
        shared,
        exchange,
        borrowed,
    };
    let result = slice(&mut tasks.scripts, &mut calls);
    leave(calls.own.0, before);
    for Host { mut state, before } in calls.borrowed.into_iter().flatten() {
        calls.caller.keys.has_borrowed = true;
        leave(&mut state.store, before);
        state.notify_key_changes();
        // The borrowed lane's next turn accounts for the memory, and sends the watchers' messages.
        if shared.lines[state.lane.index()].doze.sender_should_wake() {
            light_load.owe(state.lane);
        }
    }
    result
}

impl<'a> DirectCalls<'a> {
    fn borrow(&self, lane: LaneId) -> Option<Host<'a>> {
        if self.exchange.mailer.has_messages(lane) {
            return None;
        }
        let lent = self.shared.lines[lane.index()].loan.try_borrow()?;
        let mut state =
            lent.filter_map(self.exchange.open_lent_lane).filter(|it| are_possible(it))?;
        Some(Host { before: self.caller.enter(&mut state.store), state })
    }
}

impl LaneStores for DirectCalls<'_> {
    fn hold(&mut self, slot: Slot) -> bool {
        let lane = self.owners.lane_of(slot);
        if lane != self.lane && self.borrowed.get(lane.index()).is_some_and(Option::is_none) {
            self.borrowed[lane.index()] = self.borrow(lane);
        }
        let (store, locks, stream) = match self.borrowed.get_mut(lane.index()) {
            Some(Some(host)) => {
                let LaneState { store, tasks, cluster, .. } = &mut *host.state;
                (store, &mut tasks.locks, &mut cluster.stream)
            }
            _ if lane == self.lane => (&mut *self.own.0, &mut *self.own.1, &mut *self.own.2),
            _ => return false,
        };
        if self.caller.keys.held.contains(slot) {
            return true;
        }
        let is_taken = take_late(&[slot], store, locks, stream);
        if is_taken {
            self.caller.keys.hold(&[slot]);
            group_of_lane(self.caller.groups, lane).slots.push(slot);
        }
        is_taken
    }

    fn store_of(&mut self, slot: Slot) -> &mut Store {
        let host = self.borrowed[self.owners.lane_of(slot).index()].as_mut();
        host.map_or(self.own.0, |host| &mut host.state.store)
    }
}

/// Locks slots for the script with the permit, unless another command holds or awaits one of them.
pub(super) fn take_late(
    slots: &[Slot],
    store: &mut Store,
    locks: &mut Locks,
    stream: &mut Stream,
) -> bool {
    let are_taken = locks.try_acquire(slots);
    if are_taken {
        locks.keep(slots);
        stream.hold(slots, false, store);
        for slot in slots {
            store.pin(*slot);
        }
    }
    are_taken
}
