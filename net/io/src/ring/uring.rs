//! This is the `io_uring` backend. Each lane has a private ring for submissions and completions, and buffer rings that
//! provide the kernel with receive buffers.

use std::io::{self, Read};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering, fence};
use std::time::Duration;

use io_uring::{IoUring, cqueue, opcode, squeue, types};
use ringlane_base::Share;

use super::buffers::{Brings, Buffers, RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS, map, unmap};
use super::{ALARM_MS_MAX, Completion, ConnectionId, TICK_MS, Token, Waker};

/// How many entries a ring holds. The kernel counts their memory as locked, of which users may have
/// little.
#[derive(Clone, Copy, Debug)]
pub struct Depth {
    /// Submissions that fit before the ring must be entered.
    submissions: u32,
    /// Completions that fit; more are kept by the kernel and delivered at the next entry.
    completions: u32,
    /// The usual receive buffers that the kernel gets. It fills them in rotation, so all of them become resident.
    buffers: u16,
}

impl Depth {
    /// The default depth, whose queues take 200 KiB.
    pub const FULL: Self = Self { submissions: 1024, completions: 8192, buffers: RECEIVE_BUFFERS };
    /// A depth whose queues take 36 KiB. A turn that replies to very many connections enters the ring several times.
    pub const SHORT: Self = Self { submissions: 256, completions: 1024, buffers: RECEIVE_BUFFERS };
    /// For a lane that receives only heartbeats.
    pub const IDLE: Self = Self { buffers: 8, ..Self::FULL };

    /// Returns this depth with fewer receive buffers, if the buffers of all lanes would take too much of `maxmemory`. A
    /// turn then serves fewer connections, so the queues shrink in proportion, but not below those of `SHORT`.
    #[must_use]
    pub fn within(self, maxmemory: Option<u64>, lanes: usize) -> Self {
        let share = |limit| (Share::ReceiveBuffers.of(limit) as u64).max(BUFFERS_BYTES_MIN);
        let bytes = maxmemory.map_or(u64::MAX, share);
        let buffers = bytes / (lanes * RECEIVE_BUFFER_BYTES) as u64;
        let buffers = buffers.clamp(BUFFERS_MIN, self.buffers.into()) as u16;
        let part = u32::from(self.buffers / buffers.next_power_of_two());
        Self {
            submissions: Self::SHORT.submissions.max(self.submissions / part),
            completions: Self::SHORT.completions.max(self.completions / part),
            buffers,
        }
    }
}

/// The receive buffers of all lanes keep to their share of `maxmemory`, unless that is less than the minimum for a node
/// in bytes, or the minimum for a lane in buffers. Input that finds no buffer waits in the kernel.
const BUFFERS_BYTES_MIN: u64 = 8 << 20;
const BUFFERS_MIN: u64 = 32;

/// The most sockets that can be registered with a ring. Sends to further ones use their descriptors.
const SOCKETS_MAX: u64 = 16 * 1024;

/// `IORING_ENTER_GETEVENTS`.
const GET_EVENTS: u32 = 1;

/// A ring that provides the kernel with a group of buffers, whose number is a power of two.
struct BufferRing {
    descriptors: *mut types::BufRingEntry,
    tail: u16,
    count: u16,
}

pub struct Uring {
    // Declared first, so that it is dropped before the memory that the kernel reads.
    kernel: IoUring,
    usual_buffers: BufferRing,
    long_buffers: BufferRing,
    /// The usual buffers with a lower number than this go back to the kernel when they are recycled.
    buffers_wanted: u16,
    /// The buffers that are withheld from the kernel, and whether some of them may still be resident.
    parked: Vec<u16>,
    has_resident_parked: bool,
    /// The buffers that completions have named, and that have not been recycled.
    lent: usize,
    tick: Box<types::Timespec>,
    /// For each connection index, whether its socket is in the kernel's table of registered files.
    registered: Vec<bool>,
}

