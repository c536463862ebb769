//! This module decides how much memory each lane may use. `maxmemory` limits the whole process, so everything resident
//! outside the lanes (code, the allocator's slack, connections) is measured and subtracted first, and the rest is
//! divided among the lanes. A lane that needs less than its share keeps what it uses, and the others split the rest
//! evenly. A small limit applies only to keys and values, because the empty process already takes much or all of it.
//!
//! A dedicated thread, the keeper, does this in periodic measurements, so that no lane waits for the kernel's statistics.
//! Each also sets the room in the node's account. Near the limit the keeper returns the allocator's unused pages to the
//! system. A constant named `*_PART` is a divisor: 8 means one eighth.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ringlane_base::{LaneId, Share};
use ringlane_io::clock;
use ringlane_metrics::process::allocator;
use ringlane_store::{MEMORY_FACTORS, Policy};

use crate::account::{Grant, Measurement, Standing};
use crate::headroom::Headroom;
use crate::overdraft::{Measured, Overdraft};
use crate::program_pages;
use crate::shared::{Empty, LaneMemory, NodeMemory};

/// A lane gets this part of its fair share beyond its present use, if others do not need it, so
/// that it can grow without asking.
const HEADROOM_PART: usize = 8;
/// While the process is above its limit, clients make do with this part of a lane's budget.
pub const CLIENTS_PART_ABOVE: usize = 64;
/// The lanes get this part of `maxmemory`, however large the rest of the process is.
const LANES_PART_MIN: usize = 4;
/// Arriving commands may always take this part of a lane's budget, even if the store is full and cannot evict.
const INPUT_PART_MIN: usize = 64;
/// This part of `maxmemory` is kept free, for memory that is taken between two measurements and for pages
/// that the allocator keeps unused.
const MARGIN_PART: usize = Share::Margin.part();
/// Unused pages of the allocator are returned when less than this part of the limit is left, and
/// they are more than `FREE_PART` of it.
const PURGE_PART: usize = 64;
const FREE_PART: usize = 256;
/// During a load they are returned earlier, because no credit limits the thread that reads the file.
const LOAD_PURGE_PART: usize = 16;
/// Defragmentation starts when fragmentation takes the first of these parts of the limit, and stops at the second.
const HOLES_PART: usize = 16;
const HOLES_PART_LEFT: usize = 24;
/// Far from the limit, fragmentation must also take this part of the allocator's pages, as it does after many keys were
/// deleted. Less may be spread so evenly that nothing can be moved.
const HOLES_OF_PAGES_PART: usize = 3;
/// The time until the next check: short if the last one found the limit near and memory use changing, otherwise long.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_millis(2);
const CHECK_INTERVAL_LONG: Duration = Duration::from_millis(50);
/// The time until the next check while all lanes rest and memory use does not change.
const CHECK_INTERVAL_AT_REST: Duration = Duration::from_millis(500);
/// The limit is near when less than this part of it is left.
const NEAR_PART: usize = 8;
/// Memory use counts as changing when it has moved by this part of the limit since the last check.
const MOVE_PART: usize = 2048;

/// A limit of up to this many times the size of the empty process applies only to keys and values ...
const OWN_PARTS: usize = 2;
/// ... if this part of the machine's memory stays free.
const FREE_OF_MACHINE_PART: usize = 10;

/// The size of the empty process includes at most this much of its program and libraries. The start maps more, depending
/// on the build and the kernel, and the rule for small limits would then cover a limit of 64 MB.
const EMPTY_FILE_BYTES_MAX: usize = 13 << 20;

/// What a quiet server may take outside its lanes beyond the empty process.
const QUIET_GROWTH_BYTES: usize = 4 << 20;

/// The bytes that a store takes with its first keys, in pages that they fill only in part.
const FIRST_KEY_BYTES: usize = 128 << 10;
/// All lanes together get at most this multiple of the limit for that, so that `maxmemory 1` refuses writes.
const FIRST_KEYS_MULTIPLE_MAX: usize = 1024;

