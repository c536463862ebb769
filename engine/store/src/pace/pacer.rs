//! This module is a lane's side of the eviction pace. It updates the lane's account in the ledger of its node, and
//! moves the hands of each shard at the highest pace that any holder of the shard requests. If the lane has added more
//! than a holder has room for, it evicts ahead of the pace while its requests wait.

use ringlane_base::{Millis, ShardSet};
use ringlane_entries::classes::ClassSet;

use super::ledger::scale;
use super::sectors::{LEAD_MAX, Urgency};
use super::{Account, COLD, Demand, HANDS, LAP, Laps, Ledger, Outlook, SpillState, Supply};
use crate::evict::{RESERVE_BYTES_MAX, RESERVE_SHARE};
use crate::{Budget, Store};

/// The lane settles its account when that has changed by this part of the pool, within these bounds.
const STEP_PART: usize = 1024;
const STEP_BYTES_MIN: usize = 8 << 10;
const STEP_BYTES_MAX: usize = 1 << 20;

/// The lane's keys are compared with the room of their holders whenever they have changed by so many bytes.
const LOOK_BYTES: usize = 16 << 10;

/// Imports that are under way when the node runs out of room may add this many steps without evicting keys. Beyond
/// that, keys are evicted if the disk lags.
const IMPORT_STEPS_MAX: usize = 8;

/// A lane with a cold file settles this often, because the file changes while the memory does not.
const FILE_INTERVAL_MS: u64 = 20;

/// How long requests wait at a time for room that others have to make. The lane then serves them for a turn.
pub const WAIT_MS_MAX: u64 = 25;

/// A lane that has fallen further behind than this skips the rest.
const BEHIND_MAX: u64 = LAP;

/// How far hands run ahead at a time, at least and at most.
const AHEAD_MIN: u64 = LAP / 2048;
const AHEAD_MAX: u64 = LAP / 32;

/// Cold keys are removed ahead of the pace only if they take this multiple of what has to go, since the lead is limited.
const COLD_MULTIPLE_MIN: u64 = 16;

/// A node, or a lane of one, that holds keys of this lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderId(pub u64);

impl HolderId {
    const OWN_NODE: Self = Self(u64::MAX);
}

/// Whether changes wait to be sent to a holder. Its room does not count them yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    None,
    Brief,
    /// The holder is nearly full, and its demands come too late to keep up with the writes.
    Lasting,
}

struct Holder {
    id: HolderId,
    /// None: all of the lane's.
    shards: Option<ShardSet>,
    demand: Demand,
    lag: Lag,
    /// How much of the demand the hands have been given, and how much they have done.
    begun: Laps,
    done: Laps,
    /// The bytes that the keys in its shards may take, and by how much they pass that.
    ceiling: usize,
    over: usize,
}

#[derive(Default)]
struct Imports {
    /// An import has run since the last settlement.
    is_recent: bool,
    /// What imports have added beyond the lane's room since the node became short of memory.
    excess_bytes: usize,
}

#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Default)]
pub struct Pacer {
    holders: Vec<Holder>,
    outlook: Outlook,
    /// The limit of the store.
    store_bytes_max: usize,
    /// What the lane took when it last settled its account, and by how much that may change until the next time.
    settled_bytes: usize,
    settled_total: usize,
    step_bytes: usize,
    settled_at: Millis,
    is_compressing: bool,
    needs_settling: bool,
    /// The bytes of the lane's keys at the last look at the ceilings.
    looked_bytes: usize,
    over_since: Option<Millis>,
    /// The hands are as far ahead as they may be.
    is_ahead: bool,
    /// How far the hands have moved for lagging holders since requests began to wait.
    lag_laps: u64,
    /// Requests wait for a reason that the lane has found.
    is_held: bool,
    /// Waiting would delay the only command that can make room.
    is_waived: bool,
    refused: ShardSet,
    imports: Imports,
}

#[inline]
fn kept_bytes(store: &Store) -> usize {
    store.occupied_bytes() - store.flushed_bytes()
}

