//! This is the epoll backend, for systems that forbid `io_uring`. It takes the same requests as `uring.rs` and returns
//! the same completions.
//!
//! Each socket is registered once, edge-triggered. Epoll therefore reports new input only once, and this module keeps
//! the socket's state from then on. A turn makes one read and one send for each connection, and no other system call
//! for it.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{EventfdFlags, eventfd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};

use super::buffers::{Brings, Buffers, RECEIVE_BUFFER_BYTES};
use super::{Completion, ConnectionId, LINKS_FROM, TICK_MS, Token, Waker};

/// The most events taken at once. The rest come with the next `enter`.
const EVENTS_MAX: usize = 512;
/// Buffers that one socket fills in one `enter`, as many as `io_uring` takes from it at once.
const READS_MAX: usize = 32;
/// The most connections accepted from one listener in one `enter`.
const ACCEPTED_MAX: usize = 64;

const READABLE: u32 = (libc::EPOLLIN | libc::EPOLLRDHUP | libc::EPOLLET) as u32 | URGENT;
/// The peer has sent an urgent byte (`MSG_OOB`). A read stops there even if more has arrived.
const URGENT: u32 = libc::EPOLLPRI as u32;
const ROOM: u32 = libc::EPOLLOUT as u32;
/// The peer has shut down its side, or the connection has failed. The read after the last bytes shows which.
const ENDED: u32 = (libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR) as u32;

/// A receive that the lane has asked for.
#[derive(Clone, Copy)]
struct Receives {
    brings: Brings,
    /// The receive ends after one buffer.
    one: bool,
}

/// What is to be sent, from an address that stays valid until the completion.
#[derive(Clone, Copy)]
enum Sending {
    Bytes { bytes: *const u8, length: usize, sent: usize },
    Pieces(*const libc::msghdr),
}

/// A registered socket.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
struct Socket {
    id: ConnectionId,
    descriptor: RawFd,
    receives: Option<Receives>,
    /// Input has arrived, and no read has found the socket empty since.
    is_readable: bool,
    /// A short read does not show that the socket is empty, because the end of the stream or bytes
    /// behind an urgent byte may follow without another event.
    reads_until_empty: bool,
    /// The queue of `Epoll::readable` that contains this socket.
    queue: Option<Brings>,
    /// The lane has been told that there was no buffer for it.
    went_without: bool,
    /// The socket took less than it was given, and epoll has not reported it writable since.
    is_full: bool,
    /// Epoll reports when the socket becomes writable.
    watches_writable: bool,
    /// The send that waits for the socket to become writable.
    sending: Option<Sending>,
}

pub struct Epoll {
    descriptor: OwnedFd,
    events: Vec<libc::epoll_event>,
    /// The eventfd by which other lanes wake this one. They may still write to it after this lane has ended.
    waker: Arc<OwnedFd>,
    timer: OwnedFd,
    has_doorbell: bool,
    alarm_ms: Option<u64>,
    /// The listening sockets by their numbers.
    listeners: Vec<RawFd>,
    /// The sockets of clients, links, upstreams and trunks, each by index.
    sockets: [Vec<Option<Socket>>; 4],
    /// Sockets to be read into each group of buffers, those that have waited longest first.
    readable: [VecDeque<ConnectionId>; 2],
    /// Free buffers of each group. The last that was used comes first: it is in the processor's cache.
    free: [Vec<u16>; 2],
    completions: Vec<Completion>,
}

