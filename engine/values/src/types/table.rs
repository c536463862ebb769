//! This module implements the hash table of large collections with extendible hashing (Fagin et al., "Extendible
//! Hashing", 1979). An index maps the top bits of a hash to segments, which are small hash tables that split in two
//! when they are full. No step of growing, shrinking or freeing moves more than the elements of one segment. The table
//! knows neither keys nor values: hashes and comparisons are arguments.

use std::hash::Hasher;
use std::sync::OnceLock;

use foldhash::SharedSeed;
use foldhash::quality::FoldHasher;
use hashbrown::HashTable;
use hashbrown::hash_table::Iter as SegmentIter;

use super::heap_bytes;
use crate::memory::relocation::Defragging;
use crate::memory::table_layout::{self, TrackingAllocator};

/// A full segment with this many buckets splits instead of growing.
const SEGMENT_BUCKETS_MAX: usize = 512;

/// The number of buckets in hashbrown's smallest table.
const BUCKETS_MIN: usize = 4;

/// Two sibling segments are merged if they have at most this many elements in total.
const MERGE_ELEMENTS_MAX: usize = SEGMENT_BUCKETS_MAX / 8 * 7 / 4;

/// The maximum number of hash bits that select a segment. It suffices for five billion elements, after which segments
/// grow instead of splitting.
const DEPTH_MAX: u32 = 24;

/// The index has at most this many entries per segment, but may always have `INDEX_MIN`. A uniform hash needs fewer
/// than three per segment. At the limit, segments grow instead of splitting, so deliberate collisions cannot create a
/// huge index.
const INDEX_PER_SEGMENT_MAX: usize = 16;
const INDEX_MIN: usize = 64;

/// Segments are stored in chunks of this size, so that growth never moves all segment headers at once.
const CHUNK_SEGMENTS: usize = 64;

/// The width of a scan cursor. It fits a double exactly, because some clients store cursors as doubles.
const CURSOR_BITS: u32 = 53;

/// One call of `scan` visits at most `count` plus this many segments.
const SCAN_SEGMENTS_MAX: usize = 64;

/// After drawing this many empty buckets, `random` picks from the next non-empty segment instead.
const RANDOM_DRAWS_MAX: u32 = 128;

const _: () = assert!(DEPTH_MAX + SEGMENT_BUCKETS_MAX.ilog2() + 7 <= 64);

/// The hash of an element's bytes: `foldhash`, keyed with 128 random bits of this process.
///
/// An attacker who chooses the bytes cannot create collisions, because they depend on the key, which is drawn from the
/// system at start and never shown. Scan cursors reveal parts of hashes, but only to clients that may read the
/// collection. Even known collisions only produce long segments, not a long index (see `INDEX_PER_SEGMENT_MAX`).
#[inline]
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    static SEED: OnceLock<(u64, SharedSeed)> = OnceLock::new();
    let (own, shared) = SEED.get_or_init(|| {
        use std::hash::{BuildHasher, RandomState};
        // `RandomState` is seeded by the operating system, and each instance has a different key.
        let draw = || RandomState::new().build_hasher().finish();
        (draw(), SharedSeed::from_u64(draw()))
    });
    let mut hasher = FoldHasher::with_seed(*own, shared);
    hasher.write(bytes);
    hasher.finish()
}

type Table<T> = HashTable<T, TrackingAllocator<T>>;

fn new_table<T>(capacity: usize) -> Table<T> {
    HashTable::with_capacity_in(capacity, TrackingAllocator::default())
}

/// A small hash table for the elements that share a hash prefix.
#[derive(Clone)]
struct Segment<T> {
    table: Table<T>,
    /// The hash prefix of the segment's elements, left-aligned in `DEPTH_MAX` bits.
    start: u32,
    /// The length of the prefix in bits.
    depth: u32,
}

impl<T> Segment<T> {
    /// Returns the bucket of the element that matches `eq`. That is nearly always the first bucket whose control byte
    /// matches the hash, so that one is checked inline. hashbrown's own search would call `eq` through a pointer.
    #[inline(always)]
    fn bucket_of(&self, hash: u64, mut eq: impl FnMut(&T) -> bool) -> Option<usize> {
        let likely = self.table.find_bucket_index(inner(hash), |_| true)?;
        if eq(self.table.get_bucket(likely)?) { Some(likely) } else { self.search(hash, eq) }
    }

