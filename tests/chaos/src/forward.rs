//! This module compares the CPU time, over all nodes, of a request that must be forwarded with that of one sent to the
//! key's primary. The two paths are loaded alternately.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    cluster::Owners,
    cpu::allowed_cores,
    keyspace::{Shape, ValueSizes},
    load::{self, Lifetimes, Limit, Pace, Plan, Target, Work},
    machine::Saved,
    signals,
    table::{Table, median},
    zipf::{Popularity, Random},
};
use serde::Serialize;

use crate::{
    injector::FaultInjector,
    nodes::{Cluster, PASSWORD, Setup},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of rounds for each path
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Requests per round
    #[arg(long, default_value_t = 300_000)]
    operations: u64,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const ROUNDS_MAX: usize = 1000;
const NODES: usize = 3;
const KEYS: u64 = 100_000;
const CONNECTIONS: usize = 48;
const DEPTH: usize = 16;

/// CPU nanoseconds of all nodes for one request, round by round.
#[derive(Serialize)]
struct Figure {
    requests: &'static str,
    direct_ns: Vec<f64>,
    forwarded_ns: Vec<f64>,
    ratio: f64,
}

pub fn run(setup: Setup, options: &Options) -> Result<()> {
    ensure!((1..=ROUNDS_MAX).contains(&options.rounds), "--rounds: 1 to {ROUNDS_MAX}");
    let setup = Setup { founders: NODES, ..setup };
    let mut random = Random::new(1);
    let mut cluster = Cluster::new(setup, None, &mut random)?;
    FaultInjector::begin(&mut cluster, random, (0, 0))?;
    let direct = cluster.owners()?;
    ensure!(direct.endpoints.len() == NODES, "not every node owns keys: {:?}", direct.endpoints);
    let mut forwarded = direct.clone();
    forwarded.endpoints.rotate_left(1);
    load::run_at(&plan(&cluster, Work::Preload)?, direct.clone(), None, Some("loading"))?
        .check()?;
    let mut table = Table::new(["CPU of all nodes", "direct", "forwarded", "ratio"]);
    let mut figures = Vec::new();
    for (requests, read_share) in [("GET", 1.0), ("SET", 0.0)] {
        let limit = Limit::Operations(options.operations);
        let popularity = Popularity::Uniform;
        let work = Work::Mixed { read_share, popularity, limit, warm_up_seconds: 0.0 };
        let plan = plan(&cluster, work)?;
        let (mut direct_ns, mut forwarded_ns) = (Vec::new(), Vec::new());
        for _ in 0..options.rounds {
            signals::check()?;
            direct_ns.push(cost_ns(&cluster, &plan, &direct)?);
            forwarded_ns.push(cost_ns(&cluster, &plan, &forwarded)?);
        }
        let pairs = direct_ns.iter().zip(&forwarded_ns);
        let ratios: Vec<f64> = pairs.map(|(direct, forwarded)| forwarded / direct).collect();
        let ratio = median(&ratios).context("no rounds")?;
        let ns = |values: &[f64]| format!("{:.0} ns", median(values).unwrap_or(0.0));
        table.row([requests.to_owned(), ns(&direct_ns), ns(&forwarded_ns), format!("{ratio:.2}")]);
        figures.push(Figure { requests, direct_ns, forwarded_ns, ratio });
    }
    ensure!(cluster.owners()?.endpoints == direct.endpoints, "shards have moved meanwhile");
    let markdown = format!(
        "{} rounds of {} requests, {DEPTH} deep\n\n{}",
        options.rounds,
        options.operations,
        table.markdown()
    );
    println!("{markdown}");
    match &options.json {
        Some(path) => Saved::new("chaos-forward", markdown, &figures)?.write(path),
        None => Ok(()),
    }
}

fn plan(cluster: &Cluster, work: Work) -> Result<Plan> {
    Ok(Plan {
        target: Target {
            cluster: true,
            password: Some(PASSWORD.to_owned()),
            ..Target::new(cluster.endpoints()[0])
        },
        shape: Shape { keys: KEYS, key_bytes: 16, value_bytes: ValueSizes::between(32, 32) },
        work,
        pace: Pace::Closed,
        lifetimes: Lifetimes::default(),
        connections: CONNECTIONS,
        depth: DEPTH,
        cores: vec![*allowed_cores()?.last().context("no core")?],
        misses_allowed: false,
        seed: 1,
    })
}

fn cost_ns(cluster: &Cluster, plan: &Plan, owners: &Owners) -> Result<f64> {
    let before = cluster.cpu_time()?;
    let outcome = load::run_at(plan, owners.clone(), None, None)?;
    let used = cluster.cpu_time()?.saturating_sub(before);
    outcome.check()?;
    Ok(used.as_nanos() as f64 / outcome.operations as f64)
}
