//! Runs this process as a cluster node: starts the control plane, stops the server if the control plane fails, and
//! hands the node's shards over before the process exits. The control plane makes all decisions.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use ringlane_cluster_control::{
    Address, FailoverPorts, Handle, Layout, Leadership, NODE_PORT_OFFSET, Observer, Options,
    find_start_facts, has_cluster,
};
use ringlane_http::ClusterStatus;
use ringlane_serve::{Adoption, Lanes, Server, Stopper};
use ringlane_settings::{ClusterSettings, Settings, Sources, StartSettings};

use super::origins::NodeOrigins;
use super::settings::{NodeSettings, derived_hash_seed};

/// How often the progress of a handover is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a node that shuts down waits to be replaced as a Raft voter, unless the nodes that stay need its vote.
const VOTE_MAX: Duration = Duration::from_secs(2);

/// How often it then asks them. A stalled node can look like one that has exited for a shorter time than this.
const VOTE_AGAIN: Duration = Duration::from_millis(200);

/// How long it then waits until the lanes of other nodes know that it stops. Only a node that hangs takes so long.
const LEAVE_MAX: Duration = Duration::from_secs(2);

/// How long all other nodes must have been stopping before a node with a journal gives up its handover.
const ALL_STOP_MIN: Duration = Duration::from_millis(500);

/// A running node.
pub struct Node {
    lanes: Lanes,
    leadership: Leadership,
    observer: Observer,
    adoption: Option<Arc<Adoption>>,
    failure: Arc<OnceLock<String>>,
}

/// Returns the options of the control plane, as far as they are known before the server listens, and whether this node
/// or one that `--join` names is known to be in a cluster.
///
/// # Errors
/// The node cannot start with these settings or this directory. The message says what to change.
pub fn options(
    settings: &Arc<Settings>,
    sources: Sources,
    cluster: &ClusterSettings,
) -> Result<(Options, bool), String> {
    let start = settings.start();
    let live = NodeSettings::new(Arc::clone(settings))?;
    live.watch_files(sources).map_err(|error| {
        format!("cannot start the thread that watches the settings files: {error}")
    })?;
    let mut options = Options {
        dir: start.directory.clone(),
        listen: Vec::new(),
        source: None,
        join: cluster.join.clone(),
        live: Arc::new(live),
        hash_seed: derived_hash_seed(&settings.live()),
        address: Address {
            host: cluster.announce_host.clone().unwrap_or_default(),
            port: if start.has_plain_ports { start.port } else { 0 },
            node_port: node_port(&start, cluster)?,
            tls_port: start.tls_port.unwrap_or(0),
            failover_ports: FailoverPorts {
                role: start.role_port.unwrap_or(0),
                sentinel: start.sentinel.as_ref().map_or(0, |it| it.port),
            },
            ..Address::default()
        },
        lanes: start.lanes as u16,
        weight: cluster.weight,
        layout: Layout::named(cluster.layout).filter(|_| settings.was_layout_given()),
        standalone_keys: None,
        origins: None,
    };
    let has_cluster = has_cluster(&options).map_err(|error| error.to_string())?;
    let facts = find_start_facts(&options).map_err(|error| error.to_string())?;
    options.hash_seed = facts.hash_seed.unwrap_or(options.hash_seed);
    if facts.has_users {
        settings.expect_cluster_users();
    }
    Ok((options, has_cluster || facts.hash_seed.is_some()))
}

/// Returns the node port.
///
/// # Errors
/// Other nodes could not reach this one. The message says what to change.
fn node_port(start: &StartSettings, cluster: &ClusterSettings) -> Result<u16, String> {
    if start.bind.is_empty() {
        return Err(
            "a cluster node needs a TCP port, not only a Unix socket: set --port, or omit --join to run a \
             standalone server"
                .to_owned(),
        );
    }
    if start.port == 0 {
        return Err(
            "a cluster node needs a fixed port, so that other nodes can find it: set --port to a value other than 0"
                .to_owned(),
        );
    }
    cluster.node_port.or_else(|| start.port.checked_add(NODE_PORT_OFFSET)).ok_or_else(|| {
        format!(
            "the default node port, {} + {NODE_PORT_OFFSET}, is above 65535: choose a lower --port, or set \
             --node-port to the same distance from --port on all nodes",
            start.port
        )
    })
}

impl Node {
    /// Starts the control plane for this server's lanes. `adoption` is set with `adopt-keys yes`.
    ///
    /// # Errors
    /// The control plane could not start. The message says what to change, and the server keeps running.
    pub fn start(
        server: &Server,
        mut options: Options,
        adoption: Option<Adoption>,
    ) -> Result<Self, String> {
        let adoption = adoption.map(Arc::new);
        options.standalone_keys = adoption.clone().map(|it| it as _);
        let (addresses, node_port) = (server.client_addresses().iter(), options.address.node_port);
        options.listen =
            addresses.map(|address| SocketAddr::new(address.ip(), node_port)).collect();
        options.address.lane_port = first_of_run(server.lane_ports());
        options.address.tls_lane_port = first_of_run(server.tls_lane_ports());
        let lanes = server.lanes();
        options.origins = Some(Arc::new(NodeOrigins(lanes.clone())));
        let handle = ringlane_cluster_control::start(options, Arc::new(lanes.clone()))
            .map_err(|error| error.to_string())?;
        let (leadership, observer) = (handle.leadership(), handle.observer());
        let failure = Arc::default();
        watch(handle, server.stopper(), Arc::clone(&failure)).map_err(|error| {
            format!("cannot start the thread that watches the control plane: {error}")
        })?;
        Ok(Self { lanes, leadership, observer, adoption, failure })
    }

