//! This module measures compression against Valkey, and cold storage against memcached with extstore.

mod extstore;

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::info_field,
    cpu::settled_resident_bytes,
    keyspace::{Shape, ValueSizes},
    load::{self, Limit, Outcome, Pace, Plan, Work},
    machine::Saved,
    servers::{Kind, Server, Setup},
    zipf::Popularity,
};

use crate::{
    features::{Comparison, KEYS},
    figures::{Figure, Figures, Side},
};
use extstore::Extstore;

const SESSIONS: Shape = Shape { keys: KEYS, key_bytes: 16, value_bytes: ValueSizes::SESSIONS };

const MEMORY_BYTES: u64 = 128 << 20;
const FILE_MIB: u64 = 2048;
const COLD_VALUE_BYTES: usize = 4096;
const COLD: Shape = Shape {
    keys: 10 * MEMORY_BYTES / COLD_VALUE_BYTES as u64,
    key_bytes: 16,
    value_bytes: ValueSizes::between(COLD_VALUE_BYTES, COLD_VALUE_BYTES),
};
/// Small values show best what the check for cold keys costs. The key length sets them apart from `COLD`.
const HOT: Shape = Shape { keys: 200_000, key_bytes: 15, value_bytes: ValueSizes::between(32, 32) };
/// Both servers evict if they are filled faster than they can write.
const FILL: Pace = Pace::Open { per_second: 20_000.0, poisson: false };
/// The share of the keys that a server may evict all the same, when the disk pauses.
const MISSES_MAX: f64 = 0.02;
const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Feature {
    Compression,
    Cold,
}

pub fn run(it: &Comparison<'_>) -> Result<()> {
    let mut bench = Bench { it, figures: Figures::default(), baselines: Vec::new() };
    if it.options.feature != Some(Feature::Cold) {
        bench.compression()?;
    }
    if it.options.feature != Some(Feature::Compression) {
        bench.cold()?;
    }
    let Bench { figures, baselines, .. } = bench;
    let (rounds, baselines) = (it.options.rounds, baselines.join(" and "));
    let markdown =
        format!("Medians of {rounds} rounds, against {baselines}.\n\n{}", figures.markdown());
    println!("{markdown}");
    match &it.options.json {
        Some(path) => Saved::new("compare-capacity", markdown, &figures)?.write(path),
        None => Ok(()),
    }
}

struct Bench<'a> {
    it: &'a Comparison<'a>,
    figures: Figures,
    /// The names and versions of the other servers.
    baselines: Vec<String>,
}

