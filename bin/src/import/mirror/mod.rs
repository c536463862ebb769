//! This module implements `ringlane import --follow` for a Ringlane source. The source names the keys that change, as it
//! does for client-side caching, and each of them is copied again. Whenever changes may have been missed, all keys
//! are compared.
//!
//! ```text
//! source ─▶ listener ─▶ changes ─▶ copier ─▶ target
//!              └─────▶ status ◀──────┘
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `listener` | the thread that learns which keys have changed, and up to when that is known |
//! | `changes` | the keys that wait to be copied |
//! | `copier` | the thread that decides what to copy next, and when the target is in step |
//! | `link` | copying and removing keys and functions over one pair of connections |
//! | `nodes` | connecting to any node of a cluster |
//! | `status` | the lag and the progress, and the lines that report them |

mod changes;
mod copier;
mod link;
mod listener;
mod nodes;
mod status;

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Error, bytes, elements};

use self::changes::Changes;
use self::copier::Copier;
use self::link::{Link, has_functions};
use self::listener::Listener;
use self::nodes::Nodes;
use self::status::{Reporter, Status};
use super::compare::{self, Follows, Verdict};
use super::topology::Kind;
use super::{Import, POLL_INTERVAL, describe, lock, spawn};
use crate::address::without_password;
use crate::signals::Signals;

/// How long the import waits after a signal while it makes no progress.
const STALL_MAX: Duration = Duration::from_secs(10);
/// How many full comparisons may begin after a signal. More are needed only if the writes have not stopped.
const LAST_COMPARISONS_MAX: u64 = 3;
/// A lane port owns the slots of so many keys only if there is no other lane.
const PROBE_KEYS: usize = 64;

/// What the threads share.
#[derive(Default)]
struct Shared {
    changes: Mutex<Changes>,
    status: Mutex<Status>,
}

pub fn run(import: &Import) -> Result<String, String> {
    check_servers(import)?;
    import.check_capacity()?;
    let (mut source, mut target) = (Nodes::new(import.source()?), Nodes::new(import.target()?));
    let name = source.current().to_string();
    let mut link = Link::open(source.clone(), target.clone())?;
    if !import.flush {
        link.target_nodes().iter_mut().try_for_each(|node| check_unused(import, node))?;
    }
    // They learn of the other nodes now, because the named ones may have failed by the final comparison.
    for nodes in [&mut source, &mut target] {
        nodes.connect(|_, _, _| Ok(()))?;
    }
    let signals = Signals::block();
    let shared = Arc::new(Shared::default());
    let listener = Listener::open(source.clone(), Arc::clone(&shared))?;
    spawn("import-listener", move || listener.run())?;
    let copier = Copier::new(import, Arc::clone(&shared));
    let copier = spawn("import", move || copier.run(link))?;
    let mut reporter = Reporter::new();
    while !signals.wait_for_end(Some(Instant::now() + POLL_INTERVAL)) && !copier.is_finished() {
        reporter.report(&shared);
    }
    if !copier.is_finished() && lock(&shared.status).synced_at.is_none() {
        return Err(format!("interrupted before the copy from {name} was complete"));
    }
    // The threads end with the process, so one that waits for a server does not delay that.
    let mut ending = Ending { shared: &shared, copier: &copier, signals: &signals, reporter };
    let verdict = ending.finish(&mut source, &mut target).map_err(|reason| {
        format!("stopped following {name}, but {}: {reason}", lock(&shared.status).missing())
    })?;
    let result = copier.join().expect("the copier does not panic");
    result.map_err(|reason| format!("the import from {name} failed: {reason}"))?;
    let status = lock(&shared.status);
    if let Some(evictions) = status.evictions() {
        return Err(format!("stopped following {name}, but {evictions}"));
    }
    match verdict {
        Verdict::Equal(extent) => {
            eprintln!("ringlane: {extent}");
            Ok(format!(
                "stopped following {name}; the target has every write from before the signal, so it is safe to \
                 switch if the writes had stopped ({})\n",
                status.counts
            ))
        }
        Verdict::Differs(what) => Err(compare::difference(&what)),
        Verdict::Unreadable(reason) | Verdict::Unknown(reason) => {
            Ok(format!("stopped following {name}; {}", compare::unchecked(&reason)))
        }
    }
}

/// The import after a signal.
struct Ending<'a> {
    shared: &'a Shared,
    copier: &'a JoinHandle<Result<(), String>>,
    signals: &'a Signals,
    reporter: Reporter,
}

