//! This module keeps one record for each tag and shard that has keys with the tag. Entries refer to records by number.
//! Invalidating a tag marks its records as dead and forgets its name, so the time does not depend on the number of keys.
//! A record is freed some time after its last entry.
//!
//! An invalidation that travels between regions gives a record a *cutoff* stamp instead. That invalidates only the
//! values that are copied between regions and have a version below the cutoff.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlane_base::{SHARD_COUNT, Shard, ShardSet};
use ringlane_values::memory::account::size_class;
use ringlane_values::types::{Segmented, member_hash};
use smallvec::SmallVec;

use super::classes::{CLASSES_MAX, ClassIndex, Classes};
use crate::CompressedSizes;
use crate::metadata::{CLASS_TAG_PREFIX, Marks, Stamp, UNVERSIONED_PREFIX};
use crate::table::entry::Entry;
use crate::table::trailer::{Extras, RecordId};

/// Records are allocated in chunks of this many, so that their memory can be returned.
const CHUNK_RECORDS: usize = u128::BITS as usize;
/// In a record's byte in `Tags::states`, this bit says that its tag has been invalidated. The other bits hold a
/// `ClassIndex` or one of the next three values.
const DEAD: u8 = 0x80;
const DELETED_CLASS: u8 = CLASSES_MAX as u8;
const ORDINARY: u8 = DELETED_CLASS + 1;
const UNVERSIONED: u8 = ORDINARY + 1;

/// The count and total weight of a set of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub keys: usize,
    pub bytes: usize,
}

impl Usage {
    #[inline]
    fn add(&mut self, keys: isize, bytes: isize) {
        self.keys = self.keys.wrapping_add_signed(keys);
        self.bytes = self.bytes.wrapping_add_signed(bytes);
        debug_assert!(
            self.keys as isize >= 0 && self.bytes as isize >= 0,
            "an entry was counted out twice"
        );
    }
}

impl std::iter::Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self { keys: a.keys + b.keys, bytes: a.bytes + b.bytes })
    }
}

struct Record {
    name: Arc<[u8]>,
    shard: Shard,
    usage: Usage,
    /// A client that uses client-side caching has read one of the keys.
    is_tracked: bool,
    /// The record is in `Tags::unused`.
    is_listed: bool,
    /// One of the keys was exempt from eviction, as counters (`regions sum`) are.
    has_kept: bool,
}

struct Chunk {
    used: u128,
    records: [Option<Record>; CHUNK_RECORDS],
}

/// The live records of one tag, sorted by shard.
struct Tag {
    name: Arc<[u8]>,
    records: SmallVec<(Shard, RecordId), 2>,
}

impl Tag {
    fn hash(&self) -> u64 {
        member_hash(&self.name)
    }

    fn heap_bytes(&self) -> usize {
        if self.records.spilled() {
            self.records.capacity() * size_of::<(Shard, RecordId)>()
        } else {
            0
        }
    }
}

#[derive(Default)]
pub struct Tags {
    by_name: Segmented<Tag>,
    chunks: Vec<Option<Box<Chunk>>>,
    /// The chunks that have room or are not allocated.
    open_chunks: BTreeSet<usize>,
    /// The state byte of each record, which is all that a read has to check.
    states: Vec<u8>,
    /// The records that may have no entries, and that `free_unused` has yet to check.
    unused: Vec<RecordId>,
    dead_records: usize,
    /// The entries of dead records in each shard. An entry counts once for each of its dead records.
    dead: Vec<Usage>,
    /// The entries of each class's live records.
    classes: Vec<Usage>,
    heap_bytes: usize,
    /// The compression totals, indexed by record and grown on demand. Only the records of classes have any.
    compressed: Vec<CompressedSizes>,
    /// For each record, the version below which its `regions copy` values are invalid, or 0. It grows on demand.
    cutoffs: Vec<Stamp>,
    /// For each shard, an upper bound of the entries that `cutoffs` have invalidated since the start of its last
    /// *sweep*, the background walk that removes invalidated entries.
    outdated: Vec<Usage>,
    /// The shards in which entries of a class have fallen below a cutoff. The class's usage is overstated until they
    /// are swept.
    outdated_classes: ShardSet,
    /// The shards whose invalidated entries may be exempt from eviction.
    dead_kept: ShardSet,
    has_had_unversioned: bool,
}

fn name_bytes(name: &[u8]) -> usize {
    size_class(name.len() + 2 * size_of::<usize>())
}

