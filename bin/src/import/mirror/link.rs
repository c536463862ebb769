//! This module copies and removes keys and functions over connections to the source and the target. After a failure,
//! replies may be outstanding, so the link must reconnect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ringlane_client::{Connection, Endpoint, Error, bytes};

use super::is_importing;
use super::nodes::{Nodes, partitions};
use super::status::Counts;
use crate::import::dump::{Clock, Dumper, Item, Page, is_internal, scan};
use crate::import::failure::Failure;
use crate::import::metadata::slides;
use crate::import::restore::{Outcome, Restorer};
use crate::import::target::shown;
use crate::import::topology::Partition;
use crate::import::{describe, info_number};

/// The length of FUNCTION DUMP's reply if there are no functions: a version and a checksum.
const NO_FUNCTIONS_BYTES: usize = 10;

pub struct Link {
    source: Dumper,
    target: Restorer,
    ends: Ends,
    is_target_abandoned: bool,
    /// The target's primaries when the link was opened.
    primaries: Vec<Partition>,
    /// The target's count of evicted keys when it was last asked.
    evicted: u64,
    /// The functions that have been written over this link.
    functions: Option<Vec<u8>>,
}

/// The addresses of a link.
#[derive(Clone)]
struct Ends {
    source: Nodes,
    target: Nodes,
}

/// What to do about keys whose type the target lacks, and whom to tell of each chunk that has been written.
pub struct Copying<'a> {
    pub skips_unsupported: bool,
    pub on_written: &'a dyn Fn(Counts),
}

impl Link {
    pub fn open(source: Nodes, target: Nodes) -> Result<Self, Failure> {
        Self::connect(&mut Ends { source, target })
    }

    fn connect(ends: &mut Ends) -> Result<Self, Failure> {
        let source = ends.connect_source()?;
        let (primaries, evicted, target) = ends
            .target
            .connect(|connection, endpoint, login| {
                let mut target = Restorer::new(connection, endpoint, login)?;
                Ok((primaries(&mut target, endpoint)?, evicted(&mut target)?, target))
            })
            .map_err(Failure::Target)?;
        let (ends, functions) = (ends.clone(), None);
        Ok(Self { source, target, ends, is_target_abandoned: false, primaries, evicted, functions })
    }

    /// Makes `reconnect` replace the connections to the target too. Until then they are kept, because only their
    /// failure shows that the target has restarted.
    pub fn abandon_target(&mut self) {
        self.is_target_abandoned = true;
    }

    pub fn reconnect(&mut self) -> Result<(), Failure> {
        if self.is_target_abandoned {
            *self = Self::connect(&mut self.ends)?;
        } else {
            self.source = self.ends.connect_source()?;
        }
        Ok(())
    }

    pub fn target_nodes(&mut self) -> &mut [Connection] {
        self.target.nodes()
    }

    /// How many keys each database of the source has that has any.
    pub fn source_sizes(&mut self) -> Result<BTreeMap<i64, u64>, Failure> {
        self.source.sizes().map_err(|error| self.ends.at_source(&error))
    }

    /// The databases of the target that have keys.
    pub fn target_databases(&mut self) -> Result<BTreeSet<i64>, Failure> {
        self.target.databases().map_err(|error| self.ends.at_target(&error))
    }

    /// Returns the next cursor and a page of the source's keys.
    pub fn scan_source(
        &mut self,
        database: i64,
        page: Page<'_>,
    ) -> Result<(u64, Vec<Vec<u8>>), Failure> {
        let selected = self.source.select(database);
        selected.and_then(|()| self.source.scan(page)).map_err(|error| self.ends.at_source(&error))
    }

    /// Returns those keys of the last page of the source whose sliding expiry may have been renewed since a time.
    pub fn renewed(&mut self, keys: Vec<Vec<u8>>, since: Instant) -> Result<Vec<Vec<u8>>, Failure> {
        self.source.renewed(keys, since).map_err(|error| self.ends.at_source(&error))
    }

