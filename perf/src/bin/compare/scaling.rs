//! This module measures how the rate grows with the cores of a machine: Ringlane with N lanes beside Valkey with N I/O
//! threads, each on the same N cores, with the load on other cores.

use std::{collections::BTreeMap, fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use ringlane_perf::{
    cpu::{Cores, allowed_cores_by_sibling},
    machine::{Machine, Saved, raise_open_files_limit},
    saturate::{self, Measured, connections_for},
    servers::{Kind, Server, Setup},
    svg::{self, Line, Plot, Scale},
    table::{Table, median},
    workload::{Load, Requests},
};
use serde::Serialize;

use crate::Options;

/// A request costs the load about as much as it costs a lane, so the load needs a core for at most so many lanes.
const LANES_PER_LOAD_CORE_MAX: usize = 2;
/// Unless the options name its cores, the load gets up to so many for each lane.
const LOAD_CORES_PER_LANE_MAX: usize = 2;
/// If the load's threads are busier than this, they may be what limits the rate.
const LOAD_BUSY_SHARE_MAX: f64 = 0.9;

/// The cores of one number of lanes.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Placement {
    server_cores: Cores,
    load_cores: Cores,
}

impl Placement {
    /// Gives the servers the first of the allowed cores and the load the last, unless the options name theirs. The error
    /// says why so many lanes do not fit.
    fn new(
        lanes: usize,
        allowed: &[usize],
        (named_server, named_load): (Option<&Cores>, Option<&Cores>),
    ) -> Result<Self, String> {
        let without = |taken: &[usize]| -> Vec<usize> {
            allowed.iter().copied().filter(|core| !taken.contains(core)).collect()
        };
        let mut server = match (named_server, named_load) {
            (Some(named), _) => named.0.clone(),
            (None, Some(load)) => without(&load.0),
            (None, None) => allowed.to_vec(),
        };
        if server.len() < lanes {
            return Err(format!(
                "the servers need {lanes} cores, and only {} can be theirs",
                server.len()
            ));
        }
        server.truncate(lanes);
        let load = if let Some(named) = named_load {
            named.0.clone()
        } else {
            let mut rest = without(&server);
            let needed = lanes.div_ceil(LANES_PER_LOAD_CORE_MAX);
            if rest.len() < needed {
                let left = rest.len();
                return Err(format!("the servers leave {left} cores, and the load needs {needed}"));
            }
            rest.split_off(rest.len().saturating_sub(lanes * LOAD_CORES_PER_LANE_MAX))
        };
        Ok(Self { server_cores: Cores(server), load_cores: Cores(load) })
    }
}

/// The rounds of one server under one load at one number of lanes.
#[derive(Serialize)]
struct Series {
    load: Load,
    lanes: usize,
    server: Kind,
    rounds: Vec<Measured>,
}

impl Series {
    fn median(&self, of: fn(&Measured) -> f64) -> f64 {
        median(&self.rounds.iter().map(of).collect::<Vec<_>>()).unwrap_or(f64::NAN)
    }
}

#[derive(Default, Serialize)]
struct Results {
    versions: BTreeMap<&'static str, String>,
    placements: BTreeMap<usize, Placement>,
    /// The numbers of lanes that do not fit, each with the reason.
    left_out: BTreeMap<usize, String>,
    series: Vec<Series>,
}

