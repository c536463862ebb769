//! Generates `docs/compatibility.md` from the command table and the lists below. The page shows which commands of
//! Redis and Valkey are supported, and how their replies differ.

use std::fmt::Write;

use crate::{forks, table};

/// Every command and subcommand of Redis and Valkey, except HELP, with the server that introduced it. `Redis`
/// means Redis 7.0 or earlier. Each module that is bundled with Redis 8 has one row, such as `json.*`.
const KNOWN: &[(&str, &str)] = &[
    ("acl", "Redis"),
    ("acl|cat", "Redis"),
    ("acl|deluser", "Redis"),
    ("acl|dryrun", "Redis"),
    ("acl|genpass", "Redis"),
    ("acl|getuser", "Redis"),
    ("acl|list", "Redis"),
    ("acl|load", "Redis"),
    ("acl|log", "Redis"),
    ("acl|save", "Redis"),
    ("acl|setuser", "Redis"),
    ("acl|users", "Redis"),
    ("acl|whoami", "Redis"),
    ("append", "Redis"),
    ("ar*", "Redis 8.8"),
    ("asking", "Redis"),
    ("auth", "Redis"),
    ("bf.*", "Redis 8.0"),
    ("bgrewriteaof", "Redis"),
    ("bgsave", "Redis"),
    ("bitcount", "Redis"),
    ("bitfield", "Redis"),
    ("bitfield_ro", "Redis"),
    ("bitop", "Redis"),
    ("bitpos", "Redis"),
    ("blmove", "Redis"),
    ("blmpop", "Redis"),
    ("blpop", "Redis"),
    ("brpop", "Redis"),
    ("brpoplpush", "Redis"),
    ("bzmpop", "Redis"),
    ("bzpopmax", "Redis"),
    ("bzpopmin", "Redis"),
    ("cf.*", "Redis 8.0"),
    ("cl.throttle", "redis-cell"),
    ("class", "Ringlane"),
    ("class|del", "Ringlane"),
    ("class|discard", "Ringlane"),
    ("class|help", "Ringlane"),
    ("class|list", "Ringlane"),
    ("class|origins", "Ringlane"),
    ("class|refused", "Ringlane"),
    ("class|retry", "Ringlane"),
    ("class|set", "Ringlane"),
    ("class|stats", "Ringlane"),
    ("class|wait", "Ringlane"),
    ("client", "Redis"),
    ("client|after", "Ringlane"),
    ("client|caching", "Redis"),
    ("client|capa", "Valkey 8"),
    ("client|consistency", "Ringlane"),
    ("client|getname", "Redis"),
    ("client|getredir", "Redis"),
    ("client|id", "Redis"),
    ("client|import-source", "Valkey 8"),
    ("client|info", "Redis"),
    ("client|kill", "Redis"),
    ("client|list", "Redis"),
    ("client|no-evict", "Redis"),
    ("client|no-touch", "Redis 7.2"),
    ("client|pause", "Redis"),
    ("client|reads", "Ringlane"),
    ("client|reply", "Redis"),
    ("client|setinfo", "Redis 7.2"),
    ("client|setname", "Redis"),
    ("client|token", "Ringlane"),
    ("client|tracking", "Redis"),
    ("client|trackinginfo", "Redis"),
    ("client|unblock", "Redis"),
    ("client|unpause", "Redis"),
    ("cluster", "Redis"),
    ("cluster|addslots", "Redis"),
    ("cluster|addslotsrange", "Redis"),
    ("cluster|bumpepoch", "Redis"),
    ("cluster|cancelslotmigrations", "Valkey 9.0"),
    ("cluster|count-failure-reports", "Redis"),
    ("cluster|countkeysinslot", "Redis"),
    ("cluster|delslots", "Redis"),
    ("cluster|delslotsrange", "Redis"),
    ("cluster|failover", "Redis"),
    ("cluster|flushslot", "Valkey 9.0"),
    ("cluster|flushslots", "Redis"),
    ("cluster|forget", "Redis"),
    ("cluster|getkeysinslot", "Redis"),
    ("cluster|getslotmigrations", "Valkey 9.0"),
    ("cluster|info", "Redis"),
    ("cluster|keyslot", "Redis"),
    ("cluster|links", "Redis"),
    ("cluster|meet", "Redis"),
    ("cluster|migrateslots", "Valkey 9.0"),
    ("cluster|migration", "Redis 8.4"),
    ("cluster|myid", "Redis"),
    ("cluster|myshardid", "Redis 7.2"),
    ("cluster|nodes", "Redis"),
    ("cluster|replicas", "Redis"),
    ("cluster|replicate", "Redis"),
    ("cluster|reset", "Redis"),
    ("cluster|saveconfig", "Redis"),
    ("cluster|set-config-epoch", "Redis"),
    ("cluster|setslot", "Redis"),
    ("cluster|shards", "Redis"),
    ("cluster|slaves", "Redis"),
    ("cluster|slot-stats", "Valkey 8"),
    ("cluster|slots", "Redis"),
    ("cluster|syncslots", "Redis 8.4"),
    ("clusterscan", "Valkey 9.1"),
    ("cms.*", "Redis 8.0"),
    ("command", "Redis"),
    ("commandlog", "Valkey 8"),
    ("commandlog|get", "Valkey 8"),
    ("commandlog|len", "Valkey 8"),
    ("commandlog|reset", "Valkey 8"),
    ("command|count", "Redis"),
    ("command|docs", "Redis"),
    ("command|getkeys", "Redis"),
    ("command|getkeysandflags", "Redis"),
    ("command|info", "Redis"),
    ("command|list", "Redis"),
    ("config", "Redis"),
    ("config|get", "Redis"),
    ("config|resetstat", "Redis"),
    ("config|rewrite", "Redis"),
    ("config|set", "Redis"),
    ("copy", "Redis"),
    ("dbsize", "Redis"),
    ("debug", "Redis"),
    ("decr", "Redis"),
    ("decrby", "Redis"),
    ("del", "Redis"),
    ("delex", "Redis 8.4"),
    ("delifeq", "Valkey 9.0"),
    ("digest", "Redis 8.4"),
    ("discard", "Redis"),
    ("dump", "Redis"),
    ("echo", "Redis"),
    ("eval", "Redis"),
    ("eval_ro", "Redis"),
    ("evalsha", "Redis"),
    ("evalsha_ro", "Redis"),
    ("exec", "Redis"),
    ("exists", "Redis"),
    ("expire", "Redis"),
    ("expireat", "Redis"),
    ("expiretime", "Redis"),
    ("failover", "Redis"),
    ("fcall", "Redis"),
    ("fcall_ro", "Redis"),
    ("flushall", "Redis"),
    ("flushdb", "Redis"),
    ("ft.*", "Redis 8.0"),
    ("function", "Redis"),
    ("function|delete", "Redis"),
    ("function|dump", "Redis"),
    ("function|flush", "Redis"),
    ("function|kill", "Redis"),
    ("function|list", "Redis"),
    ("function|load", "Redis"),
    ("function|restore", "Redis"),
    ("function|stats", "Redis"),
    ("geoadd", "Redis"),
    ("geodist", "Redis"),
    ("geohash", "Redis"),
    ("geopos", "Redis"),
    ("georadius", "Redis"),
    ("georadius_ro", "Redis"),
    ("georadiusbymember", "Redis"),
    ("georadiusbymember_ro", "Redis"),
    ("geosearch", "Redis"),
    ("geosearchstore", "Redis"),
    ("get", "Redis"),
    ("getbit", "Redis"),
    ("getdel", "Redis"),
    ("getex", "Redis"),
    ("getrange", "Redis"),
    ("getset", "Redis"),
    ("hdel", "Redis"),
    ("hello", "Redis"),
    ("hexists", "Redis"),
    ("hexpire", "Redis 7.4"),
    ("hexpireat", "Redis 7.4"),
    ("hexpiretime", "Redis 7.4"),
    ("hget", "Redis"),
    ("hgetall", "Redis"),
    ("hgetdel", "Redis 8.0"),
    ("hgetex", "Redis 8.0"),
    ("hincrby", "Redis"),
    ("hincrbyfloat", "Redis"),
    ("hkeys", "Redis"),
    ("hlen", "Redis"),
    ("hmget", "Redis"),
    ("hmset", "Redis"),
    ("hotkeys", "Redis 8.6"),
    ("hotkeys|get", "Redis 8.6"),
    ("hotkeys|reset", "Redis 8.6"),
    ("hotkeys|start", "Redis 8.6"),
    ("hotkeys|stop", "Redis 8.6"),
    ("hpersist", "Redis 7.4"),
    ("hpexpire", "Redis 7.4"),
    ("hpexpireat", "Redis 7.4"),
    ("hpexpiretime", "Redis 7.4"),
    ("hpttl", "Redis 7.4"),
    ("hrandfield", "Redis"),
    ("hscan", "Redis"),
    ("hset", "Redis"),
    ("hsetex", "Redis 8.0"),
    ("hsetnx", "Redis"),
    ("hstrlen", "Redis"),
    ("httl", "Redis 7.4"),
    ("hvals", "Redis"),
    ("incr", "Redis"),
    ("incrby", "Redis"),
    ("incrbyfloat", "Redis"),
    ("increx", "Redis 8.8"),
    ("info", "Redis"),
    ("invalidate", "Ringlane"),
    ("invalidate|class", "Ringlane"),
    ("invalidate|help", "Ringlane"),
    ("invalidate|keys", "Ringlane"),
    ("invalidate|match", "Ringlane"),
    ("invalidate|tags", "Ringlane"),
    ("json.*", "Redis 8.0"),
    ("keys", "Redis"),
    ("lastsave", "Redis"),
    ("latency", "Redis"),
    ("latency|doctor", "Redis"),
    ("latency|graph", "Redis"),
    ("latency|histogram", "Redis"),
    ("latency|history", "Redis"),
    ("latency|latest", "Redis"),
    ("latency|reset", "Redis"),
    ("lcs", "Redis"),
    ("lease.end", "Ringlane"),
    ("lease.get", "Ringlane"),
    ("lease.renew", "Ringlane"),
    ("lease.set", "Ringlane"),
    ("lindex", "Redis"),
    ("linsert", "Redis"),
    ("llen", "Redis"),
    ("lmove", "Redis"),
    ("lmpop", "Redis"),
    ("lock", "Ringlane"),
    ("lock.renew", "Ringlane"),
    ("lolwut", "Redis"),
    ("lpop", "Redis"),
    ("lpos", "Redis"),
    ("lpush", "Redis"),
    ("lpushx", "Redis"),
    ("lrange", "Redis"),
    ("lrem", "Redis"),
    ("lset", "Redis"),
    ("ltrim", "Redis"),
    ("mc.count", "Ringlane"),
    ("mc.get", "Ringlane"),
    ("mc.store", "Ringlane"),
    ("mc.touch", "Ringlane"),
    ("memory", "Redis"),
    ("memory|doctor", "Redis"),
    ("memory|malloc-stats", "Redis"),
    ("memory|purge", "Redis"),
    ("memory|stats", "Redis"),
    ("memory|usage", "Redis"),
    ("meta", "Ringlane"),
    ("mget", "Redis"),
    ("migrate", "Redis"),
    ("module", "Redis"),
    ("module|list", "Redis"),
    ("module|load", "Redis"),
    ("module|loadex", "Redis"),
    ("module|unload", "Redis"),
    ("monitor", "Redis"),
    ("move", "Redis"),
    ("mrc", "Ringlane"),
    ("mset", "Redis"),
    ("msetex", "Redis 8.4"),
    ("msetnx", "Redis"),
    ("multi", "Redis"),
    ("object", "Redis"),
    ("object|encoding", "Redis"),
    ("object|freq", "Redis"),
    ("object|idletime", "Redis"),
    ("object|lastupdated", "Ringlane"),
    ("object|refcount", "Redis"),
    ("patterns", "Ringlane"),
    ("persist", "Redis"),
    ("pexpire", "Redis"),
    ("pexpireat", "Redis"),
    ("pexpiretime", "Redis"),
    ("pfadd", "Redis"),
    ("pfcount", "Redis"),
    ("pfdebug", "Redis"),
    ("pfmerge", "Redis"),
    ("pfselftest", "Redis"),
    ("ping", "Redis"),
    ("psetex", "Redis"),
    ("psubscribe", "Redis"),
    ("psync", "Redis"),
    ("pttl", "Redis"),
    ("publish", "Redis"),
    ("pubsub", "Redis"),
    ("pubsub|channels", "Redis"),
    ("pubsub|numpat", "Redis"),
    ("pubsub|numsub", "Redis"),
    ("pubsub|shardchannels", "Redis"),
    ("pubsub|shardnumsub", "Redis"),
    ("punsubscribe", "Redis"),
    ("quit", "Redis"),
    ("randomkey", "Redis"),
    ("readonly", "Redis"),
    ("readwrite", "Redis"),
    ("region", "Ringlane"),
    ("region|add", "Ringlane"),
    ("region|help", "Ringlane"),
    ("region|invalidate", "Ringlane"),
    ("region|pull", "Ringlane"),
    ("region|remove", "Ringlane"),
    ("region|status", "Ringlane"),
    ("rename", "Redis"),
    ("renamenx", "Redis"),
    ("replconf", "Redis"),
    ("replicaof", "Redis"),
    ("reset", "Redis"),
    ("restore", "Redis"),
    ("restore-asking", "Redis"),
    ("role", "Redis"),
    ("rpop", "Redis"),
    ("rpoplpush", "Redis"),
    ("rpush", "Redis"),
    ("rpushx", "Redis"),
    ("sadd", "Redis"),
    ("save", "Redis"),
    ("scan", "Redis"),
    ("scard", "Redis"),
    ("script", "Redis"),
    ("script|debug", "Redis"),
    ("script|exists", "Redis"),
    ("script|flush", "Redis"),
    ("script|kill", "Redis"),
    ("script|load", "Redis"),
    ("script|show", "Valkey 8"),
    ("sdiff", "Redis"),
    ("sdiffstore", "Redis"),
    ("select", "Redis"),
    ("set", "Redis"),
    ("setbit", "Redis"),
    ("setex", "Redis"),
    ("setnx", "Redis"),
    ("setrange", "Redis"),
    ("shutdown", "Redis"),
    ("sinter", "Redis"),
    ("sintercard", "Redis"),
    ("sinterstore", "Redis"),
    ("sismember", "Redis"),
    ("slaveof", "Redis"),
    ("slowlog", "Redis"),
    ("slowlog|get", "Redis"),
    ("slowlog|len", "Redis"),
    ("slowlog|reset", "Redis"),
    ("smembers", "Redis"),
    ("smismember", "Redis"),
    ("smove", "Redis"),
    ("sort", "Redis"),
    ("sort_ro", "Redis"),
    ("spop", "Redis"),
    ("spublish", "Redis"),
    ("srandmember", "Redis"),
    ("srem", "Redis"),
    ("sscan", "Redis"),
    ("ssubscribe", "Redis"),
    ("strlen", "Redis"),
    ("subscribe", "Redis"),
    ("substr", "Redis"),
    ("sunion", "Redis"),
    ("sunionstore", "Redis"),
    ("sunsubscribe", "Redis"),
    ("swapdb", "Redis"),
    ("sync", "Redis"),
    ("tag.add", "Ringlane"),
    ("tdigest.*", "Redis 8.0"),
    ("time", "Redis"),
    ("topk.*", "Redis 8.0"),
    ("touch", "Redis"),
    ("trimslots", "Redis 8.4"),
    ("ts.*", "Redis 8.0"),
    ("ttl", "Redis"),
    ("type", "Redis"),
    ("unlink", "Redis"),
    ("unlock", "Ringlane"),
    ("unsubscribe", "Redis"),
    ("unwatch", "Redis"),
    ("vadd", "Redis 8.0"),
    ("vcard", "Redis 8.0"),
    ("vdim", "Redis 8.0"),
    ("vemb", "Redis 8.0"),
    ("vgetattr", "Redis 8.0"),
    ("vinfo", "Redis 8.0"),
    ("vismember", "Redis 8.2"),
    ("vlinks", "Redis 8.0"),
    ("vrandmember", "Redis 8.0"),
    ("vrange", "Redis 8.4"),
    ("vrem", "Redis 8.0"),
    ("vsetattr", "Redis 8.0"),
    ("vsim", "Redis 8.0"),
    ("wait", "Redis"),
    ("waitaof", "Redis 7.2"),
    ("watch", "Redis"),
    ("with", "Ringlane"),
    ("xack", "Redis"),
    ("xackdel", "Redis 8.2"),
    ("xadd", "Redis"),
    ("xautoclaim", "Redis"),
    ("xcfgset", "Redis 8.6"),
    ("xclaim", "Redis"),
    ("xdel", "Redis"),
    ("xdelex", "Redis 8.2"),
    ("xgroup", "Redis"),
    ("xgroup|create", "Redis"),
    ("xgroup|createconsumer", "Redis"),
    ("xgroup|delconsumer", "Redis"),
    ("xgroup|destroy", "Redis"),
    ("xgroup|setid", "Redis"),
    ("xidmprecord", "Redis 8.6"),
    ("xinfo", "Redis"),
    ("xinfo|consumers", "Redis"),
    ("xinfo|groups", "Redis"),
    ("xinfo|stream", "Redis"),
    ("xlen", "Redis"),
    ("xnack", "Redis 8.8"),
    ("xpending", "Redis"),
    ("xrange", "Redis"),
    ("xread", "Redis"),
    ("xreadgroup", "Redis"),
    ("xrevrange", "Redis"),
    ("xsetid", "Redis"),
    ("xtrim", "Redis"),
    ("zadd", "Redis"),
    ("zcard", "Redis"),
    ("zcount", "Redis"),
    ("zdiff", "Redis"),
    ("zdiffstore", "Redis"),
    ("zincrby", "Redis"),
    ("zinter", "Redis"),
    ("zintercard", "Redis"),
    ("zinterstore", "Redis"),
    ("zlexcount", "Redis"),
    ("zmpop", "Redis"),
    ("zmscore", "Redis"),
    ("zpopmax", "Redis"),
    ("zpopmin", "Redis"),
    ("zrandmember", "Redis"),
    ("zrange", "Redis"),
    ("zrangebylex", "Redis"),
    ("zrangebyscore", "Redis"),
    ("zrangestore", "Redis"),
    ("zrank", "Redis"),
    ("zrem", "Redis"),
    ("zremrangebylex", "Redis"),
    ("zremrangebyrank", "Redis"),
    ("zremrangebyscore", "Redis"),
    ("zrevrange", "Redis"),
    ("zrevrangebylex", "Redis"),
    ("zrevrangebyscore", "Redis"),
    ("zrevrank", "Redis"),
    ("zscan", "Redis"),
    ("zscore", "Redis"),
    ("zunion", "Redis"),
    ("zunionstore", "Redis"),
];

