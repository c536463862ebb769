//! This module defines the payloads of `REGION PULL` and of its reply, and the limits that both ends rely on.
//! `docs/region-formats.md` describes them.
//!
//! ```text
//! request: | version 1 | RequestHead | Instruction ... |
//! answer:  | version 1 | 0 | AnswerHead | Item ... |   or   | version 1 | 1 | Ending |
//!          | version 2 | 0 | AnswerHead | length of the items | compressed block ... |
//! ```

use ringlane_base::wire::{Malformed, Reader, Wire, choices, fields};
use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_store::regions::{Allowance, Dot, STATE_BYTES_MAX, VersionVector};
use ringlane_store::{Stamp, Store};

use crate::description::Description;
use crate::output::SessionId;

pub const PLAIN_VERSION: u8 = 1;
/// The version of a compressed answer, and of the first request of a receiver that can read one.
pub const COMPRESSED_VERSION: u8 = 2;
/// The version of the first request of a receiver that can also read listings.
pub const LISTING_VERSION: u8 = 3;
/// The version of the first request of a receiver that can also read values with flags.
pub const FLAGS_VERSION: u8 = 4;
/// The longest request. A longer request or answer, also after decompression, restarts the session.
pub const REQUEST_BYTES_MAX: usize = 128 << 10;
/// An answer has one slice of states, of which the last may have any size.
pub const ANSWER_BYTES_MAX: usize = STATE_BYTES_MAX + (2 << 20);
/// The fewest and the most requests that a receiver keeps unanswered, so that the sender can answer at any time.
pub const CREDIT_MIN: usize = 4;
pub const CREDIT_MAX: usize = 64;
/// The most unanswered requests of a session. Those beyond the credit carry instructions. One more restarts the
/// session.
pub const PULLS_MAX: usize = CREDIT_MAX + 8;
/// The most scans that a session may have asked for at a time. One more restarts the session.
pub const SCANS_MAX: usize = 128;
/// The range of the time for which a sender stays silent.
pub const HEARTBEAT_MS_MIN: u32 = 1000;
pub const HEARTBEAT_MS_MAX: u32 = 32_000;
/// How often each end reports how its `seen` has risen.
pub const REPORT_INTERVAL_MS: u64 = 1000;
/// How soon each end returns to a shard that was locked, paused or being reset.
pub const RETRY_MS: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestHead {
    pub session: SessionId,
    /// The requests of a session count from 0.
    pub number: u64,
}

