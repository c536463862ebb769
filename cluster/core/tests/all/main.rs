//! The pure state machines of a cluster.

mod access;
mod bootstrap;
mod classes;
mod durable;
mod layout;
mod topology;
