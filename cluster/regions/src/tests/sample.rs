//! `tests/data` holds the requests and the answers of one session in each format version, which every later
//! release must understand. If the newest file is missing, `RINGLANE_WRITE=1` records it.

use std::borrow::Cow;
use std::path::Path;
use std::{env, fs};

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Due};
use ringlane_store::types::Hash;
use ringlane_store::{Expiry, Key, NewValue, Removal, Store, Value};

use super::{KEY, Pair};
use crate::format::{Answer, decode};
use crate::{LinkState, Output, SessionId};

type Payloads<'a> = Cow<'a, [&'a [u8]]>;

fn key(store: &Store, name: &'static str) -> Key<'static> {
    store.key(Database(0), name.as_bytes())
}

fn record() -> Vec<u8> {
    let mut pair = Pair::new();
    pair.sender.regions.set_compression(true);
    pair.sender.set(KEY, b"scanned");
    pair.sender.set_with_flags("p:{k}flagged", 7);
    let store = &mut pair.sender.store;
    store.remove(&key(store, "p:{k}deleted"), Removal::Deleted);
    store.set_counted(&key(store, "s:{k}listed"), |_| Ok::<_, ()>(1)).unwrap().unwrap();
    store.end_incarnation(super::shard());
    // This folds the tombstone.
    store.set_region_memory(Some(0));
    pair.sender.step();
    pair.sender.store.set_region_memory(None);
    pair.run_for(200);
    let store = &mut pair.sender.store;
    let expiry = Expiry::At(Due::after(60_000, store.now()));
    store.set(&key(store, "p:{k}number"), NewValue::Integer(7), expiry).unwrap();
    store
        .edit::<Hash, _>(&key(store, "p:{k}hash"), 16, |hash| {
            hash.set_keeping_expiry(b"field", b"value")
        })
        .unwrap();
    store.set_counted(&key(store, "s:{k}"), |_| Ok::<_, ()>(5)).unwrap().unwrap();
    store.flush(Some(Database(1)));
    store.remove(&key(store, "i:{k}"), Removal::Deleted);
    pair.run_for(2000);
    let list = |payloads: &[Vec<u8>]| {
        bytes_of(&payloads.iter().map(Vec::as_slice).collect::<Payloads<'_>>())
    };
    [list(&pair.requests), list(&pair.answers)].concat()
}

#[test]
fn a_session_of_each_format_is_understood_at_both_ends() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-4");
    if env::var_os("RINGLANE_WRITE").is_some() && !path.exists() {
        fs::write(&path, record()).unwrap();
    }
    for name in ["format-1", "format-2", "format-3", "format-4"] {
        let bytes = fs::read(path.with_file_name(name)).unwrap();
        let (requests, answers): (Payloads<'_>, Payloads<'_>) = read_whole(&bytes).unwrap();
        check_requests(&requests);
        check_answers(&answers, (name == "format-4").then_some(7));
    }
}

fn check_requests(requests: &[&[u8]]) {
    let (Pair { mut sender, .. }, mut sent) = (Pair::new(), Vec::new());
    sender.set(KEY, b"asked");
    for request in requests {
        sender.regions.on_pull(SessionId(0), request, sender.now);
        for output in sender.step() {
            let Output::Answer { payload, .. } = output else { panic!("{output:?}") };
            assert!(matches!(decode(&payload, usize::MAX), Ok((Answer::Items(_), _))));
            sent.extend(payload);
        }
    }
    assert!(sent.windows(5).any(|it| it == b"asked"));
}

fn check_answers(answers: &[&[u8]], flags: Option<u32>) {
    let mut pair = Pair::new();
    pair.receiver.set("p:{k}deleted", b"old");
    pair.receiver.set("i:{k}", b"old");
    pair.run_for(10);
    for answer in answers {
        pair.inject_answer(answer.to_vec());
        pair.receiver.step();
    }
    assert_eq!(pair.status().state, LinkState::Up);
    assert_eq!(pair.receiver.flags("p:{k}flagged"), flags);
    assert!(!pair.receiver.has("p:{k}deleted") && !pair.receiver.has("i:{k}"));
    let store = &mut pair.receiver.store;
    assert!(matches!(store.peek(&key(store, KEY)), Some(Value::Text(b"scanned"))));
    assert!(matches!(store.peek(&key(store, "p:{k}hash")), Some(Value::Collection(_))));
    assert!(matches!(store.peek(&key(store, "s:{k}")), Some(Value::Integer(5))));
    let due = store.expiry(&key(store, "p:{k}number")).flatten().unwrap();
    assert!((59_000..=60_000).contains(&due.left_ms(store.now())));
}
