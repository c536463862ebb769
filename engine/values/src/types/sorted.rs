//! This module implements sorted sets. A small one is an ordered packed block. A large one is an ordered tree (`tree`)
//! with a table that finds a member's leaf.
//!
//! block: | count 2 | score, member | score, member | .. |  (empty: no bytes at all)
//!
//! A large set stores each member's bytes once, in a leaf. The table takes 8 bytes per member: half of the member's
//! hash and the id of its leaf.

use ringlane_base::Now;

use super::counted::{ELEMENTS, packed_count, packed_run, set_packed_count};
use super::pack::Item;
pub use super::run::Edge;
use super::run::{self, Backward};
use super::table::{Segmented, hash_bytes};
use super::tree::{LeafId, MemberAt, Tree};
use super::{
    DefragCursor, Edit, End, PACKED_BYTES_MAX, Packable, PackableView, Packs, Shared, SortedChange,
};
use crate::memory::relocation::Defragging;

/// A table entry that maps 32 bits of a member's hash to the tree leaf that holds the member. Members of one leaf that
/// share those bits have equal entries, which are interchangeable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeafRef {
    hash: u32,
    leaf: LeafId,
}

/// Returns the 32 bits of a member's hash that the table stores.
fn hash_of(member: &[u8]) -> u32 {
    half(hash_bytes(member))
}

/// Returns the upper 32 bits of a full hash.
fn half(hash: u64) -> u32 {
    (hash >> 32) as u32
}

