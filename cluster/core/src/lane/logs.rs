//! Keeps the sizes of a lane's replication logs, and decides whether writes wait when replicas still need all of them.
//! The alternative is to drop groups, which costs those replicas a full sync.

use ringlane_base::{Millis, SHARD_COUNT};

use crate::ids::Shard;

/// How long writes wait at a time for the replicas to catch up, or to acknowledge a part of full logs.
pub const LAG_WAIT_MS_MAX: u64 = 1000;
/// After such a wait has been in vain, writes do not wait for this long, so that one slow replica cannot stall them.
const IMPATIENT_MS: u64 = 10 * LAG_WAIT_MS_MAX;

/// The size of each replica's replication log, as of its last turn.
#[derive(Clone, Debug)]
pub(super) struct LogSizes {
    each: Vec<usize>,
    total: usize,
}

impl LogSizes {
    pub fn new() -> Self {
        Self { each: vec![0; SHARD_COUNT], total: 0 }
    }

    pub fn of(&self, shard: Shard) -> usize {
        self.each[shard.index()]
    }

    pub fn set(&mut self, shard: Shard, bytes: usize) {
        self.total = self.total + bytes - std::mem::replace(&mut self.each[shard.index()], bytes);
    }

    pub fn total(&self) -> usize {
        self.total
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Patience {
    /// The lane's owner holds writes back while `is_backed_up`.
    pub is_on: bool,
    backed_up_since: Option<Millis>,
    gave_up_at: Option<Millis>,
}

impl Patience {
    pub fn is_backed_up(self) -> bool {
        self.backed_up_since.is_some()
    }

    /// Whether groups that replicas need are kept even beyond the limit.
    pub fn lasts(&mut self, now: Millis) -> bool {
        if self.backed_up_since.take_if(|since| now.since(*since) >= LAG_WAIT_MS_MAX).is_some() {
            self.gave_up_at = Some(now);
        }
        self.is_on && self.gave_up_at.is_none_or(|at| now.since(at) >= IMPATIENT_MS)
    }

    pub fn begin_wait(&mut self, now: Millis) {
        self.backed_up_since.get_or_insert(now);
    }

    pub fn end_wait(&mut self) {
        self.backed_up_since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_in_vain_is_not_repeated_soon() {
        let mut patience = Patience { is_on: true, ..Patience::default() };
        patience.begin_wait(Millis(0));
        patience.end_wait();
        patience.begin_wait(Millis(5000));
        patience.begin_wait(Millis(5500));
        let over = 5000 + LAG_WAIT_MS_MAX;
        assert!(patience.lasts(Millis(over - 1)) && patience.is_backed_up());
        assert!(!patience.lasts(Millis(over)) && !patience.is_backed_up());
        assert!(!patience.lasts(Millis(over + IMPATIENT_MS - 1)));
        assert!(patience.lasts(Millis(over + IMPATIENT_MS)));
    }
}
