//! A client connection holds a socket, its input, and its replies in request order. It executes nothing itself; the
//! lane does that.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd, RawFd};

use ringlane_base::Millis;
use ringlane_cluster_copies::Level;
use ringlane_command::{CommandSpec, Flags, Run, table};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::{ConnectionId, GENERATION_MASK, RECEIVE_BUFFER_BYTES};
use ringlane_io::socket::{Socket, Tls};
use ringlane_memory::SHORT_BYTES;
use ringlane_message::lane_message::Migrant;
use ringlane_metrics::names::command_name;
use ringlane_pubsub::Subscriptions;
use ringlane_session::{DataUse, Session};
use ringlane_tracking::Tracking;

use crate::caching::policy::LateReads;
use crate::clients::input::{BACKLOG_BYTES_MAX, INPUT_PAUSE_BYTES, Input};
use crate::clients::parked::{Reason, Reasons};
use crate::clients::replies::{PendingSend, Replies, SendState};
use crate::clients::upstream::Upstream;
use crate::multi::queue::Transaction;
use crate::replies::allowance::{UNASKED_BYTES_MAX, UNASKED_BYTES_MIN};
use crate::replies::offers::Offered;
use crate::wait::held_leases::HeldLeases;

/// The maximum number of outstanding replies of a connection. At this limit, its input is no longer executed.
pub const PLACES_MAX: Threshold = Threshold::new(4096, 6);
/// A connection may await this many replies, however long the last one was.
const PLACES_MIN: usize = 4;
/// The long arguments of a connection that may be on their way to other lanes, where they can no longer wait.
const FORWARDED_BYTES_MAX: usize = 4 << 20;
/// The same for imports and long writes while the cold file or compression sets their pace.
const IMPORT_BYTES_MAX: usize = 128 << 10;
/// The reply length that is assumed until the first reply arrives.
const FIRST_REPLY_BYTES: usize = 512;
/// The window at a slow start.
const SLOW_START_PLACES: u16 = 32;
/// The least that is assumed for each value of an MGET, whose connection may have got only short replies so far.
const VALUE_BYTES_MIN: usize = 32;
/// An MGET of no more keys than this never holds more than `SHORT_BYTES` before it fetches a value.
const FEW_PARTS_MAX: usize = SHORT_BYTES / UNASKED_BYTES_MIN;
/// The amount of pending output at which a connection's commands pause; see `output_pause_bytes`.
const OUTPUT_PAUSE_BYTES: Threshold = Threshold::new(1 << 20, 200);
/// Replaces `OUTPUT_PAUSE_BYTES` while the client budget is tight.
const TIGHT_OUTPUT_PAUSE_BYTES: usize = 64 << 10;
/// Replaces `OUTPUT_PAUSE_BYTES` while client buffers take much of `maxmemory`. The newest reply is not counted, so it
/// may have any length.
pub const CONSTRAINED_OUTPUT_PAUSE_BYTES: usize = 4 << 10;
/// Replaces `PLACES_MAX` while buffers take much of `maxmemory`, because the length of another lane's reply is unknown.
const CONSTRAINED_PLACES_MAX: usize = 1;
/// The most pending output for a connection that has not authenticated (CVE-2025-21605).
pub const UNAUTHENTICATED_OUTPUT_BYTES_MAX: usize = 1024;
/// The limit on output that is withheld so that it can share a send with later replies from other lanes.
const WITHHELD_BYTES_MAX: Threshold = Threshold::new(16 << 10, 40);
/// The maximum size of one send. The lane waits while the kernel copies the bytes, so a long reply is split.
pub const SEND_BYTES_MAX: Threshold = Threshold::new(256 << 10, 2000);
/// The maximum number of slices in one vectored send.
pub const SEND_PIECES_MAX: usize = 64;
/// A buffer that has grown beyond this is not kept for reuse.
pub const KEEP_BYTES_MAX: usize = 64 << 10;

/// The lifecycle state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Open,
    /// Nothing more is read or executed. The connection closes once its output has been sent.
    Draining,
    /// Receiving and sending are being cancelled; then the socket closes.
    Closing,
}

bitflags::bitflags! {
    /// The lane's work lists that currently contain a connection.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Lists: u8 {
        /// Connections with input to parse.
        const READY = 1;
        /// Connections whose input is in the batch that is being planned or executed.
        const BATCH = 1 << 1;
        /// Connections with output to send.
        const DIRTY = 1 << 2;
        /// Connections whose output waits for other lanes' replies.
        const WITHHELD = 1 << 3;
    }
}

/// A script that is deferred in a pipeline would have to run as soon as any other client reads its key. A connection therefore
/// waits for each script that may have a long reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptPace {
    /// The connection has not sent a script yet.
    First,
    /// The script that is being dispatched is awaited.
    Awaited,
    /// A script is awaited if the last reply was long.
    ByLastReply,
}

/// The start of a period in which a client has kept the server waiting: the steady time, and the bytes that had passed.
#[derive(Clone, Copy)]
struct Stall {
    since_ms: u64,
    progress: u64,
}

