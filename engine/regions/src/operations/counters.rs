//! This module keeps the record of a counter and the total in its entry in step. Commands change the entry, and the
//! record follows. Merges and resets change the record, and the entry follows.

use std::collections::BTreeSet;

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Clock, Due, Millis, Shard};
use ringlane_entries::classes::ClassUses;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::{Change, Subject};
use ringlane_entries::metadata::{Attributes, Dot, Stamp};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{
    Entries, Entry, Expiry, Found, IfFull, Key, NoticeClasses, OwnedKey, Payload, Removal,
};

use crate::counters::{Counter, Deadline, Properties, TAGS_BYTES_MAX};
use crate::format::{Content, State};
use crate::operations::merge::accepts;
use crate::operations::replication::keep_record;
use crate::vector::VersionVector;
use crate::{Host, Regions};

impl Regions {
    fn counter(&self, key: &Key<'_>) -> Counter {
        self.record_of(Subject::Counter, key).map_or_default(|it| decode(it.content.record_bytes()))
    }
}

/// Brings a counter's record up to date with its entry, and publishes it. `Change::Counted` does nothing if they
/// agree. An entry that is no integer counts as absent.
pub(crate) fn publish_counter(store: &mut impl Host, key: &Key<'_>, change: Change) {
    let mut counter = store.regions().counter(key);
    let entry = store
        .find_entry(key)
        .map(|it| it.1)
        .filter(|it| store.region_mode_of(*it) == RegionMode::Sum);
    let Some((entry, total)) = entry
        .and_then(|it| Some((it, store.value_of(it, &mut PlainBuffer::default())?.integer()?)))
    else {
        return delete_counter(store, key, counter);
    };
    let before = counter.total();
    let (replaces, sets_properties) = match change {
        Change::Counted if before == Some(total) => return,
        Change::Counted => (false, before.is_none()),
        Change::Annotated => (false, true),
        Change::Created | Change::Changed | Change::Deleted => (true, true),
    };
    if let (None, Some(dot)) = (before, entry.dot()) {
        counter.add_copied(dot, total);
    }
    let properties = sets_properties.then(|| properties_of(store, entry));
    change_counter(store, key, &mut counter, |counter, dot| {
        if replaces {
            counter.delete(dot);
        }
        if let Some(properties) = properties {
            counter.properties = Properties { dot, ..properties };
        }
        counter.set_total(total, dot);
    });
    if counter.total() != Some(total) {
        // It has lost a cell to the limit.
        write_total(store, key, &mut counter, false);
    }
}

/// Deletes the cells of a counter whose entry is about to go without a command, as at its expiry.
#[inline]
pub fn retire_counter(store: &mut impl Host, found: Found) {
    if let Some(key) = counter_at(store, found) {
        delete_counter(store, &key.as_key(), store.regions().counter(&key.as_key()));
    }
}

/// Publishes what an entry has counted before its class or its region made it a counter.
#[inline(never)]
pub fn adopt_counter(store: &mut impl Host, found: Found) -> bool {
    let key = counter_at(store, found);
    key.inspect(|key| publish_counter(store, &key.as_key(), Change::Counted)).is_some()
}

/// The key of an entry, if this store publishes it as a counter.
#[inline]
fn counter_at(entries: &Entries, found: Found) -> Option<OwnedKey> {
    if !entries.classes().uses(ClassUses::SUMS)
        || !entries.has_regions()
        || entries.context().is_replaying
        || entries.is_scratch()
    {
        return None;
    }
    let entry =
        Some(entries.entry(found)).filter(|it| entries.region_mode_of(*it) == RegionMode::Sum)?;
    Some(entries.key(entries.database_of(entry)?, entry.key()).into())
}

