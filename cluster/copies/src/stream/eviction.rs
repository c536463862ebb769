//! Lets all lanes of the primary evict for a full replica. The lane with the stream divides the replica's demand among
//! them, and adds up what they can supply.

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Millis, ShardSet};
use ringlane_store::{Demand, HolderId, Lag, Laps, Pacer, Store, Supply};

use super::message::{Outgoing, ToLane};
use crate::memory::{AGAIN_MS, Evictor};

/// The newest supply of each lane for each replica.
#[derive(Default)]
pub(super) struct Supplies(BTreeMap<u64, Vec<Option<Supply>>>);

impl Supplies {
    pub fn note(&mut self, holder: HolderId, lane: LaneId, supply: Supply) {
        if let Some(lanes) = self.0.get_mut(&holder.0) {
            lanes[lane.index()] = Some(supply);
        }
    }
}

/// All lanes of the node, as the lane with the stream sees them.
pub(super) struct AllLanes<'a> {
    pub supplies: &'a mut Supplies,
    pub outgoing: &'a mut Outgoing,
    pub pacer: &'a mut Pacer,
}

impl Evictor for AllLanes<'_> {
    fn pacer(&mut self) -> &mut Pacer {
        self.pacer
    }

    fn hear(&mut self, holder: HolderId, _: ShardSet, demand: Demand, lag: Lag) {
        let lanes = self.outgoing.lanes;
        self.supplies.0.entry(holder.0).or_insert_with(|| vec![None; lanes.into()]);
        let demand = Some(Demand { room: demand.room / u64::from(lanes), ..demand });
        self.outgoing.send_to_all(&ToLane::Demand { holder, demand, lag });
    }

    fn forget(&mut self, holder: HolderId) {
        self.supplies.0.remove(&holder.0);
        self.outgoing.send_to_all(&ToLane::Demand { holder, demand: None, lag: Lag::None });
    }

    fn done(&self, holder: HolderId) -> Option<Laps> {
        self.supply(holder).map(|supply| supply.done)
    }

    fn supply(&self, holder: HolderId) -> Option<Supply> {
        self.supplies.0.get(&holder.0)?.iter().copied().reduce(|a, b| Some(sum(a?, b?)))?
    }
}

fn sum(a: Supply, b: Supply) -> Supply {
    let add = |a: [u64; 3], b: [u64; 3]| std::array::from_fn(|hand| a[hand] + b[hand]);
    Supply {
        done: std::array::from_fn(|hand| a.done[hand].min(b.done[hand])),
        lap_bytes: add(a.lap_bytes, b.lap_bytes),
        lap_bytes_max: add(a.lap_bytes_max, b.lap_bytes_max),
        evictable_bytes: a.evictable_bytes + b.evictable_bytes,
        spillable_bytes: a.spillable_bytes + b.spillable_bytes,
        key_bytes: a.key_bytes + b.key_bytes,
        probation_bytes: a.probation_bytes + b.probation_bytes,
        probation_share_bytes: a.probation_share_bytes + b.probation_share_bytes,
    }
}

/// The replicas for which one lane evicts, each with the supply that was last reported and when it was checked.
#[derive(Default)]
pub(super) struct SupplyReports(BTreeMap<u64, Option<(Supply, Millis)>>);

impl SupplyReports {
    pub fn add(&mut self, holder: HolderId) {
        self.0.entry(holder.0).or_default();
    }

    pub fn remove(&mut self, holder: HolderId) {
        self.0.remove(&holder.0);
    }

    /// Returns a supply that has to be reported: at once if a demand was met, and otherwise from time to time.
    pub fn next_due(
        &mut self,
        pacer: &Pacer,
        store: &Store,
        now: Millis,
    ) -> Option<(HolderId, Supply)> {
        // A passive store has nothing to supply, but it serves again if its handover is put off.
        if store.is_passive() {
            return None;
        }
        self.0.iter_mut().find_map(|(id, reported)| {
            let holder = HolderId(*id);
            let done = pacer.done(holder)?;
            if reported.is_some_and(|(last, at)| last.done == done && now.since(at) < AGAIN_MS / 2)
            {
                return None;
            }
            let supply = pacer.supply(holder, store)?;
            let last = reported.replace((supply, now));
            last.is_none_or(|(last, _)| last != supply).then_some((holder, supply))
        })
    }
}
