//! A `KeyList` holds the keys that a coordinated command has on one lane. The same list travels with the lock request,
//! the grant and the release, so each key is hashed and copied once.

use std::ops::Range;

use bytes::Bytes;
use ringlane_base::{Database, KeyHash, Slot};
use ringlane_hooks::rule::{self, Rule};
use ringlane_store::{Exported, Key, NewValue};

/// How much of a key's entry the command needs. The last three differ only if its value is cold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// The key is only watched or overwritten.
    Nothing,
    /// The expiry and the metadata are enough.
    Entry,
    /// A script is likely to read the value next.
    ReadAhead,
    Value,
}

/// The data that is sent along with a key.
#[derive(Clone)]
enum Carried {
    Nothing,
    /// The key's entry, which its lane has lent or is getting back.
    Entry(Exported),
    /// The key does not exist after the command.
    Deleted,
    /// The value that overwrites the key, as a range of `KeyList::bytes`.
    Text(Range<u32>),
    Blob(Bytes),
}

/// One key of a list.
pub struct Listed {
    pub slot: Slot,
    pub hash: KeyHash,
    pub need: Need,
    /// True if the command may change the value, which is then checked out and returned whole. Otherwise the value is
    /// shared.
    pub check_out: bool,
    database: Database,
    name: Range<u32>,
    carried: Carried,
}

impl Listed {
    #[inline]
    pub fn has_entry(&self) -> bool {
        matches!(self.carried, Carried::Entry(_))
    }

    /// Sets the entry that travels to the coordinator. None means that the key does not exist.
    #[inline]
    pub fn lend(&mut self, entry: Option<Exported>) {
        self.carried = entry.map_or(Carried::Nothing, Carried::Entry);
    }

    /// Sets the state in which a checked-out key returns. None deletes it.
    #[inline]
    pub fn set_outcome(&mut self, entry: Option<Exported>) {
        self.carried = entry.map_or(Carried::Deleted, Carried::Entry);
    }

    #[inline]
    pub fn take_entry(&mut self) -> Option<Exported> {
        self.take_outcome().flatten()
    }

    /// Takes the key's attached state, if any. `Some(None)` means that the key was deleted.
    #[allow(clippy::option_option, reason = "the inner one is the state, as `give_back` takes it")]
    #[inline]
    pub fn take_outcome(&mut self) -> Option<Option<Exported>> {
        match std::mem::replace(&mut self.carried, Carried::Nothing) {
            Carried::Entry(entry) => Some(Some(entry)),
            Carried::Deleted => Some(None),
            other @ (Carried::Nothing | Carried::Text(_) | Carried::Blob(_)) => {
                self.carried = other;
                None
            }
        }
    }

    #[inline]
    fn key<'a>(&self, bytes: &'a [u8]) -> Key<'a> {
        let Self { slot, hash, database, .. } = *self;
        Key { bytes: part(bytes, &self.name), slot, hash, database }
    }
}

#[derive(Default)]
pub struct KeyList {
    keys: Vec<Listed>,
    /// The key names, and any short values to be written to those keys.
    bytes: Vec<u8>,
}

impl KeyList {
    #[inline]
    pub fn with_capacity(keys: usize, bytes: usize) -> Self {
        Self { keys: Vec::with_capacity(keys), bytes: Vec::with_capacity(bytes) }
    }

    pub fn push(&mut self, key: &Key<'_>, need: Need, check_out: bool) -> &mut Listed {
        let (Key { slot, hash, database, .. }, name) = (*key, self.copy(key.bytes));
        let carried = Carried::Nothing;
        self.keys.push(Listed { slot, hash, need, check_out, database, name, carried });
        self.keys.last_mut().expect("it has just been pushed")
    }

    /// Adds a key with the value that overwrites it. If `blob` is given, it is shared instead of copying `value`.
    pub fn push_pair(&mut self, key: &Key<'_>, value: &[u8], blob: Option<&Bytes>) {
        let carried = match blob {
            Some(blob) => Carried::Blob(blob.clone()),
            None => Carried::Text(self.copy(value)),
        };
        self.push(key, Need::Nothing, false).carried = carried;
    }

    #[inline]
    fn copy(&mut self, bytes: &[u8]) -> Range<u32> {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len() as u32
    }

