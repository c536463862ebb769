//! This module moves single allocations of the global allocator out of pages that are mostly free. It knows the
//! standard containers, but not collections or keys, which `maintenance/defrag.rs` walks through.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

/// What moving an allocation costs beside the one unit for looking at it.
const MOVED_UNITS: u32 = 2;
/// Rebuilding a container costs one further unit for this many entries.
const ENTRIES_PER_UNIT: usize = 8;
/// Copying costs one further unit for this many bytes.
const BYTES_PER_UNIT: usize = 16 << 10;
/// A B-tree can only be moved by rebuilding it all at once, so larger ones are not moved.
const TREE_ENTRIES_MAX: usize = 256;

/// What defragmentation needs of the process's allocator.
#[derive(Clone, Copy)]
pub struct DefragHooks {
    /// Whether much of the page is free in which an allocation of about so many bytes stands. The
    /// pointer must point into a live allocation of the global allocator.
    pub is_sparse: unsafe fn(*const u8, usize) -> bool,
    /// Makes the calling thread allocate and free past its cache, or use the cache again. The cache
    /// would hand out the places that were freed last, which are those in sparse pages.
    pub bypass_cache: fn(bool),
}

static HOOKS: OnceLock<DefragHooks> = OnceLock::new();

/// Called once, at the start. Until then nothing moves.
pub fn set_defrag(hooks: DefragHooks) {
    let _ = HOOKS.set(hooks);
}

/// One slice of defragmentation: what it may still cost, and what it has done. Every move keeps the
/// container's capacity, so the memory account does not change.
pub struct Defragging {
    pub units: u32,
    pub seen: u64,
    pub moved: u64,
}

impl Defragging {
    /// Calls `reallocate`, which replaces an allocation by a new one, if that allocation stands in a
    /// sparse page. `entries` is the number of entries that it handles one by one.
    ///
    /// # Safety
    /// Unless `bytes` is 0, `pointer` points into a live allocation of the global allocator, and
    /// `bytes` is its size or, for a small one, less.
    pub unsafe fn relocate(
        &mut self,
        (pointer, bytes): (*const u8, usize),
        entries: usize,
        reallocate: impl FnOnce(),
    ) {
        self.seen += 1;
        let mut cost = 1;
        if let Some(hooks) = HOOKS.get()
            && bytes > 0
            // SAFETY: the caller guarantees it.
            && unsafe { (hooks.is_sparse)(pointer, bytes) }
        {
            (hooks.bypass_cache)(true);
            reallocate();
            (hooks.bypass_cache)(false);
            self.moved += 1;
            cost += MOVED_UNITS + (entries / ENTRIES_PER_UNIT + bytes / BYTES_PER_UNIT) as u32;
        }
        self.units = self.units.saturating_sub(cost);
    }

    pub fn vec<T>(&mut self, vec: &mut Vec<T>) {
        let place = (vec.as_ptr().cast(), vec.capacity() * size_of::<T>());
        let reallocate = || {
            let mut fresh = Vec::with_capacity(vec.capacity());
            fresh.append(vec);
            *vec = fresh;
        };
        // SAFETY: a vector with any capacity in bytes owns an allocation of that size.
        unsafe { self.relocate(place, 0, reallocate) };
    }

    pub fn deque<T>(&mut self, deque: &mut VecDeque<T>) {
        let Some(first) = deque.front() else { return };
        let place = (std::ptr::from_ref(first).cast(), deque.capacity() * size_of::<T>());
        let reallocate = || {
            let mut fresh = VecDeque::with_capacity(deque.capacity());
            fresh.append(deque);
            *deque = fresh;
        };
        // SAFETY: the first element stands in the deque's buffer, which has that size.
        unsafe { self.relocate(place, 0, reallocate) };
    }

    pub fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        // SAFETY: a box that is not empty owns an allocation of its length.
        unsafe { self.relocate((bytes.as_ptr(), bytes.len()), 0, || *bytes = Box::from(&**bytes)) };
    }

    /// `empty` is what stays behind in the old allocation.
    pub fn boxed<T>(&mut self, boxed: &mut Box<T>, empty: T) {
        let place = (std::ptr::from_ref::<T>(boxed).cast(), size_of::<T>());
        let reallocate = || {
            let fresh = Box::new(std::mem::replace(&mut **boxed, empty));
            *boxed = fresh;
        };
        // SAFETY: a box of a type with a size owns an allocation of that size.
        unsafe { self.relocate(place, 0, reallocate) };
    }

    /// Returns the same value, in a new allocation if that reduces fragmentation and the value is not shared.
    pub fn arc<T>(&mut self, arc: Arc<T>) -> Arc<T> {
        let place = (Arc::as_ptr(&arc).cast(), size_of::<T>());
        let mut held = Some(arc);
        let reallocate = || {
            held =
                held.take().map(|arc| Arc::try_unwrap(arc).map_or_else(|shared| shared, Arc::new));
        };
        // SAFETY: the value stands in the allocation of its `Arc`, behind two counters.
        unsafe { self.relocate(place, 0, reallocate) };
        held.expect("it was put back")
    }

    pub fn map<K: Ord, V>(&mut self, map: &mut BTreeMap<K, V>) {
        let Some(first) = map.keys().next().filter(|_| map.len() <= TREE_ENTRIES_MAX) else {
            return;
        };
        let (place, entries) = ((std::ptr::from_ref(first).cast(), size_of::<K>()), map.len());
        let reallocate = || *map = std::mem::take(map).into_iter().collect();
        // SAFETY: a key stands in a node, which is a small allocation.
        unsafe { self.relocate(place, entries, reallocate) };
    }

    pub fn set<T: Ord>(&mut self, set: &mut BTreeSet<T>) {
        let Some(first) = set.first().filter(|_| set.len() <= TREE_ENTRIES_MAX) else { return };
        let (place, entries) = ((std::ptr::from_ref(first).cast(), size_of::<T>()), set.len());
        let reallocate = || *set = std::mem::take(set).into_iter().collect();
        // SAFETY: an element stands in a node, which is a small allocation.
        unsafe { self.relocate(place, entries, reallocate) };
    }
}
