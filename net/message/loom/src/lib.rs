//! This crate builds the lock-free structures that lanes share on their own, for loom and the sanitizers. Nothing
//! depends on it.

#[path = "../../src/mailbox.rs"]
pub mod mailbox;

#[path = "../../src/relays.rs"]
pub mod relays;

#[path = "../../src/sequence.rs"]
pub mod sequence;

#[path = "../../src/loan.rs"]
pub mod loan;
