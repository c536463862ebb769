//! Keeps the groups that all replicas of a lane have sent or received as appends, in one queue of bytes. A replication
//! log holds only some offsets, so such a group needs no allocation. It is read again only for a retransmission.
//!
//! record: | offset of the shard's previous record 8 | made at 8 | length 4 | bytes |

use std::collections::VecDeque;

use ringlane_base::Millis;

use super::history::Payload;
use crate::wire::{Reader, Wire};

const BLOCK_BYTES: usize = 64 << 10;
const HEAD_BYTES: usize = 20;

/// What a replication log needs to find one group, on average and including its unused capacity.
const INDEX_BYTES: usize = 4;

/// A group whose bytes are borrowed from a store or a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BorrowedGroup<'a> {
    pub bytes: &'a [u8],
    pub made_at: Millis,
}

/// The number of bytes that were written to a backlog before a record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offset(usize);

#[derive(Clone, Debug, Default)]
pub struct Backlog {
    /// All but the last are full, and the first contains `start`.
    blocks: VecDeque<Vec<u8>>,
    /// The blocks that the last `trim` has emptied.
    spare: Vec<Vec<u8>>,
    start: usize,
    end: usize,
    /// An estimate of the number of records between `start` and `end`.
    records: usize,
}

impl Backlog {
    #[inline]
    pub fn push(&mut self, group: BorrowedGroup<'_>, previous: Offset) -> Offset {
        let offset = Offset(self.end);
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&(previous.0 as u64).to_le_bytes());
        head[8..16].copy_from_slice(&group.made_at.0.to_le_bytes());
        head[16..].copy_from_slice(&(group.bytes.len() as u32).to_le_bytes());
        let length = HEAD_BYTES + group.bytes.len();
        if let Some(block) = self.blocks.back_mut().filter(|it| it.len() + length <= BLOCK_BYTES) {
            block.extend_from_slice(&head);
            block.extend_from_slice(group.bytes);
        } else {
            self.write_across(&head);
            self.write_across(group.bytes);
        }
        self.end += length;
        self.records += 1;
        offset
    }

    /// Whether the record is still retained.
    pub fn has(&self, offset: Offset) -> bool {
        offset.0 >= self.start
    }

    /// Returns the offset that a retained record was pushed with.
    pub fn previous(&self, offset: Offset) -> Option<Offset> {
        let byte =
            |at: usize| self.blocks[at / BLOCK_BYTES - self.start / BLOCK_BYTES][at % BLOCK_BYTES];
        let bytes = self.has(offset).then(|| std::array::from_fn(|at| byte(offset.0 + at)))?;
        Some(Offset(u64::from_le_bytes(bytes) as usize))
    }

    /// Returns a copy of a retained group.
    pub fn get<P: Payload>(&self, offset: Offset) -> Option<P> {
        let head = self.has(offset).then(|| self.read(offset.0, HEAD_BYTES))?;
        let mut head = Reader::new(&head[8..]);
        let (made_at, length) = (Wire::read(&mut head).ok()?, u32::read(&mut head).ok()?);
        let bytes = self.read(offset.0 + HEAD_BYTES, length as usize);
        Some(P::copy_of(BorrowedGroup { bytes: &bytes, made_at }))
    }

    /// The size of the retained records, including their offsets in the logs.
    pub fn bytes(&self) -> usize {
        self.end - self.start + self.records * INDEX_BYTES
    }

    /// Forgets the oldest records until the rest takes no more than this.
    pub fn trim(&mut self, bytes_max: usize) {
        self.spare.clear();
        let bytes = self.bytes();
        if bytes <= bytes_max {
            return;
        }
        let kept = |all: usize| (all as u128 * bytes_max as u128 / bytes as u128) as usize;
        let start = self.end - kept(self.end - self.start);
        self.spare.extend(self.blocks.drain(..start / BLOCK_BYTES - self.start / BLOCK_BYTES));
        (self.start, self.records) = (start, kept(self.records));
    }

    #[cold]
    fn write_across(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if let Some(block) = self.blocks.back_mut().filter(|it| it.len() < BLOCK_BYTES) {
                let (fitting, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - block.len()));
                block.extend_from_slice(fitting);
                bytes = rest;
            } else {
                let mut block = self.spare.pop().unwrap_or_else(|| Vec::with_capacity(BLOCK_BYTES));
                block.clear();
                self.blocks.push_back(block);
            }
        }
    }

    fn read(&self, from: usize, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let at = from + bytes.len();
            let rest =
                &self.blocks[at / BLOCK_BYTES - self.start / BLOCK_BYTES][at % BLOCK_BYTES..];
            bytes.extend_from_slice(&rest[..rest.len().min(length - bytes.len())]);
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Payload for (Vec<u8>, Millis) {
        fn bytes(&self) -> usize {
            self.0.len()
        }

        fn copy_of(group: BorrowedGroup<'_>) -> Self {
            (group.bytes.to_vec(), group.made_at)
        }
    }

    #[test]
    fn a_record_is_returned_whole_until_it_is_trimmed() {
        let (mut backlog, mut records) = (Backlog::default(), Vec::new());
        // The first record fills its block, and the head of the third spans two.
        let lengths = [BLOCK_BYTES - HEAD_BYTES, BLOCK_BYTES - HEAD_BYTES - 5, 0, 30_000, 7];
        for (round, length) in lengths.into_iter().cycle().take(40).enumerate() {
            let (bytes, made_at) = (vec![round as u8; length], Millis(round as u64));
            records.push((
                backlog.push(BorrowedGroup { bytes: &bytes, made_at }, Offset(round)),
                (bytes, made_at),
            ));
            let bytes_max = if round % 17 == 0 { 0 } else { 3 * BLOCK_BYTES };
            backlog.trim(bytes_max);
            assert!(backlog.bytes() <= bytes_max && backlog.blocks.len() <= 4);
            assert_eq!(
                backlog.previous(records[round].0).map(|it| it.0),
                (bytes_max > 0).then_some(round)
            );
            for (offset, group) in &records {
                assert_eq!(backlog.get(*offset), backlog.has(*offset).then(|| group.clone()));
            }
        }
    }
}
