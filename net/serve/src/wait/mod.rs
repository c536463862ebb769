//! This module serves clients that wait for keys. `key_watchers` reads the changed keys from the store's log and
//! reports them to WATCH (`watch`), to blocked commands such as BLPOP (`blocked`) and to client tracking. `wake_order`
//! picks the blocked command that runs next, `retry` or `coordinated` gets it its slots, and `choice` chooses its keys.
//! `leases` connects the leases of plain GET to their connections, and
//! `unstored` answers the reads whose value was loaded from an origin but not stored. `cancel` ends blocked commands
//! early.

pub mod attempt;
pub mod blocked;
pub mod cancel;
pub mod choice;
mod coordinated;
pub mod held_leases;
pub mod key_changes;
mod key_queues;
pub mod key_watchers;
pub mod lease_tasks;
pub mod leases;
pub mod long_watch;
mod map;
pub mod marks;
pub mod queues;
mod retry;
pub mod revoked;
pub mod unstored;
pub mod wake_order;
pub mod wakes;
pub mod watch;
