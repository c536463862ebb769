//! This module opens the main port, the role port, the memcached port and the lane ports, with and without TLS. Lanes accept
//! on the plain ports themselves. The handshake threads accept on the TLS ports, and pass finished connections to the lanes.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::{Arc, Weak};

use ringlane_base::LaneId;
use ringlane_io::listeners::{Listener, PortKind, SpecialPort};
use ringlane_io::socket::Socket;
use ringlane_settings::StartSettings;
use ringlane_tls::{Accepted, Cipher, Listening, Service};
use tracing::{debug, info};

use crate::lanes::Lanes;
use crate::server::{PORTS, StartError};
use crate::shared::inbox::{Message, TlsClient};
use crate::shared::state::Shared;

/// How often other lane ports are tried when some are in use.
const LANE_PORTS_TRIES_MAX: usize = 32;
/// Lower ports need a privilege.
const PORT_MIN: usize = 1024;
/// The least number of bases among which those tries choose.
const BASES_MIN: usize = 256;

/// The listeners of either the plain ports or the TLS ports. Each port has one for every address, or none if it is off.
pub struct Ports {
    main: Vec<Listener>,
    role: Vec<Listener>,
    memcached: Vec<Listener>,
    lanes: Vec<Vec<Listener>>,
}

/// What the settings say about either the plain ports or the TLS ports.
struct Wanted<'a> {
    start: &'a StartSettings,
    /// None if these ports are off.
    port: Option<u16>,
    port_setting: &'static str,
    /// None if the system chooses the lane ports.
    base: Option<u16>,
    base_setting: &'static str,
    is_base_given: bool,
}

impl Ports {
    /// Opens the plain ports and the TLS ports.
    pub fn open(start: &StartSettings) -> Result<(Self, Self), StartError> {
        let plain = Wanted {
            start,
            port: start.has_plain_ports.then_some(start.port),
            port_setting: "port",
            base: start.lane_port_base,
            base_setting: "lane-port-base",
            is_base_given: start.lane_ports_are_given,
        };
        let tls = Wanted {
            start,
            port: start.tls_port,
            port_setting: "tls-port",
            base: start.tls_lane_port_base,
            base_setting: "tls-lane-port-base",
            is_base_given: start.tls_lane_ports_are_given,
        };
        // The lane ports come last, because they can give way to the others.
        let (plain_main, tls_main) = (plain.open_main_port()?, tls.open_main_port()?);
        let main = if start.has_plain_ports { &plain_main } else { &tls_main };
        let open = |special, setting, port| open_special_port(start, main, special, setting, port);
        let role = open(SpecialPort::Role, "role-port", start.role_port)?;
        let memcached = (
            open(SpecialPort::Memcached, "memcached-port", start.memcached_port)?,
            open(SpecialPort::Memcached, "memcached-tls-port", start.memcached_tls_port)?,
        );
        let (mut plain, mut tls) =
            (plain.add_lane_ports(plain_main)?, tls.add_lane_ports(tls_main)?);
        if start.has_plain_ports {
            plain.role = role;
        } else {
            tls.role = role;
        }
        (plain.memcached, tls.memcached) = memcached;
        Ok((plain, tls))
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.main.iter().map(address_of).collect()
    }

    pub fn main_port(&self) -> u16 {
        port_of(&self.main).unwrap_or(0)
    }

    pub fn memcached_port(&self) -> Option<u16> {
        port_of(&self.memcached)
    }

    pub fn lane_ports(&self) -> Vec<u16> {
        self.lanes.iter().map(|listeners| port_of(listeners).unwrap_or(0)).collect()
    }

    /// Returns the listeners of the ports that all lanes share, and of one lane's port.
    pub fn listeners_of(&self, lane: usize) -> impl Iterator<Item = &Listener> {
        self.main.iter().chain(&self.role).chain(&self.memcached).chain(&self.lanes[lane])
    }