/// Expands a stored 32-bit hash to the 64 bits that the table needs, whose upper bits select the segment. The odd
/// multiplier is 2^64 divided by the golden ratio.
fn table_hash(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

/// The members of a large sorted set.
#[derive(Clone, Debug)]
pub struct SortedTree {
    table: Segmented<LeafRef>,
    tree: Tree,
}

impl SortedTree {
    /// Returns whether a member is in the leaf that `spot` points to.
    pub fn holds(&self, spot: LeafRef, member: &[u8]) -> bool {
        run::find(self.tree.run(spot.leaf), Item::of(member)).is_some()
    }

    /// Returns an empty set for use as a placeholder.
    pub fn empty() -> Self {
        Self::of_run(&[], 0)
    }

    /// Builds a large set from the `count` encoded entries of a packed one.
    fn of_run(run: &[u8], count: usize) -> Self {
        let mut large = Self { table: Segmented::with_capacity(count + 1), tree: Tree::new() };
        let mut offset = 0;
        let mut buffer = itoa::Buffer::new();
        while offset < run.len() {
            let (score, member, length) = run::entry(&run[offset..]);
            large.insert(score, member.bytes(&mut buffer));
            offset += length;
        }
        large
    }

    pub fn len(&self) -> usize {
        self.tree.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the heap usage, as the allocator counts it, excluding this struct.
    pub fn bytes(&self) -> usize {
        self.table.bytes() + self.tree.bytes()
    }

    /// Returns a member's position and score.
    fn find(&self, member: &[u8]) -> Option<(MemberAt, f64)> {
        let (hash, item) = (hash_of(member), Item::of(member));
        let mut found = None;
        self.table.find(table_hash(hash), |spot| {
            if spot.hash == hash {
                found = run::find(self.tree.run(spot.leaf), item)
                    .map(|(offset, score)| (MemberAt { leaf: spot.leaf, offset }, score));
            }
            found.is_some()
        })?;
        found
    }

    /// Returns the addresses to prefetch for a lookup of the member whose `hash_bytes` is `hash`.
    #[inline]
    pub fn lines_of(&self, hash: u64) -> [*const u8; 4] {
        self.table.lines_of(table_hash(half(hash)))
    }

    /// Returns the table entry that most likely belongs to this hash, for prefetching.
    #[inline]
    pub fn hint(&self, hash: u64) -> Option<&LeafRef> {
        self.table.hint(table_hash(half(hash)))
    }

    /// Prefetches the header of the leaf that `spot` points to.
    #[inline]
    pub fn prefetch_leaf(&self, spot: LeafRef) {
        self.tree.prefetch_leaf(spot.leaf);
    }

    /// Prefetches the entries of the leaf that `spot` points to.
    #[inline]
    pub fn prefetch_run(&self, spot: LeafRef) {
        self.tree.prefetch_run(spot.leaf);
    }

    /// Inserts a member, which must not exist yet.
    fn insert(&mut self, score: f64, member: &[u8]) {
        let (hash, table) = (hash_of(member), &mut self.table);
        let leaf =
            self.tree.insert(score, member, |member, from, to| moved(table, member, from, to));
        table.insert(table_hash(hash), LeafRef { hash, leaf }, |spot| table_hash(spot.hash));
    }

    /// Changes the score of the existing member at `place` from `old` to `score`.
    fn change(&mut self, place: MemberAt, old: f64, score: f64, member: &[u8]) {
        if self.tree.change_within(place, score, member) {
            return;
        }
        let table = &mut self.table;
        // Until `relocate` below, the member's table entry still names its old leaf, which may even be freed. If
        // `moved` updates that entry in place of another member's equal one, `relocate` updates the other, with the
        // same result.
        self.tree.remove(place, old, member, |member, from, to| moved(table, member, from, to));
        let leaf =
            self.tree.insert(score, member, |member, from, to| moved(table, member, from, to));
        relocate(table, hash_of(member), place.leaf, leaf);
    }

    /// Removes a member, given its position and score.
    fn remove(&mut self, place: MemberAt, score: f64, member: &[u8]) {
        let (hash, table) = (hash_of(member), &mut self.table);
        let spot = LeafRef { hash, leaf: place.leaf };
        let gone =
            table.remove(table_hash(hash), |other| *other == spot, |spot| table_hash(spot.hash));
        debug_assert!(gone.is_some(), "table and tree hold the same members");
        self.tree.remove(place, score, member, |member, from, to| moved(table, member, from, to));
    }

    /// Runs one slice of defragmentation. See `Collection::defrag_some`.
    pub fn defrag_some(&mut self, cursor: &mut DefragCursor, slice: &mut Defragging) -> bool {
        self.table.defrag_some(&mut cursor.0, slice, |spot| table_hash(spot.hash), |_, _| ())
            && self.tree.defrag_some(&mut cursor.1, slice)
    }

    /// Frees leaves and table entries until the work budget `units` is used up, at one unit each. Returns whether all
    /// have been freed.
    pub fn free_some(&mut self, units: &mut u32) -> bool {
        self.tree.free_some(units) && *units > 0 && self.table.free_some(units, |_| ())
    }
}

fn moved(table: &mut Segmented<LeafRef>, member: Item<'_>, from: LeafId, to: LeafId) {
    relocate(table, hash_of(member.bytes(&mut itoa::Buffer::new())), from, to);
}

fn relocate(table: &mut Segmented<LeafRef>, hash: u32, from: LeafId, to: LeafId) {
    let spot = LeafRef { hash, leaf: from };
    let found = table.find_mut(table_hash(hash), |other| *other == spot);
    found.expect("every member of a leaf has a spot").leaf = to;
}

/// A sorted set in either its packed or its large representation.
pub type SortedSet = Packable<SortedTree>;

impl Packs for SortedTree {
    type View<'a> = SortedView<'a>;

    fn view(repr: SortedView<'_>, _now: Now) -> SortedView<'_> {
        repr
    }

    fn packed_len(block: &[u8]) -> usize {
        packed_count(block)
    }

    fn repeat(edit: &mut Edit<'_, SortedSet>, change: &SortedChange<'_>) -> bool {
        match change {
            SortedChange::Put { member, score } => {
                let fits = !score.is_nan();
                if fits {
                    // The member may exist already, because a full sync can send it twice.
                    edit.put(member, *score);
                }
                fits
            }
            SortedChange::Remove { member } => edit.remove(member).is_some(),
        }
    }
}

impl SortedSet {
    pub fn as_view(&self) -> SortedView<'_> {
        self.repr()
    }
}

/// A read-only view of a sorted set. A rank is a member's zero-based index in ascending order.
pub type SortedView<'a> = PackableView<'a, SortedTree>;

impl<'a> SortedView<'a> {
    pub fn len(self) -> usize {
        match self {
            Self::Packed(block) => packed_count(block),
            Self::Large(large) => large.len(),
        }
    }

    /// Returns the memory usage in constant time.
    pub fn bytes(self) -> usize {
        match self {
            Self::Packed(block) => block.len(),
            Self::Large(large) => large.bytes(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the name that OBJECT ENCODING reports.
    pub fn encoding(self) -> &'static str {
        match self {
            Self::Packed(_) => "listpack",
            Self::Large(_) => "skiplist",
        }
    }

    pub fn score(self, member: &[u8]) -> Option<f64> {
        match self {
            Self::Packed(block) => {
                run::find(packed_run(block), Item::of(member)).map(|(_, score)| score)
            }
            Self::Large(large) => large.find(member).map(|(_, score)| score),
        }
    }

    /// Returns a member's rank and score. With `reverse`, ranks count from the highest score.
    pub fn rank(self, member: &[u8], reverse: bool) -> Option<(usize, f64)> {
        let score = self.score(member)?;
        let rank = self.rank_of(Edge::Member { score, member, behind: false });
        Some((if reverse { self.len() - 1 - rank } else { rank }, score))
    }

    /// Returns the number of members before the boundary `edge`, which is the rank of the first member after it.
    pub fn rank_of(self, edge: Edge<'_>) -> usize {
        match self {
            Self::Packed(block) => run::position(packed_run(block), edge).0,
            Self::Large(large) => large.tree.rank(edge),
        }
    }

    /// Returns the number of members between the boundaries `from` and `to`.
    pub fn count_between(self, from: Edge<'_>, to: Edge<'_>) -> usize {
        self.rank_of(to).saturating_sub(self.rank_of(from))
    }

    /// Returns the member and score at a rank.
    pub fn at(self, rank: usize) -> Option<(Item<'a>, f64)> {
        self.range(rank, 1).next()
    }

    /// Iterates over all members in ascending order.
    pub fn iter(self) -> SortedIter<'a> {
        self.range(0, usize::MAX)
    }

    /// Iterates over up to `length` members in ascending order, starting at `rank`.
    pub fn range(self, rank: usize, length: usize) -> SortedIter<'a> {
        let left = length.min(self.len().saturating_sub(rank));
        if left == 0 {
            return SortedIter::Up(Up { run: &[], next: None, left });
        }
        let (run, index, next) = self.start(rank);
        let run = &run[run::offset_of(run, index)..];
        SortedIter::Up(Up { run, next, left })
    }

    /// Iterates over up to `length` members in descending order, starting at `rank`.
    pub fn range_rev(self, rank: usize, length: usize) -> SortedIter<'a> {
        let there = if rank < self.len() { rank + 1 } else { 0 };
        let left = length.min(there);
        if left == 0 {
            return SortedIter::Down(Down { run: Backward::new(&[], 0), next: None, left });
        }
        let (run, index, next) = self.start(rank);
        SortedIter::Down(Down { run: Backward::new(run, index + 1), next, left })
    }

    /// Returns the encoded entries of the block or leaf that contains `rank`, the index of `rank` among them and, for a
    /// large set, the leaf. `rank` must be in bounds.
    fn start(self, rank: usize) -> (&'a [u8], usize, Option<(&'a Tree, LeafId)>) {
        match self {
            Self::Packed(block) => (packed_run(block), rank, None),
            Self::Large(large) => {
                let (leaf, index) = large.tree.at(rank);
                (large.tree.run(leaf), index, Some((&large.tree, leaf)))
            }
        }
    }

    /// Returns a uniformly random member and its score.
    pub fn random(self, rng: &mut fastrand::Rng) -> Option<(Item<'a>, f64)> {
        if self.is_empty() { None } else { self.at(rng.usize(..self.len())) }
    }

    /// Visits about `count` members starting at `cursor`, or all members of a packed set. Returns the next cursor, or 0
    /// at the end. See `Segmented::scan` for the guarantees.
    pub fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(Item<'a>, f64)) -> u64 {
        let large = match self {
            Self::Packed(_) => {
                self.iter().for_each(|(member, score)| visit(member, score));
                return 0;
            }
            Self::Large(large) => large,
        };
        let mut buffer = itoa::Buffer::new();
        large.table.scan(
            cursor,
            count,
            |spot| table_hash(spot.hash),
            |spot| {
                let run = large.tree.run(spot.leaf);
                let mut offset = 0;
                while offset < run.len() {
                    let (score, member, length) = run::entry(&run[offset..]);
                    if hash_of(member.bytes(&mut buffer)) == spot.hash {
                        visit(member, score);
                    }
                    offset += length;
                }
            },
        )
    }
}

