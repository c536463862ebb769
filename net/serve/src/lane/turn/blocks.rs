//! This module exchanges blocks with the other lanes of the node. A lane takes all blocks that have arrived before it reads
//! the first, so that it can prefetch the keys of their requests together, however few each block has.

use std::collections::VecDeque;

use ringlane_base::LaneId;
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_message::block::{Block, Cursor, Next};
use ringlane_message::lane_message::{Envelope, LaneMessage};
use ringlane_message::mailbox;
use ringlane_message::mailer::MAILBOX_BLOCKS_MAX;
use ringlane_store::prefetch;

use super::Lane;
use crate::execute::lookahead::Lookahead;
use crate::execute::records::{self, Reading};

/// No further block is prepared once the blocks before it have this many requests. They take longer than a batch may.
const REQUESTS_AHEAD_MAX: Threshold = Threshold::new(2048, 8);
/// The most blocks of one lane that have left its mailbox and have not been read to their end.
const OPEN_BLOCKS_MAX: Threshold = Threshold::new(MAILBOX_BLOCKS_MAX, 2);

struct Arrived {
    from: LaneId,
    block: Block,
    cursor: Cursor,
}

/// The blocks that a lane has taken from its mailboxes and not read to their end.
pub(super) struct Inbound {
    /// In the order in which they were taken.
    arrived: VecDeque<Arrived>,
    /// How many of them each lane has sent.
    counts: Vec<u8>,
    lookahead: Lookahead,
    /// The lanes whose blocks were taken in this turn. They may be waiting for space in their mailboxes.
    senders: Vec<LaneId>,
    /// The lanes that were sent a block in this turn.
    recipients: Vec<LaneId>,
    /// The last call of `read_blocks` has continued a cut parcel.
    has_continued: bool,
}

impl Inbound {
    pub(super) fn new(lanes: usize) -> Self {
        Self {
            arrived: VecDeque::new(),
            counts: vec![0; lanes],
            lookahead: Lookahead::default(),
            senders: Vec::new(),
            recipients: Vec::new(),
            has_continued: false,
        }
    }

    /// How many unfinished blocks a lane has sent.
    pub(super) fn count_of(&self, lane: usize) -> usize {
        usize::from(self.counts[lane])
    }
}

impl Lane {
    /// Whether another lane has sent something that has not been read yet.
    #[inline]
    pub(super) fn has_messages(&self) -> bool {
        !self.inbound.arrived.is_empty()
            || self.peers.iter().flatten().any(|peer| !peer.receiver.is_empty())
    }

    /// Reads the blocks of other lanes for as long as a batch may take. While parcels of theirs are cut, every second
    /// call continues the one that has waited longest instead.
    pub(super) fn read_blocks(&mut self) {
        let mut cut = self.state.exchange.cut_parcels.iter().map(|(from, ..)| *from);
        let cut = cut.find(|from| from.index() < self.peers.len());
        self.inbound.has_continued = cut.is_some() && !self.inbound.has_continued;
        self.take_blocks();
        if let Some(from) = cut.filter(|_| self.inbound.has_continued) {
            self.state.finish_cut_parcel(from);
        } else if !self.inbound.arrived.is_empty() {
            self.read_arrived();
        }
    }

    fn take_blocks(&mut self) {
        let Self { peers, inbound, state, .. } = self;
        for peer in peers.iter().flatten() {
            let block = peer.receiver.next_address();
            prefetch(block);
            prefetch(block.wrapping_add(size_of::<Block>() - 1));
        }
        for (index, peer) in peers.iter_mut().enumerate() {
            let Some(peer) = peer.as_mut().filter(|it| !it.receiver.is_empty()) else { continue };
            let from = LaneId(index as u16);
            if !peer.receiver.has_freed_space() {
                inbound.senders.push(from);
            }
            while inbound.count_of(index) < OPEN_BLOCKS_MAX.get()
                && let Some(block) = peer.receiver.pop()
            {
                block.prefetch();
                state.metrics.stats.parcels_received += 1;
                state.metrics.stats.requests_received += u64::from(block.requests());
                inbound.counts[index] += 1;
                inbound.arrived.push_back(Arrived { from, block, cursor: Cursor::default() });
            }
        }
    }

