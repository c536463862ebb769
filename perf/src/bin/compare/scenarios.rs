//! This module measures GET and SET at several connection counts and pipeline depths.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use ringlane_perf::{
    cpu::{Cores, CpuMeter},
    latency::human_us,
    load::{self, Lifetimes, Limit, Outcome, Pace, Plan, Target, Work},
    servers::Kind,
    table::{Table, median},
};
use serde::Serialize;

use crate::{BEFORE, Contender, Options, ratios::Ratios, rounds::Rounds};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Scenario {
    C50,
    C200,
    P16,
    P64,
    C1,
    #[value(name = "main-port-2", alias = "front2")]
    #[serde(rename = "main-port-2")]
    MainPort2,
    #[value(name = "lane-ports-2", alias = "doors2")]
    #[serde(rename = "lane-ports-2")]
    LanePorts2,
}

impl Scenario {
    pub const ALL: [Self; 7] =
        [Self::C50, Self::C200, Self::P16, Self::P64, Self::C1, Self::MainPort2, Self::LanePorts2];

    /// Connections, and requests in flight on each.
    fn load(self) -> (usize, usize) {
        match self {
            Self::C50 => (50, 1),
            Self::C200 => (200, 1),
            Self::P16 | Self::MainPort2 | Self::LanePorts2 => (50, 16),
            Self::P64 => (20, 64),
            Self::C1 => (1, 1),
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::C50 => "50 connections, no pipeline",
            Self::C200 => "200 connections, no pipeline",
            Self::P16 => "50 connections, 16 deep",
            Self::P64 => "20 connections, 64 deep",
            Self::C1 => "1 connection, no pipeline",
            Self::MainPort2 => {
                "50 connections, 16 deep: two lanes through the main port, against one lane"
            }
            Self::LanePorts2 => {
                "50 connections, 16 deep: two lanes through their lane ports (cluster client), against one lane"
            }
        }
    }

    /// Whether it sets Ringlane with two lanes against Ringlane with one.
    pub fn is_about_lanes(self) -> bool {
        matches!(self, Self::MainPort2 | Self::LanePorts2)
    }
}

/// What one contender did in one scenario, round by round.
#[derive(Clone, Debug, Default, Serialize)]
struct Series {
    per_second: Vec<f64>,
    server_cpu_ns: Vec<f64>,
    load_cpu_ns: Vec<f64>,
    p50_us: Vec<f64>,
    p99_us: Vec<f64>,
    p99_9_us: Vec<f64>,
    max_us: Vec<f64>,
}

impl Series {
    fn push(&mut self, outcome: &Outcome) -> Result<()> {
        self.per_second.push(outcome.per_second);
        self.server_cpu_ns.push(outcome.server_cpu_ns.context("nothing was answered")?);
        self.load_cpu_ns.push(outcome.load_cpu_ns.context("nothing was answered")?);
        self.p50_us.push(outcome.all.p50_us);
        self.p99_us.push(outcome.all.p99_us);
        self.p99_9_us.push(outcome.all.p99_9_us);
        self.max_us.push(outcome.all.max_us);
        Ok(())
    }
}

#[derive(Serialize)]
pub struct ScenarioResult {
    scenario: Scenario,
    title: &'static str,
    series: BTreeMap<String, Series>,
    /// CPU time counts from when a thread gets its core, not from when it is woken.
    by_task_clock: bool,
    #[serde(flatten)]
    ratios: Ratios,
}

impl ScenarioResult {
    /// A second lane may share its core with the load, so all servers of such a scenario are measured by the task clock.
    pub fn new(options: &Options, scenario: Scenario) -> Self {
        Self {
            scenario,
            title: scenario.title(),
            series: BTreeMap::new(),
            by_task_clock: (scenario.is_about_lanes() || options.two_lanes)
                && !options.process_clock
                && has_task_clock(),
            ratios: Ratios::default(),
        }
    }

