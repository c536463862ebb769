//! Defines `CommandSpec`, which is one row of the command table, and the types of its fields.

use std::num::NonZeroU8;

use bitflags::bitflags;
use ringlane_base::Database;

use crate::{Args, CommandError, Context, FormedKeys, HandlerLimits, Merge, parse, table};

/// How many arguments, the name included.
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
    /// The same, each key followed by its value (`MSETEX numkeys key value …`).
    CountedPairs(usize),
    /// Argument 1, and as many from argument 3 on as argument 2 says (`ZUNIONSTORE to numkeys key …`).
    ToCounted,
    /// The first half of what follows the option STREAMS (`XREAD … STREAMS key … id …`).
    Streams,
    /// Argument 1, and what follows the last option STORE from argument 2 on (`SORT key … STORE to`).
    AndStore,
    /// The same for STORE and STOREDIST, after the required arguments (`GEORADIUS key … STORE to`).
    AndStoreDist,
}

/// A function that runs on the lane that owns the keys.
pub type Handler = fn(&mut Context<'_>) -> Result<(), CommandError>;

/// Where a command runs.
#[derive(Clone, Copy)]
pub enum Run {
    /// The lane that owns the key, on its store.
    Store(Handler),
    /// The lane that holds the connection: sessions, settings, statistics. `net/serve` matches on it.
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
    /// MEMORY's subcommands but USAGE, which is a row of its own for routing.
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
    /// Marks beyond read and write. `COMMAND` prints those that have a name in `NAMES`; by the others the
    /// server knows how to treat a command without comparing it with any.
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
        /// Answered even while something long runs.
        const ALLOW_BUSY = 1 << 10;
        /// Refused inside MULTI.
        const NO_MULTI = 1 << 11;
        /// About channels.
        const PUBSUB = 1 << 12;
        /// What it does is its script's matter: it may name no key, and is neither a read nor a write.
        const NO_MANDATORY_KEYS = 1 << 13;
        /// No write, but what others are told of: `CLIENT PAUSE … WRITE` holds it too.
        const MAY_REPLICATE = 1 << 14;
        /// About the server, and later commands of the connection need not wait for its answer.
        const NO_BARRIER = 1 << 15;
        /// Runs at once between MULTI and EXEC, where others are queued.
        const RUNS_IN_MULTI = 1 << 16;
        /// Ends what MULTI has begun.
        const ENDS_MULTI = 1 << 17;
        /// Runs what has been queued since MULTI.
        const RUNS_QUEUED = 1 << 18;
        /// Sends a message to a channel.
        const PUBLISHES = 1 << 19;
        /// Its answers are messages, which `CLIENT REPLY` does not hold back.
        const ANSWERS_BY_PUSH = 1 << 20;
        /// Allowed to a connection that listens to channels in RESP2.
        const WHILE_LISTENING = 1 << 21;
        /// No `CLIENT PAUSE` holds it: it may end the pause, or the server.
        const PASSES_PAUSE = 1 << 22;
        /// What `CLIENT CACHING` has said holds for the command behind this one too.
        const KEEPS_CACHING = 1 << 23;
        /// Argument 1 is the connection's database from then on.
        const SELECTS_DATABASE = 1 << 24;
        /// Argument 1, if there is one, is the connection's protocol from then on.
        const SELECTS_PROTOCOL = 1 << 25;
        /// Runs on the store for one key, and does not wait, as most commands. Follows from the rest of the row.
        const PLAIN = 1 << 26;
        /// A cluster node refuses it until its table has the protocol that the command needs.
        const NEEDS_UPGRADE = 1 << 27;
        /// A read that no replica answers, because it concerns how the key is used, which only the primary knows.
        const PRIMARY_ONLY = 1 << 30;
        /// A read that may wait for a lease or an origin, while later commands of its connection go on.
        const AWAITS_FILL = 1 << 31;
        /// A copy of a hot key may answer it.
        const USES_HOT_COPIES = 1 << 32;
        /// A write that is passed on to the origin of its key's class.
        const REACHES_ORIGIN = 1 << 33;
        /// A write that is allowed in a class with an origin, and is not passed on.
        const CACHE_ONLY = 1 << 34;
        /// Its key belongs to no class.
        const UNCLASSED = 1 << 35;
        /// Outside transactions, its consistency level is at least `quorum`.
        const QUORUM = 1 << 36;
        /// A form of INVALIDATE, which also runs in shards that have no second replica.
        const INVALIDATES = 1 << 37;
        /// Every lane runs it as a `caching::Job`, in slices and without locks.
        const JOB = 1 << 38;
        /// Only `COMMAND` reports this mark of Redis.
        const NO_ASYNC_LOADING = 1 << 39;
        /// A write that may change a key of a class with `regions sum`. It leaves an integer or nothing, or checks that.
        const KEEPS_INTEGERS = 1 << 44;
        /// It sets each key to the next argument.
        const SETS_NEXT = 1 << 45;
        /// It sets its key to the last argument.
        const SETS_LAST = 1 << 46;
        /// The primary of its key answers it when there are changes for another region, while later commands go on.
        const LONG_POLL = 1 << 40;
        /// A job in which each lane only reports its links to other regions. The reply is the sum of these reports.
        const REPORTS_LINKS = 1 << 48;
        /// A job on the writes that origins have refused. It needs protocol 4.
        const ON_REFUSED_WRITES = 1 << 47;
        /// It never reads the values of its keys, so cold values are not fetched for it. See `cold::value_use`.
        const NO_VALUE = 1 << 49;
        /// It reads only the size of a value, which a cold entry knows.
        const VALUE_SIZE = 1 << 50;
        /// It imports data, and waits for a lagging cold file instead of evicting keys.
        const IMPORTS = 1 << 51;
        /// With `NEEDS_UPGRADE`, it needs node protocol 5.
        const PROTOCOL_5 = 1 << 52;
        /// A job in which each lane reports its key patterns.
        const REPORTS_PATTERNS = 1 << 53;
        /// With `DENYOOM`, the handler also runs in a full store, and refuses the write itself.
        const CHECKS_MEMORY = 1 << 54;
    }
}

