//! Tests commands on one store against tables of expected replies, models, Valkey and Redis.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

mod support;

mod checked_keys;
mod clocks;
mod conditional;
mod differential;
mod differential_bits;
mod differential_geo;
mod differential_lists;
mod differential_sets;
mod differential_sorted;
mod differential_streams;
mod dump;
mod effects;
mod effects_of_each;
mod every_type;
mod hashes;
mod keys;
mod lists;
mod models;
mod notices;
mod regions;
mod replicas;
mod rows;
mod sets;
mod sort;
mod sorted;
mod streams;
mod strings;
mod throttle;
