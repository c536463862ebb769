//! This module implements the commands that decide how many replicas must have a write: CLIENT CONSISTENCY, WITH, WAIT
//! and WAITAOF. `crate::nodes` enforces the levels.

use ringlane_base::{Millis, number};
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::disk::Item;
use ringlane_command::{Args, CommandError, Flags, Keys, Reply, Run, parse};
use ringlane_io::ring::ConnectionId;

use crate::access::misspelt;
use crate::disk::adapter::position;
use crate::disk::waits::{Awaited, WaitingCommand};
use crate::execute::call::Call;
use crate::execute::served::{Served, Step, done, ok, session};
use crate::lane::state::{LaneCluster, LaneState};

const NO_LEVEL: CommandError = CommandError::Fixed("ERR level must be async, quorum or strong");
const NOT_WITH: CommandError =
    CommandError::Fixed("ERR WITH accepts only commands that read or write keys");

fn level(word: &[u8]) -> Result<Level, CommandError> {
    let level = Level::ALL.into_iter().find(|level| parse::is(word, level.name()));
    level.ok_or(NO_LEVEL)
}

/// The level at which commands run when a client asks for `requested`. A standalone server is its own only replica, so
/// it meets every level without waiting.
fn effective(cluster: &LaneCluster, requested: Level) -> Level {
    if cluster.nodes.is_some() { requested } else { Level::Async }
}

/// `CLIENT CONSISTENCY [ASYNC|QUORUM|STRONG]`.
pub fn consistency(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    match args.get(2) {
        Some(_) if args.len() > 3 => Err(CommandError::Syntax),
        Some(word) => {
            let requested = level(word)?;
            session(state, id).level = effective(&state.cluster, requested);
            session(state, id).requested_level = requested;
            ok(state, id)
        }
        None => {
            let name = session(state, id).requested_level.name();
            done(state, id, |reply| reply.bulk(name.as_bytes()))
        }
    }
}

/// `WITH ASYNC|QUORUM|STRONG command [argument ...]`.
pub fn with(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let (level, words) = (level(&args[1])?, args.from(2));
    let spec = misspelt::resolve(words)?;
    let has_keys = spec.keys != Keys::None;
    let is_on_keys = matches!(spec.run, Run::Store(_)) && !spec.is_on_databases() && has_keys;
    if !is_on_keys && !spec.flags.contains(Flags::INVALIDATES) {
        return Err(NOT_WITH);
    }
    let level = effective(&state.cluster, level);
    let args = Args::new(words, args.blobs());
    let (target, routed) = state.route_again(spec, args);
    let session = session(state, id);
    let before = std::mem::replace(&mut session.level, level);
    // `CLIENT REPLY` has already been applied to WITH itself.
    let dispatched = state.execute_now(&Call { connection: id, spec, target, routed, args }, false);
    if let Some(connection) = state.clients.connections.get(id) {
        connection.session.level = before;
    }
    Ok(Step::Wrapped(dispatched))
}

/// `WAIT numreplicas timeout`. A standalone server answers 0 at once, whatever the timeout, because it has no replicas
/// and none can join while a client waits.
pub fn wait(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let replicas = parse::integer(&args[1])?;
    let timeout_ms = timeout(&args[2])?;
    if state.cluster.nodes.is_none() {
        return done(state, id, |reply| reply.integer(0));
    }
    state.wait_for_replicas(
        id,
        u32::try_from(replicas.max(0)).unwrap_or(u32::MAX),
        None,
        timeout_ms,
    );
    Ok(Step::Done)
}

fn timeout(text: &[u8]) -> Result<u64, CommandError> {
    match number::parse_integer(text) {
        Some(timeout @ 0..) => Ok(timeout as u64),
        Some(_) => Err(CommandError::Fixed("ERR timeout is negative")),
        None => Err(CommandError::Fixed("ERR timeout is not an integer or out of range")),
    }
}

/// `WAITAOF numlocal numreplicas timeout`. In a cluster, the local journal is that of each written key's primary.
pub fn wait_aof(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    const LOCAL: CommandError =
        CommandError::Fixed("ERR value is out of range, value must between 0 and 1");
    const REPLICAS: CommandError =
        CommandError::Fixed("ERR value is out of range, must be positive");
    let local = parse::integer(&args[1])?;
    if !(0..=1).contains(&local) {
        return Err(LOCAL);
    }
    let replicas = number::parse_integer(&args[2]).filter(|it| *it >= 0).ok_or(REPLICAS)?;
    let timeout_ms = timeout(&args[3])?;
    if local > 0 && !state.config.live.append_only {
        return Err(CommandError::Fixed(
            "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
        ));
    }
    if !state.config.live.append_only
        || state.cluster.nodes.as_ref().is_some_and(|nodes| !nodes.speaks(3))
    {
        return done(state, id, |reply| {
            reply.array(2);
            reply.integer(0);
            reply.integer(0);
        });
    }
    // As in Redis, it does not block within a transaction.
    let may_wait = state.clients.connections.get(id).is_some_and(|it| !it.replies.is_in_group());
    let (needs_local, replicas) = if may_wait {
        (local > 0, u32::try_from(replicas).unwrap_or(u32::MAX))
    } else {
        (false, 0)
    };
    if state.cluster.nodes.is_some() {
        state.wait_for_replicas(id, replicas, Some(needs_local), timeout_ms);
    } else {
        let now = state.store.now().steady;
        wait_for_journal(
            state,
            id,
            if needs_local { (timeout_ms > 0).then(|| now.plus(timeout_ms)) } else { Some(now) },
        );
    }
    Ok(Step::Done)
}

fn wait_for_journal(state: &mut LaneState, id: ConnectionId, deadline: Option<Millis>) {
    state.cluster.stream.capture_standalone(&mut state.store);
    // Before the journal has begun, the writes are only in the copy that it begins with, which follows this item.
    if !state.shared.disk.status().has_journal {
        state.shared.disk.disk_queue.append(Item::empty());
    }
    let position = position(state);
    state.shared.disk.wanted.raise(position);
    state.shared.disk.wake_thread();
    state.begin_blocking(id, state.lane);
    let sequence =
        state.clients.connections.get(id).expect("its command is running").replies.reserve_place();
    state.storage.disk.waits().add_command(WaitingCommand {
        connection: id,
        sequence,
        awaited: Awaited::Sync(position),
        deadline,
    });
}
