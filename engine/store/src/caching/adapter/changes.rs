//! This module applies what reads, writes, flushes and changes of role mean for sliding keys, leases, hot copies and the
//! counters of classes.

use std::ptr::NonNull;

use ringlane_base::{Database, Due, Shard};
use ringlane_entries::classes::ClassUses;
use ringlane_entries::metadata::Marks;
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::{Entry, Found};

use crate::caching::state::Event;
use crate::store::Store;
use crate::{Effect, Key, OwnedKey, Removal, WriteContext};

/// A sliding expiry is set to this fraction more than its span, so that few reads have to change it.
const SLIDING_SLACK_PART: u64 = 16;
/// The most keys that a replica collects for their primaries between two calls of `take_renewals`.
const RENEWALS_MAX: usize = 4096;
/// The room for events that is kept after a burst.
const SPARE_EVENTS_MAX: usize = 1024;

impl Store {
    /// Counts a hit on an entry with extras, and extends its expiry if it slides. The entry does not move.
    ///
    /// # Safety
    /// The key's entry is at `place`.
    #[inline]
    pub(crate) unsafe fn note_hit(&mut self, key: &Key<'_>, place: NonNull<u8>) {
        // SAFETY: the caller guarantees it, and the view is not used after the store has changed.
        let entry = unsafe { Entry::again(place) };
        if let Some(class) = self.class_of(entry).filter(|_| !self.context().is_repeating) {
            let is_stale = entry.header().has_expiry()
                && self.is_stale(entry, self.classes().all()[class].stale_ms);
            self.caching.counts[class].hits += 1;
            self.caching.counts[class].stale_hits += u64::from(is_stale);
        }
        if self.context().traces.used && self.slid_expiry(entry).is_some() {
            self.slide(key);
        }
    }

    #[inline]
    pub(crate) fn note_miss(&mut self, key: &Key<'_>) {
        if let Some((class, _)) = self.classes().find(key.bytes) {
            self.caching.counts[class].misses += u64::from(!self.context().is_repeating);
        }
    }

    /// Runs a command again whose hits and misses have been counted.
    pub fn repeating<R>(&mut self, run: impl FnOnce(&mut Self) -> R) -> R {
        let reads = self.reads();
        let result = self.with_context(WriteContext { is_repeating: true, ..self.context() }, run);
        self.entries.set_reads(reads);
        result
    }

    #[inline]
    pub(super) fn is_stale(&self, entry: Entry<'_>, stale_ms: u64) -> bool {
        entry.expiry().is_some_and(|at| at.left_ms(self.now()) <= stale_ms)
            || entry.extras().marks().contains(Marks::STALE)
    }

    /// The expiry that a read gives this entry, if that is a new one.
    #[inline]
    fn slid_expiry(&self, entry: Entry<'_>) -> Option<Due> {
        let span = u64::from(entry.extras().sliding_ms()?);
        (entry.expiry()?.left_ms(self.now()) < span)
            .then(|| Due::after(span + span / SLIDING_SLACK_PART, self.now()))
    }

    /// Extends the expiry of a key that slides.
    #[cold]
    pub fn slide(&mut self, key: &Key<'_>) {
        let Some(found) = self.find(key) else { return };
        let entry = self.entry(found);
        let Some(expiry) = self.slid_expiry(entry) else {
            return;
        };
        if !self.is_own(found.slot()) {
            let renewals = &mut self.caching.renewals;
            if renewals.len() < RENEWALS_MAX
                && renewals.last().is_none_or(|last| last.as_key() != *key)
            {
                renewals.push((*key).into());
            }
            return;
        }
        self.entries.move_expiry(key, found, expiry);
        let effect = Effect::Slide { key: (*key).into(), expiry };
        if self.is_excerpt() {
            self.entries.log_mut().record_for_owner(&effect);
        } else {
            self.entries.record(&effect);
        }
        if self.is_counter(key.bytes)
            && self.classes().find(key.bytes).is_some_and(|it| self.foreign_home(it.1).is_none())
        {
            // Otherwise its expiry in another region would delete it here.
            self.publish_annotation(key);
        }
    }

    /// Takes the keys that were read at a replica, and whose expiries their primaries should extend.
    #[inline]
    pub fn take_renewals(&mut self) -> Vec<OwnedKey> {
        std::mem::take(&mut self.caching.renewals)
    }

    /// Notes that a command has written a key.
    #[inline(always)]
    pub(crate) fn note_written(&mut self, key: &Key<'_>) {
        self.sample_write(key);
        if !self.caching.leases.is_empty() | !self.caching.lent.is_empty() {
            self.end_lease_and_copy(key);
        }
    }

    #[inline(never)]
    fn end_lease_and_copy(&mut self, key: &Key<'_>) {
        if holds(Rule::RevokeAtWrite) {
            self.caching.lent.revoke(key);
        }
        if !self.context().is_replaying && holds(Rule::WriteVoidsLease) {
            self.void_lease(key);
        }
    }

