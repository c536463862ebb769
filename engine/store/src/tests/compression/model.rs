//! This test compares a primary and its replica with a map, while values, classes and dictionaries change at random.
//! Long values are compressed and decompressed in slices between the commands, and a third store takes full syncs.

use std::collections::BTreeMap;

use ringlane_base::{Due, Shard};

use super::*;
use crate::{COMPRESSED_BLOCK_BYTES, CompressedSizes, Detail, Listener, Removal};

const SEEDS: u64 = 4;
const STEPS: usize = 1500;
const CLASSES: [&[&str]; 5] = [
    &["a a: compression yes", "b a:b: compression no"],
    &["a a: compression yes versions yes", "b a:b: compression yes tags x"],
    &["a a: compression no", "c c: compression yes"],
    &["all  compression yes"],
    &[],
];

struct World {
    primary: Store,
    replica: Store,
    scratch: Store,
    model: BTreeMap<String, Vec<u8>>,
    /// Tickets of the primary for which nobody waits.
    tickets: Vec<FetchTicket>,
    rng: Rng,
}

impl World {
    fn name(&mut self) -> String {
        format!(
            "{}{{{}}}{}",
            self.rng.choice(["a:", "a:b:", "c:"]).unwrap(),
            self.rng.u8(..3),
            self.rng.u8(..8)
        )
    }

    fn text(&mut self) -> Vec<u8> {
        let bytes = match self.rng.u8(..40) {
            0 => self.rng.usize(1..4) * COMPRESSED_BLOCK_BYTES + self.rng.usize(..3) - 1,
            1..3 => self.rng.usize(..300_000),
            3..5 => self.rng.usize(..70_000),
            _ => self.rng.usize(..600),
        };
        value(self.rng.u64(..3), self.rng.u64(..), bytes)
    }

    fn command(&mut self) {
        let (name, other, text) = (self.name(), self.name(), self.text());
        let ticket = fetch(&mut self.primary, &name);
        let Self { primary, model, rng, .. } = self;
        let (from, to) = (key(primary, &name), key(primary, &other));
        match rng.u8(..10) {
            0 => assert_eq!(primary.remove(&from, Removal::Deleted), model.remove(&name).is_some()),
            1 => {
                primary.append(&from, &text).unwrap();
                model.entry(name.clone()).or_default().extend(text);
            }
            2 if name != other && primary.rename(&from, &to).unwrap() => {
                let moved = model.remove(&name).unwrap();
                model.insert(other.clone(), moved);
            }
            3 if name != other && primary.copy(&from, &to).unwrap() => {
                model.insert(other.clone(), model[&name].clone());
            }
            4 => drop(
                primary.set_expiry(&from, rng.bool().then(|| Due::after(1 << 30, primary.now()))),
            ),
            5 => self.run_on_scratch(&name, text),
            _ => {
                set(primary, &name, &text);
                model.insert(name.clone(), text);
            }
        }
        self.primary.release_ticket(ticket);
        self.replicate();
        self.compare(&name);
        self.compare(&other);
    }

    fn run_on_scratch(&mut self, name: &str, text: Vec<u8>) {
        let key = key(&self.primary, name);
        self.primary.pin(key.slot);
        self.scratch.set_write_policy(self.primary.write_policy().clone());
        let lent = self.primary.check_out(&key);
        self.scratch.give_back(&key, lent);
        self.background();
        assert!(get(&mut self.scratch, name).as_ref() == self.model.get(name), "the value differs");
        match self.rng.u8(..3) {
            0 => {
                set(&mut self.scratch, name, &text);
                self.model.insert(name.to_owned(), text);
            }
            1 => {
                self.scratch.append(&key, &text).unwrap();
                self.model.entry(name.to_owned()).or_default().extend(text);
            }
            _ => {}
        }
        self.primary.give_back(&key, self.scratch.check_out(&key));
        self.primary.record_effects(&self.scratch.take_effects());
        self.primary.unpin(key.slot);
        self.scratch.give_back(&key, None);
        assert_eq!(counts(&self.scratch), (0, 0, 0));
    }

    /// Opens, advances or releases tickets whose keys may change meanwhile.
    fn read_ahead(&mut self) {
        let name = self.name();
        let Self { primary, tickets, rng, .. } = self;
        match rng.u8(..4) {
            0 => tickets.push(primary.open_ticket(FetchFor::Client)),
            1 if !tickets.is_empty() => {
                primary.release_ticket(tickets.swap_remove(rng.usize(..tickets.len())));
            }
            2 if !tickets.is_empty() => {
                primary.fetch(&tickets[rng.usize(..tickets.len())], &key(primary, &name));
            }
            _ => primary.decompress_fetched(),
        }
        assert!(
            primary.has_decompression_work()
                || tickets.iter().all(|it| primary.cold().is_fetched(it))
        );
    }