/// Far from the limit, and while memory use is not changing, the allocator's statistics are reused for this long.
const READING_AGE_MAX: Duration = Duration::from_secs(1);
/// Near the limit, they are reused for this long, while memory use has moved by less than this part of the limit. Reading
/// them at each short interval would take a twentieth of a busy core.
const NEAR_READING_AGE_MAX: Duration = Duration::from_millis(10);
const NEAR_MOVE_PART: usize = 512;

/// After a load, its buffers and the lanes' spare memory are back within this time.
const LOAD_LINGERS: Duration = Duration::from_secs(5);

/// A save or a load makes about this much more of the program resident.
const DISK_CODE_BYTES: usize = 4 << 20;

/// Under `import-mode` the limit is higher by this part, of which the margin covers half.
const IMPORT_PART: u64 = 16;

/// The limit under `import-mode`. The keys of a full server must fit into it again, although the same keys and the buffers
/// beside them never take exactly the same memory.
pub fn limit_for_import(maxmemory: u64) -> u64 {
    maxmemory.saturating_add(maxmemory / IMPORT_PART)
}

/// What the keeper needs to know of the server.
pub trait Node: Send + Sync + 'static {
    fn memory(&self) -> &NodeMemory;
    fn is_cluster(&self) -> bool;
    fn is_loading(&self) -> bool;
    fn is_saving(&self) -> bool;
    /// Whether no lane has had traffic for a while.
    fn is_at_rest(&self) -> bool;
    fn has_stopped(&self) -> bool;
    /// What scripts have borrowed. It does not count against `maxmemory`, so that no key is evicted for it.
    fn lent_to_scripts(&self) -> usize;
    /// Takes the bytes that the process leaves of the machine, apart from those loans.
    fn set_unused_memory(&self, bytes: usize);
    /// Reads the kernel's statistics about the cores, for which no lane may wait either.
    fn measure_cores(&self);
    /// Has a lane take a turn.
    fn wake(&self, lane: LaneId);
}

/// What the disk thread does during a measurement.
#[derive(Clone, Copy, Default)]
struct Disk {
    is_loading: bool,
    /// It saves, loads, or has loaded within `LOAD_LINGERS`.
    is_busy: bool,
}

/// The last time that the allocator's statistics were read.
struct Reading {
    at: Instant,
    resident: usize,
    /// What the lanes and the empty process accounted for.
    counted: usize,
    /// The resident bytes that the allocator kept unused.
    free: usize,
}

/// Starts the thread that shares the memory. It begins after `measure_empty`, and ends with the server.
///
/// # Errors
/// The thread could not be started.
pub fn start(node: Arc<impl Node>) -> std::io::Result<()> {
    let account = Arc::clone(node.memory().account());
    let builder = std::thread::Builder::new().name("memory".to_owned());
    account.set_keeper(builder.spawn(move || keep(&*node))?.thread().clone());
    Ok(())
}

