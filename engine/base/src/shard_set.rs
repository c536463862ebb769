//! This module defines a set of shards that is cheap enough to use in every command: 128 bytes and no allocation.

use crate::shard::{SHARD_COUNT, Shard};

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
