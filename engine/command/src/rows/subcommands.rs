//! Declares the subcommands of the commands in `server.rs`.

use crate::spec::ServeCommand as On;
use crate::{docs, introspect, keys::object};

commands! { CLIENT;
    "client|caching" Exactly(3) Neither None Single => Serve(On::Client), "YES | NO"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "6.0.0" "O(1)" "Sets whether the keys of the next command are tracked.";
    "client|capa" AtLeast(3) Neither None Single => Serve(On::Client), "capability [capability ...]"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "8.0.0" "O(1)" "Declares the client's capabilities, which the server ignores.";
    "client|getname" Exactly(2) Neither None Single => Serve(On::Client), ""
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "2.6.9" "O(1)" "Returns the name of this connection.";
    "client|getredir" Exactly(2) Neither None Single => Serve(On::Client), ""
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "6.0.0" "O(1)" "Returns the id of the client that receives this connection's invalidations.";
    "client|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [CONNECTION] [] []
        Connection "5.0.0" "O(1)" "Prints this help.";
    "client|id" Exactly(2) Neither None Single => Serve(On::Client), ""
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "5.0.0" "O(1)" "Returns the id of this connection.";
    "client|import-source" Exactly(3) Neither None Single => Serve(On::Client), "ON | OFF"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "8.1.0" "O(1)" "Sets whether this connection sees expired keys under import-mode.";
    "client|info" Exactly(2) Neither None Single => Serve(On::Client), ""
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] [VARIES]
        Connection "6.2.0" "O(1)" "Returns information about this connection.";
    "client|kill" AtLeast(3) Neither None Single => Serve(On::Client),
        "ip:port | [TYPE type] [ID id ...] [USER name] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] \
         [MAXAGE seconds] [NAME name] [IDLE seconds] [FLAGS flags] [LIB-NAME name] [LIB-VER version] \
         [DB number] [CAPA capability] [IP ip]"
        [ADMIN NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING TAKES_LIST] [CONNECTION] [] []
        Connection "2.4.0" "O(N) in the connections" "Closes connections.";
    "client|list" AtLeast(2) Neither None Single => Serve(On::Client),
        "[TYPE type] [ID id ...] [USER name] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] \
         [MAXAGE seconds] [NAME name] [IDLE seconds] [FLAGS flags] [LIB-NAME name] [LIB-VER version] \
         [DB number] [CAPA capability] [IP ip]"
        [ADMIN NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING TAKES_LIST] [CONNECTION] [] [VARIES]
        Connection "2.4.0" "O(N) in the connections" "Returns information about all connections.";
    "client|consistency" AtLeast(2) Neither None Single => Serve(On::Client), "[ASYNC | QUORUM | STRONG]"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Sets or returns the consistency level of this connection.";
    "client|reads" AtLeast(2) Neither None Single => Serve(On::Client), "[PRIMARY | FALLBACK | REPLICA | CAUSAL] [MAXLAG milliseconds]"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Sets or returns whether replicas may answer this connection's reads.";
    "client|token" Exactly(2) Neither None Single => Serve(On::Client), ""
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] [VARIES]
        Connection "1.0.0" "O(1)" "Returns a token for everything that this connection has written or read.";
    "client|after" Exactly(3) Neither None Single => Serve(On::Client), "token"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "1.0.0" "O(1)" "Makes this connection's reads see everything that a token stands for.";
    "client|no-evict" Exactly(3) Neither None Single => Serve(On::Client), "ON | OFF"
        [ADMIN NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "7.0.0" "O(1)" "Sets whether this connection is exempt from client eviction.";
    "client|no-touch" Exactly(3) Neither None Single => Serve(On::Client), "ON | OFF"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "7.2.0" "O(1)" "Sets whether this connection's reads are ignored by the eviction policy.";
    "client|pause" AtLeast(3) Neither None Single => Serve(On::Client), "timeout [WRITE | ALL]"
        [ADMIN NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "2.9.50" "O(1)" "Pauses all commands, or only writes, for a number of milliseconds.";
    "client|reply" Exactly(3) Neither None Single => Serve(On::Client), "ON | OFF | SKIP"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "3.2.0" "O(1)" "Turns the replies on this connection on or off.";
    "client|setinfo" Exactly(4) Neither None Single => Serve(On::Client),
        "LIB-NAME name | LIB-VER version"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] [ALL_NODES SUCCEEDED]
        Connection "7.2.0" "O(1)" "Sets the name or version of the client library.";
    "client|setname" Exactly(3) Neither None Single => Serve(On::Client), "name"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] [ALL_NODES SUCCEEDED]
        Connection "2.6.9" "O(1)" "Sets the name of this connection.";
    "client|unblock" AtLeast(3) Neither None Single => Serve(On::Client),
        "client-id [TIMEOUT | ERROR]"
        [ADMIN NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "5.0.0" "O(1)" "Unblocks a client that is waiting in a blocking command.";
    "client|tracking" AtLeast(3) Neither None Single => Serve(On::Client),
        "<ON | OFF> [REDIRECT id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING TAKES_LIST] [CONNECTION] [] []
        Connection "6.0.0" "O(1)" "Turns key tracking for client-side caching on or off.";
    "client|trackinginfo" Exactly(2) Neither None Single => Serve(On::Client), ""
        [NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "6.2.0" "O(1)" "Returns the tracking settings of this connection.";
    "client|unpause" Exactly(2) Neither None Single => Serve(On::Client), ""
        [ADMIN NOSCRIPT LOADING STALE PASSES_PAUSE KEEPS_CACHING] [CONNECTION] [] []
        Connection "6.2.0" "O(N) in the paused connections" "Resumes the clients that CLIENT PAUSE paused.";
}

commands! { CLUSTER;
    "cluster|countkeysinslot" Exactly(3) Neither None Single => Serve(On::Cluster), "slot"
        [STALE] [] [] []
        Cluster "3.0.0" "O(1)" "Counts the keys of a slot.";
    "cluster|getkeysinslot" Exactly(4) Neither None Single => Serve(On::Cluster), "slot count"
        [STALE] [] [] [VARIES]
        Cluster "3.0.0" "O(N) in the keys asked for" "Lists keys of a slot.";
    "cluster|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Cluster "5.0.0" "O(1)" "Prints this help.";
    "cluster|info" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] [VARIES]
        Cluster "3.0.0" "O(1)" "Returns the state of the cluster.";
    "cluster|keyslot" Exactly(3) Neither None Single => Serve(On::Cluster), "key"
        [LOADING STALE] [] [] []
        Cluster "3.0.0" "O(N) in the key's bytes" "Returns the slot of a key.";
    "cluster|links" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] [VARIES]
        Cluster "7.0.0" "O(N) in the nodes" "Returns an empty list, because there is no cluster bus.";
    "cluster|myid" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] []
        Cluster "3.0.0" "O(1)" "Returns the id of this primary.";
    "cluster|myshardid" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] [VARIES]
        Cluster "7.2.0" "O(1)" "Returns the same id as CLUSTER MYID.";
    "cluster|nodes" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] [VARIES]
        Cluster "3.0.0" "O(N) in the nodes" "Returns the primaries and their slots, one per line.";
    "cluster|replicas" Exactly(3) Neither None Single => Serve(On::Cluster), "node-id"
        [ADMIN LOADING STALE] [] [] [VARIES]
        Cluster "5.0.0" "O(N) in the replicas" "Returns an empty list, because replicas belong to shards, not to nodes.";
    "cluster|shards" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] [VARIES]
        Cluster "7.0.0" "O(N) in the nodes" "Returns each primary with its slot ranges.";
    "cluster|slot-stats" AtLeast(4) Neither None Single => Serve(On::Cluster),
        "<SLOTSRANGE start-slot end-slot | ORDERBY metric [LIMIT limit] [ASC | DESC]>"
        [LOADING STALE] [] [] [VARIES ALL_SHARDS]
        Cluster "8.2.0" "O(N) in the slots" "Returns the keys, CPU time and requests of this node's slots.";
    "cluster|slots" Exactly(2) Neither None Single => Serve(On::Cluster), ""
        [LOADING STALE] [] [] [VARIES]
        Cluster "3.0.0" "O(N) in the nodes"
        "Returns each slot range with its primary.", instead "7.0.0" "`CLUSTER SHARDS`";
}

