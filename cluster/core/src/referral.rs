//! Derives from the table what a node tells clients that ask for one primary of all keys and for its replicas, as
//! Sentinel clients do. Whether the other nodes run is not in the table.

use crate::address::Address;
use crate::identity::Identity;
use crate::interface::Published;
use crate::layout::STREAM_ROW;
use crate::settings::FailureTimeout;
use crate::topology::{Standing, Topology};

/// One start of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub identity: Identity,
    /// The identity as 40 hexadecimal digits.
    pub id: String,
    pub address: Address,
    /// In `single`, it holds the keys or is to get them, so it is not a spare.
    pub is_replica: bool,
    /// It has all keys and keeps up. A node that loads its journal or gets a full sync does not.
    pub is_in_sync: bool,
    /// It is to give up the keys, so it will not become the primary.
    pub leaves: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Referral {
    /// The `id` of this node. It is empty until the node has found a cluster.
    pub own_id: String,
    /// All nodes that have not been removed, including this one.
    pub nodes: Vec<Endpoint>,
    /// The `id` of the primary in `single`, and of this node in `spread`. None during a failover in `single`.
    pub primary_id: Option<String>,
    /// Without a lease, the table may be outdated.
    pub has_lease: bool,
    pub is_single: bool,
    /// The addresses have their `failover_ports`.
    pub has_failover_ports: bool,
    /// Grows with each new primary.
    pub epoch: u64,
    pub failure_timeout: FailureTimeout,
}

impl Referral {
    pub fn of(Published { table, me, .. }: &Published, has_lease: bool) -> Self {
        let primary = if table.is_single() {
            table.primary(STREAM_ROW).map(|it| Identity { node: it.node, start: it.start })
        } else {
            Some(*me)
        };
        // A node that has restarted finds its earlier start in the table at first.
        let is_outdated = |it: &Endpoint| it.identity.node == me.node && it.identity != *me;
        Self {
            own_id: id_of(*me),
            nodes: endpoints(table).filter(|it| !is_outdated(it)).collect(),
            primary_id: primary.map(id_of),
            has_lease: has_lease && table.has_begun(),
            is_single: table.is_single(),
            has_failover_ports: table.speaks(4),
            epoch: table.row(STREAM_ROW).map_or(0, |row| row.epoch.0),
            failure_timeout: table.failure_timeout(),
        }
    }

    pub fn node(&self, id: &str) -> Option<&Endpoint> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn others(&self) -> impl Iterator<Item = &Endpoint> + Clone {
        self.nodes.iter().filter(|node| node.id != self.own_id)
    }
}

fn endpoints(table: &Topology) -> impl Iterator<Item = Endpoint> {
    let row = table.row(STREAM_ROW).filter(|_| table.is_single());
    let serving = table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves);
    let has_spares = serving.count() > table.copies().count();
    let members = table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
    members.map(move |(node, facts)| {
        let identity = Identity { node, start: facts.start };
        let mut assignments = row.iter().flat_map(|row| &row.assignments);
        let assignment = assignments.find(|it| it.member.identity() == identity);
        // A node that is down loses its assignment, and gets it back unless a spare takes its place.
        let is_needed = row.is_some() && !has_spares && facts.standing == Standing::Serves;
        Endpoint {
            identity,
            id: id_of(identity),
            address: facts.address.clone(),
            is_replica: assignment.is_some() || is_needed,
            is_in_sync: assignment.is_some_and(|it| it.in_sync),
            leaves: assignment.is_some_and(|it| it.leaves),
        }
    })
}

fn id_of(Identity { node, start }: Identity) -> String {
    format!("{:016x}{:08x}{:016x}", node.0, start.0, u64::MAX)
}
