//! `perf/compare` measures Ringlane and other servers in alternating rounds of one run.

mod caching;
mod capacity;
mod deep;
mod delay;
mod features;
mod figures;
mod latency;
mod memcached;
mod persistence;
mod ratios;
mod regions;
mod replicated;
mod rounds;
mod rows;
mod scaling;
mod scenarios;
mod security;

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::{Context, Result, bail};
use clap::{
    Parser, ValueEnum,
    builder::{PossibleValue, PossibleValuesParser},
};
use ringlane_perf::{
    commands::Row,
    cpu::{Cores, allowed_cores},
    keyspace::Shape,
    load::Traffic,
    machine::{Machine, Saved, check_output},
    servers::{Choice, Kind, Server, Setup},
    signals,
    workload::Load,
};
use serde::Serialize;

use features::Comparison;
use rounds::LEGEND;
use rows::RowResult;
use scenarios::{Scenario, ScenarioResult};

/// Compares Ringlane with redis-server, valkey-server, memcached and dragonfly, whichever are found.
///
/// All servers run at once, each on the same core; the load comes from another. They are loaded in
/// turn, round after round (A B C A B C ...), so that drift of the machine touches all alike. Figures
/// are medians over the rounds; a ratio is the median of each round's own ratio to valkey-server, or
/// to redis-server if that is not there.
/// CPU per operation is the server process's CPU time, all threads, over the operations answered.
///
/// Scenarios: c50 (50 connections, no pipeline), c200, p16 (50 connections, 16 deep), p64 (20 connections, 64 deep), c1
/// (one connection), main-port-2 (Ringlane with two lanes through the main port, 50 x 16, against one lane),
/// lane-ports-2 (two lanes through their lane ports with a cluster client, against one lane).
#[derive(Parser)]
#[command(name = "perf/compare", version, verbatim_doc_comment)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
struct Options {
    #[command(flatten)]
    choice: Choice,
    /// Only these scenarios
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES")]
    scenario: Vec<Scenario>,
    /// Only these rows of single commands, 16 deep [default: all scenarios and all rows]
    #[arg(long, value_delimiter = ',', value_name = "NAMES", ignore_case = true, value_parser = row_names())]
    commands: Vec<String>,
    /// Also measure Ringlane with two lanes on two cores, in the scenarios and rows
    #[arg(long, conflicts_with_all = [
        "replicated", "caching", "persistence", "security", "regions", "capacity", "plotted", "memcached",
    ])]
    two_lanes: bool,
    /// Also measure Ringlane with epoll, in the scenarios, the rows and --latency
    #[arg(long, conflicts_with_all = [
        "replicated", "caching", "persistence", "security", "regions", "capacity", "scaling", "memcached",
    ])]
    epoll: bool,
    /// Compare three nodes, in both layouts, with Valkey: `spread` with Valkey Cluster, `single` with a primary and two replicas
    #[arg(long, conflicts_with_all = ["scenario", "commands", "starts"])]
    replicated: bool,
    /// Measure what tags, classes and hot copies cost, as perf/caching does
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "before", "keys", "seconds", "reads", "distribution",
    ])]
    caching: bool,
    /// Measure saving, loading, the journal and REPLICAOF, as perf/persistence does [default: 1 round, 10000000 keys]
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "operations", "reads", "distribution",
    ])]
    persistence: bool,
    /// Only these measurements of --persistence
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES", requires = "persistence")]
    measure: Vec<persistence::Measurement>,
    /// Measure TLS and users, as perf/security does [default: 0.5 seconds, 500000 keys]
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "operations", "reads",
    ])]
    security: bool,
    /// Measure links between regions, as perf/regions does
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "security", "keys", "seconds", "reads",
        "distribution",
    ])]
    regions: bool,
    /// Measure compression and cold storage, as perf/capacity does [default: 1 second]
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "security", "regions", "before", "keys",
        "operations", "reads", "distribution", "key_size", "value_size",
    ])]
    capacity: bool,
    /// Measure Ringlane with more and more lanes beside Valkey with as many I/O threads, on a machine with many cores
    /// [default: 3 rounds, 2 seconds, 500000 keys]
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "security", "regions", "capacity",
        "before", "operations", "reads", "distribution", "key_size", "value_size",
    ])]
    #[arg(group = "plotted")]
    scaling: bool,
    /// Measure the latency at rising rates, as perf/latency does [default: 1 and 8 lanes, 1 second, 100000 keys]
    #[arg(long, group = "plotted", conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "security", "regions", "capacity",
        "before", "operations",
    ])]
    latency: bool,
    /// Compare Ringlane's memcached port with memcached [default: 3 rounds, 1.5 seconds, 1000000 keys]
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "security", "regions", "capacity",
        "plotted", "before", "operations", "reads", "distribution",
    ])]
    memcached: bool,
    /// Compare the rates of two lanes, one lane and Valkey under deep pipelines of GETs, which cost the load little CPU
    /// [default: 1.5 seconds, 1000000 keys]
    #[arg(long, conflicts_with_all = [
        "scenario", "commands", "starts", "replicated", "caching", "persistence", "security", "regions", "capacity",
        "plotted", "memcached", "two_lanes", "epoll", "operations", "reads", "distribution", "server_cores", "load_cores",
    ])]
    deep: bool,
    /// The numbers of lanes and I/O threads of --scaling, or of lanes of --latency
    #[arg(long, value_delimiter = ',', value_name = "NUMBERS", requires = "plotted")]
    #[arg(default_value_if("latency", "true", "1,8"))]
    #[arg(default_value = "1,2,4,8,16,32,64", value_parser = clap::value_parser!(u16).range(1..=128))]
    lanes: Vec<u16>,
    /// The loads of --scaling
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES", requires = "scaling")]
    #[arg(default_value = Load::USUAL)]
    loads: Vec<Load>,
    /// Write a plot of --scaling or --latency
    #[arg(long, value_name = "FILE", requires = "plotted")]
    svg: Option<PathBuf>,
    /// Only this feature of --capacity
    #[arg(long, value_enum, requires = "capacity")]
    feature: Option<capacity::Feature>,
    /// Only these parts of --security
    #[arg(long, value_enum, value_delimiter = ',', value_name = "NAMES", requires = "security")]
    part: Vec<security::Part>,
    /// Rounds for each start of the servers
    #[arg(long, default_value_t = 5, default_value_if("persistence", "true", "1"))]
    #[arg(default_value_if("scaling", "true", "3"), default_value_if("memcached", "true", "3"))]
    rounds: usize,
    /// Add rounds until the range of every ratio is within 10% of it, up to this many for each start
    #[arg(long, value_name = "ROUNDS", conflicts_with_all = [
        "caching", "persistence", "security", "regions", "capacity", "plotted", "memcached",
    ])]
    rounds_max: Option<usize>,
    /// Start the servers this many times, alternating their order, because results differ between starts of one program
    #[arg(long, default_value_t = 1)]
    starts: usize,
    /// Seconds to measure per server, scenario and round
    #[arg(long, default_value_t = 4.0, conflicts_with = "operations")]
    #[arg(default_value_if("security", "true", "0.5"), default_value_if("capacity", "true", "1"))]
    #[arg(default_value_if("scaling", "true", "2"), default_value_if("latency", "true", "1"))]
    #[arg(default_value_if("memcached", "true", "1.5"), default_value_if("deep", "true", "1.5"))]
    seconds: f64,
    /// Operations to measure, instead of seconds
    #[arg(long)]
    operations: Option<u64>,
    /// Number of distinct keys
    #[arg(long, default_value_t = 2_000_000, default_value_if("persistence", "true", "10000000"))]
    #[arg(
        default_value_if("security", "true", "500000"),
        default_value_if("scaling", "true", "500000"),
        default_value_if("latency", "true", "100000"),
        default_value_if("memcached", "true", "1000000"),
        default_value_if("deep", "true", "1000000")
    )]
    keys: u64,
    #[command(flatten)]
    traffic: Traffic,
    /// Core of the servers with one lane, or the cores from which --scaling takes theirs [default: the first]
    #[arg(long)]
    server_cores: Option<Cores>,
    /// Cores of the load, one thread each [default: the last]
    #[arg(long)]
    load_cores: Option<Cores>,
    /// An earlier build of Ringlane to use as the baseline, to measure what a change has cost
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Measure two lanes by the process clock, not by the task clock
    #[arg(long)]
    process_clock: bool,
    /// Run 3 short rounds over fewer keys, as a smoke test whose figures should not be quoted
    #[arg(long)]
    quick: bool,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

