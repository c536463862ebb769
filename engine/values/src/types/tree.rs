//! This module orders a large sorted set in a B+tree. Each leaf holds a *run* of encoded entries (see `run.rs`). The
//! branches count the members below them, so that one descent finds a position by rank, score or member. A caller that
//! looks members up by name stores the id of each member's leaf, and is notified when a member moves to another leaf.
//!
//! branch: | count, first score, first leaf, branch below | .. |
//! leaf:   | run | count | leaf before | leaf behind |, in an arena, so that its id is stable

use super::heap_bytes;
use super::pack::Item;
use super::run::{self, Edge};
use crate::memory::prefetch;
use crate::memory::relocation::Defragging;

/// A leaf is split before it exceeds this size, unless it has only one entry.
const LEAF_BYTES_MAX: usize = 768;
/// A leaf below this size is merged with a neighbour if possible.
const LEAF_BYTES_MIN: usize = LEAF_BYTES_MAX / 4;
const LEAF_BYTES_JOINED: usize = LEAF_BYTES_MAX / 4 * 3;

const BRANCH_CHILDREN_MAX: usize = 64;
const BRANCH_CHILDREN_MIN: usize = BRANCH_CHILDREN_MAX / 4;
const BRANCH_CHILDREN_JOINED: usize = BRANCH_CHILDREN_MAX / 4 * 3;

const CACHE_LINE_BYTES: usize = 64;

/// The number of leaves per chunk of the arena. Growing the arena moves at most one chunk.
const ARENA_STEP: usize = 128;

/// The stable index of a leaf in the arena.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeafId(u32);

/// The position of a member: its leaf, and the byte offset of its entry in that leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberAt {
    pub leaf: LeafId,
    pub offset: usize,
}

/// The sentinel for a missing leaf.
const NONE: LeafId = LeafId(u32::MAX);

#[derive(Clone, Debug)]
struct Leaf {
    run: Vec<u8>,
    count: u32,
    before: LeafId,
    /// The next leaf in order or, if this leaf is unused, the next one in the free list.
    behind: LeafId,
}

impl Leaf {
    fn heap(&self) -> usize {
        heap_bytes(self.run.capacity())
    }

    fn count(&self) -> usize {
        self.count as usize
    }

    /// Reserves `bytes` of additional capacity, rounded up only to the allocator's size class.
    fn reserve(&mut self, bytes: usize) {
        let needed = self.run.len() + bytes;
        if needed > self.run.capacity() {
            self.run.reserve_exact(heap_bytes(needed) - self.run.len());
        }
    }

    fn shrink_buffer(&mut self) {
        if self.run.capacity() - self.run.len() > self.run.capacity() / 4 {
            self.run.shrink_to(heap_bytes(self.run.len()));
        }
    }

    fn first(&self) -> (f64, Item<'_>) {
        let (score, member, _) = run::entry(&self.run);
        (score, member)
    }
}

/// The arena of leaves, which also tracks the heap usage of the whole tree.
#[derive(Clone, Debug)]
struct Leaves {
    steps: Vec<Vec<Leaf>>,
    free: LeafId,
    /// The heap bytes of the leaves' entries, the arena chunks and the branches, as the allocator counts them,
    /// excluding the buffer of `steps` itself.
    heap: usize,
}

impl Leaves {
    fn get(&self, id: LeafId) -> &Leaf {
        &self.steps[id.0 as usize / ARENA_STEP][id.0 as usize % ARENA_STEP]
    }

    /// Returns a leaf without updating the memory count. Use `change` to modify its run.
    fn get_mut(&mut self, id: LeafId) -> &mut Leaf {
        &mut self.steps[id.0 as usize / ARENA_STEP][id.0 as usize % ARENA_STEP]
    }

    /// Changes a leaf's entries and updates the memory count.
    fn change<R>(&mut self, id: LeafId, f: impl FnOnce(&mut Leaf) -> R) -> R {
        let leaf = self.get_mut(id);
        let old = leaf.heap();
        let result = f(leaf);
        let new = leaf.heap();
        self.heap = self.heap + new - old;
        result
    }

