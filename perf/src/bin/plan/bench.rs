//! This module starts servers, sends them requests, and measures what a request uses.

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::Reply,
    groups::{Group, setup},
    keyspace::{Shape, ValueSizes},
    load::{self, Lifetimes, Limit, Pace, Plan, Target, Work},
    servers::{Kind, Server, Setup},
    signals,
    table::median,
    zipf::Popularity,
};

/// The `maxmemory` of every server. Each workload writes enough to fill the replication logs, which take up to a sixteenth.
pub const NODE_BYTES: u64 = 512 << 20;

const CONNECTIONS: usize = 48;
const HOUR_MS: u64 = 3_600_000;

/// How often a condition is checked, and for how long.
const POLL: Duration = Duration::from_millis(25);
const PATIENCE: Duration = Duration::from_secs(60);

pub struct Bench {
    pub binary: PathBuf,
    pub server_core: usize,
    pub load_core: usize,
    pub rounds: u8,
    pub seconds: f64,
}

/// The requests of one measurement.
#[derive(Clone, Copy)]
pub struct Requests {
    pub items: u64,
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub expire: bool,
    pub write_share: f64,
    pub depth: usize,
    /// The server at whose main port they arrive. With None, each goes to the lane of its key.
    pub main_port: Option<usize>,
    /// Requests per second. With None, the servers get as many as they can take.
    pub rate: Option<f64>,
}

/// What one request uses.
#[derive(Clone, Copy)]
pub struct Usage {
    /// The CPU time of all servers, and of the first half: the primary of three nodes, or the first of two regions.
    pub cpu_ns: f64,
    pub first_cpu_ns: f64,
    pub network_bytes: f64,
    /// The length of the run divided by its requests.
    pub wall_ns: f64,
}

impl Bench {
    /// Starts a cluster, or a standalone server if there is one node.
    pub fn start(&self, nodes: usize, lanes: usize, arguments: &str) -> Result<Group> {
        let arguments = format!("--maxmemory {NODE_BYTES} {arguments}");
        let setup =
            Setup { lanes, ..setup(Kind::Ringlane, &self.binary, &[self.server_core], &arguments) };
        if nodes > 1 {
            return Group::cluster_of(nodes, setup);
        }
        Ok(Group { servers: vec![Server::start(&setup)?] })
    }

    /// Starts two regions that copy all keys to each other.
    pub fn start_regions(&self, nodes: usize) -> Result<Group> {
        let (mut east, mut west) =
            (self.start(nodes, 1, "--region east")?, self.start(nodes, 1, "--region west")?);
        set_class(&east, "copy")?;
        set_class(&west, "copy")?;
        for (own, name, other) in [(&east, "west", &west), (&west, "east", &east)] {
            let address = other.servers[0].address;
            own.servers[0].client()?.command(&format!("REGION ADD {name} redis://{address}"))?;
        }
        for region in [&east, &west] {
            let mut client = region.servers[0].client()?;
            wait_until("the regions are linked", || {
                Ok(mentions(&client.command("REGION STATUS")?, b"up"))
            })?;
        }
        east.servers.append(&mut west.servers);
        Ok(east)
    }

    /// Stores every item.
    pub fn fill(&self, group: &Group, requests: Requests) -> Result<()> {
        self.send(
            group,
            Requests { depth: 16, main_port: None, rate: None, ..requests },
            Work::Preload,
        )?;
        Ok(())
    }

    /// Measures several kinds of requests in turn, so that a change of the machine's speed affects them alike.
    pub fn measure(&self, runs: &[(&Group, Requests)]) -> Result<Vec<Usage>> {
        let mut rounds = vec![Vec::new(); runs.len()];
        for _ in 0..self.rounds {
            for ((group, requests), usages) in runs.iter().zip(&mut rounds) {
                usages.push(self.round(group, *requests)?);
            }
        }
        let medians = rounds.iter().map(|usages| {
            let of = |field: fn(&Usage) -> f64| {
                median(&usages.iter().map(field).collect::<Vec<_>>())
                    .expect("there is at least one round")
            };
            Usage {
                cpu_ns: of(|it| it.cpu_ns),
                first_cpu_ns: of(|it| it.first_cpu_ns),
                network_bytes: of(|it| it.network_bytes),
                wall_ns: of(|it| it.wall_ns),
            }
        });
        Ok(medians.collect())
    }

