//! This module merges the states that come from other regions. A merge is a write of this primary: it has effects, voids
//! leases and may evict. It enters no outbox and does not travel back.

use std::hash::BuildHasher;

use arrayvec::ArrayVec;
use foldhash::quality::FixedState;
use ringlane_base::Shard;
use ringlane_base::wire::Reader;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Attributes, Dot, Stamp};
use ringlane_entries::{Found, IfFull, Payload, Written};

use crate::regions::format::{Content, CopiedValue, Data, State, are_valid_tags};
use crate::regions::rule::{Rule, holds};
use crate::regions::slices::{Allowance, Building};
use crate::regions::vector::VersionVector;
use crate::replication::whole::EFFECTS_TOGETHER;
use crate::store::Store;
use crate::{
    Asked, Effect, Expiry, Key, NewValue, NoticeClasses, OutOfMemory, OwnedCollection, Policy,
    Removal, TypeName,
};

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

impl Store {
    pub fn is_too_far_ahead(&self, stamp: Stamp) -> bool {
        stamp.time().since(self.now().wall) > CLOCK_AHEAD_MS_MAX
    }

    /// Begins to load the memory that merging the first few of these states needs.
    pub fn prefetch_states(&self, states: &[State<'_>]) {
        let keys =
            states.iter().take(EFFECTS_TOGETHER).map(|it| self.key(it.key.database, it.key.bytes));
        let keys: ArrayVec<_, EFFECTS_TOGETHER> =
            keys.filter(|it| self.slot_range().contains(&it.slot.index())).collect();
        self.fetch_rest(&mut Asked::default(), &keys, |key| (key.slot, key.hash));
    }

    /// Whether a state is later than what the shard's records say. A value replaces a tombstone with its own dot.
    fn is_news(&self, shard: Shard, state: &State<'_>) -> bool {
        if state.subject.is_per_incarnation() && self.seen(shard).covers(state.dot) {
            return false;
        }
        let rank = |it: &State<'_>| (it.dot, it.content != Content::Tombstone);
        self.regions
            .records(shard)
            .and_then(|it| it.rival(state))
            .is_none_or(|rival| rank(&rival) < rank(state))
    }

    /// Merges a state. A value for which there is no memory counts as evicted at once. The caller must pass a value only
    /// if its sender has seen or forgotten all that the shard has forgotten.
    /// The cells of a counter up to the stamp `floor` count as received and evicted.
    pub fn merge_above(
        &mut self,
        floor: Option<Stamp>,
        state: &State<'_>,
        sender_seen: &VersionVector,
        allowance: &mut Allowance,
    ) -> Result<Merged, Refusal> {
        let key = self.key(state.key.database, state.key.bytes);
        let shard = Shard::of(key.slot);
        if !state.is_valid() {
            return Err(Refusal::Malformed);
        } else if self.is_too_far_ahead(state.dot.stamp) {
            return Err(Refusal::ClockAhead);
        } else if !self.owns_region_state(shard) || !self.slot_range().contains(&key.slot.index()) {
            return Err(Refusal::NotPrimary);
        } else if self.is_pinned(self.slot_index(key.slot))
            || self.is_resetting(shard)
            || (self.has_cold_file() && self.waits_for_spills(state))
        {
            return Ok(Merged::Waits);
        }
        self.entries.raise_clock(state.dot.stamp);
        let evicted = self.stats().evicted;
        let merged = self.quietly_if(true, |store| match state.subject {
            Subject::Key => store.merge_key(&key, state, sender_seen, allowance),
            Subject::Counter => {
                let content = state.content.record_bytes();
                allowance.spend(content.len() / COUNTER_BYTES_UNIT);
                let is_applied = store.merge_counter(&key, content, floor, sender_seen);
                Ok(if is_applied { Merged::Applied } else { Merged::Ignored })
            }
            Subject::Invalidation => Ok(store.merge_invalidation(&key, state)),
            Subject::Target | Subject::Marker => store.merge_target(state),
        })?;
        allowance.spend(MERGE_UNITS * (1 + (self.stats().evicted - evicted) as usize));
        allowance.spend_bytes(key.bytes.len());
        self.regions.stats.merged += u64::from(merged == Merged::Applied);
        Ok(merged)
    }

    /// Whether a state has to wait for the disk. A scan can bring values faster than they are spilled.
    fn waits_for_spills(&mut self, state: &State<'_>) -> bool {
        if !self.is_cold_lagging() {
            self.regions.lagging_since = None;
            return false;
        }
        let since = *self.regions.lagging_since.get_or_insert(self.now().steady);
        matches!(state.content, Content::Value(_))
            && (self.limits().policy == Policy::NoEviction
                || self.now().steady.since(since) < LAG_WAIT_MS_MAX)
    }

    pub(crate) fn merge_record(&mut self, shard: Shard, state: &State<'_>) -> Merged {
        if !self.is_news(shard, state) {
            return Merged::Ignored;
        }
        self.keep_record(shard, state);
        Merged::Applied
    }

    /// Whether other regions may change this key in this mode. Locks and rate limits stay local.
    pub(crate) fn accepts(&self, key: &Key<'_>, mode: RegionMode) -> bool {
        self.has_database(key.database)
            && mode
                == match self.find_entry(key).filter(|it| !self.is_gone(it.1)) {
                    Some((_, entry)) => self.region_mode_of(entry),
                    None => self.region_mode(key.bytes),
                }
    }

    fn merge_invalidation(&mut self, key: &Key<'_>, state: &State<'_>) -> Merged {
        let merged = self.merge_record(Shard::of(key.slot), state);
        if merged == Merged::Applied
            && self.accepts(key, RegionMode::Invalidate)
            && (holds(Rule::InvalidateWithoutClocks)
                || self.stamp(key).flatten() < Some(state.dot.stamp))
        {
            self.remove(key, Removal::Invalidated);
        }
        merged
    }

    fn merge_key(
        &mut self,
        key: &Key<'_>,
        state: &State<'_>,
        sender_seen: &VersionVector,
        allowance: &mut Allowance,
    ) -> Result<Merged, Refusal> {
        let (shard, tombstone) =
            (Shard::of(key.slot), State { content: Content::Tombstone, ..*state });
        if !self.accepts(key, RegionMode::Copy) {
            // A third region may learn of the write from here.
            return Ok(self.merge_record(shard, &tombstone));
        }
        let held = self.find_live(key).and_then(|found| self.entry(found).dot());
        let wins = held.map_or_else(|| self.is_news(shard, state), |held| held < state.dot);
        if let Content::Value(value) = &state.content {
            if wins && !self.merge_value(key, state.dot, value, allowance)? {
                return Ok(Merged::More);
            }
            let is_concurrent =
                |held: Dot| held.incarnation != state.dot.incarnation && !sender_seen.covers(held);
            if held.is_some_and(is_concurrent) && !self.seen(shard).covers(state.dot) {
                self.regions.stats.conflicts += 1;
                self.entries.notify(NoticeClasses::GENERIC, "conflict", key);
            }
        } else if wins {
            self.bury(key, state.dot);
        }
        Ok(if wins { Merged::Applied } else { Merged::Ignored })
    }

    /// Replaces what the key holds by a tombstone.
    fn bury(&mut self, key: &Key<'_>, dot: Dot) {
        self.keep_record(Shard::of(key.slot), &State::tombstone(Subject::Key, (*key).into(), dot));
        if self.remove(key, Removal::Deleted) {
            self.entries.notify(NoticeClasses::GENERIC, "del", key);
        }
    }

    /// Stores a value that has won. Returns false if it needs another slice.
    fn merge_value(
        &mut self,
        key: &Key<'_>,
        dot: Dot,
        value: &CopiedValue<'_>,
        allowance: &mut Allowance,
    ) -> Result<bool, Refusal> {
        if !are_valid_tags(value.tags) {
            return Err(Refusal::Malformed);
        }
        match value.data {
            Data::Text(text) => self.merge_string(key, dot, value, NewValue::Text(text)),
            Data::Integer(integer) => {
                self.merge_string(key, dot, value, NewValue::Integer(integer));
            }
            Data::Collection(type_name, changes) => {
                let Some(built) = self.build(dot, type_name, changes, allowance)? else {
                    return Ok(false);
                };
                self.merge_collection(key, dot, value, (type_name, built));
            }
        }
        allowance.spend_bytes(value.data.bytes() + value.tags.len());
        Ok(true)
    }

    fn merge_string(
        &mut self,
        key: &Key<'_>,
        dot: Dot,
        value: &CopiedValue<'_>,
        string: NewValue<'_>,
    ) {
        if let Some(found) = self.write_received(key, dot, value, string) {
            self.record_merged(key, Written::At(found));
            self.entries.notify(NoticeClasses::STRING, "set", key);
        }
    }

    fn merge_collection(
        &mut self,
        key: &Key<'_>,
        dot: Dot,
        value: &CopiedValue<'_>,
        (type_name, built): (TypeName, Building),
    ) {
        let collection = OwnedCollection { type_name, body: built.body };
        let Some(found) = self.write_received(key, dot, value, NewValue::Collection(&collection))
        else {
            return self.discard_body(collection.body);
        };
        self.entries.schedule_fields_of(key);
        self.note_written(key);
        let (expiry, changes) = (value.expiry, built.changes.reader());
        self.entries.record(&Effect::Collection { key: (*key).into(), type_name, expiry, changes });
        self.entries.record_metadata(key, found);
        self.entries.notify(NoticeClasses::GENERIC, "restore", key);
    }

    /// Goes on building a collection, and returns it once it is complete.
    fn build(
        &mut self,
        dot: Dot,
        type_name: TypeName,
        changes: Reader<'_>,
        allowance: &mut Allowance,
    ) -> Result<Option<Building>, Refusal> {
        // Two senders may list the same elements in different orders, so the dot is not enough.
        let head = { changes }.take(changes.left().min(FINGERPRINT_BYTES)).unwrap_or_default();
        let fingerprint = FixedState::with_seed(self.hash_seed().0).hash_one((
            dot,
            type_name,
            changes.left(),
            head,
            head.as_ptr(),
        ));
        let buildings = &mut self.regions.buildings;
        let mut building = buildings.take(fingerprint).unwrap_or_else(Building::new);
        while !building
            .go_on(type_name, changes, self.entries.pack_limits(), allowance)
            .map_err(|_| Refusal::Malformed)?
        {
            if buildings.has_room() {
                buildings.put(fingerprint, building, self.entries.now());
                return Ok(None);
            }
        }
        Ok(Some(building))
    }

    /// Writes the entry without an effect. If the value has expired or does not fit, it leaves a tombstone instead.
    fn write_received(
        &mut self,
        key: &Key<'_>,
        dot: Dot,
        value: &CopiedValue<'_>,
        new: NewValue<'_>,
    ) -> Option<Found> {
        let is_full = self.refuses_writes();
        let attributes = Attributes {
            sliding_ms: value.sliding_ms,
            incarnation: Some(dot.incarnation),
            ..Attributes::default()
        };
        let found = self.find_live(key);
        let mut trailer =
            self.entries.trailer_of(key.slot, Some(dot.stamp), attributes, value.tags);
        let class = self.entries.classify(key, &mut trailer);
        let written = if is_full || class.is_some_and(|it| self.write_policy().full_classes.has(it))
        {
            Err(OutOfMemory)
        } else {
            let expiry = value.expiry.map_or(Expiry::Never, Expiry::At);
            self.write_entry(key, found, Payload::of(new), (expiry, Some(&trailer)), IfFull::Asked)
        };
        self.regions.stats.dropped += u64::from(written.is_err());
        let found = self.place_of(key, written.unwrap_or(Written::Nowhere));
        if found.is_none() {
            self.bury(key, dot);
        }
        found
    }
}
