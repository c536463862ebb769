//! This file is the flow control for long replies between nodes. A lane cannot know the length of a reply when it sends the
//! request, so a short pipeline can ask for many times `maxmemory`.
//!
//! ```text
//! client's lane                          owner
//!   request, with its depth ───────────▶ runs it in order, and keeps a long reply
//!                           ◀─────────── offer, with the reply's length
//!   fetch, when the client has room ───▶
//!                           ◀─────────── reply
//! ```
//! A kept reply shares its values with the store. The reply that a client needs next is sent at once, so a client without a
//! pipeline never waits for a second round trip.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use ringlane_base::{LaneId, Millis};
use ringlane_command::CommandError;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::parcel::Parcel;
use ringlane_resp::Version;

use crate::nodes::sent::RequestId;
use crate::nodes::wire::{address_of, depth_of, id_of};

/// A reply is offered if the replies ahead of it would exceed this at its length.
const UNASKED_BYTES_MAX: usize = 512 << 10;
/// Beyond this, replies whose values have since changed are sent without a fetch. Eviction cannot free them, and a lane
/// that waits for memory reads no fetch.
const UNSHARED_BYTES_MAX: usize = 4 << 20;
/// A connection fetches no more than this before it needs it, including its unsent output.
pub const PREFETCH_BYTES_MAX: usize = 2 << 20;
/// A lane fetches no further reply while this much is on its way.
const TRANSIT_BYTES_MAX: usize = 2 << 20;
/// A client that reads nothing for this long is disconnected, because its offers keep old values alive on other nodes.
const UNREAD_MS_MAX: u64 = 60_000;

/// The replies that a lane has offered to one peer.
#[derive(Default)]
pub struct KeptReplies {
    replies: HashMap<RequestId, ReplyBuffer>,
    /// Replies have been added since the last `take_unshared`.
    has_grown: bool,
}

impl KeptReplies {
    /// Takes the replies that are to be offered out of a parcel, and passes the length of each to `offer`.
    pub fn keep_long(&mut self, parcel: &mut Parcel, mut offer: impl FnMut(RequestId, usize)) {
        let Parcel { replies, answers, .. } = parcel;
        answers.retain(|&(address, stretch)| {
            let bytes = replies.len_of(stretch);
            let shared_bytes = bytes - replies.plain(stretch).len();
            let is_offered = shared_bytes * depth_of(address) > UNASKED_BYTES_MAX;
            if is_offered {
                self.replies.entry(id_of(address)).or_default().append(replies, stretch);
                self.has_grown = true;
                offer(id_of(address), bytes);
            }
            !is_offered
        });
    }

    /// Returns the answer to a fetch. A short error replaces a reply that is not wanted.
    pub fn take(&mut self, id: RequestId, is_wanted: bool) -> Option<Box<Parcel>> {
        let reply = self.replies.remove(&id)?;
        if self.replies.is_empty() {
            self.replies.shrink_to_fit();
        }
        let mut parcel = Box::<Parcel>::default();
        if is_wanted {
            parcel.answers.push((address_of(id), reply.whole()));
            parcel.replies = reply;
        } else {
            let error = CommandError::Fixed("ERR The client has disconnected");
            parcel.refuse(address_of(id), Version::Resp2, &error);
        }
        Some(parcel)
    }

    /// Takes the replies whose values the store has dropped, if they exceed `UNSHARED_BYTES_MAX`.
    pub fn take_unshared(&mut self, send: impl FnMut(Box<Parcel>)) {
        self.has_grown = false;
        let bytes: usize = self.replies.values().map(ReplyBuffer::unshared_blob_bytes).sum();
        if bytes > UNSHARED_BYTES_MAX {
            let unshared = self.replies.iter().filter(|(_, it)| it.unshared_blob_bytes() > 0);
            let mut ids: Vec<RequestId> = unshared.map(|(id, _)| *id).collect();
            ids.sort_unstable();
            ids.into_iter().filter_map(|id| self.take(id, true)).for_each(send);
        }
    }

    pub fn has_grown(&self) -> bool {
        self.has_grown
    }

    pub fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }
}

/// A reply that waits at a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    pub peer: LaneId,
    pub id: RequestId,
    pub bytes: usize,
}

