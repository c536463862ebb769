//! This is the state that the lanes share with the keeper: what each lane uses, and what it may use.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ringlane_base::LaneId;
use ringlane_store::{MEMORY_FACTORS, Memory, Policy};

use crate::account::Account;
use crate::client_budget::ClientBudget;

/// The memory of a node.
#[derive(Default)]
pub struct NodeMemory {
    pub(crate) lanes: Box<[LaneMemory]>,
    account: Arc<Account>,
    client_budget: Arc<ClientBudget>,
    /// The limit in bytes from which the lanes' budgets were computed.
    limit: Mutex<Option<u64>>,
    /// Whether gaps between small allocations take so much memory that lanes should move elements
    /// of large collections together (defragmentation).
    pub(crate) defragmenting: AtomicBool,
    /// Whether the policy may evict keys that have no expiry.
    pub(crate) evicts_all_keys: AtomicBool,
    /// Bytes that all lanes could take with each of `MEMORY_FACTORS` times the limit.
    pub(crate) pools: [AtomicUsize; MEMORY_FACTORS.len()],
    /// The resident bytes outside the lanes at the last measurement, and the bytes of all `Reservation`s.
    pub(crate) beside_lanes: AtomicUsize,
    pub(crate) reserved: Arc<AtomicUsize>,
    /// The number of lanes that refuse writes. Each write to several lanes reads it, instead of a line of every lane.
    full_lanes: AtomicI32,
    /// Memory of the process before its first key, measured once it has started.
    pub(crate) empty: OnceLock<Empty>,
}

impl NodeMemory {
    pub fn new(lanes: usize) -> Self {
        Self { lanes: (0..lanes).map(|_| LaneMemory::default()).collect(), ..Self::default() }
    }

    #[inline]
    pub fn lanes(&self) -> &[LaneMemory] {
        &self.lanes
    }

    /// A thread holds this lock while it writes the budgets, so that those of a former limit cannot return.
    pub(crate) fn lock_limit(&self) -> MutexGuard<'_, Option<u64>> {
        self.limit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_policy(&self, policy: Policy) {
        let evicts_all_keys = policy != Policy::NoEviction && !policy.is_volatile();
        self.evicts_all_keys.store(evicts_all_keys, Ordering::Relaxed);
    }

    /// The sum of the lanes' budgets.
    pub fn budget(&self) -> usize {
        self.lanes.iter().map(LaneMemory::budget).fold(0, usize::saturating_add)
    }

    #[inline]
    pub fn lane(&self, lane: LaneId) -> &LaneMemory {
        &self.lanes[lane.index()]
    }

    #[inline]
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    #[inline]
    pub fn client_budget(&self) -> &Arc<ClientBudget> {
        &self.client_budget
    }

    #[inline]
    pub fn is_defragmenting(&self) -> bool {
        self.defragmenting.load(Ordering::Relaxed)
    }

    /// The bytes that all lanes could take with each of `MEMORY_FACTORS` times the limit.
    pub fn pools(&self) -> [usize; MEMORY_FACTORS.len()] {
        self.pools.each_ref().map(|pool| pool.load(Ordering::Relaxed))
    }

    /// The bytes of all connection buffers, with the values that their replies hold.
    pub fn client_bytes(&self) -> usize {
        self.lanes.iter().map(|lane| lane.clients.load(Ordering::Relaxed)).sum()
    }

    /// Whether a lane refuses writes for want of memory.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.full_lanes.load(Ordering::Relaxed) > 0
    }

    /// Records whether a lane refuses writes. Another lane may clear that when it has freed memory.
    #[inline]
    pub fn set_full(&self, lane: LaneId, is_full: bool) {
        let full = &self.lanes[lane.index()].full;
        if full.load(Ordering::Relaxed) != is_full
            && full.swap(is_full, Ordering::Relaxed) != is_full
        {
            self.full_lanes.fetch_add(if is_full { 1 } else { -1 }, Ordering::Relaxed);
        }
    }
}

/// The memory of one lane. It has cache lines of its own.
#[repr(align(128))]
#[derive(Default)]
pub struct LaneMemory {
    /// Bytes that the lane's store takes.
    pub(crate) store: AtomicUsize,
    /// The resident part of `store` that does not hold keys.
    pub(crate) fixed: AtomicUsize,
    /// The part of `store` that is set aside, but not resident.
    pub(crate) reserved: AtomicUsize,
    /// Bytes of the lane's connection buffers, and of large arguments on their way to other lanes.
    pub(crate) buffers: AtomicUsize,
    /// Bytes of the lane's connection buffers, with the values that their replies hold.
    pub(crate) clients: AtomicUsize,
    /// Writes are refused: the store has passed its limit, and nothing may be evicted.
    full: AtomicBool,
    /// Bytes that store and buffers may take, as the controller has decided. 0: no limit.
    budget: AtomicUsize,
    /// The lane wants to be woken after the keeper's next measurement.
    pub(crate) waits_for_memory: AtomicBool,
}

impl LaneMemory {
    #[inline]
    pub fn publish_store(&self, memory: &Memory, reserved_bytes: usize) {
        self.publish_store_total(memory.total());
        self.fixed.store(memory.fixed.saturating_sub(reserved_bytes), Ordering::Relaxed);
        self.reserved.store(reserved_bytes, Ordering::Relaxed);
    }

    /// Without `maxmemory`, the total is enough.
    #[inline]
    pub fn publish_store_total(&self, bytes: usize) {
        self.store.store(bytes, Ordering::Relaxed);
    }

    #[inline]
    pub fn publish_buffers(&self, bytes: usize) {
        self.buffers.store(bytes, Ordering::Relaxed);
    }

    #[inline]
    pub fn publish_clients(&self, bytes: usize) {
        self.clients.store(bytes, Ordering::Relaxed);
    }

    /// The bytes that the store and the buffers may take, or 0 if there is no limit.
    #[inline]
    pub fn budget(&self) -> usize {
        self.budget.load(Ordering::Relaxed)
    }

    /// The budget holds until the keeper next divides the memory.
    #[inline]
    pub fn set_budget(&self, bytes: usize) {
        self.budget.store(bytes, Ordering::Relaxed);
    }

    /// Whether the lane refuses writes for want of memory.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Bytes of its store and its buffers.
    pub(crate) fn used(&self) -> usize {
        self.store.load(Ordering::Relaxed) + self.buffers.load(Ordering::Relaxed)
    }

    /// The part of `used` that is resident.
    pub(crate) fn resident(&self) -> usize {
        self.used().saturating_sub(self.reserved.load(Ordering::Relaxed))
    }
}

/// Memory of a process that holds no key, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Empty {
    pub resident: usize,
    /// The lanes' stores, a part of `resident`.
    pub stores: usize,
    /// The sum of `LaneMemory::fixed`.
    pub fixed: usize,
    /// Memory of the machine, or the limit that the process runs under.
    pub machine: usize,
}
