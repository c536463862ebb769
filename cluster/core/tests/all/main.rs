//! The pure state machines of a cluster.

mod access;
mod bootstrap;
mod classes;
mod durable;
mod gauge;
mod hot_shards;
mod layout;
mod losses;
mod topology;
