//! These integration tests check one store against models.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

mod clocks;
mod defragment;
mod effects;
mod groups;
mod model;
mod regions;
