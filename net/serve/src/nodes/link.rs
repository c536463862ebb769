//! This file holds the buffers and the life cycle of each connection to a peer. Each frame starts with its length. The
//! file does not look inside frames and does no I/O; `lane/turn/links.rs` moves the bytes. A link has a socket, or is a
//! channel of a shared link, whose bytes go through a carrier.

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, RawFd};

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::wire::Malformed;
use ringlane_codec::{Assembler, Backlog};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::{ConnectionId, GENERATION_MASK, LINKS_FROM};
use ringlane_io::socket::Socket;
use ringlane_message::carried::Carried;
use ringlane_persistence::Position;

use crate::held_output::HeldOutput;
use crate::nodes::channel::Channel;

/// The longest frame, which has room for a transaction with the longest value.
const FRAME_BYTES_MAX: usize = 1 << 30;

const LENGTH_BYTES: usize = 4;

/// While more bytes than this wait for a peer, the peer's frames are not read, and no replication message is added.
/// Invalidations for it are replaced by a flush of its clients' caches.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

/// The most bytes in one send, because the lane waits while the kernel copies them.
const SEND_BYTES_MAX: usize = 256 << 10;

/// The most bytes that a link encrypts for one send, or decrypts before its frames are read.
const CIPHER_BYTES_MAX: usize = 128 << 10;

/// The most bytes that a channel passes to its carrier in a turn, so that a large value does not hold up other channels.
const CHUNK_BYTES_MAX: Threshold = Threshold::new(64 << 10, 300);

/// The size with which a channel's output begins. A channel keeps no memory, because a lane has hundreds of them.
const FIRST_CHUNK_BYTES: usize = 256;

/// A shared link receives no more while it has this many bytes that its carrier has not passed on. Another link
/// stops at its part of the lane's share, if that is less and it has a frame to read.
pub const UNREAD_BYTES_MAX: usize = 1 << 20;

/// A lane may always have this many bytes to read before its links receive one buffer at a time.
const LANE_UNREAD_BYTES_MIN: usize = 256 << 10;

/// While a lane has more requests to run, less output than this may wait for so many turns, to share one send.
const CORK_BYTES_MAX: usize = 32 << 10;
const CORK_TURNS_MAX: u8 = 4;

/// What each empty buffer of a busy link keeps of its memory, unless the lane has too many links for that. A replication link
/// keeps room for a few full batches, which would otherwise take new pages for each send.
const KEEP_BYTES_MAX: usize = 64 << 10;
const REPLICATION_KEEP_BYTES_MAX: usize = 256 << 10;
const BUFFERS_PER_LINK: usize = 5;

/// A link that has moved fewer bytes than this between two ticks is idle, and frees its empty buffers.
const IDLE_BYTES_MAX: usize = 512;

/// Input that has been read is dropped at this size at the latest.
const READ_BYTES_MAX: usize = 1 << 20;

/// A request link is probed after this much silence, depending on whether the peer owes a response.
const PROBE_MS_OWED: u64 = 250;
const PROBE_MS_IDLE: u64 = 2000;

/// A link has failed after this much silence, if a probe has gone unanswered for this time minus `PROBE_MS_IDLE`.
const SILENT_MS_MAX: u64 = 3000;

/// A link for requests is closed if its lane reads none of its input for this long, as happens while the journal's disk hangs.
pub const UNREAD_MS_MAX: u64 = 30_000;

/// What has to be done about a silent link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    Probe,
    End,
}

/// What has to be done after a completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Start another receive on this socket.
    Receive(RawFd),
    /// Cancel the receive, because enough input is waiting.
    StopReceiving,
    /// Close the link, which has failed or ended.
    Lose,
    /// Remove the closed link if the kernel has released it.
    Remove,
}

/// What has to be done to close a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closing {
    pub cancels_receive: bool,
    pub cancels_send: bool,
    /// The peer and purpose of the link, unless it closes by agreement and so loses nothing.
    pub lost: Option<(LaneId, Carries)>,
}

/// How the bytes of a link travel.
enum Medium {
    Socket(Socket),
    Channel(Channel),
}

/// One connection to a peer.
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Link {
    id: ConnectionId,
    peer: LaneId,
    carries: Carries,
    medium: Medium,
    /// Received bytes that have not been decrypted yet. One turn may receive more than it has time to decrypt. They stay
    /// in pieces, because one buffer would keep the size of a burst for as long as the link is busy.
    records: VecDeque<Box<[u8]>>,
    record_bytes: usize,
    /// Received bytes. The first unread frame begins at `start`.
    input: Vec<u8>,
    start: usize,
    assembler: Assembler,
    /// Batches that go to `output` once they are compressed.
    backlog: Backlog,
    output: Vec<u8>,
    /// Replies that wait for the journal, and the frames behind them.
    held: HeldOutput<Position, u8>,
    /// Bytes that the kernel is sending. They stay untouched until the send completes.
    pending_send: Vec<u8>,
    sent_bytes: usize,
    /// For how many more turns `output` may wait.
    cork_turns: u8,
    is_sending: bool,
    /// The pending send does not wait for room in the socket. If it succeeds it has no completion, which would keep the
    /// lane from sleeping.
    is_trying: bool,
    /// The kernel has a pending receive on the socket.
    is_receiving: bool,
    /// That receive has been cancelled because of `UNREAD_BYTES_MAX`.
    is_throttled: bool,
    /// The socket closes as soon as the kernel has released it.
    is_closing: bool,
    /// Both sides have agreed to close the link.
    is_retired: bool,
    /// Its frames wait: for newer users, for the end of the link that it takes over from, or for slow lanes.
    is_paused: bool,
    received_at: Millis,
    /// When the first unanswered probe was sent.
    probed_at: Option<Millis>,
    /// The first tick that has found input waiting since any was last read or decrypted.
    unread_since: Option<Millis>,
    /// Its part of the memory for the lane's links.
    share_bytes: usize,
    /// The bytes that it has received and sent since the last tick.
    moved_bytes: usize,
    /// It is in `Links::busy`.
    is_busy: bool,
}

