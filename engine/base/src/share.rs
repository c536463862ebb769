//! This table says how much of `maxmemory` each kind of buffer may take on a node, with all its lanes together. A consumer
//! that reaches its share makes its producer wait. Until then it takes only what it needs, and keys have the rest.

macro_rules! shares {
    ($($(#[$help:meta])* $variant:ident $part:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Share { $($(#[$help])* $variant),* }

        impl Share {
            /// The share is `maxmemory` divided by this.
            pub const fn part(self) -> usize {
                match self { $(Self::$variant => $part),* }
            }
        }

        const _: () = assert!(0 $(+ WHOLE / $part)* <= WHOLE, "the shares exceed maxmemory");
    };
}

/// A multiple of every part.
const WHOLE: usize = 1 << 16;

shares! {
    /// The least that is left for keys if every other share is used up at once.
    KeysAtLeast 16,
    /// Memory that is kept free, for growth between two measurements and for saves.
    Margin 32,
    /// The input and output of clients, including commands that are still arriving.
    Clients 4,
    /// The buffers into which the kernel receives.
    ReceiveBuffers 32,
    /// The buffers of the links to other nodes.
    Links 32,
    /// The changes that are kept for replicas.
    Backlogs 16,
    /// The writes that origins have not taken yet, unless `outbox-max` is set.
    Outboxes 8,
    /// The values in the calls of origins, half for writes and half for loads.
    OriginCalls 16,
    /// What other regions must learn of removed keys, half for evictable keys and half for the others.
    Tombstones 8,
    /// The list of recent writes for other regions.
    RecentWrites 64,
    /// The answers of other regions that have not been merged.
    RegionAnswers 32,
    /// The values on their way to and from the cold files.
    ColdWrites 16,
    ColdFetches 32,
    /// The changes that wait for the disk thread.
    DiskQueue 64,
    /// The changes that are kept while the journal cannot be written.
    StalledJournal 32,
}

impl Share {
    /// The bytes of this share under a limit of so many bytes.
    pub const fn of(self, maxmemory: u64) -> usize {
        maxmemory as usize / self.part()
    }
}