    /// Allocates a leaf and links it after `before`, which is `NONE` for the tree's only leaf.
    fn add(&mut self, run: Vec<u8>, count: u32, before: LeafId) -> LeafId {
        let behind = if before == NONE { NONE } else { self.get(before).behind };
        let leaf = Leaf { run, count, before, behind };
        self.heap += leaf.heap();
        let id = if self.free == NONE {
            self.add_place(leaf)
        } else {
            let id = self.free;
            self.free = self.get(id).behind;
            *self.get_mut(id) = leaf;
            id
        };
        if before != NONE {
            self.get_mut(before).behind = id;
        }
        if behind != NONE {
            self.get_mut(behind).before = id;
        }
        id
    }

    fn add_place(&mut self, leaf: Leaf) -> LeafId {
        if self.steps.last().is_none_or(|step| step.len() == ARENA_STEP) {
            self.steps.push(Vec::new());
        }
        let steps = self.steps.len();
        let step = self.steps.last_mut().expect("one was pushed if there was none");
        let old = heap_bytes(step.capacity() * size_of::<Leaf>());
        if step.len() == step.capacity() {
            step.reserve_exact((step.len() * 2).clamp(4, ARENA_STEP) - step.len());
        }
        step.push(leaf);
        self.heap += heap_bytes(step.capacity() * size_of::<Leaf>()) - old;
        LeafId(((steps - 1) * ARENA_STEP + step.len() - 1) as u32)
    }

    /// Unlinks a leaf, frees its entries, and adds its place in the arena to the free list.
    fn remove(&mut self, id: LeafId) {
        let free = self.free;
        let leaf = self.get_mut(id);
        let (before, behind, heap) = (leaf.before, leaf.behind, leaf.heap());
        *leaf = Leaf { run: Vec::new(), count: 0, before: NONE, behind: free };
        self.heap -= heap;
        self.free = id;
        if before != NONE {
            self.get_mut(before).behind = behind;
        }
        if behind != NONE {
            self.get_mut(behind).before = before;
        }
    }
}

/// A branch's entry for one of its subtrees.
#[derive(Clone, Debug)]
struct Child {
    count: usize,
    /// The score of the subtree's first member.
    score: f64,
    /// The subtree's first leaf. If `below` is `None`, this leaf is the whole subtree.
    first: LeafId,
    below: Option<Box<Branch>>,
}

impl Child {
    fn of_leaf(id: LeafId, leaves: &Leaves) -> Self {
        let leaf = leaves.get(id);
        Self { count: leaf.count(), score: leaf.first().0, first: id, below: None }
    }

    fn of_branch(branch: Box<Branch>) -> Self {
        let (count, first) = (branch.count(), &branch.children[0]);
        Self { count, score: first.score, first: first.first, below: Some(branch) }
    }

    /// Recomputes the cached count, first score and first leaf. The subtree must not be empty.
    fn refresh(&mut self, leaves: &Leaves) {
        self.count = match &self.below {
            None => leaves.get(self.first).count(),
            Some(branch) => branch.count(),
        };
        self.refresh_first(leaves);
    }

