//! This module merges the states that come from other regions. A merge is a write of this primary: it has effects, voids
//! leases and may evict. It enters no outbox and does not travel back.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;
use ringlane_base::Shard;
use ringlane_base::wire::Reader;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Attributes, Dot, Stamp};
use ringlane_entries::{
    Effect, Entries, Expiry, Found, IfFull, Key, NewValue, NoticeClasses, OutOfMemory, Payload,
    Policy, Removal, Written,
};
use ringlane_values::{OwnedCollection, TypeName};

use crate::format::{Content, CopiedValue, Data, State, are_valid_tags};
use crate::invalidations::operations::first_shard::merge_target;
use crate::operations::counters::merge_counter;
use crate::operations::replication::keep_record;
use crate::operations::upkeep::discard_body;
use crate::rule::{Rule, holds};
use crate::slices::{Allowance, Building};
use crate::vector::VersionVector;
use crate::{Host, Regions};

/// A stamp that is further ahead of the wall clock is refused, because all later stamps would have to exceed it.
pub const CLOCK_AHEAD_MS_MAX: u64 = 86_400_000;
/// Received values wait this long for a cold file that lags, and then evict keys as the writes of clients do.
const LAG_WAIT_MS_MAX: u64 = 100;
/// The units of merging a state, and of each eviction that it causes.
const MERGE_UNITS: usize = 4;
/// The bytes of a counter that are joined in one unit.
const COUNTER_BYTES_UNIT: usize = 8;
/// The first bytes of a collection that go into its fingerprint.
const FINGERPRINT_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merged {
    Applied,
    /// The store has this state or a later one.
    Ignored,
    /// A large collection needs another slice. The same state must be passed again, from the same buffer.
    More,
    /// The slot is pinned, the shard is being reset, the cold file lags, or too many invalidations are queued.
    /// The state must be passed again later.
    Waits,
}

/// Why a state was not merged. No key has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Malformed,
    /// See `CLOCK_AHEAD_MS_MAX`.
    ClockAhead,
    NotPrimary,
}

impl Regions {
    /// Whether a state is later than what the shard's records say. A value replaces a tombstone with its own dot.
    pub(crate) fn is_newer(&self, shard: Shard, state: &State<'_>) -> bool {
        if state.subject.is_per_incarnation() && self.seen(shard).covers(state.dot) {
            return false;
        }
        let rank = |it: &State<'_>| (it.dot, it.content != Content::Tombstone);
        self.records(shard)
            .and_then(|it| it.rival(state))
            .is_none_or(|rival| rank(&rival) < rank(state))
    }

    /// Goes on building a collection, and returns it once it is complete.
    fn build(
        &mut self,
        entries: &Entries,
        dot: Dot,
        type_name: TypeName,
        changes: Reader<'_>,
        allowance: &mut Allowance,
    ) -> Result<Option<Building>, Refusal> {
        // Two senders may list the same elements in different orders, so the dot is not enough.
        let head = { changes }.take(changes.left().min(FINGERPRINT_BYTES)).unwrap_or_default();
        let fingerprint = FixedState::with_seed(entries.hash_seed().0).hash_one((
            dot,
            type_name,
            changes.left(),
            head,
            head.as_ptr(),
        ));
        let buildings = &mut self.buildings;
        let mut building = buildings.take(fingerprint).unwrap_or_else(Building::new);
        while !building
            .apply_next(type_name, changes, entries.pack_limits(), allowance)
            .map_err(|_| Refusal::Malformed)?
        {
            if buildings.has_room() {
                buildings.put(fingerprint, building, entries.now());
                return Ok(None);
            }
        }
        Ok(Some(building))
    }
}

pub fn is_too_far_ahead(entries: &Entries, stamp: Stamp) -> bool {
    stamp.time().since(entries.now().wall) > CLOCK_AHEAD_MS_MAX
}

