//! This module reports a cluster node's role at the role port, in the forms that ROLE and INFO have in Redis. The primary
//! answers a relayed client for the replica to which that client has connected.
//!
//! In the layout `single`, an offset is the number of a group in the stream, so the offsets of all nodes compare.

use std::fmt::{Display, Write};

use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::{Member, NodeId, Topology};
use ringlane_command::{CommandError, Reply};
use ringlane_io::ring::ConnectionId;
use ringlane_metrics::report::{Changes, LaneReport};
use ringlane_session::PortRole;
use ringlane_session::reply::RespReply;

use crate::clients::connection::Connections;
use crate::execute::served::session;
use crate::lane::state::{LaneCluster, LaneState};
use crate::nodes::role::title::Title;
use crate::shared::directory::{Directory, ReplicaNode};

/// What one client is told.
pub struct RoleReport {
    side: Side,
    /// None if the node has no complete data.
    offset: Option<u64>,
    /// Identifies the primary in `single` and its epoch.
    replication_id: Option<String>,
    /// The port to which the client has connected.
    port: u16,
    /// That of the node which relays the client.
    run_id: Option<String>,
}

enum Side {
    Primary(Vec<Listed>),
    Replica { host: String, port: u16, link: Link },
}

/// A reachable in-sync replica at its role port. No others are listed, because Redisson waits for as many as it finds.
struct Listed {
    host: String,
    port: u16,
    offset: u64,
}

/// A replica's link to its primary. That of a spare is down, because a spare receives nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Down,
    Syncing,
    Up { silent_seconds: u64 },
}

/// Whether a client is to be told that its node is a primary. A client that is told otherwise is disconnected when the
/// node becomes one.
pub fn tell_is_primary(
    connections: &mut Connections,
    cluster: &mut LaneCluster,
    id: ConnectionId,
) -> bool {
    let title = Title::of(cluster.nodes.as_deref(), cluster.role_check.role());
    let role = connections.get(id).and_then(|it| it.session.port_role.as_mut());
    let Some(role) = role else { return true };
    match role {
        PortRole::Replica | PortRole::Detached => false,
        PortRole::Undecided | PortRole::Primary if title == Title::Primary => true,
        PortRole::Undecided | PortRole::Primary => {
            *role = PortRole::Detached;
            if title == Title::Detached {
                // The lease may be back before the next tick, which has to see a change all the same.
                cluster.role_check.set_title(title);
            }
            false
        }
    }
}

/// Refuses a CLUSTER command at the role port, which looks like a standalone server whatever `advertise` says.
pub fn refuse_cluster(state: &mut LaneState, id: ConnectionId) -> Result<(), CommandError> {
    let error = CommandError::Fixed("ERR This instance has cluster support disabled");
    if session(state, id).port_role.is_some() { Err(error) } else { Ok(()) }
}

impl RoleReport {
    /// None unless the client has connected to the role port of a cluster node.
    pub fn tell(state: &mut LaneState, id: ConnectionId, lanes: &[LaneReport]) -> Option<Self> {
        let is_primary = tell_is_primary(&mut state.clients.connections, &mut state.cluster, id);
        let title =
            Title::of(Some(state.cluster.nodes.as_deref()?), state.cluster.role_check.role());
        let session = &state.clients.connections.get(id)?.session;
        session.port_role?;
        let mut report = Self {
            side: Side::Replica { host: "?".to_owned(), port: 0, link: Link::Down },
            offset: None,
            replication_id: None,
            port: session.local.port(),
            run_id: session.relaying_replica.as_ref().map(|it| it.run_id.clone()),
        };
        let Some(directory) = state.shared.cluster_state.as_ref()?.directory() else {
            return Some(report);
        };
        let (table, changes) = (&directory.published.table, Changes::of(lanes));
        let primary = table.primary(STREAM_ROW).filter(|_| table.is_single());
        report.replication_id = primary.map(|it| replication_id(table, it));
        report.offset = if table.is_single() { changes.stream } else { Some(changes.made) };
        let me = directory.published.me.node;
        if is_primary {
            report.side = Side::Primary(listed(&directory, &changes, report.offset.unwrap_or(0)));
        } else if let Some(node) = session.relaying_replica.as_ref().map(|it| it.node) {
            let silent_ms = (title == Title::Primary && changes.reaches(node)).then_some(0);
            let link = Link::of(table, node, silent_ms);
            report.follow(table, me, link);
            report.offset =
                report.offset.filter(|_| link.is_up()).map(|it| changes.behind(it, node));
        } else if let Title::Replica(primary) = title {
            report.follow(table, primary.node, Link::of(table, me, changes.primary_silent_ms));
        } else if let Some(primary) = primary.filter(|it| it.node != me) {
            report.follow(table, primary.node, Link::Down);
        }
        Some(report)
    }

    /// A primary without a role port is named by its main port, which also says that it is a primary.
    fn follow(&mut self, table: &Topology, primary: NodeId, link: Link) {
        let Some(address) = table.node(primary).map(|it| &it.address) else { return };
        let port = Some(address.failover_ports.role).filter(|port| *port > 0);
        let (host, port) = (address.host.clone(), port.unwrap_or_else(|| address.main_port()));
        self.side = Side::Replica { host, port, link };
    }

