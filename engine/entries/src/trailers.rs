//! This module converts between the trailer of an entry and its metadata, and gives a trailer the tags of its class.

use ringlane_base::{Shard, Slot};

use crate::classes::class::RegionMode;
use crate::classes::{ClassIndex, ClassUses, OUTBOX_PREFIX};
use crate::metadata::Metadata;
use crate::metadata::{
    Annotations, Attributes, Dot, ENTRY_TAGS_MAX, Marks, Stamp, plain_tag, split_tags,
};
use crate::rule::{Rule, holds};
use crate::table::trailer::{RecordId, Trailer};
use crate::{CompressedSizes, Detail, Effect, Entries, Entry, Found, Key, Name};

impl Entries {
    pub fn metadata_of(&self, entry: Entry<'_>) -> Metadata {
        let mut tags = Vec::new();
        for record in entry.extras().records() {
            tags.extend(self.tags.name(record));
            tags.push(b',');
        }
        tags.pop();
        Metadata { stamp: entry.stamp(), attributes: entry.extras().attributes(), tags }
    }

    /// The names of an entry's tags other than that of its class, separated by commas.
    #[inline]
    pub fn tags_beside_class(&self, entry: Entry<'_>) -> Vec<u8> {
        let (all, mut tags) = (&self.tags, Vec::new());
        for record in entry.extras().records().filter(|it| !all.is_of_class(*it)) {
            tags.extend(plain_tag(all.name(record)));
            tags.push(b',');
        }
        tags.pop();
        tags
    }

    /// Builds a trailer from another store's metadata. `tags` has the format of `Metadata::tags`.
    pub fn trailer_of(
        &mut self,
        slot: Slot,
        stamp: Option<Stamp>,
        attributes: Attributes,
        tags: &[u8],
    ) -> Trailer {
        self.raise_clock(stamp.filter(|_| holds(Rule::StampsRaiseClock)).unwrap_or_default());

        self.tags.free_unused(2 * split_tags(tags).count());
        self.has_had_sliding |= attributes.sliding_ms.is_some();
        self.has_had_flags |= attributes.flags != 0;
        self.has_had_classes |= attributes.marks.contains(Marks::KEPT);
        let records = split_tags(tags)
            .map(|name| self.tags.resolve(name, Shard::of(slot), &self.policy.classes));
        Trailer { stamp, attributes, records: records.collect() }
    }

