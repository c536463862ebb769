//! Turns the store's keyspace notifications into the messages that `notify-keyspace-events` asks for.

use bytes::Bytes;
use ringlane_base::{Database, LaneId};
use ringlane_hooks::threshold::Threshold;
use ringlane_message::notes::{Burst, Channels, Kind, Message, Source};
use ringlane_store::{Notice, NoticeClasses};

/// The names of all notification channels start with this.
pub const PREFIX: &[u8] = b"__key";
/// If a turn has more notifications than this, they travel in bursts.
pub const ROUTED_NOTICES_MAX: Threshold = Threshold::new(2048, 8);
/// The number of notifications in a burst. The last lane that reads them frees them at once.
const BURST_NOTICES_MAX: Threshold = Threshold::new(1024, 4);

/// Returns the keyspace message and then the keyevent message, as far as `classes` enables them.
pub fn messages(
    notice: &Notice,
    owner: Option<LaneId>,
    classes: NoticeClasses,
) -> impl Iterator<Item = Message> {
    let event = notice.event.as_bytes();
    let keyspace = classes
        .contains(NoticeClasses::KEYSPACE)
        .then(|| message(Source::Keyspace, notice, &notice.key, Bytes::from_static(event)));
    let keyevent = classes
        .contains(NoticeClasses::KEYEVENT)
        .then(|| message(Source::Keyevent, notice, event, Bytes::copy_from_slice(&notice.key)));
    keyspace.into_iter().chain(keyevent).map(move |it| Message { owner, ..it })
}

/// Returns the channels of the notifications whose loss this notice records.
pub fn lost_channels(notice: &Notice, classes: NoticeClasses) -> impl Iterator<Item = Channels> {
    messages(notice, None, classes)
        .map(|it| Channels { is_prefix: it.channel.starts_with(b"__keyspace"), ..it.channels() })
}

/// Each notice comes with the lane that owns its key.
pub fn bursts(
    mut rest: impl Iterator<Item = (Notice, LaneId)>,
    classes: NoticeClasses,
) -> impl Iterator<Item = Burst> {
    std::iter::from_fn(move || {
        let notices: Vec<_> = rest.by_ref().take(BURST_NOTICES_MAX.get()).collect();
        let cost = notices.iter().map(|it| size_of_val(it) + it.0.key.len()).sum();
        (cost > 0).then_some(Burst { notices, classes, cost })
    })
}

fn message(space: Source, notice: &Notice, name: &[u8], payload: Bytes) -> Message {
    let source = if notice.event.ends_with("expired") { Source::Expiry } else { space };
    Message {
        kind: Kind::Channel,
        channel: channel(space, notice.database, name),
        payload,
        source,
        owner: None,
    }
}

/// Returns the channel of a key if `space` is `Source::Keyspace`, and that of an event otherwise.
pub fn channel(space: Source, database: Database, name: &[u8]) -> Bytes {
    let mut channel = Vec::with_capacity(name.len() + "__keyspace@255__:".len());
    channel.extend_from_slice(if space == Source::Keyspace {
        b"__keyspace@"
    } else {
        b"__keyevent@"
    });
    channel.extend_from_slice(itoa::Buffer::new().format(database.0).as_bytes());
    channel.extend_from_slice(b"__:");
    channel.extend_from_slice(name);
    debug_assert!(channel.starts_with(PREFIX), "every lane knows the subscribers of this prefix");
    channel.into()
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::bytes;

    use super::*;

    #[test]
    fn each_class_has_its_own_channel() {
        let notice =
            Notice { event: "set", key: b"k"[..].into(), database: Database(12), dropped: 0 };
        for (classes, channel, payload) in [
            (NoticeClasses::KEYSPACE, "__keyspace@12__:k", "set"),
            (NoticeClasses::KEYEVENT, "__keyevent@12__:set", "k"),
        ] {
            let messages = messages(&notice, None, classes).map(|it| (it.channel, it.payload));
            assert!(messages.eq([(bytes(channel), bytes(payload))]), "{channel}");
        }
    }
}
