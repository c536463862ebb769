//! This file finds the keys of a journal that the load has left out, and makes the records that remove them.
//!
//! Without these records the journal could not be continued. Deleting a key that is not in memory changes nothing and is
//! not recorded, so a start with more memory would bring the key back.

use std::collections::{BTreeSet, HashSet};

use ringlane_base::wire::{Reader, Wire, bytes_of};
use ringlane_base::{Database, LaneId, Slot};
use ringlane_disk::Host;
use ringlane_disk::journal::Chain;
use ringlane_journal::Record;
use ringlane_store::{Changed, Effect, Name, Removal, Store, TaskStatus};

use crate::host::Server;

/// The names are looked up once they take this much memory. Each counts for its length and for the overhead.
const NAMES_BYTES_MAX: usize = 4 << 20;
const NAME_OVERHEAD_BYTES: usize = 48;

/// The names that a lane looks up in one turn.
const NAMES_PER_TURN_MAX: usize = 512;

type OwnedName = (Database, Box<[u8]>);

/// Passes encoded records to `write`, which remove every key of the chain that the stores lack. The stores must still be in
/// their loading state. Returns None if the files could not be read again, or the server stops.
pub fn remove(chain: &Chain, server: &Server, write: &mut dyn FnMut(Vec<u8>)) -> Option<()> {
    let mut search = Search { server, write, names: HashSet::new(), bytes: 0 };
    let swapped = search.read(chain, &BTreeSet::new())?;
    // A key of a swapped database may have ended up in any of them.
    if !swapped.is_empty() {
        search.read(chain, &swapped)?;
    }
    Some(())
}

struct Search<'a> {
    server: &'a Server,
    write: &'a mut dyn FnMut(Vec<u8>),
    /// The keys that have been written since the last lookup, and not removed.
    names: HashSet<OwnedName>,
    bytes: usize,
}

impl Search<'_> {
    /// Looks up all keys or, if there are `swapped` databases, their keys in each of them. Returns the swapped databases.
    fn read(&mut self, chain: &Chain, swapped: &BTreeSet<Database>) -> Option<BTreeSet<Database>> {
        let mut found = BTreeSet::new();
        for frame in chain.frames(self.server.now()) {
            let frame = frame.ok()?;
            let mut records = Reader::new(&frame.records);
            while !records.is_empty() {
                let (Record::Changes { effects, .. } | Record::Slice { effects, .. }) =
                    Record::read(&mut records).ok()?
                else {
                    continue;
                };
                let mut effects = Reader::new(effects);
                while !effects.is_empty() {
                    match Effect::read(&mut effects).ok()?.changed() {
                        Changed::Key { key, is_there: true } | Changed::Renamed { key, .. } => {
                            self.note(key, swapped)?;
                        }
                        Changed::Key { key, is_there: false } if swapped.is_empty() => {
                            self.names.remove(&(key.database, key.bytes.into()));
                        }
                        Changed::Swapped(a, b) => found.extend([a, b]),
                        Changed::Key { .. } | Changed::Flushed(_) | Changed::Nothing => {}
                    }
                }
            }
        }
        self.look_up().map(|()| found)
    }

    fn note(&mut self, key: Name<'_>, swapped: &BTreeSet<Database>) -> Option<()> {
        let own = swapped.is_empty().then_some(&key.database);
        let others = swapped.contains(&key.database).then_some(swapped).into_iter().flatten();
        for &database in own.into_iter().chain(others) {
            if self.names.insert((database, key.bytes.into())) {
                self.bytes += key.bytes.len() + NAME_OVERHEAD_BYTES;
            }
        }
        if self.bytes < NAMES_BYTES_MAX { Some(()) } else { self.look_up() }
    }

    fn look_up(&mut self) -> Option<()> {
        let mut batches = vec![Vec::new(); self.server.lanes().into()];
        for name in self.names.drain() {
            batches[self.server.owners().lane_of(Slot::of(&name.1)).index()].push(name);
        }
        self.bytes = 0;
        let (sender, answers) = flume::bounded(batches.len());
        for (lane, mut names) in (0..).map(LaneId).zip(batches) {
            let (sender, mut removals) = (sender.clone(), Vec::new());
            let task = move |store: &mut Store| {
                for (database, bytes) in
                    names.drain(names.len().saturating_sub(NAMES_PER_TURN_MAX)..)
                {
                    let key = store.key(database, &bytes);
                    if !store.exists(&key) {
                        Effect::Remove { key: key.into(), cause: Removal::Evicted }
                            .write(&mut removals);
                    }
                }
                if names.is_empty() {
                    // The search may have ended.
                    let _ = sender.send(std::mem::take(&mut removals));
                }
                TaskStatus::busy_if(!names.is_empty())
            };
            self.server.run(lane, Box::new(task)).ok()?;
        }
        drop(sender);
        for _ in 0..self.server.lanes() {
            let effects = &answers.recv().ok()?;
            if !effects.is_empty() {
                (self.write)(bytes_of(&Record::Changes { lane: None, ahead_ms: 0, effects }));
            }
        }
        Some(())
    }
}
