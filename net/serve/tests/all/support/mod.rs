//! This module runs a real server inside the test's process.

use std::net::SocketAddr;
use std::sync::Arc;

use ringlane_base::{HashSeed, LaneId, Owners};
use ringlane_serve::{Lanes, Server, StartError, Stopper};
use ringlane_settings::{Machine, Settings, Sources, TestValues};
pub use ringlane_testing::{Client, encode};

/// A running server; stopped and joined when dropped.
pub struct Running {
    pub address: SocketAddr,
    pub lane_ports: Vec<u16>,
    pub owners: Owners,
    pub lanes: Lanes,
    stopper: Stopper,
    thread: Option<std::thread::JoinHandle<Option<String>>>,
}

impl Running {
    /// A server with this many lanes and these settings, on ports of the system's choice.
    /// `TestValues::VARIABLE` may be among the settings, and then overrides the environment.
    pub fn with(lanes: usize, arguments: &[(&str, &str)]) -> Self {
        Self::with_sources(lanes, arguments, Sources::default())
    }

    /// A server whose hash seed is known.
    pub fn with_hash_seed(lanes: usize, seed: HashSeed) -> Self {
        Self::started(lanes, &[], Sources::default(), |settings| {
            ringlane_serve::start_with_hash_seed(settings, seed)
        })
    }

    /// A server that was started with this file, which is not read here.
    pub fn with_file(lanes: usize, path: &std::path::Path) -> Self {
        let sources = Sources { path: Some(path.to_owned()), ..Sources::default() };
        Self::with_sources(lanes, &[], sources)
    }

    fn with_sources(lanes: usize, arguments: &[(&str, &str)], sources: Sources) -> Self {
        Self::started(lanes, arguments, sources, ringlane_serve::start)
    }

    fn started(
        lanes: usize,
        arguments: &[(&str, &str)],
        sources: Sources,
        start: impl FnOnce(&Arc<Settings>) -> Result<Server, StartError>,
    ) -> Self {
        let machine = Machine { cores: vec![0, 1], cpus: 2, memory_bytes: 4 << 30 };
        let mut all = vec![("port".to_owned(), "0".to_owned())];
        all.push(("lanes".to_owned(), lanes.to_string()));
        // `RINGLANE_IO` lets the tests run with either I/O backend.
        all.extend(std::env::var("RINGLANE_IO").map(|way| ("io".to_owned(), way)));
        all.extend(arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        all.extend(
            std::env::var(TestValues::VARIABLE).map(|it| (TestValues::VARIABLE.to_owned(), it)),
        );
        let (mut variables, arguments): (Vec<_>, _) =
            all.into_iter().partition(|(name, _)| name == TestValues::VARIABLE);
        // These tests are about clients on different lanes.
        let switch = format!("guests,{}", variables.first().map_or("", |(_, text)| text));
        variables = vec![(TestValues::VARIABLE.to_owned(), switch)];
        let sources = Sources { variables, arguments, ..sources };
        let settings = Arc::new(Settings::load(machine, &sources).expect("settings are right"));
        let server = start(&settings).expect("the server starts");
        let address = server.addresses()[0];
        let lane_ports = server.lane_ports().to_vec();
        let owners = server.owners().clone();
        let (lanes, stopper) = (server.lanes(), server.stopper());
        let thread = std::thread::spawn(move || server.wait());
        Self { address, lane_ports, owners, lanes, stopper, thread: Some(thread) }
    }

    /// The slots of a lane as CLUSTER NODES writes them.
    pub fn slots_of(&self, lane: usize) -> String {
        let runs = self.owners.runs_of(LaneId(lane as u16));
        let runs: Vec<String> = runs.map(|run| format!("{}-{}", run.start, run.end - 1)).collect();
        runs.join(" ")
    }

    pub fn client(&self) -> Client {
        Client::to(self.address)
    }

    /// A client on a lane port.
    pub fn lane_client(&self, lane: usize) -> Client {
        Client::to(SocketAddr::new(self.address.ip(), self.lane_ports[lane]))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stopper.stop();
        let ended = self.thread.take().expect("taken once").join();
        if !std::thread::panicking() {
            ended.expect("the server stops cleanly");
        }
    }
}
