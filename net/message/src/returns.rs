//! This module defines the results that helper threads and the disk thread send back to a lane.

use ringlane_cluster_core::documents::Document;
use ringlane_command::{CommandError, CommandSpec, Lookups};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_script::Tape;
use ringlane_store::{Effects, Exported, Notice, Reads};

use crate::exec_options::Outcome;
use crate::parcel::{Named, Parcel};

/// Identifies, within its lane, the command that a helper has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandOwner {
    /// An offloaded command whose slots all belong to one lane.
    Offload(u32),
    /// A command over several lanes.
    Coordinator(u32),
}

/// The result of a command that a helper has run.
pub struct Done {
    pub whose: CommandOwner,
    pub commands: Box<Parcel>,
    /// `Fine` or `Failed`: a helper has no time limit.
    pub ran: Outcome,
    pub reply: ReplyBuffer,
    /// The reply, if a script called the command.
    pub called: Option<Result<Tape, CommandError>>,
    /// Set if the command has no reply yet because it needs the values of these keys. It runs again once they are
    /// fetched.
    pub lookups: Option<Box<Lookups>>,
    /// The command's keyspace hits and misses.
    pub reads: Reads,
    pub pattern_reads: ringlane_store::PatternTable,
    /// The checked-out keys, with their current values.
    pub back: Vec<(Named, Option<Exported>)>,
    /// A copy of the command's value that shares no memory with the store, if the lane has asked for one.
    pub copy: Option<(Named, Exported)>,
    /// The changes made, if the lane needs a record of them, for example to replicate them.
    pub effects: Effects,
    pub notices: Vec<Notice>,
    /// The command's duration in clock ticks.
    pub ticks: u64,
}

/// The result of a disk job, or the text of an error.
pub struct Written {
    pub ticket: ReplyPlace,
    pub result: Result<Finished, String>,
}

/// The outcome of a successful job. The reply is `count` if there is one, and otherwise OK.
#[derive(Clone, Copy)]
pub enum Finished {
    Written,
    /// The settings or the users of this server have changed.
    Changed {
        count: Option<usize>,
    },
    /// The settings have changed, but are not saved. The reply is this text.
    Unsaved(&'static str),
    /// A change of a document was committed to the Raft log, in this version or an earlier one.
    Committed {
        document: Document,
        version: u64,
        count: Option<usize>,
    },
    /// Like `Committed`, for the region's name, which is stored in the catalog.
    RegionNamed {
        version: u64,
    },
}

/// The reserved position of the reply that waits for a disk job.
#[derive(Clone, Copy)]
pub struct ReplyPlace {
    pub connection: ConnectionId,
    pub sequence: u32,
    pub spec: &'static CommandSpec,
}
