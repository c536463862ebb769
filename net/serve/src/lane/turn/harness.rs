//! This harness runs lanes without a server, as one node or as a cluster, for tests and fuzzing. There is no control
//! plane, and no port is open.

use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringlane_base::{HashSeed, LaneId, Millis, Shard};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::{Carries, Link, Published, Report};
use ringlane_cluster_core::topology::{Address, Entry};
use ringlane_cluster_core::{
    Member, NodeFacts, NodeId, RowChange, Standing, Start, Step, Topology, Version,
};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::listeners::{Listeners, PortKind};
use ringlane_io::ring::{Depth, IoBackend, Ring};
use ringlane_message::mailbox;
use ringlane_message::mailer::{MAILBOX_BLOCKS_MAX, Peer};
use ringlane_session::Session;
use ringlane_settings::{Machine, Settings, Sources};

use super::Lane;
use crate::access::login;
use crate::lane::state::LaneState;
use crate::offload::helpers::OffloadHelpers;
use crate::offload::offloads::Offloads;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Shared;

const MAILBOX_BLOCKS: Threshold = Threshold::new(MAILBOX_BLOCKS_MAX, 4);

/// Returns the I/O backend for tests: `io_uring`, unless `RINGLANE_IO` is `epoll`.
pub fn io_backend() -> IoBackend {
    match std::env::var("RINGLANE_IO").as_deref() {
        Ok("epoll") => IoBackend::Epoll,
        _ => IoBackend::Uring(Depth::SHORT),
    }
}

pub struct Node {
    pub shared: Arc<Shared>,
    pub lanes: Vec<Lane>,
}

/// The configuration of a test node.
pub struct Setup<'a> {
    pub lanes: u16,
    /// The settings. The node is part of a cluster if they include `join`.
    pub settings: &'a [(&'a str, &'a str)],
    pub has_helpers: bool,
}

impl Node {
    /// Creates a node. `alter` may change the shared state before the lanes are created.
    pub fn new(setup: &Setup<'_>, alter: impl FnOnce(&mut Shared)) -> Self {
        let helpers = |shared: &Arc<Shared>, databases| {
            let start = || OffloadHelpers::start(shared, databases).expect("threads are left");
            setup.has_helpers.then(start)
        };
        let mut node = Self::without_ticks(setup, alter, helpers);
        node.lanes.iter_mut().for_each(Lane::start_ticks);
        node
    }

    /// A node whose lanes tick only when they are told to. `helpers` gets the number of databases.
    pub fn without_ticks(
        setup: &Setup<'_>,
        alter: impl FnOnce(&mut Shared),
        helpers: impl FnOnce(&Arc<Shared>, u8) -> Option<OffloadHelpers>,
    ) -> Self {
        let count = usize::from(setup.lanes);
        let machine = Machine { cores: vec![0], cpus: 1, memory_bytes: 4 << 30 };
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let arguments = setup.settings.iter().map(owned).collect();
        let sources = Sources { arguments, ..Sources::default() };
        let settings = Arc::new(Settings::load(machine, &sources).expect("settings are right"));
        let names = vec!["0".repeat(40); count];
        let ports = (0..setup.lanes).map(|lane| 7000 + lane).collect();
        let mut shared = Shared::new(names, "0".repeat(40), HashSeed(1), clock::now(), 6379, ports);
        shared.cluster_state =
            settings.start().cluster.is_some().then(|| SharedClusterState::new(count));
        alter(&mut shared);
        let shared = Arc::new(shared);
        let helpers = helpers(&shared, settings.live().databases);
        let messages_max = MAILBOX_BLOCKS.get().next_power_of_two();
        let mut peers: Vec<Vec<Option<Peer>>> =
            (0..count).map(|_| (0..count).map(|_| None).collect()).collect();
        for (one, other) in (0..count).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let (to_one, of_other) = mailbox::channel(messages_max);
            let (to_other, of_one) = mailbox::channel(messages_max);
            peers[one][other] = Some(Peer { sender: to_other, receiver: of_other });
            peers[other][one] = Some(Peer { sender: to_one, receiver: of_one });
        }
        let lanes = peers.into_iter().enumerate().map(|(lane, peers)| {
            let (lane, now) = (LaneId(lane as u16), clock::now());
            let mut state = LaneState::new(lane, Arc::clone(&shared), Arc::clone(&settings), now);
            state.tasks.offloads = Offloads::new(helpers.clone());
            let ring = Ring::new(io_backend()).expect("the kernel allows it");
            Lane::new(state, ring, Listeners { listeners: Vec::new() }, peers).expect("a doorbell")
        });
        Self { lanes: lanes.collect(), shared }
    }

    pub fn cluster_state(&self) -> &SharedClusterState {
        self.shared.cluster_state.as_ref().expect("it is in a cluster")
    }
}

