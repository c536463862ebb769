//! This module serves clients that wait for keys. `key_watchers` reads the changed keys from the store's log and
//! reports them to WATCH (`watch`), to blocked commands such as BLPOP (`blocked`) and to client tracking. `wake_order`
//! retries blocked commands, the oldest first.

pub mod attempt;
pub mod blocked;
pub mod key_changes;
pub mod key_watchers;
pub mod marks;
pub mod queues;
pub mod revoked;
pub mod wake_order;
pub mod watch;
