//! These tests make full syncs and snapshots of a shard with cold values, on a disk that delays, fails and stalls.

use std::collections::BTreeMap;

use fastrand::Rng;
use ringlane_base::{Database, Due, HashSeed, Millis, Now, Shard, Slot};
use ringlane_entries::read_ahead::READS_AHEAD_MAX;

use crate::{
    Budget, ColdOptions, Detail, Expiry, FetchFor, GROUP_HEAD_BYTES, Key, Listener, NewValue,
    Options, Removal, SnapshotWalk, Spill, Store, SyncId, SyncProgress, TaskStatus, TestDisk,
    Value,
};

const STEPS_MAX: usize = 20_000;

type Contents = BTreeMap<(Database, Vec<u8>), (Vec<u8>, Option<Due>)>;

fn store() -> Store {
    Store::new(Options { hash_seed: HashSeed(1), random_seed: 1, databases: 2, slots: 0..16 })
}

/// Names that are spread over this many slots of the first shard.
fn names(count: usize, slots: u16) -> Vec<String> {
    let tags = (0..u32::MAX).map(|it| it.to_string());
    let tags = tags.filter(|it| Shard::of(Slot::of(it.as_bytes())) == Shard::FIRST);
    let tags: Vec<_> = tags.take(slots.into()).collect();
    (0..count).map(|it| format!("{{{}}}{it}", tags[it % tags.len()])).collect()
}

/// Takes a snapshot, and returns it with the number of times that it has waited for the disk.
fn snapshot(store: &mut Store, disk: &mut TestDisk) -> (Contents, usize) {
    let (mut walk, mut all) = (SnapshotWalk::default(), Contents::new());
    for waits in 0..STEPS_MAX {
        let status =
            store.visit_fetched(&mut walk, Now::default(), |database, name, value, state| {
                let text = match value {
                    Value::Text(text) => text.to_vec(),
                    Value::Blob(blob) => blob.to_vec(),
                    Value::Integer(_) | Value::Collection(_) => {
                        unreachable!("the tests write only text")
                    }
                };
                all.insert((database, name.to_vec()), (text, state.expiry))
                    .map_or(Ok(()), |_| Err("a key came twice"))
            });
        if status.unwrap() == TaskStatus::Done {
            store.end_snapshot(walk);
            return (all, waits);
        }
        disk.step(store);
    }
    panic!("the snapshot does not end");
}

/// A store with cold values, and one without a cold file that receives its full sync.
struct Pair {
    source: Store,
    target: Store,
    disk: TestDisk,
    sync: SyncId,
    rng: Rng,
}

impl Pair {
    fn new(seed: u64, names: &[String], bytes: usize) -> Self {
        let (mut source, mut disk) = (store(), TestDisk::new(seed));
        source.enable_cold(ColdOptions::new(64 << 20));
        for name in names {
            let (key, text) =
                (source.key(Database(0), name.as_bytes()), name.repeat(bytes / name.len()));
            source.set(&key, NewValue::Text(text.as_bytes()), Expiry::Never).unwrap();
            while source.spill(&key) == Spill::Lagging {
                disk.settle(&mut source);
            }
        }
        disk.settle(&mut source);
        assert_eq!(source.cold().usage().keys, names.len() as u64);
        source.listen(Listener::Replicas, Detail::Changes);
        let sync = source.begin_sync(Shard::FIRST);
        Self { source, target: store(), disk, sync, rng: Rng::with_seed(seed) }
    }

    fn send_part(&mut self) -> SyncProgress {
        self.source.read_encoded_effects(false, |it| _ = self.target.replay_encoded(it, 0));
        let (copied, group) = self.source.next_sync_part(self.sync, 4000);
        self.target.replay_encoded(&group[GROUP_HEAD_BYTES..], 0).unwrap();
        copied
    }

    /// Completes the sync, and compares the stores. `between` is called after each part but the last.
    fn finish(&mut self, mut between: impl FnMut(&mut Self, SyncProgress)) {
        let has_ended = (0..STEPS_MAX).any(|_| {
            let copied = self.send_part();
            if copied != SyncProgress::All {
                between(self, copied);
            }
            copied == SyncProgress::All
        });
        assert!(has_ended);
        self.source.end_sync(self.sync);
        self.disk.faults = crate::DiskFaults::default();
        let received = snapshot(&mut self.target, &mut self.disk).0;
        assert!(snapshot(&mut self.source, &mut self.disk).0 == received, "the snapshots differ");
        self.disk.settle(&mut self.source);
        for (database, name) in received.keys() {
            let key = self.source.key(*database, name);
            assert_eq!(
                self.source.needs_fetch(&key),
                self.source.is_cold(&key),
                "a ticket was kept"
            );
        }
    }

