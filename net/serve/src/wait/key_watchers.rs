//! This module records which keys of this lane are watched and which of them have changed. One reader of the store's
//! log serves all watchers: WATCH, blocked commands and client tracking. It knows no connections and answers no
//! clients; each watcher keeps its own table of clients.
//!
//! The watchers of a key (WATCH, blocked commands and tracking) are notified after the command, transaction or slice of
//! upkeep that changed it.

use std::cell::Cell;

use ringlane_base::Database;
use ringlane_store::types::Segmented;
use ringlane_store::{Changed, Detail, Key, Listener, Name, OwnedKey, Store};

/// The maximum number of pending changes to keys that nobody watches by name, which only a watcher of all keys needs.
/// One `KeyChanged::Many` replaces any further ones.
const UNNAMED_MAX: usize = 1 << 16;

/// The kinds of watchers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watcher {
    /// Transactions that must not run once the key has changed.
    Watch,
    /// Blocked commands, such as BLPOP.
    Blocked,
    /// Clients that use client-side caching.
    Tracked,
}

impl Watcher {
    pub const ALL: [Self; 3] = [Self::Watch, Self::Blocked, Self::Tracked];

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A set of watchers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watchers(u8);

impl Watchers {
    #[inline]
    pub const fn has(self, watcher: Watcher) -> bool {
        self.0 & watcher.bit() != 0
    }

    fn add(&mut self, watcher: Watcher) {
        self.0 |= watcher.bit();
    }

    fn remove(&mut self, watcher: Watcher) {
        self.0 &= !watcher.bit();
    }

    const fn is_none(self) -> bool {
        self.0 == 0
    }
}

/// A change to report to watchers. Changes are reported in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChanged {
    /// The key was written, removed or evicted, has expired, or has a new expiry. For `Watch` and `Blocked`, a flush
    /// also changes each watched key that existed, and SWAPDB each that existed in either database.
    Key { key: OwnedKey, watchers: Watchers },
    /// Whole databases have changed. This is for `Tracked`, and follows the individual changes for `Watch` and
    /// `Blocked`.
    Sweep,
    /// Too many keys have changed to list them. This is for `Tracked`, if it watches all keys.
    Many,
}

/// A key that some watcher is interested in.
struct Wanted {
    key: OwnedKey,
    watchers: Watchers,
    /// The key is among the changes that have not been taken yet.
    noted: Cell<bool>,
    /// Whether the key existed, even if expired, as of the last read of the store's effect log. It is maintained only
    /// for `Watch` and `Blocked`.
    exists: Cell<bool>,
}

impl Wanted {
    fn hash(&self) -> u64 {
        self.key.hash.0
    }
}

/// The watched keys. A million of them can be added and removed without stalling the lane or leaving memory allocated.
#[derive(Default)]
struct Wants(Segmented<Wanted>);

impl Wants {
    fn add(&mut self, watcher: Watcher, key: &Key<'_>, exists: bool) {
        let is_it = |wanted: &Wanted| wanted.key.as_key() == *key;
        let make = || Wanted {
            key: (*key).into(),
            watchers: Watchers::default(),
            noted: Cell::new(false),
            exists: Cell::new(exists),
        };
        let (wanted, _) = self.0.find_or_insert(key.hash.0, is_it, make, Wanted::hash);
        wanted.watchers.add(watcher);
    }

    fn remove(&mut self, watcher: Watcher, key: &Key<'_>) {
        let is_it = |wanted: &Wanted| wanted.key.as_key() == *key;
        let Some(wanted) = self.0.find_mut(key.hash.0, is_it) else { return };
        wanted.watchers.remove(watcher);
        if wanted.watchers.is_none() {
            self.0.remove(key.hash.0, is_it, Wanted::hash);
        }
    }

    #[inline]
    fn find(&self, key: &Key<'_>) -> Option<&Wanted> {
        self.0.find(key.hash.0, |wanted| wanted.key.as_key() == *key)
    }
}

/// The watched keys of a lane and their pending changes. It reads the store's log only while there are watchers.
#[derive(Default)]
pub struct KeyWatchers {
    /// The keys of `Watch` and `Blocked`. A flush iterates over all of them.
    waiting: Wants,
    /// Keys of `Tracked`. There may be a million.
    tracked: Wants,
    /// Watchers of every key.
    all: Watchers,
    changes: Vec<KeyChanged>,
    /// The number of pending changes that concern only the watchers of all keys.
    unnamed: usize,
    pub(super) is_notifying: bool,
    /// The number of `hold` calls without a matching `release`.
    holds: u32,
}

