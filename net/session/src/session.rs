//! A session holds what a client has declared about itself, and the state that the server keeps for it.

use std::sync::Arc;

use ringlane_access::{DEFAULT_USER, User, UserId};
use ringlane_base::Database;
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::fresh::{FloorAge, Reader};
use ringlane_cluster_core::NodeId;
use ringlane_command::{Access, CommandError, CommandSpec, Flags, Run, ServeCommand};
use ringlane_io::address::Address;
use ringlane_io::listeners::PortKind;
use ringlane_memcached::Translator;
use ringlane_resp::Version;
use ringlane_settings::Advertise;
use ringlane_store::AccessOptions;

use crate::blocked_command::BlockedCommand;
use crate::proxy::SpeaksFor;
use crate::watched::Watched;
use crate::written::Written;

/// The role of the node as a client of its role port sees it. The lane keeps it current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortRole {
    /// The node has known no primary since the client connected.
    Undecided,
    Primary,
    /// Writes are refused.
    Replica,
    /// The client was told of a replica whose link is down. Its writes wait, because the node may be the next primary.
    Detached,
}

/// The node that relays a client of its role port to this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelayingReplica {
    pub node: NodeId,
    pub run_id: String,
}

/// What commands do with the data, which decides whether their replies wait for the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataUse {
    #[default]
    None,
    Reads,
    Writes,
}

impl DataUse {
    #[inline]
    pub fn of(spec: &CommandSpec) -> Self {
        let is_write = match spec.run {
            Run::Store(_) => {
                spec.access == Access::Write || (spec.may_replicate() && spec.runs_script())
            }
            Run::Serve(ServeCommand::Class) if spec.flags.contains(Flags::ADMIN) => true,
            Run::Serve(_) if spec.flags.contains(Flags::RUNS_QUEUED) => false,
            Run::Serve(_) => return Self::None,
        };
        if is_write { Self::Writes } else { Self::Reads }
    }
}

/// `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyMode {
    On,
    Off,
    /// The reply of the command that follows is left out.
    Skip,
}

/// A login that the lane has not been able to complete yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The client has connected, with this name in its certificate, before the node knew its current users.
    Connected(Option<Box<[u8]>>),
    /// Another thread or node has authenticated the client. A node names the version of its users.
    User { id: UserId, version: Option<u64> },
    /// The connection is a proxy that has not named a sender yet, or it has lost its rights and is closing.
    Nobody,
}

/// The state of one client's session. Moves with its connection from lane to lane.
#[allow(clippy::struct_excessive_bools, reason = "independent switches of one client")]
pub struct Session {
    /// Unique within the process, ascending.
    pub id: u64,
    pub port_kind: PortKind,
    /// Set if the client has connected to a role port. Apart from its role, that is a main port.
    pub port_role: Option<PortRole>,
    pub relaying_replica: Option<Box<RelayingReplica>>,
    /// Set if the client has connected to a memcached port of this node.
    pub translator: Option<Box<Translator>>,
    /// The other end of the socket; see `client`.
    pub peer: Address,
    pub local: Address,
    /// Set if the connection is a proxy for other clients.
    pub speaks_for: Option<SpeaksFor>,
    /// The secret with which the relay of a proxy names senders (`relayed_session`).
    pub relay_secret: Option<u64>,
    /// Whether the client has connected with TLS, to this node or to the one that relays it.
    pub is_tls: bool,
    /// The host name that the client has asked for in its TLS handshake.
    pub server_name: Option<Box<str>>,
    pub authenticated: bool,
    /// None before the client has authenticated, and for the server's own clients. It is current while a command is
    /// dispatched. See `net/serve/src/access/login.rs`.
    pub user: Option<Arc<User>>,
    pub claim: Option<Box<Claim>>,
    /// The client is authenticated and may run everything.
    pub is_unrestricted: bool,
    /// The `Logins::epoch` in which the user was last looked up, or 0.
    pub login_epoch: u64,
    /// The version of the users at that time.
    pub users_version: u64,
    pub blocked_command: Option<Box<BlockedCommand>>,
    /// The client has sent `REGION PULL`, which waits for changes of any key.
    pub has_pulled: bool,
    /// The mean length of the values in the client's last MGET of many keys on several lanes, or `usize::MAX` before the
    /// first. It is kept here so that it moves to another lane with the client.
    pub mget_value_bytes: usize,
    /// The client is this server's own import, which may write while others may not.
    pub is_own_import: bool,
    /// Another node relays the client to this one. `relayed_session` lists the fields that came with it.
    pub is_relayed: bool,
    /// The client has used this node as the primary of the layout `single`.
    pub uses_primary: bool,
    pub database: Database,
    pub version: Version,
    pub reply_mode: ReplyMode,
    /// Reflects `CLIENT NO-TOUCH`, and whether writes record their time, as those over HTTP do.
    pub access_options: AccessOptions,
    /// Shards that the client has written to, for WAIT. Only in a cluster.
    pub written: Written,
    /// The level that the client set with `CLIENT CONSISTENCY`.
    pub requested_level: Level,
    /// The level at which its commands run. Outside a cluster it is always `Async`.
    pub level: Level,
    /// `CLIENT NO-EVICT`: not chosen when clients must be disconnected for memory.
    pub no_evict: bool,
    /// The client has read in INFO that this is a single server, and gets the same answer from then
    /// on.
    pub knows_single: bool,
    /// Until `commands` has reached this, a client of a lane port may not know that shards have left the lane.
    pub knows_map_after: u64,
    /// The client has sent `READONLY`.
    pub read_only: bool,
    /// The consistency requirements of the client's reads (`CLIENT READS`).
    pub reader: Reader,
    /// Set while the command that is being dispatched reads from replicas.
    pub at_replica: Option<FloorAge>,
    pub name: Vec<u8>,
    pub library_name: Vec<u8>,
    pub library_version: Vec<u8>,
    /// When the client connected, by the steady clock.
    pub connected_ms: u64,
    /// When the last command arrived, by the steady clock.
    pub active_ms: u64,
    /// The last command's row in the table.
    pub last_command: Option<u16>,
    pub commands: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Keys watched since the last EXEC, DISCARD or UNWATCH.
    pub watched: Watched,
    /// This lane has learnt that a watched key has changed, so EXEC will run nothing.
    pub watch_touched: bool,
    /// How often the client's watched keys have been reset; see `WatchId::round`.
    pub watch_round: u32,
}

