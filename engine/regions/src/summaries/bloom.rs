//! This module is a split block Bloom filter, which sets one bit in each word of one block.
//!
//! The filter consists of pages, each for an equal range of the hashes. A page is allocated, sent and shrunk by itself,
//! so no step depends on the size of the filter. Blocks are in the order of their hashes, so pages of any sizes can be
//! joined.

use ringlane_values::types::heap_bytes;

pub type Block = [u32; 8];

pub const BLOCK_BYTES: usize = size_of::<Block>();
pub const PAGE_BLOCKS_MAX: usize = 256;
pub const PAGES_MAX: usize = 4096;
/// With this many hashes in a block, the filter also contains 1% of all others.
pub const HASHES_PER_BLOCK: usize = 24;
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

/// A filter without pages contains every hash, and an empty page contains none.
#[derive(Default)]
pub struct Bloom {
    pages: Box<[Box<[Block]>]>,
    blocks: usize,
}

impl Bloom {
    pub fn new(pages: usize) -> Self {
        Self { pages: vec![Box::default(); pages].into(), blocks: 0 }
    }

    /// The pages of a filter that can grow to this many blocks.
    pub fn pages_for(blocks: usize) -> usize {
        blocks.div_ceil(PAGE_BLOCKS_MAX).clamp(1, PAGES_MAX)
    }

    pub fn pages(&self) -> usize {
        self.pages.len()
    }

    pub fn page(&self, index: usize) -> &[Block] {
        self.pages.get(index).map_or(&[], |it| it)
    }

    pub fn bytes(&self) -> usize {
        heap_bytes(size_of_val(&*self.pages)) + self.blocks * BLOCK_BYTES
    }

    pub fn contains(&self, hash: u64) -> bool {
        let (index, fraction) = self.locate(hash);
        self.pages.get(index).is_none_or(|page| {
            let block = page.get(scale(fraction, page.len()));
            block.is_some_and(|it| it.iter().zip(bits_of(hash)).all(|(word, bit)| word & bit != 0))
        })
    }

    /// A page that is still empty gets its part of `blocks`.
    pub fn insert(&mut self, hash: u64, blocks: usize) {
        let (index, fraction) = self.locate(hash);
        if let Some(page) = self.allocate(index, page_blocks(blocks, self.pages())) {
            add_bits(&mut page[scale(fraction, page.len())], &bits_of(hash));
        }
    }

    /// Adds the hashes of the same page of another filter.
    pub fn join(&mut self, index: usize, other: &[Block]) {
        if let Some(page) = self.allocate(index, other.len()) {
            join_into(page, other);
        }
    }

    pub fn halve(&mut self, index: usize) {
        if let Some(page) = self.pages.get_mut(index) {
            self.blocks -= page.len() / 2;
            *page = halved(page).into();
        }
    }

    /// The page of a hash, and its position there as a fraction of 2^32.
    fn locate(&self, hash: u64) -> (usize, u32) {
        let position = (hash >> 32) * self.pages() as u64;
        ((position >> 32) as usize, position as u32)
    }

    fn allocate(&mut self, index: usize, blocks: usize) -> Option<&mut [Block]> {
        let page = self.pages.get_mut(index)?;
        if page.is_empty() {
            *page = vec![Block::default(); blocks].into();
            self.blocks += blocks;
        }
        Some(page)
    }
}

/// The blocks of each page in a filter of this size.
pub fn page_blocks(blocks: usize, pages: usize) -> usize {
    (blocks / pages.max(1)).clamp(1, PAGE_BLOCKS_MAX)
}

/// A page of half the size that contains all hashes of this one.
pub fn halved(page: &[Block]) -> Vec<Block> {
    let mut half = vec![Block::default(); page.len().div_ceil(2)];
    join_into(&mut half, page);
    half
}

fn join_into(page: &mut [Block], other: &[Block]) {
    let length = page.len();
    for (index, bits) in other.iter().enumerate() {
        let overlap = index * length / other.len()..((index + 1) * length).div_ceil(other.len());
        page[overlap].iter_mut().for_each(|block| add_bits(block, bits));
    }
}

fn scale(fraction: u32, length: usize) -> usize {
    ((u64::from(fraction) * length as u64) >> 32) as usize
}

fn bits_of(hash: u64) -> Block {
    let spread = hash.wrapping_mul(SPREAD);
    std::array::from_fn(|word| 1 << (spread >> (24 + 5 * word) & 31))
}

fn add_bits(block: &mut Block, bits: &Block) {
    block.iter_mut().zip(bits).for_each(|(word, bits)| *word |= bits);
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    #[test]
    fn no_hash_is_lost_when_pages_of_any_sizes_are_joined_and_halved() {
        for seed in 0..200 {
            let mut rng = Rng::with_seed(seed);
            let (pages, mut hashes) = (rng.usize(1..5), Vec::new());
            let [mut one, other] = [(); 2].map(|()| {
                let (mut filter, blocks) = (Bloom::new(pages), rng.usize(..1000));
                for _ in 0..rng.usize(..100) {
                    hashes.push(rng.u64(..));
                    filter.insert(hashes[hashes.len() - 1], blocks);
                }
                filter
            });
            for page in 0..pages {
                one.join(page, other.page(page));
                (0..rng.usize(..3)).for_each(|_| one.halve(page));
            }
            assert!(hashes.iter().all(|it| one.contains(*it)), "seed {seed}");
            assert_eq!(one.blocks, one.pages.iter().map(|it| it.len()).sum());
        }
    }

    #[test]
    fn false_positives_grow_gradually_beyond_the_capacity() {
        let (mut rng, mut filter) = (Rng::with_seed(1), Bloom::new(Bloom::pages_for(1000)));
        for most in [1100, 16_000, 44_000] {
            (0..1000 * HASHES_PER_BLOCK).for_each(|_| filter.insert(rng.u64(..), 1000));
            let contained = (0..100_000).filter(|_| filter.contains(rng.u64(..))).count();
            assert!((most / 2..most).contains(&contained), "{contained}");
        }
    }
}