impl KeyWatchers {
    /// Registers `watcher` for changes to the key. It may be called again for the same key, because the watcher itself
    /// knows which clients wait.
    pub fn want(&mut self, store: &mut Store, watcher: Watcher, key: &Key<'_>) {
        self.listen(store);
        match watcher {
            Watcher::Watch | Watcher::Blocked => self.waiting.add(watcher, key, store.exists(key)),
            Watcher::Tracked => self.tracked.add(watcher, key, false),
        }
    }

    /// Unregisters `watcher` from the key. A watcher of all keys is still notified.
    pub fn forget(&mut self, store: &mut Store, watcher: Watcher, key: &Key<'_>) {
        match watcher {
            Watcher::Watch | Watcher::Blocked => self.waiting.remove(watcher, key),
            Watcher::Tracked => self.tracked.remove(watcher, key),
        }
        self.rest(store);
    }

    /// Sets whether `watcher` is notified of changes to every key.
    pub fn want_all(&mut self, store: &mut Store, watcher: Watcher, wanted: bool) {
        if wanted {
            self.listen(store);
            self.all.add(watcher);
        } else {
            self.all.remove(watcher);
            self.rest(store);
        }
    }

    /// Whether some watcher wants the changes of every key.
    pub fn wants_all(&self) -> bool {
        !self.all.is_none()
    }

    fn is_idle(&self) -> bool {
        self.waiting.0.is_empty() && self.tracked.0.is_empty() && self.all.is_none()
    }

    /// Starts listening to the store's log, or catches up with it, so that a new watcher sees no earlier changes.
    fn listen(&mut self, store: &mut Store) {
        if self.is_idle() {
            store.listen(Listener::Waiters, Detail::Keys);
        } else {
            self.read(store);
        }
    }

    fn rest(&mut self, store: &mut Store) {
        if self.is_idle() {
            store.listen(Listener::Waiters, Detail::Nothing);
            self.changes.clear();
        }
    }

    /// Whether any key may have changed since the last `take`.
    #[inline]
    pub fn is_touched(&self, store: &Store) -> bool {
        (store.has_unread_effects(Listener::Waiters) || !self.changes.is_empty()) && self.holds == 0
    }

    /// Until `release`, no watcher is told of changes, so that commands that belong together are
    /// seen whole or not at all.
    pub fn hold(&mut self) {
        self.holds += 1;
    }

    pub fn release(&mut self) {
        self.holds -= 1;
    }

    pub fn is_held(&self) -> bool {
        self.holds > 0
    }

    /// Takes the changes since the last call.
    pub fn take(&mut self, store: &mut Store) -> Vec<KeyChanged> {
        self.read(store);
        let changes = std::mem::take(&mut self.changes);
        self.unnamed = 0;
        for change in &changes {
            let KeyChanged::Key { key, .. } = change else { continue };
            let key = key.as_key();
            let tables = [&self.waiting, &self.tracked];
            for wanted in tables.into_iter().filter_map(|table| table.find(&key)) {
                wanted.noted.set(false);
            }
        }
        changes
    }

    /// Reads the store's log, and notes the changes.
    fn read(&mut self, store: &mut Store) {
        if !store.has_unread_effects(Listener::Waiters) {
            return;
        }
        let key_of = |Name { database, bytes }| store.key(database, bytes);
        for effect in store.unread_effects(Listener::Waiters) {
            match effect.changed() {
                Changed::Key { key, is_there } => self.change(&key_of(key), is_there),
                Changed::Renamed { from, key } => {
                    self.change(&key_of(from), false);
                    self.change(&key_of(key), true);
                }
                Changed::Flushed(database) => self.flushed(database),
                Changed::Swapped(a, b) => self.swapped(store, a, b),
                Changed::Nothing => {}
            }
        }
        store.mark_effects_read(Listener::Waiters);
    }

    /// Invalidates a key in client-side caches, although the store has not changed.
    pub fn change_for_trackers(&mut self, key: OwnedKey) {
        if self.all.has(Watcher::Tracked) || self.tracked.find(&key.as_key()).is_some() {
            self.changes.push(KeyChanged::Key { key, watchers: Watchers(Watcher::Tracked.bit()) });
        }
    }

    /// Records that a key has changed. A key that is watched by name is recorded only once until the next `take`.
    pub(super) fn change(&mut self, key: &Key<'_>, exists: bool) {
        let mut watchers = Watchers::default();
        for table in [&self.waiting, &self.tracked] {
            if table.0.is_empty() {
                continue;
            }
            let Some(wanted) = table.find(key) else { continue };
            wanted.exists.set(exists);
            if !wanted.noted.replace(true) {
                watchers.0 |= wanted.watchers.0;
            }
        }
        if !self.all.is_none() {
            if watchers.is_none() {
                self.unnamed += 1;
                if self.unnamed > UNNAMED_MAX {
                    return self.all_touched();
                }
            }
            watchers.0 |= self.all.0;
        }
        if !watchers.is_none() {
            self.changes.push(KeyChanged::Key { key: (*key).into(), watchers });
        }
    }

