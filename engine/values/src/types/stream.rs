//! This module implements streams. A stream is a log of entries with increasing ids, each a list of fields and values,
//! together with its consumer groups (`stream_groups`). Entries are stored in packed blocks, indexed by their first id.
//! Unlike the other types, a stream is never stored as a single packed block, and it remains when empty, until its key
//! is deleted. A block starts with the number and names of its first entry's fields, which later entries omit if they
//! have the same ones.
//!
//! ```text
//! block: | fields 1 | name .. | entry | entry | ..      (all as elements of `pack`)
//! entry: | own 1 | milliseconds | sequence | value ..      own = 0: uses the block's field names
//!                                          | name value .. own > 0: the number of its own fields
//! ```
//! An entry's milliseconds are stored relative to the block's first id. Its sequence number is relative too if both ids
//! have the same millisecond, and absolute otherwise.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::collections::btree_map;
use std::sync::Arc;

use ringlane_base::Now;

use super::DefragCursor;
use super::pack::{self, Item};
use super::stream_groups::Group;
use super::{
    Body, BodyView, Collection, CollectionType, Edit, PackLimits, Shared, StreamChange, heap_bytes,
    packable,
};
use crate::memory::relocation::Defragging;

/// The upper limits of a block's entries and bytes, even if the settings give higher limits or none. They bound the
/// cost of a scan within a block. A block with a single long entry may exceed the byte limit.
const BLOCK_ENTRIES_MAX: usize = 4096;
const BLOCK_BYTES_MAX: usize = 64 * 1024;

/// Estimates the memory per element of a `BTreeMap` that is filled in ascending order. Each node has a small header and
/// 11 slots, of which 6 are used.
const fn tree_bytes(element: usize) -> usize {
    (11 * element + 16) / 6
}

/// The memory per block in the map of blocks.
const BLOCK_NODE_BYTES: usize = tree_bytes(size_of::<StreamId>() + size_of::<Block>());

/// Estimates the memory per element of a B-tree whose keys are ids and whose values have `value` bytes.
pub(super) const fn id_node_bytes(value: usize) -> usize {
    tree_bytes(size_of::<StreamId>() + value)
}

/// The id of a stream entry: a time in milliseconds, and a sequence number within that millisecond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct StreamId {
    pub ms: u64,
    pub seq: u64,
}

impl StreamId {
    pub const MIN: Self = Self { ms: 0, seq: 0 };
    pub const MAX: Self = Self { ms: u64::MAX, seq: u64::MAX };

    /// Returns the next greater id, or `None` for `MAX`.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Self { seq, ..self }),
            None => Some(Self { ms: self.ms.checked_add(1)?, seq: 0 }),
        }
    }

    /// Returns the next smaller id, or `None` for `MIN`.
    #[must_use]
    pub fn previous(self) -> Option<Self> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Self { seq, ..self }),
            None => Some(Self { ms: self.ms.checked_sub(1)?, seq: u64::MAX }),
        }
    }
}

impl std::fmt::Display for StreamId {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}-{}", self.ms, self.seq)
    }
}

/// A packed block of consecutive entries.
#[derive(Debug)]
struct Block {
    bytes: Vec<u8>,
    count: u32,
    /// The number of deleted entries. As in Redis, they still count towards the block's limit.
    removed: u32,
    /// The size that the block, including deleted entries, would have as a Redis listpack. It is used to end blocks at
    /// the same entries as Redis does, so that approximate trimming gives the same result.
    listpack_bytes: u32,
    /// The greatest id ever added to the block.
    last: StreamId,
}

impl Clone for Block {
    fn clone(&self) -> Self {
        Self { bytes: clone_with_capacity(&self.bytes), ..*self }
    }
}

/// Copies a vector with its spare capacity. A stream counts that capacity, and its clone inherits the count.
pub(super) fn clone_with_capacity<T: Clone>(items: &Vec<T>) -> Vec<T> {
    let mut copy = Vec::with_capacity(items.capacity());
    copy.extend_from_slice(items);
    copy
}

impl Block {
    fn heap(&self) -> usize {
        BLOCK_NODE_BYTES + heap_bytes(self.bytes.capacity())
    }

    fn walk(&self, base: StreamId) -> Walk<'_> {
        let (Item::Integer(fields), mut at) = pack::read(&self.bytes) else {
            unreachable!("a block begins with the number of its names");
        };
        let names = at;
        for _ in 0..fields {
            at += pack::skip(&self.bytes[at..]);
        }
        Walk { base, bytes: &self.bytes, names, fields: fields as usize, at }
    }
}

