//! `perf/plan` measures the costs that `ringlane plan` uses, and checks its estimates against real runs.

mod bench;
mod check;
mod costs;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use ringlane_perf::{cpu::allowed_cores, signals};

use bench::Bench;

/// Measures the costs for `ringlane plan --costs FILE`, and then compares the plan with real runs of other workloads.
///
/// It fails if an estimate is off by more than 15% for memory or 30% for CPU. All servers share one core and the load
/// generator takes another. Traffic is counted on the loopback interface, so run nothing else on the machine.
#[derive(Parser)]
#[command(name = "perf/plan", version, verbatim_doc_comment)]
struct Options {
    /// The file of costs to write and check
    costs: PathBuf,
    /// Run only this step
    #[arg(long)]
    only: Option<Step>,
    /// Rounds of each measurement, of which the median counts
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Seconds of each round
    #[arg(long, default_value_t = 0.3)]
    seconds: f64,
    /// The ringlane binary [default: built by the script that starts this tool]
    #[arg(long, value_name = "PATH", env = "RINGLANE_BINARY")]
    server: PathBuf,
    /// Write the result of the check as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Step {
    Measure,
    Check,
}

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let Options { costs, only, rounds, seconds, server, json } = Options::parse();
    signals::catch()?;
    ensure!((0.01..=60.0).contains(&seconds), "--seconds must be from 0.01 to 60");
    let [server_core, .., load_core] = allowed_cores()?[..] else {
        bail!("this tool needs two cores")
    };
    let binary = fs::canonicalize(&server)
        .with_context(|| format!("no ringlane at {}", server.display()))?;
    let bench = Bench { binary, server_core, load_core, rounds, seconds };
    if only != Some(Step::Check) {
        let text = serde_json::to_string_pretty(&costs::measure(&bench)?)?;
        fs::write(&costs, text + "\n").with_context(|| format!("writing {}", costs.display()))?;
    }
    if only != Some(Step::Measure) {
        check::run(&bench, &costs, json.as_deref())?;
    }
    Ok(())
}
