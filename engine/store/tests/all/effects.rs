//! These tests check that effects describe every change, also when memory is short, when values are checked out, and
//! when a replica's clock is ahead.

use ringlane_base::{Database, Due, HashSeed, Millis, Now, SLOT_COUNT};
use ringlane_store::types::{
    Changes, End, Hash, List, ListChange, ListView, StreamChange, StreamId,
};
use ringlane_store::{
    Budget, Detail, Effect, Effects, Expiry, Exported, Key, Limits, Listener, Misfit, NewValue,
    Options, OutOfMemory, OwnedValue, Policy, Removal, Store, TypeName,
};

const DATABASE: Database = Database(0);

fn store() -> Store {
    let slots = 0..SLOT_COUNT as u16;
    let mut store =
        Store::new(Options { hash_seed: HashSeed(7), random_seed: 7, databases: 1, slots });
    store.begin_turn(Now::both(Millis(1000)));
    store.listen(Listener::Replicas, Detail::Changes);
    store
}

fn limit(store: &mut Store, bytes_max: usize, policy: Policy) {
    store.set_limits(Limits { bytes_max: Some(bytes_max), entries_max: None, policy });
}

fn repeat(store: &mut Store, replica: &mut Store) -> Effects {
    let said = store.take_effects();
    said.iter().for_each(|effect| replica.apply(&effect).unwrap());
    said
}

/// A command that ran elsewhere has set the key: value and effect come back.
fn give_back(store: &mut Store, key: &Key<'_>, text: &[u8], expiry: Option<Due>) {
    let value = OwnedValue::Text(text.into());
    store.give_back(key, Some(Exported { value, expiry, metadata: None }));
    let mut effects = Effects::default();
    effects.push(&Effect::Text { key: (*key).into(), text, expiry });
    store.record_effects(&effects);
    store.unpin(key.slot);
}

fn fields(store: &mut Store, key: &Key<'_>) -> Option<Vec<Vec<u8>>> {
    let mut fields: Vec<_> = store
        .peek_collection::<Hash>(key)
        .unwrap()?
        .iter()
        .map(|(field, _)| field.to_vec())
        .collect();
    fields.sort();
    Some(fields)
}

#[test]
fn evictions_caused_by_giving_back_are_recorded() {
    let (mut store, mut replica) = (store(), store());
    limit(&mut store, 4 << 20, Policy::AllkeysLru);
    for number in 0..30_000 {
        let name = format!("small{number}");
        let key = store.key(DATABASE, name.as_bytes());
        store.set(&key, NewValue::Text(&[b'x'; 60]), Expiry::Never).unwrap();
    }
    repeat(&mut store, &mut replica);
    let before = store.stats().evicted;
    for number in 0..200 {
        let name = format!("large{number}");
        let key = store.key(DATABASE, name.as_bytes());
        store.pin(key.slot);
        give_back(&mut store, &key, &[b'y'; 9000], None);
        repeat(&mut store, &mut replica);
    }
    assert!(store.stats().evicted > before + 1000, "{:?}", store.stats());
    assert_eq!(store.len(DATABASE), replica.len(DATABASE));
}

#[test]
fn a_key_that_expires_while_checked_out_is_recorded_as_removed() {
    let (mut store, mut replica) = (store(), store());
    let key = store.key(DATABASE, b"key");
    store.set(&key, NewValue::Text(b"old"), Expiry::At(Due::at(Millis(2000)))).unwrap();
    store.pin(key.slot);
    let checked_out = store.check_out(&key).unwrap();
    store.begin_turn(Now::both(Millis(3000)));
    give_back(&mut store, &key, b"new", checked_out.expiry);
    for time in (3000..4000).step_by(20) {
        store.begin_turn(Now::both(Millis(time)));
        store.work(Budget { units: 100 });
    }
    let said = repeat(&mut store, &mut replica);
    let last = said.iter().last();
    assert!(matches!(last, Some(Effect::Remove { cause: Removal::Expired, .. })), "{said:?}");
    assert_eq!((store.len(DATABASE), replica.len(DATABASE)), (0, 0));
}

#[test]
fn a_replica_whose_clock_is_ahead_keeps_keys_that_still_change() {
    let (mut store, mut replica) = (store(), store());
    let key = store.key(DATABASE, b"list");
    let push = |store: &mut Store, element: &[u8]| {
        store.edit::<List, _>(&key, 8, |list| list.push(End::Back, element)).unwrap();
    };
    push(&mut store, b"one");
    store.set_expiry(&key, Some(Due::at(Millis(2000))));
    repeat(&mut store, &mut replica);
    store.begin_turn(Now::both(Millis(1995)));
    replica.begin_turn(Now::both(Millis(2005)));
    push(&mut store, b"two");
    store.set_expiry(&key, None);
    repeat(&mut store, &mut replica);
    assert_eq!(replica.view::<List>(&key).unwrap().map(ListView::len), Some(2));
}

