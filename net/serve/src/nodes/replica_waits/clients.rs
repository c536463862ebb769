//! This file keeps the WAIT and WAITAOF commands of a lane's clients. A command is either *asked*, which means that
//! primaries owe their counts, or *stalled* until its shards have primaries that can be asked.
//!
//! A lane that is not the primary, or whose link is lost, counts 0. A command that has time left then stalls and is
//! asked again, so that it follows its shards through a handover.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringlane_base::{LaneId, Millis, Owners};
use ringlane_io::ring::ConnectionId;

use super::Goal;
use super::confirmations::Confirmations;

/// How long the primaries have to report their counts after a WAIT has ended. An idle primary notices the timeout only
/// at its next tick, and its answer has to travel.
const GRACE_MS: u64 = 100;

/// A stalled command is tried again after this time even under the same owners, because a primary may have been behind.
const AGAIN_MS: u64 = 20;

/// The stalled commands that one turn tries again. Each may concern all shards.
const RETRIES_PER_TURN_MAX: usize = 8;

/// One client's command.
#[derive(Clone, Copy, Debug)]
pub struct ClientWait {
    pub connection: ConnectionId,
    /// The place of the reply.
    pub sequence: u32,
    pub goal: Goal,
    pub until: Option<Millis>,
    /// The count that an earlier question has brought, which is the answer unless a later one brings more.
    pub count_so_far: u32,
    /// The version of the table under which it has last stalled, and when it first did so under that one.
    pub stalled_since: Option<(u64, Millis)>,
}

/// What becomes of a command after an answer.
#[derive(Debug)]
pub enum Next {
    /// All primaries have answered, and this is their least count. `cap` is as it was given to `note_asked`.
    Ends { wait: ClientWait, least: u32, cap: u32 },
    /// It has to be asked again. These lanes may still owe answers, which are no longer wanted.
    Stalls { wait: ClientWait, lanes: Vec<LaneId> },
}

struct Asked {
    wait: ClientWait,
    lanes: Vec<LaneId>,
    owed: usize,
    least: u32,
    cap: u32,
}

struct Stalled {
    wait: ClientWait,
    owners: Arc<Owners>,
    at: Millis,
}

#[derive(Default)]
pub struct ClientWaits {
    /// By the numbers of their gathers.
    asked: BTreeMap<u32, Asked>,
    stalled: VecDeque<Stalled>,
    pub confirmations: Confirmations,
}

impl ClientWaits {
    pub fn is_empty(&self) -> bool {
        self.asked.is_empty() && self.stalled.is_empty()
    }

    /// Notes that each of these lanes owes an answer. `cap` is the count of the shards that were not asked about.
    pub fn note_asked(&mut self, gather: u32, wait: ClientWait, lanes: Vec<LaneId>, cap: u32) {
        self.asked.insert(gather, Asked { wait, owed: lanes.len(), lanes, least: u32::MAX, cap });
    }

    /// Takes one lane's count. Returns None if others are still to come, or if no client waits for this gather.
    pub fn on_answer(&mut self, gather: u32, count: u32, now: Millis) -> Option<Next> {
        let asked = self.asked.get_mut(&gather)?;
        let ClientWait { goal, until, .. } = asked.wait;
        (asked.owed, asked.least) = (asked.owed - 1, goal.least(asked.least, count));
        let stalls = count == 0 && !goal.is_met_by(0) && until.is_none_or(|until| now < until);
        if asked.owed > 0 && !stalls {
            return None;
        }
        let Asked { wait, mut lanes, owed, least, cap } = self.asked.remove(&gather)?;
        lanes.retain(|_| owed > 0);
        Some(if stalls { Next::Stalls { wait, lanes } } else { Next::Ends { wait, least, cap } })
    }

    /// Keeps a command that cannot be asked under these owners and this version of the table.
    pub fn stall(&mut self, mut wait: ClientWait, owners: Arc<Owners>, version: u64, now: Millis) {
        let since = wait.stalled_since.filter(|(known, _)| *known == version);
        wait.stalled_since = since.or(Some((version, now)));
        self.stalled.push_back(Stalled { wait, owners, at: now });
    }

    /// Removes and returns some of the stalled commands that are worth another try.
    #[inline]
    pub fn take_due(&mut self, owners: &Arc<Owners>, now: Millis) -> Vec<ClientWait> {
        let is_due =
            |it: &&Stalled| !Arc::ptr_eq(&it.owners, owners) || now.since(it.at) >= AGAIN_MS;
        let due = self.stalled.iter().take(RETRIES_PER_TURN_MAX).take_while(is_due).count();
        self.stalled.drain(..due).map(|it| it.wait).collect()
    }

