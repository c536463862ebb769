//! This module implements a large list as a deque of packed chunks. The chunks form groups that know their element
//! counts, so that an index is found by a short walk and no step moves more than one chunk or group. A chunk holds a
//! *run*, which is a sequence of encoded elements, with spare capacity (*slack*) at both ends. Each element is followed
//! by its length (*back length*), so that a run can be read backwards. The module knows nothing about settings or
//! recorded changes.
//!
//! groups: | group | group | .. |, each: | count | chunk | chunk | .. |
//! chunk:  | slack | element, back length | element, back length | .. | slack |

use std::collections::VecDeque;

use super::heap_bytes;
use super::pack::{self, Item};
use super::{DefragCursor, End};
use crate::memory::relocation::Defragging;

/// The maximum number of chunks in a group. It bounds the cost of inserting a chunk, and of finding an index in a
/// group.
const GROUP_CHUNKS_MAX: usize = 128;
/// The initial size of a chunk's buffer, which then grows by doubling.
const CHUNK_BYTES_FIRST: usize = 256;

/// The size limits of a chunk. A chunk with a single element may exceed `bytes`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChunkLimit {
    pub bytes: usize,
    pub count: usize,
}

/// Returns the encoded size of an element, including its trailing length.
pub(super) fn element_len(item: Item<'_>) -> usize {
    let length = item.packed_len();
    length + pack::back_len(length)
}

/// Writes an element and its trailing length into a slice of exactly `element_len` bytes.
pub(super) fn put_element(item: Item<'_>, place: &mut [u8]) {
    let (element, back) = place.split_at_mut(item.packed_len());
    pack::put(item, element);
    pack::put_back(element.len(), back);
}

/// Decodes the first of the encoded elements in `run`. Returns it with its size, including the trailing length.
#[inline]
pub(super) fn first(run: &[u8]) -> (Item<'_>, usize) {
    let (item, length) = pack::read(run);
    (item, length + pack::back_len(length))
}

/// Decodes the last of the encoded elements in `run`. Returns it with its size, including the trailing length.
#[inline]
pub(super) fn last(run: &[u8]) -> (Item<'_>, usize) {
    let (length, back) = pack::read_back(run);
    let (item, _) = pack::read(&run[run.len() - back - length..]);
    (item, back + length)
}

/// Returns the byte offset of element `index` among the `count` encoded elements in `run`, or the length of `run` if
/// `index == count`.
pub(super) fn offset_of(run: &[u8], count: usize, index: usize) -> usize {
    debug_assert!(index <= count);
    if index <= count / 2 {
        let mut offset = 0;
        for _ in 0..index {
            let length = pack::skip(&run[offset..]);
            offset += length + pack::back_len(length);
        }
        return offset;
    }
    let mut offset = run.len();
    for _ in index..count {
        let (length, back) = pack::read_back(&run[..offset]);
        offset -= length + back;
    }
    offset
}

/// A buffer with consecutive encoded elements, and spare capacity at both ends.
#[derive(Clone, Debug)]
struct Chunk {
    buffer: Box<[u8]>,
    start: u32,
    end: u32,
    count: u32,
}

impl Chunk {
    fn of_run(run: &[u8], count: usize) -> Self {
        Self { buffer: run.into(), start: 0, end: run.len() as u32, count: count as u32 }
    }

    fn run(&self) -> &[u8] {
        &self.buffer[self.start as usize..self.end as usize]
    }

    fn used(&self) -> usize {
        (self.end - self.start) as usize
    }

    fn count(&self) -> usize {
        self.count as usize
    }

    fn heap(&self) -> usize {
        heap_bytes(self.buffer.len())
    }

    fn fits(&self, bytes: usize, limit: ChunkLimit) -> bool {
        self.used() + bytes <= limit.bytes && self.count() < limit.count
    }

