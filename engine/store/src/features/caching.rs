//! This module connects `engine/caching` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlane_base::{ClientId, Database, Due, Millis, Shard, Slot};
use ringlane_caching::Caching;
use ringlane_caching::copies::HotCopy;
use ringlane_caching::operations::invalidation::PatternWalk;
use ringlane_caching::operations::leases::{LeaseEnd, LeaseTerms, Lookup};
use ringlane_caching::operations::writes::Plan;
use ringlane_caching::outbox::{Refused, Undelivered};
use ringlane_caching::state::{ClassCounts, Event};
use ringlane_entries::classes::{ClassIndex, Classes};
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

impl ringlane_caching::Host for Store {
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
    #[inline]
    pub(crate) fn count_hit(&mut self, entry: Entry<'_>) -> bool {
        self.caching.count_hit(&self.entries, entry)
    }

    #[inline]
    pub(crate) fn note_miss(&mut self, key: &Key<'_>) {
        self.caching.note_miss(&self.entries, key);
    }

    pub(crate) fn extend_expiry(&mut self, key: &Key<'_>) -> bool {
        self.caching.extend_expiry(&mut self.entries, key)
    }

    #[inline]
    pub fn take_renewals(&mut self) -> Vec<OwnedKey> {
        self.caching.take_renewals()
    }

    #[inline(always)]
    pub(crate) fn note_write(&mut self, key: &Key<'_>) {
        self.caching.note_write(&self.entries, key);
    }

    #[inline]
    pub(crate) fn note_absent(&mut self, key: &Key<'_>) {
        self.caching.note_absent(&mut self.entries, key);
    }

    #[inline]
    pub(crate) fn note_removal(&mut self, found: Found, cause: Removal) {
        self.caching.note_removal(&self.entries, found, cause);
    }

    pub(crate) fn note_flush(&mut self, database: Option<Database>) {
        self.caching.note_flush(&self.entries, database);
    }

    pub(crate) fn note_promotion(&mut self) {
        self.caching.note_promotion(&self.entries);
    }

    pub(crate) fn note_demotion(&mut self, shard: Option<Shard>) {
        self.caching.note_demotion(&self.entries, shard);
    }

    pub(crate) fn void_leases_and_copies(&mut self, shard: Option<Shard>) {
        self.caching.void_leases_and_copies(&self.entries, shard);
    }

    #[inline]
    pub fn has_events(&self) -> bool {
        self.caching.has_events()
    }

    #[inline]
    pub(crate) fn needs_effects(&self) -> bool {
        self.caching.needs_effects(&self.entries)
    }

    pub fn take_event(&mut self) -> Option<Event> {
        self.caching.take_event()
    }

    pub(crate) fn has_caching_work(&self) -> bool {
        self.caching.has_caching_work(&self.entries)
    }

    pub(crate) fn work_on_caching(&mut self, budget: usize) -> usize {
        self.caching.work_on_caching(&mut self.entries, budget)
    }

    pub(crate) fn follow_classes(&mut self, old: &Classes) {
        self.caching.follow_classes(&self.entries, old);
    }

    pub fn class_stats(&self, class: ClassIndex) -> (ClassCounts, Usage) {
        self.caching.class_stats(&self.entries, class)
    }

    pub fn lend(&mut self, key: &Key<'_>) -> Option<Arc<HotCopy>> {
        ringlane_caching::lend(self, key)
    }

    #[inline]
    pub fn count_copy_hit(&mut self, copy: &HotCopy) {
        self.caching.count_copy_hit(&mut self.entries, copy);
    }

    #[inline]
    pub(crate) fn revoke_copy(&mut self, key: &Key<'_>) {
        self.caching.revoke_copy(key);
    }

    #[inline]
    pub fn revoke_copies_in(&mut self, slot: Slot) {
        self.caching.revoke_copies_in(slot);
    }

    pub fn revoke_copies(&mut self) {
        self.caching.revoke_copies();
    }

    pub fn forget_ended_copies(&mut self) {
        self.caching.forget_ended_copies(&self.entries);
    }

    pub fn invalidate(&mut self, tag: &[u8]) -> Invalidated {
        self.caching.invalidate(&mut self.entries, tag)
    }

    pub fn invalidate_again(&mut self, tag: &[u8], shard: Shard) -> Invalidated {
        self.caching.invalidate_again(&mut self.entries, tag, shard)
    }

    pub(crate) fn invalidate_unversioned(
        &mut self,
        tag: &[u8],
        released: Option<Shard>,
    ) -> Invalidated {
        self.caching.invalidate_unversioned(&mut self.entries, tag, released)
    }

    pub(crate) fn invalidate_older(
        &mut self,
        tag: &[u8],
        below: Stamp,
        released: Option<Shard>,
    ) -> Invalidated {
        self.caching.invalidate_older(&mut self.entries, tag, below, released)
    }

    pub(crate) fn invalidate_older_in(
        &mut self,
        tag: &[u8],
        below: Stamp,
        shard: Shard,
    ) -> Invalidated {
        self.caching.invalidate_older_in(&mut self.entries, tag, below, shard)
    }

    pub(crate) fn invalidate_in(&mut self, tag: &[u8], shard: Shard) -> Invalidated {
        self.caching.invalidate_in(&mut self.entries, tag, shard)
    }

    pub fn invalidate_key(&mut self, key: &Key<'_>) -> bool {
        ringlane_caching::invalidate_key(self, key)
    }

