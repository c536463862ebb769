//! The ghost table remembers recently evicted keys. Each ghost is a 15-bit fingerprint and a bit that names the queue
//! from which the key was evicted.
//!
//! ```text
//! blocks: | 4096 buckets | 4096 buckets | rest |   grown and shrunk by linear hashing
//! bucket: | newest | … | oldest |                  8 × u16: fingerprint 15, from main 1; 0 is free
//! ```
//!
//! The hit ratio depends on the number of ghosts per cached entry. The table therefore follows the number of entries
//! closely, so that a cache divided among many lanes remembers about as much as a single lane does.

const GHOSTS_PER_BUCKET: usize = 8;
const BLOCK_BUCKETS: usize = 4096;
const BUCKETS_MIN: usize = 8;

/// The ghost capacity per cached entry. On real traces, a capacity of two instead of one avoids a further 0.5% of LRU's
/// misses on average, and up to 6% on some.
const GHOSTS_PER_ENTRY: usize = 2;

/// Small caches get one extra ghost per entry, up to this many extra ghosts. They cost a lane at most 32 KiB.
const EXTRA_GHOSTS_MAX: usize = 16 << 10;

/// The table grows when it is too small by more than `1 / GROWTH_PART` of its size, or by more than a block.
const GROWTH_PART: usize = 16;

type Bucket = [u16; GHOSTS_PER_BUCKET];

/// Which queue an entry was in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    Probation,
    Main,
}

/// The ghosts of one lane.
pub struct Ghosts {
    /// Every block but the last has `BLOCK_BUCKETS` buckets, and none is empty.
    blocks: Vec<Box<[Bucket]>>,
    buckets: usize,
    /// The number of ghosts added since the table last changed its size.
    since_resize: usize,
}

impl Ghosts {
    pub fn new() -> Self {
        Self { blocks: Vec::new(), buckets: 0, since_resize: 0 }
    }

    /// Returns the memory usage. This must take constant time, because every write calls it.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.buckets * size_of::<Bucket>() + self.blocks.capacity() * size_of::<Box<[Bucket]>>()
    }

    #[inline]
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// Resizes the table to match the number of cached entries. Once it is larger than one block, it changes by at most
    /// one bucket per eviction, so that its growth takes less memory than the evictions free.
    pub fn fit(&mut self, entries: usize) {
        let wanted = buckets_for(entries);
        let step = (self.buckets / GROWTH_PART).min(BLOCK_BUCKETS);
        let size = if wanted > self.buckets + step {
            wanted.min((self.buckets + 1).next_multiple_of(BLOCK_BUCKETS))
        } else if wanted + wanted / 4 < self.buckets {
            wanted.max(self.last_block_start())
        } else {
            return;
        };
        if size.max(self.buckets) <= BLOCK_BUCKETS
            || self.since_resize >= size.abs_diff(self.buckets)
        {
            self.resize_last_block(size);
        }
    }

    /// Whether the table is at least a block larger than needed for this number of cached entries.
    pub fn has_spare(&self, entries: usize) -> bool {
        buckets_for(entries) * 5 / 4 + BLOCK_BUCKETS < self.buckets
    }

    /// Frees the last block if the table is at least a block larger than needed.
    pub fn shrink(&mut self, entries: usize) {
        if self.has_spare(entries) {
            self.resize_last_block(self.last_block_start());
        }
    }

    fn last_block_start(&self) -> usize {
        self.blocks.len().saturating_sub(1) * BLOCK_BUCKETS
    }

    /// Gives the table `size` buckets by changing, adding or removing one block.
    fn resize_last_block(&mut self, size: usize) {
        let start = size.min(self.buckets) / BLOCK_BUCKETS * BLOCK_BUCKETS;
        // In linear hashing, a new bucket takes over some of the ghosts of an old one. Copying all of them is enough,
        // because the misplaced ones are pushed out over time.
        let block: Box<[Bucket]> = (start..size)
            .map(|number| {
                self.address(number)
                    .map_or([0; GHOSTS_PER_BUCKET], |(block, at)| self.blocks[block][at])
            })
            .collect();
        self.blocks.truncate(start / BLOCK_BUCKETS);
        if !block.is_empty() {
            self.blocks.push(block);
        }
        (self.buckets, self.since_resize) = (size, 0);
    }

    /// Maps a hash to a bucket by linear hashing. Returns the block, and the bucket's index in it.
    #[inline]
    fn address(&self, number: usize) -> Option<(usize, usize)> {
        let low = 1 << self.buckets.checked_ilog2()?;
        let split = number & (2 * low - 1);
        let bucket = if split < self.buckets { split } else { split - low };
        Some((bucket / BLOCK_BUCKETS, bucket % BLOCK_BUCKETS))
    }

    /// Bucket and fingerprint of a hash.
    #[inline]
    fn locate(&mut self, hash: u64) -> Option<(&mut Bucket, u16)> {
        // Remix the hash, so that ghost buckets are independent of the buckets in the entry tables.
        let mixed = hash.wrapping_mul(0xD6E8_FEB8_6659_FD93);
        let mixed = mixed ^ (mixed >> 32);
        let fingerprint = (mixed >> 49) as u16;
        let fingerprint = fingerprint.max(1) << 1;
        let (block, at) = self.address(mixed as usize)?;
        Some((&mut self.blocks[block][at], fingerprint))
    }

    /// Notes that an entry was evicted.
    pub fn put(&mut self, hash: u64, origin: Origin) {
        self.since_resize += 1;
        let Some((bucket, fingerprint)) = self.locate(hash) else { return };
        bucket.copy_within(0..GHOSTS_PER_BUCKET - 1, 1);
        bucket[0] = fingerprint | u16::from(origin == Origin::Main);
    }

    /// Removes the ghost of a key that is inserted again, and returns the queue from which it was evicted.
    pub fn take(&mut self, hash: u64) -> Option<Origin> {
        let (bucket, fingerprint) = self.locate(hash)?;
        let index = bucket.iter().position(|&ghost| ghost & !1 == fingerprint)?;
        let main = bucket[index] & 1 != 0;
        bucket.copy_within(index + 1.., index);
        bucket[GHOSTS_PER_BUCKET - 1] = 0;
        Some(if main { Origin::Main } else { Origin::Probation })
    }
}

fn buckets_for(entries: usize) -> usize {
    let places = entries * GHOSTS_PER_ENTRY + entries.min(EXTRA_GHOSTS_MAX);
    places.div_ceil(GHOSTS_PER_BUCKET).max(BUCKETS_MIN)
}

impl Default for Ghosts {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ghost_is_found_once_and_reports_its_queue() {
        let mut ghosts = Ghosts::new();
        ghosts.fit(1000);
        ghosts.put(77, Origin::Main);
        ghosts.put(78, Origin::Probation);
        assert_eq!(ghosts.take(77), Some(Origin::Main));
        assert_eq!(ghosts.take(77), None);
        assert_eq!(ghosts.take(78), Some(Origin::Probation));
    }

    #[test]
    fn bytes_match_the_blocks_during_growth_and_shrinking() {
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
    fn the_table_grows_with_the_entries_and_never_doubles() {
        let mut ghosts = Ghosts::new();
        for entries in 100..100_000 {
            ghosts.fit(entries);
            ghosts.put(entries as u64, Origin::Main);
            let wanted = buckets_for(entries);
            assert!((wanted * 9 / 10..=wanted).contains(&ghosts.buckets), "{entries}");
        }
    }

    #[test]
    fn most_recent_ghosts_survive_growth() {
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
