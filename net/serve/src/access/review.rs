//! After the users have changed, a lane reviews its connections in slices. It closes those of deleted users, and
//! subscribers, monitors and regions that have lost their right. It ends blocked commands that are no longer permitted.

use ringlane_access::LogContext;
use ringlane_command::table;
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::Kind;

use crate::access::{check, login};
use crate::clients::connection::{Connection, Phase};
use crate::lane::state::LaneState;

/// Subscriptions that are checked between two looks at the clock.
const SUBSCRIPTIONS_PER_STEP: usize = 16;

/// Reviews connections for the time of one slice. Returns true if some are left.
pub fn slice(state: &mut LaneState) -> bool {
    let begun = clock::ticks();
    while let Some(place) = state.clients.logins.next_place(state.clients.connections.places()) {
        let id = state.clients.connections.at(place).filter(|it| needs_review(it)).map(|it| it.id);
        if id.is_none_or(|id| step(state, id)) {
            state.clients.logins.finish_place();
        }
        if clock::ticks().wrapping_sub(begun) > state.config.slice_ticks() {
            break;
        }
    }
    state.clients.logins.is_review_due()
}

/// The primary reviews relayed clients, and an idle proxy acts for nobody.
fn needs_review(connection: &Connection) -> bool {
    let is_idle_proxy = connection.session.speaks_for.is_some()
        && !connection.is_bound()
        && connection.blocked.is_none();
    connection.phase != Phase::Closing && connection.upstream.is_none() && !is_idle_proxy
}

/// Returns false if the connection has further subscriptions to check.
fn step(state: &mut LaneState, id: ConnectionId) -> bool {
    login::refresh(state, id);
    let Some(connection) = state.clients.connections.get(id) else { return true };
    let session = &connection.session;
    let Some(user) = session.restricted_user().filter(|_| session.is_logged_in()) else {
        return true;
    };
    let may_pull = || {
        user.reads_all_keys() && table::find(b"region|pull").is_some_and(|spec| user.may_run(spec))
    };
    if session.has_pulled && connection.replies.places_waiting() > 0 && !may_pull() {
        state.close(id);
        return true;
    }
    let may_monitor = || {
        table::find(b"monitor")
            .is_some_and(|spec| user.check(spec, &[b"monitor"], session.database).is_ok())
    };
    let (mut is_permitted, mut last) = (!connection.monitor || may_monitor(), None);
    if let Some(subscriptions) = &connection.listening {
        let rest = subscriptions.after(state.clients.logins.last_subscription.as_ref());
        for (kind, name) in rest.take(SUBSCRIPTIONS_PER_STEP) {
            is_permitted &= user.may_use_channel(name, kind == Kind::Pattern);
            last = Some((kind, name.clone()));
        }
    }
    if !is_permitted {
        login::revoke(state, id);
    } else if last.is_some() {
        state.clients.logins.last_subscription = last;
        return false;
    } else {
        review_blocked(state, id);
    }
    true
}

fn review_blocked(state: &mut LaneState, id: ConnectionId) {
    let Some(connection) = state.clients.connections.get(id).filter(|it| it.blocked.is_some())
    else {
        return;
    };
    let session = &connection.session;
    let Some((spec, words)) = session.blocked_command.as_ref().and_then(|it| it.waiting()) else {
        return;
    };
    let Err(denial) =
        check::by_rules(session, spec, &words, session.database, state.store.classes())
    else {
        return;
    };
    let error = check::deny(state, id, denial, LogContext::TopLevel);
    if let Some(command) =
        state.clients.connections.get(id).and_then(|it| it.session.blocked_command.as_mut())
    {
        command.refuse(error);
    }
    state.interrupt_blocked(id);
}
