//! This module exchanges blocks with the lanes of the node, and runs them in the order of their sequence numbers
//! (`docs/decisions/order.md`). A lane takes all blocks that have arrived before it reads the first, so that it can
//! prefetch the keys of their requests together, however few each block has.

use std::collections::VecDeque;

use ringlane_base::LaneId;
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_message::block::{Block, Cursor, Next};
use ringlane_message::lane_message::{Envelope, LaneMessage};
use ringlane_message::mailbox;
use ringlane_message::mailer::{MAILBOX_BLOCKS_MAX, Peer};
use ringlane_message::sequence::{Frontier, SequenceNumber};
use ringlane_store::prefetch;

use super::Lane;
use crate::execute::lookahead::Lookahead;
use crate::execute::records::{self, Reading};
use crate::execute::repeated_reads;

/// No further block is prefetched once the earlier ones hold this many requests, which already exceed a batch's time
/// budget.
const REQUESTS_AHEAD_MAX: Threshold = Threshold::new(2048, 8);
/// The maximum number of blocks from one sender that have been taken from its mailbox but not fully read.
const OPEN_BLOCKS_MAX: Threshold = Threshold::new(MAILBOX_BLOCKS_MAX, 2);

struct Arrived {
    from: LaneId,
    block: Block,
    cursor: Cursor,
}

/// The blocks that a lane has taken from its mailboxes and not read to their end.
pub(super) struct Inbound {
    /// The blocks, ordered by sequence number.
    arrived: VecDeque<Arrived>,
    /// The number of blocks in `arrived` from each lane.
    counts: Vec<u8>,
    lookahead: Lookahead,
    /// The lanes whose blocks were taken in this turn. They may be waiting for space in their mailboxes.
    senders: Vec<LaneId>,
    /// The lanes that were sent a block in this turn.
    recipients: Vec<LaneId>,
    frontiers: Vec<Frontier>,
    /// All blocks up to this number have been taken.
    complete: SequenceNumber,
    /// A block was announced but had not arrived at the last check. Its sender wakes this lane after pushing it.
    is_stalled: bool,
    /// The number and the sender of the last block that was begun.
    running: (SequenceNumber, LaneId),
    /// The node's latest sequence number at the time when this turn received its input.
    input_horizon: SequenceNumber,
    /// The value of `Locks::late_takes` when the lane last stopped reading blocks. If it has changed since, a script
    /// may have used a slot between two parts of a command.
    late_takes: u64,
}

impl Inbound {
    pub(super) fn new(lanes: usize) -> Self {
        Self {
            arrived: VecDeque::new(),
            counts: vec![0; lanes],
            lookahead: Lookahead::default(),
            senders: Vec::new(),
            recipients: Vec::new(),
            frontiers: vec![Frontier::default(); lanes],
            complete: 0,
            is_stalled: false,
            running: (0, LaneId(0)),
            input_horizon: 0,
            late_takes: 0,
        }
    }

    /// The number of blocks from `lane` that have been taken but not fully read.
    pub(super) fn count_of(&self, lane: usize) -> usize {
        usize::from(self.counts[lane])
    }

    /// Whether a block may run now, which requires that all blocks up to its number have been taken. While an announced
    /// block is missing, the next number may run too, because its blocks may be too many to take at once.
    #[inline]
    fn may_run(&self, arrived: &Arrived) -> bool {
        arrived.block.number <= self.complete + u64::from(self.is_stalled)
            || !rule::holds(Rule::AwaitAnnouncedBlocks)
    }
}

/// Creates a lane's mailbox for messages to itself, if the node has several lanes.
pub(super) fn add_own_mailbox(peers: &mut [Option<Peer>], lane: LaneId) {
    if peers.len() > 1 {
        let (sender, receiver) = mailbox::channel(MAILBOX_BLOCKS_MAX);
        peers[lane.index()] = Some(Peer { sender, receiver });
    }
}

impl Lane {
    /// Whether a lane has sent something that can be taken or read.
    #[inline]
    pub(super) fn has_messages(&self) -> bool {
        let inbound = &self.inbound;
        let has_block = |(lane, peer): (usize, &Option<Peer>)| {
            peer.as_ref().is_some_and(|it| !it.receiver.is_empty())
                && inbound.count_of(lane) < OPEN_BLOCKS_MAX.get()
        };
        inbound.arrived.front().is_some_and(|first| !inbound.is_stalled || inbound.may_run(first))
            || self.peers.iter().enumerate().any(has_block)
    }

