//! This module copies every key of a running Redis, Valkey or Ringlane to another
//! server, with SCAN and DUMP on the source and RESTORE on the target. One thread reads and one writes, so that neither
//! server waits for the other. Progress can be saved in a file, to resume after an interruption.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use ringlane_client::{Connection, Error, Pipeline, accepted, bytes, elements, number};
use ringlane_resp::Value;

use super::metadata::{Support, restore_options};
use super::{Import, describe, sizes};
use crate::address::without_password;
use crate::signals::Signals;

/// Batches that have been read and not yet written.
const BATCHES_AHEAD: usize = 4;
/// The number of refused keys that are reported by name. Further ones are only counted.
const REFUSALS_REPORTED_MAX: usize = 10;
/// The exit code after a signal, which is what a shell reports for SIGINT.
const INTERRUPTED: i32 = 130;

/// Ends the line about what was copied.
const FUNCTIONS_NOTE: &str = "; functions are not copied: \
     use FUNCTION DUMP on the source and FUNCTION RESTORE on the target";

/// A key that has been read and not yet written.
struct Item {
    key: Vec<u8>,
    /// The remaining TTL in milliseconds, or 0 if the key does not expire.
    ttl_ms: i64,
    payload: Vec<u8>,
    /// The options of RESTORE that only Ringlane has.
    metadata: Vec<Vec<u8>>,
}

/// Keys of one database, and the SCAN cursor that follows them.
struct Batch {
    database: i64,
    cursor: u64,
    /// The number of keys that SCAN returned, including those that disappeared before they could be read.
    seen: u64,
    items: Vec<Item>,
}

/// What became of the keys.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tally {
    copied: u64,
    /// The number of copied keys whose metadata the target could not take.
    stripped: u64,
    kept: u64,
    gone: u64,
    refused: u64,
    refusals: Vec<String>,
}

/// The point at which an import resumes: the finished databases, and the cursor of each unfinished one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Progress {
    done: Vec<i64>,
    cursors: BTreeMap<i64, u64>,
}

impl Import {
    /// Copies the keys and returns a summary.
    ///
    /// # Errors
    /// One line: a server that does not answer, the same server twice, or keys that were refused.
    pub(super) fn copy_by_scan(&self) -> Result<String, String> {
        let bar = ProgressBar::new(0).with_style(style());
        self.exit_on_signal(&bar)?;
        let (mut source, mut target) = self.connect_both()?;
        let mut progress = self.load()?;
        let chosen = self.chosen_databases()?;
        for database in &chosen {
            source.select(*database).map_err(|error| {
                format!("database {database} of {}", describe(&self.from, &error))
            })?;
        }
        let sizes = sizes(&mut source).map_err(|error| describe(&self.from, &error))?;
        let wanted = |database: &i64| {
            (chosen.is_empty() || chosen.contains(database)) && !progress.done.contains(database)
        };
        let databases: Vec<i64> = sizes.keys().copied().filter(wanted).collect();
        for database in &databases {
            target.select(*database).map_err(|error| {
                if error.code() != Some("ERR") {
                    return describe(&self.to, &error);
                }
                format!(
                    "database {database} cannot be copied: {}. Select the databases to copy with --database",
                    describe(&self.to, &error)
                )
            })?;
        }
        let total = databases.iter().filter_map(|database| sizes.get(database)).sum();
        bar.set_length(total);
        let (sender, receiver) = sync_channel(BATCHES_AHEAD);
        let reader = {
            let (import, cursors) = (self.clone(), progress.cursors.clone());
            std::thread::spawn(move || import.read(&mut source, &databases, &cursors, &sender))
        };
        let written = self.write(&mut target, &receiver, &mut progress, &bar);
        drop(receiver);
        let read = reader.join().expect("the reader does not panic");
        bar.finish_and_clear();
        let tally = written?;
        read?;
        self.forget()?;
        tally.report()
    }