const MODULES: &str = "modules are not supported";
const VECTORS: &str = "vector sets are not supported";
const NO_MIGRATION: &str = "a cluster moves its shards automatically";
const NO_REPLICATION: &str = "no Redis replica can follow Ringlane; use `--join` to form a replicated cluster, or `ringlane \
     import` to copy another server's keys";

/// Why a command is not supported, by its name or that of its parent command. Each reason is also appended to the
/// "unknown command" error, so it is a clause without a capital letter or a full stop.
const ABSENT: &[(&str, &str)] = &[
    ("ar*", "arrays are not supported"),
    ("cluster|migration", NO_MIGRATION),
    ("cluster|syncslots", NO_MIGRATION),
    (
        "clusterscan",
        "use SCAN, which covers all lanes and nodes at the main port, and one lane at a lane port",
    ),
    ("cluster", "slots are assigned automatically; use `ringlane cluster` to manage nodes"),
    ("commandlog", "use SLOWLOG to find slow commands"),
    ("failover", "a cluster fails over automatically; use `--join` to form one"),
    ("migrate", "use DUMP and RESTORE, or `ringlane import`, to move keys"),
    ("module|load", MODULES),
    ("module|loadex", MODULES),
    ("module|unload", MODULES),
    ("pfdebug", "it exists only for Redis's own tests"),
    ("pfselftest", "it exists only for Redis's own tests"),
    ("psync", NO_REPLICATION),
    ("restore-asking", NO_MIGRATION),
    ("script|debug", "there is no script debugger"),
    ("trimslots", NO_MIGRATION),
    ("xcfgset", "XADD does not support IDMP"),
    ("xidmprecord", "XADD does not support IDMP"),
    (
        "xnack",
        "an entry stays pending for its consumer until it is acknowledged, claimed or deleted",
    ),
    ("bf.*", MODULES),
    ("cf.*", MODULES),
    ("cms.*", MODULES),
    ("ft.*", MODULES),
    ("json.*", MODULES),
    ("tdigest.*", MODULES),
    ("topk.*", MODULES),
    ("ts.*", MODULES),
    ("vadd", VECTORS),
    ("vcard", VECTORS),
    ("vdim", VECTORS),
    ("vemb", VECTORS),
    ("vgetattr", VECTORS),
    ("vinfo", VECTORS),
    ("vismember", VECTORS),
    ("vlinks", VECTORS),
    ("vrandmember", VECTORS),
    ("vrange", VECTORS),
    ("vrem", VECTORS),
    ("vsetattr", VECTORS),
    ("vsim", VECTORS),
];

