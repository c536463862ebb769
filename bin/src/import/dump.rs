//! This module reads keys from a running server with SCAN and DUMP, in chunks of a limited size. At a Ringlane server,
//! none of its commands renews an expiry, takes a lease or loads from an origin.

use std::collections::BTreeMap;
use std::time::Instant;

use ringlane_client::{Connection, Error, Pipeline, accepted, bytes, elements, number};
use ringlane_resp::{Value, write_command};
use ringlane_store::OUTBOX_PREFIX;

use super::metadata::{Support, flags, restore_options, sliding};
use super::sizes;

/// A chunk ends with the key that makes it this large. The source is asked for about as much at a time.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// A key that has been read and not yet written.
pub struct Item {
    pub key: Vec<u8>,
    /// None if the source does not have the key.
    pub content: Option<Content>,
}

pub struct Content {
    /// The TTL argument of RESTORE, which is 0 if the key does not expire.
    pub expiry_ms: i64,
    pub clock: Clock,
    pub payload: Vec<u8>,
    /// The options of RESTORE that only Ringlane has.
    pub metadata: Vec<Vec<u8>>,
}

/// How an expiry is carried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Clock {
    /// As the time that is left. Every server can tell that, and the clocks of the two may differ.
    Relative,
    /// As a timestamp, which stays the same however late the copy arrives.
    Absolute,
}

pub struct Dumper {
    connection: Connection,
    support: Support,
    clock: Clock,
    database: i64,
    /// How many keys are requested at a time. It follows the sizes of the latest values, because a source buffers
    /// all its replies and disconnects a client that has too many.
    window: usize,
}

/// The chunks of some keys. The connection cannot be used again unless all have been read.
pub struct Chunks<'a> {
    dumper: &'a mut Dumper,
    keys: &'a [Vec<u8>],
    /// How many of the keys have been requested.
    requested: usize,
}

impl Dumper {
    /// Takes a connection that has database 0 selected.
    pub fn new(mut connection: Connection, clock: Clock) -> Result<Self, Error> {
        let support = Support::of(&mut connection)?;
        if support == Support::Yes {
            // With `default-reads`, a replica could answer with an older value.
            match connection.call(&[b"CLIENT", b"READS", b"primary"]) {
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self { connection, support, clock, database: 0, window: 1 })
    }

    pub fn support(&self) -> &Support {
        &self.support
    }

    /// The connection, for commands that do not select a database.
    pub fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    pub fn select(&mut self, database: i64) -> Result<(), Error> {
        if database != self.database {
            self.connection.select(database)?;
            self.database = database;
        }
        Ok(())
    }

    /// How many keys each database has that has any.
    pub fn sizes(&mut self) -> Result<BTreeMap<i64, u64>, Error> {
        sizes(&mut self.connection, self.database)
    }

    /// Works like `scan`, but leaves out Ringlane's own keys.
    pub fn scan(&mut self, page: Page<'_>) -> Result<(u64, Vec<Vec<u8>>), Error> {
        let (next, mut keys) = scan(&mut self.connection, page)?;
        keys.retain(|key| self.support == Support::No || !is_internal(key));
        Ok((next, keys))
    }

    /// Reads the value, expiry and metadata of each key.
    pub fn read<'a>(&'a mut self, keys: &'a [Vec<u8>]) -> Chunks<'a> {
        Chunks { dumper: self, keys, requested: 0 }
    }

    /// Returns those of the keys that the source does not have.
    pub fn missing(&mut self, keys: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, Error> {
        self.filter(b"PTTL", keys, |ttl_ms| Ok(restored_ttl(number(ttl_ms)?).is_none()))
    }

    /// Returns those of the keys whose sliding expiry a read may have renewed since a time.
    pub fn renewed(&mut self, keys: Vec<Vec<u8>>, since: Instant) -> Result<Vec<Vec<u8>>, Error> {
        // A renewal leaves at least the whole span.
        self.filter(b"META", keys, |meta| {
            let passed_ms = since.elapsed().as_millis() as i64;
            Ok(sliding(meta)?.is_some_and(|it| it.left_ms.saturating_add(passed_ms) >= it.span_ms))
        })
    }

    /// Sends a command for each key, and keeps the keys by their replies.
    fn filter(
        &mut self,
        command: &[u8],
        keys: Vec<Vec<u8>>,
        is_kept: impl Fn(Value) -> Result<bool, Error>,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let (mut pipeline, mut kept) = (Pipeline::default(), Vec::new());
        for key in &keys {
            pipeline.push(&[command, key]);
        }
        for (key, reply) in keys.into_iter().zip(self.connection.call_all(&pipeline)?) {
            if is_kept(accepted(reply)?)? {
                kept.push(key);
            }
        }
        Ok(kept)
    }

    fn request(&mut self, keys: &[Vec<u8>]) -> Result<(), Error> {
        let expiry: &[u8] = match self.clock {
            Clock::Relative => b"PTTL",
            Clock::Absolute => b"PEXPIRETIME",
        };
        let mut requests = Vec::new();
        for key in keys {
            if self.support == Support::Yes {
                write_command(&mut requests, &[b"META", key]);
            }
            write_command(&mut requests, &[expiry, key]);
            write_command(&mut requests, &[b"DUMP", key]);
            if self.support == Support::Yes {
                write_command(&mut requests, &[b"META", key]);
            }
        }
        self.connection.send(&requests)
    }

    /// Reads the replies about the next key.
    fn receive(&mut self) -> Result<Option<Content>, Error> {
        let mut next = || self.connection.read().and_then(accepted);
        let flags_before = if self.support == Support::Yes { flags(&next()?) } else { 0 };
        let (expiry_ms, payload) = (restored_ttl(number(next()?)?), next()?);
        let meta = if self.support == Support::Yes { next()? } else { Value::Array(Vec::new()) };
        let exists = payload != Value::Null && !matches!(meta, Value::Null | Value::NullArray);
        let Some(expiry_ms) = expiry_ms.filter(|_| exists) else { return Ok(None) };
        if flags(&meta) != flags_before {
            // The key was replaced while it was read, and a value with the flags of another is worse than a miss.
            return Ok(None);
        }
        let metadata = restore_options(meta, expiry_ms > 0)?;
        Ok(Some(Content { expiry_ms, clock: self.clock, payload: bytes(payload)?, metadata }))
    }
}

impl Chunks<'_> {
    fn read(&mut self) -> Result<Vec<Item>, Error> {
        if self.requested == 0 {
            self.requested = self.keys.len().min(self.dumper.window);
            self.dumper.request(&self.keys[..self.requested])?;
        }
        let (mut items, mut chunk_bytes) = (Vec::new(), 0);
        while self.requested > 0 && chunk_bytes < CHUNK_BYTES_MAX {
            let item = Item { key: self.keys[0].clone(), content: self.dumper.receive()? };
            (self.keys, self.requested) = (&self.keys[1..], self.requested - 1);
            chunk_bytes += item.bytes();
            items.push(item);
        }
        let fitting = CHUNK_BYTES_MAX * items.len() / chunk_bytes;
        self.dumper.window = fitting.clamp(1, self.dumper.window.max(2 * items.len()));
        Ok(items)
    }
}

impl Iterator for Chunks<'_> {
    type Item = Result<Vec<Item>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        (!self.keys.is_empty()).then(|| self.read())
    }
}

