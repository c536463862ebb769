//! This table holds the changes to subscriptions that lanes have yet to acknowledge, and what is to follow them.

use ringlane_base::LaneId;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::Change;
use ringlane_message::under_way::UnderWay;

use crate::subscribers::Subscribers;
use crate::subscriptions::Subscriptions;

/// What is due once all lanes have registered some changes.
pub enum Confirmation {
    /// The output of the connection's current slice.
    Slice,
    /// The reply to a command that was applied whole.
    Whole {
        place: u32,
        reply: ReplyBuffer,
    },
    Departure(Departure),
}

/// The remaining subscriptions of a connection that was closed or reset.
pub struct Departure {
    pub subscriptions: Box<Subscriptions>,
    /// The place that holds back the reply to RESET.
    pub place: Option<u32>,
}

/// A lane has registered changes, and its earlier messages have been written.
pub struct Acknowledgement {
    pub connection: ConnectionId,
    pub lane: LaneId,
    /// It is set if no other lane is awaited.
    pub confirmation: Option<Confirmation>,
}

struct Entry {
    connection: ConnectionId,
    confirmation: Confirmation,
    /// The number of lanes that have not acknowledged yet.
    remaining: usize,
}

/// One lane's part of an entry.
struct Part {
    entry: u32,
    lane: LaneId,
    /// The changes that take effect with its acknowledgement.
    changes: Vec<Change>,
}

/// Each part is identified by a ticket, which travels to its lane and back.
#[derive(Default)]
pub struct Confirmations {
    entries: UnderWay<Entry>,
    parts: UnderWay<Part>,
}

impl Confirmations {
    /// Stores a confirmation that waits for this many lanes, and returns its number.
    pub fn insert(
        &mut self,
        connection: ConnectionId,
        confirmation: Confirmation,
        lanes: usize,
    ) -> u32 {
        self.entries.insert(Entry { connection, confirmation, remaining: lanes })
    }

    /// Returns the ticket for one of those lanes.
    pub fn add_part(&mut self, entry: u32, lane: LaneId, changes: Vec<Change>) -> u32 {
        self.parts.insert(Part { entry, lane, changes })
    }

    /// Returns the new subscriptions that have yet to take effect.
    pub fn additions(&mut self) -> Subscribers {
        let mut added = Subscribers::default();
        for part in self.parts.iter() {
            let connection = self.entries.get(part.entry).connection;
            for change in part.changes.iter().filter(|it| it.is_added) {
                added.add(change.kind, &change.name, connection);
            }
        }
        added
    }

    /// Ends a part, and returns its changes.
    pub fn acknowledge(&mut self, ticket: u32) -> (Acknowledgement, Vec<Change>) {
        let Part { entry: number, lane, changes } = self.parts.remove(ticket);
        let entry = self.entries.get(number);
        entry.remaining -= 1;
        let (connection, is_last) = (entry.connection, entry.remaining == 0);
        let confirmation = is_last.then(|| self.entries.remove(number).confirmation);
        (Acknowledgement { connection, lane, confirmation }, changes)
    }
}
