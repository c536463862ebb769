//! Declares the transaction commands.

use crate::spec::ServeCommand as On;

commands! { TRANSACTIONS;
    "discard" Exactly(1) Neither None Single => Serve(On::Discard), ""
        [NOSCRIPT LOADING STALE FAST ALLOW_BUSY NO_BARRIER RUNS_IN_MULTI ENDS_MULTI]
        [TRANSACTION] [] []
        Transactions "2.0.0" "O(N) in the queued commands" "Discards a transaction.";
    "exec" Exactly(1) Neither None Single => Serve(On::Exec), ""
        [NOSCRIPT LOADING STALE SKIP_SLOWLOG RUNS_IN_MULTI ENDS_MULTI RUNS_QUEUED]
        [TRANSACTION] [] []
        Transactions "1.2.0" "Depends on the queued commands" "Runs a transaction.";
    "multi" Exactly(1) Neither None Single => Serve(On::Multi), ""
        [NOSCRIPT LOADING STALE FAST ALLOW_BUSY NO_BARRIER RUNS_IN_MULTI KEEPS_CACHING]
        [TRANSACTION] [] []
        Transactions "1.2.0" "O(1)" "Starts a transaction.";
    "unwatch" Exactly(1) Neither None Single => Serve(On::Unwatch), ""
        [NOSCRIPT LOADING STALE FAST ALLOW_BUSY NO_BARRIER] [TRANSACTION] [] []
        Transactions "2.2.0" "O(N) in the watched keys" "Stops watching all keys.";
    "watch" AtLeast(2) Neither All Single => Serve(On::Watch), "key [key ...]"
        [NOSCRIPT LOADING STALE FAST ALLOW_BUSY RUNS_IN_MULTI] [TRANSACTION] ["RO"] []
        Transactions "2.2.0" "O(N) in the keys"
        "Watches keys, so that the next transaction runs only if they have not changed.";
    "with" AtLeast(3) Neither None Single => Serve(On::With),
        "ASYNC | QUORUM | STRONG command [argument ...]"
        [NOSCRIPT NO_MULTI] [CONNECTION] [] []
        Cluster "1.0.0" "Depends on the command" "Runs one command at the given consistency level.", hides OfInnerCommand,
        needs InnerCommand;
}