fn state_of(name: &[u8], classes: &Classes) -> u8 {
    if name.starts_with(UNVERSIONED_PREFIX) {
        return UNVERSIONED;
    }
    let class = name.strip_prefix(CLASS_TAG_PREFIX.as_bytes());
    class.map_or(ORDINARY, |name| classes.position(name).map_or(DELETED_CLASS, |index| index as u8))
}

impl Tags {
    /// Adds to the usage of an entry's tags.
    #[inline]
    pub fn count_entry(&mut self, entry: Entry<'_>, keys: isize, weight: impl FnOnce() -> isize) {
        if entry.header().has_extras() {
            self.count(entry.extras(), keys, weight());
            if entry.header().is_encoded() {
                self.count_compressed(entry, keys);
            }
        }
    }

    fn record(&self, RecordId(id): RecordId) -> &Record {
        let chunk = self.chunks[id as usize / CHUNK_RECORDS].as_ref();
        chunk
            .and_then(|it| it.records[id as usize % CHUNK_RECORDS].as_ref())
            .expect("the record is in use")
    }

    #[inline]
    fn record_mut(&mut self, RecordId(id): RecordId) -> &mut Record {
        let chunk = self.chunks[id as usize / CHUNK_RECORDS].as_mut();
        chunk
            .and_then(|it| it.records[id as usize % CHUNK_RECORDS].as_mut())
            .expect("the record is in use")
    }

    fn records_of(&self, name: &[u8]) -> &[(Shard, RecordId)] {
        self.by_name
            .find(member_hash(name), |tag| *tag.name == *name)
            .map_or(&[], |tag| &tag.records)
    }

    /// Returns the live record of this tag and shard, and creates it if necessary. Even without entries, it exists
    /// until the next `free_unused`.
    pub fn resolve(&mut self, name: &[u8], shard: Shard, classes: &Classes) -> RecordId {
        let records = self.records_of(name);
        let position = match records.binary_search_by_key(&shard, |it| it.0) {
            Ok(position) => return records[position].1,
            Err(position) => position,
        };
        let (interned, state) = if let Some(&(_, other)) = records.first() {
            (Arc::clone(&self.record(other).name), self.states[other.0 as usize])
        } else {
            self.heap_bytes += name_bytes(name);
            (Arc::from(name), state_of(name, classes))
        };
        let id = self.allocate(Record {
            name: Arc::clone(&interned),
            shard,
            usage: Usage::default(),
            is_tracked: false,
            is_listed: true,
            has_kept: false,
        });
        self.states[id.0 as usize] = state;
        self.has_had_unversioned |= state == UNVERSIONED;
        self.unused.push(id);
        let create = || Tag { name: interned, records: SmallVec::new() };
        let (tag, _) = self.by_name.find_or_insert(
            member_hash(name),
            |tag| *tag.name == *name,
            create,
            Tag::hash,
        );
        self.heap_bytes -= tag.heap_bytes();
        tag.records.insert(position, (shard, id));
        self.heap_bytes += tag.heap_bytes();
        id
    }

    /// Like `resolve`, but adds `UNVERSIONED_PREFIX` if `is_unversioned`, that is, for a key of a class with `regions
    /// invalidate`.
    #[inline]
    pub fn resolve_as(
        &mut self,
        is_unversioned: bool,
        name: &[u8],
        shard: Shard,
        classes: &Classes,
    ) -> RecordId {
        if is_unversioned {
            return self.resolve(&[UNVERSIONED_PREFIX, name].concat(), shard, classes);
        }
        self.resolve(name, shard, classes)
    }

    /// Whether this record's name lacks `UNVERSIONED_PREFIX` although `is_unversioned` is set, or the reverse. It is
    /// false for the record of a class.
    #[inline]
    pub fn is_of_other_kind(&self, id: RecordId, is_unversioned: bool) -> bool {
        self.states[id.0 as usize] == if is_unversioned { ORDINARY } else { UNVERSIONED }
    }

    #[inline]
    pub fn has_had_unversioned(&self) -> bool {
        self.has_had_unversioned
    }

    fn allocate(&mut self, record: Record) -> RecordId {
        if self.open_chunks.is_empty() {
            self.open_chunks.insert(self.chunks.len());
            self.chunks.push(None);
            self.states.resize(self.chunks.len() * CHUNK_RECORDS, ORDINARY);
        }
        let number = *self.open_chunks.first().expect("there is one now");
        let chunk = self.chunks[number].get_or_insert_with(|| {
            self.heap_bytes += size_class(size_of::<Chunk>());
            Box::new(Chunk { used: 0, records: [const { None }; CHUNK_RECORDS] })
        });
        let position = chunk.used.trailing_ones() as usize;
        chunk.used |= 1 << position;
        chunk.records[position] = Some(record);
        if chunk.used == u128::MAX {
            self.open_chunks.remove(&number);
        }
        RecordId((number * CHUNK_RECORDS + position) as u32)
    }

