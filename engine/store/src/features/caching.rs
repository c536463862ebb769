//! This module connects `engine/caching` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlane_base::{ClientId, Database, Due, Millis, Shard, Slot};
use ringlane_caching as caching;
use ringlane_caching::{
    Caching, ClassCounts, Event, HotCopy, LeaseEnd, LeaseTerms, Lookup, PatternWalk, Refused,
    Undelivered,
};
use ringlane_entries::Reads;
use ringlane_entries::classes::ClassIndex;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::metadata::{Annotations, Intent, Stamp};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::tags::{Invalidated, Usage};
use ringlane_entries::{
    EditError, Entries, Entry, Expiry, Found, Key, NewValue, OutOfMemory, OwnedKey, Removal, Value,
    WriteContext,
};
use ringlane_values::types::{CollectionType, Edit};

use crate::Store;

impl caching::Host for Store {
    #[inline(always)]
    fn caching(&self) -> &Caching {
        &self.caching
    }

    #[inline(always)]
    fn parts(&mut self) -> (&mut Caching, &mut Entries) {
        (&mut self.caching, &mut self.entries)
    }

    fn rewrite(&mut self, key: &Key<'_>, found: Found, expiry: Option<Due>, trailer: &Trailer) {
        self.rewrite(key, found, expiry, trailer);
    }

    fn stamp(&mut self, key: &Key<'_>) -> Option<Option<Stamp>> {
        self.stamp(key)
    }

