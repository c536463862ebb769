//! This module resolves the user ID that travels with a command, on the lane where it runs, and logs the denied calls
//! of scripts.

use std::sync::Arc;

use ringlane_access::{LogContext, LogEvent, User, UserId};
use ringlane_base::LaneId;
use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::USER_GONE;
use ringlane_message::notes::Note;
use ringlane_message::parcel::Request;
use ringlane_script::Rights;

use crate::access::{log, login};
use crate::clients::connection::Connections;
use crate::lane::state::{LaneCluster, LaneConfig, LaneState};
use crate::shared::state::Shared;

const USERS_BEHIND: &str =
    "TRYAGAIN The node that owns the keys has not received the current users yet";

/// Looks up the restricted user whose ID came with a command from the lane `from`, or returns the error for the client.
#[inline]
pub fn carried_user(
    state: &LaneState,
    from: LaneId,
    id: Option<UserId>,
) -> Result<Arc<User>, &'static str> {
    id.map_or(Err(USER_GONE), |id| {
        find_user(&state.cluster, &state.config, &state.shared, from, id)
    })
}

/// Returns the restricted user of a request that runs in slices. It keeps these rights until it ends.
pub fn user_of_job(
    state: &LaneState,
    from: LaneId,
    request: &Request,
) -> Result<Option<Arc<User>>, CommandError> {
    request
        .user()
        .map(|id| {
            find_user(&state.cluster, &state.config, &state.shared, from, id)
                .map_err(CommandError::Fixed)
        })
        .transpose()
}

#[inline(never)]
fn find_user(
    cluster: &LaneCluster,
    config: &LaneConfig,
    shared: &Shared,
    from: LaneId,
    id: UserId,
) -> Result<Arc<User>, &'static str> {
    if cluster.nodes.as_ref().is_some_and(|nodes| nodes.newer_users().has_waited_in_vain(from)) {
        return Err(USERS_BEHIND);
    }
    // The client's lane may have seen a change that this lane has not adopted yet.
    let newer = (config.settings.version() != config.live_version).then(|| config.settings.live());
    let user = newer.as_ref().unwrap_or(&config.live).users.by_id(id).ok_or(USER_GONE)?;
    // Each node has its own user `default` until the Raft log holds one. The sending node's is restricted, so this
    // node's unrestricted one must not stand in for it.
    if id == UserId::DEFAULT && user.is_unrestricted() && from.index() >= shared.lanes() {
        return Err(USERS_BEHIND);
    }
    Ok(Arc::clone(user))
}

/// Whether a client may see output that can contain any key or value.
pub fn reads_all_keys(connections: &mut Connections, id: ConnectionId) -> bool {
    connections.get(id).is_some_and(|it| {
        it.session.is_unrestricted || it.session.user.as_ref().is_some_and(|it| it.reads_all_keys())
    })
}

/// Logs the denied calls of the script that has just ended, before its reply is sent. The connection's lane writes the
/// entries, because it can describe the client. A script from another node is logged here.
pub fn report_denials(state: &mut LaneState, from: LaneId, connection: Option<ConnectionId>) {
    let Some(rights) = state.tasks.scripts.take_denied() else { return };
    match connection.filter(|_| from.index() < state.shared.lanes()) {
        Some(id) if from != state.lane => {
            state.exchange.mailer.post_note(from, Note::Denied(id, rights));
        }
        id => log_denials(state, id, &rights),
    }
}

pub fn log_denials(state: &mut LaneState, id: Option<ConnectionId>, rights: &Rights) {
    let (context, name) = (LogContext::Script, rights.user().name());
    for denial in rights.denials().iter().cloned() {
        if let Some(id) = id {
            login::log_denial(state, id, denial, context, name);
        } else {
            let client_info = [b"user=", name].concat();
            log::record(
                &state.config.live,
                &state.shared,
                LogEvent { denial, context, username: name.to_vec(), client_info },
            );
        }
    }
}