/// An iterator over a range of members and their scores.
// Boxing the larger variant would cost an allocation for each reverse range.
#[allow(clippy::large_enum_variant)]
#[derive(Clone, Debug)]
pub enum SortedIter<'a> {
    Up(Up<'a>),
    Down(Down<'a>),
}

impl<'a> Iterator for SortedIter<'a> {
    type Item = (Item<'a>, f64);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Up(up) => up.next(),
            Self::Down(down) => down.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = match self {
            Self::Up(up) => up.left,
            Self::Down(down) => down.left,
        };
        (left, Some(left))
    }
}

impl ExactSizeIterator for SortedIter<'_> {}

/// The state of an ascending `SortedIter`.
#[derive(Clone, Debug)]
pub struct Up<'a> {
    /// The encoded entries of the current block or leaf that have not been visited yet.
    run: &'a [u8],
    /// The tree and the current leaf, or `None` for a packed set.
    next: Option<(&'a Tree, LeafId)>,
    left: usize,
}

impl<'a> Up<'a> {
    fn next(&mut self) -> Option<(Item<'a>, f64)> {
        self.left = self.left.checked_sub(1)?;
        if self.run.is_empty() {
            let (tree, leaf) = self.next?;
            let leaf = tree.behind(leaf)?;
            self.next = Some((tree, leaf));
            self.run = tree.run(leaf);
        }
        let (score, member, length) = run::entry(self.run);
        self.run = &self.run[length..];
        Some((member, score))
    }
}

/// The state of a descending `SortedIter`.
#[derive(Clone, Debug)]
pub struct Down<'a> {
    run: Backward<'a>,
    /// The tree and the current leaf, or `None` for a packed set.
    next: Option<(&'a Tree, LeafId)>,
    left: usize,
}

impl<'a> Down<'a> {
    fn next(&mut self) -> Option<(Item<'a>, f64)> {
        self.left = self.left.checked_sub(1)?;
        if let Some((member, score)) = self.run.next() {
            return Some((member, score));
        }
        let (tree, leaf) = self.next?;
        let leaf = tree.before(leaf)?;
        self.next = Some((tree, leaf));
        self.run = Backward::new(tree.run(leaf), tree.leaf_len(leaf));
        self.run.next()
    }
}

/// The outcome of setting a member's score.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Put {
    Added,
    /// The score has changed from this previous value.
    Changed(f64),
    /// The member already had the requested score.
    Same,
}