    fn pass_time(&mut self, ms: u64) {
        self.source.begin_turn(Now::both(self.source.now().steady.plus(ms)));
        self.disk.step(&mut self.source);
    }

    /// Runs a command that reads the key.
    fn with_value(&mut self, key: &Key<'_>, command: impl FnOnce(&mut Store)) {
        let ticket = self.source.open_ticket(FetchFor::Client);
        while !self.source.fetch(&ticket, key) {
            self.disk.step(&mut self.source);
        }
        command(&mut self.source);
        self.source.release_ticket(ticket);
    }

    fn change_at_random(&mut self, names: &[String]) {
        let Self { source, rng, .. } = self;
        let [from, to] = [(); 2].map(|()| {
            source.key(Database(rng.u8(..5) / 4), names[rng.usize(..names.len())].as_bytes())
        });
        let text = rng.u64(..).to_le_bytes().repeat([100, 3000, 30_000][rng.usize(..3)]);
        match rng.u8(..100) {
            0..15 => source.set(&to, NewValue::Text(&text), Expiry::Never).unwrap(),
            15..25 => self.with_value(&to, |it| _ = it.append(&to, &text[..8])),
            25..40 if from != to => self.with_value(&from, |it| _ = it.rename(&from, &to)),
            40..50 if from != to => self.with_value(&from, |it| _ = it.copy(&from, &to)),
            50..55 => _ = source.set_expiry(&to, Some(Due::at(Millis(rng.u64(1..1 << 30))))),
            55..58 => _ = source.remove(&to, Removal::Deleted),
            58..61 => source.swap(Database(0), Database(1)),
            61 => source.flush(Some(Database(1))),
            62..66 => {
                source.pin(to.slot);
                self.send_part();
                self.source.unpin(to.slot);
            }
            _ => {
                for name in names {
                    source.spill(&source.key(to.database, name.as_bytes()));
                }
                source.flush_cold();
            }
        }
    }
}

#[test]
fn a_full_sync_is_exact_while_keys_change_spill_and_get_lost() {
    let names = names(40, 2);
    for seed in 0..std::env::var("RINGLANE_SEEDS").map_or(200, |it| it.parse().unwrap()) {
        println!("seed {seed}");
        let names = &names[..[4, 10, 40][seed as usize % 3]];
        let mut pair = Pair::new(seed, names, 1000);
        pair.disk.faults.delay_steps_max = 4;
        pair.disk.faults.read_errors = if seed % 4 == 0 { 0.1 } else { 0.0 };
        pair.finish(|pair, _| {
            (0..pair.rng.u8(..3)).for_each(|_| pair.change_at_random(names));
            pair.disk.step(&mut pair.source);
            pair.source.work(Budget { units: 100 });
        });
    }
}

#[test]
fn a_full_sync_reads_ahead_across_slots_and_promotes_nothing() {
    let (mut pair, mut waits) = (Pair::new(0, &names(200, 50), 1000), 0);
    pair.finish(|pair, copied| {
        if copied == SyncProgress::Waits {
            assert!(pair.source.is_sync_fetching(pair.sync));
            waits += 1;
            pair.disk.step(&mut pair.source);
        }
    });
    // The limit on names, which is tiny in tests, allows 14 at a time.
    assert!((1..20).contains(&waits), "{waits}");
    let stats = pair.source.stats().cold;
    assert_eq!((pair.source.cold().usage().keys, stats.promotions, stats.hits), (200, 0, 0));
}

#[test]
fn a_snapshot_reads_ahead_within_its_limits() {
    // Half of the memory for fetches is 1 MiB.
    for (keys, bytes, at_once) in [(1000, 600, READS_AHEAD_MAX), (40, 300_000, 4)] {
        let Pair { source, disk, .. } = &mut Pair::new(0, &names(keys, 50), bytes);
        let (contents, waits) = snapshot(source, disk);
        let least = keys / at_once;
        assert!(contents.len() == keys && (least..=3 * least).contains(&waits), "{waits}");
    }
}

#[test]
fn a_short_stall_costs_no_key_and_a_long_one_does_not_hold_a_sync_forever() {
    for (stall_ms, keys_left) in [(7000, 50), (u64::MAX, 0)] {
        let (mut pair, mut would_fail_save) = (Pair::new(0, &names(50, 4), 1000), false);
        pair.finish(|pair, _| {
            pair.disk.faults.is_stalled = pair.source.now().steady.0 < stall_ms;
            pair.pass_time(100);
            would_fail_save |=
                pair.source.is_too_stalled_to_save() && pair.source.total_len() == 50;
        });
        assert!(would_fail_save);
        assert_eq!(pair.target.total_len(), keys_left);
    }
}
