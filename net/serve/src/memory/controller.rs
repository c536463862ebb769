//! This module decides how much memory each lane may use. `maxmemory` limits the whole process, so everything resident
//! outside the lanes (code, the allocator's slack, connections) is measured and subtracted first, and the rest is
//! divided among the lanes. A lane that needs less than its share keeps what it uses, and the others split the rest
//! evenly. A small limit applies only to keys and values, because the empty process already takes much or all of it.
//!
//! A dedicated thread, the keeper, does this in periodic checks (called looks in the code), so that no lane waits for
//! the kernel's statistics. Near the limit it also returns the allocator's unused pages to the system. A constant named
//! `*_PART` is a divisor: 8 means one eighth.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ringlane_base::LaneId;
use ringlane_settings::Settings;
use ringlane_store::{MEMORY_FACTORS, Policy};

use crate::memory::credit::finish_look;
use crate::message::shared::{Empty, LaneLine, Running, Shared};
use crate::metrics::process::allocator;

/// A lane gets this part of its fair share beyond its present use, if others do not need it, so
/// that it can grow without asking.
const HEADROOM_PART: usize = 8;
/// The lanes get this part of `maxmemory`, however large the rest of the process is.
const LANES_PART_MIN: usize = 4;
/// Arriving commands may always take this part of a lane's budget, even if the store is full and cannot evict.
const INPUT_PART_MIN: usize = 64;
/// This part of `maxmemory` is kept free, for memory that is taken between two looks and for pages
/// that the allocator keeps unused.
const MARGIN_PART: usize = 32;
/// Unused pages of the allocator are returned when less than this part of the limit is left, and
/// they are more than `FREE_PART` of it.
const PURGE_PART: usize = 64;
const FREE_PART: usize = 256;
/// During a load they are returned earlier, because no credit limits the thread that reads the file.
const LOAD_PURGE_PART: usize = 16;
/// Lanes may take this part of the limit between two looks, however much is resident: memory that
/// they free is on its way back, and no client waits for ever.
const CREDIT_PART_MIN: usize = 64;
/// Defragmentation starts when fragmentation takes the first of these parts of the limit, and stops at the second.
const HOLES_PART: usize = 16;
const HOLES_PART_LEFT: usize = 24;
/// Far from the limit, fragmentation must also take this part of the allocator's pages, as it does after many keys were
/// deleted. Less may be spread so evenly that nothing can be moved.
const HOLES_OF_PAGES_PART: usize = 3;
/// The time until the next check: short if the last one found the limit near and memory use changing, otherwise long.
const CHECK_INTERVAL_SHORT: Duration = Duration::from_millis(2);
const CHECK_INTERVAL_LONG: Duration = Duration::from_millis(50);
/// The same while all lanes rest and memory use does not change.
const CHECK_INTERVAL_AT_REST: Duration = Duration::from_millis(500);
/// The limit is near when less than this part of it is left.
const NEAR_PART: usize = 8;
/// Memory use counts as changing when it has moved by this part of the limit since the last check.
const MOVE_PART: usize = 2048;
/// Lanes ask for a look when all of them have allocated this part of the limit since the last one:
/// freed memory stays resident until then.
const TAKEN_PART: usize = 128;

/// A limit of up to this many times the size of the empty process applies only to keys and values ...
const OWN_PARTS: usize = 2;
/// ... if this part of the machine's memory stays free.
const FREE_OF_MACHINE_PART: usize = 10;

/// Bytes that a store takes with its first key: pages of its own, and those that are backed ahead
/// of need.
const FIRST_KEY_BYTES: usize = 640 << 10;

/// Far from the limit, and while memory use is not changing, the allocator's statistics are reused for this long.
const READING_AGE_MAX: Duration = Duration::from_secs(1);

/// The last time that the allocator's statistics were read.
struct Reading {
    at: Instant,
    resident: usize,
    /// What the lanes and the empty process accounted for.
    counted: usize,
    /// The resident bytes that the allocator kept unused.
    free: usize,
}

