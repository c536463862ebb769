//! This module holds the entries of one slot. Most slots are a single segment. A large slot is a directory of segments
//! with extendible hashing: a full segment splits by the next bit of the hash's segment field.
//!
//! ```text
//! unused: zeros, which take no memory once their page has been given back
//! small: | first segment |
//! wide:  plain directory ─ index by the field's leading bits ─> segments (some closed)
//!        hardened directory, by SipHash: the entries of the closed ones
//! ```
//! A segment that is flooded with colliding keys is *closed*: its entries move to the *hardened* directory. A scan
//! visits the plain segments in the order of their hash field, and then the hardened ones.

use std::rc::Rc;

use ringlane_values::memory::prefetch;

use crate::memory::arena::discard;
use crate::memory::slab::{Handle, Slab};
use crate::table::directory::Directory;
use crate::table::entry::Entry;
use crate::table::hashing::Hashing;
use crate::table::segment::{FIELD_COUNT, Growth, Segment, TableMemory};

/// One slot's entries.
#[repr(align(64))] // One cache line, so that one prefetch loads it.
pub struct SlotTable(Shape);

/// The layout of a slot. `repr(u64)` makes zeroed memory a valid `Unused`.
#[repr(u64)]
enum Shape {
    Unused = 0,
    Small(Segment),
    Wide(Box<Wide>),
}
const _: () = assert!(size_of::<SlotTable>() == 64);

struct Wide {
    plain: Directory,
    /// The directory that uses `SipHash`. It is created when the first segment is closed.
    hardened: Option<Directory>,
}

/// Identifies a segment within a slot. It is valid until the slot's layout changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentId {
    First,
    Plain(u32),
    Hardened(u32),
}

/// A stage in prefetching the path to a segment, in a slot that has several segments.
#[derive(Clone, Copy, Debug)]
pub enum PathStage {
    Directory,
    Index,
    Segment,
}

/// The position of a scan within a slot. It stays valid when the layout changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Position {
    pub hardened: bool,
    pub field: u32,
    pub bucket: u32,
}

/// The context needed to recompute the hashes of entries.
#[derive(Clone, Copy)]
pub struct Rehash<'a> {
    pub slab: &'a Rc<Slab>,
    pub hashing: &'a Hashing,
}

impl Rehash<'_> {
    fn plain(self, handle: &Handle) -> u64 {
        self.hashing.of_entry(Entry::of(self.slab, handle))
    }

    fn hardened(self, handle: &Handle) -> u64 {
        self.hashing.hardened_of_entry(Entry::of(self.slab, handle))
    }
}

impl Wide {
    #[inline(never)]
    fn segment(&self, segment_id: SegmentId) -> &Segment {
        match segment_id {
            SegmentId::First => unreachable!("the layout changed"),
            SegmentId::Plain(number) => self.plain.segment(number),
            SegmentId::Hardened(number) => self.hardened().segment(number),
        }
    }

    #[inline(never)]
    fn segment_mut(&mut self, segment_id: SegmentId) -> &mut Segment {
        match (segment_id, &mut self.hardened) {
            (SegmentId::Plain(number), _) => self.plain.segment_mut(number),
            (SegmentId::Hardened(number), Some(hardened)) => hardened.segment_mut(number),
            (SegmentId::First | SegmentId::Hardened(_), _) => unreachable!("the layout changed"),
        }
    }

    fn hardened(&self) -> &Directory {
        self.hardened.as_ref().expect("made when a segment closed")
    }
}

impl SlotTable {
    pub fn new(memory: &TableMemory) -> Self {
        Self(Shape::Small(Segment::new(memory, 0, 0, 0)))
    }

    /// Whether the slot has never had an entry.
    pub fn is_unused(&self) -> bool {
        match &self.0 {
            Shape::Unused => true,
            Shape::Small(first) => first.generation == 0 && first.table.allocation_size() == 0,
            Shape::Wide(_) => false,
        }
    }

    /// Whether the slot has not changed since `release`.
    pub fn is_released(&self) -> bool {
        matches!(self.0, Shape::Unused)
    }

    /// Resets empty slots to `Shape::Unused` and returns their memory to the system. The slice must cover whole system
    /// pages of a `Vec`.
    pub fn release(slots: &mut [Self]) {
        if slots.is_empty() {
            return;
        }
        slots.fill_with(|| Self(Shape::Unused));
        // SAFETY: the slots own nothing now, and zeroed memory also represents `Shape::Unused`.
        unsafe { discard(slots.as_mut_ptr().cast(), size_of_val(slots)) };
    }

    /// The only segment, or the directories of a slot that has several.
    #[inline(always)]
    fn first(&self) -> Result<&Segment, &Wide> {
        if let Shape::Small(first) = &self.0 {
            return Ok(first);
        }
        self.wide().map_or(Ok(Segment::unused()), Err)
    }

    #[inline(always)]
    fn wide(&self) -> Option<&Wide> {
        if let Shape::Wide(wide) = &self.0 { Some(wide) } else { None }
    }

