//! This module measures commands other than GET and SET, with one row of results for each.

use std::collections::BTreeMap;

use anyhow::Result;
use ringlane_perf::{
    commands::{self, Row},
    cpu::Cores,
    servers::Kind,
    table::{Table, median},
};
use serde::Serialize;

use crate::{Contender, Options, ratios::Ratios, rounds::Rounds};

/// Server by server, the figures of each round.
#[derive(Serialize)]
pub struct RowResult {
    row: Row,
    title: &'static str,
    server_cpu_ns: BTreeMap<String, Vec<f64>>,
    per_second: BTreeMap<String, Vec<f64>>,
    #[serde(flatten)]
    ratios: Ratios,
}

impl RowResult {
    /// Before any round.
    pub fn new(row: Row) -> Self {
        Self {
            row,
            title: row.title(),
            server_cpu_ns: BTreeMap::new(),
            per_second: BTreeMap::new(),
            ratios: Ratios::default(),
        }
    }

    /// Whether no server has taken part.
    pub fn is_empty(&self) -> bool {
        self.server_cpu_ns.is_empty()
    }

    /// Adds the rounds of one start of the servers.
    pub fn measure(
        &mut self,
        options: &Options,
        contenders: &[Contender],
        cores: &Cores,
    ) -> Result<()> {
        let row = self.row;
        let speaks = |one: &&Contender| {
            let kind = one.server.kind();
            one.is_compared(options) && matches!(kind, Kind::Ringlane | Kind::Redis | Kind::Valkey)
        };
        for contender in contenders.iter().filter(speaks) {
            eprintln!("{row:?}: filling {}", contender.name);
            commands::prepare(contender.server.address, row)?;
        }
        self.ratios.begin_start();
        while let Some(round) = self.ratios.next_round(Rounds::new(options)) {
            for Contender { name, server, .. } in contenders.iter().filter(speaks) {
                eprintln!("{row:?} round {round}, {name}");
                let one = commands::run(server, &cores.0, row, round as u64, options.seconds)?;
                self.server_cpu_ns.entry(name.clone()).or_default().push(one.server_cpu_ns);
                self.per_second.entry(name.clone()).or_default().push(one.per_second);
            }
            let cpu_ns = self.server_cpu_ns.iter().map(|(name, each)| (name.as_str(), &each[..]));
            self.ratios.update(&cpu_ns.collect());
        }
        Ok(())
    }
}

/// Returns one table of all commands, if there are any.
pub fn describe(results: &[RowResult]) -> Option<String> {
    let ratio = results.first()?.ratios.title();
    let mut table =
        Table::new(["command, 16 deep", "server", "ops/s", "CPU ns/op", &ratio, "range", "rounds"]);
    let cell = |values: &[f64]| format!("{:.0}", median(values).unwrap_or(f64::NAN));
    for result in results {
        for (name, cpu_ns) in &result.server_cpu_ns {
            let [ratio, range] = result.ratios.cells(name);
            table.row([
                result.title.to_owned(),
                name.clone(),
                cell(&result.per_second[name]),
                cell(cpu_ns),
                ratio,
                range,
                result.ratios.rounds().to_string(),
            ]);
        }
    }
    Some(table.markdown())
}
