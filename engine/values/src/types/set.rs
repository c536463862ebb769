//! This module implements sets as a packed block of sorted integers, a packed block of other members, or a table. It
//! decides when to convert, and records changes.
//!
//! ```text
//! block of integers: see `intset`
//! block of members:  | head 2 | member | member | ..
//! ```

use ringlane_base::Now;

use super::block::{self, HEAD_BYTES, set_head};
use super::intset::{self, Integers};
use super::pack::{Item, read, skip, write};
use super::table::{Iter, Segmented, hash_bytes};
use super::thin::Thin;
use super::{
    DefragCursor, Edit, PACKED_BYTES_MAX, Packable, PackableView, Packs, SetChange, Shared,
};
use crate::compare::same_bytes;
use crate::memory::relocation::Defragging;

/// The kind in the header of a block of arbitrary members. The other kind is `intset::KIND`.
const MEMBERS: u8 = 1;

/// The structure of a large set.
#[derive(Clone, Debug, Default)]
pub struct SetTable {
    table: Segmented<Thin>,
    /// The heap bytes of the members' own allocations.
    members_bytes: usize,
}

#[inline]
fn hash_of(member: &Thin) -> u64 {
    hash_bytes(member.as_slice())
}

impl SetTable {
    /// Returns the addresses to prefetch for a lookup of `hash`.
    #[inline]
    pub fn lines_of(&self, hash: u64) -> [*const u8; 4] {
        self.table.lines_of(hash)
    }

    /// Returns the member that most likely has this hash, without comparing it, so that it can be prefetched.
    #[inline]
    pub fn hint(&self, hash: u64) -> Option<&Thin> {
        self.table.hint(hash)
    }

    pub fn with_capacity(members: usize) -> Self {
        Self { table: Segmented::with_capacity(members), members_bytes: 0 }
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the heap usage, as the allocator counts it.
    pub fn bytes(&self) -> usize {
        self.table.bytes() + self.members_bytes
    }

    #[inline]
    pub fn contains(&self, member: &[u8]) -> bool {
        self.table.find(hash_bytes(member), |of| same_bytes(of.as_slice(), member)).is_some()
    }

    /// Adds a member, and returns whether it is new.
    #[inline]
    pub fn insert(&mut self, member: &[u8]) -> bool {
        let (thin, new) = self.table.find_or_insert(
            hash_bytes(member),
            |of| same_bytes(of.as_slice(), member),
            || Thin::new(member),
            hash_of,
        );
        if new {
            self.members_bytes += thin.heap_bytes();
        }
        new
    }

    /// Removes a member, and returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let is_match = |of: &Thin| same_bytes(of.as_slice(), member);
        let Some(thin) = self.table.remove(hash_bytes(member), is_match, hash_of) else {
            return false;
        };
        self.members_bytes -= thin.heap_bytes();
        true
    }

    /// Runs one slice of defragmentation. See `Collection::defrag_some`.
    pub fn defrag_some(&mut self, cursor: &mut DefragCursor, slice: &mut Defragging) -> bool {
        self.table.defrag_some(&mut cursor.0, slice, hash_of, Thin::defrag)
    }

    /// Frees the table incrementally. See `Collection::free_some`.
    pub fn free_some(&mut self, units: &mut u32) -> bool {
        let members_bytes = &mut self.members_bytes;
        self.table.free_some(units, |member| *members_bytes -= member.heap_bytes())
    }
}

/// A set in either its packed or its large representation.
pub type Set = Packable<SetTable>;

impl Packs for SetTable {
    type View<'a> = SetView<'a>;

    fn view(repr: PackableView<'_, Self>, _now: Now) -> SetView<'_> {
        match repr {
            PackableView::Packed(block) => SetView::of_block(block),
            PackableView::Large(table) => SetView(Repr::Table(table)),
        }
    }

    fn packed_len(block: &[u8]) -> usize {
        SetView::of_block(block).len()
    }

    fn repeat(edit: &mut Edit<'_, Set>, change: &SetChange<'_>) -> bool {
        match change {
            SetChange::Add { member } => {
                // The member may exist already, because a full sync can send it twice.
                edit.insert(member);
                true
            }
            SetChange::Remove { member } => edit.remove(member),
        }
    }
}

impl Set {
    pub fn as_view(&self) -> SetView<'_> {
        SetTable::view(self.repr(), Now::default())
    }
}