/// How far a client has read its replies.
#[derive(Clone, Copy)]
pub struct Progress {
    /// The sequence number of the first reply that has not arrived.
    pub next_owed: u32,
    /// The client has to read before it gets another reply.
    pub is_backed_up: bool,
    /// The room for replies after `next_owed`.
    pub prefetch_bytes: usize,
    /// All bytes that have been sent to the client.
    pub sent_bytes: u64,
}

/// What the lane has to do about offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Fetch(Offer),
    Decline(Offer),
    /// The client has reached `UNREAD_MS_MAX`.
    Disconnect(ConnectionId),
}

/// The offers for the clients of one lane.
#[derive(Default)]
pub struct Offers {
    queues: HashMap<ConnectionId, Queue>,
    /// The keys of `queues`, which take turns.
    order: VecDeque<ConnectionId>,
    in_transit: Vec<Offer>,
}

/// The offers for one client.
#[derive(Default)]
struct Queue {
    /// These are sorted by the sequence numbers of their replies.
    waiting: VecDeque<(u32, Offer)>,
    /// The sequence number and length of each fetched reply that has not reached the output.
    fetched: Vec<(u32, usize)>,
    /// Since when the client has been backed up, and its `Progress::sent_bytes` at that time.
    stall: Option<(Millis, u64)>,
}

impl Offers {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// Adds an offer for the reply with this sequence number, or for a part of it.
    pub fn add(&mut self, client: ConnectionId, sequence: u32, offer: Offer) {
        let queue = self.queues.entry(client).or_insert_with(|| {
            self.order.push_back(client);
            Queue::default()
        });
        let at = queue.waiting.partition_point(|(other, _)| !is_before(sequence, *other));
        queue.waiting.insert(at, (sequence, offer));
    }

    /// Drops the offers of a peer that is unreachable.
    pub fn forget(&mut self, peer: LaneId) {
        for queue in self.queues.values_mut() {
            queue.waiting.retain(|(_, offer)| offer.peer != peer);
        }
    }

    /// Returns what is due now. `progress_of` returns None for a client that has left.
    pub fn advance(
        &mut self,
        mut progress_of: impl FnMut(ConnectionId) -> Option<Progress>,
        is_owed: impl Fn(&Offer) -> bool,
        now: Millis,
    ) -> Vec<Step> {
        self.in_transit.retain(&is_owed);
        let mut transit_bytes: usize = self.in_transit.iter().map(|it| it.bytes).sum();
        let mut steps = Vec::new();
        for _ in 0..self.order.len() {
            if transit_bytes >= TRANSIT_BYTES_MAX {
                break;
            }
            let Some(client) = self.order.pop_front() else { break };
            let Entry::Occupied(mut entry) = self.queues.entry(client) else { continue };
            let Some(progress) = progress_of(client) else {
                steps.extend(entry.remove().waiting.into_iter().map(|(_, it)| Step::Decline(it)));
                continue;
            };
            let queue = entry.get_mut();
            queue.fetched.retain(|(sequence, _)| !is_before(*sequence, progress.next_owed));
            while transit_bytes < TRANSIT_BYTES_MAX
                && let Some(offer) = queue.take_next(progress)
            {
                if is_owed(&offer) {
                    transit_bytes += offer.bytes;
                    self.in_transit.push(offer);
                }
                steps.push(Step::Fetch(offer));
            }
            if queue.stalled_ms(progress, now) >= UNREAD_MS_MAX {
                steps.push(Step::Disconnect(client));
            }
            if queue.waiting.is_empty() && queue.fetched.is_empty() {
                entry.remove();
            } else {
                self.order.push_back(client);
            }
        }
        steps
    }
}

impl Queue {
    /// Takes the first offer if the client has room for it. The reply that it needs next may have any length.
    fn take_next(&mut self, progress: Progress) -> Option<Offer> {
        let (sequence, offer) = *self.waiting.front().filter(|_| !progress.is_backed_up)?;
        let fetched_bytes = || self.fetched.iter().map(|(_, bytes)| bytes).sum::<usize>();
        if is_before(progress.next_owed, sequence)
            && fetched_bytes() + offer.bytes > progress.prefetch_bytes
        {
            return None;
        }
        self.waiting.pop_front();
        self.fetched.push((sequence, offer.bytes));
        Some(offer)
    }