/// An iterator over the entries of a block.
#[derive(Clone, Debug)]
struct Walk<'a> {
    base: StreamId,
    bytes: &'a [u8],
    /// The offset of the block's common field names. `fields` is their number.
    names: usize,
    fields: usize,
    at: usize,
}

impl Walk<'_> {
    fn integer(&mut self) -> u64 {
        let (Item::Integer(integer), length) = pack::read(&self.bytes[self.at..]) else {
            unreachable!("an entry begins with three integers");
        };
        self.at += length;
        integer as u64
    }
}

impl<'a> Iterator for Walk<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        if self.at >= self.bytes.len() {
            return None;
        }
        let start = self.at;
        let (own, ms, seq) = (self.integer() as usize, self.integer(), self.integer());
        let seq = if ms == 0 { self.base.seq.wrapping_add(seq) } else { seq };
        let id = StreamId { ms: self.base.ms.wrapping_add(ms), seq };
        let body = &self.bytes[self.at..];
        let (names, fields, elements) = match own {
            0 => (Some(&self.bytes[self.names..]), self.fields, self.fields),
            own => (None, own, 2 * own),
        };
        for _ in 0..elements {
            self.at += pack::skip(&self.bytes[self.at..]);
        }
        Some(StreamEntry { id, fields, names, body, span: (start, self.at) })
    }
}

/// A borrowed stream entry.
#[derive(Clone, Copy, Debug)]
pub struct StreamEntry<'a> {
    pub id: StreamId,
    fields: usize,
    /// The block's common field names, if the entry uses them. Otherwise each name precedes its value in `body`.
    names: Option<&'a [u8]>,
    body: &'a [u8],
    /// The entry's start and end offsets in its block.
    span: (usize, usize),
}

impl<'a> StreamEntry<'a> {
    /// Returns the number of fields.
    #[allow(clippy::len_without_is_empty)] // An entry has at least one field.
    pub fn len(&self) -> usize {
        self.fields
    }

    /// Iterates over the fields and their values, in order.
    pub fn fields(self) -> impl Iterator<Item = (Item<'a>, Item<'a>)> {
        let (mut names, mut body) = (self.names, self.body);
        let take = |from: &mut &'a [u8]| {
            let (item, length) = pack::read(from);
            *from = &from[length..];
            item
        };
        (0..self.fields).map(move |_| {
            let name = match &mut names {
                Some(names) => take(names),
                None => take(&mut body),
            };
            (name, take(&mut body))
        })
    }
}

/// The target of a trim: a maximum length (MAXLEN) or a minimum id (MINID).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimTo {
    Length(u64),
    Id(StreamId),
}

/// The options of a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    pub to: TrimTo,
    /// Whether only whole blocks are removed, as in approximate trimming.
    pub whole_blocks: bool,
    /// Trimming stops at the first block that would raise the number of removed entries above this limit. 0 means no
    /// limit.
    pub entries_max: u64,
}

/// The structure of a stream.
#[derive(Clone, Debug)]
pub struct StreamLog {
    blocks: BTreeMap<StreamId, Block>,
    length: u64,
    /// The greatest id ever added.
    pub(super) last: StreamId,
    /// The greatest id that XDEL has removed.
    pub(super) deleted: StreamId,
    /// The number of entries ever added.
    pub(super) added: u64,
    pub(super) groups: BTreeMap<Box<[u8]>, Group>,
    /// Whether the stream has ever been modified. Until then, its key does not exist.
    pub(super) is_created: bool,
    /// The heap bytes of the blocks and groups, excluding this struct.
    pub(super) bytes: usize,
}

static EMPTY_LOG: StreamLog = StreamLog::new();

impl StreamLog {
    pub(crate) const fn new() -> Self {
        Self {
            blocks: BTreeMap::new(),
            length: 0,
            last: StreamId::MIN,
            deleted: StreamId::MIN,
            added: 0,
            groups: BTreeMap::new(),
            is_created: false,
            bytes: 0,
        }
    }

    /// Returns the heap usage, including this struct's own allocation.
    pub fn bytes(&self) -> usize {
        heap_bytes(size_of::<Self>()) + self.bytes
    }