impl Flags {
    /// Every mark that `COMMAND` prints, with its name, in Redis's order.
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
        /// Of commands without the flag.
        const ADMIN = 1 << 15;
        /// Of commands without the flag, which wait for something other than a key.
        const BLOCKING = 1 << 16;
    }
}

/// That a command is old, and another does what it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deprecated {
    /// The version of Redis that first said so.
    pub since: &'static str,
    /// What to say instead.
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
    /// So many behind any of these words, which are separated by spaces.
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
    /// The tags from argument 2 on, or else `WriteAllKeys`.
    Tags,
    /// The right to write the whole prefix of the class in argument 2, in all databases.
    WriteClass,
    /// The right to write the key that it reads, because it makes the key's writers wait.
    WriteKey,
    /// The rights for the command that begins at argument 2.
    InnerCommand,
}

/// What is shown in place of a secret argument.
pub const REDACTED: &[u8] = b"(redacted)";

/// Arguments of a command about connections or the server, its name included: it looks at all of
/// them on its connection's lane, while others wait.
pub const SERVER_ARGUMENTS_MAX: usize = 1024;

/// One row of the table, or one subcommand of a row.
pub struct CommandSpec {
    /// In lower case, as Redis prints it; a subcommand's is `container|name`.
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
    /// The version of Redis (or Valkey) that first had it.
    pub since: &'static str,
    pub complexity: &'static str,
    pub summary: &'static str,
    pub deprecated: Option<Deprecated>,
    /// What follows the name, as documentation writes it; empty if nothing may.
    pub arguments: &'static str,
    pub categories: Categories,
    /// Which argument names the first field or member, if one does and no option stands before it.
    pub member: Option<NonZeroU8>,
    /// What happens to the keys, in the words of Redis's key specifications (`RW access update`):
    /// one text for all keys alike, or one for each key. Empty without keys.
    pub key_flags: &'static [&'static str],
    /// Hints for clients that spread requests, as in `COMMAND`.
    pub tips: &'static [&'static str],
    pub subcommands: &'static [CommandSpec],
    /// Reads from the arguments, and the number of databases there are, in which of them the second
    /// key is meant, if an option says so (`COPY … DB n`); for a command of one key, to which
    /// database it goes (`MOVE key n`).
    pub second_database: Option<fn(Args<'_>, u8) -> Option<Database>>,
    /// What happens to the key with these arguments, in the words of `key_flags`, of a command whose
    /// `key_flags` are `variable_flags`.
    pub key_flags_by: Option<fn(Args<'_>) -> &'static str>,
    /// Which keys its patterns may form, of one that takes patterns.
    pub formed_keys: Option<FormedKeysOf>,
    pub secrets: Secrets,
    pub needs: Option<Needs>,
    pub run: Run,
}

/// Reads from the arguments, so many with the name, which keys their patterns may form.
pub type FormedKeysOf = for<'a> fn(usize, &dyn Fn(usize) -> &'a [u8]) -> FormedKeys;

