//! This module implements lists, which are one packed block while small and a `ListDeque` when large. It defines the
//! block's layout and the list operations; `deque.rs` manages the chunks of a large list. Each element is followed by
//! its length (*back length*), so that the block can be read backwards.
//!
//! block: | count 2 | element, back length | element, back length | .. |  (empty: no bytes at all)

use ringlane_base::Now;

use super::counted::{ELEMENTS, packed_count, packed_run, set_packed_count};
use super::deque::{ChunkLimit, ListDeque, Runs, element_len, first, last, offset_of, put_element};
use super::pack::Item;
use super::{
    Collection, CollectionType, Edit, End, ListChange, PACKED_BYTES_MAX, PackLimits, Packable,
    PackableView, Packs, Shared, Structure,
};

/// The byte limit of a chunk when `list-max-listpack-size` is an element count, as in Redis.
const COUNTED_CHUNK_BYTES_MAX: usize = 8 * 1024;

/// Converts the setting `list-max-listpack-size` into the limits of a chunk.
fn chunk_limit(limits: &PackLimits) -> ChunkLimit {
    match limits.list_max_listpack_size {
        // 0 is treated as 1, as in Redis.
        count @ 0.. => ChunkLimit { bytes: COUNTED_CHUNK_BYTES_MAX, count: count.max(1) as usize },
        step @ ..0 => {
            // The values -1 to -5 mean 4 to 64 KiB. Lower values are treated as -5.
            let doublings = step.max(-5).unsigned_abs() - 1;
            ChunkLimit { bytes: 4096 << doublings, count: usize::MAX }
        }
    }
}

/// A list in either its packed or its large representation.
pub type List = Packable<ListDeque>;

impl Packs for ListDeque {
    type View<'a> = ListView<'a>;

    fn view(repr: ListView<'_>, _now: Now) -> ListView<'_> {
        repr
    }

    fn packed_len(block: &[u8]) -> usize {
        packed_count(block)
    }

    fn repeat(edit: &mut Edit<'_, List>, change: &ListChange<'_>) -> bool {
        let length = edit.view().len() as u64;
        match change {
            ListChange::Push { end, element } => {
                edit.push(*end, element);
                true
            }
            ListChange::Pop { end, count } => {
                let fits = u64::from(*count) <= length;
                fits && (0..*count).all(|_| edit.pop_with(*end, |_| ()).is_some())
            }
            ListChange::Set { index, element } => edit.set(*index as usize, element),
            ListChange::Insert { index, element } => edit.insert(*index as usize, element),
            ListChange::Remove { index, count } => {
                let fits = index.checked_add(*count).is_some_and(|end| end <= length);
                if fits {
                    edit.remove(*index as usize, *count as usize);
                }
                fits
            }
        }
    }
}

impl List {
    pub fn as_view(&self) -> ListView<'_> {
        self.repr()
    }
}

/// A read-only view of a list.
pub type ListView<'a> = PackableView<'a, ListDeque>;

impl<'a> ListView<'a> {
    pub fn len(self) -> usize {
        match self {
            Self::Packed(block) => packed_count(block),
            Self::Large(deque) => deque.len(),
        }
    }

    /// Returns the memory usage in constant time.
    pub fn bytes(self) -> usize {
        match self {
            Self::Packed(block) => block.len(),
            Self::Large(deque) => deque.bytes(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the name that OBJECT ENCODING reports.
    pub fn encoding(self) -> &'static str {
        match self {
            Self::Packed(_) => "listpack",
            Self::Large(_) => "quicklist",
        }
    }

    /// Returns the element at `index`. A large list is searched by group and chunk, starting at the nearer end.
    pub fn get(self, index: usize) -> Option<Item<'a>> {
        match self {
            Self::Packed(block) => {
                let (run, count) = (packed_run(block), packed_count(block));
                (index < count).then(|| first(&run[offset_of(run, count, index)..]).0)
            }
            Self::Large(deque) => deque.get(index),
        }
    }

    /// Returns the first or last element.
    pub fn peek(self, end: End) -> Option<Item<'a>> {
        match (self, end) {
            (Self::Packed(block), _) if packed_count(block) == 0 => None,
            (Self::Packed(block), End::Front) => Some(first(packed_run(block)).0),
            (Self::Packed(block), End::Back) => Some(last(packed_run(block)).0),
            (Self::Large(deque), _) => deque.peek(end),
        }
    }

