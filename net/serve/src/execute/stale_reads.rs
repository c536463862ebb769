//! This module applies `cluster-allow-reads-when-down` to the commands of a lane's clients.

use ringlane_command::Waiting;

use crate::execute::call::{Call, Target};
use crate::lane::state::LaneState;
use crate::message::exec_options::ExecOptions;

/// What happens to a command at a node without a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    /// It is treated as it would be without the setting.
    Usual,
    /// It passes the gate, and runs there. `replica_reads::finish` must follow its dispatch.
    Run(Target),
    /// It has been answered with an error.
    Refused,
}

#[inline]
pub(super) fn judge(_: &mut LaneState, _: &Call<'_>) -> Judgement {
    Judgement::Usual
}

/// Keeps a stale read from changing the store.
#[inline]
pub(super) fn restrict(_: &mut ExecOptions, _in_transaction: bool) {}

/// Begins SCAN, KEYS or DBSIZE over this node's replicas. Returns false for any other command.
#[inline]
pub(super) fn walk(_: &mut LaneState, _: &Call<'_>, _: ExecOptions) -> bool {
    false
}

/// Runs in each turn after the lane has looked at its lease, and before any command.
#[inline]
pub fn begin_turn(_: &mut LaneState) {}

/// Runs in each turn after replication, and before any reply leaves.
#[inline]
pub fn end_turn(_: &mut LaneState) {}

/// How a request of a parcel may wait, which is `usual` unless it is a stale read.
#[inline]
pub(super) fn waiting(_: &ExecOptions, usual: Waiting) -> Waiting {
    usual
}
