//! This file fetches the cold values that a lane lends to a command over several lanes. Their slots are locked and pinned.
//! A value that the command does not need stays on disk, and a stub is lent in its place.

use ringlane_base::Slot;
use ringlane_command::HandlerLimits;
use ringlane_store::{Exported, Key, Store};

use crate::cold::hold::{Hold, cold_bytes};
use crate::message::slots::{LockRequest, Need, Release, Wanted};

/// The cold values of one grant.
#[derive(Default)]
pub struct Loan {
    pub hold: Hold,
    /// The values exceed `HandlerLimits::cold_bytes_max`, so none is fetched.
    pub is_refused: bool,
}

impl Loan {
    /// Whether any of these keys needs a loan.
    #[inline]
    pub fn is_needed(store: &mut Store, keys: &[Wanted]) -> bool {
        store.has_cold_values()
            && keys.iter().filter(|it| it.need != Need::Entry).any(|it| {
                let key = store.key(it.named.0, &it.named.1);
                store.with_hidden_keys(|store| store.cold_len(&key)).is_some()
            })
    }

    /// Starts the fetches.
    pub fn begin(store: &mut Store, keys: &mut [Wanted], limits: HandlerLimits) -> Self {
        let (mut hold, mut bytes) = (Hold::default(), 0);
        for wanted in keys.iter().filter(|it| it.need == Need::Value) {
            let key = store.key(wanted.named.0, &wanted.named.1);
            bytes += cold_bytes(store, &key);
        }
        let is_refused = bytes > limits.cold_bytes_max;
        for wanted in keys {
            if is_refused {
                wanted.need = Need::Entry;
            } else if wanted.need == Need::Value
                || (wanted.need == Need::ReadAhead && hold.may_read_ahead(store))
            {
                let key = store.key(wanted.named.0, &wanted.named.1);
                hold.add(store, &key);
            }
        }
        Self { hold, is_refused }
    }
}

/// The holds of the values that are lent, each with one of its slots. While a value is held, the store can tell that it
/// has come back unchanged, and leaves it cold. It can be promoted only after its slot has been released.
#[derive(Default)]
pub struct Loans(Vec<(Slot, Hold)>);

impl Loans {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The slot whose release, or the return of whose values, ends the loan for a request. None if it ends at once.
    pub fn slot_of(request: &LockRequest) -> Option<Slot> {
        let checked_out = request.keys.iter().find(|wanted| wanted.check_out);
        checked_out.map(|wanted| Slot::of(&wanted.named.1)).or(request.slots.first().copied())
    }

    pub fn add(&mut self, slot: Slot, hold: Hold) {
        self.0.push((slot, hold));
    }

    /// Takes the holds that a release ends.
    #[inline]
    pub fn take_ended(&mut self, release: &Release) -> Vec<Hold> {
        if self.is_empty() {
            return Vec::new();
        }
        let returned: Vec<Slot> =
            release.values.iter().map(|(named, _)| Slot::of(&named.1)).collect();
        let ended = self
            .0
            .extract_if(.., |(slot, _)| returned.contains(slot) || release.slots.contains(slot));
        ended.map(|(_, hold)| hold).collect()
    }
}

/// Checks out or shares an entry for another store.
pub fn lend(store: &mut Store, key: &Key<'_>, check_out: bool, need: Need) -> Option<Exported> {
    if store.has_cold_values()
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
