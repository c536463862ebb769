//! This module measures what TLS and users cost, against Valkey with the same certificate and the same rules.

mod storm;

use std::{fs, net::SocketAddr, path::PathBuf, thread, time::Duration};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    cpu::{Cores, CpuMeter},
    groups::Group,
    load::{self, Lifetimes, Limit, Outcome, Pace, Plan, Target, Work},
    machine::Saved,
    servers::{Kind, Server, Setup, free_ports},
    tls::Tls,
};
use ringlane_tls::Trust;
use tempfile::NamedTempFile;

use crate::{
    Options,
    figures::{Figure, Figures, Side},
};
use storm::{HANDSHAKES_PER_SECOND, open_connections, p99_during};

/// The time for replicas to apply the last writes of a round.
const CATCH_UP: Duration = Duration::from_millis(100);
const HOST: &str = "localhost";
const USER: &str = "app";
const PASSWORD: &str = "secret";
/// The share of GETs and the pipeline depth for each of four figures, such as `Figure::TLS`.
const REQUESTS: [(f64, usize); 4] = [(1.0, 1), (0.0, 1), (1.0, 16), (0.0, 16)];

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Part {
    /// The CPU time of GET and SET with TLS
    Tls,
    /// The CPU time of GET and SET for a user with one key pattern
    User,
    /// The CPU time of GET and SET without TLS or users, which needs --before
    Plain,
    /// The CPU time of a new TLS connection
    Connection,
    /// The p99 of connected clients during 300 full handshakes a second
    Storm,
    /// The CPU time of a replicated SET with and without node-tls
    Nodes,
}

struct Contender {
    side: Side,
    server: Server,
    target: Target,
}

struct Comparison<'a> {
    options: &'a Options,
    ringlane: Setup,
    valkey: Setup,
    valkey_version: Option<String>,
    load_cores: &'a [usize],
    /// A self-signed ECDSA P-256 certificate, followed by its key.
    certificate: NamedTempFile,
    figures: Figures,
    seed: u64,
}

pub fn run(options: &Options, Cores(cores): &Cores, Cores(load_cores): &Cores) -> Result<()> {
    ensure!(
        options.before.is_some() || !options.part.contains(&Part::Plain),
        "--part plain needs --before"
    );
    ensure!((0.01..=3600.0).contains(&options.seconds), "--seconds: 0.01 to 3600");
    let found = options.choice.found()?;
    let setup = |kind: Kind| -> Result<Setup> {
        let binary = found.iter().find(|(it, _)| *it == kind);
        let (_, binary) = binary.with_context(|| format!("--security needs {}", kind.name()))?;
        Ok(Setup::new(kind, binary.clone(), cores))
    };
    let certificate = NamedTempFile::with_prefix("ringlane-perf-")?;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let issued = rcgen::CertificateParams::new([HOST.to_owned()])?.self_signed(&key)?;
    fs::write(&certificate, issued.pem() + &key.serialize_pem())?;
    let mut comparison = Comparison {
        options,
        ringlane: setup(Kind::Ringlane)?,
        valkey: setup(Kind::Valkey)?,
        valkey_version: None,
        load_cores,
        certificate,
        figures: Figures::default(),
        seed: 0,
    };
    let mut sides = [Side::Baseline, Side::Ringlane];
    for _ in 0..options.rounds {
        comparison.against_valkey(sides)?;
        comparison.against_earlier_build(sides)?;
        sides.reverse();
    }
    if comparison.wants(&[Part::Nodes]) {
        comparison.nodes(Figure::NODES_SINGLE, "single")?;
        comparison.nodes(Figure::NODES_SPREAD, "spread")?;
    }

    let Comparison { valkey_version, figures, .. } = comparison;
    let baseline = valkey_version
        .map(|it| format!("The baseline is Valkey {it} unless the row names another. "));
    let markdown = format!(
        "{}Keys: {}; rounds: {}.\n\n{}",
        baseline.unwrap_or_default(),
        options.keys,
        options.rounds,
        figures.markdown()
    );
    println!("{markdown}");
    let save = |path: &PathBuf| Saved::new("compare-security", markdown, &figures)?.write(path);
    options.json.as_ref().map_or(Ok(()), save)
}

