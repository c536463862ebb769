//! This file makes a lane with little traffic give back the memory that it keeps for speed: its buffers, its scratch
//! store, its scripts' garbage, the unused part of its stack and its cache of the allocator. A busy lane
//! fits its receive buffers to `maxmemory`.
//!
//! In a cluster, heartbeats would fill the receive buffers and that cache again at once. A lane there is therefore
//! *idle* after a period with little traffic and no requests, and then keeps few of those buffers and no cache.
//!
//! A save fills that cache in all lanes at once, which would evict keys. Under `maxmemory`, a lane therefore empties it
//! at each tick while it copies keys for the disk.
//!
//! Keys that cannot be evicted may have filled the cache while the lanes were quiet. If the process then exceeds
//! `maxmemory`, busy lanes give back their spare memory at each tick too.

use std::mem::MaybeUninit;

use ringlane_base::Millis;
use ringlane_memory::Standing;
use ringlane_metrics::process::allocator;

use super::Lane;

/// A lane has little traffic if it takes fewer than `QUIET_TURNS_MAX` turns in a period of this length.
const PERIOD_MS: u64 = 2000;
const QUIET_TURNS_MAX: u64 = 512;

/// The amount of stack below the current frame that is kept for the calls that release the rest.
const STACK_KEPT_BYTES: usize = 8 << 10;

/// The steps by which a lane frees memory, one in each slice. The allocator comes last, because the others return
/// memory to it.
const STEPS: [fn(&mut Lane); 6] = [
    |lane| lane.ring.return_buffers(),
    |lane| lane.state.exchange.mailer.empty_pools(),
    |lane| lane.state.store.return_buffers(),
    |lane| lane.state.tasks.coordinators.return_memory(),
    |lane| lane.state.tasks.scripts.return_memory(),
    |_| return_thread_memory(),
];

#[derive(Default)]
pub(super) struct SpareMemory {
    /// When the present period began by the steady clock, and the lane's activity until then.
    began: Millis,
    before: Activity,
    steps_left: usize,
    is_idle: bool,
    /// The lane has copied keys for the disk since its last tick.
    has_copied: bool,
}

#[derive(Clone, Copy, Default)]
struct Activity {
    turns: u64,
    /// A counter that increases with each request from a client, a lane or a node.
    requests: u64,
}

impl SpareMemory {
    pub(super) fn note_copy(&mut self) {
        self.has_copied = true;
    }

    /// Makes all steps due, however busy the lane is.
    fn request_steps(&mut self) {
        self.steps_left = STEPS.len();
    }

    /// The position in `STEPS` of the step that is due, if any.
    fn next_step(&mut self, now: Millis, activity: Activity) -> Option<usize> {
        let is_quiet = activity.turns.wrapping_sub(self.before.turns) < QUIET_TURNS_MAX;
        let is_idle = is_quiet && activity.requests == self.before.requests;
        self.is_idle &= is_idle;
        if now.since(self.began) >= PERIOD_MS {
            let steps_left = if is_quiet { STEPS.len() } else { 0 };
            *self = Self { began: now, before: activity, steps_left, is_idle, ..*self };
        }
        self.steps_left = self.steps_left.checked_sub(1)?;
        Some(STEPS.len() - 1 - self.steps_left)
    }
}

impl Lane {
    /// Resizes the receive buffers, and runs the next of `STEPS` if one is due. Returns whether another may follow.
    pub(super) fn return_spare_memory(&mut self) -> bool {
        let (state, was_idle) = (&self.state, self.spare_memory.is_idle);
        let counts = &state.metrics.stats;
        let activity =
            Activity { turns: counts.turns, requests: counts.reads + counts.requests_received };
        let step = self.spare_memory.next_step(state.store.now().steady, activity);
        self.spare_memory.is_idle &= state.cluster.nodes.is_some();
        if self.spare_memory.is_idle {
            self.ring.keep_few_buffers();
        } else {
            self.ring.fit_buffers(state.config.live.maxmemory, state.shared.lanes());
        }
        if let Some(allocator) = allocator().filter(|_| self.spare_memory.is_idle != was_idle) {
            (allocator.set_thread_cache)(was_idle);
        }
        if std::mem::take(&mut self.spare_memory.has_copied)
            && state.config.live.maxmemory.is_some()
            && let Some(allocator) = allocator()
        {
            (allocator.flush_thread_cache)();
        }
        // The steps begin at the next tick, so that this one ends.
        let memory = &state.shared.memory;
        if step.is_none() && memory.is_full() && memory.account().standing() > Standing::Within {
            self.spare_memory.request_steps();
        }
        step.inspect(|step| STEPS[*step](self)).is_some()
    }
}

fn return_thread_memory() {
    if let Some(allocator) = allocator() {
        (allocator.flush_thread_cache)();
    }
    let Some(stack) = own_stack() else { return };
    let here = std::ptr::from_ref(&stack).addr();
    let page_bytes = rustix::param::page_size();
    let (start, end) = (stack.start.next_multiple_of(page_bytes), here - STACK_KEPT_BYTES);
    if stack.contains(&here) && start < end {
        let bytes = (end - start) / page_bytes * page_bytes;
        // SAFETY: no frame lies in that part of this thread's stack. A failure leaves it resident.
        unsafe { libc::madvise(start as *mut libc::c_void, bytes, libc::MADV_DONTNEED) };
    }
}

/// The addresses of the calling thread's stack.
fn own_stack() -> Option<std::ops::Range<usize>> {
    let (mut attributes, mut start, mut bytes) = (MaybeUninit::uninit(), std::ptr::null_mut(), 0);
    // SAFETY: the attributes are read and destroyed only after they have been filled in.
    unsafe {
        if libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return None;
        }
        libc::pthread_attr_getstack(attributes.as_ptr(), &raw mut start, &raw mut bytes);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
    }
    Some(start.addr()..start.addr() + bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_period_with_few_turns_is_followed_by_the_steps() {
        let mut spare = SpareMemory::default();
        let mut steps = |now_ms, turns| -> Vec<usize> {
            let activity = Activity { turns, requests: 0 };
            std::iter::from_fn(|| spare.next_step(Millis(now_ms), activity)).collect()
        };
        assert_eq!(steps(PERIOD_MS, QUIET_TURNS_MAX), [0; 0]);
        assert_eq!(steps(2 * PERIOD_MS - 1, QUIET_TURNS_MAX), [0; 0]);
        assert_eq!(steps(2 * PERIOD_MS, QUIET_TURNS_MAX + 10), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_lane_becomes_idle_after_a_whole_period_and_ends_that_with_the_next_tick() {
        let mut spare = SpareMemory::default();
        for (now_ms, turns, requests, is_idle) in [
            (PERIOD_MS - 1, 1, 0, false),
            (PERIOD_MS, 2, 0, true),
            (PERIOD_MS + 1, 3, 1, false),
            (2 * PERIOD_MS, 4, 1, false),
            (3 * PERIOD_MS, 5, 1, true),
            (3 * PERIOD_MS + 1, 5 + QUIET_TURNS_MAX, 1, false),
        ] {
            spare.next_step(Millis(now_ms), Activity { turns, requests });
            assert_eq!(spare.is_idle, is_idle, "at {now_ms} ms");
        }
    }
}