    pub fn len(&self) -> usize {
        self.length as usize
    }

    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Runs one slice of `Collection::defrag_some`. Only the first call defragments consumer groups, and it skips those
    /// that exceed its budget.
    pub fn defrag_some(&mut self, cursor: &mut DefragCursor, slice: &mut Defragging) -> bool {
        let from = StreamId { ms: cursor.0, seq: cursor.1 };
        if from == StreamId::MIN {
            slice.map(&mut self.blocks);
            slice.map(&mut self.groups);
            for group in self.groups.values_mut() {
                group.defrag(slice);
                if slice.units == 0 {
                    break;
                }
            }
        }
        for (id, block) in self.blocks.range_mut(from..) {
            if slice.units == 0 && *id > from {
                *cursor = DefragCursor(id.ms, id.seq);
                return false;
            }
            slice.vec(&mut block.bytes);
        }
        true
    }

    /// Frees blocks, then pending entries and groups, until the work budget `units` is used up, at one unit each.
    /// Returns whether all have been freed.
    pub fn free_some(&mut self, units: &mut u32) -> bool {
        while *units > 0 {
            let Some((_, block)) = self.blocks.pop_last() else { break };
            self.length -= u64::from(block.count);
            self.bytes -= block.heap();
            *units -= 1;
        }
        while *units > 0 {
            let Some(mut group) = self.groups.last_entry() else { break };
            let before = group.get().bytes();
            let done = group.get_mut().free_some(units);
            self.bytes -= before - group.get().bytes();
            if done {
                self.bytes -= group.get().bytes() + group_key_bytes(group.key());
                group.remove();
                *units = units.saturating_sub(1);
            }
        }
        self.blocks.is_empty() && self.groups.is_empty()
    }

    fn append(&mut self, id: StreamId, fields: &[&[u8]], limits: &PackLimits) {
        let size: usize = fields.iter().map(|field| field.len()).sum();
        if let Some(mut latest) = self.blocks.last_entry() {
            let base = *latest.key();
            let block = latest.get_mut();
            if has_room(block, size, limits) {
                self.bytes -= block.heap();
                push_entry(block, base, id, fields);
                self.bytes += block.heap();
                self.count_in(id);
                return;
            }
            self.bytes -= block.heap();
            block.bytes.shrink_to_fit();
            self.bytes += block.heap();
        }
        let listpack_bytes = fields.iter().step_by(2).fold(LISTPACK_HEADER_BYTES, |sum, name| {
            sum.saturating_add(listpack_size(Item::of(name)))
        });
        let mut block = Block { bytes: Vec::new(), count: 0, removed: 0, listpack_bytes, last: id };
        pack::write(Item::Integer(fields.len() as i64 / 2), &mut block.bytes);
        for name in fields.iter().step_by(2) {
            pack::write(Item::of(name), &mut block.bytes);
        }
        push_entry(&mut block, id, id, fields);
        self.bytes += block.heap();
        self.blocks.insert(id, block);
        self.count_in(id);
    }

    fn count_in(&mut self, id: StreamId) {
        self.length += 1;
        self.added += 1;
        self.last = id;
        self.is_created = true;
    }

    /// Returns the block that would contain `id`, with the id under which it is indexed.
    fn block_of(&self, id: StreamId) -> Option<(StreamId, &Block)> {
        self.blocks.range(..=id).next_back().map(|(base, block)| (*base, block))
    }

    fn delete(&mut self, id: StreamId) -> bool {
        let Some((base, block)) = self.block_of(id) else { return false };
        let Some(entry) = block.walk(base).find(|entry| entry.id == id) else { return false };
        self.cut(base, entry.span.0, entry.span.1, 1);
        self.deleted = self.deleted.max(id);
        true
    }

    /// Removes the `count` consecutive entries in the byte range `start..end` of a block.
    fn cut(&mut self, base: StreamId, start: usize, end: usize, count: u32) {
        let block = self.blocks.get_mut(&base).expect("the entries were found in it");
        self.bytes -= block.heap();
        self.length -= u64::from(count);
        block.count -= count;
        block.removed += count;
        if block.count == 0 {
            self.blocks.remove(&base);
            return;
        }
        block.bytes.drain(start..end);
        self.bytes += block.heap();
    }

