//! This module writes the states that another region lacks, from the list of recent writes or by a scan. Neither counts
//! as a use of a key, and both wait for pinned slots, whose values may be checked out. At a value that needs a ticket they
//! start its fetch and those of the next few, and wait as well.

use std::collections::BTreeSet;

use arrayvec::ArrayVec;
use ringlane_base::Shard;
use ringlane_base::wire::Wire;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Dot, Marks};
use ringlane_entries::read_ahead::READS_AHEAD_MAX;
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{Entries, Entry, Key, Name, OwnedKey, Value};
use ringlane_values::types::{Changes, rebuild};

use crate::Host;
use crate::counters::live_cells_of;
use crate::format::{Content, CopiedValue, Data, State, VALUE_BYTES_MAX};
use crate::listing::Listed;
use crate::operations::counters::outgoing_counter;
use crate::recent::RecentCursor;
use crate::rule::{Rule, holds};
use crate::slices::{Allowance, Encoding, Scan, Sent, Unfinished};

/// The records that a scan takes together.
const RECORDS_STEP: usize = 128;
/// The bytes of a collection that are encoded together, and those that count as one unit of work.
const ENCODING_STEP_BYTES: usize = 4 << 10;
const ENCODING_BYTES_UNIT: usize = 32;
/// The recent writes whose entries are prefetched together.
const WRITES_AHEAD: usize = 32;
/// The most entries that a scan searches for further values to fetch.
const ENTRIES_SEARCHED_MAX: usize = 2 * READS_AHEAD_MAX;
/// The units of work that a fetch counts for.
const FETCH_UNITS: usize = 8;

/// Appends the present states of what the store has written to a shard since the cursor, and moves the cursor.
/// Returns None if the cursor is too old or belongs to another incarnation, so that a scan is needed.
pub fn send_recent(
    store: &mut impl Host,
    shard: Shard,
    cursor: &mut RecentCursor,
    allowance: &mut Allowance,
    out: &mut Vec<u8>,
) -> Option<Sent> {
    if store.regions().incarnation(shard) != Some(cursor.dot().incarnation) {
        return None;
    }
    if store.regions().is_resetting(shard) {
        return Some(Sent::Waits);
    }
    send(store, allowance, out, |writer| writer.recent(shard, cursor))
}

/// Appends the next states of a shard whose dots `wants` accepts, whichever region wrote them.
pub fn send_scan(
    store: &mut impl Host,
    scan: &mut Scan,
    wants: impl Fn(Dot) -> bool,
    allowance: &mut Allowance,
    out: &mut Vec<u8>,
) -> Sent {
    if !prepare_scan(store, scan.shard) {
        return Sent::Waits;
    }
    send(store, allowance, out, |writer| writer.scan(scan, &wants))
}

/// Appends the next values and counters of a listing.
pub(crate) fn send_versions(
    store: &mut impl Host,
    scan: &mut Scan,
    allowance: &mut Allowance,
    out: &mut Vec<u8>,
) -> Sent {
    if !prepare_scan(store, scan.shard) {
        return Sent::Waits;
    }
    send(store, allowance, out, |writer| {
        writer.is_listing = true;
        writer.scan(scan, &|_| true)
    })
}

/// Returns false if the shard cannot be scanned now.
fn prepare_scan(store: &mut impl Host, shard: Shard) -> bool {
    let is_ready =
        !store.regions().is_resetting(shard) && store.regions().owns_region_state(store, shard);
    if is_ready {
        store.confirm_classes();
    }
    is_ready
}

#[inline]
fn send<H: Host, R>(
    store: &mut H,
    allowance: &mut Allowance,
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Writer<'_, H>) -> R,
) -> R {
    let encodings = std::mem::take(&mut store.regions_mut().encodings);
    let (wanted, sent) = Default::default();
    let mut writer =
        Writer { store, allowance, out, encodings, is_listing: false, oversized: 0, wanted, sent };
    let result = write(&mut writer);
    let Writer { encodings, oversized, wanted, sent, .. } = writer;
    if !wanted.is_empty() || !sent.is_empty() {
        update_fetches(store, wanted, sent, allowance);
    }
    store.regions_mut().encodings = encodings;
    store.regions_mut().stats.oversized += oversized;
    result
}

