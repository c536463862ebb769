//! This module holds the state that determines the metadata of writes: the classes, the clock that issues stamps, and
//! the region.

use std::sync::Arc;

use ringlane_base::{Shard, Slot};

use crate::classes::class::{Class, RegionMode};
use crate::classes::url_path::UrlPath;
use crate::classes::{ClassSet, ClassUses, Classes};
use crate::metadata::{Marks, Stamp};
use crate::rule::{Rule, holds};
use crate::{Entries, Entry, Found, Key};

/// The state that determines the metadata of writes. A scratch store copies it from its lane.
#[derive(Clone, Debug, Default)]
pub struct WritePolicy {
    pub(crate) classes: Classes,
    /// The classes whose writes are refused for lack of memory.
    pub full_classes: ClassSet,
    /// The greatest stamp that was issued or seen.
    pub(crate) clock: Stamp,
    /// The low bits of each shard's epoch, in a cluster.
    pub(crate) epochs: Option<Arc<[u8]>>,
    /// The address of the node, in a cluster.
    pub(crate) node_name: Option<Arc<str>>,
    /// The name of the region, and its number in stamps.
    pub(crate) region: Option<Arc<str>>,
    pub(crate) region_number: u8,
    /// The names and addresses of the linked regions.
    pub(crate) region_addresses: Option<Arc<[(String, String)]>>,
    /// Every write gets a stamp.
    pub(crate) keeps_updated: bool,
    /// Some node of the cluster may be too old to read memcached flags.
    pub(crate) refuses_flags: bool,

    /// The names and paths of the HTTP origins.
    pub(crate) url_paths: Option<Arc<[(String, UrlPath)]>>,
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

    pub fn classes(&self) -> &Classes {
        &self.classes
    }
}

impl Entries {
    #[inline]
    pub fn classes(&self) -> &Classes {
        &self.policy.classes
    }

    pub fn write_policy(&self) -> &WritePolicy {
        &self.policy
    }

    /// Sets the classes whose keys are evicted first, and those whose writes are refused.
    pub fn set_class_limits(&mut self, over_share: ClassSet, full: ClassSet) {
        (self.over_share, self.policy.full_classes) = (over_share, full);
    }

    /// Sets whether every write gives its key a new stamp. Otherwise only keys that have or need a stamp get a new one.
    pub fn set_keeps_updated(&mut self, keeps: bool) {
        self.policy.keeps_updated = keeps;
    }

    pub fn keeps_updated(&self) -> bool {
        self.policy.keeps_updated
    }

    pub fn set_accepts_flags(&mut self, accepts: bool) {
        self.policy.refuses_flags = !accepts;
    }

    /// Whether a key may get memcached flags, which a cluster allows from node protocol 5 on.
    #[inline]
    pub fn accepts_flags(&self) -> bool {
        !self.policy.refuses_flags
    }

    /// Whether any key of this store has had memcached flags.
    #[inline]
    pub fn has_had_flags(&self) -> bool {
        self.has_had_flags
    }

    pub fn set_node_name(&mut self, name: &str) {
        self.policy.node_name = Some(name.into());
    }

    pub fn node_name(&self) -> Option<&str> {
        self.policy.node_name.as_deref()
    }

    #[inline]
    pub fn region(&self) -> Option<&str> {
        self.policy.region.as_deref()
    }

    /// Sets the names and addresses of the linked regions, to which errors refer clients.
    pub fn set_region_addresses(&mut self, links: impl Iterator<Item = (String, String)>) {
        self.policy.region_addresses = Some(links.collect());
    }

