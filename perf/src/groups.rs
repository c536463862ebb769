//! This module starts the processes of one cache: a Ringlane cluster, or a primary with two replicas.

use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};

use crate::{
    client::{Reply, info_field},
    cpu::resident_bytes,
    servers::{Kind, Server, Setup},
};

const PROCESSES: usize = 3;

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
        let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
        let ports: Vec<u16> =
            PORTS.filter(|it| is_free(*it) && is_free(it + NODE_PORT_OFFSET)).take(nodes).collect();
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