    /// Moves the elements to offset `start`, and reallocates the buffer if `capacity` differs from its size.
    fn place(&mut self, capacity: usize, start: usize) {
        let used = self.used();
        if capacity == self.buffer.len() {
            self.buffer.copy_within(self.start as usize..self.end as usize, start);
        } else {
            let mut buffer = vec![0; capacity].into_boxed_slice();
            buffer[start..start + used].copy_from_slice(self.run());
            self.buffer = buffer;
        }
        self.start = start as u32;
        self.end = (start + used) as u32;
    }

    /// Makes room for `bytes` at one end, at a constant amortised cost per byte. Returns false if the caller should
    /// start a new chunk instead.
    fn make_room(&mut self, end: End, bytes: usize, limit: ChunkLimit) -> bool {
        let (capacity, used) = (self.buffer.len(), self.used());
        let there = match end {
            End::Front => self.start as usize,
            End::Back => capacity - self.end as usize,
        };
        if there >= bytes {
            return true;
        }
        let needed = used + bytes;
        if capacity < limit.bytes.max(needed) && needed > capacity / 2 {
            // All spare capacity is placed at the growing end. Doubling amortises the copy.
            let wanted = (2 * needed).max(CHUNK_BYTES_FIRST).min(limit.bytes.max(needed));
            let slack = wanted - used;
            self.place(wanted, if end == End::Front { slack } else { 0 });
            return true;
        }
        if needed > capacity / 2 {
            return false;
        }
        // At least half of the buffer is unused. This end gets three quarters of that space, and the other end keeps
        // the rest, so that pushes that alternate between the ends do not move the elements each time.
        let slack = capacity - used;
        let at_this_end = (slack / 4 * 3).max(bytes);
        self.place(capacity, if end == End::Front { at_this_end } else { slack - at_this_end });
        true
    }

    /// Pushes an element. Returns false if it would exceed the limit, or if making room would be too expensive.
    fn push(&mut self, end: End, item: Item<'_>, limit: ChunkLimit) -> bool {
        let bytes = element_len(item);
        if self.count > 0 && !self.fits(bytes, limit) || !self.make_room(end, bytes, limit) {
            return false;
        }
        let from = match end {
            End::Front => {
                self.start -= bytes as u32;
                self.start as usize
            }
            End::Back => {
                self.end += bytes as u32;
                self.end as usize - bytes
            }
        };
        put_element(item, &mut self.buffer[from..from + bytes]);
        self.count += 1;
        true
    }

    /// Removes `count` elements at `index`, and inserts `item` there if it is given.
    fn splice(&mut self, index: usize, count: usize, item: Option<Item<'_>>) {
        let run = self.run();
        let from = offset_of(run, self.count(), index);
        let tail = offset_of(run, self.count(), index + count);
        let inserted_bytes = item.map_or(0, element_len);
        let used = self.used() + inserted_bytes - (tail - from);
        let (start, end) = (self.start as usize, self.end as usize);
        if start + used <= self.buffer.len() {
            self.buffer.copy_within(start + tail..end, start + from + inserted_bytes);
        } else {
            let mut buffer = vec![0; used].into_boxed_slice();
            buffer[..from].copy_from_slice(&run[..from]);
            buffer[from + inserted_bytes..].copy_from_slice(&run[tail..]);
            self.buffer = buffer;
            self.start = 0;
        }
        self.end = self.start + used as u32;
        let from = self.start as usize + from;
        if let Some(item) = item {
            put_element(item, &mut self.buffer[from..from + inserted_bytes]);
        }
        self.count = self.count - count as u32 + u32::from(item.is_some());
    }

    /// Moves the elements from `index` onwards into a new chunk.
    fn split_off(&mut self, index: usize) -> Self {
        let offset = offset_of(self.run(), self.count(), index);
        let rest = Self::of_run(&self.run()[offset..], self.count() - index);
        self.end = self.start + offset as u32;
        self.count = index as u32;
        self.shrink_buffer();
        rest
    }