    /// Loads the keys of the standalone server that this node was, if it supplies them to a new cluster.
    ///
    /// # Errors
    /// The keys cannot be adopted, and the server must be stopped. The files are unchanged.
    pub fn load_standalone_keys(&self) -> Result<(), String> {
        self.adoption.as_ref().map_or(Ok(()), |it| it.load())
    }

    /// Returns the function from which HTTP gets the cluster's status.
    pub fn status(&self) -> ClusterStatus {
        let observer = self.observer.clone();
        Arc::new(move || {
            let observer = observer.clone();
            Box::pin(async move {
                let status = observer.status().await?;
                Ok(serde_json::to_string(&status).expect("a status can be serialised"))
            })
        })
    }

    /// Sets the function that SHUTDOWN calls to stop the node.
    pub fn end_by(&self, end: impl Fn() + Send + Sync + 'static) {
        self.lanes.end_by(end);
    }

    /// Hands over this node's primaries, and waits until other nodes have its data and its vote. If keys are lost
    /// nevertheless, that is recorded as the node's failure.
    pub fn hand_over(&self, deadline: Instant) {
        if !self.wait_for_others(deadline) {
            tracing::warn!(
                "all other nodes are stopping or cannot be reached, so this one exits without a handover, and its keys stay in its journal"
            );
            return;
        }
        let shards = self.leadership.last_replicas();
        if shards > 0 && self.lanes.has_journal() {
            tracing::warn!(
                "this node is exiting with the only replica of {shards} shards, which wait until it starts from its journal"
            );
        } else if shards > 0 && self.lanes.holds_keys() {
            let reason = format!(
                "this node is exiting with the only replica of {shards} shards, so their keys are lost"
            );
            tracing::error!("{reason}");
            // An earlier failure takes precedence.
            let _ = self.failure.set(reason);
        }
    }

    /// Returns false if the whole cluster is stopping, and this node's journal has its keys.
    fn wait_for_others(&self, deadline: Instant) -> bool {
        self.lanes.resign();
        let (mut checked_at, mut did_all_stop) = (Instant::now(), false);
        while !self.lanes.has_load_failed()
            && (!self.lanes.are_spare() || !self.leadership.successors_answer())
        {
            if self.lanes.has_journal() && checked_at.elapsed() >= ALL_STOP_MIN {
                let do_all_stop = self.leadership.do_all_others_stop();
                if did_all_stop && do_all_stop {
                    return false;
                }
                (checked_at, did_all_stop) = (Instant::now(), do_all_stop);
            }
            if Instant::now() >= deadline {
                tracing::warn!(
                    "shutdown-timeout expired before the handover finished: recent writes, and keys without another \
                     replica, may be lost"
                );
                return true;
            }
            thread::sleep(POLL_INTERVAL);
        }
        self.pass_on_vote(deadline);
        wait_until(deadline.min(Instant::now() + LEAVE_MAX), || self.lanes.leave());
        true
    }

    fn pass_on_vote(&self, deadline: Instant) {
        let is_passed_on = || !self.leadership.has_spare_vote();
        self.leadership.step_down();
        wait_until(deadline.min(Instant::now() + VOTE_MAX), is_passed_on);
        let mut was_needed = true;
        while !is_passed_on() {
            let is_needed = self.leadership.is_vote_needed();
            if !std::mem::replace(&mut was_needed, is_needed) && !is_needed {
                return;
            }
            if Instant::now() >= deadline {
                return tracing::warn!(
                    "shutdown-timeout expired before another node took this one's vote: if the cluster now lacks a \
                     majority, start this node again"
                );
            }
            // It may have been elected meanwhile.
            self.leadership.step_down();
            wait_until(deadline.min(Instant::now() + VOTE_AGAIN), is_passed_on);
        }
    }

    /// Returns why the control plane failed, or which data is lost when the node exits.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}

fn wait_until(deadline: Instant, is_done: impl Fn() -> bool) {
    while !is_done() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
}

/// Stops the server if the control plane fails, because a node must not serve without it.
fn watch(handle: Handle, stopper: Stopper, failure: Arc<OnceLock<String>>) -> std::io::Result<()> {
    let watch = move || {
        if let Err(reason) = handle.wait() {
            tracing::error!("{reason}");
            let _ = failure.set(reason);
            stopper.stop();
        }
    };
    thread::Builder::new().name("cluster-end".to_owned()).spawn(watch).map(drop)
}

/// Returns the first lane port, from which other nodes compute the rest, or 0 if the ports are not consecutive.
fn first_of_run(ports: &[u16]) -> u16 {
    let follows = |pair: &[u16]| pair[0].checked_add(1) == Some(pair[1]);
    ports.first().copied().filter(|_| ports.windows(2).all(follows)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_ports_have_a_first_port() {
        for (ports, first) in [(&[7, 8, 9][..], 7), (&[7], 7), (&[7, 9], 0), (&[], 0)] {
            assert_eq!(first_of_run(ports), first, "{ports:?}");
        }
    }
}
