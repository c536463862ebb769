//! Starts and stops Raft for one generation of the cluster. A generation begins when the node joins or bootstraps a
//! cluster, and a new one begins with each takeover.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;

use openraft::RaftMetrics;
use ringlane_base::Millis;
use ringlane_cluster_core::bootstrap::ClusterId;
use ringlane_cluster_core::control::Control;
use ringlane_cluster_core::election::Election;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::succession::LeaderContacts;
use ringlane_cluster_core::{NodeId, Start, Topology};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Duration, timeout};

use super::{Node, facts};
use crate::clock;
use crate::disk::{DiskError, GenerationFiles, LogFile, NodeRecord, Writer};
use crate::raft::{
    Applied, LogId, Machine, Membership, Network, Raft, Saved, Silence, Store, StoredMembership,
    Vote, config, readers,
};
use crate::transport::{self, Refusal, name};

/// The limit on entries that are committed but not yet applied.
const APPLIED_MAX: usize = 1024;

/// The maximum number of entries that are applied before the shard table is published.
const READ_MAX: usize = 256;

/// The limit on this node's uncommitted proposals, which bounds what a partitioned leader can queue.
const PROPOSALS_MAX: usize = 64;

/// A node that was removed joins again at most this often.
const REJOIN_AGAIN_MS: u64 = 10_000;

/// How long Raft may take to stop, so that a hanging disk does not block the node.
const END_MAX: Duration = Duration::from_secs(2);

pub struct Generation {
    pub raft: Raft,
    pub metrics: watch::Receiver<RaftMetrics<u64, ()>>,
    pub silence: Silence,
    updates: mpsc::Receiver<Applied>,
    store: Store,
    writer: Writer,
    /// The task that starts an election. There is only one, so that none queue up behind a slow disk.
    pub candidacy: Option<JoinHandle<()>>,
    /// When it last sent a heartbeat.
    pub heartbeat_at: Millis,
    /// The term in which `cluster/core` knows this node as the Raft leader.
    pub leader_term: Option<u64>,
    /// Counts how often that has changed.
    pub epoch: u64,
    pub proposals: u64,
    pub room: Arc<Semaphore>,
    /// The desired voters.
    pub desired_voters: Option<BTreeSet<NodeId>>,
    pub changes_members: bool,
}

impl Generation {
    pub fn members(&self) -> Membership {
        self.metrics.borrow().membership_config.membership().clone()
    }

    /// The voters, or the new ones if a change is in progress.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let members = self.members();
        let newest = members.get_joint_config().last();
        newest.into_iter().flatten().copied().map(NodeId).collect()
    }
}

/// The next committed entries, as many as are applied before the lanes are told. Never returns while Raft is not
/// running.
pub async fn next_applied(generation: &mut Option<Generation>) -> Vec<Applied> {
    let mut updates = Vec::new();
    if let Some(generation) = generation
        && generation.updates.recv_many(&mut updates, READ_MAX).await > 0
    {
        return updates;
    }
    // If Raft has stopped, the next tick notices it.
    pending().await
}

/// Why a generation cannot start.
#[derive(Debug, thiserror::Error)]
pub enum GenerationError {
    #[error("{0}")]
    Disk(DiskError),
    #[error("cannot start Raft: {0}")]
    Raft(String),
    /// There is no shard table to take over from. The node continues unchanged.
    #[error(
        "this node has no shard table to recover the cluster from: run the takeover at a \
         node that was part of the cluster"
    )]
    NoTable,
}

