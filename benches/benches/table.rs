//! This benchmark measures the CPU time per key to read, write and grow the keyspace, and the gain from prefetching a
//! batch. Run it with `cargo bench -p ringlane-benches --bench table`.

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use ringlane_benches::{cpu_time_after, cpu_time_of, filled, key, keys, set, shuffled_keys};
use ringlane_store::{Asked, Expiry, Store};

/// The number of keys in one batch.
const BATCH: usize = 128;
const COUNTS: [usize; 2] = [100_000, 1_000_000];

/// Whether a batch's entries are prefetched into the CPU cache (`Staged`) before they are read.
#[derive(Clone, Copy)]
enum Access {
    Unstaged,
    Staged,
}

/// Reads a batch as a lane does.
fn get_batch(store: &mut Store, batch: &[[u8; 16]], access: Access) -> usize {
    let first = key(store, &batch[0]);
    let mut keys = [first; BATCH];
    for (key_of, bytes) in keys.iter_mut().zip(batch) {
        *key_of = key(store, bytes);
    }
    match access {
        Access::Unstaged => {}
        Access::Staged => {
            store.fetch_rest(&mut Asked::default(), &keys, |key| (key.slot, key.hash));
        }
    }
    let mut bytes = 0;
    for key in &keys {
        bytes += store.get(key).and_then(|value| value.text_len()).unwrap_or(0);
    }
    bytes
}

/// Measures reads and writes of existing keys, in a random order that the CPU cannot predict.
fn existing(criterion: &mut Criterion) {
    for count in COUNTS {
        let mut group = criterion.benchmark_group(format!("table/{count}"));
        group.throughput(Throughput::Elements(BATCH as u64));
        let mut store = filled(&keys(count));
        let order = shuffled_keys(count);
        let mut batches = order.as_chunks::<BATCH>().0.iter().cycle();
        let mut next = || batches.next().expect("a cycle does not end");
        for (name, access) in [("get", Access::Unstaged), ("get_staged", Access::Staged)] {
            group.bench_function(name, |bencher| {
                bencher.iter_custom(|runs| {
                    cpu_time_of(runs, || {
                        assert_eq!(get_batch(&mut store, black_box(next()), access), BATCH * 32);
                    })
                });
            });
        }
        group.bench_function("set", |bencher| {
            bencher.iter_custom(|runs| {
                cpu_time_of(runs, || {
                    for bytes in black_box(next()) {
                        set(&mut store, bytes, &[b'w'; 32], Expiry::Never);
                    }
                })
            });
        });
        group.finish();
    }
}

/// Measures filling an empty store, including every resize of its hash tables.
fn insert(criterion: &mut Criterion) {
    for count in COUNTS {
        let mut group = criterion.benchmark_group(format!("table/{count}"));
        group.throughput(Throughput::Elements(count as u64));
        let order = shuffled_keys(count);
        group.bench_function("insert", |bencher| {
            bencher.iter_custom(|runs| cpu_time_after(runs, || (), |()| filled(&order)));
        });
        group.finish();
    }
}

criterion_group! {
    name = benches;
    config = ringlane_benches::few_samples();
    targets = existing, insert
}
criterion_main!(benches);
