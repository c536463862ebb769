//! Defines `CommandSpec`, which is one row of the command table, and the types of its fields.

use std::num::NonZeroU8;

use bitflags::bitflags;
use ringlane_base::Database;

use crate::{Args, CommandError, Context, FormedKeys, HandlerLimits, Merge, parse, table};

/// The number of arguments, including the command name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    Exactly(usize),
    AtLeast(usize),
}

impl Arity {
    pub const fn least(self) -> usize {
        match self {
            Self::Exactly(count) | Self::AtLeast(count) => count,
        }
    }
}

/// What a command does to data: read, write, or neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    /// Touches no key: connection, server, statistics.
    Neither,
}

/// Which arguments are keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    None,
    /// Argument 1.
    First,
    /// Arguments 1 and 2.
    FirstTwo,
    /// Argument 2 (`OBJECT FREQ key`, `MEMORY USAGE key`); absent for other subcommands.
    Second,
    /// Every argument after the name.
    All,
    /// Arguments 1, 3, 5, …, each followed by its value.
    Pairs,
    /// Every argument from this one on (`BITOP op key key …`).
    From(usize),
    /// Every argument but the last, which is a timeout (`BLPOP key … timeout`).
    AllButLast,
    /// This argument counts the keys that follow it (`LMPOP numkeys key …`, `EVAL script numkeys key …`).
    Counted(usize),
    /// Like `Counted`, but each key is followed by its value (`MSETEX numkeys key value …`).
    CountedPairs(usize),
    /// Argument 1, and the keys from argument 3 on, whose number is in argument 2 (`ZUNIONSTORE destination numkeys key
    /// …`).
    ToCounted,
    /// The first half of the arguments after STREAMS (`XREAD … STREAMS key … id …`).
    Streams,
    /// Argument 1, and the argument of the last STORE option (`SORT key … STORE destination`).
    AndStore,
    /// Argument 1, and the argument of the last STORE or STOREDIST after the required arguments (`GEORADIUS key … STORE
    /// destination`).
    AndStoreDist,
}

/// A function that runs on the lane that owns the keys.
pub type Handler = fn(&mut Context<'_>) -> Result<(), CommandError>;

/// Where a command runs.
#[derive(Clone, Copy)]
pub enum Run {
    /// The handler runs on the store of the lane that owns the key.
    Store(Handler),
    /// `net/serve` runs the command on the connection's lane. Such commands concern sessions, settings or statistics.
    Serve(ServeCommand),
}

/// The commands that concern connections, settings and the server as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ServeCommand {
    Acl,
    Asking,
    Auth,
    BgRewriteAof,
    BgSave,
    Class,
    Client,
    Cluster,
    Config,
    Debug,
    Discard,
    Echo,
    Exec,
    Function,
    Hello,
    HotKeys,
    Info,
    LastSave,
    Latency,
    /// The subcommands of MEMORY other than USAGE, which is routed by its key.
    Memory,
    Module,
    Monitor,
    Mrc,
    Multi,
    Ping,
    Psubscribe,
    Publish,
    Pubsub,
    Punsubscribe,
    Quit,
    ReadOnly,
    ReadWrite,
    Region,
    ReplConf,
    ReplicaOf,
    Reset,
    Role,
    Save,
    Script,
    Select,
    Shutdown,
    Slowlog,
    Spublish,
    Ssubscribe,
    Subscribe,
    Sunsubscribe,
    Sync,
    Time,
    Unsubscribe,
    Unwatch,
    Wait,
    WaitAof,
    Watch,
    With,
}

