//! This module places invalidations among the unsent replies and messages of one connection. An invalidation has to follow
//! each reply with the old value, and to precede all output that may depend on the write.
//!
//! It therefore goes right behind the last read that the key's lane has recorded, or to the front if that has been sent.
//! BCAST and flushes name no read. They go to the front, and are repeated behind each unsent read of their keys:
//!
//! ```text
//! unsent:                  [GET a] [GET k]                [LPOP jobs]
//! sent:      invalidate k  [GET a] [GET k]  invalidate k  [LPOP jobs]
//! ```
//! A client knows of its own writes. Their invalidations follow its last command on that key, and are not repeated.

use std::collections::{BTreeSet, VecDeque};
use std::hash::BuildHasher;
use std::num::NonZeroU16;

use bytes::Bytes;
use foldhash::fast::FixedState;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_message::exec_options::CommandNumber;
use ringlane_resp::Version;
use smallvec::SmallVec;

use crate::client::encode_invalidation;

/// The most unsent commands of a connection that are told apart, and the most keys that are kept for them. Further ones
/// count as a single command that may read any key.
const UNSENT_MAX: usize = 4096;

/// A `CommandNumber` repeats after this many commands.
const NUMBERS: u64 = u16::MAX as u64;

/// Stands for all keys, in place of the hash of one.
const ANY_KEY: u64 = 0;

/// What the place of invalidations depends on.
#[derive(Default)]
pub struct KeyUse {
    hashes: SmallVec<u64, 2>,
    /// The client may cache the reply.
    pub reads: bool,
    /// The command may make its own client drop all keys.
    pub flushes: bool,
    /// No invalidation may precede the reply, because it changes how the client reads pushes or is sent in parts.
    pub is_floor: bool,
}

impl KeyUse {
    pub fn add_keys<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        self.hashes.extend(keys.take(UNSENT_MAX).map(hash_of));
        if self.hashes.len() >= UNSENT_MAX {
            self.add_any_key();
        }
    }

    pub fn add_any_key(&mut self) {
        self.hashes = SmallVec::from([ANY_KEY]);
    }
}

fn hash_of(key: &[u8]) -> u64 {
    FixedState::default().hash_one(key)
}

#[derive(Default)]
struct Command {
    usage: KeyUse,
    /// The end of its reply in the output, once that is written.
    end: Mark,
    /// The invalidations that follow its reply.
    behind: ReplyBuffer,
}

/// The commands of a connection whose replies have not been sent, and the invalidations that go between them.
#[derive(Default)]
pub struct Unsent {
    /// The keys of the running command, or of the transaction that is being queued.
    usage: KeyUse,
    front: ReplyBuffer,
    commands: VecDeque<Command>,
    /// The number of `commands[0]`.
    first: u64,
    /// How many commands are in the held send, have their replies written, and have been given a boundary.
    loaded: usize,
    written: usize,
    bounded: usize,
    /// The hash of each key, with the number of each command that uses it and is not yet followed by its invalidation.
    keys: BTreeSet<(u64, u64)>,
    floor: Option<u64>,
    last_flush: Option<u64>,
    bytes: usize,
}

impl Unsent {
    pub fn usage(&mut self) -> &mut KeyUse {
        &mut self.usage
    }

    /// Adds the command that `usage` describes, before it runs.
    pub fn begin_command(&mut self) {
        let mut usage = std::mem::take(&mut self.usage);
        if usage.hashes.is_empty() && !usage.flushes && !usage.is_floor {
            return;
        }
        if self.bounded == self.commands.len() {
            self.commands.push_back(Command::default());
        }
        if self.is_full() {
            usage.add_any_key();
        }
        let number = self.first + self.bounded as u64;
        let known = &mut self.commands[self.bounded].usage;
        known.reads |= usage.reads;
        known
            .hashes
            .extend(usage.hashes.into_iter().filter(|hash| self.keys.insert((*hash, number))));
        self.floor = self.floor.max(usage.is_floor.then_some(number));
        self.last_flush = self.last_flush.max(usage.flushes.then_some(number));
    }

