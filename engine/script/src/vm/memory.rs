//! Counts and limits the memory of a Lua state, and collects garbage before the limit is reached. Allocation also
//! triggers checks of the clock, because a C function on large strings is slow but counts as one instruction.

use std::ffi::c_void;
use std::ptr;

use mlua_sys::{self as ffi, lua_State, lua_getallocf};

use super::blocks::Blocks;
use crate::allowance::Loan;
use crate::watch::INSTRUCTIONS_PER_TIME_CHECK;

/// The memory usage and limit of a Lua state.
pub struct Memory {
    blocks: Blocks,
    pub used: usize,
    /// The limit in bytes, or 0 for no limit.
    limit: usize,
    /// The memory that the state has borrowed beyond `limit`.
    pub loan: Loan,
    /// The usage in bytes above which a full collection is forced. Lua paces its own collector by the number of
    /// allocations rather than their size, so large garbage strings would reach the limit first.
    collect_beyond: usize,
    /// The estimate of live bytes, from which garbage is inferred. It is the usage after the last collection between
    /// scripts, or after a later one that left less.
    kept: usize,
    /// Bytes allocated in large blocks since they last forced a time check.
    recent: usize,
    /// The size of the largest block allocated since `forget_largest`.
    largest: usize,
    /// The state in which large allocations force a time check. It is null while the state is being created.
    pub state: *mut lua_State,
}

/// Allocations of at least this size count towards the next time check.
const LARGE_BYTES_MIN: usize = 4096;
/// Bytes of large allocations between time checks, which take about 20 µs to copy.
const RECENT_BYTES_MAX: usize = 256 << 10;
/// The least estimated garbage that justifies a collection between scripts.
const GARBAGE_BYTES_MIN: usize = 1 << 20;
/// Replaces `GARBAGE_BYTES_MIN` on an idle lane.
const IDLE_GARBAGE_BYTES_MIN: usize = 32 << 10;
/// Usage up to this size leaves enough room for the next script. See `is_small`.
const SMALL_BYTES_MAX: usize = 4 << 20;

impl Memory {
    /// Resets `largest` for a new script, so that the blocks of earlier scripts do not make its time checks more
    /// frequent.
    pub fn forget_largest(&mut self) {
        self.largest = 0;
    }

    /// Creates the allocator's state, initially without a limit.
    pub fn new(loan: Loan) -> Self {
        Self {
            loan,
            blocks: Blocks::new(),
            used: 0,
            limit: 0,
            collect_beyond: usize::MAX,
            kept: 0,
            recent: 0,
            largest: 0,
            state: ptr::null_mut(),
        }
    }

    /// Sets the limit in bytes, or 0 for no limit. An unchanged limit keeps the collection threshold, so that a resumed
    /// script's live data is not scanned again needlessly.
    pub fn set_limit(&mut self, limit: usize) {
        if limit == self.limit {
            return;
        }
        self.limit = limit;
        self.collect_beyond = if limit == 0 { usize::MAX } else { limit / 2 };
    }

    /// Returns whether there may be much garbage that Lua would not collect soon. Lua waits until the usage has
    /// doubled, which small scripts after a large one never achieve.
    pub fn has_garbage(&self) -> bool {
        self.used > 2 * self.kept + GARBAGE_BYTES_MIN
            || self.loan.bytes() > self.kept.saturating_sub(self.limit)
    }

    /// Frees the blocks that are kept for reuse. Returns whether a collection is likely to free more.
    pub fn shrink(&mut self) -> bool {
        self.blocks = Blocks::new();
        self.used > self.kept + IDLE_GARBAGE_BYTES_MIN
    }

    /// Returns whether the usage leaves ample room for the next script, so that KEYS and ARGV may be kept for reuse.
    pub fn is_small(&self) -> bool {
        self.used <= SMALL_BYTES_MAX.min(self.collect_beyond / 4)
    }

    /// Returns whether `bytes` would fit within the limit alone, but not on top of the current usage.
    pub fn needs_room_for(&self, bytes: usize) -> bool {
        bytes < self.limit && self.used + bytes > self.limit
    }

    /// Updates the thresholds after a collection, when all memory in use is live. The next collection starts when half
    /// of the remaining memory, including what may be borrowed, is used. It starts sooner if the usage has by then both
    /// doubled and grown by half the limit.
    fn collected(&mut self, between_scripts: bool) {
        if between_scripts || self.used < self.kept {
            self.kept = self.used;
        }
        if self.limit > 0 {
            self.loan.shrink_to(self.used.saturating_sub(self.limit));
            let left = self.limit.saturating_add(self.loan.ceiling()).saturating_sub(self.used);
            self.collect_beyond =
                (self.used + (left / 2).min(self.used.max(self.limit / 2))).max(self.limit / 2);
        }
    }
}

/// The size of one step of Lua's collector in KiB, which takes about 100 µs.
pub const GARBAGE_KIBIBYTES: i32 = 64;
/// The collector cycles that must end before all existing garbage is freed. Objects that the current cycle has already
/// marked are freed only by the next.
const CYCLES: u32 = 2;

