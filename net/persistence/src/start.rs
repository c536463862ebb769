//! This file decides which file is loaded at the start, and what happens if it cannot be.
//!
//! | module | contents |
//! |---|---|
//! | `journal_place` | which journal is this server's |
//! | `redis_log` | Redis's append-only files, and whether a journal has replaced them |
//! | `old_snapshot` | keeping a snapshot that was not loaded |
//! | `journal_note` | the lineage, flavour and capacity of the journal's server |
//! | `last_journal` | keeping a node's journal that may have the last copy of some keys |

pub mod journal_note;
pub mod journal_place;
pub mod last_journal;
pub mod old_snapshot;
pub mod redis_log;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use ringlane_cluster_copies::disk::Found;
use ringlane_command::dump::file::Flavour;
use ringlane_disk::Host;
use ringlane_disk::journal::{self, Chain, Journal};
use ringlane_disk::load::{self, LoadError, Loaded, LogOptions, LogReplay, Options};
use ringlane_settings::{DamagedFiles, Defaults};
use tracing::{info, warn};

use crate::host::{Paths, Server};
use crate::shared::Problem;
use journal_note::JournalNote;
use journal_place::may_be_file;
use old_snapshot::unused_name;

/// How long a start waits for the previous process to release the journal.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);

const START_WITHOUT: &str =
    "Remove the cause, or start without its keys with `damaged-files set-aside`";

/// What loading leaves for the disk thread.
#[derive(Default)]
pub struct Start {
    pub journal: Option<Journal>,
    /// The files that were loaded, and whether the stores have all of their keys.
    pub chain: Option<(Chain, bool)>,
    /// A cluster node has loaded a part of a journal and set that aside, so no file has the keys in its stores.
    pub needs_rewrite: bool,
    pub flavour: Option<Flavour>,
}

/// What a standalone server loads.
pub enum Source {
    Journal,
    /// There is a journal, but `appendonly` is off.
    UnusedJournal,
    RedisLog(PathBuf),
    Rdb,
}

/// The first of the journal, Redis's log and the RDB file that applies. A log with changes that the journal lacks comes
/// first. It changes no file.
pub fn source(server: &Server) -> Option<Source> {
    let log = unloaded_log(server);
    if has_loadable_files(&server.paths.journal)
        && (log.is_none() || server.paths.redis_log.is_empty())
    {
        let is_used = server.settings.live().append_only;
        Some(if is_used { Source::Journal } else { Source::UnusedJournal })
    } else if let Some(log) = log {
        Some(Source::RedisLog(log.into()))
    } else {
        may_be_file(&server.paths.rdb).then_some(Source::Rdb)
    }
}

/// Loads the first of the journal, Redis's log and the RDB file that applies. A cluster node loads only its journal.
///
/// # Errors
/// The server must not start, for this reason.
pub fn load(server: &Server, replay: LogReplay<'_>) -> Result<Start, String> {
    let (mut start, paths) = (Start::default(), &server.paths);
    if server.disk().found.get().is_some() {
        // The node has adopted the keys of a standalone server.
        return Ok(start);
    }
    if !server.settings.live().append_only {
        if has_loadable_files(&paths.journal) {
            warn!(
                "The journal in {} is not loaded, because `appendonly` is off. To get its keys, restart with \
                 `appendonly yes` before anything is written.",
                paths.journal.display()
            );
        }
        return load_without_journal(server, &mut start, replay).map(|()| start);
    }
    let mut is_in_use = false;
    if !server.is_cluster() || journal::exists(&paths.journal) {
        let opened = wait_for_lock(|| paths.journal.open());
        (is_in_use, start.journal) = (is_locked(&opened), opened.ok());
    }
    if is_in_use && server.settings.start().defaults != Defaults::Ringlane {
        return Err(format!(
            "another process uses the journal in {}; stop it first, or give this server a `dir` of its own",
            paths.journal.display()
        ));
    }
    paths.journal.warn_if_displaced();
    if paths.redis_log.path().is_some() && unloaded_log(server).is_none() {
        paths.redis_log.note_loaded(paths.redis_log.list());
    }
    match if is_in_use { Ok(None) } else { load_journal(server) } {
        Ok(None) => load_without_journal(server, &mut start, replay)?,
        Ok(Some((chain, loaded))) => continue_journal(server, &mut start, chain, &loaded, replay)?,
        Err(error) => give_up_journal(server, &mut start, error)?,
    }
    paths.redis_log.note_not_loaded();
    Ok(start)
}

