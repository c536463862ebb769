//! This module finds the keys that a sequence of effects only overwrites with strings or removes. The last effect on such
//! a key says all about it, so a snapshot needs to replay only the effects on the other keys.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{Database, Due, Now};
use ringlane_entries::eviction::FRESH;
use ringlane_values::types::member_hash;

use super::whole::reader_ahead;
use crate::{DATABASES_MAX, Effect, KeyState, Name, Value};

#[derive(Clone, Copy)]
enum State<'a> {
    Written {
        value: Value<'a>,
        expiry: Option<Due>,
        eviction_bits: Option<u8>,
    },
    Removed,
    /// Some effect on the key needs a store.
    Replayed,
}

/// The state of each key after the effects that were noted, beginning with an empty store.
#[derive(Default)]
pub struct PlainStrings<'a> {
    keys: Vec<(Name<'a>, State<'a>)>,
    /// The position of each key in `keys`.
    index: HashTable<u32>,
    has_others: bool,
    /// A flush or a swap concerns every key, so all are replayed.
    replays_all: bool,
}

impl<'a> PlainStrings<'a> {
    pub fn with_capacity(keys: usize) -> Self {
        Self {
            keys: Vec::with_capacity(keys),
            index: HashTable::with_capacity(keys),
            ..Self::default()
        }
    }

    /// The number of keys of any kind that were noted.
    pub fn noted_keys(&self) -> usize {
        self.keys.len()
    }

    /// The memory that it uses.
    pub fn bytes(&self) -> usize {
        self.keys.capacity() * size_of::<(Name<'_>, State<'_>)>() + self.index.allocation_size()
    }

    /// Takes the next effects, with `ahead_ms` as for `Store::replay_encoded`.
    pub fn note(&mut self, effects: &'a [u8], ahead_ms: i64) -> Result<(), Malformed> {
        let (mut reader, mut usage) = (reader_ahead(effects, ahead_ms), None);
        while !reader.is_empty() {
            let eviction_bits = usage.take();
            match Effect::read(&mut reader)? {
                Effect::Usage { bits } => usage = Some(bits),
                Effect::Text { key, text, expiry } => {
                    self.set(
                        key,
                        State::Written { value: Value::Text(text), expiry, eviction_bits },
                    );
                }
                Effect::Integer { key, integer, expiry } => {
                    self.set(
                        key,
                        State::Written { value: Value::Integer(integer), expiry, eviction_bits },
                    );
                }
                Effect::Remove { key, .. } => self.set(key, State::Removed),
                Effect::Spill { .. } => {}
                other => self.note_other(&other),
            }
        }
        Ok(())
    }

    fn note_other(&mut self, effect: &Effect<'a>) {
        self.has_others = true;
        self.replays_all |= matches!(effect, Effect::Flush { .. } | Effect::Swap { .. });
        if let Effect::Rename { from, key } | Effect::Copy { from, key } = *effect {
            self.set(from, State::Replayed);
            self.set(key, State::Replayed);
        } else if let Some(key) = effect.first_key() {
            self.set(key, State::Replayed);
        }
    }

    #[inline(always)]
    fn set(&mut self, key: Name<'a>, mut new: State<'a>) {
        let Self { keys, index, .. } = self;
        let name = |at: &u32| keys[*at as usize].0;
        match index.entry(hash_of(key), |at| name(at) == key, |at| hash_of(name(at))) {
            Entry::Vacant(place) => {
                place.insert(keys.len() as u32);
                keys.push((key, new));
            }
            Entry::Occupied(place) => {
                let state = &mut keys[*place.get() as usize].1;
                if let (
                    State::Written { eviction_bits: old, .. },
                    State::Written { eviction_bits, .. },
                ) = (*state, &mut new)
                {
                    *eviction_bits = eviction_bits.or(old);
                }
                if !matches!(state, State::Replayed) {
                    *state = new;
                }
            }
        }
    }

    /// Returns those of these effects that a store must replay. All effects must have been noted.
    pub fn others(&self, effects: &[u8]) -> Result<Vec<u8>, Malformed> {
        let (mut reader, mut others, mut start) = (Reader::new(effects), Vec::new(), 0);
        while self.has_others && !reader.is_empty() {
            let effect = Effect::read(&mut reader)?;
            if !matches!(effect, Effect::Usage { .. }) {
                let end = effects.len() - reader.left();
                if self.replays_all || effect.first_key().is_none_or(|key| self.is_replayed(key)) {
                    others.extend_from_slice(&effects[start..end]);
                }
                start = end;
            }
        }
        Ok(others)
    }

    fn is_replayed(&self, key: Name<'_>) -> bool {
        let at = self.index.find(hash_of(key), |at| self.keys[*at as usize].0 == key);
        at.is_none_or(|at| matches!(self.keys[*at as usize].1, State::Replayed))
    }

    /// Visits the plain strings that are alive at `now`, until `visit` fails.
    pub fn visit_live<E>(
        &self,
        now: Now,
        mut visit: impl FnMut(Database, &[u8], Value<'_>, &KeyState) -> Result<(), E>,
    ) -> Result<(), E> {
        for (key, state) in self.keys.iter().take_while(|_| !self.replays_all) {
            if let State::Written { value, expiry, eviction_bits } = *state
                && key.database.0 < DATABASES_MAX
                && !expiry.is_some_and(|at| at.is_due(now))
            {
                // A full sync leaves out the bits of a new key.
                let eviction_bits = eviction_bits.or(Some(FRESH));
                visit(
                    key.database,
                    key.bytes,
                    value,
                    &KeyState { expiry, eviction_bits, metadata: None },
                )?;
            }
        }
        Ok(())
    }
}

#[inline]
fn hash_of(key: Name<'_>) -> u64 {
    member_hash(key.bytes).rotate_left(key.database.0.into())
}
