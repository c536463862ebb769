//! This file finds the hot keys among the reads that a lane forwards, and holds the copies that their lanes lend it.
//! Copies are used only in the layout `spread`, because they miss the writes that wait in mailboxes (`shared_reads`).

use std::sync::Arc;

use hashbrown::HashTable;
use ringlane_base::Millis;
use ringlane_hooks::threshold::Threshold;
use ringlane_store::{
    HOT_COPIES_BYTES_MAX, HOT_COPIES_MAX, HOT_COPY_BYTES_MAX, HOT_COPY_MS, HotCopy, Key,
};

use crate::caching::shared_reads::SharedReads;

/// One in this many forwarded reads is sampled, on average.
const READS_PER_SAMPLE: Threshold = Threshold::new(64, 1);

/// A key is borrowed at this sample within `HOT_COPY_MS`.
const SAMPLES_MIN: Threshold = Threshold::new(4, 1);

/// The most keys whose samples are counted in that time.
const SAMPLED_MAX: usize = 4096;

/// A copy that has served this many reads is renewed at once. Other keys wait for the next period.
const RENEWAL_HITS_MIN: u64 = 16;

struct Borrowed {
    copy: Arc<HotCopy>,
    hits: u64,
}

pub enum Read<'a> {
    Copy(&'a HotCopy),
    Forward,
    /// Forward the read, and ask the key's lane for a copy.
    Borrow,
}

#[derive(Default)]
pub struct Sampler {
    /// The hashes of keys, each with its number of samples.
    samples: HashTable<(u64, usize)>,
    reads_to_skip: usize,
    random: u64,
}

impl Sampler {
    /// Counts a forwarded read, unless it is to be sampled.
    #[inline(always)]
    pub fn skips_read(&mut self) -> bool {
        self.reads_to_skip.checked_sub(1).map(|left| self.reads_to_skip = left).is_some()
    }

    /// Counts a forwarded read.
    #[inline]
    pub fn has_become_hot(&mut self, key: &Key<'_>) -> bool {
        if self.skips_read() {
            return false;
        }
        // A fixed distance could fall into step with a client's loop.
        self.random += 1;
        self.reads_to_skip =
            fastrand::Rng::with_seed(self.random).usize(..2 * READS_PER_SAMPLE.get() - 1);
        key.bytes.len() <= HOT_COPY_BYTES_MAX && sample(&mut self.samples, key.hash.0)
    }
}

#[derive(Default)]
pub struct HotCopies {
    pub shared: SharedReads,
    copies: HashTable<Borrowed>,
    bytes: usize,
    pub sampler: Sampler,
    period_end: Millis,
}

impl HotCopies {
    #[inline]
    pub fn read(&mut self, key: &Key<'_>, now: Millis) -> Read<'_> {
        let hash = key.hash.0;
        if !self.copies.is_empty()
            && let Ok(entry) = self.copies.find_entry(hash, |it| it.copy.key.as_key() == *key)
        {
            if entry.get().copy.is_valid(now) {
                let borrowed = entry.into_mut();
                borrowed.hits += 1;
                return Read::Copy(&borrowed.copy);
            }
            let (ended, _) = entry.remove();
            self.bytes -= ended.copy.bytes();
            return if ended.hits >= RENEWAL_HITS_MIN { Read::Borrow } else { Read::Forward };
        }
        if self.sampler.has_become_hot(key) { Read::Borrow } else { Read::Forward }
    }

    /// Keeps a copy, unless there are too many.
    pub fn add(&mut self, copy: Arc<HotCopy>) {
        let hash = copy.key.hash.0;
        if let Ok(old) = self.copies.find_entry(hash, |it| it.copy.key == copy.key) {
            self.bytes -= old.remove().0.copy.bytes();
        }
        if self.copies.len() < HOT_COPIES_MAX && self.bytes + copy.bytes() <= HOT_COPIES_BYTES_MAX {
            self.bytes += copy.bytes();
            self.copies.insert_unique(hash, Borrowed { copy, hits: 0 }, |it| it.copy.key.hash.0);
        }
    }

    /// Begins a new period if it is time, and returns whether it was.
    pub fn tick(&mut self, now: Millis) -> bool {
        if now < self.period_end {
            return false;
        }
        (self.period_end, self.sampler.samples) = (now.plus(HOT_COPY_MS), HashTable::new());
        self.shared.forget_cool_keys();
        self.copies.retain(|it| it.copy.is_valid(now));
        self.bytes = self.copies.iter().map(|it| it.copy.bytes()).sum();
        true
    }
}

/// Counts a sample, and returns whether its key has just become hot.
#[cold]
fn sample(samples: &mut HashTable<(u64, usize)>, hash: u64) -> bool {
    if samples.len() == SAMPLED_MAX {
        samples.clear();
    }
    let (_, count) =
        samples.entry(hash, |it| it.0 == hash, |it| it.0).or_insert((hash, 0)).into_mut();
    *count += 1;
    *count == SAMPLES_MIN.get()
}