/// One client's connection.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
pub struct Connection {
    pub id: ConnectionId,
    /// None for a client that is a thread of this process and runs a single command.
    pub socket: Option<Socket>,
    /// The client has sent SHUTDOWN, and its socket stays open until the data is on disk.
    pub awaits_last_save: bool,
    /// CLIENT KILL closes the connection once the commands that it has begun are finished.
    pub is_killed: bool,
    /// Set once a closed connection is kept only for the replies to its writes; see `settling::linger`.
    pub lingers_until: Option<Millis>,
    pub caller: Option<flume::Sender<ReplyBuffer>>,
    pub session: Session,
    /// Commands queued since MULTI, until EXEC, DISCARD or RESET.
    pub transaction: Option<Box<Transaction>>,
    pub input: Input,
    pub replies: Replies,
    /// Replies that are being sent.
    pub pending_send: PendingSend,
    pub phase: Phase,
    pub parked: Reasons,
    pub lists: Lists,
    /// A multishot receive is active on the socket.
    pub receiving: bool,
    /// All requests to the kernel have been cancelled; their last completions are still to come.
    pub cancelled: bool,
    /// Bytes of the connection's buffers, as last counted.
    pub counted: Footprint,
    /// The memory of its watched keys on all lanes, including those that a long WATCH has yet to send.
    pub watch_bytes: usize,
    /// Client buffer memory was scarce when the connection was last counted, so only little output may be pending.
    pub is_memory_constrained: bool,
    /// The bytes with which the connection counts in the client budget.
    pub budgeted_bytes: usize,
    /// The long values in its replies may have been decompressed or read from a cold file, so no store shares them.
    pub are_values_copies: bool,
    /// When a tick first found it waiting for the budget, by the steady clock. It is reset once it has nothing pending.
    pub waits_since_ms: Option<u64>,
    /// Whether its scripts are sent to their lanes alone, without later commands behind them.
    pub script_pace: ScriptPace,
    /// The bytes of pushes in the output.
    pub pushed_bytes: usize,
    /// Set while some of its replies wait at their owners, or have been fetched from there.
    pub offered: Option<Box<Offered>>,
    /// The lane awaits so many replies that this connection may await only one.
    pub is_crowded_out: bool,
    pub is_budget_tight: bool,
    /// The bytes of replies that it may await from other lanes.
    pub pipeline_bytes: usize,
    /// The replies that may be outstanding after an import or a slow start. It grows with each reply.
    growing_window: u16,
    /// `ClientMemory::calm_ticks` at its last slow start.
    calm_ticks: Option<u32>,
    /// The length of the last reply that came from another lane, or of a longer one that is expected.
    pub reply_bytes: usize,
    /// Bytes of large arguments and transactions that were sent to other lanes since the last time when no reply was owed.
    pub forwarded: usize,
    /// While replies are outstanding, a bit for each slot, modulo 64, that their commands may use. Reads of these slots
    /// bypass hot copies.
    pub busy_slots: u64,
    /// Outstanding reads that may run again later, so that this connection's later writes must wait for them.
    pub late_reads: LateReads,
    pub leases: HeldLeases,
    /// Set while a blocking command is in progress: the sequence number of its reply, and the lane on which it waits.
    pub blocked: Option<(u32, ringlane_base::LaneId)>,
    /// The last CLIENT UNBLOCK of this connection, with the sequence number of the reply that it was meant for.
    pub unblocked: Option<(u32, ringlane_message::waits::Unblock)>,
    /// The lane that takes over this connection once its receive has ended.
    pub leaving_for: Option<ringlane_base::LaneId>,
    /// When the output passed the soft limit, by the steady clock; None while it is below.
    pub above_soft_since_ms: Option<u64>,
    /// The part of `Session::bytes_in` that completed sends have made up for.
    answered_bytes_in: u64,
    /// The bytes of large values that arrived from other lanes when the output was already full. Local commands would
    /// have been paused instead, so `client-output-buffer-limit` ignores these bytes as long as the client keeps
    /// reading.
    pub early_bytes: usize,
    /// Set while the client keeps the server waiting; see `stalled_ms`.
    stall: Option<Stall>,
    /// Channels and patterns that the client is subscribed to.
    pub listening: Option<Box<Subscriptions>>,
    /// The client has sent MONITOR.
    pub monitor: bool,
    /// Set if the client uses client-side caching (`CLIENT TRACKING`).
    pub tracking: Option<Box<Tracking>>,
    /// Another connection has its invalidations sent here.
    pub is_redirect_target: bool,
    /// The client has published to other nodes. If it moved to another lane, its next messages could overtake those in
    /// flight.
    pub has_published: bool,
    /// The connection has already tried to leave a crowded lane before a command that pins it there, such as SUBSCRIBE.
    /// It tries only once.
    pub was_dispersed: bool,
    /// The reply to a script may be outstanding. A command that may publish then waits, so that it cannot overtake the
    /// script's messages.
    pub may_be_owed_script: bool,
    /// The connection has been parked for `Reason::Messages`, so its next command is not.
    pub has_waited_for_room: bool,
    /// Set once the client is relayed to the primary.
    pub upstream: Option<Box<Upstream>>,
}

impl Connection {
    pub fn new(id: ConnectionId, socket: Option<Socket>, session: Session) -> Self {
        Self {
            id,
            socket,
            awaits_last_save: false,
            is_killed: false,
            lingers_until: None,
            caller: None,
            session,
            transaction: None,
            input: Input::default(),
            replies: Replies::default(),
            pending_send: PendingSend::default(),
            phase: Phase::Open,
            parked: Reasons::default(),
            lists: Lists::default(),
            receiving: false,
            cancelled: false,
            watch_bytes: 0,
            counted: Footprint::default(),
            is_memory_constrained: false,
            budgeted_bytes: 0,
            are_values_copies: false,
            waits_since_ms: None,
            script_pace: ScriptPace::First,
            pushed_bytes: 0,
            offered: None,
            is_crowded_out: false,
            is_budget_tight: false,
            pipeline_bytes: UNASKED_BYTES_MAX,
            growing_window: u16::MAX,
            reply_bytes: FIRST_REPLY_BYTES,
            calm_ticks: None,
            forwarded: 0,
            busy_slots: 0,
            late_reads: LateReads::default(),
            leases: HeldLeases::default(),
            blocked: None,
            unblocked: None,
            leaving_for: None,
            above_soft_since_ms: None,
            answered_bytes_in: 0,
            early_bytes: 0,
            stall: None,
            listening: None,
            monitor: false,
            tracking: None,
            is_redirect_target: false,
            has_published: false,
            was_dispersed: false,
            may_be_owed_script: false,
            has_waited_for_room: false,
            upstream: None,
        }
    }

