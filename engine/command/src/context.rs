//! Defines the context that a command handler receives: its arguments, the store, the reply and its limits.

use std::num::NonZeroU32;

use bytes::Bytes;
use ringlane_base::{ClientId, Database, KeyHash, Slot};
use ringlane_store::{KEY_BYTES_MAX, Key, NoticeClasses, Store};

use crate::lookups::Lookups;
use crate::script::Scripts;
use crate::{CommandError, Reply, Rules};

/// The arguments of one command, its name first.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    slices: &'a [&'a [u8]],
    blobs: &'a [Bytes],
}

impl<'a> Args<'a> {
    /// `blobs` are those arguments (16 KiB or more) that arrived in an allocation of their own.
    pub fn new(slices: &'a [&'a [u8]], blobs: &'a [Bytes]) -> Self {
        Self { slices, blobs }
    }

    /// Returns the number of arguments, including the command name.
    #[allow(clippy::len_without_is_empty)] // The name is always there.
    #[inline]
    pub fn len(&self) -> usize {
        self.slices.len()
    }

    #[inline]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        self.slices.get(index).copied()
    }

    /// Returns the arguments from index `start` on, or an empty slice if `start` is out of range.
    #[inline]
    pub fn from(&self, start: usize) -> &'a [&'a [u8]] {
        self.slices.get(start..).unwrap_or_default()
    }

    /// Whether the total length of the arguments exceeds `bytes`.
    #[inline]
    pub fn are_longer_than(&self, bytes: usize) -> bool {
        let mut left = bytes;
        // This exits early, and is faster than a sum for the usual few arguments.
        self.slices.iter().any(|slice| match left.checked_sub(slice.len()) {
            Some(rest) => {
                left = rest;
                false
            }
            None => true,
        })
    }

    /// Returns the large arguments, each of which has its own allocation.
    #[inline]
    pub fn blobs(&self) -> &'a [Bytes] {
        self.blobs
    }

    /// Returns owned arguments that outlive the input buffer. Large arguments are shared, and the others are copied.
    pub fn to_shared(&self) -> Vec<Bytes> {
        (0..self.len())
            .map(|index| match self.blob(index) {
                Some(blob) => blob.clone(),
                None => Bytes::copy_from_slice(&self[index]),
            })
            .collect()
    }

    /// Returns the allocation of argument `index`, if it has its own. Cloning the handle stores the value without a
    /// copy.
    #[inline]
    pub fn blob(&self, index: usize) -> Option<&'a Bytes> {
        blob_of(self.get(index)?, self.blobs)
    }
}

/// Among more blobs than this, a short argument is not searched for, because a command may have millions of those.
const SEARCHED_BLOBS_MAX: usize = 16;
/// An argument counts as short below this length.
const SEARCHED_BYTES_MIN: usize = 4 << 10;

/// Returns the one of `blobs` that is the allocation of this argument.
#[inline]
pub fn blob_of<'a>(argument: &[u8], blobs: &'a [Bytes]) -> Option<&'a Bytes> {
    if blobs.is_empty() || (blobs.len() > SEARCHED_BLOBS_MAX && argument.len() < SEARCHED_BYTES_MIN)
    {
        return None;
    }
    blobs.iter().find(|blob| std::ptr::eq(&raw const blob[..], argument))
}

impl std::ops::Index<usize> for Args<'_> {
    type Output = [u8];

    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        self.slices[index]
    }
}

/// The key by which the command was routed, hashed once when it was parsed.
#[derive(Clone, Copy, Debug)]
pub struct RoutedKey {
    /// The key's argument index. It is never 0, so `Option<RoutedKey>` fits in two registers.
    index: NonZeroU32,
    pub slot: Slot,
    pub hash: KeyHash,
}
const _: () = assert!(size_of::<Option<RoutedKey>>() == 16);

impl RoutedKey {
    #[inline]
    pub fn new(index: usize, slot: Slot, hash: KeyHash) -> Self {
        debug_assert!(index > 0, "the first argument is the command's name");
        Self { index: NonZeroU32::new(index as u32).unwrap_or(NonZeroU32::MIN), slot, hash }
    }

    #[inline]
    pub fn index(self) -> usize {
        self.index.get() as usize
    }
}

