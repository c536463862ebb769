//! Runs clusters in one process. Each node has its own thread, directory and addresses, and the connection between any
//! two of them can be cut.

mod lanes;
mod switchboard;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ringlane_cluster_control::{
    Handle, NODE_PORT_OFFSET, Options, PlainOptions, Question, Reply, StartError, Status, ask,
    start,
};
use ringlane_cluster_core::topology::Address;

pub use lanes::{Double, Net, now};
pub use switchboard::Switchboard;

/// A limit that only a failure reaches, however busy the machine is.
pub const DEADLINE: Duration = Duration::from_secs(180);

pub const PASSWORD: &str = "correct horse battery staple";

/// Waits until something is there.
pub fn wait<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(began.elapsed() < DEADLINE, "waited in vain: {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// A directory that is deleted with the test.
pub struct Directory(PathBuf);

impl Directory {
    pub fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("cluster-{}-{number}", process::id());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A node that can be killed and started again.
pub struct Node {
    at: usize,
    net: Net,
    pub options: Options,
    pub lanes: Arc<Double>,
    pub handle: Option<Handle>,
}

impl Node {
    pub fn start(&mut self) -> Result<(), StartError> {
        self.lanes = Double::new(self.at, self.net.clone());
        let lanes = Arc::clone(&self.lanes);
        self.handle = Some(start(self.options.clone(), lanes)?);
        Ok(())
    }

    pub fn kill(&mut self) {
        if let Some(handle) = self.handle.take() {
            handle.end().unwrap();
        }
        // Memory is gone with it.
        self.net.stops(self.at);
        self.lanes = Arc::default();
    }

    /// Past the switches: as from a command line on the node's own machine.
    pub fn ask(&self, question: Question) -> Reply {
        ask(&self.options.listen[0].to_string(), &self.options.live.passwords()[0], question)
    }

    pub fn status(&self) -> Option<Status> {
        self.ask(Question::Status).ok()
    }

    /// Asks until it is done: on a busy machine an answer may come too late. Not for what cannot be done
    /// twice.
    pub fn insist(&self, question: &Question) -> Status {
        wait(&format!("{question:?} is done"), || self.ask(question.clone()).ok())
    }

    /// Asks until it is refused for this reason.
    pub fn is_refused(&self, question: &Question, reason: &str) {
        wait(&format!("{question:?} is refused: {reason}"), || {
            self.ask(question.clone()).err().filter(|error| error.contains(reason))
        });
    }

    /// Bootstraps a cluster of this node alone, and waits until it has joined it.
    pub fn found(&self) -> Status {
        wait("it founds a cluster", || {
            // That it is in one already is as good.
            let _ = self.ask(Question::Found);
            self.status().filter(|status| status.cluster.is_some())
        })
    }

    pub fn directory(&self) -> PathBuf {
        self.options.dir.join(format!("cluster-{}", self.options.address.main_port()))
    }
}

pub struct Cluster {
    pub nodes: Vec<Node>,
    pub switchboard: Switchboard,
    _directory: Directory,
}

impl Cluster {
    /// Nodes that are not started yet, all with the same `--join`.
    pub fn new(count: u8) -> Self {
        static CLUSTERS: AtomicU8 = AtomicU8::new(10);
        let net = CLUSTERS.fetch_add(1, Ordering::Relaxed);
        let (directory, switchboard) = (Directory::new(), Switchboard::new(net, count));
        let proxies = switchboard.proxies().to_vec();
        let join: Vec<String> = proxies
            .iter()
            .map(|address| format!("{}:{}", address.ip(), address.port() - NODE_PORT_OFFSET))
            .collect();
        let net = Net::new(Arc::clone(&switchboard.cuts));
        let node = |(at, proxy): (usize, &SocketAddr)| {
            let address = Address {
                host: proxy.ip().to_string(),
                port: proxy.port() - NODE_PORT_OFFSET,
                node_port: proxy.port(),
                ..Address::default()
            };
            let options = Options {
                layout: None,
                standalone_keys: None,
                origins: None,
                dir: directory.path().join(at.to_string()),
                listen: vec![switchboard.behind(at)],
                source: Some(switchboard.source(at)),
                join: join.clone(),
                live: Arc::new(PlainOptions::new(PASSWORD)),
                hash_seed: at as u64,
                address,
                lanes: 2,
                weight: 1,
            };
            fs::create_dir_all(&options.dir).unwrap();
            Node { at, net: net.clone(), options, lanes: Arc::default(), handle: None }
        };
        let nodes = proxies.iter().enumerate().map(node).collect();
        Self { nodes, switchboard, _directory: directory }
    }

    /// A cluster that is bootstrapped and fully replicated.
    pub fn whole(count: u8) -> Self {
        let mut cluster = Self::new(count);
        cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
        cluster.wait_until_whole(usize::from(count));
        cluster
    }

    pub fn wait_until_whole(&self, count: usize) -> Status {
        wait("all shards are fully replicated", || {
            let status = self.status()?;
            let there = status.nodes.iter().filter(|node| node.lives == Some(true)).count();
            (there == count && status.is_whole()).then_some(status)
        })
    }

    /// Waits until so many of the nodes vote.
    pub fn wait_for_voters(&self, count: usize) {
        wait("they vote", || {
            let status = self.status()?;
            (status.nodes.iter().filter(|node| node.votes).count() == count).then_some(())
        });
    }

    /// The Raft leader's status, if any node is in contact with one.
    pub fn status(&self) -> Option<Status> {
        let running = self.nodes.iter().filter(|node| node.handle.is_some());
        let mut said = running.filter_map(Node::status);
        said.find(|status| status.leader.as_ref() == Some(&status.answered_by))
    }

    /// Which node this is.
    pub fn at(&self, name: &str) -> usize {
        let is = |node: &Node| node.lanes.name().as_deref() == Some(name);
        self.nodes.iter().position(is).unwrap()
    }

    pub fn leader(&self) -> usize {
        wait("there is a Raft leader", || Some(self.at(self.status()?.leader.as_deref()?)))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter_mut().filter_map(|node| node.handle.take()).for_each(|handle| {
            let _ = handle.end();
        });
    }
}
