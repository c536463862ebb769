//! This module defines `Entries`, with its settings and accessors.

use std::ops::Range;
use std::rc::Rc;

use ringlane_base::{HashSeed, Now, SLOT_COUNT};
use ringlane_values::types::PackLimits;

use crate::classes::ClassSet;
use crate::databases::Databases;
use crate::effects::groups::Groups;
use crate::effects::log::Log;
use crate::eviction::{Eviction, Hands};
use crate::expiry::wheels::Wheels;
use crate::maintenance::state::{Defrag, Upkeep};
use crate::memory::slab::Slab;
use crate::notices::Notices;
use crate::shards::Shards;
use crate::table::hashing::Hashing;
use crate::table::segment::TableMemory;
use crate::table::slot_table::SlotTable;
use crate::tags::Tags;
use crate::{Limits, Options, Reads, Sharing, Stats, WriteContext, WritePolicy};

/// The entries of one store, with their tables, counts, timers and effect log.
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Entries {
    pub(crate) slots: Vec<SlotTable>,
    pub(crate) first_slot: u16,
    pub(crate) slab: Rc<Slab>,
    pub(crate) hashing: Hashing,
    pub(crate) databases: Databases,
    pub(crate) now: Now,
    pub(crate) wheels: Wheels,
    pub(crate) eviction: Eviction,
    pub(crate) hands: Hands,
    /// None unless the store shares its memory limit with other stores.
    pub(crate) sharing: Option<Sharing>,

    pub(crate) upkeep: Upkeep,
    pub(crate) defrag: Defrag,
    pub(crate) limits: Limits,
    /// The total limit that is shared with other stores; see `set_whole_limit`.
    pub(crate) whole_max: Option<usize>,
    pub(crate) context: WriteContext,
    pub(crate) stats: Stats,
    pub(crate) rng: fastrand::Rng,
    /// A bit for each slot that may have entries for which the store is primary.
    pub(crate) occupied: Vec<u64>,
    /// Bytes of values outside of the slab.
    pub(crate) outside_bytes: usize,
    /// The total size of the segment directories of all slots.
    pub(crate) wide_bytes: usize,
    pub(crate) notices: Notices,
    pub(crate) log: Log,
    pub(crate) groups: Groups,
    pub(crate) shards: Shards,
    pub(crate) pack_limits: PackLimits,
    /// A reusable buffer for editing packed collections.
    pub(crate) spare_block: Vec<u8>,
    /// A bit for each pinned slot, whose entries must stay because they are in use elsewhere.
    pub(crate) pinned: Vec<u64>,
    /// The store holds only the keys that one command has named.
    pub(crate) is_scratch: bool,
    /// No other store has any slots.
    pub(crate) every_slot: bool,

    /// Expiry and eviction are suspended for an import.
    pub(crate) import_mode: bool,
    /// The store is being loaded from a file.
    pub(crate) is_loading: bool,
    pub(crate) policy: WritePolicy,
    pub(crate) tags: Tags,
    /// The classes whose keys are evicted first. `spared` counts the other keys that eviction has skipped since it last
    /// found a key of such a class.
    pub(crate) over_share: ClassSet,
    pub(crate) spared: usize,
    /// Whether any key may ever have belonged to a class, or been an outbox.
    pub(crate) has_had_classes: bool,
    pub(crate) has_had_sliding: bool,
    pub(crate) has_had_flags: bool,
    /// The number of cold entries in each slot. It is empty without a cold file.
    pub(crate) cold_counts: Vec<u32>,
}

// SAFETY: the only part that is not `Send` is the shared ownership of the slab, and all its owners
// (the tables) are within this same store, so they move to another thread together.
unsafe impl Send for Entries {}

impl Drop for Entries {
    fn drop(&mut self) {
        // Entries are freed with the slab, but values outside it must be dropped one by one.
        if self.outside_bytes > 0 || self.upkeep.has_deferred_free() {
            self.free_everything();
        }
    }
}

