//! This module runs clients at the main port of every regular node, each with its own connection and thread.

use std::{
    fmt,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Result, anyhow};
use ringlane_perf::{cpu::try_realtime, zipf::Random};

use crate::{
    cache,
    connection::{Caller, Connection, Progress},
    history::{History, Level},
    locks, queues,
    recorder::Recorder,
};

/// The clients' reply timeout. A node answers within 5 s, whatever happens to the others.
pub const PATIENCE: Duration = Duration::from_secs(6);
/// A client counts as served after this many successes in a row. That is enough for a node's clients together to use
/// all its links.
const SUCCESSES_MIN: u32 = 10;
/// Each node gets one client of each kind.
const KINDS: [Kind; 11] = [
    Kind::Recorder(Level::Async),
    Kind::Recorder(Level::Quorum),
    Kind::Recorder(Level::Strong),
    Kind::StrongEach,
    Kind::Cache,
    Kind::Reader("replica"),
    Kind::Reader("causal"),
    Kind::Locks,
    Kind::Producer,
    Kind::Worker,
    Kind::Ping,
];

/// What a client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It keeps a history, and sets this level for its connection.
    Recorder(Level),
    /// It keeps a history, and sends `WITH strong` before each command.
    StrongEach,
    Cache,
    /// It only reads, with this argument of `CLIENT READS`.
    Reader(&'static str),
    Locks,
    Producer,
    Worker,
    /// It only sends PING, which every node answers itself.
    Ping,
}

impl Kind {
    /// The command that follows AUTH on each connection.
    pub fn greeting(self) -> Option<String> {
        match self {
            Self::Recorder(Level::Async)
            | Self::StrongEach
            | Self::Cache
            | Self::Locks
            | Self::Producer
            | Self::Worker
            | Self::Ping => None,
            Self::Recorder(level) => Some(format!("CLIENT CONSISTENCY {}", level.name())),
            Self::Reader(reads) => Some(format!("CLIENT READS {reads}")),
        }
    }

    pub fn names_each_level(self) -> bool {
        matches!(self, Self::StrongEach | Self::Cache)
    }

    /// Whether a node of the layout `single` may pass the connection on to the primary.
    pub fn may_be_relayed(self) -> bool {
        self != Self::Ping
    }

    /// Whether it repeats a request until it is served, and records its waits.
    fn is_timed(self) -> bool {
        !matches!(self, Self::Locks | Self::Producer | Self::Worker | Self::Ping)
    }

    /// The time between two of its requests.
    fn pause(self) -> Duration {
        Duration::from_millis(match self {
            Self::Recorder(_) | Self::StrongEach => 5,
            Self::Cache | Self::Reader(_) | Self::Locks | Self::Producer | Self::Ping => 10,
            Self::Worker => 2,
        })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Recorder(_) | Self::StrongEach => out.write_str("recording client"),
            Self::Cache => out.write_str("cache client"),
            Self::Reader(reads) => write!(out, "client with {reads} reads"),
            Self::Locks => out.write_str("lock client"),
            Self::Producer => out.write_str("producer"),
            Self::Worker => out.write_str("worker"),
            Self::Ping => out.write_str("client that is never relayed"),
        }
    }
}

/// How the clients of a job behave.
#[derive(Clone, Copy, Debug)]
pub struct Clients {
    /// How long they wait for a reply before they reconnect.
    pub patience: Duration,
    /// Whether their threads try to get real-time scheduling priority.
    pub realtime: bool,
}

/// The start of the run, to which all recorded times are relative.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant, SystemTime);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now(), SystemTime::now())
    }

    /// Returns the nanoseconds since the run began, plus 1 so that the result is never 0.
    pub fn now(self) -> u64 {
        self.0.elapsed().as_nanos() as u64 + 1
    }

    /// Formats a time as seconds since the run began and as the UTC time of day, for searching the nodes' logs.
    pub fn describe(self, at: u64) -> String {
        let at = Duration::from_nanos(at);
        let unix = (self.1 + at).duration_since(UNIX_EPOCH).unwrap_or_default();
        let (seconds, ms) = (unix.as_secs(), unix.subsec_millis());
        let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
        format!("{:.2} s, {hour:02}:{minute:02}:{second:02}.{ms:03} UTC", at.as_secs_f64())
    }
}

/// The running clients, each on its own thread.
pub struct Load {
    clients: Vec<(Caller, Arc<Progress>, JoinHandle<History>)>,
}

impl Load {
    pub fn start(
        endpoints: &[SocketAddr],
        clients: Clients,
        round: u32,
        clock: Clock,
        seed: u64,
    ) -> Self {
        let places = (0..endpoints.len()).flat_map(|node| KINDS.map(|kind| (node, kind)));
        let start = |(number, (node, kind)): (usize, (usize, Kind))| {
            let (address, patience) = (endpoints[node], clients.patience);
            let (caller, progress) =
                (Caller { number, kind, node, address, patience }, Arc::default());
            let connection = Connection::new(caller, clock, Arc::clone(&progress));
            let random = Random::new(seed.wrapping_add(number as u64));
            let thread = thread::spawn(move || {
                let _ = clients.realtime && try_realtime();
                work(connection, round, random)
            });
            (caller, progress, thread)
        };
        Self { clients: places.enumerate().map(start).collect() }
    }

    /// The number of clients at each node that record their waits.
    pub fn timed_clients_per_node() -> usize {
        KINDS.iter().filter(|kind| kind.is_timed()).count()
    }

    /// Makes every client count as unserved until it has succeeded again.
    pub fn forget_successes(&self) {
        for (_, progress, _) in &self.clients {
            progress.successes.store(0, Ordering::Relaxed);
        }
    }

    /// A client of one of these nodes that is not being served, if there is one.
    pub fn unserved(&self, nodes: &[usize]) -> Option<Caller> {
        let mut clients = self.clients.iter().filter(|(caller, ..)| nodes.contains(&caller.node));
        let unserved =
            clients.find(|(_, it, _)| it.successes.load(Ordering::Relaxed) < SUCCESSES_MIN);
        unserved.map(|(caller, ..)| *caller)
    }

    /// Stops the clients, waits for their last replies, and returns their merged history.
    pub fn stop(self) -> Result<History> {
        for (_, progress, _) in &self.clients {
            progress.should_stop.store(true, Ordering::Relaxed);
        }
        let mut all = History::default();
        for (_, _, thread) in self.clients {
            all.add(thread.join().map_err(|_| anyhow!("a client panicked"))?);
        }
        Ok(all)
    }
}

fn work(mut connection: Connection, round: u32, mut random: Random) -> History {
    let kind = connection.caller.kind;
    let level = if let Kind::Recorder(level) = kind { level } else { Level::Strong };
    let mut recorder = Recorder::new(level, round, random.clone());
    while !connection.should_stop() {
        match kind {
            Kind::Recorder(_) | Kind::StrongEach => recorder.burst(&mut connection),
            Kind::Cache => cache::read_or_write(&mut connection, &mut random),
            Kind::Reader(_) => cache::read(&mut connection, &mut random),
            Kind::Locks => locks::take_and_release(&mut connection, &mut random),
            Kind::Producer => queues::push(&mut connection),
            Kind::Worker => queues::pop(&mut connection, &mut random),
            Kind::Ping => cache::ping(&mut connection),
        }
        thread::sleep(kind.pause());
    }
    connection.history
}
