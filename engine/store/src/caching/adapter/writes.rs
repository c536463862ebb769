//! This module decides the expiry and the metadata that a write gives its key.
//!
//! A key keeps a stamp until it is removed. Its tags and its sliding span stay through the writes that keep its expiry.

use ringlane_base::{Due, Now};
use ringlane_entries::classes::ClassIndex;
use ringlane_entries::classes::class::{Class, RegionMode};
use ringlane_entries::metadata::{Annotations, Attributes, Intent, Marks, Metadata};
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Found, IfFull, Payload};

use crate::store::{FollowUp, Store};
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
            self.write_with(key, found, payload, (expiry, intent), IfFull::Asked)?;
        if is_hash && written.is_there() {
            self.entries.schedule_fields_of(key);
        }
        self.record_written(key, written, follow_up);
        Ok(())
    }

    /// Adds tags, a sliding span or a first stamp to a key of any type. Returns how many tags are new.
    pub fn annotate(&mut self, key: &Key<'_>, annotations: Annotations<'_>) -> usize {
        let Some(found) = self.find_live(key) else { return 0 };
        let (expiry, before) = (self.entry(found).expiry(), self.entry(found).trailer());
        let mut trailer = before.clone();
        self.entries.add_annotations(key, &mut trailer, annotations);
        if annotations.is_versioned && trailer.stamp.is_none() {
            trailer.stamp = Some(self.entries.next_stamp(key.slot));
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
    pub(crate) fn replace_metadata(
        &mut self,
        key: &Key<'_>,
        found: Found,
        expiry: Option<Due>,
        trailer: &Trailer,
    ) {
        self.rewrite(key, found, expiry, trailer);
        self.caching.lent.revoke(key);
        self.entries.record(&Effect::Expire { key: (*key).into(), expiry });
        self.entries.record_metadata(key, found);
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
        if let Some(class) = self.class_of(self.entry(found)) {
            expiry = self.expiry_in(class, expiry, &mut trailer);
        }
        self.replace_metadata(key, found, expiry, &trailer);
    }

    /// Whether a plain write would leave the trailer as it is, because that only names the key's class.
    #[inline]
    pub(crate) fn keeps_trailer(&self, key: &Key<'_>, found: Found) -> bool {
        let entry = self.entry(found);
        if self.keeps_updated() || self.context().traces.updated || self.context().is_replaying {
            return false;
        }
        let Some((index, class)) = self.classes().find(key.bytes) else {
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
            && self.class_of(entry) == Some(index)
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
            | self.context().traces.updated
            | self.context().is_replaying
            | self.is_excerpt()
            | self.context().is_quiet;
        (!is_special
            && class.regions != RegionMode::Local
            && class.only_marks()
            && entry.stamp().is_some() == is_copied
            && extras.records().len() == 1
            && extras.attributes() == attributes
            && self.class_of(entry) == Some(index))
        .then_some(index)
    }

    /// Renews the metadata of a key whose value has been changed in place.
    #[inline]
    pub(crate) fn renew_metadata(&mut self, key: &Key<'_>, found: Found) -> FollowUp {
        if !self.needs_plan(Some(found)) || self.context().is_replaying {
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
                let stamp = old.stamp.map(|_| self.entries.next_stamp(key.slot));
                return fixed(marked(
                    stamp,
                    if has_class { Marks::UNCLASSED } else { Marks::empty() },
                ));
            }
            Intent::Exact(metadata) => {
                // A replica keeps the old stamp unless it is told otherwise.
                let is_new = old.stamp.is_some() && !self.context().is_replaying;
                return Plan { is_new, ..fixed(self.trailer_from(key, metadata)) };
            }
            Intent::Carried(metadata) => (self.trailer_from(key, metadata), None),
            Intent::Annotated(annotations) if is_kept => (old.clone(), Some(annotations)),
            Intent::Annotated(annotations) => {
                (marked(old.stamp, Marks::empty()), Some(annotations))
            }
        };
        if self.context().is_replaying {
            // Whatever else the key has follows in a separate effect.
            return fixed(trailer);
        }
        let class_record = old.records.first().filter(|it| self.entries.tags().is_of_class(**it));
        if let Some(annotations) = annotations {
            if !is_kept {
                // The class is nearly always the same, which saves a lookup of its record.
                trailer.records.extend(class_record.copied());
                trailer.attributes.created = old.attributes.created;
            }
            self.entries.add_annotations(key, &mut trailer, annotations);
        } else {
            trailer.attributes.marks.remove(Marks::INTERNAL);
        }
        let former_class = trailer.records.first().and_then(|it| self.entries.tags().class(*it));
        let class = self.entries.classify(key, &mut trailer);
        let is_versioned = annotations.is_some_and(|it| it.is_versioned);
        let shared_class = self.renew_version(key, &mut trailer, (class, old), is_versioned);
        let is_settled = is_kept || (annotations.is_none() && class == former_class);
        let expiry = match class {
            None => given,
            Some(class) if is_settled => capped(&self.classes().all()[class], given, self.now()),
            Some(class) => {
                let ttl_ms = self.classes().all()[class].ttl_ms;
                let expiry = self.expiry_in(
                    class,
                    given.or((ttl_ms > 0).then(|| Due::after(ttl_ms, self.now()))),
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
            .map(|it| self.entries.trailer_of(key.slot, it.stamp, it.attributes, &it.tags))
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
            self.has_regions() && self.classes().all()[*it].regions != RegionMode::Local
        };
        let Some(index) = class.filter(travels) else {
            self.entries.renew_stamp(key, trailer, class, is_wanted);
            return None;
        };
        let Class { regions, has_versions, .. } = self.classes().all()[index];
        // A key that has a stamp only for its dot spends no bytes on the time of its creation.
        if regions != RegionMode::Copy
            || has_versions
            || is_versioned
            || self.keeps_updated()
            || self.context().traces.updated
        {
            self.entries.renew_stamp(key, trailer, class, is_wanted);
        }
        Some(index)
    }

    /// Applies a class's `ttl-max`, `jitter`, `sliding` and `stale` to a new expiry.
    fn expiry_in(
        &mut self,
        class: ClassIndex,
        given: Option<Due>,
        trailer: &mut Trailer,
    ) -> Option<Due> {
        let Class { ttl_ms_max, jitter_percent, is_sliding, stale_ms, .. } =
            self.classes().all()[class];
        let (given_ms, most) =
            (given.map(|at| at.left_ms(self.now())), Some(ttl_ms_max).filter(|it| *it > 0));
        let mut ms = given_ms.into_iter().chain(most).min()?;
        if ms == 0 {
            return given;
        }
        if jitter_percent > 0 {
            ms -= self.entries.rng().u64(..=(ms - 1).saturating_mul(jitter_percent.into()) / 100);
        }
        if is_sliding || trailer.attributes.sliding_ms.is_some() {
            trailer.attributes.sliding_ms = Some(u32::try_from(ms).unwrap_or(u32::MAX));
            self.entries.note_sliding();
        }
        ms = ms.saturating_add(stale_ms);
        if given_ms == Some(ms) { given } else { Some(Due::after(ms, self.now())) }
    }
}

/// Applies a class's `ttl-max` to an expiry that a key already has.
fn capped(class: &Class, expiry: Option<Due>, now: Now) -> Option<Due> {
    let most = class.ttl_ms_max + class.stale_ms;
    let is_too_late = class.ttl_ms_max > 0 && expiry.is_none_or(|at| at.left_ms(now) > most);
    if is_too_late { Some(Due::after(most, now)) } else { expiry }
}
