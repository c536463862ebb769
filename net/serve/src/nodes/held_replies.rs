//! This file holds the frames for another node that wait for this node's journal.

use std::collections::VecDeque;

use crate::message::disk::Position;

#[derive(Default)]
pub struct HeldReplies {
    /// The frames of each turn, with the position that they wait for.
    turns: VecDeque<(Position, Vec<u8>)>,
    bytes: usize,
    /// The frames of this turn, from its first reply on or behind held ones.
    new: Vec<u8>,
}

impl HeldReplies {
    pub fn bytes(&self) -> usize {
        self.bytes + self.new.len()
    }

    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.new
    }

    /// Makes this turn's frames wait for `position`, and moves those that `safe` covers to `out`. None covers all.
    pub fn end_turn(&mut self, position: Position, safe: Option<Position>, out: &mut Vec<u8>) {
        if !self.new.is_empty() {
            self.bytes += self.new.len();
            self.turns.push_back((position, std::mem::take(&mut self.new)));
        }
        let count = self.turns.partition_point(|(it, _)| safe.is_none_or(|safe| safe.covers(*it)));
        for (_, mut frames) in self.turns.drain(..count) {
            self.bytes -= frames.len();
            if out.is_empty() {
                *out = frames;
            } else {
                out.append(&mut frames);
            }
        }
    }
}
