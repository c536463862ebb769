//! Declares the commands of `docs/caching.md`.

use super::{invalidate, leases, locks, metadata, throttle};
use crate::introspect;
use crate::spec::ServeCommand as On;

commands! { CACHING;
    "cl.throttle" AtLeast(5) Write First Single => Store(throttle::throttle), "key burst count seconds [quantity]"
        [DENYOOM FAST NEEDS_UPGRADE UNCLASSED] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Applies a rate limit, with the arguments and the reply of redis-cell.";
    "class" AtLeast(2) Neither None Single => Serve(On::Class),
        "subcommand [argument ...]"
        [] [] [] []
        Server "1.0.0" "Depends on the subcommand" "Manages classes, which are policies for key prefixes." of CLASS;
    "invalidate" AtLeast(2) Neither None Single => Store(introspect::help),
        "subcommand [argument ...]"
        [] [] [] []
        Generic "1.0.0" "Depends on the subcommand" "Removes cached values from all nodes." of INVALIDATE;
    "lease.end" AtLeast(3) Write First Single => Store(leases::end),
        "key token [ABSENT milliseconds]"
        [FAST NOSCRIPT NO_MULTI NEEDS_UPGRADE CACHE_ONLY NO_VALUE] [STRING] ["RW delete"] []
        String "1.0.0" "O(1)" "Gives up a lease, or reports that no value exists.";
    "lease.get" AtLeast(3) Read First Single => Store(leases::get),
        "key lease-ms [WAIT milliseconds] [STALE milliseconds] [AGAIN]"
        [NOSCRIPT NO_MULTI NEEDS_UPGRADE PRIMARY_ONLY AWAITS_FILL] [STRING] ["RO access"] []
        String "1.0.0" "O(1)" "Returns a value, or gives one caller the lease to compute it.",
        needs WriteKey;
    "lease.renew" Exactly(4) Read First Single => Store(leases::renew),
        "key token lease-ms"
        [FAST NOSCRIPT NO_MULTI NEEDS_UPGRADE PROTOCOL_5 PRIMARY_ONLY NO_VALUE] [STRING] ["RO access"] []
        String "1.0.0" "O(1)" "Extends a lease that is held with this token.",
        needs WriteKey;
    "lease.set" AtLeast(4) Write First Single => Store(leases::set),
        "key token value [IFVERSION version] \
         [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | KEEPTTL] \
         [SLIDING] [VERSIONED] [TAGS numtags tag [tag ...]]"
        [DENYOOM NOSCRIPT NO_MULTI NEEDS_UPGRADE CACHE_ONLY NO_VALUE] [STRING] ["OW update"] []
        String "1.0.0" "O(N) in the tags" "Stores a computed value, unless its lease is void.";
    "lock" AtLeast(3) Write First Single => Store(locks::lock),
        "key milliseconds [WAIT milliseconds]"
        [DENYOOM BLOCKING NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM UNCLASSED] [STRING] ["RW insert"] []
        String "1.0.0" "O(1)" "Takes a lock and returns its fencing token.";
    "lock.renew" Exactly(4) Write First Single => Store(locks::renew),
        "key token milliseconds"
        [FAST NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM UNCLASSED] [STRING] ["RW update"] []
        String "1.0.0" "O(1)" "Extends a lock that is held with this token.";
    "meta" AtLeast(2) Read First Single => Store(metadata::meta),
        "key [VALUE]"
        [FAST NEEDS_UPGRADE PRIMARY_ONLY] [KEYSPACE] ["RO access"] []
        Generic "1.0.0" "O(N) in the tags" "Returns the version, times, tags, class and node of a key.";
    "patterns" Exactly(1) Neither None BroadcastOk => Store(invalidate::refuse_job),
        ""
        [NOSCRIPT NO_MULTI NEEDS_UPGRADE PROTOCOL_5 JOB REPORTS_PATTERNS] [KEYSPACE DANGEROUS] [] []
        Server "1.0.0" "O(N) in a sample of the keys" "Returns the size and the hits of each key pattern, and the largest keys.",
        needs ReadAllKeys;
    "tag.add" AtLeast(3) Write First Single => Store(metadata::add_tags),
        "key tag [tag ...]"
        [DENYOOM NEEDS_UPGRADE CACHE_ONLY KEEPS_INTEGERS NO_VALUE] [KEYSPACE] ["RW update"] []
        Generic "1.0.0" "O(N) in the tags" "Adds tags to a key of any type.";
    "unlock" Exactly(3) Write First Single => Store(locks::unlock),
        "key token"
        [FAST NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM UNCLASSED] [STRING] ["RW delete"] []
        String "1.0.0" "O(1)" "Releases a lock that is held with this token.";
}

