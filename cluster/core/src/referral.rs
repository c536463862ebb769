//! Decides what a node tells clients that ask for one primary of all keys, as Sentinel clients do.

use crate::interface::Published;
use crate::layout::STREAM_ROW;
use crate::topology::Standing;

/// The main ports of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// 40 hexadecimal digits that change with each start of the node.
    pub id: String,
    pub host: String,
    /// The port for plain clients, or the TLS port of a node that has no other.
    pub port: u16,
    /// The port for TLS clients, or the plain port of a node that has no other.
    pub tls_port: u16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Referral {
    /// The primary in `single`, and this node in `spread`. None during a failover in `single`, and while this node has no
    /// lease, because its table may then be outdated.
    pub primary: Option<Endpoint>,
    /// Grows with each new primary.
    pub epoch: u64,
    /// The other nodes that clients can ask.
    pub others: Vec<Endpoint>,
}

impl Referral {
    pub fn of(Published { table, me, .. }: &Published, has_lease: bool) -> Self {
        let primary = if table.is_single() {
            table.primary(STREAM_ROW).map(|it| it.node)
        } else {
            Some(me.node)
        };
        let primary = primary.filter(|_| has_lease && table.has_begun());
        let epoch = table.row(STREAM_ROW).map_or(0, |row| row.epoch.0);
        let mut referral = Self { epoch, ..Self::default() };
        for (node, facts) in table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed)
        {
            let id = format!("{:016x}{:08x}{:016x}", node.0, facts.start.0, u64::MAX);
            let (port, tls_port) = (facts.address.port_for(false), facts.address.port_for(true));
            let endpoint = Endpoint { id, host: facts.address.host.clone(), port, tls_port };
            if primary == Some(node) {
                referral.primary = Some(endpoint.clone());
            }
            if node != me.node {
                referral.others.push(endpoint);
            }
        }
        referral
    }
}
