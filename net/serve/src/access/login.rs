//! This module gives each session its user, and keeps that user current. A session looks its user up again before its
//! first command after a change, so no command depends on how far `review` has come.

use std::sync::Arc;

use ringlane_access::{Denial, LogContext, LogEvent, User, Users};
use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_session::proxy::SpeaksFor;
use ringlane_session::{Claim, Session};
use ringlane_settings::LiveSettings;

use crate::access::credentials::{Credentials, LoginError};
use crate::access::log;
use crate::clients::description;
use crate::lane::state::LaneState;

/// What CLIENT LIST calls proxy connections.
const PROXY_NAME: &[u8] = b"http";

/// Whether clients need no password, which is when protected mode applies.
pub fn is_open(live: &LiveSettings) -> bool {
    Credentials::None.user(&live.users).is_some()
}

/// Logs a new or reset session out. `refresh` then gives it the user of its certificate, or `default` if that is open.
pub fn begin(session: &mut Session, certificate_name: Option<&[u8]>) {
    session.set_claim(Claim::Connected(certificate_name.map(Box::from)));
    session.user = None;
}

/// Makes the session one of the server's own clients, to which no rules apply.
pub fn as_server(session: &mut Session) {
    (session.user, session.claim) = (None, None);
    (session.authenticated, session.is_unrestricted) = (true, true);
}

/// Makes the session a proxy for HTTP clients. It runs nothing until it has named a sender.
pub fn as_proxy(session: &mut Session, speaks_for: SpeaksFor) {
    session.set_claim(Claim::Nobody);
    session.speaks_for = Some(speaks_for);
    session.access_options.records_write_time = true;
    session.name = PROXY_NAME.to_vec();
}

/// Returns the user of a connection's credentials, and logs wrong ones under the name of `command`.
pub fn authenticate(
    state: &mut LaneState,
    id: ConnectionId,
    credentials: Credentials<'_>,
    command: &[u8],
) -> Result<Arc<User>, CommandError> {
    if !may_authenticate(state) {
        return Err(CommandError::Fixed(LoginError::NotReady.text()));
    }
    let user = credentials.user(&state.config.live.users).cloned();
    if user.is_none()
        && let Some((denial, name)) = credentials.failure(command)
    {
        let is_queued =
            state.clients.connections.get(id).is_some_and(|it| it.replies.is_in_group());
        let context = if is_queued { LogContext::Multi } else { LogContext::TopLevel };
        log_denial(state, id, denial, context, name);
    }
    user.ok_or(CommandError::Fixed(LoginError::Rejected.text()))
}

/// Records in ACL LOG that a connection was denied something as the user of this name.
#[cold]
pub fn log_denial(
    state: &mut LaneState,
    id: ConnectionId,
    denial: Denial,
    context: LogContext,
    name: &[u8],
) {
    let line = state
        .clients
        .connections
        .get(id)
        .map(|it| description::line(it, state.lane, state.store.now().steady));
    let client_info = line.unwrap_or_default().trim_end().into();
    log::record(
        &state.config.live,
        &state.shared,
        LogEvent { denial, context, username: name.to_vec(), client_info },
    );
}

/// Logs the session in as this user.
pub fn set_user(session: &mut Session, user: Arc<User>) {
    (session.authenticated, session.is_unrestricted) = (true, user.is_unrestricted());
    (session.user, session.claim) = (Some(user), None);
}

/// Brings the session's user up to date, and ends the connection if that user has been deleted.
#[inline]
pub fn refresh(state: &mut LaneState, id: ConnectionId) {
    if state
        .clients
        .connections
        .get(id)
        .is_some_and(|it| it.session.login_epoch != state.clients.logins.epoch())
    {
        look_up(state, id);
    }
}

#[cold]
fn look_up(state: &mut LaneState, id: ConnectionId) {
    let Some(connection) = state.clients.connections.get(id) else { return };
    let session = &mut connection.session;
    if let Some(sender) = session.speaks_for.as_ref().and_then(SpeaksFor::take_new) {
        session.set_claim(Claim::User { id: sender.user, version: None });
    }
    // A starting node admits clients by its own settings until it has received the cluster's users.
    let was_provisional =
        session.claim.is_none() && session.users_version < state.shared.users_version_at_start();
    session.users_version = state.config.live.users.version();
    match session.claim.as_deref() {
        Some(Claim::Nobody) => return,
        Some(Claim::Connected(name)) => {
            let name = name.clone();
            return finish_connecting(state, id, name.as_deref());
        }
        Some(Claim::User { .. }) if session.awaited_users() > state.config.live.users.version() => {
            return;
        }
        None if session.user.is_none() => {}
        Some(Claim::User { .. }) | None => {
            // The thread or lane that has authenticated the client may be ahead of this lane.
            let newest = || current_user(session, &state.config.settings.live().users);
            let Some(user) = current_user(session, &state.config.live.users).or_else(newest) else {
                return revoke(state, id);
            };
            if was_provisional && session.user.as_ref().is_some_and(|it| it.rules() != user.rules())
            {
                return revoke(state, id);
            }
            set_user(session, user);
        }
    }
    // Any request of a proxy may have another sender.
    if session.speaks_for.is_none() {
        session.login_epoch = state.clients.logins.epoch();
    }
}

fn current_user(session: &Session, users: &Users) -> Option<Arc<User>> {
    let Some(&Claim::User { id, version }) = session.claim.as_deref() else {
        return users.successor(session.user.as_ref()?).cloned();
    };
    let user = users.by_id(id)?;
    // A user that was created later only has the same name.
    version
        .map_or(user.is_enabled(), |version| user.created_version() <= version)
        .then(|| Arc::clone(user))
}

fn finish_connecting(state: &mut LaneState, id: ConnectionId, certificate_name: Option<&[u8]>) {
    if !may_authenticate(state) {
        return;
    }
    let mut offered =
        certificate_name.map(Credentials::Certificate).into_iter().chain([Credentials::None]);
    let user = offered.find_map(|credentials| authenticate(state, id, credentials, b"").ok());
    let Some(connection) = state.clients.connections.get(id) else { return };
    connection.session.claim = None;
    if let Some(user) = user {
        set_user(&mut connection.session, user);
    }
}

fn may_authenticate(state: &mut LaneState) -> bool {
    if state.shared.may_authenticate() != state.clients.logins.may_authenticate() {
        state.refresh_settings();
    }
    state.clients.logins.may_authenticate()
}

/// Ends a connection that has lost its rights. It still gets the replies to commands that are running, one of which
/// may have made the change.
pub(super) fn revoke(state: &mut LaneState, id: ConnectionId) {
    let Some(connection) = state.clients.connections.get(id) else { return };
    connection.session.set_claim(Claim::Nobody);
    if connection.blocked.is_some() || connection.replies.is_empty() {
        state.close(id);
    } else {
        state.drain(id);
    }
}
