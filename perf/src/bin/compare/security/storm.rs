//! This module opens connections at a fixed rate, and measures the latency of clients that are already connected.

use std::{
    sync::Once,
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use ringlane_perf::{cpu::pin, latency::Latencies, load::Target, probe::Probe, signals};

pub const HANDSHAKES_PER_SECOND: u32 = 300;
/// Several threads connect, so that one slow handshake does not delay the next.
const CONNECTING_THREADS: u32 = 4;
const PROBES: usize = 8;
const WARM_UP: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Opens `count` connections, each for one PING. Returns how many it opened per second.
pub fn open_connections(target: &Target, count: u32, cores: &[usize]) -> Result<f64> {
    let began = Instant::now();
    let connect = |first: u32| {
        pin(cores)?;
        for number in (first..=count).step_by(CONNECTING_THREADS as usize) {
            signals::check()?;
            let due = Duration::from_secs(number.into()) / HANDSHAKES_PER_SECOND;
            thread::sleep(due.saturating_sub(began.elapsed()));
            let mut client = target.connect(target.address, TIMEOUT)?;
            client.command("PING")?;
            client.into_stream().close()?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        join((1..=CONNECTING_THREADS).map(|first| scope.spawn(move || connect(first))).collect())
    })?;
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

/// Returns the 99th percentile of GETs while `work` runs, in microseconds, and the result of `work`.
///
/// An open loop would spin on the core that `work` needs, and count the client's half of each handshake as latency.
/// Probes sleep, and preempt `work` when they wake.
pub fn p99_during<T>(target: &Target, core: usize, work: impl FnOnce() -> T) -> Result<(f64, T)> {
    static WARNED: Once = Once::new();
    let connect = || target.connect(target.address, TIMEOUT);
    connect()?.command("SET probe value")?;
    let probes: [Probe; PROBES] = Default::default();
    let take_latencies = || {
        let mut all = Latencies::default();
        for probe in &probes {
            all.add(&probe.take());
        }
        all
    };
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for probe in &probes {
            let client = connect();
            threads.push(scope.spawn(move || probe.run(client, "GET probe", core)));
        }
        thread::sleep(WARM_UP);
        take_latencies();
        let result = work();
        probes.iter().for_each(Probe::stop);
        if join(threads)?.contains(&false) {
            WARNED.call_once(|| {
                eprintln!(
                    "warning: real-time priority is forbidden, so p99 includes waits in this tool"
                );
            });
        }
        Ok((take_latencies().percentile_us(99.0), result))
    })
}

fn join<T>(threads: Vec<ScopedJoinHandle<'_, Result<T>>>) -> Result<Vec<T>> {
    threads.into_iter().map(|it| it.join().map_err(|_| anyhow!("a client panicked"))?).collect()
}
