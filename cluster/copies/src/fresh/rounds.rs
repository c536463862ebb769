//! Asks a lane's primaries for their last groups, notices when those have been applied, and answers the same question
//! for the lane's own replicas. A lane whose replicas are not read asks nothing.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

use ringlane_base::{LaneId, Millis, Shard};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::batch::{LastGroup, LastGroups, ReplicationMessage};
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::replication::Replica;
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_store::Store;

use super::freshness::{FreshnessTable, Moment, Source};
use crate::{Group, Outputs, Replicas};

/// How often a primary is asked while replicas are read, and for how long after the last read.
const ASK_MS: u64 = 100;
const KEEP_ASKING_MS: u64 = 2000;

/// A replica's question. Its moment means nothing to the primary, which only repeats it.
#[derive(Clone, Copy, Debug)]
pub struct Question {
    from: Member,
    moment: u64,
}

pub struct Rounds {
    freshness: Arc<FreshnessTable>,
    lane: LaneId,
    has_lease: bool,
    /// The newest question of each replica that has not been answered.
    questions: BTreeMap<Member, u64>,
    /// The last question to each primary.
    asked: BTreeMap<Member, Asked>,
    asks_until: Millis,
    /// The oldest and the newest answer whose groups have not been applied. With the newest alone, a replica that is
    /// always a little behind would never become fresh.
    awaited: BTreeMap<Shard, [(Moment, LastGroup); 2]>,
    has_published: bool,
    wants_survey: bool,
}

#[derive(Clone, Copy, Default)]
struct Asked {
    moment: Moment,
    at: Millis,
    is_open: bool,
}

impl Rounds {
    pub fn new(lane: LaneId) -> Self {
        let (freshness, questions, asked, asks_until, awaited) = Default::default();
        let (has_lease, has_published, wants_survey) = Default::default();
        Self {
            freshness,
            lane,
            has_lease,
            questions,
            asked,
            asks_until,
            awaited,
            has_published,
            wants_survey,
        }
    }

    /// Forgets everything that concerns the replicas of a previous layout or identity.
    pub fn restart(&mut self) {
        Shard::all().for_each(|row| self.withdraw(row));
        (self.questions, self.asked) = Default::default();
    }

    /// Whether it has stopped asking.
    pub fn is_calm(&self, now: Millis) -> bool {
        now >= self.asks_until
    }

    pub fn hear_question(&mut self, from: Member, moment: u64) {
        // Without a lease, another node may be the primary already.
        if self.has_lease || !holds(Rule::AnswerUnderLease) {
            self.questions.insert(from, moment);
        }
    }

    pub fn next_question(&mut self) -> Option<Question> {
        self.questions.pop_first().map(|(from, moment)| Question { from, moment })
    }

    pub fn hear_answer(&mut self, from: Member, moment: u64, groups: LastGroups, now: Millis) {
        let Some(asked) = self.asked.get_mut(&from).filter(|it| moment <= it.moment.0) else {
            return;
        };
        asked.is_open &= moment < asked.moment.0;
        let moment = if holds(Rule::FreshAsOfQuestion) {
            Moment(moment)
        } else {
            self.freshness.advance(now)
        };
        for group in groups.0 {
            let answers = self.awaited.entry(group.shard).or_insert([(moment, group); 2]);
            answers[1] = (moment, group);
        }
    }

    /// Shows that this lane's store has everything that the row's primary had at this moment.
    pub fn publish(&mut self, row: Shard, moment: Moment) {
        self.freshness.publish(Source { lane: self.lane, row }, moment);
        self.has_published = true;
    }

    /// Stops the reads of a row whose data is being replaced or is wrong.
    pub fn withdraw(&mut self, row: Shard) {
        self.freshness.withdraw(Source { lane: self.lane, row });
        self.awaited.remove(&row);
    }

    #[inline]
    pub fn note_change(&self, row: Shard) {
        self.freshness.note_change(Source { lane: self.lane, row });
    }
}

impl Replicas {
    /// Shows in this table from now on how fresh the replicas are.
    pub fn use_freshness_table(&mut self, freshness: Arc<FreshnessTable>) {
        self.rounds.freshness = freshness;
        self.rounds.restart();
    }

    /// Sets whether the node had a lease after the messages of this turn had arrived.
    pub fn set_lease(&mut self, has_lease: bool) {
        self.rounds.has_lease = has_lease;
    }

    /// Has the freshness table show, from the end of this turn, which rows this lane has completely. That needs no primary.
    pub fn survey(&mut self) {
        self.rounds.wants_survey = true;
    }

