//! This module holds the leases of a store. A lease is the right to compute a missing or stale value. Leases are not keys
//! and are not replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlane_base::{ClientId, Database, Millis, SHARD_COUNT, Shard};
use ringlane_entries::metadata::Stamp;
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::{Key, OwnedKey};
use ringlane_values::types::member_hash;

use crate::recent_tags::RecentTags;

/// Beyond either limit, the oldest lease is dropped.
pub const LEASES_MAX: usize = 65_536;
const KEY_BYTES_MAX: usize = 16 << 20;
/// The size of the table of the tags of absent keys.
const ABSENT_TAGS: usize = 16_384;

/// Who computes the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    /// A client that knows the token.
    Token,
    /// A client that has sent a plain GET, and will send a plain SET.
    PlainClient(ClientId),
    Origin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Held(Holder),
    /// The lease of a load is void, but the load is still running.
    Outdated,
    /// The holder has found that no value exists.
    Absent,
    /// The origin has failed for this reason.
    Failed(Arc<str>),
    /// The lease has ended, and only `Lease::suspect_until` matters.
    Ended,
}

#[derive(Debug)]
pub struct Lease {
    pub key: OwnedKey,
    pub token: Stamp,
    pub state: State,
    /// Times are on the steady clock.
    pub end: Millis,
    /// Until then, a plain SET may come from the holder of a lease that was voided.
    pub suspect_until: Millis,
}

impl Lease {
    /// Whether it stands for a load whose answer has not come.
    pub fn is_load(&self) -> bool {
        matches!(self.state, State::Held(Holder::Origin) | State::Outdated)
    }

    /// The connection whose plain GET holds it.
    pub fn client(&self) -> Option<ClientId> {
        if let State::Held(Holder::PlainClient(client)) = self.state { Some(client) } else { None }
    }
}

/// What the invalidation of a tag means for the keys that are known to be absent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Absences {
    #[default]
    None,
    Some,
    /// A client that uses client-side caching has read one of them.
    Tracked,
}

#[derive(Default)]
pub struct Leases {
    by_token: BTreeMap<Stamp, Lease>,
    /// Keys with the same hash share a place.
    by_key: BTreeMap<(u64, Database), Stamp>,
    by_end: BTreeSet<(Millis, Stamp)>,
    by_client: BTreeSet<(ClientId, Stamp)>,
    key_bytes: usize,
    /// The keys whose absence has been forgotten. The lane takes them in every turn.
    ended_absences: Vec<OwnedKey>,
    /// This and the next tables exist only while there are leases.
    recent_tags: RecentTags,
    /// Whether an absent key would have a tag with this hash.
    absent_tags: Vec<Absences>,
    /// In each shard, the leases up to this token are void.
    floors: Vec<Stamp>,
}

impl Leases {
    #[inline]
    pub fn len(&self) -> usize {
        self.by_token.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.by_token.is_empty()
    }

    /// The key's lease, even if it has run out or is void.
    pub fn get(&self, key: &Key<'_>) -> Option<&Lease> {
        self.by_token
            .get(self.by_key.get(&(key.hash.0, key.database))?)
            .filter(|lease| *lease.key.bytes == *key.bytes)
    }

    /// The first lease that is newer than this token.
    pub fn after(&self, token: Stamp) -> Option<&Lease> {
        self.by_token.range(Stamp(token.0 + 1)..).next().map(|(_, lease)| lease)
    }

    /// Adds a lease in place of the key's previous one.
    pub fn insert(&mut self, lease: Lease) {
        let place = (lease.key.hash.0, lease.key.database);
        if let Some(previous) = self.by_key.get(&place) {
            self.remove(*previous);
        }
        while (self.len() >= LEASES_MAX || self.key_bytes + lease.key.bytes.len() > KEY_BYTES_MAX)
            && let Some((oldest, _)) = self.by_token.first_key_value()
        {
            self.remove(*oldest);
        }
        self.key_bytes += lease.key.bytes.len();
        self.by_key.insert(place, lease.token);
        self.by_end.insert((lease.end, lease.token));
        self.by_client.extend(lease.client().map(|client| (client, lease.token)));
        self.by_token.insert(lease.token, lease);
    }

