//! This is the control plane: one thread that runs Raft, leases and failover. It drives `cluster/core` with real
//! clocks, sockets and disks, and has no rules of its own. Its TLS handshakes run on a second thread.
//!
//! ```text
//! other nodes ⇄ transport ─▶ node ─▶ cluster/core   decisions
//!                   │         ├───▶ raft ─▶ disk    the Raft log
//! operators ────────┘         └───▶ lanes           the shard table, a lease, connections
//! ```
//!
//! | directory or file | owns |
//! |---|---|
//! | `node/` | the thread's event loop |
//! | `transport/` | the node port: TLS, passwords, requests and replies, connections to other nodes |
//! | `raft/` | openraft with its storage and network |
//! | `disk/` | files with checksums in a locked directory |
//! | `admin_api.rs` | the requests and replies of `ringlane cluster` |
//! | `event.rs` | the events that the thread receives |
//! | `warnings.rs` | warnings for the log and the status |
//! | `live.rs` | the settings that may change while the node runs |
//! | `start_facts.rs` | whether the node has a cluster, its hash seed and whether it has users, found before the server starts |
//! | `own_host.rs` | the address that this node announces |
//! | `clock.rs` | the clock for leases |
//!
//! openraft is very verbose, so the program that sets up logging should filter out the target `openraft`.

mod admin_api;
mod clock;
mod common_settings;
mod disk;
mod event;
mod live;
mod node;
mod own_host;
mod raft;
mod start_facts;
mod transport;
mod warnings;

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;

use ringlane_cluster_core::interface::{Lanes, StandaloneKeys};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::sync::{mpsc, oneshot};

pub use admin_api::{
    AlertStatus, CapacityStatus, Health, HotShardStatus, LoadStatus, MemoryStatus, NodeStatus,
    OriginsReport, OriginsStatus, Question, Reply, ShardsStatus, StandingStatus, Status,
    ZoneStatus, ask, ask_with,
};
pub use common_settings::CommonSettings;
pub use disk::{DiskError, directory};
pub use live::{LiveOptions, PlainOptions, ScalingOptions, TlsPolicy};
pub use ringlane_cluster_core::Layout;
pub use ringlane_cluster_core::capacity;
pub use ringlane_cluster_core::control::LeaderOptions;
pub use ringlane_cluster_core::referral::{Endpoint, Referral};
pub use ringlane_cluster_core::settings::{Copies, FailureTimeout};
pub use ringlane_cluster_core::topology::{Address, FailoverPorts, Topology};
pub use ringlane_cluster_core::users::{USERS_BYTES_MAX, UsersChange};
pub use ringlane_cluster_core::zones::Zone;
pub use start_facts::{find_start_facts, has_cluster};
#[doc(hidden)]
pub use transport::read_all;
pub use transport::{Probe, StartFacts};

/// The default distance from the main port to the node port.
pub const NODE_PORT_OFFSET: u16 = 10_000;

/// Hosts that `--join` may name.
pub const JOIN_MAX: usize = 256;

/// The length of the queue of orders: one to step down, one to end, and queries.
const ORDERS_MAX: usize = 4;

#[derive(Clone, Debug)]
pub struct Options {
    /// The parent of this node's directory, which is named after the main port.
    pub dir: PathBuf,
    /// The addresses of the node port.
    pub listen: Vec<SocketAddr>,
    /// The source address for connections to other nodes, if one is required.
    pub source: Option<IpAddr>,
    /// The main ports of nodes, as `host[:port]`. Their node ports are at the same distance from them as this node's.
    pub join: Vec<String>,
    pub live: Arc<dyn LiveOptions>,
    /// The seed with which the lanes hash keys. It becomes the cluster's if this node raises its protocol.
    pub hash_seed: u64,
    /// The address that this node announces to nodes and clients. Without a host, it is the local address from which
    /// this node reaches the others.
    pub address: Address,
    pub lanes: u16,
    /// Its share of the data relative to the other nodes.
    pub weight: u64,
    /// The layout of a new cluster, if the operator has named one.
    pub layout: Option<Layout>,
    /// It is set with `adopt-keys yes`.
    pub standalone_keys: Option<Arc<dyn StandaloneKeys>>,
    pub origins: Option<Arc<dyn OriginsSource>>,
}

