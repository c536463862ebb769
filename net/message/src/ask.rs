//! This module defines the questions that one lane sends to all lanes for server-wide commands, and their answers.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_access::UserId;
use ringlane_base::{Millis, Slot};
use ringlane_io::ring::ConnectionId;
use ringlane_metrics::hotkeys::{Counted, Wanted};
use ringlane_metrics::latency_events::{Event, LatencyEvents};
use ringlane_metrics::report::LaneReport;
use ringlane_metrics::sampling::LaneCurve;
use ringlane_metrics::slowlog::Entry;
use ringlane_session::client_filter::Filter;
use ringlane_session::reply::RespReply;

use crate::notes::{Audience, Kind};
use crate::waits::Unblock;

/// A question to a lane, for commands about all connections or the whole server.
#[derive(Clone, Debug)]
pub enum Question {
    /// Requests the lane's statistics for INFO and MEMORY STATS. The command latency histograms are large, so they are
    /// included only for LATENCY HISTOGRAM and `INFO latencystats`.
    Report {
        histograms: bool,
    },
    /// `CONFIG RESETSTAT`.
    ResetStats,
    /// `CLIENT LIST`: requests one line per matching client, starting at this index of the connection table.
    Clients(Filter, usize),
    /// `CLIENT UNBLOCK`: ends the wait of the client with this id, and answers whether it was
    /// waiting.
    Unblock(u64, Unblock),
    /// `CLIENT KILL`: kills the matching clients, starting at this index of the connection table, and counts them.
    KillClients(Filter, usize),
    /// The newest entries of the slow log, at most this many.
    Slowlog(usize),
    SlowlogLength,
    SlowlogReset,
    /// `HOTKEYS START` restarts the counting. `None` stands for `HOTKEYS RESET`, which discards the counts.
    HotKeysBegin(Option<Arc<Wanted>>),
    /// `HOTKEYS STOP`.
    HotKeysEnd,
    /// `HOTKEYS GET`.
    HotKeys,
    /// `MRC`: requests the estimated hit ratios for other memory sizes.
    Curve,
    /// Requests the events that LATENCY reports.
    LatencyEvents,
    /// `LATENCY RESET`: clears these events, or with `None` all events and the longest turn. The answer holds the
    /// events from before the reset.
    LatencyReset(Option<Box<[Event]>>),
    /// The node's CLIENT PAUSE has changed. The lane applies it, and if it has begun, waits for earlier writes.
    Pause(Option<Settling>),
    /// Closes the killed connections once the commands that they have begun are finished.
    CloseKilled(Settling),
    /// The lane answers this question later, when it is not within a batch of commands.
    Later(Box<Question>),
    /// The settings have changed. The lane answers once it has applied the change.
    Refresh,
    /// Like `Refresh`, and the lane also applies changed users to its connections.
    ReviewClients,
    /// Asks whether the lane has the connection of the client with this id. No client has the id 0.
    FindClient(u64),
    /// Requests the lane's matching channels of one kind, scanning its table from `cursor`.
    Channels {
        kind: Kind,
        pattern: Option<Vec<u8>>,
        audience: Audience,
        cursor: u64,
    },
    /// Requests the subscriber counts of the named channels that this lane manages.
    Listeners {
        kind: Kind,
        names: Vec<Vec<u8>>,
        audience: Audience,
    },
    /// Requests the number of keys in a slot. The answer is 0 if another lane owns the slot.
    SlotLength(Slot),
    /// Requests the number of keys in each of the lane's slots in this range.
    SlotLengths {
        first: u16,
        last: u16,
    },
    /// SCRIPT KILL and FUNCTION KILL: stops the lane's scripts, and counts them.
    KillScripts {
        functions: bool,
    },
    /// FUNCTION STATS: requests the lane's longest-running function.
    RunningFunction,
    /// Requests up to this many keys of a slot. Only the owning lane returns any, and a restricted user gets only keys
    /// that it may access.
    SlotKeys(Slot, usize, Option<UserId>),
}

/// The progress of a lane's wait for the commands that its connections have begun.
#[derive(Clone, Copy, Debug)]
pub struct Settling {
    /// The index in the connection table up to which the wait is over.
    pub next: usize,
    /// The connection at that index, with the number of the first reply that need not be awaited.
    pub awaited: Option<(ConnectionId, u32)>,
    /// When the wait is given up, by the steady clock.
    pub deadline: Millis,
    /// The wait for some connection has been given up.
    pub has_timed_out: bool,
}

impl Settling {
    pub fn until(deadline: Millis) -> Self {
        Self { next: 0, awaited: None, deadline, has_timed_out: false }
    }
}

impl Question {
    /// Whether connections must stay on their lanes until all lanes have answered, so that none is missed or seen
    /// twice.
    pub fn searches_connections(&self) -> bool {
        matches!(self, Self::Clients(..) | Self::KillClients(..) | Self::FindClient(1..))
    }
}