/// Merges a state. A value for which there is no memory counts as evicted at once. The caller must pass a value only
/// if its sender has seen or forgotten all that the shard has forgotten.
/// The cells of a counter up to the stamp `floor` count as received and evicted.
pub fn merge_above(
    store: &mut impl Host,
    floor: Option<Stamp>,
    state: &State<'_>,
    sender_seen: &VersionVector,
    allowance: &mut Allowance,
) -> Result<Merged, Refusal> {
    let key = store.key(state.key.database, state.key.bytes);
    let shard = Shard::of(key.slot);
    if !state.is_valid() {
        return Err(Refusal::Malformed);
    } else if is_too_far_ahead(store, state.dot.stamp) {
        return Err(Refusal::ClockAhead);
    } else if !store.regions().owns_region_state(store, shard)
        || !store.slot_range().contains(&key.slot.index())
    {
        return Err(Refusal::NotPrimary);
    } else if store.is_pinned(store.slot_index(key.slot))
        || store.regions().is_resetting(shard)
        || (store.has_cold_file() && waits_for_spills(store, state))
    {
        return Ok(Merged::Waits);
    }
    store.entries_mut().raise_clock(state.dot.stamp);
    let evicted = store.stats().evicted;
    let merged = store.quietly_if(true, |store| match state.subject {
        Subject::Key => merge_key(store, &key, state, sender_seen, allowance),
        Subject::Counter => {
            let content = state.content.record_bytes();
            allowance.spend(content.len() / COUNTER_BYTES_UNIT);
            let is_applied = merge_counter(store, &key, content, floor, sender_seen);
            Ok(if is_applied { Merged::Applied } else { Merged::Ignored })
        }
        Subject::Invalidation => Ok(merge_invalidation(store, &key, state)),
        Subject::Target | Subject::Marker => merge_target(store, state),
    })?;
    allowance.spend(MERGE_UNITS * (1 + (store.stats().evicted - evicted) as usize));
    allowance.spend_bytes(key.bytes.len());
    store.regions_mut().stats.merged += u64::from(merged == Merged::Applied);
    Ok(merged)
}

/// Whether a state has to wait for the disk. A scan can bring values faster than they are spilled.
fn waits_for_spills(store: &mut impl Host, state: &State<'_>) -> bool {
    if !store.is_cold_lagging() {
        store.regions_mut().lagging_since = None;
        return false;
    }
    let now = store.now().steady;
    let since = *store.regions_mut().lagging_since.get_or_insert(now);
    matches!(state.content, Content::Value(_))
        && (store.limits().policy == Policy::NoEviction
            || store.now().steady.since(since) < LAG_WAIT_MS_MAX)
}

pub(crate) fn merge_record(store: &mut impl Host, shard: Shard, state: &State<'_>) -> Merged {
    if !store.regions().is_newer(shard, state) {
        return Merged::Ignored;
    }
    keep_record(store, shard, state);
    Merged::Applied
}

/// Whether other regions may change this key in this mode. Locks and rate limits stay local.
pub fn accepts(entries: &Entries, key: &Key<'_>, mode: RegionMode) -> bool {
    entries.has_database(key.database)
        && mode
            == match entries.find_entry(key).filter(|it| !entries.is_gone(it.1)) {
                Some((_, entry)) => entries.region_mode_of(entry),
                None => entries.region_mode(key.bytes),
            }
}

fn merge_invalidation(store: &mut impl Host, key: &Key<'_>, state: &State<'_>) -> Merged {
    let merged = merge_record(store, Shard::of(key.slot), state);
    if merged == Merged::Applied
        && accepts(store, key, RegionMode::Invalidate)
        && (holds(Rule::InvalidateWithoutClocks)
            || store.stamp(key).flatten() < Some(state.dot.stamp))
    {
        store.remove(key, Removal::Invalidated);
    }
    merged
}

fn merge_key(
    store: &mut impl Host,
    key: &Key<'_>,
    state: &State<'_>,
    sender_seen: &VersionVector,
    allowance: &mut Allowance,
) -> Result<Merged, Refusal> {
    let (shard, tombstone) = (Shard::of(key.slot), State { content: Content::Tombstone, ..*state });
    if !accepts(store, key, RegionMode::Copy) {
        // A third region may learn of the write from here.
        return Ok(merge_record(store, shard, &tombstone));
    }
    let held = store.find_live(key).and_then(|found| store.entry(found).dot());
    let wins = held.map_or_else(|| store.regions().is_newer(shard, state), |held| held < state.dot);
    if let Content::Value(value) = &state.content {
        if wins && !merge_value(store, key, state.dot, value, allowance)? {
            return Ok(Merged::More);
        }
        let is_concurrent =
            |held: Dot| held.incarnation != state.dot.incarnation && !sender_seen.covers(held);
        if held.is_some_and(is_concurrent) && !store.regions().seen(shard).covers(state.dot) {
            store.regions_mut().stats.conflicts += 1;
            store.entries_mut().notify(NoticeClasses::GENERIC, "conflict", key);
        }
    } else if wins {
        replace_by_tombstone(store, key, state.dot);
    }
    Ok(if wins { Merged::Applied } else { Merged::Ignored })
}

