//! The pure state machines of a cluster.

mod bootstrap;
mod layout;
mod topology;
