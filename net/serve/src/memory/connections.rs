//! This module counts the memory of a lane's connections: all their buffers, for the lane and for the node's client budget
//! (`ClientMemory`), and the commands that are still arriving (`Intake`).

use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_io::ring::{ConnectionId, RECEIVE_BUFFER_BYTES, TICK_MS};
use ringlane_memory::{ClientBudget, NodeMemory, SHORT_BYTES, STALL_MS_MAX, Sharing, controller};

use crate::clients::connection::{Connection, Footprint, Phase};
use crate::clients::replies::SendState;
use crate::memory::catch_up::CatchUp;
use crate::replies::allowance::{Allowances, Depths};

/// Output up to this size is not counted before it is sent. A connection whose footprint is at most this size is not
/// recounted after a send.
pub const SMALL_BYTES: usize = 4 << 10;
/// The bytes that a connection may receive before it can be paused again. The kernel takes up to 32 buffers from a
/// socket at once.
pub(super) const NEXT_BYTES: usize = 32 * RECEIVE_BUFFER_BYTES;

/// An unread pipeline that holds most of the client budget asks for the overdraft at once. If several share the budget,
/// their clients are probably stuck, and keys are evicted for them only after this time.
const SHARED_STALL_MS: u64 = STALL_MS_MAX / 2;

/// The memory of a lane's connections.
pub struct ClientMemory {
    sum: Footprint,
    limit: usize,
    budget: Arc<ClientBudget>,
    /// `SHORT_BYTES` and `SHARED_STALL_MS`. Only simulations change them.
    short_bytes: usize,
    shared_stall_ms: u64,
    pub(super) allowances: Allowances,
    /// The number of offered replies that had not been fetched at the end of the last turn.
    waiting_offers: usize,
    /// The number of ticks at which the budget was not tight. It wraps around.
    calm_ticks: u32,
    /// The node's overdraft and its spare one, if connections of this lane have them.
    overdrafts: [Option<Overdraft>; 2],
    /// The lane is in the budget's queue of lanes with waiting connections.
    pub(super) is_in_queue: bool,
    /// A connection has grown in the budget during this turn.
    pub(super) has_grown: bool,
    pub(super) catch_up: CatchUp,
    /// See `Connection::are_values_copies`.
    pub(super) are_values_copies: bool,
    /// The connection index at which the next search for the largest connections begins.
    pub(super) next_look: usize,
}

/// The two overdrafts of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Which {
    Main,
    Spare,
}

/// A connection of this lane that may exceed the client budget.
#[derive(Clone, Copy)]
struct Overdraft {
    id: ConnectionId,
    /// Its command, transaction or unread pipeline has ended. It takes no more, and keeps the overdraft until its memory
    /// is free.
    is_used_up: bool,
    /// `Session::commands` when it got the overdraft.
    commands: u64,
    /// Its memory when it got the overdraft.
    bytes: usize,
    /// `Session::bytes_in`, and the steady time since which it has not changed.
    silence: Option<(u64, u64)>,
}

impl ClientMemory {
    pub fn new(budget: Arc<ClientBudget>) -> Self {
        Self {
            sum: Footprint::default(),
            limit: 0,
            budget,
            short_bytes: SHORT_BYTES,
            shared_stall_ms: SHARED_STALL_MS,
            allowances: Allowances::default(),
            waiting_offers: 0,
            calm_ticks: 0,
            overdrafts: [None; 2],
            is_in_queue: false,
            has_grown: false,
            catch_up: CatchUp::default(),
            are_values_copies: false,
            next_look: 0,
        }
    }

    pub fn sum(&self) -> Footprint {
        self.sum
    }

    /// Sets the bytes above which connections with much pending output wait for their clients to read, even the one with
    /// the overdraft. Values that are shared with a store count too.
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Whether the transactions and watches of this lane's clients may take so many more bytes.
    pub fn has_room_to_queue(&self, memory: &NodeMemory, bytes: usize) -> bool {
        self.sum.owned + bytes <= controller::room_for_queues(memory)
    }

    /// Whether the connections' buffers have a limit.
    #[inline]
    pub fn is_bounded(&self) -> bool {
        self.limit != usize::MAX
    }

    /// Whether buffers are given back as soon as they are empty.
    #[inline]
    pub fn is_frugal(&self) -> bool {
        self.sum.total() > self.limit / 2 || self.budget.is_tight()
    }