commands! { COMMAND;
    "command|count" Exactly(2) Neither None Single => Store(introspect::count), ""
        [LOADING STALE] [CONNECTION] [] []
        Server "2.8.13" "O(1)" "Returns the number of commands.";
    "command|docs" AtLeast(2) Neither None Single => Store(docs::docs), "[command ...]"
        [LOADING STALE] [CONNECTION] [] [UNORDERED]
        Server "7.0.0" "O(N) in the names" "Returns the documentation of commands.";
    "command|getkeys" AtLeast(3) Neither None Single => Store(introspect::getkeys), "command [argument ...]"
        [LOADING STALE] [CONNECTION] [] []
        Server "2.8.13" "O(N) in the arguments" "Returns the keys of a given command.", hides OfInnerCommand;
    "command|getkeysandflags" AtLeast(3) Neither None Single => Store(introspect::getkeysandflags),
        "command [argument ...]"
        [LOADING STALE] [CONNECTION] [] []
        Server "7.0.0" "O(N) in the arguments" "Returns the keys of a given command with their access flags.", hides OfInnerCommand;
    "command|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [CONNECTION] [] []
        Server "5.0.0" "O(1)" "Prints this help.";
    "command|info" AtLeast(2) Neither None Single => Store(introspect::info), "[command ...]"
        [LOADING STALE] [CONNECTION] [] [UNORDERED]
        Server "2.8.13" "O(N) in the names" "Returns the arity, flags and key positions of commands.";
    "command|list" AtLeast(2) Neither None Single => Store(introspect::list),
        "[FILTERBY <MODULE name | ACLCAT category | PATTERN pattern>]"
        [LOADING STALE] [CONNECTION] [] [UNORDERED]
        Server "7.0.0" "O(N) in the commands" "Returns the names of commands.";
}

