//! This module makes the connections that use the client budget wait while it is spent, and passes the overdraft from one
//! to the next (`docs/decisions/client-budget.md`). A waiting connection is not read, and fetches no long reply.

use ringlane_base::LaneId;
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_memory::SPARE_AFTER_MS;

use crate::clients::connection::{Connection, Phase};
use crate::clients::parked::{Reason, Wait};
use crate::clients::replies::SendState;
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::connections::Which;
use crate::memory::listeners;
use crate::replies::fetch;

/// The most connections that stop waiting in one turn.
pub const ADMITTED_PER_TURN_MAX: usize = 16;
/// So many of the connections that have waited least are considered for the spare overdraft.
const SPARE_CANDIDATES_MAX: usize = 64;
/// A socket soon takes a reply of this length, however slowly its client reads.
const MODEST_BYTES_MAX: usize = 256 << 10;

impl LaneClients {
    /// Stops reading from a connection whose unfinished commands take memory while the budget is spent.
    #[inline]
    pub fn park_if_over_budget(&mut self, id: ConnectionId, ring: &mut Ring) {
        if !self.client_memory.is_spent() && !self.client_memory.has_any_overdraft() {
            return;
        }
        let Some(connection) = self.connections.get(id) else { return };
        // A connection whose input is full is paused anyway, and a silent one has nothing to be read. Neither may hold a
        // place in the queue. An HTTP thread has already waited for the budget.
        if !self.client_memory.must_wait(connection)
            || !(connection.is_within_request() || connection.forwarded > 0)
            || connection.input_is_full()
            || connection.is_silent()
            || connection.session.speaks_for.is_some()
        {
            return;
        }
        self.parked.park_once(connection, Wait::Budget);
        connection.parked.add(Reason::InputFull);
        if connection.receiving {
            ring.cancel_receive(id);
        }
    }

    /// Recounts a connection whose memory may have been freed, and ends its wait if it no longer uses the budget.
    pub fn recount(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(id) else { return };
        self.client_memory.count(connection);
        if connection.parked.has(Reason::Budget)
            && connection.budgeted_bytes == 0
            && connection.offered.is_none()
            && !self.client_memory.has_overdraft(id)
        {
            connection.parked.remove(Reason::Budget);
            self.resume.push(id);
        }
    }

    /// Whether the connection with the overdraft still needs it. It keeps it only while it waits for nothing but its own
    /// client and what is on its way, because another connection may need the overdraft to let it go on.
    fn needs_overdraft(&mut self, id: ConnectionId, now_ms: u64) -> bool {
        let Some(connection) = self.connections.get(id).filter(|it| it.phase != Phase::Closing)
        else {
            return false;
        };
        let bytes = connection.private_bytes();
        let is_fetching = connection
            .offered
            .iter()
            .flat_map(|it| it.fetched())
            .any(|it| self.offers.is_on_its_way(it));
        let is_receiving = !self.client_memory.is_overdraft_used_up(id)
            && connection.is_within_request()
            && connection.replies.places_waiting() == 0
            && !connection.parked.stops_commands();
        // Its forwarded arguments count until all its replies have arrived, which may take the overdraft or another client.
        let is_forwarding = connection.forwarded > 0
            && connection.offered.is_none()
            && connection.blocked.is_none();
        !self.client_memory.would_fit(bytes)
            && (is_fetching
                || connection.sendable_len() > 0
                || ((is_receiving || is_forwarding || connection.awaits_relay())
                    && !self.client_memory.is_abandoned(connection, now_ms)))
    }
}

/// Whether a waiting connection may go on.
#[inline]
pub fn is_due(state: &LaneState) -> bool {
    let memory = &state.clients.client_memory;
    state.clients.parked.count(Reason::Budget) > 0
        && (!memory.is_in_queue || memory.budget().admits(state.lane) && may_admit(state))
}

fn may_admit(state: &LaneState) -> bool {
    rule::holds(Rule::OldestMayExceedBudget) || !state.clients.client_memory.is_spent()
}

/// Reports a stalled overdraft, and renews a used-up one if its client has turned out to write a pipeline before it reads.
pub fn tick(state: &mut LaneState) {
    let now = state.store.now().steady.0;
    for which in [Which::Main, Which::Spare] {
        let LaneClients { connections, client_memory, resume, offers, .. } = &mut state.clients;
        let Some(id) = client_memory.overdraft(which) else { continue };
        let Some(connection) = connections.get(id) else { continue };
        if client_memory.budget().is_awaited() && connection.stalled_ms(now) >= SPARE_AFTER_MS {
            // A listener takes the overdraft without waiting for it, so its stall says nothing about those that wait.
            let after_ms = if connection.has_long_pushes() {
                0
            } else {
                now.min(connection.waits_since_ms.unwrap_or(now) + SPARE_AFTER_MS)
            };
            client_memory.budget().note_stalled_overdraft(after_ms);
        }
        if client_memory.is_overdraft_used_up(id)
            && connection.pending_send.send_state == SendState::Waiting
            && connection.has_unread_input()
        {
            client_memory.renew_overdraft(connection);
            connection.parked.remove(Reason::Budget);
            offers.review(id);
            resume.push(id);
            state.mark_ready(id);
        }
    }
}