impl Entries {
    /// Creates an empty store, which uses almost no memory until the first key is written.
    pub fn new(options: &Options) -> Self {
        let slab = Rc::new(Slab::new(options.slots.len()));
        let mut rng = fastrand::Rng::with_seed(options.random_seed);
        Self {
            slots: Self::empty_slots(&slab, options.slots.len()),
            first_slot: options.slots.start,
            hashing: Hashing::new(options.hash_seed, &mut rng),
            databases: Databases::new(options.databases),
            now: Now::default(),
            wheels: Wheels::new(),
            eviction: Eviction::new(),
            hands: Hands::new(options.slots.len()),
            sharing: None,

            upkeep: Upkeep::default(),
            defrag: Defrag::default(),
            limits: Limits::default(),
            whole_max: None,
            context: WriteContext::default(),
            stats: Stats::default(),
            rng,
            occupied: vec![0; options.slots.len().div_ceil(64)],
            outside_bytes: 0,
            wide_bytes: 0,
            notices: Notices::default(),
            log: Log::default(),
            groups: Groups::default(),
            shards: Shards::default(),
            pack_limits: PackLimits::default(),
            spare_block: Vec::new(),
            pinned: vec![0; options.slots.len().div_ceil(64)],
            is_scratch: false,
            every_slot: options.slots.len() == SLOT_COUNT,

            import_mode: false,
            is_loading: false,
            policy: WritePolicy::default(),
            tags: Tags::default(),
            over_share: ClassSet(0),
            spared: 0,
            has_had_classes: false,
            has_had_sliding: false,
            has_had_flags: false,
            cold_counts: Vec::new(),

            slab,
        }
    }

    #[inline]
    pub fn set_now(&mut self, now: Now) {
        self.now = now;
        self.wheels.advance(now);
    }

    /// Sets the time that commands see, without advancing the timers. Returns the previous time.
    #[inline]
    pub fn replace_now(&mut self, now: Now) -> Now {
        std::mem::replace(&mut self.now, now)
    }

    pub fn set_loading(&mut self, is_loading: bool) {
        self.is_loading = is_loading;
    }

    pub fn set_shared_limit(&mut self, sharing: Option<Sharing>) {
        self.sharing = sharing;
    }

    /// Starts counting the cold entries of each slot. No entry may be cold yet.
    #[inline]
    pub fn count_cold_entries(&mut self) {
        self.cold_counts = vec![0; self.slots.len()];
    }

    /// The numbers of cold entries in these slots. The slice is empty if they are not counted.
    #[inline]
    pub fn cold_counts(&self, slots: Range<usize>) -> &[u32] {
        self.cold_counts.get(slots).unwrap_or_default()
    }

    /// Replaces the hash function, so that a test can make keys collide.
    #[cfg(feature = "testing")]
    pub fn force_hash(&mut self, hash: fn(&[u8]) -> ringlane_base::KeyHash) {
        self.hashing.forced = Some(hash);
    }

    #[inline(always)]
    pub fn slots(&self) -> &[SlotTable] {
        &self.slots
    }

    #[inline(always)]
    pub fn slot_count(&self) -> usize {
        self.slots.len()
    }

    #[inline(always)]
    pub fn first_slot(&self) -> u16 {
        self.first_slot
    }

    #[inline(always)]
    pub fn slab(&self) -> &Rc<Slab> {
        &self.slab
    }

    #[inline(always)]
    pub fn hashing(&self) -> &Hashing {
        &self.hashing
    }

    #[inline(always)]
    pub fn database_table(&self) -> &Databases {
        &self.databases
    }

    #[inline(always)]
    pub fn wheels(&self) -> &Wheels {
        &self.wheels
    }

    #[inline(always)]
    pub fn eviction(&self) -> &Eviction {
        &self.eviction
    }

    #[inline(always)]
    pub fn hands(&self) -> &Hands {
        &self.hands
    }

    #[inline(always)]
    pub fn shared_limit(&self) -> Option<Sharing> {
        self.sharing
    }

    #[inline(always)]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    #[inline(always)]
    pub fn whole_max(&self) -> Option<usize> {
        self.whole_max
    }

    #[inline(always)]
    pub fn context(&self) -> WriteContext {
        self.context
    }

    #[inline(always)]
    pub fn outside_bytes(&self) -> usize {
        self.outside_bytes
    }