    pub(super) fn has_unread_blocks(&self) -> bool {
        !self.inbound.arrived.is_empty() || self.has_messages()
    }

    /// Sets the store's clock to the present. Timers such as expiry do not advance while blocks that were numbered
    /// earlier may still have to run.
    #[inline]
    pub(super) fn set_time(&mut self) {
        let (now, Self { state, inbound, .. }) = (clock::now(), self);
        let exchange = &mut state.exchange;
        exchange.command_time.limit(now.steady);
        if !exchange.mailer.is_ordered()
            || !rule::holds(Rule::TimeOfNumber)
            || (inbound.arrived.is_empty()
                && !exchange.is_half_run
                && state.shared.sequence.horizon() == inbound.complete)
        {
            exchange.command_time.advance(now.steady);
        }
        state.store.begin_turn(exchange.command_time.get(now));
        state.store.replace_now(now);
    }

    /// Records that this turn has received its input, whose commands must see all blocks that were numbered before now.
    #[inline]
    pub(super) fn note_input(&mut self) {
        self.inbound.input_horizon = self.state.shared.sequence.horizon();
    }

    /// Whether a sequence number has been allocated since the lane last checked for blocks.
    #[inline]
    pub(super) fn has_new_numbers(&self) -> bool {
        self.state.shared.sequence.horizon() > self.inbound.complete
    }

    /// Whether the lane has run all blocks that have been announced to it.
    pub(super) fn has_run_all_blocks(&self) -> bool {
        let mut receivers = self.peers.iter().flatten().map(|it| &it.receiver);
        self.inbound.arrived.is_empty()
            && !self.state.exchange.is_half_run
            && receivers.all(|it| it.has_taken(it.watermark()))
    }

    /// Reads blocks within the time budget of a batch.
    pub(super) fn read_blocks(&mut self) {
        let horizon = self.state.shared.sequence.horizon();
        let was_half_run = std::mem::take(&mut self.state.exchange.is_half_run);
        if horizon > self.inbound.complete {
            self.take_blocks(horizon);
            self.store_is_due |= self.state.apply_freed_memory();
        }
        self.state.exchange.mailer.set_progress(0, false);
        if was_half_run && self.inbound.late_takes != self.state.tasks.locks.late_takes() {
            repeated_reads::report(&mut self.state, self.inbound.running.1, None);
        }
        let present = self.state.store.now();
        if let Some(from) = self.cut_parcel() {
            self.use_command_time();
            self.state.tasks.locks.moments.enter_block(self.state.lane, self.inbound.running.0);
            self.state.finish_cut_parcel(from);
        } else if !self.inbound.arrived.is_empty() {
            self.read_arrived();
        }
        if self.state.store.now().steady < present.steady {
            self.state.store.replace_now(present);
        }
        self.note_progress();
    }

    #[inline]
    fn use_command_time(&mut self) {
        let now = self.state.exchange.command_time.get(self.state.store.now());
        self.state.store.replace_now(now);
    }

    /// Returns the sender of a parcel that was interrupted when its time ran out, if that is a lane of this node.
    #[inline]
    fn cut_parcel(&self) -> Option<LaneId> {
        self.state
            .exchange
            .cut_parcels
            .iter()
            .map(|(from, ..)| *from)
            .find(|from| from.index() < self.peers.len())
    }

    fn note_progress(&mut self) {
        let Inbound { complete, input_horizon, running: (running, _), .. } = self.inbound;
        let reached =
            self.inbound.arrived.front().map_or(complete, |it| complete.min(it.block.number - 1));
        let is_half_run = running > reached || self.cut_parcel().is_some();
        let is_current = (reached >= input_horizon && !is_half_run)
            || !rule::holds(Rule::LocalCommandAwaitsHorizon);
        if is_current {
            self.state.exchange.command_time.advance(self.state.store.now().steady);
        }
        self.state.exchange.mailer.set_progress(reached, is_current);
        self.state.tasks.locks.moments.leave_blocks(self.state.lane, reached);
        self.state.exchange.is_half_run = is_half_run;
        self.inbound.late_takes = self.state.tasks.locks.late_takes();
    }