impl Options {
    fn shape(&self) -> Shape {
        Shape {
            keys: self.keys,
            key_bytes: self.traffic.key_size,
            value_bytes: self.traffic.value_size,
        }
    }
}

/// The name of the earlier build.
const BEFORE: &str = "ringlane, before";

/// A server in one arrangement.
struct Contender {
    name: String,
    server: Server,
    lanes: usize,
}

impl Contender {
    /// Starts a server, and a second one with epoll if the options ask for that.
    fn start(options: &Options, name: &str, mut setup: Setup) -> Result<Vec<Self>> {
        let (lanes, is_ringlane) = (setup.lanes, setup.kind == Kind::Ringlane);
        let name = if lanes == 1 { name.to_owned() } else { format!("{name}, {lanes} lanes") };
        let mut started = vec![Self { name: name.clone(), server: Server::start(&setup)?, lanes }];
        if is_ringlane && options.epoll {
            setup.extra.extend(["--io", "epoll"].map(str::to_owned));
            started.push(Self { name: name + ", epoll", server: Server::start(&setup)?, lanes });
        }
        Ok(started)
    }

    /// Whether it takes part in comparisons between different servers.
    fn is_compared(&self, options: &Options) -> bool {
        self.lanes == 1 || options.two_lanes
    }
}

