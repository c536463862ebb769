//! Implements the leases that allow nodes to serve. A node keeps requesting a lease from the Raft leader, and takes
//! writes only while it has one. The leader considers a node dead only once its last lease has certainly expired. A
//! lease is counted from the time of its request, so it never lasts longer for the node than for the leader.
//!
//! ```text
//! node    request ───────────▶ leader  has a majority confirm its leadership
//!         lease             ◀─         names a Raft log entry and the length of the lease
//!         runs from the request, and takes effect once that entry is applied
//! ```
//! A first lease names the last entry of the Raft log, so that a primary learns that it was replaced before it writes
//! again. No primary is replaced while it has a lease, so a renewal names an older entry and does not wait for the log.
//!
//! Nodes ask at the same moments if their clocks agree, and the leader waits briefly for the other renewals, so that one
//! confirmation serves all of them.
//!
//! After Gray and Cheriton, "Leases" (1989). A clock may run up to 10% faster than another.

use std::collections::BTreeMap;

use ringlane_base::Millis;

use crate::ids::{NodeId, Start};
use crate::rules::{Rule, holds};
use crate::settings::FailureTimeout;
use crate::wire::fields;

/// A node whose lease was not renewed for this many intervals is late.
const LATE_RENEWALS: u64 = 3;

/// For how many lengths of a lease a node may lag behind the log before its lease waits for the log.
const LAG_LEASES_MAX: u64 = 2;

/// The most that one tick adds to the leader's running time. A longer gap means that the leader was paused and could
/// not receive requests.
const STEP_MS_MAX: u64 = 100;

/// A round that has not ended after this time is given up, and another begins.
const ROUND_MS_MAX: u64 = 1000;

/// A timely renewal waits for those of other nodes for the interval of renewals divided by this.
const GATHER_DIVISOR: u64 = 4;

/// A new leader waits for at least this many fifths of a lease, so that every running node can reach it first.
const WAITED_FIFTHS_MIN: u64 = 3;

/// How many leases a node remembers until they take effect or expire.
const LEASES_MAX: usize = 20;

/// A position in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogIndex(pub u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    pub start: Start,
    /// The time on the node's clock, which the answer repeats.
    pub asked_at: Millis,
    /// The index up to which all its lanes have the shard table.
    pub read: LogIndex,
    /// The node is shutting down, and should get no more primaries.
    pub resigns: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    pub asked_at: Millis,
    /// The entry up to which the node must have applied the Raft log.
    pub last: LogIndex,
}

fields! {
    LogIndex { 0 }
    Question { start, asked_at, read, resigns }
    Answer { asked_at, last }
}

/// The side of the node that holds leases.
#[derive(Clone, Debug, Default)]
pub struct LeaseHolder {
    asked_at: Option<Millis>,
    /// The next request does not wait for its interval.
    is_due: bool,
    resigns: bool,
    leases: Vec<(Answer, FailureTimeout)>,
}

impl LeaseHolder {
    /// The next request, if one is due. A node whose lanes have had no turn for a second does not serve, so it does not
    /// call this.
    pub fn ask(
        &mut self,
        (start, read): (Start, LogIndex),
        timeout: FailureTimeout,
        now: Millis,
    ) -> Option<Question> {
        let is_recent = |at: Millis| now >= at && now.since(at) < timeout.renew_ms();
        if !std::mem::take(&mut self.is_due) && self.asked_at.is_some_and(is_recent) {
            return None;
        }
        self.asked_at = Some(now);
        Some(Question { start, asked_at: now, read, resigns: self.resigns })
    }

    /// Makes the next request due at once.
    pub fn renew(&mut self) {
        self.is_due = true;
    }

    /// Announces a shutdown with the next request, which becomes due at once.
    pub fn resign(&mut self) {
        if !std::mem::replace(&mut self.resigns, true) {
            self.asked_at = None;
        }
    }

