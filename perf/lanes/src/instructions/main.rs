//! `perf/instructions` counts the instructions of a request. Each case runs in a process of its own under callgrind.

// The lanes allocate as they do in the server.
#[expect(dead_code, reason = "this program never forks")]
#[path = "../../../../bin/src/allocator.rs"]
mod allocator;
#[path = "../../../../bin/src/mapped.rs"]
mod mapped;

mod callgrind;
mod control;
mod rounds;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use ringlane_cluster_core::layout::Layout;
use ringlane_perf::{
    machine::check_output,
    table::Table,
    workload::{Load, Requests},
};
use ringlane_scaling::{
    clients::{Length, Step},
    node::load_settings,
};

use control::Control;
use rounds::{Role, Rounds};

const KEYS: u64 = 20_000;
/// The batches that all clients together send while instructions are counted, after a quarter as many for a warm-up.
const BATCHES: u64 = 8192;

const HEADING: &str = "# Instructions per request\n\n\
    [`perf/instructions`](README.md#instructions) writes this page. Each count is the sum over all lanes of one node.\n";

/// Counts the instructions of a request with callgrind, on real lanes with a simulated clock.
#[derive(Parser)]
#[command(name = "perf/instructions", version)]
struct Options {
    /// The cases to run, as perf/INSTRUCTIONS.md names them [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// Write the counts as a Markdown page
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Keep callgrind's profile of each case in this directory
    #[arg(long, value_name = "DIRECTORY")]
    profiles: Option<PathBuf>,
    /// Run the cases in this process
    #[arg(long, hide = true)]
    inside: bool,
}

#[derive(Clone, Copy)]
struct Request {
    name: &'static str,
    load: Load,
    /// The load's GETs become SETs.
    writes: bool,
}

const SET16: Request = Request { name: "set16", load: Load::Get16, writes: true };
const REQUESTS: [Request; 7] = [
    Request { name: "get", load: Load::Get, writes: false },
    Request { name: "get16", load: Load::Get16, writes: false },
    Request { name: "set", load: Load::Get, writes: true },
    SET16,
    Request { name: "mget", load: Load::Mget, writes: false },
    Request { name: "multi", load: Load::Multi, writes: false },
    Request { name: "eval", load: Load::Eval, writes: false },
];

struct Case {
    request: Request,
    lanes: usize,
    /// None for a standalone server.
    layout: Option<Layout>,
    counted: Role,
}

fn main() -> std::process::ExitCode {
    allocator::introduce();
    ringlane_perf::finish(run(&Options::parse()))
}

fn run(options: &Options) -> Result<()> {
    let mut cases = Case::all();
    let names: Vec<String> = cases.iter().map(Case::name).collect();
    for name in &options.only {
        ensure!(names.contains(name), "--only: {name} is none of {}", names.join(", "));
    }
    cases.retain(|case| options.only.is_empty() || options.only.contains(&case.name()));
    if options.inside {
        callgrind::divide_addresses();
        mapped::start_giving_back()?;
        return cases.iter().try_for_each(|case| case.run().context(case.name()));
    }
    check_output("--output", options.output.as_deref())?;
    options.profiles.iter().try_for_each(fs::create_dir_all).context("--profiles")?;
    let mut table = Table::new(["case", "request", "lanes", "instructions"]);
    for case in cases {
        let (name, Request { load, writes, .. }) = (case.name(), case.request);
        eprintln!("counting {name}");
        let profile =
            options.profiles.as_ref().map_or_else(|| "/dev/null".into(), |it| it.join(&name));
        let count = callgrind::run(&["--inside", "--only", &name], &profile)?;
        let each = count as f64 / (BATCHES * load.depth() as u64) as f64;
        let title = if writes { load.title().replace("GET", "SET") } else { load.title().into() };
        table.row([name, title, case.lanes.to_string(), format!("{each:.0}")]);
    }
    let table = table.markdown();
    print!("{table}");
    let write = |path| fs::write(path, format!("{HEADING}\n{table}")).context("--output");
    options.output.as_ref().map_or(Ok(()), write)
}

impl Case {
    fn all() -> Vec<Self> {
        let standalone = REQUESTS.into_iter().flat_map(|request| {
            [1, 8].map(|lanes| Self { request, lanes, layout: None, counted: Role::Primary })
        });
        let clusters = [(Layout::Single, 1), (Layout::Single, 8), (Layout::Spread, 1)];
        let replicated = clusters.into_iter().flat_map(|(layout, lanes)| {
            Role::BOTH.map(|counted| Self { request: SET16, lanes, layout: Some(layout), counted })
        });
        standalone.chain(replicated).collect()
    }

    fn name(&self) -> String {
        let node = match (self.layout, self.counted) {
            (None, _) => "",
            (Some(Layout::Single), Role::Primary) => "-single-primary",
            (Some(Layout::Single), Role::Replica) => "-single-replica",
            (Some(Layout::Spread), Role::Primary) => "-spread-primary",
            (Some(Layout::Spread), Role::Replica) => "-spread-replica",
        };
        format!("{}-{}{node}", self.request.name, self.lanes)
    }

    fn run(&self) -> Result<()> {
        let requests = &Requests::new(self.request.load, KEYS, self.request.writes.into());
        // Lanes whose turns take no time would find their load light, and consolidate the connections.
        let mut settings = vec![("consolidate-lanes".to_owned(), "no".to_owned())];
        // With so few keys, the curve would sample most of them.
        settings.push(("miss-ratio-curve".to_owned(), "no".to_owned()));
        settings.extend(self.layout.map(|_| ("join".to_owned(), "nobody".to_owned())));
        let mut rounds = Rounds::start(&load_settings(self.lanes, &settings)?)?;
        let form = |layout| Control::form(&mut rounds, layout, self.lanes);
        let control = self.layout.map(form).transpose()?;
        let batches = BATCHES / self.lanes as u64;
        rounds.run(Step { requests, length: Length::Fill(KEYS) }, None)?;
        rounds.run(Step { requests, length: Length::Batches(batches / 4) }, None)?;
        rounds.run(Step { requests, length: Length::Batches(batches) }, Some(self.counted))?;
        control.map_or(Ok(()), |mut control| control.check_replica(&mut rounds, KEYS))
    }
}
