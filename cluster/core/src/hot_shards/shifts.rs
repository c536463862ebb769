//! Records in the shard table which primaries were handed over because of their load. A new Raft leader would otherwise
//! hand them back, to even out the numbers of primaries.

use std::collections::BTreeMap;

use crate::ids::{NodeId, SHARD_COUNT, Shard};
use crate::wire::{Malformed, Reader, Wire, fields, write_list};

/// The choice of a shard's primary because of its load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shift {
    /// The node that would be the primary otherwise. The shard still counts towards that node's share.
    pub home: NodeId,
    /// This is `home` if the shard was shifted back.
    pub primary: NodeId,
    /// How often the shard has been shifted.
    pub count: u8,
}

/// The shifts of a table. They are kept from protocol 4 on, in the layout `spread`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shifts(BTreeMap<Shard, Shift>);

impl Shifts {
    pub fn of(&self, shard: Shard) -> Option<Shift> {
        self.0.get(&shard).copied()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Shard, Shift)> {
        self.0.iter().map(|(shard, shift)| (*shard, *shift))
    }

    pub(crate) fn set(&mut self, shard: Shard, shift: Option<Shift>) {
        match shift {
            Some(shift) => self.0.insert(shard, shift),
            None => self.0.remove(&shard),
        };
    }
}

fields! { Shift { home, primary, count } }

impl Wire<'_> for Shifts {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.iter().collect::<Vec<_>>(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self(from.list(SHARD_COUNT)?.into_iter().collect()))
    }
}
