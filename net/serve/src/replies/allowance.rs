//! A request's *allowance* is the longest reply that its owner sends without a fetch. The request carries it as a *depth*:
//! the allowance is `UNASKED_BYTES_MAX` divided by the depth, and a depth of 0 allows any length.
//!
//! The depth grows with the replies that the connection and its lane await, so all allowances together fit into the room
//! that the client budget has left. While that room is *rationed*, a pipeline awaits as little as possible
//! (`ClientMemory::is_rationed`). Nothing here makes a lane wait.

use ringlane_memory::SHORT_BYTES;

/// The allowance of a connection's only request while there is room.
pub const UNASKED_BYTES_MAX: usize = 512 << 10;
/// The depth whose allowance is `SHORT_BYTES`.
const SHORT_DEPTH: usize = UNASKED_BYTES_MAX / SHORT_BYTES;
/// The depth of a script whose connection sends nothing else until it is answered. No other request has this depth.
pub const AWAITED_DEPTH: u8 = SHORT_DEPTH as u8 + 1;
/// Every depth allows a reply of this length. A deferred request takes more than half as much at its owner.
pub const UNASKED_BYTES_MIN: usize = UNASKED_BYTES_MAX >> u8::BITS;
/// The room of a node, and the least for a lane, when the budget is spent, so that pipelines of short commands go on.
const NODE_ROOM_BYTES_MIN: usize = 1 << 20;
const ROOM_BYTES_MIN: usize = 64 << 10;
/// A reply takes up to this many times its length, because it passes through several buffers.
const REPLY_COPIES: usize = 4;

/// What a request counts on its way, besides its reply.
const REQUEST_BYTES: usize = 32;

/// The requests that a lane awaits replies to, and the room for those replies. Counts are totals since the start.
#[derive(Debug)]
pub struct Allowances {
    sent: u64,
    /// The requests that have been answered, or that have taken so long that they no longer count.
    settled: u64,
    sent_at_last_tick: u64,
    node_room_bytes: usize,
    /// This lane's share of `node_room_bytes`.
    room_bytes: usize,
    /// The lanes of the node that have connections, and share the room.
    lanes: usize,
}

impl Default for Allowances {
    fn default() -> Self {
        Self {
            sent: 0,
            settled: 0,
            sent_at_last_tick: 0,
            node_room_bytes: NODE_ROOM_BYTES_MIN,
            room_bytes: NODE_ROOM_BYTES_MIN,
            lanes: 1,
        }
    }
}

impl Allowances {
    #[inline]
    pub fn set_sent(&mut self, requests: u64) {
        self.sent = requests;
    }

    #[inline]
    pub fn note_replies(&mut self, count: usize) {
        self.settled += count as u64;
    }

    /// Takes the node's room for replies at the end of a turn.
    #[inline]
    pub fn end_turn(&mut self, sent: u64, room_bytes: usize) {
        // Some replies are to commands that have waited on this lane.
        (self.sent, self.settled) = (sent, self.settled.min(sent));
        self.node_room_bytes = (room_bytes / REPLY_COPIES).max(NODE_ROOM_BYTES_MIN);
        self.share_room(self.lanes);
    }

    /// Divides the node's room among so many lanes with connections.
    #[inline]
    pub fn share_room(&mut self, lanes: usize) {
        self.lanes = lanes.max(1);
        self.room_bytes = (self.node_room_bytes / self.lanes).max(ROOM_BYTES_MIN);
    }

    /// Requests stop counting at their second tick, so that blocked commands and failed nodes lower no allowance for long.
    pub fn tick(&mut self) {
        self.settled = self.settled.max(std::mem::replace(&mut self.sent_at_last_tick, self.sent));
    }

    #[inline]
    fn awaited(&self) -> usize {
        self.sent.saturating_sub(self.settled) as usize
    }

    /// Returns the bytes of replies that one connection may await, which must fit into the lane's room. While the room is
    /// rationed it returns the minimum, because connections that hold little do not wait for the budget.
    #[inline]
    pub fn pipeline_bytes(&self, is_rationed: bool) -> usize {
        if is_rationed { ROOM_BYTES_MIN } else { self.room_bytes.min(UNASKED_BYTES_MAX) }
    }