    pub fn invalidate_matching(
        &mut self,
        database: Database,
        matches: impl Fn(&[u8]) -> bool,
        walk: &mut PatternWalk,
        count: usize,
        defers: impl FnMut(&Key<'_>) -> bool,
    ) -> bool {
        ringlane_caching::invalidate_matching(self, database, matches, walk, count, defers)
    }

    pub(crate) fn void_matching_leases(
        &mut self,
        tokens: &mut (Stamp, Stamp),
        count: usize,
        matches: impl Fn(&Entries, Database, &[u8]) -> bool,
    ) -> bool {
        self.caching.void_matching_leases(&self.entries, tokens, count, matches)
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

    pub(crate) fn sweep_invalidated(&mut self) -> usize {
        ringlane_caching::sweep_invalidated(self)
    }

    pub fn lease(&mut self, key: &Key<'_>, terms: LeaseTerms) -> Lookup {
        ringlane_caching::lease(self, key, terms)
    }

    #[inline]
    pub(crate) fn awaits_plain_fill(&self, key: &Key<'_>) -> bool {
        self.caching.awaits_plain_fill(&self.entries, key)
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

    pub fn has_lease_of(&self, clients: &RangeInclusive<ClientId>) -> bool {
        self.caching.has_lease_of(clients)
    }

    pub fn disown_lease(&mut self, client: ClientId, token: Stamp) {
        self.caching.disown_lease(client, token);
    }

    pub fn is_known_absent(&self, key: &Key<'_>) -> bool {
        self.caching.is_known_absent(&self.entries, key)
    }

    #[inline]
    pub fn has_ended_absences(&self) -> bool {
        self.caching.has_ended_absences()
    }

    pub fn take_ended_absences(&mut self) -> Vec<OwnedKey> {
        self.caching.take_ended_absences()
    }

    pub fn fill(
        &mut self,
        key: &Key<'_>,
        token: Stamp,
        value: (NewValue<'_>, Expiry),
        annotations: Annotations<'_>,
    ) -> Result<bool, OutOfMemory> {
        ringlane_caching::fill(self, key, token, value, annotations)
    }

    pub fn end_lease(&mut self, key: &Key<'_>, token: Stamp, how: LeaseEnd) -> bool {
        ringlane_caching::end_lease(self, key, token, how)
    }

    pub(crate) fn void_lease(&mut self, key: &Key<'_>) {
        self.caching.void_lease(&self.entries, key);
    }

    pub fn lease_count(&self) -> usize {
        self.caching.lease_count()
    }

    #[inline(always)]
    pub fn queue_for_origin(&mut self, key: &Key<'_>, value: Option<NewValue<'_>>) {
        ringlane_caching::queue_for_origin(self, key, value);
    }

    pub(crate) fn put_into_outbox(&mut self, key: &Key<'_>, write: &[u8]) {
        ringlane_caching::put_into_outbox(self, key, write);
    }

    pub fn restore_undelivered(&mut self, key: &Key<'_>, write: &[u8]) {
        ringlane_caching::restore_undelivered(self, key, write);
    }

    pub fn undelivered(&self, key: &Key<'_>) -> Option<Undelivered<'_>> {
        ringlane_caching::undelivered(&self.entries, key)
    }

    pub fn clear_undelivered(&mut self, key: &Key<'_>, stamp: Stamp) -> bool {
        ringlane_caching::clear_undelivered(self, key, stamp)
    }

    pub fn refused(&self, key: &Key<'_>) -> Option<Refused<'_>> {
        ringlane_caching::refused(&self.entries, key)
    }

    pub fn add_refused(&mut self, key: &Key<'_>, reason: &str) {
        ringlane_caching::add_refused(self, key, reason);
    }

    pub fn retry_refused(&mut self, key: &Key<'_>) -> bool {
        ringlane_caching::retry_refused(self, key)
    }

    pub fn discard_refused(&mut self, key: &Key<'_>) -> bool {
        ringlane_caching::discard_refused(self, key)
    }

    pub fn return_outboxes(&mut self, from: Database) {
        ringlane_caching::return_outboxes(self, from);
    }

    pub(crate) fn announce_outbox(&mut self, slot: Slot, name: &[u8]) -> usize {
        self.caching.announce_outbox(&self.entries, slot, name)
    }

    pub(crate) fn replace_metadata(
        &mut self,
        key: &Key<'_>,
        found: Found,
        expiry: Option<Due>,
        trailer: &Trailer,
    ) {
        ringlane_caching::replace_metadata(self, key, found, expiry, trailer);
    }

    pub(crate) fn set_expiry_with_extras(
        &mut self,
        key: &Key<'_>,
        found: Found,
        expiry: Option<Due>,
    ) {
        ringlane_caching::set_expiry_with_extras(self, key, found, expiry);
    }

    #[inline]
    pub(crate) fn keeps_trailer(&self, key: &Key<'_>, found: Found) -> bool {
        ringlane_caching::keeps_trailer(&self.entries, key, found)
    }

    #[inline]
    pub(crate) fn class_that_keeps_layout(
        &self,
        key: &Key<'_>,
        found: Found,
    ) -> Option<ClassIndex> {
        ringlane_caching::class_that_keeps_layout(&self.entries, key, found)
    }

    pub(crate) fn plan_metadata(
        &mut self,
        key: &Key<'_>,
        old: (Option<Found>, &Trailer),
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Plan {
        self.caching.plan_metadata(&mut self.entries, key, old, expiry, intent)
    }
}