    fn round(&self, group: &Group, requests: Requests) -> Result<Usage> {
        // Opening the connections would weigh too much in a short run at a low rate.
        let seconds = if requests.rate.is_some() { 2.0 * self.seconds } else { self.seconds };
        let work = Work::Mixed {
            read_share: 1.0 - requests.write_share,
            popularity: Popularity::Uniform,
            limit: Limit::Seconds(seconds),
            warm_up_seconds: 0.0,
        };
        let first_half = &group.servers[..group.servers.len() / 2];
        let first = || first_half.iter().map(|it| it.meter()?.read()).sum::<Result<Duration>>();
        let (cpu, first_cpu, bytes) = (group.cpu_time()?, first()?, loopback_bytes()?);
        let count = self.send(group, requests, work)?.max(1) as f64;
        Ok(Usage {
            cpu_ns: group.cpu_time()?.saturating_sub(cpu).as_nanos() as f64 / count,
            first_cpu_ns: first()?.saturating_sub(first_cpu).as_nanos() as f64 / count,
            network_bytes: (loopback_bytes()? - bytes) / count,
            wall_ns: seconds * 1e9 / count,
        })
    }

    /// Returns the number of requests, once replicas and regions have caught up with them.
    fn send(&self, group: &Group, requests: Requests, work: Work) -> Result<u64> {
        let Requests { items, key_bytes, value_bytes, expire, depth, main_port, rate, .. } =
            requests;
        let address = group.servers[main_port.unwrap_or(0)].address;
        let plan = Plan {
            target: Target { cluster: main_port.is_none(), ..Target::new(address) },
            shape: Shape {
                keys: items,
                key_bytes,
                value_bytes: ValueSizes::between(value_bytes, value_bytes),
            },
            work,
            pace: rate.map_or(Pace::Closed, |per_second| Pace::Open { per_second, poisson: true }),
            lifetimes: if expire {
                Lifetimes { min_ms: HOUR_MS, max_ms: 24 * HOUR_MS }
            } else {
                Lifetimes::default()
            },
            connections: CONNECTIONS,
            depth,
            cores: vec![self.load_core],
            misses_allowed: false,
            seed: 1,
        };
        let outcome = load::run(&plan, None, None)?;
        outcome.check()?;
        let mut before = group.cpu_time()?;
        wait_until("the servers are idle", || {
            let now = group.cpu_time()?;
            Ok(now.saturating_sub(std::mem::replace(&mut before, now)) < POLL / 3)
        })?;
        Ok(outcome.latencies.count())
    }
}

/// Puts the keys of the load generator into a class with this option `regions`.
pub fn set_class(group: &Group, mode: &str) -> Result<()> {
    group.servers[0].client()?.command(&format!("CLASS SET all key: regions {mode}"))?;
    Ok(())
}

fn wait_until(what: &str, mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    loop {
        thread::sleep(POLL);
        if is_so()? {
            return Ok(());
        }
        signals::check()?;
        ensure!(began.elapsed() < PATIENCE, "gave up waiting until {what}");
    }
}

fn mentions(reply: &Reply, word: &[u8]) -> bool {
    matches!(reply, Reply::Text(text) if text == word)
        || matches!(reply, Reply::Array(items) if items.iter().any(|item| mentions(item, word)))
}

/// The bytes that the loopback interface has carried, with their TCP and IP headers.
fn loopback_bytes() -> Result<f64> {
    let text = fs::read_to_string("/proc/net/dev")?;
    let counters = text.lines().find_map(|line| line.trim_start().strip_prefix("lo:"));
    counters
        .and_then(|it| it.split_whitespace().next()?.parse().ok())
        .context("/proc/net/dev has no loopback")
}
