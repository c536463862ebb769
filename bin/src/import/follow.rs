//! This module implements `ringlane import --follow`. It runs a follower for the source, or for each primary of a Redis
//! Cluster, until a signal arrives or one of them fails.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Endpoint, Error, Login};
use ringlane_command::dump::file::Flavour;

use super::compare::{self, Follows, Verdict};
use super::failure::Failure;
use super::follower::{Follower, Progress, Scope, wait_to_retry};
use super::link::check_source;
use super::mode::{ImportMode, RENEW_INTERVAL};
use super::restore::Restorer;
use super::stall::{OnStall, STALL_AFTER};
use super::target::Target;
use super::topology::Partition;
use super::unsupported::Skipped;
use super::{Import, POLL_INTERVAL, QUESTION_MAX, describe, info_number, lock, silence, spawn};
use crate::address::Address;
use crate::signals::Signals;

/// The target is in step once it is at most this far behind.
const LAG_MAX: Duration = Duration::from_secs(1);
/// How long the import waits after a signal for writes that the source has acknowledged but not yet sent.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// The import fails when this many copies in a row have ended with `Failure::Unconfirmed`.
const UNCONFIRMED_COPIES_MAX: u32 = 5;

const COMPLETE: &str = "the target has every write from before the signal, so it is safe to switch if the writes had stopped\n";
const UNCONFIRMED: &str = "the target may lack the last writes, because it is behind, the source has not answered INFO, \
    or the source has lost its own primary; to be sure, run the import again with --flush\n";

/// What a follower tells the main thread.
#[derive(Default)]
struct Status {
    /// The server that it is connected to and the offset that it has applied, while it has a link and a copy.
    applied: Option<(Endpoint, i64)>,
    flavour: Option<Flavour>,
    skipped_keys: u64,
    /// A link has ended since the main thread last looked, which may have been before a whole new copy.
    has_broken: bool,
}

struct Running {
    status: Arc<Mutex<Status>>,
    /// Returns a line for the summary.
    thread: JoinHandle<Result<(String, Follower), String>>,
}

impl Running {
    fn applied(&self) -> Option<(Endpoint, i64)> {
        lock(&self.status).applied.clone()
    }
}

pub fn run(import: &Import) -> Result<String, String> {
    let (source, target) = (import.source()?, import.target()?);
    let (mut from, mut to) = import.connect_both()?;
    let partitions = partitions(&mut from, &source, &import.from)?;
    import.check_empty(&mut to)?;
    import.check_capacity()?;
    drop((from, to));
    let signals = Signals::block();
    let mut mode = ImportMode::begin(import.target()?)?;
    let (stop, mut all) = (Arc::new(AtomicBool::new(false)), Vec::new());
    let started = partitions.into_iter().try_for_each(|partition| {
        let nodes = partition
            .as_ref()
            .map_or(vec![source.endpoint.clone()], |it| it.nodes().cloned().collect());
        let scope = Scope { partition, has_functions: all.is_empty(), is_empty: !import.flush };
        let mut target = Target::importing(import.connect_target()?)?;
        let skips = import.skips_unsupported;
        target.skip_unsupported(move || skips);
        target.keep_witnesses();
        let follower = Follower::new(target, scope, std::env::temp_dir(), Arc::clone(&stop));
        let status = Arc::new(Mutex::new(Status::default()));
        let (login, shared, stop) = (source.login.clone(), Arc::clone(&status), Arc::clone(&stop));
        let thread =
            spawn("import", move || follow(follower, &nodes, login.as_ref(), &shared, &stop))?;
        all.push(Running { status, thread });
        Ok::<(), String>(())
    });
    let is_complete = started.is_ok() && {
        watch(&all, &signals, &mut mode, source.login.as_ref());
        catch_up(&all, source.login.as_ref())
    };
    let mut followers = Followers { all: &all, login: source.login.as_ref(), signals: &signals };
    let verdict = is_complete.then(|| followers.compare(&source.endpoint, &target));
    mode.set_flavour(flavour(&all));
    // The follower that ended first has the cause of a failure.
    all.sort_by_cached_key(|running| !running.thread.is_finished());
    stop.store(true, Ordering::Relaxed);
    let results: Vec<_> =
        all.into_iter().map(|it| it.thread.join().expect("a follower does not panic")).collect();
    started?;
    let (summary, followers): (String, Vec<Follower>) =
        results.into_iter().collect::<Result<_, _>>()?;
    let verdict = match verdict {
        None => return Ok(summary + UNCONFIRMED),
        Some(Verdict::Unreadable(reason)) => check_witnesses(followers, &reason),
        Some(verdict) => verdict,
    };
    match verdict {
        Verdict::Equal(extent) => {
            eprintln!("ringlane: {extent}");
            Ok(summary + COMPLETE)
        }
        Verdict::Differs(what) => Err(compare::difference(&what)),
        Verdict::Unreadable(reason) | Verdict::Unknown(reason) => {
            Ok(summary + &compare::unchecked(&reason))
        }
    }
}

