//! This module applies the verdicts of the role check (`clients/role_check.rs`) to the commands of a cluster node.

use ringlane_base::Slot;
use ringlane_command::CommandError;
use ringlane_io::clock;

use crate::access::check;
use crate::clients::parked::Reason;
use crate::clients::role_check::{Verdict, closes_when_down};
use crate::execute::call::{Admission, Call, Stop};
use crate::lane::state::LaneState;
use crate::nodes::outputs::Failure;
use crate::shared::starting::Missing;

const USERS_BEHIND: CommandError =
    CommandError::Fixed("CLUSTERDOWN The primary has not received the current users in time");

/// Decides whether the node's role lets a command begin now.
#[inline(never)]
pub(super) fn check_role(state: &mut LaneState, call: &Call<'_>) -> Admission {
    let Call { connection: id, spec, args, .. } = *call;
    let Some(connection) = state.clients.connections.get(id) else { return Err(Stop::Refused) };
    if connection.session.at_replica.is_some() {
        return Ok(());
    }
    let knows_users = state.clients.logins.may_authenticate();
    let missing = Missing::for_command(spec, &connection.session, &state.shared, knows_users)
        .filter(|_| !state.cluster.role_check.is_overdue(id))
        // A role port does not serve the slot map, so its clients do not wait for it.
        .filter(|it| *it != Missing::SlotMap || connection.session.port_role.is_none());
    let verdict = if missing.is_some() {
        Verdict::Wait
    } else {
        state.cluster.role_check.judge(connection, call)
    };
    let is_owed = connection.replies.places_waiting() > 0;
    let is_busy = is_owed || connection.parked.has(Reason::Command);
    let error = match verdict {
        Verdict::Run => return Ok(()),
        // Earlier commands finish first, so that their replies precede those of a relay.
        _ if is_busy => {
            connection.await_replies();
            return Err(Stop::Parked);
        }
        Verdict::Wait => {
            let wait = state.cluster.role_check.begin_wait(missing, clock::since_boot());
            state.clients.parked.park(connection, wait);
            return Err(Stop::Parked);
        }
        Verdict::Close => {
            if connection.session.awaited_users() > 0
                && !closes_when_down(connection, &state.config.live, state.cluster.nodes.as_deref())
            {
                state.refuse(id, &USERS_BEHIND);
            }
            state.drain(id);
            return Err(Stop::Refused);
        }
        Verdict::Redirect => {
            let key = spec.keys_of(args).next().and_then(|index| args.get(index));
            let denial = check::command(state, id, spec, args.from(0)).err();
            denial.or_else(|| state.moved(id, Slot::of(key.unwrap_or_default())))
        }
        Verdict::Refuse => {
            state.cluster.role_check.note_refusal();
            if closes_when_down(connection, &state.config.live, state.cluster.nodes.as_deref()) {
                state.drain(id);
                return Err(Stop::Refused);
            }
            None
        }
    };
    state.clients.mute(id);
    state.reject_command(id, spec, error.unwrap_or_else(|| Failure::Down.error()));
    state.clients.unmute(id);
    Err(Stop::Refused)
}
