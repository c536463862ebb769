//! This file runs the subscription commands of the lane's connections, writes their confirmations, and ends the
//! subscriptions of connections that are closed or reset (`docs/decisions/subscriptions.md`).

use ringlane_hooks::threshold::Threshold;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_memory::Credit;
use ringlane_message::notes::{Change, Kind};
use ringlane_pubsub::{Acknowledgement, Confirmation, Departure, Request, Subscriptions};

use crate::clients::connection::{Connections, Phase};
use crate::clients::parked::Reason;
use crate::clients::replies::SendState;
use crate::lane::state::LaneState;

/// With so much unread output, further slices wait for the client. It is half of the usual soft limit of subscribers.
const UNREAD_BYTES_MAX: Threshold = Threshold::new(4 << 20, 200);
/// So few subscriptions end together with their connection, even if the turn's budget is used up.
const ENDED_AT_ONCE_MAX: usize = 4;

/// Begins a subscription command. Its connection waits for the confirmations.
pub(super) fn begin(state: &mut LaneState, id: ConnectionId, request: Request) {
    state.publish_notices(); // Earlier messages are for the old subscriptions.
    let (connection, pubsub) = (state.clients.connections.running(id), &mut state.watchers.pubsub);
    let is_of_lane_port = connection.session.port_kind == PortKind::Lane;
    let subscriptions = pubsub.attach(&mut connection.listening, is_of_lane_port);
    connection.parked.add(Reason::Command);
    if let Some(place) = subscriptions.place() {
        return subscriptions.enqueue(request, place);
    }
    let place = connection.replies.reserve_place_of_message();
    if connection.replies.places_waiting() == 1 {
        subscriptions.enqueue(request, place);
        return pubsub.agenda_mut().push(id, None);
    }
    // This is a transaction, whose next command runs at once and has to see the change.
    let own = pubsub.change_whole(id, subscriptions, request, place, &mut state.exchange.mailer);
    if own.is_some_and(|it| confirm(state, it)) {
        state.clients.connections.running(id).parked.remove(Reason::Command);
    }
}

impl LaneState {
    /// Ends all subscriptions of a connection that is being reset or closed. It gets no further message, and the reply to
    /// RESET waits until no lane counts it as a subscriber.
    pub fn end_subscriptions(&mut self, id: ConnectionId) {
        let Some(connection) = self.clients.connections.get(id) else { return };
        let pubsub = &mut self.watchers.pubsub;
        let Some(subscriptions) = pubsub.detach(&mut connection.listening) else { return };
        let place = (connection.phase == Phase::Open).then(|| {
            connection.parked.add(Reason::Command);
            connection.replies.reserve_place_of_message()
        });
        let is_affordable =
            subscriptions.total() <= ENDED_AT_ONCE_MAX || pubsub.agenda().has_budget();
        let departure = Departure { subscriptions, place };
        if place.is_none() && is_affordable {
            depart(self, id, departure);
        } else {
            pubsub.agenda_mut().push(id, Some(departure));
        }
    }
}

#[inline]
pub fn is_due(state: &LaneState) -> bool {
    let agenda = state.watchers.pubsub.agenda();
    agenda.is_due(|id| must_wait(&state.clients.connections, &state.budget.credit, id))
}

/// Begins as many slices as one turn allows.
#[cold]
pub fn work(state: &mut LaneState) {
    state.end_run();
    let agenda = state.watchers.pubsub.agenda_mut();
    agenda.begin_turn(|id| must_wait(&state.clients.connections, &state.budget.credit, id));
    while let Some((id, departure)) = state.watchers.pubsub.agenda_mut().pop() {
        match departure {
            Some(departure) => depart(state, id, departure),
            None => begin_slice(state, id),
        }
    }
}

/// Handles an acknowledgement, if one is due.
pub fn on_acknowledged(state: &mut LaneState, acknowledgement: Option<Acknowledgement>) {
    let Some(acknowledgement) = acknowledgement else { return };
    let id = acknowledgement.connection;
    if confirm(state, acknowledgement) {
        state.lift_barrier(id);
    }
}

