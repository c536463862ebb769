//! This file keeps a connection's commands in order when they reach their keys by different paths.

use ringlane_base::Slot;
use ringlane_command::{Args, CommandSpec, Flags, FormedKeys, Keys, Merge, Run, ServeCommand};
use ringlane_hooks::rule::{self, Rule};
use ringlane_pubsub::Subscriptions;

use crate::caching::policy::overtakes_read;
use crate::clients::connection::Connection;
use crate::execute::call::{Admission, Call, Stop, Target};
use crate::lane::state::{LaneState, LaneTasks};

/// Parks the connection if its command could overtake an earlier one that has not been answered.
#[inline]
pub(super) fn keep_order(state: &mut LaneState, call: &Call<'_>) -> Admission {
    let Call { connection: id, spec, target, args, .. } = *call;
    let connection = state.clients.connections.running(id);
    let is_owed = connection.replies.places_waiting() > 0;
    connection.may_be_owed_script &= is_owed;
    // A script's messages are published by the lane that runs it, so a command that may publish has to wait for the
    // connection's earlier scripts to keep the messages in order.
    let follows_script = connection.may_be_owed_script
        && (spec.flags.contains(Flags::PUBLISHES) || state.tasks.may_publish(spec, args));
    connection.may_be_owed_script |= spec.runs_script() && !state.cluster.is_spread;
    if follows_script
        || overtakes_read(state.store.classes(), spec, args, &mut connection.late_reads, is_owed)
        || is_owed && awaits_confirmations(connection, spec)
        || is_owed && may_overtake(state, spec, target, args)
    {
        state.clients.connections.running(id).await_replies();
        return Err(Stop::Parked);
    }
    Ok(())
}

/// Whether a command has to wait for the replies that its connection is owed. A subscription command follows all other
/// commands, and they follow it. It may join the subscription commands directly before it.
#[inline]
fn awaits_confirmations(connection: &Connection, spec: &CommandSpec) -> bool {
    let subscriptions = connection.listening.as_deref();
    if spec.flags.contains(Flags::ANSWERS_BY_PUSH) {
        connection.replies.places_waiting() > 1
            || subscriptions.is_none_or(|it| it.place().is_none())
    } else {
        subscriptions.is_some_and(Subscriptions::is_changing)
    }
}

/// Whether a command could overtake earlier commands of its connection that other lanes have yet to run, because it
/// locks slots or scans keys by a different path. This also covers commands that would cut off the side effects of the
/// earlier ones, such as messages, or change the user against which those may be rechecked.
fn may_overtake(state: &LaneState, spec: &CommandSpec, target: Target, args: Args<'_>) -> bool {
    match target {
        Target::Several => {
            !matches!(spec.merge, Merge::Ordered | Merge::Sum)
                && rule::holds(Rule::AwaitEarlierReplies)
        }
        Target::Slices => true,
        Target::Here | Target::Lane(_) => {
            spec.flags.contains(Flags::RUNS_QUEUED)
                || matches!(
                    spec.run,
                    Run::Serve(
                        ServeCommand::Auth
                            | ServeCommand::Hello
                            | ServeCommand::Quit
                            | ServeCommand::Reset
                            | ServeCommand::Save
                            | ServeCommand::BgSave
                            | ServeCommand::Sync
                            | ServeCommand::WaitAof
                    )
                )
                || depends_on_earlier(state, spec)
                || state.tasks.allows_undeclared_keys(spec, args)
                || spec.formed_keys(args.len(), |at| args.from(at)[0]) == FormedKeys::Any
        }
    }
}

/// Whether a command without keys has to wait for its connection's earlier commands, because it could observe that they
/// are still waiting for their sequence number or for the disk.
fn depends_on_earlier(state: &LaneState, spec: &CommandSpec) -> bool {
    let may_wait = state.exchange.mailer.is_ordered() || state.store.may_fetch();
    match spec.run {
        Run::Store(_) => may_wait && spec.is_about_scripts(),
        // Another node may have a cold file even if this one has none.
        Run::Serve(ServeCommand::Wait | ServeCommand::Watch) => may_wait || state.cluster.is_spread,
        Run::Serve(
            ServeCommand::Ping
            | ServeCommand::Echo
            | ServeCommand::Multi
            | ServeCommand::Select
            | ServeCommand::Region
            | ServeCommand::With,
        ) => false,
        // Pipelined PUBLISH commands must not wait for each other.
        Run::Serve(ServeCommand::Publish | ServeCommand::Spublish) => {
            state.is_alone() && !state.storage.fetches.queues().is_empty()
        }
        Run::Serve(_) => may_wait && !spec.flags.contains(Flags::ANSWERS_BY_PUSH),
    }
}

/// Whether a command that was forwarded, or deferred (`later`), may wait for one slot while later commands of its
/// connection find another of its slots unlocked.
pub(super) fn may_be_overtaken(
    tasks: &LaneTasks,
    spec: &CommandSpec,
    target: Target,
    later: bool,
    args: Args<'_>,
) -> bool {
    let in_parts = matches!(spec.merge, Merge::Ordered | Merge::Sum);
    (later || !in_parts && matches!(target, Target::Lane(_)))
        && (has_several_slots(spec, args) || tasks.allows_undeclared_keys(spec, args))
}

/// Whether the command's keys are in more than one slot.
#[inline]
pub fn has_several_slots(spec: &CommandSpec, args: Args<'_>) -> bool {
    if matches!(spec.keys, Keys::First) {
        return false;
    }
    let mut slots = spec.keys_of(args).map(|index| Slot::of(&args[index]));
    let first = slots.next();
    slots.any(|slot| Some(slot) != first)
}
