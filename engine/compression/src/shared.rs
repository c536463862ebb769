//! This module holds what the lanes of a process share: the samples and the latest dictionary of each class, and the
//! length of the long values that wait to be compressed.
//!
//! A class is trained when it has enough samples. Until it first has, it gets a *provisional* dictionary from fewer, and
//! goes on sampling. Afterwards it samples only when a lane reports that its ratio has fallen.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringlane_base::Millis;

use super::training::{Sample, Trained, train};

/// A class's dictionary is trained when it has this many samples, or this many bytes of them.
const SAMPLES_MAX: usize = 2000;
const CLASS_SAMPLE_BYTES_MAX: usize = 1 << 20;
/// When the samples of all classes take this much, the class with the most is trained.
pub const SAMPLE_BYTES_MAX: usize = 4 << 20;
/// The beginning of a class's first sample is taken beyond any limit, so that every class with a value is trained.
pub const FIRST_SAMPLE_BYTES: usize = 1 << 10;
/// A provisional dictionary is trained this long after the first sample, and then this long after there are `GROWTH`
/// times as many samples as the previous one had.
const PROVISIONAL_MS: u64 = 1000;
const GROWTH: usize = 4;
/// The time between two retrainings grows by `BACKOFF` while they follow each other closely. Meanwhile the class keeps
/// its dictionary.
const PAUSE_MS_MIN: u64 = 1000;
const PAUSE_MS_MAX: u64 = 3_600_000;
const BACKOFF: u64 = 4;
/// Long writes wait while the lanes have this many bytes of them to compress, on average.
pub const LONG_BACKLOG_BYTES_MAX: usize = 256 << 10;

/// The samples and dictionaries of a process. A lane locks them only between commands, and never waits for a training.
pub struct Dictionaries {
    lanes: usize,
    classes: Mutex<SharedClasses>,
    /// It grows whenever the lanes should look at their classes again.
    version: AtomicU64,
    trainings: AtomicU64,
    /// A write can only wait at its client's lane, so that has to know of the backlogs of the others.
    long_backlog_bytes: AtomicUsize,
    has_had_long_values: AtomicBool,
}

impl Dictionaries {
    pub fn new(lanes: usize) -> Self {
        Self {
            lanes: lanes.max(1),
            classes: Mutex::default(),
            version: AtomicU64::new(0),
            trainings: AtomicU64::new(0),
            long_backlog_bytes: AtomicUsize::new(0),
            has_had_long_values: AtomicBool::new(false),
        }
    }

    /// Trains one class that waits for it, and returns false if there is none. It takes tens of milliseconds.
    pub fn train_next(&self) -> bool {
        let mut classes = self.lock();
        let Some(class) = classes.0.iter_mut().find(|it| it.phase == Phase::Queued) else {
            return false;
        };
        class.phase = Phase::Training;
        let (name, samples) = (class.name.clone(), std::mem::take(&mut class.samples));
        let previous = class.trained.as_ref().map(|it| Arc::clone(&it.dictionary));
        drop(classes);
        let trained = train(samples, previous);
        if let Some(class) = self.lock().0.iter_mut().find(|it| it.name.ptr_eq(&name)) {
            class.finish(trained);
        }
        self.trainings.fetch_add(1, Ordering::Relaxed);
        self.announce();
        true
    }

    /// The number of trainings so far, including those whose dictionary was no better than its predecessor.
    pub fn trainings(&self) -> u64 {
        self.trainings.load(Ordering::Relaxed)
    }

    /// The bytes of all samples that wait for a training or are used by one.
    pub fn sample_bytes(&self) -> usize {
        self.lock().sample_bytes()
    }

    /// Whether a class with the option has had a long value, on any lane.
    #[inline]
    pub fn has_had_long_values(&self) -> bool {
        self.has_had_long_values.load(Ordering::Relaxed)
    }

