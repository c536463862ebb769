//! Tests scripts and functions on one store.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

mod support;

mod declared_keys;
mod effects;
mod repairs;
mod scripts;
mod users;
