//! This check requires that each key of an RDB file is either rejected, or restored as a value that DUMP and RESTORE
//! accept. Keys are read before the file's checksum, so that does not mask other faults.

use std::io::{self, Read};

use ringlane_base::{Database, Millis, Now};
use ringlane_command::dump;
use ringlane_command::dump::file::{Item, Reader, Restorer};
use ringlane_store::{Budget, Removal, Store};

use crate::restore::{STORE, run};

/// Yields one byte at a time, as a slow socket may.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.0).take(1).read(buffer)
    }
}

/// Panics if this file leaves a broken value in a store, or if its items depend on how its bytes arrive.
pub fn check(data: &[u8]) {
    assert_eq!(item_ends(data), item_ends(Trickle(data)));
    STORE.with_borrow_mut(|store| {
        store.begin_turn(Now::both(Millis(1)));
        let names = restore_all(store, data);
        let payloads: Vec<_> = names.iter().map(|name| take(store, name)).collect();
        for payload in payloads.iter().filter(|payload| !payload.is_empty()) {
            run(store, dump::restore, &[b"RESTORE", b"k", b"0", payload]).expect("our own payload");
            take(store, b"k");
        }
        while store.work(Budget { units: 1000 }).more {}
        assert_eq!(store.len(Database(0)), 0);
    });
}

/// Returns where each item ends, and whether the whole file is valid.
fn item_ends(source: impl Read) -> Option<(Vec<u64>, bool)> {
    let (mut reader, mut ends) = (Reader::new(source).ok()?, Vec::new());
    loop {
        match reader.next_item().map(|item| item.is_some()) {
            Ok(true) => ends.push(reader.consumed()),
            end => return Some((ends, end.is_ok())),
        }
    }
}

/// Restores the keys of all databases into the first, and returns their names. As at a start, an error ends the load.
fn restore_all(store: &mut Store, data: &[u8]) -> Vec<Vec<u8>> {
    let (mut restorer, mut names) = (Restorer::default(), Vec::new());
    let Ok(mut reader) = Reader::new(data) else { return names };
    while let Ok(Some(item)) = reader.next_item() {
        let Item::Entry(entry) = item else { continue };
        let key = store.key(Database(0), entry.key);
        if restorer.restore(store, &key, &entry).is_err() {
            store.remove(&key, Removal::Deleted);
            break;
        }
        names.push(entry.key.to_vec());
    }
    names
}

/// Removes a key, and returns its payload, which is empty if the key is absent or due.
fn take(store: &mut Store, name: &[u8]) -> Vec<u8> {
    let payload = run(store, dump::dump, &[b"DUMP", name]).expect("what was restored is dumped");
    let key = store.key(Database(0), name);
    store.remove(&key, Removal::Deleted);
    payload
}
