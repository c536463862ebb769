//! A batch holds planned commands: their rows in the command table, their targets, and the location of their bytes
//! until they have run.

use std::num::NonZeroU8;

use bytes::Bytes;
use ringlane_base::{KeyHash, Slot};
use ringlane_command::{CommandSpec, Flags, RoutedKey};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_resp::{Arg, ProtocolError};
use ringlane_store::Asked;

use crate::caching::policy::is_plain_read;
use crate::execute::call::Target;

/// The maximum number of commands that are planned before the first of them runs.
pub const BATCH_COMMANDS_MAX: usize = 64;
/// A batch may always take this many commands, however long they run.
const BATCH_COMMANDS_MIN: usize = 8;
/// The number of arguments that fit without an allocation, and the most that `Batch::first_arguments` returns.
const FEW_ARGS: usize = 8;
/// A batch is full once it has this many arguments, because a command with many fields or members takes as long as many
/// commands.
const BATCH_ARGS_MAX: Threshold = Threshold::new(384, 16);

/// A longer list of arguments is freed after its batch.
const KEPT_ARGS_MAX: usize = 16 << 10;

/// The maximum number of consecutive calls of one command that are timed together. Reading the clock costs a tenth of a
/// GET.
pub(super) const TIMED_GROUP_MAX: usize = 8;
/// The same for forwarded GETs and keys of an MGET. Their time has a low bound, so even this many stay within a batch's time budget.
pub(super) const TIMED_READS_MAX: usize = 32;

/// The maximum number of keys that are prefetched per batch. More would evict each other from the CPU cache.
const PREFETCHED_KEYS_MAX: usize = 4 * BATCH_COMMANDS_MAX;

/// Returns how many consecutive forwarded calls of a command may be timed together.
#[inline(always)]
pub(super) fn timed_group_max(spec: &CommandSpec) -> usize {
    if is_plain_read(spec) { TIMED_READS_MAX } else { TIMED_GROUP_MAX }
}

/// The buffer that holds a command's bytes until it has run.
pub enum InputBytes {
    /// In a receive buffer of the ring.
    Received { buffer: u16, length: usize },
    /// Taken from the connection, which had kept them since an earlier turn.
    Kept(Vec<u8>),
}

impl InputBytes {
    #[inline]
    pub(super) fn of<'a>(&'a self, ring: &'a Ring) -> &'a [u8] {
        match self {
            Self::Received { buffer, length } => ring.received(*buffer, *length),
            Self::Kept(bytes) => bytes,
        }
    }
}

/// One connection's input in a batch.
pub struct Source {
    pub connection: ConnectionId,
    pub bytes: InputBytes,
    /// The offset of the first unparsed byte.
    pub from: usize,
    /// The rest of the input is an incomplete command, so nothing can be parsed until more bytes arrive.
    pub starved: bool,
}

/// A parsed request: a command, an unknown one, or a protocol error.
#[derive(Clone, Copy)]
pub enum Action {
    Command {
        spec: &'static CommandSpec,
        target: Target,
        routed: Option<RoutedKey>,
    },
    /// The command or subcommand is unknown, or has the wrong number of arguments. `table::resolve` distinguishes these
    /// cases.
    Unresolved,
    Malformed(ProtocolError),
    /// The arguments were discarded for lack of memory.
    Discarded,
}

/// One command of a batch.
#[derive(Clone, Copy)]
pub struct Planned {
    pub connection: ConnectionId,
    pub source: u32,
    /// The offset of the command's first byte in its source's input.
    pub(super) start: u32,
    pub(super) args: (u32, u32),
    pub(super) blobs: (u32, u32),
    pub action: Action,
}

impl Planned {
    /// Returns the command's spec if it may take the fast path. A command with blobs (long, separately allocated
    /// arguments) may not, because memory must be reserved for them.
    #[inline]
    pub(super) fn plain(&self) -> Option<&'static CommandSpec> {
        let Action::Command { spec, .. } = self.action else { return None };
        (spec.flags.contains(Flags::PLAIN) && !self.has_blobs()).then_some(spec)
    }

    #[inline]
    pub(super) fn has_blobs(&self) -> bool {
        self.blobs.0 != self.blobs.1
    }

    /// Whether this is a bulk command, which has so many keys that it runs in slices.
    pub fn is_in_slices(&self) -> bool {
        matches!(self.action, Action::Command { target: Target::Slices, .. })
    }
}

/// The maximum numbers of commands and arguments in a batch.
#[derive(Clone, Copy)]
pub(super) struct BatchLimits {
    commands: usize,
    args: usize,
}

impl Default for BatchLimits {
    fn default() -> Self {
        Self { commands: BATCH_COMMANDS_MAX, args: BATCH_ARGS_MAX.get() }
    }
}

