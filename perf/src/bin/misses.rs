//! `perf/misses` compares the misses of real servers that have the same memory limit.

use std::{
    collections::HashSet,
    io::{Read, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use clap::Parser;
use ringlane_perf::{
    cpu::{allowed_cores, resident_bytes},
    machine::Saved,
    misses::Misses,
    protocol::{Answer, Protocol, Scan},
    servers::{Choice, Kind, Server, Setup},
    signals,
    table::Table,
    trace::{Request, Sizes, Trace},
};
use serde::Serialize;

/// Sends the same requests to each server with the same memory limit, and counts the misses.
///
/// A client reads keys in batches, and stores those that it has missed. The first third of the requests only warms the
/// cache. Redis and Valkey run with allkeys-lru and with allkeys-lfu, and the others with their defaults. Only Ringlane's
/// limit covers its whole process, so the resident memory at the end is reported too.
#[derive(Parser)]
#[command(name = "perf/misses", version, verbatim_doc_comment)]
struct Options {
    #[command(flatten)]
    choice: Choice,
    /// Loads as KEYS,SIZES,MEGABYTES. KEYS is a trace file, or a number of keys with Zipf popularity. SIZES is the size of
    /// all objects, or ~MEDIAN for widely mixed sizes
    #[arg(default_values = ["300000,~500,64", "600000,~700,256", "600000,2000,256"])]
    loads: Vec<Load>,
    /// Send at most this many requests of each load
    #[arg(long, default_value_t = 1_500_000)]
    requests: usize,
    /// Number of lanes for Ringlane
    #[arg(long, default_value_t = 2)]
    lanes: usize,
    /// Write the result as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

const ZIPF_THETA: f64 = 0.8;
const BATCH_REQUESTS: usize = 100;
const KEY_BYTES: usize = 16;
const PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone)]
struct Load {
    keys: String,
    sizes: Sizes,
    megabytes: u64,
}

impl std::str::FromStr for Load {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let [megabytes, sizes, keys] = text.rsplitn(3, ',').collect::<Vec<_>>()[..] else {
            return Err("a load is KEYS,SIZES,MEGABYTES, as in 300000,~500,64".to_owned());
        };
        let megabytes = megabytes.parse::<u32>().ok().filter(|it| *it > 0);
        Ok(Self {
            keys: keys.to_owned(),
            sizes: sizes.parse()?,
            megabytes: megabytes.ok_or("MEGABYTES is a number above 0")?.into(),
        })
    }
}

impl Load {
    fn trace(&self, requests_max: usize) -> Result<Trace> {
        let mut trace = match self.keys.parse() {
            Ok(keys) => Trace::zipf(keys, ZIPF_THETA, requests_max)?,
            Err(_) => Trace::open(Path::new(&self.keys))?,
        };
        trace.requests.truncate(requests_max);
        trace.fill_sizes(self.sizes);
        Ok(trace)
    }
}

#[derive(Serialize)]
struct Cell {
    load: String,
    server: String,
    miss_ratio: f64,
    byte_miss_ratio: f64,
    resident_bytes: u64,
}

fn main() -> std::process::ExitCode {
    ringlane_perf::finish(run())
}

fn run() -> Result<()> {
    let options = Options::parse();
    signals::catch()?;
    let setups = setups(&options)?;
    let mut cells = Vec::new();
    for load in &options.loads {
        let trace = load.trace(options.requests)?;
        let name = format!("{}, {}, {} MB", trace.name, load.sizes, load.megabytes);
        for setup in &setups {
            let setup = Setup { maxmemory: Some(load.megabytes << 20), ..setup.clone() };
            let server = Server::start(&setup)?;
            let policy = setup.policy.as_deref().unwrap_or_default();
            let label = format!("{} {} {policy}", setup.kind.name(), server.version);
            eprintln!("{name}: {label}");
            let misses = replay(&server, &trace).with_context(|| format!("{name}: {label}"))?;
            cells.push(Cell {
                load: name.clone(),
                server: label.trim_end().to_owned(),
                miss_ratio: misses.ratio(),
                byte_miss_ratio: misses.byte_ratio(),
                resident_bytes: resident_bytes(server.pid())?,
            });
        }
    }
    let markdown = markdown(&cells, setups.len());
    println!("{markdown}");
    match &options.json {
        Some(path) => Saved::new("misses", markdown, &cells)?.write(path),
        None => Ok(()),
    }
}