    /// Shrinks the buffer to fit if more than an eighth of it is unused.
    fn shrink_buffer(&mut self) {
        if self.buffer.len() - self.used() > self.buffer.len() / 8 {
            self.place(self.used(), 0);
        }
    }
}

/// A sequence of adjacent chunks, with their total element count.
#[derive(Clone, Debug, Default)]
struct Group {
    chunks: VecDeque<Chunk>,
    count: usize,
    /// Heap bytes of the chunks.
    chunk_bytes: usize,
}

impl Group {
    fn of(chunks: VecDeque<Chunk>) -> Self {
        let count = chunks.iter().map(Chunk::count).sum();
        let chunk_bytes = chunks.iter().map(Chunk::heap).sum();
        Self { chunks, count, chunk_bytes }
    }

    /// Adds a new chunk's elements and bytes to the group's totals.
    fn count_in(&mut self, chunk: &Chunk) {
        self.count += chunk.count();
        self.chunk_bytes += chunk.heap();
    }

    /// Returns the heap size of the deque of chunks, excluding the chunks' buffers.
    fn heap(&self) -> usize {
        heap_bytes(self.chunks.capacity() * size_of::<Chunk>())
    }
}

/// The position of an element in a `ListDeque`.
#[derive(Clone, Copy)]
struct ElementAt {
    group: usize,
    chunk: usize,
    index: usize,
}

/// The elements of a large list.
#[derive(Debug, Default)]
pub struct ListDeque {
    groups: VecDeque<Group>,
    count: usize,
    /// The heap bytes of all chunks and groups, as the allocator counts them, excluding the buffer of `groups` itself.
    heap: usize,
}

impl Clone for ListDeque {
    fn clone(&self) -> Self {
        let mut copy = Self { groups: self.groups.clone(), count: self.count, heap: 0 };
        // Cloned buffers may have different capacities, so the heap usage is counted again.
        copy.heap = copy.counted_heap();
        copy
    }
}

impl ListDeque {
    /// Recomputes `heap` from scratch.
    fn counted_heap(&self) -> usize {
        let chunks = self.groups.iter().flat_map(|group| &group.chunks);
        self.groups.iter().map(Group::heap).sum::<usize>() + chunks.map(Chunk::heap).sum::<usize>()
    }