impl Epoll {
    pub fn new() -> io::Result<Self> {
        // SAFETY: no address is passed.
        let descriptor = answer(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })?;
        // SAFETY: the descriptor was just created, and has no other owner.
        let descriptor = unsafe { OwnedFd::from_raw_fd(descriptor) };
        let epoll = Self {
            descriptor,
            events: Vec::with_capacity(EVENTS_MAX),
            waker: Arc::new(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?),
            timer: timerfd_create(
                TimerfdClockId::Monotonic,
                TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC,
            )?,
            has_doorbell: false,
            alarm_ms: None,
            listeners: Vec::new(),
            sockets: [const { Vec::new() }; 4],
            readable: [VecDeque::new(), VecDeque::new()],
            free: [Brings::Usual, Brings::LongValues]
                .map(|brings| brings.numbers().rev().collect()),
            completions: Vec::new(),
        };
        // They are edge-triggered, so they never have to be read.
        epoll.register(epoll.waker.as_raw_fd(), Token::Wake, READABLE)?;
        epoll.register(epoll.timer.as_raw_fd(), Token::Tick, READABLE)?;
        Ok(epoll)
    }

    /// Registers a descriptor with epoll.
    fn register(&self, descriptor: RawFd, token: Token, events: u32) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_ADD, descriptor, token, events)
    }

    fn control(
        &self,
        operation: i32,
        descriptor: RawFd,
        token: Token,
        events: u32,
    ) -> io::Result<()> {
        let mut event = libc::epoll_event { events, u64: token.pack() };
        let epoll = self.descriptor.as_raw_fd();
        // SAFETY: the kernel reads the event only during the call.
        answer(unsafe { libc::epoll_ctl(epoll, operation, descriptor, &raw mut event) }).map(drop)
    }

    fn socket(&mut self, id: ConnectionId) -> Option<&mut Socket> {
        let (row, place) = place_of(id);
        self.sockets[row].get_mut(place)?.as_mut().filter(|socket| socket.id == id)
    }

    fn complete(&mut self, token: Token, result: i32) {
        self.completions.push(Completion { token, result, buffer: None, more: false });
    }

    pub fn register_socket(&mut self, id: ConnectionId, descriptor: RawFd) {
        // If epoll rejects the socket, the first read reports the failure.
        let fails = self.register(descriptor, Token::Receive(id), READABLE).is_err();
        let (row, place) = place_of(id);
        let row = &mut self.sockets[row];
        if row.len() <= place {
            row.resize_with(place + 1, || None);
        }
        row[place] = Some(Socket {
            id,
            descriptor: if fails { -1 } else { descriptor },
            receives: None,
            is_readable: fails,
            reads_until_empty: fails,
            queue: None,
            went_without: false,
            is_full: false,
            watches_writable: false,
            sending: None,
        });
    }

    pub fn forget_socket(&mut self, id: ConnectionId) {
        if let Some(socket) = self.socket(id) {
            let descriptor = socket.descriptor;
            let (row, place) = place_of(id);
            self.sockets[row][place] = None;
            // This fails for a socket whose registration has failed.
            let _ = self.control(libc::EPOLL_CTL_DEL, descriptor, Token::Ignore, 0);
        }
    }

    pub fn waker(&self) -> Waker {
        Waker::Event(Arc::clone(&self.waker))
    }

    pub fn wake_lane(bell: &OwnedFd) {
        // This fails only if the eventfd's counter is full, and then the lane is awake.
        let _ = rustix::io::write(bell, &1_u64.to_ne_bytes());
    }

    pub fn accept(&mut self, listener_index: u32, listener: RawFd) {
        let place = listener_index as usize;
        if self.listeners.len() <= place {
            self.listeners.resize(place + 1, -1);
        }
        self.listeners[place] = listener;
        // SAFETY: the lane holds the listening socket.
        let socket = unsafe { std::os::fd::BorrowedFd::borrow_raw(listener) };
        // Only one of the lanes that wait on this listener is woken.
        let events = (libc::EPOLLIN | libc::EPOLLEXCLUSIVE) as u32;
        let told = rustix::io::ioctl_fionbio(socket, true)
            .map_err(io::Error::from)
            .and_then(|()| self.register(listener, Token::Accept(listener_index), events));
        if told.is_err() {
            // Epoll has no room for it now. The lane asks again with the next tick.
            self.complete(Token::Accept(listener_index), -libc::ENOBUFS);
        }
    }

    fn accept_some(&mut self, listener_index: u32) {
        let listener = self.listeners[listener_index as usize];
        for _ in 0..ACCEPTED_MAX {
            let flags = libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC;
            let no_address = std::ptr::null_mut();
            // SAFETY: no address is passed.
            let socket = unsafe { libc::accept4(listener, no_address, no_address.cast(), flags) };
            match answer(socket) {
                Ok(socket) => self.completions.push(Completion {
                    token: Token::Accept(listener_index),
                    result: socket,
                    buffer: None,
                    more: true,
                }),
                Err(error) => match error.raw_os_error() {
                    // Another lane has accepted the connection, or epoll will report it again.
                    Some(libc::EAGAIN | libc::EINTR) => return,
                    reason => {
                        // This cannot fail for a listener that epoll has just reported.
                        let _ = self.control(libc::EPOLL_CTL_DEL, listener, Token::Ignore, 0);
                        return self
                            .complete(Token::Accept(listener_index), -reason.unwrap_or(libc::EIO));
                    }
                },
            }
        }
    }

    pub fn receive(&mut self, id: ConnectionId, brings: Brings, one: bool) {
        if let Some(socket) = self.socket(id) {
            socket.receives = Some(Receives { brings, one });
            self.queue_if_readable(id);
        }
    }

    fn queue_if_readable(&mut self, id: ConnectionId) {
        let Some(socket) = self.socket(id) else { return };
        if let Some(Receives { brings, .. }) = socket.receives
            && socket.is_readable
            && socket.queue != Some(brings)
        {
            socket.queue = Some(brings);
            self.readable[brings as usize].push_back(id);
        }
    }

    pub fn cancel_receive(&mut self, id: ConnectionId) {
        if self.socket(id).is_some_and(|socket| socket.receives.take().is_some()) {
            self.complete(Token::Receive(id), -libc::ECANCELED);
        }
    }

    pub fn cancel_send(&mut self, id: ConnectionId) {
        if self.socket(id).is_some_and(|socket| socket.sending.take().is_some()) {
            self.complete(Token::Send(id), -libc::ECANCELED);
        }
    }

    /// # Safety
    /// As for `Ring::send`.
    pub unsafe fn send(&mut self, id: ConnectionId, bytes: *const u8, length: usize) {
        self.begin(id, Sending::Bytes { bytes, length, sent: 0 });
    }

    /// # Safety
    /// As for `Ring::send_pieces`.
    pub unsafe fn send_pieces(&mut self, id: ConnectionId, header: *const libc::msghdr) {
        self.begin(id, Sending::Pieces(header));
    }

    fn begin(&mut self, id: ConnectionId, sending: Sending) {
        if let Some(socket) = self.socket(id) {
            socket.sending = Some(sending);
            self.continue_sending(id);
        }
    }

    /// # Safety
    /// As for `Ring::try_send`.
    pub unsafe fn try_send(&mut self, id: ConnectionId, bytes: *const u8, length: usize) {
        let Some(socket) = self.socket(id) else { return };
        // SAFETY: the caller guarantees that the bytes are valid.
        let result = unsafe { socket.give(bytes, length) };
        if usize::try_from(result) != Ok(length) {
            self.complete(Token::Send(id), result);
        }
    }

    /// Continues a socket's pending send, and watches for writability if bytes remain.
    fn continue_sending(&mut self, id: ConnectionId) {
        let Some(socket) = self.socket(id) else { return };
        if let Some(result) = socket.continue_sending() {
            socket.sending = None;
            return self.complete(Token::Send(id), result);
        }
        if socket.sending.is_some() && !socket.watches_writable {
            self.watch_writable(id, true);
        }
    }

    fn watch_writable(&mut self, id: ConnectionId, is_told: bool) {
        let Some(socket) = self.socket(id) else { return };
        socket.watches_writable = is_told;
        let descriptor = socket.descriptor;
        let events = if is_told { READABLE | ROOM } else { READABLE };
        let changed = self.control(libc::EPOLL_CTL_MOD, descriptor, Token::Receive(id), events);
        if let Err(error) = changed
            && is_told
            && self.socket(id).is_some_and(|socket| socket.sending.take().is_some())
        {
            self.complete(Token::Send(id), -error.raw_os_error().unwrap_or(libc::EIO));
        }
    }

    pub fn listen_doorbell(&mut self, eventfd: RawFd) {
        if !std::mem::replace(&mut self.has_doorbell, true)
            && self.register(eventfd, Token::Doorbell, READABLE).is_err()
        {
            // A spurious completion makes the lane check for messages and register the doorbell again.
            self.has_doorbell = false;
            self.complete(Token::Doorbell, 0);
        }
    }

    pub fn set_tick(&mut self) {
        let time = Duration::from_millis(TICK_MS).try_into().expect("it is short");
        let once = Itimerspec { it_interval: rustix::time::Timespec::default(), it_value: time };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).expect("a timer of ours");
    }

    /// The alarm is the timeout of the next `enter`, which saves a system call.
    pub fn set_alarm(&mut self, after_ms: u64) {
        self.alarm_ms = Some(after_ms);
    }

    /// Waits for events, and reads the readable sockets. A negative `wait_ms` means no timeout.
    pub fn enter(&mut self, wait_ms: i32, buffers: &Buffers) -> io::Result<()> {
        let has_work = !self.completions.is_empty()
            || self
                .readable
                .iter()
                .zip(&self.free)
                .any(|(queue, free)| !queue.is_empty() && !free.is_empty());
        let sleep_ms = self.alarm_ms.map_or(wait_ms, |ms| ms as i32);
        let timeout_ms = if wait_ms != 0 && !has_work { sleep_ms } else { 0 };
        if self.alarm_ms.take().is_some() {
            self.complete(Token::Alarm, 0);
        }
        let (epoll, events) = (self.descriptor.as_raw_fd(), self.events.as_mut_ptr());
        // SAFETY: the vector has capacity for `EVENTS_MAX` events, and the kernel initializes as many as it returns.
        let count = unsafe {
            let count = libc::epoll_wait(epoll, events, EVENTS_MAX as i32, timeout_ms);
            self.events.set_len(count.max(0) as usize);
            count
        };
        if let Err(error) = answer(count)
            && error.kind() != io::ErrorKind::Interrupted
        {
            return Err(error);
        }
        for at in 0..self.events.len() {
            let libc::epoll_event { events, u64 } = self.events[at];
            match Token::unpack(u64) {
                Token::Receive(id) => self.on_socket(id, events),
                Token::Accept(listener_index) => self.accept_some(listener_index),
                told @ (Token::Wake | Token::Doorbell | Token::Tick) => self.complete(told, 0),
                Token::Send(_) | Token::Ignore | Token::Alarm | Token::WakeFailed => {}
            }
        }
        self.read_sockets(Brings::Usual, buffers);
        self.read_sockets(Brings::LongValues, buffers);
        Ok(())
    }

    fn on_socket(&mut self, id: ConnectionId, events: u32) {
        let Some(socket) = self.socket(id) else { return };
        if events & !ROOM != 0 {
            socket.is_readable = true;
            socket.reads_until_empty |= events & (ENDED | URGENT) != 0;
            self.queue_if_readable(id);
        }
        let Some(socket) = self.socket(id).filter(|socket| socket.watches_writable) else { return };
        if events & (ROOM | ENDED) != 0 {
            socket.is_full = false;
            if socket.sending.is_some() {
                self.continue_sending(id);
            } else {
                self.watch_writable(id, false);
            }
        }
    }

    /// Reads the queued sockets of a buffer group while the group has free buffers.
    fn read_sockets(&mut self, brings: Brings, buffers: &Buffers) {
        for _ in 0..self.readable[brings as usize].len() {
            if self.free[brings as usize].is_empty() {
                return self.report_lack_of_buffers(brings);
            }
            let Some(id) = self.readable[brings as usize].pop_front() else { return };
            if self.takes_its_turn(id, brings) {
                self.read(id, brings, buffers);
                self.queue_if_readable(id);
            }
        }
    }

    /// Marks a socket as dequeued, and returns whether it still receives into this buffer group.
    fn takes_its_turn(&mut self, id: ConnectionId, brings: Brings) -> bool {
        let Some(socket) = self.socket(id).filter(|it| it.queue == Some(brings)) else {
            return false;
        };
        socket.queue = None;
        socket.receives.is_some_and(|receives| receives.brings == brings)
    }

    fn read(&mut self, id: ConnectionId, brings: Brings, buffers: &Buffers) {
        for _ in 0..READS_MAX {
            let Some(&buffer) = self.free[brings as usize].last() else { return };
            let Some(socket) = self.socket(id) else { return };
            let Some(Receives { one, .. }) = socket.receives else { return };
            let (start, flags) = (buffers.start_of(buffer), libc::MSG_DONTWAIT);
            // SAFETY: the buffer is free, so nothing else reads or writes it.
            let result = outcome(unsafe {
                libc::recv(socket.descriptor, start.cast(), RECEIVE_BUFFER_BYTES, flags)
            });
            if result == -libc::EAGAIN {
                socket.is_readable = false;
                return;
            }
            // A short read normally means that the socket is empty.
            socket.is_readable = socket.reads_until_empty || result == RECEIVE_BUFFER_BYTES as i32;
            socket.went_without = false;
            let more = result > 0 && !one;
            if !more {
                socket.receives = None;
            }
            let is_done = !more || !socket.is_readable;
            let buffer = (result > 0).then_some(buffer);
            if buffer.is_some() {
                self.free[brings as usize].pop();
            }
            self.completions.push(Completion { token: Token::Receive(id), result, buffer, more });
            if is_done {
                return;
            }
        }
    }

    /// Ends the receives of a queue's sockets when no buffer is left, so that the lane can choose their buffer group
    /// again. A socket that has already been reported keeps its place.
    #[cold]
    fn report_lack_of_buffers(&mut self, brings: Brings) {
        for id in std::mem::take(&mut self.readable[brings as usize]) {
            if !self.takes_its_turn(id, brings) {
                continue;
            }
            let Some(socket) = self.socket(id) else { continue };
            if std::mem::replace(&mut socket.went_without, true) {
                self.queue_if_readable(id);
            } else {
                socket.receives = None;
                self.complete(Token::Receive(id), -libc::ENOBUFS);
            }
        }
    }

    /// `try_send` is synchronous here, so only completions can be outstanding.
    pub fn is_settled(&self) -> bool {
        self.completions.is_empty()
    }

    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        into.append(&mut self.completions);
    }

    pub fn recycle(&mut self, buffer: u16) {
        self.free[Brings::of(buffer) as usize].push(buffer);
    }

    /// Whether no buffer holds bytes that are still to be read.
    pub fn are_buffers_free(&self) -> bool {
        let is_whole = |brings: Brings| self.free[brings as usize].len() == brings.numbers().len();
        is_whole(Brings::Usual) && is_whole(Brings::LongValues)
    }
}