    /// Removes those keys from a page of a target's node that the source does not have. Returns the next cursor.
    pub fn prune(
        &mut self,
        database: i64,
        node: usize,
        page: Page<'_>,
        copying: &Copying<'_>,
    ) -> Result<u64, Failure> {
        let is_at_source = self.select(database)?;
        let (next, mut keys) = scan(&mut self.target.nodes()[node], page)
            .map_err(|error| self.ends.at_target(&error))?;
        keys.retain(|key| !is_internal(key));
        if is_at_source {
            keys = self.source.missing(keys).map_err(|error| self.ends.at_source(&error))?;
        }
        write(&mut self.target, &self.ends, &removals(keys), copying)?;
        Ok(next)
    }

    /// Makes these keys at the target what they are at the source.
    pub fn copy(
        &mut self,
        database: i64,
        keys: &[Vec<u8>],
        copying: &Copying<'_>,
    ) -> Result<(), Failure> {
        if !self.select(database)? {
            return write(&mut self.target, &self.ends, &removals(keys.to_vec()), copying);
        }
        for items in self.source.read(keys) {
            let items = items.map_err(|error| self.ends.at_source(&error))?;
            write(&mut self.target, &self.ends, &items, copying)?;
        }
        Ok(())
    }

    /// Replaces the target's functions if the source has others than before.
    pub fn copy_functions(&mut self) -> Result<(), Failure> {
        let dumped = functions(self.source.connection());
        let Some(payload) = dumped.map_err(|error| self.ends.at_source(&error))? else {
            return Ok(());
        };
        if self.functions.as_ref() == Some(&payload) {
            return Ok(());
        }
        for node in self.target.nodes() {
            match node.call(&[b"FUNCTION", b"RESTORE", &payload, b"FLUSH"]) {
                Ok(_) => {}
                Err(error) if payload.len() == NO_FUNCTIONS_BYTES && is_disabled(&error) => {}
                Err(error) => return Err(self.ends.refusal("the functions", &error)),
            }
        }
        self.functions = Some(payload);
        Ok(())
    }

    /// Fails for good if the source has begun to follow a server. If that is the target, the two would undo writes.
    pub fn check_source(&mut self) -> Result<(), Failure> {
        if is_importing(self.source.connection()).map_err(|error| self.ends.at_source(&error))? {
            return Err(Failure::Permanent("the source has begun to follow a server".to_owned()));
        }
        Ok(())
    }

    /// Checks that the target has had no failover, which may lose writes without closing a connection. Returns how many
    /// keys it has evicted since the last call.
    pub fn check_target(&mut self) -> Result<u64, Failure> {
        let at_target = |error| self.ends.at_target(&error);
        let now = primaries(&mut self.target, self.ends.target.current()).map_err(at_target)?;
        let is_same = |before: &[Partition]| {
            before.len() == now.len() && before.iter().zip(&now).all(|(a, b)| a.has_same_primary(b))
        };
        let routes = self.target.partitions();
        if !is_same(&self.primaries) || !(routes.is_empty() || is_same(routes)) {
            return Err(Failure::Target("its cluster has other primaries now".to_owned()));
        }
        let evicted = evicted(&mut self.target).map_err(at_target)?;
        Ok(evicted.saturating_sub(std::mem::replace(&mut self.evicted, evicted)))
    }

    /// Selects a database on both sides. Returns false if the source has no database of that number.
    fn select(&mut self, database: i64) -> Result<bool, Failure> {
        let selected = self.target.select(database);
        selected.map_err(|error| self.ends.refusal(&format!("database {database}"), &error))?;
        match self.source.select(database) {
            Ok(()) => Ok(true),
            Err(error) if error.code() == Some("ERR") => Ok(false),
            Err(error) => Err(self.ends.at_source(&error)),
        }
    }
}

impl Ends {
    fn connect_source(&mut self) -> Result<Dumper, Failure> {
        self.source.connect(|it, _, _| Dumper::new(it, Clock::Absolute)).map_err(Failure::Source)
    }

