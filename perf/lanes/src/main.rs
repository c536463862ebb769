//! `perf/scaling` drives many lanes on two cores, and projects their rate on a core each.

// The lanes allocate as they do in the server.
#[expect(dead_code, reason = "this program never forks")]
#[path = "../../../bin/src/allocator.rs"]
mod allocator;
#[path = "../../../bin/src/mapped.rs"]
mod mapped;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use ringlane_perf::{
    cpu::{Cores, allowed_cores_by_sibling},
    machine::{Machine, Saved, check_output, raise_open_files_limit},
    saturate::{self, connections_for},
    servers::{Kind, Server, Setup},
    signals,
    table::median,
    workload::{self, Load, Requests, shape},
};
use ringlane_scaling::{
    clients::{Length, Step},
    node::Node,
    projection::{Costs, Kernel},
    report::{self, Curve, OverSockets, Point},
    schedule::Tally,
};

const LANES_MAX: usize = 64;

/// Drives up to 64 real lanes at saturation on two cores, and projects their rate on a core each.
///
/// Each lane has 16 clients in memory, which check every reply. The tables show the CPU time of the lanes, their parcels,
/// wake-ups and turns for each request, and the busiest lane's share of the CPU time. For the projection, a real server
/// with one lane shows what the kernel adds, and valkey-server is measured beside it if it is found.
#[derive(Parser)]
#[command(name = "perf/scaling", version, verbatim_doc_comment)]
struct Options {
    /// Numbers of lanes, from 1 to 64; a projection always includes 1
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS", default_value = "1,2,4,8,16,32,64")]
    lanes: Vec<usize>,
    /// The loads to run
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES", default_value = Load::USUAL)]
    loads: Vec<Load>,
    /// Seconds to measure for each load and round, after a warm-up of a quarter of that
    #[arg(long, default_value_t = 0.5)]
    seconds: f64,
    /// Rounds of all loads; the tables show the median round [default: 3, or 1 with --no-projection]
    #[arg(
        long,
        default_value_t = 3,
        default_value_if("no_projection", "true", "1"),
        hide_default_value = true
    )]
    rounds: usize,
    /// Number of distinct keys
    #[arg(long, default_value_t = workload::KEYS)]
    keys: u64,
    /// Share of the GETs that become SETs of the same key, 0 to 1
    #[arg(long, default_value_t = 0.0)]
    writes: f64,
    /// A setting of the lanes, such as hot-copies=no; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    /// Cores of the lanes' threads; a real server gets the first and its load the last [default: the first and the last]
    #[arg(long)]
    cores: Option<Cores>,
    /// Run only the lanes in memory, for example under a profiler
    #[arg(long, conflicts_with = "svg")]
    no_projection: bool,
    /// The ringlane binary [default: built by the script that starts this tool]
    #[arg(long, value_name = "PATH", env = "RINGLANE_BINARY")]
    server: Option<PathBuf>,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write a plot of the projection
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

fn parse_setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("a setting is written as NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn main() -> std::process::ExitCode {
    allocator::introduce();
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let bench = Bench::new(Options::parse())?;
    let options = &bench.options;
    signals::catch()?;
    raise_open_files_limit()?;
    mapped::start_giving_back()?;
    let machine = Machine::here().line();
    eprintln!("{machine}");
    let sockets = (!options.no_projection).then(|| bench.measure_servers()).transpose()?;
    let curve = |(index, &load): (usize, &Load)| {
        let over_sockets = sockets.as_ref().map(|it| it.loads[index]);
        Curve { load, over_sockets, kernel: None, points: Vec::new() }
    };
    let mut curves: Vec<Curve> = options.loads.iter().enumerate().map(curve).collect();
    for &lanes in &options.lanes {
        eprintln!("lanes in memory: {lanes}");
        for (curve, tallies) in curves.iter_mut().zip(bench.measure_lanes(lanes)?) {
            let in_memory = Costs::of(&tallies);
            if let (1, Some(sockets), Some(own)) = (lanes, &sockets, curve.over_sockets) {
                curve.kernel =
                    Some(Kernel::new(own.ringlane_cpu_ns, &in_memory, sockets.wake_up_ns));
            }
            let projected = curve.kernel.map(|kernel| kernel.project(&tallies));
            curve.points.push(Point { lanes, in_memory, projected });
        }
    }
    let tables: Vec<String> = curves.iter().map(Curve::markdown).collect();
    let versions =
        sockets.map_or_else(String::new, |it| format!(" The servers are {}.", it.versions));
    let markdown = format!(
        "The figures are for one request, with {} keys. The first columns are measured in memory, without the \
         kernel.\nProjected figures are computed for a core for each lane, and not measured.{versions}\n\n{}",
        options.keys,
        tables.join("\n")
    );
    println!("{markdown}");
    if let Some(path) = &options.svg {
        fs::write(path, report::plot(&curves, &machine))
            .with_context(|| format!("writing {}", path.display()))?;
    }
    let save = |path: &PathBuf| Saved::new("scaling", markdown, &curves)?.write(path);
    options.json.as_ref().map_or(Ok(()), save)
}

/// What real servers with one thread have shown.
struct Sockets {
    /// In the order of `--loads`.
    loads: Vec<OverSockets>,
    wake_up_ns: f64,
    versions: String,
}

struct Bench {
    options: Options,
    cores: Vec<usize>,
    time: Duration,
    /// In the order of `--loads`.
    requests: Vec<Requests>,
}