    pub fn granted(&mut self, answer: Answer, length: FailureTimeout, now: Millis) {
        // An answer to an earlier process may carry a time in the future, because the clock restarts with the machine.
        if self.asked_at.is_none_or(|last| last < answer.asked_at) {
            return;
        }
        self.leases.retain(|(lease, length)| now < lease.asked_at.plus(length.lease_ms()));
        if self.leases.len() >= LEASES_MAX {
            self.leases.remove(0);
        }
        self.leases.push((answer, length));
    }

    /// Until when the node may take writes, with the Raft log applied up to `read`. `longest` is the longest lease by
    /// that table, because a new leader may grant a longer one before it has seen that the timeout was lowered.
    pub fn until(&self, read: LogIndex, longest: FailureTimeout) -> Option<Millis> {
        let leases = self.leases.iter();
        let counting = leases.filter(|(it, _)| it.last <= read || !holds(Rule::ReadBeforeLease));
        counting.map(|(it, length)| it.asked_at.plus(longest.min(*length).lease_ms())).max()
    }
}

/// The number of a round in which a majority confirms the Raft leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Round(pub u64);

/// The side of the Raft leader, which grants leases. It starts empty with each leadership.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// How long this leader has run, not counting pauses, and the time of the last tick.
    ran_ms: u64,
    looked_at: Option<Millis>,
    nodes: BTreeMap<NodeId, Grant>,
    /// Each node's newest question for each round that must confirm it, and when it came. A question does not replace
    /// one of an earlier round, or rounds that take longer than a renewal would grant nothing.
    waiting: BTreeMap<(Round, NodeId), (Question, u64)>,
    round: Round,
    /// When the round began that has not ended yet, in `ran_ms`.
    began_ms: Option<u64>,
    /// The length of the leases that it grants.
    timeout: FailureTimeout,
    /// The longest lease that an earlier leader may have granted.
    longest: FailureTimeout,
    /// How long before this leadership those leases had begun at least.
    head_start_ms: u64,
    /// It has not read all entries of earlier leaders, so `longest` may be too short.
    is_behind: bool,
    /// The first and the last of the latest confirmations that were less than a lease apart, in `ran_ms`.
    confirmed_ms: Option<(u64, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    start: Start,
    /// When it asked for its last lease, in `ran_ms`.
    asked_ms: u64,
    /// When all its leases are certainly over, in `ran_ms`.
    over_ms: u64,
    /// The entry up to which all its lanes had the shard table when it asked.
    read: LogIndex,
    /// The entry that its last lease names.
    told: LogIndex,
    /// The entry that it is to read next, and when that was the log's last, in `ran_ms`.
    next: (LogIndex, u64),
    resigns: bool,
}

impl Grants {
    /// Takes the lengths of leases from the table. `is_behind` says that earlier leaders may have written entries that
    /// the table lacks.
    pub fn follow(&mut self, timeout: FailureTimeout, longest: FailureTimeout, is_behind: bool) {
        let waits = holds(Rule::WaitForLongestLease);
        (self.timeout, self.longest) = (timeout, if waits { longest } else { timeout });
        self.is_behind = is_behind && waits;
    }

    /// See `Succession::note`.
    pub(crate) fn set_head_start(&mut self, ms: u64) {
        self.head_start_ms = ms;
    }

    /// For how long this leader has run, not counting pauses.
    pub fn ran_ms(&self) -> u64 {
        self.ran_ms
    }

    /// For how long this leader has had a majority without a break, so that any node could have got a lease.
    pub fn granting_ms(&self) -> u64 {
        let unbroken =
            self.confirmed_ms.filter(|(_, last)| self.ran_ms - last < self.timeout.lease_ms());
        unbroken.map_or(0, |(first, _)| self.ran_ms - first)
    }

    pub fn tick(&mut self, now: Millis) {
        let passed = self.looked_at.map_or(0, |at| now.since(at));
        self.ran_ms += passed.min(STEP_MS_MAX);
        self.looked_at = Some(now);
    }