    /// Whether no server has taken part.
    pub fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// Adds the rounds of one start of the servers.
    pub fn measure(
        &mut self,
        options: &Options,
        contenders: &[Contender],
        cores: &Cores,
    ) -> Result<()> {
        let scenario = self.scenario;
        let takes_part = |one: &&Contender| {
            if scenario.is_about_lanes() {
                one.server.kind() == Kind::Ringlane && !one.name.starts_with(BEFORE)
            } else {
                one.is_compared(options)
            }
        };
        self.ratios.begin_start();
        while let Some(round) = self.ratios.next_round(Rounds::new(options)) {
            for contender in contenders.iter().filter(takes_part) {
                let Contender { name, server, lanes } = contender;
                let limit =
                    options.operations.map_or(Limit::Seconds(options.seconds), Limit::Operations);
                let work = Work::Mixed {
                    read_share: options.traffic.reads,
                    popularity: options.traffic.distribution,
                    limit,
                    warm_up_seconds: (options.seconds / 8.0).min(0.5),
                };
                let mut plan = plan(options, contender, cores, work, scenario.load());
                plan.target.cluster = scenario == Scenario::LanePorts2 && *lanes == 2;
                plan.seed = round as u64;
                let meter = if self.by_task_clock {
                    CpuMeter::of_shared_core(server.pid())?
                } else {
                    server.meter()?
                };
                let title = format!("{scenario:?} round {round}, {name}");
                let outcome = load::run(&plan, Some(meter), Some(&title))
                    .and_then(|outcome| outcome.check().map(|()| outcome))
                    .with_context(|| format!("{title}; its log ends:\n{}", server.log_tail()))?;
                self.series.entry(name.clone()).or_default().push(&outcome)?;
            }
            let cpu_ns =
                self.series.iter().map(|(name, one)| (name.as_str(), &one.server_cpu_ns[..]));
            self.ratios.update(&cpu_ns.collect());
        }
        if self.is_empty() {
            eprintln!("{scenario:?}: skipped, because no suitable server was found");
        }
        Ok(())
    }

    pub fn describe(&self) -> String {
        let mut table = Table::new([
            "server",
            "ops/s",
            "CPU ns/op",
            &self.ratios.title(),
            "range",
            "p50",
            "p99",
            "p99.9",
            "max",
            "load CPU ns/op",
        ]);
        for (name, series) in &self.series {
            let of = |values: &[f64]| median(values).unwrap_or(f64::NAN);
            let [ratio, range] = self.ratios.cells(name);
            table.row([
                name.clone(),
                format!("{:.0}", of(&series.per_second)),
                format!("{:.0}", of(&series.server_cpu_ns)),
                ratio,
                range,
                human_us(of(&series.p50_us)),
                human_us(of(&series.p99_us)),
                human_us(of(&series.p99_9_us)),
                human_us(of(&series.max_us)),
                format!("{:.0}", of(&series.load_cpu_ns)),
            ]);
        }
        let clock = if self.by_task_clock { " CPU time is by the task clock." } else { "" };
        let rounds = self.ratios.rounds();
        format!("### {}\n\n{}\nMedians of {rounds} rounds.{clock}\n", self.title, table.markdown())
    }
}

/// Whether this process may read task clocks; if not, it warns.
pub fn has_task_clock() -> bool {
    let warn = |error: &anyhow::Error| {
        eprintln!(
            "warning: {error:#}: a lane on the load's core is charged with a part of the load's time \
             (sysctl kernel.perf_event_paranoid=2 helps)"
        );
    };
    CpuMeter::of_shared_core(std::process::id()).inspect_err(warn).is_ok()
}

fn plan(
    options: &Options,
    contender: &Contender,
    cores: &Cores,
    work: Work,
    load: (usize, usize),
) -> Plan {
    Plan {
        target: Target {
            protocol: contender.server.kind().protocol(),
            ..Target::new(contender.server.address)
        },
        shape: options.shape(),
        work,
        pace: Pace::Closed,
        lifetimes: Lifetimes::default(),
        connections: load.0.max(cores.0.len()),
        depth: load.1,
        cores: cores.0.clone(),
        misses_allowed: false,
        seed: 1,
    }
}

/// Sets every key once.
pub fn preload(options: &Options, contender: &Contender, cores: &Cores) -> Result<()> {
    let title = format!("{}: loading", contender.name);
    let plan = plan(options, contender, cores, Work::Preload, (8, 64));
    let outcome = load::run(&plan, None, Some(&title))?;
    outcome.check().with_context(|| title)
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn released_names_are_aliases() {
        for (old, new) in [("front2", "main-port-2"), ("doors2", "lane-ports-2")] {
            assert_eq!(
                Scenario::from_str(old, false).unwrap(),
                Scenario::from_str(new, false).unwrap()
            );
        }
    }
}
