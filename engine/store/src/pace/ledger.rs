//! This module tracks the memory of one node. It adds up the accounts of the node's lanes and converts the bytes above
//! the limit into a fraction of a lap. It neither evicts nor sends messages.

use ringlane_entries::Sharing;
use ringlane_entries::classes::ClassSet;
use ringlane_entries::memory::classes::PAGE_BYTES;

use super::files::{FileAccount, KEYS_PART, usable_bytes};
use super::{Account, COLD, Demand, LAP, MAIN, PROBATION, SpillState, Supply};

/// This part of the pool may arrive beyond it while a demand is on its way. Full syncs to the node pause while half as
/// much waits to be spilled.
const GAP_PART: usize = 64;

/// A demand frees `1 / AHEAD_PART` of the pool beyond the excess, up to `AHEAD_BYTES_MAX`, so that demands are rare.
const AHEAD_PART: usize = 256;
const AHEAD_BYTES_MAX: usize = 4 << 20;
/// The counterpart of `AHEAD_PART` for the cold keys, as a fraction of a lap.
const COLD_AHEAD: u64 = LAP / 2048;

/// Demands that are not met yet can evict this part of the keys at most, or the excess if that is more. What a lap
/// frees may jump from nothing to everything, as after the first lap over a cache that has just filled.
const RISK_PART: u64 = 32;

/// While nothing can be evicted and a disk lags, writes wait. They are refused with OOM once they have filled this many
/// gaps, which is an eighth of the pool.
const LAG_GAPS_MAX: usize = 8;

/// Sizes on primaries and replicas are compared from this size on, and count as differing by this factor at most.
const RATIO_BYTES_MIN: u64 = 1 << 20;
const RATIO_MAX: u64 = 16;

/// Buffers count for this part of the pool at most, in quarters. The rest is left to the keys.
const BUFFER_QUARTERS_MAX: usize = 3;

/// The lanes are notified when the room has doubled or halved, give or take this many bytes.
const ROOM_STEP_BYTES: isize = 256 << 10;

/// What follows from all accounts. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    pub demand: Demand,
    /// What the keys take with their tables, and what they may take. Both include the cold files.
    pub data: usize,
    pub data_max: usize,
    /// How much more of replicas fits without eviction.
    pub replica_room: usize,
    pub can_evict: bool,
    /// How much any one store may grow before it evicts or refuses by itself.
    pub(super) store_room: isize,
    pub(super) buffers: usize,
    pub(super) sharing: Sharing,
}

#[derive(Debug)]
pub struct Ledger {
    accounts: Vec<Account>,
    outlook: Outlook,
    /// The outlook at the last change that all lanes have to act on, and the number of such changes.
    announced: Outlook,
    version: u64,
}

impl Ledger {
    pub fn new(lanes: usize) -> Self {
        let outlook = Outlook::default();
        Self { accounts: vec![Account::default(); lanes], outlook, announced: outlook, version: 0 }
    }

    pub fn outlook(&self) -> Outlook {
        self.outlook
    }

    /// Grows whenever all lanes should settle their accounts again.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Stops counting up to `bytes` of a lane's buffers, because they hold a value that the lane has forwarded and
    /// another lane is about to store. Returns how many bytes the other lane has to count instead.
    pub fn hand_over(&mut self, lane: usize, bytes: usize) -> usize {
        let account = &mut self.accounts[lane];
        let bytes = bytes.min(account.buffers - account.handed_over);
        account.handed_over += bytes;
        bytes
    }

    /// Notes that a lane no longer counts `answered` bytes of forwarded values, and still counts `forwarded`.
    pub fn note_answered(&mut self, lane: usize, answered: usize, forwarded: usize) {
        let account = &mut self.accounts[lane];
        account.handed_over = account.handed_over.saturating_sub(answered).min(forwarded);
    }

    /// Sets the classes that are over their shares on this node. The next demand names them.
    pub fn set_over_share(&mut self, classes: ClassSet) {
        self.outlook.demand.over_share = classes;
    }

    pub(super) fn account(&mut self, lane: usize) -> &mut Account {
        &mut self.accounts[lane]
    }

    fn supplies(&self) -> impl Iterator<Item = &Supply> {
        self.accounts.iter().flat_map(|account| &account.supplies)
    }

    fn files(&self) -> impl Iterator<Item = &FileAccount> + Clone {
        self.accounts.iter().map(|account| &account.file)
    }

    /// Adds up one figure of all supplies. Other nodes report them, so they may be anything.
    fn supplied(&self, of: impl Fn(&Supply) -> u64) -> u64 {
        self.supplies().map(of).fold(0, u64::saturating_add)
    }

