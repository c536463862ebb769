//! A batch holds planned commands: their table rows, their targets, and the location of their bytes until they have
//! run.

use std::num::NonZeroU8;

use bytes::Bytes;
use ringlane_base::{KeyHash, Slot};
use ringlane_command::{Args, CommandSpec, Flags, RoutedKey};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_resp::{Arg, ProtocolError};
use ringlane_store::Asked;

use crate::execute::call::Target;

/// Commands that are planned before the first of them runs.
pub const BATCH_COMMANDS_MAX: usize = 64;
/// A batch may always take this many commands, however long they run.
const BATCH_COMMANDS_MIN: usize = 8;
/// Arguments that most commands have at most, and that `Batch::first_arguments` returns at most.
const FEW_ARGS: usize = 8;
/// Arguments after which a batch takes no further command: commands of many fields or members are
/// as long as many commands.
const BATCH_ARGS_MAX: Threshold = Threshold::new(384, 16);

/// Commands of one row that are timed together at most where they follow each other: reading the clock takes as long as
/// a tenth of a GET.
pub(super) const TIMED_TOGETHER_MAX: usize = 8;

/// Keys of one batch whose memory is fetched ahead; more would push each other out again.
const KEYS_FETCHED_MAX: usize = 4 * BATCH_COMMANDS_MAX;

/// Where a command's bytes lie until it has run.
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
    /// Where unparsed bytes begin.
    pub from: usize,
    /// The rest of the input is an unfinished command: nothing can be parsed before more bytes
    /// come.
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
    /// No such command or subcommand, or not with this number of arguments: `table::resolve` tells
    /// them apart.
    Unresolved,
    Malformed(ProtocolError),
    /// There was no memory for its arguments.
    Discarded,
}

/// One command of a batch.
#[derive(Clone, Copy)]
pub struct Planned {
    pub connection: ConnectionId,
    pub source: u32,
    /// The command's first byte in its source.
    pub(super) start: u32,
    pub(super) args: (u32, u32),
    pub(super) blobs: (u32, u32),
    pub action: Action,
}

impl Planned {
    /// The row of a plain command that has no blobs: room is claimed for those.
    #[inline]
    pub(super) fn plain(&self) -> Option<&'static CommandSpec> {
        let Action::Command { spec, .. } = self.action else { return None };
        (spec.flags.contains(Flags::PLAIN) && !self.has_blobs()).then_some(spec)
    }

    #[inline]
    pub(super) fn has_blobs(&self) -> bool {
        self.blobs.0 != self.blobs.1
    }

    /// True for a command of very many keys, which runs in slices.
    pub fn is_in_slices(&self) -> bool {
        matches!(self.action, Action::Command { target: Target::Slices, .. })
    }
}

/// How many commands and arguments are planned together.
#[derive(Clone, Copy)]
pub(super) struct Room {
    commands: usize,
    args: usize,
}

impl Default for Room {
    fn default() -> Self {
        Self { commands: BATCH_COMMANDS_MAX, args: BATCH_ARGS_MAX.get() }
    }
}

/// The commands of a batch and what they point to.
#[derive(Default)]
pub struct Batch {
    pub commands: Vec<Planned>,
    pub sources: Vec<Source>,
    pub(super) args: Vec<Arg>,
    pub(super) blobs: Vec<Bytes>,
    /// The keys of this lane that the commands name, in order, for prefetching.
    pub(super) keys: Vec<Named>,
    /// How far their memory has been asked for.
    pub(super) asked: Asked,
    pub(super) room: Room,
}

/// Whether a batch of these commands takes no more.
#[inline]
pub(super) fn is_full(room: Room, commands: &[Planned], args: &[Arg]) -> bool {
    commands.len() >= room.commands || args.len() >= room.args
}

impl Batch {
    pub fn is_full(&self) -> bool {
        is_full(self.room, &self.commands, &self.args)
    }

    /// Lets the next batch ask for about this many values at most. An MGET asks for one with each argument.
    #[inline]
    pub fn limit(&mut self, values_max: usize) {
        self.room.args = values_max.saturating_mul(2).clamp(1, BATCH_ARGS_MAX.get());
    }

    /// Sets the size of the next batch from the ticks that this one took, so that it fits into `most`. Commands behind
    /// a cut have to be planned again, which is wasted work.
    pub fn fit(&mut self, taken: u64, most: u64) {
        if self.commands.is_empty() {
            return;
        }
        let in_time = (self.commands.len() as u64).saturating_mul(most / 4 * 3) / taken.max(1);
        self.room.commands = (in_time as usize).clamp(BATCH_COMMANDS_MIN, BATCH_COMMANDS_MAX);
    }