    /// Whether this lane has all data of a row, however old that may be.
    pub fn has_whole_shard(&self, row: Shard) -> bool {
        self.replica(row).is_some_and(|it| it.is_complete() || it.takes_writes())
            && !self.is_moving(row)
    }

    /// Whether a replica has become fresher since the last call.
    pub fn take_freshened(&mut self) -> bool {
        take(&mut self.rounds.has_published)
    }

    /// Notes which primaries this lane's replicas have.
    pub(crate) fn find_primaries(&mut self) {
        let before = take(&mut self.rounds.asked);
        let primaries = self.lane.replicas().filter_map(|(_, replica)| replica.row().primary);
        for primary in primaries.filter(|primary| *primary != self.lane.me()) {
            self.rounds
                .asked
                .entry(primary)
                .or_insert_with(|| before.get(&primary).copied().unwrap_or_default());
        }
    }

    /// Ends a turn. In the layout `single` the stream answers and publishes, because both involve all lanes.
    pub(crate) fn advance_rounds(&mut self, store: &Store, now: Millis, outputs: &mut Outputs) {
        self.ask_primaries(store, now, outputs);
        if self.for_stream.is_some() {
            return;
        }
        while let Some(question) = self.rounds.next_question() {
            self.answer(question, store, outputs);
        }
        for (row, moment) in self.take_reached() {
            self.rounds.publish(row, moment);
        }
    }

    fn ask_primaries(&mut self, store: &Store, now: Millis, outputs: &mut Outputs) {
        let Rounds { freshness, lane, asked, asks_until, wants_survey, .. } = &mut self.rounds;
        let (wanted, is_read) = freshness.take_demand(*lane);
        if is_read {
            *asks_until = now.plus(KEEP_ASKING_MS);
            // The role port needs to know this if the primary does not answer.
            *wants_survey |= self.for_stream.is_some()
                && !freshness.is_complete(Source { lane: *lane, row: STREAM_ROW });
        }
        if now >= *asks_until {
            return;
        }
        for (primary, asked) in asked {
            if now >= asked.at.plus(ASK_MS) || (asked.moment < wanted && !asked.is_open) {
                *asked = Asked { moment: freshness.advance(now), at: now, is_open: true };
                let question = ReplicationMessage::AskLast(asked.moment.0);
                self.links.post(*primary, &question, store.now().steady, outputs);
            }
        }
    }

    /// Answers a question. The replication logs must have all writes that were answered before it arrived.
    pub(crate) fn answer(&mut self, question: Question, store: &Store, outputs: &mut Outputs) {
        let Question { from, moment } = question;
        let last_group = |(shard, replica): (Shard, &Replica<Group>)| {
            replica.row().assignment(from).filter(|_| replica.takes_writes())?;
            // The store holds back the changes to a pinned slot, even those that were made before it was pinned.
            if self.for_stream.is_none() && store.has_pinned_slot(shard) {
                return None;
            }
            Some(LastGroup { shard, epoch: replica.primary_epoch()?, last: replica.last()? })
        };
        let groups = LastGroups(self.lane.replicas().filter_map(last_group).collect());
        self.links.post(
            from,
            &ReplicationMessage::Last { moment, groups },
            store.now().steady,
            outputs,
        );
    }

    /// Returns the rows that have received the group of an answer, each with the moment of the question. After
    /// `survey`, it also returns those that are merely complete.
    pub(crate) fn take_reached(&mut self) -> Vec<(Shard, Moment)> {
        let mut reached = Vec::new();
        if take(&mut self.rounds.wants_survey) {
            let complete = self.lane.replicas().filter(|(row, _)| self.has_whole_shard(*row));
            reached.extend(complete.map(|(row, _)| (row, Moment::COMPLETE)));
        }
        self.rounds.awaited.retain(|row, [oldest, newest]| {
            let is_usable = |it: &&Replica<Group>| {
                it.is_complete()
                    && it.row().epoch == oldest.1.epoch
                    && !self.shadow.is_moving(*row)
                    && !self.long_groups.holds(*row)
            };
            let Some(replica) = self.lane.replica(*row).filter(is_usable) else { return false };
            if has_reached(replica, newest.1) {
                reached.push((*row, newest.0));
                return false;
            }
            if has_reached(replica, oldest.1) {
                reached.push((*row, std::mem::replace(oldest, *newest).0));
            }
            true
        });
        reached
    }
}

fn has_reached(replica: &Replica<Group>, LastGroup { epoch, last, .. }: LastGroup) -> bool {
    // Further groups of an earlier epoch are writes that this primary never had.
    let has_it = replica
        .history()
        .is_some_and(|it| it.has(last) && (it.last() == last || it.last().epoch >= epoch));
    has_it || !holds(Rule::ApplyBeforeFresh)
}