/// Returns a builder with the options that need Linux 6.1.
pub fn builder() -> io_uring::Builder {
    let mut builder = IoUring::builder();
    builder.setup_single_issuer().setup_defer_taskrun().setup_submit_all();
    builder
}

impl Uring {
    /// Creates a ring that only the calling thread may use (`SINGLE_ISSUER`). It must not outlive these buffers.
    pub fn new(depth: Depth, buffers: &Buffers) -> io::Result<Self> {
        let kernel = builder().setup_cqsize(depth.completions).build(depth.submissions)?;
        let mut ring = Self {
            kernel,
            usual_buffers: BufferRing::new(Brings::Usual)?,
            long_buffers: BufferRing::new(Brings::LongValues)?,
            buffers_wanted: depth.buffers,
            parked: Brings::Usual.numbers().skip(depth.buffers.into()).collect(),
            has_resident_parked: false,
            lent: 0,
            tick: Box::new(types::Timespec::new().nsec(TICK_MS as u32 * 1_000_000)),
            registered: Vec::new(),
        };
        ring.provide_buffers(Brings::Usual, depth.buffers, buffers)?;
        ring.provide_buffers(Brings::LongValues, u16::MAX, buffers)?;
        ring.make_file_table();
        Ok(ring)
    }

    /// Provides the kernel with a group of buffers, or with the first `count_max` of them.
    fn provide_buffers(
        &mut self,
        brings: Brings,
        count_max: u16,
        buffers: &Buffers,
    ) -> io::Result<()> {
        let buffer_ring = match brings {
            Brings::Usual => &mut self.usual_buffers,
            Brings::LongValues => &mut self.long_buffers,
        };
        // SAFETY: the descriptors are page aligned, hold `count` entries, and outlive the ring because of the order of
        // the fields.
        unsafe {
            self.kernel.submitter().register_buf_ring_with_flags(
                buffer_ring.descriptors as u64,
                buffer_ring.count,
                group(brings),
                0,
            )?;
        }
        for buffer in brings.numbers().take(count_max.into()) {
            buffer_ring.recycle(buffer, buffers);
        }
        buffer_ring.publish();
        Ok(())
    }

    /// Creates an empty table of registered files. Without one, every send uses the descriptor.
    fn make_file_table(&mut self) {
        static RELEASES_AT_ONCE: OnceLock<bool> = OnceLock::new();
        // The kernel limits the table to the number of files that the process may open.
        let open_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        let places = open_max.unwrap_or(SOCKETS_MAX).min(SOCKETS_MAX);
        if self.kernel.submitter().register_files_sparse(places as u32).is_ok()
            && *RELEASES_AT_ONCE.get_or_init(|| self.check_release().is_ok())
        {
            self.registered = vec![false; places as usize];
        }
    }

    /// Fails if a socket stays open after it has left the table. On Linux 6.1 it does so for a second.
    fn check_release(&self) -> io::Result<()> {
        let (socket, mut peer) = UnixStream::pair()?;
        for descriptor in [socket.as_raw_fd(), -1] {
            self.kernel.submitter().register_files_update(0, &[descriptor])?;
        }
        drop(socket);
        peer.set_nonblocking(true)?;
        peer.read(&mut [0]).map(drop)
    }

    /// Adds the socket to the table of registered files. This saves a descriptor lookup in each send, which is 2 to 5%
    /// of the cost of an unpipelined request.
    pub fn register_socket(&mut self, id: ConnectionId, socket: RawFd) {
        if let Some(registered) = self.registered.get_mut(id.index as usize) {
            let update = self.kernel.submitter().register_files_update(id.index, &[socket]);
            *registered = update.is_ok();
        }
    }

    /// Takes the socket out of the table, which would keep it open.
    pub fn forget_socket(&mut self, id: ConnectionId) {
        if let Some(registered) = self.registered.get_mut(id.index as usize)
            && std::mem::take(registered)
        {
            let update = self.kernel.submitter().register_files_update(id.index, &[-1]);
            update.expect("a place of the table can be emptied");
        }
    }

