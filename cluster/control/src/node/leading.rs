//! Manages Raft leadership: it starts elections, confirms that this node is still the leader, and makes proposals.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ServerState;
use openraft::raft::ClientWriteResult;
use ringlane_base::Millis;
use ringlane_cluster_core::control::ControlInput;
use ringlane_cluster_core::election::Part;
use ringlane_cluster_core::lease::{LogIndex, Round};
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::succession::{LeaderId, Term};
use ringlane_cluster_core::{Entry, NodeId, Refusal, Shard};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use super::Node;
use crate::clock;
use crate::event::{Event, Last};
use crate::raft::{Membership, Raft, TypeConfig, leader_of};
use crate::transport::{Answer, Leader, Links, Request, node_address};

/// The interval of the Raft leader's heartbeats.
const HEARTBEAT_MS: u64 = 200;

/// How long a voter has to report whether it is in contact with a leader.
const VOTER_MAX: Duration = Duration::from_secs(1);

/// How long a round of confirmation may take, and how soon another follows one that failed.
const ROUND_MAX: Duration = Duration::from_secs(2);
const ROUND_AGAIN: Duration = Duration::from_millis(100);

/// How long a leader stays silent so that another is elected. If none is, it remains the leader.
const STEP_DOWN_MS: u64 = 5000;

/// How soon a leader that is leaving the cluster tries again to step down.
const LEAVE_AGAIN_MS: u64 = 15_000;

/// A request to give up the Raft leadership.
pub struct StepDown {
    done: oneshot::Sender<()>,
    until: Millis,
}

impl StepDown {
    pub fn new(done: oneshot::Sender<()>, timeout: FailureTimeout) -> Self {
        Self { done, until: clock::now().plus(timeout.stretch(STEP_DOWN_MS)) }
    }
}

/// An entry that Raft has been given.
pub struct Proposal {
    answer: oneshot::Receiver<ClientWriteResult<TypeConfig>>,
    _room: OwnedSemaphorePermit,
}

impl Proposal {
    /// The parts that the shard table refused, once the entry is committed. `None` if this node sees no commit.
    pub async fn result(self) -> Option<Vec<(Option<Shard>, Refusal)>> {
        Some(self.answer.await.ok()?.ok()?.data)
    }
}

impl Node {
    /// Steps down if this node is leaving the cluster, because Raft does not cope well with a leader that is no longer
    /// a voter.
    pub fn step_down_if_leaving(&mut self, voters: &BTreeSet<NodeId>) {
        let now = clock::now();
        let is_due = self.stepped_down_at.is_none_or(|at| now.since(at) >= LEAVE_AGAIN_MS);
        // The successor must know that it is a voter.
        let knows = self.generation.as_ref().is_some_and(|generation| !generation.changes_members);
        if is_due && knows && self.steps_down.is_none() && self.control.should_step_down(voters) {
            self.stepped_down_at = Some(now);
            // No caller waits for the result.
            self.steps_down =
                Some(StepDown::new(oneshot::channel().0, self.control.table().failure_timeout()));
        }
    }

