//! Defines one lane's part of an item of the stream, and merges the parts of several lanes.

use std::ops::Range;

use ringlane_base::Millis;
use ringlane_store::{GROUP_HEAD_BYTES, begin_group_in};

/// Encoded effects. They follow a placeholder for the head of a group, so that large ones become a group without a copy.
#[derive(Debug, Default)]
pub struct Changes {
    bytes: Vec<u8>,
    /// The positions of the effects on whole databases that the other lanes' parts contain too.
    shared: Vec<Range<usize>>,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn effects(&self) -> &[u8] {
        self.bytes.get(GROUP_HEAD_BYTES..).unwrap_or_default()
    }

    pub fn push(&mut self, effects: &[u8]) {
        if self.is_empty() && !effects.is_empty() {
            self.bytes.reserve(GROUP_HEAD_BYTES + effects.len());
            self.bytes.resize(GROUP_HEAD_BYTES, 0);
        }
        self.bytes.extend_from_slice(effects);
    }

    /// Adds an effect on whole databases that every lane has recorded.
    pub fn push_shared(&mut self, effect: &[u8]) {
        self.push(effect);
        self.shared.push(self.len() - effect.len()..self.len());
    }

    /// Adds later changes, which no other part shares.
    pub fn append(&mut self, later: Self) {
        if self.is_empty() {
            self.bytes = later.bytes;
        } else if !later.is_empty() {
            self.push(&later.bytes[GROUP_HEAD_BYTES..]);
        }
    }

    /// Adds all parts of one number. An effect on whole databases is kept once, after what every lane did before it, so
    /// that a replica can apply it to all its lanes however its shards are divided.
    pub fn append_parts(&mut self, parts: Vec<Self>) {
        let Some(first) = parts.iter().find(|part| !part.shared.is_empty()) else {
            return parts.into_iter().for_each(|part| self.append(part));
        };
        for index in 0..=first.shared.len() {
            parts.iter().filter_map(|part| part.before_shared(index)).for_each(|it| self.push(it));
            if let Some(position) = first.shared.get(index) {
                self.push(&first.bytes[position.clone()]);
            }
        }
    }

    /// The effects between the shared one of this index, or the end, and the shared one before.
    fn before_shared(&self, index: usize) -> Option<&[u8]> {
        let start = if index == 0 { GROUP_HEAD_BYTES } else { self.shared.get(index - 1)?.end };
        self.bytes.get(start..self.shared.get(index).map_or(self.len(), |next| next.start))
    }

    /// Returns the bytes of a group that is made at this time of the steady clock.
    pub fn into_group(mut self, now: Millis) -> Vec<u8> {
        let mut head = Vec::with_capacity(GROUP_HEAD_BYTES);
        begin_group_in(&mut head, now);
        if self.is_empty() {
            return head;
        }
        self.bytes[..GROUP_HEAD_BYTES].copy_from_slice(&head);
        self.bytes
    }
}
