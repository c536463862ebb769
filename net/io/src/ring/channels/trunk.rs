//! This file holds the socket and the buffers of one trunk. It knows no channels, and makes no system calls: it returns
//! the orders that the ring gives to the kernel.

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, RawFd};

use ringlane_base::wire::Malformed;

use super::frame::Frame;
use crate::ring::completion::{Completion, ConnectionId};
use crate::socket::Socket;

/// While this much output waits behind the send in progress, no channel is opened and none adds data.
pub const OUTPUT_PAUSE_BYTES: usize = 512 << 10;
/// Only a peer that sends without reading can cause this much output, and its trunk is closed.
pub const OUTPUT_BYTES_MAX: usize = 8 << 20;
/// The most bytes that a trunk encrypts, and that it decrypts, in one turn.
const TURN_BYTES_MAX: usize = 128 << 10;
/// The socket is not read while this many of the ring's buffers wait to be decrypted.
const ARRIVED_BUFFERS_MAX: usize = 64;
/// The maximum capacity that an empty buffer keeps.
const KEEP_BYTES_MAX: usize = 64 << 10;

/// What the ring is to do for a trunk. The bytes of a send stay in place until it has ended.
pub enum Order {
    Register(ConnectionId, RawFd),
    Receive(ConnectionId, RawFd),
    TrySend(ConnectionId, RawFd, *const u8, usize),
    Send(ConnectionId, RawFd, *const u8, usize),
    CancelReceive(ConnectionId),
    CancelSend(ConnectionId),
    Recycle(u16),
    /// The socket is to be forgotten, and then dropped.
    Forget(ConnectionId, Socket),
}

/// The state of a request to the kernel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    None,
    /// It is a send that has no completion if it succeeds.
    Tried,
    Pending,
    Cancelled,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Open,
    /// A send has failed. What the peer has sent is still received.
    Mute,
    /// Nothing more arrives, but what has arrived is still read.
    Ended,
    /// The socket closes as soon as the kernel has released it.
    Closing,
}

pub struct Trunk {
    id: ConnectionId,
    socket: Socket,
    phase: Phase,
    /// The ring's buffers that have not been decrypted, with their lengths.
    arrived: VecDeque<(u16, usize)>,
    /// Decrypted bytes. The first unread frame begins at `start`.
    input: Vec<u8>,
    start: usize,
    output: Vec<u8>,
    /// Bytes that are being sent, from `sent` on.
    pending_send: Vec<u8>,
    sent: usize,
    /// The last send has left bytes behind, so the next one waits for room.
    is_full: bool,
    receiving: Request,
    sending: Request,
}

impl Trunk {
    /// `hello` is sent before the first frame.
    pub fn new(id: ConnectionId, mut socket: Socket, hello: Vec<u8>) -> Self {
        // The cipher may hold bytes that came together with the handshake.
        let mut input = Vec::new();
        let is_valid = socket.take_in(&[], &mut input).is_ok();
        Self {
            id,
            socket,
            phase: if is_valid { Phase::Open } else { Phase::Ended },
            arrived: VecDeque::new(),
            input,
            start: 0,
            output: hello,
            pending_send: Vec::new(),
            sent: 0,
            is_full: false,
            receiving: Request::None,
            sending: Request::None,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let buffers = [&self.input, &self.output, &self.pending_send].map(Vec::capacity);
        buffers.iter().sum::<usize>() + self.socket.memory_bytes()
    }

    pub fn socket(&self) -> &Socket {
        &self.socket
    }

    pub fn can_send(&self) -> bool {
        self.phase == Phase::Open
    }

    pub fn has_room(&self) -> bool {
        self.output.len() < OUTPUT_PAUSE_BYTES
    }

    /// Whether the kernel has taken all output that it can ever take.
    pub fn is_flushed(&self) -> bool {
        !self.can_send() || (self.output.is_empty() && self.pending_send.is_empty())
    }

    #[inline]
    pub fn write(&mut self, number: u32, frame: Frame<'_>) {
        if self.can_send() {
            frame.write(number, &mut self.output);
        }
    }

    /// Whether there is a frame to read, or anything to decrypt.
    pub fn has_input(&self) -> bool {
        !self.arrived.is_empty() || self.has_frame()
    }

    fn has_frame(&self) -> bool {
        Frame::read(&self.input[self.start..]) != Err(Malformed::Short)
    }

    /// Whether the trunk has ended and its last frame has been read, or its peer does not read.
    pub fn is_over(&self) -> bool {
        (self.phase == Phase::Ended && !self.has_input()) || self.output.len() > OUTPUT_BYTES_MAX
    }

    pub fn on_received(&mut self, completion: Completion) {
        let length = usize::try_from(completion.result).unwrap_or(0);
        self.arrived.extend(completion.buffer.map(|buffer| (buffer, length)));
        if !completion.more {
            self.receiving = Request::None;
        }
        let is_transient = matches!(
            -completion.result,
            libc::ENOBUFS | libc::ECANCELED | libc::EINTR | libc::EAGAIN
        );
        if length == 0 && !is_transient {
            self.phase = self.phase.max(Phase::Ended);
        }
    }

    pub fn on_sent(&mut self, result: i32) {
        let taken = usize::try_from(result).unwrap_or(0);
        (self.sending, self.is_full) = (Request::None, taken < self.sending_bytes());
        if result < 0 && !matches!(-result, libc::EINTR | libc::EAGAIN) {
            self.phase = self.phase.max(Phase::Mute);
        }
        self.sent += self.socket.on_sent(taken);
        if self.sent == self.pending_send.len() {
            self.sent = 0;
            self.pending_send.clear();
            if self.output.is_empty() {
                self.pending_send.shrink_to(KEEP_BYTES_MAX);
                self.socket.release_beyond(KEEP_BYTES_MAX);
            }
        }
    }

    /// Completes a tried send for which the kernel has reported nothing.
    pub fn on_settled(&mut self) {
        if self.sending == Request::Tried {
            self.on_sent(self.sending_bytes() as i32);
        }
    }

    fn sending_bytes(&self) -> usize {
        self.socket.sending_bytes(TURN_BYTES_MAX.min(self.pending_send.len() - self.sent))
    }

    /// Decrypts the next part of what has arrived, unless frames are left from the last part.
    ///
    /// # Errors
    /// The bytes are not valid TLS.
    pub fn decrypt<'a>(
        &mut self,
        received: impl Fn(u16, usize) -> &'a [u8],
        orders: &mut Vec<Order>,
    ) -> std::io::Result<()> {
        if self.arrived.is_empty() || self.phase == Phase::Closing || self.has_frame() {
            return Ok(());
        }
        self.input.drain(..std::mem::take(&mut self.start));
        let mut bytes = 0;
        while bytes < TURN_BYTES_MAX
            && let Some((buffer, length)) = self.arrived.pop_front()
        {
            orders.push(Order::Recycle(buffer));
            self.socket.take_in(received(buffer, length), &mut self.input)?;
            bytes += length;
        }
        Ok(())
    }

