//! This module holds the subscriptions of one connection, and the commands that wait to change them.
//!
//! Consecutive commands share one place among the connection's replies. They are applied in *slices*, and a slice is
//! confirmed before the next begins. A slice takes effect for a channel when that channel's sequencer acknowledges it.
//! The client therefore gets the sequencer's earlier messages before the confirmations, and its later ones after them.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_command::Reply;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::notes::{Change, Kind, Message};
use ringlane_session::reply::RespReply;
use smallvec::SmallVec;

use crate::placement::Placement;
use crate::request::Request;

const KINDS: [Kind; Kind::COUNT] = [Kind::Channel, Kind::Pattern, Kind::Shard];
/// A long name counts against a budget as one more name for each so many bytes.
const BYTES_PER_UNIT: usize = 256;

/// The channels and patterns of one connection. It has such a value while it has any, or is owed a confirmation.
#[derive(Default)]
pub struct Subscriptions {
    names: [BTreeSet<Bytes>; Kind::COUNT],
    bytes: usize,
    /// The last confirmation has left the client with a subscription.
    is_subscribed: bool,
    requests: VecDeque<Request>,
    /// The place for the replies to `requests`. No other reply is owed before it.
    place: Option<u32>,
    slice: Option<Box<Slice>>,
    /// The number of commands that were applied whole and have not been confirmed.
    unconfirmed: usize,
    is_of_lane_port: bool,
}

/// The slice that lanes are registering.
struct Slice {
    placement: Placement,
    /// The lanes that have not acknowledged it.
    awaited: SmallVec<LaneId, 8>,
    /// Its confirmations, and the messages that follow them.
    output: ReplyBuffer,
}

/// The result of applying requests.
#[derive(Default)]
pub(crate) struct Update {
    /// The subscriptions that have started or ended.
    pub changes: Vec<Change>,
    /// The reply, which the client gets once the changes are registered.
    pub reply: ReplyBuffer,
}

/// Returns the approximate memory of a name in a connection's set.
pub(crate) fn bytes_of(name: &[u8]) -> usize {
    name.len() + 3 * size_of::<Bytes>()
}

/// Subtracts the work for one name from a budget.
pub(crate) fn charge(budget: &mut usize, name: &[u8]) {
    *budget = budget.saturating_sub(1 + name.len() / BYTES_PER_UNIT);
}

impl Subscriptions {
    pub(crate) fn new(is_of_lane_port: bool) -> Self {
        Self { is_of_lane_port, ..Self::default() }
    }

    pub fn of(&self, kind: Kind) -> &BTreeSet<Bytes> {
        &self.names[kind as usize]
    }

    pub fn total(&self) -> usize {
        self.names.iter().map(BTreeSet::len).sum()
    }