/// An incremental garbage collection in progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct Collection {
    cycles: u32,
    /// Whether to free all garbage, even if the usage is already below the threshold.
    is_thorough: bool,
}

impl Collection {
    /// Returns a collection that frees all garbage, for use between scripts.
    pub fn thorough() -> Self {
        Self { is_thorough: true, ..Self::default() }
    }

    /// Runs one step. Returns whether the collection has finished.
    ///
    /// # Safety
    /// `state` must be live and use `allocate`, and Lua must be between two instructions.
    pub unsafe fn step(&mut self, state: *mut lua_State) -> bool {
        // SAFETY: the caller guarantees a live state. An error outside a protected call would end the process, but none
        // can occur: scripts have no finalizers, and the limit is lifted, because the collector allocates a smaller
        // string table before it frees the old one.
        unsafe {
            let memory = memory_of(state);
            let limit = std::mem::take(&mut (*memory).limit);
            let has_ended_cycle = ffi::lua_gc(state, ffi::LUA_GCSTEP, GARBAGE_KIBIBYTES) != 0;
            (*memory).limit = limit;
            if !has_ended_cycle {
                return false;
            }
            self.cycles += 1;
            let wants_more = self.is_thorough || (*memory).used > (*memory).collect_beyond;
            if self.cycles < CYCLES && wants_more {
                return false;
            }
            (*memory).collected(self.is_thorough);
        }
        true
    }
}

/// Returns whether the usage is above the threshold for a collection.
///
/// # Safety
/// `state` must be live and use `allocate`.
pub unsafe fn wants_collection(state: *mut lua_State) -> bool {
    // SAFETY: the caller guarantees a live state that uses `allocate`.
    unsafe { (*memory_of(state)).used > (*memory_of(state)).collect_beyond }
}

/// # Safety
/// `state` must be live and use `allocate`.
pub unsafe fn memory_of(state: *mut lua_State) -> *mut Memory {
    let mut memory = ptr::null_mut();
    // SAFETY: Lua returns the pointer that was passed to `lua_newstate`.
    unsafe { lua_getallocf(state, &raw mut memory) };
    memory.cast()
}

/// The most bytes that Lua should scan between time checks. One instruction may scan a whole block, to compare two
/// strings or to find the next key of a table.
const SCANNED_BYTES_PER_TIME_CHECK: usize = 256 << 20;
/// The shortest interval between time checks, however large the blocks are.
const INSTRUCTIONS_PER_TIME_CHECK_MIN: i32 = 16;

/// Returns the number of Lua instructions between time checks, based on the largest block so far.
///
/// # Safety
/// `state` must be live and use `allocate`.
pub unsafe fn instructions_per_time_check(state: *mut lua_State) -> i32 {
    // SAFETY: the state is live, and no reference to its `Memory` is kept.
    let largest = unsafe { (*memory_of(state)).largest };
    let instructions =
        i32::try_from(SCANNED_BYTES_PER_TIME_CHECK / largest.max(1)).unwrap_or(i32::MAX);
    instructions.clamp(INSTRUCTIONS_PER_TIME_CHECK_MIN, INSTRUCTIONS_PER_TIME_CHECK)
}

/// The allocator callback of a Lua state.
///
/// # Safety
/// Only Lua may call it, with a pointer to a `Memory` and with blocks that this function has returned.
pub unsafe extern "C" fn allocate(
    memory: *mut c_void,
    block: *mut c_void,
    old: usize,
    new: usize,
) -> *mut c_void {
    // SAFETY: Lua passes the pointer that `lua_newstate` was given, and nothing else uses it during this call.
    let memory = unsafe { &mut *memory.cast::<Memory>() };
    if new == 0 {
        if !block.is_null() {
            memory.used -= old;
            // SAFETY: the block was allocated with `old` bytes.
            unsafe { memory.blocks.free(block.cast(), old) };
        }
        return ptr::null_mut();
    }
    let old = if block.is_null() { 0 } else { old };
    let used = memory.used - old + new;
    let grows = new > old;
    if grows
        && memory.limit > 0
        && used.saturating_sub(memory.limit) > memory.loan.bytes()
        && !memory.loan.grow_to(used - memory.limit)
    {
        return ptr::null_mut();
    }
    // SAFETY: `new` is not zero, and a non-null block was allocated with `old` bytes.
    let made = unsafe {
        if block.is_null() {
            memory.blocks.allocate(new)
        } else {
            Blocks::resize(block.cast(), old, new)
        }
    };
    if made.is_null() {
        return ptr::null_mut();
    }
    memory.used = used;
    if new >= LARGE_BYTES_MIN && grows {
        memory.recent += new;
        memory.largest = memory.largest.max(new);
        let soon = memory.recent > RECENT_BYTES_MAX || used > memory.collect_beyond;
        if soon && !memory.state.is_null() {
            memory.recent = 0;
            // SAFETY: setting a hook writes a few fields and is allowed at any time.
            unsafe { super::alarm::request_time_check(memory.state) };
        }
    }
    made.cast()
}
