//! This module compares Ringlane's memcached port with memcached, in the text protocol.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringlane_perf::{
    client::Client,
    cpu::{CpuMeter, cpu_per_operation_ns, settled_resident_bytes, while_pinned},
    keyspace::{Shape, Values, mix},
    load::{self, Limit, Outcome, Pace, Plan, Target, Work},
    machine::Saved,
    protocol::Protocol,
    servers::{Kind, Server, Setup, free_ports},
    signals,
    zipf::Popularity,
};

use crate::{
    features::{BATCH, Comparison},
    figures::{Figure, Figures, Side},
    scenarios::has_task_clock,
};

const PATIENCE: Duration = Duration::from_secs(20);
const FLAGS: u32 = 1;
const HOUR_SECONDS: u64 = 3600;
const MANY_KEYS: u64 = 100;
const LIGHT_LANES: usize = 8;
const LIGHT_PACE: Pace = Pace::Open { per_second: 5000.0, poisson: true };
const LIGHT_READ_SHARE: f64 = 0.9;
/// Each figure with its share of reads and its depth. The writes come last, because they remove flags and expiries.
const LOADS: [(Figure, f64, usize); 4] = [
    (Figure::ITEM_GET, 1.0, 1),
    (Figure::ITEM_GET_PIPELINE, 1.0, 16),
    (Figure::ITEM_SET, 0.0, 1),
    (Figure::ITEM_SET_PIPELINE, 0.0, 16),
];

pub fn run(it: &Comparison<'_>) -> Result<()> {
    it.options.shape().check().map_err(anyhow::Error::msg)?;
    let memcached = Kind::Memcached.find().context("memcached is not on the PATH")?;
    let start = |lanes| -> Result<_> {
        Ok([
            Contender::start(it, Side::Baseline, memcached.clone(), lanes)?,
            Contender::start(it, Side::Ringlane, it.binary.clone(), lanes)?,
        ])
    };
    let (mut figures, mut version) = (Figures::default(), String::new());
    for _ in 0..it.options.rounds {
        let pair = start(1)?;
        version.clone_from(&pair[0].server.version);
        one_thread(&pair, &mut figures)?;
        drop(pair);
        for contender in start(LIGHT_LANES)? {
            contender.light_load(&mut figures)?;
        }
    }
    let (rounds, table) = (it.options.rounds, figures.markdown());
    let markdown =
        format!("Medians of {rounds} rounds. The baseline is memcached {version}.\n\n{table}");
    println!("{markdown}");
    let save = |path: &PathBuf| Saved::new("compare-memcached", markdown, &figures)?.write(path);
    it.options.json.as_ref().map_or(Ok(()), save)
}

fn one_thread(pair: &[Contender<'_>; 2], figures: &mut Figures) -> Result<()> {
    for it in pair {
        figures.add(Figure::ITEM_MEMORY, it.side, it.overhead_bytes()?);
    }
    for it in pair {
        let cpu_ns = while_pinned(it.comparison.load_cores, || it.get_many_cpu_ns())?;
        figures.add(Figure::ITEM_GET_MANY, it.side, cpu_ns);
    }
    for (figure, read_share, depth) in LOADS {
        for it in pair {
            let (cpu_ns, _) = measure(&Plan { depth, ..it.plan(read_share) }, it.server.meter()?)?;
            figures.add(figure, it.side, cpu_ns);
        }
    }
    Ok(())
}

/// Returns the CPU time of a request too.
fn measure(plan: &Plan, meter: CpuMeter) -> Result<(f64, Outcome)> {
    let outcome = load::run(plan, Some(meter), None)?;
    outcome.check()?;
    Ok((outcome.server_cpu_ns.context("no request was answered")?, outcome))
}

struct Contender<'a> {
    comparison: &'a Comparison<'a>,
    side: Side,
    server: Server,
    /// Where it speaks memcached's protocol.
    address: SocketAddr,
    shape: Shape,
    values: Values,
}

impl<'a> Contender<'a> {
    fn start(
        comparison: &'a Comparison<'a>,
        side: Side,
        binary: PathBuf,
        lanes: usize,
    ) -> Result<Self> {
        let cores =
            if lanes == 1 { comparison.server_cores.to_vec() } else { comparison.all_cores() };
        let port = free_ports(1)?;
        let setup = |kind| Setup { lanes, ..Setup::new(kind, binary, &cores) };
        let server = match side {
            Side::Baseline => Server::start_on(&setup(Kind::Memcached), port)?,
            Side::Ringlane => {
                let extra = vec!["--memcached-port".to_owned(), port.to_string()];
                Server::start(&Setup { extra, ..setup(Kind::Ringlane) })?
            }
        };
        let (address, shape) =
            (SocketAddr::new(server.address.ip(), port), comparison.options.shape());
        Ok(Self { comparison, side, server, address, values: Values::new(&shape), shape })
    }