    /// Sorts the keys by slot, and merges the repetitions of a key whose entry is needed. Several values for one key
    /// (`push_pair`) keep their order.
    pub fn sort(&mut self) {
        let Self { keys, bytes } = self;
        if keys.len() < 2 {
            return;
        }
        let identity = |it: &Listed| {
            (it.slot, it.hash.0, it.need == Need::Nothing, it.database, part(bytes, &it.name))
        };
        keys.sort_by(|one, other| identity(one).cmp(&identity(other)));
        keys.dedup_by(|again, first| {
            let is_same = first.need != Need::Nothing && identity(again) == identity(first);
            if is_same {
                first.check_out |= again.check_out;
                first.need = first.need.max(again.need);
            }
            is_same
        });
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[inline]
    pub fn listed(&self) -> &[Listed] {
        &self.keys
    }

    /// The keys of each slot of a sorted list.
    #[inline]
    pub fn by_slot(&self) -> impl Iterator<Item = (Slot, &[Listed])> {
        self.keys.chunk_by(|one, next| one.slot == next.slot).map(|keys| (keys[0].slot, keys))
    }

    /// The slots of a sorted list, ascending.
    #[inline]
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        self.by_slot().map(|(slot, _)| slot)
    }

    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (Key<'_>, &Listed)> {
        self.keys.iter().map(|listed| (listed.key(&self.bytes), listed))
    }

    #[inline]
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Key<'_>, &mut Listed)> {
        let Self { keys, bytes } = self;
        let bytes = &bytes[..];
        keys.iter_mut().map(move |listed| (listed.key(bytes), listed))
    }

    /// The keys that are overwritten, with their values.
    #[inline]
    pub fn pairs(&self) -> impl Iterator<Item = (Key<'_>, NewValue<'_>)> {
        self.iter().filter_map(|(key, listed)| match &listed.carried {
            Carried::Text(range) => Some((key, NewValue::Text(part(&self.bytes, range)))),
            Carried::Blob(blob) => Some((key, NewValue::Blob(blob))),
            Carried::Nothing | Carried::Entry(_) | Carried::Deleted => None,
        })
    }

    /// Moves the entries into a new list with the same keys, for returning them unchanged. This list can then be reused
    /// for another request.
    #[must_use]
    pub fn split_off_entries(&mut self) -> Self {
        let mut back = Self::with_capacity(self.len(), 0);
        for (key, listed) in self.iter_mut() {
            let entry = listed.take_entry();
            if !rule::holds(Rule::ReadAgain) && entry.is_some() {
                listed.lend(entry.clone());
            }
            back.push(&key, listed.need, listed.check_out).lend(entry);
        }
        back
    }
}

#[inline]
fn part<'a>(bytes: &'a [u8], range: &Range<u32>) -> &'a [u8] {
    &bytes[range.start as usize..range.end as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All keys have the same slot and hash.
    fn key(bytes: &[u8]) -> Key<'_> {
        Key { bytes, slot: Slot::of(b"a"), hash: KeyHash(7), database: Database(0) }
    }

    #[test]
    fn repeated_keys_are_merged_even_if_others_have_their_hash() {
        let mut list = KeyList::default();
        list.push(&key(b""), Need::Value, false);
        list.push(&key(b"b"), Need::Entry, false);
        list.push(&key(b""), Need::Nothing, false);
        list.push(&key(b""), Need::Entry, true);
        list.sort();
        let found: Vec<_> =
            list.iter().map(|(key, it)| (key.bytes, it.need, it.check_out)).collect();
        let (empty, b) = (&b""[..], &b"b"[..]);
        assert_eq!(
            found,
            [(empty, Need::Value, true), (b, Need::Entry, false), (empty, Need::Nothing, false)]
        );
        assert_eq!(list.slots().count(), 1);
    }

    #[test]
    fn pairs_for_one_key_keep_their_order() {
        let mut list = KeyList::default();
        for (name, value) in [(b"b", b"1"), (b"a", b"2"), (b"b", b"3")] {
            list.push_pair(&key(name), value, None);
        }
        list.sort();
        let values = list.pairs().map(|(_, value)| match value {
            NewValue::Text(text) => text[0],
            other => panic!("{other:?} is no text"),
        });
        assert_eq!(values.collect::<Vec<_>>(), b"213");
    }
}
