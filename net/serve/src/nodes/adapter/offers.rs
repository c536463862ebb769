//! This file connects `Offers` to the lane's connections.

use ringlane_io::ring::ConnectionId;
use ringlane_message::gather::Recipient;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::ReturnTo;
use tracing::warn;

use crate::clients::connection::{Connection, Phase};
use crate::lane::state::{LaneClients, LaneExchange, LaneState};
use crate::nodes::offers::{Offer, PREFETCH_BYTES_MAX, Progress, Step};
use crate::nodes::sent::RequestId;

/// The reply to a client's command.
struct Destination {
    client: ConnectionId,
    sequence: u32,
    /// The number of requests that it still waits for.
    parts: usize,
}

/// Returns `Request::depth` for a new request. The earlier replies are assumed to have as many parts as this one.
pub fn depth(clients: &mut LaneClients, exchange: &mut LaneExchange, return_to: ReturnTo) -> u8 {
    let ahead = destination(exchange, return_to).and_then(|it| {
        let places = clients.connections.get(it.client)?.replies.places_waiting();
        Some(places.saturating_sub(1) * it.parts)
    });
    u8::try_from(ahead.unwrap_or(0)).unwrap_or(u8::MAX)
}

/// Takes a peer's offer. `return_to` is None if the request has been withdrawn.
pub fn on_offer(state: &mut LaneState, offer: Offer, return_to: Option<ReturnTo>) {
    let Some(nodes) = &mut state.cluster.nodes else { return };
    match return_to.and_then(|it| destination(&mut state.exchange, it)) {
        Some(it) => nodes.offers.add(it.client, it.sequence, offer),
        None => respond(&mut state.exchange.mailer, offer, return_to.is_some()),
    }
}

/// Fetches the replies for which clients have room.
#[inline]
pub fn fetch_due(state: &mut LaneState) {
    let Some(nodes) = state.cluster.nodes.as_mut().filter(|it| !it.offers.is_empty()) else {
        return;
    };
    let peers = nodes.transport.peers();
    let is_owed = |offer: &Offer| {
        peers.get(offer.peer).is_some_and(|it| it.in_flight.requests().get(offer.id).is_some())
    };
    let progress_of = |client| progress(state.clients.connections.get(client)?);
    for step in nodes.offers.advance(progress_of, is_owed, nodes.now) {
        match step {
            Step::Fetch(offer) => respond(&mut state.exchange.mailer, offer, true),
            Step::Decline(offer) => respond(&mut state.exchange.mailer, offer, false),
            Step::Disconnect(client) => {
                state.metrics.stats.output_limit_closed += 1;
                warn!(
                    peer = %state.clients.connections.running(client).session.client(),
                    "Closed a client that read nothing for a minute while other nodes kept long replies for it."
                );
                state.close(client);
            }
        }
    }
}

/// While memory is short, sends the kept replies whose values have been evicted or changed.
pub fn free_memory(state: &mut LaneState) {
    let is_short = state.budget.credit.is_closed() || state.budget.pacer.must_wait();
    let Some(nodes) = state.cluster.nodes.as_mut().filter(|_| is_short) else { return };
    for (number, peer) in nodes.transport.peers_mut().iter_mut() {
        if let Some(kept) = peer.in_flight.kept_replies() {
            kept.take_unshared(|reply| state.exchange.mailer.post_answers(number, reply));
        }
    }
}

fn destination(exchange: &mut LaneExchange, return_to: ReturnTo) -> Option<Destination> {
    match return_to {
        ReturnTo::Place { connection, sequence } => {
            Some(Destination { client: connection, sequence, parts: 1 })
        }
        ReturnTo::Part { gather, .. } => {
            let gather = exchange.gathers.find(gather)?;
            let Recipient::Place { connection, sequence, .. } = gather.to else { return None };
            Some(Destination { client: connection, sequence, parts: gather.remaining })
        }
        ReturnTo::Slice { .. } => None,
    }
}

fn progress(connection: &Connection) -> Option<Progress> {
    let room_bytes = if connection.is_memory_constrained { 0 } else { PREFETCH_BYTES_MAX };
    (connection.phase != Phase::Closing).then(|| Progress {
        next_owed: connection.replies.next_owed(),
        is_backed_up: connection.is_backed_up(),
        prefetch_bytes: room_bytes.saturating_sub(connection.sendable_len()),
        sent_bytes: connection.session.bytes_out,
    })
}

fn respond(mailer: &mut Mailer, offer: Offer, is_wanted: bool) {
    let RequestId { parcel, position } = offer.id;
    mailer.post(offer.peer, LaneMessage::FetchReply { parcel, position, is_wanted });
}
