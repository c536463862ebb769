//! This module checks the frames, records and effects of a journal, and truncates a damaged one.

use std::io::{self, ErrorKind};
use std::path::Path;

use ringlane_base::Now;
use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_journal::Record;
use ringlane_store::{Classes, Effect};

use super::report::{Report, Tally};
use crate::journal::{Chain, Damage, Journal, truncate};
use crate::load::records::{Writers, describe};

const PARTIAL_COPY: &str = "if the damage was within the file's initial copy of the keys, some keys are now missing or incomplete";

pub fn check(path: &Path, truncates: bool, now: Now) -> Result<Report, String> {
    let refusal = |error: io::Error| match error.kind() {
        ErrorKind::WouldBlock => format!("{} is in use; stop its server first", path.display()),
        _ => format!("cannot truncate {}: {error}", path.display()),
    };
    if truncates {
        let absolute = std::path::absolute(path).map_err(refusal)?;
        Journal::open(absolute.parent().filter(|_| !path.is_dir()).unwrap_or(path))
            .map_err(refusal)?;
    }
    let mut report = Report::default();
    let mut result = read(path, now, &mut report);
    if truncates && let Err(damage) = &result {
        let bytes = truncate(damage).map_err(refusal)?;
        report
            .add("truncated", format_args!("{bytes} bytes were removed from {}", describe(damage)));
        if damage.path.extension().is_some_and(|it| it == "journal") {
            report.add("warning", PARTIAL_COPY);
        }
        result = read(path, now, &mut report);
    }
    match result {
        Ok(true) => {}
        Ok(false) => {
            return Err(format!(
                "{} holds no journal that a server would load; for Redis's log, use redis-check-aof",
                path.display()
            ));
        }
        Err(damage) if damage.is_corruption => report.damage = Some(describe(&damage)),
        Err(damage) => return Err(describe(&damage)),
    }
    Ok(report)
}

/// Adds the contents of a sound journal to the report. Returns false if there is no journal.
fn read(path: &Path, now: Now, report: &mut Report) -> Result<bool, Damage> {
    let chain = if path.is_dir() { Chain::scan(path)? } else { Some(Chain::scan_file(path)?) };
    let Some(chain) = chain else { return Ok(false) };
    let (mut contents, mut files) = (Contents::default(), Tally::default());
    let mut is_complete = false;
    for frame in chain.frames(now) {
        let frame = frame?;
        is_complete |= frame.has_valid_slices;
        files.add(&frame.path.file_name().unwrap_or_default().to_string_lossy());
        contents.add_frame(&frame.records).map_err(|cause| Damage {
            path: frame.path.to_path_buf(),
            offset: frame.offset,
            reason: format!("a record is invalid: {cause}"),
            is_corruption: true,
        })?;
    }
    report.add("format", format_args!("journal version {}", chain.version()));
    report.add("bytes", chain.bytes());
    report.add_age(chain.written_at().wall, now);
    report.add("frames", files);
    report.add("has a copy of all keys", if is_complete { "yes" } else { "no" });
    report.add("records", contents.records);
    report.add("effects", contents.effects);
    report.add_classes(&contents.classes);
    if let Some((path, offset)) = chain.torn_tail() {
        report.add(
            "torn tail",
            format_args!(
                "{} ends with an unfinished write at offset {offset}, which a server ignores",
                path.display()
            ),
        );
    }
    Ok(true)
}

#[derive(Default)]
struct Contents {
    writers: Writers,
    records: Tally,
    effects: u64,
    classes: Classes,
}

impl Contents {
    fn add_frame(&mut self, records: &[u8]) -> Result<(), Malformed> {
        let mut from = Reader::new(records);
        while !from.is_empty() {
            let kind = self.examine(&Record::read(&mut from)?)?;
            self.records.add(kind);
        }
        Ok(())
    }

    /// Verifies a record, and returns the name under which it is counted.
    fn examine(&mut self, record: &Record<'_>) -> Result<&'static str, Malformed> {
        let (kind, lane, effects) = match *record {
            Record::Changes { lane, effects, .. } => ("changes", lane, effects),
            Record::Group { effects, .. } => ("changes", None, effects),
            Record::Slice { lane, effects } => ("slices", lane, effects),
            Record::Owners { lanes } => {
                self.writers = Writers::decode(lanes)?;
                return Ok("lanes");
            }
            Record::Classes { encoded } => {
                self.classes = Classes::decode(encoded)?;
                return Ok("classes");
            }
            Record::Empty { .. } => return Ok("changes"),
            Record::Library { .. } => return Ok("function libraries"),
            Record::Cluster { .. } | Record::Replica { .. } | Record::Advance { .. } => {
                return Ok("cluster");
            }
        };
        self.writers.shards_of(lane)?;
        let mut from = Reader::new(effects);
        while !from.is_empty() {
            ringlane_store::regions::check_effect(&Effect::read(&mut from)?)?;
            self.effects += 1;
        }
        Ok(kind)
    }
}