impl Bench {
    fn new(mut options: Options) -> Result<Self> {
        let lanes = &mut options.lanes;
        ensure!(lanes.iter().all(|it| (1..=LANES_MAX).contains(it)), "--lanes: 1 to {LANES_MAX}");
        ensure!((0.01..=3600.0).contains(&options.seconds), "--seconds: 0.01 to 3600");
        ensure!((1..=1000).contains(&options.rounds), "--rounds: 1 to 1000");
        ensure!((0.0..=1.0).contains(&options.writes), "--writes: 0 to 1");
        shape(options.keys).check().map_err(anyhow::Error::msg).context("--keys")?;
        check_output("--json", options.json.as_deref())?;
        check_output("--svg", options.svg.as_deref())?;
        lanes.extend((!options.no_projection).then_some(1));
        lanes.sort_unstable();
        lanes.dedup();
        let allowed = allowed_cores_by_sibling()?;
        let ends = || vec![allowed[0], allowed[allowed.len() - 1]];
        let mut cores = options.cores.clone().map_or_else(ends, |cores| cores.0);
        cores.dedup();
        if cores.len() < 2 {
            eprintln!(
                "warning: with one core, no parcel crosses cores, and servers share it with their load"
            );
        }
        let requests = |&load: &Load| Requests::new(load, options.keys, options.writes);
        let requests = options.loads.iter().map(requests).collect();
        Ok(Self { cores, time: Duration::from_secs_f64(options.seconds), requests, options })
    }

    /// Returns for each load what each lane has done in the round with the median CPU time for a request.
    fn measure_lanes(&self, lanes: usize) -> Result<Vec<Vec<Tally>>> {
        let Options { keys, rounds, .. } = self.options;
        let mut steps = vec![Step { requests: &self.requests[0], length: Length::Fill(keys) }];
        for requests in (0..rounds).flat_map(|_| &self.requests) {
            let times = [self.time / 4, self.time];
            steps.extend(times.map(|time| Step { requests, length: Length::Time(time) }));
        }
        let node = Node { lanes, settings: &self.options.settings, cores: &self.cores };
        // This leaves out the fill and the warm-ups.
        let measured: Vec<Vec<Tally>> = node.run(&steps)?.into_iter().skip(2).step_by(2).collect();
        let median_round = |load: usize| {
            let mut rounds: Vec<_> = measured[load..].iter().step_by(self.requests.len()).collect();
            rounds.sort_by(|one, other| Costs::of(one).cpu_ns.total_cmp(&Costs::of(other).cpu_ns));
            rounds[rounds.len() / 2].clone()
        };
        Ok((0..self.requests.len()).map(median_round).collect())
    }

    fn measure_servers(&self) -> Result<Sockets> {
        let path = self.options.server.as_ref().context("--server or --no-projection is needed")?;
        let binary =
            fs::canonicalize(path).with_context(|| format!("no ringlane at {}", path.display()))?;
        let settings = self.options.settings.iter();
        let extra =
            settings.flat_map(|(name, value)| [format!("--{name}"), value.clone()]).collect();
        let (core, load_core) = (&self.cores[..1], &self.cores[self.cores.len() - 1..]);
        let mut servers =
            vec![Server::start(&Setup { extra, ..Setup::new(Kind::Ringlane, binary, core) })?];
        match Kind::Valkey.find() {
            Some(binary) => servers.push(Server::start(&Setup::new(Kind::Valkey, binary, core))?),
            None => eprintln!("{}: not found, left out", Kind::Valkey.name()),
        }
        servers.iter().try_for_each(|server| saturate::fill(server, self.options.keys))?;
        // Takes two runs in turn, round after round, and returns the median CPU time of each.
        let compare = |requests: &Requests, runs: &[(&Server, usize)]| -> Result<Vec<f64>> {
            let mut cpu_ns = vec![Vec::new(); runs.len()];
            for seed in 0..self.options.rounds as u64 {
                for (&(server, connections), cpu_ns) in runs.iter().zip(&mut cpu_ns) {
                    let (cores, time) = (load_core, self.time);
                    let plan = saturate::Plan { server, requests, connections, cores, time, seed };
                    cpu_ns.push(plan.run()?.server_cpu_ns);
                }
            }
            Ok(cpu_ns.iter().filter_map(|rounds| median(rounds)).collect())
        };
        let saturated: Vec<_> = servers.iter().map(|server| (server, connections_for(1))).collect();
        let mut loads = Vec::new();
        for (load, requests) in self.options.loads.iter().zip(&self.requests) {
            eprintln!("over sockets: {}", load.title());
            let cpu_ns = compare(requests, &saturated)?;
            loads.push(OverSockets {
                ringlane_cpu_ns: cpu_ns[0],
                valkey_cpu_ns: cpu_ns.get(1).copied(),
            });
        }
        // A lane with a single client sleeps and is woken for each request.
        let gets = Requests::new(Load::Get, self.options.keys, 0.0);
        let cpu_ns = compare(&gets, &[(&servers[0], 1), saturated[0]])?;
        let versions: Vec<String> =
            servers.iter().map(|it| format!("{} {}", it.kind().name(), it.version)).collect();
        Ok(Sockets {
            loads,
            wake_up_ns: (cpu_ns[0] - cpu_ns[1]).max(0.0),
            versions: versions.join(" and "),
        })
    }
}