impl From<DiskError> for GenerationError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl Node {
    /// Joins a cluster, or a later generation of the current one, with an empty Raft log and the identity in `record`.
    /// If the disk is full, nothing changes and the join is retried later.
    pub async fn enter(
        &mut self,
        cluster: ClusterId,
        record: NodeRecord,
    ) -> Result<(), GenerationError> {
        let record = NodeRecord { cluster: Some(cluster), ..record };
        let [log, ..] = GenerationFiles(cluster).names();
        let kept =
            LogFile::create(&self.directory, &log).and_then(|()| self.directory.keep_node(&record));
        match kept {
            Ok(()) => self.change_generation(record, Topology::default()).await,
            Err(error) if error.is_full() => {
                self.bootstrap_failed();
                let line = format!(
                    "this node cannot join the cluster until you free some disk space: {error}"
                );
                self.shared.warnings.raise(&line);
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Switches to the generation that the directory now describes, and to this shard table.
    pub async fn change_generation(
        &mut self,
        record: NodeRecord,
        table: Topology,
    ) -> Result<(), GenerationError> {
        self.end_generation().await;
        let Identity { node, start } = record.identity;
        self.record = record;
        {
            let mut now = self.shared.now();
            (now.me, now.cluster, now.leader_spoke_at) = (record.identity, record.cluster, None);
            now.contacts = LeaderContacts::new(crate::clock::now());
        }
        self.links.hang_up();
        // Nodes that are still in their first generation give the same table the same version.
        if self.control.read().0 > 0 {
            self.version_base = self.version + 1;
        }
        self.control = Control::new(node, facts(&self.options, start), table);
        self.begin_generation().await
    }

    /// Starts Raft for the cluster that this node is in.
    pub async fn begin_generation(&mut self) -> Result<(), GenerationError> {
        let Some(cluster) = self.record.cluster else { return Ok(()) };
        let [log, table, origin] = GenerationFiles(cluster).names();
        self.data_generation = self.directory.data_generation(&origin)?.or(Some(cluster));
        let failed = |error| DiskError::Io(self.directory.path().to_owned(), error);
        self.directory.keep_only(GenerationFiles(cluster)).map_err(failed)?;
        let writer = Writer::start(Arc::clone(&self.shared.warnings)).map_err(failed)?;
        let (tell, updates) = mpsc::channel(APPLIED_MAX);
        let machine = Machine::open(&self.directory, &table, writer.clone(), tell)?;
        let store = Store::open(&self.directory, &log, writer.clone(), machine.saved_up_to())?;
        let is_new = store.is_empty();
        let (me, silence) = (self.me().0, Silence::default());
        let network = Network::new(self.links.clone(), silence.clone(), self.shared.events.clone());
        let raft = Raft::new(me, config(), network, store.clone(), machine).await;
        let raft = raft.map_err(|error| GenerationError::Raft(error.to_string()))?;
        self.shared.now().raft = Some(raft.clone());
        if is_new && self.record.is_founder {
            let raft = raft.clone();
            // This completes once the disk has space. If it never does, the next start repeats it.
            tokio::spawn(async move { raft.initialize(readers([me])).await });
        }
        self.election = Election::new(clock::now());
        self.generation = Some(Generation {
            metrics: raft.metrics(),
            raft,
            silence,
            updates,
            store,
            writer,
            candidacy: None,
            heartbeat_at: Millis(0),
            leader_term: None,
            epoch: 0,
            proposals: 0,
            room: Arc::new(Semaphore::new(PROPOSALS_MAX)),
            desired_voters: None,
            changes_members: false,
        });
        tracing::info!("node {} is in cluster {:016x}", name(self.me()), cluster.cluster);
        Ok(())
    }

    pub async fn end_generation(&mut self) {
        self.shared.now().raft = None;
        if let Some(mut generation) = self.generation.take() {
            generation.silence.set(true);
            generation.updates.close();
            generation.writer.end();
            let _ = timeout(END_MAX, generation.raft.shutdown()).await;
        }
    }

    /// Returns the last entry of this node's Raft log and the shard table that the whole log gives. The applied table
    /// can be much older, because a restarted node applies nothing after its snapshot until it hears from a leader.
    ///
    /// The last entries may be uncommitted, so the lanes must not see this table before `write_takeover` has made it
    /// the snapshot of a new generation. That commits them, as the election of this node would have done.
    pub fn newest_table(&self) -> Result<(LogId, Topology), GenerationError> {
        let generation = self.generation.as_ref().ok_or(GenerationError::NoTable)?;
        let newest = generation.store.replay(self.control.read(), self.control.table());
        newest.ok_or(GenerationError::NoTable)
    }

    /// Writes the files of a new generation that starts from the result of `newest_table`. Returns the arguments for
    /// `change_generation`.
    pub fn write_takeover(
        &self,
        last: LogId,
        table: Topology,
    ) -> Result<(NodeRecord, Topology), GenerationError> {
        let (Some(cluster), Some(generation)) = (self.record.cluster, &self.generation) else {
            return Err(GenerationError::NoTable);
        };
        let term = generation.metrics.borrow().current_term.max(last.leader_id.term);
        let failed = |error| DiskError::Io(self.directory.path().to_owned(), error);
        let mut drawn = [0; 8];
        transport::fill_randomly(&mut drawn).map_err(failed)?;
        let (generation, drawn) = (cluster.generation.saturating_add(1), u64::from_le_bytes(drawn));
        let cluster = ClusterId { generation, drawn, ..cluster };
        let me = self.me().0;
        let members = Membership::new(vec![BTreeSet::from([me])], readers([me]));
        let members = StoredMembership::new(Some(last), members);
        // The table may lack the last entries, but a node that has applied them discards its state when it returns.
        let [log, name, origin] = GenerationFiles(cluster).names();
        // This node keeps its data, so its journal stays valid.
        self.directory
            .save_data_generation(&origin, self.data_generation.unwrap_or(cluster))
            .map_err(failed)?;
        let saved = Saved { last, members, table: table.clone() };
        saved.keep(&self.directory, &name).map_err(failed)?;
        // Terms continue to count up, so that no entry has a later term than the vote.
        Store::begin(&self.directory, &log, Vote::new(term, me), last).map_err(failed)?;
        let record = NodeRecord { cluster: Some(cluster), is_founder: false, ..self.record };
        self.directory.keep_node(&record)?;
        Ok((record, table))
    }

    /// Handles a refusal because this node was removed. Unless it was drained to leave for good, it has been
    /// unreachable for too long, and joins again as after a restart.
    pub async fn rejoin(&mut self) -> Result<(), String> {
        if self.was_drained || self.lanes.resigns() || self.control.may_write(clock::now()) {
            self.shared
                .warnings
                .raise(&format!("the cluster refuses this node: {}", Refusal::Removed));
            return Ok(());
        }
        // Refusals of the previous start may still be in flight.
        let now = clock::now();
        if self.rejoined_at.is_some_and(|at| now.since(at) < REJOIN_AGAIN_MS) {
            return Ok(());
        }
        self.rejoined_at = Some(now);
        let identity = Identity::at_start(Some(self.record.identity), 0);
        let record = NodeRecord { identity, is_founder: false, ..self.record };
        self.directory.keep_node(&record).map_err(|error| error.to_string())?;
        tracing::warn!(
            "this node was removed from the cluster while it was unreachable: it discards its \
             keys and joins again"
        );
        self.change_generation(record, Topology::default()).await.map_err(|error| error.to_string())
    }

    /// Handles a peer of another generation. If that is a later generation of this node's cluster, the node has missed
    /// a takeover, so it discards its state and joins again.
    pub async fn meet_generation(&mut self, theirs: ClusterId) -> Result<(), String> {
        let is_later = |mine: ClusterId| mine.cluster == theirs.cluster && mine < theirs;
        if !self.record.cluster.is_some_and(is_later) {
            return Ok(());
        }
        let Identity { node, start } = self.record.identity;
        let identity = Identity { node, start: Start(start.0.saturating_add(1)) };
        let record = NodeRecord { identity, is_founder: false, ..self.record };
        self.enter(theirs, record).await.map_err(|error| error.to_string())?;
        if self.record.identity == identity {
            tracing::warn!(
                "the cluster was taken over by another node: this node has discarded its keys and \
                 joins again"
            );
        }
        Ok(())
    }
}
