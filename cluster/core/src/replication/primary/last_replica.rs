//! Keeps a second copy of the data in the layout `single` while all replicas need a full sync. Such a sync empties its
//! replica first, because a node has no room for a shadow of all keys.
//!
//! ```text
//! A and B are outdated ─▶ A is dropped, syncs and joins ─▶ B is dropped, syncs and joins
//! ```
//! Meanwhile B stays in sync and receives nothing. It has every write that was acknowledged above the level `async`,
//! because `Primary::may_drop` would not have released A otherwise, so it can be promoted.

use ringlane_base::Millis;

use super::{Other, Primary, Progress, Shared};
use crate::ids::Member;
use crate::layout::Layout;
use crate::replication::{Payload, Replica};
use crate::rules::{Rule, holds};

impl<P: Payload> Replica<P> {
    /// On a primary in `single`, whether no write can be confirmed before a full sync has ended. `has_enough_in_sync`
    /// stays true meanwhile, because an outdated replica can still be promoted.
    pub fn has_only_outdated_replicas(&self) -> bool {
        self.layout == Layout::Single
            && self.primary.as_ref().is_some_and(Primary::has_only_outdated_replicas)
    }

    /// On a primary in `single`, whether a member is in sync but is sent no more changes.
    pub fn is_outdated(&self, member: Member) -> bool {
        let other = self.primary.as_ref().and_then(|primary| primary.other(member));
        self.layout == Layout::Single && other.is_some_and(Other::is_outdated)
    }
}

impl<P: Payload> Primary<P> {
    fn has_only_outdated_replicas(&self) -> bool {
        let mut reachable = self.others.iter().filter(|it| it.works && it.in_sync).peekable();
        reachable.peek().is_some() && reachable.all(Other::is_outdated)
    }

    pub(super) fn note_whether_stuck(&mut self, shard: &Shared<'_, P>, now: Millis) {
        let can_sync_first =
            |it: &Other<P>| !it.in_sync && it.works && !it.ends && !shard.is_gone(it.member);
        // An open request may yet release a replica. It can take long if the stalled nodes were Raft voters.
        let can_wait = || self.request.is_some() || self.others.iter().any(can_sync_first);
        let is_stuck = shard.layout == Layout::Single
            && self.has_only_outdated_replicas()
            && !(can_wait() && holds(Rule::KeepLastReplica));
        self.stuck_since = is_stuck.then(|| self.stuck_since.unwrap_or(now));
    }

    /// Whether the last replica has to give up its data, because no other member has been able to begin a full sync.
    pub(super) fn must_drop_all(&self, shard: &Shared<'_, P>, now: Millis) -> bool {
        self.stuck_since.is_some_and(|since| {
            now.since(since) >= shard.failure_timeout.lease_ms() || !holds(Rule::KeepLastReplica)
        })
    }
}

impl<P: Payload> Other<P> {
    fn is_outdated(&self) -> bool {
        self.in_sync && matches!(self.progress, Progress::NeedsSync { .. })
    }

    /// The number up to which it counts for a majority. In `spread` an outdated replica does not, so that no other is
    /// dropped for it, and each syncs into a shadow.
    #[inline]
    pub(super) fn confirmed(&self, layout: Layout) -> u64 {
        match self.progress {
            Progress::NeedsSync { confirmed } if layout == Layout::Single => confirmed,
            Progress::NeedsSync { .. }
            | Progress::Unknown
            | Progress::Streaming
            | Progress::Syncing(_) => self.disk.counted(),
        }
    }
}
