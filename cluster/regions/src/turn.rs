//! This module defines what the sender and the links share during one slice of work.

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_store::Store;
use ringlane_store::regions::Allowance;

use crate::compression::Codec;
use crate::description::Description;
use crate::format::charge;

pub struct Turn<'a> {
    pub store: &'a mut Store,
    pub codec: &'a mut Codec,
    /// The steady clock.
    pub now: Millis,
    /// What is left of the slice.
    pub allowance: Allowance,
    pub description: &'a Description,
    pub primaries: ShardSet,
    /// The primaries that are not paused.
    pub writable: ShardSet,
    /// Many answers wait at this lane.
    pub is_crowded: bool,
    /// The lane has memory for this many bytes on their way in one session.
    pub credit_bytes_max: usize,
    /// The shards in which some link is catching up.
    pub syncing: ShardSet,
    /// The shards that a link has just reset.
    pub reset: ShardSet,
}

impl Turn<'_> {
    pub fn is_spent(&self) -> bool {
        self.allowance.is_spent()
    }

    /// Sets aside one of this many parts of the allowance, until it is released.
    pub fn reserve(&mut self, parts: usize) -> Allowance {
        let reserved =
            Allowance { bytes: self.allowance.bytes / parts, units: self.allowance.units / parts };
        self.allowance.bytes -= reserved.bytes;
        self.allowance.units -= reserved.units;
        reserved
    }

    pub fn release(&mut self, reserved: Allowance) {
        self.allowance.bytes += reserved.bytes;
        self.allowance.units += reserved.units;
    }

    pub fn spend(&mut self, units: usize) {
        self.allowance.units = self.allowance.units.saturating_sub(units);
    }

    /// Charges for a look at the vectors of a shard.
    pub fn charge(&mut self, shard: Shard) {
        charge(&mut self.allowance, self.store.regions().seen(shard));
    }
}
