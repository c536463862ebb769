//! This module feeds the broadcast with the tombstones of the first shard, and raises that shard's `seen` behind it.

use ringlane_base::Database;
use ringlane_entries::effects::regions::{Step, Subject};
use ringlane_entries::metadata::Dot;
use ringlane_entries::{Entries, Name};

use crate::format::State;
use crate::invalidations::broadcast::{Broadcast, Position, RoundId};
use crate::invalidations::round::{Item, ROUND_ITEMS_MAX, Round, RoundReply};
use crate::invalidations::target::{MARKER, Target, first_shard};
use crate::operations::merge::{Merged, Refusal, merge_record};
use crate::operations::replication::keep_record;
use crate::rule::{Rule, holds};
use crate::vector::VersionVector;
use crate::{Host, Regions};

/// The bytes of stored tombstones that are queued together.
const RELOAD_BYTES: usize = 64 << 10;

fn marker(dot: Dot) -> State<'static> {
    State::tombstone(Subject::Marker, Name { database: Database(0), bytes: MARKER }, dot)
}

impl Regions {
    /// The broadcast, if this store is responsible for it.
    pub(crate) fn broadcast(&mut self, entries: &mut Entries) -> Option<&mut Broadcast> {
        if entries.region().is_none()
            || entries.is_loading()
            || !self.owns_region_state(entries, first_shard())
        {
            self.invalidations.broadcast = None;
        } else if self.invalidations.broadcast.is_none() {
            let new = Broadcast::new(
                entries.rng().u64(..) ^ entries.now().wall.0,
                self.seen(first_shard()).clone(),
            );
            self.invalidations.broadcast = Some(Box::new(new));
        }
        self.invalidations.broadcast.as_deref_mut()
    }

    /// Adapts to the store's roles and the name of the region. The lane calls this in each tick.
    pub fn review_broadcast(&mut self, entries: &mut Entries) {
        if self.broadcast(entries).is_none()
            && entries.region().is_some()
            && !self.all().any(|it| self.owns_region_state(entries, it))
        {
            // Rounds go only to primaries.
            self.invalidations.filter.suspend();
        }
        self.invalidations.filter.prune();
    }

    /// Makes a round due, if this store sends them.
    pub fn hurry_broadcast(&mut self, entries: &mut Entries) {
        self.broadcast(entries).map(Broadcast::hurry);
    }

    /// Whether `next_round` has something to do.
    #[inline]
    pub fn is_round_due(&self, entries: &Entries) -> bool {
        self.invalidations.broadcast.as_ref().is_some_and(|it| it.is_due(entries.now().steady))
    }

    /// Returns a round for all lanes of the region that are primaries, including this one. Each runs a `RoundJob`, and
    /// replies once its changes are as safe as any later change of the first shard.
    pub fn next_round(&mut self, entries: &mut Entries) -> Option<(RoundId, Round)> {
        self.advance_broadcast(entries);
        let (forgotten, now) = (self.forgotten_invalidations(), entries.now().steady);
        let folded = self.summaries(first_shard()).tag_dots();
        self.broadcast(entries)?.next_round(forgotten, folded, now)
    }

    /// Takes the greatest of the lanes' replies, or None if the round has failed. This records no effect.
    pub fn on_round_reply(
        &mut self,
        entries: &mut Entries,
        round: RoundId,
        reply: Option<RoundReply>,
    ) {
        entries.raise_clock(reply.and_then(RoundReply::clock).unwrap_or_default());
        if let Some(broadcast) = &mut self.invalidations.broadcast {
            broadcast.on_reply(round, reply, entries.now().steady);
        }
    }

    /// Lets the first shard's `seen` rise to this dot once all lanes have applied the tombstones that were merged so far.
    /// Returns false if there is no broadcast to wait for.
    pub(crate) fn defer_seen(&mut self, entries: &mut Entries, dot: Dot) -> bool {
        let Some(broadcast) = self.broadcast(entries).filter(|_| holds(Rule::SeenAfterBroadcast))
        else {
            return false;
        };
        broadcast.claim(dot);
        self.advance_broadcast(entries);
        true
    }

    /// The part of the first shard's `forgotten` that may include invalidations.
    fn forgotten_invalidations(&self) -> VersionVector {
        let records = self.records(first_shard());
        let forgotten = self.forgotten(first_shard()).iter();
        forgotten.filter_map(|dot| Some(records?.rival(&marker(dot))?.dot.min(dot))).collect()
    }

    fn advance_broadcast(&mut self, entries: &mut Entries) {
        let Some(mut broadcast) = self.invalidations.broadcast.take() else { return };
        let seen = self.seen(first_shard());
        if let Some(cursor) = broadcast.reload_cursor() {
            let records = self.records(first_shard()).filter(|_| holds(Rule::BroadcastAgain));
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
            self.take_step(entries, first_shard(), Step::Seen(dot));
        }
        self.invalidations.broadcast = Some(broadcast);
    }
}

/// Merges the tombstone of a target, or a marker.
pub(crate) fn merge_target(store: &mut impl Host, state: &State<'_>) -> Result<Merged, Refusal> {
    if *state == marker(state.dot) {
        return Ok(merge_record(store, first_shard(), state));
    }
    let target = Target::from_name(state.key.bytes)
        .filter(|_| state.subject == Subject::Target)
        .ok_or(Refusal::Malformed)?;
    if broadcast_of(store).is_none_or(|it| it.is_full()) {
        return Ok(Merged::Waits);
    }
    let merged = merge_record(store, first_shard(), state);
    if merged == Merged::Applied {
        queue_invalidation(store, target, state.dot, true);
    }
    Ok(merged)
}

/// Queues a tombstone that has just been stored.
pub(crate) fn queue_invalidation(
    store: &mut impl Host,
    target: Target,
    dot: Dot,
    is_new: bool,
) -> Position {
    keep_record(store, first_shard(), &marker(dot));
    broadcast_of(store).map_or_default(|it| it.push(Item { target, dot, is_new }))
}

pub(crate) fn broadcast_of(store: &mut impl Host) -> Option<&mut Broadcast> {
    let (regions, entries) = store.parts();
    regions.broadcast(entries)
}