impl Ending<'_> {
    /// Compares the two sides, and waits until the copier has ended. The error is the reason for giving up.
    fn finish(&mut self, source: &mut Nodes, target: &mut Nodes) -> Result<Verdict, String> {
        self.catch_up()?;
        let verdict = if self.copier.is_finished() || lock(&self.shared.status).evicted > 0 {
            Verdict::Unknown("the import has failed".to_owned())
        } else {
            match (source.restorer(), target.restorer()) {
                (Ok(source), Ok(target)) => compare::run(source, target, self),
                (Err(reason), _) | (_, Err(reason)) => Verdict::Unknown(reason),
            }
        };
        lock(&self.shared.status).goal = Some(Instant::now());
        self.wait_until(|_| false).map(|()| verdict)
    }

    /// Waits until the copier has ended, or its status is as wanted.
    fn wait_until(&mut self, is_done: impl Fn(&Status) -> bool) -> Result<(), String> {
        let (began_at, comparisons) = (Instant::now(), lock(&self.shared.status).comparisons);
        while !self.copier.is_finished() && !is_done(&lock(&self.shared.status)) {
            if self.signals.wait_for_end(Some(Instant::now() + POLL_INTERVAL)) {
                return Err("a second signal has arrived".to_owned());
            }
            self.reporter.report(self.shared);
            let status = lock(&self.shared.status);
            if status.progressed_at.map_or(began_at, |at| at.max(began_at)).elapsed() > STALL_MAX {
                return Err(status.failure().unwrap_or("a server does not respond").to_owned());
            }
            if status.comparisons - comparisons > LAST_COMPARISONS_MAX {
                return Err(status.failure().unwrap_or(status.comparison_reason).to_owned());
            }
        }
        Ok(())
    }
}

impl Follows for Ending<'_> {
    fn catch_up(&mut self) -> Result<(), String> {
        let now = Instant::now();
        self.wait_until(|status| status.synced_at >= Some(now))
    }

    fn is_interrupted(&mut self) -> bool {
        self.signals.wait_for_end(Some(Instant::now()))
    }

    fn skipped_keys(&self) -> u64 {
        lock(&self.shared.status).counts.skipped
    }
}

/// Refuses addresses with which the target could not become equal to the source.
fn check_servers(import: &Import) -> Result<(), String> {
    let (mut source, mut target) = import.connect_both()?;
    for (url, server) in [(&import.from, &mut source), (&import.to, &mut target)] {
        if is_lane_port(server).map_err(|error| describe(url, &error))? {
            return Err(format!(
                "{} is a lane port, which has only some of the keys; name the main port of a node",
                without_password(url)
            ));
        }
    }
    if is_importing(&mut source).map_err(|error| describe(&import.from, &error))? {
        // If it follows the target, older values would come back and replace newer ones.
        return Err(format!(
            "{} is still following another server; end that first, with REPLICAOF NO ONE or by stopping its \
             import, or send CONFIG SET import-mode no if none is running",
            without_password(&import.from)
        ));
    }
    Ok(())
}

fn is_lane_port(server: &mut Connection) -> Result<bool, Error> {
    if !Kind::of(server)?.is_ringlane {
        return Ok(false);
    }
    let keys: Vec<String> = (0..PROBE_KEYS).map(|it| format!("ringlane:import:{it}")).collect();
    let words: Vec<&[u8]> = std::iter::once("EXISTS")
        .chain(keys.iter().map(String::as_str))
        .map(str::as_bytes)
        .collect();
    match server.call(&words) {
        Ok(_) => Ok(false),
        Err(error @ Error::Refused(_)) => Ok(matches!(error.code(), Some("MOVED" | "CROSSSLOT"))),
        Err(error) => Err(error),
    }
}

fn is_importing(server: &mut Connection) -> Result<bool, Error> {
    if server.info("replication")?.contains("master_link_status:") {
        return Ok(true);
    }
    match server.call(&[b"CONFIG", b"GET", b"import-mode"]) {
        Ok(reply) => {
            Ok(elements(reply)?.pop().map(bytes).transpose()?.is_some_and(|it| it == b"yes"))
        }
        Err(Error::Refused(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Refuses a target that has keys or functions, because the import would remove them.
fn check_unused(import: &Import, target: &mut Connection) -> Result<(), String> {
    import.check_empty(target)?;
    if has_functions(target).map_err(|error| describe(&import.to, &error))? {
        return Err(format!(
            "{} already has functions, and this import needs an empty target; add --flush to remove them",
            without_password(&import.to)
        ));
    }
    Ok(())
}
