//! This module checks a request again where it has waited, because its user may have lost a right meanwhile. It needs no
//! connection, so any lane of the client's node can use it. Requests from other nodes are checked by their senders.

use std::sync::Arc;

use ringlane_access::{Denial, LogContext, LogEvent, User};
use ringlane_base::LaneId;
use ringlane_command::{Access, CommandError};
use ringlane_message::exec_options::{Slices, USER_GONE};
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_store::Store;

use crate::access::check::by_user;
use crate::access::{log, login};
use crate::lane::state::{LaneConfig, LaneState};
use crate::shared::state::Shared;

/// Why a request may no longer run.
pub enum Forbidden {
    UserDeleted,
    Denied(Arc<User>, Denial),
}

/// Checks a request from the lane `from`, and logs its denial.
///
/// # Errors
/// The request must not run, and is to be answered with this error.
#[inline(never)]
pub fn check(
    state: &mut LaneState,
    from: LaneId,
    parcel: &Parcel,
    request: &Request,
) -> Result<(), CommandError> {
    let Some(forbidden) = judge(&state.store, &state.config, &state.shared, from, parcel, request)
    else {
        return Ok(());
    };
    Err(report(state, from, request, forbidden))
}

/// Checks the only request of a parcel. Returns true if the parcel now holds its refusal instead.
#[inline(never)]
pub fn refuse(state: &mut LaneState, from: LaneId, parcel: &mut Parcel) -> bool {
    let Some(&request) = parcel.requests.first() else { return false };
    let Err(error) = check(state, from, parcel, &request) else { return false };
    state.metrics.stats.rejected(request.spec.id);
    state.metrics.stats.note_error(&error.text());
    parcel.refuse(request.return_to, request.version, &error);
    true
}

/// Returns why the newest users forbid a request from the lane `from`, if they do.
pub fn judge(
    store: &Store,
    config: &LaneConfig,
    shared: &Shared,
    from: LaneId,
    parcel: &Parcel,
    request: &Request,
) -> Option<Forbidden> {
    let Request { spec, database, return_to, .. } = *request;
    // Other parts of the same write may have run.
    let can_be_refused = matches!(return_to, ReturnTo::Place { .. })
        || (spec.access == Access::Read && spec.merge.is_by_key());
    let id = request.sender.filter(|_| can_be_refused && from.index() < shared.lanes())?;
    // The client's lane may have seen a change that this lane has not adopted yet.
    let newer = (config.settings.version() != config.live_version).then(|| config.settings.live());
    let Some(user) = newer.as_ref().unwrap_or(&config.live).users.by_id(id) else {
        return Some(Forbidden::UserDeleted);
    };
    if user.is_unrestricted() {
        return None;
    }
    let mut words = Slices::new();
    parcel.slices(request, &mut words);
    // A request does not say whether a proxy has composed it.
    let denial = by_user(user, spec, &words, database, store.classes(), || true).err()?;
    Some(Forbidden::Denied(Arc::clone(user), denial))
}

/// Logs a denial, and returns its error. Only the lane of the connection can describe the client.
#[cold]
pub fn report(
    state: &mut LaneState,
    from: LaneId,
    request: &Request,
    forbidden: Forbidden,
) -> CommandError {
    let Forbidden::Denied(user, denial) = forbidden else { return CommandError::Fixed(USER_GONE) };
    let (error, context) = (CommandError::Text(denial.error(&user)), LogContext::TopLevel);
    if let Some(id) = request.return_to.connection().filter(|_| from == state.lane) {
        login::log_denial(state, id, denial, context, user.name());
    } else {
        let (username, client_info) = (user.name().to_vec(), [b"user=", user.name()].concat());
        log::record(
            &state.config.live,
            &state.shared,
            LogEvent { denial, context, username, client_info },
        );
    }
    error
}