    fn plan(&self, read_share: f64) -> Plan {
        let options = self.comparison.options;
        let work = Work::Mixed {
            read_share,
            popularity: Popularity::Uniform,
            limit: Limit::Seconds(options.seconds),
            warm_up_seconds: options.seconds / 8.0,
        };
        Plan {
            target: Target { protocol: Protocol::Memcached, ..Target::new(self.address) },
            shape: options.shape(),
            ..self.comparison.plan(&self.server, work)
        }
    }

    /// Sets every key, with flags and with the expiries of `perf/memory`.
    fn fill(&self) -> Result<()> {
        let mut socket = Client::connect(self.address, PATIENCE)?.into_stream();
        for first in (0..self.shape.keys).step_by(BATCH as usize) {
            let (mut requests, mut replies) = (Vec::new(), Vec::new());
            for number in first..self.shape.keys.min(first + BATCH) {
                let seconds = 2 * HOUR_SECONDS + mix(number) % (24 * HOUR_SECONDS);
                requests.extend_from_slice(b"set ");
                self.shape.push_key(number, &mut requests);
                write!(requests, " {FLAGS} {seconds}")?;
                self.push_size_and_value(number, &mut requests)?;
                replies.extend_from_slice(b"STORED\r\n");
            }
            exchange(&mut socket, &requests, &replies)?;
        }
        Ok(())
    }

    fn push_size_and_value(&self, number: u64, out: &mut Vec<u8>) -> Result<()> {
        let size = self.shape.value_size(number);
        write!(out, " {size}\r\n")?;
        self.values.push(number, size, out);
        out.extend_from_slice(b"\r\n");
        Ok(())
    }

    /// Fills the server. The reads that follow fail if it has evicted items.
    fn overhead_bytes(&self) -> Result<f64> {
        let resident = || settled_resident_bytes(self.server.pid(), PATIENCE).map(|it| it.0 as f64);
        let before = resident()?;
        self.fill()?;
        let sizes = (0..self.shape.keys).map(|it| self.shape.key_bytes + self.shape.value_size(it));
        Ok((resident()? - before - sizes.sum::<usize>() as f64) / self.shape.keys as f64)
    }

    fn get_many_cpu_ns(&self) -> Result<f64> {
        let mut socket = Client::connect(self.address, PATIENCE)?.into_stream();
        let meter = self.server.meter()?;
        let (began, before, mut count) = (Instant::now(), meter.read()?, 0);
        while began.elapsed().as_secs_f64() < self.comparison.options.seconds {
            let (mut request, mut reply) = (b"get".to_vec(), Vec::new());
            for number in (0..MANY_KEYS).map(|at| mix(count * MANY_KEYS + at) % self.shape.keys) {
                request.push(b' ');
                self.shape.push_key(number, &mut request);
                reply.extend_from_slice(b"VALUE ");
                self.shape.push_key(number, &mut reply);
                write!(reply, " {FLAGS}")?;
                self.push_size_and_value(number, &mut reply)?;
            }
            request.extend_from_slice(b"\r\n");
            reply.extend_from_slice(b"END\r\n");
            exchange(&mut socket, &request, &reply)?;
            count += 1;
        }
        cpu_per_operation_ns(meter.read()?.saturating_sub(before), count)
            .context("no request was answered")
    }

    fn light_load(&self, figures: &mut Figures) -> Result<()> {
        self.fill()?;
        // Until then, the server may still be growing its table.
        settled_resident_bytes(self.server.pid(), PATIENCE)?;
        let by_task_clock = !self.comparison.options.process_clock && has_task_clock();
        let meter = if by_task_clock {
            CpuMeter::of_shared_core(self.server.pid())
        } else {
            self.server.meter()
        };
        let plan = Plan { pace: LIGHT_PACE, depth: 1, ..self.plan(LIGHT_READ_SHARE) };
        let (cpu_ns, Outcome { all, .. }) = measure(&plan, meter?)?;
        for (figure, value) in Figure::LIGHT_LOAD.into_iter().zip([cpu_ns, all.p50_us, all.p99_us])
        {
            figures.add(figure, self.side, value);
        }
        Ok(())
    }
}

fn exchange(socket: &mut TcpStream, requests: &[u8], expected: &[u8]) -> Result<()> {
    signals::check()?;
    socket.write_all(requests)?;
    let mut replies = vec![0; expected.len()];
    socket.read_exact(&mut replies).context("a reply is missing or too short")?;
    ensure!(replies == expected, "a reply is wrong: {:.200}", String::from_utf8_lossy(&replies));
    Ok(())
}
