//! This file decides which requests of peers wait because the replicas of their shard lag. They are taken off the link and
//! held, so that the requests and replies behind them go on. These are the writes, and what must keep its order with them.

use std::collections::BTreeSet;

use ringlane_base::{LaneId, Shard, ShardSet, Slot};
use ringlane_command::Merge;
use ringlane_message::parcel::{Parcel, Request};

use crate::nodes::work::{self, Work};

/// At either limit, the lane stops reading the requests of its peers.
const DELAYED_MAX: usize = 16_384;
const DELAYED_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
pub struct Delays {
    /// The shards that lag at present.
    lagging: ShardSet,
    /// Those, and the ones whose delayed work has not been routed since their lag ended.
    shards: ShardSet,
    is_on: bool,
    /// The clients with delayed work, by their peers and tags.
    clients: BTreeSet<(LaneId, u16)>,
    count: usize,
    bytes: usize,
}

impl Delays {
    pub fn set_lagging(&mut self, lagging: ShardSet) {
        (self.lagging, self.shards) = (lagging, self.shards | lagging);
        self.is_on = !self.shards.is_empty();
    }

    /// Forgets all delayed work, because it is about to be routed again in its order.
    pub fn restart(&mut self) {
        if self.is_on {
            *self = Self {
                lagging: self.lagging,
                shards: self.lagging,
                is_on: !self.lagging.is_empty(),
                ..Self::default()
            };
        }
    }

    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        self.count >= DELAYED_MAX || self.bytes >= DELAYED_BYTES_MAX
    }

    /// Counts the clients whose requests in this parcel have to wait, so that their earlier reads in it wait too. Those would
    /// otherwise run after the delayed requests if they had to be held.
    pub fn note_clients(&mut self, from: LaneId, parcel: &Parcel) {
        for request in &parcel.requests {
            if self.applies_to_request(from, parcel, request) {
                self.clients.insert((from, request.client));
            }
        }
    }

    /// Whether a request from this peer has to wait.
    pub fn applies_to_request(&self, from: LaneId, parcel: &Parcel, request: &Request) -> bool {
        let writes = request.spec.may_replicate();
        match work::slot_in(parcel, request).filter(|_| request.spec.merge != Merge::Cursor) {
            Some(slot) => {
                self.covers(slot) && (writes || self.clients.contains(&(from, request.client)))
            }
            None => writes || self.has_work_of(from),
        }
    }

    /// Whether work from this peer has to wait. If so, it counts as delayed.
    pub fn take(&mut self, from: LaneId, work: &Work) -> bool {
        let parcel = match work {
            _ if !self.is_on => return false,
            Work::Request(it) if self.applies_to_request(from, it, &it.requests[0]) => it,
            // A transaction does not name its client.
            Work::RemoteTransaction(it)
                if work.route().is_none_or(|(slot, _)| self.covers(slot))
                    && (it.commands.may_write() || self.has_work_of(from)) =>
            {
                &it.commands
            }
            Work::Request(_) | Work::RemoteTransaction(_) | Work::Broadcast(_) => return false,
        };
        if let Work::Request(_) = work {
            self.clients.insert((from, parcel.requests[0].client));
        }
        self.count += 1;
        self.bytes +=
            parcel.request_bytes() + parcel.blobs.iter().map(bytes::Bytes::len).sum::<usize>();
        true
    }

    fn covers(&self, slot: Slot) -> bool {
        self.shards.has(Shard::of(slot))
    }

    fn has_work_of(&self, peer: LaneId) -> bool {
        self.clients.range((peer, 0)..=(peer, u16::MAX)).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::{PEER, parcel, shard_of};

    fn take(delays: &mut Delays, client: u32, line: &str) -> bool {
        delays.take(PEER, &Work::Request(parcel(&[(client, line)])))
    }

    #[test]
    fn only_writes_to_a_lagging_shard_wait_and_what_their_clients_send_to_it_next() {
        let mut delays = Delays::default();
        delays.set_lagging([shard_of("slow")].into_iter().collect());
        for (client, line, expected) in [
            (1, "DBSIZE", false),
            (1, "GET slow", false),
            (1, "INCR fast", false),
            (1, "INCR slow", true),
            (1, "GET slow", true),
            (1, "GET fast", false),
            (2, "GET slow", false),
        ] {
            assert_eq!(take(&mut delays, client, line), expected, "{client} {line}");
        }
        delays.set_lagging(ShardSet::default());
        assert!(take(&mut delays, 1, "GET slow"), "its write has not run yet");
        delays.restart();
        assert!(!take(&mut delays, 1, "INCR slow"));
    }

    #[test]
    fn the_delayed_work_is_limited() {
        let long = format!("SET k {}", "v".repeat(DELAYED_BYTES_MAX / 4));
        for (line, limit) in [("INCR k", DELAYED_MAX), (&long, 4)] {
            let mut delays = Delays::default();
            delays.set_lagging(ShardSet::ALL);
            let taken = (0..).take_while(|_| !delays.is_full() && take(&mut delays, 1, line));
            assert_eq!(taken.count(), limit);
        }
    }
}