bitflags! {
    /// The properties of a command besides its `Access`. `COMMAND` reports those in `NAMES`. The others are internal,
    /// and spare the server from testing for particular commands.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
    pub struct Flags: u64 {
        /// May need memory: refused with OOM when nothing can be evicted.
        const DENYOOM = 1;
        const FAST = 1 << 1;
        const ADMIN = 1 << 2;
        const NO_AUTH = 1 << 3;
        const LOADING = 1 << 4;
        const STALE = 1 << 5;
        const NOSCRIPT = 1 << 6;
        const BLOCKING = 1 << 7;
        const SKIP_SLOWLOG = 1 << 8;
        const SKIP_MONITOR = 1 << 9;
        /// Allowed even while the server is busy with a long operation.
        const ALLOW_BUSY = 1 << 10;
        /// Refused inside MULTI.
        const NO_MULTI = 1 << 11;
        /// A Pub/Sub command.
        const PUBSUB = 1 << 12;
        /// Runs a script, so it may have no keys, and its script determines whether it reads or writes.
        const NO_MANDATORY_KEYS = 1 << 13;
        /// Not a write, but may be propagated to other servers, so `CLIENT PAUSE … WRITE` delays it too.
        const MAY_REPLICATE = 1 << 14;
        /// A server command whose reply the connection's later commands need not wait for.
        const NO_BARRIER = 1 << 15;
        /// Runs at once between MULTI and EXEC, where others are queued.
        const RUNS_IN_MULTI = 1 << 16;
        /// Ends a transaction.
        const ENDS_MULTI = 1 << 17;
        /// Runs the commands that were queued since MULTI.
        const RUNS_QUEUED = 1 << 18;
        /// Sends a message to a channel.
        const PUBLISHES = 1 << 19;
        /// Replies with push messages, which `CLIENT REPLY` does not suppress.
        const ANSWERS_BY_PUSH = 1 << 20;
        /// Allowed on a RESP2 connection in subscriber mode.
        const WHILE_SUBSCRIBED = 1 << 21;
        /// Exempt from `CLIENT PAUSE`, because it may end the pause or stop the server.
        const PASSES_PAUSE = 1 << 22;
        /// Does not use up a preceding `CLIENT CACHING`, which then applies to the next command.
        const KEEPS_CACHING = 1 << 23;
        /// Selects the database in argument 1 for the connection.
        const SELECTS_DATABASE = 1 << 24;
        /// Selects the protocol version in argument 1, if present, for the connection.
        const SELECTS_PROTOCOL = 1 << 25;
        /// A non-blocking, single-key command on the store, which may take the fast path. This flag is derived from the
        /// rest of the row.
        const PLAIN = 1 << 26;
        /// A cluster node refuses the command until the cluster speaks the node protocol that it needs.
        const NEEDS_UPGRADE = 1 << 27;
        /// A read that only the primary may answer, because it concerns the key's usage or leases, or replication
        /// between regions.
        const PRIMARY_ONLY = 1 << 30;
        /// A read that may wait for a lease or an origin, while later commands of its connection go on.
        const AWAITS_FILL = 1 << 31;
        /// A read that may be answered from a hot copy on another lane than the key's.
        const USES_HOT_COPIES = 1 << 32;
        /// A write that is passed on to the origin of its key's class.
        const REACHES_ORIGIN = 1 << 33;
        /// A write that is allowed in a class with an origin, but changes only the cache and is not sent to the origin.
        const CACHE_ONLY = 1 << 34;
        /// Class policies do not apply to the command's key, even if it has a class's prefix. Locks are an example.
        const UNCLASSED = 1 << 35;
        /// Outside transactions, its consistency level is at least `quorum`.
        const QUORUM = 1 << 36;
        /// An invalidation (INVALIDATE, REGION INVALIDATE), or CLASS RETRY or DISCARD. Unlike other `quorum` writes, it
        /// is not refused when too few replicas are in sync.
        const INVALIDATES = 1 << 37;
        /// Every lane runs the command as a `caching::Job`, in slices and without locks. `INVALIDATE TAGS` is an
        /// example.
        const JOB = 1 << 38;
        /// A flag of Redis that `COMMAND` reports, and that has no other effect.
        const NO_ASYNC_LOADING = 1 << 39;
        /// A write that is allowed in a class with `regions sum`, because it ensures that the key ends up as an integer
        /// or absent.
        const KEEPS_INTEGERS = 1 << 44;
        /// Sets each key to the argument after it, as MSET does. A class with `regions sum` checks that this is an
        /// integer.
        const SETS_NEXT = 1 << 45;
        /// Sets its key to the last argument, as SETEX does. A class with `regions sum` checks that this is an integer.
        const SETS_LAST = 1 << 46;
        /// A long poll by another region (REGION PULL), to which the key's primary replies once it has changes to send.
        /// Later commands of the connection do not wait for it.
        const LONG_POLL = 1 << 40;
        /// A `JOB` in which each lane only reports on its links to other regions. The reply adds up these reports.
        const REPORTS_LINKS = 1 << 48;
        /// A `JOB` that handles the writes which origins have refused. It needs node protocol 4.
        const ON_REFUSED_WRITES = 1 << 47;
        /// It never reads the values of its keys, so cold values are not fetched for it. See `cold::value_use`.
        const NO_VALUE = 1 << 49;
        /// Reads only the size of a value, which is known without fetching a cold value.
        const VALUE_SIZE = 1 << 50;
        /// Imports data (RESTORE). If values cannot be spilled to the cold file fast enough, the command waits instead
        /// of evicting keys.
        const IMPORTS = 1 << 51;
        /// The node protocol that `NEEDS_UPGRADE` requires for this command is 5.
        const PROTOCOL_5 = 1 << 52;
        /// A `JOB` in which each lane reports the patterns of its key names (PATTERNS).
        const REPORTS_PATTERNS = 1 << 53;
        /// Modifies `DENYOOM`: outside transactions, the handler runs even if the store is full, and refuses the write
        /// itself.
        const CHECKS_MEMORY = 1 << 54;
        /// A server command that takes a list of the client's own things, up to `LIST_ARGUMENTS_MAX` arguments.
        const TAKES_LIST = 1 << 60;
    }
}

