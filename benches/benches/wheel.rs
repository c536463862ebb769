//! This benchmark measures the CPU time per key of the timer wheel.
//! Run it with `cargo bench -p ringlane-benches --bench wheel`.

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use ringlane_base::{Database, Due, Now};
use ringlane_benches::{NOW, cpu_time_after, cpu_time_of, filled, key, set, shuffled_keys, store};
use ringlane_store::{Budget, Expiry, Store};

const COUNT: usize = 100_000;
/// The number of entries that a lane's maintenance processes in one slice.
const SLICE: Budget = Budget { units: 1000 };

/// A store whose keys expire one after the other over ten seconds.
fn expiring(order: &[[u8; 16]]) -> Store {
    let mut store = store();
    for (number, bytes) in order.iter().enumerate() {
        set(
            &mut store,
            bytes,
            &[b'v'; 32],
            Expiry::At(Due::after(1 + number as u64 % 10_000, Now::both(NOW))),
        );
    }
    store
}

/// Measures inserting new keys with an expiry and, for comparison, without one.
fn inserts(criterion: &mut Criterion) {
    let order = shuffled_keys(COUNT);
    let mut group = criterion.benchmark_group("wheel");
    group.throughput(Throughput::Elements(COUNT as u64));
    group.bench_function("insert_with_expiry", |bencher| {
        bencher.iter_custom(|runs| cpu_time_after(runs, || (), |()| expiring(&order)));
    });
    group.bench_function("insert_without", |bencher| {
        bencher.iter_custom(|runs| cpu_time_after(runs, || (), |()| filled(&order)));
    });
    group.finish();
}

/// Measures repeatedly extending the expiry of every key, as a session store does.
fn refreshes(criterion: &mut Criterion) {
    let order = shuffled_keys(COUNT);
    let mut store = expiring(&order);
    let mut group = criterion.benchmark_group("wheel");
    group.throughput(Throughput::Elements(1));
    let (mut turn, mut keys) = (0, order.iter().cycle());
    group.bench_function("refresh", |bencher| {
        bencher.iter_custom(|runs| {
            cpu_time_of(runs, || {
                turn += 1;
                let bytes = keys.next().expect("a cycle does not end");
                let key = key(&store, black_box(bytes));
                assert!(
                    store.set_expiry(&key, Some(Due::after(20_000 + turn / 1000, Now::both(NOW))))
                );
            })
        });
    });
    group.finish();
}

/// Measures removing 100,000 keys that have all expired before maintenance runs.
fn mass_expiry(criterion: &mut Criterion) {
    let order = shuffled_keys(COUNT);
    let mut group = criterion.benchmark_group("wheel");
    group.throughput(Throughput::Elements(COUNT as u64));
    group.bench_function("mass_expiry", |bencher| {
        let expire = |store: &mut Store| {
            // Advance the clock past the coarsest timer wheel tick that holds any of these expiries.
            store.begin_turn(Now::both(NOW.plus(60_000)));
            while store.work(SLICE).more {}
            assert_eq!(store.len(Database(0)), 0);
        };
        bencher.iter_custom(|runs| cpu_time_after(runs, || expiring(&order), expire));
    });
    group.finish();
}

criterion_group! {
    name = benches;
    config = ringlane_benches::few_samples();
    targets = inserts, refreshes, mass_expiry
}
criterion_main!(benches);
