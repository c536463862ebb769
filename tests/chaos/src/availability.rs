//! This module measures what each kind of failure and planned work costs the clients of the other nodes, on a full cache.
//! It fails if they are not served again within three times `failure-timeout`, so it needs a quiet machine.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use ringlane_perf::{
    client::Reply, latency::human_us, machine::Saved, signals, table::Table, zipf::Random,
};
use serde::Serialize;

use crate::{
    faults::Fault,
    history::Level,
    injector::FaultInjector,
    load::{Clients, PATIENCE},
    nodes::{Cluster, Setup},
    outages::Outage,
    rounds::{Findings, Spacing},
    variant::{Choices, Io, Layout, Variant, name},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Number of rounds in each layout [default: 1 for availability, otherwise 10]
    #[arg(long)]
    rounds: Option<usize>,
    #[command(flatten)]
    choices: Choices,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const ROUNDS_MAX: usize = 10_000;
const NODES: usize = 3;
/// The longest outage that passes, as a multiple of `failure-timeout`.
const FAILURE_TIMEOUTS_MAX: u32 = 3;
/// A failed node returns, and a client gives up, this long after that limit, so that neither can end an outage in time.
const MARGIN: Duration = Duration::from_secs(1);
/// The seconds of a year that an availability of 99.99% leaves.
const BUDGET_SECONDS: f64 = 365.0 * 86_400.0 * 0.0001;

/// Which events are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    All,
    Kills,
    Restarts,
}

impl Scope {
    fn faults(self, layout: Layout) -> Vec<Fault> {
        let (kills, pauses) = match layout {
            Layout::Spread => (
                vec![Fault::KillFollower, Fault::KillLeader],
                vec![Fault::PauseFollower, Fault::PauseLeader],
            ),
            Layout::Single => (
                vec![Fault::KillPrimary, Fault::KillReplica, Fault::KillLeader],
                vec![Fault::PausePrimary, Fault::PauseReplica, Fault::PauseLeader],
            ),
        };
        let faults = match self {
            Self::All => [Fault::planned_work(NODES), kills, pauses].concat(),
            Self::Kills => kills,
            Self::Restarts => vec![Fault::Restart],
        };
        [vec![Fault::Fill], faults].concat()
    }

    fn tool(self) -> &'static str {
        match self {
            Self::All => "chaos-availability",
            Self::Kills => "chaos-outage",
            Self::Restarts => "chaos-handover",
        }
    }
}

/// The events of one kind in one layout. Each list has a value for each event.
#[derive(Serialize)]
struct Figure {
    layout: String,
    fault: &'static str,
    /// The longest outages, in ascending order.
    waits_us: Vec<f64>,
    unavailable_seconds: Vec<f64>,
    unavailable_shares: Vec<f64>,
    /// How many such events fit into 99.99%, or none if they cost nothing.
    events_per_year: Option<u64>,
}

impl Figure {
    fn new(layout: Layout, fault: Fault, outages: &[&Outage]) -> Self {
        let each =
            |value: fn(&Outage) -> f64| outages.iter().map(|it| value(it)).collect::<Vec<_>>();
        let mut waits_us = each(|outage| outage.longest().as_micros() as f64);
        waits_us.sort_by(f64::total_cmp);
        let unavailable_seconds = each(|outage| outage.unavailable.as_secs_f64());
        let seconds = mean(&unavailable_seconds);
        Self {
            layout: name(&layout),
            fault: fault.name(),
            waits_us,
            unavailable_seconds,
            unavailable_shares: each(|outage| outage.share),
            events_per_year: (seconds > 0.0).then(|| (BUDGET_SECONDS / seconds) as u64),
        }
    }

    fn row(&self) -> [String; 6] {
        let waits = &self.waits_us;
        let at = |percent: usize| human_us(waits[(waits.len() * percent).div_ceil(100) - 1]);
        [
            format!("{}: {}", self.layout, self.fault),
            at(50),
            at(99),
            at(100),
            format!("{:.3} s", mean(&self.unavailable_seconds)),
            self.events_per_year.map_or("any number".to_owned(), |count| count.to_string()),
        ]
    }
}

