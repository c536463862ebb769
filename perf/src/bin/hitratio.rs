//! `perf/hitratio` replays traces through the engine's eviction and compares the result with exact LRU.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Parser;
use ringlane_base::{Database, Due, HashSeed, Millis, Now};
use ringlane_perf::{
    lru::Lru,
    machine::Saved,
    misses::Misses,
    signals,
    table::Table,
    trace::{Sizes, Trace, files},
};
use ringlane_store::{Budget, Expiry, Limits, NewValue, Options as StoreOptions, Policy, Store};
use serde::Serialize;

/// Replays access traces through the keyspace that the server runs, with its own eviction, and
/// compares its misses with those of exact LRU of as many entries or bytes.
///
/// A trace is zstd CSV with the header op,key,size,ttl (see perf/README.md). A get that misses
/// stores its object; sets store theirs; only gets count. The cache holds a fraction of the trace's
/// distinct keys, or with --sizes of their bytes. The store then pays for its overhead from those
/// bytes, and LRU has none. TTLs run on a virtual clock.
///
/// The mean and the worst case cover only caches of at least 60 entries or 16 MB, because smaller
/// ones are dominated by chance or by overhead.
#[derive(Parser)]
#[command(name = "perf/hitratio", version, verbatim_doc_comment)]
struct Options {
    /// Trace files, or directories of *.csv.zst
    #[arg(required = true)]
    traces: Vec<PathBuf>,
    /// Limit bytes instead of entries, and report misses by bytes too. Objects for which the trace gives no size get this
    /// one, or widely mixed sizes with ~MEDIAN
    #[arg(long, value_name = "BYTES|~MEDIAN")]
    sizes: Option<Sizes>,
    /// Evict as under evict-by-size no
    #[arg(long, requires = "sizes")]
    no_evict_by_size: bool,
    /// Cache sizes, as percentages of the distinct keys or their bytes
    #[arg(long, value_delimiter = ',', default_value = "0.1,1,10")]
    percent: Vec<f64>,
    /// Policies, by their names in maxmemory-policy
    #[arg(long, value_delimiter = ',', default_value = "adaptive", value_parser = policy)]
    policy: Vec<Policy>,
    /// Requests per second of the virtual clock that TTLs run on
    #[arg(long, default_value_t = 10.0)]
    clock_rate: f64,
    /// Seed of the store's hash function and random numbers
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Cells below this many entries or bytes are shown but not counted.
const ENTRIES_COUNTED_MIN: u64 = 60;
const BYTES_COUNTED_MIN: u64 = 16 << 20;

#[derive(Serialize)]
struct Cell {
    trace: String,
    percent: f64,
    /// The size of the cache is in one of these two.
    entries: Option<u64>,
    bytes: Option<u64>,
    gets: u64,
    lru_miss_ratio: f64,
    lru_byte_miss_ratio: f64,
    policy: &'static str,
    miss_ratio: f64,
    byte_miss_ratio: f64,
    /// Misses more (+) or fewer (-) than LRU's, as a share of LRU's.
    against_lru: f64,
    counted: bool,
}

fn policy(name: &str) -> Result<Policy, String> {
    Policy::parse(name).ok_or_else(|| {
        let names: Vec<&str> = Policy::ALL.iter().map(|policy| policy.name()).collect();
        format!("one of {}", names.join(", "))
    })
}

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let options = Options::parse();
    signals::catch()?;
    if options.clock_rate <= 0.0
        || options.percent.iter().any(|&percent| percent <= 0.0 || percent > 100.0)
    {
        bail!("--clock-rate must be above 0, and --percent above 0 and at most 100");
    }
    let mut cells = Vec::new();
    for path in options.traces.iter().map(|path| files(path)).collect::<Result<Vec<_>>>()?.concat()
    {
        let mut trace = Trace::open(&path)?;
        eprintln!("{}: {} requests, {} keys", trace.name, trace.requests.len(), trace.keys);
        if let Some(sizes) = options.sizes {
            trace.fill_sizes(sizes);
        }
        for &percent in &options.percent {
            cells.extend(
                compare(&trace, percent, &options)
                    .with_context(|| format!("{} at {percent}%", trace.name))?,
            );
        }
    }
    let markdown = markdown(&options, &cells);
    println!("{markdown}");
    match &options.json {
        Some(path) => Saved::new("hitratio", markdown, &cells)?.write(path),
        None => Ok(()),
    }
}