    /// Adds to the usage of an entry's records.
    pub fn count(&mut self, extras: Extras<'_>, keys: isize, bytes: isize) {
        for id in extras.records() {
            let (state, record) = (self.states[id.0 as usize], self.record_mut(id));
            record.usage.add(keys, bytes);
            record.has_kept |= extras.marks().contains(Marks::KEPT);
            let shard = record.shard;
            if record.usage.keys == 0 && !std::mem::replace(&mut record.is_listed, true) {
                self.unused.push(id);
            }
            if state & DEAD != 0 {
                self.dead[shard.index()].add(keys, bytes);
                if self.dead[shard.index()].keys == 0 {
                    self.dead_kept.remove(shard);
                }
            } else if let Some(class) = self.classes.get_mut(usize::from(state)) {
                class.add(keys, bytes);
            }
        }
    }

    /// Updates the compression totals of an entry's class, if its value is compressed.
    #[inline(never)]
    pub fn count_compressed(&mut self, entry: Entry<'_>, keys: isize) {
        if let Some(RecordId(id)) =
            entry.extras().records().next().filter(|it| self.is_of_class(*it))
            && let Some((codec, block_bytes)) = entry.stored().compression()
        {
            if id as usize >= self.compressed.len() {
                self.compressed.resize(id as usize + 1, CompressedSizes::default());
            }
            self.compressed[id as usize].count(codec, block_bytes, keys);
        }
    }

    #[inline]
    pub fn has_unused(&self) -> bool {
        !self.unused.is_empty()
    }

    /// Checks up to `most` records, frees those without entries, and returns the number checked. It must not be called
    /// between resolving a record and storing the entry that uses it.
    pub fn free_unused(&mut self, most: usize) -> usize {
        let count = most.min(self.unused.len());
        for _ in 0..count {
            let id = self.unused.pop().expect("there are that many");
            let record = self.record_mut(id);
            record.is_listed = false;
            if record.usage.keys == 0 {
                self.free(id);
            }
        }
        if self.unused.is_empty() {
            self.unused.shrink_to(SHARD_COUNT);
        }
        count
    }

    fn free(&mut self, id: RecordId) {
        let (number, position) = (id.0 as usize / CHUNK_RECORDS, id.0 as usize % CHUNK_RECORDS);
        let chunk = self.chunks[number].as_mut().expect("it has the record");
        let record = chunk.records[position].take().expect("it is in use");
        chunk.used &= !(1 << position);
        if chunk.used == 0 {
            self.chunks[number] = None;
            self.heap_bytes -= size_class(size_of::<Chunk>());
        }
        self.open_chunks.insert(number);
        if let Some(cutoff) = self.cutoffs.get_mut(id.0 as usize) {
            *cutoff = Stamp(0);
        }
        if self.states[id.0 as usize] & DEAD == 0 {
            self.detach_one(&record.name, record.shard);
        } else {
            self.dead_records -= 1;
        }
        if Arc::strong_count(&record.name) == 1 {
            self.heap_bytes -= name_bytes(&record.name);
        }
        while self.chunks.pop_if(|chunk| chunk.is_none()).is_some() {
            self.open_chunks.pop_last();
        }
        self.states.truncate(self.chunks.len() * CHUNK_RECORDS);
        self.cutoffs.truncate(self.states.len());
        self.compressed.truncate(self.states.len());
        if self.states.len() < self.states.capacity() / 4 {
            self.states.shrink_to_fit();
            self.cutoffs.shrink_to_fit();
            self.compressed.shrink_to_fit();
            self.chunks.shrink_to_fit();
        }
    }

    /// Lets `take` remove records from a tag, and forgets the tag if none is left.
    fn detach<R: Default>(&mut self, name: &[u8], take: impl FnOnce(&mut Tag) -> R) -> R {
        let (hash, is_it) = (member_hash(name), |tag: &Tag| *tag.name == *name);
        let Some(tag) = self.by_name.find_mut(hash, is_it) else { return R::default() };
        let taken = take(tag);
        if tag.records.is_empty() {
            self.heap_bytes -= tag.heap_bytes();
            self.by_name.remove(hash, is_it, Tag::hash);
        }
        taken
    }

    fn detach_one(&mut self, name: &[u8], shard: Shard) -> Option<RecordId> {
        self.detach(name, |tag| {
            tag.records
                .binary_search_by_key(&shard, |it| it.0)
                .ok()
                .map(|at| tag.records.remove(at).1)
        })
    }

