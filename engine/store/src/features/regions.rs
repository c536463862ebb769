//! This module connects `engine/regions` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use arrayvec::ArrayVec;
use ringlane_base::{Database, Due, KeyHash, Now, Shard, ShardSet, Slot};
use ringlane_entries::cursor::Cursor;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Dot, Stamp};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::tags::Invalidated;
use ringlane_entries::{
    Effect, Entries, Entry, Expiry, Found, IfFull, Key, OutOfMemory, Payload, Removal, Value,
    Written,
};
use ringlane_regions as regions;
use ringlane_regions::{
    Allowance, Announcement, Comparison, Content, Merged, RecentCursor, Refusal, RegionStats,
    Regions, Round, RoundId, RoundReply, Scan, Sent, State, Target, VersionVector,
};

use crate::replication::whole::EFFECTS_TOGETHER;
use crate::{Asked, Store};

impl regions::Host for Store {
    #[inline(always)]
    fn regions(&self) -> &Regions {
        &self.regions
    }

    #[inline(always)]
    fn parts(&mut self) -> (&mut Regions, &mut Entries) {
        (&mut self.regions, &mut self.entries)
    }

    fn make_room(
        &mut self,
        cell: usize,
        outside: usize,
        entries: usize,
    ) -> Result<(), OutOfMemory> {
        self.make_room(cell, outside, entries)
    }

    fn refuses_writes(&mut self) -> bool {
        self.refuses_writes()
    }

    fn awaits_plain_fill(&self, key: &Key<'_>) -> bool {
        self.caching.awaits_plain_fill(&self.entries, key)
    }

    fn invalidate_older(
        &mut self,
        tag: &[u8],
        below: Stamp,
        released: Option<Shard>,
    ) -> Invalidated {
        self.caching.invalidate_older(&mut self.entries, tag, below, released)
    }

    fn invalidate_unversioned(&mut self, tag: &[u8], released: Option<Shard>) -> Invalidated {
        self.caching.invalidate_unversioned(&mut self.entries, tag, released)
    }

    fn void_leases_and_hot_copies(&mut self, shard: Option<Shard>) {
        self.caching.void_leases_and_hot_copies(&self.entries, shard);
    }

    fn void_matching_leases(
        &mut self,
        tokens: &mut (Stamp, Stamp),
        count: usize,
        matches: impl Fn(&Entries, Database, &[u8]) -> bool,
    ) -> bool {
        self.caching.void_matching_leases(&self.entries, tokens, count, matches)
    }

    fn has_cold_file(&self) -> bool {
        self.cold.is_on()
    }

    fn is_cold_lagging(&self) -> bool {
        self.cold.is_lagging()
    }

    fn is_entry_readable(&self, entry: Entry<'_>) -> bool {
        self.is_entry_readable(entry)
    }

    fn confirm_classes(&mut self) {
        self.confirm_classes();
    }

    fn is_marking(&self) -> bool {
        self.is_marking()
    }

    fn rewrite(&mut self, key: &Key<'_>, found: Found, expiry: Option<Due>, trailer: &Trailer) {
        self.rewrite(key, found, expiry, trailer);
    }

    fn stamp(&mut self, key: &Key<'_>) -> Option<Option<Stamp>> {
        self.stamp(key)
    }

    fn prefetch_keys(&self, places: &[(Slot, KeyHash)]) {
        self.prefetch_keys(places);
    }

    fn value_of<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>> {
        self.value_of(entry, buffer)
    }

    fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        self.quietly_if(is_quiet, change)
    }

    fn record_merged(&mut self, key: &Key<'_>, written: Written) {
        self.record_merged(key, written);
    }

    fn find_live(&mut self, key: &Key<'_>) -> Option<Found> {
        self.find_live(key)
    }

    fn note_written(&mut self, key: &Key<'_>) {
        self.note_written(key);
    }

    fn remove(&mut self, key: &Key<'_>, cause: Removal) -> bool {
        self.remove(key, cause)
    }

    fn take_found(&mut self, found: Found, cause: Removal) {
        self.take_found(found, cause);
    }

    fn encode_and_store(
        &mut self,
        key: &Key<'_>,
        found: Option<Found>,
        payload: Payload<'_>,
        expiry: Expiry,
        trailer: Option<&Trailer>,
        if_full: IfFull,
    ) -> Result<Written, OutOfMemory> {
        self.encode_and_store(key, found, payload, expiry, trailer, if_full)
    }

    fn visit_segment(
        &mut self,
        place: (usize, Cursor),
        visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Cursor)>, usize) {
        self.visit_segment(place, visit)
    }
}

impl Store {
    #[inline(always)]
    pub fn regions(&self) -> &Regions {
        &self.regions
    }

