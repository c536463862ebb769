//! This module spills the least used values while a file is loaded, and waits for the disk instead of leaving keys out.
//! Like shedding, it goes by the heat of keys, and leaves their eviction bits as the file had them.

use ringlane_cold as cold;
use ringlane_entries::Found;

use super::HEAT_MAX;
use crate::{BACKGROUND_STALL_TIMEOUTS_MAX, Key, Spill, Store, TaskStatus};

/// A load keeps this fraction of the limit free by spilling, so that the first commands need not evict.
const HEADROOM_PART: usize = 16;
const HEADROOM_BYTES_MAX: usize = 16 << 20;
/// A store frees this fraction of its memory at a time. The disk writes that while the next keys are loaded.
const ROUND_PART: usize = 32;
const ROUND_BYTES_MAX: usize = 2 << 20;
/// A search of all keys is worth its time once the values that it can spill take this fraction of the memory.
const SEARCH_PART: usize = 128;

/// The progress of `Store::spill_loaded`.
pub struct Spilling {
    heat: u8,
    target_bytes: Option<usize>,
}

impl Spilling {
    /// Values of at most this heat are to be spilled.
    pub fn new(heat: u8) -> Self {
        Self { heat, target_bytes: None }
    }
}

impl Store {
    /// The bytes that a load keeps free under this limit, or a negative number if it may exceed the limit.
    ///
    /// The journal of a cluster node marks the values that were cold. If the load spills another, the primary does not know
    /// that, and its next patch of the value costs a full sync. So the first such spill gets the same slack as shedding.
    pub(super) fn load_headroom(&self, bytes_max: usize) -> isize {
        if self.spills.is_used() && !self.loading.search.has_spilled && self.skipped_keys() == 0 {
            -self.load_slack(bytes_max).cast_signed()
        } else {
            (bytes_max / HEADROOM_PART).min(HEADROOM_BYTES_MAX).cast_signed()
        }
    }

    /// Does about `units` of the work of freeing some memory. In the end the store either takes less memory or can spill
    /// nothing of that heat.
    pub fn spill_loaded(&mut self, spilling: &mut Spilling, units: usize) -> TaskStatus {
        let bytes = self.used_bytes();
        let target = bytes - (bytes / ROUND_PART).min(ROUND_BYTES_MAX);
        self.spill_down_to(*spilling.target_bytes.get_or_insert(target), spilling.heat, units)
    }

    /// Spills without waiting for the other lanes once half of the headroom is gone, because a few bytes of a file may
    /// stand for a large value.
    pub(super) fn spill_if_crowded(&mut self, units: usize) -> TaskStatus {
        let Some(max) = self.limits().bytes_max else { return TaskStatus::Done };
        let headroom = self.load_headroom(max);
        let target = max.saturating_add_signed(-headroom.min(headroom / 2));
        // The values that the journal marks as cold go first.
        match self.spill_queued(units) {
            TaskStatus::Done => self.spill_down_to(target, HEAT_MAX, units),
            status @ (TaskStatus::Busy | TaskStatus::Waiting) => status,
        }
    }

    /// Whether the cold file takes values now, or is likely to soon.
    pub(super) fn expects_to_spill(&self) -> bool {
        self.cold.can_spill()
            || self.cold.stall_timeouts().is_some_and(|it| it < BACKGROUND_STALL_TIMEOUTS_MAX)
    }

    /// The lowest heat up to which there is enough to spill.
    pub(super) fn spill_heat(&self) -> Option<u8> {
        if !self.expects_to_spill() {
            return None;
        }
        let (enough, mut bytes) = (self.used_bytes() / SEARCH_PART, 0);
        (0..=HEAT_MAX).find(|heat| {
            bytes += self.loading.search.bytes[usize::from(*heat)];
            bytes > enough
        })
    }

    /// Counts the values of keys that have just been loaded or changed.
    pub(super) fn count_spillable(&mut self, keys: &[Key<'_>]) {
        for key in keys.chunk_by(|a, b| a == b).map(|same| &same[0]) {
            if let Some(found) = self.find(key)
                && let Some(heat) = self.heat_if_spillable(found)
            {
                self.loading.search.bytes[usize::from(heat)] += self.weight(found);
                self.loading.search.fruitless_slots = 0;
            }
        }
    }

    fn heat_if_spillable(&self, found: Found) -> Option<u8> {
        let entry = Some(self.entry(found)).filter(|it| self.cold.is_spillable(*it))?;
        // In a cluster, the values that were cold before go first, because the other nodes expect them to be cold.
        if entry.header().is_spilled() { Some(0) } else { self.heat_of(found, self.now()) }
    }

    fn spill_down_to(&mut self, target_bytes: usize, heat_max: u8, units: usize) -> TaskStatus {
        let mut used = 0;
        while self.used_bytes() > target_bytes {
            if used >= units {
                return TaskStatus::Busy;
            }
            let excess = self.used_bytes() - target_bytes;
            let lacking = excess.saturating_sub(self.reclaimable_bytes());
            let heat = self.spill_heat().filter(|heat| *heat <= heat_max);
            let reclaims = lacking == 0 || heat.is_none() || self.has_flushed();
            let reclaimed = if reclaims { self.reclaim(units - used) } else { 0 };
            used += match heat {
                _ if reclaimed > 0 => reclaimed,
                None => break,
                Some(heat) => match self.spill_some(heat, lacking.max(1), units - used) {
                    Some(cost) => cost,
                    None => return TaskStatus::Waiting,
                },
            };
        }
        TaskStatus::Done
    }

    /// Spills about `bytes`, and returns the units used, or None if the disk has to catch up.
    fn spill_some(&mut self, heat: u8, mut bytes: usize, units: usize) -> Option<usize> {
        if std::mem::replace(&mut self.loading.search.heat, heat) < heat {
            self.loading.search.fruitless_slots = 0;
        }
        let (mut used, mut must_wait) = (0, false);
        while bytes > 0 && used < units && !must_wait {
            let (hand, mut is_interrupted) = (self.loading.search.hand, false);
            let (next, cost) = self.visit_segment(hand, |store, found| {
                is_interrupted |= bytes == 0 || used >= units || must_wait;
                let own_heat = if is_interrupted { None } else { store.heat_if_spillable(found) };
                let Some(own_heat) = own_heat.filter(|it| *it <= heat) else { return };
                let weight = store.weight(found);
                match store.replaying(|store| cold::spill_found(store, found)) {
                    Spill::Done => {
                        store.loading.search.has_spilled |= own_heat > 0;
                        store.loading.search.note_spilled(own_heat, weight);
                        bytes = bytes.saturating_sub(weight);
                        used += store.cold.take_spill_units();
                    }
                    Spill::Lagging => must_wait = true,
                    Spill::NoRoom => must_wait = !store.cold().can_spill(),
                    Spill::Unfit => {}
                }
            });
            used += cost;
            if !is_interrupted
                && !must_wait
                && !self.loading.search.advance(next.unwrap_or_default(), self.slot_count())
            {
                break;
            }
        }
        (!must_wait || !self.expects_to_spill()).then_some(used)
    }
}