/// The main loop of the keeper.
fn keep(node: &dyn Node) {
    let memory = node.memory();
    let (mut before, mut reading, mut overdraft) = (0, None, Overdraft::default());
    let (mut headroom, mut loaded_at) = (node.is_cluster().then(Headroom::default), None);
    // Until then, a small limit would seem to leave no room for keys.
    while memory.empty.get().is_none() && !node.has_stopped() {
        std::thread::park_timeout(CHECK_INTERVAL_SHORT);
    }
    let (mut has_released, mut was_disk_busy) = (false, false);
    while !node.has_stopped() {
        let measurement = memory.account().begin_measurement();
        let setting = *memory.lock_limit();
        if node.is_loading() {
            loaded_at = Some(Instant::now());
        }
        let is_disk_busy =
            node.is_saving() || loaded_at.is_some_and(|at| at.elapsed() < LOAD_LINGERS);
        let disk = Disk { is_loading: node.is_loading(), is_busy: is_disk_busy };
        let evicts = memory.evicts_all_keys.load(Ordering::Relaxed);
        let has_disk_finished =
            std::mem::replace(&mut was_disk_busy, is_disk_busy) && !is_disk_busy;
        // The margin is about to be kept free again, so keys would have to make room for that code.
        if has_disk_finished && has_released && evicts && setting.is_some_and(covers_disk_code) {
            program_pages::release();
        }
        let lent = node.lent_to_scripts();
        let resident = measure(memory, setting, lent, disk, &mut reading, headroom.as_mut());
        let used = if setting.is_some() {
            resident
        } else {
            resident_bytes().unwrap_or(0).saturating_sub(lent)
        };
        node.set_unused_memory(memory.empty.get().map_or(0, |it| it.machine.saturating_sub(used)));
        let limit = setting.map_or(usize::MAX, |limit| whole(memory, bytes(limit)));
        // Without our allocator, the server is a part of another program.
        let grant = setting.filter(|_| allocator().is_some()).map_or(Grant::UNLIMITED, |setting| {
            let (lanes, is_full) = (memory.lanes.len(), memory.is_full());
            let is_small = limit > bytes(setting) || is_held_by_promise(memory, limit, resident);
            let resident = resident + cold_reserve_bytes(memory);
            let measured = Measured { limit, resident, lanes, is_full, is_small };
            overdraft.grant(measured, clock::since_boot())
        });
        publish(node, measurement, grant);
        node.measure_cores();
        let near = resident > limit - limit / NEAR_PART;
        // Keys take the place of these pages, and have to make room again for those that return.
        if near && !has_released && evicts {
            has_released = true;
            program_pages::release();
        }
        let moves = resident.abs_diff(before) > limit / MOVE_PART || node.is_loading();
        before = resident;
        std::thread::park_timeout(if (near && moves) || grant.standing >= Standing::Overdrawn {
            CHECK_INTERVAL_SHORT
        } else if !moves && node.is_at_rest() {
            CHECK_INTERVAL_AT_REST
        } else {
            CHECK_INTERVAL_LONG
        });
    }
}

/// Whether the half of the margin that a save may use has room for its code. Under a lower limit that code stays resident, or
/// every save would evict keys for it.
fn covers_disk_code(limit: u64) -> bool {
    bytes(limit) / MARGIN_PART / 2 >= DISK_CODE_BYTES
}

/// Sets the room in the account, and wakes the lanes that wait for it. They may have to evict first.
pub fn publish(node: &dyn Node, measurement: Measurement, grant: Grant) {
    let memory = node.memory();
    memory.account().grant(measurement, grant);
    for (lane, line) in (0..).map(LaneId).zip(&memory.lanes) {
        let waits = line.waits_for_memory.swap(false, Ordering::Relaxed);
        // The memory may have gone to other threads while all lanes sleep.
        if waits || (lane == LaneId(0) && grant.standing >= Standing::Overdrawn) {
            node.wake(lane);
        }
    }
}

