//! This module checks at the start that the server's user may use the files in which it is to keep its data. It leaves
//! other faults, such as a full disk or a damaged file, to the code that reads and writes them.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use ringlane_disk::{journal, snapshot};
use ringlane_settings::{Defaults, Settings, StartSettings};

const JOURNAL: &str = "journal";

/// A file or directory that the server needs and cannot use.
struct Fault {
    /// `read` or `write to`.
    action: &'static str,
    path: PathBuf,
    kind: ErrorKind,
}

/// Logs a warning if a standalone server with Ringlane's defaults cannot keep the data that it is told to keep.
///
/// # Errors
/// It is a cluster node or has Redis's defaults, and must not start then. The line says what to change.
pub fn check(settings: &Settings) -> Result<(), String> {
    let (start, live) = (settings.start(), settings.live());
    let directory = std::path::absolute(Path::new(".").join(&start.directory));
    let directory: PathBuf = directory.as_ref().unwrap_or(&start.directory).components().collect();
    if start.cluster.is_some() {
        // A node creates its directory, and those above it.
        let own = ringlane_cluster_control::directory(&directory, start.port);
        let existing = own.ancestors().find(|path| path.exists()).unwrap_or(&own);
        return writable(existing).map_err(|fault| fault.describe(&directory));
    }
    if !live.append_only && live.save_points.is_empty() {
        if !directory.is_dir() {
            tracing::warn!("{}", missing(&start.directory));
        }
        return Ok(());
    }
    let Err(fault) = check_standalone(&directory, &start, live.append_only) else { return Ok(()) };
    let message = fault.describe(&directory);
    match start.defaults {
        Defaults::Redis | Defaults::RedisImage => return Err(message),
        Defaults::Ringlane => tracing::warn!(
            "{message}. Until then, a restart can lose keys. With `defaults redis`, the server would refuse to start"
        ),
    }
    Ok(())
}

fn check_standalone(
    directory: &Path,
    start: &StartSettings,
    has_journal: bool,
) -> Result<(), Fault> {
    writable(directory)?;
    readable(&directory.join(&start.rdb_file_name))?;
    if !has_journal {
        return Ok(());
    }
    // A server that shares `dir` with another has a journal that is called after its file names.
    let names = [&start.append_directory_name, &start.append_file_name, &start.rdb_file_name];
    let own = directory.join(format!("{JOURNAL}+{}", names.map(String::as_str).join("+")));
    let place = if own.is_dir() { own } else { directory.join(JOURNAL) };
    if place.exists() {
        writable(&place)?;
        readable(&place)?;
    }
    if !journal::exists(&place) {
        // The first start loads the append-only files of Redis.
        readable(&directory.join(&start.append_directory_name))?;
        readable(&directory.join(&start.append_file_name))?;
    }
    Ok(())
}

fn writable(directory: &Path) -> Result<(), Fault> {
    use ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
    match snapshot::nameless_file(directory).map_err(|error| error.kind()) {
        Err(kind @ (NotADirectory | NotFound | PermissionDenied | ReadOnlyFilesystem)) => {
            Err(Fault { action: "write to", path: directory.to_owned(), kind })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Checks a file, or the files in a directory. What does not exist is no fault.
fn readable(path: &Path) -> Result<(), Fault> {
    let denied = |path: &Path, error: io::Error| match error.kind() {
        kind @ ErrorKind::PermissionDenied => {
            Err(Fault { action: "read", path: path.to_owned(), kind })
        }
        _ => Ok(()),
    };
    let open = |path: &Path| {
        // Opening a pipe would block.
        let opened =
            path.metadata().and_then(|it| it.is_file().then(|| File::open(path)).transpose());
        opened.map(drop).or_else(|error| denied(path, error))
    };
    if !path.is_dir() {
        return open(path);
    }
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().try_for_each(|entry| open(&entry.path())),
        Err(error) => denied(path, error),
    }
}

impl Fault {
    /// `directory` is the absolute path of `dir`.
    fn describe(&self, directory: &Path) -> String {
        let Self { action, path, kind } = self;
        let user = rustix::process::geteuid().as_raw();
        let remedy = match kind {
            ErrorKind::NotFound | ErrorKind::NotADirectory => {
                return format!("{}, and let user id {user} write to it", missing(path));
            }
            ErrorKind::ReadOnlyFilesystem => "mount a writable volume there".to_owned(),
            _ => format!(
                "run `chown -R {user}:{} {}` (for a bind mount, on the host's directory), run the server as the owner",
                rustix::process::getegid().as_raw(),
                directory.display()
            ),
        };
        format!(
            "user id {user} cannot {action} {}: {kind}; {remedy}, or change `dir`",
            path.display()
        )
    }
}

fn missing(directory: &Path) -> String {
    format!("the directory {} does not exist; create it or change `dir`", directory.display())
}
