//! This module defines the results that helper threads and the disk thread send back to a lane.

use ringlane_cluster_core::documents::Document;
use ringlane_command::{CommandError, CommandSpec, Lookups};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_script::Tape;
use ringlane_store::{Effects, Exported, Notice, Reads};

use crate::exec_options::Outcome;
use crate::parcel::{Named, Parcel};

/// The lane's number for the command that a helper has run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// An offloaded command, all of whose slots are that lane's.
    Offload(u32),
    /// A command over several lanes.
    Coordinator(u32),
}

/// The result of a command that a helper has run.
pub struct Done {
    pub whose: Whose,
    pub commands: Box<Parcel>,
    /// `Fine` or `Failed`: a helper has no time limit.
    pub ran: Outcome,
    pub reply: ReplyBuffer,
    /// The answer, if a script has called the command.
    pub called: Option<Result<Tape, CommandError>>,
    /// Set if there is no answer yet: the command asks what these keys hold, and runs again then.
    pub lookups: Option<Box<Lookups>>,
    /// How many of the keys that it looked for were there, and how many not.
    pub reads: Reads,
    pub pattern_reads: ringlane_store::PatternTable,
    /// The checked-out keys, with their current values.
    pub back: Vec<(Named, Option<Exported>)>,
    /// The changes made, if a listener of the lane wants them.
    pub effects: Effects,
    pub notices: Vec<Notice>,
    /// Ticks that the command took.
    pub ticks: u64,
}

/// The result of a disk job, or the text of an error.
pub struct Written {
    pub ticket: ReplyPlace,
    pub result: Result<Finished, String>,
}

/// What a job has done. The reply is `count` if there is one, and otherwise OK.
#[derive(Clone, Copy)]
pub enum Finished {
    Written,
    /// The settings or the users of this server have changed.
    Changed {
        count: Option<usize>,
    },
    /// The settings have changed, but are not saved. The reply is this text.
    Unsaved(&'static str),
    /// The Raft log has a change of a document, in this version at the latest.
    Committed {
        document: Document,
        version: u64,
        count: Option<usize>,
    },
    /// The same for the name of the region, which is in the catalog.
    RegionNamed {
        version: u64,
    },
}

/// The place of the reply that waits for such a job.
#[derive(Clone, Copy)]
pub struct ReplyPlace {
    pub connection: ConnectionId,
    pub sequence: u32,
    pub spec: &'static CommandSpec,
}
