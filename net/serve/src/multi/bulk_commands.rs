//! This module holds the bulk commands in progress on a lane, and decides which of them runs the next slice.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlane_base::{LaneId, Slot};
use ringlane_cluster_copies::stream::StreamTicket;
use ringlane_command::{CommandError, CommandSpec, Keys, Merge};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_locks::SlotAcquire;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::merge::Merged;
use ringlane_message::parcel::Parcel;
use ringlane_message::slots::SlotSet;
use ringlane_message::under_way::UnderWay;
use ringlane_resp::Arg;
use smallvec::SmallVec;

use crate::execute::batch::OwnedCommand;
use crate::multi::bulk_check::BulkCheck;

/// A command with more keys than this runs in slices.
pub const KEYS_AT_ONCE_MAX: Threshold = Threshold::new(256, 4);

/// The limit on the argument bytes of one slice. The last key may exceed it.
pub(super) const SLICE_BYTES_MAX: Threshold = Threshold::new(256 << 10, 20);

/// The current stage of a bulk command.
pub(super) enum Stage {
    /// Its keys are being checked for a restricted user.
    Check(Box<BulkCheck>),
    /// The slots of its keys are being found.
    Survey(Box<SlotSet>),
    /// Its keys are in one slot, and it is being cut into the parts of a transaction.
    Packing(Box<Parcel>),
    /// The transaction built in `Packing` has run, and the replies to its parts are being merged.
    Merging(Box<Parcel>),
    /// The reply is complete.
    Answered,
    /// The lanes have been asked for the slots, or the owner of the only slot has the transaction.
    Waiting,
    /// It holds all its slots, and can still be refused.
    Locked,
    /// The command runs, key by key.
    Running,
    /// The slots are being released. The fields are the index in `groups`, the index of that group's next slot, and the
    /// command's position in the replication stream, which each release carries.
    Releasing(usize, usize, Option<StreamTicket>),
}

/// The results of examining the keys so far.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) has_several_slots: bool,
    /// Some key may wait for an origin, so no slots are locked.
    pub(super) needs_origin: bool,
    /// The length of the keys and values.
    pub(super) bytes: usize,
}

/// The state of a bulk command in progress.
pub(super) struct BulkCommand {
    pub(super) connection: ConnectionId,
    pub(super) sequence: u32,
    pub(super) spec: &'static CommandSpec,
    pub(super) options: ExecOptions,
    pub(super) port_kind: PortKind,
    pub(super) command: OwnedCommand,
    pub(super) stage: Stage,
    pub(super) survey: Survey,
    /// The index of the next key.
    pub(super) next: usize,
    pub(super) slice_keys: usize,
    /// The slots that the command holds, ascending by lane.
    pub(super) groups: Vec<(LaneId, Vec<Slot>)>,
    pub(super) slot_acquire: SlotAcquire,
    /// The indices of the groups whose slots have been granted.
    pub(super) granted: Vec<usize>,
    /// The partial replies of the current slice. `stretches` locates them, and `remaining` counts those that are
    /// outstanding.
    pub(super) parts: ReplyBuffer,
    pub(super) stretches: Vec<Option<Stretch>>,
    pub(super) remaining: usize,
    /// The reply that the slices have produced so far.
    pub(super) reply: ReplyBuffer,
    pub(super) merged: Merged,
    /// The beginning of the reply has been sent.
    pub(super) is_streamed: bool,
    /// The next slice has waited for room for its notifications, and does not wait again.
    pub(super) has_waited_for_room: bool,
    /// Clock ticks that this lane has spent on the command.
    pub(super) ticks: u64,
}

impl BulkCommand {
    fn step(&self) -> usize {
        step_of(self.spec)
    }

    /// Whether all keys have to be checked before any is used, even if they are in several slots.
    pub(super) fn needs_full_survey(&self) -> bool {
        self.port_kind == PortKind::Lane || self.spec.overwrites_pairs()
    }

    /// Returns the command's name and the arguments for the key with index `number`.
    pub(super) fn arguments_for_key(&self, number: usize) -> SmallVec<&[u8], 3> {
        let first = 1 + number * self.step();
        (0..1).chain(first..first + self.step()).map(|at| self.command.arg(at)).collect()
    }

    pub(super) fn keys(&self) -> usize {
        (self.command.args.len() - 1) / self.step()
    }

    pub(super) fn key(&self, number: usize) -> &[u8] {
        self.command.arg(1 + number * self.step())
    }