    /// The bytes of a source.
    pub fn input<'a>(&'a self, source: u32, ring: &'a Ring) -> &'a [u8] {
        self.sources[source as usize].bytes.of(ring)
    }

    /// A command's arguments, and those that have an allocation of their own.
    #[inline]
    pub fn arguments<'a, 'r>(
        &'a self,
        command: &Planned,
        ring: &'a Ring,
        room: &'r mut ArgumentRoom<'a>,
    ) -> (&'r [&'a [u8]], &'a [Bytes]) {
        let input = &self.input(command.source, ring)[command.start as usize..];
        let blobs = &self.blobs[command.blobs.0 as usize..command.blobs.1 as usize];
        let args = &self.args[command.args.0 as usize..command.args.1 as usize];
        (room.hold(args, input, blobs), blobs)
    }

    /// The arguments of a command that has no blobs, and whose source has these bytes.
    #[inline(always)]
    pub(super) fn small_arguments<'a, 'r>(
        &'a self,
        input: &'a [u8],
        command: &Planned,
        room: &'r mut ArgumentRoom<'a>,
    ) -> &'r [&'a [u8]] {
        let args = &self.args[command.args.0 as usize..command.args.1 as usize];
        room.hold(args, &input[command.start as usize..], &[])
    }

    /// The first few arguments of a command whose other arguments are not needed before it runs.
    pub fn first_arguments<'a, 'r>(
        &'a self,
        command: &Planned,
        ring: &'a Ring,
        room: &'r mut ArgumentRoom<'a>,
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

    /// One argument of a command, if it has so many.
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
        self.blobs.clear();
        self.keys.clear();
        self.asked = Asked::default();
    }
}

/// Where the arguments of one command after the other stand while it runs.
pub struct ArgumentRoom<'a> {
    few: [&'a [u8]; FEW_ARGS],
    many: Vec<&'a [u8]>,
}

impl<'a> ArgumentRoom<'a> {
    pub fn new() -> Self {
        Self { few: [&[]; FEW_ARGS], many: Vec::new() }
    }

    #[inline(always)]
    fn hold(&mut self, args: &[Arg], input: &'a [u8], blobs: &'a [Bytes]) -> &[&'a [u8]] {
        if args.len() > FEW_ARGS {
            return self.hold_many(args, input, blobs);
        }
        for (place, arg) in self.few.iter_mut().zip(args) {
            *place = arg.resolve(input, blobs);
        }
        &self.few[..args.len()]
    }

    #[inline(never)]
    fn hold_many(&mut self, args: &[Arg], input: &'a [u8], blobs: &'a [Bytes]) -> &[&'a [u8]] {
        self.many.clear();
        self.many.extend(args.iter().map(|arg| arg.resolve(input, blobs)));
        &self.many
    }
}

/// A key of this lane that a command of the batch names.
pub(super) struct Named {
    /// The position of the command in the batch.
    pub(super) command: u32,
    pub(super) slot: Slot,
    /// Which argument of the command names a field or member of the key, if one does.
    pub(super) member: Option<NonZeroU8>,
    pub(super) hash: KeyHash,
}
const _: () = assert!(size_of::<Named>() == 16);

impl Named {
    #[inline]
    pub(super) fn place(&self) -> (Slot, KeyHash) {
        (self.slot, self.hash)
    }
}

/// Collects the keys of this lane that one command names.
pub(super) struct Naming<'a> {
    pub(super) keys: &'a mut Vec<Named>,
    pub(super) command: u32,
    pub(super) member: Option<NonZeroU8>,
}

impl Naming<'_> {
    #[inline]
    pub(super) fn add(&mut self, routed: RoutedKey) {
        if self.keys.len() < KEYS_FETCHED_MAX {
            let RoutedKey { slot, hash, .. } = routed;
            let Self { command, member, .. } = *self;
            self.keys.push(Named { command, slot, member, hash });
        }
    }
}

/// A command that owns its bytes.
#[derive(Default)]
pub struct OwnedCommand {
    pub input: Vec<u8>,
    /// Where in `input` the parsed command begins.
    pub start: usize,
    pub args: Vec<Arg>,
    pub blobs: Vec<Bytes>,
}

impl OwnedCommand {
    pub fn copy_of(args: Args<'_>) -> Self {
        let mut command = Self::default();
        for arg in args.from(0) {
            let start = command.input.len() as u32;
            command.input.extend_from_slice(arg);
            command.args.push(Arg::Range { start, end: command.input.len() as u32 });
        }
        command
    }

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
