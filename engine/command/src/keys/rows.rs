//! Declares the commands on keys of any type and on whole databases.

use crate::spec::ServeCommand as On;
use crate::{dump, introspect, keys, keys::expiry, keys::keyspace, keys::object, keys::sort};

commands! { KEYS;
    "copy" AtLeast(3) Write FirstTwo Together => Store(keys::copy),
        "source destination [DB number] [REPLACE]"
        [DENYOOM KEEPS_INTEGERS] [KEYSPACE] ["RO access", "OW update"] []
        Generic "6.2.0" "O(N) in the elements" "Copies a key."
        at keys::copy_database;
    "del" AtLeast(2) Write All Sum => Store(keys::del_one), "key [key ...]"
        [REACHES_ORIGIN KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RM delete"] [MULTI_SHARD SUM]
        Generic "1.0.0" "O(N) in the keys" "Deletes keys.";
    "dump" Exactly(2) Read First Single => Store(dump::dump), "key"
        [] [KEYSPACE] ["RO access"] [VARIES]
        Generic "2.6.0" "O(N) in the bytes of the value" "Returns a value in Redis's serialisation format.";
    "exists" AtLeast(2) Read All Sum => Store(keys::exists_one), "key [key ...]"
        [FAST NO_VALUE] [KEYSPACE] ["RO"] [MULTI_SHARD SUM]
        Generic "1.0.0" "O(N) in the keys" "Counts how many of the keys exist.";
    "expire" AtLeast(3) Write First Single => Store(expiry::expire),
        "key seconds [NX | XX | GT | LT]"
        [FAST CACHE_ONLY KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RW update"] []
        Generic "1.0.0" "O(1)" "Sets the time to live of a key, in seconds.";
    "expireat" AtLeast(3) Write First Single => Store(expiry::expireat),
        "key unix-seconds [NX | XX | GT | LT]"
        [FAST CACHE_ONLY KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RW update"] []
        Generic "1.2.0" "O(1)" "Sets the expiry of a key to a Unix time in seconds.";
    "expiretime" Exactly(2) Read First Single => Store(expiry::expiretime), "key"
        [FAST NO_VALUE] [KEYSPACE] ["RO access"] []
        Generic "7.0.0" "O(1)" "Returns the expiry of a key as a Unix time in seconds.";
    "keys" Exactly(2) Read None BroadcastJoin => Store(keyspace::keys), "pattern"
        [] [KEYSPACE DANGEROUS] [] [ALL_SHARDS UNORDERED]
        Generic "1.0.0" "O(N) in the keys of the database" "Lists the keys that match a pattern.";
    "move" Exactly(3) Write First Single => Store(keys::move_key), "key db"
        [FAST KEEPS_INTEGERS] [KEYSPACE] ["RW access update"] []
        Generic "1.0.0" "O(1)" "Moves a key to another database."
        at keys::move_database;
    "object" AtLeast(2) Neither None Single => Store(introspect::help), "subcommand [argument ...]"
        [] [] [] []
        Generic "2.2.3" "Depends on the subcommand" "Inspects how a key is stored and used." of OBJECT;
    "persist" Exactly(2) Write First Single => Store(expiry::persist), "key"
        [FAST CACHE_ONLY KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RW update"] []
        Generic "2.2.0" "O(1)" "Removes the expiry of a key.";
    "pexpire" AtLeast(3) Write First Single => Store(expiry::pexpire),
        "key milliseconds [NX | XX | GT | LT]"
        [FAST CACHE_ONLY KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RW update"] []
        Generic "2.6.0" "O(1)" "Sets the time to live of a key, in milliseconds.";
    "pexpireat" AtLeast(3) Write First Single => Store(expiry::pexpireat),
        "key unix-milliseconds [NX | XX | GT | LT]"
        [FAST CACHE_ONLY KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RW update"] []
        Generic "2.6.0" "O(1)" "Sets the expiry of a key to a Unix time in milliseconds.";
    "pexpiretime" Exactly(2) Read First Single => Store(expiry::pexpiretime), "key"
        [FAST NO_VALUE] [KEYSPACE] ["RO access"] []
        Generic "7.0.0" "O(1)" "Returns the expiry of a key as a Unix time in milliseconds.";
    "pttl" Exactly(2) Read First Single => Store(expiry::pttl), "key"
        [FAST NO_VALUE] [KEYSPACE] ["RO access"] [VARIES]
        Generic "2.6.0" "O(1)" "Returns the time to live of a key, in milliseconds.";
    "randomkey" Exactly(1) Read None Pick => Store(keys::random), ""
        [] [KEYSPACE] [] [ALL_SHARDS SPECIAL VARIES]
        Generic "1.0.0" "O(1)" "Returns a random key of the database.";
    "rename" Exactly(3) Write FirstTwo Together => Store(keys::rename), "key newkey"
        [KEEPS_INTEGERS] [KEYSPACE] ["RW access delete", "OW update"] []
        Generic "1.0.0" "O(1)" "Renames a key.";
    "renamenx" Exactly(3) Write FirstTwo Together => Store(keys::renamenx), "key newkey"
        [FAST KEEPS_INTEGERS] [KEYSPACE] ["RW access delete", "OW insert"] []
        Generic "1.0.0" "O(1)" "Renames a key if the new name does not exist.";
    "restore" AtLeast(4) Write First Single => Store(dump::restore),
        "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency] \
         [SLIDING milliseconds] [VERSIONED] [FLAGS flags] [TAGS numtags tag [tag ...]]"
        [DENYOOM KEEPS_INTEGERS NO_VALUE IMPORTS] [KEYSPACE DANGEROUS] ["OW update"] []
        Generic "2.6.0" "O(N) in the bytes of the value" "Creates a key from a value that DUMP returned.";
    "scan" AtLeast(2) Read None Cursor => Store(keyspace::scan),
        "cursor [MATCH pattern] [COUNT count] [TYPE type] [WITHTYPE]"
        [] [KEYSPACE] [] [VARIES SPECIAL_REQUEST SPECIAL]
        Generic "2.8.0" "O(1) per call" "Iterates over the keys of the database.";
    "sort" AtLeast(2) Write AndStore Together => Store(sort::sort),
        "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] \
         [ALPHA] [STORE destination]"
        [DENYOOM] [SET SORTEDSET LIST DANGEROUS] ["RO access", "OW update"] []
        Generic "1.0.0" "O(N+M*log(M)) in the elements and those returned"
        "Sorts the elements of a list, set or sorted set, and optionally stores the result.", forms sort::formed_keys;
    "sort_ro" AtLeast(2) Read First Together => Store(sort::sort_ro),
        "key [BY pattern] [LIMIT offset count] [GET pattern [GET pattern ...]] [ASC | DESC] [ALPHA]"
        [] [SET SORTEDSET LIST DANGEROUS] ["RO access"] []
        Generic "7.0.0" "O(N+M*log(M)) in the elements and those returned"
        "Sorts the elements of a list, set or sorted set.", forms sort::formed_keys;
    "touch" AtLeast(2) Read All Sum => Store(keys::touch_one), "key [key ...]"
        [FAST PRIMARY_ONLY NO_VALUE] [KEYSPACE] ["RO"] [MULTI_SHARD SUM]
        Generic "3.2.1" "O(N) in the keys" "Marks keys as used and counts those that exist.";
    "ttl" Exactly(2) Read First Single => Store(expiry::ttl), "key"
        [FAST NO_VALUE] [KEYSPACE] ["RO access"] [VARIES]
        Generic "1.0.0" "O(1)" "Returns the time to live of a key, in seconds.";
    "type" Exactly(2) Read First Single => Store(keys::type_of), "key"
        [FAST NO_VALUE] [KEYSPACE] ["RO"] []
        Generic "1.0.0" "O(1)" "Returns the type of a key's value.";
    "unlink" AtLeast(2) Write All Sum => Store(keys::del_one), "key [key ...]"
        [FAST REACHES_ORIGIN KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RM delete"] [MULTI_SHARD SUM]
        Generic "4.0.0" "O(N) in the keys" "Deletes keys, and frees large values incrementally.";
    "wait" Exactly(3) Neither None Single => Serve(On::Wait), "replicas timeout"
        [NOSCRIPT] [CONNECTION BLOCKING] [] [ALL_SHARDS MIN]
        Generic "3.0.0" "O(1)" "Waits until a number of replicas have acknowledged this connection's writes.";
    "waitaof" Exactly(4) Neither None Single => Serve(On::WaitAof), "numlocal numreplicas timeout"
        [NOSCRIPT] [CONNECTION BLOCKING] [] [ALL_SHARDS MIN]
        Generic "7.2.0" "O(1)" "Waits until this connection's writes are in the journals of this node and of a number of replicas.";

    // Whole databases
    "dbsize" Exactly(1) Read None BroadcastSum => Store(keyspace::dbsize), ""
        [FAST] [KEYSPACE] [] [ALL_SHARDS SUM]
        Server "1.0.0" "O(1)" "Counts the keys of the database.";
    "flushall" AtLeast(1) Write None BroadcastOk => Store(keyspace::flushall), "[ASYNC | SYNC]"
        [] [KEYSPACE DANGEROUS] [] [ALL_SHARDS SUCCEEDED]
        Server "1.0.0" "O(N) in the keys, freed incrementally" "Deletes the keys of all databases.",
        needs AllDatabases;
    "flushdb" AtLeast(1) Write None BroadcastOk => Store(keyspace::flushdb), "[ASYNC | SYNC]"
        [] [KEYSPACE DANGEROUS] [] [ALL_SHARDS SUCCEEDED]
        Server "1.0.0" "O(N) in the keys, freed incrementally" "Deletes the keys of the database.";
    "swapdb" Exactly(3) Write None BroadcastOk => Store(keyspace::swapdb), "index1 index2"
        [FAST] [KEYSPACE DANGEROUS] [] []
        Server "4.0.0" "O(1)" "Swaps two databases.",
        needs NamedDatabases;

}

commands! { OBJECT;
    "object|encoding" Exactly(3) Read Second Single => Store(object::encoding), "key"
        [VALUE_SIZE] [KEYSPACE] ["RO"] [VARIES]
        Generic "2.2.3" "O(1)" "Returns the internal encoding of a value.";
    "object|freq" Exactly(3) Read Second Single => Store(object::freq), "key"
        [PRIMARY_ONLY NO_VALUE] [KEYSPACE] ["RO"] [VARIES]
        Generic "4.0.0" "O(1)" "Returns a rough estimate of how often a key is used.";
    "object|help" Exactly(2) Neither None Single => Store(introspect::help), ""
        [LOADING STALE] [KEYSPACE] [] []
        Generic "6.2.0" "O(1)" "Prints this help.";
    "object|idletime" Exactly(3) Read Second Single => Store(object::idletime), "key"
        [PRIMARY_ONLY NO_VALUE] [KEYSPACE] ["RO"] [VARIES]
        Generic "2.2.3" "O(1)" "Returns a rough estimate of the seconds since a key was last used.";
    "object|lastupdated" Exactly(3) Read Second Single => Store(object::last_updated), "key"
        [NO_VALUE] [KEYSPACE] ["RO"] [VARIES]
        Generic "1.0.0" "O(1)"
        "Returns the Unix time in milliseconds at which a key was last written, if it was recorded.";
    "object|refcount" Exactly(3) Read Second Single => Store(object::refcount), "key"
        [NO_VALUE] [KEYSPACE] ["RO"] [VARIES]
        Generic "2.2.3" "O(1)" "Returns the reference count of a value, which is always 1.";
}