    /// Appends a key, and its value if it has one, to `words`. Long arguments are also added to `blobs`, which shares
    /// them.
    pub(super) fn add_arguments<'a>(
        &'a self,
        number: usize,
        words: &mut Vec<&'a [u8]>,
        blobs: &mut Vec<Bytes>,
    ) {
        let first = 1 + number * self.step();
        for at in first..first + self.step() {
            words.push(self.command.arg(at));
            if let Arg::Blob(blob) = self.command.args[at] {
                blobs.push(self.command.blobs[blob as usize].clone());
            }
        }
    }

    /// Returns the key indices of the next slice.
    pub(super) fn slice(&self) -> std::ops::Range<usize> {
        self.slice_of(self.slice_keys, SLICE_BYTES_MAX.get())
    }

    /// Returns the indices of the next keys, stopping at `keys_max` keys or once their arguments reach `bytes_max`.
    pub(super) fn slice_of(&self, keys_max: usize, bytes_max: usize) -> std::ops::Range<usize> {
        let (step, mut bytes, mut end) = (self.step(), 0, self.next);
        while end < self.keys() && end - self.next < keys_max && bytes < bytes_max {
            let first = 1 + end * step;
            bytes += (first..first + step).map(|at| self.command.arg(at).len()).sum::<usize>();
            end += 1;
        }
        self.next..end
    }

    /// Merges the partial replies of a slice into the reply, in key order.
    pub(super) fn take_parts(&mut self) {
        for part in self.stretches.drain(..).flatten() {
            self.merged.add(&self.parts, part, &mut self.reply);
        }
        self.parts.clear();
    }
}

/// The bulk commands of a lane.
#[derive(Default)]
pub struct BulkCommands {
    pub(super) under_way: UnderWay<Box<BulkCommand>>,
    /// The commands that are ready for their next slice.
    pub(super) due: VecDeque<u32>,
    /// The commands that wait until their clients have read the beginning of the reply.
    pub(super) paused: Vec<(u32, ConnectionId)>,
}

impl BulkCommands {
    /// Schedules a command that has waited for room for its notifications.
    pub fn end_wait_for_room(&mut self, index: u32) {
        self.under_way.get(index).has_waited_for_room = true;
        self.due.push_back(index);
    }

    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn paused(&self) -> impl Iterator<Item = ConnectionId> {
        self.paused.iter().map(|(_, connection)| *connection)
    }

    pub fn resume(&mut self, mut has_read: impl FnMut(ConnectionId) -> bool) {
        self.due.extend(
            self.paused
                .extract_if(.., |(_, connection)| has_read(*connection))
                .map(|(index, _)| index),
        );
    }

    /// Returns the connection that waits for a command.
    pub fn client_of(&mut self, number: u32) -> Option<ConnectionId> {
        self.under_way.find(number).map(|bulk| bulk.connection)
    }

    /// Handles the outcome of the transaction that a command has sent to the owner of its slot.
    pub(super) fn on_outcome(&mut self, index: u32, outcome: Result<Box<Parcel>, &CommandError>) {
        self.under_way.get(index).take_outcome(outcome);
        self.due.push_back(index);
    }

    /// Puts a command back and schedules its next slice.
    pub(super) fn reschedule(&mut self, index: u32, bulk: Box<BulkCommand>) {
        self.under_way.put(index, bulk);
        self.due.push_back(index);
    }

    /// Returns the number of bulk commands in progress.
    pub fn len(&self) -> usize {
        self.under_way.len()
    }
}

/// Returns the number of arguments per key, which is 2 for key-value pairs and otherwise 1.
pub(super) fn step_of(spec: &CommandSpec) -> usize {
    if spec.overwrites_pairs() { 2 } else { 1 }
}

/// Whether a command with this number of arguments runs in slices.
pub fn is_long(spec: &CommandSpec, arguments: usize) -> bool {
    let step = match (spec.keys, spec.merge) {
        (Keys::All, Merge::Ordered | Merge::Sum) => 1,
        (Keys::Pairs, _) if spec.overwrites_pairs() => 2,
        _ => return false,
    };
    arguments > KEYS_AT_ONCE_MAX.get() * step + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_table_decides_which_commands_run_in_slices() {
        let row = |name: &str| ringlane_command::table::lookup(name.as_bytes()).expect("a row");
        for name in ["mget", "del", "unlink", "exists", "touch"] {
            assert!(is_long(row(name), KEYS_AT_ONCE_MAX.get() + 2), "{name}");
            assert!(!is_long(row(name), KEYS_AT_ONCE_MAX.get() + 1), "{name}");
        }
        assert!(is_long(row("mset"), 2 * KEYS_AT_ONCE_MAX.get() + 3));
        assert!(!is_long(row("mset"), 2 * KEYS_AT_ONCE_MAX.get() + 1));
        for name in ["msetnx", "set", "lcs", "keys", "config"] {
            assert!(!is_long(row(name), 100_000), "{name}");
        }
    }
}
