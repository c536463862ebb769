//! This file lets a transaction wait until its client has room for a long reply.
//!
//! The reads at the beginning of a transaction have no effect. If their replies exceed the allowance, the owner discards
//! them and returns the transaction with an offer. It then waits at its client's lane, and a fetch sends it again. Its
//! connection runs nothing behind it, so no slot has to be set aside.

use ringlane_base::LaneId;
use ringlane_io::clock;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::{Offer, RemoteTransaction};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_store::Reads;

use crate::lane::state::LaneState;
use crate::nodes::{wire, work};
use crate::replies::allowance::UNASKED_BYTES_MAX;
use crate::replies::deferred::CLIENT_GONE;
use crate::replies::returned::{Returned, set_depth};
use crate::replies::{fetch, owner};

/// Gives a transaction an allowance if it begins with a read. A watch and the tracking of reads cannot be repeated.
#[inline]
pub fn limit(state: &LaneState, transaction: &mut RemoteTransaction) {
    let may_repeat = |first: &Request| owner::is_repeatable(first.spec) && first.mark.is_none();
    if transaction.watch.is_none()
        && wire::on_data(&transaction.commands).next().is_some_and(may_repeat)
        && state.cluster.nodes.as_ref().is_none_or(|nodes| nodes.speaks(6))
    {
        let unanswered = state.tasks.coordinators.under_way.len();
        let depth = state.clients.client_memory.transaction_depth(unanswered);
        set_depth(&mut transaction.commands, depth);
    }
}

/// The allowance of a transaction at its owner.
#[derive(Clone, Copy)]
pub struct Allowance {
    depth: u8,
    /// Values that the replies share with the store count too, because a link or a write may copy them.
    counts_shared: bool,
    reads_before: Reads,
}

impl Allowance {
    #[inline]
    pub fn of(state: &LaneState, from: LaneId, commands: &Parcel) -> Option<Self> {
        let first = wire::on_data(commands).next()?;
        owner::may_defer(state, from, first).then(|| Self {
            depth: first.depth,
            counts_shared: from.index() >= state.shared.lanes() || !work::only_reads(commands),
            reads_before: state.store.reads(),
        })
    }

    #[inline]
    pub fn is_exceeded(self, state: &LaneState, replies: &ReplyBuffer) -> bool {
        let bytes = if self.counts_shared { replies.len() } else { replies.bytes.len() };
        state.tasks.deferred.exceeds(bytes, self.depth)
    }

    /// Discards the replies, takes their reads out of the statistics, and returns the length to offer. That assumes
    /// that the remaining reads are like those so far. A read that needs a helper thread has no length yet.
    #[cold]
    pub fn take_back(self, state: &mut LaneState, commands: &mut Parcel) -> usize {
        let (replies, answered) = (std::mem::take(&mut commands.replies), commands.answers.len());
        commands.answers.clear();
        wire::on_data(commands).take(answered).for_each(|it| state.metrics.stats.uncount(it.spec));
        state.store.set_reads(self.reads_before);
        state.metrics.stats.requests_deferred += 1;
        let reads = wire::on_data(commands).filter(|it| owner::is_repeatable(it.spec)).count();
        if self.is_exceeded(state, &replies) {
            replies.len().saturating_mul(reads) / answered
        } else {
            UNASKED_BYTES_MAX
        }
    }
}

/// Keeps a transaction that its owner has returned with an offer of so many bytes.
#[cold]
pub fn on_offer(
    state: &mut LaneState,
    owner: LaneId,
    transaction: RemoteTransaction,
    bytes: usize,
) {
    let coordinator = state.tasks.coordinators.under_way.get(transaction.coordinator);
    let ticket =
        ReturnTo::Place { connection: coordinator.connection, sequence: coordinator.sequence };
    let number = transaction.coordinator;
    let offer = match coordinator.split {
        Some(part) => state.tasks.split_transactions.on_offer(part, transaction, bytes),
        None => Some((transaction, bytes)),
    };
    let Some((transaction, bytes)) = offer else {
        state.tasks.coordinators.under_way.remove(number);
        return;
    };
    state.tasks.returned_transactions.add(ticket, owner, Box::new(transaction));
    fetch::on_offer(state, ticket, Offer { owner, ticket, bytes });
}

#[inline]
pub fn is_due(state: &LaneState) -> bool {
    state.tasks.returned_transactions.is_due()
}

/// Sends the transactions that are due again, for one slice.
#[cold]
pub fn work(state: &mut LaneState) {
    let begun = clock::ticks();
    while let Some(returned) = state.tasks.returned_transactions.next_due() {
        send_again(state, returned);
        if clock::ticks().wrapping_sub(begun) > state.config.slice_ticks() {
            return;
        }
    }
}

/// Sends a transaction again. That of a client which has left still runs if it has an effect.
fn send_again(state: &mut LaneState, Returned { owner, transaction, is_wanted }: Returned) {
    let serves = state.tasks.coordinators.under_way.get(transaction.coordinator).serves;
    if !is_wanted && !serves && work::only_reads(&transaction.commands) {
        return state.fail_remote_transaction(&transaction, &CLIENT_GONE);
    }
    let route = work::route_of(&transaction.commands).filter(|_| state.cluster.is_spread);
    let lane = route.map_or(owner, |(slot, _)| state.cluster.owners.lane_of(slot));
    state.send_to_owner(lane, transaction);
}

/// Forgets the offer for a transaction that has been answered, if it had one.
#[inline]
pub fn end_offer(state: &mut LaneState, id: ConnectionId, sequence: u32) {
    let clients = &mut state.clients;
    if !clients.offers.is_empty() {
        clients.offers.remove(ReturnTo::Place { connection: id, sequence });
    }
    if let Some(connection) = clients.connections.get(id).filter(|it| it.offered.is_some()) {
        connection.offered.take_if(|it| it.note_complete(sequence));
        clients.client_memory.count(connection);
    }
}
