//! This module measures how many requests a second lane adds. Its load leaves the cores to the server: it sends deep
//! pipelines that were encoded in advance, and only counts the bytes of the replies. Nothing is pinned.

use std::{
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::Client,
    cluster::Owners,
    cpu::{Cores, CpuMeter, allowed_cores},
    keyspace::{Shape, mix},
    load::Target,
    machine::Saved,
    protocol::Protocol,
    servers::{Kind, Server, Setup},
    signals,
    sockets::{self, Sockets},
    table::{Table, median},
    zipf::Random,
};
use serde::Serialize;

use crate::{
    BEFORE, Contender, Options,
    rounds::{self, LEGEND, Ratio, Rounds},
    scenarios::preload,
};

const CONNECTIONS: usize = 8;
const DEPTH: usize = 512;
/// A server spreads its connections over its lanes only while it is under load.
const WARM_UP: Duration = Duration::from_millis(700);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(10);

pub fn run(options: &Options) -> Result<()> {
    let found = options.choice.found()?;
    let binary = |kind| found.iter().find(|(other, _)| *other == kind).map(|(_, binary)| binary);
    let mut it = Comparison { options, sides: Vec::new(), contenders: Vec::new() };
    let earlier = options.before.as_ref().map(|path| it.add_build(BEFORE, path, None));
    let ringlane = binary(Kind::Ringlane).context("--deep needs ringlane")?;
    let one_lane = it.add_build(Kind::Ringlane.name(), ringlane, earlier.transpose()?)?;
    if let Some(valkey) = binary(Kind::Valkey) {
        let name = Kind::Valkey.name();
        let owners = Owners::single(it.start(name, Kind::Valkey, valkey, 1)?);
        let load = Load::new(options.shape(), &owners)?;
        it.sides.push(Side::new(name.to_owned(), load, Some(one_lane), None));
    }
    let done = it.measure()?;
    let builds = it.contenders.iter().filter(|one| one.lanes == 1);
    let versions: Vec<String> =
        builds.map(|one| format!("{} {}", one.name, one.server.version)).collect();
    let markdown = format!(
        "{}; GETs on {CONNECTIONS} connections, {DEPTH} deep; {done} rounds, {} keys\n\n{}\n{LEGEND}\n",
        versions.join("; "),
        options.keys,
        it.table(),
    );
    println!("{markdown}");
    let Some(path) = &options.json else { return Ok(()) };
    Saved::new("compare-deep", markdown, &it.sides)?.write(path)
}

struct Comparison<'a> {
    options: &'a Options,
    sides: Vec<Side>,
    contenders: Vec<Contender>,
}

impl Comparison<'_> {
    /// Starts a server and sets every key.
    fn start(&mut self, name: &str, kind: Kind, binary: &Path, lanes: usize) -> Result<SocketAddr> {
        let setup = Setup { lanes, ..Setup::new(kind, binary.to_owned(), &allowed_cores()?) };
        let contender = Contender { name: name.to_owned(), server: Server::start(&setup)?, lanes };
        preload(self.options, &contender, &Cores(Vec::new()))?;
        let address = contender.server.address;
        self.contenders.push(contender);
        Ok(address)
    }

    /// Adds the sides of a build, and returns the position of the first, which has one lane. `earlier` is that position
    /// for the build to compare with.
    fn add_build(&mut self, name: &str, binary: &Path, earlier: Option<usize>) -> Result<usize> {
        let one = self.start(name, Kind::Ringlane, binary, 1)?;
        let two = self.start(name, Kind::Ringlane, binary, 2)?;
        let lane_ports = Owners::fetch(&Target::new(two), PATIENCE)?;
        ensure!(lane_ports.endpoints.len() == 2, "{name} does not announce a port for each lane");
        let first = self.sides.len();
        let routes = [
            ("1 lane", Owners::single(one)),
            ("2 lanes, main port", Owners::single(two)),
            ("2 lanes, lane ports", lane_ports),
        ];
        for (at, (route, owners)) in routes.into_iter().enumerate() {
            let load = Load::new(self.options.shape(), &owners)?;
            let (one_lane, before) = ((at > 0).then_some(first), earlier.map(|it| it + at));
            self.sides.push(Side::new(format!("{name}, {route}"), load, one_lane, before));
        }
        Ok(first)
    }

    /// Measures all rounds, and returns their number.
    fn measure(&mut self) -> Result<usize> {
        let (rounds, mut done) = (Rounds::new(self.options), 0);
        while rounds
            .wants_another(&[done], self.sides.iter().flat_map(|it| self.ratios(it)).flatten())
        {
            for at in rounds::order(self.sides.len(), done) {
                let side = &mut self.sides[at];
                side.measure(self.options.seconds).with_context(|| side.name.clone())?;
            }
            done += 1;
        }
        Ok(done)
    }

    /// Returns the ratios to one lane and to the earlier build.
    fn ratios(&self, side: &Side) -> [Option<Ratio>; 2] {
        [side.one_lane, side.before]
            .map(|base| Ratio::new(&side.per_second, &self.sides[base?].per_second))
    }

    fn table(&self) -> String {
        let heads = [
            "server",
            "requests/s",
            "load's share of a core",
            "against 1 lane",
            "range",
            "against before",
            "range",
        ];
        let columns = heads.len() - if self.options.before.is_some() { 0 } else { 2 };
        let mut table = Table::new(heads.into_iter().take(columns));
        let of = |values: &[f64]| median(values).unwrap_or(f64::NAN);
        for side in &self.sides {
            let cells = [
                side.name.clone(),
                format!("{:.0}", of(&side.per_second)),
                format!("{:.0}%", 100.0 * of(&side.load_core_share)),
            ];
            let ratios = self.ratios(side).into_iter().flat_map(|ratio| Ratio::cells(ratio, 2));
            table.row(cells.into_iter().chain(ratios).take(columns));
        }
        table.markdown()
    }
}

