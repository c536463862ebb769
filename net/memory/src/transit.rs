//! This file reserves memory for the replies that other lanes and nodes owe a lane. Once a request has left, its reply
//! comes whether or not there is room for it. Each request therefore counts with the length that replies are expected
//! to have, and while the lane's share is used up its clients' commands wait.

/// The expected length is taken from about this many replies.
const REPLIES_AVERAGED: usize = 256;
/// A lane may always have this many requests in transit.
const REQUESTS_MIN: usize = 4;
/// Without a sample of a longer string, a value is expected to have at most this length. A large collection raises the
/// mean size of the keys, but few of its commands have long replies.
pub const UNSAMPLED_BYTES_MAX: usize = 16 << 10;

/// The requests that are in transit. Counts of requests are totals since the start.
pub struct Transit {
    /// The requests that have been answered, or that have taken so long that they no longer count.
    settled: u64,
    sent_at_last_tick: u64,
    requests_max: usize,
    share_bytes: usize,
    /// The recent replies.
    replies: usize,
    reply_bytes: usize,
    /// The length that the lane's own keys suggest, since it may have seen no reply to a read yet.
    value_bytes: usize,
    /// The longest string of the recent samples.
    sampled_bytes: usize,
}

impl Default for Transit {
    fn default() -> Self {
        Self {
            settled: 0,
            sent_at_last_tick: 0,
            requests_max: usize::MAX,
            share_bytes: usize::MAX,
            replies: 0,
            reply_bytes: 0,
            value_bytes: 0,
            sampled_bytes: 0,
        }
    }
}

impl Transit {
    /// How many more requests may leave after so many have been `sent`.
    #[inline]
    pub fn room(&self, sent: u64) -> usize {
        self.requests_max.saturating_sub(sent.saturating_sub(self.settled) as usize)
    }

    #[inline]
    pub fn note_reply(&mut self, bytes: usize) {
        self.settled += 1;
        self.replies += 1;
        self.reply_bytes += bytes;
    }

    /// Follows the replies of a turn.
    #[inline]
    pub fn end_turn(&mut self, sent: u64) {
        // Some replies are to commands that have waited on this lane.
        self.settled = self.settled.min(sent);
        if self.replies >= REPLIES_AVERAGED || self.reply_bytes >= self.share_bytes {
            self.fit();
            (self.replies, self.reply_bytes) = (self.replies / 4, self.reply_bytes / 4);
        }
    }

    /// Sets the lane's share, and the mean size of its keys. Requests stop counting at their second tick, which bounds the
    /// wait behind blocked commands and failed nodes.
    pub fn tick(&mut self, sent: u64, share_bytes: usize, mean_key_bytes: usize) {
        self.settled = self.settled.max(std::mem::replace(&mut self.sent_at_last_tick, sent));
        self.share_bytes = share_bytes;
        self.value_bytes = mean_key_bytes.min(self.sampled_bytes.max(UNSAMPLED_BYTES_MAX));
        self.fit();
    }

    /// Takes the length of a random string of the lane, or 0 for a key of another type.
    pub fn note_sample(&mut self, bytes: usize) {
        self.sampled_bytes = bytes.max(self.sampled_bytes - self.sampled_bytes / 16);
    }

    fn fit(&mut self) {
        let expected = (self.reply_bytes / self.replies.max(1)).max(self.value_bytes).max(1);
        self.requests_max = (self.share_bytes / expected).max(REQUESTS_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: usize = 1 << 20;

    #[test]
    fn the_room_follows_the_keys_until_replies_are_longer() {
        let mut transit = Transit::default();
        transit.tick(0, SHARE, 1 << 10);
        assert_eq!([0, 1000, 2000].map(|sent| transit.room(sent)), [1024, 24, 0]);
        (0..16).for_each(|_| transit.note_reply(64 << 10));
        transit.end_turn(20);
        assert_eq!(transit.room(20), 12);
        (0..4).for_each(|_| transit.note_reply(100 << 20));
        transit.end_turn(20);
        assert_eq!(transit.room(20), REQUESTS_MIN);
    }

    #[test]
    fn large_keys_count_only_if_they_are_strings() {
        let mut transit = Transit::default();
        for (sample, room) in [(0, 64), (1 << 20, 8), (10, 8)] {
            transit.note_sample(sample);
            transit.tick(0, SHARE, 128 << 10);
            assert_eq!(transit.room(0), room, "after a sample of {sample} bytes");
        }
    }

    #[test]
    fn requests_without_replies_stop_counting_at_their_second_tick() {
        let mut transit = Transit::default();
        for room in [0, 1024] {
            transit.tick(5000, SHARE, 1 << 10);
            assert_eq!(transit.room(5000), room);
        }
    }
}
