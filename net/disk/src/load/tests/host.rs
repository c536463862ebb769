//! This module provides a host whose lanes are threads with real stores. They share their memory, and do upkeep.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use ringlane_base::{Database, HashSeed, LaneId, Millis, Now, Owners};
use ringlane_store::types::{Hash, List};
use ringlane_store::{
    Budget, Classes, ColdOptions, DiskFaults, Limits, Metadata, Options, Policy, Store, TaskStatus,
    TestDisk, TypeName, Value,
};

use crate::{Host, Stopped, Task};

pub const DATABASES: u8 = 3;
pub const WRITTEN: Now = Now { wall: Millis(1_000_000), steady: Millis(500_000) };
/// Ten seconds later, in another process.
pub const LOADED: Now = Now { wall: Millis(1_010_000), steady: Millis(70_000) };

pub fn stores(owners: &Owners, now: Now) -> Vec<Store> {
    let store = |lane| {
        let (hash_seed, slots) = (HashSeed(now.wall.0), owners.room_of(lane));
        let mut store =
            Store::new(Options { hash_seed, random_seed: 1, databases: DATABASES, slots });
        store.begin_turn(now);
        store
    };
    owners.lanes().into_iter().map(store).collect()
}

/// The value, the time to live and the metadata of each key.
pub type Contents = BTreeMap<(Database, String), (Vec<Vec<u8>>, Option<u64>, Option<Metadata>)>;

pub fn contents(store: &Store) -> Contents {
    let mut all = Contents::new();
    let visited = store.visit_live(store.now(), |database, name, value, state| {
        let key = store.key(database, name);
        let value = match value {
            Value::Text(text) => vec![text.to_vec()],
            Value::Blob(blob) => vec![blob.to_vec()],
            Value::Integer(integer) => vec![integer.to_string().into()],
            Value::Collection(view) if view.type_name == TypeName::List => store
                .peek_collection::<List>(&key)
                .unwrap()
                .unwrap()
                .range(0, usize::MAX)
                .map(|it| it.to_vec())
                .collect(),
            Value::Collection(_) => {
                let mut fields: Vec<_> = store
                    .peek_collection::<Hash>(&key)
                    .unwrap()
                    .unwrap()
                    .iter()
                    .map(|it| it.0.to_vec())
                    .collect();
                fields.sort();
                fields
            }
        };
        if !value.is_empty() {
            let left = state.expiry.map(|it| it.left_ms(store.now()));
            all.insert(
                (database, String::from_utf8_lossy(name).into()),
                (value, left, state.metadata.clone()),
            );
        }
        Ok::<(), ()>(())
    });
    visited.unwrap();
    all
}

pub struct Threads {
    owners: Owners,
    stores: Vec<Arc<Mutex<Store>>>,
    faults: Arc<Mutex<DiskFaults>>,
    /// Each lane's queue, and the number of its unfinished tasks.
    queues: Vec<(flume::Sender<Task>, Arc<AtomicUsize>)>,
    pub libraries: Mutex<Vec<Vec<u8>>>,
    pub peak_bytes: Arc<AtomicUsize>,
    /// The most tasks that a lane has had at a time, including the running one.
    pub most_tasks: AtomicUsize,
    /// Further tasks are dropped, as by a lane that ends.
    pub tasks_left: AtomicUsize,
}

impl Threads {
    pub fn new(owners: Owners) -> Self {
        Self::limited(owners, 1 << 40, Policy::Adaptive)
    }