impl Socket {
    /// Sends as many of these bytes as the socket takes: their number, or a negated `errno`.
    ///
    /// # Safety
    /// There are `length` bytes at `bytes`.
    unsafe fn give(&mut self, bytes: *const u8, length: usize) -> i32 {
        let flags = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT;
        // SAFETY: the caller guarantees that the bytes are valid.
        let result = outcome(unsafe { libc::send(self.descriptor, bytes.cast(), length, flags) });
        let taken = usize::try_from(result);
        self.is_full = result == -libc::EAGAIN || taken.is_ok_and(|taken| taken < length);
        result
    }

    /// Continues the pending send unless the socket is full. Returns the result if the send has ended.
    fn continue_sending(&mut self) -> Option<i32> {
        if self.is_full {
            return None;
        }
        match self.sending? {
            Sending::Bytes { bytes, length, sent } => {
                // SAFETY: the caller of `send` keeps the bytes in place, and this many of them are left.
                let result = unsafe { self.give(bytes.add(sent), length - sent) };
                let sent = sent + usize::try_from(result).unwrap_or(0);
                if self.is_full {
                    self.sending = Some(Sending::Bytes { bytes, length, sent });
                    return None;
                }
                Some(if sent > 0 { sent as i32 } else { result })
            }
            Sending::Pieces(header) => {
                let flags = libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT;
                // SAFETY: the caller of `send_pieces` keeps the header and the pieces in place.
                let result = outcome(unsafe { libc::sendmsg(self.descriptor, header, flags) });
                self.is_full = result == -libc::EAGAIN;
                // After a partial send, the lane submits the rest itself.
                (!self.is_full).then_some(result)
            }
        }
    }
}

/// Returns the two indexes of a socket in `Epoll::sockets`.
#[inline]
fn place_of(id: ConnectionId) -> (usize, usize) {
    if let Some(place) = id.trunk() {
        return (3, place);
    }
    match id.index.checked_sub(LINKS_FROM) {
        None => id.relayed_client().map_or((0, id.index as usize), |it| (2, it.index as usize)),
        Some(place) => (1, place as usize),
    }
}

/// Converts the return value of a system call into a `Result`.
fn answer(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// A count, or a negated `errno`.
fn outcome(result: isize) -> i32 {
    if result < 0 {
        -io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO)
    } else {
        result as i32
    }
}
