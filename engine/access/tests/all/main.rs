//! Tests users through the crate's interface, and compares them with Valkey.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

mod support;

mod checks;
mod differential;
mod limits;
mod log;
mod users;