impl Flags {
    /// The flags that `COMMAND` reports, with their names, in Redis's order.
    pub const NAMES: [(Self, &'static str); 15] = [
        (Self::DENYOOM, "denyoom"),
        (Self::ADMIN, "admin"),
        (Self::PUBSUB, "pubsub"),
        (Self::NOSCRIPT, "noscript"),
        (Self::BLOCKING, "blocking"),
        (Self::LOADING, "loading"),
        (Self::STALE, "stale"),
        (Self::SKIP_MONITOR, "skip_monitor"),
        (Self::SKIP_SLOWLOG, "skip_slowlog"),
        (Self::FAST, "fast"),
        (Self::NO_AUTH, "no_auth"),
        (Self::ALLOW_BUSY, "allow_busy"),
        (Self::NO_ASYNC_LOADING, "no_async_loading"),
        (Self::NO_MULTI, "no_multi"),
        (Self::NO_MANDATORY_KEYS, "no_mandatory_keys"),
    ];
}

/// The family, as `COMMAND DOCS` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    String,
    Bitmap,
    List,
    Set,
    Hash,
    SortedSet,
    Stream,
    HyperLogLog,
    Geo,
    Generic,
    Transactions,
    Scripting,
    PubSub,
    Connection,
    Server,
    Cluster,
}

impl Group {
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Bitmap => "bitmap",
            Self::List => "list",
            Self::Set => "set",
            Self::Hash => "hash",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::HyperLogLog => "hyperloglog",
            Self::Geo => "geo",
            Self::Generic => "generic",
            Self::Transactions => "transactions",
            Self::Scripting => "scripting",
            Self::PubSub => "pubsub",
            Self::Connection => "connection",
            Self::Server => "server",
            Self::Cluster => "cluster",
        }
    }
}