    #[cold]
    fn search(&self, hash: u64, eq: impl FnMut(&T) -> bool) -> Option<usize> {
        self.table.find_bucket_index(inner(hash), eq)
    }

    /// Returns the exclusive end of the segment's range of hash prefixes.
    fn end(&self) -> u32 {
        self.start + (1 << (DEPTH_MAX - self.depth))
    }

    /// Whether the next insertion would make the table move its elements.
    #[inline]
    fn is_full(&self) -> bool {
        self.table.len() == self.table.capacity()
    }

    fn heap_bytes(&self) -> usize {
        heap_bytes(self.table.allocation_size())
    }

    /// Rehashes the elements into a new table with the given capacity.
    fn rebuild(&mut self, capacity: usize, hash_of: impl Fn(&T) -> u64) {
        let mut table = new_table(capacity);
        for element in self.table.drain() {
            table.insert_unique(inner(hash_of(&element)), element, |_| unreachable!("it has room"));
        }
        self.table = table;
    }

    /// Returns whether the segment has so few elements that it should shrink.
    #[inline]
    fn is_sparse(&self) -> bool {
        let (len, buckets) = (self.table.len(), self.table.num_buckets());
        len == 0 || buckets > BUCKETS_MIN && len * 8 < buckets
    }
}

/// Returns the hash that a segment's own table uses. hashbrown takes the bucket from the lowest bits and the control
/// byte from the highest seven. The elements of a segment share their top bits, so the hash is rotated to put bits that
/// differ in both places.
#[inline]
fn inner(hash: u64) -> u64 {
    hash.rotate_left(64 - DEPTH_MAX - 9)
}

/// Returns the capacity of a hashbrown table with this number of buckets.
fn capacity_of(buckets: usize) -> usize {
    if buckets < 8 { buckets.saturating_sub(1) } else { buckets / 8 * 7 }
}

/// A hash table that grows and shrinks in small steps. Every function that takes a hash or
/// `hash_of` must be given the same hash for an element each time.
#[derive(Clone)]
pub struct Segmented<T> {
    /// Maps the top `depth` bits of a hash to a segment number. It has `1 << depth` entries.
    index: Vec<u32>,
    depth: u32,
    /// The number of segments whose depth equals the depth of the index.
    deepest: usize,
    len: usize,
    /// The heap bytes of the segments' tables.
    tables_bytes: usize,
    /// The most buckets that any segment has had.
    buckets_max: usize,
    segments: Chunks<T>,
}

/// A chunked array of segments, indexed by segment number.
#[derive(Clone)]
struct Chunks<T>(Vec<Vec<Segment<T>>>);

impl<T> Chunks<T> {
    #[inline]
    fn at(&self, number: usize) -> &Segment<T> {
        &self.0[number / CHUNK_SEGMENTS][number % CHUNK_SEGMENTS]
    }

    #[inline]
    fn at_mut(&mut self, number: usize) -> &mut Segment<T> {
        &mut self.0[number / CHUNK_SEGMENTS][number % CHUNK_SEGMENTS]
    }

    fn len(&self) -> usize {
        match self.0.last() {
            Some(last) => (self.0.len() - 1) * CHUNK_SEGMENTS + last.len(),
            None => 0,
        }
    }

    fn push(&mut self, segment: Segment<T>) {
        if self.len() == self.0.len() * CHUNK_SEGMENTS {
            // The first chunk grows as it needs to: most tables have few segments.
            let room = if self.0.is_empty() { 1 } else { CHUNK_SEGMENTS };
            self.0.push(Vec::with_capacity(room));
        }
        self.0.last_mut().expect("just pushed").push(segment);
    }

    fn pop(&mut self) -> Option<Segment<T>> {
        let segment = self.0.last_mut()?.pop();
        if self.0.last().is_some_and(Vec::is_empty) {
            self.0.pop();
        }
        segment
    }

    fn bytes(&self) -> usize {
        let first = self.0.first().map_or(0, |chunk| chunk_bytes::<T>(chunk.capacity()));
        let rest = self.0.len().saturating_sub(1) * chunk_bytes::<T>(CHUNK_SEGMENTS);
        heap_bytes(self.0.capacity() * size_of::<Vec<Segment<T>>>()) + first + rest
    }
}