    /// Checks that Raft is running, notes its leader, and starts an election if one is due. Returns the voters.
    pub async fn look_at_log(&mut self) -> Result<BTreeSet<NodeId>, String> {
        let (now, me) = (clock::now(), self.me());
        let Some(generation) = &mut self.generation else { return Ok(BTreeSet::new()) };
        let has_changed = generation.metrics.has_changed();
        let metrics = generation.metrics.borrow_and_update().clone();
        if let Err(error) = &metrics.running_state {
            return Err(format!("Raft has stopped, so this node cannot serve: {error}"));
        }
        // Metrics that have not changed since the last check are stale.
        let is_new = has_changed.map_err(|_| "Raft has stopped because of a panic".to_owned())?;
        let members = metrics.membership_config.membership();
        let (leader, is_joint) = (leader_of(&metrics.vote), members.get_joint_config().len() > 1);
        let earlier_contact_at = {
            let contacts = &mut self.shared.now().contacts;
            // A leader counts itself in each majority, until it notices below that it has been replaced.
            if let Some(term) = generation.leader_term {
                contacts.note(LeaderId { term, node: me }, now);
            }
            contacts.before(leader)
        };
        self.control.set_term(Term { leader, earlier_contact_at, is_joint });
        let part = match metrics.state {
            ServerState::Leader => Part::Leader,
            _ if members.voter_ids().any(|voter| voter == me.0) => Part::Voter,
            _ => Part::Learner,
        };
        let confirmed_ms = metrics.millis_since_quorum_ack.filter(|_| is_new);
        if part == Part::Leader && now.since(generation.heartbeat_at) >= HEARTBEAT_MS {
            generation.heartbeat_at = now;
            // If Raft has stopped, the next tick notices it.
            let _ = generation.raft.trigger().heartbeat().await;
        }
        self.election.set_timeout(self.control.table().failure_timeout());
        self.election.set_term(metrics.current_term, now, fastrand::u64(..));
        self.steps_down.take_if(|step_down| now >= step_down.until);
        let steps_down = self.steps_down.is_some() && part == Part::Leader;
        let heard_at = match part {
            Part::Leader => confirmed_ms.map(|age_ms| Millis(now.0.saturating_sub(age_ms))),
            Part::Voter | Part::Learner => self.shared.now().leader_spoke_at,
        };
        let asks = self.election.tick(part, heard_at, now, fastrand::u64(..));
        generation.silence.set(self.election.is_silent() || steps_down);
        if asks && self.steps_down.is_none() {
            let (links, events) = (self.links.clone(), self.shared.events.clone());
            ask_voters(me, metrics.current_term, members.clone(), links, events);
        }
        self.look_at_leader(metrics.current_leader.map(NodeId), metrics.current_term).await;
        Ok(self.voters())
    }

    /// Tells `cluster/core` who the Raft leader is. Each term of this node is a new epoch, because another node may
    /// have been the leader in between.
    async fn look_at_leader(&mut self, leader: Option<NodeId>, term: u64) {
        let heard = leader.filter(|_| self.hears_leader());
        let leader = heard.or(self.joining.leader());
        let is_leader = leader == Some(self.me());
        let Some(generation) = &mut self.generation else { return };
        let leader_term = is_leader.then_some(term);
        if generation.leader_term != leader_term {
            if is_leader {
                tracing::info!("this node is now the Raft leader, in term {term}");
            } else {
                tracing::info!("this node is no longer the Raft leader");
            }
            (generation.leader_term, generation.epoch) = (leader_term, generation.epoch + 1);
            self.step(ControlInput::Leader(None)).await;
        }
        self.step(ControlInput::Leader(leader)).await;
        let others = self.voters().iter().any(|voter| *voter != self.me());
        if (!others || (!is_leader && heard.is_some()))
            && let Some(step_down) = self.steps_down.take()
        {
            // The caller may have stopped waiting.
            let _ = step_down.done.send(());
        }
    }

    /// Whether this node is in contact with a Raft leader.
    pub fn hears_leader(&self) -> bool {
        let steps_down = self.steps_down.is_some()
            && self.generation.as_ref().is_some_and(|generation| generation.silence.is_kept());
        self.election.hears_leader(clock::now()) && !steps_down
    }

    /// The Raft leader that this node is in contact with.
    pub fn raft_leader(&self) -> Option<Leader> {
        let metrics = self.generation.as_ref()?.metrics.borrow();
        let node = metrics.current_leader.map(NodeId).filter(|_| self.hears_leader())?;
        let address = if node == self.me() {
            node_address(&self.options.address)
        } else {
            self.links.address_of(node)?
        };
        Some(Leader { node, address })
    }

    /// Starts an election, because a majority of the voters had no contact with a leader in this term.
    pub fn elect(&mut self, term: u64) {
        if self.election.agreed(clock::now())
            && let Some(generation) = &mut self.generation
            && generation.candidacy.as_ref().is_none_or(JoinHandle::is_finished)
        {
            generation.candidacy = Some(tokio::spawn(stand_after(term, generation.raft.clone())));
        }
    }

    /// Proposes an entry. Returns `None` if too many proposals are pending or Raft has stopped.
    pub async fn propose(&mut self, entry: Entry) -> Option<Proposal> {
        let generation = self.generation.as_mut()?;
        let room = generation.room.clone().try_acquire_owned().ok()?;
        // This waits for nothing: it puts the entry into Raft's queue, and `Last` relies on that.
        let answer = generation.raft.client_write_ff(entry).await.ok()?;
        generation.proposals += 1;
        Some(Proposal { answer, _room: room })
    }