bitflags! {
    /// The ACL categories that do not follow from access and flags.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
    pub struct Categories: u32 {
        const KEYSPACE = 1;
        const STRING = 1 << 1;
        const CONNECTION = 1 << 2;
        const DANGEROUS = 1 << 3;
        const BITMAP = 1 << 4;
        const LIST = 1 << 5;
        const SET = 1 << 6;
        const HASH = 1 << 7;
        const SORTEDSET = 1 << 8;
        const STREAM = 1 << 9;
        const HYPERLOGLOG = 1 << 10;
        const GEO = 1 << 11;
        const TRANSACTION = 1 << 12;
        const SCRIPTING = 1 << 13;
        const PUBSUB = 1 << 14;
        /// Puts a command without `Flags::ADMIN` into `@admin`.
        const ADMIN = 1 << 15;
        /// Puts a command without `Flags::BLOCKING` into `@blocking`, because it waits for something other than a key.
        const BLOCKING = 1 << 16;
    }
}

/// The deprecation notice of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deprecated {
    /// The version of Redis that deprecated the command.
    pub since: &'static str,
    /// The recommended replacement.
    pub instead: &'static str,
}

/// Which arguments are a user's name or a password. MONITOR and the slow log show `REDACTED` instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Secrets {
    None,
    /// Every argument after the name of the command or subcommand.
    All,
    /// Every argument of the command that begins at argument 2, unless that is known to have no secrets.
    OfInnerCommand,
    /// The two arguments of AUTH, and everything from an unknown option on, which may be a misspelt AUTH.
    OfHello,
    /// Every URL, since it may hold a password.
    Urls,
    /// The given number of arguments after any of these space-separated keywords.
    Behind(&'static str, usize),
}

/// What a user needs for a command, besides the rights to the command itself and to the keys that it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// The channel in argument 1.
    Channel,
    /// The channels in all arguments.
    Channels,
    /// The channel patterns in all arguments, each of which must equal one of the user's.
    ChannelPatterns,
    /// The databases in all arguments, instead of the selected one.
    NamedDatabases,
    AllDatabases,
    /// The right to read all keys of all databases.
    ReadAllKeys,
    /// The right to write all keys of all databases.
    WriteAllKeys,
    /// The right to invalidate each tag from argument 2 on. The right to write all keys also suffices.
    Tags,
    /// The right to write every key with the prefix of the class that argument 2 names, in all databases.
    WriteClass,
    /// The right to write the key, although the command is a read: it takes or renews a lease, for which others wait.
    WriteKey,
    /// The rights for the command that begins at argument 2.
    InnerCommand,
}

/// The placeholder for a secret argument.
pub const REDACTED: &[u8] = b"(redacted)";

/// The maximum number of arguments of a connection or server command, including its name. Such a command processes all
/// its arguments on the connection's lane, which stalls other clients.
pub const SERVER_ARGUMENTS_MAX: usize = 1024;
/// Replaces `SERVER_ARGUMENTS_MAX` for a command with `Flags::TAKES_LIST`.
const LIST_ARGUMENTS_MAX: usize = 1 << 18;

