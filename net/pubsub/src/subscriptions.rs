//! This module holds the subscriptions of one connection, and the replies that confirm changes to them.

use bytes::Bytes;
use indexmap::IndexSet;
use ringlane_command::Reply;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::notes::{Change, Kind};
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;

/// The channels and patterns that one connection is subscribed to. A connection without any has no such value.
#[derive(Debug, Default)]
pub struct Subscriptions {
    names: [IndexSet<Bytes>; Kind::COUNT],
}

/// The result of one SUBSCRIBE or UNSUBSCRIBE command.
#[derive(Default)]
pub struct Update {
    /// The subscriptions that have started or ended.
    pub changes: Vec<Change>,
    /// The reply, which the client gets once the changes are registered.
    pub reply: ReplyBuffer,
}

impl Subscriptions {
    pub fn of(&self, kind: Kind) -> &IndexSet<Bytes> {
        &self.names[kind as usize]
    }

    pub fn total(&self) -> usize {
        self.names.iter().map(IndexSet::len).sum()
    }

    pub fn subscribe(&mut self, kind: Kind, names: &[&[u8]], version: Version) -> Update {
        let word = match kind {
            Kind::Channel => "subscribe",
            Kind::Pattern => "psubscribe",
            Kind::Shard => "ssubscribe",
        };
        let mut update = Update::default();
        let reply = &mut RespReply::new(&mut update.reply, version);
        for name in names {
            if !self.of(kind).contains(*name) {
                let name = Bytes::copy_from_slice(name);
                self.names[kind as usize].insert(name.clone());
                update.changes.push(Change { kind, name, is_added: true });
            }
            self.confirm(reply, word, kind, Some(name));
        }
        update
    }

    /// Ends the named subscriptions, or all of this kind if `names` is empty.
    pub fn unsubscribe(&mut self, kind: Kind, names: &[&[u8]], version: Version) -> Update {
        let word = match kind {
            Kind::Channel => "unsubscribe",
            Kind::Pattern => "punsubscribe",
            Kind::Shard => "sunsubscribe",
        };
        let names: Vec<Bytes> = match names {
            [] => self.of(kind).iter().cloned().collect(),
            given => given.iter().map(|name| Bytes::copy_from_slice(name)).collect(),
        };
        let mut update = Update::default();
        let reply = &mut RespReply::new(&mut update.reply, version);
        if names.is_empty() {
            self.confirm(reply, word, kind, None);
        }
        for name in names {
            if self.names[kind as usize].shift_remove(&name) {
                update.changes.push(Change { kind, name: name.clone(), is_added: false });
            }
            self.confirm(reply, word, kind, Some(&name));
        }
        update
    }

    /// Ends all subscriptions, without a reply.
    pub(crate) fn end_all(self) -> Vec<Change> {
        let kinds = [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().zip(self.names);
        let changes = kinds.flat_map(|(kind, names)| {
            names.into_iter().map(move |name| Change { kind, name, is_added: false })
        });
        changes.collect()
    }

    /// Writes one confirmation. As in Redis, it counts either sharded channels, or channels and patterns together.
    fn confirm(&self, reply: &mut RespReply<'_>, word: &str, kind: Kind, name: Option<&[u8]>) {
        let count = match kind {
            Kind::Shard => self.of(Kind::Shard).len(),
            Kind::Channel | Kind::Pattern => {
                self.of(Kind::Channel).len() + self.of(Kind::Pattern).len()
            }
        };
        reply.push_header(3);
        reply.bulk(word.as_bytes());
        match name {
            Some(name) => reply.bulk(name),
            None => reply.null(),
        }
        reply.integer(count as i64);
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::words;
    use ringlane_resp::Version::Resp3;

    use super::*;

    #[test]
    fn a_repeated_name_is_confirmed_twice_but_changes_once() {
        let update = Subscriptions::default().subscribe(Kind::Channel, &[b"a", b"a"], Resp3);
        assert_eq!(words(&update.reply.bytes), "subscribe a :1 subscribe a :1");
        assert_eq!(update.changes.len(), 1);
    }

    #[test]
    fn patterns_count_with_channels_and_sharded_channels_count_separately() {
        let mut subscriptions = Subscriptions::default();
        for (kind, expected) in [
            (Kind::Channel, "subscribe a :1"),
            (Kind::Shard, "ssubscribe a :1"),
            (Kind::Pattern, "psubscribe a :2"),
        ] {
            assert_eq!(words(&subscriptions.subscribe(kind, &[b"a"], Resp3).reply.bytes), expected);
        }
        assert_eq!(subscriptions.end_all().len(), 3);
    }

    #[test]
    fn unsubscribing_without_names_ends_all_of_one_kind() {
        let mut subscriptions = Subscriptions::default();
        subscriptions.subscribe(Kind::Channel, &[b"a", b"b"], Resp3);
        subscriptions.subscribe(Kind::Pattern, &[b"p"], Resp3);
        for expected in ["unsubscribe a :2 unsubscribe b :1", "unsubscribe _ :1"] {
            let update = subscriptions.unsubscribe(Kind::Channel, &[], Resp3);
            assert_eq!(words(&update.reply.bytes), expected);
        }
    }
}
