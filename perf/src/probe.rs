//! This module is a probe that sends one small request every millisecond and records its latency. The latency includes
//! scheduling delays of client and server, so the probe runs at real-time priority if permitted.

use std::{
    io::{Read, Write},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::Result;

use crate::{
    client::Client,
    cpu::{pin, try_realtime},
    latency::Latencies,
};

const INTERVAL: Duration = Duration::from_millis(1);

/// Shared by the thread that asks and the one that reads the waits.
#[derive(Default)]
pub struct Probe {
    stop: AtomicBool,
    /// Requests that were sent, and those of them that were answered.
    sent: AtomicU64,
    answered: AtomicU64,
    /// Since they were last cleared.
    waits: Mutex<Latencies>,
}

impl Probe {
    /// Sends the command until it is told to stop. Returns whether it had real-time priority.
    pub fn run(
        &self,
        client: Result<Client<impl Read + Write>>,
        command: &str,
        core: usize,
    ) -> Result<bool> {
        let result = self.ask(client, command, core);
        self.stop();
        result
    }

    fn ask(
        &self,
        client: Result<Client<impl Read + Write>>,
        command: &str,
        core: usize,
    ) -> Result<bool> {
        pin(&[core])?;
        let realtime = try_realtime();
        let mut client = client?;
        while !self.stop.load(Ordering::Relaxed) {
            self.sent.fetch_add(1, Ordering::Release);
            let sent = Instant::now();
            client.command(command)?;
            let wait = sent.elapsed();
            self.lock().record(wait);
            self.answered.fetch_add(1, Ordering::Release);
            std::thread::sleep(INTERVAL.saturating_sub(wait));
        }
        Ok(realtime)
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// The waits since the last call, that for what has been sent by now included: it belongs to what
    /// ran meanwhile.
    pub fn take(&self) -> Latencies {
        let sent = self.sent.load(Ordering::Acquire);
        while self.answered.load(Ordering::Acquire) < sent && !self.stop.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_micros(100));
        }
        std::mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, Latencies> {
        self.waits.lock().expect("no thread panics while it is held")
    }
}
