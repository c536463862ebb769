//! This module hands the work of a load to the lanes, and keeps them within the memory limit.

use std::cell::Cell;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use ringlane_base::{Charge, LaneId};
use ringlane_store::{LoadPressure, Shedding, Spilling, Stamp, Store, TaskStatus, Unloadable};

use super::{LoadError, Loaded, Options};
use crate::Host;

/// The units of work in one call of a task. A unit takes about 100 ns.
pub const UNITS_PER_CALL: usize = 1500;
/// The batches that all lanes have yet to apply may take this part of `maxmemory`, or these bytes if they are more. Those that
/// are being collected take half as much, within the bounds of a batch.
const BATCHES_PART: u64 = 128;
const BATCHES_BYTES_MIN: usize = 1 << 20;
const BATCH_BYTES_MIN: usize = 8 << 10;
pub const BATCH_BYTES_MAX: usize = 64 << 10;
/// A cluster node leaves no key out before it exceeds its limit by this much, because all its shards then need full syncs.
const CLUSTER_SLACK_BYTES_MIN: i128 = 8 << 20;
/// The most tasks that a lane has at a time. This also bounds by how much it exceeds the limit before keys are shed.
pub const TASKS_MAX: usize = 8;

/// A position in a file.
#[derive(Clone)]
pub struct Place {
    pub path: Arc<Path>,
    pub offset: u64,
}

impl Place {
    #[inline]
    pub fn is(&self, other: &Self) -> bool {
        self.offset == other.offset && Arc::ptr_eq(&self.path, &other.path)
    }

    pub fn describe(&self, cause: impl std::fmt::Display) -> String {
        format!("{} at offset {}: {cause}", self.path.display(), self.offset)
    }

    pub fn library_error(&self, reason: &str) -> LoadError {
        LoadError::Unusable(
            self.describe(format_args!("a function library cannot be loaded: {reason}")),
        )
    }

    /// The key is damaged only if the checksum at the end of its RDB file says so.
    pub fn entry_error(&self) -> LoadError {
        LoadError::Unusable(self.describe("a key has a value that Ringlane cannot decode"))
    }

    pub fn error(&self, cause: Unloadable) -> LoadError {
        match cause {
            Unloadable::Malformed => LoadError::Damaged(self.describe("a key or its value is invalid")),
            Unloadable::OutOfMemory => {
                LoadError::Unusable(self.describe("a key is too long, or the system has no memory for it"))
            }
            Unloadable::Database(number) => LoadError::Unusable(self.describe(format_args!(
                "the file uses database {number}, so the setting `databases` must be greater than that"
            ))),
        }
    }
}

/// What tasks report to the reading thread.
#[derive(Default)]
struct Signals {
    failure: OnceLock<LoadError>,
    lacks_memory: AtomicBool,
}

/// One of a lane's `TASKS_MAX` places, which becomes free when its task is dropped.
struct Permit {
    lane: LaneId,
    returned: flume::Receiver<()>,
    /// The memory of the task's batch, and where to say that it is free.
    batch: Option<(Charge, flume::Sender<()>)>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let _ = self.returned.try_recv();
        if let Some((charge, freed)) = self.batch.take() {
            drop(charge);
            // One notice is enough.
            let _ = freed.try_send(());
        }
    }
}

pub struct Lanes<'h> {
    host: &'h dyn Host,
    may_skip_keys: Cell<bool>,
    signals: Arc<Signals>,
    permits: Vec<(flume::Sender<()>, flume::Receiver<()>)>,
    batches_bytes: Arc<AtomicUsize>,
    batches_bytes_max: usize,
    /// The bytes of the batches since all lanes last checked their memory.
    unchecked_bytes: Cell<usize>,
    freed: (flume::Sender<()>, flume::Receiver<()>),
    /// The least excess that is tolerated, until the first keys are shed. From then on none is.
    slack_bytes_min: Cell<Option<i128>>,
}

impl<'h> Lanes<'h> {
    pub fn new(host: &'h dyn Host) -> Self {
        let permits = (0..host.lanes()).map(|_| flume::bounded(TASKS_MAX)).collect();
        let batches_bytes_max = host.maxmemory().unwrap_or(u64::MAX) / BATCHES_PART;
        Self {
            host,
            may_skip_keys: Cell::new(true),
            signals: Arc::default(),
            permits,
            batches_bytes: host.scratch_bytes(),
            batches_bytes_max: (batches_bytes_max as usize).max(BATCHES_BYTES_MIN),
            unchecked_bytes: Cell::new(0),
            freed: flume::bounded(1),
            slack_bytes_min: Cell::new(Some(0)),
        }
    }

