//! This module turns an RDB file into commands for the target.

use std::io::{self, BufRead, Read};

use ringlane_base::{Shard, ShardSet, Slot, glob};
use ringlane_command::dump::file::{Cause, Entry, Flavour, Item, ReadError, Reader};
use ringlane_store::Classes;

use super::failure::Failure;
use super::metadata::options_of;
use super::target::{Target, shown};

/// What is copied. The default is everything.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Selection<'a> {
    pub pattern: Option<&'a str>,
    pub databases: &'a [i64],
    /// Only the keys of these shards are copied.
    pub shards: Option<ShardSet>,
    pub keeps_existing: bool,
    /// Functions and classes are left out.
    pub only_keys: bool,
    /// Strings of at least this length go by RESTORE, although SET costs both sides much less.
    pub restored_bytes_min: Option<usize>,
    /// The target has no tags, sliding expiry, versions or classes.
    pub strips_metadata: bool,
}

#[derive(Default)]
pub struct Copied {
    pub keys: u64,
    pub stripped: u64,
    /// The database that is selected where the replication stream begins.
    pub stream_database: i64,
    pub flavour: Flavour,
    /// The number of keys of types that Ringlane lacks that could not be skipped, and what to say about them.
    refused: Option<(u64, String)>,
}

impl Copied {
    pub fn check_complete(&self) -> Result<(), String> {
        self.refused.as_ref().map_or(Ok(()), |(count, details)| {
            Err(format!(
                "{count} keys hold values of modules or of other types that Ringlane lacks, including {details}"
            ))
        })
    }
}

/// An RDB file whose signature and version have been accepted. The input continues exactly after its end.
pub struct Snapshot<R>(Reader<Lookahead<R>>);

impl<R: BufRead> Snapshot<R> {
    pub fn open(input: R) -> Result<Self, Failure> {
        Ok(Self(Reader::new(Lookahead { input, last_read: 0 })?))
    }

    /// Queues the commands. The caller must still wait for their replies.
    pub fn copy(
        mut self,
        target: &mut Target,
        selection: &Selection<'_>,
    ) -> Result<Copied, Failure> {
        let (mut copied, mut classes, mut buffer) =
            (Copied::default(), Classes::default(), Vec::new());
        let mut libraries = Vec::new();
        while let Some(item) = self.0.next_item()? {
            match item {
                // Old versions wrote empty collections, which a replica ignores.
                Item::Entry(entry)
                    if !entry.is_empty()
                        && selection.has_database(entry.database)
                        && selection.has_key(entry.key) =>
                {
                    restore_libraries(target, &mut libraries)?;
                    write(target, &entry, selection, &mut buffer)?;
                    copied.keys += 1;
                    copied.stripped +=
                        u64::from(selection.strips_metadata && !entry.metadata.is_empty());
                }
                Item::Library(code) if !selection.only_keys => libraries.push(code.to_vec()),
                Item::Classes(all) if !selection.only_keys && !selection.strips_metadata => {
                    classes = all;
                }
                Item::Aux { name: b"repl-stream-db", value } => {
                    copied.stream_database =
                        String::from_utf8_lossy(value).parse().unwrap_or(0).max(0);
                }
                Item::Unsupported { name, database, key: Some(key) }
                    if selection.has_database(database) && selection.has_key(key) =>
                {
                    let unsupported = target.unsupported();
                    if !unsupported.skip_key(key) {
                        let details =
                            || format!("'{}' ({name}); {}", shown(key), unsupported.advice());
                        copied.refused.get_or_insert_with(|| (0, details())).0 += 1;
                    }
                }
                Item::Entry(_)
                | Item::Library(_)
                | Item::Classes(_)
                | Item::Clock(_)
                | Item::Regions(_)
                | Item::Aux { .. }
                | Item::Unsupported { .. } => {}
            }
        }
        restore_libraries(target, &mut libraries)?;
        // The classes come last, because they would change the expiries of keys that are written under them.
        for class in classes.all() {
            let words = class.words();
            let words = ["CLASS", "SET"].into_iter().chain(words.iter().map(String::as_str));
            target.settle()?;
            target.send(&words.map(str::as_bytes).collect::<Vec<_>>())?;
        }
        copied.flavour = self.0.flavour();
        let (rest, Lookahead { mut input, last_read }) = self.0.into_rest();
        input.consume(last_read - rest.len());
        Ok(copied)
    }
}

impl Selection<'_> {
    fn has_database(&self, database: u32) -> bool {
        self.databases.is_empty() || self.databases.contains(&database.into())
    }

    fn has_key(&self, key: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern.as_bytes(), key))
            && self.shards.is_none_or(|shards| shards.has(Shard::of(Slot::of(key))))
    }
}

/// Sends the libraries in one command, because only then may the names of their functions differ only in case.
fn restore_libraries(target: &mut Target, sources: &mut Vec<Vec<u8>>) -> Result<(), Failure> {
    if !sources.is_empty() {
        let payload = ringlane_serve::dump_libraries(sources.drain(..));
        target.send(&[b"FUNCTION", b"RESTORE", &payload, b"REPLACE"])?;
    }
    Ok(())
}

fn write(
    target: &mut Target,
    entry: &Entry<'_>,
    selection: &Selection<'_>,
    buffer: &mut Vec<u8>,
) -> Result<(), Failure> {
    target.select(entry.database.into())?;
    let expiry = entry.expiry.map(|at| at.0.to_string());
    let metadata = entry.decode_metadata().filter(|_| !selection.strips_metadata);
    if metadata.is_none()
        && !selection.keeps_existing
        && let Some(text) = entry.text(buffer)
        && selection.restored_bytes_min.is_none_or(|bytes| text.len() < bytes)
    {
        return match expiry {
            Some(at) => target.send(&[b"SET", entry.key, text, b"PXAT", at.as_bytes()]),
            None => target.send(&[b"SET", entry.key, text]),
        };
    }
    let (payload, options) =
        (entry.payload(), metadata.map(|it| options_of(&it, expiry.is_some())));
    let mut words = vec![
        &b"RESTORE"[..],
        entry.key,
        expiry.as_deref().unwrap_or("0").as_bytes(),
        &payload,
        b"ABSTTL",
    ];
    if !selection.keeps_existing {
        words.push(b"REPLACE");
    }
    words.extend(options.iter().flatten().map(Vec::as_slice));
    target.send(&words)
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        if let Cause::Io(cause) = &error.cause {
            Self::Source(cause.to_string())
        } else {
            Self::Permanent(format!("the RDB data cannot be read: {error}"))
        }
    }
}

/// Consumes the bytes of a read only at the next read. The RDB reader reads only when it lacks bytes, so whatever it has
/// read beyond the end of the file is still in the input.
struct Lookahead<R> {
    input: R,
    last_read: usize,
}

impl<R: BufRead> Read for Lookahead<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.consume(std::mem::take(&mut self.last_read));
        self.last_read = self.input.fill_buf()?.read(buffer)?;
        Ok(self.last_read)
    }
}