    /// Writes the reply to ROLE.
    pub fn write_role(&self, reply: &mut RespReply<'_>) {
        let offset = self.offset.unwrap_or(0) as i64;
        match &self.side {
            Side::Primary(replicas) => {
                reply.array(3);
                reply.bulk(b"master");
                reply.integer(offset);
                reply.array(replicas.len());
                for Listed { host, port, offset } in replicas {
                    reply.array(3);
                    reply.bulk(host.as_bytes());
                    reply.bulk(port.to_string().as_bytes());
                    reply.bulk(offset.to_string().as_bytes());
                }
            }
            Side::Replica { host, port, link } => {
                reply.array(5);
                reply.bulk(b"slave");
                reply.bulk(host.as_bytes());
                reply.integer((*port).into());
                reply.bulk(match link {
                    Link::Down => b"connect",
                    Link::Syncing => b"sync",
                    Link::Up { .. } => b"connected",
                });
                reply.integer(if link.is_up() { offset } else { -1 });
            }
        }
    }

    /// Writes what replaces this field of INFO at the role port. Returns false if the field is the same at all ports.
    pub fn write_field(&self, name: &str, text: &mut String) -> bool {
        let mut line = |name: &str, value: &dyn Display| {
            write!(text, "{name}:{value}\r\n").expect("writing to a string");
        };
        match (name, &self.run_id, &self.replication_id) {
            ("role", ..) => self.write_replication(&mut line),
            ("connected_slaves" | "slave", ..) => {}
            ("lag_ms", ..) if matches!(self.side, Side::Replica { .. }) => {}
            ("master_repl_offset", ..) => line(name, &self.offset.unwrap_or(0)),
            ("tcp_port", ..) => line(name, &self.port),
            ("run_id", Some(id), _) | ("master_replid", _, Some(id)) => line(name, id),
            _ => return false,
        }
        true
    }

    /// Writes the fields from `role` to the list of replicas.
    fn write_replication(&self, field: &mut impl FnMut(&str, &dyn Display)) {
        let (host, port, link) = match &self.side {
            Side::Replica { host, port, link } => (host, port, *link),
            Side::Primary(replicas) => {
                field("role", &"master");
                field("connected_slaves", &replicas.len());
                for (number, Listed { host, port, offset }) in replicas.iter().enumerate() {
                    let value = format!("ip={host},port={port},state=online,offset={offset},lag=0");
                    field(&format!("slave{number}"), &value);
                }
                return;
            }
        };
        let silent_seconds = match link {
            Link::Up { silent_seconds } => silent_seconds as i64,
            Link::Down | Link::Syncing => -1,
        };
        field("role", &"slave");
        field("master_host", host);
        field("master_port", port);
        field("master_link_status", &if link.is_up() { "up" } else { "down" });
        field("master_last_io_seconds_ago", &silent_seconds);
        field("master_sync_in_progress", &u8::from(link == Link::Syncing));
        field("slave_read_repl_offset", &self.offset.unwrap_or(0));
        field("slave_repl_offset", &self.offset.unwrap_or(0));
        if !link.is_up() {
            // This is what Redis shows if it does not know the time.
            field("master_link_down_since_seconds", &-1);
        }
        // All replicas are equal candidates for a failover, and 100 is the default in Redis.
        field("slave_priority", &100);
        field("slave_read_only", &1);
        field("replica_announced", &1);
        field("connected_slaves", &0);
    }
}

impl Link {
    /// `silent_ms` is None if the replica and its primary do not reach each other.
    fn of(table: &Topology, replica: NodeId, silent_ms: Option<u64>) -> Self {
        let assignments = table.row(STREAM_ROW).into_iter().flat_map(|row| &row.assignments);
        let mut own = assignments.filter(|it| it.member.node == replica);
        match (own.find(|it| !table.is_gone(it.member)), silent_ms) {
            (Some(it), Some(ms)) if it.in_sync => Self::Up { silent_seconds: ms / 1000 },
            (Some(_), Some(_)) => Self::Syncing,
            (None, _) | (_, None) => Self::Down,
        }
    }

    fn is_up(self) -> bool {
        matches!(self, Self::Up { .. })
    }
}

/// The replicas of a primary with this offset, each at its role port.
fn listed(directory: &Directory, changes: &Changes, offset: u64) -> Vec<Listed> {
    let at_role_port = |it: &ReplicaNode| {
        let port = directory.published.table.node(it.node)?.address.failover_ports.role;
        let (host, offset) = (it.host.clone(), changes.behind(offset, it.node));
        (port > 0 && it.in_sync && changes.reaches(it.node)).then_some(Listed {
            host,
            port,
            offset,
        })
    };
    directory.counts().replica_nodes.iter().filter_map(at_role_port).collect()
}

fn replication_id(table: &Topology, primary: Member) -> String {
    let epoch = table.row(STREAM_ROW).map_or(0, |row| row.epoch.0);
    format!("{:016x}{:08x}{epoch:016x}", primary.node.0, primary.start.0)
}