    pub fn remove(&mut self, token: Stamp) -> Option<Lease> {
        let lease = self.by_token.remove(&token)?;
        self.by_key.remove(&(lease.key.hash.0, lease.key.database));
        self.by_end.remove(&(lease.end, token));
        if let Some(client) = lease.client() {
            self.by_client.remove(&(client, token));
        }
        self.key_bytes -= lease.key.bytes.len();
        if lease.state == State::Absent {
            self.note_ended_absence(lease.key.clone());
        }
        Some(lease)
    }

    /// The leases of these clients, even if they have run out or are void.
    pub fn of_clients(&self, clients: &RangeInclusive<ClientId>) -> impl Iterator<Item = &Lease> {
        let range = (*clients.start(), Stamp(0))..=(*clients.end(), Stamp(u64::MAX));
        self.by_client.range(range).map(|(_, token)| &self.by_token[token])
    }

    pub fn note_ended_absence(&mut self, key: OwnedKey) {
        if self.ended_absences.len() < LEASES_MAX && holds(Rule::ReportEndedAbsence) {
            self.ended_absences.push(key);
        }
    }

    #[inline]
    pub fn has_ended_absences(&self) -> bool {
        !self.ended_absences.is_empty()
    }

    pub fn take_ended_absences(&mut self) -> Vec<OwnedKey> {
        std::mem::take(&mut self.ended_absences)
    }

    /// Notes a tag that an absent key would have.
    pub fn note_absent_tag(&mut self, tag: &[u8], absences: Absences) {
        self.absent_tags.resize(ABSENT_TAGS, Absences::None);
        let known = &mut self.absent_tags[member_hash(tag) as usize % ABSENT_TAGS];
        *known = absences.max(*known);
    }

    pub fn absent_tag(&self, tag: &[u8]) -> Absences {
        self.absent_tags.get(member_hash(tag) as usize % ABSENT_TAGS).copied().unwrap_or_default()
    }

    /// Returns and forgets what has been noted of a tag that is being invalidated.
    pub fn take_absent_tag(&mut self, tag: &[u8]) -> Absences {
        let known = self.absent_tags.get_mut(member_hash(tag) as usize % ABSENT_TAGS);
        known.map_or_default(std::mem::take)
    }

    pub fn has_run_out(&self, now: Millis) -> bool {
        self.by_end.first().is_some_and(|(end, _)| *end <= now)
    }

    /// Drops up to `most` leases that have run out, and returns their number.
    pub fn drop_run_out(&mut self, now: Millis, most: usize) -> usize {
        let mut count = 0;
        while count < most
            && self.has_run_out(now)
            && let Some((_, token)) = self.by_end.pop_first()
        {
            self.remove(token);
            count += 1;
        }
        if self.is_empty() {
            (self.recent_tags, self.absent_tags, self.floors) = Default::default();
        }
        count
    }

    /// Notes that a tag is invalidated. `clock` is at least as great as every token so far.
    pub fn note_invalidated(&mut self, tag: &[u8], clock: Stamp) {
        if !self.is_empty() {
            self.recent_tags.note(tag, clock);
        }
    }

    /// Whether the tag may have been invalidated since this token was issued.
    pub fn is_invalidated_since(&self, tag: &[u8], token: Stamp) -> bool {
        self.recent_tags.may_be_invalidated_since(tag, token)
    }

    /// Voids the leases of one shard, or of all.
    pub fn void_all(&mut self, shard: Option<Shard>, clock: Stamp) {
        if !self.is_empty() {
            self.floors.resize(SHARD_COUNT, Stamp(0));
            match shard {
                Some(shard) => self.floors[shard.index()] = clock,
                None => self.floors.fill(clock),
            }
        }
    }

    pub fn is_below_floor(&self, lease: &Lease) -> bool {
        self.floors
            .get(Shard::of(lease.key.slot).index())
            .is_some_and(|floor| *floor >= lease.token)
    }
}
