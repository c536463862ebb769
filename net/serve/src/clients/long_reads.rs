//! This file paces a connection's reads of hashes, ranges and whole collections. A tiny request can produce a reply of
//! any length, and once it has been sent to another lane or a helper thread, the reply arrives whether or not the
//! client reads. Such reads are therefore sent in rounds: the connection's next command waits for the last reply of a
//! round. The rounds grow while the replies are short.

use ringlane_command::{Access, CommandSpec, Flags, Group, Run};

/// The limits of a round. Its size in bytes is estimated from the longest recent reply.
const ROUND_READS_MAX: u8 = 64;
const ROUND_BYTES_MAX: u32 = 2 << 20;

#[derive(Clone, Copy, Debug, Default)]
pub struct LongReads {
    /// The number of reads in the current round, and how many of them may still be sent.
    round: u8,
    left: u8,
    /// The longest reply since the round began.
    reply_bytes: u32,
    /// If the round is complete, the position of its last read among the connection's replies.
    last_place: Option<u32>,
}

impl LongReads {
    /// Whether a command is a read whose reply may be long and is copied rather than shared with the store. Even fast
    /// hash reads count, because hash fields are copied.
    #[inline]
    pub fn includes(spec: &CommandSpec) -> bool {
        let others = Flags::BLOCKING | Flags::AWAITS_FILL | Flags::LONG_POLL;
        (!spec.flags.contains(Flags::FAST) || spec.group == Group::Hash)
            && !spec.flags.intersects(others)
            && spec.access == Access::Read
            && matches!(spec.run, Run::Store(_))
    }

    /// Records that a read has been sent, whose reply will fill `place`.
    pub fn note_sent(&mut self, place: u32) {
        if self.left == 0 {
            let fitting = ROUND_BYTES_MAX / std::mem::take(&mut self.reply_bytes).max(1);
            let doubled = (2 * self.round.max(1)).min(ROUND_READS_MAX);
            self.round = fitting.clamp(1, doubled.into()) as u8;
            self.left = self.round;
        }
        self.left -= 1;
        self.last_place = (self.left == 0).then_some(place);
    }

    #[inline]
    pub fn note_reply(&mut self, bytes: usize) {
        self.reply_bytes = self.reply_bytes.max(u32::try_from(bytes).unwrap_or(u32::MAX));
    }

    /// Returns the sequence number of the reply that must have arrived before the connection's next command runs.
    #[inline]
    pub fn last_place(self) -> Option<u32> {
        self.last_place
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_double_while_replies_are_short() {
        let mut reads = LongReads::default();
        let rounds = [0, 0, 0, 0, 0, 0, 100 << 10, 1 << 20, 9 << 20, 0, 0].map(|bytes| {
            let round = (1..100).find(|place| {
                reads.note_sent(*place);
                reads.last_place().is_some()
            });
            reads.note_reply(bytes);
            round.unwrap()
        });
        assert_eq!(rounds, [2, 4, 8, 16, 32, 64, 64, 20, 2, 1, 2]);
    }
}