/// The memory that the store's keys in these shards take on a holder, give or take a constant.
fn bytes_at(store: &Store, shards: Option<&ShardSet>, spilling: SpillState) -> usize {
    store.own_keys_in(shards).0.bytes()
        + if spilling == SpillState::Works { 0 } else { store.own_cold_bytes(shards) }
}

impl Pacer {
    /// Whether the lane's account has to be settled, with so many bytes in its buffers.
    #[inline]
    pub fn needs_settling(&self, store: &Store, buffers: usize) -> bool {
        self.needs_settling
            || (kept_bytes(store) + buffers).abs_diff(self.settled_bytes) >= self.step_bytes
            || store.used_bytes().abs_diff(self.settled_total) >= self.step_bytes
            || (store.cold().is_on()
                && store.now().steady.since(self.settled_at) >= FILE_INTERVAL_MS)
            || store.is_compression_lagging() != self.is_compressing
    }

    /// Whether it has to be settled whatever the lane's memory is.
    #[inline]
    pub fn must_update_account(&self) -> bool {
        self.needs_settling
    }

    /// Has the account settled at the next opportunity.
    pub fn request_settling(&mut self) {
        self.needs_settling = true;
    }

    /// Enters the memory of lane `lane` in the ledger of a node whose lanes may take `pool` bytes together, and takes
    /// the node's demand. `primaries` are the supplies of those whose replicas the lane holds.
    pub fn settle(
        &mut self,
        store: &mut Store,
        ledger: &mut Ledger,
        lane: usize,
        pool: usize,
        buffers: usize,
        primaries: impl Iterator<Item = Supply>,
    ) {
        let (total, own) = (store.memory().total(), self.supply(HolderId::OWN_NODE, store));
        let account = ledger.account(lane);
        let mut supplies = std::mem::take(&mut account.supplies);
        supplies.clear();
        if !store.is_passive() {
            supplies.push(own.unwrap_or_else(|| store.supply_of(None, self.outlook.demand.laps)));
        }
        let (own_count, own_bytes) =
            (supplies.len(), supplies.first().map_or(0, |it| it.key_bytes));
        supplies.extend(primaries);
        store.survey_values();
        let file = store.file_account();
        let replica_bytes = (kept_bytes(store).saturating_sub(store.slab().table_bytes()) as u64
            + file.live)
            .saturating_sub(own_bytes);
        let primary_bytes =
            supplies[own_count..].iter().map(|it| it.key_bytes).fold(0, u64::saturating_add);

        let (flushed, fixed) = (store.flushed_bytes(), store.memory().fixed);
        let reclaimable = store.reclaimable_bytes() + flushed;
        let returning = store.deferred_large_bytes() + flushed;
        let handed_over = account.handed_over.min(buffers);
        let is_compressing = store.is_compression_lagging();
        self.is_compressing = is_compressing;
        *account = Account {
            store: total,
            reclaimable,
            returning,
            fixed,
            buffers,
            handed_over,
            is_compressing,
            file,
            replica_bytes,
            primary_bytes,
            supplies,
        };
        if let Some(ratio) = ledger.size_ratio() {
            ledger.account(lane).supplies[own_count..].iter_mut().for_each(|it| ratio.convert(it));
        }
        ledger.balance(pool);
        self.outlook = ledger.outlook();
        let limit = total.saturating_add_signed(self.outlook.store_room);
        // A store evicts by itself once it is within its reserve.
        let reserve = (limit / RESERVE_SHARE).min(RESERVE_BYTES_MAX);
        self.store_bytes_max = limit + if self.outlook.sharing.overdraft > 0 { reserve } else { 0 };
        let mut sharing = self.outlook.sharing;
        sharing.waits_for_disk |=
            self.holders.iter().any(|it| it.demand.spilling == SpillState::Lags);
        store.entries.set_shared_limit(Some(sharing));
        self.settled_bytes = kept_bytes(store) + buffers;
        self.settled_total = total;
        self.settled_at = store.now().steady;
        self.step_bytes = (pool / STEP_PART).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
        self.needs_settling = false;
        self.admit_imports(store);
        self.imports.is_recent = false;
        if !sharing.is_short {
            self.imports.excess_bytes = 0;
        }
        self.hear(HolderId::OWN_NODE, None, self.outlook.demand, Lag::None, store);
        // A wait must also end on a lane that settles in each of its turns.
        if self.is_over() {
            self.look_closely(store);
        }
    }

