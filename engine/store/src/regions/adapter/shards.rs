//! This module shows and raises the vectors of a shard, and begins and ends its incarnations.

use ringlane_base::{HashSeed, KeyHash, Shard, ShardSet, Slot};
use ringlane_entries::effects::regions::Step;
use ringlane_entries::metadata::{Dot, Incarnation};

use crate::regions::invalidations::target::first_shard;
use crate::regions::rule::{Rule, holds};
use crate::regions::summaries::Summaries;
use crate::regions::vector::VersionVector;
use crate::store::Store;

impl Store {
    /// Names the shards of this lane, for a store that has room for more and has no roles that tell them apart.
    pub fn set_region_shards(&mut self, shards: ShardSet) {
        self.regions.owned = shards;
    }

    /// Whether this store decides about the vectors and records of the shard.
    #[inline]
    pub(crate) fn owns_region_state(&self, shard: Shard) -> bool {
        self.regions.has_room_for(shard)
            && self.regions.owned.has(shard)
            && self.is_primary_of(shard)
    }

    /// Covers the writes that the shard has applied.
    #[inline]
    pub fn seen(&self, shard: Shard) -> &VersionVector {
        self.regions.seen(shard)
    }

    /// Covers the writes whose tombstones may be gone.
    #[inline]
    pub fn forgotten(&self, shard: Shard) -> &VersionVector {
        self.regions.forgotten(shard)
    }

    #[inline]
    pub fn summaries(&self, shard: Shard) -> &Summaries {
        self.regions.summaries(shard)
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

    /// Notes that all writes of an incarnation up to this dot have been merged. In the first shard, `seen` waits until
    /// all lanes have applied the invalidations among them.
    pub fn raise_seen(&mut self, shard: Shard, dot: Dot) {
        if self.owns_region_state(shard) {
            self.confirm_classes();
            self.entries.raise_clock(dot.stamp);
            if shard != first_shard() || !self.defer_seen(dot) {
                self.take_step(shard, Step::Seen(dot));
            }
        }
    }

    #[inline]
    pub fn has_changed_shards(&self) -> bool {
        self.regions.is_used() && !self.regions.changed.is_empty()
    }

    /// Takes the shards in which a vector has risen or a reset has ended since the last call.
    pub fn take_changed_shards(&mut self) -> ShardSet {
        std::mem::take(&mut self.regions.changed)
    }

    /// The incarnation in which the store writes. It ends with any change of the store's role.
    #[inline]
    pub fn incarnation(&self, shard: Shard) -> Option<Incarnation> {
        self.regions.shard(shard)?.incarnation
    }

    /// Makes the next write begin a new incarnation, here or at a successor. A primary must call this when it takes
    /// over after a failover or a restart, because other regions may have writes of the old one that it lacks.
    pub fn end_incarnation(&mut self, shard: Shard) {
        if self.announced_incarnation(shard).is_some() {
            self.regions.shard_mut(shard).incarnation = None;
            self.take_step(shard, Step::Incarnation(None));
        }
    }

    /// Continues the incarnation of the previous primary, which must have handed over all its writes.
    pub fn continue_incarnation(&mut self, shard: Shard) {
        if let (None, Some(incarnation)) =
            (self.incarnation(shard), self.announced_incarnation(shard))
        {
            self.enter_incarnation(shard, incarnation);
        }
    }

    fn announced_incarnation(&self, shard: Shard) -> Option<Incarnation> {
        self.regions.shard(shard)?.announced.filter(|_| self.owns_region_state(shard))
    }

    /// The incarnation of the next write.
    #[inline]
    pub(crate) fn own_incarnation(&mut self, shard: Shard) -> Incarnation {
        self.incarnation(shard).unwrap_or_else(|| self.begin_incarnation(shard))
    }

    #[cold]
    fn begin_incarnation(&mut self, shard: Shard) -> Incarnation {
        let incarnation = loop {
            let is_new = holds(Rule::NewIncarnation);
            let seed =
                HashSeed(if is_new { self.entries.rng().u64(..) ^ self.now().wall.0 } else { 0 });
            let drawn = Incarnation(
                KeyHash::of(seed, self.region().unwrap_or_default().as_bytes()).0 as u32,
            );
            if !(is_new && (self.seen(shard).has(drawn) || self.forgotten(shard).has(drawn))) {
                break drawn;
            }
        };
        self.take_step(shard, Step::Incarnation(Some(incarnation)));
        self.enter_incarnation(shard, incarnation);
        incarnation
    }

    fn enter_incarnation(&mut self, shard: Shard, incarnation: Incarnation) {
        let state = self.regions.shard_mut(shard);
        state.incarnation = Some(incarnation);
        let floor = Some(state.clock_floor)
            .filter(|_| !state.has_own_clock_floor && holds(Rule::InheritClock));
        self.entries.raise_clock(floor.unwrap_or_default());
        self.regions.recent.restart(shard, self.seen(shard).get(incarnation));
    }

    /// Returns a dot for a write. `seen` covers it only once the write is published.
    #[inline]
    pub(crate) fn next_dot(&mut self, slot: Slot) -> Dot {
        let incarnation = self.own_incarnation(Shard::of(slot));
        let stamp = if holds(Rule::HybridClock) {
            self.entries.next_stamp(slot)
        } else {
            self.seen(Shard::of(slot)).get(incarnation).next(self.now().wall, 0, 0)
        };
        Dot { stamp, incarnation }
    }
}