commands! { CLASS;
    "class|del" Exactly(3) Neither None Single => Serve(On::Class),
        "name"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE] [] [] []
        Server "1.0.0" "O(N) in all keys" "Deletes a class and keeps its keys.";
    "class|discard" AtLeast(3) Write None BroadcastSum => Store(invalidate::refuse_job),
        "<ALL | KEYS key [key ...]>"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM INVALIDATES JOB ON_REFUSED_WRITES] [] [] []
        Server "1.0.0" "O(N) in the writes" "Deletes writes that their origins have refused.",
        needs WriteAllKeys;
    "class|help" Exactly(2) Neither None Single => Store(introspect::help),
        ""
        [LOADING STALE] [] [] []
        Server "1.0.0" "O(1)" "Prints this help.";
    "class|list" Exactly(2) Neither None Single => Serve(On::Class),
        ""
        [NOSCRIPT NO_MULTI] [] [] []
        Server "1.0.0" "O(N) in the classes" "Returns the classes and their options.";
    "class|origins" Exactly(2) Neither None Single => Serve(On::Class),
        ""
        [NOSCRIPT NO_MULTI] [] [] []
        Server "1.0.0" "O(N) in the origins" "Returns the health of the origins, as this node sees it.";
    "class|refused" AtLeast(2) Neither None BroadcastOk => Store(invalidate::refuse_job),
        "[COUNT count]"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE JOB ON_REFUSED_WRITES] [] [] []
        Server "1.0.0" "O(N) in the count, for each lane" "Returns the oldest writes that their origins have refused.",
        needs ReadAllKeys;
    "class|retry" AtLeast(3) Write None BroadcastSum => Store(invalidate::refuse_job),
        "<ALL | KEYS key [key ...]>"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM INVALIDATES JOB ON_REFUSED_WRITES] [] [] []
        Server "1.0.0" "O(N) in the writes" "Sends refused writes to their origins again.",
        needs WriteAllKeys;
    "class|set" AtLeast(4) Neither None Single => Serve(On::Class),
        "name prefix [option value [option value ...]]"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE] [] [] []
        Server "1.0.0" "O(N) in all keys, for a new class" "Creates a class, or replaces its options.", hides Urls;
    "class|stats" AtLeast(2) Neither None Single => Serve(On::Class),
        "[name]"
        [NOSCRIPT NO_MULTI] [] [] []
        Server "1.0.0" "O(N) in the classes" "Returns this node's statistics of classes.";
    "class|wait" AtLeast(3) Read None BroadcastOk => Store(invalidate::refuse_job),
        "version [count]"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE JOB] [] [] []
        Server "1.0.0" "O(1)" "Internal: waits until all lanes have applied a version of the classes.";
}

commands! { INVALIDATE;
    "invalidate|class" Exactly(3) Write None BroadcastOk => Store(invalidate::refuse_job),
        "name"
        [NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM INVALIDATES JOB] [KEYSPACE] [] []
        Generic "1.0.0" "O(1) for each shard" "Invalidates all keys of a class.",
        needs WriteClass;
    "invalidate|help" Exactly(2) Neither None Single => Store(introspect::help),
        ""
        [LOADING STALE] [KEYSPACE] [] []
        Generic "1.0.0" "O(1)" "Prints this help.";
    "invalidate|keys" AtLeast(3) Write From(2) Together => Store(invalidate::keys),
        "key [key ...]"
        [NEEDS_UPGRADE QUORUM INVALIDATES NO_VALUE] [KEYSPACE] ["RM delete"] []
        Generic "1.0.0" "O(N) in the keys" "Removes keys from the cache, but not from their origins.";
    "invalidate|match" Exactly(3) Write None BroadcastSum => Store(invalidate::refuse_job),
        "pattern"
        [NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM INVALIDATES JOB] [KEYSPACE DANGEROUS] [] []
        Generic "1.0.0" "O(N) in all keys" "Invalidates the keys that match a pattern.";
    "invalidate|tags" AtLeast(3) Write None BroadcastOk => Store(invalidate::refuse_job),
        "tag [tag ...]"
        [NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM INVALIDATES JOB] [KEYSPACE] [] []
        Generic "1.0.0" "O(1) for each tag and shard" "Invalidates all keys that have one of these tags.",
        needs Tags;
}
