//! This module holds the connections of this lane that receive messages, indexed by channel and pattern.

use bytes::Bytes;
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::{Channels, Kind, Message};

use crate::names::Names;
use crate::small_map::SmallMap;
use crate::subscriptions::bytes_of;

type Connections = SmallMap<ConnectionId, ()>;

/// This lane's subscribers, as the sequencers knew them when they sent the messages that are written next.
#[derive(Default)]
pub struct Subscribers {
    names: Names<Connections>,
    /// The memory that the subscriptions take in their connections.
    bytes: usize,
}

impl Subscribers {
    /// Adds a subscription, which must be new.
    pub fn add(&mut self, kind: Kind, name: &Bytes, id: ConnectionId) {
        self.bytes += bytes_of(name);
        self.names.update(kind, name, |ids| {
            ids.get_or_default(id);
            true
        });
    }

    /// Removes a subscription, which must exist.
    pub fn remove(&mut self, kind: Kind, name: &Bytes, id: ConnectionId) {
        self.bytes -= bytes_of(name);
        self.names.update(kind, name, |ids| {
            ids.remove(&id);
            !ids.is_empty()
        });
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub fn bytes(&self) -> usize {
        self.bytes + self.names.bytes()
    }

    /// Iterates over the connections that are subscribed to a name and follow `last`.
    pub fn after(
        &self,
        kind: Kind,
        name: &[u8],
        last: Option<ConnectionId>,
    ) -> impl Iterator<Item = ConnectionId> {
        let ids = self.names.get(kind, name).map(|ids| ids.after(last.as_ref()));
        ids.into_iter().flatten().map(|(id, ())| *id)
    }

    /// Returns the connections that get a message, grouped by the matching pattern. The group of the channel itself
    /// has no pattern.
    pub fn matching<'a>(
        &'a self,
        message: &'a Message,
    ) -> impl Iterator<Item = (Option<&'a Bytes>, &'a Connections)> {
        self.names.matching(message.kind, &message.channel)
    }

    /// Returns the connections that may get the messages of these channels, once for each subscription.
    pub fn of_any(&self, Channels { kind, name, is_prefix }: &Channels) -> Vec<ConnectionId> {
        if *is_prefix {
            self.names.under(*kind, name).flat_map(Connections::keys).copied().collect()
        } else {
            self.names.matching(*kind, name).flat_map(|(_, ids)| ids.keys()).copied().collect()
        }
    }

    /// Returns how many times a message is written on this lane.
    pub fn receivers(&self, message: &Message) -> usize {
        self.matching(message).map(|(_, ids)| ids.len()).sum()
    }

    /// Returns the number of distinct patterns.
    pub fn patterns(&self) -> usize {
        self.names.len(Kind::Pattern)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::{bytes, id, message};

    use super::*;

    #[test]
    fn patterns_match_channels_but_not_sharded_channels() {
        let mut subscribers = Subscribers::default();
        subscribers.add(Kind::Channel, &bytes("news"), id(1));
        subscribers.add(Kind::Pattern, &bytes("n*"), id(1));
        subscribers.add(Kind::Shard, &bytes("news"), id(2));
        assert_eq!(subscribers.receivers(&message("news", "")), 2);
        assert_eq!(subscribers.receivers(&Message { kind: Kind::Shard, ..message("news", "") }), 1);
        subscribers.remove(Kind::Pattern, &bytes("n*"), id(1));
        assert_eq!((subscribers.patterns(), subscribers.receivers(&message("news", ""))), (0, 1));
    }
}
