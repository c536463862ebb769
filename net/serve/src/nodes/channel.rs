//! This file holds what a channel has instead of a socket. A channel is a request link whose bytes go to a carrier, which
//! sends them over a link that several pairs of lanes share. Its frames and buffers are those of any link.

use std::sync::Arc;

use ringlane_message::carried::{Address, Carried, Content, Flow, UNSENT_BYTES_MAX, weight_of};

/// Whether a channel may pass bytes to its carrier although many wait there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    Unasked,
    Asked,
    /// Each channel that has asked may send once, so that one with large values cannot starve the others.
    Granted,
}

pub struct Channel {
    address: Address,
    flow: Arc<Flow>,
    room: Room,
    /// The peer or the shared link has ended it. Its remaining frames are read first.
    has_ended: bool,
}

impl Channel {
    pub fn new(address: Address, flow: Arc<Flow>) -> Self {
        Self { address, flow, room: Room::Unasked, has_ended: false }
    }

    /// Returns the message for the carrier, when output is waiting. It has the bytes of `take` if there is room for them.
    pub fn next_message(&mut self, take: impl FnOnce() -> Vec<u8>) -> Carried {
        let has_room = self.room == Room::Granted || self.unsent_bytes() < UNSENT_BYTES_MAX.get();
        self.room = if has_room { Room::Unasked } else { Room::Asked };
        let content = if has_room {
            let bytes = take();
            self.flow.note_written(weight_of(&bytes));
            Content::Bytes(bytes)
        } else {
            Content::Wait
        };
        Carried { address: self.address, content, flow: Some(Arc::clone(&self.flow)) }
    }

    pub fn waits_for_room(&self) -> bool {
        self.room == Room::Asked
    }

    pub fn grant_room(&mut self) {
        self.room = Room::Granted;
    }

    /// The bytes of all channels that wait for the shared link.
    pub fn unsent_bytes(&self) -> usize {
        self.flow.unsent_bytes()
    }

    pub fn end(&mut self) {
        self.has_ended = true;
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended
    }
}
