//! This module searches and changes *runs*, which are sorted sequences of encoded (score, member) entries. A packed
//! sorted set holds one run, and so does each leaf of a large one. The module defines the order of members, and leaves
//! any header to the caller.
//!
//! run: | score, member | score, member | .. |, ascending by score, then by the member's bytes

use super::pack::{self, Item};

/// A boundary in the order of members, such as one end of a range.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Edge<'a> {
    /// The boundary before all members with this score, or after them if `behind` is set.
    Score { score: f64, behind: bool },
    /// The boundary before this member, or after it if `behind` is set. It assumes that all scores are equal.
    Lex { member: &'a [u8], behind: bool },
    /// The boundary before this score and member, or after them if `behind` is set.
    Member { score: f64, member: &'a [u8], behind: bool },
}

impl Edge<'_> {
    /// Returns whether this boundary comes after the entry with this score and member. `member` is called only if the
    /// score does not decide.
    #[inline]
    pub(super) fn is_behind<'m>(&self, score: f64, member: impl FnOnce() -> Item<'m>) -> bool {
        let by_member = |bytes, behind| is_before(member, bytes, behind);
        match *self {
            Self::Score { score: edge, behind } => score < edge || behind && score <= edge,
            Self::Lex { member: edge, behind } => by_member(edge, behind),
            Self::Member { score: edge, member: bytes, behind } => {
                score < edge || score <= edge && by_member(bytes, behind)
            }
        }
    }
}

/// Returns whether a member is less than `bytes`, or also equal if `behind` is set. This is not inlined, so that a
/// search by score stays a tight loop.
#[inline(never)]
fn is_before<'m>(member: impl FnOnce() -> Item<'m>, bytes: &[u8], behind: bool) -> bool {
    let order = member().cmp_bytes(bytes);
    order.is_lt() || behind && order.is_eq()
}

/// Returns the score, member and encoded size of a run's first entry.
#[inline]
pub(super) fn entry(run: &[u8]) -> (f64, Item<'_>, usize) {
    let (score, before) = pack::read_score(run);
    let (member, length) = pack::read(&run[before..]);
    (score, member, before + length)
}

/// Returns the encoded size of a run's first entry.
#[inline]
pub(super) fn skip(run: &[u8]) -> usize {
    let before = pack::skip(run);
    before + pack::skip(&run[before..])
}

pub(super) fn entry_len(score: f64, member: Item<'_>) -> usize {
    pack::score_len(score) + member.packed_len()
}

/// Returns the byte offset of the entry at `index`, which may equal the number of entries.
pub(super) fn offset_of(run: &[u8], index: usize) -> usize {
    (0..index).fold(0, |offset, _| offset + skip(&run[offset..]))
}

/// Returns the index and byte offset of the first entry after the boundary `edge`.
pub(super) fn position(run: &[u8], edge: Edge<'_>) -> (usize, usize) {
    let (mut index, mut offset) = (0, 0);
    while offset < run.len() {
        let (score, before) = pack::read_score(&run[offset..]);
        let member = &run[offset + before..];
        if !edge.is_behind(score, || pack::read(member).0) {
            break;
        }
        offset += before + pack::skip(member);
        index += 1;
    }
    (index, offset)
}

/// Returns the byte offset and score of a member's entry.
#[inline]
pub(super) fn find(run: &[u8], member: Item<'_>) -> Option<(usize, f64)> {
    match member {
        // A short string's header byte is its length, so comparing that byte first rejects most other members.
        Item::Text(text) if member.packed_len() == 1 + text.len() => {
            let head = text.len() as u8;
            match text.last_chunk::<TAIL>() {
                // Members often share a prefix such as `user:`, so the suffix is compared first.
                Some(tail) => find_by(run, |element| {
                    element[0] == head
                        && element[..=text.len()].last_chunk() == Some(tail)
                        && element[1..=text.len()] == *text
                }),
                None => {
                    find_by(run, |element| element[0] == head && element[1..=text.len()] == *text)
                }
            }
        }
        Item::Text(_) | Item::Integer(_) => find_by(run, |element| pack::read(element).0 == member),
    }
}

