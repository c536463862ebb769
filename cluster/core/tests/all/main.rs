//! The pure state machines of a cluster.

mod founding;
mod topology;
