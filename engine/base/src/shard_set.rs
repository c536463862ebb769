//! This module defines a set of shards that is cheap enough to use in every command: 128 bytes and no allocation.

use std::array;
use std::ops::{BitAnd, BitOr, Sub};

use crate::shard::{SHARD_COUNT, Shard};
use crate::wire::{Malformed, Reader, Wire};

const WORDS: usize = SHARD_COUNT / 64;
const _: () = assert!(SHARD_COUNT.is_multiple_of(64));

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ShardSet([u64; WORDS]);

impl ShardSet {
    pub const ALL: Self = Self([u64::MAX; WORDS]);

    #[inline]
    pub fn has(&self, shard: Shard) -> bool {
        self.0[shard.index() / 64] >> (shard.index() % 64) & 1 == 1
    }

    #[inline]
    pub fn insert(&mut self, shard: Shard) {
        self.0[shard.index() / 64] |= 1 << (shard.index() % 64);
    }

    pub fn remove(&mut self, shard: Shard) {
        self.0[shard.index() / 64] &= !(1 << (shard.index() % 64));
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Takes in all of the other, which is empty afterwards.
    pub fn append(&mut self, other: &mut Self) {
        for (word, more) in self.0.iter_mut().zip(std::mem::take(&mut other.0)) {
            *word |= more;
        }
    }

    /// All of them, in order.
    pub fn iter(self) -> impl Iterator<Item = Shard> {
        self.iter_from(Shard::all().next().expect("there are shards"))
    }

    /// All of them, this one or one nearby first, then in order.
    pub fn iter_from(self, near: Shard) -> impl Iterator<Item = Shard> {
        let first = near.index() / 64;
        (first..WORDS).chain(0..first).flat_map(move |at| {
            let mut word = self.0[at];
            std::iter::from_fn(move || {
                let bit = word.trailing_zeros();
                word &= word.wrapping_sub(1);
                Shard::new((64 * at) as u16 + bit as u16).filter(|_| bit < 64)
            })
        })
    }
}

impl Extend<Shard> for ShardSet {
    fn extend<I: IntoIterator<Item = Shard>>(&mut self, shards: I) {
        shards.into_iter().for_each(|shard| self.insert(shard));
    }
}

impl FromIterator<Shard> for ShardSet {
    fn from_iter<I: IntoIterator<Item = Shard>>(shards: I) -> Self {
        let mut set = Self::default();
        set.extend(shards);
        set
    }
}

impl BitAnd for ShardSet {
    type Output = Self;

    #[inline]
    fn bitand(self, other: Self) -> Self {
        Self(array::from_fn(|at| self.0[at] & other.0[at]))
    }
}

impl BitOr for ShardSet {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(array::from_fn(|at| self.0[at] | other.0[at]))
    }
}

impl Sub for ShardSet {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        Self(array::from_fn(|at| self.0[at] & !other.0[at]))
    }
}

/// A set has one bit for each shard, the lowest first.
impl Wire<'_> for ShardSet {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.0.iter().flat_map(|word| word.to_le_bytes()));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut set = Self::default();
        for word in &mut set.0 {
            *word = u64::read(from)?;
        }
        Ok(set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_what_was_put_in_and_begins_anywhere() {
        let (mut set, mut other) = (ShardSet::default(), ShardSet::default());
        let shards = |numbers: &[u16]| -> Vec<Shard> {
            numbers.iter().filter_map(|number| Shard::new(*number)).collect()
        };
        set.extend(shards(&[0, 63, 64, 700]));
        other.extend(shards(&[64, 1023]));
        set.append(&mut other);
        set.remove(shards(&[63])[0]);
        assert!(other.is_empty() && !set.is_empty());
        let from = |shard| set.iter_from(shard).collect::<Vec<_>>();
        assert_eq!(from(shards(&[100])[0]), shards(&[64, 700, 1023, 0]));
        assert_eq!(from(shards(&[0])[0]), shards(&[0, 64, 700, 1023]));
    }
}
