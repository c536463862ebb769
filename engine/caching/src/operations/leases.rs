//! This module takes, fills and ends leases.

use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlane_base::{ClientId, Due, Millis, Shard};
use ringlane_entries::classes::class::{RegionMode, WriteMode};
use ringlane_entries::metadata::{
    Annotations, Intent, Marks, Stamp, UNVERSIONED_PREFIX, plain_tag,
};
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Entries, Expiry, Key, NewValue, OutOfMemory, OwnedKey, Removal};
use ringlane_values::TypeName;

use crate::leases::{Absences, Holder, Lease, State};
use crate::operations::changes::is_stale;
use crate::operations::outbox::look_into_outbox;
use crate::state::Event;
use crate::{Caching, Host, replace_metadata, undelivered};

/// For this long after an origin has failed to load a key, reads get the same error.
const FAILURE_MS: u64 = 1000;

/// What a reader asks for.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTerms {
    pub holder: Holder,
    pub lease_ms: u64,
    /// A value with no more time to live than this is stale. With `u64::MAX`, so is one that never expires.
    pub stale_ms: u64,
    /// The reader takes no lease, because its time is up.
    pub only_looks: bool,
}

/// What a reader finds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The key has a fresh value, or one that is not a string.
    Hit,
    /// The value is stale. The reader that is to refresh it gets a token.
    Stale(Option<Stamp>),
    /// There is no value, and the reader is to compute it.
    Miss(Stamp),
    /// There is no value, and another reader has a lease until this time of the steady clock.
    Busy(Millis),
    /// The value is missing or stale, and the reader's own connection has a lease until this time.
    Own(Millis),
    /// It is known that no value exists.
    Absent,
    /// The origin has just failed for this reason.
    Failed(Arc<str>),
}

/// How a lease ends without a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseEnd {
    GivenUp,
    /// No value exists, and readers are told so for this many milliseconds.
    Absent(u64),
    Failed(Arc<str>),
}

impl Caching {
    fn begin_lease(&mut self, entries: &mut Entries, key: &Key<'_>, terms: LeaseTerms) -> Stamp {
        let (token, suspect_until) =
            (entries.next_stamp(key.slot), self.suspect_until(entries, key, false));
        let (state, end) = (State::Held(terms.holder), entries.now().steady.plus(terms.lease_ms));
        self.leases.insert(Lease { key: (*key).into(), token, state, end, suspect_until });
        self.has_new_token |= terms.holder == Holder::Token;
        let is_load = terms.holder == Holder::Origin;
        if let Some((class, _)) = entries.classes().find(key.bytes) {
            let counts = &mut self.counts[class];
            *(if is_load { &mut counts.loads } else { &mut counts.leases }) += 1;
        }
        self.events.extend(is_load.then(|| Event::Load { key: (*key).into(), token }));
        token
    }

    fn valid_lease(&self, entries: &Entries, key: &Key<'_>) -> Option<&Lease> {
        let leases = &self.leases;
        let lease = leases.get(key).filter(|it| {
            it.end > entries.now().steady
                && it.state != State::Outdated
                && !leases.is_below_floor(it)
        })?;
        let is_invalidated = entries.classes().find(key.bytes).is_some_and(|(_, class)| {
            self.is_invalidated_since(entries, key, class.tag(), lease.token)
                || class
                    .tags_of(key.bytes)
                    .any(|tag| self.is_invalidated_since(entries, key, &tag, lease.token))
        });
        (!is_invalidated).then_some(lease)
    }

    /// The token of the key's lease, unless that has ended.
    pub fn lease_token(&self, entries: &Entries, key: &Key<'_>) -> Option<Stamp> {
        self.valid_lease(entries, key).map(|it| it.token)
    }

    /// Whether any reader has been given a token since the last call.
    pub fn take_new_token(&mut self) -> bool {
        std::mem::take(&mut self.has_new_token)
    }

    /// Lets a lease end `lease_ms` from now. Returns false if it was void.
    pub fn renew_lease(
        &mut self,
        entries: &Entries,
        key: &Key<'_>,
        token: Stamp,
        lease_ms: u64,
    ) -> bool {
        let is_held = self
            .valid_lease(entries, key)
            .is_some_and(|it| it.token == token && it.state == State::Held(Holder::Token));
        if is_held && let Some(lease) = self.leases.remove(token) {
            self.leases.insert(Lease { end: entries.now().steady.plus(lease_ms), ..lease });
        }
        is_held
    }

