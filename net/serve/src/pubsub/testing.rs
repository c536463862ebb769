//! Fixtures for the unit tests of pub/sub and client-side caching, which run without a lane.

use ringlane_base::{HashSeed, Now};
use ringlane_io::ring::ConnectionId;
pub use ringlane_message::testing::*;
use ringlane_resp::Version;

use crate::message::shared::Shared;
use crate::pubsub::deliver::{Encoded, Sink};

pub fn shared(lanes: usize) -> Shared {
    let names = vec![String::new(); lanes];
    Shared::new(names, String::new(), HashSeed(7), Now::default(), 0, Vec::new())
}

/// Records each write as the connection's index, followed by the words that were written.
impl Sink for Vec<String> {
    fn write(&mut self, to: ConnectionId, messages: &mut Encoded<'_>) {
        self.push(format!("{}: {}", to.index, words(&messages.of(Version::Resp3).bytes)));
    }
}
