//! Defines where a node is reached. The parts of an address that protocols 3 and 4 have added are encoded separately.

use ringlane_base::LaneId;

use crate::wire::{Malformed, Reader, Wire, fields, write_text};
use crate::zones::Zone;

/// Bytes of a host's name or address.
pub const HOST_BYTES_MAX: usize = 255;

/// Where a node is reached.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Address {
    pub host: String,
    /// The main port for plain clients. 0 if the node serves only TLS.
    pub port: u16,
    pub node_port: u16,
    /// The port of the first lane, which the other lanes' ports follow. 0 if there are no lane ports.
    pub lane_port: u16,
    /// The main port for TLS clients. 0 if there is none, and while the cluster speaks protocol 2.
    pub tls_port: u16,
    /// The counterpart of `lane_port` for TLS clients.
    pub tls_lane_port: u16,
    /// Whether the node offers TLS at its node port. `None` until it has said so, which needs protocol 3.
    pub node_tls: Option<bool>,
    /// No node has a zone while the cluster speaks protocol 2.
    pub zone: Zone,
    /// Both are 0 until the cluster speaks protocol 4.
    pub failover_ports: FailoverPorts,
}

/// The ports through which clients for one Redis server follow a failover. Each is 0 if it is off, and speaks TLS if
/// the node has no plain main port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct FailoverPorts {
    pub role: u16,
    pub sentinel: u16,
}

impl FailoverPorts {
    pub(crate) fn are_set(self) -> bool {
        self != Self::default()
    }
}

/// The part of an address that concerns TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TlsPart {
    port: u16,
    lane_port: u16,
    node_tls: Option<bool>,
}

impl Address {
    /// The port by which operators know the node: `port`, or `tls_port` if that is 0.
    pub fn main_port(&self) -> u16 {
        self.port_for(false)
    }

    /// The main port for a plain or a TLS client. A node that has only the other kind is named by that.
    pub fn port_for(&self, is_tls: bool) -> u16 {
        self.ports_for(is_tls).0
    }

    /// A lane's port for a plain or a TLS client, or the main port if there are no lane ports.
    pub fn lane_port_for(&self, lane: LaneId, is_tls: bool) -> u16 {
        match self.ports_for(is_tls) {
            (main, 0) => main,
            (_, first) => first.saturating_add(lane.0),
        }
    }

    fn ports_for(&self, is_tls: bool) -> (u16, u16) {
        if self.tls_port != 0 && (is_tls || self.port == 0) {
            (self.tls_port, self.tls_lane_port)
        } else {
            (self.port, self.lane_port)
        }
    }

    /// The address as this protocol can express it. In protocol 2, the TLS ports stand in if there are no plain ones.
    pub(crate) fn for_protocol(&self, protocol: u16) -> Self {
        if protocol >= 4 {
            return self.clone();
        }
        if protocol == 3 {
            return Self { failover_ports: FailoverPorts::default(), ..self.clone() };
        }
        let (port, lane_port) = self.ports_for(false);
        Self {
            host: self.host.clone(),
            port,
            node_port: self.node_port,
            lane_port,
            ..Self::default()
        }
    }

    pub(crate) fn has_tls_part(&self) -> bool {
        self.tls_part() != TlsPart::default()
    }

    pub(crate) fn tls_part(&self) -> TlsPart {
        TlsPart { port: self.tls_port, lane_port: self.tls_lane_port, node_tls: self.node_tls }
    }

    pub(crate) fn set_tls_part(&mut self, TlsPart { port, lane_port, node_tls }: TlsPart) {
        (self.tls_port, self.tls_lane_port, self.node_tls) = (port, lane_port, node_tls);
    }
}

fields! {
    TlsPart { port, lane_port, node_tls }
    FailoverPorts { role, sentinel }
}

/// This is the encoding of protocol 2, which leaves out the `TlsPart`, the zone and the `FailoverPorts`.
impl Wire<'_> for Address {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(&self.host, out);
        self.port.write(out);
        self.node_port.write(out);
        self.lane_port.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            host: from.text(HOST_BYTES_MAX)?,
            port: Wire::read(from)?,
            node_port: Wire::read(from)?,
            lane_port: Wire::read(from)?,
            ..Self::default()
        })
    }
}