/// Starts the thread that shares the memory. It ends with the server.
///
/// # Errors
/// The thread could not be started.
pub fn start(shared: &Arc<Shared>, settings: &Arc<Settings>) -> std::io::Result<()> {
    let (shared, settings) = (Arc::clone(shared), Arc::clone(settings));
    let thread = std::thread::Builder::new().name("memory".to_owned()).spawn({
        let shared = Arc::clone(&shared);
        move || {
            let (mut before, mut reading) = (0, None);
            while shared.running() != Running::Stopped {
                shared.begin_memory_check();
                let limit = settings.live().maxmemory;
                let resident = look(&shared, limit, &mut reading);
                let limit = limit.map_or(usize::MAX, |limit| whole(&shared, bytes(limit)));
                let near = resident > limit - limit / NEAR_PART;
                let moves =
                    resident.abs_diff(before) > limit / MOVE_PART || shared.disk.is_loading();
                before = resident;
                finish_look(&shared);
                std::thread::park_timeout(if near && moves {
                    CHECK_INTERVAL_SHORT
                } else if !moves && shared.is_at_rest() {
                    CHECK_INTERVAL_AT_REST
                } else {
                    CHECK_INTERVAL_LONG
                });
            }
        }
    })?;
    shared.set_keeper(thread.thread().clone());
    Ok(())
}

fn bytes(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Performs one check: returns unused pages if the limit is near, and then divides the memory among the lanes. Returns
/// the resident bytes. It may take milliseconds.
fn look(shared: &Shared, limit: Option<u64>, reading: &mut Option<Reading>) -> usize {
    let Some(bytes_max) = limit.map(bytes) else {
        shared.defragmenting.store(false, Ordering::Relaxed);
        shared.look_after.store(usize::MAX, Ordering::Relaxed);
        shared.credit.store(usize::MAX, Ordering::Relaxed);
        share(shared, limit);
        return 0;
    };
    let limit = bytes_max;
    let bytes_max = whole(shared, limit);
    shared.look_after.store(bytes_max / TAKEN_PART / shared.lanes(), Ordering::Relaxed);
    // Memory that is taken from now on may be missing in the measurement.
    for line in &shared.lines {
        line.taken_at_look.store(line.taken.load(Ordering::Relaxed), Ordering::Relaxed);
    }
    let (resident, free) = find(shared, bytes_max, reading);
    share_rest(shared, limit, resident - free.min(resident));
    let least = bytes_max / CREDIT_PART_MIN;
    let credit = (bytes_max + least).saturating_sub(resident).max(least);
    shared.credit.store(credit / shared.lanes(), Ordering::Relaxed);
    resident
}

/// Returns the resident bytes, and how many of them the allocator keeps unused. If too many are unused, they are purged
/// first.
fn find(shared: &Shared, bytes_max: usize, reading: &mut Option<Reading>) -> (usize, usize) {
    // A save may exceed the limit, as the child process of Redis does, instead of evicting keys.
    let scratch = shared.disk.spool.scratch_bytes.load(Ordering::Relaxed);
    let resident_bytes = || resident_bytes().map(|bytes| bytes.saturating_sub(scratch));
    let resident = resident_bytes().unwrap_or(0);
    let near = resident > bytes_max - bytes_max / NEAR_PART;
    let counted: usize = shared.lines.iter().map(LaneLine::resident).sum();
    let counted = counted + shared.empty.get().map_or(0, |empty| empty.resident);
    let may_have_holes = resident.saturating_sub(counted) > bytes_max / HOLES_PART_LEFT;
    // Asked only when it matters: it takes every lock of the allocator for a moment.
    let Some(allocator) = allocator().filter(|_| near || may_have_holes) else {
        shared.defragmenting.store(false, Ordering::Relaxed);
        return (resident, 0);
    };
    let is_defragmenting = shared.defragmenting.load(Ordering::Relaxed);
    if let Some(last) = reading.as_ref().filter(|_| !near && !is_defragmenting)
        && last.at.elapsed() < READING_AGE_MAX
        && last.resident.abs_diff(resident).max(last.counted.abs_diff(counted))
            < bytes_max / MOVE_PART
    {
        return (resident, last.free);
    }
    let usage = (allocator.usage)();
    *reading = Some(Reading { at: Instant::now(), resident, counted, free: usage.free });
    let part = if is_defragmenting { HOLES_PART_LEFT } else { HOLES_PART };
    let holes = usage.active.saturating_sub(usage.allocated);
    let is_worth_it = near || holes > usage.active / HOLES_OF_PAGES_PART;
    shared.defragmenting.store(is_worth_it && holes > bytes_max / part, Ordering::Relaxed);
    let purge_part = if shared.disk.is_loading() { LOAD_PURGE_PART } else { PURGE_PART };
    if resident > bytes_max - bytes_max / purge_part && usage.free > bytes_max / FREE_PART {
        (allocator.purge)();
        return (resident_bytes().unwrap_or(0), 0);
    }
    (resident, usage.free)
}

/// Bytes for keys and values under this limit, however much the process takes beside them.
fn keys_part(empty: &Empty, limit: usize) -> usize {
    let machine = empty.machine - empty.machine / FREE_OF_MACHINE_PART;
    limit.min(OWN_PARTS * empty.resident).min(machine.saturating_sub(empty.resident))
}

/// Whether the limit is so small that it holds for keys and values alone.
#[inline]
pub fn counts_keys_alone(shared: &Shared, limit: usize) -> bool {
    shared.empty.get().is_some_and(|empty| keys_part(empty, limit) == limit)
}

/// Bytes that the process may take under this limit.
fn whole(shared: &Shared, limit: usize) -> usize {
    let least = shared.empty.get().map_or(0, |empty| keys_part(empty, limit) + empty.resident);
    limit.max(least)
}

/// Computes every lane's budget.
pub fn share(shared: &Shared, limit: Option<u64>) {
    match limit.map(bytes) {
        Some(limit) => share_rest(shared, limit, resident_bytes().unwrap_or(0)),
        None => shared.lines.iter().for_each(|line| line.budget.store(0, Ordering::Relaxed)),
    }
}

/// Raises a lane's budget by the bytes that it is about to store, out of memory that other lanes leave unused, because
/// the next check would come too late. Until they are stored, the bytes are in the buffers of `from`.
pub fn claim(shared: &Shared, lane: LaneId, from: LaneId, bytes: usize) {
    let mut used: Vec<usize> = shared.lines.iter().map(LaneLine::used).collect();
    // Bytes from a lane of another node are in this lane's buffers.
    let from = if from.index() < used.len() { from } else { lane };
    used[from.index()] = used[from.index()].saturating_sub(bytes);
    used[lane.index()] += bytes;
    let pool = shared.lines.iter().map(|line| line.budget.load(Ordering::Relaxed)).sum();
    for (line, budget) in shared.lines.iter().zip(fair_shares(pool, &used)) {
        line.budget.store(budget.max(1), Ordering::Relaxed);
    }
}

/// Computes every lane's budget under a limit. `resident`: bytes that cannot be given back.
fn share_rest(shared: &Shared, limit: usize, resident: usize) {
    let used: Vec<usize> = shared.lines.iter().map(LaneLine::used).collect();
    let beside = resident.saturating_sub(shared.lines.iter().map(LaneLine::resident).sum());
    let pool = pool(shared, limit, beside);
    for (pool, factor) in shared.pools.iter().zip(MEMORY_FACTORS) {
        let limit = (limit as f64 * factor) as usize;
        pool.store(self::pool(shared, limit, beside), Ordering::Relaxed);
    }
    for (line, budget) in shared.lines.iter().zip(fair_shares(pool, &used)) {
        line.budget.store(budget.max(1), Ordering::Relaxed);
    }
}

/// The bytes for all lanes together under a limit, when `beside` bytes are resident outside them.
fn pool(shared: &Shared, limit: usize, beside: usize) -> usize {
    let rest = limit.saturating_sub(beside + limit / MARGIN_PART).max(limit / LANES_PART_MIN);
    let least = shared.empty.get().map_or(0, |empty| keys_part(empty, limit) + empty.stores);
    rest.max(least)
}

/// A lane's budget, divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Bytes that the store may take.
    pub store: usize,
    /// Bytes that the connections' buffers may take before connections make do with less ...
    pub clients: usize,
    /// ... and before transactions take no further command: there is no room for more, even if the
    /// store gave up everything it can.
    pub queues: usize,
    /// Bytes that commands may take while they arrive, before further ones wait.
    pub input: usize,
}