    pub fn region_address(&self, name: &str) -> Option<&str> {
        self.policy
            .region_addresses
            .as_deref()?
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.as_str())
    }

    pub fn set_epochs(&mut self, epoch_of: impl Fn(Shard) -> u64) {
        self.policy.epochs =
            Some(Shard::all().map(|shard| epoch_of(shard) as u8).collect::<Arc<[u8]>>());
    }

    /// The greatest stamp that the store has issued or seen.
    #[inline]
    pub fn clock(&self) -> Stamp {
        self.policy.clock
    }

    /// Makes all later stamps greater than this one.
    #[inline]
    pub fn raise_clock(&mut self, stamp: Stamp) {
        self.policy.clock = self.policy.clock.max(stamp);
    }

    /// Whether metadata has to be computed for a write of this entry, or of a new key if `found` is None.
    #[inline(always)]
    pub fn needs_plan(&self, found: Option<Found>) -> bool {
        self.affects_writes() | self.context.access_options.records_write_time
            || found.is_some_and(|it| self.entry(it).header().has_trailer())
    }

    /// Returns the `regions` option of the key's class. Unlike `sharing`, it ignores whether a region name is set.
    #[inline]
    pub fn region_mode(&self, key: &[u8]) -> RegionMode {
        self.classes().find(key).map_or(RegionMode::Local, |(_, class)| class.regions)
    }

    /// Like `region_mode`, but for an entry. Locks and rate limits have no class, and are always local.
    pub fn region_mode_of(&self, entry: Entry<'_>) -> RegionMode {
        let has_class = !entry.extras().marks().contains(Marks::UNCLASSED);
        if has_class { self.region_mode(entry.key()) } else { RegionMode::Local }
    }

    /// Returns how writes of this key are shared with other regions. They stay local until a region name is set.
    #[inline]
    pub fn sharing(&self, key: &[u8]) -> RegionMode {
        if self.has_regions() { self.region_mode(key) } else { RegionMode::Local }
    }

    /// Whether this key belongs to a class with `regions sum`.
    #[inline]
    pub fn is_counter(&self, key: &[u8]) -> bool {
        self.classes().uses(ClassUses::SUMS) && self.region_mode(key) == RegionMode::Sum
    }

    /// Returns the home region of a class, unless it is this region.
    #[inline]
    pub fn foreign_home<'a>(&self, class: &'a Class) -> Option<&'a str> {
        class.home.as_deref().filter(|home| self.region().is_some_and(|own| own != *home))
    }

    /// Whether the key holds a value of a class that is shared with other regions, and not a lock or a rate limit.
    pub fn holds_shared_value(&self, key: &Key<'_>) -> bool {
        self.find_entry(key).is_some_and(|(_, it)| self.region_mode_of(it) != RegionMode::Local)
    }

    /// Whether the keys of any class are shared with other regions.
    #[inline(always)]
    pub fn has_regions(&self) -> bool {
        self.policy.classes.uses(ClassUses::REGIONS) && self.policy.region.is_some()
    }

    /// Whether a write may need metadata although its key has none.
    #[inline(always)]
    pub fn affects_writes(&self) -> bool {
        self.policy.keeps_updated | self.policy.classes.uses(ClassUses::ANY)
    }

    pub fn next_stamp(&mut self, slot: Slot) -> Stamp {
        let epochs = self.policy.epochs.as_ref().filter(|_| holds(Rule::EpochInStamp));
        let epoch = epochs.map_or(0, |it| it[Shard::of(slot).index()]);
        self.policy.clock = self.policy.clock.next(self.now.wall, epoch, self.policy.region_number);
        self.policy.clock
    }

    /// Replaces the classes, and returns the old ones.
    pub fn replace_classes(&mut self, new: &Classes) -> Classes {
        let old = std::mem::replace(&mut self.policy.classes, new.clone());
        self.tags.renumber_classes(&old, new);
        (self.policy.full_classes, self.over_share, self.has_had_classes) =
            (ClassSet(0), ClassSet(0), true);
        old
    }

    /// Adopts the policy of another store, which must have the same classes. The clock that issues stamps never moves
    /// back.
    #[inline]
    pub fn adopt_policy(&mut self, policy: WritePolicy) {
        self.policy = WritePolicy { clock: policy.clock.max(self.clock()), ..policy };
    }

    pub fn name_region(&mut self, name: Option<&str>) {
        self.policy.region = name.map(Arc::from);
        self.policy.region_number = name.map_or(0, |it| Slot::of(it.as_bytes()).number() as u8);
    }

    #[inline]
    pub fn note_sliding(&mut self) {
        self.has_had_sliding = true;
    }
}
