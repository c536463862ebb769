//! Declares the commands behind the memcached port.

use super::{count, read, write};

commands! { MEMCACHED;
    "mc.count" AtLeast(2) Write First Single => Store(count::count), "key [options]"
        [DENYOOM CHECKS_MEMORY FAST NOSCRIPT NEEDS_UPGRADE PROTOCOL_5 KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Internal: changes a counter for a memcached client.";
    "mc.get" AtLeast(2) Read First Single => Store(read::get), "key [options]"
        [FAST NOSCRIPT NEEDS_UPGRADE PROTOCOL_5 AWAITS_FILL] [STRING] ["RO access"] []
        String "1.0.0" "O(1)" "Internal: reads an item for a memcached client.";
    "mc.store" AtLeast(3) Write First Single => Store(write::store), "key value [options]"
        [DENYOOM CHECKS_MEMORY NOSCRIPT NEEDS_UPGRADE PROTOCOL_5 REACHES_ORIGIN KEEPS_INTEGERS NO_VALUE] [STRING] ["RW update variable_flags"] []
        String "1.0.0" "O(1), and O(N) in the bytes to prepend to" "Internal: writes an item for a memcached client.",
        by write::key_flags;
    "mc.touch" AtLeast(2) Write First Single => Store(read::touch), "key [options]"
        [FAST NOSCRIPT NEEDS_UPGRADE PROTOCOL_5 CACHE_ONLY KEEPS_INTEGERS] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Internal: reads an item for a memcached client, and sets its expiry or takes its lease.";
}