/// One row of the table, or one subcommand of a row.
pub struct CommandSpec {
    /// The name in lower case, as Redis prints it. A subcommand is named `container|name`.
    pub name: &'static str,
    /// Position in the table, subcommands after all commands: an index below `table::ID_COUNT` for
    /// per-command statistics.
    pub id: u16,
    pub arity: Arity,
    pub access: Access,
    pub keys: Keys,
    pub merge: Merge,
    pub flags: Flags,
    pub group: Group,
    /// The version of Redis (or Valkey) that introduced the command.
    pub since: &'static str,
    pub complexity: &'static str,
    pub summary: &'static str,
    pub deprecated: Option<Deprecated>,
    /// The syntax of the arguments as it appears in the documentation. It is empty if there are none.
    pub arguments: &'static str,
    pub categories: Categories,
    /// The argument index of the first field or member, if any, in a call without optional arguments. It is used to
    /// prefetch that element.
    pub member: Option<NonZeroU8>,
    /// The flags of Redis's key specifications, such as `RW access update`. There is one string for all keys, one per
    /// key, or none if the command has no keys.
    pub key_flags: &'static [&'static str],
    /// The command tips of `COMMAND`, which tell cluster clients how to route the request.
    pub tips: &'static [&'static str],
    pub subcommands: &'static [CommandSpec],
    /// Returns the destination database of `COPY … DB n` or `MOVE key n`, given the arguments and the number of
    /// databases.
    pub second_database: Option<fn(Args<'_>, u8) -> Option<Database>>,
    /// Computes the key flags from the arguments, for a command whose `key_flags` include `variable_flags`.
    pub key_flags_by: Option<fn(Args<'_>) -> &'static str>,
    /// For a command with BY and GET patterns (SORT), returns which keys the patterns may expand to.
    pub formed_keys: Option<FormedKeysOf>,
    pub secrets: Secrets,
    pub needs: Option<Needs>,
    pub run: Run,
}

/// A function that returns which keys a command's BY and GET patterns may expand to. It takes the number of arguments,
/// including the name, and an accessor for them.
pub type FormedKeysOf = for<'a> fn(usize, &dyn Fn(usize) -> &'a [u8]) -> FormedKeys;

impl CommandSpec {
    /// Whether the row qualifies for `Flags::PLAIN`.
    pub(crate) const fn is_plain(&self) -> bool {
        matches!((&self.run, self.keys, self.merge), (Run::Store(_), Keys::First, Merge::Single))
            && self.formed_keys.is_none()
            && !self
                .flags
                .intersects(Flags::BLOCKING.union(Flags::RUNS_QUEUED).union(Flags::QUORUM))
    }

    /// Whether the command may be propagated to other servers.
    pub fn may_replicate(&self) -> bool {
        self.access == Access::Write || self.flags.contains(Flags::MAY_REPLICATE)
    }

    /// Whether the command is queued between MULTI and EXEC.
    #[inline]
    pub fn is_queued(&self) -> bool {
        !self.flags.contains(Flags::RUNS_IN_MULTI)
    }

    /// Whether the argument at `index`, 0 for the name, is a user's name or a password.
    pub fn is_secret(&self, args: &[&[u8]], index: usize) -> bool {
        match self.secrets {
            Secrets::None => false,
            Secrets::All => index > usize::from(self.name.contains('|')),
            Secrets::OfInnerCommand => {
                let has_secrets = |row: &Self| row.secrets != Secrets::None;
                let may_have_secrets =
                    |row: &Self| has_secrets(row) || row.subcommands.iter().any(has_secrets);
                index > 2 && table::lookup(args[2]).is_none_or(may_have_secrets)
            }
            Secrets::OfHello => is_secret_of_hello(args, index),
            Secrets::Urls => args[index].windows(3).any(|it| it == b"://"),
            Secrets::Behind(words, count) => {
                let before = index.saturating_sub(count).max(1)..index;
                before.into_iter().any(|at| words.split(' ').any(|word| parse::is(args[at], word)))
            }
        }
    }

    /// Whether the arguments are numerous or long enough to offload the command before its handler runs. The length
    /// does not count for string commands, which store large values without copying them. Their handlers check the
    /// limit themselves if they do more.
    #[inline]
    pub fn has_large_arguments(&self, args: Args<'_>, limits: HandlerLimits) -> bool {
        let many = args.len() > limits.elements_at_once_max;
        let long = || {
            self.group != Group::String && args.are_longer_than(limits.stored_bytes_at_once_max())
        };
        (many || long()) && self.may_offload_for_arguments()
    }