/// The identity of the node with this index.
pub fn identity(node: usize) -> Identity {
    Identity { node: NodeId(node as u64 + 1), start: Start(1) }
}

pub fn member(node: usize, lane: u16) -> Member {
    let Identity { node, start } = identity(node);
    Member { node, start, lane: LaneId(lane) }
}

/// A set of nodes that share one shard table.
#[allow(clippy::struct_field_names, reason = "they are the nodes")]
pub struct Nodes {
    pub nodes: Vec<Node>,
    pub table: Topology,
    pub version: u64,
}

impl Nodes {
    /// A cluster of these nodes, with all links. The primaries are assigned to the lanes round robin, and there are no
    /// other replicas.
    pub fn of(nodes: Vec<Node>) -> Self {
        let mut nodes = Self::beside(nodes, None);
        for one in 0..nodes.nodes.len() {
            (0..one).for_each(|other| nodes.link(one, other));
        }
        nodes
    }

    /// Like `Nodes::of`, but without links. `other` adds a node with that many lanes to the table, without running it.
    pub fn beside(nodes: Vec<Node>, other: Option<u16>) -> Self {
        let lanes = nodes.iter().map(|node| node.lanes.len() as u16);
        let lanes: Vec<u16> = lanes.chain(other).collect();
        let mut nodes = Self { table: table_of(&lanes), nodes, version: 0 };
        nodes.publish();
        nodes
    }

    /// A cluster in the layout `single`, without links. The first node is the primary, and has no replica yet.
    #[cfg(test)]
    pub fn single(nodes: Vec<Node>) -> Self {
        use ringlane_cluster_core::layout::{Layout, LayoutChange, LayoutStep, STREAM_ROW};
        use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, SettingsChange};