fn chunk_bytes<T>(segments: usize) -> usize {
    heap_bytes(segments * size_of::<Segment<T>>())
}

impl<T> Default for Segmented<T> {
    fn default() -> Self {
        Self::with_capacity(0)
    }
}

impl<T> Segmented<T> {
    /// Creates an empty table with room for `capacity` elements, up to the maximum of one segment.
    pub fn with_capacity(capacity: usize) -> Self {
        let room = capacity.min(capacity_of(SEGMENT_BUCKETS_MAX));
        let first = Segment { table: new_table(room), start: 0, depth: 0 };
        let tables_bytes = first.heap_bytes();
        let buckets_max = first.table.num_buckets();
        let mut segments = Chunks(Vec::with_capacity(1));
        segments.push(first);
        Self { index: vec![0], depth: 0, deepest: 1, len: 0, tables_bytes, buckets_max, segments }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the heap usage of the table itself, excluding allocations that its elements own.
    pub fn bytes(&self) -> usize {
        heap_bytes(self.index.capacity() * size_of::<u32>())
            + self.segments.bytes()
            + self.tables_bytes
    }

    /// The number of the segment for this hash.
    #[inline]
    fn number(&self, hash: u64) -> usize {
        // The shift has two steps, because a depth of 0 would otherwise shift by 64.
        self.index[((hash >> 1) >> (63 - self.depth)) as usize] as usize
    }

    #[inline]
    pub fn find(&self, hash: u64, eq: impl FnMut(&T) -> bool) -> Option<&T> {
        let segment = self.segments.at(self.number(hash));
        segment.table.get_bucket(segment.bucket_of(hash, eq)?)
    }

    /// Returns the addresses to prefetch for a lookup of `hash`.
    #[inline]
    pub fn lines_of(&self, hash: u64) -> [*const u8; 4] {
        let table = &self.segments.at(self.number(hash)).table;
        table_layout::lines_of::<T>(table.allocator().controls(), table.num_buckets(), inner(hash))
    }

    /// Returns the first element whose control byte (seven bits of its hash) matches `hash`, without comparing it. If
    /// the wanted element exists, this is usually it.
    #[inline]
    pub fn hint(&self, hash: u64) -> Option<&T> {
        self.segments.at(self.number(hash)).table.find(inner(hash), |_| true)
    }

    #[inline]
    pub fn find_mut(&mut self, hash: u64, eq: impl FnMut(&T) -> bool) -> Option<&mut T> {
        let segment = self.segments.at_mut(self.number(hash));
        segment.table.get_bucket_mut(segment.bucket_of(hash, eq)?)
    }

    /// Finds the element that matches `eq`, or inserts the result of `make`. Returns the element and whether it is new.
    #[inline]
    pub fn find_or_insert(
        &mut self,
        hash: u64,
        eq: impl FnMut(&T) -> bool,
        make: impl FnOnce() -> T,
        hash_of: impl Fn(&T) -> u64,
    ) -> (&mut T, bool) {
        let number = self.number(hash);
        let Some(bucket) = self.segments.at(number).bucket_of(hash, eq) else {
            return (self.insert(hash, make(), hash_of), true);
        };
        let element = self.segments.at_mut(number).table.get_bucket_mut(bucket);
        (element.expect("it has just been found there"), false)
    }

    /// Inserts an element, which must not exist yet.
    pub fn insert(&mut self, hash: u64, element: T, hash_of: impl Fn(&T) -> u64) -> &mut T {
        let mut number = self.number(hash);
        if self.segments.at(number).is_full() {
            self.make_room(number, &hash_of);
            number = self.number(hash);
        }
        self.len += 1;
        let table = &mut self.segments.at_mut(number).table;
        table.insert_unique(inner(hash), element, |_| unreachable!("there is room")).into_mut()
    }

    /// Removes and returns the element that matches `eq`.
    #[inline]
    pub fn remove(
        &mut self,
        hash: u64,
        eq: impl FnMut(&T) -> bool,
        hash_of: impl Fn(&T) -> u64,
    ) -> Option<T> {
        let number = self.number(hash);
        let segment = self.segments.at_mut(number);
        let element = segment.table.find_entry(inner(hash), eq).ok()?.remove().0;
        self.len -= 1;
        if segment.is_sparse() {
            self.shrink(number, &hash_of);
        }
        Some(element)
    }

    /// Rehashes, grows or splits a full segment to make room for one more element.
    #[cold]
    fn make_room(&mut self, number: usize, hash_of: &impl Fn(&T) -> u64) {
        let segment = self.segments.at(number);
        let (buckets, len) = (segment.table.num_buckets(), segment.table.len());
        let full = capacity_of(buckets);
        if buckets < BUCKETS_MIN {
            self.rebuild(number, capacity_of(BUCKETS_MIN), hash_of);
        } else if len < full - full / 8 {
            // hashbrown's markers for deleted elements have used up the capacity, so rehashing at the same size is
            // enough.
            self.rebuild(number, full, hash_of);
        } else if buckets < SEGMENT_BUCKETS_MAX || !self.may_split(number) {
            self.rebuild(number, full + 1, hash_of);
        } else {
            self.split(number, hash_of);
        }
    }

    fn rebuild(&mut self, number: usize, capacity: usize, hash_of: &impl Fn(&T) -> u64) {
        let segment = self.segments.at_mut(number);
        self.tables_bytes -= segment.heap_bytes();
        segment.rebuild(capacity, hash_of);
        self.tables_bytes += segment.heap_bytes();
        self.buckets_max = self.buckets_max.max(segment.table.num_buckets());
    }

    fn may_split(&self, number: usize) -> bool {
        let depth = self.segments.at(number).depth;
        let index_max = INDEX_MIN.max(self.segments.len() * INDEX_PER_SEGMENT_MAX);
        depth < DEPTH_MAX && (depth < self.depth || self.index.len() * 2 <= index_max)
    }

    fn split(&mut self, number: usize, hash_of: &impl Fn(&T) -> u64) {
        let old = self.segments.at_mut(number);
        self.tables_bytes -= old.heap_bytes();
        let depth = old.depth + 1;
        let middle = old.start + (1 << (DEPTH_MAX - depth));
        let is_upper = |hash: u64| (hash >> (64 - DEPTH_MAX)) as u32 >= middle;
        let hashes: Vec<u64> = old.table.iter().map(hash_of).collect();
        let upper_len = hashes.iter().filter(|&&hash| is_upper(hash)).count();
        // Each half gets room for the element that is about to be inserted.
        let mut lower = new_table(hashes.len() - upper_len + 1);
        let mut upper = new_table(upper_len + 1);
        for (element, hash) in old.table.drain().zip(hashes) {
            let half = if is_upper(hash) { &mut upper } else { &mut lower };
            half.insert_unique(inner(hash), element, |_| unreachable!("it has room"));
        }
        let upper = Segment { table: upper, start: middle, depth };
        old.table = lower;
        old.depth = depth;
        self.tables_bytes += old.heap_bytes() + upper.heap_bytes();
        for table in [&old.table, &upper.table] {
            self.buckets_max = self.buckets_max.max(table.num_buckets());
        }
        if depth > self.depth {
            let mut doubled = Vec::with_capacity(self.index.len() * 2);
            doubled.extend(self.index.iter().flat_map(|&number| [number, number]));
            self.index = doubled;
            self.depth = depth;
            self.deepest = 2;
        } else if depth == self.depth {
            self.deepest += 2;
        }
        let upper_number = self.segments.len();
        self.segments.push(upper);
        self.point_at(upper_number);
    }

    /// Sets all index entries in a segment's hash range to that segment's number.
    fn point_at(&mut self, number: usize) {
        let segment = self.segments.at(number);
        let shift = DEPTH_MAX - self.depth;
        let places = (segment.start >> shift) as usize..(segment.end() >> shift) as usize;
        self.index[places].fill(number as u32);
    }

    /// Merges a sparse segment with its sibling where possible, and shrinks it if it is still sparse.
    #[cold]
    fn shrink(&mut self, number: usize, hash_of: &impl Fn(&T) -> u64) {
        let mut merged = number;
        while let Some((low, high)) = self.mergeable(merged) {
            let start = self.segments.at(low).start;
            self.merge(low, high, hash_of);
            merged = self.index[(start >> (DEPTH_MAX - self.depth)) as usize] as usize;
        }
        let segment = self.segments.at(merged);
        if segment.is_sparse() {
            let len = segment.table.len();
            // Spare capacity prevents alternating insertions and removals from rebuilding the segment each time.
            let capacity = if len == 0 { 0 } else { len + len / 2 + 1 };
            self.rebuild(merged, capacity, hash_of);
        }
    }

    /// Returns the numbers of a segment and its sibling, in hash order, if they can be merged.
    fn mergeable(&self, number: usize) -> Option<(usize, usize)> {
        let segment = self.segments.at(number);
        if segment.depth == 0 {
            return None;
        }
        let start = segment.start ^ (1 << (DEPTH_MAX - segment.depth));
        let other_number = self.index[(start >> (DEPTH_MAX - self.depth)) as usize] as usize;
        let other = self.segments.at(other_number);
        let fits = segment.table.len() + other.table.len() <= MERGE_ELEMENTS_MAX;
        if other.depth != segment.depth || !fits {
            return None;
        }
        let is_low = segment.start < other.start;
        Some(if is_low { (number, other_number) } else { (other_number, number) })
    }

    fn merge(&mut self, low: usize, high: usize, hash_of: &impl Fn(&T) -> u64) {
        let mut taken = std::mem::take(&mut self.segments.at_mut(high).table);
        self.tables_bytes -= heap_bytes(taken.allocation_size());
        let len = self.segments.at(low).table.len() + taken.len();
        self.rebuild(low, len + len / 2 + 1, hash_of);
        let segment = self.segments.at_mut(low);
        for element in taken.drain() {
            let hash = inner(hash_of(&element));
            segment.table.insert_unique(hash, element, |_| unreachable!("it has room"));
        }
        let was_deepest = segment.depth == self.depth;
        segment.depth -= 1;
        self.point_at(low);
        // Move the last segment into the gap at `high`, so that segment numbers stay contiguous.
        let last = self.segments.pop().expect("there are two at least");
        if high < self.segments.len() {
            *self.segments.at_mut(high) = last;
            self.point_at(high);
        }
        if was_deepest {
            self.deepest -= 2;
            if self.deepest == 0 {
                self.halve_index();
            }
        }
    }

    /// Halves the index, once every segment's hash prefix is shorter than the index's depth.
    fn halve_index(&mut self) {
        self.index = self.index.iter().copied().step_by(2).collect();
        self.depth -= 1;
        let depth = self.depth;
        self.deepest = self.segments.0.iter().flatten().filter(|of| of.depth == depth).count();
    }

    /// Iterates over all elements, in no particular order.
    pub fn iter(&self) -> Iter<'_, T> {
        Iter { table: self, next: 1, segment: self.segments.at(0).table.iter() }
    }