    pub fn waker(&self) -> Waker {
        Waker::Uring(self.kernel.as_raw_fd())
    }

    /// Queues a submission; enters the ring first if the queue is full.
    fn push(&mut self, entry: &squeue::Entry) {
        loop {
            // SAFETY: each caller guarantees that the memory to which its entry points outlives the request.
            if unsafe { self.kernel.submission().push(entry) }.is_ok() {
                return;
            }
            // The queue is full. EBUSY (completions overflowed) resolves as soon as they are reaped,
            // which submit() itself does not wait for; the entries stay queued meanwhile.
            if let Err(error) = self.kernel.submit() {
                assert!(
                    matches!(error.raw_os_error(), Some(libc::EBUSY | libc::EINTR | libc::EAGAIN)),
                    "io_uring_enter failed: {error}"
                );
            }
        }
    }

    pub fn accept(&mut self, listener_index: u32, listener: RawFd) {
        let entry = opcode::AcceptMulti::new(types::Fd(listener))
            .flags(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)
            .build()
            .user_data(Token::Accept(listener_index).pack());
        self.push(&entry);
    }

    pub fn receive(&mut self, id: ConnectionId, socket: RawFd, brings: Brings) {
        let entry = opcode::RecvMulti::new(types::Fd(socket), group(brings))
            .build()
            .user_data(Token::Receive(id).pack());
        self.push(&entry);
    }

    pub fn receive_one(&mut self, id: ConnectionId, socket: RawFd, brings: Brings) {
        let entry = opcode::Recv::new(types::Fd(socket), std::ptr::null_mut(), 0)
            .buf_group(group(brings))
            .build()
            .flags(squeue::Flags::BUFFER_SELECT)
            .user_data(Token::Receive(id).pack());
        self.push(&entry);
    }

    pub fn cancel_receive(&mut self, id: ConnectionId) {
        self.cancel(Token::Receive(id));
    }

    pub fn cancel_send(&mut self, id: ConnectionId) {
        self.cancel(Token::Send(id));
    }

    fn cancel(&mut self, what: Token) {
        let entry = opcode::AsyncCancel::new(what.pack()).build().user_data(Token::Ignore.pack());
        self.push(&entry);
    }

    /// # Safety
    /// As for `Ring::send`.
    pub unsafe fn send(
        &mut self,
        id: ConnectionId,
        socket: RawFd,
        bytes: *const u8,
        length: usize,
    ) {
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        let entry = opcode::Send::new(types::Fd(socket), bytes, length)
            .flags(libc::MSG_NOSIGNAL | libc::MSG_WAITALL)
            .build()
            .user_data(Token::Send(id).pack());
        self.push(&entry);
    }

    /// # Safety
    /// As for `Ring::try_send`.
    pub unsafe fn try_send(
        &mut self,
        id: ConnectionId,
        socket: RawFd,
        bytes: *const u8,
        length: usize,
    ) {
        let length = u32::try_from(length).unwrap_or(u32::MAX);
        let send = if self.registered.get(id.index as usize) == Some(&true) {
            opcode::Send::new(types::Fixed(id.index), bytes, length)
        } else {
            opcode::Send::new(types::Fd(socket), bytes, length)
        };
        let entry = send
            .flags(libc::MSG_NOSIGNAL | libc::MSG_WAITALL | libc::MSG_DONTWAIT)
            .build()
            .flags(squeue::Flags::SKIP_SUCCESS)
            .user_data(Token::Send(id).pack());
        self.push(&entry);
    }

    /// With `MSG_DONTWAIT` a send ends while it is submitted.
    pub fn is_settled(&mut self) -> bool {
        let queue = self.kernel.submission();
        queue.is_empty() && !queue.cq_overflow()
    }

