//! The ring is a lane's interface to the kernel: it takes requests and returns completions. It knows sockets and user
//! data, but nothing about connections or commands. A server has two backends: `ring/uring.rs`, and `ring/epoll.rs` for
//! systems that forbid `io_uring`. In benchmarks, `ring/in_memory.rs` stands in for the kernel. The receive buffers are
//! in `ring/buffers.rs`. These files hold the `unsafe` code of the network turn, and justify every address that is passed
//! to the kernel. A socket may also be a channel (`ring/channels.rs`), whose bytes travel with those of others.

mod buffers;
pub mod channels;
mod completion;
mod epoll;
mod in_memory;
mod uring;

use std::io;
use std::os::fd::{OwnedFd, RawFd};
use std::sync::Arc;

use buffers::Buffers;
pub use buffers::{Brings, RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS};
use channels::{Channels, FIRST_BUFFER, Order, channel_of};
pub use completion::{Completion, ConnectionId, GENERATION_MASK, LINKS_FROM, Token};
use epoll::Epoll;
use in_memory::InMemory;
pub use in_memory::Outside;
use ringlane_base::LaneId;
pub use uring::Depth;
use uring::Uring;

/// The interval of the tick that wakes an idle lane.
pub const TICK_MS: u64 = 50;

/// The longest time of the alarm that wakes a lane for its delayed replication messages.
pub const ALARM_MS_MAX: u64 = 5;

/// The I/O backend of a lane.
#[derive(Clone, Copy, Debug)]
pub enum IoBackend {
    /// `io_uring`, with rings of this depth.
    Uring(Depth),
    Epoll,
}

impl IoBackend {
    /// The name that INFO reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring(_) => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

/// Checks that the system lets this process use `io_uring`. A seccomp filter may allow only some of its three system calls.
pub fn probe_uring() -> io::Result<()> {
    // An old kernel must fail here, and not later for its lack of locked memory.
    let ring = uring::builder().build(2)?;
    ring.submitter().register_probe(&mut io_uring::Probe::new())?;
    ring.submit().map(drop)
}

/// The handle by which other lanes wake a sleeping lane.
#[derive(Debug)]
pub enum Waker {
    /// The descriptor of its `io_uring`.
    Uring(RawFd),
    /// An eventfd.
    Event(Arc<OwnedFd>),
    /// The lane's number, for whoever drives lanes in memory.
    InMemory(LaneId),
}

enum Kernel {
    Uring(Uring),
    Epoll(Epoll),
    InMemory(InMemory),
}

/// Calls the active backend.
macro_rules! ask {
    ($ring:expr, $kernel:ident => $does:expr) => {
        match &mut $ring.kernel {
            Kernel::Uring($kernel) => $does,
            Kernel::Epoll($kernel) => $does,
            Kernel::InMemory($kernel) => $does,
        }
    };
}

/// Everything the lane asks of the kernel goes through here.
pub struct Ring {
    // Declared first, so that it is dropped before the buffers that it reads into.
    kernel: Kernel,
    buffers: Buffers,
    channels: Channels,
}

impl Ring {
    /// Creates the ring of the calling thread; only this thread may use it.
    ///
    /// # Errors
    /// What the kernel answers: `EPERM` where `io_uring` is forbidden, `ENOMEM` for a low memlock limit,
    /// `EINVAL` for a kernel without the features asked for.
    pub fn new(io_backend: IoBackend) -> io::Result<Self> {
        let buffers = Buffers::new()?;
        let kernel = match io_backend {
            IoBackend::Uring(depth) => Kernel::Uring(Uring::new(depth, &buffers)?),
            IoBackend::Epoll => Kernel::Epoll(Epoll::new()?),
        };
        Ok(Self { kernel, buffers, channels: Channels::default() })
    }

    /// Creates a ring that moves bytes only when `submit_in_memory` and `complete_in_memory` are called.
    ///
    /// # Errors
    /// The machine has no memory left.
    pub fn in_memory(lane: LaneId) -> io::Result<Self> {
        let kernel = Kernel::InMemory(InMemory::new(lane));
        Ok(Self { kernel, buffers: Buffers::new()?, channels: Channels::default() })
    }

    /// Passes on the sends and wake-ups that the lane has asked of a ring in memory.
    pub fn submit_in_memory(&mut self, outside: &mut dyn Outside) {
        let Kernel::InMemory(kernel) = &mut self.kernel else { unreachable!("it has sockets") };
        kernel.submit(outside);
    }

