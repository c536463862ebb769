//! Defines the requests between control planes and their replies. Each request has a number, which its reply repeats.

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use ringlane_base::LaneId;
use ringlane_cluster_core::bootstrap::Known;
use ringlane_cluster_core::capacity::load::LoadReport;
use ringlane_cluster_core::control::ControlMessage;
use ringlane_cluster_core::settings::PROTOCOL_OLDEST;
use ringlane_cluster_core::topology::HOST_BYTES_MAX;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, fields, write_bytes, write_text};
use ringlane_cluster_core::{Member, NodeId};

use crate::common_settings::{CommonSettings, Unapplied};
use crate::raft::encoding::{Ballot, Id, read_entries, write_entries};
use crate::raft::{Saved, TypeConfig, Vote};

/// A host, in brackets perhaps, and a port.
const ADDRESS_BYTES_MAX: usize = HOST_BYTES_MAX + "[]:65535".len();

/// The maximum size of an operator's request, which names only a few nodes.
const ADMIN_BYTES_MAX: usize = 64 << 10;

/// The maximum size of a request: a batch of Raft entries or a snapshot.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The maximum size of a reply: the status of a large cluster.
pub const ANSWER_BYTES_MAX: usize = 2 << 20;

#[derive(Clone, Debug)]
pub enum Request {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<u64>),
    /// A snapshot, for a node that is too far behind to be sent entries.
    Table {
        vote: Vote,
        saved: Box<Saved>,
    },
    ControlMessage(ControlMessage),
    HearsLeader,
    FindLeader,
    /// Asks which cluster the node knows, and optionally for its promise to join the sender's bootstrap.
    Known {
        from: NodeId,
        wants_promise: bool,
    },
    /// An operator's request, in JSON.
    Admin(Vec<u8>),
    StartFacts,
    /// Asks whether the node runs on, or is shutting down.
    Stays,
    /// Asks that this lane of the node connects to one of the caller's, for requests.
    Invite {
        lane: LaneId,
        by: Member,
    },
    /// Reports a node's load to the Raft leader, which answers with `NodesWanted`.
    Load {
        from: NodeId,
        report: Box<LoadReport>,
    },
    /// Tells the Raft leader a node's values of the settings that all nodes should share. It answers with its own.
    Common {
        from: NodeId,
        settings: CommonSettings,
        unapplied: Unapplied,
    },
}

impl Request {
    /// The oldest protocol that has this request.
    pub fn protocol(&self) -> u16 {
        match self {
            Self::Append(_)
            | Self::Vote(_)
            | Self::Table { .. }
            | Self::ControlMessage(_)
            | Self::HearsLeader
            | Self::FindLeader
            | Self::Known { .. }
            | Self::Admin(_)
            | Self::StartFacts
            | Self::Stays
            | Self::Invite { .. }
            | Self::Load { .. } => PROTOCOL_OLDEST,
            Self::Common { .. } => 4,
        }
    }
}

/// What a server must know of its cluster before it starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StartFacts {
    /// `None` if the cluster has recorded none yet, or no node answers. It cannot change while a process runs.
    pub hash_seed: Option<u64>,
    /// Whether the Raft log holds users, so that those of the node's configuration do not count.
    pub has_users: bool,
}

fields! { StartFacts { hash_seed, has_users } }

/// The Raft leader and its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    pub node: NodeId,
    pub address: String,
}

#[derive(Debug)]
pub enum Answer {
    /// The node cannot handle the request at the moment.
    Cannot,
    Append(AppendEntriesResponse<u64>),
    Vote(VoteResponse<u64>),
    Table(Vote),
    /// The message was received.
    Taken,
    HearsLeader(bool),
    Leader(Option<Leader>),
    Known(Known),
    /// In JSON.
    Admin(Vec<u8>),
    StartFacts(StartFacts),
    Stays(bool),
    NodesWanted(u16),
    Common(CommonSettings),
}

impl Wire<'_> for Leader {
    fn write(&self, out: &mut Vec<u8>) {
        self.node.write(out);
        write_text(&self.address, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { node: Wire::read(from)?, address: from.text(ADDRESS_BYTES_MAX)? })
    }
}