    pub(crate) fn note_long_value(&self) {
        if !self.has_had_long_values() {
            self.has_had_long_values.store(true, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(crate) fn long_backlog_bytes_max(&self) -> usize {
        self.lanes * LONG_BACKLOG_BYTES_MAX
    }

    pub(crate) fn is_long_backlog_full(&self) -> bool {
        self.long_backlog_bytes.load(Ordering::SeqCst) >= self.long_backlog_bytes_max()
    }

    pub(crate) fn add_to_long_backlog(&self, bytes: usize) {
        self.long_backlog_bytes.fetch_add(bytes, Ordering::SeqCst);
    }

    /// Returns whether this has made room in a full backlog.
    pub(crate) fn take_from_long_backlog(&self, bytes: usize) -> bool {
        let before = self.long_backlog_bytes.fetch_sub(bytes, Ordering::SeqCst);
        (before - bytes + 1..=before).contains(&self.long_backlog_bytes_max())
    }

    pub fn lanes(&self) -> usize {
        self.lanes
    }

    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub fn announce(&self) {
        self.version.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, SharedClasses> {
        self.classes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(crate) struct SharedClasses(Vec<SharedClass>);

impl SharedClasses {
    /// Returns the handle of a class, which exists for as long as some lane keeps that.
    pub fn join(&mut self, name: &str) -> Arc<String> {
        let known = self.0.iter().filter_map(|it| it.name.upgrade()).find(|it| **it == name);
        known.unwrap_or_else(|| {
            let handle = Arc::new(name.to_owned());
            self.0.push(SharedClass {
                name: Arc::downgrade(&handle),
                provisional_samples: Some(0),
                ..SharedClass::default()
            });
            handle
        })
    }

    pub fn get(&mut self, handle: &Arc<String>) -> &mut SharedClass {
        let class = self.0.iter_mut().find(|it| it.name.as_ptr() == Arc::as_ptr(handle));
        class.expect("the handle keeps it")
    }

    pub fn remove_unused(&mut self) {
        self.0.retain(|it| it.name.strong_count() > 0);
    }

    fn sample_bytes(&self) -> usize {
        self.0.iter().map(|it| it.sample_bytes).sum()
    }

    /// Keeps those samples for which there is need and room.
    pub fn add_samples(&mut self, handle: &Arc<String>, samples: Vec<Sample>, now: Millis) {
        let mut total = self.sample_bytes();
        let class = self.get(handle);
        for mut sample in samples {
            if class.phase != Phase::Sampling || class.has_enough() {
                return;
            }
            if total >= SAMPLE_BYTES_MAX {
                if !class.samples.is_empty() {
                    return;
                }
                sample = sample[..sample.len().min(FIRST_SAMPLE_BYTES)].into();
            }
            total += sample.len();
            class.sample_bytes += sample.len();
            class.samples.push(sample);
            if class
                .provisional_samples
                .is_some_and(|before| class.samples.len() >= before * GROWTH)
            {
                class.provisional_at.get_or_insert(now.plus(PROVISIONAL_MS));
            }
        }
    }

    /// Queues the classes that should be trained now, and returns whether there were any.
    pub fn queue_due(&mut self, now: Millis) -> bool {
        let mut has_queued = false;
        for class in self.0.iter_mut().filter(|it| it.phase == Phase::Sampling) {
            if class.has_enough() || class.provisional_at.is_some_and(|at| at <= now) {
                class.queue(!class.has_enough());
                has_queued = true;
            }
        }
        if self.sample_bytes() >= SAMPLE_BYTES_MAX
            && !self.0.iter().any(|it| it.phase.awaits_dictionary())
            && let Some(class) = self.0.iter_mut().max_by_key(|it| it.sample_bytes)
        {
            class.queue(class.trained.is_none());
            has_queued = true;
        }
        has_queued
    }

    /// When `queue_due` has something to do even without further samples.
    pub fn next_due(&self) -> Option<Millis> {
        self.0.iter().filter_map(|it| it.provisional_at).min()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    #[default]
    Sampling,
    Queued,
    Training,
    Idle,
}

impl Phase {
    pub fn awaits_dictionary(self) -> bool {
        matches!(self, Self::Queued | Self::Training)
    }
}

#[derive(Default)]
pub(crate) struct SharedClass {
    name: Weak<String>,
    pub phase: Phase,
    pub trained: Option<Trained>,
    pub trainings: u64,
    samples: Vec<Sample>,
    sample_bytes: usize,
    /// When it is trained even without enough samples.
    provisional_at: Option<Millis>,
    /// The number of samples of the last training, until one has had enough.
    provisional_samples: Option<usize>,
    retrained_at: Millis,
    pause_ms: u64,
}

impl SharedClass {
    /// Begins to sample again, unless it is too early for that. Returns whether it did.
    pub fn retrain(&mut self, now: Millis) -> bool {
        let waited_ms = now.since(self.retrained_at);
        if self.phase != Phase::Idle || waited_ms < self.pause_ms {
            return false;
        }
        let longer_ms =
            if waited_ms < PAUSE_MS_MAX * BACKOFF { self.pause_ms * BACKOFF } else { 0 };
        (self.phase, self.retrained_at, self.pause_ms) =
            (Phase::Sampling, now, longer_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX));
        true
    }

    fn has_enough(&self) -> bool {
        self.samples.len() >= SAMPLES_MAX || self.sample_bytes >= CLASS_SAMPLE_BYTES_MAX
    }

    fn queue(&mut self, is_provisional: bool) {
        (self.phase, self.provisional_at) = (Phase::Queued, None);
        self.provisional_samples = is_provisional.then_some(self.samples.len());
    }

    fn finish(&mut self, trained: Trained) {
        self.phase = if self.provisional_samples.is_some() { Phase::Sampling } else { Phase::Idle };
        (self.trained, self.sample_bytes) = (Some(trained), 0);
        self.trainings += 1;
    }
}
