//! This file holds the parts of `caching`, and takes the inputs that other modules have for them.

use std::collections::VecDeque;

use ringlane_base::Millis;
use ringlane_persistence::Position;
use ringlane_store::regions::{RoundId, RoundReply};
use ringlane_store::{OwnedKey, Store};

use crate::caching::catalog::LaneCatalog;
use crate::caching::deliveries::Deliveries;
use crate::caching::held_calls::HeldCalls;
use crate::caching::hot_copies::HotCopies;
use crate::caching::jobs::Jobs;
use crate::caching::refused_writes::RefusedWrites;
use crate::caching::shares::Shares;
use crate::caching::write_waits::WriteWaits;
use crate::shared::origins::{OriginAnswer, OriginJob};

/// Something that needs the slot of its key to be free.
pub(super) enum Task {
    Queued(OwnedKey),
    Refused(OwnedKey),
    Answered(Box<(OriginJob, OriginAnswer)>),
}

#[derive(Default)]
pub struct Caching {
    pub(super) jobs: Jobs,
    pub(super) catalog: LaneCatalog,
    pub(super) deliveries: Deliveries,
    pub(super) held_calls: HeldCalls,
    pub(super) refused_writes: RefusedWrites,
    pub(super) write_waits: WriteWaits,
    pub(super) hot_copies: HotCopies,
    /// The queues of the origins bound the answers, and `outbox-max` the writes.
    pub(super) tasks: VecDeque<Task>,
    pub(super) shares: Shares,
    pub(super) refusal_logged_at: Option<Millis>,
    /// The version of the table of shards at the last tick.
    pub(super) table_version: u64,
    /// There is work for the next turn that waits for no event.
    pub(super) is_due: bool,
}

impl Caching {
    #[inline]
    pub fn is_due(&self) -> bool {
        self.is_due || self.jobs.has_updates()
    }

    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        !self.is_due
            && self.jobs.is_empty()
            && self.tasks.is_empty()
            && self.deliveries.count() == 0
            && self.refused_writes.is_idle()
    }

    /// Whether no work waits for a time or a reply.
    pub fn is_calm(&self) -> bool {
        self.is_idle() && self.write_waits.is_empty()
    }

    pub fn jobs(&mut self) -> &mut Jobs {
        &mut self.jobs
    }

    pub fn has_jobs(&self) -> bool {
        !self.jobs.is_empty()
    }

    pub fn catalog(&mut self) -> &mut LaneCatalog {
        &mut self.catalog
    }

    pub fn write_waits(&mut self) -> &mut WriteWaits {
        &mut self.write_waits
    }

    #[inline]
    pub fn hot_copies(&mut self) -> &mut HotCopies {
        &mut self.hot_copies
    }

    pub fn deliveries(&self) -> &Deliveries {
        &self.deliveries
    }

    pub fn refused_writes(&self) -> &RefusedWrites {
        &self.refused_writes
    }

    /// Takes any answer to `Stream::confirm`.
    pub fn on_stream_confirmed(&mut self, id: u64, is_kept: bool) {
        self.is_due |= self.held_calls.on_stream_confirmed(id, is_kept);
    }

    /// See `HeldCalls::on_journal`. Returns whether a write still waits for the journal.
    pub fn on_journal(&mut self, passed: Position, safe: Option<Position>) -> bool {
        self.is_due |= self.held_calls.on_journal(passed, safe);
        self.held_calls.awaits_journal()
    }

    /// Takes the lanes' reply to `REGION INVALIDATE`, for which jobs may be waiting.
    pub fn on_round_reply(&mut self, round: RoundId, reply: Option<i64>, store: &mut Store) {
        store.on_round_reply(round, reply.map(RoundReply));
        self.is_due = true;
    }

    pub fn on_origin_answer(&mut self, answer: Box<(OriginJob, OriginAnswer)>) {
        self.tasks.push_back(Task::Answered(answer));
    }
}