    /// Removes all entries with ids below `before`.
    fn trim_before(&mut self, before: StreamId) {
        while let Some(first) = self.blocks.first_entry() {
            let base = *first.key();
            if first.get().last < before {
                let block = first.remove();
                self.length -= u64::from(block.count);
                self.bytes -= block.heap();
                continue;
            }
            let mut span = None;
            let mut count = 0;
            for entry in first.get().walk(base).take_while(|entry| entry.id < before) {
                let start = span.map_or(entry.span.0, |(start, _)| start);
                span = Some((start, entry.span.1));
                count += 1;
            }
            if let Some((start, end)) = span {
                self.cut(base, start, end, count);
            }
            return;
        }
    }

    /// Returns the id up to which a trim would remove all entries, or `None` if it would remove nothing.
    fn last_trimmed(&self, trim: Trim) -> Option<StreamId> {
        let (mut length, mut removed, mut end) = (self.length, 0, None);
        for (&base, block) in &self.blocks {
            let count = u64::from(block.count);
            let over = trim.entries_max > 0 && removed + count > trim.entries_max;
            if over || matches!(trim.to, TrimTo::Length(most) if length <= most) {
                break;
            }
            let whole = match trim.to {
                TrimTo::Length(most) => length - count >= most,
                TrimTo::Id(least) => block.last < least,
            };
            if whole {
                (length, removed) = (length - count, removed + count);
                end = Some(block.last);
                continue;
            }
            if !trim.whole_blocks {
                let kept = partial_end(block.walk(base), trim.to, length);
                end = kept.and_then(StreamId::previous).or(end);
            }
            break;
        }
        end
    }

    /// Returns the id of the first entry.
    pub(super) fn first(&self) -> Option<StreamId> {
        StreamView(self).first().map(|entry| entry.id)
    }
}

/// For a block that a trim does not remove entirely, returns the id below which entries are removed, or `None` if all
/// stay. `length` is the number of entries in this and all later blocks.
fn partial_end(walk: Walk<'_>, to: TrimTo, length: u64) -> Option<StreamId> {
    let mut walk = walk;
    match to {
        TrimTo::Length(most) => {
            let surplus = length.checked_sub(most).filter(|surplus| *surplus > 0)?;
            walk.nth(surplus as usize).map(|entry| entry.id)
        }
        TrimTo::Id(least) => {
            let goes = walk.next().is_some_and(|first| first.id < least);
            goes.then_some(least)
        }
    }
}

/// Returns the memory of a group's name and of its entry in the map of groups.
pub(super) fn group_key_bytes(name: &[u8]) -> usize {
    heap_bytes(name.len()) + tree_bytes(size_of::<Box<[u8]>>() + size_of::<Group>())
}

/// The fixed overheads of a stream listpack in Redis: per block, excluding the common field names, and per entry,
/// excluding the id and fields.
const LISTPACK_HEADER_BYTES: u32 = 15;
const LISTPACK_ENTRY_BYTES: u32 = 4;

/// The size of an element in a listpack, with its trailing length.
fn listpack_size(item: Item<'_>) -> u32 {
    let encoded = match item {
        Item::Integer(0..128) => 1,
        Item::Integer(-4096..4096) => 2,
        Item::Integer(value) => [16, 24, 32]
            .into_iter()
            .find(|bits| matches!(value >> (bits - 1), 0 | -1))
            .map_or(9, |bits| 1 + bits / 8),
        Item::Text(text) => {
            text.len() as u32
                + match text.len() {
                    0..64 => 1,
                    64..4096 => 2,
                    _ => 5,
                }
        }
    };
    encoded + encoded.ilog2() / 7 + 1
}

fn has_room(block: &Block, size: usize, limits: &PackLimits) -> bool {
    let most = |limit: usize, most: usize| if limit == 0 { most } else { limit.min(most) };
    let bytes_max = most(limits.stream_node_max_bytes, BLOCK_BYTES_MAX);
    let entries_max = most(limits.stream_node_max_entries, BLOCK_ENTRIES_MAX);
    block.bytes.len().max(block.listpack_bytes as usize) + size < bytes_max
        && ((block.count + block.removed) as usize) < entries_max
}