/// The silence after which a link or a lane counts as failed.
pub fn silent_ms_max(timeout: FailureTimeout) -> u64 {
    SILENT_MS_MAX * timeout.lease_ms() / FailureTimeout::DEFAULT.lease_ms()
}

/// Appends a frame whose content `write` produces.
pub fn write_frame(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let from = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    write(out);
    let length = (out.len() - from - LENGTH_BYTES) as u32;
    out[from..from + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// Returns the first frame and the number of bytes that it takes, or None if it is incomplete.
fn split_frame(bytes: &[u8]) -> Result<Option<(&[u8], usize)>, Malformed> {
    let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = u32::from_le_bytes(*length) as usize;
    if length > FRAME_BYTES_MAX {
        return Err(Malformed::TooLong);
    }
    Ok(rest.get(..length).map(|frame| (frame, LENGTH_BYTES + length)))
}

impl Link {
    pub fn id(&self) -> ConnectionId {
        self.id
    }

    pub fn peer(&self) -> LaneId {
        self.peer
    }

    pub fn carries(&self) -> Carries {
        self.carries
    }

    pub fn received_at(&self) -> Millis {
        self.received_at
    }

    pub fn socket(&self) -> RawFd {
        match &self.medium {
            Medium::Socket(socket) => socket.as_raw_fd(),
            Medium::Channel(_) => unreachable!("the kernel knows no channel"),
        }
    }

    pub fn is_channel(&self) -> bool {
        matches!(self.medium, Medium::Channel(_))
    }

    pub fn channel(&mut self) -> Option<&mut Channel> {
        if let Medium::Channel(channel) = &mut self.medium { Some(channel) } else { None }
    }

    /// Whether it is a channel that is to be closed once no more frames can be read.
    pub fn has_ended(&self) -> bool {
        matches!(&self.medium, Medium::Channel(channel) if channel.has_ended())
    }

    pub fn is_encrypted(&self) -> bool {
        matches!(&self.medium, Medium::Socket(socket) if socket.is_encrypted())
    }

    pub fn begin_receiving(&mut self) {
        self.is_receiving = true;
    }

    /// Takes the result of a receive, after its bytes have gone to `take_in`. `more` means that the receive goes on.
    pub fn on_received(&mut self, result: i32, more: bool) -> Option<Next> {
        self.is_receiving = more;
        let is_transient =
            matches!(-result, libc::ENOBUFS | libc::EINTR | libc::EAGAIN | libc::ECANCELED);
        if self.is_closing {
            Some(Next::Remove)
        } else if result <= 0 && !is_transient {
            Some(Next::Lose)
        } else if more {
            let stops = self.is_backed_up() && !std::mem::replace(&mut self.is_throttled, true);
            stops.then_some(Next::StopReceiving)
        } else {
            self.resume_receiving()
        }
    }

    /// Starts the next receive if none is pending, and the link has room for its bytes.
    pub fn resume_receiving(&mut self) -> Option<Next> {
        if self.is_receiving || self.is_closing || self.is_channel() || self.is_backed_up() {
            return None;
        }
        (self.is_receiving, self.is_throttled) = (true, false);
        Some(Next::Receive(self.socket()))
    }

    fn is_backed_up(&self) -> bool {
        match self.carries {
            Carries::Channels => self.unread_bytes() >= UNREAD_BYTES_MAX,
            // Two peers whose output is full must still take each other's.
            Carries::Requests | Carries::Shards => {
                self.unread_bytes() >= self.input_bytes_max() && self.has_input() && !self.is_full()
            }
        }
    }

    fn input_bytes_max(&self) -> usize {
        self.share_bytes.clamp(KEEP_BYTES_MAX, UNREAD_BYTES_MAX)
    }

    fn keep_bytes_max(&self) -> usize {
        let bytes_max = if self.carries == Carries::Shards {
            REPLICATION_KEEP_BYTES_MAX
        } else {
            KEEP_BYTES_MAX
        };
        (self.share_bytes / BUFFERS_PER_LINK).clamp(IDLE_BYTES_MAX, bytes_max)
    }

    /// Frees the spare memory of its buffers if it has been idle since the last call.
    fn trim(&mut self) {
        if std::mem::take(&mut self.moved_bytes) >= IDLE_BYTES_MAX {
            return;
        }
        self.records.shrink_to_fit();
        let pending_send = (!self.is_sending).then_some(&mut self.pending_send);
        let buffers = [&mut self.input, &mut self.output].into_iter().chain(pending_send);
        buffers.filter(|it| it.is_empty()).for_each(Vec::shrink_to_fit);
        if let Medium::Socket(socket) = &mut self.medium {
            socket.release_beyond(0);
        }
    }

    fn memory_bytes(&self) -> usize {
        let tls_bytes = match &self.medium {
            Medium::Socket(socket) => socket.memory_bytes(),
            Medium::Channel(_) => 0,
        };
        let buffers = [&self.input, &self.output, &self.pending_send].map(Vec::capacity);
        buffers.iter().sum::<usize>()
            + self.record_bytes
            + self.backlog.bytes()
            + self.held.len()
            + tls_bytes
    }

    pub fn unread_bytes(&self) -> usize {
        self.input.len() - self.start + self.record_bytes
    }

    /// The part of those that waits only for the lane to have time or memory.
    fn readable_bytes(&self) -> usize {
        match (self.is_readable(false), self.has_frame()) {
            (false, _) => 0,
            (true, false) => self.record_bytes,
            (true, true) => self.unread_bytes(),
        }
    }

    pub fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Records that both sides have agreed to close the link.
    pub fn retire(&mut self) {
        self.is_retired = true;
    }

    /// Begins to close the link. Returns None if it is closing already.
    pub fn close(&mut self) -> Option<Closing> {
        (!std::mem::replace(&mut self.is_closing, true)).then_some(Closing {
            cancels_receive: self.is_receiving,
            cancels_send: self.is_sending,
            lost: (!self.is_retired).then_some((self.peer, self.carries)),
        })
    }

    pub fn is_closing(&self) -> bool {
        self.is_closing
    }

    /// Whether the kernel has no pending operation on the socket.
    pub fn is_released(&self) -> bool {
        !self.is_receiving && !self.is_sending
    }

    pub fn take_in(&mut self, bytes: &[u8], now: Millis) {
        (self.received_at, self.probed_at) = (now, None);
        self.moved_bytes += bytes.len();
        if self.is_encrypted() {
            self.records.push_back(bytes.into());
            self.record_bytes += bytes.len();
        } else {
            self.input.extend_from_slice(bytes);
        }
    }

    /// Takes the bytes that a channel has got from its carrier.
    pub fn take_carried(&mut self, bytes: Vec<u8>, now: Millis) {
        if self.input.is_empty() {
            self.input = bytes;
            self.take_in(&[], now);
        } else {
            self.take_in(&bytes, now);
        }
    }

    /// Decrypts the next part of what has been received, unless enough frames are waiting to be read.
    ///
    /// # Errors
    /// The bytes are not valid TLS, and the link is to be closed.
    pub fn decrypt(&mut self) -> std::io::Result<()> {
        let (before, enough) =
            (self.record_bytes, CIPHER_BYTES_MAX.min(self.input_bytes_max() / 2));
        while !(self.input.len() - self.start >= enough && self.has_frame())
            && let Medium::Socket(socket) = &mut self.medium
            && let Some(piece) = self.records.front()
            && before - self.record_bytes + piece.len() <= CIPHER_BYTES_MAX.max(piece.len())
        {
            socket.take_in(piece, &mut self.input)?;
            self.record_bytes -= piece.len();
            self.records.pop_front();
            self.unread_since = None;
        }
        Ok(())
    }

    /// From when on `check_silence` has to be called with each tick, unless the peer owes a response.
    pub fn silence_due_at(&self) -> Millis {
        self.probed_at.unwrap_or(self.received_at.plus(PROBE_MS_IDLE))
    }

    /// Decides what to do about a direct request link or a shared link. `is_owed` means that the peer owes a response.
    pub fn check_silence(
        &mut self,
        is_owed: bool,
        timeout: FailureTimeout,
        now: Millis,
    ) -> Option<Due> {
        // A link that has stopped receiving cannot tell whether its peer is silent.
        if !self.is_receiving && self.is_backed_up() {
            (self.received_at, self.probed_at) = (now, None);
        }
        let silent_ms = now.since(self.received_at);
        let is_unanswered = |at| now.since(at) >= timeout.stretch(SILENT_MS_MAX - PROBE_MS_IDLE);
        if self.probed_at.is_some_and(is_unanswered) && silent_ms >= silent_ms_max(timeout) {
            return Some(Due::End);
        }
        let is_quiet = self.probed_at.is_none()
            && silent_ms >= if is_owed { PROBE_MS_OWED } else { PROBE_MS_IDLE };
        // The peer's probes may wait behind the bytes that this lane has not read, so it gets a sign of life unasked.
        if !is_quiet && self.unread_bytes() == 0 {
            return None;
        }
        self.probed_at.get_or_insert(now);
        (!self.is_retired).then_some(Due::Probe)
    }

    /// For how long nothing has arrived, as far as the link can tell.
    pub fn silent_ms(&self, now: Millis) -> u64 {
        if self.has_input() { 0 } else { now.since(self.received_at) }
    }

    /// Whether the link has reached `UNREAD_MS_MAX`. Replication has its own limits.
    fn check_unread(&mut self, timeout: FailureTimeout, now: Millis) -> bool {
        self.carries != Carries::Shards
            && self.has_input()
            && now.since(*self.unread_since.get_or_insert(now)) >= timeout.stretch(UNREAD_MS_MAX)
    }

    /// Whether a frame can be read now. Nothing is read from a peer that does not read its replies.
    pub fn is_readable(&self, do_requests_wait: bool) -> bool {
        let waits = || match self.carries {
            Carries::Requests => do_requests_wait || self.is_full(),
            Carries::Shards => self.is_full(),
            // Each of its channels decides for itself.
            Carries::Channels => false,
        };
        self.has_input() && !self.is_paused && !waits()
    }

    /// Whether there is a frame to read, or anything to decrypt.
    fn has_input(&self) -> bool {
        (!self.is_closing && !self.records.is_empty()) || self.has_frame()
    }

    /// Whether the input starts with a complete frame, or with an invalid length.
    fn has_frame(&self) -> bool {
        !self.is_closing && !matches!(split_frame(&self.input[self.start..]), Ok(None))
    }

    /// Takes the input out to be read; `put_back` gives back what is left of it.
    pub fn take_input(&mut self) -> Frames {
        let (bytes, at) = (std::mem::take(&mut self.input), std::mem::take(&mut self.start));
        Frames { bytes, start: at, at }
    }

    pub fn put_back(&mut self, frames: Frames) {
        let Frames { mut bytes, start, at } = frames;
        if at > start {
            self.unread_since = None;
        }
        if at == bytes.len() {
            bytes.clear();
            bytes.shrink_to(if self.is_channel() { 0 } else { self.keep_bytes_max() });
            self.start = 0;
        } else if at > READ_BYTES_MAX.min(bytes.len() / 2) {
            bytes.drain(..at);
            // A busy link seldom ends on a whole frame, and must not keep the room of its longest one.
            bytes.shrink_to(self.input_bytes_max().max(2 * bytes.len()));
            self.start = 0;
        } else {
            self.start = at;
        }
        self.input = bytes;
    }

    /// Returns the buffer to which frames for the peer are appended.
    pub fn output(&mut self) -> &mut Vec<u8> {
        if !self.held.is_empty() {
            return self.held.buffer();
        }
        if self.output.capacity() == 0 {
            self.output.reserve(FIRST_CHUNK_BYTES);
        }
        &mut self.output
    }

    /// Like `output`, for a reply that has to wait for the journal.
    pub fn held_output(&mut self) -> &mut Vec<u8> {
        self.held.buffer()
    }

    /// Like `output`, for a probe or its response, which overtakes held replies.
    pub fn urgent_output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    pub fn backlog(&mut self) -> &mut Backlog {
        &mut self.backlog
    }

    pub fn backlog_and_output(&mut self) -> (&mut Backlog, &mut Vec<u8>) {
        (&mut self.backlog, &mut self.output)
    }

    pub fn assembler(&mut self) -> &mut Assembler {
        &mut self.assembler
    }

    /// Notes whether the frame that is about to be appended may wait for the output of later turns.
    pub fn allow_corking(&mut self, is_allowed: bool) {
        if !is_allowed {
            self.cork_turns = 0;
        } else if self.output.is_empty() {
            self.cork_turns = CORK_TURNS_MAX;
        }
    }

    /// Lets the output wait for another turn, if it may. Returns whether it does.
    pub fn cork(&mut self) -> bool {
        let waits = self.cork_turns > 0 && self.waiting() < CORK_BYTES_MAX;
        self.cork_turns -= u8::from(waits);
        waits
    }

    /// Whether the peer has fallen behind in reading.
    pub fn is_full(&self) -> bool {
        let at_carrier = match &self.medium {
            Medium::Socket(_) => 0,
            Medium::Channel(channel) => channel.unsent_bytes(),
        };
        self.waiting() + self.held.len() + at_carrier > OUTPUT_BYTES_MAX
    }

    /// Bytes that the kernel, or the carrier of a channel, has not taken yet.
    pub fn waiting(&self) -> usize {
        self.backlog.bytes() + self.output.len() + self.pending_send.len() - self.sent_bytes
    }

    /// Returns a channel's next message about its output, or None if it has no output or waits for room.
    pub fn next_for_carrier(&mut self) -> Option<Carried> {
        let has_output = self.has_output();
        let Self { medium: Medium::Channel(channel), output, pending_send, sent_bytes, .. } = self
        else {
            return None;
        };
        let take = || {
            if pending_send.is_empty() {
                if output.len() <= CHUNK_BYTES_MAX.get() {
                    return std::mem::take(output);
                }
                std::mem::swap(pending_send, output);
            }
            let end = pending_send.len().min(*sent_bytes + CHUNK_BYTES_MAX.get());
            let chunk = pending_send[std::mem::replace(sent_bytes, end)..end].to_vec();
            if end == pending_send.len() {
                (*pending_send, *sent_bytes) = (Vec::new(), 0);
            }
            chunk
        };
        let message = has_output.then(|| channel.next_message(take));
        self.cork_turns = 0;
        message
    }

    /// Returns the next bytes to send, which stay in place until `on_sent`. Returns None if there are none, if a send
    /// is pending, or if the link is a channel.
    pub fn begin_send(&mut self) -> Option<(*const u8, usize)> {
        if self.is_sending || self.is_closing {
            return None;
        }
        let Medium::Socket(socket) = &mut self.medium else { return None };
        let bytes_max = if socket.is_encrypted() { CIPHER_BYTES_MAX } else { SEND_BYTES_MAX };
        if self.pending_send.is_empty() {
            self.cork_turns = 0;
            std::mem::swap(&mut self.pending_send, &mut self.output);
            self.is_trying = (1..=bytes_max).contains(&self.pending_send.len());
        }
        let rest = &self.pending_send[self.sent_bytes..];
        if rest.is_empty() {
            return None;
        }
        let bytes = socket.outgoing(&rest[..rest.len().min(bytes_max)])?;
        self.is_sending = true;
        Some((bytes.as_ptr(), bytes.len()))
    }

    /// Whether the send that has just begun is to be a `Ring::try_send`.
    pub fn is_trying(&self) -> bool {
        self.is_trying
    }

    /// Completes a tried send, unless it has had a completion.
    pub fn on_settled(&mut self) -> Option<Next> {
        let Medium::Socket(socket) = &self.medium else { return None };
        let whole = socket.sending_bytes(self.pending_send.len());
        if self.is_trying { self.on_sent(whole as i32) } else { None }
    }

    /// Takes the result of a send.
    pub fn on_sent(&mut self, result: i32) -> Option<Next> {
        let keep_bytes_max = self.keep_bytes_max();
        let Medium::Socket(socket) = &mut self.medium else { return None };
        self.is_sending = false;
        self.sent_bytes += socket.on_sent(usize::try_from(result).unwrap_or(0));
        if self.sent_bytes == self.pending_send.len() {
            self.moved_bytes += std::mem::take(&mut self.sent_bytes);
            self.pending_send.clear();
            self.pending_send.shrink_to(keep_bytes_max);
            socket.release_beyond(keep_bytes_max);
        }
        let lacked_room = std::mem::take(&mut self.is_trying)
            && matches!(-result, 0 | libc::EAGAIN | libc::EINTR);
        if self.is_closing {
            Some(Next::Remove)
        } else {
            (result <= 0 && !lacked_room).then_some(Next::Lose)
        }
    }

    /// Whether bytes wait to be compressed, or for a send to begin.
    fn has_output(&self) -> bool {
        let has_more = if self.is_sending {
            self.is_trying && !self.output.is_empty()
        } else {
            self.waiting() > 0
                && !matches!(&self.medium, Medium::Channel(channel) if channel.waits_for_room())
        };
        (has_more || self.backlog.bytes() > 0) && !self.is_closing
    }
}

/// A link's input while its frames are read.
pub struct Frames {
    bytes: Vec<u8>,
    /// Where reading began, and where it is now.
    start: usize,
    at: usize,
}

impl Frames {
    /// Returns the next complete frame.
    ///
    /// # Errors
    /// The frame is longer than `FRAME_BYTES_MAX`.
    pub fn next(&mut self) -> Result<Option<&[u8]>, Malformed> {
        let Some((frame, length)) = split_frame(&self.bytes[self.at..])? else { return Ok(None) };
        self.at += length;
        Ok(Some(frame))
    }
}

/// The links of a lane.
#[derive(Default)]
pub struct Links {
    /// Each entry has the generation of its newest link, and that link while it is open.
    entries: Vec<(u32, Option<Link>)>,
    /// The indices of the links that may have work. A turn looks at no others.
    busy: Vec<u32>,
    /// The indices of the links that have sockets.
    sockets: Vec<u32>,
    /// How many links are channels or shared links.
    sharing: usize,
    /// The bytes that the last turn could have read but has left, and those received since.
    unread_bytes: usize,
    /// The memory for all of them.
    share_bytes: usize,
}

impl Links {
    pub fn insert(
        &mut self,
        peer: LaneId,
        carries: Carries,
        mut socket: Socket,
        now: Millis,
    ) -> ConnectionId {
        // Frames may have arrived with the end of the handshake. An error here recurs with the next bytes.
        let mut input = Vec::new();
        let _ = socket.take_in(&[], &mut input);
        let id = self.add(peer, carries, Medium::Socket(socket), input, now);
        self.sockets.push(Self::index_of(id));
        self.sharing += usize::from(carries == Carries::Channels);
        id
    }

    pub fn insert_channel(&mut self, peer: LaneId, channel: Channel, now: Millis) -> ConnectionId {
        self.sharing += 1;
        self.add(peer, Carries::Requests, Medium::Channel(channel), Vec::new(), now)
    }

    fn add(
        &mut self,
        peer: LaneId,
        carries: Carries,
        medium: Medium,
        input: Vec<u8>,
        now: Millis,
    ) -> ConnectionId {
        let free = self.entries.iter().position(|(_, link)| link.is_none());
        let index = free.unwrap_or_else(|| {
            self.entries.push((0, None));
            self.entries.len() - 1
        });
        let (generation, link) = &mut self.entries[index];
        *generation = (*generation + 1) & GENERATION_MASK;
        let id = ConnectionId { index: LINKS_FROM + index as u32, generation: *generation };
        *link = Some(Link {
            id,
            peer,
            carries,
            medium,
            records: VecDeque::new(),
            record_bytes: 0,
            input,
            start: 0,
            assembler: Assembler::default(),
            backlog: Backlog::default(),
            output: Vec::new(),
            held: HeldOutput::default(),
            pending_send: Vec::new(),
            sent_bytes: 0,
            cork_turns: 0,
            is_sending: false,
            is_trying: false,
            is_receiving: false,
            is_throttled: false,
            is_closing: false,
            is_retired: false,
            is_paused: false,
            received_at: now,
            probed_at: None,
            unread_since: None,
            share_bytes: usize::MAX,
            moved_bytes: 0,
            is_busy: false,
        });
        id
    }

    pub fn get(&mut self, id: ConnectionId) -> Option<&mut Link> {
        self.at(id.index.checked_sub(LINKS_FROM)?).filter(|link| link.id == id)
    }

    /// Returns the link at an index, and marks it as busy.
    pub fn at(&mut self, index: u32) -> Option<&mut Link> {
        let link = self.entries.get_mut(index as usize)?.1.as_mut()?;
        if !std::mem::replace(&mut link.is_busy, true) {
            self.busy.push(index);
        }
        Some(link)
    }

    /// Returns one of the links that may have work, counted from 0.
    pub fn busy_link(&mut self, at: usize) -> Option<&mut Link> {
        let index = *self.busy.get(at)?;
        self.entries[index as usize].1.as_mut()
    }

    /// Makes this turn's replies wait for `position`, and releases those that `safe` covers. None covers all.
    /// Returns whether any link still holds replies.
    pub fn hold_replies(&mut self, position: Position, safe: Option<Position>) -> bool {
        let mut holds = false;
        for index in &self.busy {
            if let Some(link) = &mut self.entries[*index as usize].1 {
                link.held.seal(position);
                link.held.release(|it| safe.is_none_or(|safe| safe.covers(it)), &mut link.output);
                holds |= !link.held.is_empty();
            }
        }
        holds
    }

    /// Whether a link has a frame that can be read now, or is a channel that has ended.
    pub fn has_frames(&self, do_requests_wait: bool) -> bool {
        self.busy().any(|link| link.is_readable(do_requests_wait) || link.has_ended())
    }

    /// Whether a replication link can be read, and has at least so many unread bytes.
    pub fn has_frames_for_replicas(&self, bytes_min: usize) -> bool {
        self.busy().any(|link| {
            link.carries == Carries::Shards
                && link.unread_bytes() >= bytes_min
                && link.is_readable(true)
        })
    }

    /// Whether any link is a channel or a shared link.
    #[inline]
    pub fn has_channels(&self) -> bool {
        self.sharing > 0
    }

    /// Whether a link has bytes that the kernel could take.
    pub fn has_output(&self) -> bool {
        self.busy().any(Link::has_output)
    }

    /// Whether the kernel has a pending send on any link.
    #[cfg(any(test, fuzzing))]
    pub fn is_sending(&self) -> bool {
        self.iter().any(|link| link.is_sending)
    }

    fn busy(&self) -> impl Iterator<Item = &Link> {
        self.busy.iter().filter_map(|index| self.entries[*index as usize].1.as_ref())
    }

    pub fn note_received(&mut self, bytes: usize) {
        self.unread_bytes += bytes;
    }

    /// Returns true if the lane is so far behind that this link is to receive only one buffer. The kernel otherwise delivers
    /// a large part of what each socket holds before its link can stop, and a lane may have dozens of links. Shared links
    /// are exempt, because they are few, and many channels wait behind their bytes.
    pub fn must_receive_little(&mut self, id: ConnectionId) -> bool {
        self.unread_bytes > LANE_UNREAD_BYTES_MIN.max(self.share_bytes / 4)
            && self.get(id).is_some_and(|link| link.carries != Carries::Channels)
    }

    /// Links with nothing to read or send are not looked at until they are used again.
    pub fn forget_idle(&mut self) {
        self.unread_bytes = 0;
        self.busy.retain(|index| {
            self.entries[*index as usize].1.as_mut().is_some_and(|link| {
                self.unread_bytes += link.readable_bytes();
                link.is_busy = link.has_input()
                    || link.has_output()
                    || !link.held.is_empty()
                    || link.has_ended();
                link.is_busy
            })
        });
        // A lane that is short of memory may have room for only the first link's requests, so each link gets to be first.
        if self.unread_bytes > 0 {
            self.busy.rotate_left(1);
        }
    }

    /// Returns the links and channels whose input has waited for `UNREAD_MS_MAX`. It is to be called with each tick.
    pub fn unread_too_long(
        &mut self,
        timeout: FailureTimeout,
        now: Millis,
    ) -> impl Iterator<Item = ConnectionId> {
        let Self { busy, entries, .. } = self;
        busy.iter().filter_map(move |index| {
            let link = entries[*index as usize].1.as_mut()?;
            link.check_unread(timeout, now).then_some(link.id)
        })
    }

    /// Shows `look` the links that have sockets, without marking them as busy.
    pub fn for_each_socket(&mut self, mut look: impl FnMut(&mut Link)) {
        for &index in &self.sockets {
            if let Some(link) = &mut self.entries[index as usize].1 {
                look(link);
            }
        }
    }

    pub fn index_of(id: ConnectionId) -> u32 {
        id.index - LINKS_FROM
    }

    pub fn remove(&mut self, id: ConnectionId) {
        let Some(link) = self.get(id) else { return };
        let is_sharing = link.is_channel() || link.carries == Carries::Channels;
        let removed = Self::index_of(id);
        self.sharing -= usize::from(is_sharing);
        self.entries[removed as usize].1 = None;
        self.busy.retain(|index| *index != removed);
        self.sockets.retain(|index| *index != removed);
    }

    /// Returns the links that have sockets.
    pub fn iter(&self) -> impl Iterator<Item = &Link> {
        self.sockets.iter().filter_map(|index| self.entries[*index as usize].1.as_ref())
    }

    /// Divides the memory for the lane's links among them, and takes the buffers of those that are idle.
    pub fn trim(&mut self, share_bytes: usize) {
        self.share_bytes = share_bytes;
        let share_bytes = share_bytes / self.sockets.len().max(1);
        self.for_each_socket(|link| {
            link.share_bytes = share_bytes;
            link.trim();
        });
    }

    pub fn memory_bytes(&self) -> usize {
        let links = self.entries.iter().filter_map(|(_, link)| link.as_ref());
        self.entries.capacity() * size_of::<Link>() + links.map(Link::memory_bytes).sum::<usize>()
    }

    /// Counts the bytes that wait to be sent, including those in channels.
    pub fn waiting_bytes(&self) -> usize {
        self.entries.iter().filter_map(|(_, link)| link.as_ref()).map(Link::waiting).sum()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;
    use std::sync::Arc;

    use ringlane_cluster_core::interface::Cipher;
    use ringlane_message::carried::{Address, Content, Flow};

    use super::*;
    use crate::nodes::fixtures::member;
    use crate::nodes::peers::Peer;

    fn link(links: &mut Links) -> ConnectionId {
        let (near, _) = UnixStream::pair().expect("two sockets");
        links.insert(LaneId(2), Carries::Requests, near.into(), Millis(0))
    }

    #[test]
    fn frames_come_whole_however_their_bytes_arrive() {
        let mut links = Links::default();
        let id = link(&mut links);
        let link = links.get(id).expect("just made");
        let mut bytes = Vec::new();
        for word in [&b"first"[..], b"", b"third"] {
            write_frame(&mut bytes, |out| out.extend_from_slice(word));
        }
        let mut received: Vec<Vec<u8>> = Vec::new();
        for byte in bytes {
            link.take_in(&[byte], Millis(1));
            let mut frames = link.take_input();
            while let Some(frame) = frames.next().expect("short frames") {
                received.push(frame.to_vec());
            }
            link.put_back(frames);
        }
        assert_eq!(received, [&b"first"[..], b"", b"third"]);
        assert!(!link.has_frame() && link.input.is_empty());
        link.take_in(&[255; 4], Millis(2));
        assert!(link.has_frame(), "to be refused");
        assert_eq!(link.take_input().next(), Err(Malformed::TooLong));
    }

    /// Sends each byte twice.
    #[derive(Debug, Default)]
    struct Doubling(Option<u8>);

    impl Cipher for Doubling {
        fn decrypt(&mut self, received: &[u8], plain: &mut Vec<u8>) -> std::io::Result<()> {
            for byte in received {
                match self.0.take() {
                    None => self.0 = Some(*byte),
                    Some(first) if first == *byte => plain.push(first),
                    Some(_) => return Err(std::io::ErrorKind::InvalidData.into()),
                }
            }
            Ok(())
        }

        fn encrypt(&mut self, plain: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
            out.extend(plain.iter().flat_map(|byte| [*byte; 2]));
            Ok(())
        }

        fn memory_bytes(&self) -> usize {
            0
        }
    }

    #[test]
    fn an_encrypted_frame_survives_short_sends_and_is_decrypted_in_parts() {
        send_an_encrypted_frame(Carries::Requests, 3 * KEEP_BYTES_MAX);
        send_an_encrypted_frame(Carries::Shards, 3 * REPLICATION_KEEP_BYTES_MAX);
    }

    fn send_an_encrypted_frame(carries: Carries, kept_bytes_max: usize) {
        let mut links = Links::default();
        let (near, _) = UnixStream::pair().expect("two sockets");
        let socket = Socket::of_node(near.into(), Some(Box::new(Doubling::default())));
        let id = links.insert(LaneId(2), carries, socket, Millis(0));
        let link = links.get(id).expect("just made");
        let frame: Vec<u8> = (0..2 * CIPHER_BYTES_MAX).map(|at| (at % 251) as u8).collect();
        write_frame(link.output(), |out| out.extend_from_slice(&frame));
        while let Some((bytes, length)) = link.begin_send() {
            assert!(length <= 2 * CIPHER_BYTES_MAX);
            // SAFETY: the bytes stay in place until `on_sent`.
            let taken = unsafe { std::slice::from_raw_parts(bytes, length.min(9999)) }.to_vec();
            assert_eq!(link.on_sent(taken.len() as i32), None);
            link.take_in(&taken, Millis(1));
        }
        for _ in 0..5 {
            assert!(link.is_readable(false) && !link.has_frame());
            link.decrypt().expect("valid bytes");
        }
        let mut frames = link.take_input();
        assert_eq!(frames.next(), Ok(Some(&frame[..])));
        link.put_back(frames);
        let buffers = [&link.input, &link.output, &link.pending_send].map(Vec::capacity);
        let Medium::Socket(socket) = &link.medium else { panic!("it has a socket") };
        let kept = buffers.iter().sum::<usize>() + link.record_bytes + socket.memory_bytes();
        assert!(kept <= kept_bytes_max, "a busy link keeps {kept} bytes");
        (0..2).for_each(|_| link.trim());
        assert!(link.memory_bytes() < IDLE_BYTES_MAX, "an idle link keeps {}", link.memory_bytes());
        link.take_in(b"ab", Millis(2));
        assert!(link.decrypt().is_err());
    }

    #[test]
    fn a_link_that_never_runs_empty_gives_back_the_room_of_a_burst() {
        const SHARE_BYTES: usize = 128 << 10;
        let mut links = Links::default();
        let (near, _) = UnixStream::pair().expect("two sockets");
        let socket = Socket::of_node(near.into(), Some(Box::new(Doubling::default())));
        let id = links.insert(LaneId(2), Carries::Shards, socket, Millis(0));
        links.trim(SHARE_BYTES);
        let (mut plain, mut records) = (Vec::new(), Vec::new());
        for length in [8 * SHARE_BYTES, SHARE_BYTES / 4] {
            write_frame(&mut plain, |out| out.resize(out.len() + length, 1));
        }
        Doubling::default().encrypt(&plain, &mut records).expect("it cannot fail");
        for piece in records.chunks(8192) {
            links.get(id).expect("just made").take_in(piece, Millis(1));
        }
        links.forget_idle();
        assert!(links.must_receive_little(id));

        let link = links.get(id).expect("just made");
        while !link.has_frame() {
            link.decrypt().expect("valid bytes");
        }
        let mut frames = link.take_input();
        assert!(frames.next().is_ok_and(|frame| frame.is_some()));
        link.put_back(frames);
        assert!(link.has_input() && link.memory_bytes() < 2 * SHARE_BYTES);
        links.forget_idle();
        assert!(!links.must_receive_little(id));
        links.note_received(2 * LANE_UNREAD_BYTES_MIN);
        assert!(links.must_receive_little(id));
    }

    #[test]
    fn bytes_stay_in_place_until_the_kernel_has_taken_them() {
        let mut links = Links::default();
        let id = link(&mut links);
        let link = links.get(id).expect("just made");
        link.output().extend_from_slice(b"abcdef");
        let (first, length) = link.begin_send().expect("there are bytes");
        assert_eq!(length, 6);
        link.output().extend_from_slice(b"gh");
        assert!(link.begin_send().is_none() && link.is_sending);
        assert_eq!(link.on_sent(4), None);
        let (rest, length) = link.begin_send().expect("two are left");
        assert_eq!((rest as usize - first as usize, length), (4, 2));
        assert!(link.on_sent(2).is_none() && link.has_output());
        assert_eq!(link.begin_send().map(|(_, length)| length), Some(2));
        assert_eq!(link.on_sent(-libc::EPIPE), Some(Next::Lose));
        links.remove(id);
        assert!(links.get(id).is_none());
    }

    #[test]
    fn a_tried_send_is_repeated_as_a_waiting_one_if_the_socket_is_full() {
        let mut links = Links::default();
        let id = link(&mut links);
        let link = links.get(id).expect("just made");
        link.output().extend_from_slice(b"abc");
        assert!(link.begin_send().is_some() && link.is_trying() && !link.has_output());
        link.output().extend_from_slice(b"de");
        assert!(link.has_output(), "no completion will wake the lane");
        assert_eq!((link.on_settled(), link.waiting()), (None, 2));
        assert!(link.begin_send().is_some() && link.is_trying());
        assert_eq!(
            (link.on_sent(-libc::EAGAIN), link.on_settled(), link.waiting()),
            (None, None, 2)
        );
        assert!(link.begin_send().is_some() && !link.is_trying());
    }

    #[test]
    fn output_is_corked_for_a_few_turns_and_only_if_all_of_it_may_wait() {
        for (frames, turns) in
            [([true, true], CORK_TURNS_MAX), ([true, false], 0), ([false, true], 0)]
        {
            let mut links = Links::default();
            let id = link(&mut links);
            let link = links.get(id).expect("just made");
            for may_wait in frames {
                link.allow_corking(may_wait);
                link.output().push(0);
            }
            assert_eq!((0..100).filter(|_| link.cork()).count(), usize::from(turns));
        }
    }

    #[test]
    fn a_closed_link_is_released_only_after_its_last_completion() {
        let mut links = Links::default();
        let id = link(&mut links);
        let link = links.get(id).expect("just made");
        link.begin_receiving();
        assert_eq!(link.on_received(-libc::ENOBUFS, false), Some(Next::Receive(link.socket())));
        let lost = Some((LaneId(2), Carries::Requests));
        assert_eq!(
            link.close(),
            Some(Closing { cancels_receive: true, cancels_send: false, lost })
        );
        assert!(link.close().is_none() && !link.is_released());
        assert_eq!(link.on_received(-libc::ECANCELED, false), Some(Next::Remove));
        assert!(link.is_released());
    }

    #[test]
    fn a_channel_counts_what_waits_at_its_carrier_and_keeps_no_memory() {
        let (mut links, flow, lane) = (Links::default(), Arc::new(Flow::default()), LaneId(0));
        let address =
            Address { carrier: lane, far_carrier: member(1), near: lane, far: lane, generation: 1 };
        let id =
            links.insert_channel(LaneId(2), Channel::new(address, Arc::clone(&flow)), Millis(0));
        let link = links.get(id).expect("just made");
        flow.note_written(OUTPUT_BYTES_MAX);
        write_frame(link.output(), |out| out.push(1));
        link.take_carried(vec![0; LENGTH_BYTES], Millis(1));
        assert!(link.is_full() && !link.is_readable(false));
        let next = |link: &mut Link| link.next_for_carrier().map(|it| it.content);
        assert_eq!([next(link), next(link)], [Some(Content::Wait), None]);
        flow.note_sent(OUTPUT_BYTES_MAX / 2);
        link.channel().expect("it is one").grant_room();
        assert_eq!(next(link), Some(Content::Bytes(vec![1, 0, 0, 0, 1])));
        assert!(link.is_readable(false));
        let mut frames = link.take_input();
        assert_eq!(frames.next(), Ok(Some(&[][..])));
        link.put_back(frames);
        assert_eq!([&link.input, &link.output, &link.pending_send].map(Vec::capacity), [0; 3]);
        assert!(size_of::<Link>() + size_of::<Peer>() <= 1024, "`ringlane plan` counts on this");
    }

    #[test]
    fn a_link_with_unread_bytes_shows_its_peer_that_it_lives_until_that_falls_silent() {
        let (whole_frame, start_of_frame) = ([1, 0, 0, 0, 7], [1; 5]);
        for bytes in [whole_frame, start_of_frame] {
            let mut links = Links::default();
            let id = link(&mut links);
            let link = links.get(id).expect("just made");
            link.begin_receiving();
            for now_ms in (0..=3 * SILENT_MS_MAX).step_by(100) {
                if now_ms <= 2 * SILENT_MS_MAX {
                    link.take_in(&bytes, Millis(now_ms));
                }
                let expected = if now_ms < 3 * SILENT_MS_MAX { Due::Probe } else { Due::End };
                let due = link.check_silence(false, FailureTimeout::DEFAULT, Millis(now_ms));
                assert_eq!(due, Some(expected), "{now_ms}");
            }
        }
    }

    #[test]
    fn a_link_that_always_has_input_is_kept_while_some_of_it_is_read() {
        let mut links = Links::default();
        let id = link(&mut links);
        links.get(id).expect("just made").take_in(&[0; 3 * LENGTH_BYTES], Millis(0));
        let mut now = Millis(0);
        for reads in [false, true, true, false] {
            let link = links.get(id).expect("just made");
            let mut frames = link.take_input();
            assert!(!reads || frames.next().is_ok_and(|frame| frame.is_some()));
            link.put_back(frames);
            let overdue = links.unread_too_long(FailureTimeout::DEFAULT, now).next();
            assert_eq!(overdue, (now.0 == 3 * UNREAD_MS_MAX).then_some(id));
            now = now.plus(UNREAD_MS_MAX);
        }
    }

    #[test]
    fn each_link_with_unread_frames_gets_to_be_read_first() {
        let mut links = Links::default();
        let ids = [(); 3].map(|()| link(&mut links));
        for id in ids {
            links.get(id).expect("just made").take_in(&[0; LENGTH_BYTES], Millis(0));
        }
        for id in ids {
            assert_eq!(links.busy_link(0).map(|it| it.id()), Some(id));
            links.forget_idle();
        }
    }

    #[test]
    fn a_silent_link_is_probed_once_and_then_ends() {
        let mut links = Links::default();
        let id = link(&mut links);
        let link = links.get(id).expect("just made");
        for (is_owed, now_ms, expected) in [
            (false, PROBE_MS_OWED, None),
            (true, PROBE_MS_OWED, Some(Due::Probe)),
            (true, SILENT_MS_MAX - 1, None),
            (true, SILENT_MS_MAX, Some(Due::End)),
        ] {
            let due = link.check_silence(is_owed, FailureTimeout::DEFAULT, Millis(now_ms));
            assert_eq!(due, expected, "{now_ms}");
        }
    }
}
