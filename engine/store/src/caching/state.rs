//! This module combines the parts of `caching` into one part of the store.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlane_base::{Millis, Shard, Slot};

use super::class::Class;
use super::classes::{ClassIndex, ClassSet, ClassUses, Classes};
use super::copies::Lent;
use super::leases::Leases;
use super::rule::{Rule, holds};
use super::tags::Tags;
use super::url_path::UrlPath;
use super::walk::Walk;
use crate::metadata::Stamp;
use crate::table::entry::Entry;
use crate::value::OwnedKey;

/// What decides the metadata of writes. A scratch store takes it over from its lane.
#[derive(Clone, Debug, Default)]
pub struct WritePolicy {
    pub(super) classes: Classes,
    /// The classes whose writes are refused for lack of memory.
    pub full_classes: ClassSet,
    /// The greatest stamp that was issued or seen.
    pub(super) clock: Stamp,
    /// The low bits of each shard's epoch, in a cluster.
    pub(super) epochs: Option<Arc<[u8]>>,
    /// The address of the node, in a cluster.
    pub(super) node_name: Option<Arc<str>>,
    /// The name of the region, and its number in stamps.
    pub(super) region: Option<Arc<str>>,
    pub(super) region_number: u8,
    /// The names and addresses of the linked regions.
    pub(super) region_addresses: Option<Arc<[(String, String)]>>,
    /// Every write gets a stamp.
    pub(super) keeps_updated: bool,

    /// The names and paths of the HTTP origins.
    pub(super) url_paths: Option<Arc<[(String, UrlPath)]>>,
}

impl WritePolicy {
    /// Returns the same policy for a node with these HTTP origins.
    #[must_use]
    pub fn with_url_paths(&self, paths: Vec<(String, UrlPath)>) -> Self {
        Self { url_paths: (!paths.is_empty()).then(|| paths.into()), ..self.clone() }
    }

    /// Checks that a write of a key of this class could be sent to the class's origin.
    ///
    /// # Errors
    /// Says why the key has no URL there.
    pub fn check_url(&self, class: &Class, key: &[u8]) -> Result<(), String> {
        let paths = self.url_paths.as_deref().unwrap_or_default();
        match paths.iter().find(|(name, _)| class.origin.as_deref() == Some(name)) {
            Some((_, path)) => path.for_key(&key[class.prefix().len()..]).map(drop),
            None => Ok(()),
        }
    }
}

/// The numbers of one class on one lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClassCounts {
    pub hits: u64,
    pub misses: u64,
    /// The hits that found a stale value.
    pub stale_hits: u64,
    pub evictions: u64,
    pub leases: u64,
    pub loads: u64,
}

/// Something that the store's lane has to act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The origin of the key's class is to load it under this lease.
    Load { key: OwnedKey, token: Stamp },
    /// The key's lease has ended without a value, so the commands that wait for it should try again.
    LeaseEnded(OwnedKey),
    /// The key may have a write in its outbox.
    Queued(OwnedKey),
    /// A write with this stamp has entered the key's outbox. It has `replaced` one encoded `Undelivered` there, and has
    /// taken the `unlisted` one off the list of refused writes.
    Written {
        key: OwnedKey,
        stamp: Stamp,
        replaced: Option<Box<[u8]>>,
        unlisted: Option<Box<[u8]>>,
    },
    /// The key may have got or lost a refused write.
    Refused(OwnedKey),
    /// The store has ceased to be the primary of some shards.
    Demoted,
    /// All outboxes have been flushed.
    Flushed,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Caching {
    pub(super) policy: WritePolicy,
    pub(super) tags: Tags,
    pub(super) leases: Leases,
    pub(super) lent: Lent,
    /// Removes invalidated entries.
    pub(super) sweep: Walk,
    /// The entries that the latest sweep has removed.
    pub(super) swept: usize,
    /// Gives entries the tags of their current classes, and finds outboxes.
    pub(super) marking: Walk,
    /// Some value of a copied class has come back from a scratch store without a dot.
    pub(super) expects_reports: bool,
    /// Another region is known to have the same classes.
    pub(super) are_classes_confirmed: bool,
    /// Some value that is no longer copied keeps its dot until then.
    pub(super) has_spare_dots: bool,
    /// The classes that have just changed from `invalidate` to `copy`. Their keys may have missed an invalidation while the
    /// regions differed, so they are evicted instead of published.
    pub(super) newly_copied: ClassSet,
    /// The lane takes them in every turn.
    pub(super) events: VecDeque<Event>,
    pub(super) counts: Vec<ClassCounts>,
    /// The classes whose keys are evicted first, and the other keys that eviction has passed since it last met one.
    pub(super) over_share: ClassSet,
    pub(super) spared: usize,
    /// There may be enough invalidated entries for a sweep.
    pub(super) may_need_sweep: bool,
    /// Some key has had a class, or has been an outbox.
    pub(super) has_had_classes: bool,
    pub(super) has_had_sliding: bool,

    /// A read at a replica has found a key whose expiry the primary should extend.
    pub(super) renewals: Vec<OwnedKey>,
}

impl Caching {
    /// Whether the keys of some class travel to other regions.
    #[inline(always)]
    pub fn has_regions(&self) -> bool {
        self.policy.classes.uses(ClassUses::REGIONS) && self.policy.region.is_some()
    }

    /// Whether a write may need metadata although its key has none.
    #[inline(always)]
    pub fn affects_writes(&self) -> bool {
        self.policy.keeps_updated | self.policy.classes.uses(ClassUses::ANY)
    }

    #[inline]
    pub fn is_invalidated(&self, entry: Entry<'_>) -> bool {
        entry.header().has_extras()
            && (self.tags.is_dead(entry.extras()) || self.tags.is_outdated(entry))
    }

    /// Adds to the usage of an entry's tags.
    #[inline]
    pub fn count(&mut self, entry: Entry<'_>, keys: isize, weight: impl FnOnce() -> isize) {
        if entry.header().has_extras() {
            self.tags.count(entry.extras(), keys, weight());
            if entry.header().is_encoded() {
                self.tags.count_compressed(entry, keys);
            }
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.tags.bytes()
    }

    #[inline]
    pub fn is_sweeping(&self) -> bool {
        !self.sweep.is_finished()
    }

    /// Whether the store has to learn what commands on scratch stores do to its keys.
    #[inline]
    pub fn needs_effects(&self) -> bool {
        self.has_had_sliding
            || self.has_regions()
            || !self.leases.is_empty()
            || self.policy.classes.uses(ClassUses::ORIGIN_WRITES)
    }

    #[inline]
    pub(super) fn class_of(&self, entry: Entry<'_>) -> Option<ClassIndex> {
        self.tags.class(entry.extras().records().next()?)
    }

    pub(super) fn next_stamp(&mut self, slot: Slot, wall: Millis) -> Stamp {
        let epochs = self.policy.epochs.as_ref().filter(|_| holds(Rule::EpochInStamp));
        let epoch = epochs.map_or(0, |it| it[Shard::of(slot).index()]);
        self.policy.clock = self.policy.clock.next(wall, epoch, self.policy.region_number);
        self.policy.clock
    }

    pub fn reset_counts(&mut self) {
        self.counts.fill(ClassCounts::default());
    }
}