/// Joins a valid counter from another region, and returns whether that has changed anything. Cells up to `floor`
/// count as evicted, unless this region has them too.
pub(crate) fn merge_counter(
    store: &mut impl Host,
    key: &Key<'_>,
    content: &[u8],
    floor: Option<Stamp>,
    sender_seen: &VersionVector,
) -> bool {
    let mut received = decode(content);
    if let Deadline::Span(ms) = &mut received.properties.deadline {
        *ms = ms.saturating_add(store.now().wall.0);
    }
    let is_accepted = settle_counter(store, key);
    let needs_request = floor.is_some_and(|floor| {
        let own = store.regions().counter(key);
        received.evict(floor, |id| own.has_live_cell(id))
    });
    let is_dropped = received.total().is_some()
        && !(is_accepted && make_room_for_counter(store, key, content.len()));
    if is_dropped {
        received.evict(Stamp(u64::MAX), |_| false);
        store.regions_mut().stats.dropped += 1;
    }
    let before = store.regions().counter(key);
    let is_lacking = !is_dropped && before.has_cell_lost_by(&received, sender_seen);
    let mut counter = before.clone();
    let is_requested = counter.join(received, store.regions().forgotten(Shard::of(key.slot)));
    if needs_request {
        change_counter(store, key, &mut counter, Counter::request);
    } else if is_requested || is_lacking {
        change_counter(store, key, &mut counter, |_, _| ());
    } else if counter == before {
        return false;
    } else {
        keep_counter(store, key, &counter);
        if store.regions().record_of(Subject::Counter, key).is_none() && counter.total().is_some() {
            // A flush hides all records with older dots.
            change_counter(store, key, &mut counter, |_, _| ());
        }
    }
    let has_new_properties =
        counter.properties.dot != before.properties.dot || before.total().is_none();
    if is_accepted
        && (counter.total() != before.total() || (has_new_properties && counter.total().is_some()))
    {
        write_total(store, key, &mut counter, has_new_properties);
    }
    true
}

/// Evicts the cells of a counter up to this stamp, except the `common` ones, and returns whether its total has changed.
/// Its slot must not be pinned.
pub(crate) fn reset_counter(
    store: &mut impl Host,
    key: &Key<'_>,
    horizon: Stamp,
    common: &BTreeSet<Dot>,
) -> bool {
    if !settle_counter(store, key) {
        return false;
    }
    let mut counter = store.regions().counter(key);
    let before = counter.total();
    if counter.evict(horizon, |id| common.contains(&id)) {
        change_counter(store, key, &mut counter, Counter::request);
        write_total(store, key, &mut counter, false);
    }
    counter.total() != before
}

/// The content with which a counter's record goes to another region.
pub(crate) fn outgoing_counter(entries: &Entries, state: &State<'_>) -> Vec<u8> {
    let mut counter = decode(state.content.record_bytes());
    if let Deadline::Span(ms) = &mut counter.properties.deadline {
        let key = entries.key(state.key.database, state.key.bytes);
        let expiry = entries
            .has_database(key.database)
            .then(|| entries.find_entry(&key)?.1.expiry())
            .flatten();
        *ms = expiry.unwrap_or(Due::at(Millis(*ms))).left_ms(entries.now());
    }
    bytes_of(&counter)
}

/// Expires the key if it is due, and makes its record agree with it. Returns false if the key is no counter here.
fn settle_counter(store: &mut impl Host, key: &Key<'_>) -> bool {
    let is_counter = accepts(store, key, RegionMode::Sum);
    if is_counter {
        store.find_live(key);
        publish_counter(store, key, Change::Counted);
    }
    is_counter
}

/// A counter that exists always has room, so that its total stays exact.
fn make_room_for_counter(store: &mut impl Host, key: &Key<'_>, content_bytes: usize) -> bool {
    let is_class_full = store
        .classes()
        .find(key.bytes)
        .is_some_and(|it| store.write_policy().full_classes.has(it.0));
    store.exists(key)
        || (!is_class_full
            && !store.refuses_writes()
            && store.make_room(0, 2 * key.bytes.len() + content_bytes, 1).is_ok())
}

