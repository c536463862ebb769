//! These tests check that ten times as many of anything take at most ten times the work (`docs/decisions/growth.md`). A
//! row is a list of steps. It runs once with N and once with 10 N of the things that clients accumulate, and the work
//! of each step and of its largest turn is compared.
//!
//! `RINGLANE_GROWTH` is N, and makes each test run itself under valgrind, which counts the work. Without it, only the
//! replies are checked. `RINGLANE_ROW` selects the rows whose names contain it.

mod bench;
mod counter;
mod rows;
mod waiting;

use bench::{Bench, Work};

/// The N of a run that counts no work.
const UNCOUNTED: usize = 20;
/// The greatest N of a row with a `Crowd`. Ten times as many connections take 16,000 descriptors.
const CROWD_MAX: usize = 800;
/// A step fails if it grows for this many different N. With one of them, it may happen to resize a table.
const ATTEMPTS: usize = 3;
/// Smaller differences in the work of a step are ignored.
const NOISE: u64 = 500;
/// About the work of a slice of 100 µs. With 10 N, a turn may have a kind of slice that N does not need.
const SLICE: u64 = 50_000;

struct Row {
    name: &'static str,
    layout: Layout,
    steps: &'static [Step],
}

/// Each node has two lanes. Outside `Spread`, the key `b` belongs to the first, and `a` to the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Standalone,
    Single,
    Spread,
}

/// The sender of a step. It connects if it has no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    /// A connection on the second lane.
    Me,
    /// A connection on the first lane of the last node.
    Other,
    /// N connections on the second lane.
    Crowd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Growth {
    Constant,
    /// The work may be proportional to N, but the largest turn may not.
    Sliced,
    /// The largest turn may be proportional to N too.
    Unsliced,
}

/// In place of commands, this closes the sender's connections.
const CLOSE: &str = "(close)";
/// In place of commands, this lets all lanes tick.
const TICK: &str = "(tick)";

struct Step {
    who: Who,
    /// Commands, separated by `;`. Double quotes enclose an argument with spaces.
    ///
    /// `%` stands for the numbers from 1 to N. Each connection of a crowd has its own. Another sender repeats what is
    /// between `[` and `]`, or else everything. `$N` is N, and `$ME` is the client ID of `Me`.
    sends: &'static str,
    /// A part of what the sender receives, with spaces for line ends. No error may be among it.
    expects: &'static str,
    growth: Growth,
}

/// A step whose work must not depend on N.
const fn one(who: Who, sends: &'static str, expects: &'static str) -> Step {
    Step { who, sends, expects, growth: Growth::Constant }
}

/// A step that concerns all N, and has to spread its work over turns.
const fn all(who: Who, sends: &'static str, expects: &'static str) -> Step {
    Step { who, sends, expects, growth: Growth::Sliced }
}

/// A step that concerns all N in one turn. `docs/limits.md` must list it under what makes others wait.
const fn at_once(who: Who, sends: &'static str, expects: &'static str) -> Step {
    Step { who, sends, expects, growth: Growth::Unsliced }
}

impl Growth {
    /// The factors leave room for the depth of a tree, and for slices that N does not fill.
    fn allows(self, few: Work, many: Work) -> bool {
        let is_linear = many.total <= few.total * 16;
        match self {
            Self::Constant => many.total <= few.total + few.total / 4 + NOISE,
            Self::Sliced => is_linear && many.largest_turn <= few.largest_turn * 5 / 2 + SLICE,
            Self::Unsliced => is_linear,
        }
    }
}

impl Row {
    fn run(&self, count: usize) -> Vec<Work> {
        let mut bench = Bench::new(self.layout, count);
        let works = self.steps.iter().map(|step| bench.run(step)).collect();
        bench.end();
        works
    }

    /// Prints the work of each step, and returns the steps that grow too fast.
    fn growing_steps(&self, count: usize) -> Vec<String> {
        let has_crowd = self.steps.iter().any(|step| step.who == Who::Crowd);
        let count = if has_crowd { count.min(CROWD_MAX) } else { count };
        let mut suspects: Vec<usize> = (0..self.steps.len()).collect();
        for count in (count..).take(ATTEMPTS) {
            println!("{}, with {count} and ten times as many:", self.name);
            let (few, many) = (self.run(count), self.run(10 * count));
            suspects.retain(|&at| {
                let (Step { who, sends, growth, .. }, few, many) =
                    (&self.steps[at], few[at], many[at]);
                println!(
                    "{:>10} {:>11} in all, {:>8} {:>9} in a turn: {who:?} {sends}",
                    few.total, many.total, few.largest_turn, many.largest_turn
                );
                !growth.allows(few, many)
            });
            if suspects.is_empty() {
                break;
            }
        }
        let describe = |at: usize| format!("{}, step {at}: {}", self.name, self.steps[at].sends);
        suspects.into_iter().map(describe).collect()
    }
}

/// Runs the rows of the calling test.
fn check(rows: &[Row]) {
    check_within(1..=usize::MAX, rows);
}

/// Like `check`, with the nearest N in `counts`.
fn check_within(counts: std::ops::RangeInclusive<usize>, rows: &[Row]) {
    let wanted = std::env::var("RINGLANE_ROW").unwrap_or_default();
    let rows = rows.iter().filter(|row| row.name.contains(&wanted));
    let Ok(count) = std::env::var("RINGLANE_GROWTH") else {
        return rows.for_each(|row| drop(row.run(UNCOUNTED)));
    };
    if counter::is_counting() {
        let count: usize = count.parse().expect("RINGLANE_GROWTH is a number");
        let count = count.clamp(*counts.start(), *counts.end());
        let growing: Vec<String> = rows.flat_map(|row| row.growing_steps(count)).collect();
        assert!(growing.is_empty(), "these steps grow too fast: {growing:#?}");
    } else if rows.count() > 0 {
        counter::repeat_test_under_valgrind();
    }
}