    /// Receives what the clients of a ring in memory have sent. Returns whether the lane has any completion.
    pub fn complete_in_memory(&mut self, outside: &mut dyn Outside) -> bool {
        let Kernel::InMemory(kernel) = &mut self.kernel else { unreachable!("it has sockets") };
        kernel.complete(outside, &self.buffers)
    }

    /// Registers a socket under this id. Call `forget_socket` before it is closed or handed over.
    pub fn register_socket(&mut self, id: ConnectionId, socket: RawFd) {
        if let Some(place) = channel_of(socket) {
            return self.channels.register(id, place);
        }
        ask!(self, kernel => kernel.register_socket(id, socket));
    }

    /// Unregisters a connection's socket, which must have no pending requests.
    pub fn forget_socket(&mut self, id: ConnectionId) {
        if !self.channels.forget(id) {
            ask!(self, kernel => kernel.forget_socket(id));
        }
    }

    /// The handle that other lanes pass to `wake_lane` to wake this one.
    pub fn waker(&mut self) -> Waker {
        ask!(self, kernel => kernel.waker())
    }

    /// Wakes another lane.
    pub fn wake_lane(&mut self, lane: &Waker) {
        match (&mut self.kernel, lane) {
            (Kernel::Uring(kernel), Waker::Uring(ring)) => kernel.wake_lane(*ring),
            (Kernel::Epoll(_), Waker::Event(bell)) => Epoll::wake_lane(bell),
            (Kernel::InMemory(kernel), Waker::InMemory(lane)) => kernel.wake_lane(*lane),
            (Kernel::Uring(_) | Kernel::Epoll(_) | Kernel::InMemory(_), _) => {
                unreachable!("all lanes of a server use the same backend")
            }
        }
    }

    /// Accepts connections on a listening socket until cancelled.
    pub fn accept(&mut self, listener_index: u32, listener: RawFd) {
        ask!(self, kernel => kernel.accept(listener_index, listener));
    }

    /// Receives into the lane's buffers until cancelled, or until they run out.
    pub fn receive(&mut self, id: ConnectionId, socket: RawFd, brings: Brings) {
        if let Some(place) = channel_of(socket) {
            return self.channels.receive(place);
        }
        match &mut self.kernel {
            Kernel::Uring(kernel) => kernel.receive(id, socket, brings),
            Kernel::Epoll(kernel) => kernel.receive(id, brings, false),
            Kernel::InMemory(kernel) => kernel.receive(id, false),
        }
    }

    /// Receives once, into a single buffer.
    pub fn receive_one(&mut self, id: ConnectionId, socket: RawFd, brings: Brings) {
        if let Some(place) = channel_of(socket) {
            return self.channels.receive(place);
        }
        match &mut self.kernel {
            Kernel::Uring(kernel) => kernel.receive_one(id, socket, brings),
            Kernel::Epoll(kernel) => kernel.receive(id, brings, true),
            Kernel::InMemory(kernel) => kernel.receive(id, true),
        }
    }

    /// Cancels a connection's receive. Its last completion has `more` unset.
    pub fn cancel_receive(&mut self, id: ConnectionId) {
        if !self.channels.cancel_receive(id) {
            ask!(self, kernel => kernel.cancel_receive(id));
        }
    }

    /// Cancels a send that waits for room in the socket.
    pub fn cancel_send(&mut self, id: ConnectionId) {
        if !self.channels.cancel_send(id) {
            ask!(self, kernel => kernel.cancel_send(id));
        }
    }

    /// Sends the `length` bytes at `bytes`, however long that takes.
    ///
    /// # Safety
    /// The bytes must stay in place and unchanged until the completion of `Token::Send(id)`.
    pub unsafe fn send(
        &mut self,
        id: ConnectionId,
        socket: RawFd,
        bytes: *const u8,
        length: usize,
    ) {
        if let Some(place) = channel_of(socket) {
            // SAFETY: the caller guarantees that the bytes are there.
            let bytes = unsafe { std::slice::from_raw_parts(bytes, length) };
            return self.channels.send(id, place, [bytes], true);
        }
        // SAFETY: the caller keeps the bytes valid until the send has ended.
        unsafe {
            match &mut self.kernel {
                Kernel::Uring(kernel) => kernel.send(id, socket, bytes, length),
                Kernel::Epoll(kernel) => kernel.send(id, bytes, length),
                Kernel::InMemory(kernel) => kernel.send(id, bytes, length),
            }
        }
    }