fn setups(options: &Options) -> Result<Vec<Setup>> {
    let (cores, mut setups) = (allowed_cores()?, Vec::new());
    for (kind, binary) in options.choice.found()? {
        let setup = Setup::new(kind, binary, &cores);
        match kind {
            Kind::Ringlane => setups.push(Setup { lanes: options.lanes, ..setup }),
            Kind::Redis | Kind::Valkey => setups.extend(
                ["allkeys-lru", "allkeys-lfu"]
                    .map(|policy| Setup { policy: Some(policy.to_owned()), ..setup.clone() }),
            ),
            Kind::Memcached => setups.push(setup),
            Kind::Dragonfly => setups.push(Setup { extra: vec!["--cache_mode".into()], ..setup }),
        }
    }
    Ok(setups)
}

fn replay(server: &Server, trace: &Trace) -> Result<Misses> {
    let (mut connection, mut misses) = (Connection::open(server)?, Misses::default());
    for (number, batch) in trace.requests.chunks(BATCH_REQUESTS).enumerate() {
        signals::check()?;
        // A key that comes again within its batch would have been stored by then, so it is a hit.
        let mut seen = HashSet::new();
        let reads: Vec<&Request> = batch.iter().filter(|it| seen.insert(it.key)).collect();
        let mut absent = connection.read(&reads)?;
        connection.store(batch.iter().filter(|it| it.is_set))?;
        connection.store(reads.into_iter().filter(|it| !it.is_set && absent.contains(&it.key)))?;
        if number * BATCH_REQUESTS >= trace.requests.len() / 3 {
            for request in batch {
                misses.count(request, !absent.remove(&request.key));
            }
        }
    }
    Ok(misses)
}

struct Connection {
    stream: TcpStream,
    protocol: Protocol,
    input: Vec<u8>,
}

fn key_of(request: &Request) -> String {
    format!("key:{:012}", request.key)
}

impl Connection {
    fn open(server: &Server) -> Result<Self> {
        let stream = TcpStream::connect(server.address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        Ok(Self { stream, protocol: server.kind().protocol(), input: Vec::new() })
    }

    /// Reads the keys of the gets among these requests, and returns those that are missing.
    fn read(&mut self, requests: &[&Request]) -> Result<HashSet<u32>> {
        let (gets, mut output) = (requests.iter().filter(|it| !it.is_set), Vec::new());
        gets.clone().for_each(|it| self.protocol.push_get(key_of(it).as_bytes(), &mut output));
        let are_missing = self.exchange(&output, gets.clone().count())?;
        Ok(gets.zip(are_missing).filter(|it| it.1).map(|it| it.0.key).collect())
    }

    fn store<'a>(&mut self, requests: impl Iterator<Item = &'a Request>) -> Result<()> {
        let (mut output, mut count) = (Vec::new(), 0);
        for request in requests {
            let bytes = (request.bytes as usize).saturating_sub(KEY_BYTES);
            let push_value = |out: &mut Vec<u8>| out.resize(out.len() + bytes, b'v');
            self.protocol.push_set(key_of(request).as_bytes(), 0, bytes, push_value, &mut output);
            count += 1;
        }
        self.exchange(&output, count).map(drop)
    }

    /// Sends `count` requests, and returns for each whether it was a miss.
    fn exchange(&mut self, output: &[u8], count: usize) -> Result<Vec<bool>> {
        self.stream.write_all(output)?;
        let (mut are_missing, mut at) = (Vec::new(), 0);
        self.input.clear();
        while are_missing.len() < count {
            match self.protocol.scan(&self.input[at..]) {
                // memcached refuses an item whose size class has no page yet, and the key then stays missing.
                Scan::Whole { answer: Answer::Error(text), .. }
                    if !text.ends_with(b"out of memory storing object") =>
                {
                    bail!("the server answered {}", text.escape_ascii())
                }
                Scan::Whole { answer, length } => {
                    are_missing.push(answer == Answer::Missing);
                    at += length;
                }
                Scan::Incomplete { .. } => {
                    let mut buffer = [0; 16 << 10];
                    match self.stream.read(&mut buffer)? {
                        0 => bail!("the server closed the connection"),
                        bytes => self.input.extend_from_slice(&buffer[..bytes]),
                    }
                }
                Scan::Malformed => bail!("the server's answer is malformed"),
            }
        }
        Ok(are_missing)
    }
}

fn markdown(cells: &[Cell], servers: usize) -> String {
    let mut table = Table::new(["load", "server", "misses", "by bytes", "resident MB"]);
    for (index, cell) in cells.iter().enumerate() {
        table.row([
            if index % servers == 0 { cell.load.clone() } else { String::new() },
            cell.server.clone(),
            format!("{:.3}", cell.miss_ratio),
            format!("{:.3}", cell.byte_miss_ratio),
            (cell.resident_bytes >> 20).to_string(),
        ]);
    }
    table.markdown()
}
