//! This module checks a command against the user of its connection, on that connection's lane. `dispatch` calls
//! `command` for everything that the fast path has not found to be permitted.

use ringlane_access::{Denial, LogContext, User};
use ringlane_base::Database;
use ringlane_command::{CommandError, CommandSpec, Flags};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::{Slices, user_for};
use ringlane_message::parcel::{Parcel, ReturnTo};
use ringlane_session::proxy::SpeaksFor;
use ringlane_session::{Claim, Session};
use ringlane_store::Classes;

use crate::access::credentials::LoginError;
use crate::access::{login, waiting};
use crate::lane::state::LaneState;

/// The commands with which a proxy surrounds the one that its client has asked for.
const AUXILIARY: [&str; 10] = [
    "client|after",
    "client|consistency",
    "client|reads",
    "client|setname",
    "client|token",
    "discard",
    "exec",
    "exists",
    "multi",
    "watch",
];

/// Whether the session may run the command now. This logs nothing.
#[inline]
pub fn permits(session: &Session, spec: &CommandSpec, words: &[&[u8]], classes: &Classes) -> bool {
    session.is_unrestricted
        || (session.is_logged_in()
            && by_rules(session, spec, words, session.database, classes).is_ok())
}

/// Checks a command that is about to run or to be queued, and logs its denial.
#[inline(never)]
pub fn command(
    state: &mut LaneState,
    id: ConnectionId,
    spec: &CommandSpec,
    words: &[&[u8]],
) -> Result<(), CommandError> {
    let Some(connection) = state.clients.connections.get(id) else { return Ok(()) };
    let (session, transaction) = (&connection.session, connection.transaction.as_ref());
    if !session.is_logged_in() {
        return if spec.flags.contains(Flags::NO_AUTH) {
            Ok(())
        } else {
            Err(not_logged_in(session))
        };
    }
    // WATCH and EXEC do not wait for a queued SELECT.
    let database =
        transaction.filter(|_| spec.is_queued()).map_or(session.database, |it| it.database);
    let context = if transaction.is_some() { LogContext::Multi } else { LogContext::TopLevel };
    by_rules(session, spec, words, database, state.store.classes())
        .map_err(|denial| deny(state, id, denial, context))
}

/// Checks a queued command again after EXEC, and logs its denial.
pub fn queued(
    state: &mut LaneState,
    id: ConnectionId,
    spec: &CommandSpec,
    words: &[&[u8]],
    database: Database,
) -> Result<(), CommandError> {
    let Some(connection) = state.clients.connections.get(id) else { return Ok(()) };
    let session = &connection.session;
    if !session.is_logged_in() {
        return Err(not_logged_in(session));
    }
    let Some(user) = session.restricted_user().cloned() else { return Ok(()) };
    by_rules(session, spec, words, database, state.store.classes()).map_err(|denial| {
        let error = CommandError::Text(denial.error_in_transaction(&user));
        login::log_denial(state, id, denial, LogContext::Multi, user.name());
        error
    })
}

/// Checks requests of this lane's clients again after they have waited for a primary.
pub fn held(state: &mut LaneState, parcel: &mut Parcel) -> Result<(), CommandError> {
    for position in 0..parcel.requests.len() {
        let request = parcel.requests[position];
        let ReturnTo::Place { connection: id, .. } = request.return_to else {
            waiting::check(state, state.lane, parcel, &request)?;
            continue;
        };
        login::refresh(state, id);
        let Some(connection) = state.clients.connections.get(id) else { continue };
        let session = &connection.session;
        if session.claim.is_some() {
            return Err(not_logged_in(session));
        }
        let Some(user) = session.restricted_user() else { continue };
        parcel.requests[position].set_user(user_for(request.spec, user.id()));
        let mut words = Slices::new();
        parcel.slices(&request, &mut words);
        by_rules(session, request.spec, &words, request.database, state.store.classes())
            .map_err(|denial| deny(state, id, denial, LogContext::TopLevel))?;
    }
    Ok(())
}

/// Logs a denial, and returns its error.
#[cold]
pub fn deny(
    state: &mut LaneState,
    id: ConnectionId,
    denial: Denial,
    context: LogContext,
) -> CommandError {
    let user = state.clients.connections.get(id).and_then(|it| it.session.user.clone());
    let Some(user) = user else { return NOAUTH };
    let error = CommandError::Text(denial.error(&user));
    login::log_denial(state, id, denial, context, user.name());
    error
}

const NOAUTH: CommandError = CommandError::Fixed("NOAUTH Authentication required.");

/// The answer to anything but AUTH, HELLO, QUIT and RESET before the client is logged in.
pub fn not_logged_in(session: &Session) -> CommandError {
    match session.claim.as_deref() {
        Some(Claim::Connected(_) | Claim::User { .. }) => {
            CommandError::Fixed(LoginError::NotReady.text())
        }
        Some(Claim::Nobody) | None => NOAUTH,
    }
}

/// Applies the rules of a session that is logged in.
#[inline]
pub(super) fn by_rules(
    session: &Session,
    spec: &CommandSpec,
    words: &[&[u8]],
    database: Database,
    classes: &Classes,
) -> Result<(), Denial> {
    let Some(user) = session.restricted_user() else { return Ok(()) };
    by_user(user, spec, words, database, classes, || {
        session.speaks_for.as_ref().and_then(SpeaksFor::sender).is_some_and(|it| it.is_composed)
    })
}

/// Applies the rules of a user. `is_composed` says whether a proxy has made up the command.
#[inline]
pub(super) fn by_user(
    user: &User,
    spec: &CommandSpec,
    words: &[&[u8]],
    database: Database,
    classes: &Classes,
    is_composed: impl FnOnce() -> bool,
) -> Result<(), Denial> {
    user.check_with_classes(spec, words, database, classes).or_else(|denial| {
        let is_auxiliary = is_composed()
            && AUXILIARY.contains(&spec.name)
            && spec
                .key_positions(words.len(), |at| words[at])
                .all(|at| user.may_see(words[at], database));
        if is_auxiliary { Ok(()) } else { Err(denial) }
    })
}