    /// Whether a plain GET has been told that the key is missing, so that the next SET is taken for its fill.
    #[inline]
    pub fn awaits_plain_fill(&self, entries: &Entries, key: &Key<'_>) -> bool {
        !self.leases.is_empty() && self.plain_lease(entries, key).is_some()
    }

    /// The holder, the token and the end of the key's lease, if a plain GET holds it.
    pub fn plain_lease(
        &self,
        entries: &Entries,
        key: &Key<'_>,
    ) -> Option<(ClientId, Stamp, Millis)> {
        let lease = self.valid_lease(entries, key)?;
        Some((lease.client()?, lease.token, lease.end))
    }

    /// Whether the key counts as absent for this client, because that is to compute its value.
    #[inline]
    pub fn is_leased_to(&self, entries: &Entries, key: &Key<'_>, client: ClientId) -> bool {
        !self.leases.is_empty()
            && client.is_known()
            && self
                .plain_lease(entries, key)
                .is_some_and(|it| it.0 == client || !holds(Rule::OnlyHolderMissesStale))
    }

    /// Ends one lease of these clients, which have left, unless it is newer than `newest`. Returns false if there is none.
    pub fn end_lease_of(
        &mut self,
        entries: &Entries,
        clients: &RangeInclusive<ClientId>,
        newest: Stamp,
    ) -> bool {
        let lease = self.leases.of_clients(clients).find(|it| it.token <= newest);
        let Some(key) = lease.filter(|_| holds(Rule::DepartureEndsLease)).map(|it| it.key.clone())
        else {
            return false;
        };
        self.void_lease_as(entries, &key.as_key(), true);
        self.events.push_back(Event::LeaseEnded(key));
        true
    }

    pub fn has_lease_of(&self, clients: &RangeInclusive<ClientId>) -> bool {
        self.leases.of_clients(clients).next().is_some()
    }

    /// Lets a lease go on without its connection, which speaks for many clients.
    pub fn disown_lease(&mut self, client: ClientId, token: Stamp) {
        let leases = &mut self.leases;
        if leases.of_clients(&(client..=client)).any(|it| it.token == token)
            && let Some(lease) = leases.remove(token)
        {
            let state = State::Held(Holder::PlainClient(ClientId::NOBODY));
            leases.insert(Lease { state, ..lease });
        }
    }

    /// Whether a read of the key would be told that its origin has no value.
    pub fn is_known_absent(&self, entries: &Entries, key: &Key<'_>) -> bool {
        awaits_deletion(entries, key)
            || self.valid_lease(entries, key).is_some_and(|it| it.state == State::Absent)
    }

    /// Notes that a client which uses client-side caching has found no value.
    pub(crate) fn note_tracked_absence(&mut self, entries: &Entries, key: &Key<'_>) {
        if awaits_deletion(entries, key) {
            // Nothing remembers this absence after the delivery, so the client may not either.
            self.leases.note_ended_absence((*key).into());
        } else if self.is_known_absent(entries, key) {
            self.note_absent_tags(entries, key, Absences::Tracked);
        }
    }

    fn note_absent_tags(&mut self, entries: &Entries, key: &Key<'_>, absences: Absences) {
        let leases = &mut self.leases;
        let found = entries.classes().find(key.bytes);
        if let Some((_, class)) = found.filter(|it| it.1.origin.is_some()) {
            leases.note_absent_tag(class.tag(), absences);
            class.tags_of(key.bytes).for_each(|tag| leases.note_absent_tag(&tag, absences));
        }
    }

    #[inline]
    pub fn has_ended_absences(&self) -> bool {
        self.leases.has_ended_absences()
    }

    /// Takes the keys that are no longer known to be absent. Client-side caches must forget them too.
    pub fn take_ended_absences(&mut self) -> Vec<OwnedKey> {
        self.leases.take_ended_absences()
    }

    /// Whether a tag of this key may have been invalidated since the token was issued, here or by another region.
    pub(crate) fn is_invalidated_since(
        &self,
        entries: &Entries,
        key: &Key<'_>,
        tag: &[u8],
        token: Stamp,
    ) -> bool {
        let leases = &self.leases;
        leases.is_invalidated_since(tag, token)
            || (entries.has_regions()
                && entries.region_mode(key.bytes) != RegionMode::Local
                && leases.is_invalidated_since(&[UNVERSIONED_PREFIX, tag].concat(), token))
    }