#[derive(Clone, Copy, Debug)]
enum Repr<'a> {
    Integers(Integers<'a>),
    Members(&'a [u8]),
    Table(&'a SetTable),
}

/// A read-only view of a set.
#[derive(Clone, Copy, Debug)]
pub struct SetView<'a>(Repr<'a>);

/// Returns the byte range of a member in a packed block.
fn find_member(block: &[u8], member: Item<'_>) -> Option<std::ops::Range<usize>> {
    let mut at = HEAD_BYTES;
    while at < block.len() {
        let (found, len) = read(&block[at..]);
        if found == member {
            return Some(at..at + len);
        }
        at += len;
    }
    None
}

impl<'a> SetView<'a> {
    #[inline]
    fn of_block(block: &'a [u8]) -> Self {
        if block::kind(block) == intset::KIND {
            Self(Repr::Integers(Integers::of(block)))
        } else {
            Self(Repr::Members(block))
        }
    }

    pub fn len(self) -> usize {
        match self.0 {
            Repr::Integers(integers) => integers.len(),
            Repr::Members(block) => block::count(block),
            Repr::Table(table) => table.len(),
        }
    }

    /// Returns the memory usage in constant time. The members of an intset count as 8 bytes each.
    pub fn bytes(self) -> usize {
        match self.0 {
            Repr::Integers(integers) => integers.len() * size_of::<i64>(),
            Repr::Members(block) => block.len(),
            Repr::Table(table) => table.bytes(),
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the name that OBJECT ENCODING reports.
    pub fn encoding(self) -> &'static str {
        match self.0 {
            Repr::Integers(_) => "intset",
            Repr::Members(_) => "listpack",
            Repr::Table(_) => "hashtable",
        }
    }

    #[inline]
    pub fn contains(self, member: &[u8]) -> bool {
        match self.0 {
            Repr::Table(table) => table.contains(member),
            Repr::Integers(_) | Repr::Members(_) => self.contains_item(Item::of(member)),
        }
    }

    /// Like `contains`, for an already decoded `Item`, such as a member of another set.
    #[inline]
    pub fn contains_item(self, member: Item<'_>) -> bool {
        match (self.0, member) {
            (Repr::Integers(integers), Item::Integer(integer)) => integers.find(integer).is_ok(),
            (Repr::Integers(_), Item::Text(_)) => false,
            (Repr::Members(block), _) => find_member(block, member).is_some(),
            (Repr::Table(table), _) => table.contains(member.bytes(&mut itoa::Buffer::new())),
        }
    }

    /// Iterates over all members. The order is ascending for an intset, and otherwise unspecified.
    pub fn iter(self) -> SetIter<'a> {
        SetIter(match self.0 {
            Repr::Integers(integers) => Walk::Integers(integers, 0),
            Repr::Members(block) => Walk::Members(block::elements(block)),
            Repr::Table(table) => Walk::Table(table.table.iter()),
        })
    }

    /// Returns a uniformly random member.
    pub fn random(self, rng: &mut fastrand::Rng) -> Option<Item<'a>> {
        let len = self.len();
        if len == 0 {
            return None;
        }
        match self.0 {
            Repr::Integers(integers) => Some(Item::Integer(integers.get(rng.usize(..len)))),
            Repr::Members(block) => {
                let mut rest = block::elements(block);
                for _ in 0..rng.usize(..len) {
                    rest = &rest[skip(rest)..];
                }
                Some(read(rest).0)
            }
            Repr::Table(table) => table.table.random(rng).map(|of| Item::of(of.as_slice())),
        }
    }

    /// Visits about `count` members starting at `cursor`, or all members of a packed set, and returns the next cursor.
    /// A scan starts and ends with cursor 0. A member that exists throughout the scan is visited at least once.
    pub fn scan(self, cursor: u64, count: usize, visit: &mut dyn FnMut(Item<'a>)) -> u64 {
        match self.0 {
            Repr::Integers(_) | Repr::Members(_) => {
                for member in self.iter() {
                    visit(member);
                }
                0
            }
            Repr::Table(table) => table.table.scan(cursor, count, hash_of, |member| {
                visit(Item::of(member.as_slice()));
            }),
        }
    }
}

#[derive(Clone)]
enum Walk<'a> {
    /// An intset and the index of its next integer.
    Integers(Integers<'a>, usize),
    Members(&'a [u8]),
    Table(Iter<'a, Thin>),
}

/// An iterator over the members of a set.
#[derive(Clone)]
pub struct SetIter<'a>(Walk<'a>);

impl<'a> Iterator for SetIter<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        match &mut self.0 {
            Walk::Integers(integers, next) => {
                let index = *next;
                *next += 1;
                (index < integers.len()).then(|| Item::Integer(integers.get(index)))
            }
            Walk::Members([]) => None,
            Walk::Members(rest) => {
                let (member, len) = read(rest);
                *rest = &rest[len..];
                Some(member)
            }
            Walk::Table(members) => members.next().map(|member| Item::of(member.as_slice())),
        }
    }
}