    /// Asks a majority to confirm that this node is the Raft leader.
    pub fn confirm(&self, round: Round) {
        let Some(generation) = &self.generation else { return };
        let (raft, epoch, proposals) =
            (generation.raft.clone(), generation.epoch, generation.proposals);
        let events = self.shared.events.clone();
        let longest = self.links.stretch(ROUND_MAX);
        tokio::spawn(async move {
            let confirmed = timeout(longest, raft.get_read_log_id()).await;
            let last = match confirmed {
                Ok(Ok(_)) => last_entry(&raft, longest).await,
                Ok(Err(_)) | Err(_) => None,
            };
            if last.is_none() {
                sleep(ROUND_AGAIN).await;
            }
            let last = last.map(|index| Last { index, proposals });
            let _ = events.send(Event::Confirmed { round, epoch, last }).await;
        });
    }

    /// Handles the result of a confirmation round. The leases that the leader grants now take effect once the Raft log
    /// is applied up to its last entry. If more was proposed since that entry was looked up, it is looked up again,
    /// because a lease might otherwise go to a primary that the log is about to replace.
    pub async fn confirmed(&mut self, round: Round, epoch: u64, last: Option<Last>) {
        // A confirmation from an earlier epoch does not count, because another node may have been the leader in
        // between.
        let Some(generation) =
            self.generation.as_ref().filter(|generation| generation.epoch == epoch)
        else {
            return;
        };
        match last {
            Some(last) if last.proposals != generation.proposals => {
                let (raft, proposals) = (generation.raft.clone(), generation.proposals);
                let events = self.shared.events.clone();
                let longest = self.links.stretch(ROUND_MAX);
                tokio::spawn(async move {
                    let last =
                        last_entry(&raft, longest).await.map(|index| Last { index, proposals });
                    let _ = events.send(Event::Confirmed { round, epoch, last }).await;
                });
            }
            last => {
                let last = last.map(|last| last.index);
                self.step(ControlInput::Confirmed(round, last)).await;
            }
        }
    }
}

/// The last entry of the Raft log, committed or not, including everything proposed before this call.
async fn last_entry(raft: &Raft, longest: Duration) -> Option<LogIndex> {
    // Raft publishes its metrics after it has processed its queue, so the first ones after this request are current.
    let mut metrics = raft.metrics();
    let look = raft.with_raft_state(move |_| {
        metrics.mark_unchanged();
        metrics
    });
    let mut metrics = timeout(longest, look).await.ok()?.ok()?;
    timeout(longest, metrics.changed()).await.ok()?.ok()?;
    let last = metrics.borrow().last_log_index;
    last.map(|index| LogIndex(index.saturating_add(1)))
}

/// Starts an election unless this term has ended. Ticks coincide on all nodes, so this node may just have voted for another
/// candidate, and would unseat it.
async fn stand_after(term: u64, raft: Raft) {
    let current = raft.with_raft_state(|state| state.vote_ref().leader_id.term).await;
    if current == Ok(term) {
        // If Raft has stopped, the next tick notices it.
        let _ = raft.trigger().elect().await;
    }
}

/// Runs a pre-vote: asks all voters whether they are in contact with a leader, and sends an event if a majority is not.
fn ask_voters(
    me: NodeId,
    term: u64,
    members: Membership,
    links: Links,
    events: mpsc::Sender<Event>,
) {
    tokio::spawn(async move {
        let mut asked = JoinSet::new();
        for voter in members.voter_ids().collect::<BTreeSet<u64>>() {
            let links = links.clone();
            asked.spawn(async move {
                let answer = links.ask(NodeId(voter), &Request::HearsLeader);
                let hears_none = voter == me.0
                    || matches!(
                        timeout(links.stretch(VOTER_MAX), answer).await,
                        Ok(Some(Answer::HearsLeader(false)))
                    );
                (voter, hears_none)
            });
        }
        let mut agree = BTreeSet::new();
        while let Some(answer) = asked.join_next().await {
            agree.extend(answer.ok().filter(|(_, hears_none)| *hears_none).map(|(voter, _)| voter));
            let is_majority =
                |set: &BTreeSet<u64>| 2 * set.intersection(&agree).count() > set.len();
            if members.get_joint_config().iter().all(is_majority) {
                let _ = events.send(Event::PreVoteWon(term)).await;
                return;
            }
        }
    });
}
