//! These tests copy a shard under loads that never pause, from a primary and from a store that only replays.

use std::collections::BTreeMap;

use fastrand::Rng;
use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{Database, HashSeed, Millis, Now, Shard, Slot};
use ringlane_entries::effects::PART_BYTES;
use ringlane_values::types::rebuild::{Progress, part};
use ringlane_values::types::{Changes, Delivery, End, Hash, List, Stream, StreamId, Trim, TrimTo};

use super::SyncProgress;
use crate::{
    Detail, Effect, Expiry, GROUP_HEAD_BYTES, Key, Listener, NewValue, Options, Removal, Role,
    Store, TypeName, Value, visit_effects,
};

const PARTS_MAX: usize = 5000;

fn shard() -> Shard {
    Shard::of(Slot::of(b"a"))
}

fn store() -> Store {
    let first = shard().number() * 16;
    Store::new(Options {
        hash_seed: HashSeed(1),
        random_seed: 1,
        databases: 2,
        slots: first..first + 16,
    })
}

fn key(name: &str) -> Key<'_> {
    let (bytes, database) = (name.as_bytes(), Database(0));
    Key {
        bytes,
        slot: Slot::of(bytes),
        hash: ringlane_base::KeyHash::of(HashSeed(1), bytes),
        database,
    }
}

fn contents(store: &Store) -> BTreeMap<(Database, Vec<u8>), Vec<u8>> {
    let mut all = BTreeMap::new();
    let visited = store.visit_live(Now::default(), |database, name, value, _| {
        let bytes = match value {
            Value::Text(text) => text.to_vec(),
            Value::Blob(blob) => blob.to_vec(),
            Value::Integer(integer) => integer.to_le_bytes().to_vec(),
            Value::Collection(view) if view.type_name == TypeName::Hash => {
                let hash =
                    store.peek_collection::<Hash>(&store.key(database, name)).unwrap().unwrap();
                let mut fields: Vec<_> =
                    hash.iter().map(|it| [it.0.to_vec(), it.1.to_vec()].concat()).collect();
                fields.sort();
                fields.concat()
            }
            Value::Collection(view) => {
                let mut changes = Changes::default();
                part(view, &mut Progress::default(), usize::MAX, &mut changes);
                crate::wire::bytes_of(&changes.reader())
            }
        };
        all.insert((database, name.to_vec()), bytes);
        Ok::<(), ()>(())
    });
    visited.unwrap();
    all
}

/// Copies a shard that changes before every part, and returns the size of the largest part.
fn copy(
    seed: u64,
    fill: impl Fn(&mut Store, &mut Rng),
    mut change: impl FnMut(&mut Store, &mut Rng),
) -> usize {
    let ([mut primary, mut relay, mut target], mut rng) =
        ([(); 3].map(|()| store()), Rng::with_seed(seed));
    primary.listen(Listener::Replicas, Detail::Changes);
    fill(&mut primary, &mut rng);
    primary.read_encoded_effects(false, |it| relay.replay_encoded(it, 0).unwrap());
    let (is_relayed, mut largest) = (seed % 2 == 1, 0);
    let id = if is_relayed { relay.begin_sync(shard()) } else { primary.begin_sync(shard()) };
    for _ in 0..PARTS_MAX {
        change(&mut primary, &mut rng);
        primary.read_encoded_effects(false, |effects| {
            relay.replay_encoded(effects, 0).unwrap();
            let _ = target.replay_encoded(effects, 0);
        });
        let (copied, group) =
            if is_relayed { &mut relay } else { &mut primary }.next_sync_part(id, 500);
        assert_eq!(target.replay_encoded(&group[GROUP_HEAD_BYTES..], 0), Ok(()), "seed {seed}");
        largest = largest.max(group.len());
        if copied == SyncProgress::All {
            assert!(contents(&primary) == contents(&target), "seed {seed}");
            return largest;
        }
    }
    panic!("the copy with seed {seed} does not end");
}

fn element(rng: &mut Rng) -> Vec<u8> {
    rng.u64(..).to_le_bytes().repeat(500)
}

fn push(store: &mut Store, name: &str, count: usize, rng: &mut Rng) {
    for _ in 0..count {
        store.edit::<List, _>(&key(name), 0, |it| it.push(End::Back, &element(rng))).unwrap();
    }
}