fn depart(state: &mut LaneState, id: ConnectionId, departure: Departure) {
    let own = state.watchers.pubsub.depart(id, departure, &mut state.exchange.mailer);
    on_acknowledged(state, own);
}

fn begin_slice(state: &mut LaneState, id: ConnectionId) {
    let Some(connection) = state.clients.connections.get(id) else { return };
    let Some(subscriptions) = connection.listening.as_deref_mut() else { return };
    // The user may have lost a channel since the command was checked.
    let mut is_permitted = true;
    let check = |changes: &[Change]| {
        if let Some(user) = connection.session.restricted_user() {
            let mut added = changes.iter().filter(|it| it.is_added);
            is_permitted = added.all(|it| user.may_use_channel(&it.name, it.kind == Kind::Pattern));
        }
    };
    let own =
        state.watchers.pubsub.change_slice(id, subscriptions, &mut state.exchange.mailer, check);
    if !is_permitted {
        state.close(id);
    }
    on_acknowledged(state, own);
}

/// Writes what an acknowledgement makes due. Returns whether the connection's next command may now run.
fn confirm(
    state: &mut LaneState,
    Acknowledgement { connection: id, lane, confirmation }: Acknowledgement,
) -> bool {
    let (place, reply) = match confirmation {
        None => {
            if let Some(subscriptions) = subscriptions_of(state, id) {
                subscriptions.note_acknowledged(lane);
            }
            return false;
        }
        Some(Confirmation::Slice) => {
            let Some(subscriptions) = subscriptions_of(state, id) else { return false };
            let (place, output) = subscriptions.end_slice();
            if subscriptions.place().is_some() {
                continue_after(state, id, place, output);
                return false;
            }
            (place, output)
        }
        Some(Confirmation::Whole { place, reply }) => {
            if let Some(subscriptions) = subscriptions_of(state, id) {
                subscriptions.end_whole();
            }
            (place, reply)
        }
        Some(Confirmation::Departure(departure)) if departure.subscriptions.total() > 0 => {
            state.watchers.pubsub.agenda_mut().push(id, Some(departure));
            return false;
        }
        Some(Confirmation::Departure(Departure { place, .. })) => {
            let Some(place) = place else { return false };
            (place, ReplyBuffer::default())
        }
    };
    state.fill_place(id, place, &reply, reply.whole());
    let Some(connection) = state.clients.connections.get(id) else { return false };
    if connection.listening.as_ref().is_some_and(|it| it.total() == 0 && !it.is_changing()) {
        state.watchers.pubsub.detach(&mut connection.listening);
    }
    true
}

/// Writes the output of a slice that is not the last, and schedules the next.
fn continue_after(state: &mut LaneState, id: ConnectionId, place: u32, mut output: ReplyBuffer) {
    let connection = state.clients.connections.running(id);
    connection.replies.write_partial_reply(place, &mut output);
    connection.mark_dirty(&mut state.clients.dirty);
    if must_wait(&state.clients.connections, &state.budget.credit, id) {
        state.watchers.pubsub.agenda_mut().pause(id);
        // The client may write all of its pipeline before it reads.
        state.clients.resume.push(id);
    } else {
        state.watchers.pubsub.agenda_mut().push(id, None);
    }
}

fn subscriptions_of(state: &mut LaneState, id: ConnectionId) -> Option<&mut Subscriptions> {
    state.clients.connections.get(id)?.listening.as_deref_mut()
}

/// Whether a connection's next slice waits for memory or for its client. The end of either wait wakes the lane.
fn must_wait(connections: &Connections, credit: &Credit, id: ConnectionId) -> bool {
    let Some(connection) = connections.at(id.index as usize).filter(|it| it.id == id) else {
        return false;
    };
    let is_unread = connection.pending_send.send_state == SendState::Waiting
        && (connection.is_memory_constrained
            || (connection.output_len() >= UNREAD_BYTES_MAX.get()
                && !connection.input.is_backlog_full()));
    connection
        .listening
        .as_ref()
        .is_some_and(|it| is_unread || (it.is_growing() && credit.is_closed()))
}
