//! This module lets a benchmark drive the lanes of a server from clients in memory. The caller does what
//! threads and the kernel do in a server: it chooses when a lane takes a turn, and moves bytes and wake-ups between
//! turns. No other thread runs, so nothing is offloaded, saved or measured against `maxmemory`.
//!
//! ```text
//! enter_kernel ─▶ receive, until the lane has input or is woken, if it waits ─▶ turn ─▶ enter_kernel ...
//! ```

use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ringlane_base::{HashSeed, LaneId};
use ringlane_cluster_core::interface::Link;
use ringlane_io::address::Address;
use ringlane_io::clock::{self, WorkClock};
use ringlane_io::listeners::Listeners;
use ringlane_settings::Settings;

use super::Lane;
use ringlane_io::listeners::PortKind;
pub use ringlane_io::ring::Outside;
use ringlane_io::ring::Ring;
use ringlane_io::socket::Socket;
use ringlane_memory::controller;
use ringlane_message::mailer::Peer;

use crate::lane::state::LaneState;
use crate::metrics::stats::TURN_US_MAX;
use crate::server::mailboxes;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Shared;

/// A lane that has not started. Unlike a lane, it can be sent to another thread.
pub struct LanePlan {
    lane: LaneId,
    shared: Arc<Shared>,
    settings: Arc<Settings>,
    peers: Vec<Option<Peer>>,
}

/// Returns the lanes of a server with these settings, in their order. All must start before any takes a turn.
pub fn plan_lanes(settings: &Arc<Settings>) -> Vec<LanePlan> {
    let (count, name) = (settings.start().lanes, "0".repeat(40));
    let (names, ports) = (vec![name.clone(); count], vec![0; count]);
    let mut shared = Shared::new(names, name, HashSeed(1), clock::now(), 0, ports);
    shared.cluster_state =
        settings.start().cluster.is_some().then(|| SharedClusterState::new(count));
    let shared = Arc::new(shared);
    controller::set_limit(&shared.memory, settings.live().maxmemory);
    let plan = |(lane, peers)| LanePlan {
        lane: LaneId(lane),
        shared: Arc::clone(&shared),
        settings: Arc::clone(settings),
        peers,
    };
    (0..).zip(mailboxes(count)).map(plan).collect()
}

impl LanePlan {
    /// Starts the lane on this thread, with `connections` clients on the main port.
    ///
    /// # Errors
    /// Memory or descriptors have run out, or the settings refuse a client.
    pub fn start(self, connections: usize) -> io::Result<InMemoryLane> {
        let state =
            LaneState::new(self.lane, Arc::clone(&self.shared), self.settings, clock::now());
        let listeners = Listeners { listeners: Vec::new() };
        let mut lane = Lane::new(state, Ring::in_memory(self.lane)?, listeners, self.peers)?;
        lane.start_ticks();
        for _ in 0..connections {
            // A connection owns a descriptor. No byte passes through this one.
            let mut socket = Socket::from(UnixDatagram::unbound()?);
            let (peer, local) = (Address::LOCAL, Address::LOCAL);
            let session = lane.state.open_session(PortKind::Main, peer, local, &mut socket, None);
            let session = session.ok_or_else(|| io::Error::other("maxclients is too low"))?;
            self.shared.lines[self.lane.index()].main_connections.fetch_add(1, Ordering::Relaxed);
            lane.adopt(socket, session);
        }
        Ok(InMemoryLane { lane, clock: WorkClock::new() })
    }
}

/// A lane's counters since its start.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    /// The number of entries pushed into the mailboxes of other lanes.
    pub parcels: u64,
    pub sequence_numbers: u64,
    pub hot_copy_hits: u64,
}

/// A real lane whose ring is in memory.
pub struct InMemoryLane {
    lane: Lane,
    clock: WorkClock,
}

impl InMemoryLane {
    pub fn id(&self) -> LaneId {
        self.lane.state.lane
    }

    /// The state that a cluster node shares with its control plane, for which the caller stands in too.
    pub fn cluster_state(&self) -> Option<&SharedClusterState> {
        self.lane.state.shared.cluster_state.as_ref()
    }

    /// Gives the lane a link to another node. Its bytes pass through `Outside`, and not through its socket.
    pub fn link(&mut self, link: Link) {
        self.lane.linked(link);
    }

    /// Lets the lane decide whether it may sleep, and passes on the sends and wake-ups of its last turn. If this
    /// returns true, the lane would wait in the kernel, and other lanes wake it until its next turn.
    pub fn enter_kernel(&mut self, outside: &mut dyn Outside) -> bool {
        let waits = self.lane.prepare_to_wait();
        self.lane.ring.submit_in_memory(outside);
        waits
    }

    /// Receives from the clients. Returns whether anything would wake the lane: input, a completed send or a tick.
    pub fn receive(&mut self, outside: &mut dyn Outside) -> bool {
        self.lane.ring.complete_in_memory(outside)
    }

    /// Returns whether the doorbell has been rung, by which the lanes of a cluster node also wake each other.
    pub fn take_doorbell(&mut self) -> bool {
        rustix::io::read(&self.lane.doorbell, &mut [0; 8]).is_ok()
    }

    /// Runs one turn, and a slice of upkeep if that is due. Returns their time in nanoseconds.
    pub fn turn(&mut self) -> u64 {
        let lane = &mut self.lane;
        lane.state.shared.lines[lane.state.lane.index()].doze.awake();
        self.clock.begin();
        let begun = clock::ticks();
        lane.turn().expect("a ring in memory never fails");
        if lane.is_upkeep_due() {
            lane.upkeep();
        }
        let wall_ns = clock::ticks().wrapping_sub(begun) * 1000 / clock::ticks_per_us();
        // The CPU clock takes a system call, so it is read only if the thread has probably lost its core meanwhile.
        if wall_ns > TURN_US_MAX * 1000 { self.clock.cpu_us() * 1000 } else { wall_ns }
    }

    pub fn counts(&self) -> Counts {
        let state = &self.lane.state;
        Counts {
            parcels: state.exchange.mailer.parcels_sent(),
            sequence_numbers: state.exchange.mailer.numbers_drawn(),
            hot_copy_hits: state.metrics.stats.hot_copy_hits,
        }
    }
}
