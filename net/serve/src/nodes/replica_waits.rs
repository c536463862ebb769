//! This module implements WAIT and WAITAOF, with which a client asks how many replicas have its writes. The primary of
//! each shard that the client has written to answers for that shard, and this file is its part.
//!
//! | file | the part of the client's lane |
//! |---|---|
//! | `at_risk.rs` | which writes a new table puts in doubt |
//! | `clients.rs` | combines the answers, and asks again when a primary changes |
//! | `confirmations.rs` | finds out unasked that old writes are replicated |

pub mod at_risk;
pub mod clients;
pub mod confirmations;

use ringlane_base::{LaneId, Millis, Shard, ShardSet};
use ringlane_cluster_copies::stream::Number;
use ringlane_cluster_copies::{PendingAck, Replicas};
use ringlane_cluster_core::Epoch;
use ringlane_message::lane_message::{Await, LaneMessage};

use crate::nodes::outputs::Output;

/// How often and at which interval WAITAOF asks for a sync, because a request may overtake a long write. After that,
/// the periodic sync is as early.
const SYNC_REQUESTS_MAX: u8 = 20;
const SYNC_AGAIN_MS: u64 = 50;

/// What a client waits for. See `Await` for the fields, and for the form of a count.
#[derive(Clone, Copy, Debug)]
pub struct Goal {
    pub replicas: u32,
    pub journals: Option<bool>,
}

impl Goal {
    /// The count for so many replicas, and for whether the primary's journal is synced.
    pub fn count(self, replicas: u32, is_synced: bool) -> u32 {
        if self.journals.is_some() { 2 * replicas + u32::from(is_synced) } else { replicas }
    }

    /// Combines the counts of two shards.
    pub fn least(self, a: u32, b: u32) -> u32 {
        if self.journals.is_some() { (a.min(b) & !1) | (a & b & 1) } else { a.min(b) }
    }

    pub fn is_met_by(self, count: u32) -> bool {
        match self.journals {
            None => count >= self.replicas,
            Some(needs_local) => count / 2 >= self.replicas && (!needs_local || count & 1 == 1),
        }
    }
}

/// The writes to one shard so far.
pub struct ShardMark {
    shard: Shard,
    epoch: Epoch,
    ack: PendingAck,
}

impl ShardMark {
    pub fn new(shard: Shard, ack: PendingAck, replicas: &Replicas) -> Option<Self> {
        Some(Self { shard, epoch: replicas.replica(shard)?.primary_epoch()?, ack })
    }

    /// Counts who has the writes. Returns None once the epoch has ended, because a later one may reuse their numbers.
    pub fn count(&self, goal: Goal, replicas: &Replicas) -> Option<u32> {
        replicas.replica(self.shard)?.primary_epoch().filter(|epoch| *epoch == self.epoch)?;
        let (is_synced, others) = match goal.journals {
            Some(_) => replicas.journals_caught_up(&self.ack),
            None => (false, replicas.replicas_caught_up(&self.ack)),
        };
        Some(goal.count(others as u32, is_synced))
    }
}

/// The waits that this lane answers as a primary. `Mark` identifies the writes to one shard.
pub struct ReplicaWaits<Mark = ShardMark> {
    lane: LaneId,
    waits: Vec<Wait<Mark>>,
    /// In the layout `single`, the waits whose writes may still be on their way to the replication log.
    deferred: Vec<(Number, LaneId, Await)>,
}

struct Wait<Mark> {
    /// The lane of the client.
    from: LaneId,
    gather: u32,
    shards: Vec<Shard>,
    marks: Vec<Mark>,
    goal: Goal,
    until: Option<Millis>,
    sync_requests_left: u8,
    next_sync_request: Millis,
}

impl<Mark> ReplicaWaits<Mark> {
    pub fn new(lane: LaneId) -> Self {
        Self { lane, waits: Vec::new(), deferred: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.waits.is_empty() && self.deferred.is_empty()
    }

    /// Starts a wait for a client of the lane `from`. `mark` returns None for a shard that has moved away. The answer
    /// is then 0 at once, because this lane no longer knows that shard's replicas.
    pub fn begin(
        &mut self,
        from: LaneId,
        wanted: Await,
        mark: impl FnMut(Shard) -> Option<Mark>,
        now: Millis,
    ) -> Option<Output> {
        let Await { gather, shards, replicas, timeout_ms, journals, .. } = wanted;
        let Some(marks) = shards.iter().copied().map(mark).collect() else {
            return Some(answer(self.lane, from, gather, 0));
        };
        self.waits.push(Wait {
            from,
            gather,
            shards,
            marks,
            goal: Goal { replicas, journals },
            until: timeout_ms.map(|timeout| now.plus(timeout)),
            sync_requests_left: if journals.is_some() { SYNC_REQUESTS_MAX } else { 0 },
            next_sync_request: now,
        });
        None
    }

    /// Keeps a wait until the replication log has all changes up to this number of the stream.
    pub fn defer(&mut self, number: Number, from: LaneId, wanted: Await) {
        self.deferred.push((number, from, wanted));
    }

    /// Removes and returns the deferred waits that are due, each with the lane of its client.
    #[inline]
    pub fn take_deferred(
        &mut self,
        is_due: impl Fn(Number, &Await) -> bool,
    ) -> Vec<(LaneId, Await)> {
        let due = self.deferred.extract_if(.., |(number, _, wanted)| is_due(*number, wanted));
        due.map(|(_, from, wanted)| (from, wanted)).collect()
    }

    /// Has the next `release` answer a wait, however few replicas have caught up.
    pub fn cut_short(&mut self, from: LaneId, gather: u32) {
        let its = self.waits.iter_mut().filter(|wait| (wait.from, wait.gather) == (from, gather));
        its.for_each(|wait| wait.until = Some(Millis(0)));
        let its =
            self.deferred.iter_mut().filter(|(_, of, wait)| (*of, wait.gather) == (from, gather));
        its.for_each(|(.., wait)| wait.timeout_ms = Some(0));
    }

    /// Drops the waits of a peer that is unreachable.
    pub fn forget(&mut self, from: LaneId) {
        self.waits.retain(|wait| wait.from != from);
    }

    /// Answers the waits that have met their goals or timed out, and with 0 those for which `count` returns None.
    #[inline]
    pub fn release(
        &mut self,
        count: impl Fn(&Mark, Goal) -> Option<u32>,
        now: Millis,
    ) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.waits.retain(|wait| {
            let (goal, most) = (wait.goal, if wait.marks.is_empty() { 0 } else { u32::MAX });
            let mut marks = wait.marks.iter();
            let least = marks.try_fold(most, |least, it| Some(goal.least(least, count(it, goal)?)));
            let goes_on = least.is_some_and(|least| !goal.is_met_by(least))
                && wait.until.is_none_or(|until| now < until);
            if !goes_on {
                outputs.push(answer(self.lane, wait.from, wait.gather, least.unwrap_or(0)));
            }
            goes_on
        });
        outputs
    }