    /// Whether other lanes refer to the connection by its id on this lane, so that it cannot move.
    #[inline]
    pub fn is_bound(&self) -> bool {
        // This is checked for all input, so it uses one branch rather than four.
        self.listening.is_some() | self.monitor | self.tracking.is_some() | self.is_redirect_target
    }

    /// True if the client receives pushes, so that its input must pass the push barrier.
    #[inline]
    pub fn receives_pushes(&self) -> bool {
        self.is_bound() || self.input.arrivals_waiting > 0
    }

    /// True if some commands may be refused, because the client is subscribed or has sent MONITOR.
    #[inline]
    pub fn is_restricted(&self) -> bool {
        self.listening.is_some() || self.monitor
    }

    /// For a command at `quorum` or `strong`, returns whether a majority of the replicas is enough to release its
    /// reply. Returns `None` if the command does not use any data now. A read needs all replicas, to see every `quorum`
    /// write.
    pub fn required_acks(&self, spec: &CommandSpec, level: Level) -> Option<bool> {
        let writes = match &self.transaction {
            Some(queued) if spec.flags.contains(Flags::RUNS_QUEUED) => {
                queued.writing().next().is_some()
            }
            None if matches!(spec.run, Run::Store(_)) => spec.may_replicate(),
            Some(_) | None => return None,
        };
        Some(writes && level == Level::Quorum)
    }