    /// Begins to load the memory that merging the first few of these states needs.
    pub fn prefetch_states(&self, states: &[State<'_>]) {
        let keys =
            states.iter().take(EFFECTS_TOGETHER).map(|it| self.key(it.key.database, it.key.bytes));
        let keys: ArrayVec<_, EFFECTS_TOGETHER> =
            keys.filter(|it| self.slot_range().contains(&it.slot.index())).collect();
        self.fetch_rest(&mut Asked::default(), &keys, |key| (key.slot, key.hash));
    }

    pub fn is_too_far_ahead(&self, stamp: Stamp) -> bool {
        regions::is_too_far_ahead(&self.entries, stamp)
    }

    pub fn merge_above(
        &mut self,
        floor: Option<Stamp>,
        state: &State<'_>,
        sender_seen: &VersionVector,
        allowance: &mut Allowance,
    ) -> Result<Merged, Refusal> {
        regions::merge_above(self, floor, state, sender_seen, allowance)
    }

    pub fn clear_region_state(&mut self, shard: Shard) {
        self.regions.clear_region_state(&mut self.entries, shard);
    }

    pub fn saved_region_shards(&self) -> impl Iterator<Item = Shard> {
        self.regions.saved_region_shards(&self.entries)
    }

    pub fn visit_region_effects<E>(
        &self,
        shard: Shard,
        now: Now,
        visit: impl FnMut(&Effect<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.regions.visit_region_effects(&self.entries, shard, now, visit)
    }

    pub fn begin_reset(
        &mut self,
        comparison: Comparison,
        horizon: Stamp,
        forgotten: &VersionVector,
    ) {
        regions::begin_reset(self, comparison, horizon, forgotten);
    }

    pub fn work_on_resets(&mut self, budget: usize) -> usize {
        regions::work_on_resets(self, budget)
    }

    pub fn send_recent(
        &mut self,
        shard: Shard,
        cursor: &mut RecentCursor,
        allowance: &mut Allowance,
        out: &mut Vec<u8>,
    ) -> Option<Sent> {
        regions::send_recent(self, shard, cursor, allowance, out)
    }

    pub fn send_scan(
        &mut self,
        scan: &mut Scan,
        wants: impl Fn(Dot) -> bool,
        allowance: &mut Allowance,
        out: &mut Vec<u8>,
    ) -> Sent {
        regions::send_scan(self, scan, wants, allowance, out)
    }

    pub fn set_region_shards(&mut self, shards: ShardSet) {
        self.regions.set_region_shards(shards);
    }

    pub fn raise_seen(&mut self, shard: Shard, dot: Dot) {
        regions::raise_seen(self, shard, dot);
    }

    pub fn take_changed_shards(&mut self) -> ShardSet {
        self.regions.take_changed_shards()
    }

    pub fn end_incarnation(&mut self, shard: Shard) {
        self.regions.end_incarnation(&mut self.entries, shard);
    }

    pub fn continue_incarnation(&mut self, shard: Shard) {
        self.regions.continue_incarnation(&mut self.entries, shard);
    }

    pub fn set_region_memory(&mut self, bytes: Option<usize>) {
        self.regions.set_region_memory(bytes);
    }

    pub fn set_summarizes(&mut self, summarizes: bool) {
        self.regions.set_summarizes(summarizes);
    }

    pub fn set_region_syncing(&mut self, is_syncing: bool) {
        self.regions.set_region_syncing(is_syncing);
    }

    pub fn region_stats(&self) -> RegionStats {
        self.regions.region_stats(&self.entries)
    }

    pub fn forget_up_to(&mut self, shard: Shard, vector: &VersionVector) {
        self.regions.forget_up_to(&mut self.entries, shard, vector);
    }

    pub fn publish(
        &mut self,
        subject: Subject,
        key: &Key<'_>,
        content: Content<'_>,
    ) -> Option<Dot> {
        regions::publish(self, subject, key, content)
    }

    pub fn reaches_other_regions(&self, target: &Target) -> bool {
        regions::reaches_other_regions(&self.entries, target)
    }

    pub fn announcement(&self, targets: impl IntoIterator<Item = Target>) -> Option<Announcement> {
        self.regions.announcement(&self.entries, targets)
    }

    pub fn review_broadcast(&mut self) {
        self.regions.review_broadcast(&mut self.entries);
    }

    pub fn hurry_broadcast(&mut self) {
        self.regions.hurry_broadcast(&mut self.entries);
    }

    #[inline]
    pub fn is_round_due(&self) -> bool {
        self.regions.is_round_due(&self.entries)
    }

    pub fn next_round(&mut self) -> Option<(RoundId, Round)> {
        self.regions.next_round(&mut self.entries)
    }

    pub fn on_round_reply(&mut self, round: RoundId, reply: Option<RoundReply>) {
        self.regions.on_round_reply(&mut self.entries, round, reply);
    }

    #[inline]
    pub fn is_outdated(&mut self, state: &State<'_>, sender: &VersionVector) -> bool {
        self.regions.is_outdated(&self.entries, state, sender)
    }

    pub fn take_refill_request(&mut self) -> bool {
        self.regions.take_refill_request()
    }
}