fn bytes(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Performs one measurement: returns unused pages if the limit is near, and then divides the memory among the lanes. Returns
/// the resident bytes without those `lent` to scripts. It may take milliseconds. Only a cluster node has a headroom.
fn measure(
    memory: &NodeMemory,
    setting: Option<u64>,
    lent: usize,
    disk: Disk,
    reading: &mut Option<Reading>,
    headroom: Option<&mut Headroom>,
) -> usize {
    let Some(limit) = setting.map(bytes) else {
        memory.defragmenting.store(false, Ordering::Relaxed);
        return 0;
    };
    let bytes_max = whole(memory, limit);
    let resident_max = bytes_max.saturating_sub(cold_reserve_bytes(memory));
    let (resident, free) = find(memory, resident_max, disk.is_loading, reading);
    let resident = resident.saturating_sub(lent);
    let mut needed = resident.saturating_sub(free);
    if let Some(headroom) = headroom {
        let buffers: usize = memory.lanes.iter().map(|it| it.buffers.load(Ordering::Relaxed)).sum();
        let in_lanes: usize = memory.lanes.iter().map(LaneMemory::resident).sum();
        let empty = memory.empty.get().map_or(0, |empty| empty.resident);
        let beside_keys = (needed + buffers).saturating_sub(in_lanes + empty);
        // Half of the margin covers small bursts, such as that of a save.
        needed += headroom
            .after(beside_keys, bytes_max, clock::since_boot().0)
            .saturating_sub(limit / MARGIN_PART / 2);
    }
    // If the limit has changed meanwhile, the lanes already have their budgets for the new one.
    let current = memory.lock_limit();
    if *current == setting {
        share_rest(memory, limit, needed, disk.is_busy);
    }
    resident
}

/// Returns the resident bytes, and how many of them the allocator keeps unused. If too many are unused, they are purged
/// first.
fn find(
    memory: &NodeMemory,
    bytes_max: usize,
    is_loading: bool,
    reading: &mut Option<Reading>,
) -> (usize, usize) {
    let resident = resident_bytes().unwrap_or(0);
    let near = resident > bytes_max - bytes_max / NEAR_PART;
    let counted: usize = memory.lanes.iter().map(LaneMemory::resident).sum();
    let counted = counted + memory.empty.get().map_or(0, |empty| empty.resident);
    let may_have_holes = resident.saturating_sub(counted) > bytes_max / HOLES_PART_LEFT;
    // Asked only when it matters: it takes every lock of the allocator for a moment.
    let Some(allocator) = allocator().filter(|_| near || may_have_holes) else {
        memory.defragmenting.store(false, Ordering::Relaxed);
        return (resident, 0);
    };
    let is_defragmenting = memory.defragmenting.load(Ordering::Relaxed);
    let (age_max, part) =
        if near { (NEAR_READING_AGE_MAX, NEAR_MOVE_PART) } else { (READING_AGE_MAX, MOVE_PART) };
    if let Some(last) = reading.as_ref().filter(|_| !is_defragmenting)
        && last.at.elapsed() < age_max
        && last.resident.abs_diff(resident).max(last.counted.abs_diff(counted)) < bytes_max / part
        && !(near && is_purge_due(bytes_max, resident, last.free, is_loading))
    {
        return (resident, last.free);
    }
    let usage = (allocator.usage)();
    *reading = Some(Reading { at: Instant::now(), resident, counted, free: usage.free });
    let part = if is_defragmenting { HOLES_PART_LEFT } else { HOLES_PART };
    let holes = usage.active.saturating_sub(usage.allocated);
    let is_worth_it = near || holes > usage.active / HOLES_OF_PAGES_PART;
    memory.defragmenting.store(is_worth_it && holes > bytes_max / part, Ordering::Relaxed);
    if is_purge_due(bytes_max, resident, usage.free, is_loading) {
        (allocator.purge)();
        *reading = None;
        return (resident_bytes().unwrap_or(0), 0);
    }
    (resident, usage.free)
}

/// Whether `free` unused bytes are to be returned. They may never exceed what is left of the limit, or they would fill a
/// cluster node's headroom before the burst for which it is kept.
fn is_purge_due(bytes_max: usize, resident: usize, free: usize, is_loading: bool) -> bool {
    let purge_part = if is_loading { LOAD_PURGE_PART } else { PURGE_PART };
    let left = bytes_max.saturating_sub(resident);
    left < free.max(bytes_max / purge_part) && free > bytes_max / FREE_PART
}

/// Bytes for keys and values under this limit, however much the process takes beside them.
#[inline]
fn keys_part(empty: &Empty, limit: usize) -> usize {
    let machine = empty.machine - empty.machine / FREE_OF_MACHINE_PART;
    limit.min(OWN_PARTS * empty.resident).min(machine.saturating_sub(empty.resident))
}

/// Whether the limit is so small that it holds for keys and values alone.
#[inline]
pub fn counts_keys_alone(memory: &NodeMemory, limit: usize) -> bool {
    memory.empty.get().is_some_and(|empty| keys_part(empty, limit) == limit)
}

/// Bytes that the process may take under this limit.
fn whole(memory: &NodeMemory, limit: usize) -> usize {
    let least = memory.empty.get().map_or(0, |empty| keys_part(empty, limit) + empty.resident);
    limit.max(least)
}

/// Sets the limit. A new one is divided among the lanes immediately. Otherwise they keep the keeper's budgets, which are
/// more exact.
pub fn set_limit(memory: &NodeMemory, limit: Option<u64>) {
    let mut current = memory.lock_limit();
    if std::mem::replace(&mut *current, limit) == limit {
        return;
    }
    if let Some(limit) = limit.map(bytes) {
        share_rest(memory, limit, resident_bytes().unwrap_or(0), false);
    } else {
        memory.lanes.iter().for_each(|line| line.set_budget(0));
        memory.client_budget().fit(usize::MAX, 0);
    }
}

/// Raises a lane's budget by the bytes that it is about to store, out of memory that other lanes leave unused, because
/// the next check would come too late. Until they are stored, the bytes are in the buffers of `from`.
pub fn claim(memory: &NodeMemory, lane: LaneId, from: LaneId, bytes: usize) {
    let mut used: Vec<usize> = memory.lanes.iter().map(LaneMemory::used).collect();
    // Bytes from a lane of another node are in this lane's buffers.
    let from = if from.index() < used.len() { from } else { lane };
    used[from.index()] = used[from.index()].saturating_sub(bytes);
    used[lane.index()] += bytes;
    let _limit = memory.lock_limit();
    let pool = memory.lanes.iter().map(LaneMemory::budget).sum();
    for (line, budget) in memory.lanes.iter().zip(fair_shares(pool, &used)) {
        line.set_budget(budget.max(1));
    }
}

/// Computes every lane's budget under a limit. `resident`: bytes that cannot be given back.
fn share_rest(memory: &NodeMemory, limit: usize, resident: usize, is_disk_busy: bool) {
    let used: Vec<usize> = memory.lanes.iter().map(LaneMemory::used).collect();
    let beside = beside_lanes(memory, resident);
    memory.beside_lanes.store(beside, Ordering::Relaxed);
    let pool = pool(memory, limit, beside, is_disk_busy);
    memory.client_budget().fit(pool, store_bytes(memory));
    for (pool, factor) in memory.pools.iter().zip(MEMORY_FACTORS) {
        let limit = (limit as f64 * factor) as usize;
        pool.store(self::pool(memory, limit, beside, false), Ordering::Relaxed);
    }
    for (line, budget) in memory.lanes.iter().zip(fair_shares(pool, &used)) {
        line.set_budget(budget.max(1));
    }
}

fn store_bytes(memory: &NodeMemory) -> usize {
    memory.lanes.iter().map(|line| line.store.load(Ordering::Relaxed)).sum()
}

/// The bytes that the stores have reserved for the buffers of cold files. Evictions allocate them without waiting, so
/// neither clients nor unused pages may take them.
fn cold_reserve_bytes(memory: &NodeMemory) -> usize {
    memory.lanes.iter().map(|line| line.reserved.load(Ordering::Relaxed)).sum()
}

fn beside_lanes(memory: &NodeMemory, resident: usize) -> usize {
    resident.saturating_sub(memory.lanes.iter().map(LaneMemory::resident).sum())
}

/// Whether the rule for small limits keeps the lanes from evicting, which also happens just above those limits. Clients
/// would then wait in vain.
fn is_held_by_promise(memory: &NodeMemory, limit: usize, resident: usize) -> bool {
    let beside = beside_lanes(memory, resident);
    pool(memory, limit, beside, false) > left_for_lanes(limit, beside, false)
}

fn left_for_lanes(limit: usize, beside: usize, is_disk_busy: bool) -> usize {
    // A save or a load may use half of the margin, so that a full cache does not evict keys for it.
    let margin = limit / MARGIN_PART / if is_disk_busy { 2 } else { 1 };
    limit.saturating_sub(beside + margin).max(limit / LANES_PART_MIN)
}

/// The bytes for all lanes together under a limit, when `beside` bytes are resident outside them.
fn pool(memory: &NodeMemory, limit: usize, beside: usize, is_disk_busy: bool) -> usize {
    let rest = left_for_lanes(limit, beside, is_disk_busy);
    let Some(empty) = memory.empty.get() else { return rest };
    // What the stores have given back since the start is no room for keys.
    let returned = empty.fixed.saturating_sub(fixed_bytes(memory));
    let first_keys = memory.lanes.len() * FIRST_KEY_BYTES;
    let withheld = first_keys.saturating_sub(limit.saturating_mul(FIRST_KEYS_MULTIPLE_MAX));
    rest.max(promised(empty, limit, beside).saturating_sub(returned + withheld))
}

fn fixed_bytes(memory: &NodeMemory) -> usize {
    memory.lanes.iter().map(|line| line.fixed.load(Ordering::Relaxed)).sum()
}

/// What the rule for small limits promises the lanes. Under a limit that the process can keep, the promise gives way to
/// the buffers of a busy server.
fn promised(empty: &Empty, limit: usize, beside: usize) -> usize {
    let keys = keys_part(empty, limit);
    let growth = beside.saturating_sub(empty.resident + QUIET_GROWTH_BYTES);
    (keys + empty.stores).saturating_sub(
        growth.min(OWN_PARTS.saturating_mul(limit.saturating_sub(keys + empty.resident))),
    )
}

/// A lane's budget, divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Bytes that the store may take.
    pub store: usize,
    /// Bytes that the connections' buffers may take before connections make do with less.
    pub clients: usize,
    /// Bytes that commands may take while they arrive, before the lane reads one buffer at a time.
    pub input: usize,
}