    /// Whether connections with much pending output wait for their clients to read.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.sum.total() > self.limit
    }

    /// Updates the totals with a connection's current footprint, and sets its `is_memory_constrained`.
    #[inline]
    pub fn count(&mut self, connection: &mut Connection) {
        // The buffers of a closing connection are about to be freed, so nobody has to make room for them.
        let is_closing = connection.phase == Phase::Closing;
        let now = if is_closing { Footprint::default() } else { connection.footprint() };
        let before = std::mem::replace(&mut connection.counted, now);
        self.sum.owned = self.sum.owned - before.owned + now.owned;
        self.sum.checked_out = self.sum.checked_out - before.checked_out + now.checked_out;
        connection.are_values_copies = self.are_values_copies;
        let bytes = connection.private_bytes();
        let is_exempt = is_closing || self.is_short(bytes) || self.has_overdraft(connection.id);
        let bytes = if is_exempt { 0 } else { bytes };
        let before = std::mem::replace(&mut connection.budgeted_bytes, bytes);
        self.budget.change(before, bytes);
        self.has_grown |= bytes > before;
        self.tell(connection);
    }

    /// Tells a connection whether buffer memory is short, in which case it uses smaller buffers.
    #[inline]
    pub fn tell(&self, connection: &mut Connection) {
        connection.is_memory_constrained = self.is_over() || self.must_wait(connection);
        connection.is_budget_tight = self.budget.is_tight() && !self.has_overdraft(connection.id);
        connection.is_crowded_out = self.allowances.is_crowded_for(connection.reply_bytes);
        let is_rationed = self.is_rationed();
        connection.pipeline_bytes = self.allowances.pipeline_bytes(is_rationed);
        if is_rationed {
            connection.start_slowly(self.calm_ticks);
        }
    }

    /// Removes a closed connection from the totals.
    pub fn forget(&mut self, connection: &Connection) {
        self.sum.owned -= connection.counted.owned;
        self.sum.checked_out -= connection.counted.checked_out;
        self.budget.change(connection.budgeted_bytes, 0);
    }
}

/// The node's client budget.
impl ClientMemory {
    #[inline]
    pub fn budget(&self) -> &ClientBudget {
        &self.budget
    }

    #[inline]
    pub fn is_spent(&self) -> bool {
        self.budget.is_spent()
    }

    /// Whether pipelines await as little as possible. In a burst, the budget has room for a moment whenever a reply
    /// has been sent. That room belongs to the replies that wait at their owners, and not to further requests.
    #[inline]
    fn is_rationed(&self) -> bool {
        self.is_spent() || (self.waiting_offers > 0 && self.budget.is_tight())
    }

    #[inline]
    pub fn is_short(&self, bytes: usize) -> bool {
        bytes <= self.short_bytes
    }

    /// Whether the connection with the overdraft could do without it, if it holds so many bytes.
    pub fn would_fit(&self, bytes: usize) -> bool {
        self.is_short(bytes) || self.budget.used().saturating_add(bytes) < self.budget.limit()
    }

    /// Lets the long output that a connection is about to send share its memory with equal ones. Pushes are left alone,
    /// because invalidations may still be merged into them.
    #[cold]
    pub fn share_output(&mut self, connection: &mut Connection) {
        if self.budget.is_tight() && !connection.is_bound() {
            let send = &mut connection.pending_send;
            send.is_original =
                self.budget.equal_outputs().share(&mut send.buffer) == Sharing::Original;
            self.count(connection);
        }
    }

    /// Whether a connection uses the budget, and may take no more memory now.
    #[inline]
    pub fn must_wait(&self, connection: &Connection) -> bool {
        match self.overdraft_of(connection.id) {
            Some(overdraft) => overdraft.is_used_up,
            None => connection.budgeted_bytes > 0 && self.is_spent(),
        }
    }

    /// Whether a connection has to wait before it gets a long reply.
    pub fn lacks_room_for(&self, id: ConnectionId) -> bool {
        self.overdraft_of(id).map_or(self.is_spent(), |it| it.is_used_up)
    }

    /// Returns the length from which a reply that the lane copies for its own client has to wait for the budget.
    #[inline]
    pub fn reply_bytes_max(&self) -> usize {
        if self.is_spent() { self.short_bytes } else { usize::MAX }
    }

    /// Returns the depths for commands that make so many `requests` each, after the lane has made `sent` in all.
    #[inline]
    pub fn depths(&mut self, sent: u64, requests: usize) -> Depths {
        self.allowances.set_sent(sent);
        self.allowances.depths(requests, self.is_rationed())
    }

