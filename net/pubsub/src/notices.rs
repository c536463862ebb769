//! Turns the store's keyspace notifications into the messages that `notify-keyspace-events` asks for.

use bytes::Bytes;
use ringlane_message::notes::{Kind, Message};
use ringlane_store::{Notice, NoticeClasses};

/// The names of all notification channels start with this.
pub const PREFIX: &[u8] = b"__key";

/// Returns the keyspace message and then the keyevent message, as far as `classes` enables them.
pub fn messages(notice: &Notice, classes: NoticeClasses) -> impl Iterator<Item = Message> {
    let event = notice.event.as_bytes();
    let keyspace = classes
        .contains(NoticeClasses::KEYSPACE)
        .then(|| message("keyspace", notice, &notice.key, Bytes::from_static(event)));
    let keyevent = classes
        .contains(NoticeClasses::KEYEVENT)
        .then(|| message("keyevent", notice, event, Bytes::copy_from_slice(&notice.key)));
    keyspace.into_iter().chain(keyevent)
}

fn message(space: &str, notice: &Notice, name: &[u8], payload: Bytes) -> Message {
    let mut channel = Vec::with_capacity(name.len() + "__keyspace@255__:".len());
    channel.extend_from_slice(b"__");
    channel.extend_from_slice(space.as_bytes());
    channel.push(b'@');
    channel.extend_from_slice(itoa::Buffer::new().format(notice.database.0).as_bytes());
    channel.extend_from_slice(b"__:");
    channel.extend_from_slice(name);
    debug_assert!(channel.starts_with(PREFIX), "every lane knows the subscribers of this prefix");
    Message { kind: Kind::Channel, channel: channel.into(), payload }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Database;
    use ringlane_message::testing::bytes;

    use super::*;

    #[test]
    fn each_class_has_its_own_channel() {
        let notice = Notice { event: "set", key: b"k"[..].into(), database: Database(12) };
        for (classes, channel, payload) in [
            (NoticeClasses::KEYSPACE, "__keyspace@12__:k", "set"),
            (NoticeClasses::KEYEVENT, "__keyevent@12__:set", "k"),
        ] {
            let messages = messages(&notice, classes).map(|it| (it.channel, it.payload));
            assert!(messages.eq([(bytes(channel), bytes(payload))]), "{channel}");
        }
    }
}
