//! This module refuses or delays commands while the server is loading, follows a Redis primary, or cannot keep its
//! files up to date.

use ringlane_command::{CommandError, CommandSpec, Flags, Merge, Run, ServeCommand};
use ringlane_io::listeners::PortKind;
use ringlane_script::writes_nothing;
use ringlane_session::DataUse;

use crate::clients::connection::Connection;
use crate::clients::parked::{Parked, Wait};
use crate::execute::call::{Admission, Call, Stop};
use crate::lane::state::{LaneClients, LaneCluster, LaneState, LaneStorage};

/// Clients recognise this error by its whole text.
const LOADING: CommandError = CommandError::Fixed("LOADING Redis is loading the dataset in memory");

/// Parks the connection if its command is a write.
pub(super) fn park_write(
    parked: &mut Parked,
    connection: &mut Connection,
    spec: &CommandSpec,
    wait: Wait,
) -> Admission {
    if is_write(connection, spec) {
        parked.park(connection, wait);
        return Err(Stop::Parked);
    }
    Ok(())
}

/// Lets a write wait for its connection's earlier replies, so that it follows their changes in the stream of changes.
#[cold]
pub(super) fn write_in_turn(connection: &mut Connection, spec: &CommandSpec) -> Admission {
    // A read that waits for a lease may need this very write.
    let is_owed = connection.replies.places_in_transit() > 0;
    if is_owed && is_write(connection, spec) && connection.await_replies() {
        Err(Stop::Parked)
    } else {
        Ok(())
    }
}

pub(super) fn is_write(connection: &Connection, spec: &CommandSpec) -> bool {
    connection.session.authenticated
        && (connection.data_use(spec) == DataUse::Writes
            || matches!(spec.run, Run::Serve(ServeCommand::With)))
}

/// Refuses a command if the server is loading or cannot accept writes. Otherwise records whether it reads or writes
/// data, so that its reply can be held until the journal has the changes.
#[inline(never)]
pub(super) fn check_disk(state: &mut LaneState, call: &Call<'_>) -> Result<(), CommandError> {
    let LaneState {
        clients: LaneClients { connections, .. },
        cluster: LaneCluster { nodes, .. },
        storage: LaneStorage { disk, .. },
        shared,
        store,
        ..
    } = state;
    let connection = connections.running(call.connection);
    let (data_use, is_import) = (connection.data_use(call.spec), connection.session.is_own_import);
    let must_have_loaded = if disk.answers_loading() {
        !call.spec.flags.contains(Flags::LOADING) || data_use == DataUse::Writes
    } else {
        // While a cluster node loads, other nodes run its clients' commands. Only those on its own files are refused,
        // and a flush at a lane port if there are no other replicas, because it would miss the keys that are still
        // loading.
        let flushes_lane = connection.session.port_kind == PortKind::Lane
            && (call.spec.merge, data_use) == (Merge::BroadcastOk, DataUse::Writes);
        call.spec.flags.contains(Flags::NO_ASYNC_LOADING)
            || (flushes_lane && nodes.as_ref().is_some_and(|it| it.copies().count() == 1))
    };
    if disk.is_loading() && !is_import && must_have_loaded {
        return Err(LOADING);
    }
    if data_use == DataUse::Writes
        && let Some(error) = disk.write_refusal(is_import)
        && !writes_nothing(&shared.scripts, call.spec, call.args, store)
    {
        return Err(error);
    }
    if disk.holds_replies() && !(connection.transaction.is_some() && call.spec.is_queued()) {
        connection.replies.note_data_use(data_use);
    }
    Ok(())
}