    /// Returns the depth for a transaction, which is one of so many `unanswered` ones. One that exceeds its allowance runs
    /// twice, so it gets none while there is ample room.
    #[inline]
    pub fn transaction_depth(&self, unanswered: usize) -> u8 {
        let may_run_short = self.is_bounded() && (unanswered > 1 || self.budget.is_at_floor());
        if may_run_short || self.budget.is_tight() {
            self.allowances.transaction_depth(unanswered, self.is_spent())
        } else {
            0
        }
    }

    /// Shares the room for replies with so many lanes until the next tick counts those that have connections. A lane calls
    /// this for each connection that it gets, because a burst may reach all lanes between two ticks.
    pub fn expect_connections_on(&mut self, lanes: usize) {
        self.allowances.share_room(lanes);
    }

    /// Counts a reply from another lane.
    #[inline]
    pub fn note_replies(&mut self, count: usize) {
        self.allowances.note_replies(count);
    }

    /// Takes the room that the budget has left for replies, after the lane has made `sent` requests in all.
    #[inline]
    pub fn end_turn(&mut self, sent: u64, waiting_offers: usize) {
        self.waiting_offers = waiting_offers;
        self.allowances.end_turn(sent, self.budget.room_in_flight());
    }

    pub fn tick(&mut self) {
        self.allowances.tick();
        self.calm_ticks = self.calm_ticks.wrapping_add((!self.budget.is_tight()).into());
    }

    #[cfg(test)]
    pub fn lower_limits(&mut self, short_bytes: usize) {
        (self.short_bytes, self.shared_stall_ms) = (short_bytes, 0);
    }

    /// Returns how long a client that writes without reading waits before it asks for the overdraft.
    pub fn unread_wait_ms(&self, connection: &Connection) -> u64 {
        let holds_most = connection.budgeted_bytes > self.budget.used() / 4 * 3;
        if holds_most { 0 } else { self.shared_stall_ms }
    }

    #[inline]
    pub fn overdraft(&self, which: Which) -> Option<ConnectionId> {
        self.overdrafts[which as usize].map(|it| it.id)
    }

    #[inline]
    pub fn has_any_overdraft(&self) -> bool {
        self.overdrafts[0].is_some() | self.overdrafts[1].is_some()
    }

    #[inline]
    fn overdraft_of(&self, id: ConnectionId) -> Option<&Overdraft> {
        self.has_any_overdraft().then(|| self.overdrafts.iter().flatten().find(|it| it.id == id))?
    }

    #[inline]
    fn overdraft_of_mut(&mut self, id: ConnectionId) -> Option<&mut Overdraft> {
        self.overdrafts.iter_mut().flatten().find(|it| it.id == id)
    }

    #[inline]
    pub fn has_overdraft(&self, id: ConnectionId) -> bool {
        self.overdraft_of(id).is_some()
    }

    pub fn is_overdraft_used_up(&self, id: ConnectionId) -> bool {
        self.overdraft_of(id).is_some_and(|it| it.is_used_up)
    }

    /// Whether a connection's pushes have grown too much since it got the overdraft.
    pub fn has_outgrown_overdraft(&self, connection: &Connection) -> bool {
        self.overdraft_of(connection.id).is_some_and(|it| {
            connection.pushed_bytes.saturating_sub(it.bytes) > self.budget.overdrawn_pushes_max()
        })
    }

    /// Gives a connection an overdraft, and returns false if another has it.
    pub fn begin_overdraft(&mut self, connection: &mut Connection, which: Which) -> bool {
        let is_taken = !self.has_overdraft(connection.id)
            && match which {
                Which::Main => self.budget.take_overdraft(),
                Which::Spare => self.budget.take_spare(),
            };
        if is_taken {
            self.overdrafts[which as usize] = Some(Overdraft {
                id: connection.id,
                is_used_up: false,
                commands: connection.session.commands,
                bytes: connection.private_bytes(),
                silence: None,
            });
            connection.forget_stall();
            self.count(connection);
        }
        is_taken
    }

