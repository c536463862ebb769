//! This module starts, kills, pauses and stops real nodes on this machine, each with its own directory and port. It
//! stops every process that it started, and no other.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use ringlane_perf::{
    client::Client,
    cluster::Owners,
    cpu::{Cores, CpuMeter, while_pinned},
    load::Target,
    signals,
    zipf::Random,
};
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use tempfile::TempDir;

use crate::{
    network::{Cut, Network},
    status::Status,
};

pub const PASSWORD: &str = "chaos";
/// The distance from a node's main port to its node port.
const NODE_PORT_OFFSET: u16 = 10_000;
/// The range of main ports. Both ports of a node lie below the ephemeral port range, because an outgoing connection
/// could otherwise take the port of a node that is down.
const PORTS: std::ops::Range<u16> = 11_000..21_000;
/// A graceful shutdown may take all of `shutdown-timeout`, plus the draining that follows it.
const END_MAX: Duration = Duration::from_secs(65);
const USUAL: [(&str, &str); 3] =
    [("lanes", "1"), ("maxmemory", "256mb"), ("shutdown-timeout", "60")];
/// Some commands wait until shards have moved. `status --wait` gives up a little earlier, and says why.
const COMMAND_MAX: Duration = Duration::from_secs(65);
const LOOK: Duration = Duration::from_millis(20);
const LOG_LINES: usize = 15;
/// The number of lines of a violation that are printed. The history of one key may have thousands.
const REPORT_LINES: usize = 20;

/// What all nodes are started with.
#[derive(Clone, Debug)]
pub struct Setup {
    pub binary: PathBuf,
    /// The number of nodes that bootstrap the cluster. With 0, each node is a standalone server.
    pub founders: usize,
    /// The number of additional nodes that may be started later.
    pub guests: usize,
    /// The CPU cores to which each node is pinned. A node without an entry is not pinned.
    pub cores: Vec<Cores>,
    /// Names and values of settings that override or extend the defaults in `USUAL`.
    pub settings: Vec<(&'static str, String)>,
}

pub struct Cluster {
    setup: Setup,
    nodes: Vec<Node>,
    network: Option<Network>,
    directory: TempDir,
}

struct Node {
    address: SocketAddr,
    directory: PathBuf,
    child: Option<Child>,
    started: Option<Instant>,
}

impl Cluster {
    /// Assigns each node an address and a directory, but starts none. With a `network`, each node gets its own host.
    pub fn new(setup: Setup, network: Option<Network>, random: &mut Random) -> Result<Self> {
        ensure!(setup.binary.is_file(), "there is no ringlane at {}", setup.binary.display());
        let directory = tempfile::Builder::new().prefix("ringlane-chaos-").tempdir()?;
        let mut nodes: Vec<Node> = Vec::new();
        for number in 0..setup.founders + setup.guests {
            let address = match &network {
                Some(network) => SocketAddr::new(network.hosts[number].address, PORTS.start),
                None => loop {
                    let address = free_address(random)?;
                    if nodes.iter().all(|node| node.address != address) {
                        break address;
                    }
                },
            };
            let directory = directory.path().join(format!("node{number}"));
            fs::create_dir(&directory)?;
            nodes.push(Node { address, directory, child: None, started: None });
        }
        Ok(Self { setup, nodes, network, directory })
    }

    /// The main ports, in the order of the nodes.
    pub fn endpoints(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.address).collect()
    }