struct Followers<'a> {
    all: &'a [Running],
    login: Option<&'a Login>,
    signals: &'a Signals,
}

impl Followers<'_> {
    fn compare(&mut self, source: &Endpoint, target: &Address) -> Verdict {
        let open = |node: &Endpoint, login| Restorer::new(silence::open(node, login)?, node, login);
        // The node that was named may have failed since.
        let source = self.all.iter().find_map(Running::applied).map_or(source.clone(), |it| it.0);
        match (open(&source, self.login), open(&target.endpoint, target.login.as_ref())) {
            (Ok(source), Ok(target)) => compare::run(source, target, self),
            (Err(error), _) => compare::of_source(error),
            (_, Err(error)) => compare::of_target(error),
        }
    }
}

impl Follows for Followers<'_> {
    fn catch_up(&mut self) -> Result<(), String> {
        let is_complete = catch_up(self.all, self.login);
        is_complete.then_some(()).ok_or_else(|| "it has fallen behind again".to_owned())
    }

    fn is_interrupted(&mut self) -> bool {
        self.signals.wait_for_end(Some(Instant::now()))
    }

    fn skipped_keys(&self) -> u64 {
        self.all.iter().map(|it| lock(&it.status).skipped_keys).sum()
    }
}

/// Checks the target against what it was sent, because the source cannot be read for this reason.
fn check_witnesses(followers: Vec<Follower>, reason: &str) -> Verdict {
    if followers.iter().any(Follower::has_lost_all_witnesses) {
        return Verdict::Unknown(format!(
            "{reason}, and its last commands have left no sample of the copied keys"
        ));
    }
    for mut follower in followers {
        match follower.missing_witness() {
            Ok(None) => {}
            Ok(Some(key)) => return Verdict::Differs(format!("the target has lost the key {key}")),
            Err(failure) => return Verdict::Unknown(failure.to_string()),
        }
    }
    Verdict::Equal(format!(
        "{reason}, so the target was checked against a sample of the copied keys"
    ))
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
    status: &Mutex<Status>,
    stop: &AtomicBool,
) -> Result<(String, Follower), String> {
    let (mut index, mut has_begun, mut last_reason) = (0, false, None);
    let (mut unconfirmed_copies, mut skipped) = (0, Skipped::default());
    loop {
        let (node, attempted_at) = (&nodes[index], Instant::now());
        let (mut was_linked, mut is_copying) = (false, false);
        let result =
            follower.follow(node.clone(), login.cloned(), printing(node), &mut |progress| {
                (has_begun, was_linked, last_reason) = (true, true, None);
                match progress {
                    Progress::Copying => {
                        is_copying = true;
                        eprintln!("ringlane: receiving a full copy from {node}");
                    }
                    Progress::Copied(flavour) => {
                        (is_copying, unconfirmed_copies) = (false, 0);
                        lock(status).flavour = Some(flavour);
                    }
                    Progress::Applied(offset, now_skipped) => {
                        if std::mem::replace(&mut skipped, now_skipped) == Skipped::default()
                            && let Some(summary) = skipped.summary()
                        {
                            eprintln!("ringlane: so far, {summary}");
                        }
                        lock(status).skipped_keys = skipped.keys;
                        lock(status).applied = Some((node.clone(), offset));
                    }
                }
            });
        lock(status).applied = None;
        lock(status).has_broken = true;
        unconfirmed_copies +=
            u32::from(is_copying && matches!(result, Err(Failure::Unconfirmed(_))));
        let reason = match result {
            Ok(()) => None,
            Err(Failure::Source(reason)) if has_begun => {
                let text = format!("the link to {node} is down: {reason}; reconnecting");
                index = (index + usize::from(!was_linked)) % nodes.len();
                Some((reason, text))
            }
            Err(Failure::Unconfirmed(reason)) if unconfirmed_copies < UNCONFIRMED_COPIES_MAX => {
                let text = format!(
                    "{reason}; the target is out of step, and gets a new full copy from {node} once it is ready"
                );
                Some((reason, text))
            }
            Err(failure) => return Err(format!("the import from {node} failed: {failure}")),
        };
        if let Some((reason, text)) = reason
            && last_reason.replace(reason) != last_reason
        {
            eprintln!("ringlane: {text}");
        }
        if !wait_to_retry(attempted_at, stop) {
            let offset = follower
                .offset()
                .ok_or_else(|| format!("interrupted before the copy from {node} was complete"))?;
            let warning =
                last_reason.map_or("", |_| "; the link was down, so later writes are missing");
            let skipped = skipped.summary().map_or_default(|it| format!("; {it}"));
            let line = format!("stopped following {node} at offset {offset}{warning}{skipped}\n");
            return Ok((line, follower));
        }
    }
}

