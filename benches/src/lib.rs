//! This crate holds the code that the criterion benchmarks in `benches/` share.

use std::hint::black_box;
use std::time::Duration;

use criterion::Criterion;
use ringlane_base::{Database, HashSeed, Millis, Now};
use ringlane_store::{Expiry, Key, NewValue, Options, Store};

/// The initial clock time of every benchmark store.
pub const NOW: Millis = Millis(1_700_000_000_000);

/// Returns the criterion configuration for benchmarks of a whole store. It takes few samples, because a sample may have
/// to fill a store.
pub fn few_samples() -> Criterion {
    Criterion::default()
        .sample_size(10)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(1))
}

/// An empty store that owns every slot.
pub fn store() -> Store {
    let mut store = Store::new(Options {
        hash_seed: HashSeed(0x5EED),
        random_seed: 7,
        databases: 16,
        slots: 0..16384,
    });
    store.begin_turn(Now::both(NOW));
    store
}

/// Returns the 16-byte key for `number`, such as `key:000000000042`.
pub fn key_bytes(number: usize) -> [u8; 16] {
    let mut bytes = *b"key:000000000000";
    let mut rest = number;
    for digit in bytes[4..].iter_mut().rev() {
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    bytes
}

/// The keys of all numbers below `count`.
pub fn keys(count: usize) -> Vec<[u8; 16]> {
    (0..count).map(key_bytes).collect()
}

/// Returns the keys of `keys(count)` in a pseudorandom order that is the same on every run.
pub fn shuffled_keys(count: usize) -> Vec<[u8; 16]> {
    let mut keys = keys(count);
    fastrand::Rng::with_seed(count as u64).shuffle(&mut keys);
    keys
}

/// Returns the store's `Key` for these bytes in database 0.
#[inline]
pub fn key<'k>(store: &Store, bytes: &'k [u8]) -> Key<'k> {
    store.key(Database(0), bytes)
}

/// Sets the key to a string value. Panics if the store has no memory for it.
#[inline]
pub fn set(store: &mut Store, bytes: &[u8], value: &[u8], expiry: Expiry) {
    let key = key(store, bytes);
    store.set(&key, NewValue::Text(value), expiry).expect("the policy makes room");
}

/// Returns a store in which each of these keys has a 32-byte value and no expiry.
pub fn filled(keys: &[[u8; 16]]) -> Store {
    let mut store = store();
    for bytes in keys {
        set(&mut store, bytes, &[b'v'; 32], Expiry::Never);
    }
    store
}

/// Returns the CPU time that this thread has used. Other processes affect it only by competing for the CPU caches, so a
/// benchmark can run alongside other work.
pub fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the CPU time of `runs` calls of `run`, for `Bencher::iter_custom`.
pub fn cpu_time_of<R>(runs: u64, mut run: impl FnMut() -> R) -> Duration {
    let started = cpu_time();
    for _ in 0..runs {
        black_box(run());
    }
    cpu_time().saturating_sub(started)
}

/// Like `cpu_time_of`, but for long runs that each need a fresh input from `make`. The time to create the input, and to
/// drop the input and the output, is not counted.
pub fn cpu_time_after<S, R>(
    runs: u64,
    mut make: impl FnMut() -> S,
    mut run: impl FnMut(&mut S) -> R,
) -> Duration {
    let mut total = Duration::ZERO;
    for _ in 0..runs {
        let mut input = make();
        let started = cpu_time();
        let out = black_box(run(&mut input));
        total += cpu_time().saturating_sub(started);
        drop((out, input));
    }
    total
}
