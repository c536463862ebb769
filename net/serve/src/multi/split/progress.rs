//! This file holds how far each split transaction has come.

use std::collections::VecDeque;

use ringlane_hooks::threshold::Threshold;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::under_way::UnderWay;

use crate::multi::split::plan::Plan;
use crate::replies::returned::set_depth;

/// So many parts of a transaction are at their owners at once. The others wait here.
const SENT_PARTS_MAX: Threshold = Threshold::new(128, 2);

/// Identifies the part that a coordinator waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartId {
    pub(super) transaction: u32,
    pub(super) index: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Dividing,
    Running,
    Merging,
    Freeing,
}

/// Whether the client has room for long replies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Unasked,
    /// The part with this index waits for it.
    Awaited(u32),
    Granted,
}

pub(super) struct Split {
    /// The coordinator of the whole transaction.
    pub(super) coordinator: u32,
    pub(super) plan: Plan,
    pub(super) stage: Stage,
    pub(super) is_due: bool,
    pub(super) next_part: usize,
    /// The parts whose owners have returned them because their replies are long. They are sent again.
    pub(super) returned: Vec<usize>,
    pub(super) sent: usize,
    pub(super) answered: usize,
    pub(super) room: Room,
}

impl Split {
    pub(super) fn take_unsent(&mut self) -> Option<usize> {
        if self.sent >= SENT_PARTS_MAX.get() || matches!(self.room, Room::Awaited(_)) {
            return None;
        }
        let index = self.returned.pop().or_else(|| {
            let index = Some(self.next_part).filter(|it| *it < self.plan.parts())?;
            self.next_part += 1;
            Some(index)
        })?;
        self.sent += 1;
        Some(index)
    }
}

/// The split transactions of a lane's clients.
#[derive(Default)]
pub struct SplitTransactions {
    pub(super) under_way: UnderWay<Box<Split>>,
    pub(super) due: VecDeque<u32>,
}

impl SplitTransactions {
    #[inline]
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Takes a part that its owner has returned with an offer of so many bytes. If it is the one to wait for room, this
    /// returns it with an estimate for all unanswered parts.
    pub fn on_offer(
        &mut self,
        part: PartId,
        mut transaction: RemoteTransaction,
        bytes: usize,
    ) -> Option<(RemoteTransaction, usize)> {
        let split = self.under_way.get(part.transaction);
        if [Room::Unasked, Room::Awaited(part.index)].contains(&split.room) {
            split.room = Room::Awaited(part.index);
            return Some((transaction, bytes.saturating_mul(split.plan.parts() - split.answered)));
        }
        set_depth(&mut transaction.commands, 0);
        split.plan.put_part(part.index as usize, Ok(transaction.commands));
        split.returned.push(part.index as usize);
        split.sent -= 1;
        self.schedule(part.transaction);
        None
    }

    pub(super) fn schedule(&mut self, number: u32) {
        if !std::mem::replace(&mut self.under_way.get(number).is_due, true) {
            self.due.push_back(number);
        }
    }
}
