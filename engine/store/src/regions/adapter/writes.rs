//! This module publishes the store's own changes to other regions. It gives each a dot, leaves a tombstone where one is
//! needed, lists the key as recent, and raises `seen`. All that follows the effects of the change itself.
//!
//! A scratch store only reports its changes, and the key's lane publishes them when the values are back.

use ringlane_base::{Due, Shard};
use ringlane_entries::classes::ClassIndex;
use ringlane_entries::classes::class::{RegionMode, WriteMode};
use ringlane_entries::effects::regions::{Change, Step, Subject};
use ringlane_entries::metadata::Dot;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Found, Written};

use crate::regions::format::{Content, State};
use crate::regions::records::TOMBSTONE_BYTES;
use crate::regions::rooms::Room;
use crate::regions::rule::{Rule, holds};
use crate::regions::state::Publication;
use crate::store::Store;
use crate::{Effect, KEY_BYTES_MAX, Key, OwnedKey, Removal, WriteContext};

impl Store {
    /// Writes a tombstone or a counter with a new dot. Returns None unless the store is the key's primary in a region.
    pub fn publish(
        &mut self,
        subject: Subject,
        key: &Key<'_>,
        content: Content<'_>,
    ) -> Option<Dot> {
        let shard = Shard::of(key.slot);
        if self.region().is_none()
            || !self.owns_region_state(shard)
            || key.bytes.len() > KEY_BYTES_MAX
        {
            return None;
        }
        let dot = self.next_dot(key.slot);
        self.keep_record(shard, &State { subject, key: (*key).into(), dot, content });
        self.announce(subject, key, dot);
        Some(dot)
    }

    /// Keeps the changes from other regions if `is_quiet` is true. They must then leave copied values and counters equal.
    ///
    /// This suits a write that derives the same value from the old one. An assignment must travel even if it changes
    /// nothing here, because it has to replace the concurrent writes of other regions.
    #[inline]
    pub fn quietly_if<R>(&mut self, is_quiet: bool, change: impl FnOnce(&mut Self) -> R) -> R {
        self.with_context(
            WriteContext { is_quiet: is_quiet | self.context().is_quiet, ..self.context() },
            change,
        )
    }

    /// Plans the publication of a write in a class that travels.
    #[inline]
    pub(crate) fn plan_publication(
        &mut self,
        key: &Key<'_>,
        class: ClassIndex,
        exists: bool,
    ) -> Publication {
        let class = &self.classes().all()[class];
        let mode = class.regions;
        // Only a write that goes to an origin is known to be no fill.
        let is_change = match mode {
            RegionMode::Invalidate => {
                class.write != WriteMode::No || (exists && !self.awaits_plain_fill(key))
            }
            RegionMode::Local | RegionMode::Copy | RegionMode::Sum => exists,
        };
        let change = if is_change { Change::Changed } else { Change::Created };
        let dot = (mode == RegionMode::Copy && !self.is_excerpt()).then(|| self.next_dot(key.slot));
        Publication { mode, change, dot }
    }

    /// Completes the trailer of a write in a class that travels. `old` is that of the key, if it exists.
    pub(crate) fn plan_for_regions(
        &mut self,
        key: &Key<'_>,
        class: ClassIndex,
        old: Option<&Trailer>,
        trailer: &mut Trailer,
    ) -> Option<Publication> {
        let is_copied = self.classes().all()[class].regions == RegionMode::Copy;
        if !is_copied
            && old.is_some_and(|it| it.attributes.incarnation.is_some())
            && let Some(found) = self.find(key)
        {
            // The class has just changed, and the value is about to lose the dot by which it is counted only once.
            self.adopt_counter(found);
        }
        if self.context().is_quiet {
            if let Some(old) = old.filter(|_| is_copied) {
                (trailer.stamp, trailer.attributes.incarnation) =
                    (old.stamp, old.attributes.incarnation);
            }
            return None;
        }
        let publication = self.plan_publication(key, class, old.is_some());
        if let Some(dot) = publication.dot {
            trailer.set_dot(dot);
        } else if is_copied || !holds(Rule::InvalidateWithoutClocks) {
            trailer.stamp = Some(self.entries.next_stamp(key.slot));
        }
        Some(publication)
    }

