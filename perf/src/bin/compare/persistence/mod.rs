//! This module measures saving, loading, the journal and REPLICAOF against Valkey. Valkey writes one RDB file, from
//! which each server starts. The servers run one after the other, so that they do not compete for the disk.

mod watch;

use std::{
    fs,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::Reply,
    cpu::{Cores, resident_bytes},
    latency::Latencies,
    load::{self, Lifetimes, Limit, Outcome, Pace, Plan, Target, Work},
    machine::Saved,
    servers::{Kind, Server, Setup},
    zipf::Popularity,
};
use tempfile::TempDir;

use crate::Options;
use crate::figures::{Figure, Figures, Side};
use watch::Watch;

const RDB: &str = "dump.rdb";
const MIB: f64 = 1024.0 * 1024.0;
/// How long the load runs between two checks for the end of a save.
const BURST: Limit = Limit::Seconds(0.5);

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Measurement {
    /// The time to load the same RDB, with one lane and with two
    Load,
    /// The CPU time of BGSAVE on an idle server
    Save,
    /// The extra memory, p99.9 and longest turn during BGSAVE under writes
    BusySave,
    /// The CPU time of a SET with appendfsync everysec
    Everysec,
    /// The time to load the journal or the append-only file
    JournalLoad,
    /// SETs a second with appendfsync always
    Always,
    /// The time of SHUTDOWN SAVE
    Shutdown,
    /// The time of a full sync after REPLICAOF
    Replica,
    /// The hit ratio after a restart with half the memory
    Warm,
    /// The CPU time of GET and SET without persistence, which needs --before
    Plain,
}

use Measurement as M;

struct Comparison<'a> {
    options: &'a Options,
    ringlane: Setup,
    valkey: Setup,
    load_cores: &'a [usize],
    /// The directory with the RDB file that Valkey wrote.
    original: TempDir,
    figures: Figures,
    /// Each run of the load has its own seed, so that it does not repeat the keys of the one before.
    seed: u64,
}

pub fn run(options: &Options, Cores(cores): &Cores, Cores(load_cores): &Cores) -> Result<()> {
    ensure!(
        options.before.is_some() || !options.measure.contains(&M::Plain),
        "--measure plain needs --before"
    );
    let found = options.choice.found()?;
    let setup = |kind: Kind| -> Result<Setup> {
        let binary = found.iter().find(|(it, _)| *it == kind);
        let (_, binary) = binary.with_context(|| format!("--persistence needs {}", kind.name()))?;
        Ok(Setup::new(kind, binary.clone(), cores))
    };
    let mut comparison = Comparison {
        options,
        ringlane: setup(Kind::Ringlane)?,
        valkey: setup(Kind::Valkey)?,
        load_cores,
        original: TempDir::with_prefix("ringlane-perf-")?,
        figures: Figures::default(),
        seed: 0,
    };
    let version = comparison.write_original()?;
    (0..options.rounds).try_for_each(|_| comparison.round())?;

    let markdown = format!(
        "The baseline is Valkey {version} unless the row names another. Keys: {}; rounds: {}.\n\n{}",
        options.keys,
        options.rounds,
        comparison.figures.markdown()
    );
    println!("{markdown}");
    let save = |path: &PathBuf| {
        Saved::new("compare-persistence", markdown, &comparison.figures)?.write(path)
    };
    options.json.as_ref().map_or(Ok(()), save)
}

fn start(setup: &Setup, directory: &TempDir, arguments: &str) -> Result<Server> {
    let mut extra = vec!["--dir".to_owned(), directory.path().display().to_string()];
    let arguments =
        format!("--auto-aof-rewrite-percentage 0 --repl-diskless-sync-delay 0 {arguments}");
    extra.extend(arguments.split_whitespace().map(str::to_owned));
    Server::start(&Setup { extra, ..setup.clone() })
}

fn uniform(read_share: f64, limit: Limit) -> Work {
    Work::Mixed { read_share, popularity: Popularity::Uniform, limit, warm_up_seconds: 0.0 }
}