/// Divides a lane's budget, while its store takes `used` and its buffers `buffers` bytes. Where
/// nothing can be evicted to make room for what arrives, only what is left may arrive.
#[inline]
pub fn split_budget(budget: usize, used: usize, buffers: usize, policy: Policy) -> Parts {
    let (least, clients) = (budget / LANES_PART_MIN, budget / Share::Clients.part());
    let input = if policy == Policy::NoEviction || policy.is_volatile() {
        budget.saturating_sub(used).clamp(budget / INPUT_PART_MIN, clients)
    } else {
        clients
    };
    let store = budget.saturating_sub(buffers).max(least);
    Parts { store, clients, input }
}

/// The longest argument for which room can be made while it arrives: what is free, or what the stores can give up.
pub fn room_for_argument(memory: &NodeMemory) -> usize {
    let budget = memory.budget();
    budget - store_bytes(memory).min(budget / LANES_PART_MIN)
}

/// How much the memory outside the lanes may grow, if the stores give up what they can. It may use half of the margin.
pub(crate) fn room_beside_lanes(memory: &NodeMemory, maxmemory: u64, policy: Policy) -> usize {
    /// The lanes keep this part, which leaves room above `LANES_PART_MIN` for what has not been measured yet.
    const KEPT_PART: usize = 3;
    /// This part is assumed to be keys with a TTL, until a lane finds none.
    const VOLATILE_PART: usize = 16;
    let (limit, beside) = (bytes(maxmemory), memory.beside_lanes.load(Ordering::Relaxed));
    let in_lanes: usize = memory.lanes.iter().map(LaneMemory::resident).sum();
    let unevictable = if policy == Policy::NoEviction || memory.is_full() {
        in_lanes
    } else if policy.is_volatile() {
        in_lanes.saturating_sub(limit / VOLATILE_PART)
    } else {
        0
    };
    let taken = unevictable.max(limit / KEPT_PART) + limit / MARGIN_PART / 2;
    // A small limit is for the keys alone.
    let own =
        memory.empty.get().filter(|_| whole(memory, limit) > limit).map_or(0, |it| it.resident);
    limit.saturating_sub(taken).max(OWN_PARTS * own).saturating_sub(beside)
}

