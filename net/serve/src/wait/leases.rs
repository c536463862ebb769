//! This module connects the leases of plain GET to their connections, which may be on another lane or node than their
//! keys. The lane of the key reports each lease that a GET takes or waits for. The lane of the connection tells it when
//! a GET must stop waiting (`held_leases`), and to end the leases when the connection closes.

use ringlane_base::{ClientId, LaneId};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::parcel::{ReturnTo, client_tag};
use ringlane_message::waits::{LeaseEvent, LeaseNote, LeaseOrder, Number, Unblock};
use ringlane_store::{LEASE_MS_MAX, Stamp, Store};

use crate::caching::policy::may_take_lease;
use crate::clients::connection::Phase;
use crate::lane::state::{LaneState, LaneWatchers};
use crate::wait::held_leases::WaitingGet;
use crate::wait::lease_tasks::LeaseTask;
use crate::wait::queues::Runner;

pub const LEASES_SLICE_US: u64 = 50;

#[inline]
pub fn is_due(watchers: &LaneWatchers, store: &Store) -> bool {
    !watchers.blocked.lease_tasks.is_empty() || store.caching().has_ended_absences()
}

#[inline(never)]
pub fn work(state: &mut LaneState) {
    for key in state.store.take_ended_absences() {
        // The key is no longer cached as "not found", so client-side caches must forget it. If it exists now, its write
        // has already told them.
        if !state.store.exists(&key.as_key()) {
            state.watchers.key_watchers.change_for_trackers(key);
        }
    }
    state.notify_key_changes();
    let begun = clock::ticks();
    while clock::ticks().wrapping_sub(begun) <= LEASES_SLICE_US * state.config.ticks_per_us
        && let Some(task) = state.watchers.blocked.lease_tasks.pop()
    {
        match task {
            LeaseTask::Note(note) => on_note(state, state.lane, note),
            LeaseTask::Review(id) => {
                let followed =
                    state.clients.connections.get(id).map(|it| it.leases.take_followed());
                stop_waits(state, followed.unwrap_or_default());
            }
            LeaseTask::Release(clients, newest) => {
                if state.store.end_lease_of(&clients, newest) {
                    state.watchers.blocked.lease_tasks.push(LeaseTask::Release(clients, newest));
                }
            }
        }
    }
}

/// Ends the leases of a connection that will run no more commands.
pub fn release(state: &mut LaneState, id: ConnectionId) {
    let Some(connection) = state.clients.connections.get(id) else { return };
    for lane in connection.leases.take_lanes(state.store.now().steady) {
        order(state, lane, LeaseOrder::Release { client: client_tag(id) });
    }
}

pub fn on_note(state: &mut LaneState, from: LaneId, note: LeaseNote) {
    let client_id = |number| ClientId { lane: from, number };
    match note {
        LeaseNote::Event(ReturnTo::Place { connection, sequence }, event) => {
            on_update(state, from, connection, sequence, event);
        }
        // A GET is never a part of another command.
        LeaseNote::Event(ReturnTo::Part { .. } | ReturnTo::Slice { .. }, _) => {}
        LeaseNote::Order(LeaseOrder::StopWaiting(number)) => end_wait(state, from, number),
        LeaseNote::Order(LeaseOrder::Release { client }) => {
            state.watchers.blocked.note_released(client_id(client));
            let task =
                LeaseTask::Release(client_id(client)..=client_id(client), state.store.clock());
            state.watchers.blocked.lease_tasks.push(task);
        }
        LeaseNote::Order(LeaseOrder::Disown { client, token }) => {
            state.store.disown_lease(client_id(client), Stamp(token));
        }
    }
}

fn on_update(state: &mut LaneState, from: LaneId, id: ConnectionId, place: u32, event: LeaseEvent) {
    let client = client_tag(id);
    let Some(connection) = state.clients.connections.get(id).filter(|it| it.phase == Phase::Open)
    else {
        return match event {
            LeaseEvent::Held { .. } => order(state, from, LeaseOrder::Release { client }),
            LeaseEvent::Awaited { .. } | LeaseEvent::Queued => {}
        };
    };
    let (is_proxy, bytes_in) =
        (connection.session.speaks_for.is_some(), connection.session.bytes_in);
    connection.leases.forget_answered(|place| connection.replies.is_owed(place));
    match event {
        LeaseEvent::Held { lease, .. } if is_proxy => {
            order(state, from, LeaseOrder::Disown { client, token: lease.token });
        }
        LeaseEvent::Held { lease, left_ms } => {
            let until = state.store.now().steady.plus(left_ms.min(LEASE_MS_MAX));
            let stopped = connection.leases.note_held(from, until, lease, bytes_in);
            stop_waits(state, stopped);
        }
        LeaseEvent::Awaited { lease, number, is_own } => {
            connection.replies.note_awaiting_lease(place);
            let (get, other) = ((from, number), (!is_own).then_some(lease));
            if connection.replies.is_owed(place)
                && !connection.leases.note_waiting(place, get, other, bytes_in)
            {
                order(state, from, LeaseOrder::StopWaiting(number));
            }
            state.mark_ready(id);
        }
        LeaseEvent::Queued => {
            connection.replies.note_awaiting_lease(place);
            state.mark_ready(id);
        }
    }
}

fn stop_waits(state: &mut LaneState, gets: Vec<WaitingGet>) {
    for (lane, number) in gets {
        order(state, lane, LeaseOrder::StopWaiting(number));
    }
}

fn order(state: &mut LaneState, to: LaneId, order: LeaseOrder) {
    state.watchers.blocked.lease_tasks.send(
        state.lane,
        to,
        LeaseNote::Order(order),
        &mut state.exchange.mailer,
    );
}

/// Answers a waiting GET from the lane `from` as if it had timed out, unless it has been answered meanwhile.
fn end_wait(state: &mut LaneState, from: LaneId, number: Number) {
    let Some(waiter) = state.watchers.blocked.waiters.get(&number) else { return };
    if matches!(&waiter.runner, Runner::Here(lane, it) if *lane == from && may_take_lease(it.requests[0].spec))
    {
        state.unblock(number, Unblock::Timeout);
    }
}