impl Put {
    // The exact comparison is intended, because only an identical score changes nothing.
    #[allow(clippy::float_cmp)]
    fn of(old: f64, new: f64) -> Self {
        if old == new { Self::Same } else { Self::Changed(old) }
    }
}

impl Edit<'_, SortedSet> {
    /// Adds a member or updates its score, which must not be NaN.
    pub fn put(&mut self, member: &[u8], score: f64) -> Put {
        debug_assert!(!score.is_nan(), "handlers refuse NaN");
        // Negative zero equals zero and is stored as zero.
        let score = score + 0.0;
        let put = self.put_packed(member, score).unwrap_or_else(|| self.put_large(member, score));
        if put != Put::Same {
            self.record(|| SortedChange::Put { member, score });
        }
        put
    }

    /// Adds or updates a member of a packed set. Returns `None` without doing so if the set is large, or has just been
    /// converted because the entry does not fit.
    fn put_packed(&mut self, member: &[u8], score: f64) -> Option<Put> {
        let SortedSet::Packed(block) = &mut *self.value else { return None };
        let item = Item::of(member);
        let old = run::find(packed_run(block), item);
        let put = match old {
            Some((_, old)) => Put::of(old, score),
            None => Put::Added,
        };
        if put == Put::Same {
            return Some(put);
        }
        let count = packed_count(block) + usize::from(old.is_none());
        // An existing member is counted as if it were new, so the byte limit may be reached slightly early.
        let bytes = block.len().max(ELEMENTS) + run::entry_len(score, item);
        let fits = count <= self.limits.zset_max_listpack_entries
            && (old.is_some() || member.len() <= self.limits.zset_max_listpack_value)
            && bytes <= PACKED_BYTES_MAX;
        if !fits {
            let large = SortedTree::of_run(packed_run(block), packed_count(block));
            *self.value = SortedSet::Large(Shared::new(large));
            return None;
        }
        if block.is_empty() {
            block.resize(ELEMENTS, 0);
        }
        let edge = Edge::Member { score, member, behind: false };
        let (_, offset) = run::position(packed_run(block), edge);
        match old {
            Some((old, _)) => run::replace(block, ELEMENTS, old, offset, score, item),
            None => run::insert(block, ELEMENTS, offset, score, item),
        }
        set_packed_count(block, count);
        Some(put)
    }

    fn put_large(&mut self, member: &[u8], score: f64) -> Put {
        let SortedSet::Large(large) = &mut *self.value else {
            unreachable!("what is not packed is large");
        };
        let Some((place, old)) = large.find(member) else {
            large.make_mut().insert(score, member);
            return Put::Added;
        };
        let put = Put::of(old, score);
        if put != Put::Same {
            large.make_mut().change(place, old, score, member);
        }
        put
    }

    /// Removes a member and returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = match &mut *self.value {
            SortedSet::Packed(block) => {
                let (offset, score) = run::find(packed_run(block), Item::of(member))?;
                run::remove(block, ELEMENTS, offset);
                let count = packed_count(block) - 1;
                set_packed_count(block, count);
                score
            }
            SortedSet::Large(large) => {
                let (place, score) = large.find(member)?;
                large.make_mut().remove(place, score, member);
                score
            }
        };
        self.record(|| SortedChange::Remove { member });
        Some(score)
    }

    /// Removes and returns the member at a rank. To remove a range, call this repeatedly with its lower rank, in slices
    /// if the range is long.
    pub fn remove_at(&mut self, rank: usize) -> Option<(Vec<u8>, f64)> {
        let (member, score) = self.view().at(rank)?;
        let member = member.to_vec();
        match &mut *self.value {
            SortedSet::Packed(_) => {
                self.remove(&member);
                return Some((member, score));
            }
            SortedSet::Large(large) => {
                let (leaf, index) = large.tree.at(rank);
                let offset = run::offset_of(large.tree.run(leaf), index);
                large.make_mut().remove(MemberAt { leaf, offset }, score, &member);
            }
        }
        self.record(|| SortedChange::Remove { member: &member });
        Some((member, score))
    }

    /// Removes and returns the member with the lowest (`Front`) or highest (`Back`) score.
    pub fn pop(&mut self, end: End) -> Option<(Vec<u8>, f64)> {
        match end {
            End::Front => self.remove_at(0),
            End::Back => self.remove_at(self.view().len().checked_sub(1)?),
        }
    }
}

#[cfg(test)]
impl SortedTree {
    fn check(&self) {
        self.tree.check();
        assert_eq!(self.table.len(), self.tree.len());
        let mut rank = 0;
        while rank < self.len() {
            let (leaf, index) = self.tree.at(rank);
            let (_, member, _) =
                run::entry(&self.tree.run(leaf)[run::offset_of(self.tree.run(leaf), index)..]);
            assert_eq!(self.find(&member.to_vec()).map(|found| found.0.leaf), Some(leaf));
            rank += 1;
        }
    }
}

#[cfg(test)]
#[path = "sorted_tests.rs"]
mod tests;
