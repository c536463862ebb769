//! These helpers drive stores as their lanes and the trainer thread would.

mod limits;
mod long;
mod model;
mod training;

use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;
use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{Database, Now};

use crate::tests::small_store;
use crate::{
    Budget, Class, Classes, Dictionaries, Effect, Expiry, FetchFor, FetchTicket, GROUP_HEAD_BYTES,
    Key, NewValue, Store, SyncId, SyncProgress, Value,
};

const SLICE: Budget = Budget { units: 400 };

/// Each line is what follows `CLASS SET`.
fn classes(lines: &[impl AsRef<str>]) -> Classes {
    let parse = |line: &str| Class::parse(&line.split(' ').collect::<Vec<_>>()).unwrap();
    lines.iter().fold(Classes::default(), |all, line| all.with(parse(line.as_ref())).unwrap())
}

fn lane_of(dictionaries: &Arc<Dictionaries>) -> Store {
    let mut store = small_store();
    store.enable_compression(Arc::clone(dictionaries));
    store.set_classes(&classes(&["a a: compression yes"]));
    store
}

fn lane() -> Store {
    lane_of(&Arc::new(Dictionaries::new(1)))
}

fn dictionaries(store: &Store) -> Arc<Dictionaries> {
    store.compression.dictionaries().unwrap()
}

/// A value of which seven eighths are the same for all of its kind. Kind 0 is random.
fn value(kind: u64, number: u64, bytes: usize) -> Vec<u8> {
    let (mut common, mut text) = ([0; 256], vec![0; bytes]);
    Rng::with_seed(u64::MAX - kind).fill(&mut common);
    Rng::with_seed(number).fill(&mut text);
    for (chunk, common) in text.chunks_mut(64).zip(common.chunks(64).cycle()).filter(|_| kind > 0) {
        let length = chunk.len().min(56);
        chunk[..length].copy_from_slice(&common[..length]);
    }
    text
}

fn key<'a>(store: &Store, name: &'a str) -> Key<'a> {
    store.key(Database(0), name.as_bytes())
}

fn set(store: &mut Store, name: &str, text: &[u8]) {
    store.set(&key(store, name), NewValue::Text(text), Expiry::Never).unwrap();
}

/// Waits until a key's value is readable.
fn fetch(store: &mut Store, name: &str) -> FetchTicket {
    let ticket = store.open_ticket(FetchFor::Client);
    if store.has_values_to_fetch() {
        store.fetch(&ticket, &key(store, name));
    }
    while !store.cold().is_fetched(&ticket) {
        assert!(store.has_decompression_work());
        store.decompress_fetched();
    }
    ticket
}

fn get(store: &mut Store, name: &str) -> Option<Vec<u8>> {
    let ticket = fetch(store, name);
    let text = store.get(&key(store, name)).map(|value| match value {
        Value::Text(text) => text.to_vec(),
        Value::Blob(blob) => blob.to_vec(),
        Value::Integer(integer) => integer.to_string().into(),
        Value::Collection(_) => panic!("{name} is no string"),
    });
    store.release_ticket(ticket);
    text
}

fn is_compressed(store: &Store, name: &str) -> bool {
    store.decompression_units(&key(store, name)) > 0
}

/// Sends one part of a full sync and returns its length, or None after the last.
fn copy_part(source: &mut Store, sync: SyncId, target: &mut Store) -> Option<usize> {
    source.decompress_fetched();
    let (progress, group) = source.next_sync_part(sync, 32 << 10);
    let mut reader = Reader::new(&group[GROUP_HEAD_BYTES..]);
    while !reader.is_empty() {
        target.apply(&Effect::read(&mut reader).unwrap()).unwrap();
    }
    if progress == SyncProgress::All {
        source.end_sync(sync);
    }
    (progress != SyncProgress::All).then_some(group.len())
}

/// Ends a turn, trains what is due, and begins the next turn after this time.
fn turn(store: &mut Store, ms: u64) {
    if store.end_compression_turn() {
        while dictionaries(store).train_next() {}
    }
    store.begin_turn(Now::both(store.now().steady.plus(ms)));
}

/// Does all the work that is due.
fn settle(store: &mut Store) {
    while store.work(SLICE).more || store.is_compression_turn_due() || store.has_compression_work()
    {
        store.work_on_compression(SLICE);
        turn(store, 0);
    }
}

/// Runs `settle` before and after the wait for a provisional dictionary.
fn wait(store: &mut Store) {
    settle(store);
    turn(store, 1000);
    settle(store);
}

/// Writes values of 256 bytes into the class `a`, one in each turn.
fn fill(store: &mut Store, kind: u64, numbers: Range<u64>) {
    for number in numbers {
        set(store, &format!("a:{number}"), &value(kind, number, 256));
        turn(store, 0);
    }
    settle(store);
}

fn check(store: &mut Store, kind: u64, numbers: Range<u64>) {
    for number in numbers {
        assert_eq!(get(store, &format!("a:{number}")), Some(value(kind, number, 256)));
    }
}

fn trained_lane() -> Store {
    let mut store = lane();
    fill(&mut store, 1, 0..2000);
    store
}

/// The compressed keys, the dictionaries and the trainings.
fn counts(store: &Store) -> (u64, u64, u64) {
    let stats = store.compression().stats();
    (stats.keys, stats.dictionaries, stats.trainings)
}