/// Replaces what the key holds by a tombstone.
fn replace_by_tombstone(store: &mut impl Host, key: &Key<'_>, dot: Dot) {
    keep_record(store, Shard::of(key.slot), &State::tombstone(Subject::Key, (*key).into(), dot));
    if store.remove(key, Removal::Deleted) {
        store.entries_mut().notify(NoticeClasses::GENERIC, "del", key);
    }
}

/// Stores a value that has won. Returns false if it needs another slice.
fn merge_value(
    store: &mut impl Host,
    key: &Key<'_>,
    dot: Dot,
    value: &CopiedValue<'_>,
    allowance: &mut Allowance,
) -> Result<bool, Refusal> {
    if !are_valid_tags(value.tags) {
        return Err(Refusal::Malformed);
    }
    match value.data {
        Data::Text(text) => merge_string(store, key, dot, value, NewValue::Text(text)),
        Data::Integer(integer) => {
            merge_string(store, key, dot, value, NewValue::Integer(integer));
        }
        Data::Collection(type_name, changes) => {
            let Some(built) = store.with_regions(|regions, entries| {
                regions.build(entries, dot, type_name, changes, allowance)
            })?
            else {
                return Ok(false);
            };
            merge_collection(store, key, dot, value, type_name, built);
        }
    }
    allowance.spend_bytes(value.data.bytes() + value.tags.len());
    Ok(true)
}

fn merge_string(
    store: &mut impl Host,
    key: &Key<'_>,
    dot: Dot,
    value: &CopiedValue<'_>,
    string: NewValue<'_>,
) {
    if let Some(found) = write_received(store, key, dot, value, string) {
        store.record_merged(key, Written::At(found));
        store.entries_mut().notify(NoticeClasses::STRING, "set", key);
    }
}

fn merge_collection(
    store: &mut impl Host,
    key: &Key<'_>,
    dot: Dot,
    value: &CopiedValue<'_>,
    type_name: TypeName,
    built: Building,
) {
    let collection = OwnedCollection { type_name, body: built.body };
    let Some(found) = write_received(store, key, dot, value, NewValue::Collection(&collection))
    else {
        return discard_body(store.entries_mut(), collection.body);
    };
    store.entries_mut().schedule_fields_of(key);
    store.note_written(key);
    let (expiry, changes) = (value.expiry, built.changes.reader());
    store.entries_mut().record(&Effect::Collection {
        key: (*key).into(),
        type_name,
        expiry,
        changes,
    });
    store.entries_mut().record_metadata(key, found);
    store.entries_mut().notify(NoticeClasses::GENERIC, "restore", key);
}

/// Writes the entry without an effect. If the value has expired or does not fit, it leaves a tombstone instead.
fn write_received(
    store: &mut impl Host,
    key: &Key<'_>,
    dot: Dot,
    value: &CopiedValue<'_>,
    new: NewValue<'_>,
) -> Option<Found> {
    let is_full = store.refuses_writes();
    let attributes = Attributes {
        sliding_ms: value.sliding_ms,
        flags: value.flags,
        incarnation: Some(dot.incarnation),
        ..Attributes::default()
    };
    let found = store.find_live(key);
    let mut trailer =
        store.entries_mut().trailer_of(key.slot, Some(dot.stamp), attributes, value.tags);
    let class = store.entries_mut().classify(key, &mut trailer);
    let written = if is_full || class.is_some_and(|it| store.write_policy().full_classes.has(it)) {
        Err(OutOfMemory)
    } else {
        let expiry = value.expiry.map_or(Expiry::Never, Expiry::At);
        store.encode_and_store(key, found, Payload::of(new), expiry, Some(&trailer), IfFull::Refuse)
    };
    store.regions_mut().stats.dropped += u64::from(written.is_err());
    let found = store.place_of(key, written.unwrap_or(Written::Nowhere));
    if found.is_none() {
        replace_by_tombstone(store, key, dot);
    }
    found
}
