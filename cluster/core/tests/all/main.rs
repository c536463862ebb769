//! The pure state machines of a cluster.

mod bootstrap;
mod classes;
mod layout;
mod topology;