/// The most that the transactions and watches of a lane's clients may take, however the connections are placed.
pub fn room_for_queues(memory: &NodeMemory) -> usize {
    let budget = memory.budget();
    if budget == 0 { usize::MAX } else { budget - budget / LANES_PART_MIN }
}

/// The part of the lanes' budget that their stores do not use.
pub fn unused_bytes(memory: &NodeMemory) -> usize {
    memory.budget().saturating_sub(store_bytes(memory))
}

/// What the buffers of a lane's clients may take, if it borrows what the other lanes leave of their `Parts::clients`.
pub fn room_for_clients(memory: &NodeMemory, lane: LaneId) -> usize {
    let parts: usize = memory.lanes.iter().map(|line| line.budget() / Share::Clients.part()).sum();
    let taken = memory.client_bytes();
    (parts + memory.lane(lane).clients.load(Ordering::Relaxed)).saturating_sub(taken)
}

/// Splits `pool` bytes among lanes that use so much now: max-min fairness with headroom.
fn fair_shares(pool: usize, used: &[usize]) -> Vec<usize> {
    let lanes = used.len();
    let headroom = pool / lanes / HEADROOM_PART;
    let mut wanted: Vec<(usize, usize)> =
        used.iter().enumerate().map(|(lane, used)| (used + headroom, lane)).collect();
    wanted.sort_unstable();
    let mut shares = vec![0; lanes];
    let mut left = pool;
    for (position, (want, lane)) in wanted.iter().enumerate() {
        let even = left / (lanes - position);
        shares[*lane] = even.min(*want);
        left -= shares[*lane];
    }
    // Memory that no lane asked for is split evenly: it may be wanted before the next measurement.
    for share in &mut shares {
        *share += left / lanes;
    }
    shares
}

