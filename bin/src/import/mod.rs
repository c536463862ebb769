//! This module copies keys into a server. It is an ordinary client of the target, even if the target is this process.
//!
//! | file | contents |
//! |---|---|
//! | `arguments` | the command line |
//! | `scan`, `file`, `follow` | the forms of `ringlane import`: a single copy, a file, and following Redis or Valkey |
//! | `mirror` | following Ringlane |
//! | `dump`, `restore`, `payload`, `listpack` | copying keys between running servers |
//! | `replica` | the thread behind REPLICAOF |
//! | `follower` | applying a full copy and a replication stream |
//! | `link`, `spool` | receiving them |
//! | `snapshot`, `log`, `commands` | reading RDB files, append-only logs and the commands in them |
//! | `target`, `metadata`, `mode` | writing to the target, the options of RESTORE, and `import-mode` |
//! | `capacity`, `overflow` | whether the data can fit, and the keys for which a full target has no room at first |
//! | `compare`, `witnesses` | checking the target before it is called safe to switch |
//! | `topology` | the kind of a server, and the nodes of a cluster |
//! | `unsupported` | keys of types that Ringlane lacks |
//! | `silence`, `stall` | reporting a server that does not respond, and other long waits |
//! | `failure` | the kinds of failure |

pub mod arguments;
mod capacity;
mod commands;
mod compare;
mod dump;
mod failure;
mod file;
mod follow;
mod follower;
mod link;
mod listpack;
mod log;
mod metadata;
mod mirror;
mod mode;
mod overflow;
mod payload;
pub mod replica;
mod restore;
mod scan;
mod silence;
mod snapshot;
mod spool;
mod stall;
mod target;
mod topology;
mod unsupported;
mod witnesses;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use ringlane_client::{Connection, Error, number};

pub use self::log::{load_log, unreadable};
use self::topology::{Kind, first_primary_id};
use crate::address::{Address, without_password};
use crate::remote::{TlsArguments, tls_hint};

/// How long a server may take to reply. It may be serializing a very large value for DUMP.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a server may take to reply to INFO or CONFIG while an import runs.
const QUESTION_MAX: Duration = Duration::from_secs(5);
/// How often a waiting thread checks whether the import has been stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What to copy, from where to where.
#[derive(Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are the flags of the command line")]
pub struct Import {
    /// `redis://[user:password@]host:port[/database]`, or the path of a file.
    pub from: String,
    pub to: String,
    pub source_tls: TlsArguments,
    pub target_tls: TlsArguments,
    /// The user for each address that has a password but no user.
    pub user: Option<String>,
    /// Glob of the keys that are wanted.
    pub pattern: Option<String>,
    /// Databases; empty: all that have keys.
    pub databases: Vec<i64>,
    /// Keys that are already there stay as they are.
    pub keep_existing: bool,
    /// Keys that are asked for at once.
    pub batch: usize,
    /// The file that records progress.
    pub state: Option<PathBuf>,
    /// Later writes are copied too, until a signal arrives.
    pub follow: bool,
    /// The keys and functions of the target are removed first.
    pub flush: bool,
    /// Keys of types that the target lacks are counted instead of stopping the import.
    pub skips_unsupported: bool,
}

impl Import {
    /// Copies the keys and returns a summary, or one line about what has failed.
    pub fn run(&self) -> Result<String, String> {
        if self.is_from_file() {
            file::run(self)
        } else if self.follow && !self.chosen_databases()?.is_empty() {
            Err("--follow copies all databases; remove the database from the address".to_owned())
        } else if self.follow && self.is_from_ringlane()? {
            mirror::run(self)
        } else if self.follow {
            follow::run(self)
        } else if self.flush {
            Err("--flush needs --follow, or a file as the source".to_owned())
        } else {
            self.copy_by_scan()
        }
    }

    fn is_from_file(&self) -> bool {
        // A mistyped address must not be shown as a missing file, because it may hold a password.
        !self.from.contains([':', '@']) || Path::new(&self.from).exists()
    }

    fn is_from_ringlane(&self) -> Result<bool, String> {
        let kind = Kind::of(&mut connect(&self.from, &self.source()?)?);
        Ok(kind.map_err(|error| describe(&self.from, &error))?.is_ringlane)
    }

    fn source(&self) -> Result<Address, String> {
        self.resolve(&self.from, &self.source_tls)
    }

    fn target(&self) -> Result<Address, String> {
        self.resolve(&self.to, &self.target_tls)
    }

    /// Applies the options to an address. This reads the certificate files.
    fn resolve(&self, url: &str, tls: &TlsArguments) -> Result<Address, String> {
        let mut address = Address::read(url)?;
        if address.login.is_some() {
            address.complete_login(self.user.as_deref(), "");
        }
        if address.is_tls || tls.tls {
            address.endpoint = tls.secure(&address.endpoint)?;
        }
        Ok(address)
    }

    fn connect_target(&self) -> Result<Connection, String> {
        connect(&self.to, &self.target()?)
    }

    /// Connects to the source and the target.
    fn connect_both(&self) -> Result<(Connection, Connection), String> {
        let mut source = connect(&self.from, &self.source()?)?;
        let mut target = self.connect_target()?;
        if is_same(&mut source, &mut target) {
            return Err(format!(
                "--from {} and --to {} are the same server or cluster: there is nothing to copy",
                without_password(&self.from),
                without_password(&self.to)
            ));
        }
        Ok((source, target))
    }

