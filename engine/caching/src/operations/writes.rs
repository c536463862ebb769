//! This module decides the expiry and the metadata that a write gives its key.
//!
//! A key keeps a stamp until it is removed. Its tags, flags and sliding span stay through the writes that keep its expiry.

use ringlane_base::{Due, Now};
use ringlane_entries::classes::ClassIndex;
use ringlane_entries::classes::class::{Class, RegionMode};
use ringlane_entries::metadata::{Attributes, Intent, Marks, Metadata};
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Effect, Entries, Expiry, Found, Key};

use crate::{Caching, Host};

/// The expiry and the trailer that a write gives its key.
pub struct Plan {
    pub expiry: Option<Due>,
    pub trailer: Trailer,
    /// A replica cannot derive them from the effect of the write.
    pub is_new: bool,
    /// The key's class, if other regions share it. The trailer then lacks its dot, and has not been compared with the old one.
    pub shared_class: Option<ClassIndex>,
}

impl Caching {
    /// Decides the expiry and the trailer of a write from its intent and its class. `old` is the trailer of `found`.
    pub fn plan_metadata(
        &mut self,
        entries: &mut Entries,
        key: &Key<'_>,
        found: Option<Found>,
        old: &Trailer,
        expiry: Expiry,
        intent: Intent<'_>,
    ) -> Plan {
        let given = expiry.or_kept(found.and_then(|found| entries.entry(found).expiry()));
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
                let has_class = entries.classes().find(key.bytes).is_some();
                let stamp = old.stamp.map(|_| entries.next_stamp(key.slot));
                return fixed(marked(
                    stamp,
                    if has_class { Marks::UNCLASSED } else { Marks::empty() },
                ));
            }
            Intent::Exact(metadata) => {
                // A replica keeps the old stamp unless it is told otherwise.
                let is_new = old.stamp.is_some() && !entries.context().is_replaying;
                return Plan { is_new, ..fixed(trailer_from(entries, key, metadata)) };
            }
            Intent::Carried(metadata) => (trailer_from(entries, key, metadata), None),
            Intent::Annotated(annotations) if is_kept => (old.clone(), Some(annotations)),
            Intent::Annotated(annotations) => {
                (marked(old.stamp, Marks::empty()), Some(annotations))
            }
        };
        if entries.context().is_replaying {
            // Whatever else the key has follows in a separate effect.
            return fixed(trailer);
        }
        let class_record = old.records.first().filter(|it| entries.tags().is_of_class(**it));
        if let Some(annotations) = annotations {
            if !is_kept {
                // The class is nearly always the same, which saves a lookup of its record.
                trailer.records.extend(class_record.copied());
                trailer.attributes.created = old.attributes.created;
            }
            entries.add_annotations(key, &mut trailer, annotations);
        } else {
            trailer.attributes.marks.remove(Marks::INTERNAL);
        }
        let former_class = trailer.records.first().and_then(|it| entries.tags().class(*it));
        let class = entries.classify(key, &mut trailer);
        let is_versioned = annotations.is_some_and(|it| it.is_versioned);
        let shared_class = renew_version(entries, key, &mut trailer, class, old, is_versioned);
        let is_settled = is_kept || (annotations.is_none() && class == former_class);
        let expiry = match class {
            None => given,
            Some(class) if is_settled => {
                capped(&entries.classes().all()[class], given, entries.now())
            }
            Some(class) => {
                let ttl_ms = entries.classes().all()[class].ttl_ms;
                let expiry = expiry_in(
                    entries,
                    class,
                    given.or((ttl_ms > 0).then(|| Due::after(ttl_ms, entries.now()))),
                    &mut trailer,
                );
                self.cap_if_suspect(entries, key, expiry, &mut trailer)
            }
        };
        let is_carried = matches!(intent, Intent::Carried(Some(_)));
        let is_new = is_carried
            || expiry != given
            || (shared_class.is_none() && trailer != *old)
            || (!is_kept && trailer.has_extras());
        Plan { expiry, trailer, is_new, shared_class }
    }
}

/// Replaces the expiry and the metadata of a key. Its watchers see that as a change.
#[inline(never)]
pub fn replace_metadata(
    store: &mut impl Host,
    key: &Key<'_>,
    found: Found,
    expiry: Option<Due>,
    trailer: &Trailer,
) {
    store.rewrite(key, found, expiry, trailer);
    store.caching_mut().hot_copies.revoke(key);
    store.entries_mut().record(&Effect::Expire { key: (*key).into(), expiry });
    store.entries_mut().record_metadata(key, found);
}

/// Sets the expiry of a key that has extras. It is fixed from then on, unless the key's class slides.
#[inline(never)]
pub fn set_expiry_with_extras(
    store: &mut impl Host,
    key: &Key<'_>,
    found: Found,
    mut expiry: Option<Due>,
) {
    let mut trailer = store.entry(found).trailer();
    trailer.attributes.sliding_ms = None;
    trailer.attributes.marks.remove(Marks::STALE);
    if let Some(class) = store.class_of(store.entry(found)) {
        expiry = expiry_in(store.entries_mut(), class, expiry, &mut trailer);
    }
    replace_metadata(store, key, found, expiry, &trailer);
}