    /// Whether the command may be offloaded because of its arguments alone, before its handler runs. Commands that
    /// block or run scripts may not, because a helper thread cannot block and has no interpreter. Neither may those of
    /// `Group::Generic`: they take few arguments, and SORT may read keys that a helper thread does not have.
    pub(crate) fn may_offload_for_arguments(&self) -> bool {
        matches!(self.run, Run::Store(_))
            && self.keys != Keys::None
            && !self.merge.is_by_key()
            && !self.flags.intersects(Flags::BLOCKING | Flags::AWAITS_FILL | Flags::NO_MULTI)
            && !matches!(self.group, Group::Scripting | Group::Generic)
    }

    /// Whether the command runs a script or a function.
    #[inline]
    pub fn runs_script(&self) -> bool {
        matches!(self.group, Group::Scripting) && self.keys != Keys::None
    }

    /// Whether the command inspects or manages the loaded scripts and functions.
    pub fn is_about_scripts(&self) -> bool {
        matches!((self.group, self.keys, self.run), (Group::Scripting, Keys::None, Run::Store(_)))
    }

    /// Whether the command may change its keys. That includes a read that caches its result in the key, as PFCOUNT
    /// does.
    pub fn may_change_keys(&self) -> bool {
        self.access == Access::Write || self.key_flags.iter().any(|flags| !flags.starts_with("RO"))
    }

    /// Whether the command is a write that may change its key number `index`. Keys flagged `RO` are sources, which stay
    /// unchanged, unless all keys are flagged so: Redis flags the keys of XREADGROUP as `RO` although it changes them.
    pub fn writes_key(&self, index: usize) -> bool {
        let is_read_only = |flags: &&str| flags.starts_with("RO");
        self.access == Access::Write
            && (self.key_flags.iter().all(is_read_only)
                || !is_read_only(&self.key_flags[index.min(self.key_flags.len() - 1)]))
    }

    /// The name without that of the parent command: `get` for `config|get`.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }

    /// Checks the argument count, which includes the name. A key without a value (MSET) is also refused here, so that
    /// later code never sees an incomplete pair.
    #[inline]
    pub fn check_arity(&self, count: usize) -> Result<(), CommandError> {
        let enough = match self.arity {
            Arity::Exactly(exactly) => count == exactly,
            Arity::AtLeast(least) => count >= least,
        };
        if !enough || (self.keys == Keys::Pairs && count.is_multiple_of(2)) {
            return Err(CommandError::WrongArity(self.name));
        }
        if count > SERVER_ARGUMENTS_MAX && self.is_server_command() && count > self.arguments_max()
        {
            return Err(CommandError::TooManyArguments(self.name));
        }
        Ok(())
    }

    /// The most arguments, if this is a server command.
    pub(crate) fn arguments_max(&self) -> usize {
        if self.flags.contains(Flags::TAKES_LIST) {
            LIST_ARGUMENTS_MAX
        } else {
            SERVER_ARGUMENTS_MAX
        }
    }

    /// Whether the command concerns connections or the server, rather than keys, channels or scripts.
    fn is_server_command(&self) -> bool {
        matches!(self.run, Run::Serve(_))
            && matches!(self.group, Group::Connection | Group::Server | Group::Cluster)
    }

    /// Returns the indices of the key arguments. The command has `count` arguments, which `argument` returns, and its
    /// arity must have been checked. A malformed or excessive `numkeys` counts as 0, and the handler reports the error.
    #[inline]
    pub fn key_positions<'a>(
        &self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> KeyPositions {
        let (next, end, step) = match self.keys {
            Keys::None => (0, 0, 1),
            Keys::First => (1, 2, 1),
            Keys::FirstTwo => (1, 3, 1),
            Keys::Second => (2, 3, 1),
            Keys::All => (1, count, 1),
            Keys::Pairs => (1, count, 2),
            Keys::From(first) => (first, count, 1),
            Keys::AllButLast => (1, count.saturating_sub(1), 1),
            Keys::Counted(at) => counted(at, count, 1, &argument),
            Keys::CountedPairs(at) => counted(at, count, 2, &argument),
            Keys::ToCounted => {
                let (next, end, step) = counted(2, count, 1, &argument);
                return KeyPositions { first: Some(1), next, end, step };
            }
            Keys::Streams => streams(count, &argument),
            Keys::AndStore => return and_store(2, &["store"], count, &argument),
            Keys::AndStoreDist => {
                return and_store(self.arity.least(), &["store", "storedist"], count, &argument);
            }
        };
        KeyPositions { first: None, next, end: end.min(count), step }
    }

