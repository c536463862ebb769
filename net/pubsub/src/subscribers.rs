//! This module holds the connections of this lane that receive messages, indexed by channel and pattern.

use bytes::Bytes;
use indexmap::{IndexMap, IndexSet};
use ringlane_base::glob;
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::{Channels, Kind, Message};

/// This lane's subscribers. A connection that unsubscribes stays here until it gets the confirmation.
#[derive(Default)]
pub struct Subscribers {
    names: [IndexMap<Bytes, IndexSet<ConnectionId>>; Kind::COUNT],
}

impl Subscribers {
    pub fn add(&mut self, kind: Kind, name: &Bytes, id: ConnectionId) {
        self.names[kind as usize].entry(name.clone()).or_default().insert(id);
    }

    /// Removes a connection's subscription to this name, if it has one.
    pub fn remove(&mut self, kind: Kind, name: &Bytes, id: ConnectionId) {
        let names = &mut self.names[kind as usize];
        let Some(ids) = names.get_mut(name) else { return };
        ids.swap_remove(&id);
        if ids.is_empty() {
            names.swap_remove(name);
        }
    }

    pub fn contains(&self, kind: Kind, name: &[u8], id: ConnectionId) -> bool {
        self.names[kind as usize].get(name).is_some_and(|ids| ids.contains(&id))
    }

    /// Returns the connections that get a message, grouped by the matching pattern. The group of the channel itself
    /// has no pattern.
    pub fn matching<'a>(
        &'a self,
        message: &'a Message,
    ) -> impl Iterator<Item = (Option<&'a Bytes>, &'a IndexSet<ConnectionId>)> {
        let named = self.names[message.kind as usize].get(&message.channel);
        let patterns = (message.kind == Kind::Channel)
            .then(|| self.names[Kind::Pattern as usize].iter())
            .into_iter()
            .flatten()
            .filter(|(pattern, _)| glob::matches(pattern, &message.channel))
            .map(|(pattern, ids)| (Some(pattern), ids));
        named.map(|ids| (None, ids)).into_iter().chain(patterns)
    }

    /// Returns the connections that may get the messages of these channels, once for each subscription.
    pub fn of_any(&self, Channels { kind, name, is_prefix }: &Channels) -> Vec<ConnectionId> {
        let names = &self.names[*kind as usize];
        let mut groups: Vec<_> = if *is_prefix {
            names.iter().filter(|(it, _)| it.starts_with(name)).map(|(_, ids)| ids).collect()
        } else {
            names.get(name).into_iter().collect()
        };
        let may_match = |pattern: &[u8]| {
            let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
            literal.zip(name).all(|(a, b)| a == b) && (*is_prefix || glob::matches(pattern, name))
        };
        if *kind == Kind::Channel {
            let patterns = self.names[Kind::Pattern as usize].iter();
            groups.extend(patterns.filter(|(it, _)| may_match(it)).map(|(_, ids)| ids));
        }
        groups.into_iter().flatten().copied().collect()
    }

    /// Returns how many times a message is written on this lane.
    pub fn receivers(&self, message: &Message) -> usize {
        self.matching(message).map(|(_, ids)| ids.len()).sum()
    }

    /// Returns how many connections are subscribed to a name.
    pub fn count(&self, kind: Kind, name: &[u8]) -> usize {
        self.names[kind as usize].get(name).map_or(0, IndexSet::len)
    }

    /// Returns the number of distinct patterns.
    pub fn patterns(&self) -> usize {
        self.names[Kind::Pattern as usize].len()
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
