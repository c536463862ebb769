//! This file keeps the offers that a lane has got for its clients, and decides which of them a client has room for. It
//! sends nothing itself.

use std::collections::{BTreeMap, HashMap, VecDeque};

use ringlane_base::LaneId;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::Offer;
use ringlane_message::parcel::ReturnTo;

/// A connection fetches no more than this before it needs it, including its unsent output.
pub const PREFETCH_BYTES_MAX: usize = 2 << 20;
/// A lane fetches no further long reply from an owner while this much is on its way from there.
const TRANSIT_BYTES_MAX: usize = 2 << 20;

/// The offers of a lane whose replies have not arrived, by the addresses of those replies.
#[derive(Default)]
pub struct Offers {
    waiting: HashMap<ReturnTo, Offer>,
    fetched: HashMap<ReturnTo, Offer>,
    owners: BTreeMap<LaneId, Transit>,
    /// The connections that may have room for a further reply.
    pub(super) due: Vec<ConnectionId>,
}

/// The fetched replies of one owner, and the connections that wait for them to arrive.
#[derive(Default)]
struct Transit {
    bytes: usize,
    waiting: VecDeque<ConnectionId>,
}

impl Offers {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.fetched.is_empty()
    }

    /// Returns the number of replies that have not been fetched.
    #[inline]
    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// Notes that a connection may have room for a further reply.
    pub fn review(&mut self, id: ConnectionId) {
        self.due.push(id);
    }

    /// Adds an offer. It replaces an earlier one for that reply, as after a failover.
    pub fn add(&mut self, return_to: ReturnTo, offer: Offer) {
        self.remove(return_to);
        self.waiting.insert(return_to, offer);
    }

    pub fn waiting(&self, return_to: ReturnTo) -> Option<Offer> {
        self.waiting.get(&return_to).copied()
    }

    pub fn is_on_its_way(&self, return_to: ReturnTo) -> bool {
        self.fetched.contains_key(&return_to)
    }

    /// Returns true if so much is on its way from this owner that the client has to wait. It is then due in its turn.
    pub fn wait_for(&mut self, owner: LaneId, client: ConnectionId) -> bool {
        let transit = self.owners.get_mut(&owner).filter(|it| it.bytes >= TRANSIT_BYTES_MAX);
        transit.map(|transit| transit.waiting.push_back(client)).is_some()
    }

    pub fn note_fetched(&mut self, return_to: ReturnTo) {
        if let Some(offer) = self.waiting.remove(&return_to) {
            self.owners.entry(offer.owner).or_default().bytes += offer.bytes;
            self.fetched.insert(return_to, offer);
        }
    }

    /// Forgets the offer for a reply that has arrived.
    #[cold]
    pub fn remove(&mut self, return_to: ReturnTo) {
        self.waiting.remove(&return_to);
        if let Some(offer) = self.fetched.remove(&return_to)
            && let Some(transit) = self.owners.get_mut(&offer.owner)
        {
            transit.bytes -= offer.bytes;
        }
    }

    /// Drops the offers of a peer that is lost. Their requests are repeated or fail.
    pub fn forget(&mut self, peer: LaneId) {
        self.waiting.retain(|_, offer| offer.owner != peer);
        self.fetched.retain(|_, offer| offer.owner != peer);
        self.owners.entry(peer).and_modify(|transit| transit.bytes = 0);
    }

    /// Whether `next_admitted` would return a client. This looks only at the owners that have replies on their way.
    #[inline]
    pub fn admits_any(&self) -> bool {
        !self.owners.is_empty()
            && self.owners.values().any(|it| it.bytes < TRANSIT_BYTES_MAX && !it.waiting.is_empty())
    }

    /// Returns the next client that has waited for an owner which has room again.
    pub fn next_admitted(&mut self) -> Option<ConnectionId> {
        self.owners.retain(|_, it| it.bytes > 0 || !it.waiting.is_empty());
        let mut open = self.owners.values_mut().filter(|it| it.bytes < TRANSIT_BYTES_MAX);
        open.find_map(|transit| transit.waiting.pop_front())
    }
}