/// Whether Redis, one of its bundled modules or Valkey has this command or subcommand. The name is in lower case.
pub fn is_known(name: &[u8]) -> bool {
    let container = name.strip_suffix(b"help").filter(|rest| rest.ends_with(b"|"));
    KNOWN.iter().any(|(known, _)| match (known.strip_suffix('*'), container) {
        (Some(family), _) => name.starts_with(family.as_bytes()),
        (None, Some(container)) => known.as_bytes().starts_with(container),
        (None, None) => known.as_bytes() == name,
    })
}

/// Returns why a command of Redis or Valkey is not supported.
pub(crate) fn why_absent(name: &str) -> Option<&'static str> {
    let is_meant = |absent: &str| match absent.strip_suffix('*') {
        Some(family) => {
            family.ends_with('.')
                && name.get(..family.len()).is_some_and(|it| it.eq_ignore_ascii_case(family))
        }
        None => absent.eq_ignore_ascii_case(name),
    };
    ABSENT.iter().find(|(absent, _)| is_meant(absent)).map(|(_, reason)| *reason)
}

const SINGLE: &str = "With the default `advertise`, the main port refuses it, so that clients which probe for a cluster find a \
     standalone server. Lane ports answer it.";
const NO_SNAPSHOT: &str = "With keys in several slots, it is not atomic in the layout `spread`, or with more than 256 keys \
     ([limits.md](limits.md#atomicity)).";
