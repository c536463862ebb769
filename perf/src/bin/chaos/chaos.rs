//! This module is the default job. It puts a cluster under load through every kind of fault, in an order that the seed
//! determines.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use ringlane_perf::{signals, zipf::Random};

use crate::{
    faults::{Fault, FaultInjector, MAXMEMORY},
    history::Level,
    load::LevelChoice,
    network::Network,
    nodes::{Cluster, Setup},
    rounds::{Clients, Findings},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of nodes that bootstrap the cluster; three more join and leave
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Repeat rounds for this many minutes [default: one round]
    #[arg(long)]
    minutes: Option<f64>,
    /// Seed for the order, targets and duration of the faults [default: a new one each time]
    #[arg(long)]
    seed: Option<u64>,
    /// Give each node a journal with appendfsync always, and also kill all nodes at once
    #[arg(long)]
    journal: bool,
}

const NODES_MAX: usize = 9;
const GUESTS: usize = 3;
/// How long a node or a link is gone.
const AWAY_MS: (u64, u64) = (300, 8000);
/// Of a violation.
const LINES_SHOWN: usize = 20;
const CLIENTS: Clients = Clients {
    kinds: &[
        (Level::Async, LevelChoice::Once),
        (Level::Quorum, LevelChoice::Once),
        (Level::Strong, LevelChoice::Once),
        (Level::Strong, LevelChoice::Each),
    ],
    pause: Duration::from_millis(5),
    realtime: false,
    locks: true,
};

pub fn run(setup: Setup, options: &Options) -> Result<()> {
    ensure!(
        (3..=NODES_MAX).contains(&options.nodes),
        "--nodes must be between 3 and {NODES_MAX}; a smaller cluster cannot survive losing a node"
    );
    let seed = options.seed.unwrap_or_else(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |since| since.as_secs())
    });
    let network = Network::new(options.nodes + GUESTS).inspect_err(|error| {
        eprintln!("links are not cut, since this machine does not allow it: {error:#}");
    });
    println!("seed {seed}, {} nodes", options.nodes);
    // Only the keys that fill the nodes expire, so no acknowledged write may be evicted or refused.
    let mut settings =
        vec![("maxmemory", MAXMEMORY.to_string()), ("maxmemory-policy", "volatile-lru".to_owned())];
    if options.journal {
        settings.extend([("appendonly", "yes".to_owned()), ("appendfsync", "always".to_owned())]);
    }
    let setup = Setup { founders: options.nodes, guests: GUESTS, settings, ..setup };
    let mut random = Random::new(seed);
    let mut cluster = Cluster::new(setup, network.ok(), &mut random)?;
    let mut findings = Findings::default();
    let result = rounds(&mut cluster, random, options, &mut findings);
    println!("\n{}", findings.describe());
    let Err(error) = result else { return Ok(()) };
    if signals::stopping() {
        return Err(error);
    }
    // What clients saw of one key may be thousands of lines.
    let (directory, text) = (cluster.keep_directory(), format!("{error:#}"));
    fs::write(directory.join("violation"), &text)?;
    let shown: Vec<&str> = text.lines().take(LINES_SHOWN).collect();
    let directory = directory.display();
    bail!("seed {seed}: {}\nfull report and node logs: {directory}", shown.join("\n"))
}

fn rounds(
    cluster: &mut Cluster,
    random: Random,
    options: &Options,
    findings: &mut Findings,
) -> Result<()> {
    let until = Instant::now() + Duration::from_secs_f64(options.minutes.unwrap_or(0.0) * 60.0);
    let mut injector = FaultInjector::begin(cluster, random, AWAY_MS)?;
    loop {
        let mut faults = Fault::all(injector.cluster.has_network());
        faults.extend(options.journal.then_some(Fault::KillAll));
        shuffle(&mut faults, &mut injector.random);
        findings.round(&mut injector, CLIENTS, &faults)?;
        let peak = injector.cluster.resident_peak()?;
        ensure!(
            peak <= MAXMEMORY / 100 * 105,
            "a node reached {peak} resident bytes, with maxmemory {MAXMEMORY}"
        );
        if Instant::now() >= until {
            return Ok(());
        }
    }
}

fn shuffle(faults: &mut [Fault], random: &mut Random) {
    for last in (1..faults.len()).rev() {
        faults.swap(last, random.below(last as u64 + 1) as usize);
    }
}
