//! Opens the connections that lanes request. A lane that gets none asks again.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::{Carries, Link};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::transport::{Links, Parts, Purpose, Request, Shared};

/// The limits on connections that are being opened, and on those that are being opened or are queued.
const DIALING_MAX: usize = 64;
const WANTED_MAX: usize = 4096;

/// The limit on relays that are being opened. It leaves room for other nodes among the primary's unproven connections.
const RELAYS_DIALING_MAX: usize = 16;
/// How long a relay waits for its turn to be opened.
const RELAY_QUEUED_MAX: Duration = Duration::from_millis(500);

type Wanted = BTreeSet<(LaneId, Member, Carries)>;

#[derive(Clone)]
pub struct Dialer {
    shared: Arc<Shared>,
    links: Links,
    dialing: Arc<Semaphore>,
    dialing_relays: Arc<Semaphore>,
    wanted: Arc<Mutex<Wanted>>,
}

impl Dialer {
    pub fn new(shared: Arc<Shared>, links: Links) -> Self {
        let dialing = Arc::new(Semaphore::new(DIALING_MAX));
        let dialing_relays = Arc::new(Semaphore::new(RELAYS_DIALING_MAX));
        Self { shared, links, dialing, dialing_relays, wanted: Arc::default() }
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
                dialer.dial(from.lane, to, carries).await;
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
        let _turn = timeout(RELAY_QUEUED_MAX, self.dialing_relays.acquire()).await.ok()?;
        let introduction = self.shared.introduction(Purpose::Relay { to });
        let connected = self.shared.caller.connect(&address, &introduction).await;
        let (stream, _) =
            connected.inspect_err(|error| self.links.complain(to.node, error)).ok()?;
        stream.into_parts().ok()
    }

    async fn dial(&self, lane: LaneId, to: Member, carries: Carries) {
        let Some(address) = self.links.address_of(to.node) else { return };
        let _turn = self.dialing.acquire().await;
        let introduction = self.shared.introduction(Purpose::Lane { from: lane, to, carries });
        match self.shared.caller.connect(&address, &introduction).await {
            Ok((stream, _)) => {
                let Ok((socket, cipher)) = stream.into_parts() else { return };
                self.shared.lanes.connected(Link { lane, peer: to, carries, socket, cipher });
            }
            Err(error) => self.links.complain(to.node, &error),
        }
    }

    fn wanted(&self) -> MutexGuard<'_, Wanted> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