    /// Returns a uniformly random element, by drawing a segment and a bucket until the bucket is occupied.
    pub fn random(&self, rng: &mut fastrand::Rng) -> Option<&T> {
        if self.len == 0 {
            return None;
        }
        let segments = self.segments.len();
        let buckets =
            if segments == 1 { self.segments.at(0).table.num_buckets() } else { self.buckets_max };
        for _ in 0..RANDOM_DRAWS_MAX {
            let segment = self.segments.at(rng.usize(..segments));
            if let Some(element) = segment.table.get_bucket(rng.usize(..buckets)) {
                return Some(element);
            }
        }
        // This fallback is very rare, because at least a sixteenth of all buckets are occupied.
        let from = rng.usize(..segments);
        (from..segments).chain(0..from).find_map(|number| {
            let table = &self.segments.at(number).table;
            table.iter().nth(rng.usize(..table.len().max(1)))
        })
    }

    /// Visits about `count` elements starting at `cursor`, and returns the next cursor. A scan starts and ends with
    /// cursor 0.
    ///
    /// A cursor is a position in hash order, so an element that exists throughout the scan is visited at least once,
    /// even if the table grows or shrinks between calls. An element that is not removed or reinserted is visited
    /// exactly once.
    pub fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        hash_of: impl Fn(&T) -> u64,
        mut visit: impl FnMut(&'a T),
    ) -> u64 {
        let place_of = |element: &T| hash_of(element) >> (64 - CURSOR_BITS);
        let mut cursor = cursor;
        let mut left = count.max(1);
        let mut found: Vec<(u64, &T)> = Vec::new();
        for _ in 0..SCAN_SEGMENTS_MAX.saturating_add(left) {
            if cursor >> CURSOR_BITS != 0 {
                return 0;
            }
            let segment = self.segments.at(self.number(cursor << (64 - CURSOR_BITS)));
            let all = segment.table.iter().map(|element| (place_of(element), element));
            found.clear();
            found.extend(all.filter(|&(place, _)| place >= cursor));
            if found.len() > left {
                // Elements whose hashes share the top `CURSOR_BITS` bits are visited together, because a cursor cannot
                // separate them.
                let last = found.select_nth_unstable_by_key(left - 1, |&(place, _)| place).1.0;
                for &(_, element) in found.iter().filter(|&&(place, _)| place <= last) {
                    visit(element);
                }
                cursor = last + 1;
                break;
            }
            for &(_, element) in &found {
                visit(element);
            }
            left -= found.len();
            cursor = u64::from(segment.end()) << (CURSOR_BITS - DEPTH_MAX);
            if left == 0 {
                break;
            }
        }
        if cursor >> CURSOR_BITS == 0 { cursor } else { 0 }
    }