    /// Iterates from front to back.
    pub fn iter(self) -> ListIter<'a> {
        self.range(0, usize::MAX)
    }

    /// Iterates from back to front.
    pub fn iter_rev(self) -> ListIter<'a> {
        self.range_rev(self.len().saturating_sub(1), usize::MAX)
    }

    /// Iterates over up to `length` elements, starting at index `start`.
    pub fn range(self, start: usize, length: usize) -> ListIter<'a> {
        self.walk(start, length.min(self.len().saturating_sub(start)), End::Front)
    }

    /// Iterates backwards over up to `length` elements, starting at index `start`.
    pub fn range_rev(self, start: usize, length: usize) -> ListIter<'a> {
        let there = if start < self.len() { start + 1 } else { 0 };
        self.walk(start, length.min(there), End::Back)
    }

    fn walk(self, start: usize, left: usize, from: End) -> ListIter<'a> {
        if left == 0 {
            return ListIter { run: &[], runs: None, left, from };
        }
        let (run, count, index, runs) = match self {
            Self::Packed(block) => (packed_run(block), packed_count(block), start, None),
            Self::Large(deque) => {
                let mut runs = deque.runs(start, from);
                let run = runs.next().expect("the index is in the list");
                let (index, count) = deque.within(start);
                (run, count, index, Some(runs))
            }
        };
        let run = match from {
            End::Front => &run[offset_of(run, count, index)..],
            End::Back => &run[..offset_of(run, count, index + 1)],
        };
        ListIter { run, runs, left, from }
    }
}

/// A forward or backward iterator over a range of list elements.
#[derive(Clone, Debug)]
pub struct ListIter<'a> {
    /// The encoded elements of the current block or chunk that have not been visited yet.
    run: &'a [u8],
    runs: Option<Runs<'a>>,
    left: usize,
    /// `Front` for forward iteration, and `Back` for backward iteration.
    from: End,
}

impl<'a> Iterator for ListIter<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        if self.left == 0 {
            return None;
        }
        if self.run.is_empty() {
            self.run = self.runs.as_mut()?.next()?;
        }
        self.left -= 1;
        Some(match self.from {
            End::Front => {
                let (item, length) = first(self.run);
                self.run = &self.run[length..];
                item
            }
            End::Back => {
                let (item, length) = last(self.run);
                self.run = &self.run[..self.run.len() - length];
                item
            }
        })
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for ListIter<'_> {}

