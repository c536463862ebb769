//! This file keeps the transactions that their owners have returned with an offer (`multi/offered.rs`). It sends nothing
//! itself.

use std::collections::{HashMap, VecDeque};

use ringlane_base::LaneId;
use ringlane_command::Run;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::{Parcel, ReturnTo};

#[derive(Default)]
pub struct ReturnedTransactions {
    /// These are found by the addresses of their replies.
    waiting: HashMap<ReturnTo, Returned>,
    /// These are about to be sent again.
    due: VecDeque<Returned>,
}

pub struct Returned {
    pub owner: LaneId,
    pub transaction: Box<RemoteTransaction>,
    /// False once its client has left.
    pub is_wanted: bool,
}

impl ReturnedTransactions {
    pub fn add(&mut self, return_to: ReturnTo, owner: LaneId, transaction: Box<RemoteTransaction>) {
        self.waiting.insert(return_to, Returned { owner, transaction, is_wanted: true });
    }

    /// Handles the response to an offer, and returns false if that was not for a transaction.
    pub fn on_response(&mut self, return_to: ReturnTo, is_wanted: bool) -> bool {
        let Some(mut returned) = self.waiting.remove(&return_to) else { return false };
        set_depth(&mut returned.transaction.commands, 0);
        self.due.push_back(Returned { is_wanted, ..returned });
        true
    }

    /// Has the transactions of a lost peer sent again. Their next owner may make another offer.
    pub fn on_peer_lost(&mut self, peer: LaneId) {
        self.due.extend(self.waiting.extract_if(|_, it| it.owner == peer).map(|(_, it)| it));
    }

    #[inline]
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn next_due(&mut self) -> Option<Returned> {
        self.due.pop_front()
    }
}

/// Sets the depth of a transaction, which its first command on data carries.
pub fn set_depth(commands: &mut Parcel, depth: u8) {
    if let Some(first) =
        commands.requests.iter_mut().find(|it| matches!(it.spec.run, Run::Store(_)))
    {
        first.depth = depth;
    }
}
