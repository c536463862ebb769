//! A `Call` is a client's command that has been parsed and routed. The other types describe its target and its outcome.

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandSpec, RoutedKey};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::ExecOptions;

/// Where a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// On this lane, which owns all its keys.
    Here,
    /// On the lane that owns all its keys.
    Lane(LaneId),
    /// On several lanes, or wherever the `merge` of its row says.
    Several,
    /// In slices, since it has very many keys, on any number of lanes.
    Slices,
}

/// A client's command, with its table row, its target and its arguments.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub connection: ConnectionId,
    pub spec: &'static CommandSpec,
    pub target: Target,
    /// The first key, hashed, if one lane owns all keys.
    pub routed: Option<RoutedKey>,
    pub args: Args<'a>,
}

/// The result of a check that may keep a command from beginning.
pub type Admission<T = ()> = Result<T, Stop>;

/// Why a command does not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Its connection is parked. The caller keeps the command and retries it later.
    Parked,
    /// It has been answered with an error, or its connection is closing.
    Refused,
}

/// The outcome of dispatching a command.
pub enum Dispatched {
    /// The caller only has to count the command, and only if its target is this lane or several lanes.
    Done,
    /// It is coordinated, paused or waits for cold values, and is counted once it has run.
    CountedLater,
    /// It waits for a slot, a helper or the disk. It is counted once it has run, and later commands could overtake it.
    Deferred,
    /// It runs in slices, once the caller has moved its bytes into an `OwnedCommand`.
    Bulk(Box<BulkCall>),
}

impl Dispatched {
    /// Whether the caller counts the command. One that runs elsewhere or later is counted where it runs.
    #[inline]
    pub fn is_counted_now(&self, target: Target) -> bool {
        matches!(self, Self::Done) && matches!(target, Target::Here | Target::Several)
    }
}

/// A bulk command that has just begun, with the position that is reserved for its reply.
#[derive(Clone, Copy)]
pub struct BulkCall {
    pub connection: ConnectionId,
    pub sequence: u32,
    pub spec: &'static CommandSpec,
    pub options: ExecOptions,
}
