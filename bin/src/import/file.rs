//! This module implements `ringlane import --from PATH`, for an RDB file, a backup or an append-only log. A backup is
//! verified before the target changes, and with `--flush` so is every other file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::Instant;

use ringlane_base::ShardSet;
use ringlane_client::Connection;
use ringlane_command::dump::file::{Item, Reader};
use ringlane_store::COLD_VALUE_BYTES_MIN;

use super::log::{Log, Watched, has_signature, is_manifest, unreadable};
use super::metadata::Support;
use super::mode::ImportMode;
use super::overflow::Overflow;
use super::scan::Tally;
use super::snapshot::{Selection, Snapshot};
use super::target::Target;
use super::{Import, SILENCE_MAX, capacity, describe, info_number};
use crate::address::{Address, without_password};
use crate::backup::stored::{Stored, is_backup};
use crate::progress::Progress;
use crate::signals::Signals;

/// The AUX fields at the start of an RDB file fit into this many bytes.
const HEAD_BYTES: u64 = 4096;

pub fn run(import: &Import) -> Result<String, String> {
    if import.follow || import.state.is_some() {
        return Err(
            "--follow and --state need a running server as the source, not a file".to_owned()
        );
    }
    import.check_target_database(&import.databases)?;
    let path = Path::new(&import.from);
    if is_backup(path) {
        let (files, transfer) = (Stored::open_backup(path)?, Transfer::start(import)?);
        transfer.check_backup_target()?;
        let keys = transfer.verify(&files)?;
        transfer.progress.note(&format!("verified the backup, which has {keys} keys"));
        transfer.copy(&files, true)
    } else if is_log(path)? {
        Transfer::start(import)?.replay_log(path)
    } else {
        let (files, transfer) = ([Stored::open(path)?], Transfer::start(import)?);
        if import.flush {
            transfer.verify(&files)?;
        }
        transfer.copy(&files, import.flush)
    }
}

/// Tells a log from an RDB file. The preamble of a log says in an AUX field that it is one.
fn is_log(path: &Path) -> Result<bool, String> {
    if fs::read_dir(path).is_ok_and(|all| !all.flatten().any(|it| is_manifest(&it.path()))) {
        return Err(format!(
            "{} has no manifest, so it is neither a complete backup nor an append-only log; \
             to import a single file, give its path",
            path.display()
        ));
    }
    if path.is_dir() || is_manifest(path) {
        return Ok(true);
    }
    let hint = " (the address of a server begins with redis://)";
    if !path.metadata().map_err(|error| unreadable(path, &error) + hint)?.is_file() {
        return Err(format!("{} is not a regular file", path.display()));
    }
    let mut head = Vec::new();
    File::open(path)
        .and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head))
        .map_err(|error| unreadable(path, &error))?;
    let is_named_log = path.extension().is_some_and(|extension| extension == "aof");
    if head.first().map_or(is_named_log, |first| b"*#".contains(first)) {
        return Ok(true);
    }
    if !has_signature(&head) {
        return Err(format!("{} is neither an RDB file nor an append-only file", path.display()));
    }
    let mut reader =
        Reader::new(&head[..]).map_err(|error| format!("{}: {error}", path.display()))?;
    while let Ok(Some(Item::Aux { name, value })) = reader.next_item() {
        if matches!(name, b"aof-base" | b"aof-preamble") && value == b"1" {
            return Ok(true);
        }
    }
    Ok(is_named_log)
}

fn is_selective(import: &Import) -> bool {
    import.pattern.is_some() || !import.databases.is_empty() || import.keep_existing
}

/// An import that shows its progress and can be interrupted.
struct Transfer<'a> {
    import: &'a Import,
    progress: Progress,
    signals: Signals,
}

impl<'a> Transfer<'a> {
    fn start(import: &'a Import) -> Result<Self, String> {
        let signals = Signals::block();
        Ok(Self { import, progress: Progress::start()?, signals })
    }

    fn on_read(&self, bytes: u64) -> io::Result<()> {
        self.progress.advance(bytes);
        if self.signals.wait_for_end(Some(Instant::now())) {
            return Err(io::Error::other("interrupted"));
        }
        Ok(())
    }