    /// Puts the stores into their loading state, has `read` fill them, and empties them again if that fails.
    pub fn load(
        host: &'h dyn Host,
        options: Options,
        is_journal: bool,
        read: impl FnOnce(&Self) -> Result<Loaded, LoadError>,
    ) -> Result<Loaded, LoadError> {
        let lanes = Self::new(host);
        if options.is_cluster {
            lanes.slack_bytes_min.set(Some(CLUSTER_SLACK_BYTES_MIN));
        }
        lanes.ask(move |store| store.begin_loading(is_journal))?;
        let result = read(&lanes).and_then(|loaded| lanes.finish(loaded));
        if let Err(LoadError::Damaged(_) | LoadError::Unusable(_)) = result {
            lanes.ask(Store::empty_whole)?;
            host.forget_definitions();
        }
        result
    }

    /// Whether keys have been left out or lost that must not be evicted.
    pub fn lack_protected_keys(&self) -> Result<bool, LoadError> {
        let needs_all = !self.may_skip_keys.get();
        let answers =
            self.ask(move |it| it.lacks_protected_key() || (needs_all && it.skipped_keys() > 0))?;
        Ok(answers.contains(&true))
    }

    /// Empties the stores for another reading of a journal, which leaves no key out.
    pub fn restart_without_limit(&self) -> Result<(), LoadError> {
        self.may_skip_keys.set(false);
        self.ask(|store| {
            store.empty_whole();
            store.begin_loading(true);
        })
        .map(drop)
    }

    fn finish(&self, mut loaded: Loaded) -> Result<Loaded, LoadError> {
        self.wait()?;
        loaded.is_crowded = self.make_room()?;
        let mut greatest = Stamp::default();
        for (keys, skipped, clock) in
            self.ask(|it| (it.total_len(), it.skipped_keys(), it.clock()))?
        {
            loaded.keys += keys as u64;
            loaded.skipped_keys += skipped;
            greatest = greatest.max(clock);
        }
        self.ask(move |store| store.raise_clock(greatest))?;
        Ok(loaded)
    }

