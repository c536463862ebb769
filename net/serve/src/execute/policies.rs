//! This module decides the consistency level of a command from its connection, its row and the classes of its keys. It also
//! makes the checks that must precede queuing or splitting a command, so that a refusal changes nothing.

use ringlane_cluster_copies::Level;
use ringlane_command::caching::{Job, check_key_count, check_write};
use ringlane_command::{CommandError, Flags, Keys};

use crate::caching::policy::class_level;
use crate::execute::call::Call;
use crate::lane::state::LaneState;
use crate::message::exec_options::ExecOptions;
use crate::nodes::required_acks::NO_REPLICAS;
use crate::rule::{Rule, holds};

#[inline]
pub(super) fn apply_policies(
    state: &mut LaneState,
    call: &Call<'_>,
    in_transaction: bool,
    options: &mut ExecOptions,
) -> Result<(), CommandError> {
    let Call { connection: id, spec, args, .. } = *call;
    if in_transaction {
        let transaction = state.connections.get(id).and_then(|it| it.transaction.as_ref());
        check_write(
            &state.store,
            spec,
            args,
            transaction.map_or(options.database, |it| it.database),
        )?;
    } else if spec.flags.contains(Flags::JOB) && !spec.flags.contains(Flags::REPORTS_LINKS) {
        Job::check_from_client(args, state.store.classes())?;
    } else if spec.flags.contains(Flags::INVALIDATES) {
        check_key_count(args)?;
    } else if spec.keys != Keys::First {
        check_write(&state.store, spec, args, options.database)?;
    }
    let Some(nodes) = &state.nodes else { return Ok(()) };
    let connection = state.connections.get(id).expect("looked up by the caller");
    let mut least = class_level(state.store.classes(), spec, args);
    if let Some(transaction) = &mut connection.transaction {
        least = least.max(transaction.level);
        transaction.level = least;
    } else if spec.flags.contains(Flags::QUORUM)
        && (holds(Rule::LocksNeedMajority) || spec.flags.contains(Flags::INVALIDATES))
    {
        least = least.max(Level::Quorum);
    }
    options.level = options.level.max(least);
    if options.level == Level::Async {
        return Ok(());
    }
    if state.is_spread {
        if !spec.may_replicate() && !in_transaction {
            connection.late_reads.note_unconfirmed(spec, args);
        }
    } else {
        // In the layout `single`, the connection's output waits instead of the request.
        match connection.required_acks(spec, std::mem::take(&mut options.level)) {
            Some(by_majority) if nodes.has_enough_in_sync() => {
                connection.replies.require_acks(by_majority);
            }
            Some(_) if !spec.flags.contains(Flags::INVALIDATES) => return Err(NO_REPLICAS),
            Some(_) | None => {}
        }
    }
    Ok(())
}