    pub fn founders(&self) -> usize {
        self.setup.founders
    }

    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&number| self.nodes[number].child.is_some()).collect()
    }

    /// The running nodes, beginning with the one that has run longest.
    pub fn by_age(&self) -> Vec<usize> {
        let mut running = self.running();
        running.sort_by_key(|&number| self.nodes[number].started);
        running
    }

    /// Returns the total CPU time of the running nodes.
    pub fn cpu_time(&self) -> Result<Duration> {
        let children = self.nodes.iter().filter_map(|node| node.child.as_ref());
        children.map(|child| CpuMeter::new(child.id())?.read()).sum()
    }

    /// Starts a node in its directory, without waiting until it is ready. The node is killed when the calling thread
    /// exits.
    pub fn start(&mut self, number: usize) -> Result<()> {
        let endpoints = self.endpoints();
        let join: Vec<String> =
            endpoints[..self.setup.founders].iter().map(ToString::to_string).collect();
        let node = &mut self.nodes[number];
        ensure!(node.child.is_none(), "node {number} runs");
        let log = File::options().create(true).append(true).open(node.directory.join("log"))?;
        let mut command = Command::new(&self.setup.binary);
        command
            .args(["--port", &node.address.port().to_string()])
            .args(["--bind", &node.address.ip().to_string()])
            .args(["--requirepass", PASSWORD])
            .arg("--dir")
            .arg(&node.directory)
            // This makes CLUSTER SLOTS name main ports, which identify the primary of a key.
            .args(["--advertise", "node"])
            .current_dir(&node.directory)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let mut settings = BTreeMap::from(USUAL);
        settings.extend(self.setup.settings.iter().map(|(name, value)| (*name, value.as_str())));
        let join = join.join(",");
        settings.extend((!join.is_empty()).then_some(("join", join.as_str())));
        for (name, value) in settings {
            command.arg(format!("--{name}")).arg(value);
        }
        if let Some(network) = &self.network {
            network.hosts[number].adopt(&mut command)?;
        }
        // SAFETY: the closure runs between fork and exec and makes one system call, which allocates
        // nothing and takes no lock.
        unsafe {
            // Even a crash of this program leaves no node behind. SIGKILL also ends a paused one.
            command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
        }
        let mut spawn = || command.spawn().with_context(|| format!("starting node {number}"));
        node.started = Some(Instant::now());
        node.child = Some(match self.setup.cores.get(number) {
            Some(Cores(cores)) => while_pinned(cores, spawn)?,
            None => spawn()?,
        });
        Ok(())
    }

    fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        let child = self.nodes[number].child.as_ref();
        let child = child.with_context(|| format!("node {number} does not run"))?;
        kill_process(Pid::from_child(child), signal)
            .with_context(|| format!("{signal:?} to node {number}"))
    }

    pub fn kill(&mut self, number: usize) -> Result<()> {
        self.signal(number, Signal::KILL)?;
        self.nodes[number].child.take().context("it ran")?.wait()?;
        Ok(())
    }

    pub fn pause(&self, number: usize) -> Result<()> {
        self.signal(number, Signal::STOP)
    }

    pub fn resume(&self, number: usize) -> Result<()> {
        self.signal(number, Signal::CONT)
    }

    /// Sends SIGTERM to a node and waits for it to exit. Returns how long that took.
    pub fn end(&mut self, number: usize) -> Result<Duration> {
        self.end_together(&[number])
    }

    /// Like `end`, for several nodes at once.
    pub fn end_together(&mut self, numbers: &[usize]) -> Result<Duration> {
        let began = Instant::now();
        numbers.iter().try_for_each(|number| self.signal(*number, Signal::TERM))?;
        numbers.iter().try_for_each(|number| self.wait_for_end(*number, began))?;
        Ok(began.elapsed())
    }

    fn wait_for_end(&mut self, number: usize, began: Instant) -> Result<()> {
        let status = loop {
            let child = self.nodes[number].child.as_mut().context("it ran")?;
            match child.try_wait()? {
                Some(status) => break status,
                None if began.elapsed() > END_MAX => {
                    bail!("node {number} has not ended {END_MAX:?} after SIGTERM")
                }
                None => thread::sleep(LOOK),
            }
        };
        self.nodes[number].child = None;
        ensure!(status.success(), "node {number} ended with {status} after SIGTERM");
        Ok(())
    }

    /// Returns the highest peak resident memory of any running node, in bytes.
    pub fn resident_peak(&self) -> Result<u64> {
        let peak = |child: &Child| -> Result<u64> {
            let status = fs::read_to_string(format!("/proc/{}/status", child.id()))?;
            let line =
                status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
            Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
        };
        let children = self.nodes.iter().filter_map(|node| node.child.as_ref());
        children.map(peak).try_fold(0, |most, peak| Ok(most.max(peak?)))
    }

    /// Deletes the cluster state of a stopped node.
    pub fn wipe(&self, number: usize) -> Result<()> {
        let node = &self.nodes[number];
        ensure!(node.child.is_none(), "node {number} runs");
        for entry in fs::read_dir(&node.directory)? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }

    /// Fails if a node has exited without being stopped.
    pub fn check(&mut self) -> Result<()> {
        signals::check()?;
        for number in 0..self.nodes.len() {
            let Some(child) = &mut self.nodes[number].child else { continue };
            if let Some(status) = child.try_wait()? {
                self.nodes[number].child = None;
                bail!("node {number} ended by itself ({status}):\n{}", self.log_tail(number));
            }
        }
        Ok(())
    }

    /// Whether packets between nodes can be dropped.
    pub fn has_network(&self) -> bool {
        self.network.is_some()
    }

    pub fn cut(&self, cuts: &[Cut]) -> Result<()> {
        self.network.as_ref().context("the nodes share this machine's network")?.cut(cuts)
    }

    /// The main port of each slot's primary.
    pub fn owners(&self) -> Result<Owners> {
        let password = Some(PASSWORD.to_owned());
        let node = *self.running().first().context("no node is running")?;
        Owners::fetch(&Target { password, ..Target::new(self.nodes[node].address) }, END_MAX)
    }

    /// Runs `ringlane cluster` with these arguments against a node, as an operator would, and returns its output.
    pub fn command(&self, number: usize, words: &[&str]) -> Result<String> {
        let address = self.nodes[number].address;
        let mut child = Command::new(&self.setup.binary)
            .arg("cluster")
            .args(words)
            .args(["--host", &address.ip().to_string()])
            .args(["--port", &address.port().to_string()])
            .env("RINGLANE_REQUIREPASS", PASSWORD)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let began = Instant::now();
        while child.try_wait()?.is_none() {
            if began.elapsed() > COMMAND_MAX || signals::stopping() {
                child.kill()?;
            }
            thread::sleep(LOOK);
        }
        // The output fits into the pipe's buffer, so it is safe to read it only after the process has exited.
        let output = child.wait_with_output()?;
        if !output.status.success() {
            let said = String::from_utf8_lossy(&output.stderr);
            bail!("ringlane cluster {} ({}): {}", words.join(" "), output.status, said.trim());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The cluster status as this node reports it.
    pub fn status(&self, number: usize) -> Result<Status> {
        Status::parse(&self.command(number, &["status", "--json"])?)
    }

    pub fn client(&self, number: usize, patience: Duration) -> Result<Client> {
        let mut client = Client::connect(self.nodes[number].address, patience)?;
        client.call(&[b"AUTH", PASSWORD.as_bytes()])?;
        Ok(client)
    }

    fn log_tail(&self, number: usize) -> String {
        let log = fs::read_to_string(self.nodes[number].directory.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }

    /// Keeps the nodes' directories and logs, with the full text of a violation. Returns an error with its first lines.
    pub fn keep_evidence(&mut self, violation: anyhow::Error) -> anyhow::Error {
        if signals::stopping() {
            return violation;
        }
        self.directory.disable_cleanup(true);
        let (directory, text) = (self.directory.path(), format!("{violation:#}"));
        if fs::write(directory.join("violation"), &text).is_err() {
            return violation;
        }
        let shown: Vec<&str> = text.lines().take(REPORT_LINES).collect();
        anyhow!("{}\nfull report and node logs: {}", shown.join("\n"), directory.display())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().filter_map(|node| node.child.as_mut()) {
            // An error means that it has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns a loopback address whose main port and node port are both free.
fn free_address(random: &mut Random) -> Result<SocketAddr> {
    const TRIES: u32 = 200;
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    for _ in 0..TRIES {
        let port = PORTS.start + random.below(PORTS.len() as u64) as u16;
        if bind(port).is_ok() && bind(port + NODE_PORT_OFFSET).is_ok() {
            return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
        }
    }
    bail!("no free loopback ports")
}
