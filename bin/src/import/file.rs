//! This module implements `ringlane import --from FILE`, for an RDB file or an append-only log.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::time::Instant;

use indicatif::{ProgressBar, ProgressStyle};
use ringlane_command::dump::file::{Item, Reader};

use super::log::{Log, OnRead, Watched, has_signature, is_manifest, unreadable};
use super::metadata::Support;
use super::mode::ImportMode;
use super::scan::Tally;
use super::snapshot::{Selection, Snapshot};
use super::target::Target;
use super::{Import, describe, info_number};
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
    let copy = if is_log(path)? { replay_log } else { copy_snapshot };
    let style = ProgressStyle::with_template("{bar:40} {bytes} of {total_bytes}, {eta} left");
    let bar = ProgressBar::new(0).with_style(style.expect("the template is well-formed"));
    let signals = Signals::block();
    let result = copy(import, path, &bar, &|bytes| {
        bar.inc(bytes);
        signals.wait(Some(Instant::now())).map_or(Ok(()), |_| Err(io::Error::other("interrupted")))
    });
    bar.finish_and_clear();
    result
}

/// Tells a log from an RDB file. The preamble of a log says in an AUX field that it is one.
fn is_log(path: &Path) -> Result<bool, String> {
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

fn copy_snapshot(
    import: &Import,
    path: &Path,
    bar: &ProgressBar,
    on_read: OnRead<'_>,
) -> Result<String, String> {
    let in_file = |failure| format!("{}: {failure}", path.display());
    let file = File::open(path).map_err(|error| unreadable(path, &error))?;
    bar.set_length(file.metadata().map_or(0, |it| it.len()));
    let snapshot = Snapshot::open(Watched::buffered(&file, on_read)).map_err(in_file)?;
    let mut connection = import.connect_target()?;
    // This reports a missing password as such, and not as a refused key.
    if let Err(error) = connection.select(0)
        && error.code() != Some("ERR")
    {
        return Err(describe(&import.to, &error));
    }
    let support = Support::of(&mut connection).map_err(|error| describe(&import.to, &error))?;
    // The user may lack the right to run INFO.
    let cold_bytes =
        connection.info("cold").ok().and_then(|it| info_number(&it, "cold_file_bytes"));
    let mut target = Target::new(connection);
    let skips = import.skips_unsupported;
    target.skip_unsupported(move || skips);
    flush_if_asked(import, &mut target)?;
    if import.keep_existing {
        target.keep_existing();
    }
    let selection = Selection {
        pattern: import.pattern.as_deref(),
        databases: &import.databases,
        shards: None,
        keeps_existing: import.keep_existing,
        only_keys: is_selective(import),
        has_cold_file: cold_bytes.is_some_and(|bytes| bytes > 0),
        strips_metadata: support != Support::Yes,
    };
    let copied = snapshot.copy(&mut target, &selection).map_err(in_file)?;
    target.settle().map_err(in_file)?;
    let (kept, stripped) = (target.kept(), copied.stripped);
    let summary = Tally::new(copied.keys.saturating_sub(kept), kept, stripped).counts();
    copied.check_complete().map_err(|omission| format!("{summary}; {omission}"))?;
    let skipped = target.skipped().summary().map(|it| format!("; {it}")).unwrap_or_default();
    Ok(format!("{summary}{skipped}\n"))
}

fn replay_log(
    import: &Import,
    path: &Path,
    bar: &ProgressBar,
    on_read: OnRead<'_>,
) -> Result<String, String> {
    if is_selective(import) {
        return Err("an append-only log is replayed as a whole; remove --match, --database and --keep-existing".to_owned());
    }
    let log = Log::open(path)?;
    bar.set_length(log.bytes());
    import.check_empty(&mut import.connect_target()?)?;
    let _mode = ImportMode::begin(import.target()?)?;
    let mut target = Target::importing(import.connect_target()?)?;
    let skips = import.skips_unsupported;
    target.skip_unsupported(move || skips);
    flush_if_asked(import, &mut target)?;
    let replayed = log.replay(&mut target, on_read)?;
    let mut summary =
        format!("{} keys copied and {} commands replayed", replayed.keys, replayed.commands);
    let skipped = target.skipped().summary();
    for problem in replayed.truncation.iter().chain(&replayed.omission).chain(&skipped) {
        summary = format!("{summary}; {problem}");
    }
    if replayed.omission.is_some() { Err(summary) } else { Ok(summary + "\n") }
}

fn flush_if_asked(import: &Import, target: &mut Target) -> Result<(), String> {
    if import.flush {
        target.remove_all()?;
        target.remove_functions()?;
    }
    Ok(())
}