    /// Creates a list from a run of `count` encoded elements.
    pub(super) fn of_run(run: &[u8], count: usize) -> Self {
        let mut list = Self::default();
        if count > 0 {
            list.add_chunk(End::Back, Chunk::of_run(run, count));
            list.count = count;
        }
        list
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the heap usage, as the allocator counts it, excluding this struct.
    pub fn bytes(&self) -> usize {
        self.heap + heap_bytes(self.groups.capacity() * size_of::<Group>())
    }

    /// Returns the encoded elements if the list consists of exactly one chunk.
    pub(super) fn single_run(&self) -> Option<&[u8]> {
        let single = self.groups.len() == 1 && self.groups[0].chunks.len() == 1;
        single.then(|| self.groups[0].chunks[0].run())
    }

    fn chunk_mut<R>(&mut self, group: usize, chunk: usize, f: impl FnOnce(&mut Chunk) -> R) -> R {
        let group = &mut self.groups[group];
        let chunk = &mut group.chunks[chunk];
        let (capacity, count) = (chunk.buffer.len(), chunk.count());
        let result = f(chunk);
        self.count = self.count + chunk.count() - count;
        group.count = group.count + chunk.count() - count;
        if chunk.buffer.len() != capacity {
            let (before, now) = (heap_bytes(capacity), chunk.heap());
            self.heap = self.heap + now - before;
            group.chunk_bytes = group.chunk_bytes + now - before;
        }
        result
    }

    /// Calls `f` on a group, and accounts for any change in the capacity of its deque. The caller must account for the
    /// chunks' own bytes and elements.
    fn group_mut<R>(&mut self, group: usize, f: impl FnOnce(&mut Group) -> R) -> R {
        let group = &mut self.groups[group];
        let heap = group.heap();
        let result = f(group);
        self.heap = self.heap + group.heap() - heap;
        result
    }

    /// Adds a chunk at one end. The caller must update the list's element count.
    fn add_chunk(&mut self, end: End, chunk: Chunk) {
        self.heap += chunk.heap();
        let group = match end {
            End::Front => 0,
            End::Back => self.groups.len().saturating_sub(1),
        };
        if self.groups.get(group).is_none_or(|group| group.chunks.len() >= GROUP_CHUNKS_MAX) {
            let new = Group::of(VecDeque::from([chunk]));
            self.heap += new.heap();
            match end {
                End::Front => self.groups.push_front(new),
                End::Back => self.groups.push_back(new),
            }
            return;
        }
        self.group_mut(group, |group| {
            group.count_in(&chunk);
            match end {
                End::Front => group.chunks.push_front(chunk),
                End::Back => group.chunks.push_back(chunk),
            }
        });
    }

    /// Returns the group and chunk indices at one end. The list must not be empty.
    fn at_end(&self, end: End) -> (usize, usize) {
        match end {
            End::Front => (0, 0),
            End::Back => {
                let group = self.groups.len() - 1;
                (group, self.groups[group].chunks.len() - 1)
            }
        }
    }

    pub(super) fn push(&mut self, end: End, item: Item<'_>, limit: ChunkLimit) {
        if self.count > 0 {
            let (group, chunk) = self.at_end(end);
            if self.chunk_mut(group, chunk, |chunk| chunk.push(end, item, limit)) {
                return;
            }
            // Later pushes at this end go to a new chunk, so the full one gives up its spare capacity. If it is the
            // only chunk, it keeps that capacity for pushes at the other end.
            let other = if end == End::Front { End::Back } else { End::Front };
            if self.at_end(other) != (group, chunk) {
                self.chunk_mut(group, chunk, Chunk::shrink_buffer);
            }
        }
        let mut chunk = Chunk::of_run(&[], 0);
        let pushed = chunk.push(end, item, limit);
        debug_assert!(pushed, "an empty chunk takes any element");
        self.add_chunk(end, chunk);
        self.count += 1;
    }

    /// Returns the first or last element.
    pub(super) fn peek(&self, end: End) -> Option<Item<'_>> {
        if self.count == 0 {
            return None;
        }
        let (group, chunk) = self.at_end(end);
        let run = self.groups[group].chunks[chunk].run();
        Some(if end == End::Front { first(run).0 } else { last(run).0 })
    }

    /// Passes the element at one end to `read`, and then removes it. The list must not be empty.
    pub(super) fn pop<R>(&mut self, end: End, read: impl FnOnce(Item<'_>) -> R) -> R {
        let (group, chunk) = self.at_end(end);
        let (left, result) = self.chunk_mut(group, chunk, |chunk| {
            let (item, length) = match end {
                End::Front => first(chunk.run()),
                End::Back => last(chunk.run()),
            };
            let result = read(item);
            match end {
                End::Front => chunk.start += length as u32,
                End::Back => chunk.end -= length as u32,
            }
            chunk.count -= 1;
            (chunk.count, result)
        });
        if left == 0 {
            self.drop_chunk(group, chunk);
        }
        result
    }

    /// Removes a chunk, and also its group if that becomes empty.
    fn drop_chunk(&mut self, group: usize, chunk: usize) {
        let gone = self.group_mut(group, |group| group.chunks.remove(chunk)).expect("it is there");
        self.heap -= gone.heap();
        self.count -= gone.count();
        self.groups[group].count -= gone.count();
        self.groups[group].chunk_bytes -= gone.heap();
        if self.groups[group].chunks.is_empty() {
            self.heap -= self.groups[group].heap();
            self.groups.remove(group);
            if self.groups.capacity() > 4 * self.groups.len() + 4 {
                self.groups.shrink_to(2 * self.groups.len());
            }
        }
    }

    /// Returns the position of the element at `index`, which must be in bounds.
    fn place_of(&self, index: usize) -> ElementAt {
        debug_assert!(index < self.count);
        let (group, index) = walk(self.groups.iter().map(|group| group.count), self.count, index);
        let holder = &self.groups[group];
        let (chunk, index) = walk(holder.chunks.iter().map(Chunk::count), holder.count, index);
        ElementAt { group, chunk, index }
    }

    pub(super) fn get(&self, index: usize) -> Option<Item<'_>> {
        if index >= self.count {
            return None;
        }
        let place = self.place_of(index);
        let chunk = &self.groups[place.group].chunks[place.chunk];
        let offset = offset_of(chunk.run(), chunk.count(), place.index);
        Some(first(&chunk.run()[offset..]).0)
    }

