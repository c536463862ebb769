//! This module defines a segment, a hash table of at most 2048 buckets. Slot tables grow one segment at a time, so that
//! no growth step moves more than about 1,800 entries.

use std::alloc::Layout;
use std::cell::Cell;
use std::ptr::NonNull;
use std::rc::Rc;

use allocator_api2::alloc::{AllocError, Allocator, Global};
use hashbrown::HashTable;
use ringlane_values::memory::prefetch;
use ringlane_values::memory::table_layout::{self, controls_offset};

use crate::memory::slab::{Handle, Slab};
use crate::table::summary::{Summary, WEIGHT_RANK_MAX};

/// A segment splits instead of growing beyond this many buckets. One growth step therefore moves at most 1792 entries,
/// and the table fills a cell of the slab exactly.
pub const SEGMENT_BUCKETS_MAX: usize = 2048;
const _: () = assert!(SEGMENT_BUCKETS_MAX.is_power_of_two());

/// The number of buckets in hashbrown's smallest table.
const BUCKETS_MIN: usize = 4;

/// The capacity of the largest segment. Hashbrown keeps an eighth of the buckets free.
pub const SEGMENT_ENTRIES_MAX: usize = SEGMENT_BUCKETS_MAX / 8 * 7;

/// Hash bits that choose the bucket within a segment.
const BUCKET_BITS: u32 = SEGMENT_BUCKETS_MAX.ilog2();

/// The width of the *field*: the hash bits above `BUCKET_BITS`, which select the segment.
pub const FIELD_BITS: u32 = 16;

/// The number of possible values of the field.
pub const FIELD_COUNT: u32 = 1 << FIELD_BITS;

/// The bits of a hash that choose a segment.
#[inline]
pub fn field_of(hash: u64) -> u32 {
    (hash >> BUCKET_BITS) as u32 & (FIELD_COUNT - 1)
}

/// The low hash bits, for bucket and field, that are needed to find an entry without its key. The top seven bits, which
/// are hashbrown's tag, are needed too.
pub const REFIND_LOW_BITS: u32 = BUCKET_BITS + FIELD_BITS;
const _: () = assert!(REFIND_LOW_BITS == 27);

/// The allocator for tables. It uses the slab, or the global allocator for tables that are too large for it.
#[derive(Clone)]
pub struct TableMemory {
    /// None for `Segment::unused`, which never allocates.
    slab: Option<Rc<Slab>>,
    /// The address of the control bytes in the latest allocation, for prefetching. Each table has its own clone of the
    /// allocator, so these are that table's control bytes.
    controls: Cell<*const u8>,
}

impl TableMemory {
    pub fn new(slab: &Rc<Slab>) -> Self {
        Self { slab: Some(slab.clone()), controls: Cell::new(std::ptr::null()) }
    }

    #[inline]
    pub fn slab(&self) -> &Slab {
        self.slab.as_ref().expect("the unused segment never changes")
    }
}

// SAFETY: memory comes from the slab or the global allocator, and does not move until it is deallocated. Clones share
// one slab, and `in_arena` identifies the source of an allocation.
unsafe impl Allocator for TableMemory {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        debug_assert!(layout.align() <= 16);
        let memory = if let Some(pointer) = self.slab().allocate_table(layout.size()) {
            NonNull::slice_from_raw_parts(pointer, layout.size())
        } else {
            let memory = Global.allocate(layout)?;
            self.slab().count_outside_table(layout.size(), true);
            memory
        };
        let start: *const u8 = memory.cast().as_ptr();
        self.controls.set(start.wrapping_add(controls_offset::<Handle>(layout.size())));
        Ok(memory)
    }

    unsafe fn deallocate(&self, pointer: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller guarantees that the pointer came from `allocate` with this layout.
        unsafe {
            if self.slab().in_arena(pointer) {
                self.slab().free_table(pointer);
            } else {
                self.slab().count_outside_table(layout.size(), false);
                Global.deallocate(pointer, layout);
            }
        }
    }
}

/// The bit of `Segment::state` that `Segment::is_closed` tests.
const CLOSED: u8 = !WEIGHT_RANK_MAX;

