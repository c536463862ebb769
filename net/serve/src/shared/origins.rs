//! This module holds the queues from the lanes to the thread that calls origins, and the health of each origin.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringlane_base::{Charge, LaneId, Share};
use ringlane_store::{OwnedKey, Stamp};

/// The most jobs that wait for one origin.
pub const JOBS_MAX: usize = 16_384;

/// The values of the writes to all origins may take this part of `maxmemory` during their calls, and so may those of the loads.
const CALLS_PART: u64 = 2 * Share::OriginCalls.part() as u64;

/// An origin is failing once it has refused this many loads, or this many writes, in a row.
const REFUSALS_IN_A_ROW_MAX: u32 = 3;

/// An alert counts an origin as failing for this long after its last error. That is longer than the pause between two
/// attempts of a write, together with the longest timeout.
const ERROR_LASTS: Duration = Duration::from_secs(90);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OriginAction {
    Load,
    Store(Bytes),
    Delete,
}

/// One call of an origin. Each job must be answered with `Lanes::finish_origin_job`.
#[derive(Debug)]
pub struct OriginJob {
    pub action: OriginAction,
    /// The version of a write, or the token of a load's lease.
    pub stamp: Stamp,
    pub queued_at: Instant,
    pub(crate) lane: LaneId,
    pub(crate) origin: usize,
    pub(crate) key: OwnedKey,
    pub(crate) prefix_bytes: usize,
    /// Counts the value from the time that the job is queued until the lane has taken its answer.
    pub charge: Option<Charge>,
}

impl OriginJob {
    /// The memory for the writes, or for the loads, of one of this many origins.
    pub fn memory_bytes_max(maxmemory: Option<u64>, origins: usize) -> usize {
        maxmemory.map_or(usize::MAX, |bytes| (bytes / CALLS_PART) as usize / origins.max(1))
    }

    /// The key without the prefix of its class.
    pub fn key(&self) -> &[u8] {
        &self.key.bytes[self.prefix_bytes..]
    }

    pub fn full_key(&self) -> &[u8] {
        &self.key.bytes
    }
}

/// The result of a call. A reason is one line that clients may see, so it must hold no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OriginAnswer {
    /// The lane checks the tags. Without `ttl_ms`, the value gets the TTL of its class.
    Loaded { value: Bytes, ttl_ms: Option<u64>, tags: Vec<Vec<u8>> },
    /// The origin has no value to load.
    Absent,
    /// The origin has taken a write or a deletion.
    Delivered,
    /// A retry of the call would never succeed.
    Refused(String),
    /// The origin has refused the call for a reason that may pass, such as wrong credentials or a conflict with other rows.
    RefusedForNow(String),
    /// A later attempt may succeed.
    Failed(String),
}

impl OriginAnswer {
    /// Why the call has not succeeded.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Refused(reason) | Self::RefusedForNow(reason) | Self::Failed(reason) => {
                Some(reason)
            }
            Self::Loaded { .. } | Self::Absent | Self::Delivered => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginState {
    Healthy,
    /// Its latest call has failed, or it refuses all loads or all writes.
    Failing,
}

#[derive(Clone, Debug, Default)]
pub struct Health {
    pub calls: u64,
    pub failures: u64,
    pub refusals: u64,
    pub last_error: Option<String>,
    /// When the latest call has failed, if it has.
    failed_at: Option<Instant>,
    refused_loads: Streak,
    refused_writes: Streak,
}

/// The refusals since the last success.
#[derive(Clone, Copy, Debug, Default)]
struct Streak {
    count: u32,
    last_at: Option<Instant>,
}

impl Health {
    pub fn state(&self) -> OriginState {
        if self.failing_at().is_some() { OriginState::Failing } else { OriginState::Healthy }
    }

    /// Whether it is failing, and has shown that lately. An origin that nobody calls could otherwise never recover.
    fn has_failed_lately(&self, now: Instant) -> bool {
        self.failing_at().is_some_and(|at| now < at + ERROR_LASTS)
    }

    /// The time of the last error that makes the origin count as failing.
    fn failing_at(&self) -> Option<Instant> {
        let streaks = [self.refused_loads, self.refused_writes].into_iter();
        let long = streaks.filter(|it| it.count >= REFUSALS_IN_A_ROW_MAX);
        long.filter_map(|it| it.last_at).chain(self.failed_at).max()
    }