    /// Draws the conclusions for a node whose lanes may take `pool` bytes together.
    pub(super) fn balance(&mut self, pool: usize) {
        let sum = |of: fn(&Account) -> usize| self.accounts.iter().map(of).sum::<usize>();
        let buffers = sum(|it| it.buffers - it.handed_over).min(pool / 4 * BUFFER_QUARTERS_MAX);
        let (resident, fixed) = (sum(|it| it.store) + buffers, sum(|it| it.fixed));
        let used = resident - sum(|it| it.reclaimable);
        // No lane refuses a write because another has not yet freed what was deleted.
        let returning = sum(|it| it.returning).min(pool.saturating_sub(used));
        let (gap, excess) = (pool / GAP_PART, used.saturating_sub(pool));
        let evictable = self.supplied(|it| it.evictable_bytes).min(isize::MAX as u64 / 4) as usize;
        let spillable = self.supplied(|it| it.spillable_bytes).min(isize::MAX as u64 / 4) as usize;
        let draining = self.files().map(FileAccount::draining).sum::<u64>() as usize;
        let freeable =
            evictable + if excess < LAG_GAPS_MAX * gap { spillable + draining } else { 0 };
        let (room, data_max) = ((pool + gap).saturating_sub(used), pool.saturating_sub(fixed));
        let spilling = self.spilling(room == 0 && draining > 0);
        self.limit_cold_keys(data_max as u64, used > pool - gap);
        // Full syncs pause until their values are compressed or spilled, which may make eviction needless.
        let is_compressing = self.accounts.iter().any(|it| it.is_compressing);
        if excess > draining + if is_compressing { gap } else { 0 } {
            self.ask(
                (excess - draining) as u64,
                (pool / AHEAD_PART).min(AHEAD_BYTES_MAX) as u64,
                spilling,
            );
        }
        let cold = self.files().map(|it| it.live).sum::<u64>() as usize;
        let cold_max = usable_bytes(&self.files(), data_max as u64) as usize;
        let overdraft = freeable.saturating_sub(excess) + returning;
        let store_room = (pool + freeable.min(2 * gap)) as isize - resident as isize;
        let is_crowded = resident > pool - gap;
        let free_bytes_max = (gap / self.accounts.len()).max(2 * PAGE_BYTES);
        self.outlook = Outlook {
            demand: Demand {
                laps: self.outlook.demand.laps,
                over_share: self.outlook.demand.over_share,
                room: self.room_of_each(room as u64),
                spilling,
                is_nearly_full: used > pool - gap,
                refuses_writes: freeable == 0 && used >= pool,
                // Syncs may take the node beyond its pool, by a part of the gap. A full node that restarts has to take
                // all its replicas back, and they never need exactly as much memory as before.
                refuses_syncs: is_compressing
                    || draining > gap / 2
                    || room <= if freeable == 0 { 0 } else { gap / 2 },
            },
            data: (used - buffers).saturating_sub(fixed) + cold,
            data_max: data_max + cold_max,
            replica_room: room + cold_max - cold,
            can_evict: evictable > 0,
            store_room: if overdraft > 0 {
                store_room.max(overdraft.min(gap) as isize)
            } else {
                store_room
            },
            buffers,
            sharing: Sharing {
                overdraft,
                free_bytes_max: if is_crowded { free_bytes_max } else { usize::MAX },
                room,
                is_short: room <= gap / 2,
                waits_for_disk: room == 0 && freeable > evictable,
            },
        };
        if self.is_worth_sending() {
            (self.announced, self.version) = (self.outlook, self.version + 1);
        }
    }

    fn spilling(&self, is_lagging: bool) -> SpillState {
        let least = if is_lagging { SpillState::Lags } else { SpillState::Works };
        self.files().map(|file| file.spilling).fold(least, SpillState::max)
    }

    /// Only the sums can be compared, because in the layout `single` one lane has the supply for all.
    pub(super) fn size_ratio(&self) -> Option<SizeRatio> {
        let sum =
            |of: fn(&Account) -> u64| self.accounts.iter().map(of).fold(0, u64::saturating_add);
        SizeRatio::of(sum(|it| it.replica_bytes), sum(|it| it.primary_bytes))
    }

    /// What each primary may add, by its own measure.
    fn room_of_each(&self, room: u64) -> u64 {
        self.size_ratio().map_or(room, |it| scale(room, it.there, it.here).min(room))
            / self.supplies().count().max(1) as u64
    }

    /// Has cold keys removed if they fill a file, or too much of so many bytes of memory.
    fn limit_cold_keys(&mut self, memory: u64, is_full: bool) {
        let keys: u64 = self.files().map(|it| it.keys).sum();
        let is_pressed = is_full && self.files().any(|it| it.is_written);
        let for_memory =
            if is_pressed { scale(LAP, keys.saturating_sub(memory / KEYS_PART), keys) } else { 0 };
        let laps = self.files().map(|it| it.excess_laps(is_full)).fold(for_memory, u64::max);
        if laps > 0 {
            self.ask_for_cold(laps + COLD_AHEAD);
        }
    }