    fn at_source(&self, error: &Error) -> Failure {
        let reason = describe(&self.source.current().to_string(), error);
        if is_permanent(error) { Failure::Permanent(reason) } else { Failure::Source(reason) }
    }

    fn at_target(&self, error: &Error) -> Failure {
        let reason = describe(&self.target.current().to_string(), error);
        if is_permanent(error) { Failure::Permanent(reason) } else { Failure::Target(reason) }
    }

    /// Works like `at_target`, but a permanent failure names what was refused.
    fn refusal(&self, subject: &str, error: &Error) -> Failure {
        let hint = if error.code() == Some("OOM") { " (raise the target's maxmemory)" } else { "" };
        match self.at_target(error) {
            Failure::Permanent(reason) => {
                Failure::Permanent(format!("the target refused {subject}: {reason}{hint}"))
            }
            passing => passing,
        }
    }
}

pub fn has_functions(server: &mut Connection) -> Result<bool, Error> {
    Ok(functions(server)?.is_some_and(|payload| payload.len() > NO_FUNCTIONS_BYTES))
}

/// The reply of FUNCTION DUMP, or None if the command is disabled.
fn functions(server: &mut Connection) -> Result<Option<Vec<u8>>, Error> {
    match server.call(&[b"FUNCTION", b"DUMP"]) {
        Err(error) if is_disabled(&error) => Ok(None),
        reply => bytes(reply?).map(Some),
    }
}

fn write(
    target: &mut Restorer,
    ends: &Ends,
    items: &[Item],
    copying: &Copying<'_>,
) -> Result<(), Failure> {
    let (mut counts, mut skipped) = (Counts::default(), Vec::new());
    let outcomes = target.write(items).map_err(|error| ends.at_target(&error))?;
    for (Item { key, content }, outcome) in items.iter().zip(outcomes) {
        match outcome {
            Outcome::Copied { is_stripped } => {
                counts.copied += 1;
                counts.stripped += u64::from(is_stripped);
                counts.sliding +=
                    u64::from(content.as_ref().is_some_and(|it| slides(&it.metadata)));
            }
            Outcome::Removed { existed } => counts.removed += u64::from(existed),
            Outcome::Unsupported(_) if copying.skips_unsupported => skipped.push(key.clone()),
            Outcome::Unsupported(reason) => {
                return Err(Failure::Permanent(format!("'{}': {reason}", shown(key))));
            }
            Outcome::Refused(error) => {
                return Err(ends.refusal(&format!("the key '{}'", shown(key)), &error));
            }
            Outcome::Kept => return Err(ends.at_target(&Error::Unexpected)),
        }
    }
    counts.skipped = skipped.len() as u64;
    (copying.on_written)(counts);
    if skipped.is_empty() {
        return Ok(());
    }
    // The target may have an earlier value of such a key.
    write(target, ends, &removals(skipped), copying)
}

fn removals(keys: Vec<Vec<u8>>) -> Vec<Item> {
    keys.into_iter().map(|key| Item { key, content: None }).collect()
}

fn primaries(target: &mut Restorer, endpoint: &Endpoint) -> Result<Vec<Partition>, Error> {
    let kind = target.kind();
    partitions(&mut target.nodes()[0], kind, endpoint)
}

fn evicted(target: &mut Restorer) -> Result<u64, Error> {
    let of_node = |node: &mut Connection| {
        Ok(info_number(&node.info("stats")?, "evicted_keys").map_or(0, i64::unsigned_abs))
    };
    target.nodes().iter_mut().map(of_node).sum()
}

/// Other errors pass, such as those of a server that is loading or of a cluster during a failover.
fn is_permanent(error: &Error) -> bool {
    matches!(error, Error::Unexpected) || matches!(error.code(), Some("ERR" | "NOPERM" | "OOM"))
}

fn is_disabled(error: &Error) -> bool {
    matches!(error, Error::Refused(text) if text.starts_with("ERR unknown command"))
}