    /// Whether replies of this length would soon exceed the allowance. Their connection then awaits one at a time, which
    /// costs less than an offer for each.
    #[inline]
    pub fn is_crowded_for(&self, reply_bytes: usize) -> bool {
        self.awaited().saturating_mul(reply_bytes + REQUEST_BYTES) > self.room_bytes / 2
    }

    /// Returns the depth for a transaction, which is one of so many `unanswered` ones.
    #[inline]
    pub fn transaction_depth(&self, unanswered: usize, is_budget_spent: bool) -> u8 {
        self.depths(unanswered, is_budget_spent).least.min(SHORT_DEPTH) as u8
    }

    /// Returns the depths for the next commands of a connection, each of which makes so many requests. While the room is
    /// rationed, those requests divide one short reply among them.
    #[inline]
    pub fn depths(&self, requests: usize, is_rationed: bool) -> Depths {
        let of_lane =
            (self.awaited() + requests).saturating_mul(UNASKED_BYTES_MAX) / self.room_bytes;
        let least = of_lane.max(if is_rationed { requests * SHORT_DEPTH } else { 1 });
        let step = requests * (UNASKED_BYTES_MAX / self.pipeline_bytes(is_rationed));
        Depths { least, requests, step }
    }
}

#[derive(Clone, Copy)]
pub struct Depths {
    least: usize,
    requests: usize,
    /// The depth that each earlier reply of the connection adds.
    step: usize,
}

impl Depths {
    /// Returns the depth for a command whose connection awaits so many earlier replies.
    #[inline]
    pub fn behind(self, replies: usize) -> u8 {
        let ahead = replies * self.step;
        let depth = if ahead == 0 && self.requests == 1 {
            self.least.min(SHORT_DEPTH)
        } else {
            self.least.max(ahead)
        };
        let depth = u8::try_from(depth).unwrap_or(u8::MAX);
        depth + u8::from(depth == AWAITED_DEPTH)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_allowances_of_a_burst_shrink_with_its_size_but_not_below_short_replies() {
        let mut allowances = Allowances::default();
        for (sent, alone, pipelined) in [(0, 1, 3), (39, 5, 5), (799, 16, 100), (9999, 16, 255)] {
            allowances.end_turn(sent, 32 * UNASKED_BYTES_MAX);
            let depths = allowances.depths(1, false);
            assert_eq!((depths.behind(0), depths.behind(3)), (alone, pipelined), "{sent}");
        }
    }

    #[test]
    fn one_pipeline_fits_into_the_room_of_its_lane() {
        let mut allowances = Allowances::default();
        for (lanes, is_spent, kilobytes) in [(1, false, 512), (16, false, 64), (1, true, 64)] {
            allowances.share_room(lanes);
            let depths = allowances.depths(1, is_spent);
            let fits =
                |ahead: &usize| UNASKED_BYTES_MAX / usize::from(depths.behind(*ahead)) > 8192;
            assert_eq!((0..1000).filter(fits).count(), kilobytes / 8, "{lanes} {is_spent}");
            assert_eq!(allowances.pipeline_bytes(is_spent), kilobytes << 10);
        }
    }

    #[test]
    fn the_keys_of_a_command_divide_a_short_reply_while_the_room_is_rationed() {
        for keys in [1, 2, 8] {
            let depth = Allowances::default().depths(keys, true).behind(0);
            assert_eq!(keys * UNASKED_BYTES_MAX / usize::from(depth), SHORT_BYTES, "{keys}");
        }
    }

    #[test]
    fn blocked_commands_stop_counting() {
        let mut allowances = Allowances::default();
        allowances.end_turn(1000, 0);
        assert!(allowances.is_crowded_for(1000));
        (0..2).for_each(|_| allowances.tick());
        assert!(!allowances.is_crowded_for(1 << 20));
    }
}
