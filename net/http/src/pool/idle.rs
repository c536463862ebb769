//! Keeps a thread's idle connections to the lanes, and closes those that are not used for some time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use ringlane_settings::LiveSettings;
use tokio::time::sleep;

use crate::pool::LaneConnection;
use crate::sender::Sender;

/// The idle connections of one kind that a node keeps. It keeps more if it has recently served more requests at once,
/// up to a part of `maxclients`. Beyond that, the oldest is closed.
const KEPT_USUALLY: usize = 64;
const MAXCLIENTS_PART: usize = 8;
/// How long an idle connection is kept, unless `timeout` would make the lanes close it earlier.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// What a connection is used for. The kinds are kept apart, because only some connections may be relayed.
#[derive(Clone, Copy)]
pub enum Kind {
    Usual,
    /// Commands about this node.
    Local,
    /// Requests that choose their kind of reads.
    Prepared,
    /// Those of them that only read.
    Reader,
}

/// The idle connections of one thread.
pub struct Idle {
    lists: Mutex<Lists>,
    /// The number of the thread's requests that are using a connection or waiting for one.
    requests: AtomicUsize,
    /// Their highest number since idle connections last expired.
    requests_peak: AtomicUsize,
    /// The idle connections of each thread, by the number of its lane.
    threads: Arc<[Mutex<Weak<Self>>]>,
}

#[derive(Default)]
struct Lists {
    /// By kind, with the most recently used last.
    connections: [Vec<(Instant, LaneConnection)>; 4],
    /// Whether a task is running that closes expired connections.
    is_watched: bool,
}

/// Counts a request of a thread until it is dropped.
pub struct Busy<'a>(&'a AtomicUsize);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Idle {
    /// For the first of at most so many threads.
    pub fn first(threads: usize) -> Arc<Self> {
        Self::among((0..threads).map(|_| Mutex::default()).collect(), 0)
    }

    /// For another thread of the same node.
    pub fn sibling(&self, thread: usize) -> Arc<Self> {
        Self::among(Arc::clone(&self.threads), thread)
    }

    fn among(threads: Arc<[Mutex<Weak<Self>>]>, thread: usize) -> Arc<Self> {
        let (lists, requests, requests_peak) = Default::default();
        let idle = Arc::new(Self { lists, requests, requests_peak, threads });
        *lock(&idle.threads[thread]) = Arc::downgrade(&idle);
        idle
    }

    pub fn begin_request(&self) -> Busy<'_> {
        let requests = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
        self.requests_peak.fetch_max(requests, Ordering::Relaxed);
        Busy(&self.requests)
    }

    /// Takes an open connection that suits the sender.
    pub fn take(&self, kind: Kind, sender: &Sender, live: &LiveSettings) -> Option<LaneConnection> {
        let list = &mut lock(&self.lists).connections[kind as usize];
        loop {
            let latest = list.iter().rposition(|(_, connection)| connection.suits(sender))?;
            let (since, connection) = list.remove(latest);
            if since.elapsed() < idle_time(live) && connection.is_open() {
                return Some(connection);
            }
        }
    }

    /// Takes one from any thread, so that light traffic needs no more connections than it would on one thread. A busy
    /// thread is about to need its own, and gives one up only if `is_urgent`.
    pub fn take_over(
        &self,
        kind: Kind,
        sender: &Sender,
        live: &LiveSettings,
        is_urgent: bool,
    ) -> Option<LaneConnection> {
        let threads = self.threads.iter().filter_map(|thread| lock(thread).upgrade());
        threads
            .filter(|idle| is_urgent || idle.requests.load(Ordering::Relaxed) == 0)
            .find_map(|idle| idle.take(kind, sender, live))
    }

    pub fn keep(self: &Arc<Self>, kind: Kind, connection: LaneConnection, live: &LiveSettings) {
        let mut lists = lock(&self.lists);
        let list = &mut lists.connections[kind as usize];
        if list.len() >= self.kept_max(live) {
            // The oldest may belong to a user who has gone.
            list.remove(0);
        }
        list.push((Instant::now(), connection));
        if !std::mem::replace(&mut lists.is_watched, true) {
            tokio::spawn(Arc::clone(self).watch(idle_time(live)));
        }
    }

    /// This thread's share of the node's limit.
    fn kept_max(&self, live: &LiveSettings) -> usize {
        // Each running thread has one reference.
        let threads = Arc::strong_count(&self.threads);
        let needed = self.requests_peak.load(Ordering::Relaxed) * threads;
        needed.min(live.maxclients / MAXCLIENTS_PART).max(KEPT_USUALLY).div_ceil(threads)
    }

    /// Closes connections that were not used for some time, until none is left.
    async fn watch(self: Arc<Self>, time: Duration) {
        loop {
            sleep(time).await;
            self.requests_peak.store(self.requests.load(Ordering::Relaxed), Ordering::Relaxed);
            let mut lists = lock(&self.lists);
            for list in &mut lists.connections {
                list.retain(|(since, _)| since.elapsed() < time);
            }
            if lists.connections.iter().all(Vec::is_empty) {
                *lists = Lists::default();
                return;
            }
        }
    }
}

fn idle_time(live: &LiveSettings) -> Duration {
    let closed_after = live.timeout_seconds.map(u64::from);
    closed_after.map_or(IDLE_TIME_MAX, |it| IDLE_TIME_MAX.min(Duration::from_secs(it) / 2))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
