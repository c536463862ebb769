//! This module tracks the memory of one node. It adds up the accounts of the node's lanes and converts the bytes above
//! the limit into a fraction of a lap. It neither evicts nor sends messages.

use super::{Account, Demand, HANDS, LAP, MAIN, PROBATION, Sharing, Supply};
use crate::caching::classes::ClassSet;
use crate::memory::classes::PAGE_BYTES;

/// This part of the pool may arrive beyond it while a demand is on its way.
const GAP_PART: usize = 64;

/// A demand frees this part of the pool beyond what is too much, so that demands are rare. At most so many bytes.
const AHEAD_PART: usize = 256;
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// Demands that are not met yet can evict this part of the keys at most. What a lap frees may jump from nothing to
/// everything, as after the first lap over a cache that has just filled.
const RISK_PART: u64 = 32;

/// Buffers count for this part of the pool at most, in quarters. The rest is left to the keys.
const BUFFER_QUARTERS_MAX: usize = 3;

/// The lanes are notified when the room has doubled or halved, give or take this many bytes.
const ROOM_STEP_BYTES: isize = 256 << 10;

/// What follows from all accounts. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    pub demand: Demand,
    /// What the keys take with their tables, and what they may take.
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
        if excess > 0 {
            self.ask(excess as u64, (pool / AHEAD_PART).min(AHEAD_BYTES_MAX) as u64);
        }
        let room = (pool + gap).saturating_sub(used);
        let overdraft = evictable.saturating_sub(excess) + returning;
        let store_room = (pool + evictable.min(2 * gap)) as isize - resident as isize;
        let is_crowded = resident > pool - gap;
        let free_bytes_max = (gap / self.accounts.len()).max(2 * PAGE_BYTES);
        self.outlook = Outlook {
            demand: Demand {
                laps: self.outlook.demand.laps,
                over_share: self.outlook.demand.over_share,
                room: (room / self.supplies().count().max(1)) as u64,
                is_nearly_full: used > pool - gap,
                refuses_writes: evictable == 0 && used >= pool,
                // A node that restarts must fit again what it had, although that never takes exactly the same.
                refuses_syncs: room <= if evictable == 0 { 0 } else { gap / 2 },
            },
            data: (used - buffers).saturating_sub(fixed),
            data_max: pool.saturating_sub(fixed),
            replica_room: room,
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
            },
        };
        if self.is_news() {
            (self.announced, self.version) = (self.outlook, self.version + 1);
        }
    }

    /// Asks for as much of a lap as frees `excess` bytes and `ahead` more, less what is asked for already.
    fn ask(&mut self, excess: u64, ahead: u64) {
        let asked = self.outlook.demand.laps;
        let unmet = |supply: &Supply, per_lap: [u64; 2]| {
            let laps = |hand: usize| asked[hand].saturating_sub(supply.done[hand]);
            HANDS
                .map(|hand| scale(per_lap[hand], laps(hand), LAP))
                .into_iter()
                .fold(0, u64::saturating_add)
        };
        let coming = self.supplied(|it| unmet(it, it.lap_bytes));
        let risk_max = (self.supplied(|it| it.evictable_bytes) / RISK_PART).max(ahead);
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
    fn is_news(&self) -> bool {
        let facts = |it: &Outlook| {
            let Demand { laps, room, refuses_writes, refuses_syncs, over_share, .. } = it.demand;
            (laps, over_share, room == 0, refuses_writes, refuses_syncs, it.store_room < 0)
        };
        let (now, before) = (self.outlook.store_room.max(0), self.announced.store_room.max(0));
        let has_jumped = now.max(before) / 2 > now.min(before) + ROOM_STEP_BYTES;
        facts(&self.outlook) != facts(&self.announced)
            || self.outlook.can_evict != self.announced.can_evict
            || has_jumped
    }
}

/// `value * part / whole` without overflow.
pub(super) fn scale(value: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(value) * u128::from(part) / u128::from(whole.max(1)))
        .unwrap_or(u64::MAX)
}
