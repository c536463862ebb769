//! This module implements `ringlane import --follow`. It runs a follower for the source, or for each primary of a Redis
//! Cluster, until a signal arrives or one of them fails.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Endpoint, Error, Login};

use super::failure::Failure;
use super::follower::{Follower, Progress, Scope, wait_to_retry};
use super::link::check_source;
use super::mode::ImportMode;
use super::target::Target;
use super::topology::Partition;
use super::{Import, POLL_INTERVAL, QUESTION_MAX, describe, info_number, lock, spawn};
use crate::address::Address;
use crate::signals::Signals;

/// The target is in step once it is at most this far behind.
const LAG_MAX: Duration = Duration::from_secs(1);
/// How long the import waits after a signal for writes that the source has acknowledged but not yet sent.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// How often import mode is turned on again, for nodes that have joined or restarted.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);

/// The server that a follower is connected to and the offset that it has applied, while it has a link and a copy.
type Applied = Mutex<Option<(Endpoint, i64)>>;

struct Running {
    applied: Arc<Applied>,
    /// Returns a line for the summary.
    thread: JoinHandle<Result<String, String>>,
}

pub fn run(import: &Import) -> Result<String, String> {
    if !import.chosen_databases()?.is_empty() {
        return Err(
            "--follow copies all databases; remove the database from the address".to_owned()
        );
    }
    let source = import.source()?;
    let (mut from, mut to) = import.connect_both()?;
    let partitions = partitions(&mut from, &source, &import.from)?;
    import.check_empty(&mut to)?;
    drop((from, to));
    let signals = Signals::block();
    let mut mode = ImportMode::begin(import.target()?)?;
    let (stop, mut all) = (Arc::new(AtomicBool::new(false)), Vec::new());
    let started = partitions.into_iter().try_for_each(|partition| {
        let nodes = partition
            .as_ref()
            .map_or(vec![source.endpoint.clone()], |it| it.nodes().cloned().collect());
        let scope = Scope { partition, has_functions: all.is_empty(), is_empty: !import.flush };
        let follower = Follower::new(
            Target::importing(import.connect_target()?)?,
            scope,
            std::env::temp_dir(),
            Arc::clone(&stop),
        );
        let applied = Arc::new(Applied::default());
        let (login, shared, stop) = (source.login.clone(), Arc::clone(&applied), Arc::clone(&stop));
        let thread =
            spawn("import", move || follow(follower, &nodes, login.as_ref(), &shared, &stop))?;
        all.push(Running { applied, thread });
        Ok::<(), String>(())
    });
    if started.is_ok() {
        watch(&all, &signals, &mut mode, source.login.as_ref());
        catch_up(&all, source.login.as_ref());
    }
    // The follower that ended first has the cause of a failure.
    all.sort_by_cached_key(|running| !running.thread.is_finished());
    stop.store(true, Ordering::Relaxed);
    let results: Vec<_> =
        all.into_iter().map(|it| it.thread.join().expect("a follower does not panic")).collect();
    started?;
    results.into_iter().collect()
}

/// Returns the primaries of a cluster, or a single None for a standalone server.
fn partitions(
    server: &mut Connection,
    source: &Address,
    url: &str,
) -> Result<Vec<Option<Partition>>, String> {
    let info = match server.info("default") {
        Ok(info) => info,
        Err(error) if matches!(error.code(), Some("ERR" | "NOPERM")) => String::new(),
        Err(error) => return Err(describe(url, &error)),
    };
    check_source(&info)?;
    let is_cluster = info_number(&info, "cluster_enabled").map(|enabled| enabled == 1);
    if is_cluster == Some(false) {
        return Ok(vec![None]);
    }
    match Partition::all(server, &source.endpoint) {
        Ok(all) if all.is_empty() => {
            Err(format!("the cluster of {} has no slots assigned", source.endpoint))
        }
        Ok(all) => Ok(all.into_iter().map(Some).collect()),
        Err(Error::Refused(_)) if is_cluster.is_none() => {
            eprintln!(
                "ringlane: {} refuses INFO and CLUSTER SLOTS, so it is followed as a standalone server",
                source.endpoint
            );
            Ok(vec![None])
        }
        Err(error) => Err(describe(url, &error)),
    }
}