    /// Publishes a write whose effects have been recorded.
    #[inline(never)]
    pub(crate) fn publish_written(
        &mut self,
        key: &Key<'_>,
        written: Written,
        publication: Publication,
    ) {
        let Publication { mode, change, dot } = publication;
        match dot {
            _ if !written.is_there() => self.publish_in(mode, key, Change::Deleted),
            // Making room for the write may have published a later dot.
            Some(dot) if !self.seen(Shard::of(key.slot)).covers(dot) => {
                self.announce(Subject::Key, key, dot);
            }
            Some(_) | None => self.publish_in(mode, key, change),
        }
    }

    #[inline]
    fn publishes(&self) -> bool {
        self.has_regions() && !self.context().is_replaying && !self.context().is_quiet
    }

    /// Publishes a change of an entry's expiry or tags.
    #[inline]
    pub(crate) fn publish_annotation(&mut self, key: &Key<'_>) {
        if self.publishes()
            && let Some(found) = self.find(key)
        {
            self.publish_in(self.region_mode_of(self.entry(found)), key, Change::Annotated);
        }
    }

    /// Publishes the expiry that a command has asked for. It invalidates the key elsewhere only if it shortens another.
    #[inline]
    pub(crate) fn publish_expiry(
        &mut self,
        key: &Key<'_>,
        (old, asked): (Option<Due>, Option<Due>),
    ) {
        if self.publishes()
            && let Some((_, class)) = self.classes().find(key.bytes)
            && let Some((_, entry)) = self.find_entry(key)
        {
            let mode = self.region_mode_of(entry);
            let is_shortened = old.zip(asked).is_some_and(|(old, asked)| {
                asked.left_ms(self.now()) < old.left_ms(self.now()).saturating_sub(class.stale_ms)
            });
            let is_change = mode == RegionMode::Invalidate && is_shortened;
            self.publish_in(mode, key, if is_change { Change::Changed } else { Change::Annotated });
        }
    }

    /// Publishes the deletion of a key that is absent now.
    #[inline]
    pub(crate) fn publish_deletion(&mut self, key: &Key<'_>) {
        if self.publishes() {
            self.publish_in(self.region_mode(key.bytes), key, Change::Deleted);
        }
    }

    /// Removes an entry for a command, and publishes that.
    #[inline]
    pub(crate) fn delete_found(&mut self, key: &Key<'_>, found: Found, cause: Removal) {
        let mode = if self.publishes() {
            self.region_mode_of(self.entry(found))
        } else {
            RegionMode::Local
        };
        self.remove_found(found, cause);
        if mode != RegionMode::Local {
            self.publish_in(mode, key, Change::Deleted);
        }
    }

    /// Publishes a change that a scratch store has reported. The key already has its final state.
    pub(crate) fn publish_reported(&mut self, key: &Key<'_>, change: Change) {
        let mode = self.region_mode(key.bytes);
        if self.is_excerpt() {
            self.entries
                .log_mut()
                .record_for_owner(&Effect::Published { key: (*key).into(), change });
        } else if mode != RegionMode::Copy || self.dot(key).is_none() {
            self.publish_in(mode, key, change);
        }
    }

    pub(crate) fn publish_in(&mut self, mode: RegionMode, key: &Key<'_>, change: Change) {
        match mode {
            RegionMode::Local => {}
            // A fill often sets its expiry or tags with a second command. If fills travelled, regions would empty each other.
            RegionMode::Invalidate if matches!(change, Change::Created | Change::Annotated) => {}
            _ if self.is_excerpt() => self.report(key, change),
            RegionMode::Invalidate => {
                self.publish(Subject::Invalidation, key, Content::Tombstone);
            }
            RegionMode::Copy => self.publish_copy(key),
            RegionMode::Sum => self.publish_counter(key, change),
        }
    }

