//! A value arrives with its flags or not at all.

use super::{KEY, Pair};
use crate::LinkState;

#[test]
fn a_value_with_flags_is_a_removal_for_a_region_that_cannot_store_them() {
    for (is_upgraded, is_scanned) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut pair = Pair::new();
        pair.receiver.store.set_accepts_flags(is_upgraded);
        pair.receiver.set(KEY, b"old");
        pair.sender.step();
        pair.run_for(if is_scanned { 0 } else { 500 });
        let rows = [("p:{k}a", 0), (KEY, 1), ("p:{k}b", 0), ("p:{k}c", u32::MAX), ("p:{k}d", 0)];
        for (key, flags) in rows {
            pair.sender.set_with_flags(key, flags);
        }
        if is_scanned {
            pair.sender.store.end_incarnation(super::shard());
        }
        pair.run_for(2000);
        for (key, flags) in rows {
            let expected = (is_upgraded || flags == 0).then_some(flags);
            assert_eq!(pair.receiver.flags(key), expected, "{key} {is_upgraded} {is_scanned}");
        }
        assert_eq!((pair.status().state, pair.status().counts.failures), (LinkState::Up, 0));

        pair.receiver.store.set_accepts_flags(true);
        pair.run_for(2000);
        pair.sender.set_with_flags(KEY, 2);
        pair.run_for(2000);
        assert_eq!(pair.receiver.flags(KEY), Some(2));
    }
}