/// Measures the memory of the empty process, before the first client connects. `machine` is the available memory.
pub fn measure_empty(memory: &NodeMemory, machine: u64) {
    let stores = memory.lanes.iter().map(|line| line.resident() + FIRST_KEY_BYTES).sum();
    let beyond_counted = file_bytes().unwrap_or(0).saturating_sub(EMPTY_FILE_BYTES_MAX);
    let resident = resident_bytes().unwrap_or(0).saturating_sub(beyond_counted);
    // The server starts only once.
    let _ = memory.empty.set(Empty {
        resident,
        stores,
        fixed: fixed_bytes(memory),
        machine: bytes(machine),
    });
}

/// Warns if the process will exceed `maxmemory` because it takes much of it when empty.
pub fn warn_if_too_small(memory: &NodeMemory, limit: Option<u64>) {
    let (Some(limit), Some(empty)) = (limit.map(bytes), memory.empty.get()) else { return };
    let (own, whole) = (empty.resident, whole(memory, limit));
    if whole > limit {
        tracing::warn!(
            "maxmemory is {limit} bytes, but the empty process already uses {own} bytes: keys and \
             values may use {} bytes, so the process may grow to {whole} bytes",
            keys_part(empty, limit)
        );
    }
}

/// Bytes of this process that are resident.
pub fn resident_bytes() -> Option<usize> {
    read_statm(1)
}

/// The part of those that is mapped from files or shared.
pub fn file_bytes() -> Option<usize> {
    read_statm(2)
}

