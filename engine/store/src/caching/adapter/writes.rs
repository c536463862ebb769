//! This module decides the expiry and the metadata that a write gives its key.
//!
//! A key keeps a stamp until it is removed. Its tags and its sliding span stay through the writes that keep its expiry.

use ringlane_base::{Due, Now, Shard};

use crate::caching::class::{Class, RegionMode};
use crate::caching::classes::{ClassIndex, ClassUses, OUTBOX_PREFIX};
use crate::caching::state::Caching;
use crate::metadata::{
    Annotations, Attributes, ENTRY_TAGS_MAX, Intent, Marks, Metadata, Stamp, plain_tag,
};
use crate::store::{FollowUp, Room, Store};
use crate::table::entry::Payload;
use crate::table::found::Found;
use crate::table::trailer::{RecordId, Trailer};
use crate::{Effect, Expiry, Key, NewValue, OutOfMemory, TypeName};

/// The expiry and the trailer that a write gives its key.
pub struct Plan {
    pub expiry: Option<Due>,
    pub trailer: Trailer,
    /// A replica cannot derive them from the effect of the write.
    pub is_new: bool,
    /// The key's class, if other regions share it. The trailer then lacks its dot, and has not been compared with the old one.
    pub shared_class: Option<ClassIndex>,
}