pub type Table = HashTable<Handle, TableMemory>;

/// One part of a slot table: the entries whose field begins with the same `depth` bits.
pub struct Segment {
    pub table: Table,
    /// The first value of the hash field that the segment covers.
    start: u16,
    /// The local depth: the number of leading bits of the hash field that all entries share.
    pub depth: u8,
    /// `CLOSED` and `Summary::weight_rank`, which share a byte so that a slot fits into a cache line.
    state: u8,
    /// The bitmap `Summary::databases` of this segment.
    databases: u16,
    /// Changes whenever entries may have changed buckets.
    pub generation: u16,
}

impl Segment {
    pub fn new(memory: &TableMemory, start: u32, depth: u8, generation: u16) -> Self {
        let table = Table::new_in(memory.clone());
        Self { table, start: start as u16, depth, state: 0, databases: 0, generation }
    }

    #[inline]
    pub fn start(&self) -> u32 {
        self.start.into()
    }

    /// Whether the segment was flooded with colliding keys. It then stays empty, and its entries are in the slot's
    /// hardened directory, which uses `SipHash`.
    #[inline]
    pub fn is_closed(&self) -> bool {
        self.state & CLOSED != 0
    }

    pub fn close(&mut self) {
        self.state |= CLOSED;
    }

    #[inline]
    pub fn summary(&self) -> Summary {
        Summary { databases: self.databases, weight_rank: self.state & !CLOSED }
    }

    #[inline]
    pub fn set_summary(&mut self, summary: Summary) {
        self.databases = summary.databases;
        self.state = self.state & CLOSED | summary.weight_rank;
    }

    #[inline]
    pub fn widen_summary(&mut self, more: Summary) {
        self.set_summary(self.summary().union(more));
    }

