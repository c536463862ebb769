//! This module publishes the store's own changes to other regions. It gives each a dot, leaves a tombstone where one is
//! needed, lists the key as recent, and raises `seen`. All that follows the effects of the change itself.
//!
//! A scratch store only reports its changes, and the key's lane publishes them when the values are back.
//!
//! Only the lane that owns a key gives its write a dot, and a shard's `seen` never rises ahead of its data. What
//! arrives from another region is a write of this primary.

use ringlane_base::{Due, Shard};
use ringlane_entries::classes::ClassIndex;
use ringlane_entries::classes::class::{RegionMode, WriteMode};
use ringlane_entries::effects::regions::{Change, Step, Subject};
use ringlane_entries::metadata::Dot;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Effect, Entries, Found, KEY_BYTES_MAX, Key, OwnedKey, Removal, Written};

use crate::format::{Content, State};
use crate::operations::counters::publish_counter;
use crate::operations::replication::keep_record;
use crate::records::TOMBSTONE_BYTES;
use crate::rooms::Room;
use crate::rule::{Rule, holds};
use crate::state::Publication;
use crate::{Host, Regions, adopt_counter, retire_counter};

impl Regions {
    /// Whether a dot is greater than the shard's vectors and the key's tombstone.
    fn is_newest(&self, key: &Key<'_>, dot: Dot) -> bool {
        let shard = Shard::of(key.slot);
        dot.stamp > self.seen(shard).newest().max(self.forgotten(shard).newest())
            && dot.stamp > self.summaries(shard).dots().newest()
            && self.record_of(Subject::Key, key).is_none_or(|it| it.dot < dot)
    }