    /// Returns which keys the command may read through patterns, besides its key arguments.
    #[inline]
    pub fn formed_keys<'a>(
        &self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> FormedKeys {
        self.formed_keys.map_or(FormedKeys::None, |read| read(count, &argument))
    }

    /// Like `key_positions`, but takes `Args`.
    #[inline]
    pub fn keys_of(&self, args: Args<'_>) -> KeyPositions {
        self.key_positions(args.len(), |index| args.from(index)[0])
    }

    /// Returns the database of the key in argument `position`, which by default is the connection's `selected`
    /// database. A malformed or out-of-range option is left for the handler to refuse.
    pub fn key_database(
        &self,
        args: Args<'_>,
        position: usize,
        selected: Database,
        databases: u8,
    ) -> Database {
        match self.second_database {
            Some(read) if position == 2 => read(args, databases).unwrap_or(selected),
            Some(_) | None => selected,
        }
    }

    /// Whether the command only overwrites each key with the following argument, as MSET does, so that the pairs can be
    /// written one by one.
    pub fn overwrites_pairs(&self) -> bool {
        self.keys == Keys::Pairs && self.key_flags == ["OW update"]
    }

    /// Whether the command can run key by key, so that its keys may be in several slots.
    pub fn is_divisible(&self) -> bool {
        self.overwrites_pairs()
            || (self.keys == Keys::All && matches!(self.merge, Merge::Ordered | Merge::Sum))
    }

    /// Calls `visit` with each key and its database. The key of MOVE is visited in both databases. Does nothing for
    /// commands that do not run on a store.
    pub fn visit_keys(
        &self,
        args: Args<'_>,
        selected: Database,
        databases: u8,
        visit: &mut dyn FnMut(Database, &[u8]),
    ) {
        if matches!(self.run, Run::Serve(_)) {
            return;
        }
        for index in self.keys_of(args) {
            visit(self.key_database(args, index, selected, databases), &args[index]);
        }
        if let (Keys::First, Some(read)) = (self.keys, self.second_database)
            && let Some(database) = read(args, databases)
        {
            visit(database, &args[1]);
        }
    }

    /// Returns the flags of key number `index` in a call with these arguments.
    pub fn flags_of_key(&self, args: Args<'_>, index: usize) -> &'static str {
        match self.key_flags_by {
            Some(tell) => tell(args),
            None => self.key_flags[index.min(self.key_flags.len() - 1)],
        }
    }

    /// Whether the command works on whole databases instead of named keys.
    pub fn is_on_databases(&self) -> bool {
        match self.merge {
            Merge::BroadcastSum
            | Merge::BroadcastOk
            | Merge::BroadcastJoin
            | Merge::Cursor
            | Merge::Pick => true,
            Merge::Single | Merge::Ordered | Merge::Sum | Merge::Together => false,
        }
    }

    /// Finds a subcommand by name, ignoring case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static CommandSpec> {
        self.subcommands.iter().find(|row| row.short_name().as_bytes().eq_ignore_ascii_case(name))
    }
}

fn is_secret_of_hello(args: &[&[u8]], index: usize) -> bool {
    let (mut at, mut is_secret) = (2, false);
    while at <= index {
        let is_auth = parse::is(args[at], "auth");
        if !is_auth && !parse::is(args[at], "setname") {
            return true;
        }
        is_secret = is_auth && at < index;
        at += if is_auth { 3 } else { 2 };
    }
    is_secret
}

