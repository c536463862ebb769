//! This module is the default job. It puts a cluster under load through faults and planned work, in an order that the
//! seed determines. It checks nothing that depends on the machine's speed.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ringlane_perf::zipf::Random;

use crate::{
    faults::Fault,
    injector::FaultInjector,
    load::{Clients, PATIENCE},
    network::Network,
    nodes::{Cluster, Setup},
    rounds::{Findings, Spacing},
    variant::{Choices, MAXMEMORY, Variant},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of nodes that bootstrap the cluster; three more join and leave
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Number of replicas of each shard, including its primary
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=3))]
    copies: u8,
    /// Repeat rounds for this many minutes [default: one round]
    #[arg(long)]
    minutes: Option<f64>,
    /// Seed for the order, targets and duration of the faults [default: a new one each time]
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    choices: Choices,
    /// The faults of a round, in order and separated by commas [default: chosen by the seed]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
}

const NODES_MAX: usize = 9;
const GUESTS: usize = 3;
/// The minimum and maximum time for which a node or a link stays down.
const AWAY_MS: (u64, u64) = (300, 8000);
const CLIENTS: Clients = Clients { patience: PATIENCE, realtime: false };

pub fn run(setup: Setup, options: &Options) -> Result<()> {
    ensure!(
        (3..=NODES_MAX).contains(&options.nodes),
        "--nodes must be between 3 and {NODES_MAX}; a smaller cluster cannot survive losing a node"
    );
    ensure!(
        options.choices.journal || !options.faults.contains(&Fault::KillAll),
        "the fault kill-all needs --journal, because the nodes would lose all keys"
    );
    let seed = options.seed.unwrap_or_else(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |since| since.as_secs())
    });
    let network = Network::new(options.nodes + GUESTS).inspect_err(|error| {
        eprintln!("links are not cut, since this machine does not allow it: {error:#}");
    });
    let variant = options.choices.complete(seed);
    let title =
        format!("seed {seed}, {} nodes, --copies {} {variant}", options.nodes, options.copies);
    println!("{title}");
    let mut settings = variant.settings();
    settings.push(("copies", options.copies.to_string()));
    let setup = Setup { founders: options.nodes, guests: GUESTS, settings, ..setup };
    let mut random = Random::new(seed);
    let mut cluster = Cluster::new(setup, network.ok(), &mut random)?;
    let mut findings = Findings::default();
    let result = rounds(&mut cluster, random, options, variant, &mut findings);
    println!("\n{}", findings.describe());
    findings.verdict(result).context(title).map_err(|error| cluster.keep_evidence(error))
}

fn rounds(
    cluster: &mut Cluster,
    random: Random,
    options: &Options,
    variant: Variant,
    findings: &mut Findings,
) -> Result<()> {
    let until = Instant::now() + Duration::from_secs_f64(options.minutes.unwrap_or(0.0) * 60.0);
    let has_network = cluster.has_network();
    let mut injector = FaultInjector::begin(cluster, random, AWAY_MS)?;
    loop {
        let mut faults = options.faults.clone();
        if faults.is_empty() {
            faults =
                Fault::round(options.nodes, has_network, variant.has_journal, &mut injector.random);
        }
        findings.round(&mut injector, CLIENTS, &faults, Spacing::Overlapping)?;
        let peak = injector.cluster.resident_peak()?;
        ensure!(
            peak <= MAXMEMORY / 100 * 105,
            "a node reached {peak} resident bytes, with maxmemory {MAXMEMORY}"
        );
        if Instant::now() >= until || !findings.violations.is_empty() {
            return Ok(());
        }
    }
}
