//! This module holds the queues from the lanes to the thread that calls origins, and the health of each origin.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_store::{OwnedKey, Stamp};

/// The most jobs that wait for one origin.
pub const JOBS_MAX: usize = 16_384;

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
}

impl OriginJob {
    /// The key without the prefix of its class.
    pub fn key(&self) -> &[u8] {
        &self.key.bytes[self.prefix_bytes..]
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
    /// The same call would never succeed.
    Refused(String),
    /// A later attempt may succeed.
    Failed(String),
}

#[derive(Clone, Debug, Default)]
pub struct Health {
    pub calls: u64,
    pub failures: u64,
    pub refusals: u64,
    /// Whether the latest call has failed.
    pub is_failing: bool,
    pub last_error: Option<String>,
}

pub struct OriginQueue {
    pub name: Arc<str>,
    pub timeout_ms: u64,
    pub connections: usize,
    sender: flume::Sender<OriginJob>,
    receiver: flume::Receiver<OriginJob>,
    health: Mutex<Health>,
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
        }
    }

    /// Returns false if the queue is full.
    pub fn push(&self, job: OriginJob) -> bool {
        self.sender.try_send(job).is_ok()
    }

    pub fn jobs(&self) -> &flume::Receiver<OriginJob> {
        &self.receiver
    }

    pub fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count(&self, answer: &OriginAnswer) {
        let mut health = self.health();
        health.calls += 1;
        health.is_failing = matches!(answer, OriginAnswer::Failed(_));
        health.failures += u64::from(health.is_failing);
        health.refusals += u64::from(matches!(answer, OriginAnswer::Refused(_)));
        if let OriginAnswer::Failed(reason) | OriginAnswer::Refused(reason) = answer {
            health.last_error = Some(reason.clone());
        }
    }
}
