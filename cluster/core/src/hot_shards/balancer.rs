//! Decides when primaries may be handed over because of their load. It waits for enough windows in which no primary
//! has changed, and leaves alone the shards that it has moved lately. `loads.rs` chooses the handovers.
//!
//! The placement of primaries counts a shifted shard at its home, so evening out their numbers and evening out the load
//! never work against each other (`docs/decisions/hot-shards.md`).

use std::collections::{BTreeMap, VecDeque};

use super::loads::{LASTING_WINDOWS, Loads, Placement};
use super::meter::Window;
use super::shifts::Shift;
use crate::ids::{Epoch, Shard};
use crate::topology::Topology;

/// How long a shard stays after its first shift. Each further shift doubles that, so that a load which keeps moving
/// causes fewer and fewer handovers.
pub const HOLD_MS: u64 = 10 * 60 * 1000;
/// The longest stay is therefore about 21 hours.
const DOUBLINGS_MAX: u8 = 7;

#[derive(Clone, Debug, Default)]
pub struct Balancer {
    /// The last windows, in which the shards had these epochs.
    windows: VecDeque<Window>,
    epochs: Vec<Epoch>,
    /// Each shift, and when this Raft leader first saw it. A new leader therefore waits longer, never less.
    seen: BTreeMap<Shard, (Shift, u64)>,
}

impl Balancer {
    /// Takes a window that has just closed, and returns the shifts to propose. `placement` is None while the cluster is
    /// busy with other changes.
    pub fn step(
        &mut self,
        window: &Window,
        table: &Topology,
        placement: Option<&Placement>,
        now_ms: u64,
    ) -> Vec<(Shard, Shift)> {
        self.follow(window, table, now_ms);
        let may_move = |shard| shard != Shard::FIRST && !self.is_held(shard, now_ms);
        let loads = placement.and_then(|it| Loads::new(&self.windows, it, may_move));
        let handovers = loads.map_or_default(Loads::even_out);
        if !handovers.is_empty() {
            self.windows.clear();
        }
        let shifts = handovers.into_iter().map(|(shard, giver, primary)| {
            let (home, count) =
                table.shifts().of(shard).map_or((giver, 0), |it| (it.home, it.count));
            (shard, Shift { home, primary, count: count.saturating_add(1) })
        });
        shifts.collect()
    }

    fn follow(&mut self, window: &Window, table: &Topology, now_ms: u64) {
        let seen = table.shifts().iter().map(|(shard, shift)| {
            let known = self.seen.get(&shard).filter(|(known, _)| *known == shift);
            (shard, known.copied().unwrap_or((shift, now_ms)))
        });
        self.seen = seen.collect();
        let epochs: Vec<Epoch> = table.rows().map(|(_, row)| row.epoch).collect();
        if epochs != self.epochs {
            self.epochs = epochs;
            return self.windows.clear();
        }
        if self.windows.len() == LASTING_WINDOWS {
            self.windows.pop_front();
        }
        self.windows.push_back(window.clone());
    }

    fn is_held(&self, shard: Shard, now_ms: u64) -> bool {
        self.seen.get(&shard).is_some_and(|(shift, since_ms)| {
            now_ms - since_ms < HOLD_MS << shift.count.saturating_sub(1).min(DOUBLINGS_MAX)
        })
    }
}