/// Appends an entry to a block whose common field names have been written. `fields` alternates names and values.
fn push_entry(block: &mut Block, base: StreamId, id: StreamId, fields: &[&[u8]]) {
    let mut walk = block.walk(base);
    walk.at = walk.names;
    let same = walk.fields * 2 == fields.len()
        && fields.iter().step_by(2).all(|name| {
            let (item, length) = pack::read(&walk.bytes[walk.at..]);
            walk.at += length;
            item.eq_bytes(name)
        });
    let ms = id.ms.wrapping_sub(base.ms);
    let seq = if ms == 0 { id.seq.wrapping_sub(base.seq) } else { id.seq };
    let own = if same { 0 } else { fields.len() as u64 / 2 };
    for integer in [own, ms, seq] {
        pack::write(Item::Integer(integer as i64), &mut block.bytes);
    }
    let skipped = usize::from(same);
    let integers =
        [own, ms, id.seq.wrapping_sub(base.seq)].map(|it| listpack_size(Item::Integer(it as i64)));
    block.listpack_bytes = integers[skipped..]
        .iter()
        .sum::<u32>()
        .saturating_add(block.listpack_bytes)
        .saturating_add(LISTPACK_ENTRY_BYTES);
    for item in fields.iter().skip(skipped).step_by(1 + skipped).map(|field| Item::of(field)) {
        pack::write(item, &mut block.bytes);
        block.listpack_bytes = block.listpack_bytes.saturating_add(listpack_size(item));
    }
    block.count += 1;
    block.last = id;
}

/// An owned, copy-on-write stream.
#[derive(Clone, Debug)]
pub struct Stream(Shared<StreamLog>);

impl CollectionType for Stream {
    type Structure = StreamLog;
    type View<'a> = StreamView<'a>;

    fn empty() -> Self {
        Self(Shared::new(StreamLog::new()))
    }

    /// Streams have no packed form, so the block must be empty. It represents a new stream.
    fn from_packed(bytes: Vec<u8>) -> Self {
        debug_assert_eq!(bytes, b"");
        Self::empty()
    }

    fn from_large(large: Arc<Collection>) -> Self {
        Self(Shared::of(large))
    }

    fn into_body(self) -> Body {
        Body::Large(self.0.into_collection())
    }

    fn view(body: BodyView<'_>, _now: Now) -> StreamView<'_> {
        match body {
            BodyView::Packed(_) => StreamView(&EMPTY_LOG),
            BodyView::Large(large) => StreamView(packable::structure(large)),
        }
    }

    fn is_empty(&self) -> bool {
        !self.0.is_created
    }

    fn repeat(edit: &mut Edit<'_, Self>, change: &StreamChange<'_>) -> bool {
        edit.replay_change(change)
    }
}

impl Stream {
    pub fn as_view(&self) -> StreamView<'_> {
        StreamView(&self.0)
    }

    pub(super) fn log_mut(&mut self) -> &mut StreamLog {
        self.0.make_mut()
    }
}

/// A read-only view of a stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamView<'a>(&'a StreamLog);

impl<'a> StreamView<'a> {
    pub fn len(self) -> usize {
        self.0.len()
    }

    /// Returns the memory usage in constant time.
    pub fn bytes(self) -> usize {
        self.0.bytes()
    }

    pub fn is_empty(self) -> bool {
        self.0.length == 0
    }

    /// Returns the name that OBJECT ENCODING reports.
    pub fn encoding(self) -> &'static str {
        "stream"
    }

    /// Returns the greatest id ever added, or 0-0 if there is none.
    pub fn last_id(self) -> StreamId {
        self.0.last
    }

    /// Returns the greatest id that was deleted individually, or 0-0 if there is none.
    pub fn max_deleted_id(self) -> StreamId {
        self.0.deleted
    }

    /// Returns the number of entries ever added.
    pub fn entries_added(self) -> u64 {
        self.0.added
    }

    /// Returns the number of blocks.
    pub fn blocks(self) -> usize {
        self.0.blocks.len()
    }

    pub fn first(self) -> Option<StreamEntry<'a>> {
        self.range(StreamId::MIN, StreamId::MAX).next()
    }

    pub fn last(self) -> Option<StreamEntry<'a>> {
        self.range_back(StreamId::MIN, StreamId::MAX).next()
    }

    pub fn get(self, id: StreamId) -> Option<StreamEntry<'a>> {
        self.range(id, id).next()
    }

    /// Iterates over the entries with ids in `from..=to`.
    pub fn range(self, from: StreamId, to: StreamId) -> Entries<'a> {
        Entries { blocks: self.blocks_of(from, to), walk: None, from, to }
    }

    /// Iterates over the entries with ids in `from..=to`, in descending order.
    pub fn range_back(self, from: StreamId, to: StreamId) -> EntriesBack<'a> {
        EntriesBack { blocks: self.blocks_of(from, to), block: Vec::new(), from, to }
    }

    fn blocks_of(self, from: StreamId, to: StreamId) -> btree_map::Range<'a, StreamId, Block> {
        let start = self.0.block_of(from).map_or(from, |(base, _)| base);
        // `min` avoids a panic for an inverted range, which matches no entries.
        self.0.blocks.range(start.min(to)..=to)
    }

    /// Returns the id up to which a trim would remove all entries, or `None` if it would remove nothing.
    pub fn last_trimmed(self, trim: Trim) -> Option<StreamId> {
        self.0.last_trimmed(trim)
    }

    /// Iterates over the consumer groups, ordered by name.
    pub fn groups(self) -> impl ExactSizeIterator<Item = (&'a [u8], &'a Group)> {
        self.0.groups.iter().map(|(name, group)| (&**name, group))
    }

    pub fn group(self, name: &[u8]) -> Option<&'a Group> {
        self.0.groups.get(name)
    }

    pub(super) fn structure(self) -> &'a StreamLog {
        self.0
    }
}