/// Divides a lane's budget, while its store takes `used` and its buffers `buffers` bytes. Where
/// nothing can be evicted to make room for what arrives, only what is left may arrive.
pub fn split_budget(budget: usize, used: usize, buffers: usize, policy: Policy) -> Parts {
    let least = budget / LANES_PART_MIN;
    let input = if policy == Policy::NoEviction || policy.is_volatile() {
        budget.saturating_sub(used).clamp(budget / INPUT_PART_MIN, least)
    } else {
        least
    };
    let store = budget.saturating_sub(buffers).max(least);
    Parts { store, clients: least, queues: budget - least, input }
}

/// What the buffers of a lane's clients may take, if it borrows what the other lanes leave of their `Parts::clients`.
pub fn room_for_clients(shared: &Shared, lane: LaneId) -> usize {
    let clients = |line: &LaneLine| line.clients.load(Ordering::Relaxed);
    let parts =
        shared.lines.iter().map(|line| line.budget.load(Ordering::Relaxed) / LANES_PART_MIN);
    let taken: usize = shared.lines.iter().map(clients).sum();
    (parts.sum::<usize>() + clients(&shared.lines[lane.index()])).saturating_sub(taken)
}

/// Splits `pool` bytes among lanes that use so much now: max-min fairness with headroom.
pub fn fair_shares(pool: usize, used: &[usize]) -> Vec<usize> {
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
    // Memory that no lane asked for is split evenly: it may be wanted before the next look.
    for share in &mut shares {
        *share += left / lanes;
    }
    shares
}