    /// The store keeps to its own limit again.
    pub fn stop(&mut self, store: &mut Store) {
        if store.shared_limit().is_some() {
            store.entries.set_shared_limit(None);
            *self = Self::default();
        }
    }

    pub fn outlook(&self) -> &Outlook {
        &self.outlook
    }

    pub fn store_bytes_max(&self) -> usize {
        self.store_bytes_max
    }

    /// Lets the store take a value that is resident already, in a buffer. This holds until the next settlement.
    pub fn admit(&mut self, bytes: usize) {
        self.store_bytes_max +=
            if self.outlook.can_evict { bytes } else { bytes.min(self.outlook.buffers) };
        for holder in self.holders.iter_mut().filter(|holder| holder.id == HolderId::OWN_NODE) {
            holder.ceiling += bytes;
        }
        self.needs_settling = true;
    }

    /// Notes that an import is about to run. It has waited for the cold file, so no key should be evicted for it.
    #[inline]
    pub fn note_import(&mut self) {
        self.imports.is_recent = true;
    }

    fn admit_imports(&mut self, store: &Store) {
        if self.imports.is_recent
            && let Some(own) = self.holders.iter_mut().find(|it| it.id == HolderId::OWN_NODE)
        {
            let over = bytes_at(store, None, SpillState::Works).saturating_sub(own.ceiling);
            let left =
                (IMPORT_STEPS_MAX * self.step_bytes).saturating_sub(self.imports.excess_bytes);
            own.ceiling += over.min(left);
            self.imports.excess_bytes += over.min(left);
        }
    }

    /// Takes the demand of a holder of these shards.
    pub fn hear(
        &mut self,
        id: HolderId,
        shards: Option<ShardSet>,
        demand: Demand,
        lag: Lag,
        store: &Store,
    ) {
        // The store itself decides what becomes of a victim that its own disk cannot take.
        let demand = if id == HolderId::OWN_NODE {
            Demand { spilling: SpillState::Works, ..demand }
        } else {
            demand
        };
        let bytes = bytes_at(store, shards.as_ref(), demand.spilling);
        let ceiling = bytes.saturating_add(usize::try_from(demand.room).unwrap_or(usize::MAX));
        let at = self.holders.iter().position(|holder| holder.id == id).unwrap_or_else(|| {
            let laps = demand.laps;
            self.holders.push(Holder {
                id,
                shards,
                demand,
                lag,
                begun: laps,
                done: laps,
                ceiling,
                over: 0,
            });
            self.holders.len() - 1
        });
        let holder = &mut self.holders[at];
        let has_new_state = holder.demand.spilling != demand.spilling;
        self.needs_settling |= has_new_state;
        let is_renewed =
            holder.shards != shards || has_new_state || (demand.room > 0 && lag == Lag::None);
        holder.ceiling = if is_renewed { ceiling } else { ceiling.min(holder.ceiling) };
        holder.over = if demand.refuses_writes { 0 } else { bytes.saturating_sub(holder.ceiling) };
        holder.lag = lag;
        let laps = HANDS.map(|hand| demand.laps[hand].max(holder.demand.laps[hand]));
        (holder.shards, holder.demand) = (shards, Demand { laps, ..demand });
        self.sum_up(store.now().steady);
    }

    /// A holder's demand ends with its link.
    pub fn forget(&mut self, id: HolderId, store: &Store) {
        self.holders.retain(|holder| holder.id != id);
        self.sum_up(store.now().steady);
    }