    /// # Safety
    /// As for `Ring::send_pieces`.
    pub unsafe fn send_pieces(
        &mut self,
        id: ConnectionId,
        socket: RawFd,
        header: *const libc::msghdr,
    ) {
        let entry = opcode::SendMsg::new(types::Fd(socket), header)
            .flags((libc::MSG_NOSIGNAL | libc::MSG_WAITALL) as u32)
            .build()
            .user_data(Token::Send(id).pack());
        self.push(&entry);
    }

    /// Wakes the lane whose ring has this descriptor. Only a failure has a completion on this ring.
    pub fn wake_lane(&mut self, ring: RawFd) {
        let entry = opcode::MsgRingData::new(types::Fd(ring), 0, Token::Wake.pack(), None)
            .build()
            .flags(squeue::Flags::SKIP_SUCCESS)
            .user_data(Token::WakeFailed.pack());
        self.push(&entry);
    }

    pub fn listen_doorbell(&mut self, eventfd: RawFd) {
        let entry = opcode::PollAdd::new(types::Fd(eventfd), libc::POLLIN as u32)
            .build()
            .user_data(Token::Doorbell.pack());
        self.push(&entry);
    }

    /// Sets a single timeout, because multishot timeouts need Linux 6.4.
    pub fn set_tick(&mut self) {
        let entry = opcode::Timeout::new(&raw const *self.tick)
            .count(0)
            .build()
            .user_data(Token::Tick.pack());
        self.push(&entry);
    }

    pub fn set_alarm(&mut self, after_ms: u64) {
        const fn time(ms: u32) -> types::Timespec {
            types::Timespec::new().nsec(ms * 1_000_000)
        }
        // The kernel reads the time only when the ring is entered.
        static TIMES: [types::Timespec; ALARM_MS_MAX as usize] =
            [time(1), time(2), time(3), time(4), time(5)];
        let after = &raw const TIMES[after_ms as usize - 1];
        self.push(&opcode::Timeout::new(after).build().user_data(Token::Alarm.pack()));
    }

    /// With `DEFER_TASKRUN` nothing completes outside of this call.
    pub fn enter(&mut self, wait: bool) -> io::Result<()> {
        self.publish_buffers();
        let queued = self.kernel.submission().len() as u32;
        // SAFETY: no argument is passed, and the queued entries are valid (see `push`).
        let result = unsafe {
            self.kernel.submitter().enter::<libc::sigset_t>(
                queued,
                u32::from(wait),
                GET_EVENTS,
                None,
            )
        };
        check_entry(result)
    }

    pub fn enter_within(&mut self, wait_ms: u16) -> io::Result<()> {
        if wait_ms == 0 {
            return self.enter(false);
        }
        self.publish_buffers();
        let limit = types::Timespec::from(Duration::from_millis(wait_ms.into()));
        let arguments = types::SubmitArgs::new().timespec(&limit);
        check_entry(self.kernel.submitter().submit_with_args(1, &arguments))
    }

    pub fn reap(&mut self, into: &mut Vec<Completion>) {
        for entry in self.kernel.completion() {
            let buffer = cqueue::buffer_select(entry.flags());
            self.lent += usize::from(buffer.is_some());
            into.push(Completion {
                token: Token::unpack(entry.user_data()),
                result: entry.result(),
                buffer,
                more: cqueue::more(entry.flags()),
            });
        }
    }

    /// The kernel sees the buffer after the next `enter`.
    pub fn recycle(&mut self, buffer: u16, buffers: &Buffers) {
        self.lent -= 1;
        match Brings::of(buffer) {
            Brings::Usual if buffer < self.buffers_wanted => {
                self.usual_buffers.recycle(buffer, buffers);
            }
            Brings::Usual => self.parked.push(buffer),
            Brings::LongValues => self.long_buffers.recycle(buffer, buffers),
        }
    }

