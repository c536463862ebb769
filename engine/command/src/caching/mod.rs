//! Implements the commands of `docs/caching.md`, which neither Redis nor Valkey has.

pub mod rows;
mod throttle;