    /// Copies the shard of a key to a new store, while the primary compresses.
    fn sync(&mut self) {
        let name = self.name();
        let shard = Shard::of(key(&self.primary, &name).slot);
        let (mut target, sync) = (lane(), self.primary.begin_sync(shard));
        self.replicate();
        while copy_part(&mut self.primary, sync, &mut target).is_some() {
            self.background();
            self.replicate();
        }
        for (name, text) in &self.model {
            let is_sent = Shard::of(key(&target, name).slot) == shard;
            assert!(get(&mut target, name).as_ref() == is_sent.then_some(text), "{name}");
        }
    }

    fn background(&mut self) {
        self.read_ahead();
        let store = if self.rng.bool() { &mut self.primary } else { &mut self.replica };
        match self.rng.u8(..100) {
            0 => store.set_classes(&classes(self.rng.choice(CLASSES).unwrap())),
            1..10 => drop(dictionaries(store).train_next()),
            10..20 => drop(store.work(SLICE)),
            20..50 => store.work_on_compression(Budget { units: self.rng.u32(1..8000) }),
            _ => {
                let _ = store.end_compression_turn();
                store.begin_turn(Now::both(store.now().steady.plus(self.rng.u64(..300))));
            }
        }
    }

    fn replicate(&mut self) {
        for effect in &self.primary.take_effects() {
            self.replica.apply(&effect).unwrap();
        }
    }

    fn compare(&mut self, name: &str) {
        for store in [&mut self.primary, &mut self.replica] {
            let expected = self.model.get(name);
            assert!(get(store, name).as_ref() == expected, "{name}");
            assert_eq!(
                store.peek_shape(&key(store, name)).and_then(|it| it.text_len),
                expected.map(Vec::len)
            );
        }
    }

    /// Compares the primary's counters with its entries, and returns how many are long and compressed.
    fn recount(&mut self) -> u64 {
        let store = &mut self.primary;
        while store.work(SLICE).more {}
        let classes = store.classes().all().len();
        let mut long = 0;
        let mut sizes = vec![CompressedSizes::default(); classes + 1];
        for name in self.model.keys() {
            if let Some((codec, bytes)) =
                store.find_entry(&key(store, name)).unwrap().1.stored().compression()
            {
                sizes[store.classes().find(name.as_bytes()).map_or(classes, |it| it.0)]
                    .count(codec, bytes, 1);
                long += u64::from(codec.is_long());
            }
        }
        assert_eq!(
            (0..classes).map(|it| store.class_compression(it)).collect::<Vec<_>>(),
            sizes[..classes]
        );
        let (all, stats) =
            (sizes.into_iter().sum::<CompressedSizes>(), store.compression().stats());
        assert_eq!(
            (all.keys, all.plain_bytes, all.stored_bytes),
            (stats.keys, stats.plain_bytes, stats.stored_bytes)
        );
        assert_eq!(store.has_values_to_fetch(), long > 0);
        long
    }
}

#[test]
fn compressed_stores_agree_with_a_map() {
    let mut compressed = 0;
    for seed in 0..std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let compresses_everything = seed % 4 == 3;
        let primary = if compresses_everything { compressing_everything() } else { lane() };
        let mut world = World {
            primary,
            replica: lane(),
            scratch: small_store(),
            model: BTreeMap::new(),
            tickets: Vec::new(),
            rng: Rng::with_seed(seed),
        };
        world.primary.listen(Listener::Replicas, Detail::Changes);
        world.scratch.listen(Listener::Replicas, Detail::Changes);
        world.scratch.set_scratch(true);
        for step in 1..=STEPS {
            world.command();
            world.background();
            if step % 100 == 0 {
                world.sync();
                compressed += world.recount() * u64::from(!compresses_everything);
            }
            if step % (STEPS / 2) == 0 {
                world.primary.flush(None);
                world.model.clear();
            }
        }
        world.replicate();
        for ticket in std::mem::take(&mut world.tickets) {
            world.primary.release_ticket(ticket);
        }
        for (store, left) in
            [(&mut world.primary, compresses_everything), (&mut world.replica, false)]
        {
            store.set_classes(&Classes::default());
            settle(store);
            assert_eq!(store.compression().stats().dictionaries, u64::from(left));
            assert_eq!(
                (store.compression.reads().wanted_bytes(), store.compression.reads().bytes()),
                (0, 0)
            );
            assert!(!store.compression().do_writes_outrun_compression(usize::MAX));
        }
    }
    assert!(compressed > 0);
}

fn compressing_everything() -> Store {
    let mut store = small_store();
    store.enable_compression(Arc::new(Dictionaries::new(1)));
    store.compress_everything();
    store
}
