//! These rules keep stale values, lost writes and repeated tokens out of the cache. The code calls `holds` where it
//! follows a rule, and in a server the answer is always yes. The simulation leaves out one rule at a time and must then
//! find the fault.

ringlane_base::planted_rules! {
    can_be_left_out_if(feature = "testing");
    pub enum Rule {
        /// A stamp contains its shard's epoch, so a new primary does not repeat a stamp that was lost.
        EpochInStamp,
        /// A replica raises its clock to each stamp that it receives.
        StampsRaiseClock,
        /// A full sync begins with the primary's clock.
        SyncBringsClock,
        /// An invalidation is replicated.
        ReplicateInvalidation,
        /// A full sync leaves out invalidated keys.
        SyncSkipsInvalidated,
        /// A tag is invalidated again when values that were checked out during its invalidation return to the store.
        InvalidateAgain,
        /// A primary's leases end when it is demoted.
        DemotionVoidsLeases,
        /// A write voids its key's lease.
        WriteVoidsLease,
        /// A deletion voids its key's lease even if the key does not exist.
        AbsentDeletionVoidsLease,
        /// The value that a lease's holder stores is refused if one of its tags was invalidated after its lease began.
        RecentTagsRefuseFill,
        /// A key has only one load from its origin at a time, even if that load has been voided.
        OneLoadAtATime,
        /// A lease ends when its holder disconnects.
        DepartureEndsLease,
        /// A stale value is hidden only from the holder of its lease.
        OnlyHolderMissesStale,
        /// Client-side caches are told when a key is no longer cached as "not found" (`absent-ttl`).
        ReportEndedAbsence,
        /// Locks and outboxes are not evicted.
        NeverEvictKept,
        /// A miss checks the outbox before it asks the origin.
        OutboxBeforeOrigin,
        /// A delivery to an origin removes only the delivered write from the outbox, and not a newer one of the same
        /// key.
        ClearSameStamp,
        /// A hot copy is revoked when its key is written.
        RevokeAtWrite,
        /// A hot copy is revoked when its key is evicted.
        RevokeAtEviction,
        /// A hot copy is revoked when its key is invalidated by a tag.
        RevokeAtTag,
        /// A hot copy is revoked when its key's slot is locked.
        RevokeAtLock,
    }
}
