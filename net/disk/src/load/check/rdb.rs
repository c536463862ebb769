//! This module checks an RDB file, and decodes each of its values.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::time::UNIX_EPOCH;

use ringlane_base::{Due, Millis, Now, SHARD_COUNT, Shard, ShardSet, Slot};
use ringlane_command::dump::file::{Entry, Item, Reader};
use ringlane_store::Classes;

use super::report::{NAMES_MAX, Report, Tally};
use crate::load::LoadError;
use crate::load::entries::{open, read_error};
use crate::load::lanes::Place;
use crate::snapshot::{SHARDS_FIELD, format_shards, parse_shards};

/// The AUX fields that name the writer. Each takes precedence over those before it.
const WRITERS: [(&str, &str); 3] =
    [("redis-ver", "Redis"), ("valkey-ver", "Valkey"), ("ringlane-ver", "Ringlane")];
const VERSION_BYTES_MAX: usize = 64;

const PART_OF_CLUSTER: &str =
    "this file has only one node's part of the keys; `ringlane backup` saves the whole cluster";

/// The keys of a sound RDB file, without those of types that Ringlane lacks.
pub struct Verified {
    /// It has an element for each shard.
    pub keys_by_shard: Vec<u64>,
    /// For each shard, the least memory that its keys take without compression: those without an expiry, and those that
    /// have not expired yet.
    pub bytes_by_shard: Vec<[u64; 2]>,
    /// The highest database with a key, or 0.
    pub database_max: u32,
    /// The shards of which the file has all keys. Other servers and earlier releases do not record them.
    pub shards: Option<ShardSet>,
}

impl Default for Verified {
    fn default() -> Self {
        Self {
            keys_by_shard: vec![0; SHARD_COUNT],
            bytes_by_shard: vec![[0; 2]; SHARD_COUNT],
            database_max: 0,
            shards: None,
        }
    }
}

#[derive(Default)]
struct Contents {
    verified: Verified,
    writer: Option<(usize, String)>,
    written_at: Option<Millis>,
    expiring: u64,
    expired: u64,
    databases: BTreeMap<u32, Tally>,
    libraries: u64,
    classes: Classes,
    modules: Tally,
    region_bytes: usize,
}

pub fn check(path: &Path, now: Now) -> Result<Report, String> {
    let mut report = Report::default();
    let contents = open(path).and_then(|(mut reader, bytes)| {
        report.add("format", format_args!("RDB version {}", reader.version()));
        report.add("bytes", bytes);
        read(path, &mut reader, now)
    });
    match contents {
        Ok(contents) => contents.describe(&mut report, now),
        Err(LoadError::Damaged(damage)) => report.damage = Some(damage),
        Err(error) => return Err(reason_of(error)),
    }
    Ok(report)
}

/// Decodes each value of an RDB file, and verifies its checksum. The path is only for messages.
pub fn verify_rdb(path: &Path, source: impl Read) -> Result<Verified, String> {
    let reader = Reader::of_whole_file(source).map_err(|it| read_error(path, &it));
    let now = Now::both(Millis(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64));
    let contents = reader.and_then(|mut reader| read(path, &mut reader, now));
    contents.map(|it| it.verified).map_err(reason_of)
}

/// Like `verify_rdb`, for the RDB file at the beginning of a log. Returns its length.
pub fn verify_preamble(path: &Path, source: impl Read) -> Result<u64, String> {
    let mut reader = Reader::new(source).map_err(|it| reason_of(read_error(path, &it)))?;
    read(path, &mut reader, Now::default()).map_err(reason_of)?;
    Ok(reader.consumed())
}

/// A lower bound of the memory that a key takes. A collection can hold numbers in a third of their text.
fn bytes_min(entry: &Entry<'_>) -> u64 {
    let value_bytes = entry.text(&mut Vec::new()).map_or(entry.body.len() / 3, <[u8]>::len);
    (entry.key.len() + value_bytes) as u64
}

