//! These tests cover the effects on spilled values, and the backlog of a replica.

use ringlane_base::wire::Wire;
use ringlane_base::{Database, Shard};

use crate::tests::small_store;
use crate::{
    Changed, ColdOptions, Detail, Effect, Expiry, Limits, Listener, Misfit, Name, NewValue,
    NoticeClasses, Role, Spill, Store, TaskStatus, TestDisk,
};

const DATABASE: Database = Database(0);
const VALUE: [u8; 1000] = [b'v'; 1000];

fn store() -> Store {
    let mut store = small_store();
    store.keep_shards();
    store.enable_cold(ColdOptions { memory_bytes: 1, ..ColdOptions::new(16 << 20) });
    store
}

#[test]
fn the_effect_keeps_its_bytes_and_is_no_change_for_watchers() {
    let (mut store, mut bytes) = (store(), Vec::new());
    let key = store.key(DATABASE, b"k");
    let effect = Effect::Spill { key: key.into() };
    effect.write(&mut bytes);
    assert_eq!((&bytes[..], effect.changed()), (&[25, 0, 1, b'k'][..], Changed::Nothing));
    store.set(&key, NewValue::Text(&VALUE), Expiry::Never).unwrap();
    store.listen(Listener::Waiters, Detail::Keys);
    store.entries.replace_notices(NoticeClasses::all());
    assert_eq!(store.spill(&key), Spill::Done);
    assert!(!store.has_unread_effects(Listener::Waiters) && !store.has_notices());
}

#[test]
fn only_the_first_patch_after_a_spill_sends_the_whole_value() {
    for (bytes, is_checked_out) in [(1000, false), (1000, true), (100_000, false), (100_000, true)]
    {
        let (mut store, mut scratch) = (store(), small_store());
        let key = store.key(DATABASE, b"key");
        store.set(&key, NewValue::Text(&vec![b'v'; bytes]), Expiry::Never).unwrap();
        assert!(store.spill(&key) == Spill::Done && store.promote(&key));
        store.listen(Listener::Replicas, Detail::Changes);
        scratch.listen(Listener::Replicas, Detail::Changes);
        store.pin(key.slot);
        let unchanged = store.check_out(&key);
        store.give_back(&key, unchanged);
        store.record_effects(&scratch.take_effects());
        assert!(store.take_effects().is_empty());
        let is_whole = [(); 2].map(|()| {
            if is_checked_out {
                scratch.give_back(&key, store.check_out(&key));
                scratch.append(&key, b"+").unwrap();
                store.give_back(&key, scratch.export(&key));
                store.record_effects(&scratch.take_effects());
            } else {
                store.append(&key, b"+").unwrap();
            }
            store.take_effects().bytes() > bytes
        });
        assert_eq!(is_whole, [true, false]);
    }
}

#[test]
fn a_load_with_a_slow_disk_spills_only_the_marked_values_if_the_others_fit() {
    let (mut store, mut disk) = (store(), TestDisk::new(1));
    store.begin_whole(|_| true);
    store.begin_loading(true);
    let bytes_max = Some(store.memory().total() + (2 << 20));
    store.set_limits(Limits { bytes_max, ..Limits::default() });
    for number in 0..5000 {
        while store.prepare_load(100) != TaskStatus::Done {
            disk.step(&mut store);
        }
        let name = number.to_string();
        let key = Name { database: DATABASE, bytes: name.as_bytes() };
        store.apply(&Effect::Text { key, text: &VALUE, expiry: None }).unwrap();
        if number >= 1000 {
            store.apply(&Effect::Spill { key }).unwrap();
        }
        assert!(store.spill_backlog_bytes() <= VALUE.len());
    }
    disk.settle(&mut store);
    assert_eq!(store.cold().usage().keys, 4000);
}

#[test]
fn a_replica_spills_more_than_its_queue_holds_once_its_disk_answers() {
    let mut store = store();
    Shard::all().for_each(|shard| store.set_role(shard, Role::Replica));
    for number in 0..2000 {
        let name = number.to_string();
        let key = Name { database: DATABASE, bytes: name.as_bytes() };
        store.apply(&Effect::Text { key, text: &VALUE, expiry: None }).unwrap();
        if number % 2 == 0 {
            store.apply(&Effect::Spill { key }).unwrap();
        }
    }
    assert!(store.spill_backlog_bytes() > 2 * store.spills.queue.len() * VALUE.len());
    TestDisk::new(1).settle(&mut store);
    assert_eq!((store.spill_backlog_bytes(), store.cold().usage().keys), (0, 1000));

    let key = Name { database: DATABASE, bytes: b"0" };
    assert_eq!(store.apply(&Effect::Patch { key, offset: 0, bytes: b"+" }), Err(Misfit::Differs));
    assert!(store.cold().has_lost_shards());
}
