//! Sends Raft's requests over the control plane's connections to other nodes. A leader that has been silenced reaches
//! no node.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Snapshot;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::election::Part;
use tokio::sync::mpsc;

use super::{Saved, TypeConfig, Vote};
use crate::event::Event;
use crate::transport::{Answer, Links, Request};

/// How soon a node that was not reached is tried again.
const AGAIN: Duration = Duration::from_millis(100);

/// How long sending a snapshot may take.
const TABLE_MAX: Duration = Duration::from_secs(5);

/// Whether this node must not act as the Raft leader, because no majority confirms it, it is stepping down, or its
/// generation of the cluster has ended.
#[derive(Clone, Debug, Default)]
pub struct Silence(Arc<AtomicBool>);

impl Silence {
    pub fn set(&self, is_silent: bool) {
        self.0.store(is_silent, Ordering::Relaxed);
    }

    pub fn is_kept(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Debug)]
pub struct Network {
    links: Links,
    silence: Silence,
    events: mpsc::Sender<Event>,
}

impl Network {
    pub fn new(links: Links, silence: Silence, events: mpsc::Sender<Event>) -> Self {
        Self { links, silence, events }
    }
}

#[expect(clippy::unused_async_trait_impl, reason = "openraft declares these methods as async")]
impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, (): &()) -> Peer {
        Peer { network: self.clone(), to: NodeId(target) }
    }
}

#[derive(Debug)]
pub struct Peer {
    network: Network,
    to: NodeId,
}

impl Peer {
    /// Sends a request that only a leader may send.
    async fn ask_as_leader(&self, request: &Request) -> Result<Answer, Unreachable> {
        if self.network.silence.is_kept() {
            return Err(Unreachable::new(&io::Error::other(
                "this node must not act as the Raft leader",
            )));
        }
        self.ask(request).await
    }

    async fn ask(&self, request: &Request) -> Result<Answer, Unreachable> {
        let gone = |reason: &'static str| Unreachable::new(&io::Error::other(reason));
        let answer = self.network.links.ask(self.to, request).await;
        let answer = answer.ok_or_else(|| gone("no answer"))?;
        if matches!(answer, Answer::Cannot) {
            Err(gone("the peer is not running Raft"))
        } else {
            Ok(answer)
        }
    }
}

/// The error for a response that does not match its request.
fn odd() -> NetworkError {
    NetworkError::new(&io::Error::other("the response does not match the request"))
}

impl RaftNetwork<TypeConfig> for Peer {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, (), RaftError<u64>>> {
        let Answer::Append(answer) = self.ask_as_leader(&Request::Append(rpc)).await? else {
            return Err(odd().into());
        };
        Ok(answer)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, (), RaftError<u64>>> {
        let last = rpc.last_log_id;
        let Answer::Vote(answer) = self.ask(&Request::Vote(rpc)).await? else {
            return Err(odd().into());
        };
        if answer.last_log_id > last {
            let is_leader =
                answer.vote.is_committed() && answer.vote.leader_id.node_id == self.to.0;
            let part = if is_leader { Part::Leader } else { Part::Voter };
            // If the queue is full, the next election repeats this.
            let _ = self.network.events.try_send(Event::MetLongerLog(part));
        }
        Ok(answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let saved = Saved::new(&snapshot.meta, *snapshot.snapshot);
        let saved =
            saved.ok_or_else(|| NetworkError::new(&io::Error::other("the snapshot is empty")))?;
        let request = Request::Table { vote, saved: Box::new(saved) };
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            answer = tokio::time::timeout(TABLE_MAX, self.ask_as_leader(&request)) => answer,
        };
        let late = |_| Unreachable::new(&io::Error::other("no answer"));
        let Answer::Table(vote) = answer.map_err(late)?? else { return Err(odd().into()) };
        Ok(SnapshotResponse::new(vote))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(AGAIN))
    }
}
