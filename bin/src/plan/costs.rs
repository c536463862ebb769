//! This module reads the measured costs on which a plan is based. `perf/plan` writes them.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use serde::Deserialize;
use serde_json::Value;

const BUILT_IN: &str = include_str!("costs.json");
const FORMAT_VERSION: u64 = 1;
/// A longer file of costs is refused.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// No cost is greater, so no product of costs and rates overflows.
const COST_MAX: f64 = 1e12;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Costs {
    /// Where they were measured.
    pub machine: String,
    pub memory_bytes: MemoryCosts,
    pub cpu_ns: Steps,
    pub network_bytes: Steps,
    /// The CPU that a node with one lane uses without requests.
    pub idle_cores: f64,
    /// The additional CPU time for input that finds its lane asleep.
    pub wake_ns: f64,
    /// The CPU time of both nodes for a message that travels alone and finds its lane asleep.
    pub message_ns: f64,
}

/// Resident memory, in bytes.
#[derive(Debug, Deserialize)]
pub struct MemoryCosts {
    /// The memory of an empty node with one lane.
    pub node: f64,
    /// The memory of each further lane.
    pub lane: f64,
    /// The memory of an item besides its entry.
    pub item: f64,
    /// The additional memory of an item that expires.
    pub expiry: f64,
    /// The growth of an entry in a class with `regions invalidate`.
    pub invalidate: f64,
    /// The growth of an entry in a class with `regions copy`.
    pub copy: f64,
}

/// The costs of the steps that a request can take.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Steps {
    pub spread: LayoutSteps,
    pub single: LayoutSteps,
    /// Passing a request to another lane of the same node.
    pub cross_lanes: Cost,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct LayoutSteps {
    pub read: Cost,
    pub write: Cost,
    /// Passing a request to the node of its primary.
    pub forward: Cost,
    /// Passing a write to one replica.
    pub replicate: Cost,
    /// Passing a write to one region, and applying one from there at its primary.
    pub region_send: Cost,
    pub region_receive: Cost,
}

/// A cost for each request, for each pipeline of requests, and for each byte of a key and its value.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Cost {
    pub request: f64,
    pub pipeline: f64,
    pub byte: f64,
}

impl Costs {
    /// Reads a file, or else the built-in costs. The error is one line.
    pub fn load(path: Option<&Path>) -> Result<Self, String> {
        let Some(path) = path else { return Self::parse(BUILT_IN) };
        let mut text = String::new();
        File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text))
            .map_err(|error| error.to_string())
            .and_then(|_| Self::parse(&text))
            .map_err(|reason| {
                format!(
                    "cannot use the costs in {}: {reason}. Write the file with `perf/plan`",
                    path.display()
                )
            })
    }

    fn parse(text: &str) -> Result<Self, String> {
        if text.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("it has more than {FILE_BYTES_MAX} bytes"));
        }
        let json: Value =
            serde_json::from_str(text).map_err(|error| format!("it is not JSON ({error})"))?;
        if json["version"] != FORMAT_VERSION {
            return Err(format!("it does not have format version {FORMAT_VERSION}"));
        }
        if !is_in_range(&json) {
            return Err(format!("a cost is negative or above {COST_MAX:e}"));
        }
        serde_json::from_value(json).map_err(|error| error.to_string())
    }
}

fn is_in_range(json: &Value) -> bool {
    match json {
        Value::Object(fields) => fields.values().all(is_in_range),
        Value::Array(items) => items.iter().all(is_in_range),
        other => other.as_f64().is_none_or(|cost| (0.0..=COST_MAX).contains(&cost)),
    }
}