    pub fn last_command(&self) -> Option<&'static CommandSpec> {
        self.session.last_command.and_then(|id| table::find(command_name(id).as_bytes()))
    }

    /// Whether a command is queued until EXEC.
    #[inline]
    pub fn queues(&self, spec: &CommandSpec) -> bool {
        self.transaction.is_some() && spec.is_queued()
    }

    /// Returns whether a command reads or writes data. For EXEC, this depends on the queued commands.
    pub fn data_use(&self, spec: &CommandSpec) -> DataUse {
        let queued = self.transaction.iter().filter(|_| spec.flags.contains(Flags::RUNS_QUEUED));
        let writes = queued
            .flat_map(|it| it.writing())
            .any(|(spec, _)| DataUse::of(spec) == DataUse::Writes);
        if writes { DataUse::Writes } else { DataUse::of(spec) }
    }

    /// Whether the connection has state or unfinished commands that depend on the cluster's layout.
    pub fn depends_on_layout(&self) -> bool {
        self.replies.places_waiting() > 0
            || self.replies.requires_acks()
            || self.pending_send.send_state == SendState::Unconfirmed
            || self.transaction.is_some()
            || self.tracking.is_some()
            || !self.session.watched.is_empty()
    }

    /// In the layout `single`, whether the connection has to close when this node is not the primary.
    pub fn depends_on_primary(&self) -> bool {
        self.session.uses_primary
            || self.is_bound()
            || self.transaction.is_some()
            || !self.session.watched.is_empty()
    }

    /// Whether the client is relayed, and reading from the primary is paused until pending output has been sent.
    #[inline]
    pub fn has_paused_upstream(&self) -> bool {
        self.upstream.as_ref().is_some_and(|upstream| !upstream.is_receiving())
    }

    pub fn socket(&self) -> RawFd {
        self.socket.as_ref().map_or(-1, AsRawFd::as_raw_fd)
    }

    #[inline]
    pub fn is_encoded(&self) -> bool {
        self.socket.as_ref().is_some_and(Socket::is_encoded)
    }

    /// Whether a memcached client has sent requests that have yet to be translated to RESP.
    pub fn has_untranslated_requests(&self) -> bool {
        self.session.translator.as_ref().is_some_and(|it| it.has_untranslated())
    }

    #[inline]
    pub fn tls(&mut self) -> Option<&mut Tls> {
        self.socket.as_mut()?.tls()
    }

    /// Whether the client is relayed from or to this node over a socket of its own, without TLS.
    pub fn has_plain_relay(&self) -> bool {
        let is_plain = |socket: &Socket| !socket.is_encrypted() && !socket.is_channel();
        (self.session.is_relayed && self.socket.as_ref().is_some_and(is_plain))
            || self.upstream.as_ref().is_some_and(|it| is_plain(it.socket()))
    }

    /// Whether another node relays the client over a trunk, which belongs to this lane.
    pub fn is_on_channel(&self) -> bool {
        self.socket.as_ref().is_some_and(Socket::is_channel)
    }

    /// Whether reading should pause because too much input is waiting to be executed. An incomplete command does not
    /// count, because the parser needs the rest of it.
    pub fn input_is_full(&self) -> bool {
        if self.parked.has(Reason::MemoryCredit) {
            return true;
        }
        if let Some(translator) = &self.session.translator {
            // A client may write a long pipeline before it reads any reply, so allow more input while its socket is
            // full.
            let waits_for_client =
                self.pending_send.send_state == SendState::Waiting && !self.is_memory_constrained;
            let bytes_max =
                if waits_for_client { BACKLOG_BYTES_MAX.get() } else { INPUT_PAUSE_BYTES.get() };
            if translator.waiting_bytes() >= bytes_max {
                return true;
            }
        }
        if self.is_memory_constrained && (self.waits_for_client_read() || self.upstream.is_some()) {
            return !self.input.is_empty();
        }
        // Keep reading until the backlog is full: most clients write a whole pipeline before they read any reply, and
        // only a read detects that a blocked client has disconnected.
        let waits_for_client =
            self.output_len() >= self.output_bytes_max() || self.blocked.is_some();
        if waits_for_client
            && !self.is_memory_constrained
            && rule::holds(Rule::ReadBesideUnreadReplies)
        {
            return self.input.is_backlog_full();
        }
        let waits = if self.may_execute() { self.input.unseen() } else { self.input.len() };
        waits >= INPUT_PAUSE_BYTES.get()
    }

    /// Whether reading from the connection is paused for lack of memory. A client that writes all its requests before
    /// it reads any reply would then wait forever.
    pub fn lacks_memory(&self) -> bool {
        self.is_memory_constrained && self.input_is_full()
    }

    /// Whether the client has begun a command or a transaction that has not run. For a relayed client, only the primary
    /// knows that.
    pub fn is_within_request(&self) -> bool {
        self.upstream.is_none()
            && (self.input.arriving > 0
                || self.transaction.is_some()
                || self.session.translator.as_ref().is_some_and(|it| it.waiting_bytes() > 0))
    }

    /// Whether the commands that the client has finished were long on average.
    pub fn has_sent_long_commands(&self) -> bool {
        let queued = self.transaction.as_ref().map_or(0, |it| it.bytes());
        let unfinished = self.input.parser.taken_bytes() + self.input.len() + queued;
        self.session.bytes_in.saturating_sub(unfinished as u64)
            > self.session.commands.max(1).saturating_mul(SHORT_BYTES as u64)
    }

    /// Whether input of the client is about to be relayed.
    pub fn awaits_relay(&self) -> bool {
        match &self.upstream {
            Some(upstream) => !upstream.wants_input() || !self.input.is_empty(),
            None => self.parked.has(Reason::Primary),
        }
    }

    /// Returns for how many milliseconds the client has read none of its replies, or has sent no more of its request. The
    /// time counts from the first call that has found that.
    pub fn stalled_ms(&mut self, now_ms: u64) -> u64 {
        let is_for_client =
            self.is_within_request() && self.is_answered() && self.parked == Reasons::default();
        let progress = if self.pending_send.send_state == SendState::Waiting {
            // A send completes only when much of the socket's buffer is free, which takes a slow reader long.
            let queued = self.socket.as_ref().filter(|it| !it.is_channel()).map_or(0, unsent_bytes);
            Some(self.session.bytes_out.wrapping_sub(queued))
        } else {
            is_for_client.then_some(self.session.bytes_in)
        };
        let known = self.stall.filter(|stall| Some(stall.progress) == progress);
        self.stall = known.or(progress.map(|progress| Stall { since_ms: now_ms, progress }));
        self.stall.map_or(0, |stall| now_ms.saturating_sub(stall.since_ms))
    }

    /// Whether the last call of `stalled_ms` has found a stall that began before this time.
    pub fn has_stalled_before(&self, ms: u64) -> bool {
        self.stall.is_some_and(|stall| stall.since_ms < ms)
    }

    /// Whether `stalled_ms` has found the client silent within a request, and it has sent nothing since.
    pub fn is_silent(&self) -> bool {
        self.pending_send.send_state != SendState::Waiting
            && self.stall.is_some_and(|stall| stall.progress == self.session.bytes_in)
    }

    pub fn forget_stall(&mut self) {
        self.stall = None;
    }

    /// Whether the client has sent bytes that have not been read from the socket.
    pub fn has_unread_input(&self) -> bool {
        if self.is_on_channel() {
            // A relay channel keeps delivering bytes to the input buffer until its flow-control credit is used up, so
            // the unread bytes are there rather than in a socket.
            return self.input.len() >= RECEIVE_BUFFER_BYTES;
        }
        let unread = |socket| rustix::io::ioctl_fionread(socket).is_ok_and(|bytes| bytes > 0);
        self.socket.as_ref().is_some_and(unread)
    }

    /// The buffers that hold output.
    fn buffers(&self) -> impl Iterator<Item = &ReplyBuffer> {
        self.replies.buffers().into_iter().chain([&self.pending_send.buffer])
    }

    /// Adds a push message to the output; see `Replies::push`.
    pub fn push(&mut self, message: &ReplyBuffer) {
        let passed =
            self.blocked.map(|(place, _)| place).or_else(|| self.listening.as_ref()?.place());
        self.replies.push(message, passed);
        self.pushed_bytes += message.len();
    }

    /// Whether its socket is full, and the pushes that wait for it count in the client budget.
    #[inline]
    pub fn lags_behind_pushes(&self) -> bool {
        self.budgeted_bytes > 0
            && self.has_long_pushes()
            && self.pending_send.send_state == SendState::Waiting
    }

    /// Whether the pushes in the output are enough to count in the client budget.
    pub fn has_long_pushes(&self) -> bool {
        self.pushed_bytes > SHORT_BYTES
    }

    /// Whether the confirmations so far leave the client with a subscription.
    pub fn is_subscribed(&self) -> bool {
        self.listening.as_ref().is_some_and(|it| it.is_subscribed())
    }

    /// Bytes of the messages that wait behind confirmations, which `output_len` does not include.
    #[inline]
    pub fn held_messages_len(&self) -> usize {
        self.listening.as_ref().map_or(0, |it| it.held_output_len())
    }

    /// Bytes of output that the kernel has not taken yet.
    pub fn output_len(&self) -> usize {
        self.replies.len() + self.pending_send.waiting()
    }

    /// `output_len` without the replies that wait behind one that is still owed.
    pub fn sendable_len(&self) -> usize {
        self.replies.output.len() + self.pending_send.waiting()
    }

    /// Whether the client has to read before more replies are fetched. A completed send ends this.
    pub fn is_backed_up(&self) -> bool {
        self.sendable_len() >= self.output_pause_bytes().max(self.output_bytes_max())
            || (self.is_memory_constrained && self.pending_send.send_state == SendState::Waiting)
    }

    /// Returns `output_len` without the longest large value. The limit on pending output uses this, so that a single
    /// value of any size can be sent.
    pub fn output_len_without_largest_value(&self) -> usize {
        let longest = self.buffers().map(ReplyBuffer::longest_blob).max().unwrap_or(0);
        (self.output_len() + self.held_messages_len()).saturating_sub(longest)
    }

    /// Bytes of memory that the connection takes, shared values not included.
    pub fn memory(&self) -> usize {
        size_of::<Self>()
            + self.footprint().owned
            + self.listening.as_ref().map_or(0, |it| it.bytes())
    }

    /// Memory of the connection's buffers.
    #[inline]
    pub fn footprint(&self) -> Footprint {
        let owned = self.input.capacity()
            + self.input.parser.pending_bytes()
            + self.buffers().map(|buffer| buffer.bytes.capacity()).sum::<usize>()
            + self.replies.place_bytes()
            + self.socket.as_ref().map_or(0, Socket::memory_bytes)
            + self.session.translator.as_ref().map_or(0, |it| it.memory_bytes())
            + self.upstream.as_ref().map_or(0, |it| it.buffer_bytes())
            + self.watch_bytes
            + self.transaction.as_ref().map_or(0, |it| it.bytes());
        Footprint { owned, checked_out: self.buffers().map(ReplyBuffer::blob_bytes).sum() }
    }

    /// Returns the memory that the connection has been counted with, without the values that it shares with a store. Replies
    /// that have been fetched count before they arrive, and twice, because they are copied on their way. So does the next
    /// growth of a long argument, because the receive that causes it is under way before the connection can wait.
    #[inline]
    pub fn private_bytes(&self) -> usize {
        let Footprint { owned, checked_out } = self.counted;
        let values = if checked_out == 0 || self.are_values_copies || self.pending_send.is_original
        {
            checked_out
        } else {
            self.buffers().map(ReplyBuffer::private_blob_bytes).sum()
        };
        owned
            + values
            + self.forwarded
            + self.input.parser.next_growth_bytes()
            + self.offered.as_ref().map_or(0, |it| 2 * it.fetched_bytes())
    }

    /// Frees spare capacity of the input buffer if the buffer is empty, or if it is less than half full and commands
    /// are paused until the client reads.
    pub fn release_spare_input(&mut self) {
        let (waits, has) = (self.input.len(), self.input.capacity());
        let much = has > 2 * waits && self.waits_for_client_read();
        if has > 0 && (waits == 0 || much) && !self.lists.contains(Lists::BATCH) {
            self.input.bytes = self.input.bytes[self.input.start..].to_vec();
            self.input.seen = self.input.seen.saturating_sub(self.input.start);
            self.input.start = 0;
        }
    }

    /// Returns the amount of pending output at which commands pause. The limit grows by each received byte that no
    /// send has made up for. Replies that are no longer than their commands therefore never pause a client that is not
    /// reading, and longer ones take no more memory than the buffered commands would. Once the input backlog is full,
    /// there is no limit, and commands run until `client-output-buffer-limit` closes the connection.
    #[inline]
    pub fn output_pause_bytes(&self) -> usize {
        if self.is_memory_constrained {
            CONSTRAINED_OUTPUT_PAUSE_BYTES
        } else if self.input.is_backlog_full() {
            usize::MAX
        } else {
            self.output_bytes_max() + (self.session.bytes_in - self.answered_bytes_in) as usize
        }
    }

    #[inline]
    fn output_bytes_max(&self) -> usize {
        if self.is_budget_tight {
            TIGHT_OUTPUT_PAUSE_BYTES.min(OUTPUT_PAUSE_BYTES.get())
        } else {
            OUTPUT_PAUSE_BYTES.get()
        }
    }

    /// Whether commands are paused until the client reads, because too much output is pending or because the socket is
    /// full while memory is constrained.
    #[inline]
    pub fn waits_for_client_read(&self) -> bool {
        self.output_len() >= self.output_pause_bytes()
            || (self.is_memory_constrained && self.pending_send.send_state == SendState::Waiting)
    }

    /// Whether commands are paused because too many replies are outstanding or too much output is pending.
    #[inline]
    pub fn has_reply_backpressure(&self) -> bool {
        self.lacks_places() || self.waits_for_client_read()
    }

    #[inline]
    fn lacks_places(&self) -> bool {
        let places_max =
            if self.is_memory_constrained { CONSTRAINED_PLACES_MAX } else { PLACES_MAX.get() };
        self.replies.places_waiting() >= places_max || self.has_full_window()
    }

    /// Whether input is paused by the limit on outstanding replies, and all of those replies are waiting for leases.
    pub fn is_held_up_by_leases(&self) -> bool {
        !self.input.is_empty() && self.replies.places_in_transit() == 0 && self.lacks_places()
    }

    /// Returns how many replies the connection may await. It follows the last reply, so that a steady pipeline stays within
    /// its allowances. That only saves offers: a reply that is longer after all waits at its owner.
    #[inline]
    pub fn window(&self) -> usize {
        // A client that has sent `REGION PULL` is another region, which limits its own requests and needs all of them to be
        // outstanding at once.
        if self.session.has_pulled {
            usize::MAX
        } else if self.is_crowded_out
            || self.forwarded >= FORWARDED_BYTES_MAX
            || self.offered.as_ref().is_some_and(|it| it.first().is_some())
        {
            1
        } else {
            (self.pipeline_bytes / self.reply_bytes.max(1))
                .max(PLACES_MIN)
                .min(self.growing_window.into())
        }
    }

    #[inline]
    pub fn has_full_window(&self) -> bool {
        let places = self.replies.places_in_transit();
        places > 0 && places >= self.window()
    }

    /// Returns whether the script that is about to be dispatched is awaited.
    #[inline]
    pub fn begin_script(&mut self) -> bool {
        let is_awaited = self.script_pace == ScriptPace::First || self.reply_bytes > SHORT_BYTES;
        if is_awaited {
            self.script_pace = ScriptPace::Awaited;
        }
        is_awaited
    }

    /// Shrinks the window for an import or a long write of this many bytes.
    pub fn note_import(&mut self, bytes: usize) {
        let fitting = u16::try_from(IMPORT_BYTES_MAX.div_ceil(bytes.max(1))).unwrap_or(u16::MAX);
        self.growing_window = self.growing_window.min(fitting);
    }

    /// Begins a slow start, unless it has had one since the client budget was last ample. Its replies before that say little
    /// about its next ones.
    #[inline]
    pub fn start_slowly(&mut self, calm_ticks: u32) {
        if self.calm_ticks.replace(calm_ticks) != Some(calm_ticks) {
            self.growing_window = self.growing_window.min(SLOW_START_PLACES);
        }
    }

    /// Shrinks the window for an offered reply of this length.
    pub fn note_offer(&mut self, bytes: usize) {
        self.reply_bytes = self.reply_bytes.max(bytes);
        self.calm_ticks = None;
    }

    /// Shrinks the window for a reply with so many values, each of which needs a request.
    #[inline]
    pub fn expect_values(&mut self, count: usize) {
        let is_starting = self.growing_window < 2 * SLOW_START_PLACES;
        let value_bytes = if is_starting { UNASKED_BYTES_MIN } else { VALUE_BYTES_MIN };
        self.reply_bytes = self.reply_bytes.max(count * value_bytes);
    }

    /// Returns the memory that each key of its next MGET is expected to take. A longer value waits at its owner, where its
    /// request takes about as much.
    #[inline]
    pub fn part_bytes(&self) -> usize {
        self.session.mget_value_bytes.min(UNASKED_BYTES_MIN)
    }

    /// Notes that an MGET has got so many values, of this length together.
    #[inline]
    pub fn note_parts(&mut self, count: usize, bytes: usize) {
        if count > FEW_PARTS_MAX {
            self.session.mget_value_bytes = bytes / count;
        }
    }

    /// Notes that a few replies have come from other lanes, the last of this length.
    #[inline]
    pub fn note_replies(&mut self, count: usize, last_bytes: usize) {
        self.reply_bytes = last_bytes;
        self.growing_window = self.growing_window.saturating_add(count as u16);
    }

    /// Whether nothing ties the connection to its lane.
    pub fn may_move(&self, now: Millis) -> bool {
        self.session.port_kind == PortKind::Main
            && self.socket.is_some()
            && !self.is_bound()
            && !self.is_on_channel()
            && !self.has_published
            && !self.leases.may_hold(now)
            && self.upstream.is_none()
            && self.transaction.is_none()
            && self.session.watched.is_empty()
            && !self.parked.is_queued()
    }

    /// Whether the connection can be paused for a move to another lane: its replies will be sent soon, and its input is
    /// small enough to transfer.
    pub fn may_pause_to_move(&self) -> bool {
        const INPUT_BYTES_MAX: usize = 1 << 20;
        self.phase == Phase::Open
            && self.blocked.is_none()
            && self.session.speaks_for.is_none()
            && !self.input.ended
            && self.input.len() <= INPUT_BYTES_MAX
            && !self.waits_for_client_read()
    }

    /// Whether all commands that have begun have been answered.
    pub fn is_answered(&self) -> bool {
        !self.parked.has(Reason::Command)
            && self.replies.is_empty()
            && self.pending_send.send_state == SendState::Completed
    }

    /// Returns the state that another lane needs to take over the connection. `may_move` and `is_answered` must hold.
    pub fn into_migrant(self) -> Migrant {
        let socket = self.socket.expect("it may move");
        Migrant { socket, session: self.session, input: self.input.into_parts(), is_new: false }
    }

    pub fn has_nothing_pending(&self) -> bool {
        self.phase == Phase::Open
            && self.input.parser.is_idle()
            && self.input.is_empty()
            && !self.lists.contains(Lists::READY)
            && self.is_answered()
            && !self.input.ended
    }

    /// Puts a connection that has output into the list of those to send.
    #[inline]
    pub fn mark_dirty(&mut self, dirty: &mut Vec<ConnectionId>) {
        if !self.lists.contains(Lists::DIRTY) {
            self.lists.insert(Lists::DIRTY);
            dirty.push(self.id);
        }
    }

    /// Parks the connection until all outstanding replies have arrived. Returns false if there are none.
    #[inline]
    pub fn await_replies(&mut self) -> bool {
        let is_owed = self.replies.places_waiting() > 0;
        self.parked.set(Reason::Replies, is_owed);
        is_owed
    }

    /// Handles the arrival of an outstanding reply. The last one ends a wait that `await_replies` began.
    #[inline]
    pub fn note_answered(&mut self) {
        if self.replies.places_waiting() == 0 {
            self.parked.remove(Reason::Replies);
        }
    }

    /// Whether commands of the connection may be parsed and executed now.
    pub fn may_execute(&self) -> bool {
        self.phase == Phase::Open
            && !self.parked.stops_commands()
            && self.leaving_for.is_none()
            && !self.has_reply_backpressure()
    }

    /// Whether the output should wait for later replies from other lanes, so that one send carries them all. It does
    /// not wait for a reply that may be slow.
    pub fn is_worth_withholding(&self) -> bool {
        self.replies.places_waiting() > 0
            && self.phase == Phase::Open
            && !self.parked.has(Reason::Command)
            && !self.replies.late
            && self.blocked.is_none()
            && self.replies.output.len() < WITHHELD_BYTES_MAX.get()
    }

    /// Moves the written output into the pending send. Returns false if there is no output or a send is in progress.
    pub fn load_pending_send(&mut self) -> bool {
        self.pending_send.load(&mut self.replies)
    }

    /// Resets the pending send after it has completed. Its buffer is reused, unless it has grown large or memory is
    /// short (`frugal`).
    pub fn clear_pending_send(&mut self, frugal: bool) {
        let keep_bytes_max = if frugal { 0 } else { KEEP_BYTES_MAX };
        let (sent, pending) = (self.pending_send.sent, self.replies.len() + self.input.len());
        let (received, answered) = (self.session.bytes_in, self.answered_bytes_in + sent as u64);
        self.answered_bytes_in = answered.clamp(received.saturating_sub(pending as u64), received);
        self.pending_send.clear(keep_bytes_max);
        self.early_bytes = self.early_bytes.min(self.replies.len());
        self.pushed_bytes = self.pushed_bytes.min(self.replies.len());
        self.replies.release_beyond(keep_bytes_max);
        self.release_records(keep_bytes_max);
    }

    fn release_records(&mut self, keep_bytes_max: usize) {
        if let Some(socket) = &mut self.socket {
            socket.release_beyond(keep_bytes_max);
        }
    }

    /// Frees the buffers of a connection with no pending input or output. Returns whether it had any.
    pub fn release_buffers(&mut self) -> bool {
        if !self.has_nothing_pending() {
            return false;
        }
        let held = self.input.bytes.capacity() + self.replies.output.bytes.capacity() > 0;
        (self.input.bytes, self.input.start, self.input.seen) = (Vec::new(), 0, 0);
        self.replies.release();
        self.release_records(0);
        self.pending_send = PendingSend::default();
        held
    }
}

