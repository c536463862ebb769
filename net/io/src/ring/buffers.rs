//! This module maps the memory that a lane's sockets are read into, as numbered buffers of equal length. The I/O
//! backends track which buffers are in use.

use std::io;
use std::ops::Range;

use ringlane_hooks::threshold::Threshold;

/// How many receive buffers a lane has.
pub const RECEIVE_BUFFERS: u16 = 256;
/// The number of receive buffers in use. A low value makes receives fail for lack of a buffer.
const BUFFERS_USED: Threshold = Threshold::new(RECEIVE_BUFFERS as usize, 4).with_salt(32);
/// The number of separate receive buffers for connections that send long values. Other clients therefore never lack a
/// buffer because of them, and the small number bounds the work that they wait behind.
pub const LONG_RECEIVE_BUFFERS: u16 = 32;
/// Bytes of one receive buffer.
pub const RECEIVE_BUFFER_BYTES: usize = 8 * 1024;

/// The group of buffers into which a connection receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Brings {
    /// The lane's `RECEIVE_BUFFERS`.
    Usual,
    /// `LONG_RECEIVE_BUFFERS`, for a connection that is sending a long command.
    LongValues,
}

impl Brings {
    /// Returns the group of a buffer.
    pub fn of(buffer: u16) -> Self {
        if buffer < RECEIVE_BUFFERS { Self::Usual } else { Self::LongValues }
    }

    /// The numbers of its buffers.
    pub fn numbers(self) -> Range<u16> {
        match self {
            Self::Usual => 0..BUFFERS_USED.get().next_power_of_two() as u16,
            Self::LongValues => RECEIVE_BUFFERS..RECEIVE_BUFFERS + LONG_RECEIVE_BUFFERS,
        }
    }
}

/// The contiguous memory of all buffers.
pub struct Buffers(*mut u8);

impl Buffers {
    pub const COUNT: u16 = RECEIVE_BUFFERS + LONG_RECEIVE_BUFFERS;
    const BYTES: usize = Self::COUNT as usize * RECEIVE_BUFFER_BYTES;

    /// # Errors
    /// The machine has no memory left.
    pub fn new() -> io::Result<Self> {
        let start = map(Self::BYTES)?;
        // SAFETY: a hint about our own mapping. With a huge page, buffers that are never used would be resident.
        unsafe { libc::madvise(start.cast(), Self::BYTES, libc::MADV_NOHUGEPAGE) };
        Ok(Self(start))
    }

    /// The bytes that are backed by memory. It takes a system call, and returns 0 if a filter forbids that.
    pub fn resident_bytes(&self) -> usize {
        // A byte for each page, and no system has smaller pages.
        let mut pages = [0u8; Self::BYTES / 4096];
        // SAFETY: the range is our mapping, and the array is long enough. A failure leaves it unchanged.
        unsafe { libc::mincore(self.0.cast(), Self::BYTES, pages.as_mut_ptr()) };
        pages.iter().filter(|page| **page & 1 == 1).count() * rustix::param::page_size()
    }

    /// Gives the memory of these buffers back to the system, as far as they fill whole pages.
    ///
    /// # Safety
    /// None of them holds bytes that are still to be read.
    pub unsafe fn discard(&self, buffers: Range<u16>) {
        let page_bytes = rustix::param::page_size();
        let start =
            (usize::from(buffers.start) * RECEIVE_BUFFER_BYTES).next_multiple_of(page_bytes);
        let end = usize::from(buffers.end) * RECEIVE_BUFFER_BYTES / page_bytes * page_bytes;
        if start < end && end <= Self::BYTES {
            // SAFETY: the range is inside the mapping, and the caller guarantees that it is unused. A failure leaves
            // the pages resident.
            unsafe { libc::madvise(self.0.add(start).cast(), end - start, libc::MADV_DONTNEED) };
        }
    }

    /// Where a buffer begins.
    #[inline]
    pub fn start_of(&self, buffer: u16) -> *mut u8 {
        assert!(buffer < Self::COUNT);
        // SAFETY: inside the mapping.
        unsafe { self.0.add(usize::from(buffer) * RECEIVE_BUFFER_BYTES) }
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        // SAFETY: no address of it is in use any more, because the backend is dropped before its buffers.
        unsafe { unmap(self.0, Self::BYTES) };
    }
}

/// Maps anonymous zeroed pages.
pub fn map(bytes: usize) -> io::Result<*mut u8> {
    // SAFETY: a fresh private mapping that overlaps nothing.
    let address = unsafe {
        rustix::mm::mmap_anonymous(
            std::ptr::null_mut(),
            bytes,
            rustix::mm::ProtFlags::READ | rustix::mm::ProtFlags::WRITE,
            rustix::mm::MapFlags::PRIVATE,
        )?
    };
    Ok(address.cast())
}

/// Unmaps memory that `map` has returned.
///
/// # Safety
/// The memory was mapped with this length, and is no longer used.
pub unsafe fn unmap(address: *mut u8, bytes: usize) {
    // SAFETY: the caller guarantees that this is an unused mapping of this length.
    let unmapped = unsafe { rustix::mm::munmap(address.cast(), bytes) };
    unmapped.expect("it was mapped so");
}