        let lanes: Vec<u16> = nodes.iter().map(|node| node.lanes.len() as u16).collect();
        let mut table = empty_table_of(&lanes);
        table.apply(&Entry::Settings(SettingsChange::Upgrade {
            protocol: PROTOCOL_NEWEST,
            hash_seed: 1,
        }));
        table.apply(&Entry::Layout(LayoutChange {
            version: 0,
            step: LayoutStep::Announce(Layout::Single),
        }));
        let mut nodes = Self { table, nodes, version: 0 };
        nodes.change(STREAM_ROW, Step::Begin(member(0, 0)));
        nodes.publish();
        nodes
    }

    pub fn lanes(&mut self) -> impl Iterator<Item = &mut Lane> {
        self.nodes.iter_mut().flat_map(|node| &mut node.lanes)
    }

    /// Publishes the current table to all nodes, with a lease that never expires.
    pub fn publish(&mut self) {
        self.version += 1;
        (0..self.nodes.len()).for_each(|node| self.show(node));
    }

    /// Publishes the current table to one node, with a lease that never expires.
    pub fn show(&self, node: usize) {
        let cluster_state = self.nodes[node].cluster_state();
        cluster_state.allow_writes(Millis(u64::MAX));
        let (version, table) = (self.version, self.table.clone());
        cluster_state.publish(Arc::new(Published {
            version,
            me: identity(node),
            table,
            cluster_id: Vec::new(),
        }));
    }

    pub fn change(&mut self, shard: Shard, step: Step) {
        let version = self.table.row(shard).expect("there is one").version;
        let change = RowChange { shard, version, step };
        assert!(self.table.apply(&Entry::Rows(vec![change])).is_empty(), "{change:?}");
    }

    /// Applies the table changes that lanes have requested, and publishes the table. Returns false if there were none.
    pub fn decide_asked(&mut self) -> bool {
        let has_changed = self.apply_asked();
        if has_changed {
            self.publish();
        }
        has_changed
    }

    /// Applies the requested changes without publishing the table.
    pub fn apply_asked(&mut self) -> bool {
        let reports = self.nodes.iter().flat_map(|node| node.cluster_state().take_reports());
        let asked = reports.filter_map(|report| match report {
            Report::Ask(change) => Some(change),
            Report::Told { .. }
            | Report::Inventory { .. }
            | Report::Connect { .. }
            | Report::Relay { .. }
            | Report::Propose(_) => None,
        });
        let asked: Vec<RowChange> = asked.collect();
        if asked.is_empty() {
            return false;
        }
        // The table rejects changes that were requested for an older version of a row.
        self.table.apply(&Entry::Rows(asked));
        true
    }

    /// Connects all lanes of two nodes.
    pub fn link(&mut self, one: usize, other: usize) {
        let lanes = |at: usize| 0..self.nodes[at].lanes.len() as u16;
        let pairs = lanes(one).flat_map(|near| lanes(other).map(move |far| (near, far)));
        let both = [Carries::Requests, Carries::Shards];
        let wanted: Vec<_> = pairs.flat_map(|pair| both.map(|carries| (pair, carries))).collect();
        for ((near, far), carries) in wanted {
            self.link_lanes(member(one, near), member(other, far), carries);
        }
    }

    pub fn link_lanes(&mut self, one: Member, other: Member, carries: Carries) {
        let (one_end, other_end) = UnixStream::pair().expect("descriptors are left");
        for (near, peer, socket) in [(one, other, one_end), (other, one, other_end)] {
            socket.set_nonblocking(true).expect("a socket");
            let link = Link { lane: near.lane, peer, carries, socket: socket.into(), cipher: None };
            self.nodes[near.node.0 as usize - 1].lanes[near.lane.index()].linked(link);
        }
    }

    /// Cuts all links between two nodes.
    pub fn cut(&mut self, one: usize, other: usize) {
        for (at, to) in [(one, other), (other, one)] {
            for lane in &mut self.nodes[at].lanes {
                let to = identity(to).node;
                let links = lane.state.cluster.nodes.as_ref().map(|nodes| nodes.links_to(to));
                links.into_iter().flatten().for_each(|link| lane.lose_link(link));
            }
        }
    }
}

/// Makes every string of a lane cold. The caller must step the returned disk.
#[cfg(test)]
pub fn add_cold_file(lane: &mut Lane, seed: u64) -> ringlane_store::TestDisk {
    use ringlane_store::{ColdOptions, TestDisk};
    let read_timeout_ms = lane.state.config.live.cold_read_timeout_ms.into();
    lane.state.store.enable_cold(ColdOptions {
        spills_all: true,
        block_bytes: 512,
        read_timeout_ms,
        ..ColdOptions::new(4 << 20)
    });
    let mut disk = TestDisk::new(seed);
    disk.faults.delay_steps_max = (seed % 6) as u32;
    disk
}

