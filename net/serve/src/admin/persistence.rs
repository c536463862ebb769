//! This module implements SAVE, BGSAVE, LASTSAVE, BGREWRITEAOF and SYNC, which the disk thread carries out.

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandError, CommandSpec, Reply, parse};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::returns::ReplyPlace;
use ringlane_persistence::Snapshot;

use crate::clients::parked::Reason;
use crate::execute::served::{Served, Step, done, session};
use crate::lane::state::LaneState;

/// The most clients that may wait for the reply to SYNC or receive it. Each takes a file of the size of the data.
const DOWNLOADS_MAX: usize = 4;

const SAVING: CommandError = CommandError::Fixed("ERR Background save already in progress");

/// `SAVE`. Only its own client waits.
pub fn save(state: &mut LaneState, id: ConnectionId, spec: &'static CommandSpec) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    let ticket = ReplyPlace { connection: id, sequence: connection.replies.next_place(), spec };
    ask_for_save(state, id, Some((state.lane, ticket)))?;
    state.clients.reserve(id, true);
    Ok(Step::Done)
}

fn ask_for_save(
    state: &mut LaneState,
    id: ConnectionId,
    waiter: Option<(LaneId, ReplyPlace)>,
) -> Result<(), CommandError> {
    let now = state.store.now().steady;
    let is_accepted = match session(state, id).port_kind {
        PortKind::Main => state.shared.disk.status().ask_for_save(waiter, now),
        PortKind::Lane => state.shared.disk.status().ask_for_save_at(state.lane, waiter, now),
    };
    is_accepted.then(|| state.shared.disk.wake_thread()).ok_or(SAVING)
}

/// `BGSAVE [SCHEDULE | CANCEL]`. With or without SCHEDULE, the save waits for a rewrite in progress.
pub fn background_save(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    if args.len() == 2 && parse::is(&args[1], "cancel") {
        return cancel_save(state, id);
    }
    if args.len() > 2 || args.get(1).is_some_and(|word| !parse::is(word, "schedule")) {
        return Err(CommandError::Syntax);
    }
    ask_for_save(state, id, None)?;
    done(state, id, |reply| reply.simple("Background saving started"))
}

fn cancel_save(state: &mut LaneState, id: ConnectionId) -> Served {
    let mut status = state.shared.disk.status();
    if status.saves.since.is_none() {
        return Err(CommandError::Fixed(
            "ERR Background saving is currently not in progress or scheduled",
        ));
    }
    status.cancels_save = true;
    drop(status);
    state.shared.disk.wake_thread();
    done(state, id, |reply| reply.simple("Background saving cancelled"))
}

/// `LASTSAVE`. Before the first save it is the time of the start, as in Redis.
pub fn last_save(state: &mut LaneState, id: ConnectionId) -> Served {
    let at = state.shared.disk.status().saved_at.unwrap_or(state.shared.started.wall);
    done(state, id, |reply| reply.integer(at.seconds() as i64))
}

/// `BGREWRITEAOF`.
pub fn rewrite(state: &mut LaneState, id: ConnectionId) -> Served {
    if !state.config.live.append_only {
        return Err(CommandError::Fixed(
            "ERR There is no journal to rewrite: set appendonly yes, or use BGSAVE",
        ));
    }
    let (port_kind, now) = (session(state, id).port_kind, state.store.now().steady);
    let mut status = state.shared.disk.status();
    let since = status.rewrites.since;
    let is_accepted = match port_kind {
        PortKind::Main => since.is_none(),
        PortKind::Lane => status.rewrite_askers.admit(state.lane, since, now),
    };
    if !is_accepted {
        return Err(CommandError::Fixed(
            "ERR Background append only file rewriting already in progress",
        ));
    }
    status.rewrites.since.get_or_insert(now);
    drop(status);
    state.shared.disk.wake_thread();
    done(state, id, |reply| reply.simple("Background append only file rewriting started"))
}

/// `SYNC`, as `redis-cli --rdb` sends it. The reply is a new RDB file, after which the connection is closed.
pub fn sync(state: &mut LaneState, id: ConnectionId) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    if connection.session.speaks_for.is_some()
        || connection.caller.is_some()
        || connection.is_bound()
    {
        return Err(CommandError::Fixed("ERR SYNC needs a RESP connection of its own"));
    }
    let (sender, parts) = flume::bounded(2);
    let mut status = state.shared.disk.status();
    if status.downloads == DOWNLOADS_MAX {
        return Err(CommandError::Text(format!(
            "ERR {DOWNLOADS_MAX} clients are receiving snapshots already"
        )));
    }
    status.downloads += 1;
    status.snapshots.push_back(Snapshot::Download(state.lane, sender));
    connection.parked.add(Reason::Command);
    state.storage.disk.waits().add_download(id, parts);
    state.shared.disk.wake_thread();
    Ok(Step::Done)
}