#[derive(Serialize)]
struct Results {
    starts: usize,
    rounds: usize,
    shape: Shape,
    read_share: f64,
    server_cores: Cores,
    load_cores: Cores,
    quick: bool,
    versions: BTreeMap<String, String>,
    scenarios: Vec<ScenarioResult>,
    commands: Vec<RowResult>,
}

impl Results {
    /// Adds the rounds of one start of the servers. After the last one it prints each table as soon as it is whole.
    fn measure(
        &mut self,
        options: &Options,
        contenders: &[Contender],
        is_last: bool,
    ) -> Result<()> {
        for contender in contenders {
            let name = if contender.name.starts_with(BEFORE) {
                BEFORE
            } else {
                contender.server.kind().name()
            };
            self.versions.insert(name.to_owned(), contender.server.version.clone());
            if !self.scenarios.is_empty() {
                scenarios::preload(options, contender, &self.load_cores)?;
            }
        }
        for result in &mut self.scenarios {
            result.measure(options, contenders, &self.load_cores)?;
            if is_last && !result.is_empty() {
                println!("{}", result.describe());
            }
        }
        for result in &mut self.commands {
            result.measure(options, contenders, &self.load_cores)?;
        }
        self.scenarios.retain(|result| !result.is_empty());
        self.commands.retain(|result| !result.is_empty());
        if is_last && let Some(table) = rows::describe(&self.commands) {
            println!("{table}");
        }
        if self.scenarios.is_empty() && self.commands.is_empty() {
            bail!("none of the scenarios could be run with these servers");
        }
        Ok(())
    }

    fn markdown(&self) -> String {
        let scenarios = self.scenarios.iter().map(ScenarioResult::describe);
        let tables: Vec<String> = scenarios.chain(rows::describe(&self.commands)).collect();
        let versions: Vec<String> =
            self.versions.iter().map(|(name, version)| format!("{name} {version}")).collect();
        format!(
            "{}{}{}{}\n\n{}\n{LEGEND}\n",
            versions.join("; "),
            if self.starts > 1 { format!("; {} starts", self.starts) } else { String::new() },
            if self.scenarios.is_empty() {
                String::new()
            } else {
                format!("; {} keys", self.shape.keys)
            },
            if self.quick { "; a quick run, not to be quoted" } else { "" },
            tables.join("\n")
        )
    }
}

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let options = options()?;
    signals::catch()?;
    if options.scaling {
        return scaling::run(&options);
    }
    if options.latency {
        return latency::run(&options);
    }
    println!("{}\n", Machine::here().line());
    if options.deep {
        return deep::run(&options);
    }
    let allowed = allowed_cores()?;
    if allowed.len() < 2 {
        eprintln!(
            "warning: the server and the load share one core, so latencies and throughput mean little"
        );
    }
    let first = *allowed.first().context("no core")?;
    let last = *allowed.last().context("no core")?;
    let server_cores = options.server_cores.clone().unwrap_or(Cores(vec![first]));
    let load_cores = options.load_cores.clone().unwrap_or(Cores(vec![last]));

    if options.caching {
        return caching::run(&Comparison::new(&options, &server_cores, &load_cores)?);
    }
    if options.regions {
        return regions::run(&Comparison::new(&options, &server_cores, &load_cores)?);
    }
    if options.capacity {
        return capacity::run(&Comparison::new(&options, &server_cores, &load_cores)?);
    }
    if options.memcached {
        return memcached::run(&Comparison::new(&options, &server_cores, &load_cores)?);
    }
    if options.persistence {
        return persistence::run(&options, &server_cores, &load_cores);
    }
    if options.security {
        return security::run(&options, &server_cores, &load_cores);
    }
    if options.replicated {
        return replicated::run(&options, &server_cores, &load_cores);
    }
    compare_servers(&options, server_cores, load_cores, &allowed)
}

