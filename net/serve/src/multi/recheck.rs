//! EXEC checks a transaction again if its user has changed since MULTI. As in Valkey, each command that is no longer
//! permitted is answered with an error, and the others run. In the queue, an EXEC with the error as its argument stands
//! for such a command, since a client can never queue EXEC itself.

use std::sync::Arc;

use ringlane_command::{Args, CommandError, Flags, table};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::{Slices, user_for};
use ringlane_message::parcel::Request;

use crate::access::check;
use crate::lane::state::LaneState;
use crate::multi::queue::Transaction;

/// A transaction with more arguments than this is discarded rather than rechecked, because the check would not fit into
/// a turn.
const RECHECKED_ARGS_MAX: usize = 8192;
/// A transaction with more denied commands than this is discarded as a whole, because each denial is logged.
const DENIALS_MAX: usize = 64;

const TOO_LONG: CommandError = CommandError::Fixed(
    "NOPERM The user has changed since MULTI, and the transaction is too long to be checked again",
);

/// Replaces the commands that the user may no longer run.
///
/// # Errors
/// The whole transaction must be discarded.
pub fn recheck(
    state: &mut LaneState,
    id: ConnectionId,
    transaction: &mut Transaction,
) -> Result<(), CommandError> {
    let session = &state.clients.connections.get(id).expect("its command is running").session;
    let Some(user) = session.restricted_user() else { return Ok(()) };
    if transaction.checked_for.as_ref().is_some_and(|it| Arc::ptr_eq(it, user)) {
        return Ok(());
    }
    let (user, exec) = (user.id(), table::find(b"exec").expect("it is running"));
    let (queued, mut checked, mut denials, mut has_keys) = (&mut transaction.commands, 0, 0, false);
    for position in 0..queued.requests.len() {
        let carried = user_for(queued.requests[position].spec, user);
        queued.requests[position].set_user(carried);
        let (request, mut words) = (queued.requests[position], Slices::new());
        queued.slices(&request, &mut words);
        checked += words.len();
        if checked > RECHECKED_ARGS_MAX {
            return Err(TOO_LONG);
        }
        let Err(error) = check::queued(state, id, request.spec, &words, request.database) else {
            has_keys |= request.spec.keys_of(Args::new(&words, &[])).next().is_some();
            continue;
        };
        drop(words);
        denials += 1;
        // Without its SELECT, the rest would run in the wrong database.
        if request.spec.flags.contains(Flags::SELECTS_DATABASE) || denials > DENIALS_MAX {
            return Err(error);
        }
        let refusal = Request::new(
            request.return_to,
            exec,
            None,
            request.options(state.config.handler_limits),
        );
        queued.push(refusal, &[error.to_string().as_bytes()], &[]);
        queued.requests.swap_remove(position);
    }
    transaction.serves |= denials > 0;
    transaction.slot = transaction.slot.filter(|_| has_keys);
    transaction.several_slots &= has_keys;
    Ok(())
}
