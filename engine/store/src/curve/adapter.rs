//! This module holds the methods of `Store` that sample key accesses and report the estimated hit ratios.

use ringlane_entries::eviction::weight_of;

use super::model::Model;
use super::{
    Act, Curve, MEMORY_FACTORS, PARTLY_FILLED_BYTES, SEEN_MAX, SampledReads, Sampling, Seen,
};
use crate::{Key, Memory, Reads, Store};

impl Store {
    /// Notes a reference if its key is sampled.
    #[inline]
    fn sample(&mut self, key: &Key<'_>, act: Act) {
        if key.hash.0 < self.sampling.bound {
            self.note_sampled(key, act);
        }
    }

    #[inline]
    pub(crate) fn sample_read(&mut self, key: &Key<'_>, found: bool) {
        self.sample(key, if found { Act::Hit } else { Act::Miss });
    }

    #[inline]
    pub(crate) fn sample_write(&mut self, key: &Key<'_>) {
        self.sample(key, Act::Write);
    }

    #[cold]
    #[inline(never)]
    fn note_sampled(&mut self, key: &Key<'_>, act: Act) {
        if !self.is_own(self.slot_index(key.slot)) {
            return;
        }
        if self.sampling.seen.len() >= SEEN_MAX {
            self.sampling.lost += 1;
            return;
        }
        let found = if act == Act::Miss { None } else { self.find(key) };
        let (weight, due) = match found.map(|found| self.entry(found)) {
            Some(entry) if !self.is_gone(entry) => {
                (weight_of(entry) + entry.cold().map_or(0, |it| it.len as usize), entry.expiry())
            }
            Some(_) | None => (0, None),
        };
        self.sampling.seen.push(Seen {
            hash: key.hash.0,
            physical: self.database_table().physical(key.database),
            act,
            weight: u32::try_from(weight).unwrap_or(u32::MAX),
            due,
        });
    }

    /// Sets how many stores of the node take samples, which then are smaller. Call it before `set_sampling`.
    pub fn share_sampling(&mut self, stores: usize) {
        self.sampling.stores = stores;
    }

    /// Begins or ends the sampling.
    pub fn set_sampling(&mut self, on: bool) {
        if on == self.sampling.model.is_some() {
            return;
        }
        self.sampling = Sampling { stores: self.sampling.stores, ..Sampling::default() };
        if on {
            let model = Model::new(self.entries.rng().u64(..), self.sampling.stores);
            self.sampling.bound = model.bound();
            self.sampling.model = Some(Box::new(model));
            self.sampling.counted.seen = self.stats().reads;
        }
    }

    /// How many references wait to be taken up.
    #[inline]
    pub fn unlearned(&self) -> usize {
        self.sampling.seen.len()
    }

    /// Processes at most `most` buffered references. `rooms` holds the bytes that this store could use at each of
    /// `MEMORY_FACTORS`, or is None if the store has no limit.
    pub fn learn(&mut self, most: usize, rooms: Option<[usize; MEMORY_FACTORS.len()]>) {
        let Some(mut model) = self.sampling.model.take() else { return };
        let rooms = rooms.unwrap_or_else(|| {
            MEMORY_FACTORS.map(|factor| {
                if factor < 1.0 { (self.used_bytes() as f64 * factor) as usize } else { usize::MAX }
            })
        });
        // The cold file is taken to grow and shrink with the memory, as it does with the number of nodes.
        self.survey_values();
        let cold = self.usable_cold_bytes(rooms[MEMORY_FACTORS.len() / 2]) as f64;
        model.set_limits(
            self.limits().policy,
            // Sizes decide which values move to a cold file, but not which keys leave it.
            self.eviction().weighs_sizes && cold == 0.0,
            std::array::from_fn(|at| self.key_room(rooms[at]) + cold * MEMORY_FACTORS[at]),
        );
        let most = most.min(self.sampling.seen.len());
        for seen in self.sampling.seen.drain(..most) {
            if seen.hash < model.bound() {
                model.see(&seen, self.entries.now());
            }
        }
        if std::mem::take(&mut self.sampling.lost) > 0 {
            model.thin();
        }
        self.sampling.bound = model.bound();
        self.sampling.model = Some(model);
    }

    /// The bytes left for keys in a store of `bytes` bytes, after its fixed overhead. Tables, ghosts and timers grow
    /// with the keys.
    fn key_room(&self, bytes: usize) -> f64 {
        let Memory { fixed, slab_ahead, .. } = self.memory();
        let constant = fixed + slab_ahead + self.slab().pool_bytes();
        let scattered = self.slab().scattered_bytes();
        let used = self.used_bytes();
        let keys = self.eviction().bytes();
        let growing = used.saturating_sub(constant + scattered).max(keys).max(1);
        // A smaller store has as many pages that are partly filled: one of each size of cells.
        let size = bytes as f64 / used.max(1) as f64;
        let scattered = (scattered as f64 * size).max(scattered.min(PARTLY_FILLED_BYTES) as f64);
        (bytes as f64 - constant as f64 - scattered).max(0.0) * keys as f64 / growing as f64
    }

    /// Samples a quarter fewer keys from now on.
    pub fn thin_sample(&mut self) {
        if let Some(model) = &mut self.sampling.model {
            model.thin();
            self.sampling.bound = model.bound();
        }
    }

    /// The curve counts the reads of this period and of the one before.
    pub fn begin_curve_period(&mut self) {
        let Sampling { model, counted, .. } = &mut self.sampling;
        if let Some(model) = model {
            model.begin_period();
            counted.look(self.entries.reads());
            counted.periods = [Reads::default(), counted.periods[0]];
        }
    }

    /// The store is about to count its reads from zero.
    pub(crate) fn restart_counted(&mut self) {
        self.sampling.counted.look(self.entries.reads());
        self.sampling.counted.seen = Reads::default();
    }

    /// What is known of other sizes of memory; None while nothing is sampled.
    pub fn curve(&mut self) -> Option<Curve> {
        let Sampling { model, counted, .. } = &mut self.sampling;
        counted.look(self.entries.reads());
        let [now, before] = counted.periods;
        let reads = Reads { hits: now.hits + before.hits, misses: now.misses + before.misses };
        model.as_ref().map(|model| model.curve(reads))
    }

    pub fn sampled_reads(&self) -> SampledReads {
        self.sampling.model.as_ref().map_or_default(|model| model.total())
    }

    /// Bytes that the sample takes.
    pub fn sample_bytes(&self) -> usize {
        let Sampling { seen, model, .. } = &self.sampling;
        seen.capacity() * size_of::<Seen>() + model.as_ref().map_or(0, |model| model.bytes())
    }

    /// Keys of a physical database, or of all, have gone at once.
    pub(crate) fn flush_sample(&mut self, physical: Option<u8>) {
        if let Some(model) = &mut self.sampling.model {
            self.sampling.seen.clear();
            model.flush(physical);
        }
    }
}