/// Connects a client on this kind of port. `alter` may change its session.
pub fn connect(
    lane: &mut Lane,
    port_kind: PortKind,
    alter: impl FnOnce(&mut Session),
) -> UnixStream {
    let (stream, server) = UnixStream::pair().expect("descriptors are left");
    stream.set_nonblocking(true).expect("a socket");
    let shared = &lane.state.shared;
    let address = "127.0.0.1:1".parse().expect("an address");
    let mut session = Session::new(shared.next_client_id(), port_kind, address, address, 0);
    login::set_user(&mut session, Arc::clone(lane.state.config.live.users.default_user()));
    alter(&mut session);
    shared.clients.fetch_add(1, Ordering::Relaxed);
    if port_kind == PortKind::Main {
        let cluster_state = &shared.lines[lane.state.lane.index()];
        cluster_state.main_connections.fetch_add(1, Ordering::Relaxed);
    }
    lane.adopt(server.into(), session);
    stream
}

/// Whether the lane would sleep now, and has no send to another node in progress.
pub fn would_sleep(lane: &mut Lane) -> bool {
    let rests = lane.prepare_to_wait();
    lane.state.shared.lines[lane.state.lane.index()].doze.awake();
    rests && !lane.state.cluster.nodes.as_ref().is_some_and(|nodes| nodes.all_links().is_sending())
}

pub fn has_running_commands(lane: &Lane) -> bool {
    lane.state.tasks.offloads.len()
        + lane.state.tasks.coordinators.len()
        + lane.state.tasks.bulk_commands.len()
        > 0
}

/// Describes any state that a lane has leaked after all clients have disconnected.
pub fn leaked_state(lane: &Lane) -> Option<&'static str> {
    let state = &lane.state;
    let remains = [
        (state.shared.clients.load(Ordering::Relaxed) > 0, "connections stay"),
        (state.tasks.locks.any(), "slots stay held"),
        (state.tasks.locks.waiting() > 0, "requests stay parked"),
        (!state.storage.fetches.is_idle(), "commands still wait for cold values"),
        (has_running_commands(lane), "commands stay under way"),
        (state.watchers.blocked.commands() > 0, "commands stay blocked"),
        (state.watchers.blocked.keys() > 0, "keys stay awaited"),
        (!state.watchers.blocked.wakes().is_empty(), "keys stay awake"),
        (state.watchers.watches.keys() > 0, "keys stay watched"),
        (!state.watchers.pubsub.subscribers().is_empty(), "subscriptions stay"),
        (!state.tasks.deferred.is_empty(), "requests stay deferred"),
        (!state.clients.offers.is_empty(), "offers stay open"),
        (state.clients.client_memory.budget().used() > 0, "the client budget stays used"),
        (state.clients.client_memory.has_any_overdraft(), "the overdraft stays taken"),
        (state.clients.intake.bytes() > 0, "input stays counted"),
        (state.clients.client_memory.sum().total() > 0, "buffers stay counted"),
    ];
    remains.into_iter().find_map(|(stays, what)| stays.then_some(what))
}

/// Returns a table of nodes with the given lane counts, in which no shard has a primary.
fn empty_table_of(nodes: &[u16]) -> Topology {
    let mut table = Topology::default();
    for (at, lanes) in nodes.iter().enumerate() {
        let Identity { node, start } = identity(at);
        let address =
            Address { host: format!("host{}", node.0), lane_port: 7000, ..Address::default() };
        let facts =
            NodeFacts { start, lanes: *lanes, weight: 1, standing: Standing::Serves, address };
        assert_eq!(table.apply(&Entry::Node { node, facts }), []);
    }
    table
}

/// Like `empty_table_of`, with the primaries assigned to the lanes round robin.
fn table_of(nodes: &[u16]) -> Topology {
    let mut table = empty_table_of(nodes);
    let lanes = nodes.iter().enumerate();
    let lanes = lanes.flat_map(|(at, lanes)| (0..*lanes).map(move |lane| (at, lane)));
    let begin = |(shard, (node, lane)): (Shard, (usize, u16))| {
        let step = Step::Begin(member(node, lane));
        RowChange { shard, version: Version(0), step }
    };
    let rows = Shard::all().zip(lanes.cycle()).map(begin).collect();
    assert_eq!(table.apply(&Entry::Rows(rows)), []);
    table
}