    /// Invalidates a tag in one shard. If it had a record there, returns whether a client-side cache has read one of
    /// its keys.
    #[inline]
    pub fn invalidate_in(&mut self, name: &[u8], shard: Shard) -> Option<bool> {
        self.detach_one(name, shard).map(|id| self.kill(id))
    }

    /// Invalidates a tag in the chosen shards. Returns each shard that had a record, and whether a client-side cache
    /// has read one of its keys.
    pub fn invalidate(
        &mut self,
        name: &[u8],
        is_chosen: impl Fn(Shard) -> bool,
    ) -> Vec<(Shard, bool)> {
        let chosen: Vec<(Shard, RecordId)> = self.detach(name, |tag| {
            let chosen = tag.records.iter().copied().filter(|it| is_chosen(it.0)).collect();
            tag.records.retain(|it| !is_chosen(it.0));
            chosen
        });
        chosen.into_iter().map(|(shard, id)| (shard, self.kill(id))).collect()
    }

    /// Invalidates the tag's `regions copy` values with versions less than `below` in the chosen shards. Returns each
    /// shard in which this cutoff rose, and whether a client-side cache has read one of the tag's keys there.
    pub fn cut_off(
        &mut self,
        name: &[u8],
        below: Stamp,
        is_chosen: impl Fn(Shard) -> bool,
    ) -> Vec<(Shard, bool)> {
        let chosen: Vec<_> =
            self.records_of(name).iter().copied().filter(|it| is_chosen(it.0)).collect();
        chosen
            .into_iter()
            .filter_map(|(shard, id)| Some((shard, self.raise_cutoff(id, below)?)))
            .collect()
    }

    /// Like `cut_off`, but for one shard. Returns whether the cutoff rose.
    pub fn cut_off_in(&mut self, name: &[u8], below: Stamp, shard: Shard) -> bool {
        let records = self.records_of(name);
        let id = records.binary_search_by_key(&shard, |it| it.0).map(|at| records[at].1);
        id.is_ok_and(|id| self.raise_cutoff(id, below).is_some())
    }

    fn raise_cutoff(&mut self, id: RecordId, below: Stamp) -> Option<bool> {
        let Record { shard, usage, is_tracked, .. } = *self.record(id);
        self.cutoffs.resize(self.states.len(), Stamp(0));
        *self.cutoffs.get_mut(id.0 as usize).filter(|it| **it < below)? = below;
        self.outdated.resize(SHARD_COUNT, Usage::default());
        // Only a sweep resets these sums, and a replica never sweeps, so cap them to prevent overflow.
        let Usage { keys, bytes } = &mut self.outdated[shard.index()];
        (*keys, *bytes) = ((*keys + usage.keys).min(1 << 40), (*bytes + usage.bytes).min(1 << 40));
        if self.is_of_class(id) && usage.keys > 0 {
            self.outdated_classes.insert(shard);
        }
        Some(is_tracked)
    }

    /// Whether an entry is copied between regions and has a version below the cutoff of one of its tags.
    #[inline]
    pub fn is_outdated(&self, entry: Entry<'_>) -> bool {
        !self.cutoffs.is_empty()
            && entry.dot().is_some_and(|dot| {
                let mut records = entry.extras().records();
                records.any(|id| self.cutoffs.get(id.0 as usize).is_some_and(|it| dot.stamp < *it))
            })
    }

    /// Whether there may be invalidated entries for a sweep to remove.
    #[inline]
    pub fn may_have_invalid(&self) -> bool {
        self.has_dead() || !self.outdated.is_empty()
    }

    /// The shards whose invalidated entries should be removed soon, however few they are, because they inflate the size
    /// of a class or may be counters (`regions sum`).
    #[inline]
    pub fn urgent(&self, has_counters: bool) -> impl Iterator<Item = Shard> {
        self.outdated_classes.iter().chain(self.dead_kept.iter().take_while(move |_| has_counters))
    }

    /// Resets the estimates of outdated entries in these shards, because a sweep is about to remove those entries.
    pub fn note_sweep(&mut self, shards: &[Shard]) {
        for shard in shards {
            self.outdated_classes.remove(*shard);
            self.outdated.get_mut(shard.index()).map(std::mem::take);
        }
        if self.outdated.iter().all(|it| it.keys == 0) {
            self.outdated = Vec::new();
        }
    }

