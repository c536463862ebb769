//! This module creates a private network for this process and its nodes. Each node has its own network namespace on one
//! bridge, and packets between any two can be dropped in one or both directions. The network has no route to the
//! outside, and it disappears with this process, however that exits.

use std::{
    fs::File,
    io::Write,
    net::{IpAddr, Ipv4Addr},
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::{Command, Stdio},
    thread,
};

use anyhow::{Context, Result, anyhow, bail};
use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

/// This process is 10.77.0.254, the nodes are 10.77.0.1 and so on.
const NET: [u8; 3] = [10, 77, 0];
const OWN: u8 = 254;
pub const HOSTS_MAX: usize = 16;

/// One machine of the network.
pub struct Host {
    pub address: IpAddr,
    /// Keeps the network namespace alive while no process runs in it.
    namespace: OwnedFd,
}

impl Host {
    /// Makes the command run in this host's network namespace.
    pub fn adopt(&self, command: &mut Command) -> Result<()> {
        let namespace = self.namespace.try_clone().context("a namespace's descriptor")?;
        // SAFETY: the closure runs between fork and exec and makes one system call, which allocates
        // nothing and takes no lock.
        unsafe {
            command.pre_exec(move || {
                let network = Some(LinkNameSpaceType::Network);
                Ok(move_into_link_name_space(namespace.as_fd(), network)?)
            });
        }
        Ok(())
    }
}

/// A direction in which packets are dropped, given by host numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    pub from: usize,
    pub to: usize,
}

pub struct Network {
    pub hosts: Vec<Host>,
}

impl Network {
    /// Moves this process, which must still be single-threaded, to a new network with `count` other hosts. On failure,
    /// the process stays in its original network, and the error says what the machine does not allow.
    pub fn new(count: usize) -> Result<Self> {
        assert!(count <= HOSTS_MAX, "{count} hosts");
        let before = own_namespace()?;
        leave()?;
        let network = Self::build(count);
        if network.is_err() {
            move_into_link_name_space(before.as_fd(), Some(LinkNameSpaceType::Network))
                .context("going back to the machine's network")?;
        }
        network
    }

    fn build(count: usize) -> Result<Self> {
        for line in [
            "link set lo up".to_owned(),
            "link add bridge type bridge".to_owned(),
            format!("address add {}/24 dev bridge", address(OWN)),
            "link set bridge up".to_owned(),
        ] {
            ip(&line, None)?;
        }
        let hosts = (1..=count).map(|number| add_host(number as u8)).collect::<Result<_>>()?;
        let network = Self { hosts };
        network.cut(&[])?;
        Ok(network)
    }

    /// Drops packets in exactly these directions, replacing all earlier cuts.
    pub fn cut(&self, cuts: &[Cut]) -> Result<()> {
        let rules = cuts.iter().map(|cut| {
            let (from, to) = (self.hosts[cut.from].address, self.hosts[cut.to].address);
            format!("ip saddr {from} ip daddr {to} drop;")
        });
        let rules = format!(
            "table bridge chaos {{}}\n\
             delete table bridge chaos\n\
             table bridge chaos {{ chain between {{ type filter hook forward priority 0; {} }}; }}\n",
            rules.collect::<String>()
        );
        run("nft", &["-f", "-"], Some(&rules))
    }
}

fn address(last: u8) -> IpAddr {
    Ipv4Addr::new(NET[0], NET[1], NET[2], last).into()
}

fn add_host(number: u8) -> Result<Host> {
    let host = Host { address: address(number), namespace: new_namespace()? };
    let own = rustix::thread::gettid();
    for line in [
        "link set lo up".to_owned(),
        format!("link add eth0 type veth peer name host{number} netns {own}"),
        format!("address add {}/24 dev eth0", host.address),
        "link set eth0 up".to_owned(),
    ] {
        ip(&line, Some(&host))?;
    }
    ip(&format!("link set host{number} master bridge up"), None)?;
    Ok(host)
}

/// Creates a network namespace on a temporary thread, and returns a handle that keeps it alive.
fn new_namespace() -> Result<OwnedFd> {
    let thread = thread::spawn(|| leave().and_then(|()| own_namespace()));
    thread.join().map_err(|_| anyhow!("a thread panicked"))?
}

/// Moves this thread to a new, empty network namespace.
fn leave() -> Result<()> {
    // SAFETY: only the network changes; descriptors and memory are shared as before.
    unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.context("creating a network namespace")
}

fn own_namespace() -> Result<OwnedFd> {
    Ok(File::open("/proc/thread-self/ns/net").context("this thread's network")?.into())
}

fn ip(line: &str, host: Option<&Host>) -> Result<()> {
    let mut command = Command::new("ip");
    command.args(line.split(' '));
    if let Some(host) = host {
        host.adopt(&mut command)?;
    }
    finish(command, None).with_context(|| format!("ip {line}"))
}

fn run(program: &str, arguments: &[&str], input: Option<&str>) -> Result<()> {
    let mut command = Command::new(program);
    command.args(arguments);
    finish(command, input).with_context(|| format!("{program} {}", arguments.join(" ")))
}

fn finish(mut command: Command, input: Option<&str>) -> Result<()> {
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let mut stdin = child.stdin.take().context("no standard input")?;
    stdin.write_all(input.unwrap_or_default().as_bytes())?;
    drop(stdin);
    let output = child.wait_with_output()?;
    if !output.status.success() {
        bail!("{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
