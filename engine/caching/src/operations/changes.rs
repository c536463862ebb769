//! This module applies what reads, writes, flushes and changes of role mean for sliding keys, leases, hot copies and the
//! counters of classes.

use ringlane_base::{Database, Due, Shard};
use ringlane_entries::classes::ClassUses;
use ringlane_entries::metadata::Marks;
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::{Effect, Entries, Entry, Found, Key, OwnedKey, Removal};

use crate::Caching;
use crate::state::Event;

/// A sliding expiry is set to this fraction more than its span, so that few reads have to change it.
const SLIDING_SLACK_PART: u64 = 16;
/// The most keys that a replica collects for their primaries between two calls of `take_renewals`.
const RENEWALS_MAX: usize = 4096;
/// The room for events that is kept after a burst.
const SPARE_EVENTS_MAX: usize = 1024;

impl Caching {
    /// Counts a hit on an entry with extras for its class. Returns whether its sliding expiry should be extended.
    #[inline]
    pub fn count_hit(&mut self, entries: &Entries, entry: Entry<'_>) -> bool {
        if let Some(class) = entries.class_of(entry).filter(|_| !entries.context().is_repeating) {
            let is_stale = entry.header().has_expiry()
                && is_stale(entries, entry, entries.classes().all()[class].stale_ms);
            self.counts[class].hits += 1;
            self.counts[class].stale_hits += u64::from(is_stale);
        }
        entries.context().access_options.marks_used && slid_expiry(entries, entry).is_some()
    }

    #[inline]
    pub fn note_miss(&mut self, entries: &Entries, key: &Key<'_>) {
        if let Some((class, _)) = entries.classes().find(key.bytes) {
            self.counts[class].misses += u64::from(!entries.context().is_repeating);
        }
    }

    /// Extends the expiry of a key that slides, and returns whether it did. A replica notes the key for its primary.
    #[cold]
    pub fn extend_expiry(&mut self, entries: &mut Entries, key: &Key<'_>) -> bool {
        let Some(found) = entries.find(key) else { return false };
        let entry = entries.entry(found);
        let Some(expiry) = slid_expiry(entries, entry) else {
            return false;
        };
        if !entries.is_own(found.slot()) {
            let renewals = &mut self.renewals;
            if renewals.len() < RENEWALS_MAX
                && renewals.last().is_none_or(|last| last.as_key() != *key)
            {
                renewals.push((*key).into());
            }
            return false;
        }
        entries.move_expiry(key, found, expiry);
        let effect = Effect::Slide { key: (*key).into(), expiry };
        if entries.is_scratch() {
            entries.log_mut().record_for_owner(&effect);
        } else {
            entries.record(&effect);
        }
        true
    }

    /// Takes the keys that were read at a replica, and whose expiries their primaries should extend.
    #[inline]
    pub fn take_renewals(&mut self) -> Vec<OwnedKey> {
        std::mem::take(&mut self.renewals)
    }

    /// Voids the lease and revokes the hot copy of a key that has been written.
    #[inline(always)]
    pub fn note_write(&mut self, entries: &Entries, key: &Key<'_>) {
        if !self.leases.is_empty() | !self.hot_copies.is_empty() {
            self.void_lease_and_hot_copy(entries, key);
        }
    }

    #[inline(never)]
    fn void_lease_and_hot_copy(&mut self, entries: &Entries, key: &Key<'_>) {
        if holds(Rule::RevokeAtWrite) {
            self.hot_copies.revoke(key);
        }
        if !entries.context().is_replaying && holds(Rule::WriteVoidsLease) {
            self.void_lease(entries, key);
        }
    }

    /// Notes that a command would have deleted a key that does not exist.
    #[inline]
    pub fn note_absent(&mut self, entries: &mut Entries, key: &Key<'_>) {
        if entries.is_scratch() {
            entries.log_mut().record_for_owner(&Effect::Absent { key: (*key).into() });
        } else if !self.leases.is_empty()
            && !entries.context().is_replaying
            && holds(Rule::AbsentDeletionVoidsLease)
        {
            self.void_lease(entries, key);
        }
    }