    /// Returns the number of the running command or, if it `is_queued`, that of its EXEC as far as it is certain.
    pub fn number(&self, is_queued: bool) -> CommandNumber {
        NonZeroU16::new(((self.first + self.bounded as u64) % NUMBERS + 1) as u16)
            .filter(|_| !is_queued || self.bounded == self.commands.len())
    }

    /// Returns true if the caller has to call `note_boundary` once all replies so far are in the output.
    pub fn take_boundary(&mut self) -> bool {
        let is_due = self.bounded < self.commands.len() && (self.bounded == 0 || !self.is_full());
        self.bounded += usize::from(is_due);
        is_due
    }

    pub fn note_boundary(&mut self, end: Mark) {
        self.commands[self.written].end = end;
        self.written += 1;
    }

    /// Adds the invalidation of a key whose old value was last read by the command `number`.
    pub fn add_after(&mut self, number: NonZeroU16, version: Version, key: &Bytes) {
        let index = (u64::from(number.get()) - 1 + NUMBERS - self.first % NUMBERS) % NUMBERS;
        let uses_key = |it: &Command| {
            [ANY_KEY, hash_of(key)].iter().any(|hash| it.usage.hashes.contains(hash))
        };
        let after =
            self.commands.get(index as usize).is_some_and(uses_key).then_some(self.first + index);
        self.insert(
            after.max(self.floor),
            &encode_invalidation(version, Some(std::slice::from_ref(key))),
        );
    }

    /// Adds the invalidation of some keys or, with `None`, of all, when it is not known which reads have preceded it.
    pub fn add(&mut self, version: Version, keys: Option<&[Bytes]>) {
        self.insert(self.floor, &encode_invalidation(version, keys));
        let Some(keys) = keys else {
            let numbers: BTreeSet<u64> =
                std::mem::take(&mut self.keys).into_iter().map(|it| it.1).collect();
            return numbers.into_iter().for_each(|it| self.repeat(it, version, None));
        };
        for key in keys {
            let hash = hash_of(key);
            while let Some(number) = self.last_user(hash).filter(|_| hash != ANY_KEY) {
                self.keys.remove(&(hash, number));
                self.repeat(number, version, Some(std::slice::from_ref(key)));
            }
        }
        if let Some(number) = self.last_user(ANY_KEY) {
            self.repeat(number, version, Some(keys));
        }
    }

    /// Adds the invalidation of a write of this connection.
    pub fn add_own(&mut self, version: Version, keys: Option<&[Bytes]>) {
        let hashes = keys.into_iter().flatten().map(|key| hash_of(key));
        let named = hashes.filter_map(|hash| self.last_user(hash)).max();
        let last = self.commands.len().checked_sub(1).map(|it| self.first + it as u64);
        let after = named.or(last).max(self.last_user(ANY_KEY)).max(self.floor);
        self.insert(after, &encode_invalidation(version, keys));
    }

    /// Whether an unsent command may make its own client drop all keys.
    pub fn has_flush(&self) -> bool {
        self.last_flush.is_some()
    }

    /// Whether `merge` has work, even if there is no other output.
    pub fn is_due(&self) -> bool {
        self.written > 0 || !self.front.is_empty()
    }

    /// Notes that the output has been moved into a send, which is held until `merge`.
    pub fn note_loaded(&mut self) {
        self.loaded = self.written;
    }