/// Tells the control plane how this node fares with its origins and its clients. It must not wait.
pub trait OriginsSource: fmt::Debug + Send + Sync {
    fn report(&self) -> OriginsReport;
}

/// Why a node cannot start. Each message is one line that says what to change.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("{0}")]
    Disk(DiskError),
    /// The node port would be open to other machines without a password.
    #[error(
        "a cluster on several machines needs a password: set requirepass or cluster-password (in a container, RINGLANE_REQUIREPASS or RINGLANE_CLUSTER_PASSWORD), or \
         set bind to a loopback address instead of listening on {0}"
    )]
    NoPassword(SocketAddr),
    #[error(
        "cannot listen on the node port {0}: {1}. Stop the program that uses it, or set \
         node-port, which must be the same distance above port on all nodes"
    )]
    Listen(SocketAddr, io::Error),
    #[error("join: {0} is not a valid host or host:port")]
    Join(String),
    #[error(
        "join: the node port of {0} would be out of range, because it is assumed to be the same \
         distance from its port as on this node: check the port and node-port"
    )]
    JoinPort(String),
    #[error(
        "join is empty: list the nodes of the cluster, or omit the setting to run a standalone server"
    )]
    JoinEmpty,
    #[error(
        "join: {0} hosts are listed, but the maximum is {JOIN_MAX}: list only some of the nodes"
    )]
    JoinCount(usize),
    #[error(
        "this node cannot determine its own address, because no name in join resolves to a \
         reachable address: check the names, or set announce-host"
    )]
    NoHost,
    #[error("cannot start the cluster's control plane: {0}")]
    System(io::Error),
}

impl From<DiskError> for StartError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

pub(crate) enum Order {
    /// Gives up the Raft leadership. The reply is sent once another node has it.
    StepDown(oneshot::Sender<()>),
    /// Asks whether all other nodes with primaries are running.
    SuccessorsAnswer(oneshot::Sender<bool>),
    /// Asks whether this node has a vote that another node could take.
    HasSpareVote(oneshot::Sender<bool>),
    /// Asks whether the nodes that stay depend on that vote being passed on.
    IsVoteNeeded(oneshot::Sender<bool>),
    /// Asks whether every other node is shutting down or has exited.
    AllOthersStop(oneshot::Sender<bool>),
    /// Counts the shards whose only remaining replica is on this node.
    LastReplicas(oneshot::Sender<usize>),
    /// Asks for the cluster's status.
    Status(oneshot::Sender<transport::Answer>),
    End,
}

/// The handle of the control plane's thread.
#[derive(Debug)]
pub struct Handle {
    leadership: Leadership,
    thread: JoinHandle<Result<(), String>>,
}

/// Lets any thread give up this node's Raft leadership and prepare its shutdown.
#[derive(Clone, Debug)]
pub struct Leadership(mpsc::Sender<Order>);

impl Leadership {
    /// Gives up the Raft leadership, if this node has it. Waits until another node is elected, or for a few seconds if
    /// none can be.
    pub fn step_down(&self) {
        let (done, waits) = oneshot::channel();
        if self.0.blocking_send(Order::StepDown(done)).is_ok() {
            let _ = waits.blocking_recv();
        }
    }

    /// Whether this node is a Raft voter although the cluster has enough other nodes to do without it.
    pub fn has_spare_vote(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        self.0.blocking_send(Order::HasSpareVote(answer)).is_ok()
            && answered.blocking_recv().unwrap_or(false)
    }

    /// Whether the nodes that stay could take this node's vote, or would lack a majority without it. Each is asked directly.
    pub fn is_vote_needed(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        self.0.blocking_send(Order::IsVoteNeeded(answer)).is_ok()
            && answered.blocking_recv().unwrap_or(false)
    }

    /// How many shards this node holds that no running node holds too, not counting nodes that shut down.
    pub fn last_replicas(&self) -> usize {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.blocking_send(Order::LastReplicas(answer));
        answered.blocking_recv().unwrap_or(0)
    }

    /// Whether every other node is shutting down or has exited, so that none can take this one's shards.
    pub fn do_all_others_stop(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.blocking_send(Order::AllOthersStop(answer));
        answered.blocking_recv().unwrap_or(false)
    }

