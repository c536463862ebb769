//! This file holds output back until a position is reached, so that no reply reports a change that may still be lost.
//!
//! | Items | Position | Released in |
//! |---|---|---|
//! | connections with replies to send | of the journal | `lane/turn/disk.rs` |
//! | the bytes of frames for another node | of the journal | `nodes/link.rs` |
//! | connections with replies to send, in the layout `single` | the id of a confirmation by the replicas | `lane/turn/stream.rs` |
//!
//! In `single` a command may run on any lanes, so its consistency level is enforced where all replies pass: just before
//! they are sent.

use std::collections::VecDeque;

/// A queue of items in groups. New items are appended, and then *sealed* with the position that they wait for.
pub struct HeldOutput<Position, Item> {
    /// The positions never fall. Each group has its own buffer, so a release does not move the items that stay.
    groups: VecDeque<(Position, Vec<Item>)>,
    sealed_len: usize,
    unsealed: Vec<Item>,
}

impl<Position, Item> Default for HeldOutput<Position, Item> {
    fn default() -> Self {
        Self { groups: VecDeque::new(), sealed_len: 0, unsealed: Vec::new() }
    }
}

impl<Position: Copy, Item> HeldOutput<Position, Item> {
    pub fn len(&self) -> usize {
        self.sealed_len + self.unsealed.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffer for new items.
    pub fn buffer(&mut self) -> &mut Vec<Item> {
        &mut self.unsealed
    }

    pub fn has_unsealed(&self) -> bool {
        !self.unsealed.is_empty()
    }

    /// Makes the new items wait for this position.
    pub fn seal(&mut self, position: Position) {
        if self.has_unsealed() {
            self.sealed_len += self.unsealed.len();
            self.groups.push_back((position, std::mem::take(&mut self.unsealed)));
        }
    }

    /// Appends the oldest groups to `out`, up to the first whose position has not been reached.
    pub fn release(&mut self, is_reached: impl Fn(Position) -> bool, out: &mut Vec<Item>) {
        while self.groups.front().is_some_and(|(position, _)| is_reached(*position)) {
            self.move_group(0, out);
        }
    }

    /// Appends the group with exactly this position to `out`, for positions that are reached in any order.
    pub fn release_at(&mut self, position: Position, out: &mut Vec<Item>)
    where
        Position: Ord,
    {
        if let Ok(group) = self.groups.binary_search_by_key(&position, |it| it.0) {
            self.move_group(group, out);
        }
    }

    /// Drops the sealed items that are no longer wanted.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&Item) -> bool) {
        self.sealed_len = 0;
        self.groups.retain_mut(|(_, items)| {
            items.retain(&mut is_wanted);
            self.sealed_len += items.len();
            !items.is_empty()
        });
    }

    fn move_group(&mut self, group: usize, out: &mut Vec<Item>) {
        let (_, mut items) = self.groups.remove(group).expect("the caller has found it");
        self.sealed_len -= items.len();
        if out.is_empty() {
            *out = items;
        } else {
            out.append(&mut items);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_leave_only_with_their_position() {
        let (mut held, mut out) = (HeldOutput::default(), Vec::new());
        for (position, items) in ["ab", "", "c-d", "-", "ef", "g"].into_iter().enumerate() {
            held.buffer().extend(items.bytes());
            held.seal(position);
        }
        held.buffer().push(b'h');
        held.retain(|item| *item != b'-');
        held.release_at(1, &mut out);
        held.release_at(4, &mut out);
        held.release(|position| position <= 4, &mut out);
        assert_eq!(out, b"efabcd");
        out.clear();
        held.release(|_| true, &mut out);
        assert_eq!(out, b"g");
        assert!(held.has_unsealed() && held.len() == 1);
    }
}