    /// Makes the handshake threads accept on these ports until the result is dropped.
    pub fn accept_tls(&self, shared: &Arc<Shared>) -> Result<Vec<Listening>, StartError> {
        let Some(handshakes) = &shared.handshakes else { return Ok(Vec::new()) };
        let lanes = (0..).map(|lane| Some(LaneId(lane))).zip(&self.lanes);
        let mut all = Vec::new();
        for (lane, listeners) in
            lanes.chain([(None, &self.main), (None, &self.role), (None, &self.memcached)])
        {
            for listener in listeners {
                // The shared state owns the threads.
                let shared = Arc::downgrade(shared);
                let special = listener.special;
                let deliver = move |accepted| pass_to_lane(&shared, lane, special, accepted);
                let listen = |socket: socket2::Socket| {
                    handshakes.listen(socket.into(), Service::Resp, deliver)
                };
                let (port_kind, address) = (listener.port_kind, address_of(listener));
                let failed =
                    |source| StartError::Listen { setting: "tls-port", port_kind, address, source };
                all.push(listener.socket.try_clone().and_then(listen).map_err(failed)?);
            }
        }
        Ok(all)
    }
}

impl Wanted<'_> {
    fn open_main_port(&self) -> Result<Vec<Listener>, StartError> {
        let mut listeners = Vec::new();
        let Some(port) = self.port else { return Ok(listeners) };
        let lanes = self.start.lanes;
        if let Some(base) = self.base.filter(|base| usize::from(*base) + lanes > PORTS) {
            return Err(StartError::LanePorts { setting: self.base_setting, base, lanes });
        }
        for bind in &self.start.bind {
            // With port 0 the first address chooses, the others follow.
            let address = SocketAddr::new(bind.address, port_of(&listeners).unwrap_or(port));
            match self.listen(PortKind::Main, address) {
                Ok(listener) => listeners.push(listener),
                Err(error) if bind.optional => {
                    debug!(%address, %error, "Skipped an optional bind address.");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(listeners)
    }

    fn add_lane_ports(&self, main: Vec<Listener>) -> Result<Ports, StartError> {
        let lanes = match self.open_lane_ports(&main, self.base) {
            // The user did not choose these ports, and another server may have its main port among them.
            Err(error)
                if !self.is_base_given
                    && let Some(address) = address_in_use(&error) =>
            {
                info!("{address} is in use, so the lanes listen on other ports");
                (0..LANE_PORTS_TRIES_MAX)
                    .map(|_| self.open_lane_ports(&main, self.other_base()))
                    .find(|opened| opened.as_ref().err().and_then(address_in_use).is_none())
                    .unwrap_or(Err(error))
            }
            opened => opened,
        };
        Ok(Ports { main, role: Vec::new(), memcached: Vec::new(), lanes: lanes? })
    }

    /// Returns the base for another try. A cluster node needs consecutive ports, and outgoing connections take every second
    /// ephemeral one, so it prefers those above or below that range.
    fn other_base(&self) -> Option<u16> {
        self.start.cluster.as_ref()?;
        let ((first, last), lanes) = (ephemeral_ports()?, self.start.lanes);
        let all = PORT_MIN..PORTS - lanes;
        let outside = [last + 1..all.end, PORT_MIN..first.saturating_sub(lanes)];
        let bases = outside.into_iter().find(|it| it.len() >= BASES_MIN).unwrap_or(all);
        u16::try_from(fastrand::usize(bases)).ok()
    }

    /// The addresses of the lane ports: those of the main port, or the loopback addresses that stand for them.
    fn lane_addresses(&self, main: &[Listener]) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        for address in main.iter().map(|listener| listener.address.ip()) {
            let address = match address {
                _ if !self.start.lane_ports_are_local || address.is_loopback() => address,
                // A container without IPv6 can listen on `::`, but has no `::1`.
                IpAddr::V6(_) if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() => {
                    Ipv6Addr::LOCALHOST.into()
                }
                IpAddr::V4(_) | IpAddr::V6(_) => Ipv4Addr::LOCALHOST.into(),
            };
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }

    /// Opens a port for every lane at each of the `lane_addresses`. With a base, the ports are consecutive from it.
    fn open_lane_ports(
        &self,
        main: &[Listener],
        base: Option<u16>,
    ) -> Result<Vec<Vec<Listener>>, StartError> {
        let addresses = self.lane_addresses(main);
        let mut lanes: Vec<Vec<Listener>> = Vec::new();
        for lane in 0..self.start.lanes {
            // In a cluster the ports must be consecutive, because the shard table names only the first.
            let first = lanes.first().and_then(|listeners| port_of(listeners));
            let base = base.or(first.filter(|_| self.start.cluster.is_some()));
            let wanted = base.map_or(0, |base| base.saturating_add(lane as u16));
            let mut listeners = Vec::new();
            for address in &addresses {
                let address = SocketAddr::new(*address, port_of(&listeners).unwrap_or(wanted));
                listeners.push(self.listen(PortKind::Lane, address)?);
            }
            lanes.push(listeners);
        }
        Ok(lanes)
    }

    fn listen(&self, port_kind: PortKind, address: SocketAddr) -> Result<Listener, StartError> {
        let setting = match port_kind {
            PortKind::Main => self.port_setting,
            PortKind::Lane => self.base_setting,
        };
        Listener::open(port_kind, address, self.start.tcp_backlog)
            .map_err(|source| StartError::Listen { setting, port_kind, address, source })
    }
}

fn address_in_use(error: &StartError) -> Option<SocketAddr> {
    let StartError::Listen { address, source, .. } = error else { return None };
    (source.kind() == io::ErrorKind::AddrInUse).then_some(*address)
}

/// Returns the first and the last of the ports that the system assigns.
fn ephemeral_ports() -> Option<(usize, usize)> {
    let text = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").ok()?;
    let mut ports = text.split_ascii_whitespace().map(|it| it.parse().ok());
    ports.next()?.zip(ports.next()?)
}

/// Opens a port at every address of the main port, unless it is off.
fn open_special_port(
    start: &StartSettings,
    main: &[Listener],
    special: SpecialPort,
    setting: &'static str,
    port: Option<u16>,
) -> Result<Vec<Listener>, StartError> {
    let (mut listeners, port_kind) = (Vec::new(), PortKind::Main);
    let Some(port) = port else { return Ok(listeners) };
    if main.is_empty() && special == SpecialPort::Memcached {
        let source =
            io::Error::other("the server listens only on a Unix socket, so set `port` too");
        return Err(StartError::Listen {
            setting,
            port_kind,
            address: ([0; 4], port).into(),
            source,
        });
    }
    for main in main {
        let address = SocketAddr::new(main.address.ip(), port_of(&listeners).unwrap_or(port));
        let mut listener = Listener::open(port_kind, address, start.tcp_backlog)
            .map_err(|source| StartError::Listen { setting, port_kind, address, source })?;
        listener.special = Some(special);
        listeners.push(listener);
    }
    Ok(listeners)
}

/// Passes a client to the lane whose port it has reached. For a port that all lanes share, `lane` is None.
fn pass_to_lane(
    shared: &Weak<Shared>,
    lane: Option<LaneId>,
    special: Option<SpecialPort>,
    accepted: Accepted,
) {
    let (Some(shared), Ok(local)) = (shared.upgrade(), accepted.socket.local_addr()) else {
        return;
    };
    let mut socket = Socket::of_client(accepted.socket.into(), Cipher::new(accepted.connection));
    if special == Some(SpecialPort::Memcached) {
        socket.expect_memcached();
    }
    let client = TlsClient {
        port_kind: lane.map_or(PortKind::Main, |_| PortKind::Lane),
        is_role_port: special == Some(SpecialPort::Role),
        socket,
        ends: (accepted.peer.into(), local.into()),
        certificate_name: accepted.certificate_name,
        server_name: accepted.server_name,
    };
    let lanes = Lanes::new(shared);
    let lane = lane.unwrap_or_else(|| lanes.emptiest());
    lanes.shared().send_back(lane, Message::Tls(Box::new(client)));
}

fn port_of(listeners: &[Listener]) -> Option<u16> {
    listeners.first().map(|listener| listener.address.port())
}

fn address_of(listener: &Listener) -> SocketAddr {
    SocketAddr::new(listener.address.ip(), listener.address.port())
}
