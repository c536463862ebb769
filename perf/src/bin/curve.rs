//! `perf/curve` measures the error of the live miss-ratio curve (`MRC`) against real stores of other sizes.

use std::path::PathBuf;

use anyhow::Result;
use clap::Parser;
use ringlane_perf::curve::replay;
use ringlane_perf::table::Table;
use ringlane_perf::trace::{Sizes, Trace, files};
use ringlane_store::{MEMORY_FACTORS, Policy};

/// Replays access traces through a store that samples its keys, and through stores of the other sizes.
///
/// Objects are enlarged until a trace has the requested footprint, and the store gets a tenth of that. The output shows
/// the real hit ratios in percentage points, followed by the curve's error for ever smaller samples.
#[derive(Parser)]
#[command(name = "perf/curve", version, verbatim_doc_comment)]
struct Options {
    /// Trace files, or directories of *.csv.zst
    #[arg(required = true)]
    traces: Vec<PathBuf>,
    /// Total size of a trace's objects, in megabytes
    #[arg(long, default_value_t = 768)]
    footprint: u64,
    /// Give widely mixed sizes with ~MEDIAN to the objects for which a trace gives none
    #[arg(long, value_name = "BYTES|~MEDIAN")]
    sizes: Option<Sizes>,
}

/// How often a quarter of the sample goes at first, as at a busy lane: down to one key in 7, and in 30.
const THINNED: [u32; 3] = [0, 7, 12];

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let options = Options::parse();
    let sizes = MEMORY_FACTORS.map(|factor| format!("{factor} x"));
    let mut table = Table::new(["trace", "sampled"].map(String::from).into_iter().chain(sizes));
    let found: Result<Vec<_>> = options.traces.iter().map(|path| files(path)).collect();
    for file in found?.concat() {
        let mut trace = Trace::open(&file)?;
        if let Some(sizes) = options.sizes {
            trace.fill_sizes(sizes);
        }
        let (truth, outcomes) = replay(&trace, Policy::Adaptive, options.footprint << 20, &THINNED);
        let truth = truth.map(|hit_ratio| format!("{hit_ratio:.2}"));
        table.row([trace.name.clone(), "really".to_owned()].into_iter().chain(truth));
        for outcome in outcomes.into_iter().flatten() {
            let sampled = format!("1 in {:.1}", outcome.one_in);
            let errors = outcome.errors.map(|it| format!("{it:+.2}"));
            table.row([trace.name.clone(), sampled].into_iter().chain(errors));
        }
    }
    print!("{}", table.markdown());
    Ok(())
}
