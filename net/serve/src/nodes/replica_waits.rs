//! This file implements WAIT, with which a client asks how many replicas have its writes. The primary of each shard
//! that the client has written to answers for that shard. The client's lane answers 0 if a primary stays silent.

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Millis, Owners, Shard};
use ringlane_cluster_copies::PendingAck;
use ringlane_cluster_copies::stream::Number;

use crate::message::gather::least_journals;
use crate::message::lane_message::{Await, LaneMessage};
use crate::nodes::outputs::Output;

/// How long the primaries have to report their counts after a WAIT has ended. An idle primary notices the timeout only
/// at its next tick, and its answer has to travel.
const GRACE_MS: u64 = 100;

/// The WAIT commands that this lane answers as a primary. `Mark` identifies the writes to one shard.
pub struct ReplicaWaits<Mark = PendingAck> {
    lane: LaneId,
    waits: Vec<Wait<Mark>>,
    /// In the layout `single`, the waits whose writes may still be on their way to the replication log.
    deferred: Vec<(Number, LaneId, Await)>,
}

struct Wait<Mark> {
    /// The lane of the client.
    from: LaneId,
    gather: u32,
    /// One mark for each shard.
    written: Vec<Mark>,
    replicas: u32,
    until: Option<Millis>,
    journals: Option<bool>,
}

impl<Mark> ReplicaWaits<Mark> {
    pub fn new(lane: LaneId) -> Self {
        Self { lane, waits: Vec::new(), deferred: Vec::new() }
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
        let Some(written) = shards.into_iter().map(mark).collect() else {
            return Some(answer(self.lane, from, gather, 0));
        };
        let until = timeout_ms.map(|timeout| now.plus(timeout));
        self.waits.push(Wait { from, gather, written, replicas, until, journals });
        None
    }

    /// Keeps a wait until the replication log has all changes up to this number of the stream.
    pub fn defer(&mut self, number: Number, from: LaneId, wanted: Await) {
        self.deferred.push((number, from, wanted));
    }

    /// Begins the deferred waits whose changes are logged.
    #[inline]
    pub fn begin_logged(
        &mut self,
        is_logged: impl Fn(Number) -> bool,
        mut mark: impl FnMut(Shard) -> Option<Mark>,
        now: Millis,
    ) -> Vec<Output> {
        if self.deferred.is_empty() {
            return Vec::new();
        }
        let logged: Vec<_> =
            self.deferred.extract_if(.., |(number, ..)| is_logged(*number)).collect();
        logged
            .into_iter()
            .filter_map(|(_, from, wanted)| self.begin(from, wanted, &mut mark, now))
            .collect()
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

    /// The same as `release` for WAITAOF. `caught_up` says whether the primary has synced a mark, and how many replicas.
    #[inline]
    pub fn release_synced(
        &mut self,
        caught_up: impl Fn(&Mark) -> (bool, usize),
        now: Millis,
    ) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.waits.retain(|wait| {
            let Some(needs_local) = wait.journals else { return true };
            let counts = wait
                .written
                .iter()
                .map(&caught_up)
                .map(|(local, others)| 2 * others as u32 + u32::from(local));
            let least = counts.reduce(least_journals).unwrap_or(0);
            let lacks = least / 2 < wait.replicas || (needs_local && least & 1 == 0);
            let goes_on = lacks && wait.until.is_none_or(|until| now < until);
            if !goes_on {
                outputs.push(answer(self.lane, wait.from, wait.gather, least));
            }
            goes_on
        });
        outputs
    }

    /// Answers the waits that have enough replicas or have timed out. `caught_up` counts the replicas with a mark.
    #[inline]
    pub fn release(&mut self, caught_up: impl Fn(&Mark) -> usize, now: Millis) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.waits.retain(|wait| {
            if wait.journals.is_some() {
                return true;
            }
            let least = wait.written.iter().map(&caught_up).min().unwrap_or(0) as u32;
            let goes_on = least < wait.replicas && wait.until.is_none_or(|until| now < until);
            if !goes_on {
                outputs.push(answer(self.lane, wait.from, wait.gather, least));
            }
            goes_on
        });
        outputs
    }
}

/// The times at which this lane stops waiting for primaries to answer its clients' WAIT commands.
#[derive(Default)]
pub struct WaitDeadlines {
    by_gather: BTreeMap<u32, Millis>,
}

impl WaitDeadlines {
    /// Notes that a WAIT ends at this time, unless it already ends earlier.
    pub fn end_at(&mut self, gather: u32, end: Millis) {
        let deadline = end.plus(GRACE_MS);
        self.by_gather.entry(gather).and_modify(|it| *it = deadline.min(*it)).or_insert(deadline);
    }

    /// Forgets a WAIT that all primaries have answered, because its number will be reused.
    pub fn forget(&mut self, gather: u32) {
        self.by_gather.remove(&gather);
    }

    /// Removes and returns the gathers whose deadlines have passed.
    #[inline]
    pub fn take_overdue(&mut self, now: Millis) -> Vec<u32> {
        let mut overdue = Vec::new();
        self.by_gather.retain(|gather, deadline| {
            overdue.extend((now >= *deadline).then_some(*gather));
            now < *deadline
        });
        overdue
    }
}

/// Groups the shards that a client has written to by their owners.
pub fn by_owner(
    written: impl Iterator<Item = Shard>,
    owners: &Owners,
) -> Vec<(LaneId, Vec<Shard>)> {
    let mut lanes: Vec<(LaneId, Vec<Shard>)> = Vec::new();
    for shard in written {
        let lane = owners.lane_of_shard(shard);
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
        Await {
            gather,
            shards: Shard::all().take(2).collect(),
            replicas: 2,
            timeout_ms,
            ..Await::default()
        }
    }

    #[test]
    fn the_shard_with_the_fewest_replicas_decides() {
        let mut waits = ReplicaWaits::new(HERE);
        assert!(waits.begin(PEER, wanted(7, None), Some, Millis(0)).is_none());
        assert!(waits.release(|shard| 1 + shard.index(), Millis(9999)).is_empty());
        let outputs = waits.release(|shard| 2 + shard.index(), Millis(9999));
        assert_eq!(describe(outputs), ["post to 1: wait 7 has 2"]);
    }

    #[test]
    fn an_unanswered_wait_is_overdue_once_after_its_earliest_end() {
        let mut deadlines = WaitDeadlines::default();
        for (gather, end) in [(1, 50), (1, 900), (2, 900), (2, 50), (3, 50)] {
            deadlines.end_at(gather, Millis(end));
        }
        deadlines.forget(3);
        assert!(deadlines.take_overdue(Millis(49 + GRACE_MS)).is_empty());
        assert_eq!(deadlines.take_overdue(Millis(50 + GRACE_MS)), [1, 2]);
        assert!(deadlines.take_overdue(Millis(9999)).is_empty());
    }

    #[test]
    fn a_wait_that_ends_early_reports_the_replicas_so_far() {
        let mut waits = ReplicaWaits::new(HERE);
        waits.begin(HERE, wanted(1, Some(50)), Some, Millis(0));
        waits.begin(HERE, wanted(2, None), Some, Millis(0));
        waits.cut_short(HERE, 2);
        assert_eq!(describe(waits.release(|_| 1, Millis(49))), ["wait 2 has 1"]);
        assert_eq!(describe(waits.release(|_| 1, Millis(50))), ["wait 1 has 1"]);
        let moved = waits.begin(HERE, wanted(3, None), |_| None, Millis(0));
        assert_eq!(describe(moved), ["wait 3 has 0"]);
    }
}
