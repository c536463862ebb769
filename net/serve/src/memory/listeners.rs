//! This file keeps subscribers, monitors and tracking clients within the client budget. Their pushes come whether or not
//! they read. Messages therefore wait briefly for a subscriber that is reading, and otherwise the listeners whose sockets
//! are full are disconnected (`docs/decisions/client-budget.md`).

use crate::clients::connection::{Connection, Phase};
use crate::clients::replies::SendState;
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::catch_up::CATCH_UP_MS_MAX;
use crate::memory::connections::Which;

/// Pushes may exceed the client budget by one part in this many, so that waiting clients alone cost no subscriber.
const PUSHES_PART: usize = 8;
/// Nobody waits for a subscriber that has read nothing for this long.
const UNREAD_MS_MAX: u64 = CATCH_UP_MS_MAX / 2;
/// The reason that the log gives for a disconnection.
const LAGS: &str =
    "it does not keep up with its messages, and clients have used up their part of maxmemory";

/// Runs when a connection of the lane has grown in the budget.
pub fn restrain(state: &mut LaneState) {
    let has_listeners = state.watchers.has_push_clients() || state.watchers.monitors.any();
    if !has_listeners || !state.clients.client_memory.is_spent() {
        return;
    }
    let now = state.store.now().steady.0;
    if state.clients.client_memory.catch_up.may_begin(now)
        && let Some((_, id)) =
            state.clients.largest(|it| it.lags_behind_pushes() && is_reading(it, now)).first()
    {
        state.clients.client_memory.catch_up.begin(*id, now);
        state.watchers.pubsub.set_paused(true);
    }
    if !is_exceeded(state) {
        return;
    }
    let is_paused = state.clients.client_memory.catch_up.is_on();
    let is_in_the_way =
        |it: &Connection| it.lags_behind_pushes() && !(is_paused && is_reading(it, now));
    for (_, id) in state.clients.largest(is_in_the_way) {
        if is_exceeded(state)
            && !state
                .clients
                .client_memory
                .begin_overdraft(state.clients.connections.running(id), Which::Main)
        {
            state.disconnect_for_memory(id, LAGS);
        }
    }
}

/// Disconnects the listener with the overdraft before it displaces many keys. Its own output limit may exceed `maxmemory`.
pub fn restrain_overdraft(state: &mut LaneState) {
    let LaneClients { connections, client_memory, .. } = &mut state.clients;
    let Some(id) = client_memory.overdraft(Which::Main) else { return };
    let now = state.store.now().steady.0;
    if connections.get(id).is_some_and(|it| {
        client_memory.has_outgrown_overdraft(it)
            && it.phase != Phase::Closing
            && it.pending_send.send_state == SendState::Waiting
            && !is_reading(it, now)
    }) {
        state.disconnect_for_memory(id, LAGS);
    }
}

/// Resumes the delivery of messages once the subscriber for which they wait has caught up, or is not expected to.
pub fn review_wait(state: &mut LaneState) {
    let LaneClients { connections, client_memory, .. } = &mut state.clients;
    let (now, is_tight) = (state.store.now().steady.0, client_memory.budget().is_tight());
    let worth_waiting = |id| {
        is_tight
            && connections.get(id).is_some_and(|it| it.budgeted_bytes > 0 && is_reading(it, now))
    };
    if client_memory.catch_up.ends(now, worth_waiting) {
        state.watchers.pubsub.set_paused(false);
    }
}

/// Whether a connection gets no pushes but messages, and has recently read some.
fn is_reading(connection: &Connection, now_ms: u64) -> bool {
    connection.listening.is_some()
        && !(connection.is_redirect_target || connection.monitor || connection.tracking.is_some())
        && !connection.has_stalled_before(now_ms.saturating_sub(UNREAD_MS_MAX))
}

fn is_exceeded(state: &LaneState) -> bool {
    let budget = state.clients.client_memory.budget();
    budget.used().saturating_sub(budget.limit()) > budget.limit() / PUSHES_PART
}
