//! This file holds a write back from its origin until the replicas and the journal have it. A failover or a restart could
//! otherwise bring back an older value than the origin's. The limits of `Deliveries::begin_call` bound these calls.

use ringlane_base::Millis;
use ringlane_cluster_copies::{Kept, PendingAck};
use ringlane_persistence::Position;

use crate::shared::origins::{OriginAction, OriginJob};

/// A call that has been held for this long is given up, and begins again.
const HELD_MS_MAX: u64 = 5000;

/// This bit sets the ids of `Stream::confirm` apart from those for connections.
const ID_BIT: u64 = 1 << 63;

/// How far the replicas are with a write.
#[derive(Clone, Copy)]
pub enum Replication {
    Known(Kept),
    /// The layout is `spread`.
    Shard(PendingAck),
    /// The layout is `single`, and the confirmation has this id once it has been requested.
    Stream(Option<u64>),
}

#[derive(Clone, Copy)]
enum Journal {
    Done,
    /// The write reaches the disk thread at the end of this turn.
    NotPassed,
    At(Position),
}

struct HeldCall {
    job: OriginJob,
    replication: Replication,
    journal: Journal,
    deadline: Millis,
}

#[derive(Default)]
pub struct HeldCalls {
    calls: Vec<HeldCall>,
    bytes: usize,
    last_id: u64,
}

impl HeldCalls {
    pub fn add(
        &mut self,
        job: OriginJob,
        replication: Replication,
        has_journal: bool,
        now: Millis,
    ) {
        self.bytes += bytes_of(&job);
        let journal = if has_journal { Journal::NotPassed } else { Journal::Done };
        self.calls.push(HeldCall { job, replication, journal, deadline: now.plus(HELD_MS_MAX) });
    }

    /// The memory of the values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the id of a confirmation to request from the stream, if new calls need one.
    pub fn next_request(&mut self) -> Option<u64> {
        let (id, mut is_needed) = (ID_BIT | (self.last_id + 1), false);
        for call in &mut self.calls {
            if let Replication::Stream(requested @ None) = &mut call.replication {
                (*requested, is_needed) = (Some(id), true);
            }
        }
        self.last_id += u64::from(is_needed);
        is_needed.then_some(id)
    }

    /// Returns whether the confirmation was one of `next_request`.
    pub fn on_stream_confirmed(&mut self, id: u64, is_kept: bool) -> bool {
        if id & ID_BIT == 0 {
            return false;
        }
        for call in &mut self.calls {
            if matches!(call.replication, Replication::Stream(Some(it)) if it == id) {
                call.replication = Replication::Known(if is_kept { Kept::Yes } else { Kept::Lost });
            }
        }
        true
    }

    /// `passed` covers all changes so far. The journal has those up to `safe`, or None if nothing has to wait for it.
    /// Returns whether it has just reached a call.
    pub fn on_journal(&mut self, passed: Position, safe: Option<Position>) -> bool {
        let mut has_updates = false;
        for call in &mut self.calls {
            let position = match call.journal {
                Journal::Done => continue,
                Journal::NotPassed => passed,
                Journal::At(position) => position,
            };
            let is_safe = safe.is_none_or(|safe| safe.covers(position));
            call.journal = if is_safe { Journal::Done } else { Journal::At(position) };
            has_updates |= is_safe;
        }
        has_updates
    }

    pub fn awaits_journal(&self) -> bool {
        self.calls.iter().any(|call| !matches!(call.journal, Journal::Done))
    }

    /// Takes out the calls whose waits have ended, each with whether it may be made.
    pub fn release(
        &mut self,
        status: impl Fn(&OriginJob, Replication) -> Kept,
        now: Millis,
    ) -> Vec<(OriginJob, bool)> {
        let is_safe = |call: &HeldCall| {
            matches!(call.replication, Replication::Known(Kept::Yes))
                && matches!(call.journal, Journal::Done)
        };
        let is_over = |call: &mut HeldCall| {
            let kept = status(&call.job, call.replication);
            if kept != Kept::NotYet {
                call.replication = Replication::Known(kept);
            }
            is_safe(call) || kept == Kept::Lost || now >= call.deadline
        };
        let ended = self.calls.extract_if(.., is_over).map(|call| {
            self.bytes -= bytes_of(&call.job);
            let may_send = is_safe(&call);
            (call.job, may_send)
        });
        ended.collect()
    }
}

fn bytes_of(job: &OriginJob) -> usize {
    match &job.action {
        OriginAction::Store(value) => value.len(),
        OriginAction::Load | OriginAction::Delete => 0,
    }
}