    /// Runs one slice of `Collection::defrag_some`, in whole segments. `cursor` is the number of the next segment.
    /// `defrag_element` must not change an element's hash.
    pub fn defrag_some(
        &mut self,
        cursor: &mut u64,
        slice: &mut Defragging,
        hash_of: impl Fn(&T) -> u64,
        defrag_element: impl Fn(&mut T, &mut Defragging),
    ) -> bool {
        while (*cursor as usize) < self.segments.len() {
            let number = *cursor as usize;
            if number == 0 {
                slice.vec(&mut self.index);
                slice.vec(&mut self.segments.0);
            }
            if number.is_multiple_of(CHUNK_SEGMENTS) {
                slice.vec(&mut self.segments.0[number / CHUNK_SEGMENTS]);
            }
            let segment = self.segments.at_mut(number);
            for element in &mut segment.table {
                defrag_element(element, slice);
            }
            let table = &segment.table;
            let (pointer, bytes) = (table.allocator().controls(), table.allocation_size());
            let (len, capacity) = (table.len(), capacity_of(table.num_buckets()));
            // SAFETY: the control bytes are inside the table's allocation. An unallocated table has size 0.
            unsafe {
                slice.relocate(pointer, bytes, len, || self.rebuild(number, capacity, &hash_of));
            };
            *cursor += 1;
            if slice.units == 0 {
                break;
            }
        }
        *cursor as usize >= self.segments.len()
    }

