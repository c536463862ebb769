//! This module holds the names of the keys that a store has written lately. They stand in one bounded queue, in which the
//! writes of each shard are linked. A reader keeps its own cursor and holds nothing back.

use std::collections::VecDeque;

use ringlane_base::{Database, KeyHash, SHARD_COUNT, Shard, Slot};
use ringlane_entries::Key;
use ringlane_entries::effects::regions::Subject;
use ringlane_entries::metadata::{Dot, Stamp};

/// Writes are dropped a chunk at a time.
const CHUNK_WRITES: usize = 128;
/// A chunk ends early once its names have this many bytes.
const CHUNK_NAME_BYTES: usize = 16 << 10;

/// A reader's place among the writes of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecentCursor {
    dot: Dot,
    /// The number of the write with that dot, if it is known.
    number: Option<u64>,
}

impl RecentCursor {
    pub fn after(dot: Dot) -> Self {
        Self { dot, number: None }
    }

    /// All writes of its incarnation up to this dot have been read.
    pub fn dot(&self) -> Dot {
        self.dot
    }
}

struct Write {
    stamp: Stamp,
    hash: KeyHash,
    /// The distance to the next write of the shard, or 0.
    next: u32,
    name_start: u32,
    name_end: u32,
    slot: Slot,
    database: Database,
    subject: Subject,
}

#[derive(Default)]
struct Chunk {
    writes: Vec<Write>,
    names: Vec<u8>,
}

impl Chunk {
    fn bytes(&self) -> usize {
        self.writes.capacity() * size_of::<Write>() + self.names.capacity()
    }

    fn is_full(&self) -> bool {
        self.writes.len() == CHUNK_WRITES || self.names.len() >= CHUNK_NAME_BYTES
    }
}

/// The writes of one shard.
#[derive(Clone, Copy, Default)]
struct Chain {
    /// It has all writes after this stamp.
    since: Stamp,
    /// The numbers of the first and the last.
    ends: Option<(u64, u64)>,
}

#[derive(Default)]
pub struct Recent {
    chunks: VecDeque<Chunk>,
    /// The number of the first write. Each chunk takes `CHUNK_WRITES` numbers.
    first: u64,
    chains: Vec<Chain>,
    bytes: usize,
}

impl Recent {
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Starts the list of a shard anew, after this stamp. This must precede the shard's first `push`.
    pub fn restart(&mut self, shard: Shard, since: Stamp) {
        if self.chains.is_empty() {
            self.chains = vec![Chain::default(); SHARD_COUNT];
            self.bytes += size_of_val(&self.chains[..]);
        }
        self.chains[shard.index()] = Chain { since, ends: None };
    }

    #[inline]
    pub fn push(&mut self, subject: Subject, key: &Key<'_>, stamp: Stamp, bytes_max: usize) {
        if self.chunks.back().is_none_or(Chunk::is_full) {
            self.add_chunk(bytes_max);
        }
        let last_chunk = self.chunks.len() - 1;
        let chunk = &mut self.chunks[last_chunk];
        let number = self.first + (last_chunk * CHUNK_WRITES + chunk.writes.len()) as u64;
        let (name_start, capacity) = (chunk.names.len() as u32, chunk.names.capacity());
        chunk.names.extend_from_slice(key.bytes);
        self.bytes += chunk.names.capacity() - capacity;
        let (Key { hash, slot, database, .. }, name_end) = (*key, chunk.names.len() as u32);
        chunk.writes.push(Write {
            stamp,
            hash,
            next: 0,
            name_start,
            name_end,
            slot,
            database,
            subject,
        });
        let (_, last) = self.chains[Shard::of(slot).index()].ends.get_or_insert((number, number));
        let previous = std::mem::replace(last, number);
        let index = (previous - self.first) as usize;
        self.chunks[index / CHUNK_WRITES].writes[index % CHUNK_WRITES].next =
            (number - previous) as u32;
    }

    /// Drops up to two chunks for the new one, so that the list follows a lower limit step by step.
    #[cold]
    fn add_chunk(&mut self, bytes_max: usize) {
        let mut chunk = Chunk::default();
        for dropped in 0.. {
            // The newest writes stay under any limit, or even a reader that keeps up would need a scan.
            let is_last =
                self.chunks.len() == 1 && self.chunks[0].names.len() <= 2 * CHUNK_NAME_BYTES;
            let is_over =
                !is_last && self.bytes > if dropped < 2 { bytes_max } else { 2 * bytes_max };
            let Some(oldest) = is_over.then(|| self.drop_chunk()).flatten() else { break };
            chunk = oldest;
        }
        chunk.writes.clear();
        chunk.writes.reserve_exact(CHUNK_WRITES);
        chunk.names.clear();
        chunk.names.shrink_to(2 * CHUNK_NAME_BYTES);
        self.bytes += chunk.bytes();
        self.chunks.push_back(chunk);
    }

    fn drop_chunk(&mut self) -> Option<Chunk> {
        let chunk = self.chunks.pop_front()?;
        for (write, number) in chunk.writes.iter().zip(self.first..) {
            let chain = &mut self.chains[Shard::of(write.slot).index()];
            if let Some((_, last)) = chain.ends.filter(|ends| ends.0 == number) {
                let ends = (number != last).then_some((number + u64::from(write.next), last));
                *chain = Chain { since: write.stamp, ends };
            }
        }
        self.first += CHUNK_WRITES as u64;
        self.bytes -= chunk.bytes();
        Some(chunk)
    }

    #[inline]
    fn get(&self, number: u64) -> Option<(&Write, &Chunk)> {
        let index = number.checked_sub(self.first)? as usize;
        let chunk = self.chunks.get(index / CHUNK_WRITES)?;
        Some((chunk.writes.get(index % CHUNK_WRITES)?, chunk))
    }

    /// The shard's writes after the cursor, each with the cursor that follows it. None if some have been dropped.
    pub fn after(
        &self,
        shard: Shard,
        cursor: RecentCursor,
    ) -> Option<impl Iterator<Item = (Subject, Key<'_>, RecentCursor)>> {
        let chain = self.chains.get(shard.index()).filter(|it| it.since <= cursor.dot.stamp)?;
        let mut next = chain.ends.map(|(first, _)| first.max(cursor.number.unwrap_or(0)));
        let writes = std::iter::from_fn(move || {
            let number = next?;
            let (write, chunk) = self.get(number)?;
            let Write { stamp, hash, slot, database, subject, .. } = *write;
            next = (write.next > 0).then_some(number + u64::from(write.next));
            let bytes = &chunk.names[write.name_start as usize..write.name_end as usize];
            let behind = RecentCursor { dot: Dot { stamp, ..cursor.dot }, number: Some(number) };
            Some((subject, Key { bytes, slot, hash, database }, behind))
        });
        Some(writes.filter(move |write| write.2.dot > cursor.dot))
    }
}
