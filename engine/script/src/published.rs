//! This file holds the messages that scripts have published, until the lane sends them at the end of its turn.

use bytes::Bytes;
use ringlane_command::CommandError;

/// Once the messages of one turn take this much memory, PUBLISH is refused. A long script runs over many turns.
const BYTES_MAX: usize = 128 << 20;

/// A message that a script has published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Published {
    pub channel: Bytes,
    pub payload: Bytes,
    /// Whether the message came from SPUBLISH.
    pub sharded: bool,
}

#[derive(Default)]
pub struct Unsent {
    messages: Vec<Published>,
    bytes: usize,
}

impl Unsent {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub fn push(&mut self, message: Published) -> Result<(), CommandError> {
        if self.bytes >= BYTES_MAX {
            return Err(CommandError::Fixed("ERR too many messages published by scripts"));
        }
        self.bytes += size_of::<Published>() + message.channel.len() + message.payload.len();
        self.messages.push(message);
        Ok(())
    }

    pub fn take(&mut self) -> Vec<Published> {
        std::mem::take(self).messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_beyond_the_limit_are_refused_until_the_next_turn() {
        let payload = Bytes::from(vec![0; BYTES_MAX / 128]);
        let message = Published { channel: Bytes::new(), payload, sharded: false };
        let mut unsent = Unsent::default();
        while unsent.push(message.clone()).is_ok() {}
        assert_eq!(unsent.take().len(), 128);
        assert!(unsent.push(message).is_ok());
    }
}
