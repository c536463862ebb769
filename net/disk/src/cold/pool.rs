//! This module runs the jobs of all lanes on threads. One lock guards the queues and the completions, and it is never
//! held during a system call. A thread takes it once for each job.

use std::io;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use ringlane_base::{LaneId, LogLimit};
use ringlane_command::Durations;
use ringlane_store::{COLD_JOBS_MAX, ColdIo, ColdJob};
use tracing::warn;

use super::files::Files;
use super::queues::{Kind, Queues, THREADS};

const STACK_BYTES: usize = 256 << 10;
/// The shortest time between two log lines about failed reads and writes.
const LOG_INTERVAL_MS: u64 = 60_000;

/// Starts the threads, and returns the file of each lane. A thread calls `wake` when a lane has new completions.
///
/// The threads inherit the caller's CPU affinity, so no lane may call this. They end once all files are dropped, and
/// nothing joins them, because a stalled disk must not delay a shutdown.
pub fn start(
    files: Files,
    wake: impl Fn(LaneId) + Send + Sync + 'static,
) -> io::Result<Vec<ColdFile>> {
    let lanes = files.by_lane.len();
    let state = State {
        queues: Queues::new(lanes),
        completions: (0..lanes).map(|_| Vec::with_capacity(COLD_JOBS_MAX)).collect(),
        fetch_times: FetchTimes::default(),
        last_error: None,
        log_limit: LogLimit::new(),
        is_closed: false,
    };
    let owner = Arc::new(Owner(Arc::new(Pool {
        files,
        state: Mutex::new(state),
        lanes: (0..lanes).map(|_| LaneFlags::default()).collect(),
        threads: Default::default(),
        wake: Box::new(wake),
    })));
    for (number, slot) in owner.0.threads.iter().enumerate() {
        let pool = Arc::clone(&owner.0);
        let builder = thread::Builder::new().name(format!("cold-{number}")).stack_size(STACK_BYTES);
        let handle = builder.spawn(move || pool.work(number))?;
        slot.get_or_init(|| handle.thread().clone());
    }
    Ok((0..lanes).map(|lane| ColdFile { owner: Arc::clone(&owner), lane }).collect())
}

/// A lane's handle to its cold file. No method waits for the disk.
#[derive(Clone)]
pub struct ColdFile {
    owner: Arc<Owner>,
    lane: usize,
}

impl ColdFile {
    /// The size of the file.
    pub fn bytes(&self) -> u64 {
        self.pool().files.bytes_each
    }

    /// The alignment of offsets, lengths and buffers, which is 512 or 4096 bytes.
    pub fn alignment(&self) -> usize {
        self.pool().files.alignment
    }

    /// Queues all these jobs. A store has at most `COLD_JOBS_MAX` in flight, which bounds the queues.
    #[inline]
    pub fn submit(&self, jobs: impl Iterator<Item = ColdJob>) {
        let mut jobs = jobs.peekable();
        if jobs.peek().is_some() {
            jobs.for_each(|job| self.push(job));
            let sleeper = self.pool().lock().queues.thread_to_wake();
            self.pool().unpark(sleeper);
        }
    }

    /// Whether jobs have finished. A lane must also check this after it has announced that it will sleep.
    #[inline]
    pub fn has_completions(&self) -> bool {
        self.flags().has_completions.load(Ordering::Relaxed)
    }

    /// Appends the jobs that have finished. They finish in any order.
    pub fn take_completions(&self, into: &mut Vec<ColdJob>) {
        if self.has_completions() {
            // This avoids an allocation under the lock.
            into.reserve(self.flags().in_flight.load(Ordering::Relaxed));
            let completions = &mut self.pool().lock().completions[self.lane];
            self.flags().has_completions.store(false, Ordering::Relaxed);
            self.flags().in_flight.fetch_sub(completions.len(), Ordering::Relaxed);
            into.append(completions);
        }
    }

    /// Whether the oldest job has moved up in its queue since the last call. Such a wait is not a stall.
    #[inline]
    pub fn has_advanced(&self) -> bool {
        self.flags().in_flight.load(Ordering::Relaxed) > 0
            && self.pool().lock().queues.has_advanced(self.lane)
    }

    /// Reads the fetch times of all lanes.
    pub fn with_fetch_times<T>(&self, read: impl FnOnce(&FetchTimes) -> T) -> T {
        read(&self.pool().lock().fetch_times)
    }

    /// The latest error of a read or write of any lane.
    pub fn last_error(&self) -> Option<String> {
        self.pool().lock().last_error.clone()
    }