/// Returns the bytes that the kernel has taken for a socket, and that the peer has not acknowledged.
fn unsent_bytes(socket: &Socket) -> u64 {
    let mut bytes: libc::c_int = 0;
    // SAFETY: this request writes one integer, and leaves it alone if it fails.
    unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    u64::try_from(bytes).unwrap_or(0)
}

/// The table of a lane's connections. The generation of an entry increases each time the entry is reused.
#[derive(Default)]
pub struct Connections {
    places: Vec<(u32, Option<Box<Connection>>)>,
    free: Vec<u32>,
    /// The client ID and the index of each connection.
    clients: BTreeSet<(u64, u32)>,
    count: usize,
}

impl Connections {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a connection.
    pub fn insert(&mut self, socket: Option<Socket>, session: Session) -> ConnectionId {
        let index = self.free.pop().unwrap_or_else(|| {
            self.places.push((0, None));
            self.places.len() as u32 - 1
        });
        let place = &mut self.places[index as usize];
        place.0 = (place.0 + 1) & GENERATION_MASK;
        let id = ConnectionId { index, generation: place.0 };
        self.clients.insert((session.id, index));
        place.1 = Some(Box::new(Connection::new(id, socket, session)));
        self.count += 1;
        id
    }

    /// Returns the connection, or `None` if it has been removed.
    #[inline]
    pub fn get(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        let (generation, connection) = self.places.get_mut(id.index as usize)?;
        if *generation != id.generation {
            return None;
        }
        connection.as_deref_mut()
    }