fn printing(node: &Endpoint) -> OnStall {
    let node = node.to_string();
    Arc::new(move |reason| match reason {
        Some(reason) => eprintln!("ringlane: the import from {node} makes no progress: {reason}"),
        None => eprintln!("ringlane: the import from {node} continues"),
    })
}

/// The kind of the source, once a copy is complete.
fn flavour(all: &[Running]) -> Option<Flavour> {
    all.iter().find_map(|it| lock(&it.status).flavour)
}

/// Prints a line whenever the target comes into step, and its lag before that, until a signal arrives or a follower ends.
fn watch(all: &[Running], signals: &Signals, mode: &mut ImportMode, login: Option<&Login>) {
    let (mut renewed_at, mut is_in_step) = (Instant::now(), false);
    let mut lag_shown_at = Instant::now();
    // The offsets that the sources had at a recent moment.
    let mut goals: Option<(Vec<Option<i64>>, Instant)> = None;
    while !signals.wait_for_end(Some(Instant::now() + POLL_INTERVAL))
        && !all.iter().any(|it| it.thread.is_finished())
    {
        if mode.set_flavour(flavour(all)) || renewed_at.elapsed() >= RENEW_INTERVAL {
            if let Err(error) = mode.renew() {
                eprintln!("ringlane: {error}");
            }
            renewed_at = Instant::now();
        }
        let applied = all.iter().map(Running::applied).collect::<Option<Vec<_>>>();
        let broken =
            all.iter().filter(|it| std::mem::take(&mut lock(&it.status).has_broken)).count();
        let Some(applied) = applied.filter(|_| broken == 0) else {
            (goals, is_in_step, lag_shown_at) = (None, false, Instant::now());
            continue;
        };
        if is_in_step {
            continue;
        }
        goals.take_if(|(_, asked_at)| asked_at.elapsed() > LAG_MAX);
        let (offsets, _) = goals.get_or_insert_with(|| {
            (applied.iter().map(|(node, _)| goal(node, login)).collect(), Instant::now())
        });
        let lag_bytes: Option<i64> = applied
            .iter()
            .zip(offsets)
            .map(|((_, offset), goal)| goal.map(|goal| goal.saturating_sub(*offset).max(0)))
            .try_fold(0, |sum: i64, lag| Some(sum.saturating_add(lag?)));
        is_in_step = lag_bytes == Some(0);
        if let Some(bytes @ 1..) = lag_bytes
            && lag_shown_at.elapsed() >= STALL_AFTER
        {
            eprintln!(
                "ringlane: the target is {bytes} bytes behind the source; if that grows, the source takes writes \
                 faster than the target applies them"
            );
            lag_shown_at = Instant::now();
        }
        if is_in_step {
            // The import continues even if nobody reads its output.
            let _ = writeln!(
                std::io::stdout(),
                "in step with the source; to finish, stop the writes to it and press Ctrl-C"
            );
        }
    }
}

/// Waits until the target has the writes that the sources have accepted so far. Returns whether that is certain.
fn catch_up(all: &[Running], login: Option<&Login>) -> bool {
    let deadline = Instant::now() + CATCH_UP_MAX;
    let may_wait = || Instant::now() < deadline && !all.iter().any(|it| it.thread.is_finished());
    let reaches_source = |running: &&Running| {
        let info = running.applied().and_then(|(node, _)| replication_info(&node, login).ok());
        let goal = info.as_ref().and_then(|it| info_number(it, "master_repl_offset"));
        let is_behind = || Some(running.applied()?.1 < goal?);
        while may_wait() && is_behind() == Some(true) {
            std::thread::sleep(POLL_INTERVAL);
        }
        // A source that is a replica may itself lack writes.
        is_behind() == Some(false) && info.is_some_and(|it| !it.contains("master_link_status:down"))
    };
    all.iter().take_while(|_| may_wait()).filter(reaches_source).count() == all.len()
}

/// The offset that a source has now, or None if it does not reply. If it refuses to tell, any offset will do.
fn goal(node: &Endpoint, login: Option<&Login>) -> Option<i64> {
    match replication_info(node, login) {
        Ok(info) => info_number(&info, "master_repl_offset").or(Some(0)),
        Err(Error::Refused(_)) => Some(0),
        Err(Error::Io(_) | Error::Malformed | Error::Unexpected) => None,
    }
}

fn replication_info(node: &Endpoint, login: Option<&Login>) -> Result<String, Error> {
    Connection::open(node, login, QUESTION_MAX)?.info("replication")
}
