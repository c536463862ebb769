//! These tests cover how the adaptive policy treats entries of different sizes.

use ringlane_base::{Database, HashSeed};

use crate::{Budget, Expiry, Limits, NewValue, Options, Policy, Store};

const LIMIT_BYTES: usize = 24 << 20;
const PAGE_BYTES: usize = 10_000;
/// About as many pages as fit.
const PAGES: usize = LIMIT_BYTES / PAGE_BYTES;

struct Cache {
    store: Store,
    pages: usize,
}

impl Cache {
    fn new(seed: u64, policy: Policy, weighs_sizes: bool) -> Self {
        let options =
            Options { hash_seed: HashSeed(seed), random_seed: seed, databases: 1, slots: 0..16384 };
        let mut store = Store::new(options);
        store.set_limits(Limits { bytes_max: Some(LIMIT_BYTES), entries_max: None, policy });
        store.set_weighs_sizes(weighs_sizes);
        Self { store, pages: 0 }
    }

    fn set(&mut self, name: &str, bytes: usize) {
        let key = self.store.key(Database(0), name.as_bytes());
        self.store.set(&key, NewValue::Text(&vec![b'v'; bytes]), Expiry::Never).unwrap();
        self.store.work(Budget { units: 16 });
    }

    fn get(&mut self, name: &str) -> bool {
        let key = self.store.key(Database(0), name.as_bytes());
        self.store.get(&key).is_some()
    }

    /// Writes new pages, and reads each twice.
    fn write_pages(&mut self, count: usize) {
        for _ in 0..count {
            self.pages += 1;
            let name = format!("page:{}", self.pages);
            self.set(&name, PAGE_BYTES);
            assert!(self.get(&name) && self.get(&name));
        }
    }

    /// Counts the misses of a read-through load whose sizes do not depend on popularity.
    fn misses(mut self) -> usize {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut is_miss = |_: &usize| {
            let number = (40_000.0 * rng.f64().powi(4)) as u64;
            let name = format!("item:{number}");
            let is_miss = !self.get(&name);
            if is_miss {
                self.set(&name, 50 << (number % 10));
            }
            is_miss
        };
        (0..150_000).filter(&mut is_miss).filter(|request| *request >= 50_000).count()
    }
}

#[test]
fn weighing_saves_misses_and_leaves_the_policies_of_redis_alone() {
    let misses = |policy| [true, false].map(|weighs| Cache::new(1, policy, weighs).misses());
    let [weighed, even] = misses(Policy::Adaptive);
    assert!(weighed < even * 85 / 100, "{weighed} against {even}");
    for policy in [Policy::AllkeysLru, Policy::AllkeysLfu] {
        let [weighed, even] = misses(policy);
        assert_eq!(weighed, even, "{policy:?}");
    }
}

#[test]
fn a_large_value_that_is_read_often_stays() {
    for seed in 0..4 {
        let mut cache = Cache::new(seed, Policy::Adaptive, true);
        cache.write_pages(PAGES);
        let names: Vec<String> = (0..20).map(|number| format!("large:{number}")).collect();
        for name in &names {
            cache.set(name, 20 * PAGE_BYTES);
            assert!((0..3).all(|_| cache.get(name)));
        }
        for _ in 0..100 {
            cache.write_pages(PAGES / 25);
            assert!(names.iter().all(|name| cache.get(name)), "seed {seed}");
        }
    }
}

#[test]
fn new_sessions_and_contended_locks_outlive_the_rewriting_of_half_of_the_cache() {
    for seed in 0..4 {
        let mut cache = Cache::new(seed, Policy::Adaptive, true);
        cache.write_pages(2 * PAGES);
        let names = |prefix| (0..200).map(move |number| format!("{prefix}:{number}"));
        names("lock").chain(names("session")).for_each(|name| cache.set(&name, 5));
        for _ in 0..50 {
            cache.write_pages(PAGES / 100);
            for name in names("lock") {
                let key = cache.store.key(Database(0), name.as_bytes());
                assert!(cache.store.note_use(&key), "{name} with seed {seed}");
            }
        }
        let left = names("session").filter(|name| cache.get(name)).count();
        assert!(left >= 180, "{left} with seed {seed}");
    }
}