impl Comparison<'_> {
    fn wants(&self, any_of: &[Part]) -> bool {
        let chosen = &self.options.part;
        chosen.is_empty() || any_of.iter().any(|it| chosen.contains(it))
    }

    fn against_valkey(&mut self, [first, second]: [Side; 2]) -> Result<()> {
        if !self.wants(&[Part::Tls, Part::Connection, Part::Storm, Part::User]) {
            return Ok(());
        }
        let mut pair = [self.start_with_tls(first)?, self.start_with_tls(second)?];
        if self.wants(&[Part::Tls]) {
            self.requests(Figure::TLS, &pair)?;
        }
        if self.wants(&[Part::Connection]) {
            self.connections(&pair)?;
        }
        if self.wants(&[Part::Storm]) {
            self.storm(&pair)?;
        }
        if self.wants(&[Part::User]) {
            for Contender { server, target, .. } in &mut pair {
                server
                    .client()?
                    .command(&format!("ACL SETUSER {USER} on >{PASSWORD} ~key:* +@all"))?;
                let (user, password) = (Some(USER.to_owned()), Some(PASSWORD.to_owned()));
                *target = Target { user, password, ..Target::new(server.address) };
            }
            self.requests(Figure::USER, &pair)?;
        }
        Ok(())
    }

    fn against_earlier_build(&mut self, [first, second]: [Side; 2]) -> Result<()> {
        let Some(before) = self.options.before.as_ref().filter(|_| self.wants(&[Part::Plain]))
        else {
            return Ok(());
        };
        let mut start = |side| {
            let mut setup = self.ringlane.clone();
            if side == Side::Baseline {
                setup.binary = fs::canonicalize(before).context("--before")?;
            }
            self.start(side, &setup)
        };
        let pair = [start(first)?, start(second)?];
        self.requests(Figure::UNRESTRICTED, &pair)
    }

    /// Starts a server, and sets every key.
    fn start(&mut self, side: Side, setup: &Setup) -> Result<Contender> {
        let server = Server::start(setup)?;
        let target = Target::new(server.address);
        self.load(&target, Work::Preload, 64, None)?;
        Ok(Contender { side, server, target })
    }

    fn start_with_tls(&mut self, side: Side) -> Result<Contender> {
        let (port, file) = (free_ports(2)?, self.certificate.path().display().to_string());
        let mut setup = if side == Side::Baseline { &self.valkey } else { &self.ringlane }.clone();
        let mut set = |name: &str, value: &str| setup.extra.extend([name.into(), value.into()]);
        set("--tls-port", &port.to_string());
        set("--tls-cert-file", &file);
        set("--tls-key-file", &file);
        set("--tls-auth-clients", "no");
        if side == Side::Ringlane {
            set("--tls-lane-port-base", &(port + 1).to_string());
        }
        let Contender { server, .. } = self.start(side, &setup)?;
        if side == Side::Baseline {
            self.valkey_version = Some(server.version.clone());
        }
        let tls = Some(Tls::new(HOST, &Trust::Exactly(file.into()), None)?);
        let target = Target { tls, ..Target::new(SocketAddr::new(server.address.ip(), port)) };
        Ok(Contender { side, server, target })
    }

    fn work(&self, read_share: f64, warm_up_seconds: f64) -> Work {
        let Options { traffic, seconds, .. } = self.options;
        let limit = Limit::Seconds(*seconds);
        Work::Mixed { read_share, popularity: traffic.distribution, limit, warm_up_seconds }
    }

    fn load(
        &mut self,
        target: &Target,
        work: Work,
        depth: usize,
        meter: Option<CpuMeter>,
    ) -> Result<Outcome> {
        self.seed += 1;
        let plan = Plan {
            target: target.clone(),
            shape: self.options.shape(),
            work,
            pace: Pace::Closed,
            lifetimes: Lifetimes::default(),
            connections: 50,
            depth,
            cores: self.load_cores.to_vec(),
            misses_allowed: false,
            seed: self.seed,
        };
        let outcome = load::run(&plan, meter, None)?;
        outcome.check()?;
        Ok(outcome)
    }

    fn requests(&mut self, figures: [Figure; 4], pair: &[Contender]) -> Result<()> {
        for (figure, (read_share, depth)) in figures.into_iter().zip(REQUESTS) {
            for Contender { side, server, target } in pair {
                // The warm-up keeps the ends of the handshakes out of the measurement.
                let work = self.work(read_share, 0.05);
                let outcome = self.load(target, work, depth, Some(server.meter()?))?;
                let cpu_ns = outcome.server_cpu_ns.context("no request was answered")?;
                self.figures.add(figure, *side, cpu_ns);
                eprintln!("  the generator took {:.0} ns", outcome.load_cpu_ns.unwrap_or_default());
            }
        }
        Ok(())
    }

    /// The number of handshakes in the time of one measurement.
    fn handshakes(&self) -> u32 {
        (self.options.seconds * f64::from(HANDSHAKES_PER_SECOND)) as u32
    }

    fn connections(&mut self, pair: &[Contender]) -> Result<()> {
        for Contender { side, server, target } in pair {
            // The first handshake also initializes the server's TLS library.
            open_connections(target, 1, self.load_cores)?;
            let (meter, count) = (server.meter()?, self.handshakes());
            let before = meter.read()?;
            open_connections(target, count, self.load_cores)?;
            let each = meter.read()?.saturating_sub(before) / count;
            self.figures.add(Figure::CONNECTION, *side, each.as_secs_f64() * 1e6);
        }
        Ok(())
    }

    fn storm(&mut self, pair: &[Contender]) -> Result<()> {
        // A percentile needs more samples than a mean.
        let (count, cores) = (2 * self.handshakes(), self.load_cores);
        let mut lowest_rate = f64::INFINITY;
        for Contender { side, target, .. } in pair {
            let (p99, rate) =
                p99_during(target, cores[0], || open_connections(target, count, cores))?;
            lowest_rate = lowest_rate.min(rate?);
            self.figures.add(Figure::STORM, *side, p99);
            if *side == Side::Ringlane {
                let time = Duration::from_secs(count.into()) / HANDSHAKES_PER_SECOND;
                let (quiet, ()) = p99_during(target, cores[0], || thread::sleep(time))?;
                self.figures.add(Figure::STORM_AGAINST_QUIET, Side::Baseline, quiet);
                self.figures.add(Figure::STORM_AGAINST_QUIET, Side::Ringlane, p99);
            }
        }
        self.figures.add(Figure::STORM_RATE, Side::Baseline, HANDSHAKES_PER_SECOND.into());
        self.figures.add(Figure::STORM_RATE, Side::Ringlane, lowest_rate);
        Ok(())
    }

    fn nodes(&mut self, figure: Figure, layout: &str) -> Result<()> {
        let mut clusters = Vec::new();
        for (side, node_tls) in [(Side::Baseline, "no"), (Side::Ringlane, "yes")] {
            let arguments = format!("--layout {layout} --node-tls {node_tls}");
            let group = Group::cluster(&self.ringlane.binary, &self.ringlane.cores, &arguments)?;
            let target =
                Target { cluster: layout == "spread", ..Target::new(group.servers[0].address) };
            self.load(&target, Work::Preload, 16, None)?;
            thread::sleep(CATCH_UP);
            clusters.push((side, group, target));
        }
        for _ in 0..self.options.rounds {
            for (side, group, target) in &clusters {
                let before = group.cpu_time()?;
                let outcome = self.load(target, self.work(0.0, 0.0), 16, None)?;
                thread::sleep(CATCH_UP);
                let used = group.cpu_time()?.saturating_sub(before);
                self.figures.add(figure, *side, used.as_nanos() as f64 / outcome.all.count as f64);
            }
            clusters.reverse();
        }
        Ok(())
    }
}