/// An ascending iterator over a range of entries.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    blocks: btree_map::Range<'a, StreamId, Block>,
    walk: Option<Walk<'a>>,
    from: StreamId,
    to: StreamId,
}

impl<'a> Iterator for Entries<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            let Some(entry) = self.walk.as_mut().and_then(Iterator::next) else {
                let (base, block) = self.blocks.next()?;
                self.walk = Some(block.walk(*base));
                continue;
            };
            if entry.id > self.to {
                return None;
            }
            if entry.id >= self.from {
                return Some(entry);
            }
        }
    }
}

/// A descending iterator over a range of entries.
#[derive(Clone, Debug)]
pub struct EntriesBack<'a> {
    blocks: btree_map::Range<'a, StreamId, Block>,
    /// The remaining entries of the current block. They are buffered because blocks can only be decoded forwards.
    block: Vec<StreamEntry<'a>>,
    from: StreamId,
    to: StreamId,
}

impl<'a> Iterator for EntriesBack<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        loop {
            if let Some(entry) = self.block.pop() {
                return Some(entry);
            }
            let (base, block) = self.blocks.next_back()?;
            let wanted = self.from..=self.to;
            self.block.extend(block.walk(*base).filter(|entry| wanted.contains(&entry.id)));
        }
    }
}

impl Edit<'_, Stream> {
    pub fn view(&self) -> StreamView<'_> {
        self.value.as_view()
    }

    /// Adds an entry, whose id must be greater than `last_id`. `fields` alternates names and values.
    pub fn append(&mut self, id: StreamId, fields: &[&[u8]]) {
        debug_assert!(id > self.view().last_id() && fields.len().is_multiple_of(2));
        self.value.log_mut().append(id, fields, self.limits);
        self.record(|| StreamChange::Add { id, fields: Cow::Borrowed(fields) });
    }

    /// Removes an entry, and returns whether it existed.
    pub fn delete(&mut self, id: StreamId) -> bool {
        let deleted = self.value.log_mut().delete(id);
        if deleted {
            self.record(|| StreamChange::Delete { id });
        }
        deleted
    }

    /// Removes the oldest entries as `trim` specifies, and returns their number.
    pub fn trim(&mut self, trim: Trim) -> u64 {
        let Some(last) = self.view().0.last_trimmed(trim) else { return 0 };
        let length = self.view().0.length;
        self.trim_before(last.next().unwrap_or(last));
        if last == StreamId::MAX {
            // `trim_before` cannot remove the entry with the greatest possible id, so delete it instead. Then restore
            // the greatest deleted id, which a trim must not change.
            let (added, deleted) = (self.view().entries_added(), self.view().max_deleted_id());
            self.delete(last);
            self.set_state(last, added, deleted);
        }
        length - self.view().0.length
    }

    /// Removes all entries with ids below `before`.
    pub(super) fn trim_before(&mut self, before: StreamId) {
        self.value.log_mut().trim_before(before);
        self.record(|| StreamChange::Trim { before });
    }

    /// Sets the last id, the number of entries ever added, and the greatest deleted id, as XSETID does.
    pub fn set_state(&mut self, last: StreamId, added: u64, deleted: StreamId) {
        let log = self.value.log_mut();
        (log.last, log.added, log.deleted, log.is_created) = (last, added, deleted, true);
        self.record(|| StreamChange::State { last, added, deleted });
    }
}

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