impl CommandSpec {
    /// Whether `Flags::PLAIN` is due to it.
    pub(crate) const fn is_plain(&self) -> bool {
        matches!((&self.run, self.keys, self.merge), (Run::Store(_), Keys::First, Merge::Single))
            && self.formed_keys.is_none()
            && !self
                .flags
                .intersects(Flags::BLOCKING.union(Flags::RUNS_QUEUED).union(Flags::QUORUM))
    }

    /// Whether it changes what others are told of.
    pub fn may_replicate(&self) -> bool {
        self.access == Access::Write || self.flags.contains(Flags::MAY_REPLICATE)
    }

    /// Whether it waits for EXEC when it is said after MULTI.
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

    /// Whether the arguments are so many, or so long, that the command is offloaded before its
    /// handler has looked: whatever it does with them takes its time. Strings are kept as they
    /// came; their handlers ask for time themselves where they do more.
    #[inline]
    pub fn is_given_much(&self, args: Args<'_>, limits: HandlerLimits) -> bool {
        let many = args.len() > limits.elements_at_once_max;
        let long =
            || self.group != Group::String && args.are_longer_than(limits.kept_bytes_at_once_max());
        (many || long()) && self.may_be_given_much()
    }

    /// Whether the command may be offloaded for its arguments alone, before its handler has looked.
    /// A helper has a store with the keys of the command and nothing else, has no interpreter, and
    /// lets no command wait. Commands on keys of any type take few arguments (and SORT may read
    /// other keys).
    pub(crate) fn may_be_given_much(&self) -> bool {
        matches!(self.run, Run::Store(_))
            && self.keys != Keys::None
            && !self.merge.is_by_key()
            && !self.flags.intersects(Flags::BLOCKING | Flags::AWAITS_FILL | Flags::NO_MULTI)
            && !matches!(self.group, Group::Scripting | Group::Generic)
    }

    /// Whether it runs a script or a function, over the keys that it names.
    #[inline]
    pub fn runs_script(&self) -> bool {
        matches!(self.group, Group::Scripting) && self.keys != Keys::None
    }

    /// Whether it tells or changes which scripts and functions there are.
    pub fn is_about_scripts(&self) -> bool {
        matches!((self.group, self.keys, self.run), (Group::Scripting, Keys::None, Run::Store(_)))
    }

    /// Whether the command may change its keys. That includes a read command that caches a result in the key.
    pub fn may_change_keys(&self) -> bool {
        self.access == Access::Write || self.key_flags.iter().any(|flags| !flags.starts_with("RO"))
    }