pub fn run(options: &Options) -> Result<()> {
    ensure!((0.01..=3600.0).contains(&options.seconds), "--seconds: 0.01 to 3600");
    let named = (options.server_cores.as_ref(), options.load_cores.as_ref());
    if let (Some(server), Some(load)) = named
        && let Some(core) = server.0.iter().find(|core| load.0.contains(core))
    {
        bail!("--server-cores and --load-cores both name core {core}; give each its own cores");
    }
    let mut choice = options.choice.clone();
    if choice.only.is_empty() {
        choice.only = vec![Kind::Ringlane, Kind::Valkey];
    }
    ensure!(!choice.only.contains(&Kind::Memcached), "--only: memcached lacks these commands");
    let (binaries, allowed) = (choice.found()?, allowed_cores_by_sibling()?);
    raise_open_files_limit()?;
    let machine = Machine::here().line();
    eprintln!("{machine}");
    let mut lanes: Vec<usize> = options.lanes.iter().map(|&lanes| lanes.into()).collect();
    lanes.sort_unstable();
    lanes.dedup();
    let mut results = Results::default();
    for lanes in lanes {
        match Placement::new(lanes, &allowed, named) {
            Ok(placement) => results.measure(options, &binaries, placement)?,
            Err(reason) => results.left_out.extend([(lanes, reason)]),
        }
    }
    ensure!(!results.series.is_empty(), "no number of lanes fits.\n{}", results.omissions());
    let markdown = results.markdown(options);
    println!("{markdown}");
    if let Some(path) = &options.svg {
        fs::write(path, results.plot(&options.loads, &machine))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    let save = |path: &PathBuf| Saved::new("compare-scaling", markdown, &results)?.write(path);
    options.json.as_ref().map_or(Ok(()), save)
}

impl Results {
    /// Starts all servers with a thread for each of their cores, and loads them in turn.
    fn measure(
        &mut self,
        options: &Options,
        binaries: &[(Kind, PathBuf)],
        placement: Placement,
    ) -> Result<()> {
        let (server_cores, cores) = (&placement.server_cores.0, &placement.load_cores.0[..]);
        let lanes = server_cores.len();
        let mut servers = Vec::new();
        for (kind, binary) in binaries {
            let setup = Setup { lanes, ..Setup::new(*kind, binary.clone(), server_cores) };
            let server = Server::start(&setup)?;
            saturate::fill(&server, options.keys)?;
            self.versions.insert(kind.name(), server.version.clone());
            servers.push(server);
        }
        let (connections, time) =
            (connections_for(lanes), Duration::from_secs_f64(options.seconds));
        for &load in &options.loads {
            eprintln!("lanes: {lanes}; {}", load.title());
            let requests = &Requests::new(load, options.keys, 0.0);
            let series =
                |it: &Server| Series { load, lanes, server: it.kind(), rounds: Vec::new() };
            let mut series: Vec<Series> = servers.iter().map(series).collect();
            for seed in 0..options.rounds as u64 {
                for (server, series) in servers.iter().zip(&mut series) {
                    let plan = saturate::Plan { server, requests, connections, cores, time, seed };
                    series.rounds.push(plan.run()?);
                }
            }
            self.series.append(&mut series);
        }
        self.placements.insert(lanes, placement);
        Ok(())
    }

    fn markdown(&self, options: &Options) -> String {
        let versions: Vec<String> =
            self.versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
        let mut parts = vec![format!(
            "{}; medians of {} rounds, {} keys{}. A rate with * may be limited by the load, whose cores were over {:.0}% busy.\n",
            versions.join("; "),
            options.rounds,
            options.keys,
            if options.quick { "; a quick run, not to be quoted" } else { "" },
            100.0 * LOAD_BUSY_SHARE_MAX
        )];
        parts.extend(options.loads.iter().map(|&load| self.table(load)));
        parts.push(self.omissions());
        parts.join("\n")
    }

    fn table(&self, load: Load) -> String {
        let mut table = Table::new([
            "server",
            "lanes or I/O threads",
            "requests/s",
            "against Valkey",
            "CPU ns/request",
            "load cores",
            "load busy",
        ]);
        let of_load = || self.series.iter().filter(|it| it.load == load);
        for series in of_load() {
            let rate = series.median(|it| it.per_second);
            let busy = series.median(|it| it.load_busy_share);
            let valkey = of_load().find(|it| it.lanes == series.lanes && it.server == Kind::Valkey);
            let ratio =
                valkey.map(|valkey| format!("{:.2}", rate / valkey.median(|it| it.per_second)));
            table.row([
                series.server.name().to_owned(),
                series.lanes.to_string(),
                format!("{rate:.0}{}", if busy > LOAD_BUSY_SHARE_MAX { "*" } else { "" }),
                ratio.unwrap_or_default(),
                format!("{:.0}", series.median(|it| it.server_cpu_ns)),
                self.placements[&series.lanes].load_cores.0.len().to_string(),
                format!("{:.0}%", 100.0 * busy),
            ]);
        }
        format!("### {}\n\n{}", load.title(), table.markdown())
    }

    fn omissions(&self) -> String {
        let line = |(lanes, reason)| format!("- N = {lanes} is left out, because {reason}.\n");
        self.left_out.iter().map(line).collect::<Vec<_>>().concat()
    }

    fn plot(&self, loads: &[Load], machine: &str) -> String {
        let line = |load: Load, name: &'static str| {
            let series =
                self.series.iter().filter(|it| it.load == load && it.server.name() == name);
            let points = series.map(|it| (it.lanes as f64, it.median(|it| it.per_second)));
            Line { name, points: points.collect() }
        };
        let plot = |&load: &Load| Plot {
            title: load.title(),
            x: ("lanes or I/O threads, each on a core of its own", Scale::Doubling),
            y: ("requests/s", Scale::Linear),
            lines: self.versions.keys().map(|name| line(load, name)).collect(),
        };
        let plots: Vec<Plot<'_>> = loads.iter().map(plot).collect();
        svg::image(&plots, &["Measured over loopback by perf/compare --scaling.", machine])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_and_load_get_different_cores_or_the_point_is_left_out() {
        let allowed: Vec<usize> = (0..8).collect();
        let cores = |text: &str| text.parse::<Cores>().ok();
        for (lanes, named, expected) in [
            (1, ("", ""), "0 and 6,7"),
            (4, ("", ""), "0,1,2,3 and 4,5,6,7"),
            (5, ("", ""), "0,1,2,3,4 and 5,6,7"),
            (6, ("", ""), "the servers leave 2 cores, and the load needs 3"),
            (16, ("", ""), "the servers need 16 cores, and only 8 can be theirs"),
            (2, ("5-7", ""), "5,6 and 2,3,4,7"),
            (6, ("", "0"), "1,2,3,4,5,6 and 0"),
            (4, ("5-7", "0"), "the servers need 4 cores, and only 3 can be theirs"),
        ] {
            let (server, load) = (cores(named.0), cores(named.1));
            let placement = Placement::new(lanes, &allowed, (server.as_ref(), load.as_ref()));
            let described =
                placement.map(|it| format!("{} and {}", it.server_cores, it.load_cores));
            assert_eq!(described.unwrap_or_else(|reason| reason), expected);
        }
    }
}
