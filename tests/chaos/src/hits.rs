//! This module compares the hit ratio of a full cluster with that of a single lane that holds as many keys.

use std::{
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use ringlane_base::{Database, Due, HashSeed, Millis, Now};
use ringlane_perf::{
    client::{Client, Reply},
    protocol::push_command,
    signals,
    table::Table,
    trace::{Trace, files},
    zipf::{Draw, Popularity, Random},
};
use ringlane_store::{Expiry, Limits, NewValue, Policy, Store};

use crate::{
    injector::{FaultInjector, WHOLE_MAX},
    nodes::{Cluster, Setup},
};

#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Trace files, or directories of *.csv.zst, to replay after the Zipf workload
    traces: Vec<PathBuf>,
    /// Sizes of the cluster; 1 is a server without --join
    #[arg(long, value_delimiter = ',', default_value = "3,5")]
    nodes: Vec<usize>,
    /// Lanes of each node
    #[arg(long, default_value_t = 2)]
    lanes: usize,
    /// Policies, by their names in maxmemory-policy
    #[arg(long, value_delimiter = ',', default_value = "adaptive")]
    policy: Vec<String>,
    /// Number of Zipf requests, and the most requests to replay of each trace
    #[arg(long, default_value_t = 600_000)]
    requests: usize,
}

const MAXMEMORY: u64 = 100 << 20;
/// Values are sized so that a tenth of a workload's distinct keys take about this many bytes.
const DATA_BYTES: usize = 60 << 20;
const VALUE_BYTES_MAX: usize = 16 << 10;
const ZIPF_KEYS: u64 = 300_000;
/// The number of reads in one pipeline. The keys that miss are then written in one pipeline.
const PIPELINE: usize = 64;
/// How many times the keys are counted in the second half of a replay. Only that half counts for the hit ratio.
const COUNTS: usize = 16;
const TTL_SECONDS: u64 = 100_000;

struct Workload {
    name: String,
    /// The sequence of keys to read. A key that misses is then written.
    keys: Vec<u32>,
    value: Vec<u8>,
}

/// A cache on which a workload can be replayed: real nodes through a client, or a store in this process.
trait Cache {
    /// Returns the keys that are missing.
    fn read(&mut self, keys: &[u32]) -> Result<Vec<u32>>;
    fn write(&mut self, keys: &[u32], value: &[u8]) -> Result<()>;
    fn count(&mut self) -> Result<usize>;
}

pub fn run(setup: &Setup, options: &Options) -> Result<()> {
    let columns = [
        "workload",
        "policy",
        "nodes",
        "keys held",
        "hit ratio",
        "one lane",
        "difference",
        "peak of maxmemory",
    ];
    let mut table = Table::new(columns);
    for workload in workloads(options)? {
        for name in &options.policy {
            let policy = Policy::parse(name).filter(|policy| *policy != Policy::NoEviction);
            let policy =
                policy.with_context(|| format!("--policy: {name} is not an evicting policy"))?;
            for &nodes in &options.nodes {
                let ((ratio, held), peak) =
                    on_nodes(setup, nodes, options.lanes, policy, &workload)?;
                let (alone, _) = replay(&mut one_lane(held, policy), &workload)?;
                let percent = |ratio: f64| format!("{:.1}%", 100.0 * ratio);
                let row = [
                    workload.name.clone(),
                    name.clone(),
                    nodes.to_string(),
                    held.to_string(),
                    percent(ratio),
                    percent(alone),
                    format!("{:+.2}", 100.0 * (ratio - alone)),
                    format!("{:.2}", peak as f64 / MAXMEMORY as f64),
                ];
                eprintln!("{}", row.join("  "));
                table.row(row);
            }
        }
    }
    println!("{}", table.markdown());
    Ok(())
}

fn workloads(options: &Options) -> Result<Vec<Workload>> {
    ensure!(
        options.requests >= 2 * COUNTS * PIPELINE,
        "--requests: {} at least",
        2 * COUNTS * PIPELINE
    );
    let workload = |name: String, keys: Vec<u32>| {
        let different = keys.iter().collect::<std::collections::HashSet<_>>().len();
        let bytes = (10 * DATA_BYTES / different.max(1)).min(VALUE_BYTES_MAX);
        Workload { name, keys, value: vec![b'v'; bytes] }
    };
    let (draw, mut random) = (Draw::new(ZIPF_KEYS, Popularity::Zipf(0.9)), Random::new(1));
    let zipf = (0..options.requests).map(|_| draw.next(&mut random) as u32).collect();
    let mut all = vec![workload("Zipf 0.9".to_owned(), zipf)];
    for path in options.traces.iter().map(|path| files(path)).collect::<Result<Vec<_>>>()?.concat()
    {
        let Trace { name, requests, .. } = Trace::open(&path)?;
        all.push(workload(name, requests.iter().take(options.requests).map(|it| it.key).collect()));
    }
    Ok(all)
}

