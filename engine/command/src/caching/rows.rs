//! Declares the commands of `docs/caching.md`.

use super::throttle;

commands! { CACHING;
    "cl.throttle" AtLeast(5) Write First Single => Store(throttle::throttle), "key burst count seconds [quantity]"
        [DENYOOM FAST NEEDS_UPGRADE] [STRING] ["RW access update"] []
        String "1.0.0" "O(1)" "Applies a rate limit, with the arguments and the reply of redis-cell.";
}
