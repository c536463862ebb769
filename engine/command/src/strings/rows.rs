//! Declares the string commands.

use crate::{strings, strings::conditional, strings::counter, strings::increx, strings::lcs};

commands! { STRINGS;
    "append" Exactly(3) Write First Single => Store(strings::append), "key value"
        [DENYOOM FAST] [STRING] ["RW insert"] []
        String "2.0.0" "O(1) amortised" "Appends bytes to a string.";
    "decr" Exactly(2) Write First Single => Store(counter::decr), "key"
        [DENYOOM FAST KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Decrements an integer by one.";
    "decrby" Exactly(3) Write First Single => Store(counter::decrby), "key decrement"
        [DENYOOM FAST KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Decrements an integer by a number.";
    "delex" AtLeast(2) Write First Single => Store(conditional::delex),
        "key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest | IFVERSION version]"
        [FAST REACHES_ORIGIN KEEPS_INTEGERS NO_VALUE] [STRING] ["RW delete variable_flags"] []
        String "8.4.0" "O(1), and O(N) in the bytes of a digest"
        "Deletes a key if it holds, or does not hold, a value.",
        by conditional::delex_key_flags;
    "delifeq" Exactly(3) Write First Single => Store(conditional::delifeq), "key value"
        [FAST REACHES_ORIGIN KEEPS_INTEGERS] [STRING] ["RM delete"] []
        String "9.0.0" "O(1)" "Deletes a key if it holds this value (Valkey).";
    "digest" Exactly(2) Read First Single => Store(conditional::digest), "key"
        [FAST] [STRING] ["RO access"] []
        String "8.4.0" "O(N) in the bytes" "Returns a digest of a string, for use in conditional commands.";
    "get" Exactly(2) Read First Single => Store(strings::get), "key"
        [FAST AWAITS_FILL USES_HOT_COPIES] [STRING] ["RO access"] []
        String "1.0.0" "O(1)" "Returns the value of a key.";
    "getdel" Exactly(2) Write First Single => Store(strings::getdel), "key"
        [FAST REACHES_ORIGIN KEEPS_INTEGERS] [STRING] ["RW access delete"] []
        String "6.2.0" "O(1)" "Returns the value of a key and deletes the key.";
    "getex" AtLeast(2) Write First Single => Store(strings::getex),
        "key [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | PERSIST]"
        [FAST CACHE_ONLY KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "6.2.0" "O(1)" "Returns the value of a key, and sets or removes its expiry.";
    "getrange" Exactly(4) Read First Single => Store(strings::getrange), "key start end"
        [] [STRING] ["RO access"] []
        String "2.4.0" "O(N) in the bytes returned" "Returns a substring.";
    "getset" Exactly(3) Write First Single => Store(strings::getset), "key value"
        [DENYOOM FAST REACHES_ORIGIN SETS_NEXT] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Sets a string and returns its previous value.", instead "6.2.0" "`SET` with `GET`";
    "incr" Exactly(2) Write First Single => Store(counter::incr), "key"
        [DENYOOM FAST KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Increments an integer by one.";
    "incrby" Exactly(3) Write First Single => Store(counter::incrby), "key increment"
        [DENYOOM FAST KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Increments an integer by a number.";
    "incrbyfloat" Exactly(3) Write First Single => Store(counter::incrbyfloat), "key float-increment"
        [DENYOOM FAST] [STRING] ["RW access update"] []
        String "2.6.0" "O(1)" "Increments a number by a floating-point number.";
    "increx" AtLeast(2) Write First Single => Store(increx::increx),
        "key [NX | XX] [BYFLOAT float | BYINT integer] [LBOUND lowerbound] [UBOUND upperbound] [SATURATE] \
         [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | PERSIST] [ENX]"
        [DENYOOM FAST KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "8.8.0" "O(1)" "Increments a number within bounds, and sets its expiry.";
    "lcs" AtLeast(3) Read FirstTwo Together => Store(lcs::lcs),
        "key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]"
        [] [STRING] ["RO access"] []
        String "7.0.0" "O(N*M) in the lengths" "Finds the longest common subsequence of two strings.";
    "mget" AtLeast(2) Read All Ordered => Store(strings::mget_one), "key [key ...]"
        [FAST AWAITS_FILL] [STRING] ["RO access"] [MULTI_SHARD]
        String "1.0.0" "O(N) in the keys" "Returns the values of several keys.";
    "mset" AtLeast(3) Write Pairs Together => Store(strings::mset), "key value [key value ...]"
        [DENYOOM REACHES_ORIGIN SETS_NEXT NO_VALUE] [STRING] ["OW update"] [MULTI_SHARD SUCCEEDED]
        String "1.0.1" "O(N) in the keys" "Sets several keys at once.";
    "msetex" AtLeast(4) Write CountedPairs(1) Together => Store(conditional::msetex),
        "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | \
         EXAT unix-seconds | PXAT unix-milliseconds | KEEPTTL]"
        [DENYOOM SETS_NEXT NO_VALUE] [STRING] ["OW update"] [MULTI_SHARD SUCCEEDED]
        String "8.4.0" "O(N) in the keys" "Sets several keys at once, with one condition and expiry.";
    "msetnx" AtLeast(3) Write Pairs Together => Store(strings::msetnx), "key value [key value ...]"
        [DENYOOM SETS_NEXT NO_VALUE] [STRING] ["OW insert"] []
        String "1.0.1" "O(N) in the keys" "Sets several keys if none of them exists.";
    "psetex" Exactly(4) Write First Single => Store(strings::psetex), "key milliseconds value"
        [DENYOOM REACHES_ORIGIN SETS_LAST NO_VALUE] [STRING] ["OW update"] []
        String "2.6.0" "O(1)" "Sets a string with a time to live in milliseconds.", instead "2.6.12" "`SET` with `PX`";
    "set" AtLeast(3) Write First Single => Store(strings::set),
        "key value [NX | XX | IFEQ value | IFNE value | IFDEQ digest | IFDNE digest | IFVERSION version] [GET] \
         [EX seconds | PX milliseconds | EXAT unix-seconds | PXAT unix-milliseconds | KEEPTTL] \
         [SLIDING] [VERSIONED] [TAGS numtags tag [tag ...]]"
        [DENYOOM REACHES_ORIGIN SETS_NEXT NO_VALUE] [STRING] ["RW access update variable_flags"] []
        String "1.0.0" "O(1)" "Sets a key to a string value.", by strings::set_key_flags;
    "setex" Exactly(4) Write First Single => Store(strings::setex), "key seconds value"
        [DENYOOM REACHES_ORIGIN SETS_LAST NO_VALUE] [STRING] ["OW update"] []
        String "2.0.0" "O(1)" "Sets a string with a time to live in seconds.", instead "2.6.12" "`SET` with `EX`";
    "setnx" Exactly(3) Write First Single => Store(strings::setnx), "key value"
        [DENYOOM FAST REACHES_ORIGIN SETS_NEXT NO_VALUE] [STRING] ["OW insert"] []
        String "1.0.0" "O(1)" "Sets a string if the key does not exist.", instead "2.6.12" "`SET` with `NX`";
    "setrange" Exactly(4) Write First Single => Store(strings::setrange), "key offset value"
        [DENYOOM] [STRING] ["RW update"] []
        String "2.2.0" "O(M) in the bytes written" "Overwrites a part of a string.";
    "strlen" Exactly(2) Read First Single => Store(strings::strlen), "key"
        [FAST VALUE_SIZE] [STRING] ["RO"] []
        String "2.2.0" "O(1)" "Returns the length of a string.";
    "substr" Exactly(4) Read First Single => Store(strings::getrange), "key start end"
        [] [STRING] ["RO access"] []
        String "1.0.0" "O(N) in the bytes returned"
        "Returns a substring. It is the old name of GETRANGE.", instead "2.0.0" "`GETRANGE`";

}
