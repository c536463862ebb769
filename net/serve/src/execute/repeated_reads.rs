//! An MGET or EXISTS runs key by key, and its sequence number makes that atomic. Only a script with undeclared keys can
//! run between two parts, because it locks its slots late. A read that may have overlapped with such a script runs
//! again, under claims.

use ringlane_base::LaneId;
use ringlane_command::Access;
use ringlane_hooks::rule::{self, Rule};
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::gather::{Gather, Gathers, Kind, Recipient, Repeatable};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_session::Watched;

use crate::caching::policy::is_scattered;
use crate::clients::parked::Reason;
use crate::execute::call::Call;
use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::Coordinator;

/// Saves a copy of a multi-key read in the `Gather` that collects its replies, so that it can be repeated under claims
/// if it overlaps with a script.
#[inline]
pub fn keep(state: &mut LaneState, gather: u32, call: &Call<'_>, options: ExecOptions) {
    let Call { spec, args, .. } = *call;
    if spec.access == Access::Read
        && state.exchange.mailer.is_ordered()
        && options.at_replica.is_none()
        && !is_scattered(state.store.classes(), spec, args, options.database)
        && let Gather {
            to: Recipient::Place { connection, sequence, .. },
            kind: Kind::Replies { repeatable, .. },
            ..
        } = state.exchange.gathers.get(gather)
    {
        let mut command = state.exchange.mailer.fresh();
        let return_to = ReturnTo::Place { connection: *connection, sequence: *sequence };
        command.push(Request::new(return_to, spec, None, options), args.from(1), &[]);
        *repeatable = Some(Repeatable { command, has_met_permit: false });
    }
}

/// Tells a lane that a part of its multi-key read `gather` may have overlapped with a script with undeclared keys. None
/// means all its reads in progress. This must precede the part's reply.
#[cold]
pub fn report(state: &mut LaneState, to: LaneId, gather: Option<u32>) {
    if to == state.lane {
        mark(&mut state.exchange.gathers, gather);
    } else if to.index() < state.shared.lanes() {
        state.exchange.mailer.post(to, LaneMessage::MetPermit(gather));
    }
}

pub fn mark(gathers: &mut Gathers<LaneState>, gather: Option<u32>) {
    let mark = |gather: &mut Gather<LaneState>| {
        if let Kind::Replies { repeatable: Some(read), .. } = &mut gather.kind {
            read.has_met_permit = rule::holds(Rule::RepeatRead);
        }
    };
    match gather {
        Some(number) => gathers.find(number).into_iter().for_each(mark),
        None => gathers.iter_mut().for_each(mark),
    }
}

/// Runs a finished multi-key read again under claims if it may have overlapped with a script with undeclared keys, and
/// returns true if so. It is not repeated once its connection has begun a later command, whose writes it would see.
#[inline]
pub fn repeat(state: &mut LaneState, gather: &mut Gather<LaneState>) -> bool {
    let Kind::Replies { repeatable, .. } = &mut gather.kind else { return false };
    let Some(Repeatable { command, has_met_permit }) = repeatable.take() else { return false };
    if has_met_permit
        && state.exchange.mailer.is_ordered()
        && state.cluster.role_check.admits_all()
        && let Recipient::Place { connection: id, sequence, .. } = gather.to
        && let Some(connection) = state.clients.connections.get(id)
        && connection.replies.next_place() == sequence.wrapping_add(1)
        && !connection.parked.has(Reason::Command)
    {
        connection.parked.add(Reason::Command);
        let mut coordinator = Coordinator::new(id, sequence, command);
        coordinator.is_repetition = true;
        state.lock_and_run(coordinator, &Watched::default(), false);
        return true;
    }
    state.exchange.mailer.recycle(command);
    false
}