    /// Returns the shared empty segment that represents all unused slots.
    #[inline]
    pub fn unused() -> &'static Self {
        struct Unchanging(Segment);
        // SAFETY: the segment has no slab, and its only `Cell` changes only when a table is allocated, which needs
        // `&mut`.
        unsafe impl Sync for Unchanging {}
        static UNUSED: Unchanging = Unchanging(Segment {
            table: Table::new_in(TableMemory { slab: None, controls: Cell::new(std::ptr::null()) }),
            start: 0,
            depth: 0,
            state: 0,
            databases: 0,
            generation: 0,
        });
        &UNUSED.0
    }

    /// Whether the table is in a page that is being emptied.
    pub fn is_leaving(&self) -> bool {
        let memory = self.table.allocator();
        self.table.allocation_size() > 0 && memory.slab().is_leaving(memory.controls.get())
    }

    /// Moves the table to another cell, and returns its size. Every entry keeps its bucket, so cursors stay valid.
    pub fn move_table(&mut self) -> usize {
        /// The bytes of a handle, which unlike the handle can be copied.
        type Bits = [u8; size_of::<Handle>()];
        let table = std::ptr::from_mut(&mut self.table).cast::<HashTable<Bits, TableMemory>>();
        // SAFETY: a handle is a transparent wrapper of these bytes without a destructor, and a table only points to its
        // elements. The old table is dropped, so each handle still exists once.
        let table = unsafe { &mut *table };
        let copy = table.clone();
        *table = copy;
        table.allocation_size()
    }

    /// Returns the exclusive end of the range of field values that the segment covers.
    #[inline]
    pub fn end(&self) -> u32 {
        self.start() + (FIELD_COUNT >> self.depth)
    }

    /// Whether the next insertion would force a rehash.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.table.len() == self.table.capacity()
    }

    /// Inserts an entry. The segment must not be full.
    #[inline]
    pub fn insert(&mut self, hash: u64, handle: Handle) {
        debug_assert!(!self.is_full());
        self.table.insert_unique(hash, handle, |_| unreachable!("room was made before"));
    }

    /// Allocates a table with this capacity for an empty segment.
    pub fn reserve(&mut self, capacity: usize) {
        debug_assert!(self.table.is_empty());
        self.table = Table::with_capacity_in(capacity, self.table.allocator().clone());
    }

    /// Shrinks the table to fit its entries with some room for growth, or frees it if it is empty.
    pub fn shrink(&mut self, hash_of: impl Fn(&Handle) -> u64) {
        let len = self.table.len();
        if len == 0 {
            self.set_summary(Summary::default());
            self.table = Table::new_in(self.table.allocator().clone());
            self.generation = self.generation.wrapping_add(1);
        } else {
            self.rebuild(len + len / 2 + 1, hash_of);
        }
    }

    /// Rehashes all entries into a new table with this capacity.
    pub fn rebuild(&mut self, capacity: usize, hash_of: impl Fn(&Handle) -> u64) {
        let memory = self.table.allocator().clone();
        self.prefetch_all(memory.slab());
        let mut table = Table::with_capacity_in(capacity, memory);
        for handle in self.table.drain() {
            table.insert_unique(hash_of(&handle), handle, |_| {
                unreachable!("the capacity is sufficient")
            });
        }
        self.table = table;
        self.generation = self.generation.wrapping_add(1);
    }

    /// Returns the first bucket whose control byte matches the hash, and its handle. Keys are not compared.
    #[inline(always)]
    pub fn likely(&self, hash: u64) -> Option<(usize, &Handle)> {
        let bucket = self.table.find_bucket_index(hash, |_| true)?;
        // SAFETY: the bucket has just been found occupied.
        Some((bucket, unsafe { self.table.get_bucket_unchecked(bucket) }))
    }

    /// Returns the cache lines that a lookup of this hash reads first.
    #[inline]
    pub fn lines_of(&self, hash: u64) -> [*const u8; 4] {
        let controls = self.table.allocator().controls.get();
        table_layout::lines_of::<Handle>(controls, self.table.num_buckets(), hash)
    }

    /// Prefetches every entry before all of them are read, so that the cache misses overlap.
    pub fn prefetch_all(&self, slab: &Slab) {
        for handle in &self.table {
            prefetch(slab.pointer(handle).as_ptr());
        }
    }

    /// Decides how a full segment makes room.
    pub fn growth(&self) -> Growth {
        let full = capacity_of(self.table.num_buckets());
        if self.table.num_buckets() < BUCKETS_MIN {
            Growth::Rebuild { capacity: 3 }
        } else if self.table.len() < full - full / 8 {
            // Hashbrown's markers for deleted entries have used up the capacity, so rebuild at the same size.
            Growth::Rebuild { capacity: full }
        } else if self.table.num_buckets() < SEGMENT_BUCKETS_MAX
            || u32::from(self.depth) == FIELD_BITS
        {
            Growth::Rebuild { capacity: full + 1 }
        } else {
            Growth::Split
        }
    }

    /// Whether so few entries are left that the table should shrink.
    #[inline]
    pub fn is_sparse(&self) -> bool {
        self.table.num_buckets() > BUCKETS_MIN && self.table.len() * 8 < self.table.num_buckets()
    }
}

/// How a full segment makes room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    Rebuild { capacity: usize },
    Split,
}

/// Returns the capacity of a hashbrown table with this many buckets.
fn capacity_of(buckets: usize) -> usize {
    if buckets < 8 { buckets.saturating_sub(1) } else { buckets / 8 * 7 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_bytes_are_where_they_are_expected() {
        let slab = Rc::new(Slab::new(16384));
        for capacity in [3, 7, 14, 28, 56, 112, 224, 448, 896, 5000] {
            let mut segment = Segment::new(&TableMemory::new(&slab), 0, 0, 0);
            segment.reserve(capacity);
            let hash = 0x0123_4567_89AB_CDEF;
            segment.insert(hash, slab.allocate(16).expect("the system has memory"));
            let bucket = segment.table.find_bucket_index(hash, |_| true).expect("just inserted");
            let handle = segment.table.get_bucket(bucket).expect("just found");
            let expected = segment.table.allocator().controls.get();
            let expected = expected.wrapping_sub((bucket + 1) * size_of::<Handle>());
            assert_eq!(std::ptr::from_ref(handle).cast(), expected, "{capacity}");
            for handle in segment.table.drain() {
                slab.free(handle);
            }
        }
    }
}