fn reason_of(error: LoadError) -> String {
    match error {
        LoadError::Damaged(reason) | LoadError::Unusable(reason) => reason,
        LoadError::Stopped => unreachable!("a check uses no lanes"),
    }
}

fn read(path: &Path, reader: &mut Reader<impl Read>, now: Now) -> Result<Contents, LoadError> {
    let (mut contents, mut undecodable) = (Contents::default(), None);
    loop {
        let offset = reader.consumed();
        match reader.next_item().map_err(|it| read_error(path, &it))? {
            None => return undecodable.map_or(Ok(contents), |it: Place| Err(it.entry_error())),
            Some(Item::Entry(entry)) if entry.is_valid() => contents.add_key(&entry, now),
            Some(Item::Entry(_)) => {
                undecodable.get_or_insert_with(|| Place { path: path.into(), offset });
            }
            Some(Item::Library(_)) => contents.libraries += 1,
            Some(Item::Classes(classes)) => contents.classes = classes,
            Some(Item::Unsupported { name, key: Some(_), .. }) => contents.modules.add(&name),
            Some(Item::Aux { name, value }) => contents.add_field(name, value),
            Some(Item::Regions(effects)) => contents.region_bytes += effects.len(),
            Some(Item::Clock(_) | Item::Unsupported { key: None, .. }) => {}
        }
    }
}

impl Contents {
    fn add_key(&mut self, entry: &Entry<'_>, now: Now) {
        let shard = Shard::of(Slot::of(entry.key)).index();
        let has_expired = entry.expiry.is_some_and(|at| Due::at(at).is_due(now));
        self.verified.keys_by_shard[shard] += 1;
        if !has_expired {
            self.verified.bytes_by_shard[shard][usize::from(entry.expiry.is_some())] +=
                bytes_min(entry);
        }
        self.verified.database_max = self.verified.database_max.max(entry.database);
        self.expiring += u64::from(entry.expiry.is_some());
        self.expired += u64::from(has_expired);
        if self.databases.len() < NAMES_MAX || self.databases.contains_key(&entry.database) {
            self.databases.entry(entry.database).or_default().add(entry.type_name().name());
        }
    }

    fn add_field(&mut self, name: &[u8], value: &[u8]) {
        let text = value[..value.len().min(VERSION_BYTES_MAX)].escape_ascii().to_string();
        if name == b"ctime" {
            self.written_at =
                text.parse().ok().map(|seconds: u64| Millis(seconds.saturating_mul(1000)));
        } else if name == SHARDS_FIELD {
            self.verified.shards = str::from_utf8(value).ok().and_then(parse_shards);
        } else if let Some(index) = WRITERS.iter().position(|it| it.0.as_bytes() == name) {
            self.writer = self.writer.take().max(Some((index, text)));
        }
    }

    fn describe(&self, report: &mut Report, now: Now) {
        if let Some((index, version)) = &self.writer {
            report.add("written by", format_args!("{} {version}", WRITERS[*index].1));
        }
        if let Some(written_at) = self.written_at {
            report.add_age(written_at, now);
        }
        if let Some(shards) = self.verified.shards.filter(|it| *it != ShardSet::ALL) {
            let (count, ranges) = (shards.len(), format_shards(shards));
            report.add("shards", format_args!("{count} of {SHARD_COUNT} ({ranges})"));
            report.add("warning", PART_OF_CLUSTER);
        }
        let Self { expiring, expired, .. } = self;
        let keys: u64 = self.verified.keys_by_shard.iter().sum();
        report.add(
            "keys",
            format_args!("{keys} ({expiring} with an expiry, {expired} already expired)"),
        );
        for (number, types) in &self.databases {
            report.add(&format!("keys in database {number}"), types);
        }
        report.add("function libraries", self.libraries);
        report.add_classes(&self.classes);
        if self.region_bytes > 0 {
            report.add("bytes for other regions", self.region_bytes);
        }
        report.add("module values, which are not loaded", &self.modules);
    }
}
