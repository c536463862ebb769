//! This module accounts for the memory of a lane's connections in two totals, each with a limit: buffers
//! (`ClientMemory`), and commands that are still arriving (`Intake`).

use ringlane_io::ring::ConnectionId;

use crate::clients::connection::{Connection, Footprint};

/// Output up to this size is not counted before it is sent. A connection whose footprint is at most this size is not
/// recounted after a send.
pub const SMALL_BYTES: usize = 4 << 10;

/// The memory of a lane's connections.
#[derive(Debug, Default)]
pub struct ClientMemory {
    sum: Footprint,
    limit: usize,
    /// See `is_full`.
    queue_limit: usize,
    /// The connection index at which the next search for the largest connections begins.
    pub(super) next_look: usize,
}

impl ClientMemory {
    pub fn sum(&self) -> Footprint {
        self.sum
    }

    /// Sets two limits in bytes. Above the first, connections with much pending output wait for
    /// their clients to read; above the second, transactions take no further command.
    pub fn set_limits(&mut self, bytes: usize, queue_bytes: usize) {
        self.limit = bytes;
        self.queue_limit = queue_bytes;
    }

    /// Whether so little is left of `maxmemory`, even if everything were evicted, that no more may
    /// be queued.
    pub fn is_full(&self) -> bool {
        self.sum.owned > self.queue_limit
    }

    /// Whether `is_full` would be false after adding `bytes`.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        self.sum.owned + bytes <= self.queue_limit
    }

    /// Whether the connections' buffers have a limit.
    #[inline]
    pub fn is_bounded(&self) -> bool {
        self.limit != usize::MAX
    }

    /// Whether buffers are given back as soon as they are empty.
    #[inline]
    pub fn is_frugal(&self) -> bool {
        self.sum.total() > self.limit / 2
    }

    /// Whether connections with much pending output wait for their clients to read.
    #[inline]
    pub fn is_over(&self) -> bool {
        self.sum.total() > self.limit
    }

    /// Updates the totals with a connection's current footprint, and sets its `is_memory_constrained`.
    #[inline]
    pub fn count(&mut self, connection: &mut Connection) {
        let now = connection.footprint();
        let before = std::mem::replace(&mut connection.counted, now);
        self.sum.owned = self.sum.owned - before.owned + now.owned;
        self.sum.checked_out = self.sum.checked_out - before.checked_out + now.checked_out;
        self.tell(connection);
    }

    /// Tells a connection whether buffer memory is short, in which case it uses smaller buffers.
    #[inline]
    pub fn tell(&self, connection: &mut Connection) {
        connection.is_memory_constrained = self.is_over();
    }

    /// Removes a closed connection from the totals.
    pub fn forget(&mut self, connection: &Connection) {
        self.sum.owned -= connection.counted.owned;
        self.sum.checked_out -= connection.counted.checked_out;
    }
}

/// The one connection that may exceed the limit of `Intake`. Times are in milliseconds on the steady clock.
pub(super) struct Admitted {
    pub(super) id: ConnectionId,
    pub(super) since: u64,
    /// When it last made progress, and how many bytes it had received by then.
    pub(super) seen: u64,
    pub(super) brought: usize,
    /// Whether one of its commands is complete. Later bytes wait for another turn.
    pub(super) done: bool,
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
    pub(super) admitted: Option<Admitted>,
    /// The index of the connection that was last checked for a command to discard.
    pub(super) next_check: usize,
}

impl Intake {
    /// Bytes that unfinished commands take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the number of bytes above which connections wait.
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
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

    pub(super) fn is_admitted(&self, id: ConnectionId) -> bool {
        self.admitted.as_ref().is_some_and(|admitted| admitted.id == id && !admitted.done)
    }
}