    /// Changes the number of usual buffers to that of this depth. Surplus buffers are parked as they are recycled, and
    /// a later call frees their memory.
    pub fn fit_buffers(&mut self, depth: Depth, buffers: &Buffers) {
        let wanted = depth.buffers;
        if std::mem::replace(&mut self.buffers_wanted, wanted) != wanted {
            self.has_resident_parked = true;
            for buffer in self.parked.extract_if(.., |buffer| *buffer < wanted) {
                self.usual_buffers.recycle(buffer, buffers);
            }
        }
        let surplus = wanted..Brings::Usual.numbers().end;
        if self.has_resident_parked && self.parked.len() == surplus.len() {
            self.has_resident_parked = false;
            // SAFETY: all of them are parked.
            unsafe { buffers.discard(surplus) };
        }
    }

    /// Whether no buffer holds bytes that are still to be read. The kernel fills buffers only while the ring is entered.
    pub fn are_buffers_free(&mut self) -> bool {
        self.lent == 0
            && self.kernel.completion().is_empty()
            && !self.kernel.submission().cq_overflow()
    }

    fn publish_buffers(&mut self) {
        self.usual_buffers.publish();
        self.long_buffers.publish();
    }
}

/// Treats an interruption, a full completion queue and a timeout as success.
#[inline]
fn check_entry(result: io::Result<usize>) -> io::Result<()> {
    match result {
        Ok(_) => Ok(()),
        Err(error) => match error.raw_os_error() {
            Some(libc::EINTR | libc::EBUSY | libc::EAGAIN | libc::ETIME) => Ok(()),
            _ => Err(error),
        },
    }
}

/// The kernel's number of a group of buffers.
fn group(brings: Brings) -> u16 {
    match brings {
        Brings::Usual => 1,
        Brings::LongValues => 2,
    }
}

impl BufferRing {
    fn new(brings: Brings) -> io::Result<Self> {
        let count = brings.numbers().len() as u16;
        assert!(count.is_power_of_two());
        Ok(Self { descriptors: map(Self::bytes(count))?.cast(), tail: 0, count })
    }

    fn bytes(count: u16) -> usize {
        usize::from(count) * size_of::<types::BufRingEntry>()
    }

    fn recycle(&mut self, buffer: u16, buffers: &Buffers) {
        let place = usize::from(self.tail & (self.count - 1));
        // SAFETY: `place` is inside the ring; the entry is ours until the tail passes it.
        let entry = unsafe { &mut *self.descriptors.add(place) };
        entry.set_addr(buffers.start_of(buffer) as u64);
        entry.set_len(RECEIVE_BUFFER_BYTES as u32);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
    }

    fn publish(&mut self) {
        fence(Ordering::Release);
        // SAFETY: the tail is an aligned u16 in the first descriptor, shared with the kernel, which
        // reads it atomically.
        unsafe {
            let tail = types::BufRingEntry::tail(self.descriptors).cast_mut();
            AtomicU16::from_ptr(tail).store(self.tail, Ordering::Release);
        }
    }
}

impl Drop for BufferRing {
    fn drop(&mut self) {
        // SAFETY: `new` has mapped this length. The kernel's ring has been dropped already, because of the order of the
        // fields.
        unsafe { unmap(self.descriptors.cast(), Self::bytes(self.count)) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_lanes_with_little_memory_have_fewer_receive_buffers() {
        for (megabytes, lanes, buffers) in [
            (None, 64, 256),
            (Some(16), 4, 256),
            (Some(256), 16, 64),
            (Some(256), 64, 32),
            (Some(2048), 64, 128),
            (Some(8192), 64, 256),
        ] {
            let depth = Depth::FULL.within(megabytes.map(|it: u64| it << 20), lanes);
            assert_eq!(depth.buffers, buffers, "{megabytes:?} MB, {lanes} lanes");
            assert_eq!(depth.completions, 32 * u32::from(buffers.next_power_of_two()));
        }
    }
}