/// The number of bytes at the end of a member that `find` compares first, as one word.
const TAIL: usize = 8;

#[inline]
fn find_by(run: &[u8], is_match: impl Fn(&[u8]) -> bool) -> Option<(usize, f64)> {
    let mut offset = 0;
    while offset < run.len() {
        let at = offset + pack::skip(&run[offset..]);
        if is_match(&run[at..]) {
            return Some((offset, pack::read_score(&run[offset..]).0));
        }
        offset = at + pack::skip(&run[at..]);
    }
    None
}

/// Inserts an entry at `offset` of a run, which starts `header` bytes into the buffer.
pub(super) fn insert(
    bytes: &mut Vec<u8>,
    header: usize,
    offset: usize,
    score: f64,
    member: Item<'_>,
) {
    let (at, length, old) = (header + offset, entry_len(score, member), bytes.len());
    bytes.resize(old + length, 0);
    bytes.copy_within(at..old, at + length);
    put_entry(&mut bytes[at..at + length], score, member);
}

/// Removes the entry at `offset` of a run, which starts `header` bytes into the buffer.
pub(super) fn remove(bytes: &mut Vec<u8>, header: usize, offset: usize) {
    let at = header + offset;
    let length = skip(&bytes[at..]);
    bytes.drain(at..at + length);
}

/// Removes the entry at offset `old`, and inserts another at offset `new`. Both offsets refer to the run before the
/// change.
pub(super) fn replace(
    bytes: &mut Vec<u8>,
    header: usize,
    old: usize,
    new: usize,
    score: f64,
    member: Item<'_>,
) {
    let (old, new, end) = (header + old, header + new, bytes.len());
    let old_end = old + skip(&bytes[old..]);
    let length = entry_len(score, member);
    let behind = old_end.max(new);
    // The bytes after both the old and the new entry move from `tail` to `tail_to`.
    let tail = behind..end;
    let tail_to = behind + length + old - old_end;
    // The bytes between the two entries move from `between` to `between_to`. The new entry is written at `at`.
    let (between, between_to, at) = if new <= old {
        (new..old, new + length, new)
    } else {
        (old_end..new, old, new + old - old_end)
    };
    if tail_to > behind {
        bytes.resize(tail_to + tail.len(), 0);
        bytes.copy_within(tail, tail_to);
        bytes.copy_within(between, between_to);
    } else {
        bytes.copy_within(between, between_to);
        if tail_to < behind {
            bytes.copy_within(tail, tail_to);
            bytes.truncate(end + tail_to - behind);
        }
    }
    put_entry(&mut bytes[at..at + length], score, member);
}

fn put_entry(place: &mut [u8], score: f64, member: Item<'_>) {
    let (first, second) = place.split_at_mut(pack::score_len(score));
    pack::put_score(score, first);
    pack::put(member, second);
}

/// A reverse iterator over a run. Entries can only be decoded forwards, so it caches a window of their offsets.
#[derive(Clone, Debug)]
pub(super) struct Backward<'a> {
    run: &'a [u8],
    /// The number of entries that have not been yielded yet.
    left: usize,
    /// The first `known` elements are the offsets of the entries to yield next, in ascending order.
    offsets: [u32; WINDOW],
    known: usize,
}

/// The number of offsets that one forward pass over a run caches.
const WINDOW: usize = 64;

impl<'a> Backward<'a> {
    /// Creates a reverse iterator over the first `left` entries of a run.
    pub(super) fn new(run: &'a [u8], left: usize) -> Self {
        Self { run, left, offsets: [0; WINDOW], known: 0 }
    }

    fn fill_window(&mut self) {
        self.known = self.left.min(WINDOW);
        let mut offset = offset_of(self.run, self.left - self.known);
        for place in &mut self.offsets[..self.known] {
            *place = offset as u32;
            offset += skip(&self.run[offset..]);
        }
    }
}

impl<'a> Iterator for Backward<'a> {
    type Item = (Item<'a>, f64);

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            return None;
        }
        if self.known == 0 {
            self.fill_window();
        }
        self.left -= 1;
        self.known -= 1;
        let (score, member, _) = entry(&self.run[self.offsets[self.known] as usize..]);
        Some((member, score))
    }
}