impl Session {
    pub fn new(id: u64, port_kind: PortKind, peer: Address, local: Address, now_ms: u64) -> Self {
        Self {
            id,
            port_kind,
            port_role: None,
            relaying_replica: None,
            translator: None,
            peer,
            local,
            speaks_for: None,
            relay_secret: None,
            is_tls: false,
            server_name: None,
            authenticated: false,
            user: None,
            claim: None,
            is_unrestricted: false,
            login_epoch: 0,
            users_version: 0,
            blocked_command: None,
            has_pulled: false,
            mget_value_bytes: usize::MAX,
            is_own_import: false,
            is_relayed: false,
            uses_primary: false,
            database: Database(0),
            version: Version::Resp2,
            reply_mode: ReplyMode::On,
            access_options: AccessOptions::default(),
            written: Written::default(),
            requested_level: Level::Async,
            level: Level::Async,
            no_evict: false,
            knows_single: false,
            knows_map_after: 0,
            read_only: false,
            reader: Reader::default(),
            at_replica: None,
            name: Vec::new(),
            library_name: Vec::new(),
            library_version: Vec::new(),
            connected_ms: now_ms,
            active_ms: now_ms,
            last_command: None,
            commands: 0,
            bytes_in: 0,
            bytes_out: 0,
            watched: Watched::default(),
            watch_touched: false,
            watch_round: 0,
        }
    }

    /// The address of the client: the one on whose behalf the connection acts, or else the peer.
    pub fn client(&self) -> Address {
        self.speaks_for
            .as_ref()
            .and_then(SpeaksFor::sender)
            .map_or(self.peer, |it| it.client.into())
    }

    /// Whether the client has connected to the role port of a replica, which may be another node.
    #[inline]
    pub fn is_of_replica(&self) -> bool {
        self.port_role == Some(PortRole::Replica)
    }

    /// How the setting `advertise` applies to the client.
    pub fn advertise(&self, setting: Advertise) -> Advertise {
        if self.port_role.is_some() { Advertise::Off } else { setting }
    }

    /// Suspends the session's rights until the lane has settled the claim.
    pub fn set_claim(&mut self, claim: Claim) {
        self.authenticated = !matches!(claim, Claim::Connected(_));
        (self.claim, self.is_unrestricted, self.login_epoch) = (Some(Box::new(claim)), false, 0);
    }

    /// Whether the client is authenticated and its rights are known.
    #[inline]
    pub fn is_logged_in(&self) -> bool {
        self.authenticated && self.claim.is_none()
    }

    /// The error for the client's blocked command, if its user may no longer run it.
    #[inline]
    pub fn blocked_refusal(&self) -> Option<&CommandError> {
        self.blocked_command.as_ref()?.refusal()
    }

    /// As in Redis, a client without a user counts as `default`.
    pub fn user_name(&self) -> &[u8] {
        self.user.as_ref().map_or(DEFAULT_USER, |user| user.name())
    }

    /// The client's user, unless it may run everything.
    #[inline]
    pub fn restricted_user(&self) -> Option<&Arc<User>> {
        if self.is_unrestricted { None } else { self.user.as_ref() }
    }

    /// The version of the users that this node needs before it may serve the client.
    #[inline]
    pub fn awaited_users(&self) -> u64 {
        match self.claim.as_deref() {
            Some(Claim::User { version, .. }) => version.unwrap_or(0),
            Some(Claim::Connected(_) | Claim::Nobody) | None => 0,
        }
    }
}
