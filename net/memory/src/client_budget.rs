//! The client budget bounds what all clients together make a node hold (`docs/decisions/client-budget.md`). Whoever holds
//! memory for a client counts it here, and makes that client wait while the budget is spent. One connection at a time has
//! the *overdraft*: its memory does not count, so it can finish whatever the others hold. A *spare* overdraft keeps a
//! slow or stalled one from holding up all the others.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_base::LaneId;
use ringlane_io::ring::TICK_MS;

use crate::equal_outputs::EqualOutputs;

/// A client that holds no more than this is not counted, and never waits for the budget.
pub const SHORT_BYTES: usize = 32 << 10;
/// While others wait for memory, a client that has kept the server waiting for this long is disconnected.
pub const STALL_MS_MAX: u64 = 10_000;

/// The same for a client that has already waited that long for memory, and then sends no more of its command. A client that
/// waits cannot be judged, so a crowd of stalled ones would otherwise take ten seconds each.
pub const LATE_STALL_MS_MAX: u64 = 2000;
/// If the client with the overdraft keeps the server waiting for this long, the spare overdraft becomes available.
pub const SPARE_AFTER_MS: u64 = 200;

/// Clients may displace one part in this many of the lanes' memory. The buffers of the kernel's receives and of links, the
/// overdraft and the replies that cross the limit have to fit into the rest of a tenth.
const DISPLACED_PART: usize = 64;
/// Free memory is left for those too, up to one part in this many.
const RESERVE_PART: usize = 16;
const BUDGET_BYTES_MIN: usize = 2 << 20;
/// The budget is tight when clients use more than one part in this many.
const TIGHT_PART: usize = 4;
/// Pushes may grow within the overdraft by this many times the limit of a full node.
const OVERDRAWN_PUSHES_TIMES: usize = 3;
/// The most that `room_in_flight` returns.
const IN_FLIGHT_BYTES_MAX: usize = 128 << 20;

/// While others wait, a connection with the overdraft may pause within a command for this long. The time doubles with each
/// `ABANDONED_STEP_BYTES` that such pauses have left in the budget, so clients that stop for good add only a few steps.
const SILENCE_MS_MIN: u64 = TICK_MS;
const ABANDONED_STEP_BYTES: usize = 256 << 10;

const NO_LANE: u32 = u32::MAX;

pub struct ClientBudget {
    used: AtomicUsize,
    limit: AtomicUsize,
    /// The limit of a full node.
    floor: AtomicUsize,
    /// What connections have received with the overdraft before they paused. Each finished overdraft halves it.
    abandoned: AtomicUsize,
    queue: Mutex<Queue>,
    equal_outputs: EqualOutputs,
    /// The earliest time of `note_stalled_overdraft`, by the steady clock. It is reset when nobody waits.
    stalled_at_ms: AtomicU64,
    is_spare_taken: AtomicBool,
    /// The length of `Queue::lanes`, and its first lane while the overdraft is free.
    waiting_lanes: AtomicUsize,
    next_lane: AtomicU32,
}

/// The lanes that have waiting clients, in the order in which they get the overdraft.
#[derive(Default)]
struct Queue {
    lanes: VecDeque<LaneId>,
    is_overdraft_taken: bool,
}

impl Default for ClientBudget {
    fn default() -> Self {
        Self {
            used: AtomicUsize::new(0),
            limit: AtomicUsize::new(usize::MAX),
            floor: AtomicUsize::new(usize::MAX),
            abandoned: AtomicUsize::new(0),
            queue: Mutex::default(),
            equal_outputs: EqualOutputs::default(),
            stalled_at_ms: AtomicU64::new(u64::MAX),
            is_spare_taken: AtomicBool::new(false),
            waiting_lanes: AtomicUsize::new(0),
            next_lane: AtomicU32::new(NO_LANE),
        }
    }
}

