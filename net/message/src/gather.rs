//! A `Gather` is an incomplete reply: the parts that lanes have sent so far, and the destination of the whole.

use ringlane_base::Millis;
use ringlane_command::{Access, CommandSpec, Flags, Merge};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_resp::Version;
use ringlane_store::OwnedKey;
use ringlane_store::regions::RoundId;

use crate::ask::{Answer, Finish};
use crate::exec_options::ExecOptions;
use crate::parcel::Parcel;
use crate::returns::CommandOwner;
use crate::scan::Scan;
use crate::under_way::UnderWay;
use crate::waits::WatchId;

/// The collected parts of a gather, and how to combine them. `L` is the state of the merging lane.
pub enum Kind<L> {
    /// Replies that are merged as the command table specifies. `whole` holds the command if it must restart when a part
    /// is returned unexecuted.
    Replies {
        merge: Merger,
        replies: ReplyBuffer,
        stretches: Vec<Option<Stretch>>,
        whole: Option<Box<Broadcast>>,
        repeatable: Option<Repeatable>,
    },
    /// The reply to one forwarded GET of a hot key, which answers several GETs of that key.
    Shared(SharedRead),
    /// Answers of lanes to a question; the command that asked finishes the reply.
    Answers {
        answers: Vec<Vec<Answer>>,
        finish: Finish<L>,
        args: Vec<Vec<u8>>,
        searches_connections: bool,
    },
    /// Slices of a SCAN, which goes from lane to lane.
    Scan(Box<Scan>),
    /// A finished reply that waits until other lanes or nodes confirm the command's changes. WAIT also uses this
    /// variant to count the lanes that have answered, but combines their answers elsewhere.
    Told(ReplyBuffer),
    /// A command that waits for confirmations from other lanes or nodes, and then runs on all primaries to produce the
    /// reply.
    Then(Box<Broadcast>),
    /// Confirmations of lanes that they watch keys for the client.
    Watched(WatchId),
}

/// A saved multi-key read. If a script with the permit may have run between its parts, the read runs again with its
/// keys claimed, so that it sees all of the script's writes or none.
pub struct Repeatable {
    pub command: Box<Parcel>,
    pub has_met_permit: bool,
}

/// The GETs of a hot key that share one request.
pub struct SharedRead {
    pub places: Vec<(ConnectionId, u32)>,
    pub key: OwnedKey,
    pub class: Option<usize>,
    pub reply: ReplyBuffer,
}

/// The method by which the replies of several lanes are combined.
#[derive(Clone, Copy)]
pub enum Merger {
    Row(Merge),
    RegionStatus,
    RefusedWrites,
    Patterns,
}

impl From<Merge> for Merger {
    #[inline]
    fn from(merge: Merge) -> Self {
        Self::Row(merge)
    }
}

impl From<&CommandSpec> for Merger {
    #[inline]
    fn from(spec: &CommandSpec) -> Self {
        if spec.flags.contains(Flags::REPORTS_LINKS) {
            Self::RegionStatus
        } else if spec.flags.contains(Flags::REPORTS_PATTERNS) {
            Self::Patterns
        } else if spec.flags.contains(Flags::ON_REFUSED_WRITES) && spec.access != Access::Write {
            Self::RefusedWrites
        } else {
            Self::Row(spec.merge)
        }
    }
}

/// The destination of the merged reply.
#[derive(Clone, Copy, Debug)]
pub enum Recipient {
    /// A reserved position in a connection's replies. With `barrier`, the connection's later commands wait for this
    /// one.
    Place { connection: ConnectionId, sequence: u32, barrier: bool },
    /// The coordinator of a command or transaction under locks, which is running a command on whole databases.
    Step { coordinator: u32 },
    /// A paused script that has called a command about the server.
    Script(CommandOwner),
    /// The store, which has sent `REGION INVALIDATE` to the lanes and needs the greatest of their integer replies.
    Round(RoundId),
    /// The command has restarted or timed out, so its remaining parts are discarded.
    Nobody,
}

/// A command on all shards of several nodes.
pub struct Broadcast {
    pub to: Recipient,
    pub spec: &'static CommandSpec,
    pub options: ExecOptions,
    pub args: Vec<Vec<u8>>,
    /// The time at which the command was first sent, or `None` before that.
    pub since: Option<Millis>,
}

/// A reply that is being assembled from parts.
pub struct Gather<L> {
    pub to: Recipient,
    pub version: Version,
    pub remaining: usize,
    pub kind: Kind<L>,
}

impl<L> Gather<L> {
    /// Stores the reply to one part.
    #[inline]
    pub fn add_reply(&mut self, part: u32, reply: &ReplyBuffer, stretch: Stretch) {
        match &mut self.kind {
            Kind::Replies { replies, stretches, .. } => {
                // Ignore a reply to an unknown part, or to one that has already been answered.
                let Some(place @ None) = stretches.get_mut(part as usize) else { return };
                let from = replies.mark();
                replies.append(reply, stretch);
                *place = Some(Stretch { from, to: replies.mark() });
            }
            Kind::Shared(read) => read.reply.append(reply, stretch),
            Kind::Scan(scan) => {
                // A scan counts as one part, which may arrive in several slices.
                if !scan.take(reply, stretch) {
                    return;
                }
            }
            Kind::Answers { .. } | Kind::Told(_) | Kind::Then(_) | Kind::Watched(_) => {
                unreachable!("a reply came for a question")
            }
        }
        self.remaining -= 1;
    }

    /// Prepares for a long wait. Its buffers come from a pool, and may have grown for a much longer reply.
    pub fn release_spare_capacity(&mut self) {
        if let Kind::Replies { replies, repeatable, .. } = &mut self.kind {
            if replies.bytes.capacity() > 2 * replies.bytes.len() {
                replies.bytes.shrink_to_fit();
            }
            if let Some(read) = repeatable {
                read.command.replies = ReplyBuffer::default();
            }
        }
    }

    /// Counts a part that adds nothing to the reply.
    pub fn add_confirmation(&mut self) {
        self.remaining -= 1;
    }

    /// Stores a lane's answer, or one slice of it.
    pub fn add_answer(&mut self, part: u32, answer: Answer, last: bool) {
        if let Kind::Answers { answers, .. } = &mut self.kind {
            answers[part as usize].push(answer);
        } else {
            assert!(
                matches!(self.kind, Kind::Told(_) | Kind::Then(_)),
                "an answer came for a command"
            );
        }
        self.remaining -= usize::from(last);
    }
}

/// The replies that a lane is assembling. An index is reused once its reply is complete.
pub type Gathers<L> = UnderWay<Gather<L>>;