#[test]
fn a_busy_list_is_copied_in_bounded_parts() {
    let change = |store: &mut Store, rng: &mut Rng| {
        for _ in 0..rng.usize(1..12) {
            let edited = store.edit::<List, _>(&key("a"), 0, |list| {
                let (end, index) = (
                    if rng.bool() { End::Front } else { End::Back },
                    rng.usize(..=list.view().len()),
                );
                match rng.u8(..12) {
                    0..4 => list.push(end, &element(rng)),
                    4..7 => drop(list.pop_with(end, |_| ())),
                    7..9 => drop(list.insert(index, &element(rng))),
                    9 => drop(list.set(index, &element(rng))),
                    _ => drop(list.remove(index * rng.usize(..2), rng.usize(..20))),
                }
            });
            edited.unwrap();
        }
    };
    for seed in 0..100 {
        assert!(copy(seed, |store, rng| push(store, "a", 200, rng), change) < 2 * PART_BYTES);
    }
}

#[test]
fn a_copy_overtakes_a_queue_that_moves_faster_than_its_parts() {
    let change = |store: &mut Store, rng: &mut Rng| {
        push(store, "a", 30, rng);
        store.edit::<List, _>(&key("a"), 0, |list| list.remove(0, 30)).unwrap();
    };
    assert!(copy(0, |store, rng| push(store, "a", 500, rng), change) < 3 * PART_BYTES);
}

fn edit_stream(store: &mut Store, kind: u8, rng: &mut Rng) {
    let edited = store.edit::<Stream, _>(&key("a"), 0, |stream| {
        let (last, group, consumer) = (stream.view().last_id(), [rng.u8(..4); 2000], [rng.u8(..3)]);
        let id = StreamId { ms: 0, seq: rng.u64(1..=last.seq + 1) };
        match kind {
            0..3 => stream.append(last.next().unwrap(), &[b"field", &element(rng)]),
            3..6 => {
                stream.set_group(&group, id, None);
                stream.deliver(
                    &group,
                    id,
                    Delivery { consumer: &consumer, at: Millis(id.seq), count: 1 },
                );
            }
            6 => drop(stream.delete(id)),
            7 => drop(stream.settle(&group, id)),
            8 => drop(stream.remove_consumer(&group, &consumer)),
            9 => drop(stream.trim(Trim {
                to: TrimTo::Length(rng.u64(100..200)),
                whole_blocks: false,
                entries_max: 0,
            })),
            10 => drop(stream.remove_group(&group)),
            _ => stream.set_state(last, 1000, StreamId::MIN),
        }
    });
    edited.unwrap();
}

#[test]
fn a_busy_stream_is_copied_in_bounded_parts() {
    let fill = |store: &mut Store, rng: &mut Rng| {
        (0..400).for_each(|_| edit_stream(store, rng.u8(..6), rng));
    };
    for seed in 0..90 {
        // The last two kinds of edits may set the copy back.
        let kinds = 10 + seed as u8 % 3;
        let largest = copy(seed, fill, |store, rng| {
            (0..4).for_each(|_| edit_stream(store, rng.u8(..kinds), rng));
        });
        assert!(kinds > 10 || largest < 2 * PART_BYTES);
    }
}

#[test]
fn a_busy_string_is_copied_in_bounded_parts() {
    let patch = |store: &mut Store, rng: &mut Rng| {
        store.set_range(&key("a"), rng.usize(..1 << 20), &element(rng)).unwrap();
        store.append(&key("a"), &element(rng)).unwrap();
    };
    for seed in 0..10 {
        assert!(
            copy(seed, |store, rng| (0..50).for_each(|_| patch(store, rng)), patch)
                < 2 * PART_BYTES
        );
    }
}

#[test]
fn a_copy_ends_under_any_rate_of_renames() {
    let fill = |store: &mut Store, _: &mut Rng| {
        for number in 0..1000 {
            store
                .set(&key(&format!("{{a}}{number}:0")), NewValue::Integer(number), Expiry::Never)
                .unwrap();
        }
    };
    for rate in [1, 10, 51, 400] {
        let mut generations = [0; 1000];
        copy(rate, fill, |store, rng| {
            for number in (0..rate).map(|_| rng.usize(..1000)) {
                let [from, to] =
                    [0, 1].map(|it| format!("{{a}}{number}:{}", generations[number] + it));
                generations[number] += 1;
                assert!(store.rename(&key(&from), &key(&to)).unwrap());
            }
        });
    }
}

#[test]
fn more_long_values_than_the_limit_on_names_are_copied() {
    let fill = |store: &mut Store, rng: &mut Rng| {
        (0..20).for_each(|it| push(store, &format!("{{a}}{it:900}"), 20, rng));
    };
    assert!(copy(0, fill, |_, _| ()) < 2 * PART_BYTES);
}