    pub fn limited(owners: Owners, pool: usize, policy: Policy) -> Self {
        let stores: Vec<_> =
            stores(&owners, LOADED).into_iter().map(Mutex::new).map(Arc::new).collect();
        let [total, peak_bytes] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        let faults = Arc::<Mutex<DiskFaults>>::default();
        let spawn = |store: &Arc<Mutex<Store>>| {
            let (queue, tasks) = flume::unbounded::<Task>();
            let (store, total, peak, mut own) =
                (Arc::clone(store), Arc::clone(&total), Arc::clone(&peak_bytes), 0);
            let (mut disk, faults) = (TestDisk::new(1), Arc::clone(&faults));
            let mut turn = move |task: &mut Task| {
                let mut store = store.lock().unwrap();
                let bytes_max = Some((own + pool).saturating_sub(total.load(Relaxed)));
                store.set_limits(Limits { bytes_max, entries_max: None, policy });
                store.set_whole_limit(Some(pool));
                let has_more = task(&mut store) != TaskStatus::Done;
                disk.faults = *faults.lock().unwrap();
                disk.step(&mut store);
                store.work(Budget { units: 100 });
                let before = std::mem::replace(&mut own, store.memory().total());
                total.fetch_add(own.wrapping_sub(before), Relaxed);
                peak.fetch_max(total.load(Relaxed), Relaxed);
                has_more
            };
            let unfinished = Arc::new(AtomicUsize::new(0));
            let counter = Arc::clone(&unfinished);
            std::thread::spawn(move || {
                for mut task in tasks {
                    while turn(&mut task) {}
                    counter.fetch_sub(1, Relaxed);
                }
            });
            (queue, unfinished)
        };
        let (queues, (libraries, most_tasks)) =
            (stores.iter().map(spawn).collect(), Default::default());
        Self {
            owners,
            stores,
            faults,
            queues,
            libraries,
            peak_bytes,
            most_tasks,
            tasks_left: usize::MAX.into(),
        }
    }

    /// Gives the lanes cold files of this size together.
    pub fn enable_cold(&self, file_bytes: u64, pool: usize) {
        let lanes = self.stores.len();
        let options = ColdOptions {
            memory_bytes: pool / lanes,
            ..ColdOptions::new(file_bytes / lanes as u64)
        };
        self.stores().for_each(|mut store| store.enable_cold(options));
    }

    pub fn set_faults(&self, faults: DiskFaults) {
        *self.faults.lock().unwrap() = faults;
    }

    pub fn stores(&self) -> impl Iterator<Item = MutexGuard<'_, Store>> {
        self.stores.iter().map(|store| store.lock().unwrap())
    }

    pub fn contents(&self) -> Contents {
        self.stores().flat_map(|store| contents(&store)).collect()
    }

    pub fn keys(&self) -> usize {
        self.stores().map(|store| store.total_len()).sum()
    }

    /// Does all upkeep that is due this long after the load.
    pub fn work_after(&self, ms: u64) {
        for mut store in self.stores() {
            store.begin_turn(Now { wall: LOADED.wall.plus(ms), steady: LOADED.steady.plus(ms) });
            store.begin_sweep();
            while store.work(Budget { units: 10_000 }).more {}
        }
    }
}

impl Host for Threads {
    fn lanes(&self) -> u16 {
        self.stores.len() as u16
    }

    fn owners(&self) -> &Owners {
        &self.owners
    }

    fn now(&self) -> Now {
        LOADED
    }

    fn maxmemory(&self) -> Option<u64> {
        None
    }

    fn scratch_bytes(&self) -> Arc<AtomicUsize> {
        Arc::default()
    }

    fn run(&self, lane: LaneId, task: Task) -> Result<(), Stopped> {
        if self.tasks_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok() {
            let (queue, unfinished) = &self.queues[lane.index()];
            self.most_tasks.fetch_max(unfinished.fetch_add(1, Relaxed) + 1, Relaxed);
            queue.send(task).map_err(|_| Stopped)?;
        }
        Ok(())
    }

    fn load_library_update(&self, update: &[u8]) -> Result<(), String> {
        self.load_library(update)
    }

    fn load_library(&self, source: &[u8]) -> Result<(), String> {
        self.libraries.lock().unwrap().push(source.to_vec());
        Ok(())
    }

    fn load_classes(&self, classes: &Classes) {
        self.stores().for_each(|mut store| store.set_classes(classes));
    }

    fn forget_definitions(&self) {
        self.libraries.lock().unwrap().clear();
    }

    fn note_progress(&self, loaded: u64, total: u64) {
        assert!(loaded <= total);
    }
}