    #[cold]
    fn all_touched(&mut self) {
        if self.unnamed == UNNAMED_MAX + 1 {
            self.changes.push(KeyChanged::Many);
        }
    }

    /// Notes the flush of a database, or of all, with the watched keys that existed.
    fn flushed(&mut self, database: Option<Database>) {
        for wanted in &self.waiting.0 {
            if database.is_none_or(|database| database == wanted.key.database) {
                let was_there = wanted.exists.replace(false);
                Self::note(&mut self.changes, wanted, was_there);
            }
        }
        self.changes.push(KeyChanged::Sweep);
    }

    /// Records a swap of two databases, and a change of each watched key that existed in either.
    fn swapped(&mut self, store: &Store, a: Database, b: Database) {
        let mut now_there = Vec::new();
        for wanted in self.waiting.0.iter().filter(|_| a != b) {
            let key = wanted.key.as_key();
            let other = match key.database {
                database if database == a => b,
                database if database == b => a,
                _ => continue,
            };
            // This database now holds the other database's key of the same name. If that key was watched, its record
            // says whether it exists. Otherwise the store is asked, which is accurate unless the key has changed since
            // the swap.
            let other = self.waiting.find(&Key { database: other, ..key });
            let is_there = other.map_or_else(|| store.exists(&key), |other| other.exists.get());
            Self::note(&mut self.changes, wanted, wanted.exists.get() || is_there);
            now_there.push((wanted, is_there));
        }
        for (wanted, exists) in now_there {
            wanted.exists.set(exists);
        }
        self.changes.push(KeyChanged::Sweep);
    }

    fn note(changes: &mut Vec<KeyChanged>, wanted: &Wanted, concerned: bool) {
        if concerned && !wanted.noted.replace(true) {
            changes.push(KeyChanged::Key { key: wanted.key.clone(), watchers: wanted.watchers });
        }
    }

    /// Returns the number of keys of `Watch` and `Blocked` together, and that of `Tracked`.
    #[cfg(test)]
    pub fn counts(&self) -> (usize, usize) {
        (self.waiting.0.len(), self.tracked.0.len())
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, Due, HashSeed, Millis, Now, SLOT_COUNT};
    use ringlane_store::{Budget, Expiry, NewValue, Options, Removal};

    use super::*;

    struct Lane {
        store: Store,
        key_watchers: KeyWatchers,
    }

    impl Lane {
        fn new() -> Self {
            let mut store = Store::new(Options {
                hash_seed: HashSeed(7),
                random_seed: 7,
                databases: 3,
                slots: 0..SLOT_COUNT as u16,
            });
            store.begin_turn(Now::both(Millis(1000)));
            Self { store, key_watchers: KeyWatchers::default() }
        }

        fn want(&mut self, watcher: Watcher, database: u8, name: &str) {
            let key = self.store.key(Database(database), name.as_bytes());
            self.key_watchers.want(&mut self.store, watcher, &key);
        }

        fn forget(&mut self, watcher: Watcher, database: u8, name: &str) {
            let key = self.store.key(Database(database), name.as_bytes());
            self.key_watchers.forget(&mut self.store, watcher, &key);
        }

        fn set(&mut self, database: u8, name: &str, expiry: Expiry) {
            let key = self.store.key(Database(database), name.as_bytes());
            self.store.set(&key, NewValue::Text(b"value"), expiry).expect("there is room");
        }

        fn is_touched(&self) -> bool {
            self.key_watchers.is_touched(&self.store)
        }

        /// Takes the changes, and formats each as the initials of its watchers, the database and the key.
        fn touched(&mut self) -> Vec<String> {
            let name = |change: KeyChanged| match change {
                KeyChanged::Key { key, watchers } => {
                    let letters = Watcher::ALL.into_iter().zip(["w", "b", "t"]);
                    let letters = letters.filter(|(watcher, _)| watchers.has(*watcher));
                    let letters: String = letters.map(|(_, letter)| letter).collect();
                    let name = String::from_utf8_lossy(&key.bytes).into_owned();
                    format!("{letters}:{}{name}", key.database.0)
                }
                KeyChanged::Sweep => "sweep".to_owned(),
                KeyChanged::Many => "many".to_owned(),
            };
            let changes = self.key_watchers.take(&mut self.store);
            let mut names: Vec<String> = changes.into_iter().map(name).collect();
            names.sort();
            names
        }
    }