    /// Whether a write may change the key that comes at `index` among its keys. Only a source is left alone. A write
    /// whose keys are all flagged as read-only, as Redis flags those of XREADGROUP, changes them nevertheless.
    pub fn writes_key(&self, index: usize) -> bool {
        let is_read_only = |flags: &&str| flags.starts_with("RO");
        self.access == Access::Write
            && (self.key_flags.iter().all(is_read_only)
                || !is_read_only(&self.key_flags[index.min(self.key_flags.len() - 1)]))
    }

    /// The name without its container: `get` of `config|get`.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }

    /// Whether a command of `count` arguments, the name included, may run. A key without its value
    /// (MSET) is refused here too, so that nothing behind it meets half a pair.
    #[inline]
    pub fn check_arity(&self, count: usize) -> Result<(), CommandError> {
        let enough = match self.arity {
            Arity::Exactly(exactly) => count == exactly,
            Arity::AtLeast(least) => count >= least,
        };
        if !enough || (self.keys == Keys::Pairs && count.is_multiple_of(2)) {
            return Err(CommandError::WrongArity(self.name));
        }
        if count > SERVER_ARGUMENTS_MAX && self.is_about_the_server() {
            return Err(CommandError::TooManyArguments(self.name));
        }
        Ok(())
    }

    /// Whether it is about connections or the server, and not about keys, channels or scripts.
    fn is_about_the_server(&self) -> bool {
        matches!(self.run, Run::Serve(_))
            && matches!(self.group, Group::Connection | Group::Server | Group::Cluster)
    }

    /// The indices of the arguments that are keys, for a command of `count` arguments whose arity was
    /// checked; `argument` gives each. A number of keys that is malformed or too great gives none: the
    /// handler refuses it.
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

    /// Which keys it may read besides those that its arguments name.
    #[inline]
    pub fn formed_keys<'a>(
        &self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> FormedKeys {
        self.formed_keys.map_or(FormedKeys::None, |read| read(count, &argument))
    }

    /// `key_positions` of arguments that stand ready.
    #[inline]
    pub fn keys_of(&self, args: Args<'_>) -> KeyPositions {
        self.key_positions(args.len(), |index| args.from(index)[0])
    }

    /// In which of the `databases` the key at `position` is meant, where `selected` is the
    /// connection's. An option that is malformed or out of range is left to the handler to refuse.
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

    /// Whether all it does is to set each of its keys to the value behind it, whatever was there
    /// (MSET): then the pairs may be written one after another. The key specification says so.
    pub fn overwrites_pairs(&self) -> bool {
        self.keys == Keys::Pairs && self.key_flags == ["OW update"]
    }

    /// Every key of the command with the database in which it is meant; a key that goes to another
    /// database is there twice. Nothing for commands that are not on data.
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

    /// What happens to the key that comes at `index` among those of the command with these arguments.
    pub fn flags_of_key(&self, args: Args<'_>, index: usize) -> &'static str {
        match self.key_flags_by {
            Some(tell) => tell(args),
            None => self.key_flags[index.min(self.key_flags.len() - 1)],
        }
    }

    /// Whether it is on data, but on whole databases instead of keys.
    pub fn is_on_databases(&self) -> bool {
        match self.merge {
            Merge::SpreadSum
            | Merge::SpreadOk
            | Merge::SpreadJoin
            | Merge::Cursor
            | Merge::Pick => true,
            Merge::Single | Merge::Ordered | Merge::Sum | Merge::Together => false,
        }
    }

    /// The subcommand of this name, case ignored.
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

/// Where a field or member is named, by how the arguments are written (`key [NX | XX] score member`):
/// the number of the word, those that may be left out not counted.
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
        // A choice of which one must be made counts where it ends.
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

/// The keys that argument `at` counts, one every `step` arguments.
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

/// Skips the names of the group and the consumer as the handler does, because either may be `streams`.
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

/// Skips keys and patterns as the handlers do, because any of them may be `store`.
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

/// Where the keys stand among the arguments.
#[derive(Clone, Debug)]
pub struct KeyPositions {
    /// Before the regular ones.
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
