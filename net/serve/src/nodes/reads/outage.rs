//! This file follows a lane's lease for `cluster-allow-reads-when-down`, and says which reads may then be stale.
//!
//! ```text
//! Normal ── the lease ends ──▶ Lapsed ── for as long as commands wait ──▶ Down
//! ```

use indexmap::IndexSet;
use ringlane_base::Millis;
use ringlane_command::{Access, Args, CommandSpec, Flags, FormedKeys, Merge, Run};
use ringlane_io::ring::ConnectionId;

/// How often a lane finds out which of its replicas are complete.
const SURVEY_MS: u64 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// The node has a lease or has never had one, or the setting is off.
    #[default]
    Normal,
    /// Commands wait for the lease. A read that has waited for too long is answered instead of refused.
    Lapsed,
    /// Nothing waits. Reads are answered, and other commands on data are refused.
    Down,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NodeLease {
    #[default]
    Never,
    Held,
    /// The time counts from when the lane has noticed it, so a node that was frozen first waits for a new lease.
    Lost(Millis),
}

/// What decides the stage in one turn.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    pub has_lease: bool,
    pub is_allowed: bool,
    /// How long a command may wait for a primary.
    pub wait_ms: u64,
}

#[derive(Default)]
pub struct Outage {
    lease: NodeLease,
    is_allowed: bool,
    /// The node has had no lease for as long as commands wait.
    has_lasted: bool,
    stage: Stage,
    survey_at: Millis,
    /// The connections with an unanswered read that takes several steps, between which no replica is checked.
    guarded: IndexSet<ConnectionId>,
    /// `FreshnessTable::losses` before those reads began.
    losses: u64,
}

impl Outage {
    #[inline]
    pub fn stage(&self) -> Stage {
        self.stage
    }

    pub fn has_lasted(&self) -> bool {
        self.has_lasted
    }

    /// Whether `follow` has nothing to do while the node has a lease and the setting is off.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.lease == NodeLease::Held && !self.is_allowed
    }

    /// Begins a turn. `losses` is `FreshnessTable::losses`.
    pub fn follow(&mut self, conditions: Conditions, losses: u64, now: Millis) {
        let Conditions { has_lease, is_allowed, wait_ms } = conditions;
        self.lease = match self.lease {
            _ if has_lease => NodeLease::Held,
            NodeLease::Held => NodeLease::Lost(now),
            lease @ (NodeLease::Never | NodeLease::Lost(_)) => lease,
        };
        self.has_lasted =
            matches!(self.lease, NodeLease::Lost(since) if now.since(since) >= wait_ms);
        self.stage = match self.lease {
            NodeLease::Lost(_) if is_allowed && self.has_lasted => Stage::Down,
            NodeLease::Lost(_) if is_allowed => Stage::Lapsed,
            NodeLease::Never | NodeLease::Held | NodeLease::Lost(_) => Stage::Normal,
        };
        if std::mem::replace(&mut self.is_allowed, is_allowed) != is_allowed {
            self.survey_at = now;
        }
        if self.guarded.is_empty() {
            self.losses = losses;
        }
    }

    /// Returns true when a survey of the replicas is due. Surveys go on without the setting, because it may be switched
    /// on during an outage.
    pub fn take_survey(&mut self, now: Millis) -> bool {
        let is_due = self.lease != NodeLease::Never && now >= self.survey_at;
        if is_due {
            self.survey_at = now.plus(SURVEY_MS);
        }
        is_due
    }

    /// Notes a read whose reply must not leave if a replica loses its data meanwhile.
    pub fn guard(&mut self, connection: ConnectionId) {
        self.guarded.insert(connection);
    }

    #[inline]
    pub fn is_guarding(&self) -> bool {
        !self.guarded.is_empty()
    }

    /// Ends a turn. Returns the connections that may have read from a partial replica.
    pub fn take_spoiled(
        &mut self,
        losses: u64,
        is_owed: impl FnMut(&ConnectionId) -> bool,
    ) -> IndexSet<ConnectionId> {
        if std::mem::replace(&mut self.losses, losses) != losses {
            return std::mem::take(&mut self.guarded);
        }
        self.guarded.retain(is_owed);
        IndexSet::new()
    }
}

/// Whether a command only reads, and needs nothing but the replicas of its keys or of all shards.
pub fn may_be_stale(spec: &CommandSpec, args: Args<'_>) -> bool {
    let words = args.from(0);
    matches!(spec.run, Run::Store(_))
        && spec.access == Access::Read
        && !(spec.may_replicate() || spec.may_change_keys())
        && !spec.flags.intersects(Flags::BLOCKING | Flags::NO_MULTI)
        // These record or report how a key is used.
        && !spec.flags.contains(Flags::PRIMARY_ONLY | Flags::NO_VALUE)
        && spec.merge != Merge::Pick
        && spec.formed_keys(words.len(), |index| words[index]) == FormedKeys::None
}

#[cfg(test)]
mod tests {
    use ringlane_command::table;

    use super::*;

    #[test]
    fn the_stage_follows_the_lease_and_the_setting() {
        let mut outage = Outage::default();
        for (ms, has_lease, is_allowed, expected) in [
            (0, false, true, Stage::Normal),
            (9000, false, true, Stage::Normal),
            (9001, true, true, Stage::Normal),
            (20_000, false, true, Stage::Lapsed),
            (24_499, false, false, Stage::Normal),
            (24_499, false, true, Stage::Lapsed),
            (24_500, false, false, Stage::Normal),
            (24_500, false, true, Stage::Down),
            (24_501, true, true, Stage::Normal),
            (24_502, false, true, Stage::Lapsed),
        ] {
            outage.follow(Conditions { has_lease, is_allowed, wait_ms: 4500 }, 0, Millis(ms));
            assert_eq!(outage.stage(), expected, "{ms}");
        }
    }

    #[test]
    fn a_loss_spoils_only_the_reads_that_were_unanswered() {
        let [slow, quick] = [0, 1].map(|index| ConnectionId { index, generation: 1 });
        let mut outage = Outage::default();
        outage.guard(slow);
        outage.guard(quick);
        assert!(outage.take_spoiled(0, |id| *id == slow).is_empty());
        assert!(outage.take_spoiled(1, |_| false).into_iter().eq([slow]));
        assert!(!outage.is_guarding());
    }

    #[test]
    fn only_reads_that_change_nothing_may_be_stale() {
        let is_stale = |line: &str| {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            may_be_stale(table::resolve(&words).unwrap(), Args::new(&words, &[]))
        };
        for line in "GET k,MGET k l,META k,SORT_RO k,EVAL_RO s 0,SCAN 0,KEYS *,DBSIZE".split(',') {
            assert!(is_stale(line), "{line}");
        }
        let refused = "GETEX k,PFCOUNT k,TOUCH k,OBJECT FREQ k,LEASE.GET k 1,XREAD STREAMS k 0,\
                       SORT_RO k BY w*,EVAL s 0,RANDOMKEY";
        for line in refused.split(',') {
            assert!(!is_stale(line), "{line}");
        }
    }
}
