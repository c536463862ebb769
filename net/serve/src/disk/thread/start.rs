//! This file decides which file is loaded at the start, and what happens if it cannot be.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use ringlane_cluster_copies::disk::Found;
use ringlane_command::dump::file::Flavour;
use ringlane_disk::Host;
use ringlane_disk::journal::{self, Chain, Damage, Journal};
use ringlane_disk::load::{self, LoadError, Loaded, Options};
use ringlane_settings::DamagedFiles;
use tracing::{info, warn};

use super::host::Server;
use crate::message::disk::Problem;
use crate::message::shared::Running;

/// How long a start waits for the previous process to release the journal.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);

/// Replays an append-only file or directory of Redis, as a client of the server.
pub type LogReplay<'a> = &'a dyn Fn(&Path) -> Result<(), String>;

/// What loading leaves for the disk thread.
#[derive(Default)]
pub struct Start {
    pub journal: Option<Journal>,
    /// The files that were loaded, and whether the stores have all of their keys.
    pub chain: Option<(Chain, bool)>,
    pub flavour: Option<Flavour>,
}

/// Loads the first of the journal, Redis's log and the RDB file that applies.
///
/// # Errors
/// The server must not start, for this reason.
pub fn load(server: &Server, replay: LogReplay<'_>) -> Result<Start, String> {
    let (mut start, paths) = (Start::default(), &server.paths);
    let is_append_only = server.settings.live().append_only;
    if is_append_only && journal::exists(&paths.journal) {
        let opened = open_journal(&paths.journal);
        if !is_locked(&opened) {
            start.journal = opened.ok();
            match load_journal(server) {
                Ok(None) => {}
                Ok(chain) => return Ok(Start { chain, ..start }),
                Err(error) => return give_up_journal(server, error).map(|()| start),
            }
        }
    }
    if server.is_cluster() {
        return Ok(start);
    }
    if let Some(log) = paths.redis_log().filter(|_| is_append_only) {
        load_redis_log(server, log, replay).or_else(|error| give_up_file(server, log, error))?;
    } else if paths.rdb.is_file() {
        match load_rdb(server) {
            Ok(flavour) => start.flavour = flavour,
            Err(error) => give_up_file(server, &paths.rdb, error)?,
        }
    }
    Ok(start)
}