/// An edit that needs a page evicts others, never what it has just changed.
#[test]
fn no_edit_evicts_what_it_edits() {
    for seed in 0..600 {
        let (mut store, mut replica) = (store(), store());
        let mut rng = fastrand::Rng::with_seed(seed);
        let names: Vec<String> = (0..rng.usize(1..6)).map(|name| format!("h{name}")).collect();
        for name in &names {
            let key = store.key(DATABASE, name.as_bytes());
            for field in 0..rng.u8(1..30) {
                store.edit::<Hash, _>(&key, 16, |hash| hash.set(&[field], b"value")).unwrap();
            }
        }
        let total = store.memory().total();
        limit(&mut store, total + total / 128 + rng.usize(..60 << 10), Policy::Adaptive);
        for round in 0..40u8 {
            let key = store.key(DATABASE, names[rng.usize(..names.len())].as_bytes());
            let edit = |hash: &mut ringlane_store::Edit<'_, Hash>| hash.set(&[99, round], b"new");
            let edited = store.edit::<Hash, _>(&key, 16, edit);
            repeat(&mut store, &mut replica);
            let here = fields(&mut store, &key);
            assert_eq!(here, fields(&mut replica, &key), "seed {seed}, round {round}");
            assert!(edited.is_err() || here.is_some());
        }
    }
}

#[test]
fn a_string_that_finds_no_room_to_grow_stays_as_it_is() {
    let mut store = store();
    let key = store.key(DATABASE, b"log");
    let text = vec![b'x'; 1 << 20];
    store.set(&key, NewValue::Text(&text), Expiry::Never).unwrap();
    let total = store.memory().total();
    limit(&mut store, total + (256 << 10), Policy::AllkeysLru);
    assert_eq!(store.append(&key, &text[..512 << 10]), Err(OutOfMemory));
    assert_eq!(store.peek(&key).and_then(|value| value.text_len()), Some(text.len()));
}

#[test]
fn what_does_not_fit_is_refused_and_does_no_harm() {
    let mut store = store();
    let list = store.key(DATABASE, b"list");
    store.edit::<List, _>(&list, 8, |list| list.push(End::Back, b"one")).unwrap();
    let id = StreamId { ms: 1, seq: 1 };
    let [mut pops, mut removes, mut deletes] = [(); 3].map(|()| Changes::default());
    pops.push(&ListChange::Pop { end: End::Front, count: 2 });
    removes.push(&ListChange::Remove { index: u64::MAX, count: 1 });
    deletes.push(&StreamChange::Delete { id });
    let (key, none) = (list.into(), store.key(DATABASE, b"none").into());
    let unfit = [
        Effect::Edit { key, type_name: TypeName::List, changes: pops.reader() },
        Effect::Edit { key, type_name: TypeName::List, changes: removes.reader() },
        Effect::Edit { key, type_name: TypeName::Stream, changes: deletes.reader() },
        Effect::Edit { key, type_name: TypeName::String, changes: deletes.reader() },
        Effect::Patch { key, offset: 0, bytes: b"text" },
        Effect::Patch { key: none, offset: u64::MAX, bytes: b"text" },
        Effect::Expire { key: none, expiry: None },
        Effect::Rename { from: none, key },
        Effect::Touch { key },
        Effect::Remove { key: store.key(Database(9), b"a").into(), cause: Removal::Deleted },
        Effect::Flush { database: Some(Database(9)) },
    ];
    for effect in unfit {
        assert_eq!(store.apply(&effect), Err(Misfit::Differs), "{effect:?}");
        assert_eq!(store.view::<List>(&list).unwrap().map(ListView::len), Some(1));
    }
    let garbled = Effect::Edit { key, type_name: TypeName::List, changes: deletes.reader() };
    assert_eq!(store.apply(&garbled), Err(Misfit::Malformed));
}

#[test]
fn a_log_of_keys_is_deduplicated() {
    let mut store = store();
    store.listen(Listener::Replicas, Detail::Nothing);
    store.listen(Listener::Waiters, Detail::Keys);
    let keys = [&b"a"[..], b"b", b"gone"].map(|name| store.key(DATABASE, name));
    for number in 0..100_000 {
        for key in &keys {
            store.set(key, NewValue::Integer(number), Expiry::Never).unwrap();
        }
    }
    assert!(store.remove(&keys[2], Removal::Deleted));
    let said: Vec<Effect<'_>> = store.unread_effects(Listener::Waiters).collect();
    assert!(said.len() < 20_000, "{}", said.len());
    let last =
        |name: &[u8]| said.iter().rev().find(|effect| effect.keys().any(|it| it.bytes == name));
    assert!(matches!(last(b"a"), Some(Effect::Touch { .. })));
    assert!(matches!(last(b"gone"), Some(Effect::Remove { .. })));
}
