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
use crate::returns::Whose;
use crate::scan::Scan;
use crate::under_way::UnderWay;
use crate::waits::WatchId;

/// The kind of parts, and how they become one answer; `L` is the state of the lane that merges
/// them.
pub enum Kind<L> {
    /// Replies, merged as the command's row says. `whole`: the command, if it begins anew once a part comes back.
    Replies {
        merge: Merger,
        replies: ReplyBuffer,
        stretches: Vec<Option<Stretch>>,
        whole: Option<Box<Spread>>,
        repeatable: Option<Repeatable>,
    },
    /// The reply to one GET, which stands for several.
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
    /// Confirmations of other lanes or nodes that they know what the command with this answer has changed, or their
    /// answers to WAIT, which are combined elsewhere.
    Told(ReplyBuffer),
    /// The same confirmations, after which this command runs on all primaries and gives the answer.
    Then(Box<Spread>),
    /// Confirmations of lanes that they watch keys for the client.
    Watched(WatchId),
}

/// A read of several keys, which runs again under claims if its parts may have seen half of a script.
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

/// What makes one reply out of those of several lanes.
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

/// Where the whole answer goes.
#[derive(Clone, Copy, Debug)]
pub enum Recipient {
    /// A reserved place of a connection; with `barrier` its later commands wait for this one.
    Place { connection: ConnectionId, sequence: u32, barrier: bool },
    /// A command or transaction under locks, one of whose commands is on whole databases.
    Step { coordinator: u32 },
    /// A paused script that has called a command about the server.
    Script(Whose),
    /// The store's broadcast of invalidations, which wants the greatest of the parts.
    Round(RoundId),
    /// The command has begun anew or timed out: what is still to come of it is not wanted.
    Nobody,
}

/// A command on all shards of several nodes.
pub struct Spread {
    pub to: Recipient,
    pub spec: &'static CommandSpec,
    pub options: ExecOptions,
    pub args: Vec<Vec<u8>>,
    /// When it was first sent. None: it has not been.
    pub since: Option<Millis>,
}

/// One answer in the making.
pub struct Gather<L> {
    pub to: Recipient,
    pub version: Version,
    pub remaining: usize,
    pub kind: Kind<L>,
}

impl<L> Gather<L> {
    /// Takes a part's reply.
    pub fn add_reply(&mut self, part: u32, reply: &ReplyBuffer, stretch: Stretch) {
        match &mut self.kind {
            Kind::Replies { replies, stretches, .. } => {
                // Each part is answered once, and its position is known.
                let Some(place @ None) = stretches.get_mut(part as usize) else { return };
                let from = replies.mark();
                replies.append(reply, stretch);
                *place = Some(Stretch { from, to: replies.mark() });
            }
            Kind::Shared(read) => read.reply.append(reply, stretch),
            Kind::Scan(scan) => {
                // It has one part, which may come in several slices.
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

    /// Takes an answer that adds nothing to the reply.
    pub fn add_confirmation(&mut self) {
        self.remaining -= 1;
    }

    /// Takes a lane's answer, or a slice of it.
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

/// The answers that a lane is waiting for. An index is reused once its answer is complete.
pub type Gathers<L> = UnderWay<Gather<L>>;
