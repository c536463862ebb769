//! This module holds what the measurements of single features share.

use std::{ops::Range, path::PathBuf};

use anyhow::{Context, Result};
use ringlane_perf::{
    client::Client,
    cpu::Cores,
    keyspace::Shape,
    load::{Lifetimes, Pace, Plan, Target, Work},
    protocol::push_command,
    servers::{Kind, Server},
    signals,
};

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