    /// Puts the invalidations into the held send.
    pub fn merge(&mut self, send: &mut ReplyBuffer) {
        let (mut merged, mut from) = (std::mem::take(&mut self.front), Mark::default());
        let count = std::mem::take(&mut self.loaded);
        for Command { usage, end, behind } in self.commands.drain(..count) {
            for hash in usage.hashes {
                self.keys.remove(&(hash, self.first));
            }
            self.first += 1;
            if !behind.is_empty() {
                merged.append(send, Stretch { from: std::mem::replace(&mut from, end), to: end });
                merged.append(&behind, behind.whole());
            }
        }
        (self.written, self.bounded) = (self.written - count, self.bounded - count);
        self.floor.take_if(|it| *it < self.first);
        self.last_flush.take_if(|it| *it < self.first);
        if !merged.is_empty() {
            merged.append(send, Stretch { from, to: send.mark() });
            self.bytes -= merged.len() - send.len();
            *send = merged;
        }
    }

    /// The length of the invalidations that wait for `merge`.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
            + self.commands.capacity() * size_of::<Command>()
            + self.keys.len() * size_of::<(u64, u64)>()
    }

    pub fn shrink(&mut self) {
        self.commands.shrink_to_fit();
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.front.is_empty()
    }

    fn is_full(&self) -> bool {
        self.commands.len().max(self.keys.len()) >= UNSENT_MAX
    }

    fn last_user(&self, hash: u64) -> Option<u64> {
        self.keys.range((hash, 0)..=(hash, u64::MAX)).next_back().map(|it| it.1)
    }

    fn repeat(&mut self, after: u64, version: Version, keys: Option<&[Bytes]>) {
        if Some(after) > self.floor && self.commands[(after - self.first) as usize].usage.reads {
            self.insert(Some(after), &encode_invalidation(version, keys));
        }
    }

    fn insert(&mut self, after: Option<u64>, push: &ReplyBuffer) {
        let buffer = after
            .map_or(&mut self.front, |it| &mut self.commands[(it - self.first) as usize].behind);
        buffer.append(push, push.whole());
        self.bytes += push.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Random reads, invalidations and sends. Each invalidation must precede all unsent replies, and follow those of its key.
    #[test]
    fn no_client_keeps_an_old_value() {
        for seed in 0..200 {
            let (mut random, mut unsent) = (fastrand::Rng::with_seed(seed), Unsent::default());
            let mut output = ReplyBuffer::default();
            for _ in 0..3 {
                let reads = if seed == 0 { UNSENT_MAX + 100 } else { random.usize(..8) };
                for _ in 0..reads {
                    let key = [random.u8(b'A'..b'D')];
                    unsent.usage().reads = true;
                    unsent.usage().add_keys([&key[..]].into_iter());
                    unsent.begin_command();
                    output.bytes.extend([b'+', key[0]]);
                    if unsent.take_boundary() {
                        unsent.note_boundary(output.mark());
                    }
                }
                assert!(unsent.commands.len() <= UNSENT_MAX);
                let keys = [Bytes::from_static(b"B")];
                let keys = (seed == 0 || random.bool()).then_some(&keys[..]);
                unsent.add(Version::Resp3, keys);
                let (written, mut sent) =
                    (String::from_utf8(output.to_bytes()).unwrap(), String::new());
                while unsent.is_due() {
                    unsent.note_loaded();
                    unsent.merge(&mut output);
                    sent += str::from_utf8(&std::mem::take(&mut output).to_bytes()).unwrap();
                    if unsent.take_boundary() {
                        unsent.note_boundary(output.mark());
                    }
                }
                let push = encode_invalidation(Version::Resp3, keys).to_bytes();
                let sent = sent.replace(str::from_utf8(&push).unwrap(), "!");
                assert!(unsent.is_empty() && unsent.keys.is_empty() && unsent.bytes() == 0);
                assert_eq!(sent.replace('!', ""), written, "seed {seed}");
                assert!(sent.starts_with('!') && sent.rfind('!') > sent.rfind('B'), "seed {seed}");
                if seed > 0 && keys.is_some() {
                    assert_eq!(sent[1..], written.replace('B', "B!"), "seed {seed}");
                }
            }
        }
    }
}
