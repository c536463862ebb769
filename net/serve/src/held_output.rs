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

/// A queue of items in groups. New items are appended, and then *sealed* with the position that they wait for.
pub struct HeldOutput<Position, Item> {
    items: Vec<Item>,
    /// The position of each group and its end in `items`. Neither ever falls from one group to the next.
    groups: Vec<(Position, usize)>,
}

impl<Position, Item> Default for HeldOutput<Position, Item> {
    fn default() -> Self {
        Self { items: Vec::new(), groups: Vec::new() }
    }
}

impl<Position: Copy, Item> HeldOutput<Position, Item> {
    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The buffer for new items. The caller may only append to it.
    pub fn buffer(&mut self) -> &mut Vec<Item> {
        &mut self.items
    }

    pub fn has_unsealed(&self) -> bool {
        self.items.len() > self.start_of(self.groups.len())
    }

    /// Makes the new items wait for this position.
    pub fn seal(&mut self, position: Position) {
        if self.has_unsealed() {
            self.groups.push((position, self.items.len()));
        }
    }

    /// Appends the oldest groups to `out`, up to the first whose position has not been reached.
    pub fn release(&mut self, is_reached: impl Fn(Position) -> bool, out: &mut Vec<Item>) {
        let count = self.groups.iter().take_while(|(position, _)| is_reached(*position)).count();
        if count > 0 {
            self.move_groups(0, count, out);
        }
    }

    /// Appends the group with exactly this position to `out`, for positions that are reached in any order.
    pub fn release_at(&mut self, position: Position, out: &mut Vec<Item>)
    where
        Position: Ord,
    {
        if let Ok(group) = self.groups.binary_search_by_key(&position, |it| it.0) {
            self.move_groups(group, group + 1, out);
        }
    }

    /// Drops the sealed items that are no longer wanted.
    pub fn retain(&mut self, mut is_wanted: impl FnMut(&Item) -> bool) {
        let (mut seen, mut kept) = (0, 0);
        self.groups.retain_mut(|(_, end)| {
            let start = kept;
            for at in seen..*end {
                if is_wanted(&self.items[at]) {
                    self.items.swap(kept, at);
                    kept += 1;
                }
            }
            seen = std::mem::replace(end, kept);
            kept > start
        });
        self.items.drain(kept..seen);
    }

    /// Frees the memory that released items have left.
    pub fn shrink(&mut self) {
        self.items.shrink_to(2 * self.items.len());
    }

    fn start_of(&self, group: usize) -> usize {
        self.groups[..group].last().map_or(0, |(_, end)| *end)
    }

    fn move_groups(&mut self, from: usize, until: usize, out: &mut Vec<Item>) {
        let items = self.start_of(from)..self.start_of(until);
        self.groups.drain(from..until);
        for (_, end) in &mut self.groups[from..] {
            *end -= items.len();
        }
        if out.is_empty() && items.len() == self.items.len() {
            std::mem::swap(out, &mut self.items);
        } else {
            out.extend(self.items.drain(items));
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