impl Edit<'_, List> {
    /// Converts a packed list to a deque if adding `bytes` and `elements` would exceed its limits.
    fn unpack_for(&mut self, bytes: usize, elements: usize) {
        let List::Packed(block) = &mut *self.value else { return };
        let limit = chunk_limit(self.limits);
        let bytes = block.len().max(ELEMENTS) + bytes;
        let count = packed_count(block) + elements;
        if bytes <= limit.bytes.min(PACKED_BYTES_MAX) && count <= limit.count {
            return;
        }
        let deque = ListDeque::of_run(packed_run(block), packed_count(block));
        *self.value = List::Large(Shared::new(deque));
    }

    /// Converts the list back to a packed block once it is a single chunk within half of the limits, as Redis does.
    fn pack_again(&mut self) {
        let List::Large(large) = &*self.value else { return };
        let deque: &ListDeque = large;
        let limit = chunk_limit(self.limits);
        let Some(run) = deque.single_run() else {
            if deque.is_empty() {
                *self.value = List::empty();
            }
            return;
        };
        let bytes_max = limit.bytes.min(PACKED_BYTES_MAX) / 2;
        if ELEMENTS + run.len() > bytes_max || deque.len() > limit.count / 2 {
            return;
        }
        let mut block = Vec::with_capacity(ELEMENTS + run.len());
        block.extend_from_slice(&(deque.len() as u16).to_le_bytes());
        block.extend_from_slice(run);
        *self.value = List::Packed(block);
    }

    /// Adds an element at the front or back.
    pub fn push(&mut self, end: End, element: &[u8]) {
        let item = Item::of(element);
        self.unpack_for(element_len(item), 1);
        match &mut *self.value {
            List::Packed(block) => {
                let index = if end == End::Front { 0 } else { packed_count(block) };
                splice_packed(block, index, 0, Some(item));
            }
            List::Large(large) => large.make_mut().push(end, item, chunk_limit(self.limits)),
        }
        self.record(|| ListChange::Push { end, element });
    }

    /// Removes and returns the first or last element.
    pub fn pop(&mut self, end: End) -> Option<Vec<u8>> {
        self.pop_with(end, |item| item.to_vec())
    }

    /// Passes the element at one end to `read`, and then removes it. Returns `None` if the list is empty.
    pub fn pop_with<R>(&mut self, end: End, read: impl FnOnce(Item<'_>) -> R) -> Option<R> {
        let result = self.pop_without_packing(end, read)?;
        self.pack_again();
        Some(result)
    }

    /// Removes the element at `from`, and adds `element` at `to`. As in Redis, a large list may convert back to a
    /// packed block only after both steps, not in between.
    pub fn pop_and_push(&mut self, from: End, to: End, element: &[u8]) {
        self.pop_without_packing(from, |_| ());
        self.push(to, element);
        self.pack_again();
    }

    fn pop_without_packing<R>(&mut self, end: End, read: impl FnOnce(Item<'_>) -> R) -> Option<R> {
        let result = match &mut *self.value {
            List::Packed(block) => {
                let result = read(ListView::Packed(block).peek(end)?);
                let index = if end == End::Front { 0 } else { packed_count(block) - 1 };
                splice_packed(block, index, 1, None);
                result
            }
            List::Large(large) if large.is_empty() => return None,
            List::Large(large) => large.make_mut().pop(end, read),
        };
        self.record(|| ListChange::Pop { end, count: 1 });
        Some(result)
    }

    /// Replaces the element at `index`. Returns false if the index is out of bounds.
    pub fn set(&mut self, index: usize, element: &[u8]) -> bool {
        let Some(old) = self.view().get(index) else { return false };
        let item = Item::of(element);
        let grows = element_len(item).saturating_sub(element_len(old));
        self.unpack_for(grows, 0);
        match &mut *self.value {
            List::Packed(block) => splice_packed(block, index, 1, Some(item)),
            List::Large(large) => large.make_mut().set(index, item, chunk_limit(self.limits)),
        }
        self.record(|| ListChange::Set { index: index as u64, element });
        true
    }

    /// Inserts an element at `index`. Returns false if the index is greater than the length.
    pub fn insert(&mut self, index: usize, element: &[u8]) -> bool {
        if index > self.view().len() {
            return false;
        }
        let item = Item::of(element);
        self.unpack_for(element_len(item), 1);
        match &mut *self.value {
            List::Packed(block) => splice_packed(block, index, 0, Some(item)),
            List::Large(large) => large.make_mut().insert(index, item, chunk_limit(self.limits)),
        }
        self.record(|| ListChange::Insert { index: index as u64, element });
        true
    }

    /// Removes up to `count` elements starting at `index`. Returns any part that would take long to free, so that the
    /// caller can free it in slices with `Collection::free_some`.
    pub fn remove(&mut self, index: usize, count: usize) -> Option<Collection> {
        let mut garbage = None;
        self.remove_into(index, count, &mut garbage);
        garbage.map(ListDeque::into_collection)
    }

    /// Keeps only up to `length` elements starting at `start`. Like `remove`, returns any part that would take long to
    /// free.
    pub fn trim(&mut self, start: usize, length: usize) -> Option<Collection> {
        let mut garbage = None;
        let end = start.saturating_add(length);
        self.remove_into(end, usize::MAX, &mut garbage);
        self.remove_into(0, if length == 0 { usize::MAX } else { start }, &mut garbage);
        garbage.map(ListDeque::into_collection)
    }

    fn remove_into(&mut self, index: usize, count: usize, garbage: &mut Option<ListDeque>) {
        let count = count.min(self.view().len().saturating_sub(index));
        if count == 0 {
            return;
        }
        match &mut *self.value {
            List::Packed(block) => splice_packed(block, index, count, None),
            List::Large(large) => {
                large.make_mut().remove(index, count, chunk_limit(self.limits), garbage);
                self.pack_again();
            }
        }
        self.record(|| ListChange::Remove { index: index as u64, count: count as u64 });
    }
}

/// Removes `count` elements at `index` of a packed block, and inserts `item` there if it is given.
fn splice_packed(block: &mut Vec<u8>, index: usize, count: usize, item: Option<Item<'_>>) {
    if block.is_empty() {
        block.resize(ELEMENTS, 0);
    }
    let (run, total) = (packed_run(block), packed_count(block));
    let from = ELEMENTS + offset_of(run, total, index);
    let tail = ELEMENTS + offset_of(run, total, index + count);
    let inserted_bytes = item.map_or(0, element_len);
    let old = block.len();
    let new = old + inserted_bytes - (tail - from);
    if new > old {
        block.resize(new, 0);
    }
    block.copy_within(tail..old, from + inserted_bytes);
    block.truncate(new);
    if let Some(item) = item {
        put_element(item, &mut block[from..from + inserted_bytes]);
    }
    set_packed_count(block, total - count + usize::from(item.is_some()));
}

#[cfg(test)]
#[path = "list_tests.rs"]
mod tests;