/// Loads the journal or the RDB file that `source` names, and changes no file.
///
/// # Errors
/// It cannot be loaded, for this reason.
pub fn load_unchanged(server: &Server) -> Result<(), String> {
    let result = if matches!(source(server), Some(Source::Journal)) {
        let lock = wait_for_lock(|| Journal::open(&server.paths.journal));
        if is_locked(&lock) {
            return Err(format!("another process uses {}", server.paths.journal.display()));
        }
        load_journal(server).map(drop)
    } else {
        load_rdb(server).map(drop)
    };
    match result {
        Ok(()) | Err(LoadError::Stopped) => Ok(()),
        Err(LoadError::Damaged(reason) | LoadError::Unusable(reason)) => Err(reason),
    }
}

/// Logs the files of a standalone server that a cluster node finds in `dir`. It takes `Server::as_standalone`.
pub fn log_ignored(server: &Server) {
    let paths = &server.paths;
    let files = [
        Some(&*paths.journal).filter(|it| journal::exists(it)),
        paths.redis_log.path(),
        Some(&*paths.rdb).filter(|it| may_have_data(it)),
    ];
    let names: Vec<_> = files.iter().flatten().map(|it| it.display().to_string()).collect();
    if !names.is_empty() {
        warn!(
            "This node ignores the files of a standalone server: {}. Their keys are loaded only once, by a node that \
             bootstraps a new cluster with `adopt-keys yes`. To bootstrap again, stop all nodes and delete their \
             directories cluster-PORT, which deletes the cluster's keys.",
            names.join(", ")
        );
    }
}

/// A server that was installed and stopped leaves an empty snapshot, which is not worth a warning.
fn may_have_data(snapshot: &Path) -> bool {
    may_be_file(snapshot) && load::head(snapshot).map_or(true, |head| head.has_data)
}

/// Whether a journal has more than a first file that was never completed.
fn has_loadable_files(directory: &Path) -> bool {
    let mut paths = directory.read_dir().into_iter().flatten().flatten().map(|it| it.path());
    journal::exists(directory)
        && (paths.any(|path| path.extension().is_some_and(|it| it == "journal"))
            || !matches!(Chain::scan(directory), Ok(None)))
}

