//! This module applies ACL users to connections. The rules themselves are in `engine/access`, and the
//! current table is in the settings.
//!
//! `LiveSettings::users` is the current table of users for every thread. It is immutable, and lanes take a new one
//! between two turns.
//!
//! The lane of a connection checks a command before it queues or forwards it. For a relayed connection, that lane is at
//! the primary. A request that has waited is checked again: within a node where it waits (`access/waiting.rs`), and at
//! another node by its sender (`nodes/adapter/revoked.rs`).
//!
//! A handler touches only the keys that its row declares. A command that reaches others either has a `needs` clause in
//! its row, or carries a restricted user in `ExecOptions` and is checked where it runs.
//!
//! Only the HTTP threads and other nodes can speak for a user without its credentials.
//!
//! No password appears in a log, `Debug` output, SLOWLOG, MONITOR or an error.

pub mod check;
pub mod credentials;
pub mod for_threads;
pub mod log;
pub mod login;
pub mod logins;
pub mod misspelt;
pub mod relay;
pub mod review;
pub mod waiting;