    /// Takes the key's lease out of the table if it is valid and has this token. That of a load goes even if it is void.
    fn take_lease(&mut self, entries: &Entries, key: &Key<'_>, token: Stamp) -> Option<Lease> {
        let is_valid =
            self.valid_lease(entries, key).is_some_and(|it| matches!(it.state, State::Held(_)));
        self.leases.get(key).filter(|it| it.token == token && (is_valid || it.is_load()))?;
        self.leases.remove(token).filter(|_| is_valid)
    }

    /// Voids the lease of a key that a command has written or deleted.
    pub fn void_lease(&mut self, entries: &Entries, key: &Key<'_>) {
        if self.leases.get(key).is_some() {
            self.void_lease_as(entries, key, entries.exists(key));
        }
    }

    /// Voids a key's lease. `is_filled` means that the holder itself may have ended it, with a plain SET.
    pub(crate) fn void_lease_as(&mut self, entries: &Entries, key: &Key<'_>, is_filled: bool) {
        let suspect_until = self.suspect_until(entries, key, !is_filled);
        let leases = &mut self.leases;
        let Some(lease) = leases.get(key).map(|it| it.token).and_then(|token| leases.remove(token))
        else {
            return;
        };
        if !is_filled && matches!(lease.state, State::Held(_)) {
            self.events.push_back(Event::LeaseEnded(lease.key.clone()));
        }
        if lease.is_load() {
            leases.insert(Lease { state: State::Outdated, ..lease });
        } else if suspect_until > entries.now().steady {
            leases.insert(Lease {
                state: State::Ended,
                end: suspect_until,
                suspect_until,
                ..lease
            });
        }
    }

    /// Until when a plain SET of this key may come from the holder of a void lease. `is_void` voids the current one.
    fn suspect_until(&self, entries: &Entries, key: &Key<'_>, is_void: bool) -> Millis {
        let Some(lease) = self.leases.get(key) else { return Millis(0) };
        let is_suspect =
            lease.client().is_some() && (is_void || self.valid_lease(entries, key).is_none());
        if is_suspect { lease.end.max(lease.suspect_until) } else { lease.suspect_until }
    }

    /// A plain SET names no token. If it may come from the holder of a void lease, its value expires when that lease would.
    pub(crate) fn cap_if_suspect(
        &self,
        entries: &Entries,
        key: &Key<'_>,
        expiry: Option<Due>,
        trailer: &mut Trailer,
    ) -> Option<Due> {
        let Some(lease) = self.leases.get(key) else { return expiry };
        let is_invalidated = |record| {
            self.is_invalidated_since(
                entries,
                key,
                plain_tag(entries.tags().name(record)),
                lease.token,
            )
        };
        let left_ms = self
            .suspect_until(entries, key, trailer.records.iter().copied().any(is_invalidated))
            .since(entries.now().steady);
        if left_ms == 0 {
            return expiry;
        }
        trailer.attributes.sliding_ms = None;
        expiry
            .filter(|at| at.left_ms(entries.now()) <= left_ms)
            .or(Some(Due::after(left_ms, entries.now())))
    }

    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }
}

/// Looks up a key, and takes its lease if its value is missing or stale. This counts no hit or miss.
pub fn lease(store: &mut impl Host, key: &Key<'_>, terms: LeaseTerms) -> Lookup {
    let entry = store.find_live(key).map(|found| store.entry(found));
    if entry.is_some_and(|it| {
        it.header().type_name() != TypeName::String
            || (terms.stale_ms != u64::MAX && !is_stale(store, it, terms.stale_ms))
    }) {
        return Lookup::Hit;
    }
    let is_stale = entry.is_some();
    if holds(Rule::OutboxBeforeOrigin)
        && store.is_primary_of(Shard::of(key.slot))
        && let Some(lookup) = look_into_outbox(store, key, is_stale)
    {
        return lookup;
    }
    // The next load waits for a void one, so that frequent invalidations do not flood the origin.
    let awaited_load = store.caching().leases.get(key).filter(|it| {
        terms.holder == Holder::Origin
            && it.is_load()
            && it.end > store.now().steady
            && holds(Rule::OneLoadAtATime)
    });
    let lease = awaited_load.or_else(|| store.caching().valid_lease(store, key));
    let pending = match lease.map(|lease| (&lease.state, lease.end)) {
        Some((State::Held(holder @ Holder::PlainClient(client)), end))
            if *holder == terms.holder && client.is_known() =>
        {
            return Lookup::Own(end);
        }
        Some((State::Held(_) | State::Outdated, end)) => Lookup::Busy(end),
        Some((State::Absent, _)) => Lookup::Absent,
        Some((State::Failed(reason), _)) if terms.holder == Holder::Origin => {
            Lookup::Failed(Arc::clone(reason))
        }
        _ if terms.only_looks => Lookup::Busy(store.now().steady),
        _ if is_stale => {
            return Lookup::Stale(Some(
                store.with_caching(|caching, entries| caching.begin_lease(entries, key, terms)),
            ));
        }
        _ => {
            return Lookup::Miss(
                store.with_caching(|caching, entries| caching.begin_lease(entries, key, terms)),
            );
        }
    };
    if is_stale { Lookup::Stale(None) } else { pending }
}