fn keep_counter(store: &mut impl Host, key: &Key<'_>, counter: &Counter) {
    let bytes = bytes_of(counter);
    let content = Content::Counter(&bytes);
    let state =
        State { subject: Subject::Counter, key: (*key).into(), dot: counter.dot(), content };
    keep_record(store, Shard::of(key.slot), &state);
}

/// Changes a counter under a new dot, and stores and publishes it.
fn change_counter(
    store: &mut impl Host,
    key: &Key<'_>,
    counter: &mut Counter,
    change: impl FnOnce(&mut Counter, Dot),
) {
    let dot = store.with_regions(|regions, entries| regions.next_dot(entries, key.slot));
    change(counter, dot);
    counter.note_change(dot);
    counter.prune(store.regions().forgotten(Shard::of(key.slot)));
    keep_counter(store, key, counter);
    let (regions, entries) = store.parts();
    regions.announce(entries, Subject::Counter, key, dot);
}

#[inline(never)]
fn delete_counter(store: &mut impl Host, key: &Key<'_>, mut counter: Counter) {
    if counter.total().is_some() {
        change_counter(store, key, &mut counter, Counter::delete);
    }
}

/// The properties of an entry, without a dot.
fn properties_of(entries: &Entries, entry: Entry<'_>) -> Properties {
    let deadline = entry.expiry().map_or(Deadline::Never, |at| match at.clock() {
        Clock::Wall => Deadline::At(at.time().0),
        Clock::Steady => Deadline::Span(at.wall(entries.now()).0),
    });
    let mut tags = entries.tags_beside_class(entry);
    if let Some(head) = tags.get(..=TAGS_BYTES_MAX) {
        tags.truncate(head.iter().rposition(|byte| *byte == b',').unwrap_or(0));
    }
    Properties { dot: Dot::default(), deadline, sliding_ms: entry.extras().sliding_ms(), tags }
}

/// Gives the entry the total of a stored counter, and also its properties if they are new.
fn write_total(
    store: &mut impl Host,
    key: &Key<'_>,
    counter: &mut Counter,
    has_new_properties: bool,
) {
    let Some(total) = counter.total() else {
        if store.quietly_if(true, |store| store.remove(key, Removal::Deleted)) {
            store.entries_mut().notify(NoticeClasses::GENERIC, "del", key);
        }
        return;
    };
    let found = store.find(key);
    let mut trailer = found.map_or_default(|it| store.entry(it).trailer());
    let mut expiry = Expiry::Keep;
    if has_new_properties {
        let Properties { deadline, sliding_ms, ref tags, .. } = counter.properties;
        let attributes =
            Attributes { sliding_ms, created: trailer.attributes.created, ..Attributes::default() };
        trailer = store.entries_mut().trailer_of(key.slot, trailer.stamp, attributes, tags);
        expiry = match deadline {
            Deadline::Never => Expiry::Never,
            Deadline::At(ms) => Expiry::At(Due::at(Millis(ms))),
            Deadline::Span(ms) => {
                Expiry::At(Due::after(Millis(ms).since(store.now().wall), store.now()))
            }
        };
    }
    trailer.attributes.incarnation = None;
    let class = store.entries_mut().classify(key, &mut trailer);
    store.entries_mut().renew_stamp(key, &mut trailer, class, false);
    let written = store.encode_and_store(
        key,
        found,
        Payload::Integer(total),
        expiry,
        Some(&trailer),
        IfFull::Exceed,
    );
    let written = written.expect("the system is out of memory for a slab cell");
    store.record_merged(key, written);
    if written.is_there() {
        return store.entries_mut().notify(NoticeClasses::STRING, "incrby", key);
    }
    change_counter(store, key, counter, Counter::delete);
    if found.is_some() {
        store.entries_mut().notify(NoticeClasses::EXPIRED, "expired", key);
    }
}

fn decode(content: &[u8]) -> Counter {
    read_whole(content).expect("a state is checked before it is merged or stored")
}