impl Comparison<'_> {
    fn wants(&self, any_of: &[Measurement]) -> bool {
        let chosen = &self.options.measure;
        chosen.is_empty() || any_of.iter().any(|it| chosen.contains(it))
    }

    fn load(&mut self, server: &Server, work: Work, depth: usize) -> Result<Outcome> {
        self.seed += 1;
        let address = server.address;
        let plan = Plan {
            target: Target::new(address),
            shape: self.options.shape(),
            work,
            pace: Pace::Closed,
            lifetimes: Lifetimes::default(),
            connections: 50,
            depth,
            cores: self.load_cores.to_vec(),
            misses_allowed: server.setup.maxmemory.is_some(),
            seed: self.seed,
        };
        let outcome = load::run(&plan, Some(server.meter()?), None)?;
        outcome.check()?;
        Ok(outcome)
    }

    fn cpu_ns(&mut self, server: &Server, work: Work) -> Result<f64> {
        self.load(server, work, 16)?.server_cpu_ns.context("no request was answered")
    }

    /// Returns the version of Valkey.
    fn write_original(&mut self) -> Result<String> {
        let mut server = start(&self.valkey, &self.original, "")?;
        self.load(&server, Work::Preload, 16)?;
        server.shut_down("SAVE")?;
        Ok(server.version.clone())
    }

    /// A save replaces its file, so it leaves the other link unchanged.
    fn directory_with_original(&self) -> Result<TempDir> {
        let directory = TempDir::new_in(&self.original)?;
        fs::hard_link(self.original.path().join(RDB), directory.path().join(RDB))?;
        Ok(directory)
    }

    fn check_keys(&self, server: &Server) -> Result<()> {
        let (found, keys) = (server.client()?.command("DBSIZE")?, self.options.keys);
        ensure!(
            found == Reply::Integer(i64::try_from(keys)?),
            "DBSIZE is {found:?} instead of {keys}:\n{}",
            server.log_tail()
        );
        Ok(())
    }

    /// Starts a server that must load every key, and returns it with the seconds until it served.
    fn restart(
        &self,
        setup: &Setup,
        directory: &TempDir,
        arguments: &str,
    ) -> Result<(Server, f64)> {
        let began = Instant::now();
        let server = start(setup, directory, arguments)?;
        let seconds = began.elapsed().as_secs_f64();
        self.check_keys(&server)?;
        Ok((server, seconds))
    }

    fn sides(&self) -> [(Side, Setup); 2] {
        [(Side::Baseline, self.valkey.clone()), (Side::Ringlane, self.ringlane.clone())]
    }

    fn round(&mut self) -> Result<()> {
        if self.wants(&[M::Load, M::Save, M::BusySave, M::Shutdown]) || self.wants_journal() {
            for (side, setup) in self.sides() {
                self.start_to_shutdown(side, &setup)?;
            }
        }
        if self.wants(&[M::Load]) {
            let cores = [&self.ringlane.cores[..], self.load_cores].concat();
            let setup = Setup { lanes: 2, cores, ..self.ringlane.clone() };
            let (_, seconds) = self.restart(&setup, &self.original, "")?;
            self.figures.add(Figure::LOAD_TWO_LANES, Side::Ringlane, seconds);
        }
        if self.wants(&[M::Replica]) {
            self.replicas()?;
        }
        if self.wants(&[M::Warm]) {
            self.warm()?;
        }
        let before = self.options.before.as_ref().filter(|_| self.wants(&[M::Plain]));
        before.map_or(Ok(()), |before| self.plain(before))
    }

    fn wants_journal(&self) -> bool {
        self.wants(&[M::Everysec, M::JournalLoad, M::Always])
    }

    /// Takes the measurements that can share one server, which saves loading the keys for each.
    fn start_to_shutdown(&mut self, side: Side, setup: &Setup) -> Result<()> {
        let directory = self.directory_with_original()?;
        let (mut server, seconds) = self.restart(setup, &directory, "")?;
        if self.wants(&[M::Load]) {
            self.figures.add(Figure::LOAD, side, seconds);
            if side == Side::Baseline {
                self.figures.add(Figure::LOAD_TWO_LANES, side, seconds);
            }
        }
        // This comes first, because memory that an earlier save has left resident would hide what it needs.
        if self.wants(&[M::BusySave]) {
            self.busy_save(side, &server)?;
        }
        if self.wants(&[M::Save]) {
            let mut watch = Watch::new(&server)?;
            let before = watch.cpu_seconds()?;
            server.client()?.command("BGSAVE")?;
            watch.wait_until(Watch::is_idle)?;
            self.figures.add(Figure::SAVE_CPU, side, watch.cpu_seconds()? - before);
        }
        // Nothing may fall back on this file instead of the journal or the final save.
        fs::remove_file(directory.path().join(RDB))?;
        if self.wants_journal() {
            server = self.journal(side, server, &directory)?;
        }
        if self.wants(&[M::Shutdown]) {
            let time = server.shut_down("SAVE")?;
            ensure!(directory.path().join(RDB).is_file(), "SHUTDOWN SAVE wrote no file");
            self.figures.add(Figure::SHUTDOWN, side, time.as_secs_f64());
        }
        Ok(())
    }

    fn busy_save(&mut self, side: Side, server: &Server) -> Result<()> {
        let (mut watch, mut latencies) = (Watch::new(server)?, Latencies::default());
        // The buffers of the connections do not count as a cost of the save.
        self.load(server, uniform(0.0, BURST), 16)?;
        watch.reset_peaks()?;
        let (before, began) = (watch.resident_peak_bytes()?, Instant::now());
        server.client()?.command("BGSAVE")?;
        watch.repeat_until(Watch::is_idle, || {
            latencies.add(&self.load(server, uniform(0.0, BURST), 16)?.latencies);
            Ok(())
        })?;
        let seconds = began.elapsed().as_secs_f64();
        let copied = watch.number("persistence", "rdb_last_cow_size")?;
        let extra = watch.resident_peak_bytes()? - before + copied;
        self.figures.add(Figure::SAVE_MEMORY, side, extra / MIB);
        self.figures.add(Figure::SAVE_TIME, side, seconds);
        self.figures.add(Figure::SAVE_RATE, side, latencies.count() as f64 / seconds);
        self.figures.add(Figure::SAVE_LATENCY, side, latencies.percentile_us(99.9));
        if side == Side::Ringlane {
            self.figures.add(Figure::SAVE_TURN, side, watch.longest_turn_us()?);
        }
        Ok(())
    }

    /// Returns a server with the same keys and without a journal.
    fn journal(&mut self, side: Side, mut server: Server, directory: &TempDir) -> Result<Server> {
        server.client()?.command("CONFIG SET appendonly yes")?;
        Watch::new(&server)?.wait_until(Watch::has_journal)?;
        // A fixed number of writes gives both servers the same changes to load.
        let writes = Limit::Operations(self.options.keys.div_ceil(4));
        let cpu_ns = self.cpu_ns(&server, uniform(0.0, writes))?;
        if self.wants(&[M::Everysec]) {
            self.figures.add(Figure::EVERYSEC, side, cpu_ns);
        }
        if self.wants(&[M::JournalLoad]) {
            server.shut_down("NOSAVE")?;
            let (restarted, seconds) =
                self.restart(&server.setup, directory, "--appendonly yes")?;
            server = restarted;
            self.figures.add(Figure::JOURNAL_LOAD, side, seconds);
            Watch::new(&server)?.wait_until(Watch::has_journal)?;
        }
        if self.wants(&[M::Always]) {
            server.client()?.command("CONFIG SET appendfsync always")?;
            let work = uniform(0.0, Limit::Seconds(self.options.seconds));
            let outcome = self.load(&server, work, 1)?;
            self.figures.add(Figure::ALWAYS, side, outcome.per_second);
        }
        server.client()?.command("CONFIG SET appendonly no")?;
        Ok(server)
    }

    fn replicas(&mut self) -> Result<()> {
        let directory = self.directory_with_original()?;
        let setup = Setup { cores: self.load_cores.to_vec(), ..self.valkey.clone() };
        let (primary, _) = self.restart(&setup, &directory, "")?;
        for (side, setup) in self.sides() {
            let replica = Server::start(&setup)?;
            let began = Instant::now();
            replica
                .client()?
                .command(&format!("REPLICAOF 127.0.0.1 {}", primary.address.port()))?;
            Watch::new(&replica)?.wait_until(Watch::is_link_up)?;
            self.figures.add(Figure::REPLICA, side, began.elapsed().as_secs_f64());
            replica.client()?.command("REPLICAOF NO ONE")?;
            self.check_keys(&replica)?;
        }
        Ok(())
    }

    /// The hit ratios are measured with reads alone, so that measuring does not warm the cache.
    fn warm(&mut self) -> Result<()> {
        let skewed = |read_share, operations| Work::Mixed {
            read_share,
            popularity: Popularity::Zipf(0.99),
            limit: Limit::Operations(operations),
            warm_up_seconds: 0.0,
        };
        let keys = self.options.keys;
        let (usage, sample) = (skewed(0.5, keys), skewed(1.0, keys.div_ceil(10)));
        let percent = |it: Outcome| 100.0 * it.hits as f64 / (it.hits + it.misses) as f64;

        let directory = self.directory_with_original()?;
        let (mut server, _) = self.restart(&self.ringlane, &directory, "")?;
        self.load(&server, usage, 16)?;
        let maxmemory = Some(resident_bytes(server.pid())? / 2);
        server.shut_down("SAVE")?;

        let server = start(&Setup { maxmemory, ..self.ringlane.clone() }, &directory, "")?;
        let at_first = percent(self.load(&server, sample, 16)?);
        self.load(&server, usage, 16)?;
        let later = percent(self.load(&server, sample, 16)?);
        self.figures.add(Figure::WARM, Side::Baseline, later);
        self.figures.add(Figure::WARM, Side::Ringlane, at_first);
        Ok(())
    }

    /// The builds alternate in short runs, because their difference is smaller than the drift of a machine.
    fn plain(&mut self, before: &Path) -> Result<()> {
        const ALTERNATIONS: usize = 5;
        let binary = fs::canonicalize(before).context("--before")?;
        let servers = [
            (Side::Baseline, Server::start(&Setup { binary, ..self.ringlane.clone() })?),
            (Side::Ringlane, Server::start(&self.ringlane)?),
        ];
        for (_, server) in &servers {
            self.load(server, Work::Preload, 16)?;
        }
        for (figure, reads) in
            [(Figure::PLAIN_GET, 1.0), (Figure::PLAIN_SET, 0.0)].repeat(ALTERNATIONS)
        {
            for (side, server) in &servers {
                let cpu_ns = self.cpu_ns(server, uniform(reads, BURST))?;
                self.figures.add(figure, *side, cpu_ns);
            }
        }
        Ok(())
    }
}
