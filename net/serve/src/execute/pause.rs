//! This module holds commands back during `CLIENT PAUSE`. They stay in the input of their connections, so they pass all
//! checks of `admission` again when the pause ends.

use ringlane_command::{Args, CommandSpec, Flags, Run, ServeCommand, table};
use ringlane_io::ring::ConnectionId;
use ringlane_script::writes_nothing;
use ringlane_store::Store;

use crate::clients::connection::Connections;
use crate::clients::parked::{Reason, Wait};
use crate::execute::call::{Admission, Call, Stop};
use crate::lane::state::LaneState;
use crate::shared::pause::PauseMode;
use crate::shared::state::Shared;

/// The most connections that one slice resumes after a pause.
pub const RESUMED_PER_SLICE: usize = 1024;

/// Begins, changes or ends this lane's pause to match the node's. It must not be called within a batch, whose commands
/// may have been planned in a way that does not let them wait.
pub fn refresh(state: &mut LaneState) {
    let clients = &mut state.clients;
    let mode = state.shared.pause.mode(state.store.now().steady);
    if std::mem::replace(&mut clients.pause, mode) > mode {
        clients.unpaused = clients.parked.count(Reason::Pause);
    }
}

/// Resumes some of the connections whose pause has ended.
pub fn resume_slice(state: &mut LaneState) {
    for _ in 0..state.clients.unpaused.min(RESUMED_PER_SLICE) {
        let clients = &mut state.clients;
        clients.unpaused -= 1;
        if let Some((id, _)) = clients.parked.unpark_next(Reason::Pause, &mut clients.connections) {
            clients.resume.push(id);
            state.mark_ready(id);
        }
    }
}

/// Parks the connection if the lane's pause holds its command.
#[cold]
pub(super) fn check_pause(state: &mut LaneState, call: &Call<'_>) -> Admission {
    let (Call { connection: id, spec, args, .. }, LaneState { clients, store, shared, .. }) =
        (*call, state);
    let is_held = if spec.flags.contains(Flags::PASSES_PAUSE) {
        false
    } else if clients.pause == Some(PauseMode::All) {
        true
    } else if spec.flags.contains(Flags::RUNS_QUEUED) {
        transaction_writes(&mut clients.connections, store, shared, id)
    } else {
        may_write(store, shared, spec, args)
    };
    if !is_held {
        return Ok(());
    }
    let connection = clients.connections.running(id);
    connection.session.last_command = Some(spec.id);
    clients.parked.park(connection, Wait::Pause);
    Err(Stop::Parked)
}

/// Whether the connection's transaction may change data.
fn transaction_writes(
    connections: &mut Connections,
    store: &mut Store,
    shared: &Shared,
    id: ConnectionId,
) -> bool {
    let connection = connections.get(id);
    let Some(transaction) = connection.and_then(|it| it.transaction.take()) else {
        return false;
    };
    let writes = transaction
        .writing()
        .any(|(spec, slices)| may_write(store, shared, spec, Args::new(&slices, &[])));
    connections.get(id).expect("looked up above").transaction = Some(transaction);
    writes
}

/// Whether a command may change data. A script may, unless it is declared read-only.
fn may_write(store: &mut Store, shared: &Shared, spec: &CommandSpec, args: Args<'_>) -> bool {
    if matches!(spec.run, Run::Serve(ServeCommand::With)) {
        return table::resolve(args.from(2)).is_ok_and(CommandSpec::may_replicate);
    }
    spec.may_replicate() && !writes_nothing(&shared.scripts, spec, args, store)
}