/// The offers for one connection, with the sequence numbers of their replies. A reply may have several parts.
#[derive(Default)]
pub struct Offered {
    /// These are sorted by their sequence numbers.
    waiting: VecDeque<(u32, ReturnTo)>,
    /// These count as the connection's memory until their replies are complete.
    fetched: Vec<(u32, ReturnTo, usize)>,
    fetched_bytes: usize,
    /// The connection is in the queue of an owner.
    pub is_queued: bool,
    /// Something waits for the connection's writes, so its replies are fetched although it has no room.
    pub is_urgent: bool,
}

impl Offered {
    pub fn add(&mut self, sequence: u32, return_to: ReturnTo) {
        let at = self.waiting.partition_point(|(other, _)| !is_before(sequence, *other));
        self.waiting.insert(at, (sequence, return_to));
    }

    /// Returns the first offer that has not been fetched.
    pub fn first(&self) -> Option<(u32, ReturnTo)> {
        self.waiting.front().copied()
    }

    /// Removes the first offer, of which so many bytes have been fetched.
    pub fn take_first(&mut self, bytes: usize) {
        if let Some((sequence, return_to)) = self.waiting.pop_front().filter(|_| bytes > 0) {
            self.fetched.push((sequence, return_to, bytes));
            self.fetched_bytes += bytes;
        }
    }

    pub fn fetched(&self) -> impl Iterator<Item = ReturnTo> {
        self.fetched.iter().map(|(_, return_to, _)| *return_to)
    }

    #[inline]
    pub fn fetched_bytes(&self) -> usize {
        self.fetched_bytes
    }

    /// Forgets the offers for a reply that is complete. Returns true if none is left.
    #[cold]
    pub fn note_complete(&mut self, sequence: u32) -> bool {
        let parts = self.fetched.extract_if(.., |(other, ..)| *other == sequence);
        self.fetched_bytes -= parts.map(|(.., bytes)| bytes).sum::<usize>();
        let from = self.waiting.partition_point(|(other, _)| is_before(*other, sequence));
        let to = self.waiting.partition_point(|(other, _)| !is_before(sequence, *other));
        self.waiting.drain(from..to);
        self.waiting.is_empty() && self.fetched.is_empty()
    }
}

/// Compares sequence numbers, which wrap around.
pub fn is_before(one: u32, other: u32) -> bool {
    (one.wrapping_sub(other) as i32) < 0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(index: u32) -> ConnectionId {
        ConnectionId { index, generation: 0 }
    }

    fn place(sequence: u32) -> ReturnTo {
        ReturnTo::Place { connection: client(1), sequence }
    }

    #[test]
    fn offers_are_fetched_in_the_order_of_their_replies_and_count_until_those_are_complete() {
        let mut offered = Offered::default();
        for sequence in [1, u32::MAX, 0] {
            offered.add(sequence, place(sequence));
        }
        for sequence in [u32::MAX, 0] {
            assert_eq!(offered.first(), Some((sequence, place(sequence))));
            offered.take_first(10);
        }
        for (sequence, bytes, is_empty) in [(0, 10, false), (1, 10, false), (u32::MAX, 0, true)] {
            assert_eq!(
                (offered.note_complete(sequence), offered.fetched_bytes()),
                (is_empty, bytes)
            );
        }
    }

    #[test]
    fn a_slow_owner_delays_only_its_own_replies() {
        let (mut offers, slow, healthy) = (Offers::default(), LaneId(5), LaneId(6));
        offers.add(place(0), Offer { owner: slow, ticket: place(0), bytes: TRANSIT_BYTES_MAX });
        offers.note_fetched(place(0));
        assert!(offers.wait_for(slow, client(2)) && !offers.wait_for(healthy, client(3)));
        assert_eq!(offers.next_admitted(), None);
        offers.remove(place(0));
        assert_eq!(offers.next_admitted(), Some(client(2)));
        assert!(offers.is_empty() && !offers.admits_any());
    }
}