    fn read_arrived(&mut self) {
        let mut arrived = std::mem::take(&mut self.inbound.arrived);
        let mut lookahead = std::mem::take(&mut self.inbound.lookahead);
        let mut prepared = 0;
        for Arrived { from, block, cursor } in &arrived {
            if lookahead.len() >= REQUESTS_AHEAD_MAX.get() {
                break;
            }
            if !self.state.exchange.has_cut_parcel(*from) {
                lookahead.add(block, cursor, &self.state.store);
            }
            prepared += 1;
        }
        let begun = clock::ticks();
        let (mut ticks, mut at) = (begun, 0);
        for _ in 0..prepared {
            if ticks.wrapping_sub(begun) > self.state.config.batch_ticks {
                break;
            }
            if self.read_block(&mut arrived[at], &mut lookahead, (begun, &mut ticks)) {
                let Arrived { from, block, .. } = arrived.remove(at).expect("it was just read");
                self.inbound.counts[from.index()] -= 1;
                self.state.exchange.mailer.recycle_buffer(block.into_parts().0);
            } else {
                at += 1;
            }
        }
        lookahead.clear();
        (self.inbound.arrived, self.inbound.lookahead) = (arrived, lookahead);
    }

    /// Returns true at the end of the block. It stops earlier if the time is up, or a parcel of its lane has been cut.
    #[inline]
    fn read_block(
        &mut self,
        Arrived { from, block, cursor }: &mut Arrived,
        lookahead: &mut Lookahead,
        (begun, ticks): (u64, &mut u64),
    ) -> bool {
        let from = *from;
        loop {
            let next = block.next(cursor);
            let must_wait = self.state.exchange.has_cut_parcel(from)
                || ticks.wrapping_sub(begun) > self.state.config.batch_ticks;
            match next {
                Next::End => return true,
                Next::Request | Next::Answer | Next::Message if must_wait => return false,
                Next::Request => {
                    let reading = &mut Reading { from, block, cursor, lookahead };
                    records::run_requests(&mut self.state, reading, ticks);
                    continue;
                }
                Next::Answer => records::deliver_answers(&mut self.state, block, cursor),
                Next::Message => {
                    let message = block.take_message(cursor);
                    if let LaneMessage::Requests(parcel) = &message {
                        self.state.metrics.stats.requests_received += parcel.requests.len() as u64;
                    }
                    self.handle_message(Envelope { from, message });
                }
            }
            *ticks = clock::ticks();
        }
    }

    /// Posts this turn's blocks. It wakes the sleeping lanes that have got one, or that may be waiting for space.
    pub(super) fn send_blocks(&mut self) {
        if self.state.exchange.mailer.take_tells() {
            self.publish_watermarks();
        }
        let Self { peers, inbound: Inbound { senders, recipients, .. }, state, ring, .. } = self;
        if state.exchange.mailer.local_recipients().is_empty() && senders.is_empty() {
            return;
        }
        state.exchange.mailer.deliver(peers, |to| recipients.push(to));
        mailbox::fence_before_waking();
        let was_full = |from: &LaneId| {
            peers[from.index()].as_mut().is_some_and(|peer| peer.receiver.take_was_full())
        };
        for lane in recipients.drain(..).chain(senders.drain(..).filter(was_full)) {
            let line = &state.shared.lines[lane.index()];
            if line.doze.take_sleeper()
                && let Some(waker) = line.waker.get()
            {
                ring.wake_lane(waker);
            }
        }
    }

    /// Whether something waits in the mailer that its mailbox or link would take.
    #[inline]
    pub(super) fn can_send(&self) -> bool {
        self.state.exchange.mailer.can_deliver(&self.peers)
    }
}

#[cfg(test)]
mod tests;
