use std::collections::BTreeMap;

use ringlane_base::{Database, Now};
use ringlane_entries::Sharing;
use ringlane_entries::maintenance::tidy::ROUND_INTERVAL_MS;
use ringlane_entries::memory::arena::system_page_bytes;
use ringlane_entries::memory::classes::CLASS_COUNT;
use ringlane_entries::table::slot_table::SlotTable;

use crate::tests::small_store;
use crate::{Budget, Expiry, NewValue, Removal, Store, Value};

/// What rounding to system pages and the holes between tables may leave.
fn free_bytes_max() -> usize {
    CLASS_COUNT * system_page_bytes() + (64 << 10)
}

fn free_bytes(store: &Store) -> usize {
    store.memory().slab_resident - store.memory().slab_live
}

fn begin_round(store: &mut Store) {
    store.begin_turn(Now::both(store.now().steady.plus(ROUND_INTERVAL_MS)));
}

fn run_rounds(store: &mut Store, rounds: usize) {
    for _ in 0..rounds {
        begin_round(store);
        while store.work(Budget { units: 400 }).more {}
    }
}

/// The lengths of the values that a store should have.
#[derive(Default)]
struct Model(BTreeMap<u32, usize>);

impl Model {
    fn set(&mut self, store: &mut Store, number: u32, length: usize) {
        let (bytes, value) = (number.to_be_bytes(), vec![number as u8; length]);
        let key = store.key(Database(0), &bytes);
        store.set(&key, NewValue::Text(&value), Expiry::Never).expect("it has no limit");
        self.0.insert(number, length);
    }

    fn remove(&mut self, store: &mut Store, number: u32) {
        store.remove(&store.key(Database(0), &number.to_be_bytes()), Removal::Deleted);
        self.0.remove(&number);
    }

    fn check(&self, store: &mut Store) {
        assert_eq!(store.len(Database(0)), self.0.len());
        for (number, length) in &self.0 {
            let (bytes, value) = (number.to_be_bytes(), vec![*number as u8; *length]);
            assert_eq!(store.peek(&store.key(Database(0), &bytes)), Some(Value::Text(&value)));
        }
    }
}

fn mixed_length(random: &mut fastrand::Rng) -> usize {
    (24.0 * 600f64.powf(random.f64())) as usize
}

#[test]
fn a_class_with_few_entries_takes_no_whole_page() {
    let (mut store, mut model) = (small_store(), Model::default());
    for number in 0..100 {
        model.set(&mut store, number, 24 + (number * number) as usize);
    }
    assert!(free_bytes(&store) < free_bytes_max(), "{:?}", store.memory());
}

#[test]
fn values_survive_rounds_between_writes_and_a_quiet_store_keeps_no_free_memory() {
    let (mut store, mut model) = (small_store(), Model::default());
    let mut random = fastrand::Rng::with_seed(1);
    store.entries.set_shared_limit(Some(Sharing { free_bytes_max: 1 << 20, ..Sharing::default() }));
    for phase in 0..6 {
        for _ in 0..20_000 {
            let number = random.u32(..10_000);
            if random.u32(..6) < phase {
                model.remove(&mut store, number);
            } else {
                model.set(&mut store, number, mixed_length(&mut random));
            }
            if random.u32(..20) == 0 {
                begin_round(&mut store);
                store.work(Budget { units: random.u32(1..2000) });
            }
        }
        run_rounds(&mut store, 3);
        assert!(free_bytes(&store) < free_bytes_max(), "phase {phase}: {:?}", store.memory());
        model.check(&mut store);
    }
    store.flush(None);
    run_rounds(&mut store, 3);
    assert_eq!((store.memory().slab_resident, store.slab().scattered_bytes()), (0, 0));
}

#[test]
fn tables_move_together_and_their_entries_keep_their_buckets() {
    let (mut store, mut model) = (small_store(), Model::default());
    // Half of the slots outgrow their tables of 16 buckets.
    for number in 0..14 * 16384 {
        model.set(&mut store, number + number / 3 * 1_000, 24);
    }
    let layout = |store: &Store| -> Vec<(u16, Vec<usize>)> {
        let segments = store.slots().iter().flat_map(SlotTable::segments);
        segments.map(|it| (it.generation, it.table.iter_buckets().collect())).collect()
    };
    let before = layout(&store);
    assert!(free_bytes(&store) > free_bytes_max(), "{:?}", store.memory());
    run_rounds(&mut store, 3);
    assert!(free_bytes(&store) < 128 << 10, "{:?}", store.memory());
    assert!(layout(&store) == before, "the layout has changed");
    model.check(&mut store);
}

#[test]
fn slots_take_no_memory_until_they_are_used() {
    let (mut store, mut model) = (small_store(), Model::default());
    store.entries.set_shared_limit(Some(Sharing::default()));
    let new = store.memory().fixed;
    run_rounds(&mut store, 2);
    assert!(store.memory().fixed < new - (900 << 10), "{:?}", store.memory());
    for number in 0..5000 {
        model.set(&mut store, number, 24);
    }
    run_rounds(&mut store, 2);
    model.check(&mut store);
    store.flush(None);
    store.return_all_memory();
    assert!(store.memory().total() < new - (900 << 10), "{:?}", store.memory());
}
