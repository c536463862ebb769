//! This module defines the command line of `ringlane plan`.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use ringlane_cluster_control::Layout;
use ringlane_cluster_control::capacity::{LANES_MAX, Resources};

use super::Planning;
use super::model::Deployment;
use super::workload::{RegionMode, Workload};

const AFTER_HELP: &str = "\
Prints the fewest nodes that stay below 80% of their memory and 60% of their CPU and bandwidth after the loss of a node \
or a zone. It contacts no server. Numbers may have decimals and end in k, m, g or t for powers of 1000. Sizes may also \
end in kb, mb, gb or tb for powers of 1024. docs/capacity.md describes the model.

Examples:
  ringlane plan --items 50m --value-size 300 --requests 200k
  ringlane plan --data 1tb --value-size 1kb --requests 100k --zones 3 --node-memory 200gb
  ringlane plan --data 4tb --value-size 100kb --requests 5k --compression 6 --cold-size 200gb";

/// An option with a number: its name, placeholder, smallest and greatest value, default, and help.
type Row = (&'static str, &'static str, [&'static str; 2], Option<&'static str>, &'static str);

/// The placeholders decide which numbers an option accepts.
const COUNT: &str = "N";
const SIZE: &str = "SIZE";
const PERCENT: &str = "PERCENT";

#[rustfmt::skip]
const WORKLOAD: [Row; 10] = [
    ("items", COUNT, ["0", "1000t"], None, "The number of items, all of which each region holds"),
    ("data", SIZE, ["0", "1000000tb"], None, "The size of all values together, instead of --items"),
    ("key-size", SIZE, ["1", "1mb"], Some("32"), "The mean size of a key"),
    ("value-size", SIZE, ["1", "512mb"], None, "The mean size of a value"),
    ("expiring", PERCENT, ["0", "100"], Some("100"), "The percentage of the items that have an expiry"),
    ("requests", "RATE", ["0", "1t"], None, "The requests per second at the peak, in all regions together"),
    ("writes", PERCENT, ["0", "100"], Some("10"), "The percentage of the requests that are writes"),
    ("pipeline", "DEPTH", ["1", "100k"], Some("1"), "The requests that a client sends together on one connection"),
    ("compression", "RATIO", ["1", "1000"], None, "The keys' class compresses, with this compression_ratio in CLASS STATS"),
    ("cold-reads", PERCENT, ["0", "100"], None, "The percentage of the reads that need the disk; by default that of the items on it"),
];

#[rustfmt::skip]
const CLUSTER: [Row; 7] = [
    ("zones", COUNT, ["1", "1000"], Some("1"), "The availability zones of each region"),
    ("regions", COUNT, ["1", "8"], Some("1"), "The regions, which share the requests equally"),
    ("node-memory", SIZE, ["1", "1000tb"], Some("32gb"), "The maxmemory of a node"),
    ("cold-size", SIZE, ["0", "1000tb"], Some("0"), "The cold-size of a node"),
    ("node-cpus", "CORES", ["0.1", "256"], Some("4"), "The cores of a node. It has a lane for each whole one"),
    ("node-bandwidth", "BITS", ["1m", "100t"], Some("10g"), "The bits per second that a node can send and receive"),
    ("nodes", COUNT, ["3", "1000"], None, "Evaluate this many nodes in each region, instead of finding the fewest"),
];

/// Defines `ringlane plan` and its options.
pub fn command(name: &'static str) -> Command {
    Command::new(name)
        .about("Estimate the nodes, memory, CPU and bandwidth that a workload needs")
        .after_help(AFTER_HELP)
        .arg(
            Arg::new("costs")
                .long("costs")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Use the costs that perf/plan has measured on your hardware"),
        )
        .arg(
            Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print the plan as JSON"),
        )
        .next_help_heading("Workload")
        .args(WORKLOAD.map(number_option))
        .arg(choice(
            "clients",
            "plain|cluster",
            "plain",
            "Whether clients use any main port, or the lane of each key",
        ))
        .arg(choice(
            "region-mode",
            "local|invalidate|copy",
            "copy",
            "The option `regions` of the keys' class",
        ))
        .next_help_heading("Cluster")
        .arg(choice("layout", "spread|single", "spread", "The layout of the cluster"))
        .arg(choice("copies", "1|2|3|5", "3", "The nodes that hold each key in a region"))
        .args(CLUSTER.map(number_option))
        .mut_arg("value-size", |option| option.required(true))
        .mut_arg("requests", |option| option.required(true))
}

pub fn read(matches: &ArgMatches) -> Result<Planning, String> {
    let given = |name| matches.get_one::<f64>(name).copied();
    let number = |name| given(name).expect("it is required or has a default");
    let word = |name| *matches.get_one::<&str>(name).expect("it has a default");
    let deployment = Deployment {
        layout: Layout::named(word("layout")).expect("the choices are layouts"),
        copies: word("copies").parse().expect("the choices are numbers"),
        zones: number("zones") as usize,
        regions: number("regions") as usize,
        node: Resources {
            memory: number("node-memory"),
            cpu: number("node-cpus"),
            network: number("node-bandwidth") / 8.0,
        },
        cold_bytes: number("cold-size"),
        nodes: given("nodes").map(|nodes| nodes as usize),
    };
    check_nodes(&deployment)?;
    let workload = Workload {
        items: match (given("items"), given("data")) {
            (Some(items), None) => items,
            (None, Some(bytes)) => (bytes / number("value-size")).ceil(),
            _ => return Err("give either --items or --data; see `ringlane plan --help`".to_owned()),
        },
        key_bytes: number("key-size").ceil() as usize,
        value_bytes: number("value-size").ceil() as usize,
        expiring_share: number("expiring") / 100.0,
        requests: number("requests"),
        write_share: number("writes") / 100.0,
        pipeline_depth: number("pipeline"),
        has_cluster_clients: word("clients") == "cluster",
        region_mode: match (word("region-mode"), deployment.regions) {
            ("copy", 2..) => RegionMode::Copy,
            ("invalidate", 2..) => RegionMode::Invalidate,
            _ => RegionMode::Local,
        },
        compression_ratio: given("compression"),
        cold_read_share: given("cold-reads").map(|percent| percent / 100.0),
    };
    let costs = matches.get_one::<PathBuf>("costs").cloned();
    Ok(Planning { workload, deployment, costs, json: matches.get_flag("json") })
}

fn check_nodes(deployment: &Deployment) -> Result<(), String> {
    let Deployment { nodes: Some(nodes), copies, .. } = *deployment else { return Ok(()) };
    if nodes < copies {
        return Err(format!(
            "{nodes} nodes cannot hold {copies} copies: raise --nodes or lower --copies"
        ));
    }
    if nodes * deployment.lanes() > LANES_MAX {
        return Err(format!(
            "a cluster uses at most {LANES_MAX} lanes: lower --nodes or --node-cpus"
        ));
    }
    Ok(())
}

fn number_option((name, placeholder, [min, max], default, help): Row) -> Arg {
    let parser = move |text: &str| {
        let [number, least, most] = [text, min, max].map(|it| parse_number(it, placeholder));
        let kind = if placeholder == COUNT { "a whole number" } else { "a number" };
        number
            .filter(|_| (least..=most).contains(&number))
            .ok_or_else(|| format!("give {kind} from {min} to {max}"))
    };
    let option = Arg::new(name).long(name).value_name(placeholder).help(help);
    option.default_value(default).allow_negative_numbers(true).value_parser(parser)
}

fn choice(
    name: &'static str,
    words: &'static str,
    default: &'static str,
    help: &'static str,
) -> Arg {
    let parser = move |text: &str| {
        let found = words.split('|').find(|word| word.eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("give one of {}", words.replace('|', ", ")))
    };
    Arg::new(name)
        .long(name)
        .value_name(words)
        .default_value(default)
        .value_parser(parser)
        .help(help)
}

fn parse_number(text: &str, placeholder: &str) -> Option<f64> {
    let digits = text.trim_end_matches(|it: char| it.is_ascii_alphabetic() || it == '%');
    let unit = text[digits.len()..].to_ascii_lowercase();
    let (prefix, base) = match unit.strip_suffix('b') {
        Some(prefix) if placeholder == SIZE => (prefix, 1024.0),
        None if placeholder == PERCENT && unit == "%" => ("", 1.0),
        _ => (unit.as_str(), 1000.0),
    };
    let power = ["", "k", "m", "g", "t"].iter().position(|it| *it == prefix)?;
    let number = digits.parse::<f64>().ok()? * f64::powi(base, power as i32);
    let is_fractional_count = placeholder == COUNT && power == 0 && number.fract() != 0.0;
    (number.is_sign_positive() && !is_fractional_count).then_some(number)
}