    /// Uses up the overdraft once its connection has no output left, and has run a command or `has_sent` a reply.
    #[inline]
    pub fn note_progress(&mut self, connection: &Connection, has_sent: bool) {
        if let Some(overdraft) = self.overdraft_of_mut(connection.id) {
            let has_run = connection.session.commands != overdraft.commands
                && connection.output_len() <= SMALL_BYTES
                && connection.pending_send.send_state != SendState::Waiting;
            overdraft.is_used_up |= connection.transaction.is_none()
                && (has_run || (has_sent && connection.input.parser.is_idle()));
        }
    }

    pub fn renew_overdraft(&mut self, connection: &mut Connection) {
        self.overdraft_of_mut(connection.id).into_iter().for_each(|it| it.is_used_up = false);
        self.tell(connection);
    }

    /// Whether the connection with the overdraft has sent nothing for too long while others wait. Its program may be
    /// blocked in a write to one of those, or its command may wait behind one of theirs.
    pub fn is_abandoned(&mut self, connection: &Connection, now_ms: u64) -> bool {
        let Some(overdraft) = self.overdraft_of_mut(connection.id) else { return false };
        let received = connection.session.bytes_in;
        overdraft.silence.take_if(|(bytes, _)| *bytes != received);
        let (_, since_ms) = *overdraft.silence.get_or_insert((received, now_ms));
        // A connection that has been finishing long commands will probably finish this one, so it lengthens no wait.
        let (bytes, first_bytes) = (connection.private_bytes(), overdraft.bytes);
        let is_trusted = connection.has_sent_long_commands();
        let silence_ms_max = if is_trusted { 0 } else { self.budget.silence_ms_max() };
        let is_abandoned = self.budget.is_awaited()
            && now_ms.saturating_sub(since_ms) >= silence_ms_max.clamp(TICK_MS, 2 * STALL_MS_MAX);
        if is_abandoned && !is_trusted {
            self.budget.note_abandoned(bytes.saturating_sub(first_bytes));
        }
        is_abandoned
    }

    /// Returns the lanes that have to be woken.
    pub fn end_overdraft(
        &mut self,
        connection: Option<&mut Connection>,
        which: Which,
    ) -> Vec<LaneId> {
        if self.overdrafts[which as usize].take().is_some_and(|it| it.is_used_up)
            && which == Which::Main
        {
            self.budget.note_finished();
        }
        if let Some(connection) = connection {
            self.count(connection);
        }
        if which == Which::Spare {
            return self.budget.return_spare();
        }
        self.budget.return_overdraft();
        Vec::new()
    }
}

/// The commands of a lane that are still arriving.
#[derive(Default)]
pub struct Intake {
    pub(super) bytes: usize,
    /// The part of `bytes` on its way to other lanes.
    pub(super) forwarded: usize,
    /// The bytes that have left `forwarded` since `take_answered` was last called.
    pub(super) answered: usize,
    pub(super) limit: usize,
    /// The connections of all lanes together could receive more at once than the client budget allows.
    pub(super) is_node_crowded: bool,
    /// The index of the connection that was last checked for a command to discard.
    pub(super) next_check: usize,
}

impl Intake {
    /// Bytes that unfinished commands take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the number of bytes that the lane's connections may receive before the client budget has counted them.
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// Takes the number of the node's connections, and the limit of its client budget.
    pub fn note_clients(&mut self, connections: usize, budget_bytes: usize) {
        self.is_node_crowded = connections.saturating_mul(NEXT_BYTES) > budget_bytes;
    }

    /// Counts a connection whose unfinished commands took `before` bytes and take `after` now.
    pub fn changed(&mut self, before: usize, after: usize) {
        self.bytes = self.bytes - before + after;
    }

    /// Counts large arguments that were sent to another lane.
    pub fn forward(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.forwarded += bytes;
    }

    /// Stops counting the large arguments of commands that other lanes have answered.
    pub fn answered(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.forwarded -= bytes;
        self.answered = self.answered.saturating_add(bytes);
    }

    pub(super) fn take_answered(&mut self) -> usize {
        std::mem::take(&mut self.answered)
    }

    /// Whether so little memory is left that connections may receive only one buffer at a time. Otherwise the kernel
    /// delivers everything that a socket holds before the connection can be paused.
    pub fn is_tight(&self) -> bool {
        self.bytes > self.limit / 2
    }

    /// Returns whether `is_tight` would be false after adding `bytes`.
    pub fn has_ample_room_for(&self, bytes: usize) -> bool {
        self.bytes + bytes <= self.limit / 2
    }

    /// Bytes on their way to other lanes.
    pub fn forwarded(&self) -> usize {
        self.forwarded
    }
}