    /// Updates the cached first score and first leaf from the subtree.
    fn refresh_first(&mut self, leaves: &Leaves) {
        match &self.below {
            None => self.score = leaves.get(self.first).first().0,
            Some(branch) => {
                self.score = branch.children[0].score;
                self.first = branch.children[0].first;
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Branch {
    children: Vec<Child>,
}

/// A member to insert, and the callback for other members that move.
struct Insertion<'a, F> {
    score: f64,
    member: Item<'a>,
    edge: Edge<'a>,
    moved: F,
}

impl Branch {
    fn count(&self) -> usize {
        self.children.iter().map(|child| child.count).sum()
    }

    fn heap(&self) -> usize {
        heap_bytes(self.children.capacity() * size_of::<Child>())
    }

    /// Returns the heap usage of a non-root branch, including its box.
    fn boxed_heap(&self) -> usize {
        self.heap() + heap_bytes(size_of::<Self>())
    }

    /// Returns the heap usage of all descendant branches.
    fn below_heap(&self) -> usize {
        let branches = self.children.iter().filter_map(|child| child.below.as_ref());
        branches.map(|branch| branch.boxed_heap() + branch.below_heap()).sum()
    }

    /// Returns the number of children that start before the boundary `edge`. The boundary falls in the last of them.
    fn children_before(&self, edge: Edge<'_>, leaves: &Leaves) -> usize {
        self.children.partition_point(|child| {
            edge.is_behind(child.score, || leaves.get(child.first).first().1)
        })
    }

    /// Inserts an entry into this subtree. The first result is the entry's leaf, or `None` if a leaf was only split to
    /// make room and the caller must retry. The second is the new right sibling if this branch was split.
    fn insert<F: FnMut(Item<'_>, LeafId, LeafId)>(
        &mut self,
        leaves: &mut Leaves,
        insertion: &mut Insertion<'_, F>,
    ) -> (Option<LeafId>, Option<Child>) {
        let at = self.children_before(insertion.edge, leaves).saturating_sub(1);
        let child = &mut self.children[at];
        let (leaf, split) = match &mut child.below {
            Some(branch) => branch.insert(leaves, insertion),
            None => insert_in_leaf(leaves, child.first, insertion),
        };
        let Some(split) = split else {
            // The count is adjusted instead of recomputed, which would load the whole branch below.
            child.count += usize::from(leaf.is_some());
            child.refresh_first(leaves);
            return (leaf, None);
        };
        child.refresh(leaves);
        let heap = self.heap();
        self.children.insert(at + 1, split);
        leaves.heap = leaves.heap + self.heap() - heap;
        if self.children.len() <= BRANCH_CHILDREN_MAX {
            return (leaf, None);
        }
        let appended = at + 2 == self.children.len();
        let cut = if appended { BRANCH_CHILDREN_MAX } else { BRANCH_CHILDREN_MAX / 2 };
        let right = Box::new(Self { children: self.children.split_off(cut) });
        leaves.heap += right.boxed_heap();
        (leaf, Some(Child::of_branch(right)))
    }

    /// Removes the entry at `place`, which must be the last entry before `edge`.
    fn remove<F: FnMut(Item<'_>, LeafId, LeafId)>(
        &mut self,
        leaves: &mut Leaves,
        edge: Edge<'_>,
        place: MemberAt,
        moved: &mut F,
    ) {
        let at = self.children_before(edge, leaves).checked_sub(1).expect("it is in a child");
        let child = &mut self.children[at];
        let small = if let Some(branch) = &mut child.below {
            branch.remove(leaves, edge, place, moved);
            branch.children.len() < BRANCH_CHILDREN_MIN
        } else {
            assert!(child.first == place.leaf, "the order leads to where the member is");
            leaves.change(child.first, |leaf| {
                run::remove(&mut leaf.run, 0, place.offset);
                leaf.count -= 1;
                leaf.shrink_buffer();
                leaf.run.len() < LEAF_BYTES_MIN
            })
        };
        let empty = match &child.below {
            Some(branch) => branch.children.is_empty(),
            None => leaves.get(child.first).count == 0,
        };
        if empty {
            self.drop_child(at, leaves);
            return;
        }
        child.count -= 1;
        child.refresh_first(leaves);
        if small && !self.join(at, leaves, moved) && at > 0 {
            self.join(at - 1, leaves, moved);
        }
    }

    /// Removes an empty child.
    fn drop_child(&mut self, at: usize, leaves: &mut Leaves) {
        let heap = self.heap();
        let child = self.children.remove(at);
        if self.children.capacity() > 4 * self.children.len() {
            self.children.shrink_to(2 * self.children.len());
        }
        leaves.heap = leaves.heap + self.heap() - heap;
        match child.below {
            Some(branch) => leaves.heap -= branch.boxed_heap(),
            None => leaves.remove(child.first),
        }
    }

    /// Merges a child with its right sibling if the result is at most three quarters full. Returns whether it did.
    fn join<F: FnMut(Item<'_>, LeafId, LeafId)>(
        &mut self,
        at: usize,
        leaves: &mut Leaves,
        moved: &mut F,
    ) -> bool {
        let Some([left, right]) = self.children.get_mut(at..at + 2) else { return false };
        match (&mut left.below, &mut right.below) {
            (Some(one), Some(other)) => {
                if one.children.len() + other.children.len() > BRANCH_CHILDREN_JOINED {
                    return false;
                }
                let heap = one.heap();
                one.children.append(&mut other.children);
                leaves.heap = leaves.heap + one.heap() - heap;
            }
            (None, None) => {
                let together = leaves.get(left.first).run.len() + leaves.get(right.first).run.len();
                if together > LEAF_BYTES_JOINED {
                    return false;
                }
                let (to, from) = (left.first, right.first);
                let (moving, count) = leaves.change(from, |leaf| {
                    (std::mem::take(&mut leaf.run), std::mem::take(&mut leaf.count))
                });
                each_member(&moving, |member| moved(member, from, to));
                leaves.change(to, |leaf| {
                    leaf.reserve(moving.len());
                    leaf.run.extend_from_slice(&moving);
                    leaf.count += count;
                });
            }
            (Some(_), None) | (None, Some(_)) => unreachable!("all leaves are equally deep"),
        }
        left.refresh(leaves);
        self.drop_child(at + 1, leaves);
        true
    }

    /// Frees descendant branches until the work budget `units` is used up, at one unit each. Returns whether all have
    /// been freed.
    fn free_some(&mut self, leaves: &mut Leaves, units: &mut u32) -> bool {
        while let Some(branch) = self.children.last_mut().and_then(|child| child.below.as_mut()) {
            if !branch.free_some(leaves, units) || *units == 0 {
                return false;
            }
            *units -= 1;
            leaves.heap -= branch.boxed_heap();
            self.children.pop();
        }
        // The remaining children only refer to leaves, and own no allocations.
        self.children.clear();
        true
    }
}

fn each_member(run: &[u8], mut visit: impl FnMut(Item<'_>)) {
    let mut offset = 0;
    while offset < run.len() {
        let (_, member, length) = run::entry(&run[offset..]);
        visit(member);
        offset += length;
    }
}

/// Inserts an entry into a leaf, or splits the leaf to make room. The first result is the entry's leaf, or `None` if
/// the leaf was only split and the caller must retry. The second is the new right sibling, if any.
fn insert_in_leaf<F: FnMut(Item<'_>, LeafId, LeafId)>(
    leaves: &mut Leaves,
    id: LeafId,
    insertion: &mut Insertion<'_, F>,
) -> (Option<LeafId>, Option<Child>) {
    let (score, member) = (insertion.score, insertion.member);
    let length = run::entry_len(score, member);
    let put = |leaf: &mut Leaf, offset: usize| {
        leaf.reserve(length);
        run::insert(&mut leaf.run, 0, offset, score, member);
        leaf.count += 1;
    };
    let leaf = leaves.get(id);
    let (index, offset) = run::position(&leaf.run, insertion.edge);
    if leaf.run.len() + length <= LEAF_BYTES_MAX {
        leaves.change(id, |leaf| put(leaf, offset));
        return (Some(id), None);
    }
    // A long entry gets its own leaf. So does an entry at the end of the set, so that ascending insertions, such as
    // timestamps, produce full leaves.
    let alone = length > LEAF_BYTES_MAX / 2 || leaf.count == 1;
    if index == leaf.count() && (alone || leaf.behind == NONE) {
        let right = leaves.add(Vec::new(), 0, id);
        leaves.change(right, |leaf| put(leaf, 0));
        return (Some(right), Some(Child::of_leaf(right, leaves)));
    }
    let (cut, at) = if alone { (index, offset) } else { middle_of(leaf) };
    let (moving, count) = (leaf.run[at..].to_vec(), leaf.count - cut as u32);
    let right = leaves.add(moving, count, id);
    leaves.change(id, |leaf| {
        leaf.run.truncate(at);
        leaf.count = cut as u32;
        leaf.shrink_buffer();
        if cut == 0 {
            put(leaf, 0);
        }
    });
    each_member(&leaves.get(right).run, |member| (insertion.moved)(member, id, right));
    ((cut == 0).then_some(id), Some(Child::of_leaf(right, leaves)))
}

/// Returns the index and offset of the entry that starts nearest to the middle of a leaf, excluding the first entry.
/// The leaf must have at least two.
fn middle_of(leaf: &Leaf) -> (usize, usize) {
    let middle = leaf.run.len() / 2;
    let (mut cut, mut at) = (1, run::offset_of(&leaf.run, 1));
    while cut + 1 < leaf.count() {
        let next = at + run::offset_of(&leaf.run[at..], 1);
        if next.abs_diff(middle) >= at.abs_diff(middle) {
            break;
        }
        (cut, at) = (cut + 1, next);
    }
    (cut, at)
}

/// A B+tree of members, ordered by score and then lexicographically.
#[derive(Debug)]
pub(super) struct Tree {
    root: Branch,
    leaves: Leaves,
    count: usize,
}

impl Clone for Tree {
    fn clone(&self) -> Self {
        let (root, leaves) = (self.root.clone(), self.leaves.clone());
        let mut copy = Self { root, leaves, count: self.count };
        // Cloned buffers may have different capacities, so the heap usage is counted again.
        copy.leaves.heap = copy.counted_heap();
        copy
    }
}

impl Tree {
    pub(super) fn new() -> Self {
        let leaves = Leaves { steps: Vec::new(), free: NONE, heap: 0 };
        Self { root: Branch::default(), leaves, count: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Recomputes `Leaves::heap` from scratch.
    fn counted_heap(&self) -> usize {
        let steps = self.leaves.steps.iter().map(|step| step.capacity() * size_of::<Leaf>());
        let runs = self.leaves.steps.iter().flatten().map(Leaf::heap);
        self.root.heap()
            + self.root.below_heap()
            + steps.map(heap_bytes).sum::<usize>()
            + runs.sum::<usize>()
    }

    /// Returns the heap usage, as the allocator counts it, excluding this struct.
    pub(super) fn bytes(&self) -> usize {
        self.leaves.heap + heap_bytes(self.leaves.steps.capacity() * size_of::<Vec<Leaf>>())
    }

    /// Prefetches a leaf's header, which holds the pointer to its entries.
    pub(super) fn prefetch_leaf(&self, id: LeafId) {
        prefetch(std::ptr::from_ref(self.leaves.get(id)).cast());
    }

    /// Prefetches the entries of a leaf.
    pub(super) fn prefetch_run(&self, id: LeafId) {
        let run = &self.leaves.get(id).run;
        for line in run.chunks(CACHE_LINE_BYTES) {
            prefetch(line.as_ptr());
        }
    }

    /// Returns the encoded entries of a leaf.
    pub(super) fn run(&self, id: LeafId) -> &[u8] {
        &self.leaves.get(id).run
    }

    /// Inserts a new member and returns its leaf. `moved` is called for every other member that moves to another leaf.
    pub(super) fn insert(
        &mut self,
        score: f64,
        member: &[u8],
        moved: impl FnMut(Item<'_>, LeafId, LeafId),
    ) -> LeafId {
        let edge = Edge::Member { score, member, behind: true };
        let mut insertion = Insertion { score, member: Item::of(member), edge, moved };
        self.count += 1;
        if self.root.children.is_empty() {
            let mut run = Vec::new();
            run::insert(&mut run, 0, 0, score, insertion.member);
            let leaf = self.leaves.add(run, 1, NONE);
            self.push_to_root(Child::of_leaf(leaf, &self.leaves));
            return leaf;
        }
        // The loop terminates because each failed attempt splits the target leaf.
        loop {
            let (leaf, split) = self.root.insert(&mut self.leaves, &mut insertion);
            if let Some(split) = split {
                let left = Box::new(std::mem::take(&mut self.root));
                // The old root's vector of children is already counted, so only the box is added.
                self.leaves.heap += left.boxed_heap() - left.heap();
                self.push_to_root(Child::of_branch(left));
                self.push_to_root(split);
            }
            if let Some(leaf) = leaf {
                return leaf;
            }
        }
    }

    fn push_to_root(&mut self, child: Child) {
        let heap = self.root.heap();
        self.root.children.push(child);
        self.leaves.heap = self.leaves.heap + self.root.heap() - heap;
    }

    /// Removes a member, given its position and score. `moved` is called for every other member that moves to another
    /// leaf.
    pub(super) fn remove(
        &mut self,
        place: MemberAt,
        score: f64,
        member: &[u8],
        mut moved: impl FnMut(Item<'_>, LeafId, LeafId),
    ) {
        let edge = Edge::Member { score, member, behind: true };
        self.root.remove(&mut self.leaves, edge, place, &mut moved);
        self.count -= 1;
        while let [Child { below: below @ Some(_), .. }] = &mut self.root.children[..] {
            let branch = below.take().expect("just matched");
            self.leaves.heap -= self.root.heap() + branch.boxed_heap() - branch.heap();
            self.root = *branch;
        }
    }

    /// Changes a member's score if it stays in its leaf and no branch needs an update. Otherwise returns false and
    /// changes nothing.
    pub(super) fn change_within(&mut self, place: MemberAt, score: f64, member: &[u8]) -> bool {
        let run = &self.leaves.get(place.leaf).run;
        let edge = Edge::Member { score, member, behind: false };
        let (_, offset) = run::position(run, edge);
        let item = Item::of(member);
        let (old, new) = (run::skip(&run[place.offset..]), run::entry_len(score, item));
        // Give up if the leaf's first entry would change, because branches cache its score, or if the entry would
        // become the last, because it may then belong in the next leaf.
        if place.offset == 0 || offset == 0 || offset == run.len() {
            return false;
        }
        if run.len() - old + new > LEAF_BYTES_MAX {
            return false;
        }
        self.leaves.change(place.leaf, |leaf| {
            leaf.reserve(new.saturating_sub(old));
            run::replace(&mut leaf.run, 0, place.offset, offset, score, item);
        });
        true
    }

    /// Returns the number of members before the boundary `edge`.
    pub(super) fn rank(&self, edge: Edge<'_>) -> usize {
        let (mut branch, mut rank) = (&self.root, 0);
        loop {
            let Some(at) = branch.children_before(edge, &self.leaves).checked_sub(1) else {
                return rank;
            };
            rank += branch.children[..at].iter().map(|child| child.count).sum::<usize>();
            let child = &branch.children[at];
            let Some(below) = &child.below else {
                return rank + run::position(&self.leaves.get(child.first).run, edge).0;
            };
            branch = below;
        }
    }

    /// Returns the leaf that contains `rank`, and the index in that leaf. `rank` must be in bounds.
    pub(super) fn at(&self, rank: usize) -> (LeafId, usize) {
        debug_assert!(rank < self.count);
        // The first leaf is read most often, and can be reached without a descent.
        let first = self.root.children.first().expect("the rank is below the count").first;
        if rank < self.leaves.get(first).count() {
            return (first, rank);
        }
        let (mut branch, mut left) = (&self.root, rank);
        loop {
            let mut children = branch.children.iter();
            let child = loop {
                let child = children.next().expect("the rank is below the count");
                if left < child.count {
                    break child;
                }
                left -= child.count;
            };
            match &child.below {
                Some(below) => branch = below,
                None => return (child.first, left),
            }
        }
    }

    /// Returns the previous leaf.
    pub(super) fn before(&self, id: LeafId) -> Option<LeafId> {
        let before = self.leaves.get(id).before;
        (before != NONE).then_some(before)
    }

    /// Returns the next leaf.
    pub(super) fn behind(&self, id: LeafId) -> Option<LeafId> {
        let behind = self.leaves.get(id).behind;
        (behind != NONE).then_some(behind)
    }

    /// Returns the number of members in a leaf.
    pub(super) fn leaf_len(&self, id: LeafId) -> usize {
        self.leaves.get(id).count()
    }

    /// Runs one slice of `Collection::defrag_some`. `cursor` is the index of the next leaf. Branches below the root are
    /// not moved, because there is at most one per sixteen leaves.
    pub(super) fn defrag_some(&mut self, cursor: &mut u64, slice: &mut Defragging) -> bool {
        if *cursor == 0 {
            slice.vec(&mut self.root.children);
            slice.vec(&mut self.leaves.steps);
        }
        loop {
            let (step, place) = (*cursor as usize / ARENA_STEP, *cursor as usize % ARENA_STEP);
            let Some(step) = self.leaves.steps.get_mut(step) else { return true };
            if place == 0 {
                slice.vec(step);
            }
            let Some(leaf) = step.get_mut(place) else { return true };
            slice.vec(&mut leaf.run);
            *cursor += 1;
            if slice.units == 0 {
                return false;
            }
        }
    }

    /// Frees leaves and branches until the work budget `units` is used up, at one unit each. Returns whether all have
    /// been freed. After the first call, the tree must not be used for anything else.
    pub(super) fn free_some(&mut self, units: &mut u32) -> bool {
        while let Some(step) = self.leaves.steps.last_mut() {
            let Some(leaf) = step.pop() else {
                self.leaves.heap -= heap_bytes(step.capacity() * size_of::<Leaf>());
                self.leaves.steps.pop();
                continue;
            };
            self.leaves.heap -= leaf.heap();
            self.count -= leaf.count();
            *units = units.saturating_sub(1);
            if *units == 0 {
                return false;
            }
        }
        self.root.free_some(&mut self.leaves, units)
    }
}

#[cfg(test)]
impl Tree {
    /// Checks every invariant of the tree.
    pub(super) fn check(&self) {
        let mut leaves = Vec::new();
        let depth = self.check_branch(&self.root, true, &mut leaves);
        assert!(depth < 8);
        assert_eq!(self.leaves.heap, self.counted_heap());
        let mut before = NONE;
        let mut last: Option<(f64, Vec<u8>)> = None;
        let mut count = 0;
        for &id in &leaves {
            let leaf = self.leaves.get(id);
            assert_eq!(leaf.before, before);
            if before != NONE {
                assert_eq!(self.leaves.get(before).behind, id);
            }
            before = id;
            let mut offset = 0;
            for _ in 0..leaf.count {
                let (score, member, length) = run::entry(&leaf.run[offset..]);
                offset += length;
                let this = (score, member.to_vec());
                assert!(last.is_none_or(|last| last < this));
                last = Some(this);
                count += 1;
            }
            assert_eq!(offset, leaf.run.len());
            assert!(offset <= LEAF_BYTES_MAX || leaf.count == 1);
        }
        assert_eq!(count, self.count);
        if before != NONE {
            assert_eq!(self.leaves.get(before).behind, NONE);
        }
    }

    fn check_branch(&self, branch: &Branch, root: bool, leaves: &mut Vec<LeafId>) -> usize {
        assert!(root || !branch.children.is_empty());
        assert!(branch.children.len() <= BRANCH_CHILDREN_MAX);
        let mut depth = None;
        for child in &branch.children {
            let mut known = child.clone();
            known.refresh(&self.leaves);
            assert_eq!((known.count, known.first), (child.count, child.first));
            assert_eq!(known.score.to_bits(), child.score.to_bits());
            let here = if let Some(below) = &child.below {
                1 + self.check_branch(below, false, leaves)
            } else {
                leaves.push(child.first);
                0
            };
            assert_eq!(*depth.get_or_insert(here), here);
        }
        depth.unwrap_or(0)
    }
}