const SCRIPTS: &str = "While a script runs, other clients are served or wait for its slots, instead of getting BUSY. A script that \
     has not written is aborted after `script-time-limit`. TIME advances while it runs. \
     A script cannot call SLOWLOG, CLUSTER, ACL, MODULE, or MEMORY other \
     than MEMORY USAGE. `os.clock` is not available. In the layout `spread`, or with `script-allow-undeclared-keys no`, a \
     script may use only the keys in KEYS and other keys of their slots.";
const FLUSHES: &str = "SYNC and ASYNC behave alike: the keys disappear at once, and their memory is freed incrementally. A tracking \
     client may get one invalidation from each lane, or none if it has read nothing since the last flush. At the \
     main port of a cluster it covers all nodes, and is refused inside MULTI.";
const LISTENERS: &str = "It also works when memory is full, whereas Redis 8.8 refuses it then.";
const KILLS: &str =
    "It aborts all running scripts on this node that have not written, however long they have run.";
const PATTERNS: &str = "At a lane port and in the layout `spread`, the patterns of BY and GET must have the hash tag of the sorted key. With \
     `script-allow-undeclared-keys no`, the patterns in a script may name only keys that the script may use. The \
     number of keys that the patterns name is limited ([limits.md](limits.md)).";
const OWN_KEYS: &str = "A user sees only the keys that it may read or write.";
const ALL_KEYS: &str = "The user needs the right to read all keys.";
const SOURCE_DATABASE: &str =
    "A user with `db=` needs both databases, whereas Valkey 9.1 does not check the selected one.";