    /// Sends, by the next `enter`, as many of the `length` bytes at `bytes` as the socket takes
    /// at once. A completion comes only if that was not all of them: with the number sent, or the
    /// error.
    ///
    /// # Safety
    /// The bytes must stay in place and unchanged until `is_settled` after an `enter`, or the
    /// completion.
    pub unsafe fn try_send(
        &mut self,
        id: ConnectionId,
        socket: RawFd,
        bytes: *const u8,
        length: usize,
    ) {
        if let Some(place) = channel_of(socket) {
            // SAFETY: the caller guarantees that the bytes are there.
            let bytes = unsafe { std::slice::from_raw_parts(bytes, length) };
            return self.channels.send(id, place, [bytes], false);
        }
        // SAFETY: the caller keeps the bytes valid until the send has ended.
        unsafe {
            match &mut self.kernel {
                Kernel::Uring(kernel) => kernel.try_send(id, socket, bytes, length),
                Kernel::Epoll(kernel) => kernel.try_send(id, bytes, length),
                Kernel::InMemory(kernel) => kernel.try_send(id, bytes, length),
            }
        }
    }

    /// Returns whether the kernel has accepted all requests and every completion has been reaped. Call it after `enter`
    /// and `reap`. If it is true, each `try_send` without a completion has sent all of its bytes.
    #[inline]
    pub fn is_settled(&mut self) -> bool {
        ask!(self, kernel => kernel.is_settled())
    }

    /// Sends the pieces that a message header lists.
    ///
    /// # Safety
    /// The header, its list and the pieces must stay in place until the completion of `Token::Send(id)`.
    pub unsafe fn send_pieces(
        &mut self,
        id: ConnectionId,
        socket: RawFd,
        header: *const libc::msghdr,
    ) {
        if let Some(place) = channel_of(socket) {
            // SAFETY: the caller guarantees that the header and its list are there.
            let list =
                unsafe { std::slice::from_raw_parts((*header).msg_iov, (*header).msg_iovlen) };
            let pieces = list.iter().map(|piece| {
                // SAFETY: the caller guarantees that the pieces are valid.
                unsafe { std::slice::from_raw_parts(piece.iov_base.cast::<u8>(), piece.iov_len) }
            });
            return self.channels.send(id, place, pieces, true);
        }
        // SAFETY: the caller keeps the header and the pieces valid until the send has ended.
        unsafe {
            match &mut self.kernel {
                Kernel::Uring(kernel) => kernel.send_pieces(id, socket, header),
                Kernel::Epoll(kernel) => kernel.send_pieces(id, header),
                Kernel::InMemory(kernel) => kernel.send_pieces(id, header),
            }
        }
    }

    /// Reports once when the eventfd is rung; arm it again after each report.
    pub fn listen_doorbell(&mut self, eventfd: RawFd) {
        ask!(self, kernel => kernel.listen_doorbell(eventfd));
    }

    /// Reports once after `TICK_MS`; set it again after each report.
    pub fn set_tick(&mut self) {
        ask!(self, kernel => kernel.set_tick());
    }

    /// Reports once, after this time at the latest. It must not be set again before that.
    pub fn set_alarm(&mut self, after_ms: u64) {
        ask!(self, kernel => kernel.set_alarm(after_ms.clamp(1, ALARM_MS_MAX)));
    }

    /// Submits the queued requests and collects the completions that are ready. With `wait`, it blocks until there is
    /// at least one. Nothing completes outside of this call.
    ///
    /// # Errors
    /// Returns any error of the kernel except an interruption or a full completion queue.
    pub fn enter(&mut self, wait: bool) -> io::Result<()> {
        let has_work = self.channels.is_active() && self.submit_trunks();
        let wait = wait && !has_work;
        match &mut self.kernel {
            Kernel::Uring(kernel) => kernel.enter(wait),
            Kernel::Epoll(kernel) => kernel.enter(if wait { -1 } else { 0 }, &self.buffers),
            Kernel::InMemory(_) => Ok(()),
        }
    }

    /// Like `enter`, but waits for at most `wait_ms` milliseconds.
    ///
    /// # Errors
    /// As for `enter`.
    pub fn enter_within(&mut self, wait_ms: u16) -> io::Result<()> {
        if self.channels.is_active() && self.submit_trunks() {
            return self.enter(false);
        }
        match &mut self.kernel {
            Kernel::Uring(kernel) => kernel.enter_within(wait_ms),
            Kernel::Epoll(kernel) => kernel.enter(wait_ms.into(), &self.buffers),
            Kernel::InMemory(_) => Ok(()),
        }
    }

