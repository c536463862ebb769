//! This file lets a transaction wait until its client has room for a long reply.
//!
//! The reads at the beginning of a transaction have no effect. If their replies exceed the allowance, the owner discards
//! them and returns the transaction with an offer. It then waits at its client's lane, and a fetch sends it again. Its
//! connection runs nothing behind it, so no slot has to be set aside.

use std::collections::{HashMap, VecDeque};

use ringlane_base::LaneId;
use ringlane_command::Run;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::{Offer, RemoteTransaction};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_store::Reads;

use crate::lane::state::LaneState;
use crate::nodes::{wire, work};
use crate::replies::allowance::UNASKED_BYTES_MAX;
use crate::replies::deferred::CLIENT_GONE;
use crate::replies::{fetch, owner};

/// The transactions of a lane's clients that their owners have returned with an offer.
#[derive(Default)]
pub struct OfferedTransactions {
    /// These are found by the addresses of their replies.
    waiting: HashMap<ReturnTo, Returned>,
    /// These are about to be sent again.
    due: VecDeque<Returned>,
}

struct Returned {
    owner: LaneId,
    transaction: Box<RemoteTransaction>,
    is_wanted: bool,
}

impl OfferedTransactions {
    #[inline]
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Handles the response to an offer, and returns false if that was not for a transaction.
    pub fn on_response(&mut self, return_to: ReturnTo, is_wanted: bool) -> bool {
        let Some(mut returned) = self.waiting.remove(&return_to) else { return false };
        set_depth(&mut returned.transaction.commands, 0);
        self.due.push_back(Returned { is_wanted, ..returned });
        true
    }

    /// Sends the transactions of a lost peer again. Their next owner may make another offer.
    pub fn on_peer_lost(&mut self, peer: LaneId) {
        self.due.extend(self.waiting.extract_if(|_, it| it.owner == peer).map(|(_, it)| it));
    }
}

fn set_depth(commands: &mut Parcel, depth: u8) {
    if let Some(first) =
        commands.requests.iter_mut().find(|it| matches!(it.spec.run, Run::Store(_)))
    {
        first.depth = depth;
    }
}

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
    let returned = Returned { owner, transaction: Box::new(transaction), is_wanted: true };
    state.tasks.offered_transactions.waiting.insert(ticket, returned);
    fetch::on_offer(state, ticket, Offer { owner, ticket, bytes });
}

/// Sends one transaction again. That of a client which has left still runs if it has an effect.
#[cold]
pub fn send_next(state: &mut LaneState) {
    let Some(returned) = state.tasks.offered_transactions.due.pop_front() else { return };
    let Returned { owner, transaction, is_wanted } = returned;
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