    /// Takes the input out to be read, with the position of its first frame. `put_back` has to follow.
    pub fn take_input(&mut self) -> (Vec<u8>, usize) {
        (std::mem::take(&mut self.input), std::mem::take(&mut self.start))
    }

    pub fn put_back(&mut self, input: Vec<u8>, start: usize) {
        (self.input, self.start) = (input, start);
        if start == self.input.len() && self.arrived.is_empty() {
            self.start = 0;
            self.input.clear();
            self.input.shrink_to(KEEP_BYTES_MAX);
        }
    }

    /// Drops the input and the output, and closes the socket as soon as the kernel allows.
    pub fn close(&mut self) {
        (self.phase, self.start) = (Phase::Closing, 0);
        (self.input, self.output) = (Vec::new(), Vec::new());
    }

    /// Whether the trunk has been closed, and the kernel has no request for it.
    pub fn is_released(&self) -> bool {
        self.phase == Phase::Closing
            && self.arrived.is_empty()
            && (self.receiving, self.sending) == (Request::None, Request::None)
    }

    pub fn into_last_order(self) -> Order {
        Order::Forget(self.id, self.socket)
    }

    /// Begins or cancels the receive and the send. Returns true if more is to be done as soon as a tried send has
    /// succeeded, which would not wake the lane.
    pub fn submit(&mut self, orders: &mut Vec<Order>) -> bool {
        let (id, descriptor) = (self.id, self.socket.as_raw_fd());
        let is_closing = self.phase == Phase::Closing;
        if self.receiving == Request::Pending
            && (is_closing || self.arrived.len() >= ARRIVED_BUFFERS_MAX)
        {
            self.receiving = Request::Cancelled;
            orders.push(Order::CancelReceive(id));
        }
        if self.receiving == Request::None && self.phase < Phase::Ended && self.arrived.is_empty() {
            self.receiving = Request::Pending;
            orders.push(Order::Receive(id, descriptor));
        }
        if is_closing {
            orders.extend(self.arrived.drain(..).map(|(buffer, _)| Order::Recycle(buffer)));
            if self.sending == Request::Pending {
                self.sending = Request::Cancelled;
                orders.push(Order::CancelSend(id));
            }
        } else if self.sending == Request::None && !self.is_flushed() {
            orders.extend(self.begin_send());
        }
        self.sending == Request::Tried
            && (!self.output.is_empty() || self.pending_send.len() - self.sent > TURN_BYTES_MAX)
    }

    fn begin_send(&mut self) -> Option<Order> {
        if self.pending_send.is_empty() {
            std::mem::swap(&mut self.pending_send, &mut self.output);
        }
        let (descriptor, rest) = (self.socket.as_raw_fd(), &self.pending_send[self.sent..]);
        let Some(bytes) = self.socket.outgoing(&rest[..rest.len().min(TURN_BYTES_MAX)]) else {
            self.phase = Phase::Mute;
            return None;
        };
        self.sending = if self.is_full { Request::Pending } else { Request::Tried };
        let order = if self.is_full { Order::Send } else { Order::TrySend };
        Some(order(self.id, descriptor, bytes.as_ptr(), bytes.len()))
    }
}
