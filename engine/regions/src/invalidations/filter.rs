//! This module remembers the region's invalidations at each lane, to drop the older values that arrive after them.
//!
//! It has at most one entry for each tombstone, so the limit of the tombstones bounds it. It is not replicated, because the
//! broadcast builds it again.

use std::collections::BTreeMap;

use ringlane_entries::Name;
use ringlane_entries::metadata::{Dot, Incarnation, Stamp};
use ringlane_values::types::member_hash;

use super::round::{Header, Item, ROUND_ITEMS_MAX};
use super::target::{Pattern, Target};
use crate::rule::{Rule, holds};
use crate::vector::VersionVector;

/// The most patterns that one value is compared with. If there are more, it is dropped and asked for again later.
pub const COMPARISONS_MAX: usize = 256;
/// The approximate memory of an entry in `versions` and `hashes`.
const ENTRY_BYTES: usize = 64;

/// The invalidations of one incarnation. Targets are known by their hashes.
#[derive(Default)]
struct History {
    versions: BTreeMap<u64, Stamp>,
    hashes: BTreeMap<Stamp, u64>,
    patterns: BTreeMap<Stamp, Pattern>,
    bytes: usize,
}

fn pattern_bytes(pattern: &Pattern) -> usize {
    2 * size_of::<Pattern>() + pattern.bytes() + size_of_val(&pattern.allowed[..])
}

impl History {
    fn insert(&mut self, target: &Target, version: Stamp) {
        let hash = match target {
            Target::Tag(tag) => member_hash(tag),
            Target::Pattern(_) => !member_hash(&target.name()),
            Target::Everything | Target::Tagged => return,
        };
        let old = self.versions.get(&hash).copied().unwrap_or_default();
        if old >= version || self.hashes.contains_key(&version) {
            return;
        }
        self.remove(old);
        self.versions.insert(hash, version);
        self.hashes.insert(version, hash);
        self.bytes += ENTRY_BYTES;
        if let Target::Pattern(pattern) = target {
            self.bytes += pattern_bytes(pattern);
            self.patterns.insert(version, pattern.clone());
        }
    }

    fn remove(&mut self, version: Stamp) {
        if let Some(hash) = self.hashes.remove(&version) {
            self.versions.remove(&hash);
            self.bytes -=
                ENTRY_BYTES + self.patterns.remove(&version).map_or(0, |it| pattern_bytes(&it));
        }
    }

    /// Removes entries up to this version while the budget lasts. Returns whether any entry is left.
    fn prune(&mut self, last: Stamp, budget: &mut usize) -> bool {
        while *budget > 0
            && let Some((&version, _)) = self.hashes.first_key_value().filter(|it| *it.0 <= last)
        {
            self.remove(version);
            *budget -= 1;
        }
        !self.hashes.is_empty()
    }
}

#[derive(Default)]
pub struct Filter {
    /// That of the latest round, unless the lane may have missed one.
    header: Option<Header>,
    applied: VersionVector,
    folded: VersionVector,
    /// Plain tags, for which the flag is set, have histories of their own, because they also go when they are folded.
    histories: BTreeMap<(Incarnation, bool), History>,
    /// The histories of earlier series, which `prune` frees in slices.
    retired: Vec<History>,
    bytes: usize,
    /// A value has been dropped because of `COMPARISONS_MAX`.
    has_overflowed: bool,
}

impl Filter {
    /// Takes a round. Returns false if an earlier one is missing.
    pub fn update(&mut self, header: &Header, items: &[Item], folded: &VersionVector) -> bool {
        match self.header.as_ref().filter(|it| it.series == header.series) {
            Some(last) if header.number < last.number => return true,
            Some(last) if header.number - last.number <= 1 => {}
            None if header.number == 0 => {
                self.retired.extend(std::mem::take(&mut self.histories).into_values());
            }
            Some(_) | None => {
                self.suspend();
                return false;
            }
        }
        for Item { target, dot, .. } in items {
            let history = self.histories.entry((dot.incarnation, target.is_plain_tag()));
            history.or_default().insert(target, dot.stamp);
        }
        self.folded.clone_from(folded);
        self.applied.clone_from(&header.applied);
        self.header = Some(header.clone());
        true
    }

    /// Notes that the lane may miss rounds.
    pub fn suspend(&mut self) {
        self.header = None;
    }

    /// Frees a slice of the forgotten and folded entries. Returns whether all are gone.
    pub fn prune(&mut self) -> bool {
        let mut budget = ROUND_ITEMS_MAX;
        self.retired.retain_mut(|it| it.prune(Stamp(u64::MAX), &mut budget));
        if let Some(header) = &self.header {
            self.histories.retain(|&(of, has_plain_tags), it| {
                let folded = if has_plain_tags { self.folded.get(of) } else { Stamp(0) };
                it.prune(header.forgotten.get(of).max(folded), &mut budget)
            });
        }
        self.bytes = self.histories.values().chain(&self.retired).map(|it| it.bytes).sum();
        budget > 0
    }

    pub fn is_complete(&self) -> bool {
        self.header.as_ref().is_some_and(|it| it.is_complete)
    }

    pub fn applied(&self) -> &VersionVector {
        &self.applied
    }

    /// Whether a value may be older than a forgotten invalidation that its sender had not applied.
    #[inline]
    pub fn may_have_forgotten(&self, dot: Dot, sender: &VersionVector) -> bool {
        let horizon = self.header.as_ref().and_then(|it| it.forgotten.horizon(sender));
        horizon.is_some_and(|it| dot.stamp < it) && holds(Rule::SenderHasInvalidated)
    }

    /// Like `may_have_forgotten`, for a folded tag.
    pub fn may_have_folded(&self, dot: Dot, sender: &VersionVector) -> bool {
        self.folded.horizon(sender).is_some_and(|it| dot.stamp < it)
            && holds(Rule::SenderHasFoldedTags)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.histories.is_empty()
    }

    pub fn has_newer_tag(&self, tag: &[u8], dot: Dot) -> bool {
        let hash = member_hash(tag);
        self.histories.values().any(|it| it.versions.get(&hash).is_some_and(|at| *at > dot.stamp))
    }

    /// Whether a newer pattern may match the key. The patterns that the sender had applied need no comparison.
    pub fn has_newer_pattern(&mut self, key: Name<'_>, dot: Dot, sender: &VersionVector) -> bool {
        let mut newer = self.histories.iter().flat_map(|((of, _), it)| {
            it.patterns.range(Stamp(dot.stamp.max(sender.get(*of)).0.saturating_add(1))..)
        });
        if newer.by_ref().take(COMPARISONS_MAX).any(|it| it.1.matches(key.database, key.bytes)) {
            return true;
        }
        let overflows = newer.next().is_some();
        self.has_overflowed |= overflows;
        overflows
    }

    /// Returns true once when values were dropped for too many patterns, and few are left.
    pub fn take_end_of_overflow(&mut self) -> bool {
        let patterns: usize = self.histories.values().map(|it| it.patterns.len()).sum();
        patterns <= COMPARISONS_MAX
            && self.is_complete()
            && std::mem::take(&mut self.has_overflowed)
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}
