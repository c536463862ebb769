//! Defines what the Sentinel port tells its clients at one moment. Replies and events come from the same view, so a
//! client that asks again after an event gets the new answer.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

/// The address of a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub host: String,
    pub port: u16,
}

/// A primary, a replica or another Sentinel port.
#[derive(Clone, Debug)]
pub struct Instance {
    pub id: String,
    pub place: Place,
    /// When its node last answered, or else when that was first asked.
    pub answered_at: Instant,
    /// Since when clients should avoid it.
    pub down_since: Option<Instant>,
    /// Its node refuses connections or does not answer.
    pub is_disconnected: bool,
}

#[derive(Clone, Debug)]
pub struct Replica {
    pub instance: Instance,
    /// It is in sync with a primary that is up.
    pub is_linked: bool,
    pub is_promotable: bool,
    pub offset: u64,
}

#[derive(Clone, Debug)]
pub struct Primary {
    pub instance: Instance,
    /// When this node first named it.
    pub named_at: Instant,
    /// Since when the cluster has been choosing its successor.
    pub deposed_at: Option<Instant>,
    /// Its predecessor has failed, instead of handing over.
    pub follows_failure: bool,
}

/// This node's contact with the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Contact {
    Leased,
    /// It has no lease, as may happen during the election of a Raft leader.
    Lost,
    /// For `failure-timeout`, it has had no lease while other nodes may have been serving.
    CutOff,
}

#[derive(Clone, Debug)]
pub struct View {
    pub at: Instant,
    pub own_id: String,
    pub contact: Contact,
    /// The latest primary that this node has known while it had a lease.
    pub primary: Option<Primary>,
    pub epoch: u64,
    pub failure_timeout: Duration,
    pub replicas: BTreeMap<Place, Replica>,
    pub sentinels: BTreeMap<Place, Instance>,
    /// In `spread`, the main ports that the other Sentinel ports name.
    pub peers: BTreeMap<Place, Instance>,
}

impl Instance {
    pub fn is_up(&self) -> bool {
        self.down_since.is_none()
    }
}

impl View {
    /// The view of a node that knows no other.
    pub fn empty(now: Instant) -> Self {
        Self {
            at: now,
            own_id: format!("{:040x}", std::process::id()),
            contact: Contact::Lost,
            primary: None,
            epoch: 0,
            failure_timeout: Duration::ZERO,
            replicas: BTreeMap::new(),
            sentinels: BTreeMap::new(),
            peers: BTreeMap::new(),
        }
    }

    /// A standalone server is its own primary.
    pub fn standalone(place: Place, started_at: Instant, now: Instant) -> Self {
        let empty = Self::empty(now);
        let id = empty.own_id.clone();
        let instance =
            Instance { id, place, answered_at: now, down_since: None, is_disconnected: false };
        let primary =
            Primary { instance, named_at: started_at, deposed_at: None, follows_failure: false };
        Self { contact: Contact::Leased, primary: Some(primary), ..empty }
    }

    /// The primary that clients are given. A node without a lease names none, so that they ask the next node.
    pub fn named(&self) -> Option<&Primary> {
        self.primary.as_ref().filter(|_| self.contact == Contact::Leased)
    }

    /// A majority of the Sentinel ports.
    pub fn quorum(&self) -> usize {
        self.sentinels.len().div_ceil(2) + 1
    }

    /// The Sentinel ports that are up, including this one.
    pub fn usable_sentinels(&self) -> usize {
        self.sentinels.values().filter(|it| it.is_up()).count() + 1
    }
}

impl Place {
    /// The form with a colon, which is also the name of a replica.
    pub fn name(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

/// The form that events have.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.host, self.port)
    }
}