    /// Moves all available completions into `into`.
    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        ask!(self, kernel => kernel.reap(into));
        if self.channels.is_active() {
            let (is_settled, buffers) = (self.is_settled(), &self.buffers);
            // SAFETY: as in `received`. A trunk reads only buffers that its completions have named.
            self.channels.reap(into, is_settled, |buffer, length| unsafe {
                std::slice::from_raw_parts(buffers.start_of(buffer), length)
            });
        }
    }

    /// The channels over which clients are relayed.
    #[inline]
    pub fn channels(&self) -> &Channels {
        &self.channels
    }

    #[inline]
    pub fn channels_mut(&mut self) -> &mut Channels {
        &mut self.channels
    }

    /// Passes the requests of the trunks to the kernel. Returns true if they have work that needs no completion.
    #[inline(never)]
    fn submit_trunks(&mut self) -> bool {
        let has_work = self.channels.submit();
        let mut orders = std::mem::take(self.channels.orders());
        for order in orders.drain(..) {
            match order {
                Order::Register(id, socket) => self.register_socket(id, socket),
                Order::Receive(id, socket) => self.receive(id, socket, Brings::Usual),
                // SAFETY: a trunk keeps the bytes, and is not dropped, until the send has ended.
                Order::TrySend(id, socket, bytes, length) => unsafe {
                    self.try_send(id, socket, bytes, length);
                },
                // SAFETY: as above.
                Order::Send(id, socket, bytes, length) => unsafe {
                    self.send(id, socket, bytes, length);
                },
                Order::CancelReceive(id) => self.cancel_receive(id),
                Order::CancelSend(id) => self.cancel_send(id),
                Order::Recycle(buffer) => self.recycle(buffer),
                Order::Forget(id, socket) => {
                    self.forget_socket(id);
                    drop(socket);
                }
            }
        }
        *self.channels.orders() = orders;
        has_work
    }

    /// The first `length` bytes of a receive buffer that a completion named.
    #[inline]
    pub fn received(&self, buffer: u16, length: usize) -> &[u8] {
        assert!(length <= RECEIVE_BUFFER_BYTES);
        if buffer >= FIRST_BUFFER {
            return &self.channels.received(buffer)[..length];
        }
        // SAFETY: inside the mapping. A buffer is written to only between `recycle` and the completion that
        // names it, and `recycle` needs `&mut self`, so not while this borrow lives.
        unsafe { std::slice::from_raw_parts(self.buffers.start_of(buffer), length) }
    }

    /// Adjusts the number of receive buffers to `maxmemory` and the node's number of lanes. Call it regularly.
    pub fn fit_buffers(&mut self, maxmemory: Option<u64>, lanes: usize) {
        if let Kernel::Uring(kernel) = &mut self.kernel {
            kernel.fit_buffers(Depth::FULL.within(maxmemory, lanes), &self.buffers);
        }
    }

    /// Reduces the number of receive buffers, for a lane that receives only heartbeats.
    pub fn keep_few_buffers(&mut self) {
        if let Kernel::Uring(kernel) = &mut self.kernel {
            kernel.fit_buffers(Depth::IDLE, &self.buffers);
        }
    }

    /// The resident bytes of the receive buffers. It takes a system call.
    pub fn buffer_bytes(&self) -> usize {
        self.buffers.resident_bytes()
    }

    /// Gives the memory of the receive buffers back to the system, unless one of them is in use.
    pub fn return_buffers(&mut self) {
        let are_free = match &mut self.kernel {
            Kernel::Uring(kernel) => kernel.are_buffers_free(),
            Kernel::Epoll(kernel) => kernel.are_buffers_free(),
            Kernel::InMemory(_) => false,
        };
        if are_free && self.buffer_bytes() > 0 {
            // SAFETY: all of them are free.
            unsafe { self.buffers.discard(0..Buffers::COUNT) };
        }
    }