#[test]
fn no_partial_value_survives_renames_flushes_and_swaps() {
    let change = |store: &mut Store, kind, rng: &mut Rng| {
        let [from, to] =
            [(); 2].map(|()| store.key(Database(rng.u8(..2)), [b"{a}0", b"{a}1"][rng.usize(..2)]));
        match kind {
            0 => drop(store.edit::<List, _>(&to, 0, |it| {
                (0..60).for_each(|_| it.push(End::Back, &element(rng)));
            })),
            1 => drop(store.edit::<Hash, _>(&to, 0, |it| {
                (0..9).filter(|at| it.set(&[*at], &element(rng).repeat(9))).count()
            })),
            2..6 => drop(store.edit::<Hash, _>(&to, 0, |it| {
                (0..9).filter(|at| rng.bool() && it.remove(&[*at])).count()
            })),
            6..9 => drop(store.edit::<List, _>(&to, 0, |it| it.remove(0, 17))),
            9..14 if from != to => drop(store.rename(&from, &to)),
            14..17 if from != to => drop(store.copy(&from, &to)),
            17 => store.flush(Some(to.database)),
            18 => drop(store.remove(&to, Removal::Expired)),
            19 => store.set(&to, NewValue::Text(&element(rng).repeat(40)), Expiry::Never).unwrap(),
            _ => store.swap(Database(0), Database(1)),
        }
    };
    for seed in 0..400 {
        let fill =
            |store: &mut Store, rng: &mut Rng| (0..6).for_each(|it| change(store, it % 2, rng));
        copy(seed, fill, |store, rng| {
            (0..rng.u8(..4)).for_each(|_| change(store, rng.u8(..21), rng));
        });
    }
}

#[test]
fn a_shard_may_be_dropped_and_filled_again_during_its_copy() {
    let ([mut source, mut target], mut rng) = ([(); 2].map(|()| store()), Rng::with_seed(1));
    source.keep_shards();
    push(&mut source, "a", 100, &mut rng);
    let id = source.begin_sync(shard());
    assert_eq!(source.next_sync_part(id, 1).0, SyncProgress::Some);
    source.set_role(shard(), Role::Absent);
    source.set_role(shard(), Role::Own);
    push(&mut source, "a", 50, &mut rng);
    let (copied, group) = source.next_sync_part(id, 1 << 20);
    target.replay_encoded(&group[GROUP_HEAD_BYTES..], 0).unwrap();
    assert!(copied == SyncProgress::All && contents(&source) == contents(&target));
    let foreign = source.begin_sync(Shard::new(0).unwrap());
    assert_eq!(source.next_sync_part(foreign, 1).0, SyncProgress::All);
}

#[test]
fn a_part_passes_at_most_one_segment_of_flushed_keys() {
    const KEYS: usize = 10_000;
    let [mut source, mut target] = [(); 2].map(|()| store());
    for number in 0..KEYS {
        let name = format!("{{a}}{number}");
        let key = Key { database: Database((number % 100 == 0).into()), ..key(&name) };
        source.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
    }
    source.flush(Some(Database(0)));
    let id = source.begin_sync(shard());
    let parts = (1..PARTS_MAX).find(|_| {
        let (copied, group) = source.next_sync_part(id, 1 << 20);
        target.replay_encoded(&group[GROUP_HEAD_BYTES..], 0).unwrap();
        copied == SyncProgress::All
    });
    assert!(parts > Some(KEYS / 2048), "{parts:?}");
    assert_eq!(target.len(Database(1)), KEYS / 100);
    assert_eq!(contents(&source), contents(&target));
}

#[test]
fn eviction_bits_stay_with_their_keys() {
    let [mut source, mut at_once, mut one_by_one] = [(); 3].map(|()| store());
    let names: Vec<String> = (0..100).map(|it| format!("{{a}}{it}")).collect();
    for (number, name) in names.iter().enumerate() {
        source.set(&key(name), NewValue::Integer(1), Expiry::Never).unwrap();
        source.entries.replay_usage(&key(name), number as u8 % 16);
    }
    let id = source.begin_sync(shard());
    let effects = source.next_sync_part(id, 1 << 20).1.split_off(GROUP_HEAD_BYTES);
    let mut reader = Reader::new(&effects);
    let sent = std::iter::from_fn(|| Effect::read(&mut reader).ok());
    assert_eq!(
        sent.filter(|it| matches!(it, Effect::Usage { .. })).count(),
        94,
        "six keys have the default bits"
    );
    at_once.replay_encoded(&effects, 0).unwrap();
    visit_effects(&effects, |_, position| {
        one_by_one.replay_encoded(&effects[position], 0).unwrap();
    })
    .unwrap();
    for target in [&at_once, &one_by_one] {
        assert_eq!(target.eviction().queues(), source.eviction().queues());
        for (number, name) in names.iter().enumerate() {
            assert_eq!(
                target.entry(target.find(&key(name)).unwrap()).header().clock(),
                number as u8 % 16
            );
        }
    }
}
