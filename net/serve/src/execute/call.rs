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
    /// On several lanes, as `CommandSpec::merge` specifies.
    Several,
    /// In slices, since it has very many keys, on any number of lanes.
    Slices,
}

/// A client's command, with its spec, its target and its arguments.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub connection: ConnectionId,
    pub spec: &'static CommandSpec,
    pub target: Target,
    /// The slot and hash of the first key, if one lane owns all keys.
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
    /// It has been answered or sent on. The caller adds it to the statistics if its target is this lane or
    /// several lanes.
    Done,
    /// It runs under a coordinator, is paused, waits for cold values or EXEC, or has been refused. It is added to the
    /// statistics only once it has run.
    CountedLater,
    /// It waits for a slot, a helper thread or the disk, so later commands could overtake it. It is added to the
    /// statistics once it has run.
    Deferred,
    /// It runs in slices, once the caller has moved its bytes into an `OwnedCommand`.
    Bulk(Box<BulkCall>),
}

impl Dispatched {
    /// Whether the caller adds the command to the statistics. One that runs elsewhere or later is counted where it
    /// runs.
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
