//! This module prefetches the memory of several commands before the first one runs. It loads each level (slot, table,
//! entry) for several keys at once, so that their cache misses overlap. It changes nothing, its lookups are only
//! guesses, and it assumes database 0.

use ringlane_base::{Database, KeyHash, Slot};
use ringlane_entries::Entry;
use ringlane_entries::memory::{KEYS_PER_PREFETCH, LOOKUPS_PER_PREFETCH, prefetch_together};
use ringlane_entries::table::hashing::Hashing;
use ringlane_entries::table::slot_table::{PathStage, SlotTable};
use ringlane_values::memory::prefetch;
use ringlane_values::types::{Collection, member_hash, sorted};

use crate::{Key, Store};

/// Where a command will look for a field or member of a large collection.
#[derive(Clone, Copy)]
pub struct Trace<'s> {
    collection: &'s Collection,
    hash: u64,
    /// The member's place in a sorted set, once it has been looked up in the table.
    spot: Option<sorted::LeafRef>,
}

/// Prefetches the field or member that each `Trace` leads to. Small groups are pipelined, each one step behind the
/// previous group.
#[inline]
pub fn follow(traces: &mut [Trace<'_>]) {
    let count = traces.len();
    for round in 1..=count.div_ceil(LOOKUPS_PER_PREFETCH) + 2 {
        let edge = |behind: usize| (round.saturating_sub(behind) * LOOKUPS_PER_PREFETCH).min(count);
        prefetch_together(&traces[edge(1)..edge(0)], Trace::table_lines);
        prefetch_together(&mut traces[edge(2)..edge(1)], Trace::member_lines);
        for trace in &traces[edge(3)..edge(2)] {
            if let (Some(spot), Collection::SortedSet(tree)) = (trace.spot, trace.collection) {
                tree.prefetch_run(spot);
            }
        }
    }
}

impl Trace<'_> {
    /// What a search in the collection's table looks at first.
    #[inline(always)]
    fn table_lines(&self) -> Option<[*const u8; 4]> {
        match self.collection {
            Collection::Hash(table) => Some(table.lines_of(self.hash)),
            Collection::Set(table) => Some(table.lines_of(self.hash)),
            Collection::SortedSet(tree) => Some(tree.lines_of(self.hash)),
            Collection::List(_) | Collection::Stream(_) => None,
        }
    }

    /// The bytes that the table leads to. Those of a sorted set are one step further.
    #[inline(always)]
    fn member_lines(&mut self) -> Option<[*const u8; 2]> {
        match self.collection {
            Collection::Hash(table) => table.hint(self.hash)?.lines(FIELD_BYTES_LIKELY),
            Collection::Set(table) => table.hint(self.hash)?.lines(MEMBER_BYTES_LIKELY),
            Collection::SortedSet(tree) => {
                self.spot = tree.hint(self.hash).copied();
                tree.prefetch_leaf(self.spot?);
                None
            }
            Collection::List(_) | Collection::Stream(_) => None,
        }
    }
}

/// Bytes that are asked for of a field with its value, and of a member.
const FIELD_BYTES_LIKELY: usize = 48;
const MEMBER_BYTES_LIKELY: usize = 16;

/// How many keys ahead an entry is prefetched. If that happens any earlier, the key's three pages have left the
/// first-level TLB again when its command runs.
pub const KEYS_AHEAD: usize = 8;

/// If entries are longer than this on average, the length of each is looked up, so that all of it can be prefetched.
const SHORT_ENTRY_BYTES: usize = 96;

/// How many of a row of keys have had each part of their memory asked for.
#[derive(Clone, Copy, Default)]
pub struct Asked {
    slots: usize,
    ways: [usize; 3],
    tables: usize,
    entries: usize,
}

impl Store {
    /// Goes on to load what a search for each of these keys looks at, one part after the other: the slots' heads, the
    /// places in the tables, the entries. As far as the entries of the first `KEYS_AHEAD`, which come while the caller
    /// adds further keys.
    #[inline]
    pub fn fetch_first<K>(
        &self,
        asked: &mut Asked,
        keys: &[K],
        place: impl Fn(&K) -> (Slot, KeyHash) + Copy,
    ) {
        while keys.len() >= asked.slots + KEYS_PER_PREFETCH && asked.entries < KEYS_AHEAD {
            self.fetch_step(asked, keys, place);
        }
    }

