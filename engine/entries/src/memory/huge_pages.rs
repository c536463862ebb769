//! This module restricts transparent huge pages to the memory that requests them. With the kernel's setting `always`,
//! each thread's stack and allocator arena could otherwise take megabytes (`docs/decisions/segments.md`).

use std::sync::atomic::{AtomicBool, Ordering};

use libc::{c_int, c_ulong};

/// `PR_THP_DISABLE_EXCEPT_ADVISED`, which came with Linux 6.18.
const EXCEPT_ADVISED: c_ulong = 1 << 1;

/// No mapping lies above this address.
const ADDRESSES_END: usize = 1 << 56;

/// Whether `restrict_huge_pages` had to disable huge pages for the whole process.
static ARE_DISABLED: AtomicBool = AtomicBool::new(false);

fn prctl(option: c_int, value: c_ulong, flags: c_ulong) -> c_int {
    const UNUSED: c_ulong = 0;
    // SAFETY: the options of this module take only integers.
    unsafe { libc::prctl(option, value, flags, UNUSED, UNUSED) }
}

/// Disables transparent huge pages except where requested, unless the process has inherited a restriction. This must
/// run before the first allocation.
pub fn restrict_huge_pages() {
    let are_disabled = prctl(libc::PR_GET_THP_DISABLE, 0, 0) == 0
        && prctl(libc::PR_SET_THP_DISABLE, 1, EXCEPT_ADVISED) != 0
        && prctl(libc::PR_SET_THP_DISABLE, 1, 0) == 0;
    ARE_DISABLED.store(are_disabled, Ordering::Relaxed);
}

/// Makes `MADV_HUGEPAGE` work while `populate` runs. Only one thread may call it.
pub(super) fn allow_during(populate: impl FnOnce()) {
    if !ARE_DISABLED.load(Ordering::Relaxed) {
        return populate();
    }
    // SAFETY: the hint changes no contents. The call fails because the range has unmapped gaps, but still marks every
    // mapping.
    unsafe { libc::madvise(std::ptr::null_mut(), ADDRESSES_END, libc::MADV_NOHUGEPAGE) };
    prctl(libc::PR_SET_THP_DISABLE, 0, 0);
    populate();
    prctl(libc::PR_SET_THP_DISABLE, 1, 0);
}