    fn take_blocks(&mut self, horizon: SequenceNumber) {
        let Self { peers, inbound, state, .. } = self;
        for peer in peers.iter().flatten() {
            let block = peer.receiver.next_address();
            prefetch(block);
            prefetch(block.wrapping_add(size_of::<Block>() - 1));
        }
        inbound.complete = horizon;
        for (index, peer) in peers.iter_mut().enumerate() {
            let Some(Peer { receiver, .. }) = peer else { continue };
            let (from, was_listed) = (LaneId(index as u16), receiver.has_freed_space());
            let room = OPEN_BLOCKS_MAX.get() - inbound.count_of(index);
            let frontier = inbound.frontiers[index].advance(receiver, horizon, room, |block| {
                let number = block.number;
                block.prefetch();
                if from != state.lane {
                    state.metrics.stats.parcels_received += 1;
                    state.metrics.stats.requests_received += u64::from(block.requests());
                }
                inbound.counts[index] += 1;
                let is_earlier = |it: &Arrived| {
                    it.block.number <= number || !rule::holds(Rule::LowestNumberFirst)
                };
                let at = inbound.arrived.partition_point(is_earlier);
                inbound.arrived.insert(at, Arrived { from, block, cursor: Cursor::default() });
                number
            });
            inbound.complete = inbound.complete.min(frontier);
            if !was_listed && receiver.has_freed_space() {
                inbound.senders.push(from);
            }
        }
        inbound.is_stalled = inbound.complete < horizon;
    }

    fn read_arrived(&mut self) {
        let mut arrived = std::mem::take(&mut self.inbound.arrived);
        let mut lookahead = std::mem::take(&mut self.inbound.lookahead);
        let mut prepared = 0;
        for Arrived { block, cursor, .. } in
            arrived.iter().take_while(|it| self.inbound.may_run(it))
        {
            if lookahead.len() >= REQUESTS_AHEAD_MAX.get()
                || (self.is_lent() && !block.suits_guest())
            {
                break;
            }
            lookahead.add(block, cursor, &self.state.store);
            prepared += 1;
        }
        let begun = clock::ticks();
        let mut ticks = begun;
        for _ in 0..prepared {
            if self.cut_parcel().is_some()
                || ticks.wrapping_sub(begun) > self.state.config.batch_ticks
            {
                break;
            }
            let first = &mut arrived[0];
            self.inbound.running = (first.block.number, first.from);
            self.state.tasks.locks.moments.enter_block(self.state.lane, first.block.number);
            self.state.exchange.command_time.advance(first.block.time);
            self.use_command_time();
            if !self.read_block(first, &mut lookahead, begun, &mut ticks) {
                break;
            }
            let Arrived { from, block, .. } = arrived.pop_front().expect("it was just read");
            self.inbound.counts[from.index()] -= 1;
            self.state.exchange.mailer.recycle_buffer(block.into_parts().0);
        }
        lookahead.clear();
        (self.inbound.arrived, self.inbound.lookahead) = (arrived, lookahead);
        records::run_own(&mut self.state);
    }

    /// Runs a block, and returns true if it has reached the end. It stops early if the time is up, or if a parcel from
    /// the same sender has been interrupted.
    #[inline]
    fn read_block(
        &mut self,
        Arrived { from, block, cursor }: &mut Arrived,
        lookahead: &mut Lookahead,
        begun: u64,
        ticks: &mut u64,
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
                    if let LaneMessage::Requests(parcel) = &message
                        && from != self.state.lane
                    {
                        self.state.metrics.stats.requests_received += parcel.requests.len() as u64;
                    }
                    self.handle_message(Envelope { from, message });
                }
            }
            *ticks = clock::ticks();
        }
    }

    /// Posts this turn's blocks. Then wakes, or schedules a guest turn for, each sleeping lane that has got a block or
    /// may be waiting for space in its mailbox to this lane.
    pub(super) fn send_blocks(&mut self) {
        let Self { peers, inbound: Inbound { senders, recipients, .. }, state, .. } = self;
        if !state.exchange.mailer.local_recipients().is_empty() {
            if state.shared.tracking.any() && state.exchange.mailer.is_ordered() {
                state.exchange.mailer.post_relays_for_writes(&state.shared.relays);
            }
            let (counter, now) = (&state.shared.sequence, state.store.now().steady);
            state.exchange.mailer.deliver(peers, counter, now, |to| recipients.push(to));
        }
        if state.exchange.mailer.take_relayed() {
            state.shared.relays.end(&mut state.exchange.relayed);
        }
        if recipients.is_empty() && senders.is_empty() {
            return;
        }
        mailbox::fence_before_waking();
        let was_full = |from: &LaneId| {
            peers[from.index()].as_mut().is_some_and(|peer| peer.receiver.take_was_full())
        };
        recipients.extend(senders.drain(..).filter(was_full));
        while let Some(lane) = self.inbound.recipients.pop() {
            if self.state.shared.lines[lane.index()].doze.take_sleeper() {
                self.owe_or_wake(lane);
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