/// Replays a workload on new nodes. Returns the result of `replay`, and the highest resident memory of any node.
fn on_nodes(
    setup: &Setup,
    nodes: usize,
    lanes: usize,
    policy: Policy,
    workload: &Workload,
) -> Result<((f64, usize), u64)> {
    let settings = vec![
        ("lanes", lanes.to_string()),
        ("maxmemory", MAXMEMORY.to_string()),
        ("maxmemory-policy", policy.name().to_owned()),
    ];
    let (founders, guests) = if nodes > 1 { (nodes, 0) } else { (0, 1) };
    let mut random = Random::new(u64::from(std::process::id()));
    let mut cluster =
        Cluster::new(Setup { founders, guests, settings, ..setup.clone() }, None, &mut random)?;
    if nodes > 1 {
        FaultInjector::begin(&mut cluster, random, (1, 1))?;
    } else {
        cluster.start(0)?;
    }
    let began = Instant::now();
    let mut client = loop {
        match cluster.client(0, WHOLE_MAX) {
            Err(_) if began.elapsed() < WHOLE_MAX => thread::sleep(Duration::from_millis(20)),
            client => break client?,
        }
    };
    Ok((replay(&mut client, workload)?, cluster.resident_peak()?))
}

/// Returns the hit ratio in the second half of the workload, and the mean number of keys cached during that half.
fn replay(cache: &mut impl Cache, workload: &Workload) -> Result<(f64, usize)> {
    let batches = workload.keys.len().div_ceil(PIPELINE);
    let (mut reads, mut misses, mut counts) = (0, 0, Vec::new());
    for (at, keys) in workload.keys.chunks(PIPELINE).enumerate() {
        signals::check()?;
        let missing = cache.read(keys)?;
        cache.write(&missing, &workload.value)?;
        if at >= batches / 2 {
            (reads, misses) = (reads + keys.len(), misses + missing.len());
            if at.is_multiple_of((batches / 2 / COUNTS).max(1)) {
                counts.push(cache.count()?);
            }
        }
    }
    let held = counts.iter().sum::<usize>() / counts.len().max(1);
    Ok((1.0 - misses as f64 / reads.max(1) as f64, held))
}

fn name(key: u32) -> Vec<u8> {
    format!("key:{key:09}").into_bytes()
}

impl Cache for Client {
    fn read(&mut self, keys: &[u32]) -> Result<Vec<u32>> {
        let mut requests = Vec::new();
        for key in keys {
            // This counts as an access, like GET, but transfers only one byte of the value.
            push_command(&[b"GETRANGE", &name(*key), b"0", b"0"], &mut requests);
        }
        self.send(&requests)?;
        let mut missing = Vec::new();
        for key in keys {
            if Client::read(self)? == Reply::Text(Vec::new()) {
                missing.push(*key);
            }
        }
        Ok(missing)
    }

    fn write(&mut self, keys: &[u32], value: &[u8]) -> Result<()> {
        let (mut requests, ttl) = (Vec::new(), TTL_SECONDS.to_string());
        for key in keys {
            push_command(&[b"SET", &name(*key), value, b"EX", ttl.as_bytes()], &mut requests);
        }
        self.send(&requests)?;
        keys.iter().try_for_each(|_| Client::read(self).map(drop))
    }

    fn count(&mut self) -> Result<usize> {
        let Reply::Integer(count) = self.command("DBSIZE")? else {
            bail!("DBSIZE did not return a number")
        };
        Ok(usize::try_from(count)?)
    }
}

/// Returns the store of one lane, limited to `keys` entries.
fn one_lane(keys: usize, policy: Policy) -> Store {
    let options = ringlane_store::Options {
        hash_seed: HashSeed(1),
        random_seed: 1,
        databases: 1,
        slots: 0..16_384,
    };
    let mut store = Store::new(options);
    store.set_limits(Limits { bytes_max: None, entries_max: Some(keys), policy });
    store.begin_turn(Now::both(Millis(1)));
    store
}

impl Cache for Store {
    fn read(&mut self, keys: &[u32]) -> Result<Vec<u32>> {
        let is_missing = |key: &u32| !self.contains(&self.key(Database(0), &name(*key)));
        Ok(keys.iter().copied().filter(is_missing).collect())
    }

    fn write(&mut self, keys: &[u32], _: &[u8]) -> Result<()> {
        // A batch takes about a millisecond on real nodes, which matters to volatile-ttl.
        let now = self.now().steady.plus(1);
        self.begin_turn(Now::both(now));
        let expiry = Expiry::At(Due::at(now.plus(1000 * TTL_SECONDS)));
        for key in keys.iter().map(|key| name(*key)) {
            let stored = self.set(&self.key(Database(0), &key), NewValue::Text(b"v"), expiry);
            ensure!(stored.is_ok(), "the store refused a write instead of evicting");
        }
        Ok(())
    }

    fn count(&mut self) -> Result<usize> {
        Ok(self.len(Database(0)))
    }
}
