//! This module keeps the sessions of the regions that pull from a lane, and tells them which shards have changed.

mod session;
mod shard_sender;

use std::collections::VecDeque;

use ringlane_base::wire::{Malformed, Reader};
use ringlane_base::{Millis, SHARD_COUNT, Shard, ShardSet};
use ringlane_store::Store;

use crate::forgetting::Report;
use crate::format::{Ending, REQUEST_BYTES_MAX, RequestHead, decode};
use crate::output::Outputs;
use crate::turn::Turn;
use session::{Session, refuse};
use shard_sender::Buffers;

/// Writes are collected for this long, unless they are the first after a pause.
const BATCH_MS: u64 = 10;
/// The most sessions of a lane, and the most shards in all of them. Beyond that, the session that has been silent
/// longest ends.
pub const SESSIONS_MAX: usize = 1024;
pub const SHARD_SENDERS_MAX: usize = 16 * SHARD_COUNT;

pub struct Sender<T> {
    /// The number by which receivers recognize this lane.
    lane: u64,
    /// The session that was served longest ago comes first.
    sessions: VecDeque<Box<Session<T>>>,
    next_batch_at: Millis,
    buffers: Buffers,
}

impl<T> Sender<T> {
    pub fn new(lane: u64) -> Self {
        Self {
            lane,
            sessions: VecDeque::new(),
            next_batch_at: Millis(0),
            buffers: Buffers::default(),
        }
    }

    pub fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    pub fn on_pull(
        &mut self,
        ticket: T,
        payload: &[u8],
        primaries: &ShardSet,
        now: Millis,
        out: &mut Outputs<T>,
    ) {
        let (head, mut instructions) = match decode::<RequestHead>(payload, REQUEST_BYTES_MAX) {
            Ok(request) => request,
            Err(Malformed::OtherFormatVersion(_)) => {
                return refuse(ticket, Ending::OtherFormatVersion, out);
            }
            Err(_) => return refuse(ticket, Ending::Malformed, out),
        };
        let may_grow = !instructions.is_empty();
        let session = match self.find_or_open(head, &mut instructions, now) {
            Ok(session) => session,
            Err(ending) => return refuse(ticket, ending, out),
        };
        session.version = session.version.max(payload[0]);
        if let Err(ending) = session.on_pull(ticket, head.number, instructions, primaries, now) {
            self.end_if(|session| session.id == head.session, ending, out);
        }
        while may_grow && self.is_over_limit() {
            let oldest = self.sessions.iter().min_by_key(|it| it.heard_at).map(|it| it.id);
            self.end_if(|session| Some(session.id) == oldest, Ending::Restart, out);
        }
    }

    /// Notes that the lane's shards have changed, and which of them it has lost.
    pub fn change_shards(&mut self, lost: &ShardSet, out: &mut Outputs<T>) {
        self.end_if(|session| lost.has(session.route), Ending::Restart, out);
        self.sessions.iter_mut().for_each(|session| session.change_shards(lost));
    }

    pub fn end_sessions_of(&mut self, region: &str, out: &mut Outputs<T>) {
        self.end_if(|session| session.region == region, Ending::Restart, out);
    }

    pub fn end_welcomed_sessions(&mut self, out: &mut Outputs<T>) {
        self.end_if(Session::is_welcomed, Ending::Restart, out);
    }

    /// Tells the receivers that these shards may hold states that `seen` does not cover.
    pub fn announce_uncovered(&mut self, shards: &ShardSet) {
        if !shards.is_empty() {
            self.sessions.iter_mut().for_each(|session| session.announce_uncovered(shards));
        }
    }

    /// The regions that pull this shard, each with its `seen`.
    pub fn reports(&self, shard: Shard) -> impl Iterator<Item = (&str, Report<'_>)> {
        self.sessions.iter().filter_map(move |it| {
            Some((it.region.as_str(), Report { seen: it.report(shard)?, heard_at: it.heard_at }))
        })
    }

    /// Whether a receiver is catching up.
    pub fn is_syncing(&self) -> bool {
        self.sessions.iter().any(|session| session.is_syncing())
    }

    pub fn is_blocked_on(&self, shard: Shard) -> bool {
        self.sessions.iter().any(|session| session.is_blocked_on(shard))
    }

    /// When the store's latest changes are to be sent.
    #[inline]
    pub fn batch_due(&self, store: &Store) -> Option<Millis> {
        (self.has_sessions() && store.regions().has_changed_shards()).then_some(self.next_batch_at)
    }

    pub fn due(&self, now: Millis) -> Option<Millis> {
        self.sessions.iter().map(|session| session.due(now)).min()
    }

    pub fn step(&mut self, turn: &mut Turn<'_>, out: &mut Outputs<T>) {
        let now = turn.now;
        self.sessions.retain(|session| !session.is_abandoned(now));
        if self.batch_due(turn.store).is_some_and(|due| due <= now) {
            let changed = turn.store.take_changed_shards();
            self.sessions.iter_mut().for_each(|session| session.note_changes(&changed, now));
            self.next_batch_at = now.plus(BATCH_MS);
        }
        for _ in 0..self.sessions.len() {
            if turn.is_spent() {
                break;
            }
            self.sessions[0].step(self.lane, turn, &mut self.buffers, out);
            self.sessions.rotate_left(1);
        }
    }

    fn find_or_open(
        &mut self,
        head: RequestHead,
        instructions: &mut Reader<'_>,
        now: Millis,
    ) -> Result<&mut Session<T>, Ending> {
        let known = self.sessions.iter().position(|session| session.id == head.session);
        let index = known.unwrap_or(self.sessions.len());
        if known.is_none() {
            if head.number != 0 {
                return Err(Ending::Restart);
            }
            let session =
                Session::open(head.session, instructions, now).ok_or(Ending::Malformed)?;
            self.sessions.push_back(Box::new(session));
        }
        Ok(&mut self.sessions[index])
    }

    fn is_over_limit(&self) -> bool {
        self.sessions.len() > SESSIONS_MAX
            || self.sessions.iter().map(|it| it.shard_count()).sum::<usize>() > SHARD_SENDERS_MAX
    }

    fn end_if(&mut self, test: impl Fn(&Session<T>) -> bool, ending: Ending, out: &mut Outputs<T>) {
        self.sessions.retain_mut(|session| {
            let ends = test(session);
            if ends {
                session.end(ending, out);
            }
            !ends
        });
    }
}