    fn set_with(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory> {
        self.set_with(key, value, expiry, intent)
    }

    fn edit<T: CollectionType, R>(
        &mut self,
        key: &Key<'_>,
        growth: usize,
        edit: impl FnOnce(&mut Edit<'_, T>) -> R,
    ) -> Result<R, EditError> {
        self.edit(key, growth, edit)
    }

    fn rename(&mut self, from: &Key<'_>, to: &Key<'_>) -> Result<bool, OutOfMemory> {
        self.rename(from, to)
    }

    fn value_of<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>> {
        self.value_of(entry, buffer)
    }

    fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        self.quietly_if(is_quiet, change)
    }

    fn find_live(&mut self, key: &Key<'_>) -> Option<Found> {
        self.find_live(key)
    }

    fn remove(&mut self, key: &Key<'_>, cause: Removal) -> bool {
        self.remove(key, cause)
    }

    fn take_found(&mut self, found: Found, cause: Removal) {
        self.take_found(found, cause);
    }

    fn with_context<R>(
        &mut self,
        context: WriteContext,
        command: impl FnOnce(&mut Self) -> R,
    ) -> R {
        self.with_context(context, command)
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
    pub fn caching(&self) -> &Caching {
        &self.caching
    }

    #[inline]
    pub fn take_renewals(&mut self) -> Vec<OwnedKey> {
        self.caching.take_renewals()
    }

    pub fn take_event(&mut self) -> Option<Event> {
        self.caching.take_event()
    }

    pub fn class_stats(&self, class: ClassIndex) -> (ClassCounts, Usage) {
        self.caching.class_stats(&self.entries, class)
    }

    pub fn lend(&mut self, key: &Key<'_>) -> Option<Arc<HotCopy>> {
        caching::lend(self, key)
    }

    #[inline]
    pub fn count_hot_reads(&mut self, key: &Key<'_>, class: Option<usize>, reads: Reads) {
        self.caching.count_hot_reads(&mut self.entries, class, reads);
        (0..reads.hits + reads.misses).for_each(|read| self.sample_pattern(key, read < reads.hits));
    }

    #[inline]
    pub fn revoke_hot_copies_in(&mut self, slot: Slot) {
        self.caching.revoke_hot_copies_in(slot);
    }

    pub fn revoke_hot_copies(&mut self) {
        self.caching.revoke_hot_copies();
    }

    pub fn forget_ended_hot_copies(&mut self) {
        self.caching.forget_ended_hot_copies(&self.entries);
    }

    pub fn invalidate(&mut self, tag: &[u8]) -> Invalidated {
        self.caching.invalidate(&mut self.entries, tag)
    }

    pub fn invalidate_again(&mut self, tag: &[u8], shard: Shard) -> Invalidated {
        self.caching.invalidate_again(&mut self.entries, tag, shard)
    }

    pub fn invalidate_key(&mut self, key: &Key<'_>) -> bool {
        caching::invalidate_key(self, key)
    }

    pub fn invalidate_matching(
        &mut self,
        database: Database,
        matches: impl Fn(&[u8]) -> bool,
        walk: &mut PatternWalk,
        count: usize,
        defers: impl FnMut(&Key<'_>) -> bool,
    ) -> bool {
        caching::invalidate_matching(self, database, matches, walk, count, defers)
    }

    pub fn note_tracked(&mut self, key: &Key<'_>) {
        self.caching.note_tracked(&mut self.entries, key);
    }

    pub fn sweep_if_urgent(&mut self) {
        self.caching.sweep_if_urgent(&mut self.entries);
    }

    pub fn begin_sweep(&mut self) -> bool {
        self.caching.begin_sweep(&mut self.entries)
    }

    pub fn lease(&mut self, key: &Key<'_>, terms: LeaseTerms) -> Lookup {
        caching::lease(self, key, terms)
    }

    pub fn plain_lease(&self, key: &Key<'_>) -> Option<(ClientId, Stamp, Millis)> {
        self.caching.plain_lease(&self.entries, key)
    }

    #[inline]
    pub fn is_leased_to(&self, key: &Key<'_>, client: ClientId) -> bool {
        self.caching.is_leased_to(&self.entries, key, client)
    }

    pub fn end_lease_of(&mut self, clients: &RangeInclusive<ClientId>, newest: Stamp) -> bool {
        self.caching.end_lease_of(&self.entries, clients, newest)
    }

    pub fn disown_lease(&mut self, client: ClientId, token: Stamp) {
        self.caching.disown_lease(client, token);
    }

    pub fn is_known_absent(&self, key: &Key<'_>) -> bool {
        self.caching.is_known_absent(&self.entries, key)
    }

    pub fn take_ended_absences(&mut self) -> Vec<OwnedKey> {
        self.caching.take_ended_absences()
    }

    pub fn fill(
        &mut self,
        key: &Key<'_>,
        token: Stamp,
        value: NewValue<'_>,
        expiry: Expiry,
        annotations: Annotations<'_>,
    ) -> Result<bool, OutOfMemory> {
        caching::fill(self, key, token, value, expiry, annotations)
    }

    pub fn end_lease(&mut self, key: &Key<'_>, token: Stamp, how: LeaseEnd) -> bool {
        caching::end_lease(self, key, token, how)
    }

    pub fn renew_lease(&mut self, key: &Key<'_>, token: Stamp, lease_ms: u64) -> bool {
        self.caching.renew_lease(&self.entries, key, token, lease_ms)
    }

    pub fn lease_token(&self, key: &Key<'_>) -> Option<Stamp> {
        self.caching.lease_token(&self.entries, key)
    }

    pub fn take_new_token(&mut self) -> bool {
        self.caching.take_new_token()
    }

    #[inline(always)]
    pub fn queue_for_origin(&mut self, key: &Key<'_>, value: Option<NewValue<'_>>) {
        caching::queue_for_origin(self, key, value);
    }

    pub fn restore_undelivered(&mut self, key: &Key<'_>, write: &[u8]) {
        caching::restore_undelivered(self, key, write);
    }

    pub fn undelivered(&self, key: &Key<'_>) -> Option<Undelivered<'_>> {
        caching::undelivered(&self.entries, key)
    }

    pub fn clear_undelivered(&mut self, key: &Key<'_>, stamp: Stamp) -> bool {
        caching::clear_undelivered(self, key, stamp)
    }

    pub fn refused(&self, key: &Key<'_>) -> Option<Refused<'_>> {
        caching::refused(&self.entries, key)
    }

    pub fn add_refused(&mut self, key: &Key<'_>, reason: &str) {
        caching::add_refused(self, key, reason);
    }

    pub fn retry_refused(&mut self, key: &Key<'_>) -> bool {
        caching::retry_refused(self, key)
    }

    pub fn discard_refused(&mut self, key: &Key<'_>) -> bool {
        caching::discard_refused(self, key)
    }

    pub fn return_outboxes(&mut self, from: Database) {
        caching::return_outboxes(self, from);
    }
}