impl Item {
    fn bytes(&self) -> usize {
        let content = self.content.iter().flat_map(|it| it.metadata.iter().chain([&it.payload]));
        size_of::<Self>() + self.key.len() + content.map(Vec::len).sum::<usize>()
    }
}

/// The arguments of SCAN.
#[derive(Clone, Copy)]
pub struct Page<'a> {
    pub cursor: u64,
    pub count: usize,
    pub pattern: Option<&'a str>,
}

/// Returns the next cursor and the keys of one SCAN call.
pub fn scan(server: &mut Connection, page: Page<'_>) -> Result<(u64, Vec<Vec<u8>>), Error> {
    let (cursor, count) = (page.cursor.to_string(), page.count.to_string());
    let mut words = vec![b"SCAN", cursor.as_bytes(), b"COUNT", count.as_bytes()];
    if let Some(pattern) = page.pattern {
        words.extend([b"MATCH", pattern.as_bytes()]);
    }
    let Ok([next, keys]) = <[Value; 2]>::try_from(elements(server.call(&words)?)?) else {
        return Err(Error::Unexpected);
    };
    Ok((number(next)?, elements(keys)?.into_iter().map(bytes).collect::<Result<_, _>>()?))
}

/// Whether Ringlane keeps undelivered writes in this key. They concern only the server that has accepted them.
pub fn is_internal(key: &[u8]) -> bool {
    key.starts_with(OUTBOX_PREFIX)
}

/// Converts a reply of PTTL or PEXPIRETIME to the TTL argument of RESTORE. Returns None if the key is missing or in its
/// last millisecond.
fn restored_ttl(pttl: i64) -> Option<i64> {
    const FOR_EVER: i64 = 0;
    match pttl {
        -1 => Some(FOR_EVER),
        1.. => Some(pttl),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_key_in_its_last_millisecond_does_not_stay_for_ever() {
        for (pttl, expected) in [(-1, Some(0)), (5, Some(5)), (1, Some(1)), (0, None), (-2, None)] {
            assert_eq!(restored_ttl(pttl), expected, "{pttl}");
        }
    }

    #[test]
    fn large_values_end_a_chunk_and_narrow_the_window() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let mut requests = theirs.try_clone().unwrap();
        std::thread::spawn(move || io::copy(&mut requests, &mut io::sink()));
        std::thread::spawn(move || {
            let length = CHUNK_BYTES_MAX / 2;
            let replies = format!(":-1\r\n${length}\r\n{}\r\n", "x".repeat(length));
            (0..7).try_for_each(|_| theirs.write_all(replies.as_bytes()))
        });
        let connection: Connection = Connection::new(Box::new(ours));
        let (support, clock) = (Support::No, Clock::Relative);
        let mut dumper = Dumper { connection, support, clock, database: 0, window: 5 };
        let keys = vec![b"key".to_vec(); 7];
        let lengths: Vec<_> = dumper.read(&keys).map(|chunk| chunk.unwrap().len()).collect();
        assert_eq!(lengths, [2, 2, 1, 1, 1]);
    }
}
