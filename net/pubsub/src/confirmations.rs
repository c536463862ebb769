//! Replies to SUBSCRIBE and UNSUBSCRIBE that are held back until other lanes have registered the changes.

use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::Change;
use ringlane_message::under_way::UnderWay;

/// The reply to one SUBSCRIBE or UNSUBSCRIBE command.
pub struct Confirmation {
    pub connection: ConnectionId,
    pub reply: ReplyBuffer,
    /// The subscriptions that have ended. PUBLISH may have counted the connection for messages that are still in
    /// transit, and it gets those before the reply.
    pub ended: Vec<Change>,
}

/// A confirmation that could not be sent at once.
pub struct Deferred {
    pub confirmation: Confirmation,
    /// The place that the connection has reserved for the reply.
    pub sequence: u32,
}

struct Entry {
    deferred: Deferred,
    /// The number of lanes that have not acknowledged yet.
    remaining: usize,
}

/// Deferred confirmations, each identified by a ticket that travels to the other lanes and back.
#[derive(Default)]
pub struct Confirmations {
    entries: UnderWay<Entry>,
}

impl Confirmations {
    /// Stores a confirmation that waits for this many lanes, and returns its ticket.
    pub fn insert(&mut self, deferred: Deferred, lanes: usize) -> u32 {
        self.entries.insert(Entry { deferred, remaining: lanes })
    }

    /// Counts one lane's acknowledgement. Returns the confirmation if that was the last one.
    pub fn acknowledge(&mut self, ticket: u32) -> Option<&Confirmation> {
        let entry = self.entries.get(ticket);
        entry.remaining -= 1;
        (entry.remaining == 0).then_some(&entry.deferred.confirmation)
    }

    pub fn remove(&mut self, ticket: u32) -> Deferred {
        self.entries.remove(ticket).deferred
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::id;

    use super::*;

    fn deferred(sequence: u32) -> Deferred {
        let reply = ReplyBuffer::default();
        Deferred {
            confirmation: Confirmation { connection: id(1), reply, ended: vec![] },
            sequence,
        }
    }

    #[test]
    fn a_ticket_waits_for_all_its_lanes_and_is_then_reused() {
        let mut confirmations = Confirmations::default();
        let first = confirmations.insert(deferred(10), 2);
        let second = confirmations.insert(deferred(11), 1);
        assert!(confirmations.acknowledge(first).is_none());
        assert!(confirmations.acknowledge(second).is_some());
        assert!(confirmations.acknowledge(first).is_some());
        assert_eq!(confirmations.remove(first).sequence, 10);
        assert_eq!(confirmations.insert(deferred(12), 1), first);
    }
}
