//! A set of channels with bounded memory, which describes the messages that were lost or still can be.

use bytes::Bytes;
use indexmap::IndexSet;
use ringlane_message::notes::{Channels, Kind};

/// Beyond this many bytes, the set keeps only the common prefix of further names.
const NAME_BYTES_MAX: usize = 256 << 10;

/// It contains every channel that has been inserted, and beyond its limit some others.
#[derive(Default)]
pub struct ChannelSet {
    listed: IndexSet<Channels>,
    bytes: usize,
    /// The common prefix of the channels of each kind that are not listed.
    others: [Option<Bytes>; Kind::COUNT],
}

impl ChannelSet {
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    pub fn insert(&mut self, channels: Channels) {
        if self.listed.last() == Some(&channels) || self.listed.contains(&channels) {
            return;
        }
        if self.bytes < NAME_BYTES_MAX {
            self.bytes += size_of::<Channels>() + channels.name.len();
            self.listed.insert(channels);
        } else {
            let Channels { kind, name, .. } = channels;
            let prefix = self.others[kind as usize].get_or_insert_with(|| name.clone());
            prefix.truncate(prefix.iter().zip(&name).take_while(|(a, b)| a == b).count());
        }
    }

    /// Empties the set, and returns its contents.
    pub fn take(&mut self) -> impl Iterator<Item = Channels> + use<> {
        let Self { listed, mut others, .. } = std::mem::take(self);
        let prefixes = [Kind::Channel, Kind::Shard].into_iter().filter_map(move |kind| {
            Some(Channels { kind, name: others[kind as usize].take()?, is_prefix: true })
        });
        listed.into_iter().chain(prefixes)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_message::testing::{bytes, message};

    use super::*;

    #[test]
    fn names_beyond_the_limit_become_their_common_prefix() {
        let mut set = ChannelSet::default();
        let long = "x".repeat(NAME_BYTES_MAX);
        for name in ["news", &long, "user:17", "news", "user:25"] {
            set.insert(message(name, "").channels());
        }
        let expected = [(bytes("news"), false), (bytes(&long), false), (bytes("user:"), true)];
        assert!(set.take().map(|it| (it.name, it.is_prefix)).eq(expected));
        assert!(set.is_empty());
    }
}