    /// Asks for this part of the cold keys, less what is asked for already.
    fn ask_for_cold(&mut self, laps: u64) {
        let asked = self.outlook.demand.laps[COLD];
        let all = self.supplied(|it| it.lap_bytes_max[COLD]);
        let coming = self
            .supplied(|it| scale(it.lap_bytes_max[COLD], asked.saturating_sub(it.done[COLD]), LAP));
        let (laps, unmet) = (laps.clamp(1, LAP / RISK_PART), scale(LAP, coming, all));
        if all > 0 && unmet <= laps / 2 {
            self.outlook.demand.laps[COLD] += laps - unmet;
        }
    }

    /// Asks for as much of a lap as frees `excess` bytes and `ahead` more, less what is asked for already.
    fn ask(&mut self, excess: u64, ahead: u64, spilling: SpillState) {
        let cold = self.supplied(|it| it.lap_bytes_max[COLD]);
        if cold > 0 && spilling == SpillState::Full {
            self.ask_for_cold(scale(LAP, excess + ahead, cold));
            if cold / RISK_PART >= ahead {
                return;
            }
        } else if cold > 0 && self.supplies().all(|it| it.lap_bytes_max[..COLD] == [0; COLD]) {
            return self.ask_for_cold(scale(
                LAP,
                excess + ahead,
                self.supplied(|it| it.evictable_bytes),
            ));
        }
        let asked = self.outlook.demand.laps;
        let unmet = |supply: &Supply, per_lap: [u64; 3]| {
            let laps = |hand: usize| asked[hand].saturating_sub(supply.done[hand]);
            [PROBATION, MAIN]
                .map(|hand| scale(per_lap[hand], laps(hand), LAP))
                .into_iter()
                .fold(0, u64::saturating_add)
        };
        let coming = self.supplied(|it| unmet(it, it.lap_bytes));
        let freeable = self.supplied(|it| it.evictable_bytes.max(it.spillable_bytes));
        let risk_max = (freeable / RISK_PART).max(ahead).max(excess);
        let risk_left = risk_max.saturating_sub(self.supplied(|it| unmet(it, it.lap_bytes_max)));
        if coming >= excess || risk_left < risk_max / 4 {
            return;
        }
        let is_over =
            self.supplied(|it| it.probation_bytes) > self.supplied(|it| it.probation_share_bytes);
        let hand = if is_over || self.supplied(|it| it.lap_bytes_max[MAIN]) == 0 {
            PROBATION
        } else {
            MAIN
        };
        let lap_bytes_max = self.supplied(|it| it.lap_bytes_max[hand]);
        if lap_bytes_max > 0 {
            let wanted =
                scale(LAP, excess - coming + ahead, self.supplied(|it| it.lap_bytes[hand]));
            let laps = wanted.min(scale(LAP, risk_left, lap_bytes_max));
            self.outlook.demand.laps[hand] += laps.clamp(1, LAP / 4);
        }
    }

    /// Whether the outlook has changed so much that the lanes must be notified before their next tick.
    fn is_worth_sending(&self) -> bool {
        let facts = |it: &Outlook| {
            let Demand { laps, room, refuses_writes, refuses_syncs, over_share, .. } = it.demand;
            (
                laps,
                over_share,
                it.demand.spilling,
                room == 0,
                refuses_writes,
                refuses_syncs,
                it.store_room < 0,
                it.sharing.is_short,
            )
        };
        let (now, before) = (self.outlook.store_room.max(0), self.announced.store_room.max(0));
        let has_jumped = now.max(before) / 2 > now.min(before) + ROOM_STEP_BYTES;
        facts(&self.outlook) != facts(&self.announced)
            || self.outlook.can_evict != self.announced.can_evict
            || has_jumped
    }
}

/// The sizes of the same keys on this node and on their primaries.
#[derive(Clone, Copy)]
pub(super) struct SizeRatio {
    here: u64,
    there: u64,
}

impl SizeRatio {
    /// None if they are too small to compare, or differ by less than a quarter.
    fn of(here: u64, there: u64) -> Option<Self> {
        let differ =
            here.min(there) >= RATIO_BYTES_MIN && here.abs_diff(there) > here.max(there) / 4;
        differ.then(|| Self { here, there: there.clamp(here / RATIO_MAX, here * RATIO_MAX) })
    }

    /// Converts what a primary can free into bytes of this node.
    pub fn convert(self, supply: &mut Supply) {
        let Supply { lap_bytes, lap_bytes_max, evictable_bytes, spillable_bytes, .. } = supply;
        for bytes in
            lap_bytes.iter_mut().chain(lap_bytes_max).chain([evictable_bytes, spillable_bytes])
        {
            *bytes = scale(*bytes, self.here, self.there);
        }
    }
}

/// `value * part / whole` without overflow.
pub(super) fn scale(value: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(part) / u128::from(whole.max(1)))
        .unwrap_or(u64::MAX)
}