    fn sum_up(&mut self, now: Millis) {
        self.refused = ShardSet::default();
        let replicas = self.holders.iter().filter(|holder| holder.id != HolderId::OWN_NODE);
        for holder in replicas.filter(|holder| holder.demand.refuses_writes) {
            self.refused.append(&mut holder.shards.unwrap_or(ShardSet::ALL));
        }
        let is_over = self.holders.iter().any(|holder| holder.over > 0);
        if !is_over {
            (self.is_ahead, self.lag_laps) = (false, 0);
        }
        self.over_since = is_over.then(|| self.over_since.unwrap_or(now));
    }

    /// What the lane can free for a holder, and how much of its demand it has met.
    pub fn supply(&self, id: HolderId, store: &Store) -> Option<Supply> {
        let holder = self.holders.iter().find(|holder| holder.id == id)?;
        Some(holder.supply(store))
    }

    /// How much of a holder's demand the lane has met.
    pub fn done(&self, id: HolderId) -> Option<Laps> {
        self.holders.iter().find(|holder| holder.id == id).map(|holder| holder.done)
    }

    /// The classes that are over their shares on some node that holds keys of this lane.
    pub fn over_share(&self) -> ClassSet {
        ClassSet(self.holders.iter().fold(0, |all, holder| all | holder.demand.over_share.0))
    }

    /// The shards in which writes that need memory are refused, because a replica has none.
    #[inline]
    pub fn refused(&self) -> &ShardSet {
        &self.refused
    }

    /// Whether requests have to wait, because the lane has added more than a holder has room for, or is held.
    #[inline]
    pub fn must_wait(&self) -> bool {
        (self.is_over() | self.is_held) && !self.is_waived
    }

    #[inline]
    pub fn set_waived(&mut self, is_waived: bool) {
        self.is_waived = is_waived;
    }