choices! {
    /// What a receiver tells a sender.
    Instruction<'a> {
        /// Begins the session. All its requests are routed by the shard `route`.
        0 Open { region: &'a [u8], route: Shard }
        /// Asks for the writes of a shard, until `Item::Dropped` ends that.
        1 Subscribe { shard: Shard, seen: VersionVector }
        2 Unsubscribe { shard: Shard }
        /// The entries of the receiver's `seen` that have risen.
        3 Seen { shard: Shard, seen: VersionVector }
        4 Scan { shard: Shard, kind: ScanKind }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanKind {
    /// Sends what the receiver's `seen` does not cover. That is probably nothing, so other scans go first.
    Routine,
    /// Sends the same to a receiver that is known to lack something.
    Missing,
    /// Sends everything, because the receiver has dropped values that its `seen` covers.
    Full,
    /// Sends a listing instead of states.
    Listing,
}

impl ScanKind {
    /// The sender runs the more urgent scans first. A listing completes a scan that has already ended.
    pub fn urgency(self) -> u8 {
        match self {
            Self::Routine => 0,
            Self::Missing | Self::Full => 1,
            Self::Listing => 2,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Items follow.
    Items(AnswerHead),
    Ended(Ending),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnswerHead {
    /// The number of the request.
    pub number: u64,
    pub wall: Millis,
    /// The clock to which the expiries in this answer refer, if they were given as durations.
    pub steady: Millis,
    /// How long the request has waited at the sender.
    pub held_ms: u32,
    /// For how long the sender has had writes that are not sent yet.
    pub backlog_ms: u32,
    /// The next answer follows within this time.
    pub heartbeat_ms: u32,
    pub wants_credit: bool,
    /// The invalidations of tags, classes and patterns that the sender has applied to its values.
    pub invalidated: VersionVector,
}

/// Why a sender has no such session, or no longer has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Something has changed or was lost, and a new session will do.
    Restart,
    Malformed,
    OtherFormatVersion,
}

choices! {
    /// What a sender tells a receiver.
    Item<'a> {
        /// Begins the first answer. `lane` is a random number that identifies the sending lane.
        0 Welcome { lane: u64, description: Description }
        /// The shards that the sending lane is primary of.
        1 Shards { shards: ShardSet }
        2 Dropped { shard: Shard }
        /// The entries of the sender's vectors that have risen. It is the first item about a shard, and precedes all
        /// states that were read after the change.
        3 Vectors { shard: Shard, seen: VersionVector, forgotten: VersionVector }
        /// The states of the keys that an incarnation has written later than `after`, up to `until`.
        4 Writes { shard: Shard, after: Stamp, until: Dot, states: &'a [u8] }
        5 ScanPart { shard: Shard, states: &'a [u8] }
        /// `seen` is the sender's vector at the start of the scan.
        6 ScanEnd { shard: Shard, seen: VersionVector }
        /// The sender may hold states that its `seen` does not cover, which only a scan finds.
        7 Uncovered { shard: Shard }
        /// It precedes `ScanEnd` if the sender has only summaries of some tombstones. `dots` covers those.
        8 Summarized { shard: Shard, dots: VersionVector }
        9 ListingPart { shard: Shard, listing: &'a [u8] }
        /// A whole listing, of the sender's own flushes. It precedes the `Writes` that cover their dots.
        10 Flushes { shard: Shard, listing: &'a [u8] }
    }
}

impl Item<'_> {
    /// The shard to whose subscription the item belongs.
    pub fn subscribed_shard(&self) -> Option<Shard> {
        match self {
            Self::Welcome { .. } | Self::Shards { .. } | Self::Dropped { .. } => None,
            Self::Vectors { shard, .. }
            | Self::Writes { shard, .. }
            | Self::ScanPart { shard, .. }
            | Self::ScanEnd { shard, .. }
            | Self::Summarized { shard, .. }
            | Self::ListingPart { shard, .. }
            | Self::Flushes { shard, .. }
            | Self::Uncovered { shard } => Some(*shard),
        }
    }

    /// The greatest version in the item, apart from those of its states and summaries.
    pub fn newest_version(&self) -> Stamp {
        match self {
            Self::Vectors { seen, forgotten, .. } => seen.newest().max(forgotten.newest()),
            Self::Writes { until, .. } => until.stamp,
            Self::ScanEnd { seen, .. } => seen.newest(),
            Self::Welcome { .. }
            | Self::Shards { .. }
            | Self::Dropped { .. }
            | Self::ScanPart { .. }
            | Self::Summarized { .. }
            | Self::ListingPart { .. }
            | Self::Flushes { .. }
            | Self::Uncovered { .. } => Stamp(0),
        }
    }
}

fields! {
    SessionId { 0 }
    RequestHead { session, number }
    AnswerHead { number, wall, steady, held_ms, backlog_ms, heartbeat_ms, wants_credit, invalidated }
}

choices! {
    ScanKind { 0 Routine 1 Missing 2 Full 3 Listing }
    Answer { 0 Items(head) 1 Ended(ending) }
    Ending { 0 Restart 1 Malformed 2 OtherFormatVersion }
}

/// Builds a payload from its head and its encoded instructions or items.
pub fn encode<'a>(head: &impl Wire<'a>, body: &[u8]) -> Vec<u8> {
    encode_as(PLAIN_VERSION, head, body)
}

pub fn encode_as<'a>(version: u8, head: &impl Wire<'a>, body: &[u8]) -> Vec<u8> {
    let mut payload = Vec::with_capacity(64 + body.len());
    payload.push(version);
    head.write(&mut payload);
    payload.extend_from_slice(body);
    payload
}

/// Splits a payload into its head and a reader of the rest.
pub fn decode<'a, H: Wire<'a>>(
    payload: &'a [u8],
    bytes_max: usize,
) -> Result<(H, Reader<'a>), Malformed> {
    let mut reader = Reader::new(payload);
    match u8::read(&mut reader)? {
        PLAIN_VERSION..=FLAGS_VERSION if payload.len() > bytes_max => Err(Malformed::TooLong),
        PLAIN_VERSION..=FLAGS_VERSION => Ok((H::read(&mut reader)?, reader)),
        other => Err(Malformed::OtherFormatVersion(other)),
    }
}

/// The newest version whose contents all replicas of this store can read.
pub fn newest_version(store: &Store) -> u8 {
    match (store.regions().summarizes(), store.accepts_flags()) {
        (false, _) => COMPRESSED_VERSION,
        (true, false) => LISTING_VERSION,
        (true, true) => FLAGS_VERSION,
    }
}

pub fn has_compressed_version(payload: &[u8]) -> bool {
    payload.first() == Some(&COMPRESSED_VERSION)
}

/// Raises `reported` to `current`, and returns the entries that rose.
pub fn take_changes(reported: &mut VersionVector, current: &VersionVector) -> VersionVector {
    if reported == current {
        return VersionVector::default();
    }
    current.iter().filter(|dot| reported.raise(*dot)).collect()
}

/// Charges for comparing or encoding the vectors of one shard, of which this is one.
pub fn charge(allowance: &mut Allowance, vector: &VersionVector) {
    allowance.units = allowance.units.saturating_sub(2 + vector.len() / 2);
}
