//! Ghosts: what was evicted not long ago, as fingerprints of 15 bits and a bit that says from which
//! queue, in buckets of eight. Two places for each cached entry: measured on real traces against
//! one place, that saves another half percent of the misses of LRU in the mean, up to six on some.
//!
//! ```text
//! blocks: | 4096 buckets | 4096 buckets | …      grown and shrunk by linear hashing, a block a time
//! bucket: | newest | … | oldest |                u16 each: fingerprint 15, from main 1; 0 is free
//! ```

const BUCKET_PLACES: usize = 8;
const BLOCK_BITS: u32 = 12;
const BLOCK_BUCKETS: usize = 1 << BLOCK_BITS;
const BLOCK_PLACES: usize = BLOCK_BUCKETS * BUCKET_PLACES;

/// A block comes or goes after this many evictions.
const BLOCK_GHOSTS: usize = 4096;

/// Places for each entry that is cached.
const PLACES_PER_ENTRY: usize = 2;

/// In a store smaller than this there are not more places than twice the entries.
const SMALL_BUCKETS_MIN: usize = 8;

type Bucket = [u16; BUCKET_PLACES];

/// Which queue an entry was in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Probation,
    Main,
}

/// The fingerprints of one lane.
pub struct Ghosts {
    blocks: Vec<Box<[Bucket]>>,
    /// Buckets of each block: a power of two, and `BLOCK_BUCKETS` unless there is but one.
    small: usize,
    /// Ghosts that came since the last block did.
    since_block: usize,
}

impl Ghosts {
    pub fn new() -> Self {
        Self { blocks: Vec::new(), small: 0, since_block: 0 }
    }

