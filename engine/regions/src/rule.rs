//! These rules make regions converge and keep their keys. The code calls `holds` where it follows one, and in a server the answer is always
//! yes. The simulator, which is built with the feature `planted`, leaves out one at a time and must then find the fault.

ringlane_base::planted_rules! {
    can_be_left_out_if(feature = "planted");
    pub enum Rule {
        /// The other tombstones get more room while a link is syncing. This has a scenario of its own.
        RoomWhileSyncing,
    }
    /// The rules for keys.
    pub const ALL = [
        /// A deletion leaves a tombstone.
        DeleteLeavesTombstone,
        /// It does so even if the key is absent.
        AbsentDeleteLeavesTombstone,
        /// Eviction and expiry leave a tombstone.
        EvictionLeavesTombstone,
        /// That tombstone has the dot of the entry, so an equal value stays in other regions.
        EvictionKeepsDot,
        /// A failover or a restart begins a new incarnation.
        NewIncarnation,
        /// A counter has a cell for each incarnation, not for each region.
        CellForEachIncarnation,
        /// A new stamp is greater than all that the store has received.
        HybridClock,
        /// A scan carries the writes of all regions.
        ScanRelays,
        /// `seen` rises only after the data that it covers has been merged.
        SeenAfterData,
        /// Tombstones and `forgotten` go to replicas and to disk, as `seen` does.
        VectorsWithShard,
        /// A receiver that has not seen what the sender has forgotten is reset.
        Reset,
        /// It then takes over the sender's `forgotten`.
        InheritForgotten,
        /// Values are taken only from a sender that has seen or forgotten all that the receiver has forgotten.
        RefuseOldValues,
        /// A scan restarts if the sender forgets something that the receiver lacks.
        RestartScan,
        /// A new invalidation removes its key, whatever the clocks say.
        InvalidateWithoutClocks,
        /// A receiver that has not seen what a summary covers compares its keys before `seen` rises.
        CompareBeforeSeen,
        /// It keeps the summary, and passes it on.
        KeepSummaries,
        /// Older values that match a summary are taken only from a sender that has seen what it covers.
        RefuseSummarizedValues,
        /// A recent write whose tombstone has been folded is not skipped.
        SendFoldedWrites,
        /// Summaries go to replicas and to disk.
        SummariesWithShard,
        /// A receiver that cannot read summaries is told that their tombstones are forgotten.
        SummariesCountAsForgotten,
        /// A flush is sent ahead of the writes that cover its dot.
        FlushBeforeWrites,
        /// A summary concerns only the classes and databases of its tombstones.
        SummaryHasScope,
        /// A comparison or a reset keeps what the sender holds too.
        KeepCommon,
        /// The tombstones of keys that are never evicted have their own room.
        ProtectedRoom,
    ];
    /// The rules for tags and patterns, which need several lanes to show.
    pub const OF_TARGETS = [
        /// The version of an invalidated tag or pattern is above the clocks of all lanes of its region.
        CollectClocks,
        /// Every lane then raises its clock to that version.
        RaiseClocks,
        /// A lane that becomes a primary later starts above that version too.
        InheritClock,
        /// An invalidation leaves copied values with greater versions alone.
        SpareNewerValues,
        /// A matching value with a lower version is dropped when it arrives.
        DropLateValues,
        /// `seen` covers it only after all lanes have applied it.
        SeenAfterBroadcast,
        /// After a failover or a restart, the lanes are sent the stored ones again.
        BroadcastAgain,
        /// A region that has missed a forgotten one invalidates all keys that travel.
        MissedInvalidatesAll,
        /// Older values are taken only from a sender that has applied the forgotten ones.
        SenderHasInvalidated,
        /// Tags that have no room are folded instead of forgotten, so they cost no key without tags.
        FoldTags,
        /// A region that has missed a folded tag invalidates all keys that travel and have tags.
        MissedInvalidatesTagged,
        /// Older values with tags are taken only from a sender that has applied the folded tags.
        SenderHasFoldedTags,
    ];
}
