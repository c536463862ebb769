//! Runs memcached's `flush_all` with a delay. A node has at most one waiting flush, which a later one replaces.
//!
//! A thread waits for it, and then sends the command as a client of the main port, so that it takes the same way through a
//! cluster as a flush without a delay.

use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlane_access::UserId;
use ringlane_base::LaneId;

use crate::shared::inbox::Message;
use crate::shared::state::{Running, Shared};

/// The flush starts this much early, so that it does not remove what a client writes as soon as the delay has passed.
const LEAD: Duration = Duration::from_millis(100);
/// A flush that has failed, for example during a failover, is tried this often in all.
const ATTEMPTS_MAX: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An attempt without a reply counts as failed after this time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const STACK_BYTES: usize = 128 << 10;

struct Order {
    due: Instant,
    user: UserId,
    /// The command in RESP.
    command: Vec<u8>,
    attempts: u32,
}

#[derive(Default)]
struct Schedule {
    order: Option<Order>,
    /// Counts the calls of `replace`, so that a failed flush is not repeated after a newer one.
    version: u64,
    has_thread: bool,
}

#[derive(Default)]
pub struct DelayedFlush {
    schedule: Mutex<Schedule>,
    changed: Condvar,
}

impl DelayedFlush {
    /// Runs the command as this user after the delay.
    pub fn schedule(shared: &Arc<Shared>, delay: Duration, user: UserId, command: Vec<u8>) {
        let due = Instant::now() + delay.saturating_sub(LEAD);
        let order = Order { due, user, command, attempts: 0 };
        let mut schedule = shared.delayed_flush.replace(Some(order));
        if !schedule.has_thread {
            let shared = Arc::clone(shared);
            let builder = std::thread::Builder::new().name("flush".into()).stack_size(STACK_BYTES);
            match builder.spawn(move || shared.delayed_flush.run(&shared)) {
                Ok(_) => schedule.has_thread = true,
                Err(error) => tracing::warn!(%error, "A delayed flush_all will not run."),
            }
        }
    }

    /// Forgets the waiting flush. Returns whether there was one.
    pub fn cancel(&self) -> bool {
        let was_waiting = self.lock().order.is_some();
        drop(self.replace(None));
        was_waiting
    }

    fn replace(&self, order: Option<Order>) -> MutexGuard<'_, Schedule> {
        let mut schedule = self.lock();
        (schedule.order, schedule.version) = (order, schedule.version + 1);
        self.changed.notify_one();
        schedule
    }

    fn lock(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends when no flush is waiting.
    fn run(&self, shared: &Shared) {
        let mut schedule = self.lock();
        while let Some(mut order) = schedule.order.take() {
            if let Some(left) = order.due.checked_duration_since(Instant::now()) {
                schedule.order = Some(order);
                let woken = self.changed.wait_timeout(schedule, left);
                schedule = woken.unwrap_or_else(PoisonError::into_inner).0;
                continue;
            }
            let version = schedule.version;
            drop(schedule);
            let result = send(shared, &order);
            schedule = self.lock();
            let Err(error) = result else { continue };
            (order.due, order.attempts) = (Instant::now() + RETRY_PAUSE, order.attempts + 1);
            if order.attempts == ATTEMPTS_MAX || shared.running() != Running::Serving {
                tracing::warn!(%error, "A delayed flush_all has failed, so its items remain.");
            } else if schedule.version == version {
                schedule.order = Some(order);
            }
        }
        schedule.has_thread = false;
    }
}

fn send(shared: &Shared, order: &Order) -> io::Result<()> {
    let (mut own, served) = UnixStream::pair()?;
    own.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let message = Message::ServeUser(served.into(), order.user);
    shared.post(LaneId(0), message).map_err(|_| io::Error::other("the lane is busy"))?;
    own.write_all(&order.command)?;
    let mut reply = String::new();
    BufReader::new(own).read_line(&mut reply)?;
    match reply.as_bytes().first() {
        None => Err(io::ErrorKind::UnexpectedEof.into()),
        Some(b'-') => Err(io::Error::other(reply[1..].trim_end())),
        Some(_) => Ok(()),
    }
}
