//! This module serves clients that wait for keys. `key_watchers` reads the changed keys from the store's log and
//! reports them to WATCH (`watch`), to blocked commands such as BLPOP (`blocked`) and to client tracking. `wake_order`
//! retries blocked commands, the oldest first. `leases` connects the leases of plain GET to their connections, and
//! `unstored` answers the reads whose value was loaded from an origin but not stored. `cancel` ends blocked commands
//! early.

pub mod attempt;
pub mod blocked;
pub mod cancel;
pub mod held_leases;
pub mod key_changes;
pub mod key_watchers;
pub mod lease_tasks;
pub mod leases;
pub mod marks;
pub mod queues;
pub mod revoked;
pub mod unstored;
pub mod wake_order;
pub mod watch;
