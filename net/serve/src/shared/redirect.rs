//! This module chooses the address that MOVED and CLUSTER give to a client. The port is of the kind by which the client
//! came, plain or TLS, unless the node has only the other kind.

use ringlane_base::{LaneId, Slot};
use ringlane_cluster_core::Topology;
use ringlane_session::Session;

use crate::shared::state::Shared;

/// Returns the address of a slot's primary, if it has one.
pub fn in_cluster(topology: &Topology, slot: Slot, session: &Session) -> Option<String> {
    let (host, port) = topology.lane_address_for(slot, session.is_tls)?;
    Some(format!("{host}:{port}"))
}

/// Returns the address of a lane of a standalone server.
pub fn standalone(shared: &Shared, lane: LaneId, session: &Session) -> String {
    let (_, lane_ports) = own_ports(shared, session.is_tls);
    format!("{}:{}", reached_host(session), lane_ports[lane.index()])
}

/// Returns this node's main port and lane ports for a plain or a TLS client.
pub fn own_ports(shared: &Shared, is_tls: bool) -> (u16, &[u16]) {
    if shared.tls_port != 0 && (is_tls || shared.main_port == 0) {
        (shared.tls_port, &shared.tls_lane_ports)
    } else {
        (shared.main_port, &shared.lane_ports)
    }
}

/// Returns the host that the client has connected to. A name is preferred, because certificates seldom hold addresses.
pub fn reached_host(session: &Session) -> String {
    let address = || session.local.ip().to_canonical().to_string();
    session.server_name.as_deref().map_or_else(address, str::to_owned)
}
