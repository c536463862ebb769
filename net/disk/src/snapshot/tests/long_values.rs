//! Tests that values of every type survive being saved and loaded in parts, while they change.

use fastrand::Rng;
use ringlane_store::types::{Delivery, Hash, Set, SortedSet, Stream, StreamId, Trim, TrimTo};
use ringlane_store::{Edit, Key};

use super::*;

const NAMES: [&str; 6] = ["{a}list", "{a}hash", "{a}set", "{a}sorted", "{a}stream", "{a}text"];

fn change_list(store: &mut Store, key: &Key<'_>, text: &[u8], random: &mut Rng) {
    let edited = store.edit::<List, _>(key, 0, |list| {
        let (index, end) =
            (random.usize(..=list.view().len()), [End::Front, End::Back][random.usize(..2)]);
        match random.u8(..20) {
            0 => _ = list.pop_with(end, |_| ()),
            1 => _ = list.set(index, text),
            2 => _ = list.insert(index, text),
            3 if index < list.view().len() => _ = list.remove(index, random.usize(1..4)),
            _ => list.push(end, text),
        }
    });
    edited.unwrap();
}

fn change_stream(store: &mut Store, key: &Key<'_>, text: &[u8], random: &mut Rng) {
    let edited = store.edit::<Stream, _>(key, 0, |stream| {
        let last = stream.view().last_id().ms;
        let id = |ms| StreamId { ms, seq: 0 };
        match random.u8(..20) {
            0 if last > 0 => _ = stream.delete(id(random.u64(..=last))),
            1 if last > 0 => {
                let to = TrimTo::Id(id(random.u64(..=last / 4)));
                stream.trim(Trim { to, whole_blocks: false, entries_max: 0 });
            }
            2 if last > 0 => {
                stream.set_group(b"group", id(last), None);
                stream.set_consumer(b"group", b"one", Millis(5), Some(Millis(5)));
                let delivery = Delivery { consumer: b"one", at: Millis(5), count: 1 };
                stream.deliver(b"group", id(last), delivery);
            }
            _ => stream.append(id(last + 1), &[b"field", text]),
        }
    });
    edited.unwrap();
}

/// Changes the value of one type.
fn change_value(store: &mut Store, random: &mut Rng) {
    let kind = random.usize(..NAMES.len());
    let (key, removes) = (store.key(Database(1), NAMES[kind].as_bytes()), random.u8(..8) == 0);
    let text = format!("{:070}", random.u16(..3000)).into_bytes();
    match kind {
        0 => change_list(store, &key, &text, random),
        1 => {
            let expiry = (random.u8(..50) == 0).then_some(Due::after(random.u64(1..999), NOW));
            let edited = store.edit::<Hash, _>(&key, 0, |hash| {
                if removes {
                    hash.remove(&text);
                } else {
                    hash.set(&text, b"value");
                    hash.expire(&text, expiry);
                }
            });
            edited.unwrap();
        }
        2 => {
            let edit = |set: &mut Edit<'_, Set>| {
                if removes { set.remove(&text) } else { set.insert(&text) }
            };
            store.edit(&key, 0, edit).unwrap();
        }
        3 if removes => _ = store.edit::<SortedSet, _>(&key, 0, |it| it.remove(&text)).unwrap(),
        3 => _ = store.edit::<SortedSet, _>(&key, 0, |it| it.put(&text, random.f64())).unwrap(),
        4 => change_stream(store, &key, &text, random),
        _ => _ = store.append(&key, &text).unwrap(),
    }
}

