//! Counts, for each shard, the changes of its primary that may have lost writes. A handover and a change of the layout
//! lose none, and are not counted. Two tables therefore show whether a write can have been lost between them, however
//! many tables lie in between.

use crate::ids::{SHARD_COUNT, Shard};
use crate::row::{Row, Step};
use crate::wire::{Malformed, Reader, Wire, fields, write_list};

/// Which writes a change of the primary may lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Those that some in-sync replica lacked, in a failover.
    Unreplicated,
    /// Any, because no in-sync replica was left.
    Any,
}

impl Loss {
    /// What this row may lose if the step is accepted.
    pub(crate) fn of(step: Step, row: &Row) -> Option<Self> {
        match step {
            Step::Fence => Some(Self::Unreplicated),
            Step::Begin(_) | Step::Abandon(_) | Step::Revive(_) => {
                (!row.assignments.is_empty()).then_some(Self::Any)
            }
            // A promotion follows a fence, or was requested by a primary whose in-sync replicas have all its writes.
            Step::Promote(_)
            | Step::Add(_)
            | Step::InSync(_)
            | Step::Drop(_)
            | Step::DropAll
            | Step::Leave(_)
            | Step::Stay(_)
            | Step::Prefer(_)
            | Step::Seal => None,
        }
    }
}

/// The counts of all shards, in both layouts. They are kept from protocol 4 on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// It is empty until the first loss.
    by_shard: Vec<Counts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counts {
    unreplicated: u32,
    any: u32,
}

impl Losses {
    /// The worst loss that a shard may have had since an earlier table.
    pub fn since(&self, earlier: &Self, shard: Shard) -> Option<Loss> {
        let (now, before) = (self.of(shard), earlier.of(shard));
        if now.any == before.any {
            (now.unreplicated != before.unreplicated).then_some(Loss::Unreplicated)
        } else {
            Some(Loss::Any)
        }
    }

    pub(crate) fn note(&mut self, loss: Loss, shards: impl Iterator<Item = Shard>) {
        self.by_shard.resize(SHARD_COUNT, Counts::default());
        for shard in shards {
            let counts = &mut self.by_shard[shard.index()];
            let count = match loss {
                Loss::Unreplicated => &mut counts.unreplicated,
                Loss::Any => &mut counts.any,
            };
            *count = count.wrapping_add(1);
        }
    }

    fn of(&self, shard: Shard) -> Counts {
        self.by_shard.get(shard.index()).copied().unwrap_or_default()
    }
}

fields! { Counts { unreplicated, any } }

impl Wire<'_> for Losses {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.by_shard, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { by_shard: from.list(SHARD_COUNT)? })
    }
}
