//! This file fetches the cold values that a lane lends to a command over several lanes. Their slots are locked.
//! A value that the command does not need stays on disk, and a stub is lent in its place.

use ringlane_base::{KeyHash, Slot};
use ringlane_command::HandlerLimits;
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_message::slots::{LockRequest, Release};
use ringlane_store::{Exported, Key, Store};

use crate::cold::hold::{Hold, cold_bytes};

/// The cold values of one grant.
#[derive(Default)]
pub struct ColdGrant {
    pub hold: Hold,
    /// The values exceed `HandlerLimits::cold_bytes_max`, so none is fetched.
    pub is_refused: bool,
}

impl ColdGrant {
    /// Whether any of these keys has to be fetched.
    #[inline]
    pub fn is_needed(store: &mut Store, keys: &KeyList) -> bool {
        store.has_values_to_fetch()
            && keys
                .iter()
                .filter(|(_, it)| it.need > Need::Entry)
                .any(|(key, _)| store.with_hidden_keys(|store| store.fetch_len(&key)).is_some())
    }

    /// Starts the fetches.
    pub fn begin(store: &mut Store, keys: &mut KeyList, limits: HandlerLimits) -> Self {
        let (mut hold, mut bytes) = (Hold::default(), 0);
        for (key, _) in keys.iter().filter(|(_, it)| it.need == Need::Value) {
            bytes += cold_bytes(store, &key);
        }
        let is_refused = bytes > limits.cold_bytes_max;
        for (key, listed) in keys.iter_mut() {
            if is_refused {
                listed.need = listed.need.min(Need::Entry);
            } else if listed.need == Need::Value
                || (listed.need == Need::ReadAhead && hold.may_read_ahead(store))
            {
                hold.add(store, &key);
            }
        }
        Self { hold, is_refused }
    }
}

/// The holds of the values that are lent, each with one of its keys. While a value is held, the store can tell that it
/// has come back unchanged, and leaves it cold. It can be promoted only after its slot has been released.
#[derive(Default)]
pub struct GrantHolds(Vec<((Slot, KeyHash), Hold)>);

impl GrantHolds {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The key whose return, or the release of whose slot, ends the hold for a request. None if it ends at once.
    pub fn key_of(request: &LockRequest) -> Option<(Slot, KeyHash)> {
        let keys = request.keys.listed();
        let first = keys.first().filter(|_| request.claims || !request.slots.is_empty());
        keys.iter().find(|it| it.check_out).or(first).map(|it| (it.slot, it.hash))
    }

    pub fn add(&mut self, key: (Slot, KeyHash), hold: Hold) {
        self.0.push((key, hold));
    }

    /// Takes the holds that a release ends.
    #[inline]
    pub fn take_ended(&mut self, release: &Release) -> Vec<Hold> {
        if self.is_empty() {
            return Vec::new();
        }
        let ended = self.0.extract_if(.., |(key, _)| {
            release.keys.listed().iter().any(|it| (it.slot, it.hash) == *key)
                || release.slots.contains(&key.0)
        });
        ended.map(|(_, hold)| hold).collect()
    }
}

/// Checks out or shares an entry for another store.
pub fn export(store: &mut Store, key: &Key<'_>, check_out: bool, need: Need) -> Option<Exported> {
    if store.has_values_to_fetch()
        && need != Need::Value
        && let Some(stub) = store.export_stub(key)
    {
        Some(stub)
    } else if check_out {
        store.check_out(key)
    } else {
        store.with_hidden_keys(|store| store.export(key))
    }
}