    /// Forgets the fetch times and the latest error of all lanes.
    pub fn reset_stats(&self) {
        let fetch_times = FetchTimes::default();
        let mut state = self.pool().lock();
        (state.fetch_times, state.last_error) = (fetch_times, None);
    }

    fn push(&self, job: ColdJob) {
        let in_flight = self.flags().in_flight.fetch_add(1, Ordering::Relaxed);
        debug_assert!(in_flight < COLD_JOBS_MAX);
        debug_assert!(job.offset() + job.bytes() as u64 <= self.bytes());
        let (kind, now) = (if job.is_write() { Kind::Write } else { Kind::Read }, Instant::now());
        self.pool().lock().queues.push(self.lane, kind, (job, now));
    }

    #[inline]
    fn pool(&self) -> &Pool {
        &self.owner.0
    }

    #[inline]
    fn flags(&self) -> &LaneFlags {
        &self.pool().lanes[self.lane]
    }
}

/// How long the reads of values took, including their wait for a thread.
#[derive(Debug, Default)]
pub struct FetchTimes {
    pub count: u64,
    pub total: Duration,
    pub histogram_ns: Durations,
}

impl FetchTimes {
    fn record(&mut self, time: Duration) {
        self.count += 1;
        self.total = self.total.saturating_add(time);
        self.histogram_ns.record(time.as_nanos() as u64, 1);
    }
}

/// Ends the threads when it is dropped.
struct Owner(Arc<Pool>);

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.lock().is_closed = true;
        self.0.threads.iter().filter_map(OnceLock::get).for_each(Thread::unpark);
    }
}

struct Pool {
    files: Files,
    state: Mutex<State>,
    lanes: Vec<LaneFlags>,
    threads: [OnceLock<Thread>; THREADS],
    wake: Box<dyn Fn(LaneId) + Send + Sync>,
}

/// What a lane checks in every turn, without the lock.
#[derive(Default)]
#[repr(align(128))]
struct LaneFlags {
    /// This changes only under the lock.
    has_completions: AtomicBool,
    in_flight: AtomicUsize,
}

/// The alignment keeps it off the cache lines that lanes read in every turn.
#[repr(align(128))]
struct State {
    /// Each job comes with the time of its submission.
    queues: Queues<(ColdJob, Instant)>,
    completions: Vec<Vec<ColdJob>>,
    fetch_times: FetchTimes,
    last_error: Option<String>,
    log_limit: LogLimit<Instant, 1, LOG_INTERVAL_MS>,
    is_closed: bool,
}

impl Pool {
    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic ends the process.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unpark(&self, thread: Option<usize>) {
        if let Some(thread) = thread {
            self.threads[thread].get().expect("all threads start before the first job").unpark();
        }
    }

    /// The loop of one thread.
    fn work(&self, thread: usize) {
        let mut lane_to_wake = None;
        let mut state = self.lock();
        while !state.is_closed {
            let next = state.queues.start(thread);
            let sleeper = state.queues.thread_to_wake();
            drop(state);
            self.unpark(sleeper);
            if let Some(lane) = lane_to_wake.take() {
                (self.wake)(lane);
            }
            let Some((id, (mut job, submitted))) = next else {
                thread::park();
                state = self.lock();
                continue;
            };
            self.run(id.lane, &mut job);
            let time = submitted.elapsed();
            state = self.lock();
            state.queues.finish(id);
            if job.is_fetch() {
                state.fetch_times.record(time);
            }
            state.completions[id.lane].push(job);
            if !self.lanes[id.lane].has_completions.swap(true, Ordering::Relaxed) {
                lane_to_wake = Some(LaneId(id.lane as u16));
            }
        }
    }

    fn run(&self, lane: usize, job: &mut ColdJob) {
        let file = &self.files.by_lane[lane];
        job.run(|offset, transfer| {
            let (operation, result) = match transfer {
                ColdIo::Read(buffer) => ("read", file.read_exact_at(buffer, offset)),
                ColdIo::Write(buffer) => ("write", file.write_all_at(buffer, offset)),
            };
            result.inspect_err(|error| self.report(operation, error))
        });
    }

    #[cold]
    fn report(&self, operation: &str, error: &io::Error) {
        let (text, now) = (format!("A {operation} failed: {error}"), Instant::now());
        let mut state = self.lock();
        state.last_error = Some(text);
        if state.log_limit.admits(now) {
            drop(state);
            warn!(
                "Could not {operation} cold values in {}: {error}. Keys are evicted while this lasts. \
                 INFO cold counts the errors, which are logged at most once a minute.",
                self.files.directory.display()
            );
        }
    }
}