/// Converts an intset into a block that can hold arbitrary members.
fn members_of(integers: Integers<'_>) -> Vec<u8> {
    let mut block = Vec::new();
    set_head(&mut block, MEMBERS, integers.len());
    for integer in integers.iter() {
        write(Item::Integer(integer), &mut block);
    }
    block
}

impl Edit<'_, Set> {
    /// Adds a member, and returns whether it is new.
    pub fn insert(&mut self, member: &[u8]) -> bool {
        let new = match self.value {
            Set::Large(large) => {
                if large.is_shared() && large.contains(member) {
                    // Avoid copying a shared structure when there is nothing to do.
                    return false;
                }
                large.make_mut().insert(member)
            }
            Set::Packed(_) => self.insert_packed(member),
        };
        if new {
            self.record(|| SetChange::Add { member });
        }
        new
    }

    /// Removes a member, and returns whether it existed.
    pub fn remove(&mut self, member: &[u8]) -> bool {
        let removed = match self.value {
            Set::Large(large) => {
                if large.is_shared() && !large.contains(member) {
                    return false;
                }
                large.make_mut().remove(member)
            }
            Set::Packed(block) => remove_packed(block, Item::of(member)),
        };
        if removed {
            self.record(|| SetChange::Remove { member });
        }
        removed
    }

    /// Removes and returns a uniformly random member.
    pub fn pop(&mut self, rng: &mut fastrand::Rng) -> Option<Vec<u8>> {
        let member = self.view().random(rng)?.to_vec();
        self.remove(&member);
        Some(member)
    }

    fn insert_packed(&mut self, member: &[u8]) -> bool {
        let Set::Packed(block) = self.value else {
            unreachable!("the caller has checked that the set is packed");
        };
        let item = Item::of(member);
        if block::kind(block) != intset::KIND {
            return self.insert_member(member, item);
        }
        let integers = Integers::of(block);
        if let Item::Integer(integer) = item {
            let Err(place) = integers.find(integer) else { return false };
            if integers.len() >= self.limits.set_max_intset_entries
                || intset::len_after_insert(block, integer) > PACKED_BYTES_MAX
            {
                return self.large().insert(member);
            }
            intset::insert(block, place, integer);
            return true;
        }
        if integers.text_len_max() > self.limits.set_max_listpack_value
            || integers.len() >= self.limits.set_max_listpack_entries
        {
            return self.large().insert(member);
        }
        *block = members_of(integers);
        self.insert_member(member, item)
    }

    /// Adds a member to a `MEMBERS` block, which becomes a table if it exceeds a limit. Returns whether the member is
    /// new.
    fn insert_member(&mut self, member: &[u8], item: Item<'_>) -> bool {
        let Set::Packed(block) = self.value else {
            unreachable!("the caller has checked that the set is packed");
        };
        if find_member(block, item).is_some() {
            return false;
        }
        let count = block::count(block);
        if count >= self.limits.set_max_listpack_entries
            || member.len() > self.limits.set_max_listpack_value
            || block.len() + item.packed_len() > PACKED_BYTES_MAX
        {
            return self.large().insert(member);
        }
        write(item, block);
        set_head(block, MEMBERS, count + 1);
        true
    }

    /// Returns the table for modification, converting a packed set first.
    fn large(&mut self) -> &mut SetTable {
        if let Set::Packed(block) = self.value {
            let view = SetView::of_block(block);
            let mut table = SetTable::with_capacity(view.len() + 1);
            for member in view.iter() {
                table.insert(member.bytes(&mut itoa::Buffer::new()));
            }
            *self.value = Set::Large(Shared::new(table));
        }
        match self.value {
            Set::Large(large) => large.make_mut(),
            Set::Packed(_) => unreachable!("it has just become large"),
        }
    }
}

fn remove_packed(block: &mut Vec<u8>, member: Item<'_>) -> bool {
    if block::kind(block) == intset::KIND {
        let Item::Integer(integer) = member else { return false };
        let Ok(place) = Integers::of(block).find(integer) else { return false };
        intset::remove(block, place);
        return true;
    }
    let Some(range) = find_member(block, member) else { return false };
    block.drain(range);
    let left = block::count(block) - 1;
    set_head(block, MEMBERS, left);
    true
}

#[cfg(test)]
#[path = "set_tests.rs"]
mod tests;
