//! This file tracks the connections whose output waits for replicas in the layout `single`. There a command may run on
//! any lanes, so its consistency level is enforced where all replies pass: just before they are sent.

use std::collections::BTreeMap;

use crate::io::ring::ConnectionId;

#[derive(Default)]
pub struct UnconfirmedOutput {
    /// The connections for which no confirmation has been requested yet, indexed by whether a majority is enough.
    new: [Vec<ConnectionId>; 2],
    requested: BTreeMap<u64, Vec<ConnectionId>>,
    last_id: u64,
}

impl UnconfirmedOutput {
    pub fn add(&mut self, connection: ConnectionId, by_majority: bool) {
        self.new[usize::from(by_majority)].push(connection);
    }

    #[inline]
    pub fn has_new(&self) -> bool {
        self.new.iter().any(|new| !new.is_empty())
    }

    /// Returns the id of a confirmation to request for the new connections, and whether a majority is enough.
    pub fn next_request(&mut self) -> Option<(u64, bool)> {
        let index = self.new.iter().position(|new| !new.is_empty())?;
        self.last_id += 1;
        self.requested.insert(self.last_id, std::mem::take(&mut self.new[index]));
        Some((self.last_id, index == 1))
    }

    /// Returns the connections that have waited for this confirmation.
    pub fn take(&mut self, id: u64) -> Vec<ConnectionId> {
        self.requested.remove(&id).unwrap_or_default()
    }

    /// Forgets all connections, because no answer will come.
    pub fn clear(&mut self) {
        *self = Self { last_id: self.last_id, ..Self::default() };
    }

    pub fn count(&self) -> usize {
        self.requested.values().chain(&self.new).map(Vec::len).sum()
    }
}
