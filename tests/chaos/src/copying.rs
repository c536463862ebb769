//! This module measures a lane's latency during a full sync of its shards to a node that has restarted empty, and
//! compares it with the latency of an idle cluster.

use std::{path::PathBuf, thread, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use ringlane_perf::{
    cpu::{Cores, allowed_cores, pin},
    keyspace::{Shape, ValueSizes},
    latency::{Latencies, human_us},
    load::{self, Lifetimes, Pace, Plan, Target, Work},
    machine::Saved,
    probe::Probe,
    table::Table,
    zipf::Random,
};
use serde::Serialize;

use crate::{
    injector::FaultInjector,
    load::PATIENCE,
    nodes::{Cluster, PASSWORD, Setup},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of times that a node is restarted
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Number of keys to sync
    #[arg(long, default_value_t = 300_000)]
    keys: u64,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const ROUNDS_MAX: usize = 1000;
const NODES: usize = 3;
const QUIET: Duration = Duration::from_secs(5);

#[derive(Serialize)]
struct Figure {
    quiet_p99_9_us: f64,
    copying_p99_9_us: f64,
    realtime: bool,
}

pub fn run(setup: Setup, options: &Options) -> Result<()> {
    ensure!((1..=ROUNDS_MAX).contains(&options.rounds), "--rounds: 1 to {ROUNDS_MAX}");
    let cores = allowed_cores()?;
    let (first, last) = (*cores.first().context("no core")?, *cores.last().context("no core")?);
    // The measured lane has its own core. The other nodes and the threads of this tool share the last one.
    pin(&[last])?;
    let cores = vec![Cores(vec![first]), Cores(vec![last]), Cores(vec![last])];
    let setup = Setup { founders: NODES, cores, ..setup };
    let mut random = Random::new(1);
    let mut cluster = Cluster::new(setup, None, &mut random)?;
    let mut injector = FaultInjector::begin(&mut cluster, random, (0, 0))?;
    fill(injector.cluster, options.keys, last)?;

    let key = own_key(injector.cluster)?;
    let client = injector.cluster.client(0, PATIENCE);
    let probe = Probe::default();
    let (waits, realtime) = thread::scope(|scope| {
        let probing = scope.spawn(|| probe.run(client, &format!("GET {key}"), last));
        let waits = measure(&mut injector, &probe, options.rounds);
        probe.stop();
        (waits, probing.join())
    });
    let (quiet, copying) = waits?;
    let realtime = realtime.map_err(|_| anyhow!("the probe panicked"))??;
    ensure!(own_key(injector.cluster)? == key, "the shard that was asked for has moved");

    let mut table = Table::new(["GET, one each millisecond", "p50", "p99", "p99.9", "max"]);
    for (name, latencies) in [("quiet", &quiet), ("while copied", &copying)] {
        let at = |percent| human_us(latencies.percentile_us(percent));
        table.row([name.to_owned(), at(50.0), at(99.0), at(99.9), at(100.0)]);
    }
    let (quiet, copying) = (quiet.percentile_us(99.9), copying.percentile_us(99.9));
    let markdown = format!(
        "{} rounds, {} keys; the probe ran {} real-time priority\n\n{}\np99.9: {} more",
        options.rounds,
        options.keys,
        if realtime { "with" } else { "without" },
        table.markdown(),
        human_us((copying - quiet).max(0.0))
    );
    println!("{markdown}");
    let figure = Figure { quiet_p99_9_us: quiet, copying_p99_9_us: copying, realtime };
    match &options.json {
        Some(path) => Saved::new("chaos-copying", markdown, &figure)?.write(path),
        None => Ok(()),
    }
}

/// The probe's latencies while the cluster is idle, and while the last node syncs its replicas.
fn measure(
    injector: &mut FaultInjector<'_>,
    probe: &Probe,
    rounds: usize,
) -> Result<(Latencies, Latencies)> {
    let (mut quiet, mut copying) = (Latencies::default(), Latencies::default());
    for _ in 0..rounds {
        probe.take();
        injector.sleep(QUIET)?;
        quiet.add(&probe.take());
        injector.cluster.end(NODES - 1)?;
        probe.take();
        injector.cluster.start(NODES - 1)?;
        injector.wait_until_whole()?;
        copying.add(&probe.take());
    }
    Ok((quiet, copying))
}

/// Returns a key that the first node owns. It is the same key in each call, unless its shard has moved.
fn own_key(cluster: &Cluster) -> Result<String> {
    const TRIES: u32 = 10_000;
    let owners = cluster.owners()?;
    let endpoint = cluster.endpoints()[0];
    let is_own = |key: &String| owners.endpoints[owners.of(key.as_bytes())] == endpoint;
    let mut keys = (0..TRIES).map(|number| format!("probe:{number}"));
    keys.find(is_own).context("the first node owns nothing")
}

fn fill(cluster: &Cluster, keys: u64, core: usize) -> Result<()> {
    let plan = Plan {
        target: Target {
            cluster: true,
            password: Some(PASSWORD.to_owned()),
            ..Target::new(cluster.endpoints()[0])
        },
        shape: Shape { keys, key_bytes: 16, value_bytes: ValueSizes::between(100, 100) },
        work: Work::Preload,
        pace: Pace::Closed,
        lifetimes: Lifetimes::default(),
        connections: NODES,
        depth: 64,
        cores: vec![core],
        misses_allowed: false,
        seed: 1,
    };
    load::run(&plan, None, Some("loading"))?.check()
}