    /// Refuses a target that has keys, unless they may be removed. Replayed commands could change or delete them.
    fn check_empty(&self, target: &mut Connection) -> Result<(), String> {
        if !self.flush && !sizes(target, 0).map_err(|error| describe(&self.to, &error))?.is_empty()
        {
            return Err(format!(
                "{} already has keys, and this import needs an empty target; add --flush to remove them",
                without_password(&self.to)
            ));
        }
        Ok(())
    }

    /// Refuses to flush a target that clearly cannot hold the keys of the running source.
    fn check_capacity(&self) -> Result<(), String> {
        // The keys that will be skipped may be most of the source.
        if self.flush && !self.skips_unsupported {
            capacity::check_source(&self.source()?, &self.target()?)?;
        }
        Ok(())
    }

    /// The databases that the arguments and the addresses name; none: all.
    fn chosen_databases(&self) -> Result<Vec<i64>, String> {
        let chosen = match Address::read(&self.from)?.database {
            None => self.databases.clone(),
            Some(named) if self.databases.iter().all(|database| *database == named) => vec![named],
            Some(named) => {
                return Err(format!(
                    "--from {} names database {named}, but --database names another; remove one of them",
                    without_password(&self.from)
                ));
            }
        };
        self.check_target_database(&chosen)?;
        Ok(chosen)
    }

    fn check_target_database(&self, chosen: &[i64]) -> Result<(), String> {
        match Address::read(&self.to)?.database {
            Some(named) if chosen != [named] => Err(format!(
                "--to {} names a database, but keys always keep their database number; \
                 remove it from the address",
                without_password(&self.to)
            )),
            Some(_) | None => Ok(()),
        }
    }
}

fn connect(url: &str, address: &Address) -> Result<Connection, String> {
    silence::open(&address.endpoint, address.login.as_ref()).map_err(|error| describe(url, &error))
}

/// Whether both connections lead to the same server process, judging by its `run_id`, or to one cluster.
fn is_same(source: &mut Connection, target: &mut Connection) -> bool {
    run_id(source).is_some_and(|id| run_id(target) == Some(id))
        || first_primary_id(source).is_some_and(|id| first_primary_id(target) == Some(id))
}

fn run_id(server: &mut Connection) -> Option<String> {
    // If the user may not run INFO, a later step reports that where it matters.
    let info = server.info("server").ok()?;
    info.lines().find_map(|line| Some(line.trim().strip_prefix("run_id:")?.to_owned()))
}

/// Formats an error with the address of its server and a hint.
fn describe(url: &str, error: &Error) -> String {
    let hint = match error {
        Error::Io(_) if error.tls_cause().is_some() => {
            &tls_hint(error).map_or_default(|hint| format!(" ({hint})"))
        }
        Error::Io(cause)
            if url.starts_with("redis:")
                && matches!(cause.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) =>
        {
            " (if this is a TLS port, use rediss://)"
        }
        Error::Io(_) => " (is it running, and is the address right?)",
        Error::Refused(_) if error.code() == Some("NOAUTH") => {
            " (give the password as redis://:password@host)"
        }
        Error::Refused(_) if error.code() == Some("NOPERM") => {
            " (grant this user access to the command)"
        }
        Error::Refused(_) | Error::Unexpected | Error::Malformed => "",
    };
    format!("{}: {error}{hint}", without_password(url))
}

/// How many keys each database has that has any. `selected` is the connection's database.
fn sizes(server: &mut Connection, selected: i64) -> Result<BTreeMap<i64, u64>, Error> {
    // INFO covers all databases, but only one node. DBSIZE covers all nodes in the layout `spread`, and moves the
    // connection to the primary in `single`.
    let size_of_selected = match server.call(&[b"DBSIZE"]) {
        Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) => None,
        reply => Some((selected, number(reply?)?)),
    };
    let info = server.info("keyspace")?;
    let size = |line: &str| {
        let (database, fields) = line.trim().strip_prefix("db")?.split_once(':')?;
        let keys = fields.split(',').find_map(|field| field.strip_prefix("keys="))?;
        Some((database.parse().ok()?, keys.parse().ok()?))
    };
    let mut sizes: BTreeMap<i64, u64> = info.lines().filter_map(size).collect();
    sizes.extend(size_of_selected);
    sizes.retain(|_, keys| *keys > 0);
    Ok(sizes)
}

fn info_number(info: &str, name: &str) -> Option<i64> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.trim().parse().ok())
}

fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, String> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(run)
        .map_err(|error| format!("cannot start the thread '{name}': {error}"))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_name_a_database() {
        let chosen = |from: &str, to: &str, databases: &[i64]| {
            let import = Import {
                from: from.to_owned(),
                to: to.to_owned(),
                databases: databases.to_vec(),
                ..Import::default()
            };
            import.chosen_databases().ok()
        };
        let (plain, third) = ("redis://user:secret@host:1", "redis://user:secret@host:1/3");
        for (from, to, databases, expected) in [
            (plain, plain, &[][..], Some(vec![])),
            (plain, plain, &[1, 2], Some(vec![1, 2])),
            (third, plain, &[], Some(vec![3])),
            (third, plain, &[3], Some(vec![3])),
            (third, third, &[], Some(vec![3])),
            (plain, third, &[3], Some(vec![3])),
            ("redis://host:1/", plain, &[], Some(vec![])),
            ("redis://host:1/0", plain, &[], Some(vec![0])),
            (third, plain, &[3, 4], None),
            (plain, third, &[], None),
            (third, "redis://host:1/0", &[], None),
            ("redis://host:1/x", plain, &[], None),
        ] {
            assert_eq!(chosen(from, to, databases), expected, "{from} {to} {databases:?}");
        }
    }
}