    fn wait_for_target(&self) {
        let target = without_password(&self.import.to);
        self.progress.set_stall_cause(format!("waiting for a reply from {target}"));
    }

    /// Runs a check that reads this many bytes and does not change the target.
    fn verifying<T>(
        &self,
        bytes: u64,
        check: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        self.progress.begin("verifying", bytes);
        self.progress.set_stall_cause(format!("waiting for the disk of {}", self.import.from));
        check().map_err(|reason| format!("{reason}; the target is unchanged"))
    }

    fn connect(&self) -> Result<Connection, String> {
        self.wait_for_target();
        // Unlike `Import::connect_target`, this leaves it to the progress display to report a stall.
        let Address { endpoint, login, .. } = self.import.target()?;
        let mut connection = Connection::open(&endpoint, login.as_ref(), SILENCE_MAX)
            .map_err(|error| describe(&self.import.to, &error))?;
        // This reports a missing password as such, and not as a refused key.
        match connection.select(0) {
            Err(error) if error.code() != Some("ERR") => Err(describe(&self.import.to, &error)),
            Ok(()) | Err(_) => Ok(connection),
        }
    }

    /// Refuses to restore a backup into a target that would refuse some of its keys halfway.
    fn check_backup_target(&self) -> Result<(), String> {
        let mut connection = self.connect()?;
        if connection.info("server").is_ok_and(|it| !it.contains("ringlane_version:")) {
            return Err("a backup can be restored only into Ringlane; restore it there, and copy the keys on with \
                `ringlane import`; the target is unchanged"
                .to_owned());
        }
        match Target::new(connection).writing_class()? {
            Some(name) if self.import.pattern.is_none() => Err(format!(
                "the target's class {name} writes to an origin, so its keys cannot be restored; remove it with \
                 CLASS DEL once its writes are delivered, and the backup will bring its own classes; \
                 the target is unchanged"
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that the files are sound, and that the target has their databases and can hold them. Returns the number of their keys.
    fn verify(&self, files: &[Stored]) -> Result<u64, String> {
        // A wrong address shows at once, and not after the files have been read.
        self.connect()?;
        let (mut keys, mut database_max, mut bytes) = (0, 0, [0; 2]);
        self.verifying(files.iter().map(|it| it.bytes).sum(), || {
            for stored in files {
                let verified = stored.verify(&|bytes| self.on_read(bytes))?;
                let shards = stored.shards().unwrap_or(ShardSet::ALL);
                keys += shards.iter().map(|it| verified.keys_by_shard[it.index()]).sum::<u64>();
                for [lasting, expiring] in
                    shards.iter().map(|it| verified.bytes_by_shard[it.index()])
                {
                    bytes = [bytes[0] + lasting, bytes[1] + expiring];
                }
                database_max = database_max.max(verified.database_max.into());
            }
            Ok(())
        })?;
        let Import { pattern, databases, to, .. } = self.import;
        if database_max > 0
            && pattern.is_none()
            && (databases.is_empty() || databases.contains(&database_max))
            && let Err(error) = self.connect()?.select(database_max)
        {
            return Err(format!(
                "there are keys in database {database_max}, which the target does not accept ({}); \
                 choose databases with --database; the target is unchanged",
                describe(to, &error)
            ));
        }
        let takes_all =
            databases.is_empty() || (0..=database_max).all(|it| databases.contains(&it));
        if self.import.flush && pattern.is_none() && takes_all {
            self.wait_for_target();
            capacity::check_files(bytes, &self.import.target()?)?;
        }
        Ok(keys)
    }

    /// `is_restore` says that the files may come from this target when it was full.
    fn copy(&self, files: &[Stored], is_restore: bool) -> Result<String, String> {
        let (import, on_read) = (self.import, |bytes| self.on_read(bytes));
        self.progress.begin("importing", files.iter().map(|it| it.bytes).sum());
        let mut connection = self.connect()?;
        let support = Support::of(&mut connection).map_err(|error| describe(&import.to, &error))?;
        // The user may lack the right to run INFO.
        let cold_bytes =
            connection.info("cold").ok().and_then(|it| info_number(&it, "cold_file_bytes"));
        let evicted_before = evicted_keys(&mut connection);
        let mut target = Target::new(connection);
        // SET would overwrite the value at an origin, and it evicts keys instead of waiting for a cold file that lags.
        let restored_bytes_min = match target.writing_class()? {
            Some(_) => Some(0),
            None => cold_bytes.is_some_and(|bytes| bytes > 0).then_some(COLD_VALUE_BYTES_MIN),
        };
        prepare(import, &mut target)?;
        if is_restore {
            target.retry_when_full(Overflow::new(import.target()?, import.flush));
        }
        if import.keep_existing {
            target.keep_existing();
        }
        let (mut keys, mut stripped, mut complete) = (0, 0, Ok(()));
        for (index, stored) in files.iter().enumerate() {
            let selection = Selection {
                pattern: import.pattern.as_deref(),
                databases: &import.databases,
                shards: stored.shards(),
                keeps_existing: import.keep_existing,
                // Each file has the functions and classes, and classes must follow all keys.
                only_keys: is_selective(import) || index + 1 < files.len(),
                restored_bytes_min,
                strips_metadata: support != Support::Yes,
            };
            let in_file = |failure| format!("{}: {failure}", stored.path.display());
            let snapshot = Snapshot::open(Watched::buffered(&stored.file, &on_read));
            let copied =
                snapshot.and_then(|it| it.copy(&mut target, &selection)).map_err(in_file)?;
            target.settle().map_err(in_file)?;
            (keys, stripped) = (keys + copied.keys, stripped + copied.stripped);
            complete = complete.and(copied.check_complete());
        }
        if self.connect().is_ok_and(|mut it| evicted_keys(&mut it) > evicted_before) {
            self.progress.note(
                "the target has evicted keys meanwhile, so it may lack some of these; raise its maxmemory to keep all",
            );
        }
        let kept = target.kept();
        let summary = Tally::new(keys.saturating_sub(kept), kept, stripped).counts();
        complete.map_err(|omission| format!("{summary}; {omission}"))?;
        let skipped = target.skipped().summary().map_or_default(|it| format!("; {it}"));
        Ok(format!("{summary}{skipped}\n"))
    }

    fn replay_log(&self, path: &Path) -> Result<String, String> {
        let (import, on_read) = (self.import, |bytes| self.on_read(bytes));
        if is_selective(import) {
            return Err("an append-only log is replayed as a whole; remove --match, --database and --keep-existing".to_owned());
        }
        let log = Log::open(path)?;
        import.check_empty(&mut self.connect()?)?;
        if import.flush {
            self.verifying(log.bytes(), || log.verify(&on_read))?;
        }
        self.progress.begin("importing", log.bytes());
        self.wait_for_target();
        let _mode = ImportMode::begin(import.target()?)?;
        let mut target = Target::importing(self.connect()?)?;
        prepare(import, &mut target)?;
        let replayed = log.replay(&mut target, &on_read)?;
        let mut summary =
            format!("{} keys copied and {} commands replayed", replayed.keys, replayed.commands);
        let skipped = target.skipped().summary();
        for problem in replayed.truncation.iter().chain(&replayed.omission).chain(&skipped) {
            summary = format!("{summary}; {problem}");
        }
        if replayed.omission.is_some() { Err(summary) } else { Ok(summary + "\n") }
    }
}

/// The count of the node, or None if the user may not run INFO.
fn evicted_keys(target: &mut Connection) -> Option<i64> {
    info_number(&target.info("stats").ok()?, "evicted_keys")
}

/// Applies `--skip-unsupported` and `--flush`.
fn prepare(import: &Import, target: &mut Target) -> Result<(), String> {
    let skips = import.skips_unsupported;
    target.skip_unsupported(move || skips);
    if import.flush {
        target.remove_all()?;
        target.remove_functions()?;
    }
    Ok(())
}
