//! This file holds the writes for which the output of tracking clients waits. `late_writes` adds and removes them.

use ringlane_base::{LaneId, Millis};
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::Writer;
use ringlane_message::relays::Relay;
use ringlane_store::OwnedKey;

/// A writer's lane and connection, and the number of the write's reply.
pub(super) type Place = (LaneId, ConnectionId, u32);

#[derive(Default)]
pub struct LateWrites(pub(super) Vec<LateWrite>);

pub(super) struct LateWrite {
    pub(super) key: OwnedKey,
    pub(super) writer: Writer,
    /// None for one part of a command, whose other parts have gone ahead.
    pub(super) place: Option<Place>,
    /// It holds the output back.
    pub(super) relay: Relay,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy)]
pub(super) enum Stage {
    AwaitedUntil(Millis),
    Asked,
    Answered { is_overtaken: bool },
}

impl LateWrites {
    #[inline]
    pub fn any(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn on_answer(&mut self, place: Place, is_overtaken: bool) {
        for write in self.0.iter_mut().filter(|it| it.place == Some(place)) {
            write.stage = Stage::Answered { is_overtaken };
        }
    }
}
