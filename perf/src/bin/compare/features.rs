//! This module holds what the measurements of single features share.

use std::{ops::Range, path::PathBuf};

use anyhow::{Context, Result};
use ringlane_perf::{
    client::Client,
    cpu::Cores,
    keyspace::Shape,
    load::{Lifetimes, Pace, Plan, Target, Work},
    machine::Saved,
    protocol::push_command,
    servers::{Kind, Server},
    signals,
    table::{Table, median},
};
use serde::Serialize;

use crate::Options;

pub const KEYS: u64 = 640_000;
/// The commands that are sent before their replies are read.
pub const BATCH: u64 = 1000;

pub struct Comparison<'a> {
    pub options: &'a Options,
    pub binary: PathBuf,
    pub server_cores: &'a [usize],
    pub load_cores: &'a [usize],
}

impl<'a> Comparison<'a> {
    pub fn new(
        options: &'a Options,
        Cores(server_cores): &'a Cores,
        Cores(load_cores): &'a Cores,
    ) -> Result<Self> {
        let found = options.choice.found()?.into_iter().find(|(kind, _)| *kind == Kind::Ringlane);
        let (_, binary) = found.context("this measurement needs ringlane")?;
        Ok(Self { options, binary, server_cores, load_cores })
    }

    pub fn all_cores(&self) -> Vec<usize> {
        let mut cores = [self.server_cores, self.load_cores].concat();
        cores.sort_unstable();
        cores.dedup();
        cores
    }

    pub fn plan(&self, server: &Server, work: Work) -> Plan {
        let address = server.address;
        Plan {
            target: Target { protocol: server.kind().protocol(), ..Target::new(address) },
            shape: Shape { keys: KEYS, ..self.options.shape() },
            work,
            pace: Pace::Closed,
            lifetimes: Lifetimes::default(),
            connections: 50,
            depth: 16,
            cores: self.load_cores.to_vec(),
            misses_allowed: false,
            seed: 1,
        }
    }
}

#[derive(Serialize)]
struct Ratio {
    title: &'static str,
    goal: f64,
    /// The baseline and the measured figure of each round.
    rounds: Vec<[f64; 2]>,
}

impl Ratio {
    fn median(&self, of: fn(&[f64; 2]) -> f64) -> f64 {
        median(&self.rounds.iter().map(of).collect::<Vec<_>>()).unwrap_or(f64::NAN)
    }

    fn value(&self) -> f64 {
        self.median(|pair| pair[1] / pair[0])
    }
}

#[derive(Default)]
pub struct Report(Vec<Ratio>);

impl Report {
    pub fn add(&mut self, title: &'static str, goal: f64, rounds: Vec<[f64; 2]>) {
        let ratio = Ratio { title, goal, rounds };
        eprintln!("{title}: {:.2}", ratio.value());
        self.0.push(ratio);
    }

    /// Prints the table, and saves it under this name if the options ask for that.
    pub fn finish(self, name: &'static str, options: &Options) -> Result<()> {
        let mut table = Table::new(["measurement", "baseline", "measured", "ratio", "goal"]);
        for ratio in &self.0 {
            table.row([
                ratio.title.to_owned(),
                format!("{:.0}", ratio.median(|pair| pair[0])),
                format!("{:.0}", ratio.median(|pair| pair[1])),
                format!("{:.2}", ratio.value()),
                format!(
                    "{:.2}, {}",
                    ratio.goal,
                    if ratio.value() <= ratio.goal { "met" } else { "missed" }
                ),
            ]);
        }
        let markdown = format!("Medians of {} rounds.\n\n{}", options.rounds, table.markdown());
        println!("{markdown}");
        let save = |path: &PathBuf| Saved::new(name, markdown, &self.0)?.write(path);
        options.json.as_ref().map_or(Ok(()), save)
    }
}

/// Sends one command for each number, in pipelines. An error reply ends the run.
pub fn send_all(
    client: &mut Client,
    numbers: Range<u64>,
    line: impl Fn(u64) -> String,
) -> Result<()> {
    for first in numbers.clone().step_by(BATCH as usize) {
        signals::check()?;
        let (mut batch, mut requests) = (first..numbers.end.min(first + BATCH), Vec::new());
        for line in batch.clone().map(&line) {
            push_command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut requests);
        }
        client.send(&requests)?;
        batch.try_for_each(|_| client.skip())?;
    }
    Ok(())
}
