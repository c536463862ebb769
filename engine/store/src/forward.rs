//! This module lists the methods that a store passes on to its entries unchanged, because no feature needs to know of them.

use std::sync::Arc;

use ringlane_base::{Database, Shard, Slot};
use ringlane_entries::classes::ClassSet;
use ringlane_entries::memory::arena::Arena;
use ringlane_entries::metadata::Stamp;
use ringlane_entries::{
    AccessOptions, Detail, Effects, Key, Listener, Notice, NoticeClasses, Reads,
};
use ringlane_values::TypeName;
use ringlane_values::types::{Collection, PackLimits};

use crate::Store;
use crate::patterns::PatternTable;

impl Store {
    #[inline]
    pub fn set_reads(&mut self, reads: Reads) {
        if reads != self.reads() {
            self.traffic.take_back(reads.hits + reads.misses);
        }
        self.entries.set_reads(reads);
    }

    /// Takes the sampled reads of a scratch store, for `add_pattern_reads` of the store that it works for.
    pub fn take_pattern_reads(&mut self) -> PatternTable {
        std::mem::take(self.traffic.table())
    }

    pub fn add_pattern_reads(&mut self, reads: &PatternTable) {
        self.traffic.add(reads);
    }

    #[inline]
    pub fn add_reads(&mut self, reads: Reads) {
        self.entries.add_reads(reads);
    }

    #[inline]
    pub fn note_refused(&mut self) {
        self.entries.note_refused();
    }

    #[inline]
    pub fn set_pack_limits(&mut self, limits: PackLimits) {
        self.entries.set_pack_limits(limits);
    }

    #[inline]
    pub fn fork_rng(&mut self) -> fastrand::Rng {
        self.entries.fork_rng()
    }

    #[inline]
    pub fn set_scratch(&mut self, is_scratch: bool) {
        self.entries.set_scratch(is_scratch);
    }

    #[inline]
    pub fn set_every_slot(&mut self, every_slot: bool) {
        self.entries.set_every_slot(every_slot);
    }

    #[inline]
    pub fn set_import_mode(&mut self, is_on: bool) {
        self.entries.set_import_mode(is_on);
    }

    #[inline]
    pub fn set_access_options(&mut self, access_options: AccessOptions) {
        self.entries.set_access_options(access_options);
    }

    #[inline]
    pub fn set_passes_limit(&mut self, passes: bool) {
        self.entries.set_passes_limit(passes);
    }

    #[inline]
    pub fn set_admitted(&mut self, is_admitted: bool) {
        self.entries.set_admitted(is_admitted);
    }

    pub fn is_admitted(&self) -> bool {
        self.entries.is_admitted()
    }

    #[inline]
    pub fn set_replica_full(&mut self, is_full: bool) {
        self.entries.set_replica_full(is_full);
    }

    #[inline]
    pub fn unpin(&mut self, slot: Slot) {
        self.entries.unpin(slot);
    }

    #[inline]
    pub fn free_in_slices(&mut self, garbage: Option<Collection>) {
        self.entries.free_in_slices(garbage);
    }

    #[inline]
    pub fn random_key(&mut self, database: Database) -> Option<Vec<u8>> {
        self.entries.random_key(database)
    }

    #[inline]
    pub fn random_key_where(
        &mut self,
        database: Database,
        looks_max: usize,
        accepts: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        self.entries.random_key_where(database, looks_max, accepts)
    }

    #[inline]
    pub fn scan(
        &mut self,
        database: Database,
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(&[u8], TypeName),
    ) -> u64 {
        self.entries.scan(database, cursor, count, visit)
    }

    #[inline]
    pub fn set_class_limits(&mut self, over_share: ClassSet, full: ClassSet) {
        self.entries.set_class_limits(over_share, full);
    }

    #[inline]
    pub fn set_keeps_updated(&mut self, keeps: bool) {
        self.entries.set_keeps_updated(keeps);
    }

    #[inline]
    pub fn set_weighs_sizes(&mut self, weighs: bool) {
        self.entries.set_weighs_sizes(weighs);
    }

    #[inline]
    pub fn set_node_name(&mut self, name: &str) {
        self.entries.set_node_name(name);
    }

    #[inline]
    pub fn set_region_addresses(&mut self, links: impl Iterator<Item = (String, String)>) {
        self.entries.set_region_addresses(links);
    }

    #[inline]
    pub fn set_epochs(&mut self, epoch_of: impl Fn(Shard) -> u64) {
        self.entries.set_epochs(epoch_of);
    }

    #[inline]
    pub fn raise_clock(&mut self, stamp: Stamp) {
        self.entries.raise_clock(stamp);
    }

    #[inline]
    pub fn set_notice_mask(&mut self, mask: NoticeClasses) {
        self.entries.set_notice_mask(mask);
    }

    #[inline]
    pub fn notify(&mut self, class: NoticeClasses, event: &'static str, key: &Key<'_>) {
        self.entries.notify(class, event, key);
    }

    #[inline]
    pub fn take_notices(&mut self) -> Vec<Notice> {
        self.entries.take_notices()
    }

    #[inline]
    pub fn add_notices(&mut self, notices: Vec<Notice>) {
        self.entries.add_notices(notices);
    }

    #[inline]
    pub fn set_whole_limit(&mut self, bytes: Option<usize>) {
        self.entries.set_whole_limit(bytes);
    }

    #[inline]
    pub fn take_short_arena(&mut self) -> Option<Arc<Arena>> {
        self.entries.take_short_arena()
    }

    #[inline]
    pub fn set_defragmenting(&mut self, wanted: bool) {
        self.entries.set_defragmenting(wanted);
    }

    #[inline]
    pub fn keep_shards(&mut self) {
        self.entries.keep_shards();
    }

    #[inline]
    pub fn listen(&mut self, listener: Listener, detail: Detail) {
        self.entries.listen(listener, detail);
    }

    #[inline]
    pub fn begin_command(&mut self) {
        self.entries.begin_command();
    }

    #[inline]
    pub fn read_encoded_effects(&mut self, leaves_command: bool, read: impl FnOnce(&[u8])) {
        self.entries.read_encoded_effects(leaves_command, read);
    }

    #[inline]
    pub fn mark_effects_read(&mut self, listener: Listener) {
        self.entries.mark_effects_read(listener);
    }

    #[inline]
    pub fn end_group(&mut self) {
        self.entries.end_group();
    }

    #[inline]
    pub fn take_effects(&mut self) -> Effects {
        self.entries.take_effects()
    }

    #[inline]
    pub fn end_work(&mut self, slot: Slot) {
        self.entries.end_work(slot);
    }

    #[inline]
    pub fn take_groups(&mut self, take: &mut dyn FnMut(Shard, &mut Vec<u8>)) {
        self.entries.take_groups(take);
    }

    pub fn next_stamp(&mut self, slot: Slot) -> Stamp {
        self.entries.next_stamp(slot)
    }
}