/// Measures the scenarios and the rows.
fn compare_servers(
    options: &Options,
    server_cores: Cores,
    load_cores: Cores,
    allowed: &[usize],
) -> Result<()> {
    let scenarios = if options.scenario.is_empty() && options.commands.is_empty() {
        Scenario::ALL.to_vec()
    } else {
        options.scenario.clone()
    };
    let mut results = Results {
        starts: options.starts,
        rounds: options.rounds,
        shape: options.shape(),
        read_share: options.traffic.reads,
        versions: BTreeMap::new(),
        server_cores,
        load_cores,
        quick: options.quick,
        scenarios: scenarios.iter().map(|&one| ScenarioResult::new(options, one)).collect(),
        commands: rows(options).into_iter().map(RowResult::new).collect(),
    };
    for number in 1..=options.starts {
        let mut contenders = start(options, &scenarios, &results.server_cores, allowed)?;
        if number % 2 == 0 {
            contenders.reverse();
        }
        results.measure(options, &contenders, number == options.starts)?;
    }
    println!("{LEGEND}");
    match &options.json {
        Some(path) => Saved::new("compare", results.markdown(), &results)?.write(path),
        None => Ok(()),
    }
}

/// What was asked for; less of it for a quick run.
fn options() -> Result<Options> {
    let mut options = Options::parse();
    if options.quick {
        options.rounds = options.rounds.min(3);
        options.rounds_max = None;
        options.seconds = options.seconds.min(1.0);
        options.keys = options.keys.min(200_000);
    }
    for (name, count) in [("--rounds", options.rounds), ("--starts", options.starts)] {
        if !(1..=1000).contains(&count) {
            bail!("{name}: 1 to 1000");
        }
    }
    if options.rounds_max.is_some_and(|max| !(options.rounds..=1000).contains(&max)) {
        bail!("--rounds-max: {} (--rounds) to 1000", options.rounds);
    }
    check_output("--json", options.json.as_deref())?;
    check_output("--svg", options.svg.as_deref())?;
    Ok(options)
}

/// Starts every server that a scenario needs; Ringlane with two lanes as one of its own.
fn start(
    options: &Options,
    scenarios: &[Scenario],
    cores: &Cores,
    allowed: &[usize],
) -> Result<Vec<Contender>> {
    let about_lanes = scenarios.iter().any(|scenario| scenario.is_about_lanes());
    let about_servers =
        scenarios.iter().any(|scenario| !scenario.is_about_lanes()) || !options.commands.is_empty();
    let mut contenders = Vec::new();
    let before = options.before.clone().map(|binary| (BEFORE, Kind::Ringlane, binary));
    let found =
        options.choice.found()?.into_iter().map(|(kind, binary)| (kind.name(), kind, binary));
    for (name, kind, binary) in before.into_iter().chain(found) {
        let is_this_build = name == Kind::Ringlane.name();
        if !is_this_build && !about_servers {
            continue;
        }
        let setup = Setup::new(kind, binary, &cores.0);
        // Valkey keeps one thread, because its I/O threads go on spinning after a load and would slow the next server.
        if (options.two_lanes && kind == Kind::Ringlane) || (is_this_build && about_lanes) {
            // On a machine with two cores, the second lane shares its core with the load.
            let cores = allowed.iter().copied().take(2).collect();
            contenders.extend(Contender::start(
                options,
                name,
                Setup { lanes: 2, cores, ..setup.clone() },
            )?);
        }
        contenders.extend(Contender::start(options, name, setup)?);
    }
    Ok(contenders)
}

/// What `--commands` takes.
fn row_names() -> PossibleValuesParser {
    let rows = Row::ALL.iter().filter_map(Row::to_possible_value);
    rows.chain(["all", "none"].map(PossibleValue::new)).into()
}

fn rows(options: &Options) -> Vec<Row> {
    let names = &options.commands;
    let by_default = names.is_empty() && options.scenario.is_empty();
    if by_default || names.iter().any(|name| name.eq_ignore_ascii_case("all")) {
        return Row::ALL.to_vec();
    }
    names.iter().filter_map(|name| Row::from_str(name, true).ok()).collect()
}
