//! This module runs many lanes on one thread, in the order in which they would run on a core each. The order decides how
//! many requests a turn finds, and so how large parcels are and how often a lane is woken.
//!
//! Each lane has a clock, which advances by the measured time of its turns and by a nominal time for the kernel's work.
//! The lane whose clock is earliest goes next, and a thread waits if it gets ahead of another. A turn's parcels are
//! visible as soon as it has run, which can be up to one turn too early.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Error, Result, ensure};
use ringlane_base::LaneId;
use ringlane_perf::signals;
use ringlane_serve::in_memory::{InMemoryLane, Outside};
use serde::Serialize;

use crate::clients::{Clients, Length, Step};

/// The nominal time of the kernel for a send with the receive that follows it, and for waking a lane that sleeps. These
/// only order the turns, and are no part of any result.
const SEND_NS: u64 = 4000;
const WAKE_UP_NS: u64 = 4000;
/// How far the lanes of one thread may be ahead of those of another. Without this, only one thread would run at a time.
const LEAD_NS_MAX: u64 = 20_000;
/// A thread that has nothing to do checks so often before it offers its core to other threads.
const SPINS_MAX: u32 = 2000;
/// How long clients may wait without any reply.
const PATIENCE: Duration = Duration::from_secs(30);

/// What one lane has done in one step.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Tally {
    /// The requests of its own clients that were answered.
    pub requests: u64,
    pub cpu_ns: u64,
    pub turns: u64,
    pub sends: u64,
    /// The entries that it has pushed into mailboxes.
    pub parcels: u64,
    /// The numbers that it has drawn from the counter that all lanes share.
    pub sequence_numbers: u64,
    /// The wake-ups that it has received from other lanes.
    pub wake_ups: u64,
    pub hot_copy_hits: u64,
}

/// A value on cache lines of its own.
#[repr(align(128))]
#[derive(Default)]
struct Padded<T>(T);

/// What the threads share.
pub struct FreshnessTable {
    /// For each lane, the time at which another has woken it, or 0.
    woken_ns: Vec<Padded<AtomicU64>>,
    /// For each thread, the earliest clock of its lanes that are awake.
    earliest_ns: Vec<Padded<AtomicU64>>,
    /// Each thread adds 1 for each step, when its clients are done.
    steps_done: Padded<AtomicUsize>,
    has_failed: AtomicBool,
}

impl FreshnessTable {
    pub fn new(lanes: usize, threads: usize) -> Self {
        Self {
            woken_ns: (0..lanes).map(|_| Padded::default()).collect(),
            earliest_ns: (0..threads).map(|_| Padded::default()).collect(),
            steps_done: Padded::default(),
            has_failed: AtomicBool::new(false),
        }
    }

    /// Makes all threads give up.
    pub fn fail(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }
}

/// What a lane does next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    EnterKernel,
    /// If it waits and nothing has happened, it falls asleep instead.
    LeaveKernel {
        waits: bool,
    },
    WakeUp,
}

/// Everything about a lane that is outside the server.
struct Surroundings<'a> {
    freshness: &'a FreshnessTable,
    clients: Clients<'a>,
    clock_ns: u64,
    tally: Tally,
    wrong_reply: Option<Error>,
}

impl Outside for Surroundings<'_> {
    fn take_replies(&mut self, connection: usize, pieces: &[&[u8]]) {
        self.tally.sends += 1;
        self.clock_ns += SEND_NS;
        for piece in pieces {
            match self.clients.read(connection, piece) {
                Ok(answered) => self.tally.requests += answered,
                Err(error) => self.wrong_reply = self.wrong_reply.take().or(Some(error)),
            }
        }
    }

    fn write_requests(&mut self, connection: usize, buffer: &mut [u8]) -> usize {
        self.clients.write(connection, buffer)
    }

    fn wake(&mut self, lane: LaneId) {
        self.freshness.woken_ns[lane.index()].0.store(self.clock_ns.max(1), Ordering::Release);
    }
}

/// A lane on its imagined core.
struct Core<'a> {
    lane: InMemoryLane,
    outside: Surroundings<'a>,
    next: Next,
}

impl Core<'_> {
    /// Takes the lane's wake-up, if it has one, and returns its time.
    fn take_wake_up(&mut self) -> Option<u64> {
        let woken_ns = &self.outside.freshness.woken_ns[self.lane.id().index()].0;
        (woken_ns.load(Ordering::Relaxed) > 0).then(|| {
            self.outside.tally.wake_ups += 1;
            woken_ns.swap(0, Ordering::Acquire)
        })
    }

    /// Lets a lane that sleeps take a turn, no earlier than `now_ns`.
    fn wake_up(&mut self, now_ns: u64) {
        self.outside.clock_ns = self.outside.clock_ns.max(now_ns) + WAKE_UP_NS;
        self.next = Next::LeaveKernel { waits: false };
    }

    fn advance(&mut self) -> Result<()> {
        self.next = match self.next {
            Next::EnterKernel => {
                Next::LeaveKernel { waits: self.lane.enter_kernel(&mut self.outside) }
            }
            Next::LeaveKernel { waits } => {
                let has_input = self.lane.receive(&mut self.outside);
                let woken_ns = self.take_wake_up();
                if waits && !has_input && woken_ns.is_none() {
                    Next::WakeUp
                } else {
                    self.turn();
                    Next::EnterKernel
                }
            }
            Next::WakeUp => unreachable!("a lane that sleeps is not chosen"),
        };
        self.outside.wrong_reply.take().map_or(Ok(()), Err)
    }

    fn turn(&mut self) {
        let before = self.lane.counts();
        let cpu_ns = self.lane.turn();
        let (after, tally) = (self.lane.counts(), &mut self.outside.tally);
        self.outside.clock_ns += cpu_ns;
        tally.cpu_ns += cpu_ns;
        tally.turns += 1;
        tally.parcels += after.parcels - before.parcels;
        tally.sequence_numbers += after.sequence_numbers - before.sequence_numbers;
        tally.hot_copy_hits += after.hot_copy_hits - before.hot_copy_hits;
    }
}