/// The answer to a `Question`. A long answer arrives in slices, and `rest` holds the question for the next slice.
pub enum Answer {
    Report(Box<LaneReport>),
    Lines {
        lines: Bytes,
        rest: Option<Box<Question>>,
    },
    Killed {
        count: u64,
        rest: Option<Box<Question>>,
    },
    Names {
        /// The names as RESP strings, and where each of those ends.
        names: (Bytes, Vec<usize>),
        rest: Option<Box<Question>>,
    },
    SlotLengths {
        lengths: Vec<(Slot, u64)>,
        rest: Option<Box<Question>>,
    },
    Count(u64),
    Counts(Vec<u64>),
    Client(Option<ConnectionId>),
    Slowlog(Vec<Entry>),
    LatencyEvents(Box<LatencyEvents>),
    Curve(Box<LaneCurve>),
    HotKeys(Box<Counted>),
    Keys(Vec<Vec<u8>>),
    Kills(Kills),
    Function(Option<RunningFunction>),
    /// A command that the lane has waited for is still running.
    Busy,
    /// The lane cannot answer yet.
    AskAgain(Box<Question>),
    Done,
}

impl Answer {
    /// Takes the follow-up question that fetches the next slice from the same lane.
    pub fn take_rest(&mut self) -> Option<Box<Question>> {
        match self {
            Self::Lines { rest, .. }
            | Self::Killed { rest, .. }
            | Self::Names { rest, .. }
            | Self::SlotLengths { rest, .. } => rest.take(),
            Self::Report(_)
            | Self::Count(_)
            | Self::Counts(_)
            | Self::Client(_)
            | Self::Slowlog(_)
            | Self::LatencyEvents(_)
            | Self::Curve(_)
            | Self::HotKeys(_)
            | Self::Keys(_)
            | Self::Kills(_)
            | Self::Busy
            | Self::AskAgain(_)
            | Self::Function(_)
            | Self::Done => None,
        }
    }
}

/// Defines accessors that unwrap an `Answer`. The question determines the variant, so any other variant is a bug.
macro_rules! contents {
    ($($name:ident -> $content:ty: $variant:pat => $it:expr;)*) => {
        impl Answer {
            $(pub fn $name(self) -> $content {
                let $variant = self else {
                    unreachable!(concat!("the question asks for ", stringify!($name)));
                };
                $it
            })*
        }
    };
}

contents! {
    report -> LaneReport: Self::Report(report) => *report;
    lines -> Bytes: Self::Lines { lines, .. } => lines;
    count -> u64: (Self::Count(count) | Self::Killed { count, .. }) => count;
    counts -> Vec<u64>: Self::Counts(counts) => counts;
    names -> (Bytes, Vec<usize>): Self::Names { names, .. } => names;
    slot_lengths -> Vec<(Slot, u64)>: Self::SlotLengths { lengths, .. } => lengths;
    keys -> Vec<Vec<u8>>: Self::Keys(keys) => keys;
    kills -> Kills: Self::Kills(kills) => kills;
    function -> Option<RunningFunction>: Self::Function(function) => function;
    client -> Option<ConnectionId>: Self::Client(client) => client;
    slow_commands -> Vec<Entry>: Self::Slowlog(entries) => entries;
    latency_events -> LatencyEvents: Self::LatencyEvents(events) => *events;
    curve -> LaneCurve: Self::Curve(curve) => *curve;
    hot_keys -> Counted: Self::HotKeys(counted) => *counted;
}

/// The input of a `Finish`: the answers in lane order, and the command's arguments.
pub struct Answers<'a> {
    pub connection: ConnectionId,
    pub args: &'a [Vec<u8>],
    pub by_lane: Vec<Answer>,
}

/// A function that builds the reply from all answers. `L` is the state of the asking lane.
pub type Finish<L> = fn(&mut L, Answers<'_>, &mut RespReply<'_>);

/// Unwraps the answers as reports, sorted by lane.
pub fn reports(answers: Vec<Answer>) -> Vec<LaneReport> {
    let mut reports: Vec<LaneReport> = answers.into_iter().map(Answer::report).collect();
    reports.sort_unstable_by_key(|report| report.lane);
    reports
}

/// The numbers of running scripts that SCRIPT KILL or FUNCTION KILL found on a lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kills {
    /// Scripts that had not written anything, and are aborted with an error.
    pub killed: u64,
    /// Scripts that cannot be killed because they have already written.
    pub wrote: u64,
    /// Functions found by SCRIPT KILL, or scripts found by FUNCTION KILL.
    pub others: u64,
}

/// A function that is paused between two of its slices, for FUNCTION STATS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningFunction {
    pub name: String,
    /// The calling command, truncated as in the slow log.
    pub command: Vec<Vec<u8>>,
    /// The time since the function was first paused.
    pub milliseconds: u64,
}
