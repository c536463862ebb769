//! This module shows and raises the vectors of a shard, and begins and ends its incarnations.

use ringlane_base::{HashSeed, KeyHash, Shard, ShardSet, Slot};
use ringlane_entries::Entries;
use ringlane_entries::effects::regions::Step;
use ringlane_entries::metadata::{Dot, Incarnation};

use crate::invalidations::target::first_shard;
use crate::rule::{Rule, holds};
use crate::vector::VersionVector;
use crate::{Host, Regions};

impl Regions {
    /// Names the shards of this lane, for a store that has room for more and has no roles that tell them apart.
    pub fn set_region_shards(&mut self, shards: ShardSet) {
        self.owned = shards;
    }

    /// Whether this store decides about the vectors and records of the shard.
    #[inline]
    pub(crate) fn owns_region_state(&self, entries: &Entries, shard: Shard) -> bool {
        self.has_room_for(shard) && self.owned.has(shard) && entries.is_primary_of(shard)
    }

    /// What `forgotten` would be without summaries. This is for a replica or a region that cannot read them.
    pub fn forgotten_or_summarized(&self, shard: Shard) -> VersionVector {
        let (summaries, mut vector) = (self.summaries(shard), self.forgotten(shard).clone());
        if !summaries.is_empty() && holds(Rule::SummariesCountAsForgotten) {
            let (dots, flushed) = (summaries.dots(), summaries.flush_dots().newest());
            for dot in self.seen(shard).iter() {
                let stamp = dot.stamp.min(dots.get(dot.incarnation).max(flushed));
                vector.raise(Dot { stamp, ..dot });
            }
        }
        vector
    }

    #[inline]
    pub fn has_changed_shards(&self) -> bool {
        self.is_used() && !self.changed.is_empty()
    }

    /// Takes the shards in which a vector has risen or a reset has ended since the last call.
    pub fn take_changed_shards(&mut self) -> ShardSet {
        std::mem::take(&mut self.changed)
    }

    /// The incarnation in which the store writes. It ends with any change of the store's role.
    #[inline]
    pub fn incarnation(&self, shard: Shard) -> Option<Incarnation> {
        self.shard(shard)?.incarnation
    }

    /// Makes the next write begin a new incarnation, here or at a successor. A primary must call this when it takes
    /// over after a failover or a restart, because other regions may have writes of the old one that it lacks.
    pub fn end_incarnation(&mut self, entries: &mut Entries, shard: Shard) {
        if self.announced_incarnation(entries, shard).is_some() {
            self.shard_mut(shard).incarnation = None;
            self.take_step(entries, shard, Step::Incarnation(None));
        }
    }

    /// Continues the incarnation of the previous primary, which must have handed over all its writes.
    pub fn continue_incarnation(&mut self, entries: &mut Entries, shard: Shard) {
        if let (None, Some(incarnation)) =
            (self.incarnation(shard), self.announced_incarnation(entries, shard))
        {
            self.enter_incarnation(entries, shard, incarnation);
        }
    }

    fn announced_incarnation(&self, entries: &Entries, shard: Shard) -> Option<Incarnation> {
        self.shard(shard)?.announced.filter(|_| self.owns_region_state(entries, shard))
    }

    /// The incarnation of the next write.
    #[inline]
    fn own_incarnation(&mut self, entries: &mut Entries, shard: Shard) -> Incarnation {
        self.incarnation(shard).unwrap_or_else(|| self.begin_incarnation(entries, shard))
    }

    #[cold]
    fn begin_incarnation(&mut self, entries: &mut Entries, shard: Shard) -> Incarnation {
        let incarnation = loop {
            let is_new = holds(Rule::NewIncarnation);
            let seed =
                HashSeed(if is_new { entries.rng().u64(..) ^ entries.now().wall.0 } else { 0 });
            let drawn = Incarnation(
                KeyHash::of(seed, entries.region().unwrap_or_default().as_bytes()).0 as u32,
            );
            if !(is_new && (self.seen(shard).has(drawn) || self.forgotten(shard).has(drawn))) {
                break drawn;
            }
        };
        self.take_step(entries, shard, Step::Incarnation(Some(incarnation)));
        self.enter_incarnation(entries, shard, incarnation);
        incarnation
    }

    fn enter_incarnation(&mut self, entries: &mut Entries, shard: Shard, incarnation: Incarnation) {
        let state = self.shard_mut(shard);
        state.incarnation = Some(incarnation);
        let floor =
            (!state.has_own_clock_floor && holds(Rule::InheritClock)).then_some(state.clock_floor);
        entries.raise_clock(floor.unwrap_or_default());
        self.recent.restart(shard, self.seen(shard).get(incarnation));
    }

    /// Returns a dot for a write. `seen` covers it only once the write is published.
    #[inline]
    pub(crate) fn next_dot(&mut self, entries: &mut Entries, slot: Slot) -> Dot {
        let incarnation = self.own_incarnation(entries, Shard::of(slot));
        let stamp = if holds(Rule::HybridClock) {
            entries.next_stamp(slot)
        } else {
            self.seen(Shard::of(slot)).get(incarnation).next(entries.now().wall, 0, 0)
        };
        Dot { stamp, incarnation }
    }
}

/// Notes that all writes of an incarnation up to this dot have been merged. In the first shard, `seen` waits until
/// all lanes have applied the invalidations among them.
pub fn raise_seen(store: &mut impl Host, shard: Shard, dot: Dot) {
    if store.regions().owns_region_state(store, shard) {
        store.confirm_classes();
        store.entries_mut().raise_clock(dot.stamp);
        if shard != first_shard()
            || !store.with_regions(|regions, entries| regions.defer_seen(entries, dot))
        {
            let (regions, entries) = store.parts();
            regions.take_step(entries, shard, Step::Seen(dot));
        }
    }
}
