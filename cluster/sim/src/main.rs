//! Runs seeds until one fails, and prints the command that replays it.

use std::process::ExitCode;

use ringlane_cluster_sim::{Report, Rule, operate, regions, run};

const USAGE: &str =
    "usage: ringlane-cluster-sim [--from SEED] [--seeds COUNT] [--operations | --regions] [--trace] [--without RULE]
Runs simulated clusters with faults, or with --operations large ones that grow, shrink and fill up.
With --regions, it runs three linked regions with all their rules.
It prints the first seed that fails. Replay that seed with --from SEED --seeds 1 --trace.";

struct Arguments {
    from: u64,
    seeds: u64,
    trace: bool,
    operations: bool,
    regions: bool,
    without: Option<Rule>,
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments {
        from: 0,
        seeds: 1000,
        trace: false,
        operations: false,
        regions: false,
        without: None,
    };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or(format!("{word} needs a value"));
        let number = |text: String| text.parse().map_err(|_| format!("{text} is not a number"));
        match word.as_str() {
            "--from" => arguments.from = number(value()?)?,
            "--seeds" => arguments.seeds = number(value()?)?,
            "--trace" => arguments.trace = true,
            "--operations" => arguments.operations = true,
            "--regions" => arguments.regions = true,
            "--without" => {
                let name = value()?;
                let rule = Rule::ALL.into_iter().find(|rule| format!("{rule:?}") == name);
                arguments.without =
                    Some(rule.ok_or(format!("the rule must be one of {:?}", Rule::ALL))?);
            }
            _ => return Err(USAGE.to_owned()),
        }
    }
    Ok(arguments)
}

fn run_regions(arguments: &Arguments) -> ExitCode {
    let (mut resets, mut late) = (0, 0);
    for seed in arguments.from..arguments.from.saturating_add(arguments.seeds) {
        match regions::run(seed, None, arguments.trace) {
            Ok(report) => {
                resets += report.status.counts.resets;
                late += u64::from(report.needed_routine_scan);
            }
            Err(fault) => {
                println!("seed {seed}: {fault}");
                println!("again: ringlane-cluster-sim --regions --from {seed} --seeds 1 --trace");
                return ExitCode::FAILURE;
            }
        }
    }
    println!(
        "{} seeds: {resets} resets, {late} runs converged only by a routine scan",
        arguments.seeds
    );
    ExitCode::SUCCESS
}

fn main() -> ExitCode {
    let arguments = match parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(text) => {
            eprintln!("{text}");
            return ExitCode::FAILURE;
        }
    };
    if arguments.regions {
        return run_regions(&arguments);
    }
    let mut sum = Report::default();
    let (run, kind): (fn(_, _, _) -> _, _) =
        if arguments.operations { (operate, " --operations") } else { (run, "") };
    for seed in arguments.from..arguments.from.saturating_add(arguments.seeds) {
        match run(seed, arguments.without, arguments.trace) {
            Ok(report) => {
                sum.answered += report.answered;
                sum.unknown += report.unknown;
                sum.failovers += report.failovers;
                sum.healed_ms = sum.healed_ms.max(report.healed_ms);
            }
            Err(fault) => {
                println!("seed {seed}: {fault}");
                println!("again: ringlane-cluster-sim{kind} --from {seed} --seeds 1 --trace");
                return ExitCode::FAILURE;
            }
        }
    }
    println!(
        "{} seeds: {} requests answered, {} unknown, {} new primaries, fully replicated after at most {} ms",
        arguments.seeds, sum.answered, sum.unknown, sum.failovers, sum.healed_ms
    );
    ExitCode::SUCCESS
}
