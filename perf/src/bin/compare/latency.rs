//! This module measures the latency at rates that double from nearly idle until no server keeps up.

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    cpu::allowed_cores,
    latency::human_us,
    load::{self, Lifetimes, Limit, Outcome, Pace, Plan, Target, Work},
    machine::{Machine, Saved},
    servers::{Kind, Server, Setup},
    svg::{self, Line, Plot, Scale},
    table::{Table, median},
};
use serde::Serialize;

use crate::{Contender, Options};

const FIRST_RATE: f64 = 1000.0;
const CONNECTIONS: usize = 50;
/// The most requests that a connection has under way.
const DEPTH: usize = 64;
/// Lanes that have been idle need a moment to adapt to the rate.
const WARM_UP_SECONDS: f64 = 0.5;
/// A server has not kept up if half of its replies take longer.
const SATURATED_US: f64 = 20_000.0;

#[derive(Serialize)]
struct Point {
    per_second: f64,
    p50_us: f64,
    p99_us: f64,
}

#[derive(Serialize)]
struct Curve {
    name: String,
    points: Vec<Point>,
    #[serde(skip)]
    server: Server,
}

pub fn run(options: &Options) -> Result<()> {
    let mut cores = allowed_cores()?;
    let load_cores =
        options.load_cores.clone().map_or_else(|| cores[cores.len() - 1..].to_vec(), |it| it.0);
    cores.retain(|core| !load_cores.contains(core));
    let cores = options.server_cores.clone().map_or(cores, |it| it.0);
    ensure!(!cores.is_empty(), "the servers need a core besides those of the load");
    let send = |server: &Server, work, pace| -> Result<Outcome> {
        let plan = Plan {
            target: Target { protocol: server.kind().protocol(), ..Target::new(server.address) },
            shape: options.shape(),
            work,
            pace,
            lifetimes: Lifetimes::default(),
            connections: CONNECTIONS,
            depth: DEPTH,
            cores: load_cores.clone(),
            misses_allowed: false,
            seed: 1,
        };
        let outcome = load::run(&plan, None, None)?;
        outcome.check().map(|()| outcome)
    };
    let mut curves = start(options, &cores)?;
    for curve in &curves {
        send(&curve.server, Work::Preload, Pace::Closed)?;
    }
    let work = Work::Mixed {
        read_share: options.traffic.reads,
        popularity: options.traffic.distribution,
        limit: Limit::Seconds(options.seconds),
        warm_up_seconds: if options.quick { 0.0 } else { WARM_UP_SECONDS },
    };
    let rates = std::iter::successors(Some(FIRST_RATE), |rate| Some(rate * 2.0));
    for per_second in rates.take(if options.quick { 2 } else { usize::MAX }) {
        let keeps_up = |it: &&mut Curve| it.points.last().is_none_or(|it| it.p50_us < SATURATED_US);
        let mut left: Vec<_> =
            curves.iter_mut().filter(keeps_up).map(|it| (it, [Vec::new(), Vec::new()])).collect();
        if left.is_empty() {
            break;
        }
        eprintln!("{per_second} requests a second");
        for _ in 0..options.rounds {
            for (curve, [p50, p99]) in &mut left {
                let all = send(&curve.server, work, Pace::Open { per_second, poisson: true })?.all;
                p50.push(all.p50_us);
                p99.push(all.p99_us);
            }
        }
        for (curve, rounds) in left {
            let [p50_us, p99_us] = rounds.map(|it| median(&it).unwrap_or(f64::NAN));
            curve.points.push(Point { per_second, p50_us, p99_us });
        }
    }
    let method = format!(
        "{CONNECTIONS} connections, random arrivals; medians of {} rounds; cores of each server: {}.",
        options.rounds,
        cores.len()
    );
    let markdown = format!("{method}\n\n{}", table(&curves));
    println!("{markdown}");
    if let Some(path) = &options.svg {
        fs::write(path, plot(&curves, &method))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    let save = |path: &PathBuf| Saved::new("compare-latency", markdown, &curves)?.write(path);
    options.json.as_ref().map_or(Ok(()), save)
}

/// Starts Ringlane with each number of lanes, and the other servers with one thread.
fn start(options: &Options, cores: &[usize]) -> Result<Vec<Curve>> {
    let (mut choice, mut curves) = (options.choice.clone(), Vec::new());
    if choice.only.is_empty() {
        choice.only = vec![Kind::Ringlane, Kind::Valkey];
    }
    for (kind, binary) in choice.found()? {
        for &lanes in if kind == Kind::Ringlane { &options.lanes[..] } else { &[1] } {
            let setup = Setup { lanes: lanes.into(), ..Setup::new(kind, binary.clone(), cores) };
            for Contender { name, server, .. } in Contender::start(options, kind.name(), setup)? {
                curves.push(Curve { name, points: Vec::new(), server });
            }
        }
    }
    Ok(curves)
}

fn table(curves: &[Curve]) -> String {
    let heads =
        curves.iter().flat_map(|it| ["p50", "p99"].map(|figure| format!("{}: {figure}", it.name)));
    let mut table = Table::new(["requests/s".to_owned()].into_iter().chain(heads));
    for (row, point) in
        (0..).map_while(|row| Some((row, curves.iter().find_map(|it| it.points.get(row))?)))
    {
        let cell = |it: &Point| [it.p50_us, it.p99_us].map(human_us);
        let cells = curves.iter().flat_map(|it| it.points.get(row).map_or_default(cell));
        table.row([point.per_second.to_string()].into_iter().chain(cells));
    }
    table.markdown()
}

fn plot(curves: &[Curve], method: &str) -> String {
    let plot = |title, latency: fn(&Point) -> f64| Plot {
        title,
        x: ("offered requests/s", Scale::Log),
        y: ("µs", Scale::Log),
        lines: curves
            .iter()
            .map(|curve| Line {
                name: &curve.name,
                points: curve.points.iter().map(|it| (it.per_second, latency(it))).collect(),
            })
            .collect(),
    };
    svg::image(
        &[plot("p50", |it| it.p50_us), plot("p99", |it| it.p99_us)],
        &[method, &Machine::here().line()],
    )
}