    #[inline]
    pub fn set_held(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    #[inline]
    fn is_over(&self) -> bool {
        self.over_since.is_some()
    }

    /// Compares the lane's keys with the room of their holders. Cheap if little has changed.
    #[inline]
    pub fn look(&mut self, store: &Store) {
        if self.is_over() || store.eviction().bytes().abs_diff(self.looked_bytes) >= LOOK_BYTES {
            self.look_closely(store);
        }
    }

    fn look_closely(&mut self, store: &Store) {
        let now = store.now().steady;
        self.looked_bytes = store.eviction().bytes();
        self.admit_imports(store);
        // Reads wait too, so after a while the lane goes on until it has added something again.
        let has_waited = self.over_since.is_some_and(|since| now.since(since) >= WAIT_MS_MAX);
        for holder in self.holders.iter_mut().filter(|holder| !holder.demand.refuses_writes) {
            let bytes = bytes_at(store, holder.shards.as_ref(), holder.demand.spilling);
            if has_waited {
                holder.ceiling = holder.ceiling.max(bytes);
            }
            holder.over = bytes.saturating_sub(holder.ceiling);
            // Its own node gives it more room at once, if there is any.
            self.needs_settling |=
                holder.id == HolderId::OWN_NODE && holder.over > 0 && holder.demand.room > 0;
        }
        self.sum_up(now);
    }

    /// Whether `work` has something to do.
    #[inline]
    pub fn is_due(&self, store: &Store) -> bool {
        if self.is_waived && !store.has_unpinned_keys() {
            return false;
        }
        if store.sectors.is_due() {
            return !store.do_hands_wait() || self.overdue_bytes(store) > 0;
        }
        self.holders.iter().any(|holder| {
            holder.done != holder.demand.laps || (holder.is_pressing() && !self.is_ahead)
        })
    }

    /// By how much writes have overfilled a node, if keys may be removed for them.
    fn overdue_bytes(&self, store: &Store) -> usize {
        let full = self.holders.iter().filter(|holder| holder.demand.room == 0);
        full.map(|holder| holder.over)
            .max()
            .filter(|_| store.may_evict() && store.cold.is_written())
            .unwrap_or(0)
    }

    /// Moves the hands, within a budget.
    pub fn work(&mut self, store: &mut Store, budget: Budget) {
        let budget = budget.units as usize;
        // What was flushed or deleted is no loss, so it goes first.
        if store.has_flushed() && store.drain(budget) >= budget {
            return;
        }
        if !store.sectors.is_due() {
            if self.holders.iter().any(|holder| holder.begun != holder.demand.laps) {
                self.keep_pace(store);
            } else {
                self.run_ahead(store);
            }
        }
        store.move_hands(
            budget,
            Urgency { do_writes_wait: self.must_wait(), overdue_bytes: self.overdue_bytes(store) },
        );
        if !store.sectors.is_due() {
            for holder in &mut self.holders {
                let done = std::mem::replace(&mut holder.done, holder.begun);
                self.needs_settling |= holder.id == HolderId::OWN_NODE && done != holder.begun;
            }
        }
        self.look(store);
    }

    fn keep_pace(&mut self, store: &mut Store) {
        let mut paces = vec![Laps::default(); store.sector_count()];
        for holder in self.holders.iter_mut().filter(|holder| holder.begun != holder.demand.laps) {
            let begun = std::mem::replace(&mut holder.begun, holder.demand.laps);
            let laps = HANDS.map(|hand| (holder.begun[hand] - begun[hand]).min(BEHIND_MAX));
            for sector in store.sectors_of(holder.shards.as_ref()) {
                paces[sector] = HANDS.map(|hand| paces[sector][hand].max(laps[hand]));
                if holder.cannot_spill() && laps[..COLD] != [0; COLD] {
                    store.remove_victims_of(sector);
                }
            }
        }
        for (sector, laps) in
            paces.into_iter().enumerate().filter(|(_, laps)| *laps != Laps::default())
        {
            store.keep_pace(sector, laps);
        }
        self.is_ahead = false;
    }

    fn run_ahead(&mut self, store: &mut Store) {
        let mut has_moved = false;
        for holder in self.holders.iter().filter(|holder| holder.is_pressing()) {
            let (shards, supply) = (holder.shards.as_ref(), holder.supply(store));
            let cold = supply.lap_bytes_max[COLD];
            let in_memory =
                supply.lap_bytes_max[..COLD].iter().sum::<u64>().min(supply.evictable_bytes);
            let (spilling, evictable) = match holder.demand.spilling {
                SpillState::Works => (SpillState::Works, in_memory + supply.spillable_bytes),
                // Promotions alone must not cost a key.
                SpillState::Lags | SpillState::Fails | SpillState::Full
                    if store.cold().is_on() && !store.cold.is_written() =>
                {
                    continue;
                }
                SpillState::Lags => (SpillState::Lags, in_memory),
                SpillState::Full if cold >= COLD_MULTIPLE_MIN * holder.over as u64 => {
                    (SpillState::Full, cold)
                }
                SpillState::Fails | SpillState::Full => (SpillState::Fails, in_memory),
            };
            let laps = scale(LAP, 2 * holder.over as u64, evictable).clamp(AHEAD_MIN, AHEAD_MAX);
            // The limit for one wait keeps a hand from passing a key twice before its client can use it again.
            let is_for_lag = holder.lag == Lag::Lasting && self.lag_laps < LEAD_MAX;
            self.lag_laps += if is_for_lag { laps } else { 0 };
            // A node that lags, or counts on its disk, asks for no laps that would make up for these.
            let is_lead = !is_for_lag && spilling != SpillState::Lags;
            for sector in store.sectors_of(shards) {
                has_moved |= evictable > 0 && store.run_ahead(sector, laps, spilling, is_lead);
            }
        }
        self.is_ahead = !has_moved;
    }
}

impl Holder {
    fn cannot_spill(&self) -> bool {
        self.demand.spilling >= SpillState::Fails
    }

    fn supply(&self, store: &Store) -> Supply {
        let supply = store.supply_of(self.shards.as_ref(), self.done);
        if self.cannot_spill() && !store.may_evict() {
            return Supply { done: self.done, key_bytes: supply.key_bytes, ..Supply::default() };
        }
        supply
    }

    /// Whether the lane has to evict for it without being asked.
    fn is_pressing(&self) -> bool {
        self.over > 0 && self.demand.is_nearly_full
    }
}
