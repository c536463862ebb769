//! This module keeps a server busy with a closed loop of batches, from a thread on each of the given cores, and measures
//! its rate and CPU time. The batches come from `workload.rs` or `commands.rs`.

use std::{
    io::{Read, Write},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use crate::{
    client::Client,
    cpu::{CpuMeter, cpu_per_operation_ns, pin},
    servers::Server,
    signals, sockets,
    workload::{CONNECTIONS_PER_LANE, Caller, Load, Requests},
};

/// With fewer connections, even one lane would often wait for its load.
const CONNECTIONS_MIN: usize = 48;
/// How long a thread waits before it checks whether it is to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const PATIENCE: Duration = Duration::from_secs(30);

/// The number of connections for a server with so many lanes or threads.
pub fn connections_for(lanes: usize) -> usize {
    (lanes * CONNECTIONS_PER_LANE).max(CONNECTIONS_MIN)
}

/// Sets every key once.
pub fn fill(server: &Server, keys: u64) -> Result<()> {
    let mut stream = Client::connect(server.address, PATIENCE)?.into_stream();
    let (requests, mut caller) = (Requests::new(Load::Get, keys, 0.0), Caller::new(0));
    let (mut numbers, mut input) = (0..keys, [0; 1024]);
    while !numbers.is_empty() {
        signals::check()?;
        caller.begin_fill(&requests, &mut numbers);
        stream.write_all(caller.send(usize::MAX))?;
        while !caller.is_idle() {
            let length = stream.read(&mut input)?;
            ensure!(length > 0, "{} closed the connection", server.kind().name());
            caller.receive(&input[..length])?;
        }
    }
    Ok(())
}

/// Supplies the requests of a closed loop, and checks their replies.
pub trait Batches: Sync {
    /// The state of one connection, which has at most one batch under way.
    type Connection;

    fn connection(seed: u64) -> Self::Connection;

    /// Returns the bytes of the connection's next batch.
    fn begin<'a>(&'a self, connection: &'a mut Self::Connection) -> &'a [u8];

    /// Returns the number of operations in the batch if these bytes complete its replies, and otherwise 0.
    fn receive(connection: &mut Self::Connection, bytes: &[u8]) -> Result<u64>;
}

impl Batches for Requests {
    type Connection = Caller;

    fn connection(seed: u64) -> Caller {
        Caller::new(seed)
    }

    fn begin<'a>(&'a self, caller: &'a mut Caller) -> &'a [u8] {
        caller.begin(self);
        caller.send(usize::MAX)
    }

    fn receive(caller: &mut Caller, bytes: &[u8]) -> Result<u64> {
        caller.receive(bytes)
    }
}

/// One run against a server that has been filled.
pub struct Plan<'a, B = Requests> {
    pub server: &'a Server,
    pub requests: &'a B,
    pub connections: usize,
    pub cores: &'a [usize],
    /// A warm-up of a quarter of this time comes first.
    pub time: Duration,
    pub seed: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Measured {
    pub per_second: f64,
    /// The CPU time of the server for one request.
    pub server_cpu_ns: f64,
    /// The share of their time in which the load's threads ran. Near 1, the load limits the rate.
    pub load_busy_share: f64,
}

/// What a thread has had answered, on a cache line of its own.
#[repr(align(128))]
#[derive(Default)]
struct Answered(AtomicU64);

impl<B: Batches> Plan<'_, B> {
    pub fn run(&self) -> Result<Measured> {
        let threads = self.cores.len().min(self.connections);
        let answered: Vec<Answered> = (0..threads).map(|_| Answered::default()).collect();
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            let spawn = |thread: usize| {
                let (answered, stop) = (&answered[thread], &stop);
                scope.spawn(move || {
                    let result = self.call(thread, threads, answered, stop);
                    stop.store(true, Ordering::Relaxed);
                    result
                })
            };
            let callers: Vec<_> = (0..threads).map(spawn).collect();
            let measured = self.measure(&answered, &stop);
            stop.store(true, Ordering::Relaxed);
            callers.into_iter().try_for_each(|it| it.join().expect("the load does not panic"))?;
            measured
        })
        .with_context(|| format!("loading {}", self.server.kind().name()))
    }

    /// Waits until every thread has had a reply, and reads the clocks at both ends of the measured time.
    fn measure(&self, answered: &[Answered], stop: &AtomicBool) -> Result<Measured> {
        let counts = || answered.iter().map(|it| it.0.load(Ordering::Relaxed));
        let wait = |time: Duration| -> Result<()> {
            let end = Instant::now() + time;
            while Instant::now() < end && !stop.load(Ordering::Relaxed) {
                signals::check()?;
                thread::sleep(POLL_INTERVAL.min(end.saturating_duration_since(Instant::now())));
            }
            Ok(())
        };
        while counts().any(|count| count == 0) && !stop.load(Ordering::Relaxed) {
            wait(POLL_INTERVAL)?;
        }
        wait(self.time / 4)?;
        let (server, own) = (self.server.meter()?, CpuMeter::new(std::process::id())?);
        let (begun, before) = (Instant::now(), counts().sum::<u64>());
        let (server_before, own_before) = (server.read()?, own.read()?);
        wait(self.time)?;
        let (seconds, requests) = (begun.elapsed().as_secs_f64(), counts().sum::<u64>() - before);
        let server_cpu = server.read()?.saturating_sub(server_before);
        let own_cpu = own.read()?.saturating_sub(own_before);
        Ok(Measured {
            per_second: requests as f64 / seconds,
            server_cpu_ns: cpu_per_operation_ns(server_cpu, requests)
                .context("no request was answered in the measured time; raise --seconds")?,
            load_busy_share: own_cpu.as_secs_f64() / seconds / answered.len() as f64,
        })
    }

    /// Runs one thread's share of the connections until it is told to stop and has all its replies.
    fn call(
        &self,
        thread: usize,
        threads: usize,
        answered: &Answered,
        stop: &AtomicBool,
    ) -> Result<()> {
        pin(&self.cores[thread..=thread])?;
        let numbers = (thread..self.connections).step_by(threads);
        let connect = |_| Client::connect(self.server.address, PATIENCE).map(Client::into_stream);
        let mut sockets = sockets::open(numbers.clone().map(connect).collect::<Result<_>>()?)?;
        let mut callers: Vec<_> =
            numbers.map(|number| B::connection(self.seed << 32 | number as u64)).collect();
        let (mut idle, mut heard): (Vec<usize>, _) = ((0..callers.len()).collect(), Instant::now());
        loop {
            if !stop.load(Ordering::Relaxed) {
                for index in idle.drain(..) {
                    sockets.send(index, self.requests.begin(&mut callers[index]))?;
                }
            } else if idle.len() == callers.len() {
                return Ok(());
            }
            let mut requests = 0;
            sockets.exchange(POLL_INTERVAL, &mut |index, bytes| {
                let completed = B::receive(&mut callers[index], bytes)?;
                idle.extend((completed > 0).then_some(index));
                requests += completed;
                Ok(())
            })?;
            if requests > 0 {
                answered.0.fetch_add(requests, Ordering::Relaxed);
                heard = Instant::now();
            }
            ensure!(heard.elapsed() < PATIENCE, "no reply came for {} s", PATIENCE.as_secs());
        }
    }
}