/// One way of reaching a server, with its figures in each round.
#[derive(Serialize)]
struct Side {
    name: String,
    per_second: Vec<f64>,
    load_core_share: Vec<f64>,
    #[serde(skip)]
    load: Load,
    /// The position of the side with one lane that it is compared with.
    #[serde(skip)]
    one_lane: Option<usize>,
    /// The position of the same side of the earlier build.
    #[serde(skip)]
    before: Option<usize>,
}

impl Side {
    fn new(name: String, load: Load, one_lane: Option<usize>, before: Option<usize>) -> Self {
        Self { name, per_second: Vec::new(), load_core_share: Vec::new(), load, one_lane, before }
    }

    fn measure(&mut self, seconds: f64) -> Result<()> {
        let time = Duration::try_from_secs_f64(seconds).context("--seconds")?;
        self.load.run(WARM_UP)?;
        let meter = CpuMeter::new(std::process::id())?;
        let (began, cpu_before) = (Instant::now(), meter.read()?);
        let requests = self.load.run(time)?;
        let (elapsed, cpu) = (began.elapsed(), meter.read()?.saturating_sub(cpu_before));
        self.per_second.push(requests as f64 / elapsed.as_secs_f64());
        self.load_core_share.push(cpu.div_duration_f64(elapsed));
        Ok(())
    }
}

/// Encoded GETs, and the exact length of their replies.
#[derive(Default)]
struct Pipeline {
    requests: Vec<u8>,
    reply_bytes: usize,
}

/// Connections that take the endpoints in turn, and the pipelines of each endpoint.
struct Load {
    sockets: Box<dyn Sockets>,
    pipelines: Vec<Vec<Pipeline>>,
    random: Random,
}

impl Load {
    fn new(shape: Shape, owners: &Owners) -> Result<Self> {
        let pipelines = encode(shape, owners);
        ensure!(pipelines.iter().all(|it| !it.is_empty()), "a lane has no key; raise --keys");
        let endpoints = owners.endpoints.iter().cycle().take(CONNECTIONS);
        let streams = endpoints.map(|it| Client::connect(*it, PATIENCE).map(Client::into_stream));
        let sockets = sockets::open(streams.collect::<Result<_>>()?)?;
        Ok(Self { sockets, pipelines, random: Random::new(1) })
    }

    /// Keeps every connection busy for this time, waits for the last replies, and returns the number of requests.
    fn run(&mut self, time: Duration) -> Result<usize> {
        let (began, mut requests) = (Instant::now(), 0);
        let (mut missing_bytes, mut sent) = ([0; CONNECTIONS], began);
        loop {
            signals::check()?;
            if requests == 0 || began.elapsed() < time {
                for (socket, missing) in
                    missing_bytes.iter_mut().enumerate().filter(|it| *it.1 == 0)
                {
                    let own = &self.pipelines[socket % self.pipelines.len()];
                    let pipeline = &own[self.random.below(own.len() as u64) as usize];
                    self.sockets.send(socket, &pipeline.requests)?;
                    (*missing, sent) = (pipeline.reply_bytes, Instant::now());
                    requests += DEPTH;
                }
            } else if missing_bytes == [0; CONNECTIONS] {
                return Ok(requests);
            }
            ensure!(sent.elapsed() < PATIENCE, "replies are missing, or shorter than expected");
            self.sockets.exchange(POLL_INTERVAL, &mut |socket, bytes| {
                let rest = missing_bytes[socket].checked_sub(bytes.len());
                missing_bytes[socket] = rest.context("replies are longer than expected")?;
                Ok(())
            })?;
        }
    }
}

/// Returns pipelines for each endpoint that ask for all of its keys in a scrambled order.
fn encode(shape: Shape, owners: &Owners) -> Vec<Vec<Pipeline>> {
    let key_of = |number| {
        let mut key = Vec::new();
        shape.push_key(number, &mut key);
        key
    };
    let mut owned = vec![Vec::new(); owners.endpoints.len()];
    for number in 0..shape.keys {
        owned[owners.of(&key_of(number))].push(number);
    }
    let pipeline = |numbers: &[u64]| {
        let mut pipeline = Pipeline::default();
        // The last pipeline repeats its keys to reach the full depth.
        for &number in numbers.iter().cycle().take(DEPTH) {
            Protocol::Resp2.push_get(&key_of(number), &mut pipeline.requests);
            let size = shape.value_size(number);
            pipeline.reply_bytes += format!("${size}\r\n\r\n").len() + size;
        }
        pipeline
    };
    let of_endpoint = |mut numbers: Vec<u64>| {
        numbers.sort_unstable_by_key(|&number| mix(number));
        numbers.chunks(DEPTH).map(pipeline).collect()
    };
    owned.into_iter().map(of_endpoint).collect()
}