/// Measures the memory of the empty process, before the first client connects. `machine` is the available memory.
pub fn measure_empty(shared: &Shared, machine: u64) {
    let stores = shared.lines.iter().map(|line| line.resident() + FIRST_KEY_BYTES).sum();
    let resident = resident_bytes().unwrap_or(0);
    // The server starts only once.
    let _ = shared.empty.set(Empty { resident, stores, machine: bytes(machine) });
}

/// Warns if the process will exceed `maxmemory` because it takes much of it when empty.
pub fn warn_if_too_small(shared: &Shared, limit: Option<u64>) {
    let (Some(limit), Some(empty)) = (limit.map(bytes), shared.empty.get()) else { return };
    let (own, whole) = (empty.resident, whole(shared, limit));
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
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let pages: usize = text.split_whitespace().nth(1)?.parse().ok()?;
    Some(pages * rustix::param::page_size())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_limit_never_leaves_less_room() {
        let shared = Shared::new(
            vec![String::new()],
            String::new(),
            ringlane_base::HashSeed(0),
            ringlane_base::Now::default(),
            0,
            Vec::new(),
        );
        let resident = 15 << 20;
        let _ = shared.empty.set(Empty { resident, stores: 1 << 20, machine: 1 << 30 });
        let room = |limit: usize| {
            share_rest(&shared, limit, resident + (4 << 20));
            shared.lines[0].budget.load(Ordering::Relaxed)
        };
        let rooms: Vec<usize> = (1..200).map(|megabytes| room(megabytes << 20)).collect();
        assert!(rooms.is_sorted(), "{rooms:?}");
        for megabytes in [2, 10, 16, 30] {
            assert!(room(megabytes << 20) >= megabytes << 20);
            assert!(counts_keys_alone(&shared, megabytes << 20));
        }
        assert_eq!(whole(&shared, 100 << 20), 100 << 20);
        // Never more than the machine has.
        let small = Empty { resident, stores: 0, machine: 40 << 20 };
        assert_eq!(keys_part(&small, 30 << 20), 21 << 20);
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
        let parts = |store, input| Parts { store, clients: 1600, queues: 4800, input };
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
        let shared = Shared::new(
            vec![String::new(), String::new()],
            String::new(),
            ringlane_base::HashSeed(0),
            ringlane_base::Now::default(),
            0,
            Vec::new(),
        );
        let budgets = || -> Vec<usize> {
            shared.lines.iter().map(|line| line.budget.load(Ordering::Relaxed)).collect()
        };
        let (limit, resident) = (1 << 30, 100 << 20);
        share_rest(&shared, limit, resident);
        let left = limit - limit / MARGIN_PART - resident;
        assert_eq!(budgets(), [left / 2, left / 2]);
        // Memory of the lanes themselves is not taken off.
        shared.lines[0].memory.store(60 << 20, Ordering::Relaxed);
        shared.lines[1].buffers.store(40 << 20, Ordering::Relaxed);
        share_rest(&shared, limit, resident);
        assert_eq!(budgets().iter().sum::<usize>(), limit - limit / MARGIN_PART);
        // A reserve that is not resident must not hide memory outside the lanes.
        shared.lines[0].reserved.store(10 << 20, Ordering::Relaxed);
        share_rest(&shared, limit, resident);
        assert_eq!(budgets().iter().sum::<usize>(), limit - limit / MARGIN_PART - (10 << 20));
        // Far too little is left: the lanes get a quarter of the limit.
        shared.lines[0].memory.store(0, Ordering::Relaxed);
        shared.lines[1].buffers.store(0, Ordering::Relaxed);
        share_rest(&shared, 8000, resident);
        assert_eq!(budgets(), [1000, 1000]);
        assert!(look(&shared, Some(1 << 60), &mut None) > 0);
        assert!(budgets().iter().sum::<usize>() > 1 << 59);
        look(&shared, None, &mut None);
        assert_eq!(budgets(), [0, 0]);
    }
}