    /// Continues `fetch_first` after the last key was added, up to the entries of the keys for which `is_near` is true.
    #[inline]
    pub fn fetch_near<K>(
        &self,
        asked: &mut Asked,
        keys: &[K],
        place: impl Fn(&K) -> (Slot, KeyHash) + Copy,
        is_near: impl Fn(&K) -> bool,
    ) {
        while keys.get(asked.entries).is_some_and(&is_near) {
            self.fetch_step(asked, keys, place);
        }
    }

    /// Like `fetch_near`, for all remaining keys.
    #[inline]
    pub fn fetch_rest<K>(
        &self,
        asked: &mut Asked,
        keys: &[K],
        place: impl Fn(&K) -> (Slot, KeyHash) + Copy,
    ) {
        self.fetch_near(asked, keys, place, |_| true);
    }

    /// Prefetches all that a search for these keys looks at.
    pub(crate) fn prefetch_keys(&self, places: &[(Slot, KeyHash)]) {
        self.fetch_rest(&mut Asked::default(), places, |place| *place);
    }

    /// Asks for each part of the next few keys whose part before it was asked for by an earlier step.
    #[inline(never)]
    fn fetch_step<K>(&self, asked: &mut Asked, keys: &[K], place: impl Fn(&K) -> (Slot, KeyHash)) {
        let physical = self.database_table().physical(Database(0));
        let place_of = |key: &K| {
            let (slot, hash) = place(key);
            (&self.slots()[self.slot_index(slot)], Hashing::placed(hash, physical))
        };
        let mut ready = keys.len();
        let mut next = |asked: &mut usize| {
            let from = *asked;
            *asked = std::mem::replace(&mut ready, from).clamp(from, from + KEYS_PER_PREFETCH);
            keys[from..*asked].iter().map(place_of)
        };
        for (table, _) in next(&mut asked.slots) {
            prefetch(std::ptr::from_ref(table).cast());
        }
        // Some slot is large enough to have a directory, which must be loaded too.
        if self.wide_bytes() > 0 {
            let steps = [PathStage::Directory, PathStage::Index, PathStage::Segment];
            for (asked, step) in asked.ways.iter_mut().zip(steps) {
                next(asked).for_each(|(table, hash)| table.prefetch_path(hash, step));
            }
        }
        prefetch_together(next(&mut asked.tables), |(table, hash)| {
            Some(table.plain(hash).1.lines_of(hash))
        });
        if self.compression.is_on() {
            // A compressed entry typically has three or four lines, and its class is in the last.
            return prefetch_together(next(&mut asked.entries), |(table, hash)| {
                let [start, _] = self.likely_entry(table, hash)?.lines();
                Some([0, 64, 128, 176].map(|offset| start.wrapping_add(offset)))
            });
        }
        let evictable = self.eviction().queues().evictable();
        if evictable.bytes > evictable.entries * SHORT_ENTRY_BYTES {
            let handles = next(&mut asked.entries)
                .filter_map(|(table, hash)| table.plain(hash).1.likely(hash));
            return handles.for_each(|(_, handle)| self.entries.slab().prefetch_cell(handle));
        }
        prefetch_together(next(&mut asked.entries), |(table, hash)| {
            self.likely_entry(table, hash).map(Entry::lines)
        });
    }

    /// Prefetches the places in the tables for keys that are probably new, and so have no entries.
    pub fn fetch_places(&self, keys: &[Key<'_>]) {
        let table_of = |key: &Key<'_>| &self.slots()[self.slot_index(key.slot)];
        for key in keys {
            prefetch(std::ptr::from_ref(table_of(key)).cast());
        }
        for some in keys.chunks(LOOKUPS_PER_PREFETCH) {
            prefetch_together(some, |key| {
                let hash = Hashing::placed(key.hash, self.database_table().physical(key.database));
                Some(table_of(key).plain(hash).1.lines_of(hash))
            });
        }
    }

    /// The way to a field or member, if the key holds a large collection. Its entry has been asked for.
    #[inline]
    pub fn trace(&self, slot: Slot, hash: KeyHash, member: &[u8]) -> Option<Trace<'_>> {
        let hash = Hashing::placed(hash, self.database_table().physical(Database(0)));
        let collection = self.likely_entry(&self.slots()[self.slot_index(slot)], hash)?.large()?;
        prefetch(std::ptr::from_ref(collection).cast());
        Some(Trace { collection, hash: member_hash(member), spot: None })
    }