    fn count(&mut self, action: &OriginAction, answer: &OriginAnswer, now: Instant) {
        let is_load = *action == OriginAction::Load;
        let streak = if is_load { &mut self.refused_loads } else { &mut self.refused_writes };
        self.calls += 1;
        self.failed_at = None;
        match answer {
            OriginAnswer::Loaded { .. } | OriginAnswer::Absent | OriginAnswer::Delivered => {
                *streak = Streak::default();
            }
            // Any client can ask for an invalid key, which says nothing about the origin.
            OriginAnswer::Refused(_) if is_load => self.refusals += 1,
            OriginAnswer::Refused(_) | OriginAnswer::RefusedForNow(_) => {
                self.refusals += 1;
                *streak = Streak { count: streak.count.saturating_add(1), last_at: Some(now) };
            }
            OriginAnswer::Failed(_) => {
                self.failures += 1;
                self.failed_at = Some(now);
            }
        }
        if let Some(reason) = answer.reason() {
            self.last_error = Some(reason.to_owned());
        }
    }
}

pub struct OriginQueue {
    pub name: Arc<str>,
    pub timeout_ms: u64,
    pub connections: usize,
    sender: flume::Sender<OriginJob>,
    receiver: flume::Receiver<OriginJob>,
    health: Mutex<Health>,
    load_bytes: Arc<AtomicUsize>,
    write_bytes: Arc<AtomicUsize>,
}

impl OriginQueue {
    pub fn new(name: &str, timeout_ms: u64, connections: usize) -> Self {
        let (sender, receiver) = flume::bounded(JOBS_MAX);
        Self {
            name: name.into(),
            timeout_ms,
            connections,
            sender,
            receiver,
            health: Mutex::default(),
            load_bytes: Arc::default(),
            write_bytes: Arc::default(),
        }
    }

    /// Returns false if the queue is full.
    pub fn push(&self, mut job: OriginJob) -> bool {
        job.charge = match &job.action {
            OriginAction::Load => Some(Charge::new(&self.load_bytes, 0)),
            OriginAction::Store(value) => Some(Charge::new(&self.write_bytes, value.len())),
            OriginAction::Delete => None,
        };
        self.sender.try_send(job).is_ok()
    }

    /// How many writes one lane may have in progress now. Half of their memory is left to the lanes that have none.
    pub fn writes_max(&self, bytes_max: usize) -> usize {
        let bytes = self.write_bytes.load(Ordering::Relaxed);
        if bytes <= bytes_max / 2 { self.connections } else { usize::from(bytes < bytes_max) }
    }

    /// The memory of the values in calls. A load that has no answer yet counts for its expected size.
    pub fn memory_bytes(&self) -> usize {
        self.load_bytes.load(Ordering::Relaxed) + self.write_bytes.load(Ordering::Relaxed)
    }

    pub fn jobs(&self) -> &flume::Receiver<OriginJob> {
        &self.receiver
    }

    pub fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count(&self, action: &OriginAction, answer: &OriginAnswer) -> OriginState {
        let mut health = self.health();
        health.count(action, answer, Instant::now());
        health.state()
    }
}

/// The names of the origins that are failing, and have shown that lately.
pub fn failing(origins: &[OriginQueue]) -> impl Iterator<Item = &str> {
    origins.iter().filter(|it| it.health().has_failed_lately(Instant::now())).map(|it| &*it.name)
}

#[cfg(test)]
mod tests {
    use super::OriginAction::{Delete, Load};
    use super::OriginState::{Failing, Healthy};
    use super::*;

    #[test]
    fn an_origin_fails_while_it_refuses_all_writes_although_it_answers_loads() {
        let (mut health, now) = (Health::default(), Instant::now());
        let refused = || OriginAnswer::Refused(String::new());
        let for_now = || OriginAnswer::RefusedForNow(String::new());
        for (action, answer, times, state) in [
            (Load, refused(), 9, Healthy),
            (Delete, for_now(), 2, Healthy),
            (Delete, refused(), 1, Failing),
            (Load, OriginAnswer::Absent, 1, Failing),
            (Delete, OriginAnswer::Delivered, 1, Healthy),
            (Load, for_now(), 3, Failing),
            (Load, OriginAnswer::Absent, 1, Healthy),
            (Load, OriginAnswer::Failed(String::new()), 1, Failing),
        ] {
            (0..times).for_each(|_| health.count(&action, &answer, now));
            assert_eq!(health.state(), state, "{action:?} {answer:?}");
        }
        assert!(health.has_failed_lately(now) && !health.has_failed_lately(now + ERROR_LASTS));
    }
}