    /// Removes and returns the commands that can wait no longer: those whose time is over, and those that have
    /// stalled under one table for `stalled_ms_max`.
    #[inline]
    pub fn take_overdue(&mut self, stalled_ms_max: u64, now: Millis) -> Vec<ClientWait> {
        let mut overdue = Vec::new();
        self.asked.retain(|_, Asked { wait, .. }| {
            let is_over = wait.until.is_some_and(|until| now >= until.plus(GRACE_MS));
            overdue.extend(is_over.then_some(*wait));
            !is_over
        });
        self.stalled.retain(|Stalled { wait, .. }| {
            let is_over = wait.until.is_some_and(|until| now >= until)
                || wait.stalled_since.is_some_and(|(_, since)| now.since(since) >= stalled_ms_max);
            overdue.extend(is_over.then_some(*wait));
            !is_over
        });
        overdue
    }

    /// Has the command with this place time out now. Returns None if there is none, and otherwise its gather with the
    /// lanes that are to answer at once.
    pub fn cut_short(
        &mut self,
        place: (ConnectionId, u32),
        now: Millis,
    ) -> Option<(u32, Vec<LaneId>)> {
        let asked =
            self.asked.iter_mut().map(|(gather, it)| (&mut it.wait, *gather, &it.lanes[..]));
        let stalled = self.stalled.iter_mut().map(|it| (&mut it.wait, 0, &[][..]));
        let (wait, gather, lanes) =
            asked.chain(stalled).find(|(wait, ..)| (wait.connection, wait.sequence) == place)?;
        wait.until = Some(wait.until.map_or(now, |until| until.min(now)));
        Some((gather, lanes.to_vec()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::{HERE, PEER, client};

    fn wait(number: u32, until: Option<u64>) -> ClientWait {
        ClientWait {
            connection: client(number),
            sequence: 0,
            goal: Goal { replicas: 2, journals: None },
            until: until.map(Millis),
            count_so_far: 0,
            stalled_since: None,
        }
    }

    fn owners() -> Arc<Owners> {
        Arc::new(Owners::from_fn(|_| LaneId::NOBODY))
    }

    #[test]
    fn a_count_of_0_stalls_a_wait_that_has_time_left() {
        let mut waits = ClientWaits::default();
        for gather in [1, 2] {
            waits.note_asked(gather, wait(gather, Some(50)), vec![HERE, PEER], u32::MAX);
        }
        assert!(matches!(waits.on_answer(1, 0, Millis(49)), Some(Next::Stalls { .. })));
        assert!(waits.on_answer(1, 2, Millis(49)).is_none(), "it is no longer wanted");
        assert!(waits.on_answer(2, 0, Millis(50)).is_none());
        assert!(matches!(waits.on_answer(2, 2, Millis(50)), Some(Next::Ends { least: 0, .. })));
    }

    #[test]
    fn an_unanswered_wait_is_overdue_once_after_its_earliest_end() {
        let mut waits = ClientWaits::default();
        for (gather, until) in [(1, Some(50)), (2, None), (3, None)] {
            waits.note_asked(gather, wait(gather, until), vec![PEER], u32::MAX);
        }
        assert_eq!(waits.cut_short((client(1), 0), Millis(60)), Some((1, vec![PEER])));
        assert_eq!(waits.cut_short((client(2), 0), Millis(50)), Some((2, vec![PEER])));
        assert!(waits.take_overdue(1, Millis(49 + GRACE_MS)).is_empty());
        assert_eq!(waits.take_overdue(1, Millis(50 + GRACE_MS)).len(), 2);
        assert!(waits.take_overdue(1, Millis(9999)).is_empty());
    }

    #[test]
    fn a_stalled_wait_gives_up_unless_the_table_changes() {
        let (mut waits, owners) = (ClientWaits::default(), owners());
        waits.stall(wait(1, None), Arc::clone(&owners), 1, Millis(0));
        assert!(waits.take_due(&owners, Millis(AGAIN_MS - 1)).is_empty());
        for (version, now) in [(2, 100), (2, 200)] {
            let again = waits.take_due(&owners, Millis(now))[0];
            waits.stall(again, Arc::clone(&owners), version, Millis(now));
        }
        assert!(waits.take_overdue(500, Millis(599)).is_empty());
        assert_eq!(waits.take_overdue(500, Millis(600)).len(), 1);
    }

    #[test]
    fn new_owners_end_the_stall_of_a_few_waits_in_each_turn() {
        let mut waits = ClientWaits::default();
        for _ in 0..=RETRIES_PER_TURN_MAX {
            waits.stall(wait(1, None), owners(), 1, Millis(0));
        }
        let due = [(); 2].map(|()| waits.take_due(&owners(), Millis(0)).len());
        assert_eq!(due, [RETRIES_PER_TURN_MAX, 1]);
    }
}
