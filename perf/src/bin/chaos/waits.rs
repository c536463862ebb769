//! This module measures how long clients of other nodes wait in two cases: when a node is killed, and when a node is
//! stopped with SIGTERM, hands its shards over, and restarts.

use std::{path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use ringlane_perf::{latency::human_us, machine::Saved, table::Table, zipf::Random};
use serde::Serialize;

use crate::{
    faults::{Fault, FaultInjector},
    history::Level,
    load::LevelChoice,
    nodes::{Cluster, Setup},
    rounds::{Clients, Findings},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of rounds
    #[arg(long, default_value_t = 10)]
    rounds: usize,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const ROUNDS_MAX: usize = 10_000;
const NODES: usize = 3;
/// A node that is killed comes back when others have long taken over.
const AWAY_MS: (u64, u64) = (7000, 7000);
/// Few and quick: the nodes share the cores with them.
const CLIENTS: Clients = Clients {
    kinds: &[(Level::Async, LevelChoice::Once), (Level::Strong, LevelChoice::Once)],
    pause: Duration::from_millis(1),
    realtime: true,
    locks: false,
};

/// A fault, and how long clients may wait for it.
#[derive(Clone, Copy, Debug)]
struct Goal {
    fault: Fault,
    p99_ms: f64,
}

#[derive(Serialize)]
struct Figure {
    fault: &'static str,
    waits_us: Vec<f64>,
    goal_p99_ms: f64,
}

pub fn outage(setup: Setup, options: &Options) -> Result<()> {
    let goals = [
        Goal { fault: Fault::Kill { leader: false, wiped: false }, p99_ms: 3500.0 },
        Goal { fault: Fault::Kill { leader: true, wiped: false }, p99_ms: 5000.0 },
    ];
    measure("chaos-outage", setup, options, &goals)
}

pub fn handover(setup: Setup, options: &Options) -> Result<()> {
    let goals = [Goal { fault: Fault::Restart, p99_ms: 50.0 }];
    measure("chaos-handover", setup, options, &goals)
}

fn measure(name: &str, setup: Setup, options: &Options, goals: &[Goal]) -> Result<()> {
    ensure!((1..=ROUNDS_MAX).contains(&options.rounds), "--rounds: 1 to {ROUNDS_MAX}");
    let setup = Setup { founders: NODES, guests: 0, ..setup };
    let mut random = Random::new(1);
    let mut cluster = Cluster::new(setup, None, &mut random)?;
    let mut injector = FaultInjector::begin(&mut cluster, random, AWAY_MS)?;
    let mut findings = Findings::default();
    let faults: Vec<Fault> = goals.iter().map(|goal| goal.fault).collect();
    for _ in 0..options.rounds {
        findings.round(&mut injector, CLIENTS, &faults)?;
    }
    let mut table = Table::new(["longest wait at other nodes", "p50", "p99", "max", "p99 wanted"]);
    let mut figures = Vec::new();
    for goal in goals {
        let mut waits = findings.waits_us.get(&goal.fault).cloned().unwrap_or_default();
        waits.sort_by(f64::total_cmp);
        let at = |percent: usize| human_us(waits[(waits.len() * percent).div_ceil(100) - 1]);
        table.row([
            goal.fault.name().to_owned(),
            at(50),
            at(99),
            at(100),
            human_us(goal.p99_ms * 1000.0),
        ]);
        let fault = goal.fault.name();
        figures.push(Figure { fault, waits_us: waits, goal_p99_ms: goal.p99_ms });
    }
    let markdown =
        format!("{} rounds\n\n{}\n{}", options.rounds, table.markdown(), findings.describe());
    println!("{markdown}");
    match &options.json {
        Some(path) => Saved::new(name, markdown, &figures)?.write(path),
        None => Ok(()),
    }
}
