//! This module measures what tags, classes and hot copies cost, as ratios within one run.

use std::{
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::{Client, Reply},
    cpu::{CpuMeter, settled_resident_bytes},
    groups::Group,
    load::{self, Limit, Work},
    servers::{Kind, Server, Setup},
    signals,
    zipf::Popularity,
};

use crate::{
    features::{BATCH, Comparison, KEYS, send_all},
    figures::Figures,
    scenarios::has_task_clock,
};

const CLASSES: u64 = 64;
/// The keys of one class differ in this many last digits.
const CLASS_DIGITS: u32 = 4;
const CLASS_KEYS: u64 = 10_u64.pow(CLASS_DIGITS);
const _: () = assert!(KEYS == CLASSES * CLASS_KEYS);
const SECONDS: f64 = 0.5;
const PATIENCE: Duration = Duration::from_secs(30);
/// The time for replicas to apply the last writes.
const CATCH_UP: Duration = Duration::from_millis(300);

/// What a server has that its baseline has not.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Feature {
    Tags,
    Classes,
    TwoLanes,
}

pub fn run(it: &Comparison<'_>) -> Result<()> {
    let mut figures = Figures::default();
    figures.add_pairs("GET with three tags against none, CPU ns", it.cpu(Feature::Tags, 1.0)?);
    figures.add_pairs("GET with 64 classes against none, CPU ns", it.cpu(Feature::Classes, 1.0)?);
    figures.add_pairs("SET with 64 classes against none, CPU ns", it.cpu(Feature::Classes, 0.0)?);
    figures.add_pairs(
        "Zipf 1.2 GET on two lanes against one, CPU ns",
        it.cpu(Feature::TwoLanes, 1.0)?,
    );
    figures.add_pairs(
        "invalidating 1,000,000 keys against 10,000, three nodes, µs",
        it.invalidation()?,
    );
    figures.add_pairs("resident KiB after ten million tags against the first 10,000", it.memory()?);
    figures.finish("compare-caching", it.options)
}

impl Comparison<'_> {
    fn start(&self, lanes: usize) -> Result<Server> {
        let cores = if lanes == 1 { self.server_cores.to_vec() } else { self.all_cores() };
        Server::start(&Setup { lanes, ..Setup::new(Kind::Ringlane, self.binary.clone(), &cores) })
    }

    fn start_filled(&self, feature: Option<Feature>) -> Result<Server> {
        let server = self.start(if feature == Some(Feature::TwoLanes) { 2 } else { 1 })?;
        let (mut client, plan) = (server.client()?, self.plan(&server, Work::Preload));
        plan.check()?;
        let key = |number| {
            let mut key = Vec::new();
            plan.shape.push_key(number, &mut key);
            String::from_utf8_lossy(&key).into_owned()
        };
        if feature == Some(Feature::Classes) {
            let prefix_bytes = plan.shape.key_bytes - CLASS_DIGITS as usize;
            send_all(&mut client, 0..CLASSES, |class| {
                format!("CLASS SET c{class} {}", &key(class * CLASS_KEYS)[..prefix_bytes])
            })?;
        }
        load::run(&plan, None, None)?.check()?;
        if feature == Some(Feature::Tags) {
            send_all(&mut client, 0..KEYS, |at| {
                format!("TAG.ADD {} all group:{} user:{}", key(at), at % 10, at % 100)
            })?;
        }
        Ok(server)
    }

    /// Measures the CPU time of a request. Each round has new servers, because two starts of one program differ.
    fn cpu(&self, feature: Feature, read_share: f64) -> Result<Vec<[f64; 2]>> {
        let is_about_lanes = feature == Feature::TwoLanes;
        let by_task_clock = is_about_lanes && !self.options.process_clock && has_task_clock();
        let work = Work::Mixed {
            read_share,
            popularity: if is_about_lanes { Popularity::Zipf(1.2) } else { Popularity::Uniform },
            limit: self.options.operations.map_or(Limit::Seconds(SECONDS), Limit::Operations),
            warm_up_seconds: SECONDS / 2.0,
        };
        let measure = |server: &Server| -> Result<f64> {
            let meter =
                if by_task_clock { CpuMeter::of_shared_core(server.pid()) } else { server.meter() };
            let outcome = load::run(&self.plan(server, work), Some(meter?), None)?;
            outcome.check()?;
            outcome.server_cpu_ns.context("no request was answered")
        };
        let round = |_| {
            let servers = [self.start_filled(None)?, self.start_filled(Some(feature))?];
            Ok([measure(&servers[0])?, measure(&servers[1])?])
        };
        (0..self.options.rounds).map(round).collect()
    }

    fn invalidation(&self) -> Result<Vec<[f64; 2]>> {
        let group = Group::cluster(&self.binary, &self.all_cores(), "")?;
        let mut client = group.servers[0].client()?;
        let mut measure = |keys: u64| -> Result<f64> {
            send_all(&mut client, 0..keys, |at| format!("SET key:{at} value TAGS 1 all"))?;
            thread::sleep(CATCH_UP);
            let began = Instant::now();
            client.command("INVALIDATE TAGS all")?;
            let time = began.elapsed();
            for server in &group.servers {
                let reply = server.client()?.command(&format!("EXISTS key:0 key:{}", keys - 1))?;
                ensure!(reply == Reply::Integer(0), "a key has survived its invalidation");
            }
            wait_until_empty(&mut client)?;
            Ok(time.as_secs_f64() * 1e6)
        };
        (0..self.options.rounds).map(|_| Ok([measure(10_000)?, measure(1_000_000)?])).collect()
    }

    /// Each batch writes keys with ten new tags each, and invalidates them. The first one makes the buffers resident.
    fn memory(&self) -> Result<Vec<[f64; 2]>> {
        let server = self.start(1)?;
        let mut client = server.client()?;
        let mut measure = |batches: Range<u64>| -> Result<f64> {
            for batch in batches {
                send_all(&mut client, 0..BATCH, |at| {
                    let tags: Vec<_> = (0..10).map(|tag| format!("{batch}:{at}:{tag}")).collect();
                    format!("SET key:{at} value TAGS 11 all {}", tags.join(" "))
                })?;
                client.command("INVALIDATE TAGS all")?;
            }
            wait_until_empty(&mut client)?;
            Ok(settled_resident_bytes(server.pid(), PATIENCE)?.0 as f64 / 1024.0)
        };
        Ok(vec![[measure(0..1)?, measure(1..1000)?]])
    }
}

fn wait_until_empty(client: &mut Client) -> Result<()> {
    let began = Instant::now();
    while client.command("DBSIZE")? != Reply::Integer(0) {
        signals::check()?;
        ensure!(began.elapsed() < PATIENCE, "the invalidated keys were not removed");
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}
