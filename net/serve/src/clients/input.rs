//! This module buffers the bytes that a client has sent and that have not been executed yet.

use std::collections::VecDeque;

use ringlane_hooks::threshold::Threshold;
use ringlane_resp::Parser;

use crate::clients::connection::KEEP_BYTES_MAX;

/// The amount of unparsed input beyond which further input is added to the backlog, or is not read.
pub const INPUT_PAUSE_BYTES: Threshold = Threshold::new(64 << 10, 200);
/// The size at which the backlog is full.
pub const BACKLOG_BYTES_MAX: Threshold = Threshold::new(64 << 20, 2000);

/// The input of one connection.
#[derive(Default)]
pub struct Input {
    pub parser: Parser,
    /// Bytes received and not yet executed, from `start` on.
    pub bytes: Vec<u8>,
    pub start: usize,
    /// The position in `bytes` up to which the parser has scanned. It needs later bytes to make progress.
    pub seen: usize,
    /// The input that follows `bytes`. It is kept in chunks, so that a long pipeline is never copied as a whole.
    backlog: VecDeque<Vec<u8>>,
    backlog_bytes: usize,
    /// The peer has shut down its sending side, or a receive has failed.
    pub ended: bool,
    /// The turn in which bytes last arrived.
    pub received_turn: u64,
    /// The number of consecutive receives that did not fill a buffer.
    pub short_receives: u8,
    /// The number of upcoming receives that are limited to one buffer each, because a long value may follow.
    pub single_receives: u8,
    /// Bytes of memory that unexecuted input took when last counted; see `memory/intake.rs`.
    pub arriving: usize,
    /// The number of received chunks of this client's input that wait at the push barrier (see `push_barrier`).
    pub arrivals_waiting: u32,
}

impl Input {
    /// Returns the number of unexecuted bytes.
    pub fn len(&self) -> usize {
        self.bytes.len() - self.start + self.backlog_bytes
    }

    /// Returns the memory of the command that the parser has begun, without later commands or spare capacity.
    pub fn unfinished_command_bytes(&self) -> usize {
        self.parser.pending_bytes() + self.seen.saturating_sub(self.start)
    }

    /// Returns the number of bytes that the parser has not scanned yet.
    pub fn unseen(&self) -> usize {
        self.bytes.len().saturating_sub(self.seen) + self.backlog_bytes
    }

    /// Bytes of memory that the buffers take.
    #[inline]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity() + self.backlog_bytes
    }

    #[inline]
    pub fn is_backlog_full(&self) -> bool {
        self.backlog_bytes >= BACKLOG_BYTES_MAX.get()
    }

    /// Returns all unexecuted bytes, and the parser, which may hold a partial command.
    pub fn into_parts(mut self) -> (Vec<u8>, Parser) {
        self.bytes.drain(..self.start);
        for piece in self.backlog {
            self.bytes.extend(piece);
        }
        self.bytes.shrink_to_fit();
        (self.bytes, self.parser)
    }

    /// Adds bytes that have arrived.
    pub fn push(&mut self, bytes: &[u8]) {
        let piece_bytes = INPUT_PAUSE_BYTES.get();
        if self.backlog.is_empty() && self.unseen() < piece_bytes {
            return self.bytes.extend_from_slice(bytes);
        }
        self.backlog_bytes += bytes.len();
        match self.backlog.back_mut() {
            Some(last) if last.len() + bytes.len() <= piece_bytes => last.extend_from_slice(bytes),
            Some(last) => {
                last.shrink_to_fit();
                self.backlog.push_back(bytes.to_vec());
            }
            None => self.backlog.push_back(bytes.to_vec()),
        }
    }

    /// Moves the next chunk of the backlog to the parse buffer if that is running low. Returns true if a chunk was
    /// moved.
    #[inline]
    pub fn take_from_backlog(&mut self) -> bool {
        if self.backlog_bytes == 0 || self.unseen() - self.backlog_bytes >= INPUT_PAUSE_BYTES.get()
        {
            return false;
        }
        let piece = self.backlog.pop_front().expect("the backlog has bytes");
        self.backlog_bytes -= piece.len();
        self.bytes.extend_from_slice(&piece);
        if self.backlog.is_empty() {
            self.backlog = VecDeque::new();
        }
        true
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Swaps the empty `buffer` with the first chunk of the input. Returns the offset at which the input begins in
    /// `buffer`.
    pub fn take_piece(&mut self, buffer: &mut Vec<u8>) -> usize {
        std::mem::swap(&mut self.bytes, buffer);
        self.seen = 0;
        self.take_from_backlog();
        std::mem::take(&mut self.start)
    }

    /// Takes back the buffer that a batch has parsed up to `from`. `starved` means that the parser needs more bytes.
    pub fn take_back(&mut self, mut bytes: Vec<u8>, from: usize, starved: bool) {
        let mut from = from;
        // Under an endless pipeline the buffer is never empty, so executed bytes are removed once they fill half of it.
        // Each byte is then moved once on average.
        if from * 2 >= bytes.len() {
            bytes.drain(..from);
            from = 0;
            if bytes.capacity() > 2 * KEEP_BYTES_MAX && bytes.len() < KEEP_BYTES_MAX {
                bytes.shrink_to(KEEP_BYTES_MAX);
            }
        }
        self.seen = if starved { bytes.len() } else { from };
        self.start = from;
        self.bytes = bytes;
    }

    /// Bytes of memory that unexecuted input takes; 0 if there is none.
    #[inline]
    pub fn unexecuted_bytes(&self) -> usize {
        let pending = self.parser.pending_bytes();
        match self.len() {
            0 => pending,
            _ => pending + self.capacity(),
        }
    }
}
