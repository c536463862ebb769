//! This module defragments memory by moving single allocations of the global allocator out of *sparse* pages, which are
//! mostly free. It handles only the standard containers. `engine/entries/src/maintenance/defrag.rs` walks the keys and
//! their collections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

/// The work units charged for moving an allocation, in addition to the one unit for checking it.
const MOVED_UNITS: u32 = 2;
/// Rebuilding a container costs one further work unit per this many entries.
const ENTRIES_PER_UNIT: usize = 8;
/// Copying costs one further work unit per this many bytes.
const BYTES_PER_UNIT: usize = 16 << 10;
/// A B-tree can only be moved by rebuilding it all at once, so larger ones are not moved.
const TREE_ENTRIES_MAX: usize = 256;

/// The allocator functions that defragmentation needs.
#[derive(Clone, Copy)]
pub struct DefragHooks {
    /// Returns whether an allocation of roughly the given size is in a sparsely used page. The pointer must point into
    /// a live allocation of the global allocator.
    pub is_sparse: unsafe fn(*const u8, usize) -> bool,
    /// Sets whether the calling thread bypasses its allocator cache. The cache would return the most recently freed
    /// blocks, which are those in sparse pages.
    pub bypass_cache: fn(bool),
}

static HOOKS: OnceLock<DefragHooks> = OnceLock::new();

/// Registers the allocator's hooks, once at startup. Defragmentation moves nothing until then.
pub fn set_defrag(hooks: DefragHooks) {
    let _ = HOOKS.set(hooks);
}

/// One slice of defragmentation: its remaining budget of work `units`, and the numbers of allocations checked (`seen`)
/// and `moved`. Every move keeps the container's capacity, so the counted memory usage does not change.
pub struct Defragging {
    pub units: u32,
    pub seen: u64,
    pub moved: u64,
}

impl Defragging {
    /// Calls `reallocate` to replace an allocation if it is in a sparse page. `entries` is the number of entries that
    /// `reallocate` moves individually, which adds to the work units charged.
    ///
    /// # Safety
    /// Unless `bytes` is 0, `pointer` must point into a live allocation of the global allocator, and `bytes` must be
    /// its size. For a small allocation, `bytes` may be less.
    pub unsafe fn relocate(
        &mut self,
        pointer: *const u8,
        bytes: usize,
        entries: usize,
        reallocate: impl FnOnce(),
    ) {
        self.seen += 1;
        let mut cost = 1;
        if let Some(hooks) = HOOKS.get()
            && bytes > 0
            // SAFETY: `bytes` is not 0, so the caller guarantees that `pointer` points into a live allocation.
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
        let (pointer, bytes) = (vec.as_ptr().cast(), vec.capacity() * size_of::<T>());
        let reallocate = || {
            let mut fresh = Vec::with_capacity(vec.capacity());
            fresh.append(vec);
            *vec = fresh;
        };
        // SAFETY: a vector with a non-zero capacity in bytes owns an allocation of that size.
        unsafe { self.relocate(pointer, bytes, 0, reallocate) };
    }

    pub fn deque<T>(&mut self, deque: &mut VecDeque<T>) {
        let Some(first) = deque.front() else { return };
        let (pointer, bytes) =
            (std::ptr::from_ref(first).cast(), deque.capacity() * size_of::<T>());
        let reallocate = || {
            let mut fresh = VecDeque::with_capacity(deque.capacity());
            fresh.append(deque);
            *deque = fresh;
        };
        // SAFETY: the first element is in the deque's buffer, which has that size.
        unsafe { self.relocate(pointer, bytes, 0, reallocate) };
    }

    pub fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        // SAFETY: a box that is not empty owns an allocation of its length.
        unsafe { self.relocate(bytes.as_ptr(), bytes.len(), 0, || *bytes = Box::from(&**bytes)) };
    }

    /// Moves a box out of a sparse page. `empty` takes the value's place in the old box, and is dropped with it.
    pub fn boxed<T>(&mut self, boxed: &mut Box<T>, empty: T) {
        let (pointer, bytes) = (std::ptr::from_ref::<T>(boxed).cast(), size_of::<T>());
        let reallocate = || {
            let fresh = Box::new(std::mem::replace(&mut **boxed, empty));
            *boxed = fresh;
        };
        // SAFETY: a box of a non-zero-sized type owns an allocation of that size.
        unsafe { self.relocate(pointer, bytes, 0, reallocate) };
    }

    /// Returns the same value, in a new allocation if that reduces fragmentation and the value is not shared.
    pub fn arc<T>(&mut self, arc: Arc<T>) -> Arc<T> {
        let (pointer, bytes) = (Arc::as_ptr(&arc).cast(), size_of::<T>());
        let mut held = Some(arc);
        let reallocate = || {
            held =
                held.take().map(|arc| Arc::try_unwrap(arc).map_or_else(|shared| shared, Arc::new));
        };
        // SAFETY: the value is in the allocation of its `Arc`, after the two reference counts.
        unsafe { self.relocate(pointer, bytes, 0, reallocate) };
        held.expect("it was put back")
    }

    pub fn map<K: Ord, V>(&mut self, map: &mut BTreeMap<K, V>) {
        let Some(first) = map.keys().next().filter(|_| map.len() <= TREE_ENTRIES_MAX) else {
            return;
        };
        let (pointer, bytes) = (std::ptr::from_ref(first).cast(), size_of::<K>());
        let entries = map.len();
        let reallocate = || *map = std::mem::take(map).into_iter().collect();
        // SAFETY: the key is in a B-tree node, which is a small allocation.
        unsafe { self.relocate(pointer, bytes, entries, reallocate) };
    }

    pub fn set<T: Ord>(&mut self, set: &mut BTreeSet<T>) {
        let Some(first) = set.first().filter(|_| set.len() <= TREE_ENTRIES_MAX) else { return };
        let (pointer, bytes) = (std::ptr::from_ref(first).cast(), size_of::<T>());
        let entries = set.len();
        let reallocate = || *set = std::mem::take(set).into_iter().collect();
        // SAFETY: the element is in a B-tree node, which is a small allocation.
        unsafe { self.relocate(pointer, bytes, entries, reallocate) };
    }
}
