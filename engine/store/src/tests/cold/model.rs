//! This test runs random operations against a store with a faulty disk, and against a map. Every read must agree with
//! the map, from which keys are evicted only when the store's effects say so.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::*;
use crate::{Detail, DiskFaults, Effect, Listener, Removal};

const SEEDS: u64 = 6;
const STEPS: usize = 2000;
const KEYS: usize = 250;

#[derive(Clone, Default)]
struct Expected {
    text: Vec<u8>,
    expires: bool,
}

struct World {
    lane: Lane,
    rng: Rng,
    databases: [BTreeMap<Box<[u8]>, Expected>; 2],
    /// Commands that wait for their keys.
    waiting: Vec<(OwnedKey, FetchTicket)>,
    /// The number of evicted keys that the policy protects.
    protected_losses: u64,
    has_faults: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let options = ColdOptions {
            block_bytes: 512 << rng.u32(..4),
            read_timeout_ms: 200,
            spills_all: seed % 5 == 4,
            ..Lane::options(rng.usize(MIB..3 * MIB / 2))
        };
        let mut lane = Lane::with(seed, options);
        if seed % 6 == 5 {
            lane.store.compress_everything();
        }
        let policy = [Policy::Adaptive, Policy::NoEviction, rng.choice(Policy::ALL).unwrap()]
            [seed as usize % 3];
        let mut lane = lane.limited(rng.usize(MIB..2 * MIB), policy);
        lane.store.listen(Listener::Replicas, Detail::Changes);
        Self {
            lane,
            rng,
            databases: Default::default(),
            waiting: Vec::new(),
            protected_losses: 0,
            has_faults: seed % 4 >= 2,
        }
    }

    fn random_key(&mut self) -> OwnedKey {
        OwnedKey { database: Database(self.rng.u8(..2)), ..self.lane.key(self.rng.usize(..KEYS)) }
    }

    fn expected(&mut self, key: &OwnedKey) -> &mut BTreeMap<Box<[u8]>, Expected> {
        self.follow_evictions();
        &mut self.databases[key.database.index()]
    }

    fn follow_evictions(&mut self) {
        let policy = self.lane.store.limits().policy;
        for effect in self.lane.store.unread_effects(Listener::Replicas) {
            if let Effect::Remove { key, cause: Removal::Evicted } = effect {
                let gone =
                    self.databases[key.database.index()].remove(key.bytes).expect("it existed");
                self.protected_losses += u64::from(
                    policy == Policy::NoEviction || (policy.is_volatile() && !gone.expires),
                );
            }
        }
        self.lane.store.mark_effects_read(Listener::Replicas);
        assert!(self.protected_losses <= self.lane.stats().lost);
    }

    fn step(&mut self) {
        let key = self.random_key();
        match self.rng.u32(..1000) {
            ..400 => self.write(&key),
            400..600 => {
                let purpose = if self.rng.bool() { FetchFor::Client } else { FetchFor::Background };
                let ticket = self.lane.store.open_ticket(purpose);
                self.lane.store.fetch(&ticket, &key.as_key());
                self.waiting.push((key, ticket));
            }
            600..630 => assert_eq!(
                self.lane.store.remove(&key.as_key(), Removal::Deleted),
                self.expected(&key).remove(&key.bytes).is_some()
            ),
            630..660 => {
                self.lane.store.set_expiry(&key.as_key(), None);
                self.expected(&key).entry(key.bytes.clone()).and_modify(|it| it.expires = false);
            }
            660..720 => _ = self.lane.store.spill(&key.as_key()),
            720..725 => self.lane.store.pin(key.slot),
            725..770 => self.lane.store.unpin(key.slot),
            770..780 => self.change_faults(),
            780..783 => {
                self.lane.store.swap(Database(0), Database(1));
                self.databases.swap(0, 1);
            }
            783 if self.rng.bool() => {
                self.lane.store.flush(Some(key.database));
                self.expected(&key).clear();
            }
            784..790 => self.lane.store.set_cold_memory(self.rng.usize(MIB..4 * MIB)),
            _ => self.resume(),
        }
        self.lane.store.spill_all();
        if self.rng.u8(..4) > 0 {
            self.lane.turn(self.rng.u64(..20));
        }
        self.follow_evictions();
    }

    fn write(&mut self, key: &OwnedKey) {
        let len = self.rng.choice([20, 600, 600, 4000, 4000, 4000, 17_000, 40_000]).unwrap()
            + self.rng.usize(..8);
        let new = Expected { text: value(self.rng.usize(..), len), expires: self.rng.u8(..8) > 0 };
        let expiry =
            if new.expires { Expiry::At(self.lane.expiry_in(1 << 30)) } else { Expiry::Never };
        if self.lane.store.set(&key.as_key(), NewValue::Text(&new.text), expiry).is_ok() {
            self.expected(key).insert(key.bytes.clone(), new);
        }
    }

    /// Runs or cancels one of the waiting commands.
    fn resume(&mut self) {
        let Some(index) = self.rng.choice(0..self.waiting.len()) else { return };
        let (key, ticket) = self.waiting.swap_remove(index);
        if self.lane.store.fetch(&ticket, &key.as_key()) {
            self.compare(&key);
            self.change(&key);
        } else if self.rng.u8(..8) > 0 {
            return self.waiting.push((key, ticket));
        }
        self.lane.store.release_ticket(ticket);
    }

    fn compare(&mut self, key: &OwnedKey) {
        let text = self.lane.store.get(&key.as_key()).map(text_of);
        assert!(text.as_ref() == self.expected(key).get(&key.bytes).map(|it| &it.text), "{key:?}");
    }

    /// Sometimes appends to a readable value, or renames it.
    fn change(&mut self, key: &OwnedKey) {
        let Some(mut old) = self.expected(key).get(&key.bytes).cloned() else { return };
        let other = self.random_key();
        match self.rng.u8(..6) {
            0 if self.lane.store.append(&key.as_key(), b"+").is_ok() => {
                old.text.push(b'+');
                self.expected(key).insert(key.bytes.clone(), old);
            }
            1 if other != *key
                && self.lane.store.rename(&key.as_key(), &other.as_key()).is_ok() =>
            {
                self.expected(key).remove(&key.bytes);
                self.expected(&other).insert(other.bytes.clone(), old);
            }
            _ => {}
        }
    }

    fn change_faults(&mut self) {
        let mut faults = DiskFaults { delay_steps_max: self.rng.u32(..6), ..DiskFaults::default() };
        match self.has_faults.then(|| self.rng.u8(..8)) {
            Some(0) => faults.read_errors = self.rng.f64(),
            Some(1) => faults.write_errors = self.rng.f64(),
            Some(2) => faults.corruptions = self.rng.f64(),
            Some(3) => faults.lost_writes = self.rng.f64(),
            Some(4) => faults.is_stalled = true,
            Some(5) => faults.bytes_max = Some(self.rng.u64(..MIB as u64)),
            Some(_) | None => {}
        }
        self.lane.disk.faults = faults;
    }

    /// Checks that all waits end on a healthy disk, that all keys are right, and that nothing has leaked.
    fn finish(&mut self) {
        self.lane.disk.faults = DiskFaults::default();
        for (_, ticket) in std::mem::take(&mut self.waiting) {
            self.lane.run_until(|store| store.cold().is_fetched(&ticket));
            self.lane.store.release_ticket(ticket);
        }
        for number in 0..2 * KEYS {
            let key = OwnedKey {
                database: Database((number / KEYS) as u8),
                ..self.lane.key(number % KEYS)
            };
            let ticket = self.lane.store.open_ticket(FetchFor::Background);
            self.lane.run_until(|store| store.fetch(&ticket, &key.as_key()));
            self.compare(&key);
            self.lane.store.release_ticket(ticket);
        }
        let lane = &mut self.lane;
        assert!(self.has_faults || (lane.stats().lost, lane.stats().checksum_failures) == (0, 0));
        lane.pass(15_000);
        assert_eq!((lane.store.cold().usage().jobs, lane.store.cold().is_lagging()), (0, false));
        lane.check_accounts();
        lane.store.flush(None);
        lane.settle();
        lane.check_accounts();
        assert!(lane.store.cold().usage().used_bytes <= lane.store.cold.extent_bytes() as u64);
        assert_eq!(lane.store.cold.fetch_bytes(), 0);
    }
}

#[test]
fn a_store_with_a_faulty_disk_agrees_with_a_map() {
    let (mut rewritten_bytes, mut lost) = (0, 0);
    for seed in
        0..std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| SEEDS.max(it.parse().unwrap()))
    {
        println!("seed {seed}");
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.finish();
        rewritten_bytes += world.lane.stats().rewritten_bytes;
        lost += world.lane.stats().lost;
    }
    assert!(rewritten_bytes > 0 && lost > 0, "the runs reach compaction and faults");
}
