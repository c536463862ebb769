//! This module defines the questions that one lane sends to all lanes for server-wide commands, and their answers.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_access::UserId;
use ringlane_base::Slot;
use ringlane_io::ring::ConnectionId;
use ringlane_metrics::hotkeys::{Counted, Wanted};
use ringlane_metrics::latency_events::{Event, LatencyEvents};
use ringlane_metrics::report::LaneReport;
use ringlane_metrics::sampling::LaneCurve;
use ringlane_metrics::slowlog::Entry;
use ringlane_session::client_filter::Filter;
use ringlane_session::reply::RespReply;

use crate::notes::Kind;
use crate::waits::Unblock;

/// A question to a lane, for commands about all connections or the whole server.
#[derive(Clone, Debug)]
pub enum Question {
    /// Everything the lane counts: INFO, MEMORY STATS. The latencies of commands come along only
    /// where they are shown, since they are the larger part: LATENCY HISTOGRAM, `INFO
    /// latencystats`.
    Report {
        histograms: bool,
    },
    /// `CONFIG RESETSTAT`.
    ResetStats,
    /// One line a client: `CLIENT LIST`, with its filters, from this place in the table on.
    Clients(Filter, usize),
    /// `CLIENT UNBLOCK`: ends the wait of the client with this id, and answers whether it was
    /// waiting.
    Unblock(u64, Unblock),
    /// `CLIENT KILL`: how many were killed, from this place in the table on.
    KillClients(Filter, usize),
    /// The newest entries of the slow log, at most this many.
    Slowlog(usize),
    SlowlogLength,
    SlowlogReset,
    /// `HOTKEYS START`: counts anew; `HOTKEYS RESET` (None): forgets what was counted.
    HotKeysBegin(Option<Arc<Wanted>>),
    /// `HOTKEYS STOP`.
    HotKeysEnd,
    /// `HOTKEYS GET`.
    HotKeys,
    /// `MRC`: the hit ratios of other sizes of memory.
    Curve,
    /// The events of LATENCY.
    LatencyEvents,
    /// `LATENCY RESET`: these events are forgotten; without names all, and the longest turn. Answered
    /// with the events as they were.
    LatencyReset(Option<Box<[Event]>>),
    /// Settings or the pause have changed; answered once the lane obeys them.
    Refresh,
    /// Like `Refresh`, and the lane also applies changed users to its connections.
    ReviewClients,
    /// Does the lane hold the connection of the client with this id? No client has the id 0.
    FindClient(u64),
    /// Channels of a kind that live on this lane and match, downward from a place in its table.
    Channels {
        kind: Kind,
        pattern: Option<Vec<u8>>,
        until: usize,
    },
    /// How many listeners these names have, as far as they live on this lane.
    Listeners {
        kind: Kind,
        names: Vec<Vec<u8>>,
    },
    /// How many keys a slot has; 0 if it is another lane's.
    SlotLength(Slot),
    /// How many keys each of the lane's slots in this range has.
    SlotLengths {
        first: u16,
        last: u16,
    },
    /// SCRIPT KILL, FUNCTION KILL: ends scripts of the lane, and answers how many.
    KillScripts {
        functions: bool,
    },
    /// FUNCTION STATS: the function of the lane that has run longest.
    RunningFunction,
    /// Keys of a slot, at most so many; none if it is another lane's. A restricted user gets only its own.
    SlotKeys(Slot, usize, Option<UserId>),
}

impl Question {
    /// Whether connections must stay on their lanes until all have answered.
    pub fn searches_connections(&self) -> bool {
        matches!(self, Self::Clients(..) | Self::KillClients(..) | Self::FindClient(1..))
    }
}

/// The answer to a `Question`. Long ones come in slices, each with the question for the next.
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
        names: Vec<Vec<u8>>,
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
    /// The lane cannot answer yet.
    AskAgain(Box<Question>),
    Done,
}

impl Answer {
    /// The question that brings the rest of the answer from the same lane.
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
            | Self::AskAgain(_)
            | Self::Function(_)
            | Self::Done => None,
        }
    }
}

/// Takes an answer apart by the variant that its question has; any other variant is a bug of ours.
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
    names -> Vec<Vec<u8>>: Self::Names { names, .. } => names;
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

/// The answers of all lanes, in their order, and the command's own arguments: the input of a
/// `Finish`.
pub struct Answers<'a> {
    pub connection: ConnectionId,
    pub args: &'a [Vec<u8>],
    pub by_lane: Vec<Answer>,
}

/// Writes the reply out of all answers; `L` is the state of the lane that has asked.
pub type Finish<L> = fn(&mut L, Answers<'_>, &mut RespReply<'_>);

/// The reports among the answers, in the order of the lanes.
pub fn reports(answers: Vec<Answer>) -> Vec<LaneReport> {
    let mut reports: Vec<LaneReport> = answers.into_iter().map(Answer::report).collect();
    reports.sort_unstable_by_key(|report| report.lane);
    reports
}

/// Scripts that SCRIPT KILL or FUNCTION KILL found at a lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kills {
    /// Scripts that have written nothing: they end with an error.
    pub killed: u64,
    /// Scripts that have written: nothing ends them.
    pub wrote: u64,
    /// Running functions where scripts were to be killed, or scripts where functions were.
    pub others: u64,
}

/// A function that is paused between two of its slices, for FUNCTION STATS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningFunction {
    pub name: String,
    /// The command that has called it, shortened as in the slow log.
    pub command: Vec<Vec<u8>>,
    /// Time since its first pause.
    pub milliseconds: u64,
}
