//! This module sets how a lane shares its core with other threads. Linux lets the running thread finish its time slice,
//! usually 3 ms, unless the thread that wakes up has a shorter slice. A lane asks for the shortest one, so that
//! requests rarely wait for other threads.

use std::mem::size_of;

/// The shortest slice that Linux grants.
const SLICE_NS: u64 = 100_000;

/// Requests short time slices for the calling thread. Linux before 6.12 has no per-thread slice length and ignores the
/// request. A thread with a real-time policy does not need it.
pub fn ask_for_short_slices() {
    const SIZE: u32 = size_of::<libc::sched_attr>() as u32;
    // SAFETY: `sched_attr` contains only integers, so all zeroes is a valid value.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most `SIZE` bytes, which is the size of `attributes`. The id 0 means this thread.
    let read = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, SIZE, 0) };
    let shares_fairly =
        [libc::SCHED_OTHER, libc::SCHED_BATCH].contains(&(attributes.sched_policy.cast_signed()));
    if read == 0 && shares_fairly {
        attributes.sched_runtime = SLICE_NS;
        // SAFETY: the kernel reads `attributes.size` bytes, which `sched_getattr` has set to at most `SIZE`. A failure
        // only increases latency at times, so it is ignored.
        unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    }
}