    /// Whether all other nodes with primaries are running. Each is asked directly, because the shard table reflects a
    /// crash only some seconds later.
    pub fn successors_answer(&self) -> bool {
        let (answer, answered) = oneshot::channel();
        // A thread that has ended knows of no other nodes.
        self.0.blocking_send(Order::SuccessorsAnswer(answer)).is_err()
            || answered.blocking_recv().unwrap_or(true)
    }
}

/// Requests the cluster's status from any thread, without keeping the control plane alive.
#[derive(Clone, Debug)]
pub struct Observer(mpsc::WeakSender<Order>);

impl Observer {
    /// What `ringlane cluster status` shows. The error is one line.
    pub async fn status(&self) -> Reply {
        let ended = || "the node is shutting down".to_owned();
        let (answer, answered) = oneshot::channel();
        let orders = self.0.upgrade().ok_or_else(ended)?;
        orders.send(Order::Status(answer)).await.map_err(|_| ended())?;
        match answered.await {
            Ok(transport::Answer::Admin(reply)) => admin_api::read_reply(&reply),
            Ok(_) | Err(_) => Err(ended()),
        }
    }
}

impl Handle {
    /// The thread keeps running while this value exists.
    pub fn leadership(&self) -> Leadership {
        self.leadership.clone()
    }

    pub fn observer(&self) -> Observer {
        Observer(self.leadership.0.downgrade())
    }

    /// Stops the thread immediately, which looks like a crash to other nodes. The result is that of `wait`.
    pub fn end(self) -> Result<(), String> {
        let _ = self.leadership.0.blocking_send(Order::End);
        self.wait()
    }

    /// Waits until the thread ends by itself, for example after a disk failure. The node then no longer serves, and the
    /// error gives the reason.
    pub fn wait(self) -> Result<(), String> {
        self.thread
            .join()
            .unwrap_or_else(|_| Err("the cluster's control plane panicked".to_owned()))
    }
}

/// Starts the control plane's thread.
pub fn start(mut options: Options, lanes: Arc<dyn Lanes>) -> Result<Handle, StartError> {
    let listeners = open_listeners(&options)?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(transport::LOOKUPS_MAX).build();
    let runtime = runtime.map_err(StartError::System)?;
    if options.address.host.is_empty() {
        options.address.host = runtime.block_on(own_host::find(&options))?;
    }
    let Address { host, node_port, .. } = &options.address;
    tracing::info!(
        "this node announces the address {}, and its node port is {node_port}",
        transport::host_and_port(host, options.address.main_port())
    );
    let (orders, taken) = mpsc::channel(ORDERS_MAX);
    let (node, events) = node::Node::new(options, lanes)?;
    let run = move || {
        let result = runtime.block_on(node.run(listeners, events, taken));
        // Do not wait for name lookups that are still running.
        runtime.shutdown_background();
        result
    };
    let thread = std::thread::Builder::new().name("cluster".to_owned()).spawn(run);
    Ok(Handle { leadership: Leadership(orders), thread: thread.map_err(StartError::System)? })
}

/// The listen backlog of each address.
const CONNECTIONS_WAITING_MAX: i32 = 1024;

fn open_listeners(options: &Options) -> Result<Vec<TcpListener>, StartError> {
    let open = |address: &SocketAddr| {
        if options.live.passwords().iter().any(String::is_empty) && !address.ip().is_loopback() {
            return Err(StartError::NoPassword(*address));
        }
        listen(*address).map_err(|error| StartError::Listen(*address, error))
    };
    options.listen.iter().map(open).collect()
}

/// Opens a listener that does not block.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // Otherwise `::` would also cover every IPv4 address, which has its own listener.
        socket.set_only_v6(true)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(CONNECTIONS_WAITING_MAX)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ipv4_and_ipv6_wildcards_can_share_a_port() {
        let first = listen("0.0.0.0:0".parse().unwrap()).expect("a free port");
        let port = first.local_addr().expect("it is bound").port();
        match listen(format!("[::]:{port}").parse().unwrap()) {
            Ok(_) => {}
            Err(error) => assert_ne!(error.kind(), io::ErrorKind::AddrInUse, "{error}"),
        }
    }
}