/// Returns the argument index of the first `field` or `member` in a syntax such as `key [NX | XX] score member`.
/// Optional arguments are not counted.
pub(crate) const fn member_in(arguments: &str) -> Option<NonZeroU8> {
    let text = arguments.as_bytes();
    let (mut at, mut depth, mut word) = (0, 0, 0);
    while at < text.len() {
        let start = at;
        while at < text.len() && text[at] != b' ' {
            match text[at] {
                b'[' | b'<' => depth += 1,
                b']' | b'>' => depth -= 1,
                _ => {}
            }
            at += 1;
        }
        let (_, from) = text.split_at(start);
        let (this, _) = from.split_at(at - start);
        // A mandatory choice counts as one argument, at its closing bracket.
        if depth == 0 && !matches!(this, [.., b']']) {
            word += 1;
            if matches!(this, b"member" | b"field") {
                return NonZeroU8::new(word);
            }
        }
        at += 1;
    }
    None
}

/// Returns the start, end and step of the keys whose number is in argument `at`.
#[cold]
fn counted<'a>(
    at: usize,
    count: usize,
    step: usize,
    argument: &impl Fn(usize) -> &'a [u8],
) -> (usize, usize, usize) {
    let keys = if at < count { ringlane_base::number::parse_integer(argument(at)) } else { None };
    match keys.and_then(|keys| usize::try_from(keys).ok()) {
        Some(keys) if keys <= (count - at - 1) / step => (at + 1, at + 1 + keys * step, step),
        Some(_) | None => (0, 0, 1),
    }
}

/// Returns the start, end and step of the keys after STREAMS. Like the handler, this skips the group and consumer
/// names, because either may be `streams`.
#[cold]
fn streams<'a>(count: usize, argument: &impl Fn(usize) -> &'a [u8]) -> (usize, usize, usize) {
    let mut at = 1;
    while at < count {
        if parse::is(argument(at), "streams") {
            return (at + 1, at + 1 + (count - at - 1) / 2, 1);
        }
        at += if parse::is(argument(at), "group") { 3 } else { 1 };
    }
    (0, 0, 1)
}

/// Returns the positions of the first key and of the destination, if any. Like the handlers, this skips the arguments
/// of STORE, BY and GET when it looks for keywords, because a key or a pattern may itself be named `store`.
#[cold]
fn and_store<'a>(
    from: usize,
    words: &[&str],
    count: usize,
    argument: &impl Fn(usize) -> &'a [u8],
) -> KeyPositions {
    let is_any = |at, words: &[&str]| words.iter().any(|word| parse::is(argument(at), word));
    let (mut at, mut last) = (from, None);
    while at + 1 < count {
        if is_any(at, words) {
            last = Some(at);
        }
        at += if last == Some(at) || is_any(at, &["by", "get"]) { 2 } else { 1 };
    }
    match last {
        Some(word) => KeyPositions { first: Some(1), next: word + 1, end: word + 2, step: 1 },
        None => KeyPositions { first: None, next: 1, end: 2.min(count), step: 1 },
    }
}

/// An iterator over the argument indices of a command's keys.
#[derive(Clone, Debug)]
pub struct KeyPositions {
    /// An extra index that precedes the evenly spaced ones.
    first: Option<usize>,
    next: usize,
    end: usize,
    step: usize,
}

impl Iterator for KeyPositions {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        if let Some(first) = self.first.take() {
            return Some(first);
        }
        if self.next >= self.end {
            return None;
        }
        let position = self.next;
        self.next += self.step;
        Some(position)
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = self.end.saturating_sub(self.next).div_ceil(self.step);
        let left = left + usize::from(self.first.is_some());
        (left, Some(left))
    }
}

impl ExactSizeIterator for KeyPositions {}