/// The commands of a batch, with their input buffers and arguments.
#[derive(Default)]
pub struct Batch {
    pub commands: Vec<Planned>,
    pub sources: Vec<Source>,
    pub(super) args: Vec<Arg>,
    pub(super) blobs: Vec<Bytes>,
    /// The keys of this lane that the commands name, in order, for prefetching.
    pub(super) keys: Vec<PrefetchKey>,
    /// The progress of prefetching `keys`.
    pub(super) asked: Asked,
    pub(super) room: BatchLimits,
}

/// Whether these commands and arguments fill a batch.
#[inline]
pub(super) fn is_full(room: BatchLimits, commands: &[Planned], args: &[Arg]) -> bool {
    commands.len() >= room.commands || args.len() >= room.args
}

impl Batch {
    pub fn is_full(&self) -> bool {
        is_full(self.room, &self.commands, &self.args)
    }

    /// Sizes the next batch to run within `most` clock ticks, given that this one took `taken`. A batch that exceeds
    /// its time budget stops early, and its remaining commands have to be planned again, which is wasted work.
    pub fn fit(&mut self, taken: u64, most: u64) {
        if self.commands.is_empty() {
            return;
        }
        let in_time = (self.commands.len() as u64).saturating_mul(most / 4 * 3) / taken.max(1);
        self.room.commands = (in_time as usize).clamp(BATCH_COMMANDS_MIN, BATCH_COMMANDS_MAX);
    }

    /// Returns the input bytes of a source.
    pub fn input<'a>(&'a self, source: u32, ring: &'a Ring) -> &'a [u8] {
        self.sources[source as usize].bytes.of(ring)
    }

    /// Returns a command's arguments and its blobs, which are the arguments that have their own allocation.
    #[inline]
    pub fn arguments<'a, 'r>(
        &'a self,
        command: &Planned,
        ring: &'a Ring,
        room: &'r mut ArgumentBuffer<'a>,
    ) -> (&'r [&'a [u8]], &'a [Bytes]) {
        let input = &self.input(command.source, ring)[command.start as usize..];
        let blobs = &self.blobs[command.blobs.0 as usize..command.blobs.1 as usize];
        let args = &self.args[command.args.0 as usize..command.args.1 as usize];
        (room.hold(args, input, blobs), blobs)
    }

    /// Returns the arguments of a command that has no blobs. `input` holds the bytes of its source.
    #[inline(always)]
    pub(super) fn small_arguments<'a, 'r>(
        &'a self,
        input: &'a [u8],
        command: &Planned,
        room: &'r mut ArgumentBuffer<'a>,
    ) -> &'r [&'a [u8]] {
        let args = &self.args[command.args.0 as usize..command.args.1 as usize];
        room.hold(args, &input[command.start as usize..], &[])
    }

    /// Like `small_arguments`, without a buffer.
    #[inline(always)]
    pub(super) fn small_words<'a>(
        &'a self,
        input: &'a [u8],
        command: &Planned,
    ) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        let input = &input[command.start as usize..];
        self.args[command.args.0 as usize..command.args.1 as usize]
            .iter()
            .map(move |arg| arg.resolve(input, &[]))
    }

    /// Returns the first few arguments of a command whose other arguments are not needed before it runs.
    pub fn first_arguments<'a, 'r>(
        &'a self,
        command: &Planned,
        ring: &'a Ring,
        room: &'r mut ArgumentBuffer<'a>,
    ) -> &'r [&'a [u8]] {
        let (from, to) = command.args;
        let first = Planned { args: (from, to.min(from + FEW_ARGS as u32)), ..*command };
        self.arguments(&first, ring, room).0
    }

    /// Takes the bytes of the command at `index`, the last of its source, out of the batch.
    pub(super) fn take_command(&mut self, index: usize, ring: &Ring) -> OwnedCommand {
        let command = self.commands[index];
        let source = &mut self.sources[command.source as usize];
        let (start, end) = (command.start as usize, source.from);
        let (input, start) = match &mut source.bytes {
            InputBytes::Received { buffer, length } => {
                (ring.received(*buffer, *length)[start..end].to_vec(), 0)
            }
            InputBytes::Kept(bytes) => {
                source.from = 0;
                let rest = bytes.split_off(end);
                (std::mem::replace(bytes, rest), start)
            }
        };
        let (from, to) = (command.args.0 as usize, command.args.1 as usize);
        let args = if from == 0 && to == self.args.len() {
            std::mem::take(&mut self.args)
        } else {
            self.args[from..to].to_vec()
        };
        let blobs = &mut self.blobs[command.blobs.0 as usize..command.blobs.1 as usize];
        let blobs = blobs.iter_mut().map(std::mem::take).collect();
        OwnedCommand { input, start, args, blobs }
    }

    /// Returns the argument at `index`, or None if the command has too few.
    #[inline(always)]
    pub(super) fn argument<'a>(
        &'a self,
        command: &Planned,
        ring: &'a Ring,
        index: u32,
    ) -> Option<&'a [u8]> {
        let at = command.args.0 + index;
        if at >= command.args.1 {
            return None;
        }
        let input = &self.input(command.source, ring)[command.start as usize..];
        let blobs = &self.blobs[command.blobs.0 as usize..command.blobs.1 as usize];
        Some(self.args[at as usize].resolve(input, blobs))
    }

    pub fn clear(&mut self) {
        self.commands.clear();
        self.sources.clear();
        self.args.clear();
        if self.args.capacity() > KEPT_ARGS_MAX {
            self.args = Vec::new();
        }
        self.blobs.clear();
        self.keys.clear();
        self.asked = Asked::default();
    }
}