const ORDER: &str = "The order of the results differs from Redis's.";
const ESTIMATE: &str = "It works under every eviction policy, but is only an estimate from the two bits that eviction keeps per key.";

/// How supported commands differ. Every other reply equals Redis's byte for byte, as far as the differential
/// tests cover it.
const DIFFERENT: &[(&str, &str)] = &[
    ("acl|deluser", "In a cluster, it applies to all nodes."),
    ("acl|load", "In a cluster, it applies to all nodes. The file may have comment lines."),
    (
        "acl|setuser",
        "In a cluster, it applies to all nodes. Errors do not repeat passwords or hashes. Rules for the unsupported \
         commands on this page have no effect. Rules that could not be read back from an ACL file are refused, and \
         users are limited in number and size ([limits.md](limits.md)).",
    ),
    (
        "bitfield",
        "With SAT, a value far below a field's range gives the minimum instead of wrapping at 64 bits. A string \
         that grew counts as changed even if FAIL prevented the write.",
    ),
    ("client|capa", "It is accepted and ignored."),
    ("client|kill", "MAXAGE also matches blocked clients."),
    (
        "client|tracking",
        "SWAPDB, XSETID and changes to a stream's consumer groups also send invalidations. A write to a key of \
         the same name in another database does not. In the layout `spread`, an invalidation from another \
         node may arrive after the reply to a later command. BCAST reports only the keys that the user may read \
         or write.",
    ),
    ("cluster|getkeysinslot", OWN_KEYS),
    ("cluster|info", SINGLE),
    ("cluster|links", "The list is always empty, because nodes do not use Redis's cluster bus."),
    (
        "cluster|nodes",
        "At the main port, `myself` is the first lane, with its lane port. Give `redis-benchmark --cluster` a \
         lane port, because it keeps using the port that it was given. A connection that has seen a standalone \
         server in INFO is refused.",
    ),
    (
        "cluster|replicas",
        "The list is always empty. `CLUSTER SLOTS` names the replicas of each shard.",
    ),
    ("cluster|shards", SINGLE),
    (
        "cluster|slot-stats",
        "The metrics are always `key-count`, `cpu-usec` and `requests`, and the last two are estimates on a busy \
         server ([cluster.md](cluster.md#hot-shards)). Memory and network bytes are not counted.",
    ),
    (
        "command|docs",
        "The texts are Ringlane's own. There is no `history`, and the only flag in `doc_flags` is `deprecated`.",
    ),
    ("command|info", "Key specifications have no `notes`."),
    ("copy", SOURCE_DATABASE),
    ("debug", "Every subcommand is refused."),
    ("del", NO_SNAPSHOT),
    (
        "dump",
        "Values are written uncompressed, in the plain encoding that every version reads. A hash with expiring \
         fields uses the encoding of Redis 7.4, which Valkey cannot read. Redis 8.8 and Valkey 9.1 can crash on a stream \
         from another server that has a value of 16,378 or 2,097,146 bytes.",
    ),
    ("eval", SCRIPTS),
    ("eval_ro", SCRIPTS),
    ("evalsha", SCRIPTS),
    ("evalsha_ro", SCRIPTS),
    ("exists", NO_SNAPSHOT),
    ("fcall", SCRIPTS),
    ("fcall_ro", SCRIPTS),
    ("flushall", FLUSHES),
    ("flushdb", FLUSHES),
    ("function|kill", KILLS),
    (
        "function|load",
        "The errors for operations that a library may not perform while it loads are worded differently.",
    ),
    (
        "function|stats",
        "If several functions are running, it shows the one that has run longest. Its command is truncated as in \
         SLOWLOG.",
    ),
    ("hotkeys", ALL_KEYS),
    ("hscan", ORDER),
    (
        "info",
        "It has additional fields. The following do not apply, and are 0 or missing: `hz`, `configured_hz`, \
         `lru_clock`, `gcc_version`, `used_cpu_sys_main_thread`, `used_cpu_user_main_thread` (each lane is a \
         thread), `expired_stale_perc` and `expired_time_cap_reached_count`. `rdb_changes_since_last_save` counts \
         write commands, not individual changes. `expire_cycle_cpu_milliseconds` and `eventloop_duration_sum` \
         measure elapsed time.",
    ),
    (
        "keys",
        "The order of the results differs from Redis's. A user sees only the keys that it may read or write.",
    ),
    ("lolwut", "VERSION without a number is accepted."),
    (
        "ltrim",
        "If it removes nothing, it does not count as a change for WATCH or client-side caching.",
    ),
    (
        "memory|stats",
        "It has additional fields, and no `db.N`, because all databases share the same hash tables.",
    ),
    ("memory|usage", "It reports the memory that the value uses in Ringlane."),
    ("mget", NO_SNAPSHOT),
    (
        "monitor",
        "The `pubsub` class of `client-output-buffer-limit` applies to it. The user needs the right to read all keys.",
    ),
    ("move", SOURCE_DATABASE),
    (
        "mset",
        "In a transaction, a key without a value is refused when the command is queued, not when it runs. In the \
         layout `spread` it is not atomic across slots ([cluster.md](cluster.md#atomicity)).",
    ),
    (
        "msetnx",
        "In a transaction, a key without a value is refused when the command is queued, not when it runs.",
    ),
    (
        "object|encoding",
        "SORT does not change the encoding of a sorted set. A short string is still `embstr` after APPEND and \
         SETRANGE.",
    ),
    ("object|freq", ESTIMATE),
    ("object|idletime", ESTIMATE),
    ("object|refcount", "It always returns 1, because values are not shared."),
    ("pfcount", "It also works in read-only scripts."),
    ("psubscribe", LISTENERS),
    (
        "publish",
        "In a script, the message is sent \
         after the script ends. In the layout `spread`, it counts only the subscribers on this node.",
    ),
    ("randomkey", OWN_KEYS),
    (
        "readonly",
        "It takes effect at the main port of a cluster node. Reads see the connection's own writes and lag by at most `reads-max-lag`, and writes are forwarded instead of redirected.",
    ),
    (
        "restore",
        "IDLETIME, FREQ and the idempotency records of a stream (IDMP) are accepted and discarded. Entries that \
         XNACK released go to a consumer with an empty name. The error for an array or a module's value names the type.",
    ),
    (
        "role",
        "It reports a primary, except under `replicaof`. In a cluster, it lists the nodes that have in-sync replicas of this node's \
         primaries.",
    ),
    (
        "scan",
        "The order and the cursors differ from Redis's. In a script it may examine fewer keys than COUNT \
         ([limits.md](limits.md)). A user sees only the keys that it may read or write.",
    ),
    ("script|kill", KILLS),
    ("slowlog|get", "Arguments are hidden from a user that may not read all keys."),
    ("sort", PATTERNS),
    ("sort_ro", PATTERNS),
    ("sscan", ORDER),
    ("ssubscribe", LISTENERS),
    ("subscribe", LISTENERS),
    ("touch", NO_SNAPSHOT),
    ("unlink", NO_SNAPSHOT),
    (
        "wait",
        "In a cluster, it waits for the replicas of every shard that the connection has written, and returns the \
         lowest count, or 0 if a failover may have lost one of the writes. \
         A standalone server has no replicas and returns 0 at once.",
    ),
    (
        "waitaof",
        "It has the journals synced at once. A standalone server does not wait for replicas. In a cluster, the local journal \
         is that of each written key's primary.",
    ),
    ("bgrewriteaof", "It rewrites the journal, and is refused without `appendonly yes`."),
    (
        "bgsave",
        "It does not fork, and waits for a rewrite also without SCHEDULE. The file shows the keys as they are when \
         the copy ends, not when it begins.",
    ),
    ("save", "Only its own client waits."),
    ("replconf", "It accepts only what `redis-cli --rdb` sends."),
    ("replicaof", "It follows Redis or Valkey, for moving in. A cluster refuses it."),
    (
        "shutdown",
        "The save follows the last reply. If it fails, the process exits with status 1. A cluster node hands over its primaries first, unless NOW is given without SAFE. SAFE is never refused.",
    ),
    (
        "sync",
        "The connection is closed after the RDB file. The user needs the right to read all keys.",
    ),
    (
        "watch",
        "A change to a stream's consumer groups (XREADGROUP, XGROUP) counts as a change to the stream.",
    ),
    ("xadd", "The options IDMP and IDMPAUTO of Redis 8.6 are not supported."),
    ("xinfo|stream", "The fields for IDMP (Redis 8.6) and XNACK (Redis 8.8) are missing."),
    ("xreadgroup", "It always creates the named consumer, as Redis does since 7.2."),
    ("zscan", ORDER),
];

