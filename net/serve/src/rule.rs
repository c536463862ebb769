//! These rules keep a client's commands whole and in order, and make invalidations, locks and writes to origins survive a
//! failover. The code calls `holds` where it follows a rule, and in a server the answer is always yes. The simulations in
//! `lane/turn` leave out one rule at a time and must then find the fault.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A lane's share of a transaction does not lock the slots that the transaction holds.
    ShareUsesHeldSlots,
    /// A request that finds its slot held again keeps its place in the queue.
    KeepPlaceInQueue,
    /// Requests that wait for different slots go on in the order in which they arrived.
    ResumeInArrivalOrder,
    /// A postponed command with a large argument is encoded again, since the input no longer has
    /// that argument.
    EncodePostponedCommand,
    /// A request waits behind the earlier ones of its connection that wait for cold values.
    QueueBehindFetch,
    /// A bulk command whose keys are in one slot runs as a transaction instead of key by key.
    OneSlotRunsWhole,
    /// All messages of PUBLISH pass through one lane.
    PublishThroughOneLane,
    /// A connection is read even while its client does not read the replies.
    ReadBesideUnreadReplies,
    /// No hot copy answers a connection that has an unanswered command for the same slot.
    CopyKeepsOwnOrder,
    /// An invalidation starts again if a lane's shards or their epochs change while it runs.
    RestartInvalidation,
    /// An invalidation is answered only when the replicas have it.
    InvalidationAwaitsReplicas,
    /// An invalidation also waits where it has found nothing, because a replica may still have a key there.
    AwaitEveryShard,
    /// The commands on locks have at least the level `quorum`.
    LocksNeedMajority,
    /// A write is delivered from its outbox, even if its key has left the cache.
    ValueInOutbox,
    /// An origin ignores a write with a lower version than its own. The origin follows this rule, not the server.
    #[cfg(test)]
    OriginComparesVersions,
}

#[cfg(not(test))]
#[inline(always)]
pub const fn holds(_: Rule) -> bool {
    true
}

#[cfg(test)]
pub use planted::{holds, leave_out};

#[cfg(test)]
mod planted {
    use std::cell::Cell;

    use super::Rule;

    thread_local! {
        static LEFT_OUT: Cell<Option<Rule>> = const { Cell::new(None) };
    }

    /// Leaves out a rule on this thread, or none.
    pub fn leave_out(rule: Option<Rule>) {
        LEFT_OUT.set(rule);
    }

    pub fn holds(rule: Rule) -> bool {
        LEFT_OUT.get() != Some(rule)
    }
}