impl ClientBudget {
    /// Sets the limit for a node whose lanes may take `pool` bytes, of which their stores take `stores`. Free memory
    /// counts only beyond a reserve, and does not raise the limit of a tight budget. Otherwise each eviction would raise the
    /// limit, and cause the next.
    pub(crate) fn fit(&self, pool: usize, stores: usize) {
        let floor = (pool / DISPLACED_PART).max(BUDGET_BYTES_MIN);
        self.floor.store(floor, Ordering::Relaxed);
        let free = pool.saturating_sub(stores.saturating_add((pool / RESERVE_PART).max(2 * floor)));
        self.set_limit(if self.is_tight() { free.min(self.limit()) } else { free }.max(floor));
        self.equal_outputs.forget_old();
    }

    pub fn equal_outputs(&self) -> &EqualOutputs {
        &self.equal_outputs
    }

    pub fn set_limit(&self, bytes: usize) {
        self.limit.store(bytes, Ordering::Relaxed);
    }

    #[inline]
    pub fn limit(&self) -> usize {
        self.limit.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Counts a client whose memory has changed from `before` to `after` bytes.
    #[inline]
    pub fn change(&self, before: usize, after: usize) {
        if before != after {
            self.used.fetch_add(after.wrapping_sub(before), Ordering::SeqCst);
        }
    }

    #[inline]
    pub fn is_spent(&self) -> bool {
        self.used() >= self.limit()
    }

    /// Whether the node has no free memory for clients beyond what a full one gives them.
    #[inline]
    pub fn is_at_floor(&self) -> bool {
        self.limit() <= self.floor.load(Ordering::Relaxed)
    }

    /// While the budget is *tight*, clients keep less output and no spare buffers. That leaves room for the replies that are on
    /// their way.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.used() > self.limit() / TIGHT_PART
    }

    /// Returns the bytes that are left for replies which nobody has counted yet. Their owner may be another node that is
    /// full, so free memory does not raise this.
    #[inline]
    pub fn room_in_flight(&self) -> usize {
        let floor = self.floor.load(Ordering::Relaxed).min(IN_FLIGHT_BYTES_MAX);
        self.limit().saturating_sub(self.used()).min(floor)
    }

    /// Returns the bytes by which the unread pushes of a connection may grow while it has the overdraft.
    pub fn overdrawn_pushes_max(&self) -> usize {
        self.floor.load(Ordering::Relaxed).saturating_mul(OVERDRAWN_PUSHES_TIMES)
    }

    /// Whether a client of some lane waits for memory.
    #[inline]
    pub fn is_awaited(&self) -> bool {
        self.waiting_lanes() > 0
    }

    /// Returns the number of lanes whose clients wait for memory.
    #[inline]
    pub fn waiting_lanes(&self) -> usize {
        self.waiting_lanes.load(Ordering::Relaxed)
    }

    /// Records whether a lane has clients that wait.
    pub fn set_waiting(&self, lane: LaneId, is_waiting: bool) {
        self.change_queue(|queue| {
            queue.lanes.retain(|other| *other != lane);
            queue.lanes.extend(is_waiting.then_some(lane));
        });
    }

    /// Whether a waiting client of this lane may go on, because there is room or because the overdraft is for it.
    #[inline]
    pub fn admits(&self, lane: LaneId) -> bool {
        !self.is_spent() || self.next_lane.load(Ordering::Relaxed) == u32::from(lane.0)
    }

    /// Returns the waiting lanes that `admits` now.
    pub fn admitted_lanes(&self) -> Vec<LaneId> {
        if self.is_spent() && self.next_lane.load(Ordering::Relaxed) == NO_LANE {
            return Vec::new();
        }
        self.lock().lanes.iter().copied().filter(|lane| self.admits(*lane)).collect()
    }

    /// Takes the overdraft, and returns false if it is taken.
    pub fn take_overdraft(&self) -> bool {
        !self.change_queue(|queue| std::mem::replace(&mut queue.is_overdraft_taken, true))
    }

    pub fn return_overdraft(&self) {
        self.change_queue(|queue| queue.is_overdraft_taken = false);
    }

    /// Offers the spare overdraft to the clients that begin to wait after this time.
    pub fn note_stalled_overdraft(&self, after_ms: u64) {
        self.stalled_at_ms.fetch_min(after_ms, Ordering::Relaxed);
    }