/// Whether a plain write would leave the trailer as it is, because that only names the key's class.
#[inline]
pub fn keeps_trailer(entries: &Entries, key: &Key<'_>, found: Found) -> bool {
    let entry = entries.entry(found);
    if entries.keeps_updated()
        || entries.context().access_options.records_write_time
        || entries.context().is_replaying
    {
        return false;
    }
    let Some((index, class)) = entries.classes().find(key.bytes) else {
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
        && entries.class_of(entry) == Some(index)
}

/// The key's class, if that travels and a plain write would change nothing in the trailer but the dot.
#[inline]
pub fn class_that_keeps_layout(
    entries: &Entries,
    key: &Key<'_>,
    found: Found,
) -> Option<ClassIndex> {
    let (entry, (index, class)) = (entries.entry(found), entries.classes().find(key.bytes)?);
    let (extras, is_copied) = (entry.extras(), class.regions == RegionMode::Copy);
    let attributes = Attributes {
        marks: if class.is_kept { Marks::KEPT } else { Marks::empty() },
        incarnation: if is_copied { Some(extras.incarnation()?) } else { None },
        ..Attributes::default()
    };
    let is_special = entries.keeps_updated()
        | entries.context().access_options.records_write_time
        | entries.context().is_replaying
        | entries.is_scratch()
        | entries.context().is_quiet;
    (!is_special
        && class.regions != RegionMode::Local
        && class.only_marks()
        && entry.stamp().is_some() == is_copied
        && extras.records().len() == 1
        && extras.attributes() == attributes
        && entries.class_of(entry) == Some(index))
    .then_some(index)
}

fn trailer_from(entries: &mut Entries, key: &Key<'_>, metadata: Option<&Metadata>) -> Trailer {
    metadata.map_or_default(|it| entries.trailer_of(key.slot, it.stamp, it.attributes, &it.tags))
}

/// Renews the stamp. Returns the class if it is shared with other regions, which may add a dot.
#[inline]
fn renew_version(
    entries: &mut Entries,
    key: &Key<'_>,
    trailer: &mut Trailer,
    class: Option<ClassIndex>,
    old: &Trailer,
    is_versioned: bool,
) -> Option<ClassIndex> {
    trailer.attributes.incarnation = None;
    let is_wanted = is_versioned || old.stamp.is_some();
    let travels = |it: &ClassIndex| {
        entries.has_regions() && entries.classes().all()[*it].regions != RegionMode::Local
    };
    let Some(index) = class.filter(travels) else {
        entries.renew_stamp(key, trailer, class, is_wanted);
        return None;
    };
    let Class { regions, has_versions, .. } = entries.classes().all()[index];
    // A key that has a stamp only for its dot spends no bytes on the time of its creation.
    if regions != RegionMode::Copy
        || has_versions
        || is_versioned
        || entries.keeps_updated()
        || entries.context().access_options.records_write_time
    {
        entries.renew_stamp(key, trailer, class, is_wanted);
    }
    Some(index)
}

/// Applies a class's `ttl-max`, `jitter`, `sliding` and `stale` to a new expiry.
fn expiry_in(
    entries: &mut Entries,
    class: ClassIndex,
    given: Option<Due>,
    trailer: &mut Trailer,
) -> Option<Due> {
    let Class { ttl_ms_max, jitter_percent, is_sliding, stale_ms, .. } =
        entries.classes().all()[class];
    let (given_ms, most) =
        (given.map(|at| at.left_ms(entries.now())), Some(ttl_ms_max).filter(|it| *it > 0));
    let mut ms = given_ms.into_iter().chain(most).min()?;
    if ms == 0 {
        return given;
    }
    if jitter_percent > 0 {
        ms -= entries.rng().u64(..=(ms - 1).saturating_mul(jitter_percent.into()) / 100);
    }
    if is_sliding || trailer.attributes.sliding_ms.is_some() {
        trailer.attributes.sliding_ms = Some(u32::try_from(ms).unwrap_or(u32::MAX));
        entries.note_sliding();
    }
    ms = ms.saturating_add(stale_ms);
    if given_ms == Some(ms) { given } else { Some(Due::after(ms, entries.now())) }
}

/// Applies a class's `ttl-max` to an expiry that a key already has.
fn capped(class: &Class, expiry: Option<Due>, now: Now) -> Option<Due> {
    let most = class.ttl_ms_max + class.stale_ms;
    let is_too_late = class.ttl_ms_max > 0 && expiry.is_none_or(|at| at.left_ms(now) > most);
    if is_too_late { Some(Due::after(most, now)) } else { expiry }
}