    /// Gives a receive buffer back, to be read into from the next `enter` on.
    pub fn recycle(&mut self, buffer: u16) {
        if buffer >= FIRST_BUFFER {
            return self.channels.recycle(buffer);
        }
        match &mut self.kernel {
            Kernel::Uring(kernel) => kernel.recycle(buffer, &self.buffers),
            Kernel::Epoll(kernel) => kernel.recycle(buffer),
            Kernel::InMemory(kernel) => kernel.recycle(buffer),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixStream;
    use std::time::{Duration, Instant};

    use super::*;

    const ID: ConnectionId = ConnectionId { index: 1, generation: 2 };
    const BACKENDS: [IoBackend; 2] = [IoBackend::Uring(Depth::FULL), IoBackend::Epoll];

    /// Calls `Ring::try_send` and enters the ring without waiting. Returns the result of the completion, if there is
    /// one.
    fn try_send(
        ring: &mut Ring,
        id: ConnectionId,
        socket: &UnixStream,
        bytes: &[u8],
    ) -> Option<i32> {
        // SAFETY: the bytes are borrowed until the ring is settled.
        unsafe { ring.try_send(id, socket.as_raw_fd(), bytes.as_ptr(), bytes.len()) };
        ring.enter(false).expect("the ring works");
        let mut completions = Vec::new();
        ring.reap(&mut completions);
        assert!(ring.is_settled());
        assert!(completions.iter().all(|completion| completion.token == Token::Send(id)));
        assert!(completions.len() <= 1);
        completions.first().map(|completion| completion.result)
    }

    /// Returns a ring of each I/O backend, with a registered socket and its peer.
    fn benches(id: ConnectionId) -> impl Iterator<Item = (Ring, UnixStream, UnixStream)> {
        BACKENDS.into_iter().map(move |io_backend| {
            let mut ring = Ring::new(io_backend).expect("a ring");
            let (near, far) = UnixStream::pair().expect("two sockets");
            far.set_nonblocking(true).expect("a socket");
            ring.register_socket(id, near.as_raw_fd());
            (ring, near, far)
        })
    }

    /// Waits for the next completions.
    fn next(ring: &mut Ring) -> Vec<Completion> {
        let mut completions = Vec::new();
        while completions.is_empty() {
            ring.enter(true).expect("the ring works");
            ring.reap(&mut completions);
        }
        completions
    }

    #[test]
    fn a_tried_send_tells_only_what_it_could_not_send() {
        // The sockets of links are not in the table of registered files, so sends use their descriptors.
        for id in [ID, ConnectionId { index: LINKS_FROM, ..ID }] {
            for (mut ring, near, far) in benches(id) {
                try_sends(&mut ring, id, &near, far);
            }
        }
    }

    #[test]
    fn what_comes_is_received_until_it_is_cancelled() {
        for (mut ring, near, mut far) in benches(ID) {
            let socket = near.as_raw_fd();
            let mut said = |ring: &mut Ring, bytes: &[u8]| {
                far.write_all(bytes).expect("a socket");
                let [Completion { token, result, buffer: Some(buffer), more }] = next(ring)[..]
                else {
                    panic!("one completion with bytes");
                };
                assert_eq!(token, Token::Receive(ID));
                assert_eq!(ring.received(buffer, result as usize), bytes);
                ring.recycle(buffer);
                more
            };
            ring.receive(ID, socket, Brings::Usual);
            assert!(said(&mut ring, b"one") && said(&mut ring, b"two"));
            ring.cancel_receive(ID);
            let ended = next(&mut ring);
            let ended = ended.iter().find(|it| it.token == Token::Receive(ID)).expect("its end");
            assert_eq!((ended.result, ended.more), (-libc::ECANCELED, false));
            ring.receive_one(ID, socket, Brings::LongValues);
            assert!(!said(&mut ring, b"three"));
            // The end of the stream is reported after the last bytes, even if both have already arrived.
            far.write_all(b"four").expect("a socket");
            drop(far);
            ring.receive(ID, socket, Brings::Usual);
            let mut results = Vec::new();
            while results.last() != Some(&0) {
                results.extend(next(&mut ring).iter().map(|completion| completion.result));
            }
            assert_eq!(results, [4, 0]);
        }
    }

    #[test]
    fn receive_buffers_follow_the_limit_and_go_back_unless_one_is_in_use() {
        for (mut ring, near, mut far) in benches(ID) {
            let bytes = [7; RECEIVE_BUFFER_BYTES];
            let mut receive = |ring: &mut Ring| {
                far.write_all(&bytes).expect("a socket");
                ring.receive_one(ID, near.as_raw_fd(), Brings::Usual);
                let buffer = next(ring)[0].buffer.expect("it has received");
                ring.return_buffers();
                assert_eq!(ring.received(buffer, bytes.len()), bytes);
                ring.recycle(buffer);
            };
            for (maxmemory, buffers) in [(None, 256), (Some(1), 32), (None, 256)] {
                for _ in 0..=RECEIVE_BUFFERS {
                    ring.fit_buffers(maxmemory, 64);
                    receive(&mut ring);
                }
                if matches!(ring.kernel, Kernel::Uring(_)) {
                    assert_eq!(ring.buffer_bytes(), buffers * RECEIVE_BUFFER_BYTES);
                }
            }
            ring.return_buffers();
            assert_eq!(ring.buffer_bytes(), 0);
        }
    }

    #[test]
    fn a_send_waits_for_room_and_goes_on() {
        const MUCH: usize = 8 << 20;
        let much = vec![b'x'; MUCH];
        for (mut ring, near, mut far) in benches(ID) {
            // SAFETY: the bytes stay in place to the end of the test.
            unsafe { ring.send(ID, near.as_raw_fd(), much.as_ptr(), MUCH) };
            let (mut completions, mut read, mut bytes) = (Vec::new(), 0, vec![0; 1 << 20]);
            while completions.is_empty() || read < MUCH {
                ring.enter(false).expect("the ring works");
                ring.reap(&mut completions);
                read += far.read(&mut bytes).unwrap_or(0);
            }
            let [Completion { token, result, .. }] = completions[..] else { panic!("one") };
            assert_eq!((token, result), (Token::Send(ID), MUCH as i32));
        }
    }

    #[test]
    fn another_lane_and_other_threads_wake_one_that_sleeps() {
        for io_backend in BACKENDS {
            let [mut ring, mut other] = [(); 2].map(|()| Ring::new(io_backend).expect("a ring"));
            for _ in 0..2 {
                other.wake_lane(&ring.waker());
                other.enter(false).expect("the ring works");
                assert_eq!(next(&mut ring)[0].token, Token::Wake);
            }
            let bell = rustix::event::eventfd(0, rustix::event::EventfdFlags::NONBLOCK);
            let bell = bell.expect("an eventfd");
            for _ in 0..2 {
                ring.listen_doorbell(bell.as_raw_fd());
                rustix::io::write(&bell, &1_u64.to_ne_bytes()).expect("an eventfd");
                assert_eq!(next(&mut ring)[0].token, Token::Doorbell);
                rustix::io::read(&bell, &mut [0; 8]).expect("it was rung");
            }
        }
    }

    /// Kernels before Linux 6.4 reject every multishot timeout immediately.
    #[test]
    fn a_tick_is_one_that_every_kernel_knows() {
        for io_backend in BACKENDS {
            let mut ring = Ring::new(io_backend).expect("a ring");
            for _ in 0..2 {
                let begun = Instant::now();
                ring.set_tick();
                let [Completion { token: Token::Tick, more: false, .. }] = next(&mut ring)[..]
                else {
                    panic!("one tick");
                };
                ring.set_alarm(1);
                assert!(matches!(next(&mut ring)[..], [Completion { token: Token::Alarm, .. }]));
                assert!(begun.elapsed() >= Duration::from_millis(TICK_MS - 1));
            }
        }
    }

    #[test]
    fn a_forgotten_socket_closes() {
        for (mut ring, near, mut far) in benches(ID) {
            ring.forget_socket(ID);
            drop(near);
            assert_eq!(far.read(&mut [0]).expect("its end"), 0);
        }
    }

    fn try_sends(ring: &mut Ring, id: ConnectionId, near: &UnixStream, mut far: UnixStream) {
        assert_eq!(try_send(ring, id, near, b"all of it"), None);
        let mut got = [0; 9];
        far.read_exact(&mut got).expect("what was sent");
        assert_eq!(&got, b"all of it");

        let much = vec![b'x'; 64 << 20];
        let part = try_send(ring, id, near, &much).expect("a socket holds less than that");
        assert!(part > 0 && (part as usize) < much.len(), "{part}");
        assert_eq!(try_send(ring, id, near, &much), Some(-libc::EAGAIN));
        let mut rest = vec![0; part as usize];
        far.read_exact(&mut rest).expect("what was sent");

        drop(far);
        assert_eq!(try_send(ring, id, near, b"nobody"), Some(-libc::EPIPE));
    }

    #[test]
    fn tokens_survive_packing() {
        let id = ConnectionId { index: u32::MAX, generation: GENERATION_MASK };
        for token in [
            Token::Accept(3),
            Token::Receive(id),
            Token::Send(id),
            Token::Wake,
            Token::WakeFailed,
            Token::Doorbell,
            Token::Tick,
            Token::Ignore,
        ] {
            assert_eq!(Token::unpack(token.pack()), token);
        }
    }
}