    /// Replaces the element at `index`, which must be in bounds.
    pub(super) fn set(&mut self, index: usize, item: Item<'_>, limit: ChunkLimit) {
        let ElementAt { group, chunk, index: at } = self.place_of(index);
        let old = &self.groups[group].chunks[chunk];
        let grown = old.used() + element_len(item);
        let offset = offset_of(old.run(), old.count(), at);
        let grown = grown - first(&old.run()[offset..]).1;
        if grown <= limit.bytes || grown <= old.used() || old.count == 1 {
            self.chunk_mut(group, chunk, |chunk| {
                chunk.splice(at, 1, Some(item));
                if chunk.buffer.len() > limit.bytes {
                    chunk.shrink_buffer();
                }
            });
        } else {
            // Inserting before removing keeps the list non-empty and the index valid.
            self.insert(index, item, limit);
            self.remove(index + 1, 1, limit, &mut None);
        }
    }

    /// Inserts an element at `index`, which must be at most the list's length.
    pub(super) fn insert(&mut self, index: usize, item: Item<'_>, limit: ChunkLimit) {
        if index == 0 || index == self.count {
            return self.push(if index == 0 { End::Front } else { End::Back }, item, limit);
        }
        let bytes = element_len(item);
        let ElementAt { group, chunk, index: at } = self.place_of(index);
        if self.groups[group].chunks[chunk].fits(bytes, limit) {
            return self.chunk_mut(group, chunk, |chunk| chunk.splice(at, 0, Some(item)));
        }
        if at > 0 {
            let rest = self.chunk_mut(group, chunk, |chunk| chunk.split_off(at));
            self.insert_chunk(group, chunk + 1, rest);
            // The element at `index` now starts a chunk. Retry to look up its position again, because the group may
            // have split too.
            return self.insert(index, item, limit);
        }
        if chunk > 0 && self.groups[group].chunks[chunk - 1].fits(bytes, limit) {
            let at = self.groups[group].chunks[chunk - 1].count();
            return self.chunk_mut(group, chunk - 1, |chunk| chunk.splice(at, 0, Some(item)));
        }
        let mut run = vec![0; bytes];
        put_element(item, &mut run);
        self.insert_chunk(group, chunk, Chunk::of_run(&run, 1));
    }

    /// Inserts a chunk at index `at` of a group and updates all totals. Splits the group if it becomes too large.
    fn insert_chunk(&mut self, group: usize, at: usize, chunk: Chunk) {
        self.heap += chunk.heap();
        self.count += chunk.count();
        self.group_mut(group, |group| {
            group.count_in(&chunk);
            group.chunks.insert(at, chunk);
        });
        if self.groups[group].chunks.len() <= GROUP_CHUNKS_MAX {
            return;
        }
        let new = self.group_mut(group, |group| {
            let new = Group::of(group.chunks.split_off(GROUP_CHUNKS_MAX / 2));
            group.count -= new.count;
            group.chunk_bytes -= new.chunk_bytes;
            new
        });
        self.heap += new.heap();
        self.groups.insert(group + 1, new);
    }