    /// Returns the connection with this client ID.
    pub fn of_client(&mut self, client: u64) -> Option<&mut Connection> {
        let (_, index) = self.clients.range((client, 0)..=(client, u32::MAX)).next()?;
        self.places[*index as usize].1.as_deref_mut()
    }

    /// The connection whose command is being executed.
    #[inline]
    pub fn running(&mut self, id: ConnectionId) -> &mut Connection {
        self.get(id).expect("a connection is removed only between batches")
    }

    pub fn remove(&mut self, id: ConnectionId) -> Option<Box<Connection>> {
        let (generation, connection) = self.places.get_mut(id.index as usize)?;
        if *generation != id.generation {
            return None;
        }
        let connection = connection.take()?;
        self.clients.remove(&(connection.session.id, id.index));
        self.free.push(id.index);
        self.count -= 1;
        Some(connection)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.places.iter().filter_map(|(_, connection)| connection.as_deref())
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.places.iter_mut().filter_map(|(_, connection)| connection.as_deref_mut())
    }

    /// Returns the connection at `index`, or `None` if that entry is empty or out of range.
    pub fn at(&self, index: usize) -> Option<&Connection> {
        self.places.get(index)?.1.as_deref()
    }

    /// Returns the number of table entries, including empty ones.
    pub fn places(&self) -> usize {
        self.places.len()
    }
}

