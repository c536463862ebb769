//! This module makes the connections that use the client budget wait while it is spent, and passes the overdraft from one
//! to the next (`docs/decisions/client-budget.md`). A waiting connection is not read, and fetches no long reply.

use ringlane_hooks::rule::{self, Rule};
use ringlane_io::ring::{ConnectionId, Ring};

use crate::clients::connection::{Connection, Phase};
use crate::clients::parked::{Reason, Wait};
use crate::clients::replies::SendState;
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::listeners;
use crate::replies::fetch;

/// The most connections that stop waiting in one turn.
pub const ADMITTED_PER_TURN_MAX: usize = 16;

impl LaneClients {
    /// Stops reading from a connection whose unfinished commands take memory while the budget is spent.
    #[inline]
    pub fn park_if_over_budget(&mut self, id: ConnectionId, ring: &mut Ring) {
        if !self.client_memory.is_spent() && self.client_memory.overdraft().is_none() {
            return;
        }
        let Some(connection) = self.connections.get(id) else { return };
        // A connection whose input is full is paused anyway, and must not hold a place in the queue. An HTTP thread
        // has already waited for the budget.
        if !self.client_memory.must_wait(connection)
            || !(connection.is_within_request() || connection.forwarded > 0)
            || connection.input_is_full()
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
        let is_receiving = !self.client_memory.is_overdraft_used_up()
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

/// Renews a used-up overdraft if its client has turned out to write a pipeline before it reads.
pub fn tick(state: &mut LaneState) {
    let LaneClients { connections, client_memory, resume, offers, .. } = &mut state.clients;
    if let Some(id) = client_memory.overdraft().filter(|_| client_memory.is_overdraft_used_up())
        && let Some(connection) = connections.get(id)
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

/// Runs at the end of each turn.
#[inline]
pub fn end_turn(state: &mut LaneState) {
    let memory = &state.clients.client_memory;
    if memory.has_grown
        || memory.catch_up.is_on()
        || memory.overdraft().is_some()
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
    listeners::review_wait(state);
    let clients = &mut state.clients;
    if let Some(id) = clients.client_memory.overdraft()
        && !clients.needs_overdraft(id, state.store.now().steady.0)
    {
        clients.client_memory.end_overdraft(clients.connections.get(id));
        clients.offers.review(id);
        clients.resume.push(id);
        if clients.connections.get(id).is_some_and(|it| it.parked.has(Reason::Budget)) {
            clients.parked.put_back(id, Wait::Budget);
        }
        state.mark_ready(id);
    }
    update_queue(state, false);
    for _ in 0..ADMITTED_PER_TURN_MAX {
        if !is_due(state) || !admit_next(state) {
            break;
        }
    }
    update_queue(state, false);
    let lanes = state.clients.client_memory.budget().admitted_lanes();
    lanes.into_iter().filter(|it| *it != state.lane).for_each(|it| state.shared.wake_if_asleep(it));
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
    if client_memory.has_overdraft(id) && client_memory.is_overdraft_used_up() {
        parked.skip_first(Reason::Budget);
        return true;
    }
    let connection = connections.get(id).filter(waits).filter(|_| client_memory.is_spent());
    let takes_overdraft = connection.is_some();
    if connection.is_some_and(|it| !client_memory.begin_overdraft(it)) {
        return false;
    }
    parked.unpark_next(Reason::Budget, connections);
    resume.push(id);
    state.mark_ready(id);
    fetch::fetch_for(state, id);
    update_queue(state, takes_overdraft);
    true
}