    /// Notes that an entry is about to be removed.
    #[inline]
    pub fn note_removal(&mut self, entries: &Entries, found: Found, cause: Removal) {
        if cause == Removal::Evicted
            && !entries.context().is_replaying
            && let Some(class) = entries.class_of(entries.entry(found))
        {
            self.counts[class].evictions += 1;
        }
        if !self.hot_copies.is_empty()
            && self.hot_copies.may_have(entries.slot_at(found.slot()))
            && holds(Rule::RevokeAtEviction)
        {
            let entry = entries.entry(found);
            if let Some(database) = entries.database_of(entry) {
                self.hot_copies.revoke(&entries.key(database, entry.key()));
            }
        }
    }

    /// Notes that a database, or all of them, is flushed.
    pub fn note_flush(&mut self, entries: &Entries, database: Option<Database>) {
        self.void_leases_and_hot_copies(entries, None);
        if entries.has_had_classes()
            && !entries.context().is_replaying
            && !entries.is_scratch()
            && database.is_none_or(|it| it == Database(0))
        {
            self.events.push_back(Event::Flushed);
        }
    }

    /// Notes that the store has become the primary of some keys, which may have been invalidated.
    pub fn note_promotion(&mut self, entries: &Entries) {
        self.may_need_sweep |= entries.tags().may_have_invalid();
    }

    /// Notes that the store has ceased to be the primary of a shard, or of all.
    pub fn note_demotion(&mut self, entries: &Entries, shard: Option<Shard>) {
        if holds(Rule::DemotionVoidsLeases) {
            self.void_leases_and_hot_copies(entries, shard);
        }
        if entries.has_had_classes() && self.events.back() != Some(&Event::Demoted) {
            self.events.push_back(Event::Demoted);
        }
    }

    pub fn void_leases_and_hot_copies(&mut self, entries: &Entries, shard: Option<Shard>) {
        self.leases.void_all(shard, entries.clock());
        self.revoke_hot_copies();
    }

    #[inline]
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Whether the store has to learn what commands on scratch stores do to its keys.
    #[inline]
    pub fn needs_effects(&self, entries: &Entries) -> bool {
        entries.has_had_sliding()
            || entries.has_regions()
            || !self.leases.is_empty()
            || entries.classes().uses(ClassUses::ORIGIN_WRITES)
    }

    pub fn take_event(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        if event.is_none() {
            self.events.shrink_to(SPARE_EVENTS_MAX);
        }
        event
    }

    /// Whether `work_on_caching` has something to do.
    pub fn has_caching_work(&self, entries: &Entries) -> bool {
        self.may_need_sweep
            || self.is_sweeping()
            || entries.tags().has_unused()
            || self.leases.has_run_out(entries.now().steady)
    }

    /// Does one slice of upkeep, and returns the units used.
    pub fn work_on_caching(&mut self, entries: &mut Entries, budget: usize) -> usize {
        /// The units of freeing a record or a lease.
        const UNITS: usize = 4;
        if std::mem::take(&mut self.may_need_sweep) {
            self.begin_sweep_if_worthwhile(entries);
        }
        let mut used = UNITS * entries.tags_mut().free_unused(budget.div_ceil(UNITS));
        used += UNITS
            * self.leases.drop_run_out(entries.now().steady, budget.saturating_sub(used) / UNITS);
        used
    }
}

#[inline]
pub fn is_stale(entries: &Entries, entry: Entry<'_>, stale_ms: u64) -> bool {
    entry.expiry().is_some_and(|at| at.left_ms(entries.now()) <= stale_ms)
        || entry.extras().marks().contains(Marks::STALE)
}

/// The expiry that a read gives this entry, if that is a new one.
#[inline]
fn slid_expiry(entries: &Entries, entry: Entry<'_>) -> Option<Due> {
    let span = u64::from(entry.extras().sliding_ms()?);
    (entry.expiry()?.left_ms(entries.now()) < span)
        .then(|| Due::after(span + span / SLIDING_SLACK_PART, entries.now()))
}