fn awaits_deletion(entries: &Entries, key: &Key<'_>) -> bool {
    entries.classes().write_mode(key.database, key.bytes) != WriteMode::No
        && undelivered(entries, key).is_some_and(|write| write.value.is_none())
}

/// Stores the value that was computed under a lease, unless the lease is void. Returns whether it was stored.
///
/// # Errors
/// `OutOfMemory`: the lease was valid, and has ended.
pub fn fill(
    store: &mut impl Host,
    key: &Key<'_>,
    token: Stamp,
    value: NewValue<'_>,
    expiry: Expiry,
    annotations: Annotations<'_>,
) -> Result<bool, OutOfMemory> {
    let is_invalidated = |tag: &&[u8]| store.caching().is_invalidated_since(store, key, tag, token);
    let is_outdated =
        annotations.tags.iter().any(is_invalidated) && holds(Rule::RecentTagsRefuseFill);
    if store.with_caching(|caching, entries| caching.take_lease(entries, key, token)).is_none()
        || is_outdated
    {
        store.caching_mut().events.push_back(Event::LeaseEnded((*key).into()));
        return Ok(false);
    }

    // A fill changes nothing at the source, so the values of other regions stay valid.
    let is_quiet = store.region_mode(key.bytes) == RegionMode::Invalidate;
    let stored = store.quietly_if(is_quiet, |store| {
        store.set_with(key, value, expiry, Intent::Annotated(annotations.for_new_value()))
    });
    if !store.exists(key) {
        store.caching_mut().events.push_back(Event::LeaseEnded((*key).into()));
    }
    stored.map(|()| true)
}

/// Ends a lease without a value. Returns false if it was void.
pub fn end_lease(store: &mut impl Host, key: &Key<'_>, token: Stamp, how: LeaseEnd) -> bool {
    store.caching_mut().events.push_back(Event::LeaseEnded((*key).into()));
    let Some(lease) =
        store.with_caching(|caching, entries| caching.take_lease(entries, key, token))
    else {
        return false;
    };
    let (state, ms) = match how {
        LeaseEnd::GivenUp => return true,
        LeaseEnd::Absent(ms) => {
            let is_quiet = store.region_mode(key.bytes) != RegionMode::Sum;
            store.quietly_if(is_quiet, |store| store.remove(key, Removal::Invalidated));
            let (caching, entries) = store.parts();
            caching.note_absent_tags(entries, key, Absences::Some);
            (State::Absent, ms.max(1))
        }
        LeaseEnd::Failed(reason) => {
            prolong_stale(store, key);
            (State::Failed(reason), FAILURE_MS)
        }
    };
    let end = store.now().steady.plus(ms);
    store.caching_mut().leases.insert(Lease { state, end, ..lease });
    true
}

/// Keeps a stale value until it is as old as its class's `stale-on-error`.
fn prolong_stale(store: &mut impl Host, key: &Key<'_>) {
    let Some(found) = store.find_live(key) else { return };
    let entry = store.entry(found);
    let (Some((_, class)), Some(stamp), Some(expiry)) =
        (store.classes().find(key.bytes), entry.stamp(), entry.expiry())
    else {
        return;
    };
    let left_ms = class.stale_on_error_ms.saturating_sub(store.now().wall.since(stamp.time()));
    if left_ms > expiry.left_ms(store.now()) {
        let mut trailer = entry.trailer();
        trailer.attributes.marks.insert(Marks::STALE);
        replace_metadata(store, key, found, Some(Due::after(left_ms, store.now())), &trailer);
    }
}
