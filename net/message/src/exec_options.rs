//! This module defines the options with which a command runs, on any lane or thread.

use ringlane_access::UserId;
use ringlane_base::{ClientId, Database};
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_command::keys::keyspace::filtered_handler;
use ringlane_command::{CommandSpec, Flags, HandlerLimits, Waiting};
use ringlane_io::ring::ConnectionId;
use ringlane_resp::Version;
use ringlane_store::AccessOptions;
use smallvec::SmallVec;

pub const USER_GONE: &str = "NOPERM The user of this command has been deleted";

/// The arguments of one command. Up to eight are stored inline.
pub type Slices<'a> = SmallVec<&'a [u8], 8>;

/// The outcome of running a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Fine,
    /// The command replied with an error.
    Failed,
    /// The command would take too long here. Nothing was changed or answered; it runs again on a
    /// helper or, with `Flags::AWAITS_FILL`, as a blocked command.
    Offload,
}

/// The options with which a command handler runs.
#[derive(Clone, Copy)]
pub struct ExecOptions {
    pub database: Database,
    pub version: Version,
    pub access_options: AccessOptions,
    /// The consistency level of the command.
    pub level: Level,
    /// Set for a read that a replica answers.
    pub at_replica: Option<FloorAge>,
    /// Set for commands of a client that uses client-side caching (`CLIENT TRACKING`).
    pub mark: Option<Mark>,
    /// The client's user, if it is restricted and its rights matter while the command runs (`user_for`).
    pub user: Option<UserId>,
    /// The client's user, even if `user` is not set. It is needed to recheck the rights of a command that has waited.
    pub sender: Option<UserId>,
    pub limits: HandlerLimits,
    /// Whether the command may block if it finds no data. It starts as `Later`, or as `Never` in a transaction.
    pub waiting: Waiting,
    /// The client that owns any leases that the command takes; see `Context::client`.
    pub client: ClientId,
    /// The client has connected to the role port of a replica, so its scripts may not write.
    pub is_read_only: bool,
}

impl Default for ExecOptions {
    #[inline]
    fn default() -> Self {
        let (database, limits) = (Database(0), HandlerLimits::default());
        Self {
            database,
            version: Version::Resp2,
            access_options: AccessOptions::default(),
            level: Level::Async,
            at_replica: None,
            mark: None,
            user: None,
            sender: None,
            limits,
            waiting: Waiting::Never,
            client: ClientId::NOBODY,
            is_read_only: false,
        }
    }
}

/// Returns `ExecOptions::user` for a command of a restricted user. Most commands are checked completely by the lane of
/// their connection. Only those that reach keys which they do not name carry their user.
#[inline]
pub fn user_for(spec: &CommandSpec, user: UserId) -> Option<UserId> {
    let lists_keys = filtered_handler(spec.merge).is_some();
    let forms_keys = spec.formed_keys.is_some();
    (lists_keys || forms_keys || spec.runs_script() || spec.flags.contains(Flags::JOB))
        .then_some(user)
}

/// The tracking options for a command of a client that uses client-side caching.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub connection: ConnectionId,
    /// The keys that the command reads are remembered for the client.
    pub remember: bool,
    pub noloop: bool,
    pub number: CommandNumber,
}

/// Identifies a command among the recent ones of a tracking client. It is not sent to other nodes.
pub type CommandNumber = Option<std::num::NonZeroU16>;
