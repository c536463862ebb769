//! This module records the claimed keys of this lane. Multi-lane commands that claim different keys may share a slot,
//! which counts as locked for everything else until the last of them has finished. Keys are identified by their hashes
//! alone. A collision, or the same name in another database, only causes an unnecessary wait.
//!
//! A command that names all its keys, up to 255, *claims* them. Other commands lock whole slots. The keys of a claimed
//! or locked slot neither expire nor are evicted.

use hashbrown::HashTable;
use ringlane_base::{KeyHash, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::slots::keys::Listed;
use smallvec::SmallVec;

/// The maximum number of commands that may claim keys of a slot in a row. Further ones wait until the slot is free.
/// Without this limit, saves, full syncs and invalidations, which wait for a free slot, could starve.
pub const CLAIMANTS_MAX: Threshold = Threshold::new(4, 2).with_salt(29);

struct Claimed {
    slot: Slot,
    /// The number of commands that have claimed keys since the slot was last free, including finished ones.
    claimants: u16,
    keys: SmallVec<KeyHash, 2>,
}

/// The slots with claims.
#[derive(Default)]
pub struct Claims(HashTable<Claimed>);

/// Hashes a slot number. Hash flooding is no concern, since there are few slots.
#[inline]
pub fn spread(slot: u16) -> u64 {
    u64::from(slot).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Claims {
    fn find(&self, slot: Slot) -> Option<&Claimed> {
        self.0.find(spread(slot.number()), |it| it.slot == slot)
    }

    pub fn has(&self, slot: Slot) -> bool {
        self.find(slot).is_some()
    }

    /// Whether a command with these keys may share the slot with its current claimants. Returns false if the slot has
    /// no claims.
    pub fn admits(&self, slot: Slot, keys: &[Listed]) -> bool {
        self.find(slot).is_some_and(|claimed| {
            let has_room = usize::from(claimed.claimants) < CLAIMANTS_MAX.get();
            let is_disjoint = !keys.iter().any(|key| claimed.keys.contains(&key.hash));
            (has_room || !rule::holds(Rule::FewCommandsJoin))
                && (is_disjoint || !rule::holds(Rule::ClaimsExcludeEachOther))
        })
    }

    /// Adds the keys that one command has in the slot.
    pub fn add(&mut self, slot: Slot, keys: &[Listed]) {
        let entry = self.0.entry(
            spread(slot.number()),
            |it| it.slot == slot,
            |it| spread(it.slot.number()),
        );
        let claimed = entry
            .or_insert_with(|| Claimed { slot, claimants: 0, keys: SmallVec::new() })
            .into_mut();
        claimed.claimants += 1;
        for key in keys {
            claimed.keys.push(key.hash);
        }
    }

    /// Removes the keys that one command has in the slot. Returns whether other commands still have claims there.
    pub fn remove(&mut self, slot: Slot, keys: &[Listed]) -> bool {
        let Ok(mut found) = self.0.find_entry(spread(slot.number()), |it| it.slot == slot) else {
            return false;
        };
        let claimed = &mut found.get_mut().keys;
        if claimed.len() <= keys.len() {
            found.remove();
            return false;
        }
        for key in keys {
            if let Some(at) = claimed.iter().position(|hash| *hash == key.hash) {
                claimed.swap_remove(at);
            }
        }
        true
    }

    /// Returns the highest number of claimants of any slot.
    pub fn claimants_max(&self) -> usize {
        self.0.iter().map(|it| usize::from(it.claimants)).max().unwrap_or(0)
    }
}
