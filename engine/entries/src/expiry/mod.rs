//! This module tracks when keys and hash fields expire. It only schedules them: the store removes an expired key
//! when it is accessed, or during maintenance.
//!
//! | File | Contents |
//! |---|---|
//! | `timers.rs` | connects the entries to the wheels |
//! | `wheel.rs` | a hierarchical timer wheel for one clock |
//! | `wheels.rs` | a lane's two wheels, for the wall clock and the monotonic clock |

mod timers;
pub mod wheel;
pub mod wheels;

use ringlane_base::{Now, Soonest};
use ringlane_values::TypeName;
use ringlane_values::types::{self, CollectionType, Hash};

use crate::table::entry::Entry;

/// Returns the earliest field expiry on each clock, if the entry is a hash with expiring fields.
#[inline]
pub fn next_field_expiry(entry: Entry<'_>) -> Soonest {
    if entry.header().type_name() != TypeName::Hash {
        return Soonest::default();
    }
    types::next_field_expiry(entry.collection().body)
}

/// Returns the earliest expiry of the entry or any of its fields on each clock, which is when its timers must fire.
#[inline]
pub fn soonest(entry: Entry<'_>) -> Soonest {
    Soonest::of(entry.expiry().into_iter().chain(next_field_expiry(entry).each()))
}

/// Whether the entry is a hash whose fields have all expired. A primary soon removes such a key, but a replica keeps it
/// for as long as it has no primary.
pub fn has_only_due_fields(entry: Entry<'_>, now: Now) -> bool {
    next_field_expiry(entry).is_due(now) && Hash::view(entry.collection().body, now).is_all_due()
}

/// Whether some field of the entry has an expiry.
#[inline]
pub fn has_expiring_fields(entry: Entry<'_>) -> bool {
    !next_field_expiry(entry).is_none()
}
