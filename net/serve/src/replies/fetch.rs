//! This file fetches offered replies when their clients have room for them. A connection is looked at only when it gets an
//! offer or a reply, when its output has been sent, when its input is full, or when its wait for an owner or for the client
//! budget ends.

use ringlane_io::ring::ConnectionId;
use ringlane_message::gather::Recipient;
use ringlane_message::lane_message::{LaneMessage, Offer};
use ringlane_message::parcel::ReturnTo;

use crate::clients::connection::Phase;
use crate::clients::parked::Wait;
use crate::lane::state::{LaneClients, LaneState};
use crate::replies::offers::{PREFETCH_BYTES_MAX, is_before};
use crate::replies::owner;

/// Takes an offer for the reply with this address.
pub fn on_offer(state: &mut LaneState, return_to: ReturnTo, offer: Offer) {
    let destination = match return_to {
        ReturnTo::Place { connection, sequence } => Some((connection, sequence, 1)),
        ReturnTo::Part { gather, .. } => state.exchange.gathers.find(gather).and_then(|gather| {
            let Recipient::Place { connection, sequence, .. } = gather.to else { return None };
            gather.release_spare_capacity();
            Some((connection, sequence, gather.remaining))
        }),
        ReturnTo::Slice { .. } => None,
    };
    let Some((id, sequence, parts)) = destination else { return respond(state, offer, true) };
    let LaneClients { connections, offers, dirty, .. } = &mut state.clients;
    let Some(connection) = connections.get(id).filter(|it| it.phase != Phase::Closing) else {
        return respond_for(state, return_to, offer, false);
    };
    offers.add(return_to, offer);
    offers.review(id);
    connection.offered.get_or_insert_default().add(sequence, return_to);
    connection.note_offer(offer.bytes.saturating_mul(parts));
    // The client has to read its earlier replies first, so they must not wait for this one.
    connection.replies.late = true;
    connection.mark_dirty(dirty);
}

/// Gives up the offer for a reply, if there is one, because another lane will answer its request.
pub fn withdraw(state: &mut LaneState, return_to: ReturnTo) {
    if let Some(offer) = state.clients.offers.waiting(return_to) {
        respond(state, offer, false);
    }
    state.clients.offers.remove(return_to);
}

/// Has a connection's replies fetched although it has no room, because something waits for its writes.
pub fn hurry(clients: &mut LaneClients, id: ConnectionId) {
    if let Some(offered) = clients.connections.get(id).and_then(|it| it.offered.as_mut())
        && !std::mem::replace(&mut offered.is_urgent, true)
    {
        clients.offers.review(id);
    }
}

#[inline]
pub fn is_due(clients: &LaneClients) -> bool {
    !clients.offers.due.is_empty() || clients.offers.admits_any()
}

#[cold]
pub fn work(state: &mut LaneState) {
    while let Some(id) = state.clients.offers.next_admitted() {
        let connection = state.clients.connections.get(id);
        connection
            .and_then(|it| it.offered.as_mut())
            .into_iter()
            .for_each(|it| it.is_queued = false);
        fetch_for(state, id);
    }
    for id in std::mem::take(&mut state.clients.offers.due) {
        fetch_for(state, id);
    }
}

/// Fetches the replies for which a client has room, or declines all of them if it is closing.
pub fn fetch_for(state: &mut LaneState, id: ConnectionId) {
    while let Some((return_to, offer, is_wanted)) = take_next(&mut state.clients, id) {
        respond_for(state, return_to, offer, is_wanted);
    }
}

fn take_next(clients: &mut LaneClients, id: ConnectionId) -> Option<(ReturnTo, Offer, bool)> {
    let LaneClients { connections, offers, client_memory, parked, .. } = clients;
    let connection = connections.get(id)?;
    let offered = connection.offered.as_mut()?;
    let (sequence, return_to, offer) = loop {
        let (sequence, return_to) = offered.first()?;
        match offers.waiting(return_to) {
            Some(offer) => break (sequence, return_to, offer),
            None => offered.take_first(0),
        }
    };
    if connection.phase == Phase::Closing {
        offered.take_first(0);
        offers.remove(return_to);
        return Some((return_to, offer, false));
    }
    let (is_urgent, is_queued) = (offered.is_urgent, offered.is_queued);
    let bytes = offered.fetched_bytes() + offer.bytes + connection.output_len();
    client_memory.tell(connection);
    let is_short = client_memory.is_short(bytes);
    if !is_short && !is_urgent {
        // The reply that the client needs next may have any length.
        let is_next = !is_before(connection.replies.next_owed(), sequence);
        // A reply that is fetched early would stay behind when its connection passes the overdraft on.
        let may_prefetch = bytes <= PREFETCH_BYTES_MAX
            && !connection.is_memory_constrained
            && !client_memory.is_spent();
        if connection.is_backed_up() || !(is_next || may_prefetch) {
            return None;
        }
        if client_memory.lacks_room_for(id) {
            if is_next {
                parked.park_once(connection, Wait::Budget);
            }
            return None;
        }
    }
    let offered = connection.offered.as_mut()?;
    if !is_short
        && !client_memory.has_overdraft(id)
        && (is_queued || offers.wait_for(offer.owner, id))
    {
        offered.is_queued = true;
        return None;
    }
    offered.take_first(offer.bytes);
    offers.note_fetched(return_to);
    client_memory.count(connection);
    Some((return_to, offer, true))
}

fn respond_for(state: &mut LaneState, return_to: ReturnTo, offer: Offer, is_wanted: bool) {
    if !state.tasks.returned_transactions.on_response(return_to, is_wanted) {
        respond(state, offer, is_wanted);
    }
}

pub fn respond(state: &mut LaneState, Offer { owner, ticket, .. }: Offer, is_wanted: bool) {
    if owner == state.lane {
        owner::on_fetch(state, owner, ticket, is_wanted);
    } else {
        state.exchange.mailer.post(owner, LaneMessage::Fetch { ticket, is_wanted });
    }
}