pub fn run(setup: &Setup, scope: Scope, options: &Options) -> Result<()> {
    let rounds = options.rounds.unwrap_or(if scope == Scope::All { 1 } else { 10 });
    ensure!((1..=ROUNDS_MAX).contains(&rounds), "--rounds: 1 to {ROUNDS_MAX}");
    let Choices { layout, journal: has_journal, io, .. } = options.choices;
    let layouts = match layout {
        None if scope == Scope::All => vec![Layout::Spread, Layout::Single],
        layout => vec![layout.unwrap_or(Layout::Spread)],
    };
    let (mut figures, mut errors) = (Vec::new(), Vec::new());
    for layout in layouts {
        signals::check()?;
        let variant = Variant { layout, has_journal, io: io.unwrap_or(Io::Auto) };
        println!("{NODES} nodes, {variant}");
        let setup =
            Setup { founders: NODES, guests: 1, settings: variant.settings(), ..setup.clone() };
        let mut cluster = Cluster::new(setup, None, &mut Random::new(1))?;
        let mut findings = Findings::default();
        let result = measure(&mut cluster, &scope.faults(layout), rounds, &mut findings);
        println!("\n{}\n{}\n", describe_events(&findings), findings.describe());
        if let Err(error) = findings.verdict(result).context(variant) {
            errors.push(cluster.keep_evidence(error).to_string());
        }
        let measured = findings.by_fault().into_iter().filter(|(fault, _)| is_measured(*fault));
        figures.extend(measured.map(|(fault, outages)| Figure::new(layout, fault, &outages)));
    }
    let mut table = Table::new([
        "longest wait at other nodes",
        "p50",
        "p99",
        "max",
        "unavailable per event",
        "events a year within 99.99%",
    ]);
    for figure in &figures {
        table.row(figure.row());
    }
    let markdown = format!("rounds in each layout: {rounds}\n\n{}", table.markdown());
    println!("{markdown}");
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    match &options.json {
        Some(path) => Saved::new(scope.tool(), markdown, &figures)?.write(path),
        None => Ok(()),
    }
}

fn measure(
    cluster: &mut Cluster,
    faults: &[Fault],
    rounds: usize,
    findings: &mut Findings,
) -> Result<()> {
    let mut injector = FaultInjector::begin(cluster, Random::new(1), (0, 0))?;
    let limit = failure_timeout(injector.cluster)? * FAILURE_TIMEOUTS_MAX;
    let away = limit + MARGIN;
    injector.away_ms = (away.as_millis() as u64, away.as_millis() as u64);
    // The clients share the cores with the nodes, and must not be queued behind them.
    let clients = Clients { patience: away, realtime: true };
    for _ in 0..rounds {
        findings.round(&mut injector, clients, faults, Spacing::Apart)?;
    }
    let mut late = Vec::new();
    for (event, outage) in &findings.outages {
        for level in Level::ALL.into_iter().filter(|level| outage.longest_at(*level) > limit) {
            let (event, waited) = (event.describe(), outage.longest_at(level));
            late.push(format!("{event}: {} clients waited {waited:.2?}", level.name()));
        }
    }
    ensure!(
        late.is_empty(),
        "clients of other nodes were not served again within {limit:?}:\n{}",
        late.join("\n")
    );
    Ok(())
}

fn failure_timeout(cluster: &Cluster) -> Result<Duration> {
    let reply = cluster.client(0, PATIENCE)?.command("CONFIG GET failure-timeout")?;
    let Reply::Array(pair) = &reply else { bail!("CONFIG GET was answered {reply:?}") };
    let ms = pair.get(1).and_then(Reply::text).context("the server has no failure-timeout")?;
    Ok(Duration::from_millis(ms.parse()?))
}

/// Whether the fault is a subject of this job, and not just its preparation.
fn is_measured(fault: Fault) -> bool {
    !matches!(fault, Fault::Idle | Fault::Fill)
}

fn describe_events(findings: &Findings) -> String {
    let mut head = vec!["longest outage at other nodes"];
    head.extend(Level::ALL.map(Level::name));
    head.extend(["event lasted", "requests failed or over 1 s", "unavailable"]);
    let mut table = Table::new(head);
    for (event, outage) in findings.outages.iter().filter(|(event, _)| is_measured(event.fault)) {
        let mut row = vec![event.describe()];
        row.extend(Level::ALL.map(|level| human_us(outage.longest_at(level).as_micros() as f64)));
        row.extend([
            format!("{:.1} s", (event.during.end - event.during.start) as f64 / 1e9),
            format!("{:.2}%", 100.0 * outage.share),
            format!("{:.3} s", outage.unavailable.as_secs_f64()),
        ]);
        table.row(row);
    }
    table.markdown()
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_of_a_year_is_divided_by_the_mean_cost_of_an_event() {
        let per_year = |seconds: [u64; 2]| {
            let [first, second] = seconds.map(|seconds| {
                let mut outage = Outage::default();
                outage.unavailable = Duration::from_secs(seconds);
                outage
            });
            Figure::new(Layout::Single, Fault::KillPrimary, &[&first, &second]).events_per_year
        };
        assert_eq!(per_year([1, 3]), Some(1576));
        assert_eq!(per_year([0, 0]), None);
    }
}