/// Returns a cell for each policy, or none if the cache would be empty.
fn compare(trace: &Trace, percent: f64, options: &Options) -> Result<Vec<Cell>> {
    let (footprint, counted_min) = match options.sizes {
        Some(_) => (trace.footprint_bytes(1), BYTES_COUNTED_MIN),
        None => (trace.keys.into(), ENTRIES_COUNTED_MIN),
    };
    let capacity = (footprint as f64 * percent / 100.0) as u64;
    if capacity == 0 {
        return Ok(Vec::new());
    }
    let lru = lru_misses(trace, capacity, options)?;
    let cell = |policy: &Policy| {
        let own = store_misses(trace, capacity, *policy, options)?;
        Ok(Cell {
            trace: trace.name.clone(),
            percent,
            entries: options.sizes.is_none().then_some(capacity),
            bytes: options.sizes.map(|_| capacity),
            gets: lru.gets(),
            lru_miss_ratio: lru.ratio(),
            lru_byte_miss_ratio: lru.byte_ratio(),
            policy: policy.name(),
            miss_ratio: own.ratio(),
            byte_miss_ratio: own.byte_ratio(),
            against_lru: excess(own.ratio(), lru.ratio()),
            counted: capacity >= counted_min,
        })
    };
    options.policy.iter().map(cell).collect()
}

/// Returns by what share of LRU's miss ratio another is higher.
fn excess(ratio: f64, lru_ratio: f64) -> f64 {
    if lru_ratio > 0.0 { ratio / lru_ratio - 1.0 } else { 0.0 }
}

/// Time of a request on the virtual clock, in milliseconds; it starts at 1.
fn virtual_ms(index: usize, rate: f64) -> u64 {
    1 + (index as f64 * 1000.0 / rate) as u64
}

fn lru_misses(trace: &Trace, capacity: u64, options: &Options) -> Result<Misses> {
    let (mut lru, mut misses) = (Lru::new(trace.keys, capacity), Misses::default());
    signals::check()?;
    for (index, request) in trace.requests.iter().enumerate() {
        let now_ms = virtual_ms(index, options.clock_rate);
        let hit = lru.get(request.key, now_ms);
        misses.count(request, hit);
        if request.is_set || !hit {
            let (ttl_ms, weight) =
                (u64::from(request.ttl_s) * 1000, options.sizes.map_or(1, |_| request.bytes));
            lru.set(request.key, weight, (ttl_ms > 0).then(|| now_ms + ttl_ms));
        }
    }
    Ok(misses)
}

/// Returns a store for this many entries, or with `--sizes` for this many bytes beyond those that it takes when empty.
fn new_store(capacity: u64, policy: Policy, options: &Options) -> Store {
    let mut store = Store::new(StoreOptions {
        hash_seed: HashSeed(options.seed),
        random_seed: options.seed,
        databases: 1,
        slots: 0..16_384,
    });
    let bytes_max = options.sizes.map(|_| store.memory().total() + capacity as usize);
    let entries_max = options.sizes.is_none().then_some(capacity as usize);
    store.set_limits(Limits { bytes_max, entries_max, policy });
    store.set_weighs_sizes(!options.no_evict_by_size);
    store
}