/// A reusable buffer for the argument slices of the running command.
pub struct ArgumentBuffer<'a> {
    few: [&'a [u8]; FEW_ARGS],
    many: Vec<&'a [u8]>,
}

impl<'a> ArgumentBuffer<'a> {
    pub fn new() -> Self {
        Self { few: [&[]; FEW_ARGS], many: Vec::new() }
    }

    #[inline(always)]
    fn hold(&mut self, args: &[Arg], input: &'a [u8], blobs: &'a [Bytes]) -> &[&'a [u8]] {
        if args.len() > FEW_ARGS {
            return self.collect_many(args.iter().map(|arg| arg.resolve(input, blobs)));
        }
        for (place, arg) in self.few.iter_mut().zip(args) {
            *place = arg.resolve(input, blobs);
        }
        &self.few[..args.len()]
    }

    /// Replaces the contents with these words.
    #[inline(always)]
    pub(super) fn collect(&mut self, words: impl Iterator<Item = &'a [u8]> + Clone) -> &[&'a [u8]] {
        let mut count = 0;
        for word in words.clone() {
            let Some(place) = self.few.get_mut(count) else { return self.collect_many(words) };
            (*place, count) = (word, count + 1);
        }
        &self.few[..count]
    }

    #[inline(never)]
    fn collect_many(&mut self, words: impl Iterator<Item = &'a [u8]>) -> &[&'a [u8]] {
        self.many.clear();
        self.many.extend(words);
        &self.many
    }
}

/// A key of this lane that a command of the batch names.
pub(super) struct PrefetchKey {
    /// The position of the command in the batch.
    pub(super) command: u32,
    pub(super) slot: Slot,
    /// The index of the argument that names a field or member of the key, if any.
    pub(super) member: Option<NonZeroU8>,
    pub(super) hash: KeyHash,
}
const _: () = assert!(size_of::<PrefetchKey>() == 16);

impl PrefetchKey {
    #[inline]
    pub(super) fn place(&self) -> (Slot, KeyHash) {
        (self.slot, self.hash)
    }
}

/// Collects the keys of this lane that one command names.
pub(super) struct KeyCollector<'a> {
    pub(super) keys: &'a mut Vec<PrefetchKey>,
    pub(super) command: u32,
    pub(super) member: Option<NonZeroU8>,
}

impl KeyCollector<'_> {
    #[inline]
    pub(super) fn add(&mut self, routed: RoutedKey) {
        if self.keys.len() < PREFETCHED_KEYS_MAX {
            let RoutedKey { slot, hash, .. } = routed;
            let Self { command, member, .. } = *self;
            self.keys.push(PrefetchKey { command, slot, member, hash });
        }
    }
}

/// A command that owns its bytes.
#[derive(Default)]
pub struct OwnedCommand {
    pub input: Vec<u8>,
    /// The offset of the parsed command in `input`.
    pub start: usize,
    pub args: Vec<Arg>,
    pub blobs: Vec<Bytes>,
}

impl OwnedCommand {
    #[inline]
    pub fn arg(&self, index: usize) -> &[u8] {
        self.args[index].resolve(&self.input[self.start..], &self.blobs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_takes_as_many_commands_as_run_in_time() {
        let connection = ConnectionId { index: 0, generation: 0 };
        let nothing = (0, 0);
        let command = Planned {
            connection,
            source: 0,
            start: 0,
            args: nothing,
            blobs: nothing,
            action: Action::Unresolved,
        };
        let commands = vec![command; BATCH_COMMANDS_MAX];
        let mut batch = Batch { commands, ..Batch::default() };
        let mut room_after = |taken| {
            batch.fit(taken, 1000);
            (0..=BATCH_COMMANDS_MAX).find(|&count| is_full(batch.room, &vec![command; count], &[]))
        };
        assert_eq!(room_after(0), Some(BATCH_COMMANDS_MAX));
        assert_eq!(room_after(700), Some(BATCH_COMMANDS_MAX));
        assert_eq!(room_after(1500), Some(BATCH_COMMANDS_MAX / 2));
        assert_eq!(room_after(1_000_000), Some(BATCH_COMMANDS_MIN));
        batch.clear();
        batch.fit(0, 1000);
        assert!(!is_full(batch.room, &[command; BATCH_COMMANDS_MIN - 1], &[]));
    }
}