    /// The tombstone of a copied key, or the record of a counter.
    pub(crate) fn record_of(&self, subject: Subject, key: &Key<'_>) -> Option<State<'_>> {
        self.records(Shard::of(key.slot))?.rival(&State::tombstone(
            subject,
            (*key).into(),
            Dot::default(),
        ))
    }

    /// Lists a write as recent, and lets `seen` cover it.
    #[inline]
    pub(crate) fn announce(
        &mut self,
        entries: &mut Entries,
        subject: Subject,
        key: &Key<'_>,
        dot: Dot,
    ) {
        self.recent.push(subject, key, dot.stamp, self.recent_bytes_max(entries));
        self.take_step(entries, Shard::of(key.slot), Step::Seen(dot));
    }
}

/// Writes a tombstone or a counter with a new dot. Returns None unless the store is the key's primary in a region.
pub fn publish(
    store: &mut impl Host,
    subject: Subject,
    key: &Key<'_>,
    content: Content<'_>,
) -> Option<Dot> {
    let shard = Shard::of(key.slot);
    if store.region().is_none()
        || !store.regions().owns_region_state(store, shard)
        || key.bytes.len() > KEY_BYTES_MAX
    {
        return None;
    }
    let dot = store.with_regions(|regions, entries| regions.next_dot(entries, key.slot));
    keep_record(store, shard, &State { subject, key: (*key).into(), dot, content });
    let (regions, entries) = store.parts();
    regions.announce(entries, subject, key, dot);
    Some(dot)
}

/// Plans the publication of a write in a class that travels.
#[inline]
pub fn plan_publication(
    store: &mut impl Host,
    key: &Key<'_>,
    class: ClassIndex,
    exists: bool,
) -> Publication {
    let class = &store.classes().all()[class];
    let mode = class.regions;
    // Only a write that goes to an origin is known to be no fill.
    let is_change = match mode {
        RegionMode::Invalidate => {
            class.write != WriteMode::No || (exists && !store.awaits_plain_fill(key))
        }
        RegionMode::Local | RegionMode::Copy | RegionMode::Sum => exists,
    };
    let change = if is_change { Change::Changed } else { Change::Created };
    let dot = (mode == RegionMode::Copy && !store.is_scratch())
        .then(|| store.with_regions(|regions, entries| regions.next_dot(entries, key.slot)));
    Publication { mode, change, dot }
}

/// Completes the trailer of a write in a class that travels. `old` is that of the key, if it exists.
#[inline(never)]
pub fn plan_for_regions(
    store: &mut impl Host,
    key: &Key<'_>,
    class: ClassIndex,
    old: Option<&Trailer>,
    trailer: &mut Trailer,
) -> Option<Publication> {
    let is_copied = store.classes().all()[class].regions == RegionMode::Copy;
    if !is_copied
        && old.is_some_and(|it| it.attributes.incarnation.is_some())
        && let Some(found) = store.find(key)
    {
        // The class has just changed, and the value is about to lose the dot by which it is counted only once.
        adopt_counter(store, found);
    }
    if store.context().is_quiet {
        if let Some(old) = old.filter(|_| is_copied) {
            (trailer.stamp, trailer.attributes.incarnation) =
                (old.stamp, old.attributes.incarnation);
        }
        return None;
    }
    let publication = plan_publication(store, key, class, old.is_some());
    if let Some(dot) = publication.dot {
        trailer.set_dot(dot);
    } else if is_copied || !holds(Rule::InvalidateWithoutClocks) {
        trailer.stamp = Some(store.entries_mut().next_stamp(key.slot));
    }
    Some(publication)
}

/// Publishes a write whose effects have been recorded.
#[inline(never)]
pub fn publish_written(
    store: &mut impl Host,
    key: &Key<'_>,
    written: Written,
    publication: Publication,
) {
    let Publication { mode, change, dot } = publication;
    match dot {
        _ if !written.is_there() => publish_in(store, mode, key, Change::Deleted),
        // Making room for the write may have published a later dot.
        Some(dot) if !store.regions().seen(Shard::of(key.slot)).covers(dot) => {
            let (regions, entries) = store.parts();
            regions.announce(entries, Subject::Key, key, dot);
        }
        Some(_) | None => publish_in(store, mode, key, change),
    }
}

#[inline]
pub fn publishes(entries: &Entries) -> bool {
    entries.has_regions() && !entries.context().is_replaying && !entries.context().is_quiet
}

/// Publishes a change of an entry's expiry or tags.
#[inline]
pub fn publish_annotation(store: &mut impl Host, key: &Key<'_>) {
    if publishes(store)
        && let Some(found) = store.find(key)
    {
        publish_in(store, store.region_mode_of(store.entry(found)), key, Change::Annotated);
    }
}

/// Publishes the expiry that a command has asked for. It invalidates the key elsewhere only if it shortens another.
#[inline]
pub fn publish_expiry(store: &mut impl Host, key: &Key<'_>, old: Option<Due>, asked: Option<Due>) {
    if publishes(store)
        && let Some((_, class)) = store.classes().find(key.bytes)
        && let Some((_, entry)) = store.find_entry(key)
    {
        let mode = store.region_mode_of(entry);
        let is_shortened = old.zip(asked).is_some_and(|(old, asked)| {
            asked.left_ms(store.now()) < old.left_ms(store.now()).saturating_sub(class.stale_ms)
        });
        let is_change = mode == RegionMode::Invalidate && is_shortened;
        publish_in(store, mode, key, if is_change { Change::Changed } else { Change::Annotated });
    }
}

/// Publishes the deletion of a key that is absent now.
#[inline]
pub fn publish_deletion(store: &mut impl Host, key: &Key<'_>) {
    if publishes(store) {
        publish_in(store, store.region_mode(key.bytes), key, Change::Deleted);
    }
}

/// Publishes a change that a scratch store has reported. The key already has its final state.
#[inline(never)]
pub fn publish_reported(store: &mut impl Host, key: &Key<'_>, change: Change) {
    let mode = store.region_mode(key.bytes);
    if store.is_scratch() {
        store
            .entries_mut()
            .log_mut()
            .record_for_owner(&Effect::Published { key: (*key).into(), change });
    } else if mode != RegionMode::Copy || store.dot(key).is_none() {
        publish_in(store, mode, key, change);
    }
}

#[inline(never)]
pub fn publish_in(store: &mut impl Host, mode: RegionMode, key: &Key<'_>, change: Change) {
    match mode {
        RegionMode::Local => {}
        // A fill often sets its expiry or tags with a second command. If fills travelled, regions would empty each other.
        RegionMode::Invalidate if matches!(change, Change::Created | Change::Annotated) => {}
        _ if store.is_scratch() => report(store, key, change),
        RegionMode::Invalidate => {
            publish(store, Subject::Invalidation, key, Content::Tombstone);
        }
        RegionMode::Copy => publish_copy(store, key),
        RegionMode::Sum => publish_counter(store, key, change),
    }
}

/// Reports a change in a scratch store. The value loses its dot, by which its lane knows that it needs a new one.
fn report(store: &mut impl Host, key: &Key<'_>, change: Change) {
    if let Some(found) = store.find(key).filter(|it| store.entry(*it).dot().is_some()) {
        let (expiry, mut trailer) = (store.entry(found).expiry(), store.entry(found).trailer());
        (trailer.stamp, trailer.attributes.incarnation) =
            (Some(store.entries_mut().next_stamp(key.slot)), None);
        store.rewrite(key, found, expiry, &trailer);
    }
    publish_reported(store, key, change);
}

/// Publishes what a key of a class with `regions copy` holds now.
fn publish_copy(store: &mut impl Host, key: &Key<'_>) {
    let found =
        store.find(key).filter(|it| store.region_mode_of(store.entry(*it)) == RegionMode::Copy);
    let Some(found) = found else {
        if holds(Rule::DeleteLeavesTombstone) {
            publish(store, Subject::Key, key, Content::Tombstone);
        }
        return;
    };
    let (expiry, mut trailer) = (store.entry(found).expiry(), store.entry(found).trailer());
    let mut dot = store.with_regions(|regions, entries| regions.next_dot(entries, key.slot));
    // A client may have been told the stamp that a scratch store gave the value, so it stays if it is new enough.
    if let (Some(stamp), None) = (trailer.stamp, trailer.attributes.incarnation)
        && store.regions().is_newest(key, Dot { stamp, ..dot })
    {
        dot.stamp = stamp;
    }
    trailer.set_dot(dot);
    store.rewrite(key, found, expiry, &trailer);
    store.entries_mut().record_metadata(key, found);
    let (regions, entries) = store.parts();
    regions.announce(entries, Subject::Key, key, dot);
}

/// Notes that an entry is about to be removed. A command's deletion gets a newer tombstone afterwards.
#[inline]
pub fn note_region_removal(store: &mut impl Host, found: Found, cause: Removal) {
    if !store.entry(found).header().has_extras() {
        return;
    }
    if cause != Removal::Deleted {
        retire_counter(store, found);
    }
    if cause != Removal::Deleted
        || store.context().is_quiet
        || (store.region().is_none() && !store.context().is_replaying)
    {
        retire_dot(store, found);
    }
}

/// Leaves a tombstone with the dot of an entry that is going. It removes only older values in other regions.
#[inline(never)]
pub fn retire_dot(store: &mut impl Host, found: Found) {
    let (entry, shard) = (store.entry(found), Shard::of(store.slot_at(found.slot())));
    let (Some(dot), Some(database)) = (entry.dot(), store.database_of(entry)) else {
        return;
    };
    if store.is_scratch() || !holds(Rule::EvictionLeavesTombstone) {
        return;
    }
    if store.regions().forgotten(shard).covers(dot) {
        // In a long outage, this removal would have needed a tombstone too.
        let (room, bytes) =
            (Room::of_key(entry.key(), store.classes()), TOMBSTONE_BYTES + entry.key().len());
        return store.regions_mut().stats.count_tombstone(room, bytes);
    }
    let key = OwnedKey::from(store.key(database, entry.key()));
    if holds(Rule::EvictionKeepsDot) || store.context().is_replaying {
        keep_record(store, shard, &State::tombstone(Subject::Key, key.as_key().into(), dot));
    } else {
        publish(store, Subject::Key, &key.as_key(), Content::Tombstone);
    }
}
