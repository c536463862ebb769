//! This module replicates a store as a whole, with all its databases, instead of shard by shard. The groups of such a
//! stream may change any key of a node, so the caller divides their effects among the stores of its lanes.

use std::ops::Range;

use arrayvec::ArrayVec;
use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Millis, Shard, Slot};
use ringlane_entries::effects::groups::open_group;

use crate::{Asked, Effect, Key, Misfit, Store};

/// The number of effects whose memory is prefetched together.
pub(crate) const EFFECTS_TOGETHER: usize = 32;

/// What an effect changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Slot(Slot),
    /// Any keys of a shard, whether their slots are locked or not.
    Shard(Shard),
    /// Whole databases, in every slot.
    Databases,
}

/// Calls `visit` with the scope and the position of each of these encoded effects that changes something. The
/// position includes a preceding `Effect::Usage`.
pub fn visit_effects(
    effects: &[u8],
    mut visit: impl FnMut(Scope, Range<usize>),
) -> Result<(), Malformed> {
    let mut reader = Reader::new(effects);
    while !reader.is_empty() {
        let start = effects.len() - reader.left();
        let mut effect = Effect::read(&mut reader)?;
        if matches!(effect, Effect::Usage { .. }) {
            effect = Effect::read(&mut reader)?;
        }
        let position = start..effects.len() - reader.left();
        if let Some(key) = effect.first_key() {
            visit(Scope::Slot(Slot::of(key.bytes)), position);
        } else if let Effect::Invalidate { shard, .. }
        | Effect::Cutoff { shard, .. }
        | Effect::Clock { shard, .. }
        | Effect::Summary { shard, .. }
        | Effect::Progress { shard, .. } = effect
        {
            visit(Scope::Shard(shard), position);
        } else if matches!(effect, Effect::Flush { .. } | Effect::Swap { .. }) {
            visit(Scope::Databases, position);
        }
    }
    Ok(())
}

impl Store {
    /// Applies the effects at these ascending positions of a group, which count from its first effect. `made_at` and
    /// the errors are as for `follow`.
    pub fn follow_whole(
        &mut self,
        group: &[u8],
        positions: &[Range<usize>],
        made_at: Millis,
    ) -> Result<(), Misfit> {
        let mut reader = open_group(group, made_at)?;
        let length = reader.left();
        self.replaying(|store| {
            let (mut all_fit, mut effects) = (Ok(()), ArrayVec::<_, EFFECTS_TOGETHER>::new());
            for position in positions {
                reader.take(position.start.saturating_sub(length - reader.left()))?;
                while length - reader.left() < position.end {
                    effects.push(Effect::read(&mut reader)?);
                    if effects.is_full() {
                        all_fit = all_fit.and(store.replay_together(&effects));
                        effects.clear();
                    }
                }
            }
            all_fit.and(store.replay_together(&effects))
        })
    }

    /// Applies encoded effects, whatever the store's roles are. Adding `ahead_ms` to their steady times gives times of
    /// this store.
    ///
    /// # Errors
    /// Returns the most serious error. All other changes have been applied, up to any malformed bytes.
    pub fn replay_encoded(&mut self, effects: &[u8], ahead_ms: i64) -> Result<(), Misfit> {
        let mut reader = reader_ahead(effects, ahead_ms);
        self.replaying(|store| {
            let (mut all_fit, mut effects) = (Ok(()), ArrayVec::<_, EFFECTS_TOGETHER>::new());
            while !reader.is_empty() {
                let Ok(effect) = Effect::read(&mut reader) else {
                    all_fit = Err(Misfit::Malformed);
                    break;
                };
                effects.push(effect);
                if effects.is_full() {
                    all_fit = worse(all_fit, store.replay_together(&effects));
                    effects.clear();
                }
            }
            worse(all_fit, store.replay_together(&effects))
        })
    }

    /// Prefetches the keys of some effects, and applies the effects.
    fn replay_together(&mut self, effects: &[Effect<'_>]) -> Result<(), Misfit> {
        let keys = self.prefetch_effects(effects);
        let (mut all_fit, mut keys) = (Ok(()), keys.iter());
        for effect in effects {
            let key = effect.first_key().and_then(|_| keys.next());
            all_fit = worse(all_fit, self.replay(effect, key, self.slot_range()));
        }
        all_fit
    }

    /// Returns the first key of each effect that has one, and prefetches their memory.
    #[inline]
    pub(crate) fn prefetch_effects<'k>(
        &self,
        effects: &[Effect<'k>],
    ) -> ArrayVec<Key<'k>, EFFECTS_TOGETHER> {
        let names = effects.iter().filter_map(Effect::first_key);
        let keys: ArrayVec<Key<'_>, EFFECTS_TOGETHER> =
            names.map(|name| self.key(name.database, name.bytes)).collect();
        if keys.iter().all(|key| self.slot_range().contains(&key.slot.index())) {
            self.fetch_rest(&mut Asked::default(), &keys, |key| (key.slot, key.hash));
        }
        keys
    }
}

/// A reader that adds `ahead_ms` to steady times.
pub(crate) fn reader_ahead(effects: &[u8], ahead_ms: i64) -> Reader<'_> {
    let mut reader = Reader::new(effects);
    reader
        .set_clocks(Millis(ahead_ms.min(0).unsigned_abs()), Millis(ahead_ms.max(0).unsigned_abs()));
    reader
}

/// Combines two results so that `Misfit::Differs`, which callers may expect, hides no other error.
#[inline]
fn worse(first: Result<(), Misfit>, second: Result<(), Misfit>) -> Result<(), Misfit> {
    if first == Err(Misfit::Differs) { second.and(first) } else { first.and(second) }
}