    /// Takes a lease request. Returns a round in which a majority must confirm this leader, if one should start now.
    pub fn asked(&mut self, node: NodeId, question: Question) -> Option<Round> {
        // The round must begin after the question came.
        let round = Round(self.round.0 + 1);
        self.waiting.insert((round, node), (question, self.ran_ms));
        self.begin()
    }

    /// Returns a round that should start now. It is also to be called after `tick`, which ends the wait for other nodes.
    pub fn begin(&mut self) -> Option<Round> {
        let open =
            self.began_ms.is_some_and(|it| self.ran_ms - it < self.timeout.stretch(ROUND_MS_MAX));
        if open || self.waiting.is_empty() || self.awaits_renewals() {
            return None;
        }
        // A lease for an older question would be over already.
        self.waiting.retain(|_, (_, came_ms)| self.ran_ms - *came_ms < self.timeout.lease_ms());
        (self.began_ms, self.round) = (Some(self.ran_ms), Round(self.round.0 + 1));
        Some(self.round)
    }

    /// Whether all waiting requests are timely renewals that have just come, and another node is about to ask too.
    fn awaits_renewals(&self) -> bool {
        let renew_ms = self.timeout.renew_ms();
        let is_timely = |node: NodeId| self.has_lease(node) && !self.is_late(node);
        let can_wait = self.waiting.iter().all(|((_, node), (question, came_ms))| {
            is_timely(*node)
                && self.nodes[node].start == question.start
                && !question.resigns
                && self.ran_ms - came_ms < renew_ms / GATHER_DIVISOR
        });
        can_wait
            && self.nodes.iter().any(|(node, grant)| {
                is_timely(*node)
                    && self.ran_ms - grant.asked_ms >= renew_ms / 2
                    && !self.waiting.contains_key(&(Round(self.round.0 + 1), *node))
            })
    }

    /// Ends a round. Returns the leases that are granted if a majority confirmed, and the next round if one should
    /// start.
    pub fn confirmed(
        &mut self,
        round: Round,
        last: Option<LogIndex>,
    ) -> (Vec<(NodeId, Answer)>, Option<Round>) {
        let mut answers = Vec::new();
        if round == self.round {
            self.began_ms = None;
        }
        if let Some(last) = last {
            self.confirmed_ms = Some((self.ran_ms - self.granting_ms(), self.ran_ms));
            let later = self.waiting.split_off(&(Round(round.0 + 1), NodeId(0)));
            for ((_, node), (question, came_ms)) in std::mem::replace(&mut self.waiting, later) {
                answers.extend(self.grant(node, question, came_ms, last).map(|it| (node, it)));
            }
        }
        (answers, self.begin())
    }

    fn grant(
        &mut self,
        node: NodeId,
        question: Question,
        came_ms: u64,
        last: LogIndex,
    ) -> Option<Answer> {
        let Question { start, asked_at, read, resigns } = question;
        let known = self.nodes.get(&node).filter(|grant| grant.start == start);
        // The leases of a node that does not apply the Raft log never take effect, so it must end up counted as dead.
        let is_stuck = |grant: &Grant| {
            read < grant.told && self.ran_ms - grant.next.1 >= self.timeout.lease_ms()
        };
        if known.is_some_and(is_stuck) && holds(Rule::ReadBeforeLease) {
            return None;
        }
        let is_due = |(entry, since_ms): (LogIndex, u64)| {
            read >= entry || self.ran_ms - since_ms >= LAG_LEASES_MAX * self.timeout.lease_ms()
        };
        let (told, next) = match known.filter(|grant| self.ran_ms < grant.over_ms) {
            None => (last, (last, self.ran_ms)),
            Some(grant) if is_due(grant.next) => {
                (grant.told.max(grant.next.0), (last, self.ran_ms))
            }
            Some(grant) => (grant.told, grant.next),
        };
        let earlier = known.filter(|_| holds(Rule::WaitForLongestLease));
        let over_ms = came_ms + self.timeout.over_ms();
        let over_ms = over_ms.max(earlier.map_or(0, |grant| grant.over_ms));
        self.nodes
            .insert(node, Grant { start, asked_ms: came_ms, over_ms, read, told, next, resigns });
        Some(Answer { asked_at, last: told })
    }