    fn stalled_ms(&mut self, progress: Progress, now: Millis) -> u64 {
        let unchanged = self.stall.filter(|(_, sent_bytes)| *sent_bytes == progress.sent_bytes);
        self.stall = (progress.is_backed_up && !self.waiting.is_empty())
            .then(|| unchanged.unwrap_or((now, progress.sent_bytes)));
        self.stall.map_or(0, |(since, _)| now.since(since))
    }
}

/// Compares sequence numbers, which wrap around.
fn is_before(one: u32, other: u32) -> bool {
    (one.wrapping_sub(other) as i32) < 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::{PEER, client};

    const MB: usize = 1 << 20;
    const READING: Progress = Progress {
        next_owed: 0,
        is_backed_up: false,
        prefetch_bytes: PREFETCH_BYTES_MAX,
        sent_bytes: 0,
    };

    fn offer(parcel: u32, bytes: usize) -> Offer {
        Offer { peer: PEER, id: RequestId { parcel, position: 0 }, bytes }
    }

    fn offers_for(sequences: &[u32], bytes: usize) -> Offers {
        let mut offers = Offers::default();
        for sequence in sequences {
            offers.add(client(1), *sequence, offer(*sequence, bytes));
        }
        offers
    }

    #[test]
    fn replies_are_kept_only_while_the_store_has_their_values() {
        let mut store: Vec<bytes::Bytes> = (0..8).map(|_| vec![0; MB].into()).collect();
        let mut kept = KeptReplies::default();
        for (number, value) in (0..).zip(&store) {
            kept.replies.entry(offer(number, MB).id).or_default().push_blob(value.clone());
        }
        for (stored, expected) in [(8, 0), (4, 0), (3, 5), (0, 0)] {
            store.truncate(stored);
            let mut sent = 0;
            kept.take_unshared(|_| sent += 1);
            assert_eq!(sent, expected);
        }
    }

    #[test]
    fn replies_are_fetched_in_order_as_the_client_reads() {
        let mut offers = offers_for(&[1, u32::MAX, 2, 0], MB);
        for (next_owed, due) in
            [(u32::MAX, &[u32::MAX, 0][..]), (u32::MAX, &[]), (0, &[1]), (2, &[2]), (3, &[])]
        {
            let progress = Progress { next_owed, ..READING };
            let expected: Vec<Step> = due.iter().map(|it| Step::Fetch(offer(*it, MB))).collect();
            assert_eq!(offers.advance(|_| Some(progress), |_| false, Millis(0)), expected);
        }
        assert!(offers.is_empty());
    }

    #[test]
    fn clients_take_turns_while_the_lane_has_much_in_transit() {
        let mut offers = offers_for(&[0], 9 * MB);
        offers.add(client(1), 0, offer(8, 9 * MB));
        offers.add(client(2), 0, offer(7, 9 * MB));
        for (first_owed, due) in [(0, Some(0)), (0, None), (7, Some(7)), (8, Some(8))] {
            let steps =
                offers.advance(|_| Some(READING), |it| it.id.parcel >= first_owed, Millis(0));
            assert_eq!(steps, due.map(|it| Step::Fetch(offer(it, 9 * MB))).as_slice());
        }
    }

    #[test]
    fn a_client_that_stops_reading_is_disconnected_and_its_offers_are_declined() {
        let mut offers = offers_for(&[0], MB);
        let mut at = |ms, sent_bytes| {
            let progress = Progress { is_backed_up: true, sent_bytes, ..READING };
            offers.advance(|_| Some(progress), |_| true, Millis(ms))
        };
        assert!(at(0, 0).is_empty() && at(UNREAD_MS_MAX, 1).is_empty());
        assert_eq!(at(2 * UNREAD_MS_MAX, 1), [Step::Disconnect(client(1))]);
        assert_eq!(offers.advance(|_| None, |_| true, Millis(0)), [Step::Decline(offer(0, MB))]);
        assert!(offers.is_empty());
    }
}