/// A note longer than this is printed only once. Later commands with that note refer to the first one that has it.
const NOTE_BYTES_REPEATED_MAX: usize = 120;

const HEAD: &str = "\
# Compatibility

This page lists every command of Redis (up to 8.8) and Valkey (up to 9.1), whether Ringlane supports it, and how it
differs. *Since* names the server that introduced the command, and `Redis` alone means 7.0 or earlier. The page is
generated from the command table, and a test keeps it current.

These differences apply to many commands:

- In a cluster with the layout `spread` there is one database, the keys of a command must usually be in one slot, and most administrative
  commands cover only one node ([cluster.md](cluster.md#clients)).
- The number of arguments is limited ([limits.md](limits.md)).
- A relative expiry (EX, PX, EXPIRE, HPEXPIRE, the TTL of RESTORE, …) keeps its duration when the system clock is
  changed. Redis follows the system clock.
- Scores, coordinates, and numbers that scripts pass to commands are formatted as in Redis 8. Integers are written in
  full (`1e17` is 100000000000000000), and other numbers in the shortest form that parses to the same value. For about
  one number in a few hundred, Redis and Valkey write more digits or a different last digit (`1e23` is
  99999999999999990000000). Valkey writes coordinates with 17 digits.

| command | since | supported | notes |
|---|---|---|---|
";

const FORKS_HEAD: &str = "
## Where Redis and Valkey differ

Redis 8.8 and Valkey 9.1 differ from each other in these cases. The table shows which of them Ringlane follows.

";

/// Returns the compatibility page in Markdown.
pub fn page() -> String {
    let mut page = HEAD.to_owned();
    let mut long_notes: Vec<(String, String)> = Vec::new();
    for (name, origin) in KNOWN {
        let shown = name.to_ascii_uppercase().replace('|', " ");
        let (supported, mut note) = if is_supported(name) {
            match note_on(DIFFERENT, name) {
                Some(difference) => ("differs", difference.to_owned()),
                None => ("yes", String::new()),
            }
        } else {
            ("no", note_on(ABSENT, name).map_or_default(sentence))
        };
        if let Some((_, first)) = long_notes.iter().find(|(earlier, _)| *earlier == note) {
            note = format!("See `{first}`.");
        } else if note.len() > NOTE_BYTES_REPEATED_MAX {
            long_notes.push((note.clone(), shown.clone()));
        }
        writeln!(page, "| `{shown}` | {origin} | {supported} | {note} |")
            .expect("writing to a string cannot fail");
    }
    page.push_str(FORKS_HEAD);
    forks::write(&mut page);
    page
}

/// Turns a reason from `ABSENT` into a sentence.
fn sentence(reason: &str) -> String {
    let (first, rest) = reason.split_at(1);
    format!("{}{rest}.", first.to_ascii_uppercase())
}

fn is_supported(name: &str) -> bool {
    match name.split_once('|') {
        None => table::lookup(name.as_bytes()).is_some(),
        Some((container, name)) => table::lookup(container.as_bytes())
            .is_some_and(|row| row.subcommand(name.as_bytes()).is_some()),
    }
}

/// Returns the note that `list` has for the command. A subcommand without one gets that of its parent command.
fn note_on(list: &[(&'static str, &'static str)], name: &str) -> Option<&'static str> {
    let of = |wanted: &str| list.iter().find(|(name, _)| *name == wanted).map(|(_, text)| *text);
    of(name).or_else(|| name.split_once('|').and_then(|(container, _)| of(container)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_commands_have_a_reason_and_differing_commands_exist() {
        for (name, _) in KNOWN {
            assert!(
                is_supported(name) || note_on(ABSENT, name).is_some(),
                "{name} is neither supported nor listed in ABSENT"
            );
        }
        for (name, _) in DIFFERENT {
            assert!(is_supported(name), "{name} differs but is not here");
        }
        for list in [KNOWN, ABSENT, DIFFERENT] {
            for (at, (name, _)) in list.iter().enumerate() {
                assert_eq!(list.iter().position(|(other, _)| other == name), Some(at), "{name}");
            }
        }
        for (name, _) in ABSENT.iter().filter(|(name, _)| *name != "cluster") {
            assert!(!is_supported(name), "{name} is here");
        }
    }

    #[test]
    fn every_command_of_ours_is_on_the_page() {
        for spec in table::all() {
            let known = KNOWN.iter().any(|(name, _)| *name == spec.name);
            assert!(
                known,
                "{} has no line in KNOWN: name it there, with the server that introduced it",
                spec.name
            );
        }
    }
}