    /// Frees elements until the work budget `units` is used up, at one unit each, and calls `freed` for each. Returns
    /// whether the table is empty. After the first call, the table may only be freed further, measured or dropped.
    pub fn free_some(&mut self, units: &mut u32, mut freed: impl FnMut(&T)) -> bool {
        self.index = Vec::new();
        while let Some(mut segment) = self.segments.pop() {
            let before = segment.table.len();
            for element in segment.table.extract_if(|_| true).take(*units as usize) {
                freed(&element);
            }
            let left = segment.table.len();
            self.len -= before - left;
            // A segment without elements costs a unit too.
            *units -= (before - left).max(1).min(*units as usize) as u32;
            if left > 0 {
                self.segments.push(segment);
                return false;
            }
            self.tables_bytes -= segment.heap_bytes();
            if *units == 0 {
                break;
            }
        }
        self.len == 0
    }
}

impl<'a, T> IntoIterator for &'a Segmented<T> {
    type Item = &'a T;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

/// An iterator over the elements of a table, segment by segment.
pub struct Iter<'a, T> {
    table: &'a Segmented<T>,
    /// The number of the segment after this one.
    next: usize,
    segment: SegmentIter<'a, T>,
}

impl<T> Clone for Iter<'_, T> {
    fn clone(&self) -> Self {
        Self { table: self.table, next: self.next, segment: self.segment.clone() }
    }
}

impl<'a, T> Iterator for Iter<'a, T> {
    type Item = &'a T;

    #[inline]
    fn next(&mut self) -> Option<&'a T> {
        loop {
            if let Some(element) = self.segment.next() {
                return Some(element);
            }
            if self.next == self.table.segments.len() {
                return None;
            }
            self.segment = self.table.segments.at(self.next).table.iter();
            self.next += 1;
        }
    }
}

impl<T> std::fmt::Debug for Segmented<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Segmented({} elements, {} segments)", self.len, self.segments.len())
    }
}

#[cfg(test)]
#[path = "table_tests.rs"]
mod tests;