commands! { CONFIG;
    "config|get" AtLeast(3) Neither None Single => Serve(On::Config), "pattern [pattern ...]"
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "2.0.0" "O(N) in the patterns" "Returns the matching settings and their values.";
    "config|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "5.0.0" "O(1)" "Prints this help.";
    "config|resetstat" Exactly(2) Neither None Single => Serve(On::Config), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] [ALL_NODES SUCCEEDED]
        Server "2.0.0" "O(1)" "Resets the statistics of INFO.";
    "config|rewrite" Exactly(2) Neither None Single => Serve(On::Config), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] [ALL_NODES SUCCEEDED]
        Server "2.8.0" "O(1)" "Writes the settings to the configuration file.";
    "config|set" AtLeast(4) Neither None Single => Serve(On::Config), "name value [name value ...]"
        [ADMIN NOSCRIPT LOADING STALE] [] [] [ALL_NODES SUCCEEDED]
        Server "2.0.0" "O(N) in the settings" "Changes settings.",
        hides Behind("requirepass masterauth primaryauth alert-webhook cluster-password region-password tls-key-file-pass tls-client-key-file-pass", 1);
}

commands! { HOTKEYS;
    "hotkeys|get" Exactly(2) Neither None Single => Serve(On::HotKeys), ""
        [ADMIN NOSCRIPT] [] [] [VARIES SPECIAL_REQUEST SPECIAL]
        Server "8.6.0" "O(K) in the keys shown" "Returns the hottest keys and the totals.",
        needs ReadAllKeys;
    "hotkeys|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "8.6.1" "O(1)" "Prints this help.";
    "hotkeys|reset" Exactly(2) Neither None Single => Serve(On::HotKeys), ""
        [ADMIN NOSCRIPT] [] [] [SPECIAL_REQUEST]
        Server "8.6.0" "O(1)" "Discards the collected data.",
        needs ReadAllKeys;
    "hotkeys|start" AtLeast(2) Neither None Single => Serve(On::HotKeys),
        "METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot [slot ...]]"
        [ADMIN NOSCRIPT TAKES_LIST] [] [] [SPECIAL_REQUEST]
        Server "8.6.0" "O(1)" "Starts tracking hot keys.",
        needs ReadAllKeys;
    "hotkeys|stop" Exactly(2) Neither None Single => Serve(On::HotKeys), ""
        [ADMIN NOSCRIPT] [] [] [SPECIAL_REQUEST]
        Server "8.6.0" "O(1)" "Stops tracking hot keys, and keeps the collected data.",
        needs ReadAllKeys;
}