#[cold]
#[inline(never)]
fn update_fetches(
    store: &mut impl Host,
    wanted: Vec<OwnedKey>,
    sent: BTreeSet<usize>,
    allowance: &mut Allowance,
) {
    let mut fetches = std::mem::take(&mut store.regions_mut().fetches);
    sent.into_iter().rev().for_each(|position| fetches.release(store, position));
    let mut wanted = wanted.into_iter();
    if let Some(first) = wanted.next() {
        fetches.require(store, &first.as_key());
    }
    for key in wanted {
        if fetches.has_room(store) && fetches.position(key.as_key().into()).is_none() {
            allowance.spend(FETCH_UNITS);
            fetches.push(store, key);
        }
    }
    store.regions_mut().fetches = fetches;
}

/// The index of the slot at which a scan stands, if the store has room for that slot.
pub(crate) fn scanned_slot(entries: &Entries, scan: &Scan) -> Option<(usize, Cursor)> {
    let (slot, position) = scan.keys.filter(|it| entries.slot_range().contains(&it.0.index()))?;
    Some((entries.slot_index(slot), position))
}

pub(crate) fn is_blocked(entries: &Entries, scan: &Scan) -> bool {
    scanned_slot(entries, scan).is_some_and(|(slot, _)| entries.is_pinned(slot))
}

/// The entries that a scan has yet to visit.
pub(crate) fn entries_ahead(entries: &Entries, mut scan: Scan) -> impl Iterator<Item = Entry<'_>> {
    let places = std::iter::from_fn(move || {
        scan.keys?;
        let place = scanned_slot(entries, &scan);
        scan.advance(None);
        Some(place)
    });
    places.flatten().flat_map(|(slot, cursor)| entries.entries_from(slot, cursor))
}

/// Writes the states of one slice.
struct Writer<'a, H> {
    store: &'a H,
    allowance: &'a mut Allowance,
    out: &'a mut Vec<u8>,
    encodings: Unfinished<Encoding>,
    /// It writes the elements of a listing instead of states.
    is_listing: bool,
    oversized: u64,
    /// The cold key at which the slice has stopped, and those that follow it.
    wanted: Vec<OwnedKey>,
    /// The positions of the fetches that are no longer needed.
    sent: BTreeSet<usize>,
}