    /// If the spare overdraft is free, returns the time after which a client must have begun to wait to get it. Those that
    /// came with a stalled client have probably stalled too.
    pub fn spare_is_for(&self) -> Option<u64> {
        (!self.is_spare_taken.load(Ordering::Relaxed))
            .then(|| self.stalled_at_ms.load(Ordering::Relaxed))
    }

    /// Takes the spare overdraft, and returns false if it is taken.
    pub fn take_spare(&self) -> bool {
        !self.is_spare_taken.swap(true, Ordering::SeqCst)
    }

    /// Returns the lanes that may be waiting for it.
    pub fn return_spare(&self) -> Vec<LaneId> {
        self.is_spare_taken.store(false, Ordering::SeqCst);
        self.lock().lanes.iter().copied().collect()
    }

    /// Returns how long the connection with the overdraft may send nothing before it has to pass it on.
    pub fn silence_ms_max(&self) -> u64 {
        let steps = self.abandoned.load(Ordering::Relaxed) / ABANDONED_STEP_BYTES;
        SILENCE_MS_MIN << steps.min(u16::BITS as usize)
    }

    pub fn note_abandoned(&self, bytes: usize) {
        self.abandoned.fetch_add(bytes.min(4 * ABANDONED_STEP_BYTES), Ordering::Relaxed);
    }

    pub fn note_finished(&self) {
        self.abandoned.store(self.abandoned.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
    }

    fn change_queue<T>(&self, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queue = self.lock();
        let result = change(&mut queue);
        let next = queue.lanes.front().filter(|_| !queue.is_overdraft_taken);
        self.next_lane.store(next.map_or(NO_LANE, |lane| lane.0.into()), Ordering::SeqCst);
        self.waiting_lanes.store(queue.lanes.len(), Ordering::SeqCst);
        if queue.lanes.is_empty() {
            self.stalled_at_ms.store(u64::MAX, Ordering::Relaxed);
        }
        result
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;

    #[test]
    fn clients_may_use_the_free_memory_or_else_a_small_part() {
        let budget = ClientBudget::default();
        for (pool, stores, limit) in
            [(320, 0, 300), (320, 100, 200), (320, 305, 5), (320, 400, 5), (8, 8, 2)]
        {
            budget.fit(pool * MB, stores * MB);
            assert_eq!(budget.limit(), limit * MB, "{stores} of {pool} MB");
        }
    }

    #[test]
    fn evictions_for_clients_do_not_raise_their_limit() {
        let budget = ClientBudget::default();
        budget.fit(320 * MB, 320 * MB);
        budget.change(0, 10 * MB);
        budget.fit(320 * MB, 250 * MB);
        assert_eq!(budget.limit(), 5 * MB);
        budget.change(10 * MB, 0);
        budget.fit(320 * MB, 250 * MB);
        assert_eq!(budget.limit(), 50 * MB);
    }

    #[test]
    fn clients_that_stop_for_good_pass_the_overdraft_on_only_a_few_times() {
        let budget = ClientBudget::default();
        (0..2).for_each(|_| budget.note_abandoned(MB));
        assert!(budget.silence_ms_max() > STALL_MS_MAX);
        (0..4).for_each(|_| budget.note_finished());
        assert_eq!(budget.silence_ms_max(), SILENCE_MS_MIN);
    }

    #[test]
    fn lanes_take_turns_with_the_overdraft() {
        let budget = ClientBudget::default();
        budget.set_limit(10);
        budget.change(0, 10);
        for lane in [2, 1] {
            budget.set_waiting(LaneId(lane), true);
        }
        for lane in [2, 1, 2].map(LaneId) {
            assert_eq!(budget.admitted_lanes(), [lane]);
            assert!(budget.take_overdraft() && !budget.take_overdraft());
            budget.set_waiting(lane, true);
            assert_eq!(budget.admitted_lanes(), []);
            budget.return_overdraft();
        }
        budget.change(10, 9);
        assert_eq!(budget.admitted_lanes(), [LaneId(1), LaneId(2)]);
    }
}