commands! { LATENCY;
    "latency|doctor" Exactly(2) Neither None Single => Serve(On::Latency), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] [VARIES ALL_NODES SPECIAL]
        Server "2.8.13" "O(1)" "Returns a human-readable latency report.";
    "latency|graph" Exactly(3) Neither None Single => Serve(On::Latency), "event"
        [ADMIN NOSCRIPT LOADING STALE] [] [] [VARIES ALL_NODES SPECIAL]
        Server "2.8.13" "O(1)" "Returns a graph of an event's latencies.";
    "latency|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "2.8.13" "O(1)" "Prints this help.";
    "latency|histogram" AtLeast(2) Neither None Single => Serve(On::Latency), "[command ...]"
        [ADMIN NOSCRIPT LOADING STALE] [] [] [VARIES ALL_NODES SPECIAL]
        Server "7.0.0" "O(N) in the commands" "Returns the latency distribution of commands.";
    "latency|history" Exactly(3) Neither None Single => Serve(On::Latency), "event"
        [ADMIN NOSCRIPT LOADING STALE] [] [] [VARIES ALL_NODES SPECIAL]
        Server "2.8.13" "O(1)" "Returns the latency samples of an event with their times.";
    "latency|latest" Exactly(2) Neither None Single => Serve(On::Latency), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] [VARIES ALL_NODES SPECIAL]
        Server "2.8.13" "O(1)" "Returns the latest latency sample of every event.";
    "latency|reset" AtLeast(2) Neither None Single => Serve(On::Latency), "[event ...]"
        [ADMIN NOSCRIPT LOADING STALE] [] [] [ALL_NODES SUM]
        Server "2.8.13" "O(1)" "Discards the latency samples of events.";
}

commands! { MEMORY;
    "memory|doctor" Exactly(2) Neither None Single => Serve(On::Memory), ""
        [] [] [] [VARIES ALL_SHARDS SPECIAL]
        Server "4.0.0" "O(1)" "Returns a human-readable memory report.";
    "memory|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "4.0.0" "O(1)" "Prints this help.";
    "memory|malloc-stats" Exactly(2) Neither None Single => Serve(On::Memory), ""
        [] [] [] [VARIES ALL_SHARDS SPECIAL]
        Server "4.0.0" "O(1)" "Returns the allocator's statistics.";
    "memory|purge" Exactly(2) Neither None Single => Serve(On::Memory), ""
        [] [] [] [ALL_SHARDS SUCCEEDED]
        Server "4.0.0" "O(N) in the free pages" "Releases free memory to the operating system.";
    "memory|stats" Exactly(2) Neither None Single => Serve(On::Memory), ""
        [] [] [] [VARIES ALL_SHARDS SPECIAL]
        Server "4.0.0" "O(1)" "Returns a breakdown of memory usage.";
    "memory|usage" AtLeast(3) Read Second Single => Store(object::memory_usage),
        "key [SAMPLES count]"
        [VALUE_SIZE] [] ["RO"] []
        Server "4.0.0" "O(1)" "Returns the number of bytes that a key and its value use.";
}