    /// Removes `count` elements starting at `index`. The range must be in bounds. Whole groups are moved into `garbage`
    /// for the caller to free later, because freeing all their chunks here could take long.
    pub(super) fn remove(
        &mut self,
        index: usize,
        count: usize,
        limit: ChunkLimit,
        garbage: &mut Option<ListDeque>,
    ) {
        debug_assert!(index + count <= self.count);
        let mut left = count;
        while left > 0 {
            let place = self.place_of(index);
            let ElementAt { group, chunk, index: at } = place;
            let (in_group, in_chunk) = {
                let holder = &self.groups[group];
                (holder.count, holder.chunks[chunk].count())
            };
            if at == 0 && chunk == 0 && in_group <= left && self.groups[group].chunks.len() > 1 {
                left -= self.discard_groups(group, left, garbage);
            } else if at == 0 && in_chunk <= left {
                self.drop_chunk(group, chunk);
                left -= in_chunk;
            } else {
                let here = left.min(in_chunk - at);
                self.chunk_mut(group, chunk, |chunk| chunk.splice(at, here, None));
                self.join(group, chunk, limit);
                left -= here;
            }
        }
    }

    /// Moves whole groups, from `group` on, into `garbage` as long as they total at most `left` elements. Returns the
    /// number of elements moved.
    fn discard_groups(
        &mut self,
        group: usize,
        left: usize,
        garbage: &mut Option<ListDeque>,
    ) -> usize {
        let mut gone = 0;
        let groups = self.groups.iter().skip(group).take_while(|group| {
            let fits = gone + group.count <= left;
            gone += if fits { group.count } else { 0 };
            fits
        });
        let end = group + groups.count();
        let garbage = garbage.get_or_insert_default();
        for group in self.groups.drain(group..end) {
            let heap = group.heap() + group.chunk_bytes;
            self.heap -= heap;
            garbage.heap += heap;
            garbage.count += group.count;
            garbage.groups.push_back(group);
        }
        self.count -= gone;
        gone
    }

    /// Merges a small chunk with a neighbour if the result is at most three quarters full. Otherwise shrinks its
    /// buffer.
    fn join(&mut self, group: usize, chunk: usize, limit: ChunkLimit) {
        let chunks = &self.groups[group].chunks;
        if chunks[chunk].used() > limit.bytes / 4 {
            return self.chunk_mut(group, chunk, Chunk::shrink_buffer);
        }
        let together = |left: usize| {
            chunks.get(left).zip(chunks.get(left + 1)).is_some_and(|(one, other)| {
                one.used() + other.used() <= limit.bytes / 4 * 3
                    && one.count() + other.count() <= limit.count / 4 * 3
            })
        };
        let left = if together(chunk) {
            chunk
        } else if chunk > 0 && together(chunk - 1) {
            chunk - 1
        } else {
            return self.chunk_mut(group, chunk, Chunk::shrink_buffer);
        };
        let mut run = chunks[left].run().to_vec();
        run.extend_from_slice(chunks[left + 1].run());
        let joined = Chunk::of_run(&run, chunks[left].count() + chunks[left + 1].count());
        self.drop_chunk(group, left + 1);
        self.chunk_mut(group, left, |chunk| *chunk = joined);
    }

    /// Runs one slice of defragmentation. See `Collection::defrag_some`.
    pub fn defrag_some(&mut self, cursor: &mut DefragCursor, slice: &mut Defragging) -> bool {
        if cursor.0 == 0 {
            slice.deque(&mut self.groups);
        }
        while let Some(group) = self.groups.get_mut(cursor.0 as usize) {
            slice.deque(&mut group.chunks);
            for chunk in &mut group.chunks {
                slice.bytes(&mut chunk.buffer);
            }
            cursor.0 += 1;
            if slice.units == 0 {
                break;
            }
        }
        cursor.0 as usize >= self.groups.len()
    }