    /// Notes that a command would have deleted a key that does not exist.
    #[inline]
    pub(crate) fn note_absent(&mut self, key: &Key<'_>) {
        if self.is_excerpt() {
            self.entries.log_mut().record_for_owner(&Effect::Absent { key: (*key).into() });
        } else if !self.caching.leases.is_empty()
            && !self.context().is_replaying
            && holds(Rule::AbsentDeletionVoidsLease)
        {
            self.void_lease(key);
        }
    }

    /// Notes that an entry is about to be removed.
    #[inline]
    pub(crate) fn note_removal(&mut self, found: Found, cause: Removal) {
        if cause == Removal::Evicted
            && !self.context().is_replaying
            && let Some(class) = self.class_of(self.entry(found))
        {
            self.caching.counts[class].evictions += 1;
        }
        if !self.caching.lent.is_empty()
            && self.caching.lent.may_have(self.slot_at(found.slot()))
            && holds(Rule::RevokeAtEviction)
        {
            let mut lent = std::mem::take(&mut self.caching.lent);
            let entry = self.entry(found);
            if let Some(database) = self.database_of(entry) {
                lent.revoke(&self.key(database, entry.key()));
            }
            self.caching.lent = lent;
        }
    }

    /// Notes that a database, or all of them, is flushed.
    pub(crate) fn note_flush(&mut self, database: Option<Database>) {
        self.void_leases_and_copies(None);
        if self.has_had_classes()
            && !self.context().is_replaying
            && !self.is_excerpt()
            && database.is_none_or(|it| it == Database(0))
        {
            self.caching.events.push_back(Event::Flushed);
        }
    }

    /// Notes that the store has become or has ceased to be the primary of a shard, or of all.
    pub(crate) fn note_role(&mut self, shard: Option<Shard>, is_primary: bool) {
        self.regions.note_role(shard);
        if is_primary {
            self.caching.may_need_sweep |= self.entries.tags().may_have_invalid();
            self.begin_marking(shard);
            return;
        }
        if holds(Rule::DemotionVoidsLeases) {
            self.void_leases_and_copies(shard);
        }
        if self.has_had_classes() && self.caching.events.back() != Some(&Event::Demoted) {
            self.caching.events.push_back(Event::Demoted);
        }
    }

    pub(crate) fn void_leases_and_copies(&mut self, shard: Option<Shard>) {
        self.caching.leases.void_all(shard, self.clock());
        self.revoke_copies();
    }

    /// Records an effect of a command that ran on a scratch store, and does what only the owner of its keys can do.
    pub(crate) fn take_over_effect(&mut self, effect: &Effect<'_>) {
        let is_for_owner = matches!(effect, Effect::Absent { .. } | Effect::Queue { .. });
        if self.is_excerpt() && (is_for_owner || matches!(effect, Effect::Slide { .. })) {
            return self.entries.log_mut().record_for_owner(effect);
        }
        if !is_for_owner {
            self.entries.record(effect);
        }
        if let Effect::Absent { key } = *effect {
            self.note_absent(&self.key(key.database, key.bytes));
        } else if let Effect::Queue { key, write } = *effect {
            self.put_into_outbox(&self.key(key.database, key.bytes), write);
        } else if let Effect::Slide { key, .. } = *effect {
            self.slide(&self.key(key.database, key.bytes));
        } else if !self.caching.leases.is_empty()
            && !matches!(effect, Effect::Remove { cause: Removal::Expired, .. })
        {
            effect.keys().for_each(|key| self.void_lease(&self.key(key.database, key.bytes)));
        }
    }

    #[inline]
    pub fn has_events(&self) -> bool {
        !self.caching.events.is_empty()
    }

    /// Whether the store has to learn what commands on scratch stores do to its keys.
    #[inline]
    pub(crate) fn needs_effects(&self) -> bool {
        self.has_had_sliding()
            || self.has_regions()
            || !self.caching.leases.is_empty()
            || self.entries.classes().uses(ClassUses::ORIGIN_WRITES)
    }

    pub fn take_event(&mut self) -> Option<Event> {
        let event = self.caching.events.pop_front();
        if event.is_none() {
            self.caching.events.shrink_to(SPARE_EVENTS_MAX);
        }
        event
    }

    /// Whether `work_on_caching` has something to do.
    pub(crate) fn has_caching_work(&self) -> bool {
        let caching = &self.caching;
        caching.may_need_sweep
            || caching.is_sweeping()
            || self.entries.tags().has_unused()
            || caching.leases.has_run_out(self.now().steady)
    }

    /// Does one slice of upkeep, and returns the units used.
    pub(crate) fn work_on_caching(&mut self, budget: usize) -> usize {
        /// The units of freeing a record or a lease.
        const UNITS: usize = 4;
        if std::mem::take(&mut self.caching.may_need_sweep) {
            self.begin_sweep_if_worthwhile();
        }
        let mut used = UNITS * self.entries.tags_mut().free_unused(budget.div_ceil(UNITS));
        used += UNITS
            * self
                .caching
                .leases
                .drop_run_out(self.now().steady, budget.saturating_sub(used) / UNITS);
        used
    }
}