fn read_statm(field: usize) -> Option<usize> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: usize = text.split_whitespace().nth(field)?.parse().ok()?;
    Some(pages * rustix::param::page_size())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_pages_do_not_fill_the_room_below_the_limit() {
        for (resident, free, is_due) in
            [(253, 1, false), (253, 2, true), (240, 16, false), (240, 17, true), (100, 50, false)]
        {
            assert_eq!(is_purge_due(256, resident, free, false), is_due, "{resident} {free}");
        }
    }

    #[test]
    fn a_larger_limit_never_leaves_less_room() {
        let memory = NodeMemory::new(1);
        let resident = 15 << 20;
        let _ = memory.empty.set(Empty { resident, stores: 1 << 20, fixed: 0, machine: 1 << 30 });
        let room = |limit: usize| {
            share_rest(&memory, limit, resident + (4 << 20), false);
            memory.lanes[0].budget()
        };
        let rooms: Vec<usize> = (1..200).map(|megabytes| room(megabytes << 20)).collect();
        assert!(rooms.is_sorted(), "{rooms:?}");
        for megabytes in [2, 10, 16, 30] {
            assert!(room(megabytes << 20) >= megabytes << 20);
            assert!(counts_keys_alone(&memory, megabytes << 20));
        }
        assert_eq!(whole(&memory, 100 << 20), 100 << 20);
        // The buffers of a busy server do not come on top of a limit that can be kept.
        assert!(pool(&memory, 64 << 20, 40 << 20, false) <= 24 << 20);
        assert!(pool(&memory, 40 << 20, 40 << 20, false) >= 30 << 20);
        // Never more than the machine has.
        let small = Empty { resident, stores: 0, fixed: 0, machine: 40 << 20 };
        assert_eq!(keys_part(&small, 30 << 20), 21 << 20);
    }

    #[test]
    fn the_reserve_of_a_former_limit_takes_nothing_from_a_small_one() {
        let memory = NodeMemory::new(1);
        let reserve = |bytes: usize| {
            let store = ringlane_store::Memory { fixed: bytes + (1 << 20), ..Default::default() };
            memory.lanes[0].publish_store(&store, bytes);
        };
        reserve(64 << 20);
        measure_empty(&memory, 1 << 30);
        reserve(0);
        assert!(pool(&memory, 1 << 20, 0, false) >= 2 << 20);
    }

    #[test]
    fn a_small_lane_keeps_its_own_and_the_large_ones_share_the_rest() {
        assert_eq!(fair_shares(800, &[1000, 1000]), [400, 400]);
        let shares = fair_shares(800, &[10, 5000, 5000, 5000]);
        assert_eq!(shares[0], 10 + 25);
        assert!(shares[1] == shares[2] && shares[2].abs_diff(shares[3]) <= 1);
        assert!(shares.iter().sum::<usize>() <= 800);
        assert_eq!(fair_shares(800, &[0, 0]), [400, 400]);
        assert_eq!(fair_shares(800, &[900]), [800]);
    }

    #[test]
    fn buffers_come_off_the_stores_part_down_to_a_quarter() {
        let split = |used, buffers, policy| split_budget(6400, used, buffers, policy);
        let parts = |store, input| Parts { store, clients: 1600, input };
        for policy in [Policy::Adaptive, Policy::AllkeysLru] {
            assert_eq!(split(0, 0, policy), parts(6400, 1600));
            assert_eq!(split(6000, 400, policy), parts(6000, 1600));
            assert_eq!(split(6000, 9000, policy), parts(1600, 1600));
        }
        for policy in [Policy::NoEviction, Policy::VolatileLru] {
            assert_eq!(split(0, 0, policy), parts(6400, 1600));
            assert_eq!(split(6000, 400, policy), parts(6000, 400));
            assert_eq!(split(7000, 9000, policy), parts(1600, 100));
        }
    }

    #[test]
    fn the_lanes_get_what_the_rest_of_the_process_leaves() {
        let memory = NodeMemory::new(2);
        let budgets = || -> Vec<usize> { memory.lanes.iter().map(LaneMemory::budget).collect() };
        let (limit, resident) = (1 << 30, 100 << 20);
        share_rest(&memory, limit, resident, false);
        let left = limit - limit / MARGIN_PART - resident;
        assert_eq!(budgets(), [left / 2, left / 2]);
        // Memory of the lanes themselves is not taken off.
        memory.lanes[0].store.store(60 << 20, Ordering::Relaxed);
        memory.lanes[1].buffers.store(40 << 20, Ordering::Relaxed);
        share_rest(&memory, limit, resident, false);
        assert_eq!(budgets().iter().sum::<usize>(), limit - limit / MARGIN_PART);
        // A reserve that is not resident must not hide memory outside the lanes.
        memory.lanes[0].reserved.store(10 << 20, Ordering::Relaxed);
        share_rest(&memory, limit, resident, false);
        assert_eq!(budgets().iter().sum::<usize>(), limit - limit / MARGIN_PART - (10 << 20));
        // Far too little is left: the lanes get a quarter of the limit.
        memory.lanes[0].store.store(0, Ordering::Relaxed);
        memory.lanes[1].buffers.store(0, Ordering::Relaxed);
        share_rest(&memory, 8000, resident, false);
        assert_eq!(budgets(), [1000, 1000]);
    }

    #[test]
    fn a_measurement_under_a_former_limit_changes_no_budget() {
        let limits = [Some(1 << 20), Some(1 << 60), None];
        for former in limits {
            for limit in limits.into_iter().filter(|it| *it != former) {
                let memory = NodeMemory::new(2);
                set_limit(&memory, former);
                set_limit(&memory, limit);
                measure(&memory, former, 0, Disk::default(), &mut None, None);
                let most = limit.map_or(0, bytes);
                let expected = most / LANES_PART_MIN..=most;
                assert!(expected.contains(&memory.budget()), "from {former:?} to {limit:?}");
            }
        }
    }

    #[test]
    fn only_the_keeper_divides_an_unchanged_limit_again() {
        let (memory, limit) = (NodeMemory::new(1), Some(1 << 60));
        set_limit(&memory, limit);
        memory.lanes[0].set_budget(1000);
        set_limit(&memory, limit);
        assert_eq!(memory.budget(), 1000);
        assert!(measure(&memory, limit, 0, Disk::default(), &mut None, None) > 0);
        assert!(memory.budget() > 1 << 59);
    }
}