    /// Frees chunks from the back until the work budget `units` is used up, and returns whether the list is empty. A
    /// chunk is a single allocation, so it costs one unit regardless of its element count.
    pub fn free_some(&mut self, units: &mut u32) -> bool {
        while self.count > 0 && *units > 0 {
            let (group, chunk) = self.at_end(End::Back);
            self.drop_chunk(group, chunk);
            *units -= 1;
        }
        self.count == 0
    }

    /// Iterates over the encoded elements one chunk at a time, starting with the chunk that holds `index`. Yields
    /// nothing if `index` is out of bounds.
    pub(super) fn runs(&self, index: usize, direction: End) -> Runs<'_> {
        if index >= self.count {
            return Runs { list: self, group: usize::MAX, chunk: 0, direction };
        }
        let place = self.place_of(index);
        Runs { list: self, group: place.group, chunk: place.chunk, direction }
    }

    /// Returns an element's index within its chunk, and that chunk's element count. `index` must be in bounds.
    pub(super) fn within(&self, index: usize) -> (usize, usize) {
        let place = self.place_of(index);
        (place.index, self.groups[place.group].chunks[place.chunk].count())
    }
}

/// Given the element counts of consecutive parts, returns the part that contains `index` and the index within that
/// part. The search starts at the nearer end.
fn walk(
    mut counts: impl DoubleEndedIterator<Item = usize> + ExactSizeIterator,
    total: usize,
    index: usize,
) -> (usize, usize) {
    let parts = counts.len();
    if index <= total / 2 {
        let mut left = index;
        for part in 0..parts {
            let count = counts.next().expect("the iterator has an exact size");
            if left < count {
                return (part, left);
            }
            left -= count;
        }
    } else {
        let mut begin = total;
        for part in (0..parts).rev() {
            begin -= counts.next_back().expect("the iterator has an exact size");
            if index >= begin {
                return (part, index - begin);
            }
        }
    }
    unreachable!("the index is below the total of the counts")
}

/// An iterator over the encoded elements of consecutive chunks, one chunk at a time.
#[derive(Clone, Debug)]
pub(super) struct Runs<'a> {
    list: &'a ListDeque,
    group: usize,
    chunk: usize,
    /// The end that the walk starts from.
    direction: End,
}

impl<'a> Iterator for Runs<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let group = self.list.groups.get(self.group)?;
        let run = group.chunks[self.chunk].run();
        match self.direction {
            End::Front => {
                self.chunk += 1;
                if self.chunk == group.chunks.len() {
                    self.group += 1;
                    self.chunk = 0;
                }
            }
            End::Back => {
                if self.chunk > 0 {
                    self.chunk -= 1;
                } else {
                    // Before the first group, the index wraps out of range, which ends the iteration.
                    self.group = self.group.wrapping_sub(1);
                    self.chunk =
                        self.list.groups.get(self.group).map_or(0, |group| group.chunks.len() - 1);
                }
            }
        }
        Some(run)
    }
}

#[cfg(test)]
impl ListDeque {
    /// Recounts everything and checks the stored counts.
    pub(super) fn check(&self) {
        let chunks = || self.groups.iter().flat_map(|group| &group.chunks);
        assert_eq!(self.count, chunks().map(Chunk::count).sum::<usize>());
        assert_eq!(self.heap, self.counted_heap());
        for group in &self.groups {
            assert!((1..=GROUP_CHUNKS_MAX).contains(&group.chunks.len()));
            let counted = Group::of(group.chunks.clone());
            assert_eq!(group.count, counted.count);
            assert_eq!(group.chunk_bytes, counted.chunk_bytes);
            for chunk in &group.chunks {
                assert!(chunk.count > 0);
                assert_eq!(offset_of(chunk.run(), chunk.count() * 2, chunk.count()), chunk.used());
                assert_eq!(offset_of(chunk.run(), chunk.count(), 0), 0);
            }
        }
    }
}