    #[test]
    fn watchers_are_notified_once_and_only_while_registered() {
        let mut lane = Lane::new();
        lane.set(0, "a", Expiry::Never);
        assert!(!lane.is_touched());
        lane.want(Watcher::Watch, 0, "a");
        lane.want(Watcher::Blocked, 0, "a");
        lane.want(Watcher::Tracked, 0, "a");
        lane.want(Watcher::Tracked, 1, "b");
        for name in ["a", "a", "b", "c"] {
            lane.set(0, name, Expiry::Never);
        }
        assert!(lane.is_touched());
        assert_eq!(lane.touched(), ["wbt:0a"]);
        assert!(!lane.is_touched());

        lane.forget(Watcher::Blocked, 0, "a");
        let key = lane.store.key(Database(0), b"a");
        lane.store.remove(&key, Removal::Deleted);
        lane.set(1, "b", Expiry::Never);
        assert_eq!(lane.touched(), ["t:1b", "wt:0a"]);

        lane.forget(Watcher::Watch, 0, "a");
        lane.forget(Watcher::Tracked, 0, "a");
        lane.forget(Watcher::Tracked, 1, "b");
        lane.set(0, "a", Expiry::Never);
        assert!(!lane.is_touched());
        assert_eq!(lane.key_watchers.counts(), (0, 0));
    }

    #[test]
    fn the_table_grows_in_small_steps_and_frees_its_memory() {
        /// This exceeds the growth step of any segment, but is less than a single table for all keys.
        const STEP_BYTES_MAX: usize = 256 << 10;
        let mut lane = Lane::new();
        let bytes = |lane: &Lane| lane.key_watchers.tracked.0.bytes();
        let empty = bytes(&lane);
        let (mut before, mut step) = (empty, 0);
        for number in 0..100_000 {
            lane.want(Watcher::Tracked, 0, &number.to_string());
            let after = bytes(&lane);
            step = step.max(after.saturating_sub(before));
            before = after;
        }
        assert!(before > 8 * STEP_BYTES_MAX, "{before} bytes");
        assert!(step < STEP_BYTES_MAX, "{step} bytes more at once");
        for number in 0..100_000 {
            lane.forget(Watcher::Tracked, 0, &number.to_string());
        }
        assert_eq!(lane.key_watchers.counts(), (0, 0));
        assert!(bytes(&lane) < empty + 4096, "{} bytes are left", bytes(&lane));
    }

    #[test]
    fn expiry_counts_as_a_change() {
        let mut lane = Lane::new();
        lane.set(0, "lazily", Expiry::At(Due::at(Millis(1500))));
        lane.set(0, "in time", Expiry::At(Due::at(Millis(1500))));
        lane.want(Watcher::Watch, 0, "lazily");
        lane.want(Watcher::Watch, 0, "in time");
        lane.store.begin_turn(Now::both(Millis(2000)));
        let key = lane.store.key(Database(0), b"lazily");
        assert!(lane.store.peek(&key).is_none());
        assert_eq!(lane.touched(), ["w:0lazily"]);
        while lane.store.work(Budget { units: 100 }).more {}
        assert_eq!(lane.touched(), ["w:0in time"]);
    }

    #[test]
    fn flushes_and_swaps_change_only_existing_keys() {
        let mut lane = Lane::new();
        for (database, name) in [(0, "here"), (1, "there"), (2, "away")] {
            lane.set(database, name, Expiry::Never);
        }
        for database in 0..3 {
            for name in ["here", "there", "away", "nowhere"] {
                lane.want(Watcher::Watch, database, name);
            }
        }
        lane.want(Watcher::Tracked, 0, "here");
        lane.store.swap(Database(0), Database(1));
        assert_eq!(lane.touched(), ["sweep", "w:0here", "w:0there", "w:1here", "w:1there"]);
        lane.store.flush(Some(Database(1)));
        assert_eq!(lane.touched(), ["sweep", "w:1here"]);
        lane.store.flush(None);
        assert_eq!(lane.touched(), ["sweep", "w:0there", "w:2away"]);
    }

    #[test]
    fn a_watcher_of_all_keys_gets_each_change_up_to_a_bound() {
        let mut lane = Lane::new();
        lane.key_watchers.want_all(&mut lane.store, Watcher::Tracked, true);
        lane.want(Watcher::Watch, 0, "a");
        lane.set(0, "a", Expiry::Never);
        lane.set(1, "b", Expiry::Never);
        assert_eq!(lane.touched(), ["t:1b", "wt:0a"]);
        for number in 0..UNNAMED_MAX + 2 {
            lane.set(1, &number.to_string(), Expiry::Never);
        }
        let touched = lane.touched();
        assert_eq!((touched.len(), touched[0].as_str()), (UNNAMED_MAX + 1, "many"));
        lane.forget(Watcher::Watch, 0, "a");
        lane.key_watchers.want_all(&mut lane.store, Watcher::Tracked, false);
        lane.set(1, "b", Expiry::Never);
        assert!(!lane.is_touched());
    }
}
