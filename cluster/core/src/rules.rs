//! Lists the planted rules on which the cluster's guarantees depend. `cluster/sim` leaves out one at a time.

ringlane_base::planted_rules! {
    can_be_left_out_if(feature = "planted");

    pub enum Rule {
        /// A shard that was handed over because of its load still counts as a primary of the node that it came from.
        CountShiftsAtHome,
        /// In the layout `single`, one outdated replica keeps its data until another has synced.
        KeepLastReplica,
        /// Nothing is evicted for that replica, because the evictions would not reach it.
        IgnoreOutdatedDemand,
        /// Writes wait while even the most advanced replica of a shard lags.
        BoundLag,
        /// They wait only while a replica makes progress.
        WaitOnlyForProgress,
        /// Under `evict-on-shutdown no`, the replicas of a stopping node are not copied to nodes without room.
        RestartWithoutEviction,
        /// A full sync to a node that has died does not keep other syncs from beginning.
        EndSyncsToDeadNodes,
    }

    /// The rules that the simulations of faults and of operations check.
    pub const ALL = [
        /// A replica that has seen a newer epoch refuses messages of an older one.
        RefuseOlderEpochs,
        /// A replica does not act as the primary in an epoch older than one that it has seen.
        PrimaryOfNewestEpoch,
        /// Divergence is detected by epoch and number, not by the number alone.
        CompareEpochs,
        /// A group that merely sorts before a replica's last one is not assumed to be in its history.
        CompareHistories,
        /// A replica takes an append only if it directly follows its last group.
        AppendInOrder,
        /// A change applies to one version of a row, not to a whole epoch.
        CompareVersions,
        /// Each start of a node is a new member.
        EachStartIsNew,
        /// Writes wait for a replica from the moment that the primary asks to mark it as in sync.
        WaitForJoining,
        /// Writes wait for a dropped replica until the drop is committed.
        WaitForLeaving,
        /// An in-sync replica is dropped before a full sync replaces its data.
        SyncAfterDrop,
        /// No full sync starts while a request to mark the replica as in sync may still be granted.
        SyncAfterRequest,
        /// Two replicas stay in sync, unless one is certainly dead.
        KeepTwo,
        /// A primary has at most one request open, and keeps it open until the Raft log has answered.
        OneRequest,
        /// A replica is dropped only if a majority of the others has every acknowledged write.
        DropAfterMajority,
        /// A failover promotes the most complete of all live in-sync replicas.
        PromoteMostComplete,
        /// A shard starts empty only when all its in-sync replicas are certainly dead.
        EmptyWhenAllGone,
        /// A strong read is answered once all in-sync replicas have confirmed it.
        ConfirmReads,
        /// A shard is handed over, emptied, or changed by another primary only when no local work could still change it.
        RestFirst,
        /// A lease is granted only by a Raft leader that a majority has confirmed since the request.
        ConfirmLeases,
        /// A lease takes effect only once the Raft log is applied up to the entry that it names.
        ReadBeforeLease,
        /// A node that finds its directory empty is a new node.
        EmptyDirectoryIsNew,
        /// A read is not retried if its connection has sent a later write.
        KeepOrder,
        /// No node counts as dead before the longest lease that it may have is over.
        WaitForLongestLease,
        /// A node promises to join only a founder that it asks itself.
        PromiseKnownFounder,
        /// Nodes that shut down together do not count as holders of replicas.
        StoppingNodesHoldNothing,
        /// Nodes that shut down or are long dead lose their votes.
        StoppingNodesLoseVotes,
        /// Replicas without a primary to sync from do not count against the limit of those that sync.
        SyncNeedsPrimary,
        /// A cluster is not reported as settled while a voter is missing.
        SettleWithAllVoters,
        /// Nor is it before all nodes that bootstrapped it have joined.
        SettleWithAllFounders,
        /// The planner keeps one placement until the nodes change.
        KeepPlacement,
        /// A full node has the primaries of its replicas evict.
        EvictForReplicas,
        /// A replica is placed and synced only where it fits.
        PlaceWhereItFits,
    ];

    /// The rules of zones and of the setting `copies`, which have a simulation of their own.
    pub const OF_ZONES = [
        /// The replicas of a shard are placed in as many zones as possible.
        ReplicasAcrossZones,
        /// So are the voters.
        VotersAcrossZones,
        /// The last in-sync replica outside a zone stays in sync until the Raft leader releases it.
        KeepTwoZones,
        /// A primary meets `quorum` and `strong` by itself only with `copies 1`.
        AloneOnlyWithOneCopy,
        /// The shards of a dead node are abandoned only after a time in which it could have had a lease.
        AbandonWithMajority,
    ];

    /// The rules of reads from replicas, which have a simulation of their own.
    pub const OF_READS = [
        /// A connection's floor rises to the reply to its last write.
        FloorAtWrites,
        /// A causal reader's floor rises to the last change of what it has read.
        FloorAtReads,
        /// A floor is never older than the connection's maximum lag.
        FloorAtMaxLag,
        /// A token of another node stands for the present.
        ForeignTokenIsNow,
        /// A read behind an unanswered write of its connection goes to the primary.
        ReadBehindWrite,
        /// A write waits for its connection's reads at replicas.
        WriteAfterReads,
        /// A replica is fresh as of its question, not as of the answer.
        FreshAsOfQuestion,
        /// A replica is fresh only once it has the group that the answer names.
        ApplyBeforeFresh,
        /// A primary names its last group only under its lease.
        AnswerUnderLease,
        /// In the layout `single`, the answer waits for every number that was drawn before the question.
        AnswerInOrder,
    ];

    /// The rules of recovery from journals, which have a simulation of their own.
    pub const OF_RECOVERY = [
        /// A found replica counts only if its shard has not begun empty since.
        FoundOfSameBirth,
        /// A member with a journal is marked as in sync only once its disk has every durable write.
        JoinAfterDisk,
        /// A member without a journal is marked as in sync only once its memory has every durable write.
        JoinAfterMemory,
        /// Under `appendfsync always`, a member counts for replies only as far as its disk is synced.
        AlwaysCountsDisk,
        /// An orphaned shard continues with a found replica if a node that was in sync has one.
        ReviveFromJournals,
        /// A recovery waits until every node that was in sync has reported or is removed.
        AwaitAllInSync,
        /// A recovery also considers the replicas of all other running nodes.
        AskOtherNodes,
        /// A node syncs its journal before it offers a replica for a recovery.
        SyncBeforeTelling,
        /// A shard begins empty if no node that was in sync has a replica, whatever others have.
        RequireInSyncNode,
        /// A shard does not begin empty while a node that was in sync cannot load its journal.
        AwaitUnloadable,
        /// Such a node leaves its journal in place meanwhile.
        KeepUnloadable,
        /// A revived replica contains the newest replica of the nodes that were in sync.
        ContainBaseline,
        /// A revived shard begins a new epoch.
        ReviveInNewEpoch,
        /// A node that stops writing its journal removes it before it acknowledges more.
        RemoveDeadJournal,
        /// A row is sealed for a change of the layout only once all in-sync members have synced it.
        SyncBeforeSeal,
        /// A journal of the previous layout counts only on the nodes that were in sync at the change.
        OnlyInSyncNodesInherit,
    ];

    /// The rules of the stream in the layout `single`, which have a simulation of their own.
    pub const OF_STREAM = [
        /// A lane numbers its changes before any reply or message of that turn leaves.
        NumberBeforeReplies,
        /// Changes to locked slots enter the stream only when the slots are released.
        HeldSlotsWait,
        /// A command over several lanes draws one number for all of them, while it holds all its locks.
        NumberUnderLocks,
        /// Items enter the stream in the order of their numbers.
        OrderOfNumbers,
        /// A number enters the stream only with all its parts.
        AllParts,
        /// A new primary serves only when all its lanes have applied the whole stream.
        ApplyBeforeServing,
    ];
}