    /// Returns the approximate memory of the names.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Iterates in a fixed order over the subscriptions that follow `last`, or over all.
    pub fn after<'a>(
        &'a self,
        last: Option<&'a (Kind, Bytes)>,
    ) -> impl Iterator<Item = (Kind, &'a Bytes)> {
        KINDS[last.map_or(0, |(kind, _)| *kind as usize)..].iter().flat_map(move |&kind| {
            let from =
                last.filter(|(of, _)| *of == kind).map_or(Unbounded, |(_, name)| Excluded(name));
            self.of(kind).range::<Bytes, _>((from, Unbounded)).map(move |name| (kind, name))
        })
    }

    /// Whether the client knows itself to be a subscriber when it reads what is written next.
    pub fn is_subscribed(&self) -> bool {
        self.is_subscribed
    }

    /// Whether the confirmations that the client is owed may leave it without a subscription.
    pub fn may_end(&self) -> bool {
        self.total() == 0 || self.requests.iter().any(|request| !request.is_added)
    }

    /// Whether the client is owed a confirmation.
    #[inline]
    pub fn is_changing(&self) -> bool {
        self.place.is_some() || self.unconfirmed > 0
    }

    /// Returns the place for the replies to the queued commands. Pushes do not wait for it.
    #[inline]
    pub fn place(&self) -> Option<u32> {
        self.place
    }

    /// Whether the next slice begins with a subscription that needs memory.
    pub fn is_growing(&self) -> bool {
        self.requests.front().is_some_and(|request| request.is_added)
    }

    /// Returns the buffer for a message that has to follow confirmations which are still held back.
    #[inline]
    pub fn held_output_for(&mut self, message: &Message) -> Option<&mut ReplyBuffer> {
        let slice = self.slice.as_mut()?;
        let sequencer = slice.placement.sequencer_of(message.kind, &message.channel);
        (!slice.awaited.contains(&sequencer)).then_some(&mut slice.output)
    }

    #[inline]
    pub fn held_output_len(&self) -> usize {
        self.slice.as_ref().map_or(0, |slice| slice.output.len())
    }

    pub fn enqueue(&mut self, request: Request, place: u32) {
        self.requests.push_back(request);
        self.place = Some(place);
    }

    /// Applies queued requests within a budget of names.
    pub(crate) fn apply_slice(&mut self, placement: Placement, budget: &mut usize) -> Update {
        let mut update = Update::default();
        while *budget > 0
            && let Some(mut request) = self.requests.pop_front()
        {
            if self.apply_name(&mut request, placement, budget, &mut update) {
                self.requests.push_front(request);
            }
        }
        update
    }

    pub(crate) fn await_lanes(
        &mut self,
        placement: Placement,
        lanes: impl Iterator<Item = LaneId>,
        reply: ReplyBuffer,
    ) {
        self.slice = Some(Box::new(Slice { placement, awaited: lanes.collect(), output: reply }));
    }

    pub fn note_acknowledged(&mut self, lane: LaneId) {
        if let Some(slice) = &mut self.slice {
            slice.awaited.retain(|other| *other != lane);
        }
    }

    /// Returns the place and the output of a slice that all lanes have registered. The last slice gives up the place.
    pub fn end_slice(&mut self) -> (u32, ReplyBuffer) {
        let (place, slice) = self.place.zip(self.slice.take()).expect("a slice is under way");
        if self.requests.is_empty() {
            (self.place, self.requests) = (None, VecDeque::new());
        }
        self.is_subscribed = self.total() > 0;
        (place, slice.output)
    }

    /// Applies all of a request. `end_whole` must follow with its confirmation.
    pub(crate) fn apply_whole(&mut self, mut request: Request, placement: Placement) -> Update {
        let mut update = Update::default();
        while self.apply_name(&mut request, placement, &mut 0, &mut update) {}
        self.is_subscribed = self.total() > 0;
        self.unconfirmed += 1;
        update
    }

    pub fn end_whole(&mut self) {
        self.unconfirmed = self.unconfirmed.saturating_sub(1);
    }

    /// Ends subscriptions within a budget of names, without a reply.
    pub(crate) fn end_some(&mut self, budget: &mut usize) -> Vec<Change> {
        self.requests.clear();
        let mut changes = Vec::new();
        for (kind, names) in KINDS.into_iter().zip(&mut self.names) {
            while *budget > 0
                && let Some(name) = names.pop_first()
            {
                charge(budget, &name);
                self.bytes -= bytes_of(&name);
                changes.push(Change {
                    kind,
                    name,
                    is_added: false,
                    is_of_lane_port: self.is_of_lane_port,
                });
            }
        }
        changes
    }

    /// Applies the next name of a request. Returns whether it has more.
    fn apply_name(
        &mut self,
        request: &mut Request,
        placement: Placement,
        budget: &mut usize,
        update: &mut Update,
    ) -> bool {
        let (kind, is_added) = (request.kind, request.is_added);
        let names = &mut self.names[kind as usize];
        let (name, is_changed, has_more) = match request
            .take_name(placement)
            .map(Bytes::copy_from_slice)
        {
            Some(name) if is_added => (Some(name.clone()), names.insert(name), request.has_names()),
            Some(name) => {
                let is_changed = names.remove(&name);
                (Some(name), is_changed, request.has_names())
            }
            None => (names.pop_first(), true, !names.is_empty()),
        };
        charge(budget, name.as_deref().unwrap_or_default());
        self.confirm(&mut update.reply, request, name.as_deref());
        if let Some(name) = name.filter(|_| is_changed) {
            self.bytes =
                if is_added { self.bytes + bytes_of(&name) } else { self.bytes - bytes_of(&name) };
            update.changes.push(Change {
                kind,
                name,
                is_added,
                is_of_lane_port: self.is_of_lane_port,
            });
        }
        has_more
    }

    /// Writes one confirmation. As in Redis, it counts either sharded channels, or channels and patterns together.
    fn confirm(&self, out: &mut ReplyBuffer, request: &Request, name: Option<&[u8]>) {
        let count = match request.kind {
            Kind::Shard => self.of(Kind::Shard).len(),
            Kind::Channel | Kind::Pattern => {
                self.of(Kind::Channel).len() + self.of(Kind::Pattern).len()
            }
        };
        let reply = &mut RespReply::new(out, request.version);
        reply.push_header(3);
        reply.bulk(request.word().as_bytes());
        match name {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        reply.integer(count as i64);
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::{bytes, words};
    use ringlane_resp::Version::Resp3;

    use super::*;

    fn subscribe(subscriptions: &mut Subscriptions, kind: Kind, names: &[&[u8]]) -> Update {
        subscriptions.apply_whole(Request::subscribe(kind, names, Resp3, None), Placement::new(1))
    }

    #[test]
    fn a_repeated_name_is_confirmed_twice_but_changes_once() {
        let update = subscribe(&mut Subscriptions::default(), Kind::Channel, &[b"a", b"a"]);
        assert_eq!(words(&update.reply.bytes), "subscribe a :1 subscribe a :1");
        assert_eq!(update.changes.len(), 1);
    }

    #[test]
    fn patterns_count_with_channels_and_sharded_channels_count_separately() {
        let mut subscriptions = Subscriptions::default();
        for (kind, expected) in [
            (Kind::Channel, "subscribe a :1"),
            (Kind::Shard, "ssubscribe a :1"),
            (Kind::Pattern, "psubscribe a :2"),
        ] {
            assert_eq!(words(&subscribe(&mut subscriptions, kind, &[b"a"]).reply.bytes), expected);
        }
        let last = (Kind::Pattern, bytes("a"));
        assert!(subscriptions.after(Some(&last)).eq([(Kind::Shard, &bytes("a"))]));
        assert_eq!((subscriptions.end_some(&mut 9).len(), subscriptions.bytes()), (3, 0));
    }

    #[test]
    fn unsubscribing_without_names_ends_all_of_one_kind_in_slices() {
        let mut subscriptions = Subscriptions::default();
        subscribe(&mut subscriptions, Kind::Channel, &[b"a", b"b", b"c"]);
        subscribe(&mut subscriptions, Kind::Pattern, &[b"p"]);
        for _ in 0..2 {
            subscriptions.enqueue(Request::unsubscribe(Kind::Channel, &[], Resp3), 0);
        }
        for expected in ["unsubscribe a :3 unsubscribe b :2", "unsubscribe c :1 unsubscribe _ :1"] {
            let update = subscriptions.apply_slice(Placement::new(1), &mut 2);
            assert_eq!(words(&update.reply.bytes), expected);
        }
    }
}