impl Store {
    /// Does what `set` does, with metadata.
    pub fn set_with(
        &mut self,
        key: &Key<'_>,
        value: NewValue<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory> {
        self.put_with(key, Payload::of(value), expiry, intent)
    }

    pub(crate) fn put_with(
        &mut self,
        key: &Key<'_>,
        payload: Payload<'_>,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Result<(), OutOfMemory> {
        let found = self.find_live(key);
        let is_hash = payload.type_name() == TypeName::Hash;
        let (written, follow_up) =
            self.write_with(key, found, payload, (expiry, intent), Room::Asked)?;
        if is_hash && written.is_there() {
            self.schedule_fields_of(key);
        }
        self.record_written(key, written, follow_up);
        Ok(())
    }

    /// Adds tags, a sliding span or a first stamp to a key of any type. Returns how many tags are new.
    pub fn annotate(&mut self, key: &Key<'_>, annotations: Annotations<'_>) -> usize {
        let Some(found) = self.find_live(key) else { return 0 };
        let (expiry, before) = (self.entry(found).expiry(), self.entry(found).trailer());
        let mut trailer = before.clone();
        self.caching.annotate(key, &mut trailer, annotations);
        if annotations.is_versioned && trailer.stamp.is_none() {
            trailer.stamp = Some(self.next_stamp(key.slot));
        }
        if trailer != before {
            self.replace_metadata(key, found, expiry, &trailer);
        }
        if trailer.records != before.records || trailer.attributes != before.attributes {
            self.publish_annotation(key);
        }
        trailer.records.len() - before.records.len()
    }

    /// Replaces the expiry and the metadata of a key. Its watchers see that as a change.
    pub(super) fn replace_metadata(
        &mut self,
        key: &Key<'_>,
        found: Found,
        expiry: Option<Due>,
        trailer: &Trailer,
    ) {
        self.rewrite(key, found, expiry, trailer);
        self.caching.lent.revoke(key);
        self.record(&Effect::Expire { key: (*key).into(), expiry });
        self.record_metadata(key, found);
    }

    /// Sets the expiry of a key that has extras. It is fixed from then on, unless the key's class slides.
    pub(crate) fn set_expiry_with_extras(
        &mut self,
        key: &Key<'_>,
        found: Found,
        mut expiry: Option<Due>,
    ) {
        let mut trailer = self.entry(found).trailer();
        trailer.attributes.sliding_ms = None;
        trailer.attributes.marks.remove(Marks::STALE);
        if let Some(class) = self.caching.class_of(self.entry(found)) {
            expiry = self.expiry_in(class, expiry, &mut trailer);
        }
        self.replace_metadata(key, found, expiry, &trailer);
    }

    /// Whether a write of this entry, or of a new key, has to be planned.
    #[inline(always)]
    pub(crate) fn needs_plan(&self, found: Option<Found>) -> bool {
        self.caching.affects_writes() | self.context.traces.updated
            || found.is_some_and(|it| self.entry(it).header().has_trailer())
    }

    /// Whether a plain write would leave the trailer as it is, because that only names the key's class.
    #[inline]
    pub(crate) fn keeps_trailer(&self, key: &Key<'_>, found: Found) -> bool {
        let (entry, policy) = (self.entry(found), &self.caching.policy);
        if policy.keeps_updated || self.context.traces.updated || self.context.is_replaying {
            return false;
        }
        let Some((index, class)) = policy.classes.find(key.bytes) else {
            return !entry.header().has_trailer();
        };
        let attributes = Attributes {
            marks: if class.is_kept { Marks::KEPT } else { Marks::empty() },
            ..Attributes::default()
        };
        class.only_marks()
            && class.regions == RegionMode::Local
            && entry.stamp().is_none()
            && entry.extras().records().len() == 1
            && entry.extras().attributes() == attributes
            && self.caching.class_of(entry) == Some(index)
    }

    /// The key's class, if that travels and a plain write would change nothing in the trailer but the dot.
    #[inline]
    pub(crate) fn class_that_keeps_layout(
        &self,
        key: &Key<'_>,
        found: Found,
    ) -> Option<ClassIndex> {
        let (entry, (index, class)) = (self.entry(found), self.classes().find(key.bytes)?);
        let (extras, is_copied) = (entry.extras(), class.regions == RegionMode::Copy);
        let attributes = Attributes {
            marks: if class.is_kept { Marks::KEPT } else { Marks::empty() },
            incarnation: if is_copied { Some(extras.incarnation()?) } else { None },
            ..Attributes::default()
        };
        let is_special = self.keeps_updated()
            | self.context.traces.updated
            | self.context.is_replaying
            | self.is_excerpt()
            | self.context.is_quiet;
        (!is_special
            && class.regions != RegionMode::Local
            && class.only_marks()
            && entry.stamp().is_some() == is_copied
            && extras.records().len() == 1
            && extras.attributes() == attributes
            && self.caching.class_of(entry) == Some(index))
        .then_some(index)
    }

    /// Renews the metadata of a key whose value has been changed in place.
    #[inline]
    pub(crate) fn renew_metadata(&mut self, key: &Key<'_>, found: Found) -> FollowUp {
        if !self.needs_plan(Some(found)) || self.context.is_replaying {
            return FollowUp::default();
        }
        let (expiry, trailer, follow_up) = self.plan(key, Some(found), Expiry::Keep, Intent::PLAIN);
        self.rewrite(key, found, expiry, &trailer);
        follow_up
    }

    /// Decides the expiry and the trailer of a write from its intent and its class. `old` is the trailer of `found`.
    pub(crate) fn plan_metadata(
        &mut self,
        key: &Key<'_>,
        (found, old): (Option<Found>, &Trailer),
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Plan {
        let given = expiry.or_kept(found.and_then(|found| self.entry(found).expiry()));
        let is_kept = expiry == Expiry::Keep && found.is_some();
        let marked = |stamp, marks| Trailer {
            stamp,
            attributes: Attributes { marks, ..Attributes::default() },
            ..Trailer::default()
        };
        let fixed = |trailer| Plan { expiry: given, trailer, is_new: false, shared_class: None };
        let (mut trailer, annotations) = match intent {
            Intent::Lock(token) => return fixed(marked(Some(token), Marks::INTERNAL)),
            Intent::RateLimit => {
                let has_class = self.classes().find(key.bytes).is_some();
                let stamp = old.stamp.map(|_| self.next_stamp(key.slot));
                return fixed(marked(
                    stamp,
                    if has_class { Marks::UNCLASSED } else { Marks::empty() },
                ));
            }
            Intent::Exact(metadata) => {
                // A replica keeps the old stamp unless it is told otherwise.
                let is_new = old.stamp.is_some() && !self.context.is_replaying;
                return Plan { is_new, ..fixed(self.trailer_from(key, metadata)) };
            }
            Intent::Carried(metadata) => (self.trailer_from(key, metadata), None),
            Intent::Annotated(annotations) if is_kept => (old.clone(), Some(annotations)),
            Intent::Annotated(annotations) => {
                (marked(old.stamp, Marks::empty()), Some(annotations))
            }
        };
        if self.context.is_replaying {
            // Whatever else the key has follows in a separate effect.
            return fixed(trailer);
        }
        let class_record = old.records.first().filter(|it| self.caching.tags.is_of_class(**it));
        if let Some(annotations) = annotations {
            if !is_kept {
                // The class is nearly always the same, which saves a lookup of its record.
                trailer.records.extend(class_record.copied());
                trailer.attributes.created = old.attributes.created;
            }
            self.caching.annotate(key, &mut trailer, annotations);
        } else {
            trailer.attributes.marks.remove(Marks::INTERNAL);
        }
        let former_class = trailer.records.first().and_then(|it| self.caching.tags.class(*it));
        let class = self.caching.classify(key, &mut trailer);
        let is_versioned = annotations.is_some_and(|it| it.is_versioned);
        let shared_class = self.renew_version(key, &mut trailer, (class, old), is_versioned);
        let is_settled = is_kept || (annotations.is_none() && class == former_class);
        let expiry = match class {
            None => given,
            Some(class) if is_settled => capped(&self.classes().all()[class], given, self.now),
            Some(class) => {
                let ttl_ms = self.classes().all()[class].ttl_ms;
                let expiry = self.expiry_in(
                    class,
                    given.or((ttl_ms > 0).then(|| Due::after(ttl_ms, self.now))),
                    &mut trailer,
                );
                self.cap_if_suspect(key, expiry, &mut trailer)
            }
        };
        let is_carried = matches!(intent, Intent::Carried(Some(_)));
        let is_new = is_carried
            || expiry != given
            || (shared_class.is_none() && trailer != *old)
            || (!is_kept && trailer.has_extras());
        Plan { expiry, trailer, is_new, shared_class }
    }

    fn trailer_from(&mut self, key: &Key<'_>, metadata: Option<&Metadata>) -> Trailer {
        metadata
            .map(|it| self.trailer_of(key.slot, it.stamp, it.attributes, &it.tags))
            .unwrap_or_default()
    }

    /// Renews the stamp. Returns the class if it is shared with other regions, which may add a dot.
    #[inline]
    fn renew_version(
        &mut self,
        key: &Key<'_>,
        trailer: &mut Trailer,
        (class, old): (Option<ClassIndex>, &Trailer),
        is_versioned: bool,
    ) -> Option<ClassIndex> {
        trailer.attributes.incarnation = None;
        let is_wanted = is_versioned || old.stamp.is_some();
        let travels = |it: &ClassIndex| {
            self.caching.has_regions() && self.classes().all()[*it].regions != RegionMode::Local
        };
        let Some(index) = class.filter(travels) else {
            self.renew_stamp(key, trailer, class, is_wanted);
            return None;
        };
        let Class { regions, has_versions, .. } = self.classes().all()[index];
        // A key that has a stamp only for its dot spends no bytes on the time of its creation.
        if regions != RegionMode::Copy
            || has_versions
            || is_versioned
            || self.keeps_updated()
            || self.context.traces.updated
        {
            self.renew_stamp(key, trailer, class, is_wanted);
        }
        Some(index)
    }

    pub(crate) fn renew_stamp(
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
            || self.context.traces.updated
        {
            let (stamp, created) = (
                self.next_stamp(key.slot),
                trailer.attributes.created.or(trailer.stamp.map(Stamp::time)),
            );
            trailer.attributes.created = created.filter(|it| *it != stamp.time());
            trailer.stamp = Some(stamp);
        }
    }

    /// Applies a class's `ttl-max`, `jitter`, `sliding` and `stale` to a new expiry.
    fn expiry_in(
        &mut self,
        class: ClassIndex,
        given: Option<Due>,
        trailer: &mut Trailer,
    ) -> Option<Due> {
        let class = &self.caching.policy.classes.all()[class];
        let (given_ms, most) =
            (given.map(|at| at.left_ms(self.now)), Some(class.ttl_ms_max).filter(|it| *it > 0));
        let mut ms = given_ms.into_iter().chain(most).min()?;
        if ms == 0 {
            return given;
        }
        if class.jitter_percent > 0 {
            ms -= self.rng.u64(..=(ms - 1).saturating_mul(class.jitter_percent.into()) / 100);
        }
        if class.is_sliding || trailer.attributes.sliding_ms.is_some() {
            trailer.attributes.sliding_ms = Some(u32::try_from(ms).unwrap_or(u32::MAX));
            self.caching.has_had_sliding = true;
        }
        ms = ms.saturating_add(class.stale_ms);
        if given_ms == Some(ms) { given } else { Some(Due::after(ms, self.now)) }
    }
}

/// Applies a class's `ttl-max` to an expiry that a key already has.
fn capped(class: &Class, expiry: Option<Due>, now: Now) -> Option<Due> {
    let most = class.ttl_ms_max + class.stale_ms;
    let is_too_late = class.ttl_ms_max > 0 && expiry.is_none_or(|at| at.left_ms(now) > most);
    if is_too_late { Some(Due::after(most, now)) } else { expiry }
}

impl Caching {
    fn annotate(&mut self, key: &Key<'_>, trailer: &mut Trailer, annotations: Annotations<'_>) {
        if self.tags.has_unused() {
            // Writes free records faster than they make them.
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
        if annotations.sliding_ms.is_some() {
            (trailer.attributes.sliding_ms, self.has_had_sliding) = (annotations.sliding_ms, true);
        }
    }

    /// Gives a trailer the tags and the marks of its key's class, and returns that class.
    pub(crate) fn classify(&mut self, key: &Key<'_>, trailer: &mut Trailer) -> Option<ClassIndex> {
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
}

fn add_record(trailer: &mut Trailer, record: RecordId) {
    if !trailer.records.contains(&record) {
        // A key that is renamed again and again collects the tags that its classes derive from each name.
        trailer.records.truncate(ENTRY_TAGS_MAX - 1);
        trailer.records.push(record);
    }
}