impl<H: Host> Writer<'_, H> {
    fn recent(&mut self, shard: Shard, cursor: &mut RecentCursor) -> Option<Sent> {
        let (store, mut ahead) = (self.store, BTreeSet::new());
        for (number, (subject, key, behind)) in
            store.regions().recent.after(shard, *cursor)?.enumerate()
        {
            if self.allowance.is_spent() {
                return Some(Sent::More);
            }
            if number % WRITES_AHEAD == 0 && subject == Subject::Key {
                let next = store.regions().recent.after(shard, *cursor)?.take(WRITES_AHEAD);
                let places: ArrayVec<_, WRITES_AHEAD> =
                    next.map(|(_, key, _)| (key.slot, key.hash)).collect();
                store.prefetch_keys(&places);
            }
            self.allowance.spend(1);
            if subject == Subject::Marker {
                // This is a flush, which is sent as a listing.
            } else if subject == Subject::Counter && self.may_be_folded(subject, &key, behind.dot())
            {
                return None;
            } else if subject.is_per_incarnation() {
                self.write(&State::tombstone(subject, key.into(), behind.dot()));
            } else if store.is_pinned(store.slot_index(key.slot)) {
                return Some(Sent::Waits);
            } else if !self.present_state(subject, &key, behind.dot(), &mut ahead) {
                let later = store.regions().recent.after(shard, behind)?.take(READS_AHEAD_MAX);
                return Some(
                    self.pause(later.filter_map(|(_, key, _)| Some(store.find_entry(&key)?.1))),
                );
            }
            *cursor = behind;
        }
        Some(Sent::All)
    }

    /// Writes what has become of a listed write. A later state cannot wait for its own turn, because the cursor claims
    /// the write that it has replaced. `ahead` keeps it from being written again. Returns false if it is unfinished.
    #[inline]
    fn present_state(
        &mut self,
        subject: Subject,
        key: &Key<'_>,
        listed: Dot,
        ahead: &mut BTreeSet<Dot>,
    ) -> bool {
        let store = self.store;
        let mut is_due =
            |dot| if dot == listed { !ahead.contains(&dot) } else { ahead.insert(dot) };
        if subject == Subject::Key
            && let Some((_, entry)) = store.find_entry(key)
            && let Some(dot) = entry.dot()
        {
            return !is_due(dot) || self.entry((*key).into(), dot, entry);
        }
        if self.may_be_folded(subject, key, listed) {
            self.write(&State::tombstone(subject, (*key).into(), listed));
        }
        if let Some(state) = store.regions().record_of(subject, key).filter(|it| is_due(it.dot)) {
            self.write(&state);
        }
        true
    }

    /// Whether only a summary may be left of a listed write.
    fn may_be_folded(&self, subject: Subject, key: &Key<'_>, listed: Dot) -> bool {
        let summaries = self.store.regions().summaries(Shard::of(key.slot));
        summaries.horizon(subject, (*key).into(), |dot| dot < listed).is_some()
            && holds(Rule::SendFoldedWrites)
    }

    fn scan(&mut self, scan: &mut Scan, wants: &impl Fn(Dot) -> bool) -> Sent {
        let store = self.store;
        while scan.keys.is_some() {
            if is_blocked(store, scan) {
                return Sent::Waits;
            }
            if !self.segment(scan, wants) {
                let later = entries_ahead(store, scan.clone()).take(ENTRIES_SEARCHED_MAX);
                return self.pause(later.filter(|it| it.dot().is_some_and(wants)));
            }
        }
        while let Some((records, cursor)) = store.regions().records(scan.shard).zip(scan.records) {
            if self.allowance.is_spent() {
                return Sent::More;
            }
            let Allowance { bytes, units } = *self.allowance;
            self.allowance.spend(1);
            scan.records = records.scan_within(cursor, units.min(RECORDS_STEP), bytes, |state| {
                self.allowance.spend(1);
                if !state.all_dots(|dot| !wants(dot)) {
                    self.write(&state);
                }
            });
        }
        self.allowance.spend(1);
        Sent::All
    }

    /// Ends a slice before its last state. If that starts a fetch, the cold values of these later entries are fetched too.
    fn pause<'e>(&mut self, later: impl Iterator<Item = Entry<'e>>) -> Sent {
        let (store, fetches) = (self.store, &self.store.regions().fetches);
        let Some(first) = self.wanted.first() else { return Sent::More };
        if (fetches.has_room(store) || !self.sent.is_empty())
            && fetches.position(first.as_key().into()).is_none()
        {
            for entry in later.take(READS_AHEAD_MAX) {
                self.allowance.spend(1);
                if !store.is_entry_readable(entry)
                    && let Some(database) = store.database_of(entry)
                {
                    self.wanted.push(store.key(database, entry.key()).into());
                }
            }
        }
        Sent::Waits
    }

    /// Continues through the segment at which the scan stands, and returns whether it has moved to the next one.
    fn segment(&mut self, scan: &mut Scan, wants: &impl Fn(Dot) -> bool) -> bool {
        let store = self.store;
        let (Some((slot, _)), Some((_, cursor))) = (scanned_slot(store, scan), &mut scan.keys)
        else {
            scan.advance(None);
            return true;
        };
        while let Some(found) = store.peek_entry(slot, cursor) {
            if self.allowance.is_spent() {
                return false;
            }
            self.allowance.spend(1);
            let entry = store.entry(found);
            if let Some(dot) = entry.dot().filter(|it| wants(*it))
                && let Some(database) = store.database_of(entry)
                && !self.entry(Name { database, bytes: entry.key() }, dot, entry)
            {
                return false;
            }
            cursor.pass();
        }
        let next = store.next_segment(slot, *cursor);
        scan.advance(next);
        true
    }

    /// Writes the state of an entry. Returns false if it is a collection that needs another slice, or must be fetched.
    fn entry(&mut self, key: Name<'_>, dot: Dot, entry: Entry<'_>) -> bool {
        let (mut state, extras) = (State::tombstone(Subject::Key, key, dot), entry.extras());
        if self.store.is_gone(entry)
            || extras.marks().contains(Marks::STALE)
            || self.store.region_mode(key.bytes) != RegionMode::Copy
        {
            self.write(&state);
            return true;
        }
        if self.is_listing {
            self.list(&Listed::Value { key, dot });
            return true;
        }
        if entry.stored().text_len() > Some(VALUE_BYTES_MAX) {
            self.oversized += 1;
            self.write(&state);
            return true;
        }
        if !self.store.is_entry_readable(entry) {
            self.wanted.push(self.store.key(key.database, key.bytes).into());
            return false;
        }
        let mut buffer = PlainBuffer::default();
        let Some(value) = self.store.value_of(entry, &mut buffer) else {
            self.write(&state);
            return true;
        };
        let changes;
        let data = match value {
            Value::Text(text) => Some(Data::Text(text)),
            Value::Blob(blob) => Some(Data::Text(blob)),
            Value::Integer(integer) => Some(Data::Integer(integer)),
            Value::Collection(_) if entry.charged() > VALUE_BYTES_MAX => None,
            Value::Collection(view) => {
                let Some(all) = self.encode(dot, entry) else { return false };
                changes = all;
                Some(Data::Collection(view.type_name, changes.reader()))
            }
        };
        let tags = self.store.tags_beside_class(entry);
        if let Some(data) = data.filter(|it| it.bytes() <= VALUE_BYTES_MAX) {
            let (expiry, sliding_ms, flags) = (entry.expiry(), extras.sliding_ms(), extras.flags());
            state.content =
                Content::Value(CopiedValue { data, expiry, sliding_ms, tags: &tags, flags });
        } else {
            self.oversized += 1;
        }
        self.write(&state);
        true
    }

    /// Goes on encoding a collection, and returns its changes once they are complete or too long.
    fn encode(&mut self, dot: Dot, entry: Entry<'_>) -> Option<Changes> {
        let fingerprint = self.store.hashing().of_entry(entry);
        let begun = self.encodings.take(fingerprint);
        // One that is written between any two slices would never be finished.
        let may_pause = self.encodings.has_room() && begun.as_ref().is_none_or(|it| it.dot == dot);
        let mut encoding =
            begun.filter(|it| it.dot == dot).unwrap_or(Encoding { dot, ..Encoding::default() });
        loop {
            let Encoding { progress, changes, .. } = &mut encoding;
            let before = changes.bytes();
            let is_last =
                rebuild::part(entry.collection(), progress, before + ENCODING_STEP_BYTES, changes);
            self.allowance.spend((changes.bytes() - before) / ENCODING_BYTES_UNIT);
            if is_last || changes.bytes() > VALUE_BYTES_MAX {
                return Some(encoding.changes);
            }
            if may_pause && self.allowance.is_spent() {
                self.encodings.put(fingerprint, encoding, self.store.now());
                return None;
            }
        }
    }

    fn list(&mut self, listed: &Listed<'_>) {
        let before = self.out.len();
        listed.write(self.out);
        self.allowance.spend_bytes(self.out.len() - before);
    }

    #[inline]
    fn write(&mut self, state: &State<'_>) {
        if self.is_listing {
            if let Content::Counter(content) = state.content {
                self.allowance.spend(content.len() / ENCODING_BYTES_UNIT);
                self.list(&Listed::Counter { key: state.key, cells: &live_cells_of(content) });
            }
            return;
        }
        let before = self.out.len();
        if !self.store.regions().fetches.is_empty() {
            self.sent.extend(self.store.regions().fetches.position(state.key));
        }
        if state.subject == Subject::Counter {
            self.allowance.spend(state.content.record_bytes().len() / ENCODING_BYTES_UNIT);
            State { content: Content::Counter(&outgoing_counter(self.store, state)), ..*state }
                .write(self.out);
        } else {
            state.write(self.out);
        }
        self.allowance.spend_bytes(self.out.len() - before);
    }
}