    /// The entry that is, as a rule, the key's: the first whose tag matches.
    #[inline(always)]
    fn likely_entry<'s>(&'s self, table: &'s SlotTable, hash: u64) -> Option<Entry<'s>> {
        let (_, handle) = table.plain(hash).1.likely(hash)?;
        Some(Entry::of(self.entries.slab(), handle))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::small_store as store;
    use crate::{Expiry, Key, NewValue};
    use ringlane_values::types::{Hash, Set, SortedSet};

    const MEMBERS: u32 = 1000;

    #[test]
    fn a_trace_comes_to_the_member() {
        let mut store = store();
        let [hash, set, sorted] = [b"h", b"s", b"z"].map(|name| store.key(Database(0), name));
        let members: Vec<String> = (0..MEMBERS).map(|number| format!("member:{number}")).collect();
        for member in members.iter().map(String::as_bytes) {
            store.edit::<Hash, _>(&hash, 1, |hash| hash.set(member, b"value")).expect("it fits");
            store.edit::<Set, _>(&set, 1, |set| set.insert(member)).expect("it fits");
            store.edit::<SortedSet, _>(&sorted, 1, |set| set.put(member, 1.0)).expect("it fits");
        }
        let traces = |key: Key<'_>| -> Vec<Trace<'_>> {
            let trace = |member: &String| store.trace(key.slot, key.hash, member.as_bytes());
            members.iter().map(|member| trace(member).expect("it is large")).collect()
        };
        for key in [hash, set] {
            assert!(traces(key).iter_mut().all(|trace| trace.member_lines().is_some()));
        }
        let mut traces = traces(sorted);
        for count in [0, 1, 7, 8, 9, 64, traces.len()] {
            follow(&mut traces[..count]);
            assert!(traces[..count].iter().all(|trace| trace.spot.is_some()), "{count}");
        }
        let Collection::SortedSet(tree) = traces[0].collection else { panic!("a sorted set") };
        let spots = traces.iter().filter_map(|trace| trace.spot).zip(&members);
        // Now and then another member has the same tag.
        let found = spots.filter(|(spot, member)| tree.holds(*spot, member.as_bytes())).count();
        assert!(found > members.len() / 4 * 3, "{found} of {MEMBERS}");
    }

    #[test]
    fn every_part_of_every_key_is_asked_for_with_directories_and_without() {
        let mut store = store();
        for stored in [10, 5000] {
            let names: Vec<String> = (0..stored).map(|number| format!("{{tag}}{number}")).collect();
            let keys: Vec<_> =
                names.iter().map(|it| store.key(Database(0), it.as_bytes())).collect();
            for key in &keys {
                store.set(key, NewValue::Text(b"text"), Expiry::Never).expect("it fits");
            }
            assert_eq!(store.wide_bytes() > 0, stored > 10);
            for count in 0..stored.min(70) {
                let (mut asked, place) = (Asked::default(), |key: &Key<'_>| (key.slot, key.hash));
                store.fetch_first(&mut asked, &keys[..count / 2], place);
                store.fetch_rest(&mut asked, &keys[..count], place);
                assert_eq!([asked.slots, asked.tables, asked.entries], [count; 3]);
            }
        }
    }

    #[test]
    fn what_is_small_absent_or_no_collection_has_no_trace() {
        let mut store = store();
        let [small, text, absent] = [b"z", b"t", b"a"].map(|name| store.key(Database(0), name));
        store.edit::<SortedSet, _>(&small, 1, |set| set.put(b"member", 1.0)).expect("it fits");
        store.set(&text, NewValue::Text(b"text"), Expiry::Never).expect("it fits");
        for key in [small, text, absent] {
            assert!(store.trace(key.slot, key.hash, b"member").is_none());
        }
    }
}
