//! This crate holds the hooks by which the lane simulators in `net/serve` vary the server: the sizes that they shrink
//! (`threshold`), and the rules that they leave out (`rule`).
//!
//! Without the feature `testing`, every hook is a constant. With it, a hook differs from that constant only on a thread
//! that has asked for it, so a server that is built together with the tests behaves as a released one.

pub mod rule;
pub mod threshold;