    /// Takes constant time: every write asks for it.
    #[inline]
    pub fn bytes(&self) -> usize {
        let buckets = self.blocks.len() * self.small;
        buckets * size_of::<Bucket>() + self.blocks.capacity() * size_of::<Box<[Bucket]>>()
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// Follows the number of cached entries, slowly enough that evictions free more than this takes.
    pub fn fit(&mut self, entries: usize) {
        let places = entries * PLACES_PER_ENTRY;
        let buckets = places.div_ceil(BUCKET_PLACES).max(SMALL_BUCKETS_MIN);
        if self.blocks.len() <= 1 && buckets <= BLOCK_BUCKETS {
            let wanted = buckets.next_power_of_two();
            if wanted > self.small || wanted * 4 <= self.small {
                self.resize_small(wanted);
            }
        } else if self.small < BLOCK_BUCKETS {
            self.resize_small(BLOCK_BUCKETS);
        } else {
            let wanted = places.div_ceil(BLOCK_PLACES).max(1);
            if self.since_block < BLOCK_GHOSTS {
                return;
            }
            self.since_block = 0;
            if wanted > self.blocks.len() {
                // By linear hashing the new block takes over half of an old one; a copy will do,
                // as what does not belong ages out.
                let parent = self.blocks.len() - prev_power_of_two(self.blocks.len());
                let copy = self.blocks[parent].clone();
                self.blocks.push(copy);
            } else {
                self.shrink(entries);
            }
        }
    }

    /// Whether so many cached entries leave a block over.
    pub fn has_spare(&self, entries: usize) -> bool {
        let wanted = (entries * PLACES_PER_ENTRY).div_ceil(BLOCK_PLACES);
        wanted * 5 / 4 + 1 < self.blocks.len()
    }

    /// Gives back a block if one is left over.
    pub fn shrink(&mut self, entries: usize) {
        if self.has_spare(entries) {
            self.blocks.pop();
        }
    }

    fn resize_small(&mut self, buckets: usize) {
        let mut block = vec![[0; BUCKET_PLACES]; buckets].into_boxed_slice();
        if let Some(old) = self.blocks.first() {
            for (index, bucket) in block.iter_mut().enumerate() {
                *bucket = old[index % old.len()];
            }
        }
        self.blocks.truncate(0);
        self.blocks.push(block);
        self.small = buckets;
    }

    /// Bucket and fingerprint of a hash.
    #[inline]
    fn locate(&mut self, hash: u64) -> Option<(&mut Bucket, u16)> {
        // The hash's own bits choose table buckets; these must not follow them.
        let mixed = hash.wrapping_mul(0xD6E8_FEB8_6659_FD93);
        let mixed = mixed ^ (mixed >> 32);
        let fingerprint = (mixed >> 49) as u16;
        let fingerprint = fingerprint.max(1) << 1;
        let count = self.blocks.len();
        if count == 0 {
            return None;
        }
        let within = mixed as usize & (self.small - 1);
        let number = (mixed >> BLOCK_BITS) as usize & 0xFF_FFFF;
        let low = prev_power_of_two(count);
        let mut block = number & (2 * low - 1);
        if block >= count {
            block = number & (low - 1);
        }
        Some((&mut self.blocks[block][within], fingerprint))
    }

    /// Notes that an entry was evicted.
    pub fn put(&mut self, hash: u64, origin: Origin) {
        self.since_block += 1;
        let Some((bucket, fingerprint)) = self.locate(hash) else { return };
        bucket.copy_within(0..BUCKET_PLACES - 1, 1);
        bucket[0] = fingerprint | u16::from(origin == Origin::Main);
    }

    /// Takes the ghost of a key that comes back.
    pub fn take(&mut self, hash: u64) -> Option<Origin> {
        let (bucket, fingerprint) = self.locate(hash)?;
        let index = bucket.iter().position(|&ghost| ghost & !1 == fingerprint)?;
        let main = bucket[index] & 1 != 0;
        bucket.copy_within(index + 1.., index);
        bucket[BUCKET_PLACES - 1] = 0;
        Some(if main { Origin::Main } else { Origin::Probation })
    }
}

/// The largest power of two not above a number that is not zero.
fn prev_power_of_two(number: usize) -> usize {
    1 << number.ilog2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ghost_is_found_once_and_says_where_it_was() {
        let mut ghosts = Ghosts::new();
        ghosts.fit(1000);
        ghosts.put(77, Origin::Main);
        ghosts.put(78, Origin::Probation);
        assert_eq!(ghosts.take(77), Some(Origin::Main));
        assert_eq!(ghosts.take(77), None);
        assert_eq!(ghosts.take(78), Some(Origin::Probation));
    }

    #[test]
    fn bytes_are_those_of_all_blocks_as_they_come_and_go() {
        let mut ghosts = Ghosts::new();
        let mut most = 0;
        for entries in (0..100_000).chain((0..100_000).rev()) {
            ghosts.fit(entries);
            ghosts.put(entries as u64, Origin::Main);
            let blocks: usize = ghosts.blocks.iter().map(|block| size_of_val(&**block)).sum();
            let list = ghosts.blocks.capacity() * size_of::<Box<[Bucket]>>();
            assert_eq!(ghosts.bytes(), blocks + list, "{entries}");
            most = most.max(ghosts.blocks.len());
        }
        assert!(most > 2 && ghosts.blocks.len() < most, "{most}");
    }

    #[test]
    fn most_of_as_many_ghosts_as_entries_are_remembered_through_growth() {
        let mut ghosts = Ghosts::new();
        let entries = 300_000;
        for hash in 0..entries as u64 {
            ghosts.fit(hash as usize + 1);
            ghosts.put(hash.wrapping_mul(0x9E37_79B9_7F4A_7C15), Origin::Probation);
        }
        let newest = entries as u64 / 2..entries as u64;
        let found = newest
            .filter(|hash| ghosts.take(hash.wrapping_mul(0x9E37_79B9_7F4A_7C15)).is_some())
            .count();
        assert!(found > entries * 45 / 100, "{found}");
        let strangers = (0..10_000u64)
            .filter(|hash| {
                ghosts.take(hash.wrapping_mul(0xA076_1D64_78BD_642F) | 1 << 40).is_some()
            })
            .count();
        assert!(strangers < 50, "{strangers}");
        for hash in 0..100_000 {
            ghosts.fit(100_000);
            ghosts.put(hash, Origin::Main);
        }
        assert!(ghosts.bytes() < 100_000 * 6);
    }
}