/// The settings that handlers obey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HandlerLimits {
    /// `proto-max-bulk-len`: the longest string that APPEND, SETRANGE, … may make.
    pub value_bytes_max: usize,
    /// `databases`: the number of databases.
    pub databases: u8,
    /// `hll-sparse-max-bytes`: the size above which a `HyperLogLog` uses the dense encoding.
    pub hll_sparse_bytes_max: usize,
    /// `aside-elements`: a command that would visit more elements than this is offloaded (see `claim`). The limit is
    /// `usize::MAX` on a helper thread and inside a script.
    pub elements_at_once_max: usize,
    /// The bytes of cold values that one command or transaction may hold on one lane.
    pub cold_bytes_max: usize,
    /// The most results that a negative count may request from SRANDMEMBER, HRANDFIELD or ZRANDMEMBER.
    pub picks_max: u32,
}

/// The bounds of `HandlerLimits::picks_max`.
const PICKS_MIN: u32 = 1 << 20;
const PICKS_MAX: u32 = 1 << 24;
/// Between them, `maxmemory` must have this many bytes for each result, which takes about a quarter of that.
const MEMORY_BYTES_PER_PICK: u64 = 256;

/// The number of bytes that take about as long to copy or scan as one element takes to visit.
const BYTES_PER_ELEMENT: usize = 1024;
/// Like `BYTES_PER_ELEMENT`, for bytes that are stored in newly allocated memory.
const STORED_BYTES_PER_ELEMENT: usize = 512;

impl HandlerLimits {
    /// Returns the `picks_max` that suits `maxmemory`. Each result takes memory, however small the collection is.
    pub fn picks_within(maxmemory: Option<u64>) -> u32 {
        let picks = maxmemory.unwrap_or(u64::MAX) / MEMORY_BYTES_PER_PICK;
        picks.clamp(PICKS_MIN.into(), PICKS_MAX.into()) as u32
    }

    /// Returns these limits without the offload threshold.
    #[must_use]
    pub fn unbounded(self) -> Self {
        Self { elements_at_once_max: usize::MAX, ..self }
    }

    /// Checks that the command may visit this number of elements without being offloaded. A handler must call this
    /// before it writes any reply or makes any change, because an offloaded command starts again on a helper thread.
    ///
    /// # Errors
    /// Returns `CommandError::Offload` if the work exceeds the offload threshold.
    #[inline]
    pub fn claim(&self, elements: usize) -> Result<(), CommandError> {
        if elements > self.elements_at_once_max { Err(CommandError::Offload) } else { Ok(()) }
    }

    /// Like `claim`, for `elements` elements of a collection with `length` elements and a size of `bytes`. The elements
    /// are assumed to be of average size.
    ///
    /// # Errors
    /// See `claim`.
    #[inline]
    pub fn claim_of(
        &self,
        elements: usize,
        length: usize,
        bytes: usize,
    ) -> Result<(), CommandError> {
        let share = (bytes / length.max(1)).saturating_mul(elements);
        self.claim(elements.max(share / BYTES_PER_ELEMENT))
    }

    /// Like `claim`, for copying or scanning `bytes` bytes of strings.
    ///
    /// # Errors
    /// See `claim`.
    #[inline]
    pub fn claim_bytes(&self, bytes: usize) -> Result<(), CommandError> {
        self.claim(bytes / BYTES_PER_ELEMENT)
    }

    /// Returns the number of bytes that a command may store without being offloaded.
    #[inline]
    pub fn stored_bytes_at_once_max(&self) -> usize {
        self.elements_at_once_max.saturating_mul(STORED_BYTES_PER_ELEMENT)
    }

    /// Like `claim`, for `bytes` bytes that are copied into the store.
    ///
    /// # Errors
    /// See `claim`.
    #[inline]
    pub fn claim_stored(&self, bytes: usize) -> Result<(), CommandError> {
        if bytes > self.stored_bytes_at_once_max() { Err(CommandError::Offload) } else { Ok(()) }
    }