    fn kill(&mut self, id: RecordId) -> bool {
        let Record { shard, usage, is_tracked, has_kept, .. } = *self.record(id);
        if has_kept && usage.keys > 0 {
            self.dead_kept.insert(shard);
        }
        let (state, keys, bytes) =
            (&mut self.states[id.0 as usize], usage.keys as isize, usage.bytes as isize);
        if let Some(class) = self.classes.get_mut(usize::from(*state)) {
            class.add(-keys, -bytes);
        }
        *state |= DEAD;
        self.dead_records += 1;
        self.dead.resize(SHARD_COUNT, Usage::default());
        self.dead[shard.index()].add(keys, bytes);
        is_tracked
    }

    #[inline]
    pub fn has_dead(&self) -> bool {
        self.dead_records > 0
    }

    /// Whether one of an entry's tags has been invalidated.
    #[inline]
    pub fn is_dead(&self, extras: Extras<'_>) -> bool {
        self.has_dead() && extras.records().any(|id| self.states[id.0 as usize] & DEAD != 0)
    }

    /// The shards that have invalidated entries, with an upper bound of their usage. A shard may appear twice.
    pub fn dead(&self) -> impl Iterator<Item = (Shard, Usage)> {
        [&self.dead, &self.outdated]
            .into_iter()
            .flat_map(|it| Shard::all().zip(it.iter().copied()))
            .filter(|(_, usage)| usage.keys > 0)
    }

    /// Whether the record is that of a class, which may have been deleted.
    #[inline]
    pub fn is_of_class(&self, id: RecordId) -> bool {
        self.states[id.0 as usize] & !DEAD < ORDINARY
    }

    /// The class of a live record.
    #[inline]
    pub fn class(&self, id: RecordId) -> Option<ClassIndex> {
        Some(usize::from(self.states[id.0 as usize])).filter(|index| *index < CLASSES_MAX)
    }

    #[inline]
    pub fn name(&self, id: RecordId) -> &[u8] {
        &self.record(id).name
    }

    #[inline]
    pub fn note_tracked(&mut self, id: RecordId) {
        self.record_mut(id).is_tracked = true;
    }

    /// Returns the usage of a class across all shards.
    pub fn class_usage(&self, class: ClassIndex) -> Usage {
        self.classes[class]
    }

    /// Returns the usage of the entries with this tag in the chosen shards.
    pub fn usage(&self, name: &[u8], is_chosen: impl Fn(Shard) -> bool) -> Usage {
        self.records_of(name)
            .iter()
            .filter(|it| is_chosen(it.0))
            .map(|it| self.record(it.1).usage)
            .sum()
    }

    /// The compressed values of the class with this tag in the chosen shards.
    pub fn compressed(&self, name: &[u8], is_chosen: impl Fn(Shard) -> bool) -> CompressedSizes {
        let records = if self.compressed.is_empty() { &[] } else { self.records_of(name) };
        records
            .iter()
            .filter(|it| is_chosen(it.0))
            .filter_map(|it| self.compressed.get(it.1.0 as usize).copied())
            .sum()
    }

    /// Updates the class indexes in the records after the set of classes has changed.
    pub fn renumber_classes(&mut self, old: &Classes, new: &Classes) {
        let usage = new.all().iter().map(|class| {
            old.position(class.name().as_bytes())
                .map_or_else(|| self.usage(class.tag(), |_| true), |index| self.classes[index])
        });
        self.classes = usage.collect();
        let mut states = std::mem::take(&mut self.states);
        for class in old.all().iter().chain(new.all()) {
            let (state, records) = (state_of(class.tag(), new), self.records_of(class.tag()));
            if records.first().is_some_and(|it| states[it.1.0 as usize] != state) {
                for (_, id) in records {
                    states[id.0 as usize] = state;
                }
            }
        }
        self.states = states;
    }

    /// The number of tags that have live records.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    /// The memory of the records and their names.
    #[inline]
    pub fn bytes(&self) -> usize {
        if self.heap_bytes == 0 {
            0
        } else {
            self.heap_bytes
                + self.by_name.bytes()
                + self.states.capacity()
                + self.cutoffs.capacity() * size_of::<Stamp>()
                + self.compressed.capacity() * size_of::<CompressedSizes>()
        }
    }
}

/// The result of invalidating a tag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Invalidated {
    /// The number of shards that had the tag, plus one if any key that is cached as "not found" may have it.
    pub shards: usize,
    /// A client that uses client-side caching has read one of the keys.
    pub was_tracked: bool,
}

impl std::ops::AddAssign for Invalidated {
    fn add_assign(&mut self, other: Self) {
        self.shards += other.shards;
        self.was_tracked |= other.was_tracked;
    }
}