    #[inline(always)]
    pub fn wide_bytes(&self) -> usize {
        self.wide_bytes
    }

    #[inline(always)]
    pub fn is_loading(&self) -> bool {
        self.is_loading
    }

    #[inline(always)]
    pub fn has_had_classes(&self) -> bool {
        self.has_had_classes
    }

    #[inline(always)]
    pub fn has_had_sliding(&self) -> bool {
        self.has_had_sliding
    }

    #[inline(always)]
    pub fn pinned(&self) -> &[u64] {
        &self.pinned
    }

    #[inline(always)]
    pub fn tags(&self) -> &Tags {
        &self.tags
    }

    #[inline(always)]
    pub fn log(&self) -> &Log {
        &self.log
    }

    #[inline(always)]
    pub fn pinned_mut(&mut self) -> &mut [u64] {
        &mut self.pinned
    }

    #[inline(always)]
    pub fn tags_mut(&mut self) -> &mut Tags {
        &mut self.tags
    }

    #[inline(always)]
    pub fn log_mut(&mut self) -> &mut Log {
        &mut self.log
    }

    #[inline(always)]
    pub fn stats_mut(&mut self) -> &mut Stats {
        &mut self.stats
    }

    #[inline(always)]
    pub fn rng(&mut self) -> &mut fastrand::Rng {
        &mut self.rng
    }

    fn empty_slots(slab: &Rc<Slab>, count: usize) -> Vec<SlotTable> {
        let memory = TableMemory::new(slab);
        (0..count).map(|_| SlotTable::new(&memory)).collect()
    }

    #[inline]
    pub fn now(&self) -> Now {
        self.now
    }

    #[inline]
    pub fn hash_seed(&self) -> HashSeed {
        self.hashing.seed()
    }

    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Hits and misses so far.
    #[inline]
    pub fn reads(&self) -> Reads {
        self.stats.reads
    }

    /// Resets the hit and miss counters to these values, because a command will run again and count its reads again.
    pub fn set_reads(&mut self, reads: Reads) {
        self.stats.reads = reads;
    }

    /// Adds the hits and misses that another store has counted on behalf of this one.
    pub fn add_reads(&mut self, reads: Reads) {
        self.stats.reads.hits += reads.hits;
        self.stats.reads.misses += reads.misses;
    }

    /// Counts a write that was refused.
    pub fn note_refused(&mut self) {
        self.stats.refused += 1;
    }

    /// Sets the limits above which packed collections are converted to large ones.
    pub fn set_pack_limits(&mut self, limits: PackLimits) {
        self.pack_limits = limits;
    }

    pub fn pack_limits(&self) -> &PackLimits {
        &self.pack_limits
    }

    /// Returns a separate random number generator for a command to use.
    #[inline]
    pub fn fork_rng(&mut self) -> fastrand::Rng {
        self.rng.fork()
    }

    /// Sets whether the store holds only the keys that a command named, so that any other key may exist elsewhere.
    pub fn set_scratch(&mut self, is_scratch: bool) {
        self.is_scratch = is_scratch;
    }

    pub fn is_scratch(&self) -> bool {
        self.is_scratch
    }

    /// Sets whether this store owns all slots. By default it does if it has tables for all of them.
    pub fn set_every_slot(&mut self, every_slot: bool) {
        self.every_slot = every_slot;
    }

    /// Whether a key that is not found here does not exist, whatever its slot.
    pub fn has_every_slot(&self) -> bool {
        self.every_slot && !self.is_scratch
    }

    /// While this is on, no key or hash field expires and nothing is evicted. Afterwards, `Store::work` removes those
    /// that have expired.
    pub fn set_import_mode(&mut self, is_on: bool) {
        if std::mem::replace(&mut self.import_mode, is_on) != is_on {
            self.upkeep.stuck = false;
        }
    }

    pub fn import_mode(&self) -> bool {
        self.import_mode
    }

    /// Whether neither timers nor the eviction policy may remove keys.
    #[inline]
    pub fn holds_keys(&self) -> bool {
        self.import_mode || self.is_loading
    }
}
