//! This file tracks the shards that a connection has written to in the layout `spread`, so that WAIT knows which
//! primaries to ask, and whether a failover may have lost a write.

use ringlane_base::{Millis, Shard, ShardSet};

/// The writes of one connection.
#[derive(Clone, Debug, Default)]
pub struct Written {
    shards: Option<Box<Shards>>,
    doubt: Doubt,
}

/// A shard is in several of these sets if it was written to several times.
#[derive(Clone, Debug, Default)]
struct Shards {
    /// These writes may not even have run yet.
    recent: ShardSet,
    /// These writes had been answered at `answered_at`.
    answered: ShardSet,
    answered_at: Millis,
    /// All replicas are known to have had these writes.
    replicated: ShardSet,
}

/// Whether some of the writes may have been lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Doubt {
    #[default]
    None,
    Unreported,
    /// WAIT has reported it, and does so again until the client's next write.
    Reported,
}

/// The writes that may have been lost between two tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AtRisk {
    /// The shards that may have lost writes not known to be replicated.
    pub unconfirmed: ShardSet,
    /// The shards that may have lost any write.
    pub all: ShardSet,
    /// Writes of the layout `single`, which are not tracked.
    pub has_untracked: bool,
}

impl AtRisk {
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Written {
    #[inline]
    pub fn insert(&mut self, shard: Shard) {
        self.shards.get_or_insert_default().recent.insert(shard);
        if self.doubt == Doubt::Reported {
            self.doubt = Doubt::None;
        }
    }

    /// The shards with writes that are not known to be replicated.
    #[inline]
    pub fn unconfirmed(&self) -> ShardSet {
        self.shards.as_ref().map_or_default(|it| it.recent | it.answered)
    }

    pub fn all(&self) -> ShardSet {
        self.unconfirmed() | self.shards.as_ref().map_or_default(|it| it.replicated)
    }

    pub fn note_new_primaries(&mut self, at_risk: &AtRisk) {
        let lost = (self.unconfirmed() & at_risk.unconfirmed) | (self.all() & at_risk.all);
        if !lost.is_empty() || at_risk.has_untracked {
            self.doubt = Doubt::Unreported;
        }
    }

    /// Whether WAIT has to answer 0 because writes may have been lost.
    pub fn report_loss(&mut self) -> bool {
        if self.doubt != Doubt::None {
            *self = Self { shards: None, doubt: Doubt::Reported };
        }
        self.doubt == Doubt::Reported
    }

    /// Notes that all replicas have the writes so far.
    pub fn note_replicated(&mut self) {
        let replicated = self.all();
        if let Some(shards) = &mut self.shards {
            **shards = Shards { replicated, ..Shards::default() };
        }
    }

    /// Notes that all writes so far have been answered.
    #[inline]
    pub fn note_answered(&mut self, now: Millis) {
        if let Some(shards) = self.shards.as_mut().filter(|it| !it.recent.is_empty()) {
            shards.answered.append(&mut shards.recent);
            shards.answered_at = now;
        }
    }

    /// The shards that `note_confirmed` can concern.
    pub fn answered(&self) -> ShardSet {
        self.shards.as_ref().map_or_default(|it| it.answered)
    }

    /// Notes that all replicas of these shards have what had been written to them before this time.
    pub fn note_confirmed(&mut self, confirmed: ShardSet, before: Millis) {
        if let Some(shards) = self.shards.as_mut().filter(|it| it.answered_at < before) {
            shards.replicated = shards.replicated | (shards.answered & confirmed);
            shards.answered = shards.answered - confirmed;
        }
    }

    /// Whether a failover may have lost a write, and no WAIT has said so yet.
    pub fn has_unreported_loss(&self) -> bool {
        self.doubt == Doubt::Unreported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shard(number: u16) -> Shard {
        Shard::new(number).unwrap()
    }

    fn set(numbers: &[u16]) -> ShardSet {
        numbers.iter().copied().map(shard).collect()
    }

    fn failover(numbers: &[u16]) -> AtRisk {
        AtRisk { unconfirmed: set(numbers), ..AtRisk::default() }
    }

    #[test]
    fn a_possible_loss_is_reported_until_the_next_write_after_the_report() {
        let mut written = Written::default();
        written.insert(shard(9));
        written.note_new_primaries(&failover(&[1, 2]));
        assert!(!written.report_loss());
        written.note_new_primaries(&failover(&[1, 2, 9]));
        written.insert(shard(3));
        assert!(written.report_loss() && written.report_loss());
        written.insert(shard(9));
        assert!(!written.report_loss());
        written.note_replicated();
        written.note_new_primaries(&failover(&[9]));
        assert!(!written.report_loss());
        written.note_new_primaries(&AtRisk { all: set(&[9]), ..AtRisk::default() });
        assert!(written.report_loss(), "no replica has survived");
    }

    #[test]
    fn a_confirmation_covers_only_the_writes_that_were_answered_before_it() {
        let mut written = Written::default();
        written.insert(shard(1));
        written.insert(shard(2));
        written.note_answered(Millis(10));
        written.insert(shard(2));
        written.insert(shard(3));
        written.note_confirmed(ShardSet::ALL, Millis(10));
        assert_eq!(written.unconfirmed(), set(&[1, 2, 3]));
        written.note_confirmed(ShardSet::ALL, Millis(11));
        assert_eq!((written.unconfirmed(), written.all()), (set(&[2, 3]), set(&[1, 2, 3])));
    }
}
