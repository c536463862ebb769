//! An upstream is the connection to the primary over which one client is relayed: a relay channel or, before node
//! protocol 4, a socket. It sends the client's input without parsing it. What it receives becomes the client's output.
//! Reading from either side pauses while the other side is slow to take the bytes.

use std::net::Shutdown;
use std::os::fd::AsRawFd;

use ringlane_cluster_core::Member;
use ringlane_io::ring::{Brings, ConnectionId, Ring};
use ringlane_io::socket::Socket;

use crate::clients::input::Input;
use crate::clients::replies::SendState;

/// A send buffer that has grown beyond this is not kept for reuse.
const KEEP_BYTES_MAX: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiving {
    Idle,
    Active,
    Cancelled,
}

/// Whether the client's input is still passed on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Forwarding {
    Open,
    /// The socket is shut down for writing once the buffer has been sent.
    Ending,
    Ended,
}

pub struct Upstream {
    id: ConnectionId,
    socket: Socket,
    primary: Member,
    /// Bytes to send, from `sent` on. They do not change while the kernel has them.
    buffer: Vec<u8>,
    sent: usize,
    send_state: SendState,
    /// The last send was partial, so the next one waits for space in the socket.
    is_full: bool,
    receiving: Receiving,
    forwarding: Forwarding,
}

impl Upstream {
    /// Registers the socket. `preamble` is sent before the client's bytes.
    pub fn new(
        client: ConnectionId,
        socket: Socket,
        primary: Member,
        preamble: Vec<u8>,
        ring: &mut Ring,
    ) -> Self {
        let id = client.upstream();
        ring.register_socket(id, socket.as_raw_fd());
        Self {
            id,
            socket,
            primary,
            buffer: preamble,
            sent: 0,
            send_state: SendState::Completed,
            is_full: false,
            receiving: Receiving::Idle,
            forwarding: Forwarding::Open,
        }
    }

    pub fn primary(&self) -> Member {
        self.primary
    }

    pub fn buffer_bytes(&self) -> usize {
        self.buffer.capacity() + self.socket.memory_bytes()
    }

    pub fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Appends what the primary has sent to the client's output.
    ///
    /// # Errors
    /// The bytes are not valid TLS.
    pub fn take_in(&mut self, received: &[u8], output: &mut Vec<u8>) -> std::io::Result<()> {
        self.socket.take_in(received, output)
    }

    /// Whether all earlier input has been sent, and more may follow.
    pub fn wants_input(&self) -> bool {
        self.buffer.is_empty() && self.forwarding == Forwarding::Open
    }

    /// Takes the next piece of the input, and puts `preamble` in front of it. Call it only if `wants_input`.
    pub fn load(&mut self, preamble: Vec<u8>, input: &mut Input) {
        self.sent = input.take_piece(&mut self.buffer);
        if !preamble.is_empty() {
            self.buffer.splice(..std::mem::take(&mut self.sent), preamble);
        }
    }

    /// Sends the input that `load` has buffered, unless a send is in progress. Returns true for a non-blocking send
    /// (`SendState::Tried`), which has no completion if it succeeds.
    pub fn send(&mut self, ring: &mut Ring) -> bool {
        if self.send_state != SendState::Completed {
            return false;
        }
        if self.buffer.is_empty() {
            if self.forwarding == Forwarding::Ending {
                self.forwarding = Forwarding::Ended;
                if self.socket.is_channel() {
                    ring.channels_mut().end(&self.socket);
                } else {
                    // If the connection has failed, its receive reports that.
                    let _ = socket2::SockRef::from(&self.socket).shutdown(Shutdown::Write);
                }
            }
            return false;
        }
        let socket = self.socket.as_raw_fd();
        let Some(bytes) = self.socket.outgoing(&self.buffer[self.sent..]) else { return false };
        if self.is_full {
            self.send_state = SendState::Waiting;
            // SAFETY: the buffer is not touched, and `release` fails, until `on_sent`.
            unsafe { ring.send(self.id, socket, bytes.as_ptr(), bytes.len()) };
        } else {
            self.send_state = SendState::Tried;
            // SAFETY: the buffer is not touched, and `release` fails, until `on_sent` or `on_sent_whole`.
            unsafe { ring.try_send(self.id, socket, bytes.as_ptr(), bytes.len()) };
        }
        !self.is_full
    }

    /// Whether `send` has something to do after the send in progress.
    pub fn has_more(&self, input: &Input) -> bool {
        match self.forwarding {
            Forwarding::Open => !input.is_empty() || input.ended,
            Forwarding::Ending => true,
            Forwarding::Ended => false,
        }
    }

    pub fn is_trying(&self) -> bool {
        self.send_state == SendState::Tried
    }

    /// Marks a non-blocking send as fully sent, unless the kernel has reported otherwise.
    pub fn on_sent_whole(&mut self) {
        if self.is_trying() {
            self.advance_to_end();
        }
    }

    pub fn on_sent(&mut self, result: i32) {
        if result >= 0 || matches!(-result, libc::EINTR | libc::EAGAIN) {
            self.advance(usize::try_from(result).unwrap_or(0));
        } else {
            // The send has failed. Drop the unsent input, but keep receiving the replies that the primary has already
            // sent.
            self.end_forwarding();
            self.advance_to_end();
        }
    }

    fn advance_to_end(&mut self) {
        self.advance(self.socket.sending_bytes(self.buffer.len() - self.sent));
    }

    fn advance(&mut self, taken: usize) {
        self.send_state = SendState::Completed;
        self.sent += self.socket.on_sent(taken);
        self.is_full = self.sent < self.buffer.len();
        if !self.is_full {
            self.sent = 0;
            self.buffer.clear();
            self.socket.release_beyond(KEEP_BYTES_MAX);
            if self.buffer.capacity() > KEEP_BYTES_MAX {
                self.buffer = Vec::new();
            }
        }
    }

    /// Stops forwarding input. The primary answers the commands that it has received, and then closes the connection.
    pub fn end_forwarding(&mut self) {
        if self.forwarding == Forwarding::Open {
            self.forwarding = Forwarding::Ending;
        }
    }

    pub fn is_receiving(&self) -> bool {
        self.receiving == Receiving::Active
    }

    /// Starts to receive: continuously, or one buffer if memory is short.
    pub fn receive(&mut self, is_memory_constrained: bool, ring: &mut Ring) {
        if self.receiving == Receiving::Idle {
            self.receiving = Receiving::Active;
            let receive = if is_memory_constrained { Ring::receive_one } else { Ring::receive };
            receive(ring, self.id, self.socket.as_raw_fd(), Brings::Usual);
        }
    }

    pub fn stop_receiving(&mut self, ring: &mut Ring) {
        if self.is_receiving() {
            self.receiving = Receiving::Cancelled;
            ring.cancel_receive(self.id);
        }
    }

    pub fn on_receive_ended(&mut self) {
        self.receiving = Receiving::Idle;
    }

    /// Cancels all I/O. Returns true if the kernel has let go of the upstream, which may then be dropped.
    pub fn release(&mut self, ring: &mut Ring) -> bool {
        self.stop_receiving(ring);
        if self.send_state == SendState::Waiting {
            ring.cancel_send(self.id);
        }
        let is_released =
            self.receiving == Receiving::Idle && self.send_state == SendState::Completed;
        if is_released {
            ring.forget_socket(self.id);
        }
        is_released
    }
}
