//! This backend stands in for the kernel in benchmarks. It only notes what the lane asks for. Whoever drives the lane
//! moves the bytes between two turns, so that a turn costs what it costs a server in user space. It has no listeners, and
//! ignores doorbells.

use std::collections::VecDeque;
use std::os::fd::RawFd;

use ringlane_base::LaneId;

use super::buffers::{Brings, Buffers, RECEIVE_BUFFER_BYTES};
use super::{Completion, ConnectionId, TICK_MS, Token, Waker};
use crate::clock;

/// The clients of a lane in memory, and the other lanes. Connections are numbered from 0, and links to other nodes from
/// `LINKS_FROM`.
pub trait Outside {
    /// Takes one send of the lane, in one piece or several.
    fn take_replies(&mut self, connection: usize, pieces: &[&[u8]]);

    /// Writes bytes that the client has to send, and returns their number.
    fn write_requests(&mut self, connection: usize, buffer: &mut [u8]) -> usize;

    /// Wakes a lane that has announced that it will sleep.
    fn wake(&mut self, lane: LaneId);
}

#[derive(Clone, Copy)]
struct Receive {
    id: ConnectionId,
    /// It ends with its first buffer.
    is_single: bool,
}

enum Outgoing {
    /// These bytes have no completion, because all of them are taken.
    Tried(*const [u8]),
    Awaited(*const [u8]),
    Pieces(*const libc::msghdr),
}

pub struct InMemory {
    lane: LaneId,
    receives: Vec<Receive>,
    sends: Vec<(ConnectionId, Outgoing)>,
    wake_ups: Vec<LaneId>,
    /// Each with the value of `clock::ticks` at which it is due.
    timers: Vec<(Token, u64)>,
    free_buffers: VecDeque<u16>,
    completions: Vec<Completion>,
}

// The calls of a turn are not inlined, so that they add no code to a server's request path.
#[expect(clippy::unused_self, reason = "all backends have the same methods")]
impl InMemory {
    pub fn new(lane: LaneId) -> Self {
        Self {
            lane,
            receives: Vec::new(),
            sends: Vec::new(),
            wake_ups: Vec::new(),
            timers: Vec::new(),
            free_buffers: Brings::Usual.numbers().collect(),
            completions: Vec::new(),
        }
    }

    /// Passes on all sends and wake-ups.
    pub fn submit(&mut self, outside: &mut dyn Outside) {
        for (id, outgoing) in self.sends.drain(..) {
            let mut send = |pieces: &[&[u8]]| {
                outside.take_replies(id.index as usize, pieces);
                pieces.iter().map(|piece| piece.len() as i32).sum()
            };
            // SAFETY: the callers of `send`, `try_send` and `send_pieces` keep all of this in place until the send has
            // ended, which it does here.
            let length = unsafe {
                match outgoing {
                    Outgoing::Tried(bytes) | Outgoing::Awaited(bytes) => send(&[&*bytes]),
                    Outgoing::Pieces(header) => send(&pieces_of(&*header)),
                }
            };
            if !matches!(outgoing, Outgoing::Tried(_)) {
                self.completions.push(last(Token::Send(id), length));
            }
        }
        self.wake_ups.drain(..).for_each(|lane| outside.wake(lane));
    }

    /// Fills a buffer for each connection that has input, and ends the timers that are due. Returns whether there is any
    /// completion.
    pub fn complete(&mut self, outside: &mut dyn Outside, buffers: &Buffers) -> bool {
        self.receives.retain(|&Receive { id, is_single }| {
            let Some(&buffer) = self.free_buffers.front() else { return true };
            // SAFETY: the buffer is inside the mapping, and nothing else refers to it while it is free.
            let bytes = unsafe {
                std::slice::from_raw_parts_mut(buffers.start_of(buffer), RECEIVE_BUFFER_BYTES)
            };
            let result = outside.write_requests(id.index as usize, bytes) as i32;
            if result == 0 {
                return true;
            }
            let (token, buffer) = (Token::Receive(id), self.free_buffers.pop_front());
            self.completions.push(Completion { token, result, buffer, more: !is_single });
            !is_single
        });
        let now = clock::ticks();
        let due = self.timers.extract_if(.., |(_, due)| *due <= now);
        self.completions.extend(due.map(|(token, _)| last(token, -libc::ETIME)));
        !self.completions.is_empty()
    }

    pub fn register_socket(&mut self, _: ConnectionId, _: RawFd) {}

    pub fn forget_socket(&mut self, _: ConnectionId) {}

    pub fn accept(&mut self, _: u32, _: RawFd) {}

    pub fn listen_doorbell(&mut self, _: RawFd) {}

    /// Every send ends at the next `submit` anyway.
    pub fn cancel_send(&mut self, _: ConnectionId) {}

    pub fn waker(&self) -> Waker {
        Waker::InMemory(self.lane)
    }

    #[inline(never)]
    pub fn wake_lane(&mut self, lane: LaneId) {
        self.wake_ups.push(lane);
    }

    #[inline(never)]
    pub fn receive(&mut self, id: ConnectionId, is_single: bool) {
        self.receives.push(Receive { id, is_single });
    }

    #[inline(never)]
    pub fn cancel_receive(&mut self, id: ConnectionId) {
        let cancelled = self.receives.extract_if(.., |receive| receive.id == id);
        self.completions.extend(cancelled.map(|_| last(Token::Receive(id), -libc::ECANCELED)));
    }

    /// # Safety
    /// As for `Ring::send`.
    #[inline(never)]
    pub unsafe fn send(&mut self, id: ConnectionId, bytes: *const u8, length: usize) {
        self.sends.push((id, Outgoing::Awaited(std::ptr::slice_from_raw_parts(bytes, length))));
    }

    /// # Safety
    /// As for `Ring::try_send`.
    #[inline(never)]
    pub unsafe fn try_send(&mut self, id: ConnectionId, bytes: *const u8, length: usize) {
        self.sends.push((id, Outgoing::Tried(std::ptr::slice_from_raw_parts(bytes, length))));
    }

    /// # Safety
    /// As for `Ring::send_pieces`.
    #[inline(never)]
    pub unsafe fn send_pieces(&mut self, id: ConnectionId, header: *const libc::msghdr) {
        self.sends.push((id, Outgoing::Pieces(header)));
    }

    pub fn is_settled(&self) -> bool {
        self.sends.is_empty()
    }

    pub fn set_tick(&mut self) {
        self.set_timer(Token::Tick, TICK_MS);
    }

    pub fn set_alarm(&mut self, after_ms: u64) {
        self.set_timer(Token::Alarm, after_ms);
    }

    #[inline(never)]
    fn set_timer(&mut self, token: Token, after_ms: u64) {
        self.timers.push((token, clock::ticks() + after_ms * 1000 * clock::ticks_per_us()));
    }

    #[inline(never)]
    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        into.append(&mut self.completions);
    }

    #[inline(never)]
    pub fn recycle(&mut self, buffer: u16) {
        self.free_buffers.push_back(buffer);
    }
}

/// The completion that ends a request.
fn last(token: Token, result: i32) -> Completion {
    Completion { token, result, buffer: None, more: false }
}

/// # Safety
/// The header's list and its pieces are valid for as long as the header is borrowed.
unsafe fn pieces_of(header: &libc::msghdr) -> Vec<&[u8]> {
    // SAFETY: the caller guarantees it.
    unsafe {
        let pieces = std::slice::from_raw_parts(header.msg_iov, header.msg_iovlen).iter();
        pieces.map(|it| std::slice::from_raw_parts(it.iov_base.cast(), it.iov_len)).collect()
    }
}