    /// Like `claim`, but also counts the actual `lengths` of the visited elements, since one of many short elements may
    /// be long. The lengths are summed only if the collection's total size, `bytes`, exceeds the threshold, so no
    /// element may occur twice.
    ///
    /// # Errors
    /// See `claim`.
    #[inline]
    pub fn claim_each(
        &self,
        visits: usize,
        bytes: usize,
        lengths: impl IntoIterator<Item = usize>,
    ) -> Result<(), CommandError> {
        self.claim(visits)?;
        if self.claim_bytes(bytes).is_ok() {
            return Ok(());
        }
        let mut sum = 0_usize;
        for length in lengths {
            sum = sum.saturating_add(length);
            self.claim_bytes(sum)?;
        }
        Ok(())
    }

    /// Like `claim_each`, for `picks` elements that may repeat, so that each of them may be nearly as long as the whole
    /// collection.
    ///
    /// # Errors
    /// See `claim`.
    #[inline]
    pub fn claim_picks(
        &self,
        picks: usize,
        bytes: usize,
        lengths: impl IntoIterator<Item = usize>,
    ) -> Result<(), CommandError> {
        self.claim_each(0, bytes.saturating_mul(picks), lengths)
    }
}

impl Default for HandlerLimits {
    /// Allows values of 512 MiB, 16 databases and a sparse `HyperLogLog` of 3000 bytes, and never offloads a command.
    fn default() -> Self {
        let hll_sparse_bytes_max = crate::hyperloglog::registers::SPARSE_BYTES_MAX;
        Self {
            value_bytes_max: 512 << 20,
            databases: 16,
            hll_sparse_bytes_max,
            elements_at_once_max: usize::MAX,
            picks_max: PICKS_MIN,
            cold_bytes_max: usize::MAX,
        }
    }
}

/// Whether a command that finds no data may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiting {
    /// The command may return `CommandError::Blocked`.
    Allowed,
    /// This is the first attempt, which may not block. If a command with `Flags::AWAITS_FILL` has to wait or take a
    /// lease, it returns `CommandError::Offload`, and the caller runs it again with `Allowed`.
    Later,
    /// The command was blocked and has timed out.
    Over,
    /// The command may not block, for example because it is in a transaction or a script.
    Never,
    /// The command may not block, take a lease or call an origin, because its node has lost its cluster's majority.
    Down,
}

/// Everything that a handler needs to run one command. The command's time is `Store::now`, which the caller sets
/// before the handler runs.
pub struct Context<'a> {
    pub store: &'a mut Store,
    pub args: Args<'a>,
    pub routed: Option<RoutedKey>,
    /// The connection's selected database.
    pub database: Database,
    pub limits: HandlerLimits,
    pub waiting: Waiting,
    /// The client that owns any leases the command takes. In transactions and scripts it is `ClientId::NOBODY`.
    pub client: ClientId,
    /// The lane's interpreter, for the commands that run scripts. None inside a script.
    pub scripts: Scripts<'a>,
    /// The state of the pattern lookups of SORT, if the caller performs them. With `None`, the command reads those keys
    /// directly from the store.
    pub lookups: Option<&'a mut Lookups>,
    pub reply: &'a mut dyn Reply,
}

impl<'a> Context<'a> {
    /// Returns argument `index` as a key of the selected database.
    #[inline(always)]
    pub fn key(&self, index: usize) -> Key<'a> {
        let bytes = self.args.get(index).expect("arity was checked");
        match self.routed {
            Some(routed) if routed.index() == index => {
                Key { bytes, slot: routed.slot, hash: routed.hash, database: self.database }
            }
            Some(_) | None => self.store.key(self.database, bytes),
        }
    }

    /// Like `key`, for a key that may be created. Fails if the key is too long to be stored.
    #[inline(always)]
    pub fn new_key(&self, index: usize) -> Result<Key<'a>, CommandError> {
        if self.args[index].len() > KEY_BYTES_MAX {
            return Err(CommandError::KeyTooLong);
        }
        Ok(self.key(index))
    }

    #[inline]
    pub fn rules(&self) -> Rules {
        if self.store.serves_importer() { Rules::Importer } else { Rules::Client }
    }

    /// Records a keyspace notification with Redis's class and event name (`notify-keyspace-events`). This costs only
    /// one branch while notifications are off.
    #[inline]
    pub fn notify(&mut self, class: NoticeClasses, event: &'static str, key: &Key<'_>) {
        self.store.notify(class, event, key);
    }
}
