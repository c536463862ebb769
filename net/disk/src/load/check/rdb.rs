//! This module checks an RDB file, and decodes each of its values.

use std::collections::BTreeMap;
use std::path::Path;

use ringlane_base::{Due, Millis, Now};
use ringlane_command::dump::file::{Entry, Item};
use ringlane_store::{Classes, Unloadable};

use super::report::{NAMES_MAX, Report, Tally};
use crate::load::LoadError;
use crate::load::entries::{open, read_error};
use crate::load::lanes::Place;

/// The AUX fields that name the writer. Each takes precedence over those before it.
const WRITERS: [(&str, &str); 3] =
    [("redis-ver", "Redis"), ("valkey-ver", "Valkey"), ("ringlane-ver", "Ringlane")];
const VERSION_BYTES_MAX: usize = 64;

#[derive(Default)]
struct Contents {
    writer: Option<(usize, String)>,
    written_at: Option<Millis>,
    keys: u64,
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
    match read(path, now, &mut report) {
        Ok(contents) => contents.describe(&mut report, now),
        Err(LoadError::Damaged(damage)) => report.damage = Some(damage),
        Err(LoadError::Unusable(reason)) => return Err(reason),
        Err(LoadError::Stopped) => unreachable!("a check uses no lanes"),
    }
    Ok(report)
}

fn read(path: &Path, now: Now, report: &mut Report) -> Result<Contents, LoadError> {
    let ((mut reader, bytes), mut contents) = (open(path)?, Contents::default());
    report.add("format", format_args!("RDB version {}", reader.version()));
    report.add("bytes", bytes);
    loop {
        let offset = reader.consumed();
        match reader.next_item().map_err(|it| read_error(path, &it))? {
            None => return Ok(contents),
            Some(Item::Entry(entry)) if entry.is_valid() => contents.add_key(&entry, now),
            Some(Item::Entry(_)) => {
                return Err(Place { path: path.into(), offset }.error(Unloadable::Malformed));
            }
            Some(Item::Library(_)) => contents.libraries += 1,
            Some(Item::Classes(classes)) => contents.classes = classes,
            Some(Item::Module { name, .. }) => contents.modules.add(&name),
            Some(Item::Aux { name, value }) => contents.add_field(name, value),
            Some(Item::Regions(effects)) => contents.region_bytes += effects.len(),
            Some(Item::Clock(_)) => {}
        }
    }
}

impl Contents {
    fn add_key(&mut self, entry: &Entry<'_>, now: Now) {
        self.keys += 1;
        self.expiring += u64::from(entry.expiry.is_some());
        self.expired += u64::from(entry.expiry.is_some_and(|at| Due::at(at).is_due(now)));
        if self.databases.len() < NAMES_MAX || self.databases.contains_key(&entry.database) {
            self.databases.entry(entry.database).or_default().add(entry.type_name().name());
        }
    }

    fn add_field(&mut self, name: &[u8], value: &[u8]) {
        let text = value[..value.len().min(VERSION_BYTES_MAX)].escape_ascii().to_string();
        if name == b"ctime" {
            self.written_at =
                text.parse().ok().map(|seconds: u64| Millis(seconds.saturating_mul(1000)));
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
        let Self { keys, expiring, expired, .. } = self;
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