/// The memory usage of one connection's buffers, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The buffers that the connection owns.
    pub owned: usize,
    /// The large values that its replies reference, which may be shared with the store.
    pub checked_out: usize,
}

impl Footprint {
    pub fn total(self) -> usize {
        self.owned + self.checked_out
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::LaneId;
    use ringlane_io::address::Address;
    use ringlane_io::listeners::PortKind;

    use super::*;

    type Set = fn(&mut Connection, bool);

    fn connection() -> Connection {
        let nowhere = Address::NOWHERE;
        let session = Session::new(1, PortKind::Main, nowhere, nowhere, 0);
        Connection::new(ConnectionId { index: 0, generation: 0 }, None, session)
    }

    fn write(connection: &mut Connection, reply: &[u8]) {
        let target = connection.replies.reply_target();
        let from = target.mark();
        target.bytes.extend_from_slice(reply);
        connection.replies.reply_written(from);
    }

    #[test]
    fn the_reply_queue_is_counted_and_freed_when_memory_is_short() {
        const PLACES: usize = 1000;
        let mut connection = connection();
        let places: Vec<u32> = (0..PLACES).map(|_| connection.replies.reserve_place()).collect();
        let reply = ReplyBuffer::default();
        for place in places {
            connection.replies.fill_place(place, &reply, reply.whole());
        }
        assert!(connection.footprint().owned >= PLACES);
        connection.clear_pending_send(false);
        assert!(connection.footprint().owned > 0, "the next replies would need them again");
        connection.clear_pending_send(true);
        assert_eq!(connection.footprint().owned, 0);
    }

    #[test]
    fn a_pipeline_that_always_awaits_a_reply_keeps_none_that_has_left() {
        let (mut connection, mut reply) = (connection(), ReplyBuffer::default());
        let places = [0; 3].map(|_| connection.replies.reserve_place());
        reply.bytes.resize(1000, b'x');
        for place in [places[1], places[0]] {
            connection.replies.fill_place(place, &reply, reply.whole());
        }
        assert_eq!(connection.output_len(), 2000);
    }

    #[test]
    fn the_window_follows_the_last_reply_and_narrows_for_imports() {
        let mut connection = connection();
        for (reply_bytes, window) in
            [(UNASKED_BYTES_MAX / 100, 100), (UNASKED_BYTES_MAX, PLACES_MIN)]
        {
            connection.note_replies(1, reply_bytes);
            assert_eq!(connection.window(), window);
        }
        connection.note_import(IMPORT_BYTES_MAX);
        assert_eq!(connection.window(), 1);
        connection.note_replies(1, 1);
        assert_eq!(connection.window(), 2);
        connection.forwarded = FORWARDED_BYTES_MAX;
        assert_eq!(connection.window(), 1);
    }

    #[test]
    fn a_slow_start_is_repeated_only_after_a_calm_tick_or_an_offer() {
        let (mut connection, first) = (connection(), usize::from(SLOW_START_PLACES));
        for (calm_ticks, is_offered, window) in
            [(0, false, first), (0, false, 2 * first), (1, false, first), (1, true, first)]
        {
            if is_offered {
                connection.note_offer(1);
            }
            connection.start_slowly(calm_ticks);
            assert_eq!(connection.window(), window);
            connection.note_replies(first, 4);
        }
    }

    #[test]
    fn the_values_of_an_mget_are_expected_to_be_longer_during_a_slow_start() {
        let mut connection = connection();
        connection.note_replies(1, 4);
        connection.expect_values(16);
        assert_eq!(connection.window(), UNASKED_BYTES_MAX / 16 / VALUE_BYTES_MIN);
        connection.start_slowly(0);
        connection.expect_values(16);
        assert_eq!(connection.window(), UNASKED_BYTES_MAX / 16 / UNASKED_BYTES_MIN);
    }

    #[test]
    fn a_completed_send_does_not_pause_a_client_whose_replies_are_short() {
        let (mut connection, reply) = (connection(), vec![b'x'; 2 * OUTPUT_PAUSE_BYTES.get()]);
        connection.session.bytes_in = 2 * reply.len() as u64;
        write(&mut connection, &reply);
        assert!(connection.load_pending_send());
        write(&mut connection, &reply);
        connection.pending_send.sent = reply.len();
        connection.clear_pending_send(false);
        assert!(!connection.waits_for_client_read());
        write(&mut connection, &reply);
        assert!(connection.waits_for_client_read());
    }

    #[test]
    fn nothing_is_pushed_between_the_replies_of_a_group() {
        let mut connection = connection();
        let push = |connection: &mut Connection, text: &[u8]| {
            let mut message = ReplyBuffer::default();
            message.bytes.extend_from_slice(text);
            connection.push(&message);
        };
        let place = connection.replies.reserve_place();
        push(&mut connection, b">1");
        connection.replies.begin_group(place);
        write(&mut connection, b"a");
        push(&mut connection, b">2");
        let elsewhere = connection.replies.reserve_place();
        write(&mut connection, b"c");
        connection.replies.end_group(place, b"*3");
        push(&mut connection, b">3");
        assert!(connection.replies.output.is_empty(), "an element is owed");
        let mut reply = ReplyBuffer::default();
        reply.bytes.extend_from_slice(b"b");
        connection.replies.fill_place(elsewhere, &reply, reply.whole());
        assert_eq!(connection.replies.output.bytes, b"*3abc>1>2>3");
    }

    #[test]
    fn output_is_withheld_only_for_replies_that_arrive_soon() {
        let mut connection = connection();
        write(&mut connection, b"+OK\r\n");
        assert!(!connection.is_worth_withholding(), "nothing is owed");
        let first = connection.replies.reserve_place();
        let second = connection.replies.reserve_place();
        assert!(connection.is_worth_withholding());

        let cases: [(&str, Set); 3] = [
            ("a barrier", |connection, on| connection.parked.set(Reason::Command, on)),
            ("waiting", |connection, on| connection.blocked = on.then_some((0, LaneId(1)))),
            ("draining", |connection, on| {
                connection.phase = if on { Phase::Draining } else { Phase::Open };
            }),
        ];
        for (what, set) in cases {
            set(&mut connection, true);
            assert!(!connection.is_worth_withholding(), "{what}");
            set(&mut connection, false);
            assert!(connection.is_worth_withholding(), "{what}");
        }

        let mut reply = ReplyBuffer::default();
        reply.bytes.extend_from_slice(b":1\r\n");
        connection.replies.fill_place(first, &reply, reply.whole());
        assert!(connection.is_worth_withholding(), "the other is still owed");
        connection.replies.fill_place(second, &reply, reply.whole());
        assert!(!connection.is_worth_withholding());
        assert!(connection.load_pending_send());
        assert_eq!(connection.pending_send.buffer.bytes, b"+OK\r\n:1\r\n:1\r\n");

        write(&mut connection, &vec![b'x'; WITHHELD_BYTES_MAX.get()]);
        connection.replies.reserve_place();
        assert!(!connection.is_worth_withholding(), "it is much");
    }
}