fn store_misses(trace: &Trace, capacity: u64, policy: Policy, options: &Options) -> Result<Misses> {
    /// What a lane does between turns; a turn here is this many requests.
    const TURN_REQUESTS: usize = 16;
    const UPKEEP: Budget = Budget { units: 256 };
    let (mut store, mut misses) = (new_store(capacity, policy, options), Misses::default());
    let mut value = Vec::new();
    for (index, request) in trace.requests.iter().enumerate() {
        let now = Millis(virtual_ms(index, options.clock_rate));
        if index % TURN_REQUESTS == 0 {
            signals::check()?;
            store.begin_turn(Now::both(now));
            store.work(UPKEEP);
        }
        let name = format!("key:{:012}", request.key);
        let key = store.key(Database(0), name.as_bytes());
        let hit = !request.is_set && store.get(&key).is_some();
        misses.count(request, hit);
        if !hit {
            let ttl_ms = u64::from(request.ttl_s) * 1000;
            let expiry =
                if ttl_ms == 0 { Expiry::Never } else { Expiry::At(Due::at(now.plus(ttl_ms))) };
            let bytes =
                options.sizes.map_or(1, |_| (request.bytes as usize).saturating_sub(name.len()));
            value.resize(value.len().max(bytes), b'v');
            let is_stored = store.set(&key, NewValue::Text(&value[..bytes]), expiry).is_ok();
            // A cache of a few pages may have no room for a value, which then stays missing.
            if !is_stored && (options.sizes.is_none() || capacity >= BYTES_COUNTED_MIN) {
                bail!("the store refused a write instead of evicting");
            }
        }
        let held = store.len(Database(0)) as u64;
        if held > capacity {
            bail!("the store holds {held} entries, {capacity} are allowed");
        }
    }
    Ok(misses)
}

fn markdown(options: &Options, cells: &[Cell]) -> String {
    // Without sizes, the misses by bytes say nothing new.
    let (unit, columns) = if options.sizes.is_some() { ("MB", 3) } else { ("entries", 2) };
    let names = options
        .policy
        .iter()
        .flat_map(|policy| [policy.name(), "against LRU", "by bytes"].into_iter().take(columns));
    let mut table = Table::new(["trace", "cache", unit, "LRU"].into_iter().chain(names));
    for row in cells.chunks(options.policy.len()) {
        let first = &row[0];
        let size = first.entries.or(first.bytes.map(|bytes| bytes >> 20)).unwrap_or(0);
        let lead = [
            first.trace.clone(),
            format!("{}%", first.percent),
            format!("{size}{}", if first.counted { "" } else { " (not counted)" }),
            format!("{:.4}", first.lru_miss_ratio),
        ];
        let figures = row.iter().flat_map(|cell| {
            let by_bytes = excess(cell.byte_miss_ratio, cell.lru_byte_miss_ratio);
            let excesses = [cell.against_lru, by_bytes].map(|it| format!("{:+.1}%", it * 100.0));
            [format!("{:.4}", cell.miss_ratio)].into_iter().chain(excesses).take(columns)
        });
        table.row(lead.into_iter().chain(figures));
    }
    let mut text = format!("Miss ratios of gets\n\n{}\n", table.markdown());
    for policy in &options.policy {
        let counted = || cells.iter().filter(|cell| cell.counted && cell.policy == policy.name());
        let count = counted().count();
        let mean = counted().map(|cell| cell.against_lru).sum::<f64>() / count.max(1) as f64;
        let worst = counted().max_by(|a, b| a.against_lru.total_cmp(&b.against_lru));
        if let Some(worst) = worst {
            text.push_str(
                &[
                    format!(
                        "{}: mean {:+.1}% misses against LRU over {count} cells, ",
                        policy.name(),
                        mean * 100.0
                    ),
                    format!(
                        "worst {:+.1}% ({} at {}%)\n",
                        worst.against_lru * 100.0,
                        worst.trace,
                        worst.percent
                    ),
                ]
                .concat(),
            );
        }
    }
    text
}