fn is_locked(opened: &std::io::Result<Journal>) -> bool {
    opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

fn open_journal(directory: &Path) -> std::io::Result<Journal> {
    let since = Instant::now();
    loop {
        let opened = Journal::open(directory);
        if !is_locked(&opened) || since.elapsed() >= LOCK_WAIT_MAX {
            return opened;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Gives the RDB file a second name, under which it outlives the next save. Returns the end of a sentence about that.
fn keep_rdb(server: &Server, suffix: &str) -> String {
    let path = &server.paths.rdb;
    let copy = with_suffix(path, suffix);
    let kept = if copy.exists() {
        Ok(())
    } else {
        std::fs::hard_link(path, &copy).or_else(|_| std::fs::copy(path, &copy).map(drop))
    };
    kept.map_or_else(
        |error| format!("could not be copied: {error}"),
        |()| format!("is kept as {}", copy.display()),
    )
}

/// Keeps the RDB file of a server that starts empty, because it may be the only intact copy of the keys.
fn keep_unloaded_rdb(server: &Server) {
    if server.paths.rdb.is_file() && !server.is_cluster() {
        let fate = keep_rdb(server, &format!("unloaded-{}", server.now().wall.seconds()));
        warn!("{} was not loaded, and {fate}.", server.paths.rdb.display());
    }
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

fn load_journal(server: &Server) -> Result<Option<(Chain, bool)>, LoadError> {
    let (begun, directory) = (Instant::now(), &server.paths.journal);
    let damaged = |Damage { path, offset, reason, .. }| {
        LoadError::Damaged(format!(
            "{} cannot be read at offset {offset}: {reason}",
            path.display()
        ))
    };
    let Some(chain) = Chain::scan(directory).map_err(damaged)? else { return Ok(None) };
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
        server
            .on_each_lane(move |lane, store| Found::prepare(store, lane, &owners))
            .map_err(|_| LoadError::Stopped)?;
    }
    let mut result = load::journal(&chain, server, options(server));
    if server.is_cluster() {
        let found = result
            .as_mut()
            .map(|it| (std::mem::take(&mut it.cluster), std::mem::take(&mut it.replicas)));
        let (cluster, replicas) = found.unwrap_or_default();
        server.shared.disk.found.get_or_init(|| Found::new(cluster, replicas));
    }
    let loaded = result?;
    note_loaded(server, &loaded, begun);
    Ok(Some((chain, loaded.skipped_keys == 0)))
}

fn load_rdb(server: &Server) -> Result<Option<Flavour>, LoadError> {
    let (begun, path) = (Instant::now(), &server.paths.rdb);
    let modified = path
        .metadata()
        .and_then(|it| it.modified())
        .ok()
        .and_then(|it| it.duration_since(UNIX_EPOCH).ok());
    let modified = modified.unwrap_or_default().as_secs();
    info!(
        "Loading {}, which is {} seconds old.",
        path.display(),
        server.now().wall.seconds().saturating_sub(modified)
    );
    let loaded = load::rdb(path, server, options(server))?;
    note_loaded(server, &loaded, begun);
    if loaded.module_values > 0 {
        let fate = keep_rdb(server, &format!("modules-{modified}"));
        warn!(
            "{} values of modules were left out, because modules are not supported. The file {fate}.",
            loaded.module_values
        );
    }
    Ok(loaded.flavour)
}

fn load_redis_log(server: &Server, path: &Path, replay: LogReplay<'_>) -> Result<(), LoadError> {
    info!("Loading Redis's append-only log {}.", path.display());
    server.shared.disk.status().orders.is_replaying_log = true;
    server.shared.disk.raise_version();
    let Err(reason) = replay(path) else { return Ok(()) };
    server.on_each_lane(|_, store| store.flush(None)).map_err(|_| LoadError::Stopped)?;
    server.forget_definitions();
    Err(LoadError::Damaged(format!("{} cannot be loaded: {reason}", path.display())))
}

fn note_loaded(server: &Server, loaded: &Loaded, begun: Instant) {
    let Loaded { keys, expired_keys, skipped_keys, .. } = *loaded;
    info!("Loaded {keys} keys in {:.3} seconds.", begun.elapsed().as_secs_f64());
    if skipped_keys > 0 {
        warn!(
            "{skipped_keys} of the least used keys were left out, because they do not fit into maxmemory."
        );
    }
    let mut status = server.shared.disk.status();
    (status.loaded_keys, status.expired_keys, status.skipped_keys) =
        (keys, expired_keys, skipped_keys);
}

fn give_up_journal(server: &Server, error: LoadError) -> Result<(), String> {
    let directory = &server.paths.journal;
    let (reason, repair) = match error {
        LoadError::Stopped => return Ok(()),
        LoadError::Unusable(reason) => (reason, String::new()),
        LoadError::Damaged(reason) => (
            reason,
            format!(
                ", or drop everything from the damage on with `ringlane check --truncate {}`",
                directory.display()
            ),
        ),
    };
    let policy = server.settings.start().damaged_files;
    if policy == DamagedFiles::Stop || (policy == DamagedFiles::Auto && !server.is_cluster()) {
        return Err(format!(
            "{reason}. Start without its keys with `damaged-files set-aside`{repair}"
        ));
    }
    keep_unloaded_rdb(server);
    let place = journal::set_aside(directory, "damaged")
        .map_err(|error| format!("{reason}, and it cannot be set aside: {error}"))?;
    server.shared.disk.report(
        Problem::Load,
        &format!(
            "{reason}. The server has started empty, and the journal is kept in {}.",
            place.display()
        ),
    );
    Ok(())
}

fn give_up_file(server: &Server, path: &Path, error: LoadError) -> Result<(), String> {
    let (LoadError::Damaged(reason) | LoadError::Unusable(reason)) = error else { return Ok(()) };
    if server.shared.running() != Running::Serving {
        return Ok(());
    }
    if server.settings.start().damaged_files == DamagedFiles::Stop {
        return Err(format!("{reason}. Start without its keys with `damaged-files set-aside`"));
    }
    if path != server.paths.rdb {
        keep_unloaded_rdb(server);
    }
    let mut places = (server.now().wall.seconds()..u64::MAX)
        .map(|it| with_suffix(path, &format!("damaged-{it}")));
    let place = places.find(|place| !place.exists()).unwrap_or_default();
    let fate = std::fs::rename(path, &place).map_or_else(
        |error| format!("could not be renamed: {error}"),
        |()| format!("is kept as {}", place.display()),
    );
    server.shared.disk.report(
        Problem::Load,
        &format!("{reason}. The server has started empty, and the file {fate}."),
    );
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{suffix}"));
    name.into()
}