/// What the values consist of, in an order that does not depend on how they were built.
fn elements(store: &mut Store) -> Vec<Vec<String>> {
    let [list, hash, set, sorted, stream, text] =
        NAMES.map(|it| store.key(Database(1), it.as_bytes()));
    let text = match store.peek(&text).unwrap() {
        Value::Text(text) => text.to_vec(),
        Value::Blob(blob) => blob.to_vec(),
        Value::Integer(_) | Value::Collection(_) => panic!("it is a long string"),
    };
    let in_order = |mut all: Vec<String>| {
        all.sort();
        all
    };
    let fields = store.peek_collection::<Hash>(&hash).unwrap().unwrap().fields();
    let fields =
        fields.map(|it| format!("{:?}", (it.field, it.value, it.expiry.map(|at| at.wall(NOW)))));
    let stream = store.peek_collection::<Stream>(&stream).unwrap().unwrap();
    let entries = stream.range(StreamId::MIN, StreamId::MAX);
    let pending = stream.group(b"group").unwrap().pending_range(StreamId::MIN, StreamId::MAX);
    vec![
        vec![text.escape_ascii().to_string()],
        store
            .peek_collection::<List>(&list)
            .unwrap()
            .unwrap()
            .iter()
            .map(|it| format!("{it:?}"))
            .collect(),
        in_order(fields.collect()),
        in_order(
            store
                .peek_collection::<Set>(&set)
                .unwrap()
                .unwrap()
                .iter()
                .map(|it| format!("{it:?}"))
                .collect(),
        ),
        store
            .peek_collection::<SortedSet>(&sorted)
            .unwrap()
            .unwrap()
            .iter()
            .map(|it| format!("{it:?}"))
            .collect(),
        entries.map(|it| format!("{:?} {:?}", it.id, it.fields().collect::<Vec<_>>())).collect(),
        vec![format!("{:?}", (stream.last_id(), stream.entries_added(), stream.max_deleted_id()))],
        pending.map(|it| format!("{:?}", it.0)).collect(),
    ]
}

fn load_in_parts(mut file: &File) -> Store {
    std::io::Seek::rewind(&mut file).unwrap();
    let (mut store, mut reader) = (new_store(), Reader::new(file).unwrap());
    let (mut restorer, mut parts) = (Restorer::default(), 0);
    reader.split_collections(2000);
    while let continues = reader.is_within_entry()
        && let Some(item) = reader.next_item().unwrap()
    {
        let Item::Entry(entry) = item else { continue };
        let key = store.key(Database(entry.database as u8), entry.key);
        parts += usize::from(continues);
        let restore = if continues { Restorer::extend } else { Restorer::restore };
        restore(&mut restorer, &mut store, &key, &entry).unwrap();
    }
    assert!(parts > 20, "{parts}");
    store
}

#[test]
fn long_values_are_saved_and_loaded_in_parts() {
    for seed in 0..6 {
        let (mut store, mut spool, mut random) =
            (new_store(), small_spool(8000), Rng::with_seed(seed));
        (0..8000).for_each(|_| change_value(&mut store, &mut random));
        copy(&mut store, &mut spool, |store| {
            (0..100).for_each(|_| change_value(store, &mut random));
            let name = NAMES[random.usize(..NAMES.len())];
            let [key, other] = [name, "{a}other"].map(|it| store.key(Database(1), it.as_bytes()));
            store.set_expiry(&key, Some(Due::after(random.u64(1..999), NOW)));
            if seed % 2 == 0 && random.u8(..4) == 0 {
                assert!(store.rename(&key, &other).unwrap() && store.rename(&other, &key).unwrap());
            }
        });
        let flavour = if seed % 3 == 0 { Flavour::Valkey } else { Flavour::Redis };
        let (file, expected) = (tempfile::tempfile().unwrap(), elements(&mut store));
        assert_eq!(spool.write(&file, &Options { flavour, ..options() }).unwrap(), 6);
        let states = |store: &Store| -> Vec<_> {
            contents(store, false).into_values().map(|it| it.1).collect()
        };
        for in_parts in [false, true] {
            let mut loaded = if in_parts { load_in_parts(&file) } else { load(&file).0 };
            assert!(elements(&mut loaded) == expected, "seed {seed}");
            assert_eq!(states(&loaded), states(&store));
        }
    }
}

#[test]
fn the_long_values_of_several_lanes_do_not_mix() {
    let element = |number: u32| format!("{number:01000}").into_bytes();
    let lane = |lane: u8| {
        let mut store = new_store();
        let names = b"lt".map(|kind| [kind, lane]);
        let [list, text] = names.each_ref().map(|name| store.key(Database(lane), name));
        for element in (0..2000).map(element) {
            store.edit::<List, _>(&list, 0, |it| it.push(End::Back, &element)).unwrap();
            store.append(&text, &element).unwrap();
        }
        store
    };
    let (stores, file) = ([0, 1, 2].map(lane), tempfile::tempfile().unwrap());
    let expected: Contents = stores.iter().flat_map(|it| contents(it, true)).collect();
    let options = Options { compresses: false, ..options() };
    assert_eq!(write_stores(&Lanes::of(stores), &file, &options).unwrap(), 6);
    assert!(contents(&load(&file).0, true) == expected, "the contents differ");
}
