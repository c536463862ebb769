//! This module feeds the broadcast with the tombstones of the first shard, and raises that shard's `seen` behind it.

use ringlane_base::Database;
use ringlane_entries::effects::regions::{Step, Subject};
use ringlane_entries::metadata::Dot;

use crate::Name;
use crate::regions::adapter::merge::{Merged, Refusal};
use crate::regions::format::State;
use crate::regions::invalidations::broadcast::{Broadcast, Position, RoundId};
use crate::regions::invalidations::round::{Item, ROUND_ITEMS_MAX, Round, RoundReply};
use crate::regions::invalidations::target::{MARKER, Target, first_shard};
use crate::regions::rule::{Rule, holds};
use crate::regions::vector::VersionVector;
use crate::store::Store;

/// The bytes of stored tombstones that are queued together.
const RELOAD_BYTES: usize = 64 << 10;

fn marker(dot: Dot) -> State<'static> {
    State::tombstone(Subject::Marker, Name { database: Database(0), bytes: MARKER }, dot)
}

impl Store {
    /// The broadcast, if this store is responsible for it.
    pub(super) fn broadcast(&mut self) -> Option<&mut Broadcast> {
        if self.region().is_none() || self.is_loading() || !self.owns_region_state(first_shard()) {
            self.regions.invalidations.broadcast = None;
        } else if self.regions.invalidations.broadcast.is_none() {
            let new = Broadcast::new(
                self.entries.rng().u64(..) ^ self.now().wall.0,
                self.seen(first_shard()).clone(),
            );
            self.regions.invalidations.broadcast = Some(Box::new(new));
        }
        self.regions.invalidations.broadcast.as_deref_mut()
    }

    /// Adapts to the store's roles and the name of the region. The lane calls this in each tick.
    pub fn review_broadcast(&mut self) {
        if self.broadcast().is_none()
            && self.region().is_some()
            && !self.regions.all().any(|it| self.owns_region_state(it))
        {
            // Rounds go only to primaries.
            self.regions.invalidations.filter.suspend();
        }
        self.regions.invalidations.filter.prune();
    }

    /// Makes a round due, if this store sends them.
    pub fn hurry_broadcast(&mut self) {
        self.broadcast().map(Broadcast::hurry);
    }

    /// Whether `next_round` has something to do.
    #[inline]
    pub fn is_round_due(&self) -> bool {
        self.regions.invalidations.broadcast.as_ref().is_some_and(|it| it.is_due(self.now().steady))
    }

    /// Returns a round for all lanes of the region that are primaries, including this one. Each runs a `RoundJob`, and
    /// replies once its changes are as safe as any later change of the first shard.
    pub fn next_round(&mut self) -> Option<(RoundId, Round)> {
        self.advance_broadcast();
        let (forgotten, now) = (self.forgotten_invalidations(), self.now().steady);
        let folded = self.summaries(first_shard()).tag_dots();
        self.broadcast()?.next_round(forgotten, folded, now)
    }

    /// Takes the greatest of the lanes' replies, or None if the round has failed. This records no effect.
    pub fn on_round_reply(&mut self, round: RoundId, reply: Option<RoundReply>) {
        self.entries.raise_clock(reply.and_then(RoundReply::clock).unwrap_or_default());
        if let Some(broadcast) = &mut self.regions.invalidations.broadcast {
            broadcast.on_reply(round, reply, self.entries.now().steady);
        }
    }

    /// Merges the tombstone of a target, or a marker.
    pub(crate) fn merge_target(&mut self, state: &State<'_>) -> Result<Merged, Refusal> {
        if *state == marker(state.dot) {
            return Ok(self.merge_record(first_shard(), state));
        }
        let target = Target::from_name(state.key.bytes)
            .filter(|_| state.subject == Subject::Target)
            .ok_or(Refusal::Malformed)?;
        if self.broadcast().is_none_or(|it| it.is_full()) {
            return Ok(Merged::Waits);
        }
        let merged = self.merge_record(first_shard(), state);
        if merged == Merged::Applied {
            self.queue_invalidation(target, state.dot, true);
        }
        Ok(merged)
    }

    /// Queues a tombstone that has just been stored.
    pub(super) fn queue_invalidation(
        &mut self,
        target: Target,
        dot: Dot,
        is_new: bool,
    ) -> Position {
        self.keep_record(first_shard(), &marker(dot));
        self.broadcast().map(|it| it.push(Item { target, dot, is_new })).unwrap_or_default()
    }

    /// Lets the first shard's `seen` rise to this dot once all lanes have applied the tombstones that were merged so far.
    /// Returns false if there is no broadcast to wait for.
    pub(crate) fn defer_seen(&mut self, dot: Dot) -> bool {
        let Some(broadcast) = self.broadcast().filter(|_| holds(Rule::SeenAfterBroadcast)) else {
            return false;
        };
        broadcast.claim(dot);
        self.advance_broadcast();
        true
    }

    /// The part of the first shard's `forgotten` that may include invalidations.
    fn forgotten_invalidations(&self) -> VersionVector {
        let records = self.regions.records(first_shard());
        let forgotten = self.forgotten(first_shard()).iter();
        forgotten.filter_map(|dot| Some(records?.rival(&marker(dot))?.dot.min(dot))).collect()
    }

    fn advance_broadcast(&mut self) {
        let Some(mut broadcast) = self.regions.invalidations.broadcast.take() else { return };
        let seen = self.seen(first_shard());
        if let Some(cursor) = broadcast.reload_cursor() {
            let records =
                self.regions.records(first_shard()).filter(|_| holds(Rule::BroadcastAgain));
            let next = records.and_then(|records| {
                records.scan_within(
                    cursor,
                    ROUND_ITEMS_MAX,
                    RELOAD_BYTES,
                    |State { subject, key, dot, .. }| {
                        if subject == Subject::Target
                            && let Some(target) = Target::from_name(key.bytes)
                        {
                            broadcast.push(Item { target, dot, is_new: !seen.covers(dot) });
                        }
                    },
                )
            });
            broadcast.advance_reload(next);
        }
        if holds(Rule::MissedInvalidatesAll) {
            broadcast.replace_missed(Target::Everything, &self.forgotten_invalidations(), seen);
        }
        if holds(Rule::MissedInvalidatesTagged) {
            broadcast.replace_missed(
                Target::Tagged,
                &self.summaries(first_shard()).tag_dots(),
                seen,
            );
        }
        for dot in broadcast.settle(seen).iter() {
            self.take_step(first_shard(), Step::Seen(dot));
        }
        self.regions.invalidations.broadcast = Some(broadcast);
    }
}
