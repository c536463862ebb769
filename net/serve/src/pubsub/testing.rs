//! Fixtures for the unit tests of pub/sub and client-side caching, which run without a lane.

use ringlane_base::{HashSeed, Now};
pub use ringlane_message::testing::*;

use crate::message::shared::Shared;

pub fn shared(lanes: usize) -> Shared {
    let names = vec![String::new(); lanes];
    Shared::new(names, String::new(), HashSeed(7), Now::default(), 0, Vec::new())
}