commands! { SLOWLOG;
    "slowlog|get" AtLeast(2) Neither None Single => Serve(On::Slowlog), "[count]"
        [ADMIN LOADING STALE] [] [] [ALL_NODES VARIES]
        Server "2.2.12" "O(N) in the entries" "Returns the latest entries of the slow log.";
    "slowlog|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "6.2.0" "O(1)" "Prints this help.";
    "slowlog|len" Exactly(2) Neither None Single => Serve(On::Slowlog), ""
        [ADMIN LOADING STALE] [] [] [ALL_NODES SUM VARIES]
        Server "2.2.12" "O(1)" "Returns the number of entries in the slow log.";
    "slowlog|reset" Exactly(2) Neither None Single => Serve(On::Slowlog), ""
        [ADMIN LOADING STALE] [] [] [ALL_NODES SUCCEEDED]
        Server "2.2.12" "O(N) in the entries" "Clears the slow log.";
}

commands! { ACL;
    "acl|cat" AtLeast(2) Neither None Single => Serve(On::Acl), "[category]"
        [NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(N) in the commands" "Lists the ACL categories, or the commands in one category.";
    "acl|deluser" AtLeast(3) Neither None Single => Serve(On::Acl), "username [username ...]"
        [ADMIN NOSCRIPT LOADING STALE TAKES_LIST] [] [] [ALL_NODES SUCCEEDED]
        Server "6.0.0" "O(N) in the users" "Deletes users and closes their connections.", hides All;
    "acl|dryrun" AtLeast(4) Neither None Single => Serve(On::Acl), "username command [argument ...]"
        [ADMIN NOSCRIPT LOADING STALE TAKES_LIST] [] [] []
        Server "7.0.0" "O(N) in the arguments" "Tells whether a user may run a command, without running it.", hides All;
    "acl|genpass" AtLeast(2) Neither None Single => Serve(On::Acl), "[bits]"
        [NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(1)" "Returns a random password.";
    "acl|getuser" Exactly(3) Neither None Single => Serve(On::Acl), "username"
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(1)" "Returns the permissions of a user.", hides All;
    "acl|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "6.0.0" "O(1)" "Prints this help.";
    "acl|list" Exactly(2) Neither None Single => Serve(On::Acl), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(1)" "Lists the users with their permissions.";
    "acl|load" Exactly(2) Neither None Single => Serve(On::Acl), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(N) in the users" "Replaces all users with those of the ACL file.";
    "acl|log" AtLeast(2) Neither None Single => Serve(On::Acl), "[count | RESET]"
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(N) in the entries" "Lists or clears this node's recent denials and failed logins.";
    "acl|save" Exactly(2) Neither None Single => Serve(On::Acl), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] [ALL_NODES SUCCEEDED]
        Server "6.0.0" "O(N) in the users" "Writes all users to the ACL file.";
    "acl|setuser" AtLeast(3) Neither None Single => Serve(On::Acl), "username [rule [rule ...]]"
        [ADMIN NOSCRIPT LOADING STALE TAKES_LIST] [] [] [ALL_NODES SUCCEEDED]
        Server "6.0.0" "O(N) in the rules" "Creates a user, or changes its rules.", hides All;
    "acl|users" Exactly(2) Neither None Single => Serve(On::Acl), ""
        [ADMIN NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(1)" "Lists the names of all users.";
    "acl|whoami" Exactly(2) Neither None Single => Serve(On::Acl), ""
        [NOSCRIPT LOADING STALE] [] [] []
        Server "6.0.0" "O(1)" "Returns the user name of this connection.";
}

commands! { MODULE;
    "module|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [] [] []
        Server "5.0.0" "O(1)" "Prints this help.";
    "module|list" Exactly(2) Neither None Single => Serve(On::Module), ""
        [ADMIN NOSCRIPT] [] [] [UNORDERED]
        Server "4.0.0" "O(1)" "Returns an empty list, because modules are not supported.";
}