    /// Whether the node may have a lease of this leader.
    pub fn has_lease(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|grant| self.ran_ms < grant.over_ms)
    }

    /// Whether the node has a lease that it has not renewed in time: it is slow, or has just failed.
    pub fn is_late(&self, node: NodeId) -> bool {
        let late_ms = LATE_RENEWALS * self.timeout.renew_ms();
        self.has_lease(node) && self.ran_ms - self.nodes[&node].asked_ms > late_ms
    }

    /// Whether the node has a lease, and is slow to renew it or to read the log.
    pub fn lags(&self, node: NodeId) -> bool {
        let late_ms = LATE_RENEWALS * self.timeout.renew_ms();
        self.has_lease(node) && self.ran_ms - self.nodes[&node].next.1 > late_ms
    }

    /// Makes the node's further leases take effect only once it has applied this entry.
    pub fn require(&mut self, node: NodeId, entry: LogIndex) {
        if let Some(grant) = self.nodes.get_mut(&node) {
            grant.told = grant.told.max(entry);
        }
    }

    /// Whether all lanes of the nodes that have a lease have applied this entry.
    pub fn have_all_applied(&self, entry: LogIndex) -> bool {
        self.nodes.iter().all(|(node, grant)| grant.read >= entry || !self.has_lease(*node))
    }

    /// How many nodes may have a lease of this leader.
    pub fn leases(&self) -> usize {
        self.nodes.keys().filter(|node| self.has_lease(**node)).count()
    }

    /// Whether the node was shutting down when it last asked for a lease.
    pub fn resigns(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|grant| grant.resigns)
    }

    /// Whether the node may have primaries, which it may not if it is shutting down or dead. `None` if it has not
    /// contacted this leader yet and may be alive.
    pub fn may_be_primary(&self, node: NodeId) -> Option<bool> {
        match self.nodes.get(&node) {
            Some(grant) => Some(!grant.resigns),
            None => self.dead_ms(node).map(|_| false),
        }
    }

    /// Whether the node runs, or `None` if it has not had the chance to get a lease from this leader.
    pub fn runs(&self, node: NodeId) -> Option<bool> {
        let could_renew = self.granting_ms() >= LATE_RENEWALS * self.timeout.renew_ms();
        let is_judged = self.has_lease(node) || (could_renew && self.dead_ms(node).is_some());
        is_judged.then(|| self.has_lease(node))
    }

    /// How long the node has certainly been without a lease, including any from an earlier leader.
    pub fn dead_ms(&self, node: NodeId) -> Option<u64> {
        let over_ms = self.nodes.get(&node).map_or(0, |grant| grant.over_ms);
        let inherited_ms = self.longest.over_ms();
        let inherited_ms = inherited_ms
            .saturating_sub(self.head_start_ms)
            .max(inherited_ms * WAITED_FIFTHS_MIN / 5);
        self.ran_ms.checked_sub(over_ms.max(inherited_ms)).filter(|_| !self.is_behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);
    const USUAL: FailureTimeout = FailureTimeout::DEFAULT;
    const OVER_MS: u64 = USUAL.over_ms();

    fn run(grants: &mut Grants, now: &mut Millis, ms: u64) {
        for _ in 0..ms / 50 {
            *now = now.plus(50);
            grants.tick(*now);
        }
    }

    #[test]
    fn a_lease_counts_from_the_question_and_with_the_table_read() {
        let mut lease_holder = LeaseHolder::default();
        let question = lease_holder.ask((Start(1), LogIndex(3)), USUAL, Millis(1000)).unwrap();
        assert_eq!(lease_holder.ask((Start(1), LogIndex(3)), USUAL, Millis(1100)), None);
        let answer = Answer { asked_at: question.asked_at, last: LogIndex(5) };
        lease_holder.granted(answer, USUAL, Millis(1900));
        assert_eq!(lease_holder.until(LogIndex(4), USUAL), None);
        assert_eq!(lease_holder.until(LogIndex(5), FailureTimeout::MAX), Some(Millis(3500)));
        assert_eq!(lease_holder.until(LogIndex(5), FailureTimeout::MIN), Some(Millis(2000)));
        lease_holder.granted(Answer { asked_at: Millis(9_000_000), ..answer }, USUAL, Millis(3400));
        assert_eq!(
            lease_holder.until(LogIndex(5), USUAL),
            Some(Millis(3500)),
            "that lease was never requested"
        );
    }

    #[test]
    fn no_node_is_dead_before_the_longest_lease_is_over() {
        let (mut grants, mut now) = (Grants::default(), Millis(0));
        let long = FailureTimeout::from_ms(10_000).unwrap();
        grants.tick(now);
        grants.follow(USUAL, USUAL, true);
        run(&mut grants, &mut now, 2 * OVER_MS);
        assert_eq!(grants.dead_ms(NODE), None, "an entry that is not read may raise the timeout");
        grants.follow(USUAL, long, false);
        assert_eq!(grants.dead_ms(NODE), None);
        run(&mut grants, &mut now, long.over_ms() - 2 * OVER_MS);
        assert_eq!(grants.dead_ms(NODE), Some(0));
    }

    #[test]
    fn only_a_round_that_began_after_the_question_grants() {
        let (mut grants, mut now) = (Grants::default(), Millis(0));
        grants.tick(now);
        let question =
            Question { start: Start(1), asked_at: Millis(7), read: LogIndex(0), resigns: false };
        let first = grants.asked(NodeId(2), question).unwrap();
        assert_eq!(grants.asked(NODE, question), None, "one round at a time");
        let (answers, second) = grants.confirmed(first, Some(LogIndex(9)));
        assert_eq!(answers.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [NodeId(2)]);
        run(&mut grants, &mut now, 200);
        assert!(!grants.has_lease(NODE));
        let (answers, none) = grants.confirmed(second.unwrap(), Some(LogIndex(9)));
        assert_eq!((answers.len(), none), (1, None));
        run(&mut grants, &mut now, OVER_MS - 250);
        assert!(grants.has_lease(NODE) && grants.dead_ms(NODE).is_none());
        run(&mut grants, &mut now, 50);
        assert!(!grants.has_lease(NODE) && grants.dead_ms(NODE) == Some(0));
        // A node that has not applied the entry of its last lease gets no new one.
        let round = grants.asked(NODE, question).unwrap();
        assert_eq!(grants.confirmed(round, Some(LogIndex(9))).0, []);
    }

    /// Asks for a lease in a round of its own. Returns the entry that the lease names.
    fn renew(grants: &mut Grants, read: u64, last: u64) -> Option<u64> {
        let question =
            Question { start: Start(1), asked_at: Millis(0), read: LogIndex(read), resigns: false };
        let round = grants.asked(NODE, question).unwrap();
        grants.confirmed(round, Some(LogIndex(last))).0.first().map(|(_, answer)| answer.last.0)
    }

    #[test]
    fn a_renewal_does_not_wait_for_the_log_unless_the_node_stops_reading_it() {
        let (mut grants, mut now) = (Grants::default(), Millis(0));
        grants.tick(now);
        assert_eq!(renew(&mut grants, 0, 5), Some(5));
        assert_eq!(renew(&mut grants, 5, 50), Some(5));
        for _ in 1..LAG_LEASES_MAX * USUAL.lease_ms() / 250 {
            run(&mut grants, &mut now, 250);
            assert_eq!(renew(&mut grants, 6, 60), Some(5));
        }
        assert!(grants.lags(NODE) && !grants.is_late(NODE));
        run(&mut grants, &mut now, 250);
        assert_eq!(renew(&mut grants, 6, 70), Some(50));
        run(&mut grants, &mut now, USUAL.lease_ms() - 50);
        assert_eq!(renew(&mut grants, 49, 70), Some(50));
        run(&mut grants, &mut now, 50);
        assert_eq!(renew(&mut grants, 49, 70), None);
        assert_eq!(renew(&mut grants, 70, 80), Some(70));
        assert!(!grants.lags(NODE));
        run(&mut grants, &mut now, OVER_MS);
        assert_eq!(renew(&mut grants, 70, 90), Some(90), "it may have been replaced meanwhile");
        grants.require(NODE, LogIndex(95));
        assert_eq!(renew(&mut grants, 90, 99), Some(95));
    }

    #[test]
    fn rounds_that_take_longer_than_a_renewal_grant_leases() {
        let mut grants = Grants::default();
        let question = |at| Question {
            start: Start(1),
            asked_at: Millis(at),
            read: LogIndex(0),
            resigns: false,
        };
        let mut round = grants.asked(NODE, question(0)).unwrap();
        for at in (0..2000).step_by(250) {
            assert_eq!(grants.asked(NODE, question(at + 250)), None);
            let (answers, next) = grants.confirmed(round, Some(LogIndex(0)));
            assert_eq!(answers, [(NODE, Answer { asked_at: Millis(at), last: LogIndex(0) })]);
            round = next.unwrap();
        }
    }

    #[test]
    fn timely_renewals_share_a_round_and_wait_only_briefly() {
        let (mut grants, mut now) = (Grants::default(), Millis(0));
        grants.tick(now);
        let question =
            Question { start: Start(1), asked_at: Millis(0), read: LogIndex(0), resigns: false };
        let granted = |grants: &mut Grants, round: Option<Round>| {
            grants.confirmed(round.unwrap(), Some(LogIndex(0))).0.len()
        };
        let [a, b, c, new] = [1, 2, 3, 4].map(NodeId);
        for node in [a, b, c] {
            let round = grants.asked(node, question);
            assert_eq!(granted(&mut grants, round), 1, "a first lease does not wait");
        }
        run(&mut grants, &mut now, 250);
        assert_eq!([a, b].map(|node| grants.asked(node, question)), [None; 2]);
        let round = grants.asked(c, question);
        assert_eq!(granted(&mut grants, round), 3);

        run(&mut grants, &mut now, 250);
        assert_eq!([a, b].map(|node| grants.asked(node, question)), [None; 2]);
        run(&mut grants, &mut now, 50);
        assert_eq!(grants.begin(), None);
        run(&mut grants, &mut now, 50);
        let round = grants.begin();
        assert_eq!(granted(&mut grants, round), 2, "the third node is silent");

        for (node, question) in [(a, Question { resigns: true, ..question }), (new, question)] {
            let round = grants.asked(node, question);
            assert_eq!(granted(&mut grants, round), 1, "only a renewal waits");
        }
    }

    #[test]
    fn a_new_or_paused_leader_declares_no_node_dead() {
        let (mut grants, mut now) = (Grants::default(), Millis(0));
        grants.tick(now);
        run(&mut grants, &mut now, OVER_MS - 50);
        assert_eq!(grants.dead_ms(NODE), None);
        grants.tick(now.plus(1_000_000));
        grants.tick(now.plus(1_000_010));
        assert_eq!(grants.dead_ms(NODE), Some(60));
        let mut paused = Grants::default();
        paused.tick(Millis(0));
        paused.tick(Millis(1_000_000));
        assert_eq!(paused.dead_ms(NODE), None);
    }
}