impl Wire<'_> for Request {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Append(request) => {
                0u8.write(out);
                Ballot(request.vote).write(out);
                request.prev_log_id.map(Id).write(out);
                request.leader_commit.map(Id).write(out);
                write_entries(&request.entries, out);
            }
            Self::Vote(request) => {
                1u8.write(out);
                Ballot(request.vote).write(out);
                request.last_log_id.map(Id).write(out);
            }
            Self::Table { vote, saved } => {
                2u8.write(out);
                Ballot(*vote).write(out);
                saved.write(out);
            }
            Self::ControlMessage(message) => {
                3u8.write(out);
                message.write(out);
            }
            Self::HearsLeader => 4u8.write(out),
            Self::FindLeader => 5u8.write(out),
            Self::Known { from, wants_promise } => {
                6u8.write(out);
                from.write(out);
                wants_promise.write(out);
            }
            Self::Admin(question) => {
                7u8.write(out);
                write_bytes(question, out);
            }
            Self::StartFacts => 8u8.write(out),
            Self::Stays => 9u8.write(out),
            Self::Invite { lane, by } => {
                10u8.write(out);
                lane.write(out);
                by.write(out);
            }
            Self::Load { from, report } => {
                11u8.write(out);
                from.write(out);
                report.write(out);
            }
            Self::Common { from, settings, unapplied } => {
                12u8.write(out);
                from.write(out);
                settings.write(out);
                unapplied.write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match u8::read(from)? {
            0 => {
                let vote = Ballot::read(from)?.0;
                let prev_log_id = read_id(from)?;
                let leader_commit = read_id(from)?;
                let entries = read_entries(from)?;
                let next = prev_log_id.map_or(0, |id| id.index + 1);
                if entries.first().is_some_and(|entry| entry.log_id.index != next) {
                    return Err(Malformed::Meaningless);
                }
                Self::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
            }
            1 => Self::Vote(VoteRequest::new(Ballot::read(from)?.0, read_id(from)?)),
            2 => Self::Table { vote: Ballot::read(from)?.0, saved: Box::new(Saved::read(from)?) },
            3 => Self::ControlMessage(Wire::read(from)?),
            4 => Self::HearsLeader,
            5 => Self::FindLeader,
            6 => Self::Known { from: Wire::read(from)?, wants_promise: Wire::read(from)? },
            7 => Self::Admin(from.bytes(ADMIN_BYTES_MAX)?.to_vec()),
            8 => Self::StartFacts,
            9 => Self::Stays,
            10 => Self::Invite { lane: Wire::read(from)?, by: Wire::read(from)? },
            11 => Self::Load { from: Wire::read(from)?, report: Wire::read(from)? },
            12 => Self::Common {
                from: Wire::read(from)?,
                settings: Wire::read(from)?,
                unapplied: Wire::read(from)?,
            },
            13.. => return Err(Malformed::Meaningless),
        })
    }
}

fn read_id(from: &mut Reader<'_>) -> Result<Option<crate::raft::LogId>, Malformed> {
    let id: Option<Id> = Wire::read(from)?;
    Ok(id.map(|Id(id)| id))
}

impl Wire<'_> for Answer {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Cannot => 0u8.write(out),
            Self::Append(AppendEntriesResponse::Success) => 1u8.write(out),
            Self::Append(AppendEntriesResponse::PartialSuccess(id)) => {
                2u8.write(out);
                id.map(Id).write(out);
            }
            Self::Append(AppendEntriesResponse::Conflict) => 3u8.write(out),
            Self::Append(AppendEntriesResponse::HigherVote(vote)) => {
                4u8.write(out);
                Ballot(*vote).write(out);
            }
            Self::Vote(answer) => {
                5u8.write(out);
                Ballot(answer.vote).write(out);
                answer.vote_granted.write(out);
                answer.last_log_id.map(Id).write(out);
            }
            Self::Table(vote) => {
                6u8.write(out);
                Ballot(*vote).write(out);
            }
            Self::Taken => 7u8.write(out),
            Self::HearsLeader(hears) => {
                8u8.write(out);
                hears.write(out);
            }
            Self::Leader(leader) => {
                9u8.write(out);
                leader.write(out);
            }
            Self::Known(known) => {
                10u8.write(out);
                known.write(out);
            }
            Self::Admin(answer) => {
                11u8.write(out);
                write_bytes(answer, out);
            }
            Self::StartFacts(facts) => {
                12u8.write(out);
                facts.write(out);
            }
            Self::Stays(stays) => {
                13u8.write(out);
                stays.write(out);
            }
            Self::NodesWanted(nodes) => {
                14u8.write(out);
                nodes.write(out);
            }
            Self::Common(settings) => {
                15u8.write(out);
                settings.write(out);
            }
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match u8::read(from)? {
            0 => Self::Cannot,
            1 => Self::Append(AppendEntriesResponse::Success),
            2 => Self::Append(AppendEntriesResponse::PartialSuccess(read_id(from)?)),
            3 => Self::Append(AppendEntriesResponse::Conflict),
            4 => Self::Append(AppendEntriesResponse::HigherVote(Ballot::read(from)?.0)),
            5 => {
                let (vote, granted) = (Ballot::read(from)?.0, bool::read(from)?);
                Self::Vote(VoteResponse::new(vote, read_id(from)?, granted))
            }
            6 => Self::Table(Ballot::read(from)?.0),
            7 => Self::Taken,
            8 => Self::HearsLeader(Wire::read(from)?),
            9 => Self::Leader(Wire::read(from)?),
            10 => Self::Known(Wire::read(from)?),
            11 => Self::Admin(from.bytes(ANSWER_BYTES_MAX)?.to_vec()),
            12 => Self::StartFacts(Wire::read(from)?),
            13 => Self::Stays(Wire::read(from)?),
            14 => Self::NodesWanted(Wire::read(from)?),
            15 => Self::Common(Wire::read(from)?),
            16.. => return Err(Malformed::Meaningless),
        })
    }
}