    /// Reports a change in a scratch store. The value loses its dot, by which its lane knows that it needs a new one.
    fn report(&mut self, key: &Key<'_>, change: Change) {
        if let Some(found) = self.find(key).filter(|it| self.entry(*it).dot().is_some()) {
            let (expiry, mut trailer) = (self.entry(found).expiry(), self.entry(found).trailer());
            (trailer.stamp, trailer.attributes.incarnation) =
                (Some(self.entries.next_stamp(key.slot)), None);
            self.rewrite(key, found, expiry, &trailer);
        }
        self.publish_reported(key, change);
    }

    /// Publishes what a key of a class with `regions copy` holds now.
    fn publish_copy(&mut self, key: &Key<'_>) {
        let found =
            self.find(key).filter(|it| self.region_mode_of(self.entry(*it)) == RegionMode::Copy);
        let Some(found) = found else {
            if holds(Rule::DeleteLeavesTombstone) {
                self.publish(Subject::Key, key, Content::Tombstone);
            }
            return;
        };
        let (expiry, mut trailer) = (self.entry(found).expiry(), self.entry(found).trailer());
        let mut dot = self.next_dot(key.slot);
        // A client may have been told the stamp that a scratch store gave the value, so it stays if it is new enough.
        if let (Some(stamp), None) = (trailer.stamp, trailer.attributes.incarnation)
            && self.is_newest(key, Dot { stamp, ..dot })
        {
            dot.stamp = stamp;
        }
        trailer.set_dot(dot);
        self.rewrite(key, found, expiry, &trailer);
        self.entries.record_metadata(key, found);
        self.announce(Subject::Key, key, dot);
    }

    /// Whether a dot is greater than the shard's vectors and the key's tombstone.
    fn is_newest(&self, key: &Key<'_>, dot: Dot) -> bool {
        let shard = Shard::of(key.slot);
        dot.stamp > self.seen(shard).newest().max(self.forgotten(shard).newest())
            && dot.stamp > self.summaries(shard).dots().newest()
            && self.record_of(Subject::Key, key).is_none_or(|it| it.dot < dot)
    }

    /// The tombstone of a copied key, or the record of a counter.
    pub(crate) fn record_of(&self, subject: Subject, key: &Key<'_>) -> Option<State<'_>> {
        self.regions.records(Shard::of(key.slot))?.rival(&State::tombstone(
            subject,
            (*key).into(),
            Dot::default(),
        ))
    }

    /// Lists a write as recent, and lets `seen` cover it.
    #[inline]
    pub(crate) fn announce(&mut self, subject: Subject, key: &Key<'_>, dot: Dot) {
        self.regions.recent.push(subject, key, dot.stamp, self.recent_bytes_max());
        self.take_step(Shard::of(key.slot), Step::Seen(dot));
    }

    /// Notes that an entry is about to be removed. A command's deletion gets a newer tombstone afterwards.
    #[inline]
    pub(crate) fn note_region_removal(&mut self, found: Found, cause: Removal) {
        if !self.entry(found).header().has_extras() {
            return;
        }
        if cause != Removal::Deleted {
            self.retire_counter(found);
        }
        if cause != Removal::Deleted
            || self.context().is_quiet
            || (self.region().is_none() && !self.context().is_replaying)
        {
            self.retire_dot(found);
        }
    }

    /// Leaves a tombstone with the dot of an entry that is going. It removes only older values in other regions.
    pub(crate) fn retire_dot(&mut self, found: Found) {
        let (entry, shard) = (self.entry(found), Shard::of(self.slot_at(found.slot())));
        let (Some(dot), Some(database)) = (entry.dot(), self.database_of(entry)) else {
            return;
        };
        if self.is_excerpt() || !holds(Rule::EvictionLeavesTombstone) {
            return;
        }
        if self.forgotten(shard).covers(dot) {
            // In a long outage, this removal would have needed a tombstone too.
            let (room, bytes) =
                (Room::of_key(entry.key(), self.classes()), TOMBSTONE_BYTES + entry.key().len());
            return self.regions.stats.count_tombstone(room, bytes);
        }
        let key = OwnedKey::from(self.key(database, entry.key()));
        if holds(Rule::EvictionKeepsDot) || self.context().is_replaying {
            self.keep_record(shard, &State::tombstone(Subject::Key, key.as_key().into(), dot));
        } else {
            self.publish(Subject::Key, &key.as_key(), Content::Tombstone);
        }
    }
}
