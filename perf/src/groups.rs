//! This module starts the processes of one cache: a Ringlane cluster, a Valkey Cluster, or a primary with two replicas.

use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringlane_base::SLOT_COUNT;

use crate::{
    client::{ErrorReply, Reply, info_field},
    cpu::resident_bytes,
    servers::{Kind, Server, Setup},
    signals,
};

const PROCESSES: usize = 3;
/// The primaries of a Valkey Cluster, each of which has two replicas.
const PRIMARIES: usize = 3;
const PATIENCE: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// Processes that together use less of a core than this have no work left.
const IDLE_CORE_SHARE_MAX: f64 = 0.2;

/// A node also listens this far above its main port. Both lie below the ports that the system gives to connections.
const NODE_PORT_OFFSET: u16 = 10_000;
const PORTS: std::ops::Range<u16> = 11_000..21_000;

pub struct Group {
    /// If one of them is the primary of all keys, it is the first.
    pub servers: Vec<Server>,
}

impl Group {
    pub fn cluster(binary: &Path, cores: &[usize], arguments: &str) -> Result<Self> {
        Self::cluster_of(PROCESSES, setup(Kind::Ringlane, binary, cores, arguments))
    }

    pub fn cluster_of(nodes: usize, mut setup: Setup) -> Result<Self> {
        let ports = node_ports(nodes);
        let join: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let arguments = format!("--join {} --http-port 0 --maxmemory 2gb", join.join(","));
        setup.extra.splice(..0, arguments.split(' ').map(str::to_owned));
        let servers = ports.iter().map(|port| Server::start_on(&setup, *port));
        let mut group = Self { servers: servers.collect::<Result<_>>()? };

        let port = ports.first().context("no port is free")?.to_string();
        let status = Command::new(&setup.binary)
            .args(["cluster", "status", "--wait", "--port", &port])
            .output()?;
        ensure!(
            status.status.success(),
            "the cluster did not settle: {}",
            String::from_utf8_lossy(&status.stdout)
        );
        group.servers.sort_by_cached_key(|server| {
            let info = server.client().and_then(|mut client| client.info("replication"));
            info.is_ok_and(|info| info_field(&info, "connected_slaves") == Some("0"))
        });
        Ok(group)
    }

    pub fn primary_with_replicas(kind: Kind, binary: &Path, cores: &[usize]) -> Result<Self> {
        let mut servers =
            vec![Server::start(&setup(kind, binary, cores, "--repl-diskless-sync-delay 0"))?];
        let replica = setup(
            kind,
            binary,
            cores,
            &format!("--replicaof 127.0.0.1 {}", servers[0].address.port()),
        );
        for _ in 1..PROCESSES {
            servers.push(Server::start(&replica)?);
        }
        let mut client = servers[0].client()?;
        client.command("SET ready 1")?;
        ensure!(
            matches!(client.command("WAIT 2 30000")?, Reply::Integer(2)),
            "the replicas did not connect"
        );
        Ok(Self { servers })
    }

    /// Starts a Valkey Cluster whose primaries share the slots evenly, and waits until every key would have three copies.
    pub fn valkey_cluster(binary: &Path, cores: &[usize]) -> Result<Self> {
        let arguments = "--cluster-enabled yes --repl-diskless-sync-delay 0";
        let setup = setup(Kind::Valkey, binary, cores, arguments);
        let ports = node_ports(PRIMARIES * PROCESSES);
        ensure!(ports.len() == PRIMARIES * PROCESSES, "too few ports are free");
        let servers = ports.iter().map(|port| Server::start_on(&setup, *port));
        let group = Self { servers: servers.collect::<Result<_>>()? };
        let mut clients = group.servers.iter().map(Server::client).collect::<Result<Vec<_>>>()?;
        for (at, client) in clients.iter_mut().enumerate() {
            // Distinct epochs and direct introductions spare the nodes several rounds of gossip.
            client.command(&format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1))?;
            for port in &ports[..at] {
                client.command(&format!("CLUSTER MEET 127.0.0.1 {port}"))?;
            }
        }
        let (primaries, replicas) = clients.split_at_mut(PRIMARIES);
        for (at, primary) in primaries.iter_mut().enumerate() {
            let [first, end] = [at, at + 1].map(|it| it * SLOT_COUNT / PRIMARIES);
            primary.command(&format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1))?;
        }
        for (at, replica) in replicas.iter_mut().enumerate() {
            let id = primaries[at % PRIMARIES].command("CLUSTER MYID")?.text().context("no id")?;
            wait_until("a replica knows its primary", || {
                match replica.command(&format!("CLUSTER REPLICATE {id}")) {
                    Err(error) if error.is::<ErrorReply>() => Ok(false),
                    reply => reply.map(|_| true),
                }
            })?;
        }
        for (at, client) in clients.iter_mut().enumerate() {
            let replicas = if at < PRIMARIES { PROCESSES - 1 } else { 0 };
            wait_until("Valkey Cluster has all its slots and replicas", || {
                let cluster = client.command("CLUSTER INFO")?.text().unwrap_or_default();
                let replication = client.info("replication")?;
                Ok(info_field(&cluster, "cluster_state") == Some("ok")
                    && info_field(&replication, "master_link_status") != Some("down")
                    && replication.matches("state=online").count() == replicas)
            })?;
        }
        Ok(group)
    }

    /// Waits until the processes are idle, so that the replicas have caught up, and returns their CPU time.
    pub fn settled_cpu_time(&self) -> Result<Duration> {
        let mut used = Duration::ZERO;
        wait_until("the servers are idle", || {
            let before = std::mem::replace(&mut used, self.cpu_time()?);
            Ok(used.saturating_sub(before) < POLL_INTERVAL.mul_f64(IDLE_CORE_SHARE_MAX))
        })?;
        Ok(used)
    }

    /// The CPU time of all processes.
    pub fn cpu_time(&self) -> Result<Duration> {
        self.servers.iter().map(|server| server.meter()?.read()).sum()
    }

    /// The resident memory of all processes.
    pub fn resident_bytes(&self) -> Result<f64> {
        self.servers.iter().map(|server| Ok(resident_bytes(server.pid())? as f64)).sum()
    }
}

impl Drop for Group {
    /// After SIGTERM, each node would wait for the others to take its data.
    fn drop(&mut self) {
        self.servers.iter_mut().for_each(Server::kill);
    }
}

pub fn setup(kind: Kind, binary: &Path, cores: &[usize], arguments: &str) -> Setup {
    let extra = arguments.split_whitespace().map(str::to_owned).collect();
    Setup { extra, ..Setup::new(kind, binary.to_owned(), cores) }
}

/// Returns up to `count` main ports that are free, as are the ports for the traffic between their nodes.
fn node_ports(count: usize) -> Vec<u16> {
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    PORTS.filter(|it| is_free(*it) && is_free(it + NODE_PORT_OFFSET)).take(count).collect()
}

fn wait_until(condition: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !holds()? {
        signals::check()?;
        ensure!(began.elapsed() < PATIENCE, "timed out waiting until {condition}");
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
