//! Declares the commands of `docs/regions.md`.

use crate::caching::refuse_job;
use crate::introspect;
use crate::spec::ServeCommand as On;

commands! { REGIONS;
    "region" AtLeast(2) Neither None Single => Serve(On::Region),
        "subcommand [argument ...]"
        [] [] [] []
        Server "1.0.0" "Depends on the subcommand" "Manages the links to other regions." of REGION;
}

commands! { REGION;
    "region|add" Exactly(4) Neither None Single => Serve(On::Region),
        "name url"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE] [] [] []
        Server "1.0.0" "O(1)" "Starts to receive the writes of another region.",
        hides Urls;
    "region|help" Exactly(2) Neither None Single => Store(introspect::help),
        ""
        [LOADING STALE] [] [] []
        Server "1.0.0" "O(1)" "Prints this help.";
    "region|invalidate" Exactly(3) Write None BroadcastOk => Store(refuse_job),
        "payload"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE QUORUM INVALIDATES JOB] [] [] []
        Server "1.0.0" "O(1) for each tag and shard, and O(N) in all keys for patterns"
        "Internal: applies the invalidations that travel between regions on all lanes.";
    "region|pull" Exactly(4) Read Second Single => Store(refuse_job),
        "key payload"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE PRIMARY_ONLY UNCLASSED LONG_POLL NO_VALUE] [] ["RO access"] []
        Server "1.0.0" "O(N) in the keys that are sent"
        "Internal: waits for the changes that another region lacks. The key only routes the command.",
        needs ReadAllKeys;
    "region|remove" Exactly(3) Neither None Single => Serve(On::Region),
        "name"
        [ADMIN NOSCRIPT NO_MULTI NEEDS_UPGRADE] [] [] []
        Server "1.0.0" "O(1)" "Removes the link to another region.";
    "region|status" Exactly(2) Neither None BroadcastOk => Store(refuse_job),
        ""
        [NOSCRIPT NO_MULTI NEEDS_UPGRADE JOB REPORTS_LINKS] [DANGEROUS] [] []
        Server "1.0.0" "O(N) in the lanes of the cluster" "Returns the state of the links to other regions.";
}
