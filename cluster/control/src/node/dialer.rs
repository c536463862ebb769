//! Opens the connections that lanes request. A lane that gets none asks again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_cluster_core::interface::{Carries, Link};
use ringlane_cluster_core::{Member, NodeId};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::transport::{Links, Parts, Purpose, Request, Shared};

/// The limits on connections that are being opened, and on those that are being opened or are queued.
const DIALING_MAX: usize = 64;
const WANTED_MAX: usize = 4096;

/// The limit on connections of one kind that are being opened to one node. It keeps a frozen node from holding up the
/// connections to others, and leaves room for other nodes among a node's unproven connections.
const DIALING_TO_NODE_MAX: usize = 16;
/// How long a relay waits for its turn to be opened.
const RELAY_QUEUED_MAX: Duration = Duration::from_millis(500);

/// For this long after a link has opened, requests for it are dropped. The lane may have repeated its request before it
/// got the link, and a second one would replace the first and lose the writes in flight on it.
const HANDING_OVER: Duration = Duration::from_millis(500);

type Wanted = BTreeSet<(LaneId, Member, Carries)>;

/// Applies `DIALING_TO_NODE_MAX`.
#[derive(Clone, Default)]
struct Turns(Arc<Mutex<BTreeMap<NodeId, Arc<Semaphore>>>>);

impl Turns {
    fn of(&self, node: NodeId) -> Arc<Semaphore> {
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.retain(|_, turns| Arc::strong_count(turns) > 1);
        Arc::clone(
            nodes.entry(node).or_insert_with(|| Arc::new(Semaphore::new(DIALING_TO_NODE_MAX))),
        )
    }
}

#[derive(Clone)]
pub struct Dialer {
    shared: Arc<Shared>,
    links: Links,
    dialing: Arc<Semaphore>,
    link_turns: Turns,
    relay_turns: Turns,
    wanted: Arc<Mutex<Wanted>>,
}

impl Dialer {
    pub fn new(shared: Arc<Shared>, links: Links) -> Self {
        let dialing = Arc::new(Semaphore::new(DIALING_MAX));
        let (link_turns, relay_turns, wanted) = Default::default();
        Self { shared, links, dialing, link_turns, relay_turns, wanted }
    }

    /// Connects a lane of this node with one elsewhere. Only the smaller member of the two calls, so that two
    /// connections never replace each other.
    pub fn connect(&self, from: Member, to: Member, carries: Carries) {
        let (dialer, key) = (self.clone(), (from.lane, to, carries));
        let mut wanted = self.wanted();
        if wanted.len() >= WANTED_MAX || !wanted.insert(key) {
            return;
        }
        tokio::spawn(async move {
            if from < to {
                // Replication sends again what a link has lost.
                if dialer.dial(from.lane, to, carries).await.is_some() && carries != Carries::Shards
                {
                    sleep(HANDING_OVER).await;
                }
            } else {
                dialer.links.ask(to.node, &Request::Invite { lane: to.lane, by: from }).await;
            }
            dialer.wanted().remove(&key);
        });
    }

    /// Opens a connection to the primary for a lane, which is told of a failure too.
    pub fn open_relay(&self, lane: LaneId, to: Member) {
        let dialer = self.clone();
        tokio::spawn(async move {
            let (socket, cipher) = dialer.dial_relay(to).await.unzip();
            dialer.shared.lanes.relay_opened(lane, to, socket, cipher.flatten());
        });
    }

    async fn dial_relay(&self, to: Member) -> Option<Parts> {
        let address = self.links.address_of(to.node)?;
        let turns = self.relay_turns.of(to.node);
        let _turn = timeout(RELAY_QUEUED_MAX, turns.acquire()).await.ok()?;
        let introduction = self.shared.introduction(Purpose::Relay { to });
        let connected = self.shared.caller.connect(&address, &introduction).await;
        let (stream, _) =
            connected.inspect_err(|error| self.links.complain(to.node, error)).ok()?;
        stream.into_parts().ok()
    }

    /// Returns None if the lane has not been given a link.
    async fn dial(&self, lane: LaneId, to: Member, carries: Carries) -> Option<()> {
        let address = self.links.address_of(to.node)?;
        let turns = self.link_turns.of(to.node);
        let _turns = (turns.acquire().await, self.dialing.acquire().await);
        let introduction = self.shared.introduction(Purpose::Lane { from: lane, to, carries });
        let connected = self.shared.caller.connect(&address, &introduction).await;
        let (stream, _) =
            connected.inspect_err(|error| self.links.complain(to.node, error)).ok()?;
        let (socket, cipher) = stream.into_parts().ok()?;
        self.shared.lanes.connected(Link { lane, peer: to, carries, socket, cipher });
        Some(())
    }

    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_does_not_answer_uses_up_only_its_own_turns() {
        let turns = Turns::default();
        let frozen = turns.of(NodeId(1));
        let _all = frozen.try_acquire_many(DIALING_TO_NODE_MAX as u32).unwrap();
        assert!(turns.of(NodeId(1)).try_acquire().is_err());
        assert!(turns.of(NodeId(2)).try_acquire().is_ok());
    }
}