    /// Makes a signal end the process with a message on how to resume. Call it before starting any other thread,
    /// because threads inherit the signal mask.
    fn exit_on_signal(&self, bar: &ProgressBar) -> Result<(), String> {
        let signals = Signals::block();
        let bar = bar.clone();
        let message = if self.state.is_some() {
            "interrupted; run the same command again to resume"
        } else {
            "interrupted; run the same command again to start over, and add \
             --state FILE to make the import resumable"
        };
        let end = move || {
            if signals.wait(None).is_some() {
                bar.finish_and_clear();
                eprintln!("ringlane: {message}");
                std::process::exit(INTERRUPTED);
            }
        };
        std::thread::Builder::new()
            .name("signals".to_owned())
            .spawn(end)
            .map(drop)
            .map_err(|error| format!("cannot start the signal thread: {error}"))
    }

    /// Reads batches until every database has been scanned.
    fn read(
        &self,
        source: &mut Connection,
        databases: &[i64],
        cursors: &BTreeMap<i64, u64>,
        batches: &SyncSender<Batch>,
    ) -> Result<(), String> {
        let describe = |error| describe(&self.from, &error);
        let support = Support::of(source).map_err(describe)?;
        if let Support::NotYet(reason) = &support {
            eprintln!(
                "ringlane: tags, sliding expiry and versions are not copied, because the source refuses META: {reason}"
            );
        }
        for &database in databases {
            source.select(database).map_err(describe)?;
            let mut cursor = cursors.get(&database).copied().unwrap_or(0);
            loop {
                let (next, keys) = self.scan(source, cursor).map_err(describe)?;
                let items = dump(source, &keys, support == Support::Yes).map_err(describe)?;
                let batch = Batch { database, cursor: next, seen: keys.len() as u64, items };
                // The writer has failed, and reports the error.
                if batches.send(batch).is_err() {
                    return Ok(());
                }
                cursor = next;
                if cursor == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the next cursor and the keys of one SCAN call.
    fn scan(&self, source: &mut Connection, cursor: u64) -> Result<(u64, Vec<Vec<u8>>), Error> {
        let (cursor, count) = (cursor.to_string(), self.batch.to_string());
        let mut words = vec![b"SCAN", cursor.as_bytes(), b"COUNT", count.as_bytes()];
        if let Some(pattern) = &self.pattern {
            words.extend([b"MATCH", pattern.as_bytes()]);
        }
        let Ok([next, keys]) = <[Value; 2]>::try_from(elements(source.call(&words)?)?) else {
            return Err(Error::Unexpected);
        };
        Ok((number(next)?, elements(keys)?.into_iter().map(bytes).collect::<Result<_, _>>()?))
    }

    /// Writes the batches and records progress.
    fn write(
        &self,
        target: &mut Connection,
        batches: &Receiver<Batch>,
        progress: &mut Progress,
        bar: &ProgressBar,
    ) -> Result<Tally, String> {
        let describe = |error| describe(&self.to, &error);
        let mut tally = Tally::default();
        let mut selected = None;
        let mut support = None;
        for batch in batches {
            if selected != Some(batch.database) {
                target.select(batch.database).map_err(describe)?;
                selected = Some(batch.database);
            }
            tally.gone += batch.seen - batch.items.len() as u64;
            if matches!(support, None | Some(Support::NotYet(_)))
                && batch.items.iter().any(|item| !item.metadata.is_empty())
            {
                support = Some(Support::of(target).map_err(describe)?);
            }
            let with_metadata = support == Some(Support::Yes);
            let answers = restore(target, &batch.items, self.keep_existing, with_metadata)
                .map_err(describe)?;
            for (item, answer) in batch.items.iter().zip(answers) {
                tally.count(&item.key, answer, !with_metadata && !item.metadata.is_empty());
            }
            bar.inc(batch.seen);
            // What was refused is tried again after an interruption.
            if tally.refused == 0 {
                progress.passed(batch.database, batch.cursor);
                self.keep(progress)?;
            }
        }
        Ok(tally)
    }

    fn load(&self) -> Result<Progress, String> {
        let Some(path) = self.state.as_ref().filter(|path| path.exists()) else {
            return Ok(Progress::default());
        };
        let text = fs::read_to_string(path)
            .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        Progress::parse(&text, &self.from).ok_or_else(|| {
            format!(
                "{} belongs to another import or is damaged; remove it to start over",
                path.display()
            )
        })
    }

    fn keep(&self, progress: &Progress) -> Result<(), String> {
        let Some(path) = &self.state else { return Ok(()) };
        let beside = path.with_extension("new");
        fs::write(&beside, progress.to_text(&self.from))
            .and_then(|()| fs::rename(&beside, path))
            .map_err(|error| format!("cannot write {}: {error}", path.display()))
    }

    /// Removes the state file after a complete import, so that the next one starts from the beginning.
    fn forget(&self) -> Result<(), String> {
        match self.state.as_ref().filter(|path| path.exists()) {
            Some(path) => fs::remove_file(path)
                .map_err(|error| format!("cannot remove {}: {error}", path.display())),
            None => Ok(()),
        }
    }
}

impl Tally {
    pub fn new(copied: u64, kept: u64, stripped: u64) -> Self {
        Self { copied, stripped, kept, ..Self::default() }
    }

    fn count(&mut self, key: &[u8], answer: Value, is_stripped: bool) {
        let Err(error) = accepted(answer) else {
            self.copied += 1;
            self.stripped += u64::from(is_stripped);
            return;
        };
        if error.code() == Some("BUSYKEY") {
            self.kept += 1;
            return;
        }
        self.refused += 1;
        if self.refusals.len() < REFUSALS_REPORTED_MAX {
            self.refusals.push(format!("{}: {error}", key.escape_ascii()));
        }
    }

    pub fn counts(&self) -> String {
        let mut text = format!("{} keys copied", self.copied);
        for (count, what) in [
            (
                self.stripped,
                "lost their tags, sliding expiry or version because the target does not support them",
            ),
            (self.kept, "already existed and were kept"),
            (self.gone, "disappeared before they could be read"),
        ] {
            if count > 0 {
                write!(text, ", {count} {what}").expect("a string takes it");
            }
        }
        text
    }

    fn report(self) -> Result<String, String> {
        let text = self.counts();
        if self.refused == 0 {
            return Ok(text + FUNCTIONS_NOTE + "\n");
        }
        let refusals = self.refusals.join("; ");
        Err(format!("{text}; {} were refused, including {refusals}", self.refused))
    }
}

impl Progress {
    fn passed(&mut self, database: i64, cursor: u64) {
        if cursor == 0 {
            self.cursors.remove(&database);
            self.done.push(database);
        } else {
            self.cursors.insert(database, cursor);
        }
    }

    /// One line for the source, one for each database: its number, and its cursor or `done`.
    fn to_text(&self, from: &str) -> String {
        let mut text = format!("from {}\n", without_password(from));
        for database in &self.done {
            writeln!(text, "{database} done").expect("a string takes it");
        }
        for (database, cursor) in &self.cursors {
            writeln!(text, "{database} {cursor}").expect("a string takes it");
        }
        text
    }

    fn parse(text: &str, from: &str) -> Option<Self> {
        let mut progress = Self::default();
        let mut lines = text.lines();
        // Earlier versions kept the password of a socket's address.
        if without_password(lines.next()?.strip_prefix("from ")?) != without_password(from) {
            return None;
        }
        for line in lines {
            let (database, stand) = line.split_once(' ')?;
            let database = database.parse().ok()?;
            if stand == "done" {
                progress.done.push(database);
            } else {
                progress.cursors.insert(database, stand.parse().ok()?);
            }
        }
        Some(progress)
    }
}

/// Reads the value, TTL and metadata of each key, leaving out keys that no longer exist.
fn dump(
    source: &mut Connection,
    keys: &[Vec<u8>],
    with_metadata: bool,
) -> Result<Vec<Item>, Error> {
    let mut pipeline = Pipeline::default();
    for key in keys {
        pipeline.push(&[b"PTTL", key]);
        pipeline.push(&[b"DUMP", key]);
        if with_metadata {
            pipeline.push(&[b"META", key]);
        }
    }
    let mut answers = source.call_all(&pipeline)?.into_iter();
    let mut next = || answers.next().ok_or(Error::Unexpected).and_then(accepted);
    let mut items = Vec::with_capacity(keys.len());
    for key in keys {
        let (ttl_ms, payload) = (restored_ttl(number(next()?)?), next()?);
        let meta = if with_metadata { next()? } else { Value::Array(Vec::new()) };
        if let Some(ttl_ms) = ttl_ms
            && payload != Value::Null
            && !matches!(meta, Value::Null | Value::NullArray)
        {
            let metadata = restore_options(meta, ttl_ms > 0)?;
            items.push(Item { key: key.clone(), ttl_ms, payload: bytes(payload)?, metadata });
        }
    }
    Ok(items)
}

/// Converts a PTTL reply to the TTL argument of RESTORE. Returns None if the key is missing or in its last millisecond.
fn restored_ttl(pttl: i64) -> Option<i64> {
    const FOR_EVER: i64 = 0;
    match pttl {
        -1 => Some(FOR_EVER),
        1.. => Some(pttl),
        _ => None,
    }
}

/// Writes the keys; the answer to each.
fn restore(
    target: &mut Connection,
    items: &[Item],
    keep_existing: bool,
    with_metadata: bool,
) -> Result<Vec<Value>, Error> {
    let mut pipeline = Pipeline::default();
    for item in items {
        let ttl_ms = item.ttl_ms.to_string();
        let mut words = vec![&b"RESTORE"[..], &item.key, ttl_ms.as_bytes(), &item.payload];
        if !keep_existing {
            words.push(b"REPLACE");
        }
        if with_metadata {
            words.extend(item.metadata.iter().map(Vec::as_slice));
        }
        pipeline.push(&words);
    }
    target.call_all(&pipeline)
}

fn style() -> ProgressStyle {
    ProgressStyle::with_template("{bar:40} {pos} of {len} keys, {rate}, {eta} left")
        .expect("the template is well-formed")
        .with_key("rate", |state: &ProgressState, out: &mut dyn std::fmt::Write| {
            // There is nowhere to report a failure to draw the bar.
            let _ = write!(out, "{:.0}/s", state.per_sec());
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_read_back_and_belongs_to_its_source() {
        let mut progress = Progress::default();
        progress.passed(0, 17);
        progress.passed(0, 0);
        progress.passed(3, 1 << 60);
        let from = "redis://user:secret@host:6379";
        let text = progress.to_text(from);
        assert!(!text.contains("secret"), "{text}");
        assert_eq!(Progress::parse(&text, from), Some(progress));
        assert_eq!(Progress::parse(&text, "redis://other:6379"), None);
        assert_eq!(Progress::parse("from redis://host:6379\n0 x\n", from), None);
        let socket = "unix:///r.sock?pass=secret";
        let earlier =
            Progress::parse(&format!("from {socket}\n0 done\n"), socket).expect("it opens");
        assert_eq!(earlier.to_text(socket), "from unix:///r.sock\n0 done\n");
    }

    #[test]
    fn a_key_in_its_last_millisecond_does_not_stay_for_ever() {
        for (pttl, expected) in [(-1, Some(0)), (5, Some(5)), (1, Some(1)), (0, None), (-2, None)] {
            assert_eq!(restored_ttl(pttl), expected, "{pttl}");
        }
    }

    #[test]
    fn refused_keys_are_reported_and_fail_the_import() {
        let mut tally = Tally { copied: 2, gone: 1, ..Tally::default() };
        let fine = std::mem::take(&mut tally).report();
        assert_eq!(
            fine,
            Ok(format!("2 keys copied, 1 disappeared before they could be read{FUNCTIONS_NOTE}\n"))
        );
        let tally =
            Tally { refused: 1, refusals: vec!["k: ERR no".to_owned()], ..Tally::default() };
        assert!(tally.report().is_err_and(|line| line.contains("k: ERR no")));
    }
}