/// Runs at the end of each turn.
#[inline]
pub fn end_turn(state: &mut LaneState) {
    let memory = &state.clients.client_memory;
    if memory.has_grown
        || memory.catch_up.is_on()
        || memory.has_any_overdraft()
        || memory.budget().is_awaited()
        || state.clients.parked.count(Reason::Budget) > 0
    {
        review(state);
    }
}

#[cold]
fn review(state: &mut LaneState) {
    if std::mem::take(&mut state.clients.client_memory.has_grown) {
        state.keep_clients_within_bound();
        listeners::restrain(state);
    }
    listeners::restrain_overdraft(state);
    listeners::review_wait(state);
    for which in [Which::Main, Which::Spare] {
        review_overdraft(state, which);
    }
    update_queue(state, false);
    for _ in 0..ADMITTED_PER_TURN_MAX {
        if !is_due(state) || !admit_next(state) {
            break;
        }
    }
    if may_admit(state) {
        admit_to_spare(state);
    }
    update_queue(state, false);
    let lanes = state.clients.client_memory.budget().admitted_lanes();
    wake(state, lanes);
}

fn wake(state: &LaneState, lanes: Vec<LaneId>) {
    lanes.into_iter().filter(|it| *it != state.lane).for_each(|it| state.shared.wake_if_asleep(it));
}

fn review_overdraft(state: &mut LaneState, which: Which) {
    let clients = &mut state.clients;
    if let Some(id) = clients.client_memory.overdraft(which)
        && !clients.needs_overdraft(id, state.store.now().steady.0)
    {
        let lanes = clients.client_memory.end_overdraft(clients.connections.get(id), which);
        clients.offers.review(id);
        clients.resume.push(id);
        if clients.connections.get(id).is_some_and(|it| it.parked.has(Reason::Budget)) {
            clients.parked.put_back(id, Wait::Budget);
        }
        state.mark_ready(id);
        wake(state, lanes);
    }
}

/// Gives the spare overdraft to a connection that will probably soon return it: one that waits for a single modest reply,
/// or that has not come together with one which has stalled with the main overdraft.
fn admit_to_spare(state: &mut LaneState) {
    let LaneClients { connections, client_memory, parked, resume, offers, .. } = &mut state.clients;
    let Some(after_ms) = client_memory.budget().spare_is_for() else { return };
    let now = state.store.now().steady.0;
    let is_modest = |it: &Connection| {
        let offer = it.offered.as_ref().and_then(|it| offers.waiting(it.first()?.1));
        offer.is_some_and(|offer| offer.bytes <= MODEST_BYTES_MAX)
            && it.replies.places_waiting() == 1
            && it.output_len() + it.input.len() == 0
    };
    let is_eligible = |id: &ConnectionId| {
        let waits =
            |it: &&mut Connection| it.parked.has(Reason::Budget) && it.phase != Phase::Closing;
        !client_memory.has_overdraft(*id)
            && connections
                .get(*id)
                .filter(waits)
                .is_some_and(|it| it.waits_since_ms.unwrap_or(now) > after_ms || is_modest(it))
    };
    let Some(id) = parked.latest(Reason::Budget, SPARE_CANDIDATES_MAX).find(is_eligible) else {
        return;
    };
    if client_memory.begin_overdraft(connections.running(id), Which::Spare) {
        connections.running(id).parked.remove(Reason::Budget);
        parked.forget(Reason::Budget, id);
        resume.push(id);
        state.mark_ready(id);
        fetch::fetch_for(state, id);
    }
}

/// Joins or leaves the node's queue of lanes with waiting connections. After `has_had_turn`, the lane goes to its end.
fn update_queue(state: &mut LaneState, has_had_turn: bool) {
    let is_waiting = state.clients.parked.count(Reason::Budget) > 0;
    let memory = &mut state.clients.client_memory;
    if std::mem::replace(&mut memory.is_in_queue, is_waiting) != is_waiting || has_had_turn {
        memory.budget().set_waiting(state.lane, is_waiting);
    }
}

/// Lets the connection that has waited longest go on. Returns false if it needs the overdraft and that is taken.
fn admit_next(state: &mut LaneState) -> bool {
    let LaneClients { connections, client_memory, parked, resume, .. } = &mut state.clients;
    let Some(id) = parked.first(Reason::Budget) else { return false };
    let waits = |it: &&mut Connection| it.parked.has(Reason::Budget) && it.phase != Phase::Closing;
    if client_memory.has_overdraft(id)
        && (client_memory.is_overdraft_used_up(id)
            || client_memory.overdraft(Which::Spare) == Some(id))
    {
        parked.skip_first(Reason::Budget);
        return true;
    }
    let connection = connections.get(id).filter(waits).filter(|_| client_memory.is_spent());
    let takes_overdraft = connection.is_some();
    if connection.is_some_and(|it| !client_memory.begin_overdraft(it, Which::Main)) {
        return false;
    }
    parked.unpark_next(Reason::Budget, connections);
    resume.push(id);
    state.mark_ready(id);
    fetch::fetch_for(state, id);
    update_queue(state, takes_overdraft);
    true
}
