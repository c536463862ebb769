//! This file tracks a connection's writes in a cluster, so that WAIT knows which primaries to ask.

use ringlane_base::{Shard, ShardSet};

/// The shards with writes of one connection that are not known to be on all replicas.
#[derive(Clone, Debug, Default)]
pub struct Written {
    shards: Option<Box<ShardSet>>,
    /// The shards whose writes are on all replicas, but perhaps not on their disks.
    replicated: Option<Box<ShardSet>>,
    loss: Loss,
}

/// Whether a failover may have lost some of the writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Loss {
    #[default]
    None,
    Possible,
    /// WAIT has reported the loss, and does so again until the client's next write.
    Reported,
}

impl Written {
    #[inline]
    pub fn insert(&mut self, shard: Shard) {
        self.shards.get_or_insert_default().insert(shard);
        if self.loss == Loss::Reported {
            self.loss = Loss::None;
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = Shard> + '_ {
        self.shards.iter().flat_map(|shards| shards.iter())
    }

    /// Counts the replicated writes as pending again, for WAITAOF.
    pub fn recall_replicated(&mut self) {
        if let Some(mut replicated) = self.replicated.take() {
            self.shards.get_or_insert_default().append(&mut replicated);
        }
    }

    /// Notes that these shards have new primaries, which cannot tell whether they have the earlier writes.
    pub fn note_new_primaries(&mut self, changed: &ShardSet) {
        let Some(shards) = &self.shards else { return };
        // This goes through the smaller of the two sets.
        let mut pairs = shards.iter().zip(changed.iter());
        if pairs.any(|(own, other)| changed.has(own) || shards.has(other)) {
            self.loss = Loss::Possible;
        }
    }

    /// Whether WAIT has to answer 0 because writes may have been lost.
    pub fn report_loss(&mut self) -> bool {
        if self.loss != Loss::None {
            *self = Self { shards: None, replicated: None, loss: Loss::Reported };
        }
        self.loss == Loss::Reported
    }

    /// Forgets the writes so far, because all replicas have them.
    pub fn note_replicated(&mut self) {
        self.loss = Loss::None;
        if let Some(shards) = &mut self.shards {
            self.replicated.get_or_insert_default().append(shards);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_possible_loss_is_reported_until_the_next_write_after_the_report() {
        let shard = |number| Shard::new(number).unwrap();
        let set = |numbers: &[u16]| {
            let mut set = ShardSet::default();
            set.extend(numbers.iter().copied().map(shard));
            set
        };
        let mut written = Written::default();
        written.insert(shard(9));
        written.note_new_primaries(&set(&[1, 2]));
        assert!(!written.report_loss());
        written.note_new_primaries(&set(&[1, 2, 9]));
        written.insert(shard(3));
        assert!(written.report_loss() && written.report_loss());
        written.insert(shard(9));
        assert!(!written.report_loss());
        written.note_replicated();
        written.note_new_primaries(&set(&[9]));
        assert!(!written.report_loss());
    }
}
