//! This module copies every key of a running Redis, Valkey or Ringlane to another
//! server, with SCAN and DUMP on the source and RESTORE on the target. One thread reads and one writes, so that neither
//! server waits for the other. Progress can be saved in a file, to resume after an interruption.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use ringlane_client::Error;

use super::dump::{Clock, Dumper, Item, Page};
use super::metadata::Support;
use super::restore::{Outcome, Restorer};
use super::target::shown;
use super::{Import, describe};
use crate::address::without_password;
use crate::signals::Signals;

/// Chunks that have been read and not yet written.
const BATCHES_AHEAD: usize = 4;
/// The number of refused keys that are reported by name. Further ones are only counted.
const REFUSALS_REPORTED_MAX: usize = 10;
/// The exit code after a signal, which is what a shell reports for SIGINT.
const INTERRUPTED: i32 = 130;

/// Ends the line about what was copied.
const FUNCTIONS_NOTE: &str = "; functions are not copied: \
     use FUNCTION DUMP on the source and FUNCTION RESTORE on the target";

/// A chunk of keys of one database.
struct Batch {
    database: i64,
    /// The SCAN cursor that follows the keys, if they are the last of their page.
    cursor: Option<u64>,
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
    skipped: u64,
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
        let (source, target) = self.connect_both()?;
        let mut source =
            Dumper::new(source, Clock::Relative).map_err(|error| describe(&self.from, &error))?;
        let address = self.target()?;
        let mut target = Restorer::new(target, &address.endpoint, address.login.as_ref())
            .map_err(|error| describe(&self.to, &error))?;
        if self.keep_existing {
            target.keep_existing();
        }
        let mut progress = self.load()?;
        let chosen = self.chosen_databases()?;
        for database in &chosen {
            source.select(*database).map_err(|error| {
                format!("database {database} of {}", describe(&self.from, &error))
            })?;
        }
        let sizes = source.sizes().map_err(|error| describe(&self.from, &error))?;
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
            if signals.wait_for_end(None) {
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
        source: &mut Dumper,
        databases: &[i64],
        cursors: &BTreeMap<i64, u64>,
        batches: &SyncSender<Batch>,
    ) -> Result<(), String> {
        let describe = |error: Error| describe(&self.from, &error);
        if let Support::NotYet(reason) = source.support() {
            eprintln!(
                "ringlane: tags, sliding expiry and versions are not copied, because the source refuses META: {reason}"
            );
        }
        for &database in databases {
            source.select(database).map_err(describe)?;
            let mut cursor = cursors.get(&database).copied().unwrap_or(0);
            loop {
                let page = Page { cursor, count: self.batch, pattern: self.pattern.as_deref() };
                let (next, keys) = source.scan(page).map_err(describe)?;
                let mut left = keys.len();
                // A page without keys still advances the cursor.
                for items in source.read(&keys).chain(keys.is_empty().then(|| Ok(Vec::new()))) {
                    let items = items.map_err(describe)?;
                    left -= items.len();
                    let batch = Batch { database, cursor: (left == 0).then_some(next), items };
                    // The writer has failed, and reports the error.
                    if batches.send(batch).is_err() {
                        return Ok(());
                    }
                }
                cursor = next;
                if cursor == 0 {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Writes the batches and records progress.
    fn write(
        &self,
        target: &mut Restorer,
        batches: &Receiver<Batch>,
        progress: &mut Progress,
        bar: &ProgressBar,
    ) -> Result<Tally, String> {
        let describe = |error| describe(&self.to, &error);
        let mut tally = Tally::default();
        for Batch { database, cursor, mut items } in batches {
            target.select(database).map_err(describe)?;
            let seen = items.len();
            items.retain(|item| item.content.is_some());
            tally.gone += (seen - items.len()) as u64;
            for (item, outcome) in items.iter().zip(target.write(&items).map_err(describe)?) {
                tally.count(&item.key, outcome, self.skips_unsupported);
            }
            bar.inc(seen as u64);
            // What was refused is tried again after an interruption.
            if let Some(cursor) = cursor.filter(|_| tally.refused == 0) {
                progress.passed(database, cursor);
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

    fn count(&mut self, key: &[u8], outcome: Outcome, skips_unsupported: bool) {
        match outcome {
            Outcome::Copied { is_stripped } => {
                self.copied += 1;
                self.stripped += u64::from(is_stripped);
            }
            Outcome::Removed { .. } => self.gone += 1,
            Outcome::Kept => self.kept += 1,
            Outcome::Unsupported(_) if skips_unsupported => self.skipped += 1,
            Outcome::Unsupported(reason) => self.refuse(key, &reason),
            Outcome::Refused(error) => self.refuse(key, &error.to_string()),
        }
    }

    fn refuse(&mut self, key: &[u8], reason: &str) {
        self.refused += 1;
        if self.refusals.len() < REFUSALS_REPORTED_MAX {
            self.refusals.push(format!("{}: {reason}", shown(key)));
        }
    }

    pub fn counts(&self) -> String {
        let mut text = format!("{} keys copied", self.copied);
        for (count, what) in [
            (
                self.stripped,
                "lost their tags, flags, sliding expiry or version because the target does not support them",
            ),
            (self.kept, "already existed and were kept"),
            (self.gone, "disappeared before they could be read"),
            (self.skipped, "were skipped because the target lacks their type"),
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
