//! This module implements the commands MULTI, EXEC, DISCARD, WATCH and UNWATCH. `crate::multi::transaction` runs the
//! transaction itself.

use ringlane_base::Slot;
use ringlane_command::{Args, CommandError};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_memory::SHORT_BYTES;
use ringlane_session::WATCHED_KEYS_MAX;

use crate::execute::call::Target;
use crate::execute::refusals::{CROSS_SLOT, CROSS_SLOT_IN_BATCH, CROSS_SLOT_ON_MAIN_PORT};
use crate::execute::served::{Served, Step, ok};
use crate::lane::state::LaneState;
use crate::multi::queue::Transaction;
use crate::multi::recheck::recheck;
use crate::wait::marks::bytes_to_watch;

/// A client may always watch keys that take so much memory, so that its transactions can free some on a full server.
const FREE_WATCH_BYTES_MAX: usize = 16 << 10;

const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// `MULTI`.
pub fn multi(state: &mut LaneState, id: ConnectionId) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    if connection.transaction.is_some() {
        return Err(CommandError::Fixed("ERR MULTI calls can not be nested"));
    }
    let (session, commands) = (&connection.session, state.exchange.mailer.fresh());
    let mut transaction = Transaction::new(session.database, session.version, commands);
    transaction.checked_for = session.restricted_user().cloned();
    connection.transaction = Some(Box::new(transaction));
    ok(state, id)
}

/// `DISCARD`.
pub fn discard(state: &mut LaneState, id: ConnectionId) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    if connection.transaction.is_none() {
        return Err(CommandError::Fixed("ERR DISCARD without MULTI"));
    }
    state.leave_transaction(id);
    ok(state, id)
}

/// `EXEC`: the array of the queued commands' answers, or null if a watched key was touched.
pub fn exec(state: &mut LaneState, id: ConnectionId) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    let on_lane_port = connection.session.port_kind == PortKind::Lane;
    let is_batch = !on_lane_port && connection.session.watched.is_empty();
    let Some(mut transaction) = connection.transaction.take() else {
        return Err(CommandError::Fixed("ERR EXEC without MULTI"));
    };
    if transaction.is_spoiled() {
        state.end_watching(id);
        return Err(CommandError::Fixed(ABORTED));
    }
    let is_split = is_batch && state.config.live.splits_transactions;
    if (on_lane_port || state.cluster.is_spread) && transaction.spans_slots() && !is_split {
        state.end_watching(id);
        state.metrics.stats.cross_slots += 1;
        return Err(CommandError::Fixed(if on_lane_port {
            CROSS_SLOT
        } else if is_batch {
            CROSS_SLOT_IN_BATCH
        } else {
            CROSS_SLOT_ON_MAIN_PORT
        }));
    }
    let verdict = if transaction.needs_memory() && state.lacks_memory(Target::Several, true) {
        Err(CommandError::OutOfMemory)
    } else {
        recheck(state, id, &mut transaction)
    };
    if let Err(error) = verdict {
        state.end_watching(id);
        return Err(CommandError::Text(format!(
            "EXECABORT Transaction discarded because of: {error}"
        )));
    }
    let bytes = transaction.bytes();
    state.run_transaction(id, *transaction);
    if bytes > SHORT_BYTES {
        state.clients.note_forwarded(id, bytes);
    }
    Ok(Step::Done)
}

/// `WATCH key [key ...]`: answered once the lanes of the keys watch them.
pub fn watch(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    if connection.transaction.is_some() {
        return Err(CommandError::Fixed("ERR WATCH inside MULTI is not allowed"));
    }
    if connection.session.watched.len() + args.len() - 1 > WATCHED_KEYS_MAX {
        return Err(CommandError::Fixed("ERR too many watched keys"));
    }
    let slots = args.from(1).iter().map(|key| Slot::of(key));
    if state.cluster.is_spread && slots.clone().zip(slots.skip(1)).any(|(one, next)| one != next) {
        state.metrics.stats.cross_slots += 1;
        return Err(CommandError::Fixed(CROSS_SLOT_ON_MAIN_PORT));
    }
    let bytes: usize = args.from(1).iter().map(|key| bytes_to_watch(key)).sum();
    let is_large = connection.watch_bytes + bytes > FREE_WATCH_BYTES_MAX;
    if is_large && !state.clients.client_memory.has_room_to_queue(&state.shared.memory, bytes) {
        return Err(CommandError::OutOfMemory);
    }
    let connection = state.clients.connections.running(id);
    connection.watch_bytes += bytes;
    if is_large {
        state.clients.client_memory.count(connection);
    }
    state.begin_watching(id, args.from(1));
    Ok(Step::Done)
}

/// `UNWATCH`.
pub fn unwatch(state: &mut LaneState, id: ConnectionId) -> Served {
    state.end_watching(id);
    ok(state, id)
}