/// Follows the first of `nodes`. If it cannot be reached later, the others are tried in turn: they are its replicas,
/// which serve the same stream, and one of which takes over.
fn follow(
    mut follower: Follower,
    nodes: &[Endpoint],
    login: Option<&Login>,
    applied: &Applied,
    stop: &AtomicBool,
) -> Result<String, String> {
    let (mut index, mut has_begun, mut last_reason) = (0, false, None);
    loop {
        let (node, attempted_at, mut was_linked) = (&nodes[index], Instant::now(), false);
        let result = follower.follow(node.clone(), login.cloned(), &mut |progress| {
            (has_begun, was_linked, last_reason) = (true, true, None);
            match progress {
                Progress::Copying => eprintln!("ringlane: receiving a full copy from {node}"),
                Progress::Applied(offset) => *lock(applied) = Some((node.clone(), offset)),
            }
        });
        *lock(applied) = None;
        match result {
            Ok(()) => {}
            Err(Failure::Source(reason)) if has_begun => {
                if last_reason.as_ref() != Some(&reason) {
                    eprintln!("ringlane: the link to {node} is down: {reason}; reconnecting");
                }
                last_reason = Some(reason);
                index = (index + usize::from(!was_linked)) % nodes.len();
            }
            Err(failure) => return Err(format!("the import from {node} failed: {failure}")),
        }
        if !wait_to_retry(attempted_at, stop) {
            let offset = follower
                .offset()
                .ok_or_else(|| format!("interrupted before the copy from {node} was complete"))?;
            let warning =
                last_reason.map_or("", |_| "; the link was down, so later writes are missing");
            return Ok(format!("stopped following {node} at offset {offset}{warning}\n"));
        }
    }
}

/// Prints a line whenever the target comes into step, until a signal arrives or a follower ends.
fn watch(all: &[Running], signals: &Signals, mode: &mut ImportMode, login: Option<&Login>) {
    let (mut renewed_at, mut is_in_step) = (Instant::now(), false);
    // The offsets that the sources had at a recent moment.
    let mut goals: Option<(Vec<Option<i64>>, Instant)> = None;
    while signals.wait(Some(Instant::now() + POLL_INTERVAL)).is_none()
        && !all.iter().any(|it| it.thread.is_finished())
    {
        if renewed_at.elapsed() >= RENEW_INTERVAL {
            if let Err(error) = mode.renew() {
                eprintln!("ringlane: {error}");
            }
            renewed_at = Instant::now();
        }
        let Some(applied) =
            all.iter().map(|it| lock(&it.applied).clone()).collect::<Option<Vec<_>>>()
        else {
            (goals, is_in_step) = (None, false);
            continue;
        };
        if is_in_step {
            continue;
        }
        goals.take_if(|(_, asked_at)| asked_at.elapsed() > LAG_MAX);
        let (offsets, _) = goals.get_or_insert_with(|| {
            (applied.iter().map(|(node, _)| goal(node, login)).collect(), Instant::now())
        });
        is_in_step = applied
            .iter()
            .zip(offsets)
            .all(|((_, offset), goal)| goal.is_some_and(|goal| *offset >= goal));
        if is_in_step {
            // The import continues even if nobody reads its output.
            let _ = writeln!(
                std::io::stdout(),
                "in step with the source; to finish, stop the writes to it and press Ctrl-C"
            );
        }
    }
}

/// Waits until the target has the writes that the sources have accepted so far.
fn catch_up(all: &[Running], login: Option<&Login>) {
    let deadline = Instant::now() + CATCH_UP_MAX;
    let may_wait = || Instant::now() < deadline && !all.iter().any(|it| it.thread.is_finished());
    for running in all.iter().take_while(|_| may_wait()) {
        let Some((node, _)) = lock(&running.applied).clone() else { continue };
        let Some(goal) = goal(&node, login) else { continue };
        while may_wait()
            && lock(&running.applied).as_ref().is_some_and(|(_, offset)| *offset < goal)
        {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The offset that a source has now, or None if it does not reply. If it refuses to tell, any offset will do.
fn goal(node: &Endpoint, login: Option<&Login>) -> Option<i64> {
    match Connection::open(node, login, QUESTION_MAX).and_then(|mut it| it.info("replication")) {
        Ok(info) => info_number(&info, "master_repl_offset").or(Some(0)),
        Err(Error::Refused(_)) => Some(0),
        Err(Error::Io(_) | Error::Malformed | Error::Unexpected) => None,
    }
}