    pub fn host(&self) -> &'h dyn Host {
        self.host
    }

    pub fn all(&self) -> impl Iterator<Item = LaneId> + use<> {
        (0..self.host.lanes()).map(LaneId)
    }

    /// A lane gets its keys in batches of about this size.
    pub fn batch_bytes(&self) -> usize {
        (self.batches_bytes_max / 2 / self.permits.len()).clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX)
    }

    /// Has a lane call `step`, which holds a batch of this size, until it is done. The error may be that of any earlier task.
    pub fn run(
        &self,
        lane: LaneId,
        bytes: usize,
        step: impl FnMut(&mut Store) -> Result<TaskStatus, LoadError> + Send + 'static,
    ) -> Result<(), LoadError> {
        // A lane's budget shrinks while others grow, so one that gets no keys has to check its memory too.
        if self.unchecked_bytes.get() >= self.batches_bytes_max {
            self.unchecked_bytes.set(0);
            for other in self.all().filter(|it| *it != lane) {
                self.run_and_check_memory(other, 0, |_| Ok(TaskStatus::Done))?;
            }
        }
        self.unchecked_bytes.set(self.unchecked_bytes.get() + bytes);
        self.run_and_check_memory(lane, bytes, step)
    }

    fn run_and_check_memory(
        &self,
        lane: LaneId,
        bytes: usize,
        mut step: impl FnMut(&mut Store) -> Result<TaskStatus, LoadError> + Send + 'static,
    ) -> Result<(), LoadError> {
        let (mut permit, signals) = (self.acquire(lane), Arc::clone(&self.signals));
        permit.batch = Some((self.charge(bytes), self.freed.0.clone()));
        self.check()?;
        if self.signals.lacks_memory.load(Ordering::Relaxed) {
            self.make_room()?;
        }
        let (may_skip_keys, has_slack) =
            (self.may_skip_keys.get(), self.slack_bytes_min.get().is_some());
        let task = move |store: &mut Store| {
            let result = match store.prepare_load(UNITS_PER_CALL) {
                TaskStatus::Done => step(store).map_err(|error| signals.failure.set(error)),
                status @ (TaskStatus::Busy | TaskStatus::Waiting) => Ok(status),
            };
            // A store that has nothing to spill may still get memory from the others.
            let lacks_memory = |it: LoadPressure| {
                (it.spill_excess > 0 && store.cold().is_on())
                    || (it.excess > if has_slack { it.slack } else { 0 }
                        && may_skip_keys
                        && it.shed_heat.is_some())
            };
            if store.load_pressure().is_some_and(lacks_memory) {
                signals.lacks_memory.store(true, Ordering::Relaxed);
            }
            result.unwrap_or(TaskStatus::Done)
        };
        self.submit(permit, task)
    }

    /// Waits until the lane has room for another task.
    fn acquire(&self, lane: LaneId) -> Permit {
        let (taken, returned) = &self.permits[lane.index()];
        taken.send(()).expect("the receiver is kept with the sender");
        Permit { lane, returned: returned.clone(), batch: None }
    }

    /// Waits until the lanes together have room for another batch.
    fn charge(&self, bytes: usize) -> Charge {
        loop {
            if let Some(charge) = Charge::within(&self.batches_bytes, bytes, self.batches_bytes_max)
            {
                return charge;
            }
            self.freed.1.recv().expect("the sender is kept with the receiver");
        }
    }

    fn submit(
        &self,
        permit: Permit,
        mut step: impl FnMut(&mut Store) -> TaskStatus + Send + 'static,
    ) -> Result<(), LoadError> {
        let lane = permit.lane;
        let task = move |store: &mut Store| {
            let _held = &permit;
            step(store)
        };
        Ok(self.host.run(lane, Box::new(task))?)
    }

    /// Waits until all tasks have ended.
    pub fn wait(&self) -> Result<(), LoadError> {
        self.ask(|_| ())?;
        self.check()
    }

    fn check(&self) -> Result<(), LoadError> {
        self.signals.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Runs `question` on every lane after its earlier tasks.
    pub fn ask<T: Send + 'static>(
        &self,
        question: impl Fn(&mut Store) -> T + Copy + Send + 'static,
    ) -> Result<Vec<T>, LoadError> {
        self.poll(|| move |store: &mut Store| Some(question(store)))
    }

    /// Has every lane call a function once a turn until that has an answer.
    pub fn poll<T: Send + 'static, F: FnMut(&mut Store) -> Option<T> + Send + 'static>(
        &self,
        create: impl Fn() -> F,
    ) -> Result<Vec<T>, LoadError> {
        let (sender, answers) = flume::bounded(self.permits.len());
        for lane in self.all() {
            let (mut step, sender) = (create(), sender.clone());
            self.submit(self.acquire(lane), move |store| {
                TaskStatus::busy_if(step(store).map(|it| sender.send(it)).is_none())
            })?;
        }
        drop(sender);
        self.all().map(|_| answers.recv().map_err(|_| LoadError::Stopped)).collect()
    }

    /// The memory of the stores that have a limit.
    pub fn pressures(&self) -> Result<Vec<LoadPressure>, LoadError> {
        // A lane updates its store's limit between two turns.
        let pressures = self.poll(|| {
            let mut has_waited = false;
            move |store: &mut Store| {
                std::mem::replace(&mut has_waited, true).then(|| store.load_pressure())
            }
        })?;
        Ok(pressures.into_iter().flatten().collect())
    }

    /// Runs a task on every lane, and waits until all are done.
    fn complete<F: FnMut(&mut Store) -> TaskStatus + Send + 'static>(
        &self,
        create: impl Fn() -> F,
    ) -> Result<(), LoadError> {
        self.all().try_for_each(|lane| self.submit(self.acquire(lane), create()))?;
        self.wait()
    }

    /// Spills or else sheds the least used keys of all lanes until they fit their limits together, or nothing more can go.
    /// The lanes share their memory, so one that was loaded early must make room for the hotter keys of another. Returns whether
    /// they exceed their limits by so little that this is left to eviction.
    fn make_room(&self) -> Result<bool, LoadError> {
        self.complete(|| |store: &mut Store| store.prepare_load(UNITS_PER_CALL))?;
        let is_crowded = loop {
            let pressures = self.pressures()?;
            let heat_to_free = |of: fn(&LoadPressure) -> (i64, Option<u8>)| {
                let all = pressures.iter().map(of);
                let excess: i128 = all.clone().map(|it| i128::from(it.0)).sum();
                all.filter_map(|it| it.1).min().filter(|_| excess > 0)
            };
            if let Some(heat) = heat_to_free(|it| (it.spill_excess, it.spill_heat)) {
                self.complete(|| {
                    let mut spilling = Spilling::new(heat);
                    move |store: &mut Store| store.spill_loaded(&mut spilling, UNITS_PER_CALL)
                })?;
            } else if self.may_skip_keys.get()
                && let Some(heat) = heat_to_free(|it| (it.excess, it.shed_heat))
            {
                let sum = |of: fn(&LoadPressure) -> i64| -> i128 {
                    pressures.iter().map(|it| i128::from(of(it))).sum()
                };
                let slack = self.slack_bytes_min.get().map(|min| min.max(sum(|it| it.slack)));
                if Some(sum(|it| it.excess)) <= slack {
                    break true;
                }
                self.slack_bytes_min.set(None);
                self.complete(|| {
                    let mut shedding = Shedding::new(heat);
                    move |store: &mut Store| {
                        TaskStatus::busy_if(store.shed(&mut shedding, UNITS_PER_CALL))
                    }
                })?;
            } else {
                break false;
            }
        };
        self.signals.lacks_memory.store(false, Ordering::Relaxed);
        Ok(is_crowded)
    }
}
