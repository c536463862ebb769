//! This module compares the output of `ringlane plan` with real runs. None of their workloads is used to measure the
//! costs.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{machine::Saved, table::Table};
use serde::Serialize;
use serde_json::Value;

use crate::bench::{Bench, NODE_BYTES, Requests};

const MEMORY_ERROR_MAX: f64 = 0.15;
const CPU_ERROR_MAX: f64 = 0.3;

struct Case {
    nodes: usize,
    regions: usize,
    /// Options that both the server and `ringlane plan` take.
    options: &'static str,
    requests: Requests,
    /// The rate of a second run without pipelines, which leaves the servers idle for part of the time.
    low_rate: Option<f64>,
}

const BASE: Requests = Requests {
    items: 150_000,
    key_bytes: 32,
    value_bytes: 1024,
    expire: true,
    write_share: 0.1,
    depth: 1,
    main_port: None,
    rate: None,
};

#[rustfmt::skip]
const CASES: [Case; 5] = [
    Case { nodes: 3, regions: 1, options: "--copies 3", low_rate: Some(4000.0),
        requests: Requests { main_port: Some(0), ..BASE } },
    Case { nodes: 4, regions: 1, options: "--copies 2", low_rate: Some(10_000.0),
        requests: Requests { items: 800_000, value_bytes: 200, write_share: 0.3, depth: 8, ..BASE } },
    Case { nodes: 5, regions: 1, options: "--copies 3", low_rate: None,
        requests: Requests { items: 50_000, value_bytes: 5000, expire: false, depth: 4, main_port: Some(0), ..BASE } },
    Case { nodes: 3, regions: 1, options: "--layout single", low_rate: None,
        requests: Requests { items: 600_000, key_bytes: 24, value_bytes: 40, write_share: 0.5, depth: 32, ..BASE } },
    Case { nodes: 3, regions: 2, options: "", low_rate: None,
        requests: Requests { value_bytes: 500, expire: false, write_share: 0.2, depth: 8, ..BASE } },
];

/// An estimate, and what was measured.
#[derive(Clone, Copy, Serialize)]
struct Figure {
    planned: f64,
    real: f64,
}

impl Figure {
    fn error(self) -> f64 {
        self.planned / self.real - 1.0
    }
}

#[derive(Serialize)]
struct Row {
    options: String,
    is_saturated: bool,
    memory_bytes: Figure,
    cpu_cores: Figure,
    network_bytes: Figure,
}

pub fn run(bench: &Bench, costs: &Path, json: Option<&Path>) -> Result<()> {
    let mut rows = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        eprintln!("checking cluster {} of {}", number + 1, CASES.len());
        rows.extend(compare(bench, costs, case)?);
    }
    let markdown = table(&rows);
    println!("{markdown}");
    if let Some(path) = json {
        Saved::new("plan", markdown, &rows)?.write(path)?;
    }
    let is_close = |row: &Row| {
        row.memory_bytes.error().abs() <= MEMORY_ERROR_MAX
            && row.cpu_cores.error().abs() <= CPU_ERROR_MAX
    };
    ensure!(
        rows.iter().all(is_close),
        "an estimate is too far off: make sure that the machine is idle, or raise --rounds"
    );
    Ok(())
}

fn compare(bench: &Bench, costs: &Path, case: &Case) -> Result<Vec<Row>> {
    let group = match case.regions {
        1 => bench.start(case.nodes, 1, case.options)?,
        _ => bench.start_regions(case.nodes)?,
    };
    bench.fill(&group, case.requests)?;
    let mut runs = vec![(&group, case.requests)];
    runs.extend(
        case.low_rate
            .map(|rate| (&group, Requests { depth: 1, rate: Some(rate), ..case.requests })),
    );
    let usages = bench.measure(&runs)?;
    let resident = group.resident_bytes()?;
    let rows = runs.iter().zip(usages).map(|((_, requests), usage)| {
        let (rate, is_saturated) = (1e9 / usage.wall_ns, requests.rate.is_none());
        let options = options(case, *requests, rate);
        // The servers share one core.
        let plan = ask(
            bench,
            costs,
            &format!(
                "{options} --node-memory {NODE_BYTES} --node-cpus {}",
                1.0 / group.servers.len() as f64
            ),
        )?;
        let figure = |planned: Option<f64>, real| -> Result<Figure> {
            Ok(Figure {
                planned: case.regions as f64 * planned.context("the plan lacks a figure")?,
                real,
            })
        };
        let cpu = if is_saturated { "cpu-cores-saturated" } else { "cpu-cores" };
        let traffic = plan["bytes-per-second"]
            .as_object()
            .and_then(|it| it.values().map(Value::as_f64).sum());
        Ok(Row {
            options,
            is_saturated,
            memory_bytes: figure(plan["memory-bytes"].as_f64(), resident)?,
            cpu_cores: figure(plan[cpu].as_f64(), usage.cpu_ns / usage.wall_ns)?,
            network_bytes: figure(traffic, usage.network_bytes * rate)?,
        })
    });
    rows.collect()
}

fn options(Case { nodes, regions, options, .. }: &Case, requests: Requests, rate: f64) -> String {
    let Requests { items, key_bytes, value_bytes, depth, .. } = requests;
    format!(
        "--nodes {nodes} {} --items {items} --key-size {key_bytes} --value-size {value_bytes} --expiring {} \
         --requests {rate:.0} --writes {:.0} --pipeline {depth} --clients {}",
        if *regions > 1 { format!("--regions {regions}") } else { (*options).to_owned() },
        100 * u8::from(requests.expire),
        100.0 * requests.write_share,
        if requests.main_port.is_some() { "plain" } else { "cluster" },
    )
}

fn ask(bench: &Bench, costs: &Path, options: &str) -> Result<Value> {
    let mut command = Command::new(&bench.binary);
    let output =
        command.args(["plan", "--json", "--costs"]).arg(costs).args(options.split(' ')).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim_end());
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn table(rows: &[Row]) -> String {
    let mut table = Table::new([
        "options of `ringlane plan`",
        "saturated",
        "memory, MB",
        "CPU, % of a core",
        "Mbit/s",
    ]);
    let cell = |figure: Figure, unit: f64| {
        format!("{:.0} ({:+.0}%)", figure.real / unit, 100.0 * figure.error())
    };
    for row in rows {
        table.row([
            format!("`{}`", row.options),
            (if row.is_saturated { "yes" } else { "no" }).to_owned(),
            cell(row.memory_bytes, 1e6),
            cell(row.cpu_cores, 0.01),
            cell(row.network_bytes, 1e6 / 8.0),
        ]);
    }
    format!(
        "Each figure was measured for all nodes together, and is followed by the error of the plan. The check allows {:.0}% \
         for memory and {:.0}% for CPU. The nodes have one lane each and share one core.\n\n{}",
        100.0 * MEMORY_ERROR_MAX,
        100.0 * CPU_ERROR_MAX,
        table.markdown()
    )
}
