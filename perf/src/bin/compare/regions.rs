//! This module measures links between regions: their CPU time, their delay, and their traffic while idle.

use std::{
    net::SocketAddr,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use ringlane_perf::{
    client::Reply,
    groups::Group,
    load::{self, Limit, Work},
    servers::{Kind, Server, Setup},
    signals,
    zipf::Popularity,
};

use crate::{
    delay::Proxy,
    features::{Comparison, KEYS, send_all},
    figures::{Figure, Figures, Side},
};

const NAMES: [&str; 2] = ["us", "eu"];
const ROUND_TRIP: Duration = Duration::from_millis(80);
const INVALIDATIONS: u64 = 500;
const IDLE: Duration = Duration::from_secs(5);
const PATIENCE: Duration = Duration::from_secs(60);
/// So many keys fall into all shards.
const MARKERS: u64 = 10_000;

pub fn run(it: &Comparison<'_>) -> Result<()> {
    let mut figures = Figures::default();
    let rounds = |round: &dyn Fn() -> Result<[f64; 2]>| -> Result<Vec<_>> {
        (0..it.options.rounds).map(|_| round()).collect()
    };
    for (title, mode) in [
        ("SET in `copy` against `local`, CPU ns of the sender", "copy"),
        ("SET in `invalidate` against `local`, CPU ns of the sender", "invalidate"),
    ] {
        figures.add_pairs(
            title,
            rounds(&|| Ok([linked_set(it, "local")?.0, linked_set(it, mode)?.0]))?,
        );
    }
    if let Some(before) = &it.options.before {
        let round = |_| Ok([unlinked_set(it, before)?, linked_set(it, "local")?]);
        let pairs: Vec<_> = (0..it.options.rounds).map(round).collect::<Result<_>>()?;
        let (cpu, bytes) =
            pairs.iter().map(|pair| (pair.map(|it| it.0), pair.map(|it| it.1))).unzip();
        figures
            .add_pairs("SET in `local` of a linked region against the earlier build, CPU ns", cpu);
        figures.add_pairs("the same, bytes of a key", bytes);
    }

    let cluster = |name| Group::cluster(&it.binary, &it.all_cores(), &format!("--region {name}"));
    let clusters = [cluster(NAMES[0])?, cluster(NAMES[1])?];
    let servers = clusters.each_ref().map(|it| &it.servers[0]);
    let proxy = |server: &Server| Proxy::start(server.address, ROUND_TRIP / 2);
    let proxies = [proxy(servers[0])?, proxy(servers[1])?];
    link(servers, proxies.each_ref().map(|it| it.address), "invalidate")?;
    for (title, command) in [
        ("p99 delay of DEL with a round trip of 80 ms, ms", "DEL"),
        ("p99 delay of INVALIDATE TAGS, ms", "INVALIDATE TAGS"),
    ] {
        for _ in 0..it.options.rounds {
            figures.add(Figure(title), Side::Ringlane, delay_ms(servers, command)?);
        }
    }
    // The regions go on for a while to agree on what they may forget.
    thread::sleep(3 * IDLE);
    let before = proxies[0].bytes();
    thread::sleep(IDLE);
    let rate = (proxies[0].bytes() - before) as f64 / IDLE.as_secs_f64();
    figures.add(Figure("traffic of an idle link, bytes a second"), Side::Ringlane, rate);
    figures.finish("compare-regions", it.options)
}

/// Links two regions, in which the keys of the load have this mode.
fn link(servers: [&Server; 2], addresses: [SocketAddr; 2], mode: &str) -> Result<()> {
    for server in servers {
        server.client()?.command(&format!("CLASS SET load key: regions {mode}"))?;
        server.client()?.command("CLASS SET markers marker: regions copy")?;
    }
    for (server, other) in servers.iter().zip([1, 0]) {
        server
            .client()?
            .command(&format!("REGION ADD {} redis://{}", NAMES[other], addresses[other]))?;
    }
    catch_up(servers)
}

/// Waits until the receiver has all that the sender has written.
fn catch_up([sender, receiver]: [&Server; 2]) -> Result<()> {
    let (mut client, began) = (receiver.client()?, Instant::now());
    let Reply::Integer(round) = sender.client()?.command("INCR round")? else {
        bail!("INCR has failed")
    };
    send_all(&mut sender.client()?, 0..MARKERS, |at| format!("SET marker:{at} {round}"))?;
    for at in 0..MARKERS {
        while client.command(&format!("GET marker:{at}"))?.text() != Some(round.to_string()) {
            signals::check()?;
            ensure!(
                began.elapsed() < PATIENCE,
                "the other region did not catch up: {}",
                receiver.log_tail()
            );
            thread::sleep(Duration::from_millis(5));
        }
    }
    Ok(())
}

fn linked_set(it: &Comparison<'_>, mode: &str) -> Result<(f64, f64)> {
    let start = |name: &str, cores| {
        let extra = vec!["--region".to_owned(), name.to_owned()];
        Server::start(&Setup { extra, ..Setup::new(Kind::Ringlane, it.binary.clone(), cores) })
    };
    let servers = [&start(NAMES[0], it.server_cores)?, &start(NAMES[1], it.load_cores)?];
    link(servers, servers.map(|it| it.address), mode)?;
    set(it, servers[0], || if mode == "local" { Ok(()) } else { catch_up(servers) })
}

fn unlinked_set(it: &Comparison<'_>, binary: &Path) -> Result<(f64, f64)> {
    let server = Server::start(&Setup::new(Kind::Ringlane, binary.to_owned(), it.server_cores))?;
    server.client()?.command("CLASS SET load key:")?;
    server.client()?.command("CLASS SET markers marker:")?;
    set(it, &server, || Ok(()))
}

/// Returns the CPU nanoseconds of a SET of an existing key, until `settle` has returned, and the bytes of a key.
fn set(
    it: &Comparison<'_>,
    server: &Server,
    settle: impl Fn() -> Result<()>,
) -> Result<(f64, f64)> {
    let preload = it.plan(server, Work::Preload);
    load::run(&preload, None, None)?.check()?;
    settle()?;
    let limit = Limit::Operations(it.options.operations.unwrap_or(2 * KEYS));
    let work = Work::Mixed {
        read_share: 0.0,
        popularity: Popularity::Uniform,
        limit,
        warm_up_seconds: 0.0,
    };
    let meter = server.meter()?;
    let before = meter.read()?;
    let outcome = load::run(&it.plan(server, work), None, None)?;
    outcome.check()?;
    settle()?;
    let cpu_ns = meter.read()?.saturating_sub(before).as_nanos() as f64 / outcome.operations as f64;
    let mut key = Vec::new();
    preload.shape.push_key(0, &mut key);
    let bytes =
        server.client()?.call(&[b"MEMORY", b"USAGE", &key])?.text().context("a key is missing")?;
    Ok((cpu_ns, bytes.parse()?))
}

/// The 99th percentile of the time from sending this command to one region until its key is gone in the other.
fn delay_ms([sender, receiver]: [&Server; 2], command: &str) -> Result<f64> {
    let (mut sender, mut receiver) = (sender.client()?, receiver.client()?);
    send_all(&mut receiver, 0..INVALIDATIONS, |at| format!("SET key:{at} value TAGS 1 key:{at}"))?;
    let mut keys = (0..INVALIDATIONS).map(|at| format!("key:{at}"));
    let (mut pending, mut delays) = (Vec::new(), Vec::new());
    while delays.len() < INVALIDATIONS as usize {
        signals::check()?;
        if let Some(key) = keys.next() {
            let sent_at = Instant::now();
            sender.command(&format!("{command} {key}"))?;
            pending.push((key, sent_at));
        }
        ensure!(pending[0].1.elapsed() < PATIENCE, "an invalidation did not arrive");
        thread::sleep(Duration::from_millis(2));
        let names: Vec<&str> = pending.iter().map(|it| it.0.as_str()).collect();
        let Reply::Array(values) = receiver.command(&format!("MGET {}", names.join(" ")))? else {
            bail!("MGET has failed")
        };
        let mut values = values.into_iter();
        delays.extend(
            pending.extract_if(.., |_| values.next() == Some(Reply::Nil)).map(|it| it.1.elapsed()),
        );
    }
    delays.sort_unstable();
    Ok(delays[delays.len() * 99 / 100].as_secs_f64() * 1e3)
}