fn is_locked(opened: &io::Result<Journal>) -> bool {
    opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn wait_for_lock(open: impl Fn() -> io::Result<Journal>) -> io::Result<Journal> {
    let since = Instant::now();
    loop {
        let opened = open();
        if !is_locked(&opened) || since.elapsed() >= LOCK_WAIT_MAX {
            return opened;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Redis's log, if this server reads it and no journal has its keys.
fn unloaded_log(server: &Server) -> Option<&Path> {
    let Paths { redis_log, journal, .. } = &server.paths;
    (server.settings.live().append_only && !server.is_cluster())
        .then(|| redis_log.unloaded(journal))?
}

fn load_without_journal(
    server: &Server,
    start: &mut Start,
    replay: LogReplay<'_>,
) -> Result<(), String> {
    let (paths, live) = (&server.paths, server.settings.live());
    if server.is_cluster() {
        if may_be_file(&paths.rdb) {
            info!(
                "{} is not loaded, because a cluster node loads only its journal.",
                paths.rdb.display()
            );
        }
        return Ok(());
    }
    if let Some(log) = unloaded_log(server) {
        return load_redis_log(server, start, log, replay);
    }
    if live.append_only {
        paths.redis_log.warn_of_other_names();
    }
    if !may_be_file(&paths.rdb) {
        return Ok(());
    }
    match load_rdb(server) {
        Ok(loaded) => start.flavour = loaded.flavour,
        Err(error) => return give_up_rdb(server, error),
    }
    if live.save_points.is_empty() && !live.append_only && may_have_data(&paths.rdb) {
        warn!(
            "{} was loaded, but only SAVE and BGSAVE will update it, so each restart returns to its old keys. Unlike \
             Redis, Ringlane has no default for `save`. Set `save 3600 1 300 100 60 10000` to save as Redis does, or \
             delete the file to start empty.",
            paths.rdb.display()
        );
    }
    Ok(())
}

/// Acts on a journal that has been loaded.
fn continue_journal(
    server: &Server,
    start: &mut Start,
    chain: Chain,
    loaded: &Loaded,
    replay: LogReplay<'_>,
) -> Result<(), String> {
    let directory = &server.paths.journal;
    let note = JournalNote::read(directory);
    if server.is_cluster() && loaded.skipped_keys > 0 {
        start.flavour = note.map(|it| it.flavour);
        return replace_journal(server, start);
    }
    start.chain = Some((chain, loaded.skipped_keys == 0));
    start.flavour = note.as_ref().map(|it| it.flavour);
    let writer_capacity_bytes = note.as_ref().map(|it| it.capacity_bytes);
    if is_too_large(server, loaded, writer_capacity_bytes)
        || (writer_capacity_bytes > Some(server.capacity_bytes()) && may_evict_after_load(server))
    {
        let place = journal::keep_copy(directory, "unloaded").map_err(|error| {
            format!(
                "the journal in {} does not fit into maxmemory, and cannot be kept under another name: {error}. Raise \
                 maxmemory, or move the journal away",
                directory.display()
            )
        })?;
        warn!(
            "Not all keys may fit into maxmemory, so the whole journal is kept in {}. Delete it once you no longer need it.",
            place.display()
        );
    } else if let Some(note) = note {
        server.continue_lineage(note.lineage);
    }
    let Some(log) = unloaded_log(server).filter(|_| !server.paths.redis_log.is_empty()) else {
        return Ok(());
    };
    if loaded.keys + loaded.skipped_keys == 0 && !server.has_loaded_definitions() {
        // Nothing is lost if the log takes the place of this journal.
        let _ = server.on_each_lane(|_, store| store.end_loading());
        return load_redis_log(server, start, log, replay);
    }
    let reason = format!(
        "Redis's log {} has changes that were never loaded, and the journal in {} takes precedence. To load the log, \
         stop the server and move the journal's directory away. To keep the journal, move the log away",
        log.display(),
        directory.display()
    );
    if server.settings.start().damaged_files == DamagedFiles::Stop {
        return Err(reason);
    }
    server.disk().report(Problem::Load, &format!("{reason}."));
    Ok(())
}

/// Sets aside the journal of a cluster node that has left keys out. Its replicas are partial, which a journal cannot record.
fn replace_journal(server: &Server, start: &mut Start) -> Result<(), String> {
    let place = set_journal_aside(server, start, "unloaded").map_err(|error| {
        format!(
            "the journal in {} does not fit into maxmemory, and cannot be set aside: {error}. Raise maxmemory, or move \
             the journal away",
            server.paths.journal.display()
        )
    })?;
    warn!(
        "Not all keys fit into maxmemory, so the shards of this node need full syncs, and it begins a new journal. The \
         old one is kept in {}. Delete it once you no longer need it.",
        place.display()
    );
    start.needs_rewrite = true;
    Ok(())
}

/// Whether keys are left out of a file whose writer may have had more room. A full cache loses a few keys at each restart
/// even with the same capacity, which is ordinary eviction.
fn is_too_large(server: &Server, loaded: &Loaded, writer_capacity_bytes: Option<u64>) -> bool {
    (loaded.skipped_keys > 0 || loaded.is_crowded)
        && writer_capacity_bytes.is_none_or(|it| it > server.capacity_bytes())
}

/// Whether this is a cluster node that may have to evict keys once it serves. Half of the limit counts, because its links
/// and backlogs then need memory too.
fn may_evict_after_load(server: &Server) -> bool {
    let Some(maxmemory) = server.settings.live().maxmemory.filter(|_| server.is_cluster()) else {
        return false;
    };
    let (sender, sizes) = flume::bounded(server.lanes().into());
    // It fails only if the server stops.
    let _ = server.on_each_lane(move |_, store| {
        let _ = sender.send(store.memory().total() as u64);
    });
    sizes.try_iter().sum::<u64>() > maxmemory / 2
}

fn options(server: &Server) -> Options {
    let is_cluster = server.is_cluster();
    Options {
        is_cluster,
        databases: if is_cluster {
            ringlane_store::DATABASES_MAX
        } else {
            server.settings.live().databases
        },
    }
}

fn load_journal(server: &Server) -> Result<Option<(Chain, Loaded)>, LoadError> {
    let (begun, directory) = (Instant::now(), &server.paths.journal);
    let Some(chain) = Chain::scan(directory)? else { return Ok(None) };
    let age = server.now().wall.since(chain.written_at().wall) / 1000;
    info!(
        "Loading the journal in {}, which has {} bytes and is {age} seconds old.",
        directory.display(),
        chain.bytes()
    );
    if let Some((path, offset)) = chain.torn_tail() {
        warn!(
            "{} has a torn tail that was never synced, so the journal ends at offset {offset}.",
            path.display()
        );
    }
    if server.is_cluster() {
        let owners = Arc::new(server.owners().clone());
        server.on_each_lane(move |lane, store| Found::prepare(store, lane, &owners))?;
    }
    let mut result = load::journal(&chain, server, options(server));
    if server.is_cluster() {
        let found = result
            .as_mut()
            .map(|it| (std::mem::take(&mut it.cluster), std::mem::take(&mut it.replicas)));
        let (cluster, replicas) = found.unwrap_or_default();
        let is_partial = result.as_ref().is_ok_and(|it| it.skipped_keys > 0);
        server.disk().found.get_or_init(|| Found::new(cluster, replicas).partial_if(is_partial));
    }
    let loaded = result?;
    note_loaded(server, &loaded, begun);
    Ok(Some((chain, loaded)))
}

fn load_rdb(server: &Server) -> Result<Loaded, LoadError> {
    let (begun, path) = (Instant::now(), &server.paths.rdb);
    let age = path.metadata().and_then(|it| it.modified()).ok().and_then(|it| it.elapsed().ok());
    info!(
        "Loading {}, which is {} seconds old.",
        path.display(),
        age.unwrap_or_default().as_secs()
    );
    let loaded = load::rdb(path, server, options(server))?;
    note_loaded(server, &loaded, begun);
    if loaded.module_values > 0 {
        let text = format!(
            "{} keys were left out, because they have types that Ringlane lacks, such as those of modules.",
            loaded.module_values
        );
        server.disk().report(Problem::Load, &text);
    }
    if loaded.module_values > 0 || loaded.has_module_data {
        server.old_snapshot.keep_as(Some("modules"));
    } else if !is_too_large(server, &loaded, load::head(path).ok().and_then(|it| it.capacity_bytes))
    {
        server.old_snapshot.keep_as(None);
    }
    Ok(loaded)
}

fn load_redis_log(
    server: &Server,
    start: &mut Start,
    path: &Path,
    replay: LogReplay<'_>,
) -> Result<(), String> {
    let (begun, live) = (Instant::now(), server.settings.live());
    info!("Loading Redis's append-only log {}.", path.display());
    server.disk().status().orders.is_replaying_log = true;
    server.disk().raise_version();
    let options = LogOptions {
        maxmemory: live.maxmemory,
        is_volatile: live.policy.is_volatile(),
        classes: live.classes.clone(),
        skips_unsupported: live.skips_unsupported,
    };
    let listing = server.paths.redis_log.list();
    match load::redis_log(path, server, &options, replay) {
        Ok(loaded) => {
            note_loaded(server, &loaded, begun);
            server.paths.redis_log.note_loaded(listing);
            // An empty journal must not be continued. If it stays, it is set aside as one that was not loaded.
            if start.chain.take().is_some() {
                start.journal.take_if(|journal| journal.remove().is_err());
            }
            start.flavour = loaded.flavour;
            Ok(())
        }
        Err(LoadError::Stopped) => Ok(()),
        Err(LoadError::Damaged(reason) | LoadError::Unusable(reason)) => {
            give_up_file(server, &reason, || {
                "the log is unchanged. The next start tries it again, unless the journal has keys by then".to_owned()
            })
        }
    }
}

fn note_loaded(server: &Server, loaded: &Loaded, begun: Instant) {
    let Loaded { keys, expired_keys, skipped_keys, .. } = *loaded;
    info!("Loaded {keys} keys in {:.3} seconds.", begun.elapsed().as_secs_f64());
    if skipped_keys > 0 {
        warn!(
            "{skipped_keys} of the least used keys were left out, because they do not fit into maxmemory."
        );
    }
    let mut status = server.disk().status();
    (status.loaded_keys, status.expired_keys, status.skipped_keys) =
        (keys, expired_keys, skipped_keys);
}

fn give_up_journal(server: &Server, start: &mut Start, error: LoadError) -> Result<(), String> {
    let (directory, may_be_whole) =
        (&server.paths.journal, matches!(error, LoadError::Unusable(_)));
    let (reason, label, repair) = match error {
        LoadError::Stopped => return Ok(()),
        LoadError::Unusable(reason) => (reason, "unloaded", String::new()),
        LoadError::Damaged(reason) => (
            reason,
            "damaged",
            format!(
                ", or drop everything from the damage on with `ringlane check --truncate {}`",
                directory.display()
            ),
        ),
    };
    let policy = server.settings.start().damaged_files;
    if policy == DamagedFiles::Stop || (policy == DamagedFiles::Auto && !server.is_cluster()) {
        return Err(format!("{reason}. {START_WITHOUT}{repair}"));
    }
    if policy == DamagedFiles::Auto
        && may_be_whole
        && !last_journal::wait_until_needless(server, &reason)
    {
        return Ok(());
    }
    let fate = match set_journal_aside(server, start, label) {
        Ok(place) => format!("is kept in {}", place.display()),
        // The cluster could later take the journal for a current one.
        Err(error) if server.is_cluster() => {
            return Err(format!("{reason}, and it cannot be set aside: {error}"));
        }
        Err(error) => format!("stays in place, because it cannot be set aside: {error}"),
    };
    let text = format!("{reason}. The server has started empty, and the journal {fate}.");
    server.disk().report(Problem::Load, &text);
    Ok(())
}

fn set_journal_aside(server: &Server, start: &mut Start, label: &str) -> io::Result<PathBuf> {
    let directory = &server.paths.journal;
    let lock = match start.journal.take() {
        // Unless it can be opened, the journal may be another server's.
        None if !server.is_cluster() => Some(directory.open()?),
        lock => lock,
    };
    if let Ok(place) = journal::set_aside(directory, label) {
        start.journal = lock;
        return Ok(place);
    }
    // Files that may not be read can be neither linked nor copied.
    let place = unused_name(directory, label);
    fs::rename(&**directory, &place).map(|()| place)
}

fn give_up_rdb(server: &Server, error: LoadError) -> Result<(), String> {
    let path = &server.paths.rdb;
    match error {
        LoadError::Stopped => Ok(()),
        LoadError::Unusable(reason) => give_up_file(server, &reason, || {
            "the file stays in place. A save would keep it under another name".to_owned()
        }),
        LoadError::Damaged(reason) => give_up_file(server, &reason, || {
            let place = unused_name(path, "damaged");
            fs::rename(path, &place).map_or_else(
                |error| format!("the file could not be renamed: {error}"),
                |()| format!("the file is kept as {}", place.display()),
            )
        }),
    }
}

/// Starts without a snapshot or a log if `damaged-files` allows it. `keep` then says what becomes of the file.
fn give_up_file(server: &Server, reason: &str, keep: impl Fn() -> String) -> Result<(), String> {
    if !server.node.is_serving() {
        return Ok(());
    }
    if server.settings.start().damaged_files == DamagedFiles::Stop {
        return Err(format!("{reason}. {START_WITHOUT}"));
    }
    let text = format!("{reason}. The server has started empty, and {}.", keep());
    server.disk().report(Problem::Load, &text);
    Ok(())
}