impl Bench<'_> {
    fn compression(&mut self) -> Result<()> {
        let valkey = Server::start(&self.setup(Kind::Valkey)?)?;
        self.baselines.push(format!("Valkey {}", valkey.version));
        let ringlane = Server::start(&self.setup(Kind::Ringlane)?)?;
        ringlane.client()?.command("CLASS SET sessions key: compression yes")?;
        for (side, server) in [(Side::Baseline, &valkey), (Side::Ringlane, &ringlane)] {
            let (empty, _) = settled_resident_bytes(server.pid(), PATIENCE)?;
            self.fill(server, SESSIONS, Pace::Closed)?;
            let (full, _) = settled_resident_bytes(server.pid(), PATIENCE)?;
            self.figures.add(Figure::SESSION_MEMORY, side, (full - empty) as f64 / KEYS as f64);
        }
        self.cpu(Figure::SESSION_GET, [&valkey, &ringlane], SESSIONS, 1.0)?;
        self.cpu(Figure::SESSION_SET, [&valkey, &ringlane], SESSIONS, 0.0)
    }

    fn cold(&mut self) -> Result<()> {
        let limited = |setup| Setup { maxmemory: Some(MEMORY_BYTES), ..setup };
        let extstore = Extstore::start(limited(self.setup(Kind::Memcached)?), FILE_MIB)?;
        self.baselines.push(format!("memcached {}", extstore.server.version));
        let setup = limited(self.setup(Kind::Ringlane)?);
        let extra = vec!["--cold-size".to_owned(), format!("{FILE_MIB}mb")];
        let ringlane = Server::start(&Setup { extra, ..setup.clone() })?;
        let servers = [&extstore.server, &ringlane];
        // Ringlane comes first, because the kernel goes on writing extstore's file afterwards.
        self.fill(&ringlane, COLD, FILL)?;
        // memcached is slow to move pages between slab classes, so the class for cold keys gets its pages in advance.
        self.fill(
            &extstore.server,
            Shape { value_bytes: ValueSizes::between(1, 1), ..COLD },
            Pace::Closed,
        )?;
        self.fill(&extstore.server, COLD, FILL)?;
        self.figures.add(Figure::COLD_MEMORY, Side::Baseline, extstore.bytes_per_cold_key()?);
        self.figures.add(Figure::COLD_MEMORY, Side::Ringlane, bytes_per_cold_key(&ringlane)?);
        let cores = self.it.load_cores;
        extstore.without_page_cache(cores, || self.cold_gets(servers))?;
        drop(extstore);

        let plain = Server::start(&setup)?;
        for server in [&plain, &ringlane] {
            self.fill(server, HOT, Pace::Closed)?;
        }
        self.cpu(Figure::HOT_GET, [&plain, &ringlane], HOT, 1.0)
    }

    fn cold_gets(&mut self, servers: [&Server; 2]) -> Result<()> {
        for (depth, [rate, p99, bytes]) in [(1, Figure::COLD_GET), (16, Figure::COLD_PIPELINE)] {
            for (round, side, server) in self.rounds(servers) {
                let before = read_bytes(server)?;
                let plan = Plan {
                    depth,
                    misses_allowed: true,
                    seed: round << 8 | depth as u64,
                    ..self.mixed(server, COLD, 1.0)
                };
                let outcome = checked(&plan, server)?;
                let misses = outcome.misses as f64 / outcome.operations as f64;
                ensure!(
                    misses <= MISSES_MAX,
                    "{} has evicted {:.0}% of the keys",
                    server.kind().name(),
                    100.0 * misses
                );
                let read = (read_bytes(server)? - before) as f64 / outcome.operations as f64;
                ensure!(
                    read >= 0.8 * COLD_VALUE_BYTES as f64,
                    "{} read only {read:.0} bytes from the disk for each GET; is TMPDIR on a disk?",
                    server.kind().name()
                );
                self.figures.add(rate, side, outcome.per_second);
                self.figures.add(p99, side, outcome.all.p99_us);
                self.figures.add(bytes, side, read);
            }
        }
        Ok(())
    }

    fn cpu(
        &mut self,
        figure: Figure,
        servers: [&Server; 2],
        shape: Shape,
        read_share: f64,
    ) -> Result<()> {
        for (seed, side, server) in self.rounds(servers) {
            let outcome = checked(&Plan { seed, ..self.mixed(server, shape, read_share) }, server)?;
            self.figures.add(figure, side, outcome.server_cpu_ns.context("nothing was answered")?);
        }
        Ok(())
    }

    /// The baseline and Ringlane for each round, in alternating order.
    fn rounds<'s>(&self, [baseline, ringlane]: [&'s Server; 2]) -> Vec<(u64, Side, &'s Server)> {
        let pair = |round| {
            let mut pair = [(round, Side::Baseline, baseline), (round, Side::Ringlane, ringlane)];
            pair.rotate_left(round as usize % 2);
            pair
        };
        (0..self.it.options.rounds as u64).flat_map(pair).collect()
    }

    fn setup(&self, kind: Kind) -> Result<Setup> {
        let binary =
            if kind == Kind::Ringlane { Some(self.it.binary.clone()) } else { kind.find() };
        let binary = binary.with_context(|| format!("this measurement needs {}", kind.name()))?;
        Ok(Setup::new(kind, binary, self.it.server_cores))
    }

    fn fill(&self, server: &Server, shape: Shape, pace: Pace) -> Result<()> {
        checked(
            &Plan { shape, pace, connections: 4, ..self.it.plan(server, Work::Preload) },
            server,
        )
        .map(drop)
    }

    fn mixed(&self, server: &Server, shape: Shape, read_share: f64) -> Plan {
        let limit = Limit::Seconds(self.it.options.seconds);
        let work = Work::Mixed {
            read_share,
            popularity: Popularity::Uniform,
            limit,
            warm_up_seconds: 0.0,
        };
        Plan { shape, ..self.it.plan(server, work) }
    }
}

fn checked(plan: &Plan, server: &Server) -> Result<Outcome> {
    let outcome = load::run(plan, Some(server.meter()?), None)?;
    outcome.check().context(server.kind().name())?;
    Ok(outcome)
}

/// The bytes that the kernel has read from a disk for the server.
fn read_bytes(server: &Server) -> Result<u64> {
    let counts = fs::read_to_string(format!("/proc/{}/io", server.pid()))?;
    Ok(info_field(&counts, "read_bytes")
        .context("the kernel does not count disk reads")?
        .parse()?)
}

/// The mean size of a cold entry with its share of the hash table.
fn bytes_per_cold_key(server: &Server) -> Result<f64> {
    let (mut client, mut sizes) = (server.client()?, Vec::<f64>::new());
    for number in (0..COLD.keys).step_by(100) {
        let mut key = Vec::new();
        COLD.push_key(number, &mut key);
        let size = client.call(&[b"MEMORY", b"USAGE", &key])?.text();
        sizes.extend(size.map(|it| it.parse::<f64>()).transpose()?);
    }
    sizes.retain(|size| *size < COLD_VALUE_BYTES as f64);
    Ok(sizes.iter().sum::<f64>() / sizes.len() as f64)
}