    /// Returns the only segment so that it can grow, and creates it if the slot is unused.
    fn first_to_grow(&mut self, rehash: Rehash<'_>) -> &mut Segment {
        if matches!(self.0, Shape::Unused) {
            *self = Self::new(&TableMemory::new(rehash.slab));
        }
        self.segment_mut(SegmentId::First)
    }

    /// Returns the number of entries, including those of flushed databases.
    #[inline]
    pub fn len(&self) -> usize {
        match self.first() {
            Ok(first) => first.table.len(),
            Err(wide) => wide.plain.len() + wide.hardened.as_ref().map_or(0, Directory::len),
        }
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of entries outside the hardened directory.
    #[cfg(feature = "testing")]
    pub fn plain_len(&self) -> usize {
        self.wide().map_or(self.len(), |wide| wide.plain.len())
    }

    #[cfg(feature = "testing")]
    pub fn segments(&self) -> Vec<&Segment> {
        let mut segments = Vec::new();
        let mut position = Some(Position::default());
        while let Some(segment_id) = position.and_then(|position| self.at(position)) {
            segments.push(self.segment(segment_id));
            position = self.after(segment_id);
        }
        segments
    }

    /// Bytes of the directories.
    pub fn wide_bytes(&self) -> usize {
        let Some(wide) = self.wide() else { return 0 };
        let hardened = wide.hardened.as_ref().map_or(0, Directory::bytes);
        size_of::<Wide>() + wide.plain.bytes() + hardened
    }

    /// Returns the segment for an entry with this hash, and the hash to use in that segment. `hardened` computes the
    /// entry's `SipHash` if that is needed.
    #[inline]
    pub fn segment_id(&self, hash: u64, hardened: impl FnOnce() -> u64) -> (SegmentId, u64) {
        let Some(wide) = self.wide() else { return (SegmentId::First, hash) };
        let number = wide.plain.find(hash);
        if !wide.plain.segment(number).is_closed() {
            return (SegmentId::Plain(number), hash);
        }
        let hash = hardened();
        (SegmentId::Hardened(wide.hardened().find(hash)), hash)
    }

    /// Returns the segment for this hash, ignoring the hardened directory. If the segment `is_closed`, it is empty, and
    /// the caller has to search the hardened directory.
    #[inline(always)]
    pub fn plain(&self, hash: u64) -> (SegmentId, &Segment) {
        let wide = match self.first() {
            Ok(first) => return (SegmentId::First, first),
            Err(wide) => wide,
        };
        let number = wide.plain.find(hash);
        (SegmentId::Plain(number), wide.plain.segment(number))
    }

    /// Prefetches one stage of the path from the slot to the segment for this hash.
    #[inline]
    pub fn prefetch_path(&self, hash: u64, step: PathStage) {
        let Some(wide) = self.wide() else { return };
        match step {
            PathStage::Directory => prefetch(std::ptr::from_ref(wide).cast()),
            PathStage::Index => wide.plain.prefetch_index(hash),
            PathStage::Segment => wide.plain.prefetch_segment(hash),
        }
    }

    #[inline(always)]
    pub fn segment(&self, segment_id: SegmentId) -> &Segment {
        debug_assert_eq!(
            segment_id == SegmentId::First,
            self.wide().is_none(),
            "the layout changed"
        );
        self.first().unwrap_or_else(|wide| wide.segment(segment_id))
    }

    /// Returns a segment for modification. It must have entries, or room for one.
    #[inline(always)]
    pub fn segment_mut(&mut self, segment_id: SegmentId) -> &mut Segment {
        debug_assert_eq!(
            segment_id == SegmentId::First,
            self.wide().is_none(),
            "the layout changed"
        );
        match &mut self.0 {
            Shape::Small(first) => first,
            Shape::Wide(wide) => wide.segment_mut(segment_id),
            Shape::Unused => unreachable!("an unused slot grows before it is changed"),
        }
    }

    /// Makes room in a full segment. Entries that move to the hardened directory are reported with their new hash,
    /// because the old one no longer finds them.
    #[cold]
    pub fn grow(
        &mut self,
        segment_id: SegmentId,
        rehash: Rehash<'_>,
        hardened: &mut dyn FnMut(&Handle, u64),
    ) {
        match (segment_id, &mut self.0) {
            (SegmentId::First, _) => match self.segment(segment_id).growth() {
                Growth::Rebuild { capacity } => self.grow_first(capacity, rehash),
                Growth::Split => {
                    let Shape::Small(first) = std::mem::replace(&mut self.0, Shape::Unused) else {
                        unreachable!("the layout changed");
                    };
                    let plain = Directory::of(first);
                    self.0 = Shape::Wide(Box::new(Wide { plain, hardened: None }));
                    self.grow_plain(0, rehash, hardened);
                }
            },
            (SegmentId::Plain(number), Shape::Wide(_)) => self.grow_plain(number, rehash, hardened),
            (SegmentId::Hardened(number), Shape::Wide(wide)) => {
                let directory = wide.hardened.as_mut().expect("made when a segment closed");
                // Ignore any report of an uneven split: SipHash has a secret key, so an attacker cannot cause one.
                directory.grow(number, |handle| rehash.hardened(handle));
            }
            (SegmentId::Plain(_) | SegmentId::Hardened(_), Shape::Unused | Shape::Small(_)) => {
                unreachable!("the layout changed")
            }
        }
    }

    /// Gives the only segment room for this many entries.
    pub fn grow_first(&mut self, capacity: usize, rehash: Rehash<'_>) {
        self.first_to_grow(rehash).rebuild(capacity, |handle| rehash.plain(handle));
    }

    fn grow_plain(
        &mut self,
        number: u32,
        rehash: Rehash<'_>,
        on_hardened: &mut dyn FnMut(&Handle, u64),
    ) {
        let Shape::Wide(wide) = &mut self.0 else { unreachable!("it is wide") };
        let Some(skewed) = wide.plain.grow(number, |handle| rehash.plain(handle)) else { return };
        let segment = wide.plain.segment_mut(skewed);
        let memory = segment.table.allocator().clone();
        let empty = Segment::new(&memory, segment.start(), segment.depth, segment.generation);
        let mut old = std::mem::replace(segment, empty);
        segment.close();
        let summary = old.summary();
        let directory = wide.hardened.get_or_insert_with(|| Directory::empty(&memory));
        for handle in old.table.drain() {
            let hash = rehash.hardened(&handle);
            on_hardened(&handle, hash);
            if directory.segment(directory.find(hash)).is_full() {
                directory.grow(directory.find(hash), |handle| rehash.hardened(handle));
            }
            let number = directory.find(hash);
            directory.segment_mut(number).insert(hash, handle);
            directory.segment_mut(number).widen_summary(summary);
        }
    }

    /// Makes a sparse segment smaller.
    #[cold]
    pub fn shrink(&mut self, segment_id: SegmentId, rehash: Rehash<'_>) {
        match (segment_id, &mut self.0) {
            (SegmentId::First, Shape::Unused) => {}
            (SegmentId::First, Shape::Small(first)) => first.shrink(|handle| rehash.plain(handle)),
            (SegmentId::Plain(number), Shape::Wide(wide)) => {
                wide.plain.shrink(number, |handle| rehash.plain(handle));
                if wide.hardened.is_none()
                    && wide.plain.is_single()
                    && let Shape::Wide(wide) = std::mem::replace(&mut self.0, Shape::Unused)
                {
                    self.0 = Shape::Small(wide.plain.into_single());
                }
            }
            (SegmentId::Hardened(number), Shape::Wide(wide)) => {
                let directory = wide.hardened.as_mut().expect("made when a segment closed");
                directory.shrink(number, |handle| rehash.hardened(handle));
            }
            (SegmentId::First, Shape::Wide(_))
            | (SegmentId::Plain(_) | SegmentId::Hardened(_), Shape::Unused | Shape::Small(_)) => {
                unreachable!("the layout changed")
            }
        }
    }

    /// Converts the slot into its segments, so that its entries can be freed incrementally.
    pub fn into_segments(self) -> Vec<Segment> {
        match self.0 {
            Shape::Unused => Vec::new(),
            Shape::Small(first) => vec![first],
            Shape::Wide(wide) => {
                let mut segments = wide.plain.into_segments();
                segments.extend(wide.hardened.into_iter().flat_map(Directory::into_segments));
                segments
            }
        }
    }

    /// Returns the segment that covers a position, or None past the last segment.
    pub fn at(&self, position: Position) -> Option<SegmentId> {
        if position.field >= FIELD_COUNT {
            return None;
        }
        match (self.wide(), position.hardened) {
            (None, false) => Some(SegmentId::First),
            (None, true) => None,
            (Some(wide), false) => Some(SegmentId::Plain(wide.plain.at_field(position.field))),
            (Some(wide), true) => {
                let directory = wide.hardened.as_ref()?;
                Some(SegmentId::Hardened(directory.at_field(position.field)))
            }
        }
    }

    /// Returns the start of the next segment, or None after the last one.
    pub fn after(&self, segment_id: SegmentId) -> Option<Position> {
        let hardened = matches!(segment_id, SegmentId::Hardened(_));
        let field = self.segment(segment_id).end();
        if field < FIELD_COUNT {
            return Some(Position { hardened, field, bucket: 0 });
        }
        let more = self.wide().is_some_and(|wide| wide.hardened.is_some());
        (more && !hardened).then_some(Position { hardened: true, field: 0, bucket: 0 })
    }

    /// Returns the plain and the hardened segment that may hold an entry with this truncated hash (see `wheel::cut`).
    pub fn segments_of_cut(&self, hash: u64) -> [Option<SegmentId>; 2] {
        match self.wide() {
            None => [Some(SegmentId::First), None],
            Some(wide) => [
                Some(SegmentId::Plain(wide.plain.find(hash))),
                wide.hardened.as_ref().map(|directory| SegmentId::Hardened(directory.find(hash))),
            ],
        }
    }
}
