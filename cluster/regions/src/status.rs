//! This module defines what a lane reports about a link, and how the reports of several lanes combine.

use ringlane_base::wire::{Malformed, Reader, Wire, choices, fields, write_text};

/// The longest name or error that is decoded.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// The states are ordered from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkState {
    /// Every shard receives writes as they happen.
    #[default]
    Up,
    /// Some shards wait for a scan or a reset.
    Syncing,
    /// Some shards have no session yet.
    Connecting,
    /// The other region, or a part of it, cannot be reached.
    Down,
    /// The regions disagree about names, classes, the format or the time.
    Refused,
}

impl LinkState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Syncing => "syncing",
            Self::Connecting => "connecting",
            Self::Down => "down",
            Self::Refused => "refused",
        }
    }
}

/// What has happened on a link since it was added or the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    /// The bytes of requests and answers, without those of RESP and TLS.
    pub bytes_received: u64,
    pub bytes_sent: u64,
    /// The values and tombstones that have arrived.
    pub keys_received: u64,
    pub conflicts: u64,
    /// How often a shard was reset here.
    pub resets: u64,
    /// How often the other region has scanned a shard for this one.
    pub scans: u64,
    /// The sessions that ended with an error.
    pub failures: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkStatus {
    pub region: String,
    pub state: LinkState,
    /// What is wrong, in one line whose text stays the same while the cause does.
    pub error: Option<String>,
    /// The age of the oldest write of the other region that may still be missing here.
    pub lag_ms: u64,
    pub round_trip_ms: u64,
    /// How far the other region's clock is ahead.
    pub clock_offset_ms: i64,
    pub sessions: u64,
    /// The shards that this report covers.
    pub shards: u64,
    /// The shards that have no session, or wait for a scan or a reset.
    pub shards_behind: u64,
    /// The shards that have never caught up since their lane became their primary.
    pub shards_unsynced: u64,
    pub counts: LinkCounts,
}

impl LinkStatus {
    /// Whether the first sync has ended.
    pub fn is_synced(&self) -> bool {
        self.shards_unsynced == 0
    }

    /// Adds the report of another lane or node about the same link.
    pub fn merge(&mut self, other: &Self) {
        if other.error.is_some() && (self.error.is_none() || other.state > self.state) {
            self.error.clone_from(&other.error);
        }
        self.state = self.state.max(other.state);
        self.lag_ms = self.lag_ms.max(other.lag_ms);
        self.round_trip_ms = self.round_trip_ms.max(other.round_trip_ms);
        if other.clock_offset_ms.unsigned_abs() > self.clock_offset_ms.unsigned_abs() {
            self.clock_offset_ms = other.clock_offset_ms;
        }
        let (counts, more) = (&mut self.counts, &other.counts);
        for (sum, part) in [
            (&mut self.sessions, other.sessions),
            (&mut self.shards, other.shards),
            (&mut self.shards_behind, other.shards_behind),
            (&mut self.shards_unsynced, other.shards_unsynced),
            (&mut counts.bytes_received, more.bytes_received),
            (&mut counts.bytes_sent, more.bytes_sent),
            (&mut counts.keys_received, more.keys_received),
            (&mut counts.conflicts, more.conflicts),
            (&mut counts.resets, more.resets),
            (&mut counts.scans, more.scans),
            (&mut counts.failures, more.failures),
        ] {
            *sum = sum.saturating_add(part);
        }
    }
}

choices! { LinkState { 0 Up 1 Syncing 2 Connecting 3 Down 4 Refused } }
fields! { LinkCounts { bytes_received, bytes_sent, keys_received, conflicts, resets, scans, failures } }

impl Wire<'_> for LinkStatus {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(&self.region, out);
        self.state.write(out);
        write_text(self.error.as_deref().unwrap_or_default(), out);
        self.lag_ms.write(out);
        self.round_trip_ms.write(out);
        self.clock_offset_ms.write(out);
        self.sessions.write(out);
        self.shards.write(out);
        self.shards_behind.write(out);
        self.shards_unsynced.write(out);
        self.counts.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            region: from.text(TEXT_BYTES_MAX)?,
            state: Wire::read(from)?,
            error: Some(from.text(TEXT_BYTES_MAX)?).filter(|text| !text.is_empty()),
            lag_ms: Wire::read(from)?,
            round_trip_ms: Wire::read(from)?,
            clock_offset_ms: Wire::read(from)?,
            sessions: Wire::read(from)?,
            shards: Wire::read(from)?,
            shards_behind: Wire::read(from)?,
            shards_unsynced: Wire::read(from)?,
            counts: Wire::read(from)?,
        })
    }
}