/// The lanes of one thread.
pub struct Schedule<'a> {
    freshness: &'a FreshnessTable,
    thread: usize,
    cores: Vec<Core<'a>>,
    /// The clock of the lane that was chosen last.
    now_ns: u64,
    steps_begun: usize,
}

impl<'a> Schedule<'a> {
    pub fn new(freshness: &'a FreshnessTable, thread: usize, lanes: Vec<InMemoryLane>) -> Self {
        let core = |lane: InMemoryLane| {
            let (clients, tally) = (Clients::new(lane.id().index()), Tally::default());
            let outside =
                Surroundings { freshness, clients, clock_ns: 0, tally, wrong_reply: None };
            Core { lane, outside, next: Next::EnterKernel }
        };
        Self {
            freshness,
            thread,
            cores: lanes.into_iter().map(core).collect(),
            now_ns: 0,
            steps_begun: 0,
        }
    }

    /// Runs the lanes until the clients of all threads are done with a step. Returns None if another thread has failed.
    pub fn run(&mut self, step: Step<'a>) -> Result<Option<Vec<Tally>>> {
        self.begin(step);
        let all_done = self.steps_begun * self.freshness.earliest_ns.len();
        let (begun, mut is_done, mut spins) = (Instant::now(), false, 0);
        let mut progress = (begun, 0);
        // A fill is not measured, and ends sooner if the threads do not wait for each other.
        let lead_ns_max =
            if matches!(step.length, Length::Fill(_)) { u64::MAX } else { LEAD_NS_MAX };
        while self.freshness.steps_done.0.load(Ordering::Acquire) < all_done {
            if self.freshness.has_failed.load(Ordering::Relaxed) {
                return Ok(None);
            }
            if let Some(core) = self.choose(lead_ns_max) {
                self.cores[core].advance()?;
                spins = 0;
            } else if spins < SPINS_MAX {
                spins += 1;
                std::hint::spin_loop();
                continue;
            } else {
                std::thread::yield_now();
                self.wake_for_ticks();
            }
            if is_done {
                continue;
            }
            let now = Instant::now();
            if matches!(step.length, Length::Time(time) if now - begun >= time) {
                self.cores.iter_mut().for_each(|core| core.outside.clients.stop());
            }
            if now - progress.0 >= PATIENCE {
                let requests = self.cores.iter().map(|core| core.outside.tally.requests).sum();
                ensure!(requests > progress.1, "no reply came for {} s", PATIENCE.as_secs());
                progress = (now, requests);
            }
            signals::check()?;
            is_done = self.cores.iter().all(|core| core.outside.clients.are_done());
            if is_done {
                self.freshness.steps_done.0.fetch_add(1, Ordering::Release);
            }
        }
        Ok(Some(self.cores.iter().map(|core| core.outside.tally).collect()))
    }

    fn begin(&mut self, step: Step<'a>) {
        self.steps_begun += 1;
        for core in &mut self.cores {
            let (lane, lanes) = (core.lane.id().0.into(), self.freshness.woken_ns.len() as u64);
            core.outside.clients.begin(step, lane, lanes);
            core.outside.tally = Tally::default();
            if core.next == Next::WakeUp {
                core.wake_up(self.now_ns);
            }
        }
    }

    /// Returns the lane that goes next, unless all sleep or this thread is too far ahead.
    fn choose(&mut self, lead_ns_max: u64) -> Option<usize> {
        for core in self.cores.iter_mut().filter(|core| core.next == Next::WakeUp) {
            if let Some(woken_ns) = core.take_wake_up() {
                core.wake_up(woken_ns);
            }
        }
        let awake = self.cores.iter().enumerate().filter(|(_, core)| core.next != Next::WakeUp);
        let first = awake.map(|(index, core)| (core.outside.clock_ns, index)).min();
        let own = &self.freshness.earliest_ns[self.thread].0;
        let own_ns = first.map_or(u64::MAX, |(clock_ns, _)| clock_ns);
        if own.load(Ordering::Relaxed) != own_ns {
            own.store(own_ns, Ordering::Relaxed);
        }
        let (clock_ns, index) = first?;
        let earliest_ns =
            self.freshness.earliest_ns.iter().map(|it| it.0.load(Ordering::Relaxed)).min()?;
        (clock_ns - earliest_ns <= lead_ns_max).then(|| {
            self.now_ns = clock_ns;
            index
        })
    }

    /// Wakes the lanes whose tick is due. While a thread is busy, its lanes get their ticks when they are woken anyway.
    fn wake_for_ticks(&mut self) {
        for core in self.cores.iter_mut().filter(|core| core.next == Next::WakeUp) {
            if core.lane.receive(&mut core.outside) {
                core.wake_up(self.now_ns);
            }
        }
    }
}
