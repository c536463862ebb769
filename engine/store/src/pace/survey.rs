//! This module draws up the account of a store's cold file. How much of the file can be used depends on the data,
//! because keys, short strings and collections stay in memory, so it samples the entries.

use ringlane_entries::Entry;
use ringlane_entries::eviction::weight_of;
use ringlane_entries::table::segment::FIELD_COUNT;
use ringlane_entries::table::slot_table::Position;

use super::SpillState;
use super::files::{FileAccount, usable_bytes};
use super::ledger::scale;
use crate::{SpillRoom, Store};

/// One survey passes at most this many slots and draws at most this many entries, and the next follows after this time.
const SLOTS_MAX: usize = 1024;
const DRAWS_MAX: usize = 64;
const INTERVAL_MS: u64 = 20;
/// The weight of the earlier entries falls by this factor with each new one.
const DECAY: f64 = 1.0 - 1.0 / 256.0;

impl Store {
    /// The bytes of the cold file that the store's own keys can use while it may take so many bytes of memory.
    pub(crate) fn usable_cold_bytes(&self, memory: usize) -> u64 {
        if !self.cold.is_on() {
            return 0;
        }
        let file = self.file_account();
        let usable = usable_bytes(&[file].iter(), memory.saturating_sub(self.fixed_bytes()) as u64);
        scale(usable, self.primary_bytes(), file.live + file.in_memory)
    }

    pub(super) fn file_account(&self) -> FileAccount {
        if !self.cold.is_on() {
            return FileAccount::default();
        }
        let is_paced = self.first_shard().is_some();
        let (usage, backlog) = (self.cold.usage(), self.spill_backlog_bytes() as u64);
        let spilling = if self.can_spill_replicas() || !is_paced {
            SpillState::Works
        } else if self.cold.spill_room() == SpillRoom::Full || backlog >= usage.live_bytes {
            SpillState::Full
        } else {
            SpillState::Fails
        };
        let (all, survey) = (self.queues_of_all_roles(), self.sectors.survey);
        let spillable =
            survey.spillable_bytes / survey.entries.max(1.0) * all.resident_entries() as f64;
        let tables = scale(
            self.slab().table_bytes() as u64,
            all.cold().entries as u64,
            all.entries() as u64,
        );
        FileAccount {
            live: usage.live_bytes,
            capacity: usage.capacity_bytes,
            policy: self.limits().policy,
            backlog,
            in_memory: all.bytes() as u64,
            unspillable: (all.bytes() - all.evictable().bytes.min(spillable as usize)) as u64,
            keys: all.cold().bytes as u64 + tables,
            spilling,
            is_paced,
            has_own_keys: self.own_keys_in(None).0.cold().entries > 0,
            is_written: self.cold.is_written(),
        }
    }

    /// Samples some more entries, if it is time.
    pub(crate) fn survey_values(&mut self) {
        let mut survey = self.sectors.survey;
        if !self.cold.is_on() || self.now().steady.since(survey.at) < INTERVAL_MS {
            return;
        }
        let (mut rng, mut draws) = (self.entries.rng().fork(), 0);
        for _ in 0..SLOTS_MAX {
            survey.slot = (survey.slot + 1) % self.slot_count();
            let Some(entry) = self.draw_entry(survey.slot, &mut rng) else { continue };
            if !entry.header().is_cold() {
                let may_spill = self.cold.is_spillable(entry) && !self.is_protected(entry);
                let bytes = if may_spill { weight_of(entry) - entry.key().len() } else { 0 };
                let entries = self.slots()[survey.slot].len() as f64;
                survey.entries = survey.entries * DECAY + entries;
                survey.spillable_bytes = survey.spillable_bytes * DECAY + entries * bytes as f64;
            }
            draws += 1;
            if draws == DRAWS_MAX {
                break;
            }
        }
        survey.at = self.now().steady;
        self.sectors.survey = survey;
    }

    fn draw_entry(&self, slot: usize, rng: &mut fastrand::Rng) -> Option<Entry<'_>> {
        let slot = &self.slots()[slot];
        let table = &slot
            .segment(slot.at(Position { field: rng.u32(..FIELD_COUNT), ..Position::default() })?)
            .table;
        let start = rng.usize(..table.num_buckets());
        let handle =
            (start..table.num_buckets()).chain(0..start).find_map(|it| table.get_bucket(it))?;
        Some(Entry::of(self.entries.slab(), handle))
    }
}
