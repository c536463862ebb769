//! These rules keep a client's commands whole and in order, and make invalidations, locks and writes to origins survive a
//! failover. The code calls `holds` where it follows a rule, and in a server the answer is always yes. The simulations in
//! `net/serve` leave out one rule at a time and must then find the fault.

ringlane_base::planted_rules! {
    can_be_left_out_if(feature = "testing");
    pub enum Rule {
        /// A lane runs the blocks of all senders in the order of their sequence numbers.
        LowestNumberFirst,
        /// It stops while a block is announced but missing.
        AwaitAnnouncedBlocks,
        /// The parts of a command for the lane's own keys wait for their number too.
        OwnPartsInOwnBlock,
        /// A local command runs at once only if its connection is owed no reply, ...
        LocalCommandIsOwedNothing,
        /// ... and if the lane has run all numbers that were drawn before its input arrived, and no other in part.
        LocalCommandAwaitsHorizon,
        /// A command that waits for one slot takes its place at all its slots.
        JoinAllQueues,
        /// A command does not claim keys of a slot for which others wait.
        PassNoWaiter,
        /// A command that holds other slots while it waits ends the reservation for a blocked command.
        EndReservation,
        /// A blocked command that uses keys of two slots does not run ahead of the requests for either.
        MoveKeepsOrder,
        /// A woken command joins the queues of its slots, instead of waiting until nobody wants them.
        WokenCommandQueues,
        /// An MGET or EXISTS that has met the script with the permit runs again under claims.
        RepeatRead,
        /// A GET does not share the request of one that came before a write to its key.
        WriteEndsSharing,
        /// A transaction posts its messages before the next command can use its keys.
        PublishWithRelease,
        /// The lane that orders messages puts its own behind the blocks that it has not run.
        PublishInOwnBlock,
        /// Keys expire by one time throughout a transaction or script.
        OneTime,
        /// A block runs at the time of its sequence number.
        TimeOfNumber,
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
        /// A write is sent to its origin only when all in-sync replicas have it.
        DeliveryAwaitsReplicas,
        /// Two commands cannot claim the same key.
        ClaimsExcludeEachOther,
        /// A request waits for a slot with claims.
        RequestsWaitForClaims,
        /// A command that needs a whole slot waits for its claims.
        WholeSlotWaitsForClaims,
        /// Only a few commands claim keys of a slot before it has been free again.
        FewCommandsJoin,
        /// A command that has given way forgets the entries that it had.
        ReadAgain,
        /// A command that waits for a slot of the script with the permit gives back everything if that script has to
        /// wait.
        GiveWayToPermit,
        /// Pairs are written with the release, not with the grant.
        WriteAtRelease,
        /// The pairs of a release are written even if the lane is full.
        ReleaseIsNeverRefused,
        /// A transaction claims the keys that its client watches.
        ClaimWatchedKeys,
        /// A slot stays pinned until its last claim has ended.
        PinUntilLastRelease,
        /// An invalidation is applied to a slot when its last claim has ended.
        InvalidateAtLastRelease,
        /// A full sync or a save copies a slot when its last claim has ended.
        CopyAtLastRelease,
        /// A lane numbers its changes before a grant leaves. The order of a turn's activities ensures this.
        NumberBeforeGrant,
        /// All releases of a command carry one number, which is drawn while it holds all its locks.
        OneTicket,
        /// A coordinated command begins when its connection is owed no reply.
        AwaitEarlierReplies,
        /// The coordinator of a command that overwrites pairs reports them to the clients that track their keys.
        PushesFromPairs,
        /// No expired key is removed for another client while its slot is held.
        ExpiryWaitsForRelease,
        /// A connection with a blocked command closes only when that has been cancelled or answered.
        CancelBeforeClosing,
        /// An origin ignores a write with a lower version than its own. The origin follows this rule, not the server.
        OriginComparesVersions,
        /// One connection at a time may exceed the client budget.
        OldestMayExceedBudget,
        /// A command that does not commute with a deferred request lets that run first.
        DeferredKeepsOrder,
        /// A read that follows a write in its queue does not get an old value.
        OldValueEndsAtWrite,
    }
}