    /// Calls `sync` for the shards whose members are to be asked now to sync their journals.
    #[inline]
    pub fn request_syncs(&mut self, now: Millis, mut sync: impl FnMut(Shard)) {
        for wait in &mut self.waits {
            if wait.sync_requests_left > 0 && now >= wait.next_sync_request {
                wait.sync_requests_left -= 1;
                wait.next_sync_request = now.plus(SYNC_AGAIN_MS);
                wait.shards.iter().copied().for_each(&mut sync);
            }
        }
    }
}

/// Groups shards by the lanes of their primaries.
pub fn by_primary(
    shards: ShardSet,
    lane_of: impl Fn(Shard) -> LaneId,
) -> Vec<(LaneId, Vec<Shard>)> {
    let mut lanes: Vec<(LaneId, Vec<Shard>)> = Vec::new();
    for shard in shards.iter() {
        let lane = lane_of(shard);
        match lanes.iter_mut().find(|(owner, _)| *owner == lane) {
            Some((_, shards)) => shards.push(shard),
            None => lanes.push((lane, vec![shard])),
        }
    }
    lanes
}

/// Makes the answer of `lane` to a client of the lane `to`.
pub fn answer(lane: LaneId, to: LaneId, gather: u32, replicas: u32) -> Output {
    if to == lane {
        Output::Awaited { gather, replicas }
    } else {
        Output::Post { to, message: LaneMessage::Awaited { gather, replicas } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::{HERE, PEER, describe};

    /// Asks for two replicas of two shards.
    fn wanted(gather: u32, timeout_ms: Option<u64>) -> Await {
        let shards = Shard::all().take(2).collect();
        Await { gather, shards, replicas: 2, timeout_ms, ..Await::default() }
    }

    #[test]
    fn the_shard_with_the_fewest_replicas_decides() {
        let mut waits = ReplicaWaits::new(HERE);
        assert!(waits.begin(PEER, wanted(7, None), Some, Millis(0)).is_none());
        let from = |least: u32| move |it: &Shard, _: Goal| Some(least + u32::from(it.number()));
        assert!(waits.release(from(1), Millis(9999)).is_empty());
        assert_eq!(describe(waits.release(from(2), Millis(9999))), ["post to 1: wait 7 has 2"]);
    }

    #[test]
    fn a_wait_that_ends_early_reports_the_replicas_so_far() {
        let mut waits = ReplicaWaits::new(HERE);
        waits.begin(HERE, wanted(1, Some(50)), Some, Millis(0));
        waits.begin(HERE, wanted(2, None), Some, Millis(0));
        waits.cut_short(HERE, 2);
        assert_eq!(describe(waits.release(|_, _| Some(1), Millis(49))), ["wait 2 has 1"]);
        assert_eq!(describe(waits.release(|_, _| Some(1), Millis(50))), ["wait 1 has 1"]);
    }

    #[test]
    fn a_wait_ends_with_0_once_a_shard_has_another_primary() {
        let mut waits = ReplicaWaits::new(HERE);
        let moved = waits.begin(HERE, wanted(3, None), |_| None, Millis(0));
        assert_eq!(describe(moved), ["wait 3 has 0"]);
        waits.begin(HERE, wanted(4, None), Some, Millis(0));
        let outputs = waits.release(|shard, _| (shard.number() == 0).then_some(2), Millis(0));
        assert_eq!(describe(outputs), ["wait 4 has 0"]);
    }

    #[test]
    fn only_waitaof_asks_for_syncs_and_not_for_ever() {
        let mut waits = ReplicaWaits::new(HERE);
        waits.begin(HERE, wanted(1, None), Some, Millis(0));
        waits.begin(HERE, Await { journals: Some(true), ..wanted(2, None) }, Some, Millis(0));
        let mut requests = 0;
        for now in 0..9999 {
            waits.request_syncs(Millis(now), |_| requests += 1);
        }
        assert_eq!(requests, 2 * SYNC_REQUESTS_MAX);
    }
}