    /// Returns the effect that gives a replica the metadata of an entry. `tags` is a buffer for it.
    pub fn metadata_effect<'a>(
        &self,
        key: Name<'a>,
        entry: Entry<'_>,
        tags: &'a mut Vec<u8>,
    ) -> Effect<'a> {
        let Metadata { stamp, attributes, tags: names } = self.metadata_of(entry);
        *tags = names;
        Effect::Metadata { key, expiry: entry.expiry(), stamp, attributes, tags }
    }

    pub fn record_metadata(&mut self, key: &Key<'_>, found: Found) {
        if self.log.detail() == Detail::Changes {
            let mut tags = Vec::new();
            let effect = self.metadata_effect((*key).into(), self.entry(found), &mut tags);
            self.log.record(&effect);
        }
    }

    pub fn renew_stamp(
        &mut self,
        key: &Key<'_>,
        trailer: &mut Trailer,
        class: Option<ClassIndex>,
        is_wanted: bool,
    ) {
        let by_class = class
            .map(|it| &self.classes().all()[it])
            .is_some_and(|it| it.has_versions || it.origin.is_some());
        if is_wanted
            || by_class
            || trailer.stamp.is_some()
            || self.keeps_updated()
            || self.context.access_options.records_write_time
        {
            let (stamp, created) = (
                self.next_stamp(key.slot),
                trailer.attributes.created.or(trailer.stamp.map(Stamp::time)),
            );
            trailer.attributes.created = created.filter(|it| *it != stamp.time());
            trailer.stamp = Some(stamp);
        }
    }

    pub fn needs_marking(&self, entry: Entry<'_>) -> bool {
        let class = self.classes().find(entry.key());
        let is_unversioned = class.is_some_and(|it| it.1.regions == RegionMode::Invalidate);
        let is_marked = match class {
            _ if entry
                .extras()
                .records()
                .any(|it| self.tags.is_of_other_kind(it, is_unversioned)) =>
            {
                false
            }
            Some((index, class)) => {
                self.class_of(entry) == Some(index) && entry.is_kept() == class.is_kept
            }
            None => !entry.extras().records().next().is_some_and(|it| self.tags.is_of_class(it)),
        };
        !is_marked && !entry.extras().marks().contains(Marks::UNCLASSED) && !self.is_gone(entry)
    }

    /// The dot of the key's value. This has no side effects.
    #[inline]
    pub fn dot(&self, key: &Key<'_>) -> Option<Dot> {
        self.entry(self.find(key)?).dot()
    }

    /// Whether an entry must get or lose a dot, because its class or the region has changed since it was written.
    pub fn has_wrong_dot(&self, entry: Entry<'_>) -> bool {
        let has_dot = entry.dot().is_some();
        (has_dot || self.has_regions())
            && has_dot != (self.region_mode_of(entry) == RegionMode::Copy)
            && !self.is_gone(entry)
    }

    /// The number of different tags in use.
    #[inline]
    pub fn tag_count(&self) -> usize {
        self.tags.len()
    }

    /// The bytes of a class's keys, replicas included.
    pub fn class_bytes(&self, class: ClassIndex) -> usize {
        self.tags.class_usage(class).bytes
    }

    /// The totals of a class's compressed values, in the shards of which the store is the primary.
    pub fn class_compression(&self, class: ClassIndex) -> CompressedSizes {
        self.tags.compressed(self.classes().all()[class].tag(), |shard| {
            self.first_shard().is_none() || self.is_primary_of(shard)
        })
    }

    #[inline]
    pub fn class_of(&self, entry: Entry<'_>) -> Option<ClassIndex> {
        self.tags.class(entry.extras().records().next()?)
    }

    pub fn add_annotations(
        &mut self,
        key: &Key<'_>,
        trailer: &mut Trailer,
        annotations: Annotations<'_>,
    ) {
        if self.tags.has_unused() {
            // Check more records than this write can create, so that unused ones do not accumulate.
            self.tags.free_unused(2 * annotations.tags.len() + 8);
        }
        let classes = &self.policy.classes;
        for name in annotations.tags {
            let is_unversioned = classes.uses(ClassUses::REGIONS)
                && !trailer.attributes.marks.contains(Marks::UNCLASSED)
                && classes.find(key.bytes).is_some_and(|it| it.1.regions == RegionMode::Invalidate);
            add_record(
                trailer,
                self.tags.resolve_as(is_unversioned, name, Shard::of(key.slot), classes),
            );
        }
        if let Some(flags) = annotations.flags {
            trailer.attributes.flags = flags;
            self.has_had_flags |= flags != 0;
        }
        if annotations.sliding_ms.is_some() {
            (trailer.attributes.sliding_ms, self.has_had_sliding) = (annotations.sliding_ms, true);
        }
    }

    /// Gives a trailer the tags and the marks of its key's class, and returns that class.
    pub fn classify(&mut self, key: &Key<'_>, trailer: &mut Trailer) -> Option<ClassIndex> {
        if trailer.attributes.marks.contains(Marks::UNCLASSED) {
            return None;
        }
        let (tags, classes, shard) = (&mut self.tags, &self.policy.classes, Shard::of(key.slot));
        let found = classes.find(key.bytes);
        let record = trailer.records.first().copied().filter(|it| tags.is_of_class(*it));
        let is_same =
            found.is_some() && record.and_then(|it| tags.class(it)) == found.map(|it| it.0);
        if record.is_some() && !is_same {
            trailer.records.remove(0);
        }
        trailer.attributes.marks.set(Marks::KEPT, found.is_some_and(|it| it.1.is_kept));
        let is_unversioned = found.is_some_and(|it| it.1.regions == RegionMode::Invalidate);
        if is_unversioned || tags.has_had_unversioned() {
            // The key may have been renamed, or its class may have changed.
            while let Some(at) =
                trailer.records.iter().position(|it| tags.is_of_other_kind(*it, is_unversioned))
            {
                let name = plain_tag(tags.name(trailer.records.remove(at))).to_vec();
                add_record(trailer, tags.resolve_as(is_unversioned, &name, shard, classes));
            }
        }
        let Some((index, class)) = found else {
            trailer.attributes.marks.set(Marks::INTERNAL, key.bytes.starts_with(OUTBOX_PREFIX));
            return None;
        };
        if !is_same {
            trailer.records.truncate(ENTRY_TAGS_MAX - 1);
            trailer.records.insert(0, tags.resolve(class.tag(), shard, classes));
        }
        for name in class.tags_of(key.bytes) {
            add_record(trailer, tags.resolve_as(is_unversioned, &name, shard, classes));
        }
        Some(index)
    }

    /// Invalidates a tag in the shards for which the store is primary; see `Tags::invalidate`.
    #[inline]
    pub fn kill_own_records(&mut self, tag: &[u8]) -> Vec<(Shard, bool)> {
        self.tags.invalidate(tag, |shard| self.shards.owns(shard, self.first_slot))
    }

    /// Like `kill_own_records`, but invalidates only the values with `regions copy` whose versions are less than
    /// `below`.
    #[inline]
    pub fn cut_off_own_records(&mut self, tag: &[u8], below: Stamp) -> Vec<(Shard, bool)> {
        self.tags.cut_off(tag, below, |shard| self.shards.owns(shard, self.first_slot))
    }
}

fn add_record(trailer: &mut Trailer, record: RecordId) {
    if !trailer.records.contains(&record) {
        // Cap the list, because a key that is renamed repeatedly collects the tags that classes derive from each name.
        trailer.records.truncate(ENTRY_TAGS_MAX - 1);
        trailer.records.push(record);
    }
}
