//! This module counts the requests and the CPU time of each slot. A lane counts its first commands of each second
//! exactly. After that it samples by time, and each sample stands for the commands since the one before. A command that
//! is not sampled costs a subtraction, and samples are so few that all lanes add them to one table.

use std::sync::atomic::{AtomicU64, Ordering};

use ringlane_base::{SLOT_COUNT, Shard, Slot};
use ringlane_cluster_core::hot_shards::Cost;
use ringlane_command::{CommandSpec, Flags, Run};
use ringlane_io::clock;

/// The sampling begins anew after this time.
const PERIOD_MS: u64 = 1000;

/// The samples of a period that are exact, and those after which the time between two samples doubles.
const EXACT_SAMPLES: u32 = 1024;
const DOUBLING_SAMPLES: u32 = 128;

/// The longest time between two samples. A command that takes longer is always counted.
const GAP_US_MAX: u64 = 512;

/// The most keys of a command that are looked at, in an exact sample and in any other.
const EXACT_KEYS_MAX: usize = 32;
const SAMPLED_KEYS_MAX: usize = 4;

/// A simple command that seems to take longer was interrupted by the operating system, which is not the slot's fault.
const SIMPLE_US_MAX: u64 = 100;

#[derive(Default)]
struct Counter {
    requests: AtomicU64,
    cpu_ns: AtomicU64,
}

impl Counter {
    fn add(&self, cost: Cost) {
        self.requests.fetch_add(cost.requests, Ordering::Relaxed);
        self.cpu_ns.fetch_add(cost.cpu_ns, Ordering::Relaxed);
    }

    fn get(&self) -> Cost {
        Cost {
            requests: self.requests.load(Ordering::Relaxed),
            cpu_ns: self.cpu_ns.load(Ordering::Relaxed),
        }
    }

    fn take(&self) -> Option<Cost> {
        (self.get() != Cost::default()).then(|| Cost {
            requests: self.requests.swap(0, Ordering::Relaxed),
            cpu_ns: self.cpu_ns.swap(0, Ordering::Relaxed),
        })
    }
}

/// What the lanes of a node have run.
pub struct SlotCosts {
    /// For each slot, since the start or the last reset.
    slots: Box<[Counter]>,
    /// For each shard, since the last report to the Raft leader.
    shards: Box<[Counter]>,
}

impl Default for SlotCosts {
    fn default() -> Self {
        Self {
            slots: (0..SLOT_COUNT).map(|_| Counter::default()).collect(),
            shards: Shard::all().map(|_| Counter::default()).collect(),
        }
    }
}

impl SlotCosts {
    pub fn of(&self, slot: Slot) -> Cost {
        self.slots[slot.index()].get()
    }

    /// Makes the counts of the slots begin anew.
    pub fn reset(&self) {
        for counter in &self.slots {
            counter.take();
        }
    }

    /// The shards that have had requests since the last call.
    pub fn take_shards(&self) -> Vec<(Shard, Cost)> {
        Shard::all().zip(&self.shards).filter_map(|(shard, it)| Some((shard, it.take()?))).collect()
    }

    fn add(&self, slot: Slot, cost: Cost) {
        self.slots[slot.index()].add(cost);
        self.shards[Shard::of(slot).index()].add(cost);
    }
}

/// Chooses the commands of one lane that are counted. If `is_due` returns true, one of the `sample` methods must follow.
pub struct SlotSampler {
    /// The ticks that commands may take before the next sample. It is never above `gap_ticks`.
    credit: i64,
    /// The longest time between two samples at present. It is 0 while every command is counted.
    gap_ticks: u64,
    samples: u32,
    began_ms: u64,
    /// See `note_unsplit`.
    is_unsplit: bool,
    random: fastrand::Rng,
}

impl Default for SlotSampler {
    fn default() -> Self {
        let random = fastrand::Rng::with_seed(0);
        Self { credit: 0, gap_ticks: 0, samples: 0, began_ms: 0, is_unsplit: false, random }
    }
}

impl SlotSampler {
    /// Whether the commands that have just taken so many ticks are to be sampled.
    #[inline]
    pub fn is_due(&mut self, ticks: u64) -> bool {
        self.credit = self.credit.wrapping_sub(ticks as i64);
        self.credit < 0
    }

    /// Begins a new period if it is time.
    pub fn tick(&mut self, now_ms: u64) {
        if now_ms.abs_diff(self.began_ms) >= PERIOD_MS {
            (self.credit, self.gap_ticks, self.samples, self.began_ms) = (0, 0, 0, now_ms);
        }
    }

    /// Notes that the command of a connection has run on this lane's store as a whole.
    #[inline]
    pub fn note_unsplit(&mut self) {
        self.is_unsplit = true;
    }

    /// Counts the command of a connection, unless it was split into parts, which are counted where they run.
    #[inline]
    pub fn count_unsplit(
        &mut self,
        costs: &SlotCosts,
        spec: &CommandSpec,
        ticks: u64,
        args: &[&[u8]],
    ) {
        if std::mem::take(&mut self.is_unsplit)
            || !(spec.merge.is_by_key() || spec.overwrites_pairs())
        {
            self.count(costs, spec, ticks, args);
        }
    }

    /// Counts a command, or a part of one. It is a request for each of its keys, and they share its time.
    #[inline]
    pub fn count(&mut self, costs: &SlotCosts, spec: &CommandSpec, ticks: u64, args: &[&[u8]]) {
        if self.is_due(ticks) {
            self.sample_command(costs, spec, ticks, args);
        }
    }

    #[cold]
    fn sample_command(
        &mut self,
        costs: &SlotCosts,
        spec: &CommandSpec,
        ticks: u64,
        args: &[&[u8]],
    ) {
        let keys_max = if self.gap_ticks == 0 { EXACT_KEYS_MAX } else { SAMPLED_KEYS_MAX };
        let weight = self.weigh(ticks);
        // A command that was refused may lack arguments.
        if !matches!(spec.run, Run::Store(_)) || args.len() < spec.arity.least() {
            return;
        }
        let keys = spec.key_positions(args.len(), |at| args[at]);
        let is_simple = spec.flags.contains(Flags::FAST);
        let ticks = if is_simple { without_stall(ticks, keys.len()) } else { ticks };
        let (each, step) = (ticks as f64 / keys.len() as f64, keys.len().div_ceil(keys_max).max(1));
        for at in keys.skip(self.random.usize(..step)).step_by(step) {
            costs.add(Slot::of(args[at]), self.cost(weight * step as f64, each));
        }
    }

    /// Samples simple commands of one key each that were timed together. A command that has run elsewhere has no slot.
    #[cold]
    pub fn sample_run(
        &mut self,
        costs: &SlotCosts,
        ticks: u64,
        slots: impl ExactSizeIterator<Item = Option<Slot>>,
    ) {
        let weight = self.weigh(ticks);
        let each = without_stall(ticks, 1) as f64 / slots.len() as f64;
        for slot in slots.flatten() {
            costs.add(slot, self.cost(weight, each));
        }
    }

    /// Returns how many such commands a sample of so many ticks stands for, and chooses the next one.
    fn weigh(&mut self, ticks: u64) -> f64 {
        let mut covered = 0;
        if ticks > self.gap_ticks {
            (self.credit, covered) = (self.credit.wrapping_add(ticks as i64), ticks);
        }
        // The gaps vary, so that they do not fall into step with a client's pattern.
        while self.credit < 0 {
            let gap = self.random.u64(self.gap_ticks / 2..=self.gap_ticks).max(1);
            (self.credit, covered) = (self.credit + gap as i64, covered + gap);
        }
        self.samples = self.samples.saturating_add(1);
        if self.samples >= EXACT_SAMPLES && self.samples.is_multiple_of(DOUBLING_SAMPLES) {
            let ticks_per_us = clock::ticks_per_us();
            self.gap_ticks = (2 * self.gap_ticks).clamp(ticks_per_us, GAP_US_MAX * ticks_per_us);
        }
        covered as f64 / ticks.max(1) as f64
    }

    /// The cost of so many requests of so many ticks each. A fraction of a request is rounded at random.
    #[inline]
    fn cost(&mut self, requests: f64, ticks: f64) -> Cost {
        Cost {
            requests: (requests + self.random.f64()) as u64,
            cpu_ns: (requests * ticks * 1000.0 / clock::ticks_per_us() as f64) as u64,
        }
    }
}

#[inline]
fn without_stall(ticks: u64, keys: usize) -> u64 {
    ticks.min((SIMPLE_US_MAX + keys as u64) * clock::ticks_per_us())
}

#[cfg(test)]
mod tests {
    use ringlane_command::table;

    use super::*;

    fn count(sampler: &mut SlotSampler, costs: &SlotCosts, ns: u64, words: &[&[u8]]) {
        let spec = table::lookup(words[0]).expect("it is a command");
        sampler.count(costs, spec, ns * clock::ticks_per_us() / 1000, words);
    }

    fn assert_near(found: u64, expected: u64) {
        assert!(found.abs_diff(expected) <= expected / 8, "{found} instead of {expected}");
    }

    #[test]
    fn few_commands_are_counted_exactly() {
        let (mut sampler, costs) = (SlotSampler::default(), SlotCosts::default());
        for second in 1..=3 {
            sampler.tick(second * PERIOD_MS);
            for _ in 0..EXACT_SAMPLES {
                count(&mut sampler, &costs, 2000, &[b"MSET", b"a", b"1", b"b", b"2"]);
            }
        }
        let requests = 3 * u64::from(EXACT_SAMPLES);
        let (slot, expected) = (Slot::of(b"a"), Cost { requests, cpu_ns: requests * 1000 });
        assert_eq!((costs.of(slot), costs.of(Slot::of(b"1"))), (expected, Cost::default()));
        costs.reset();
        assert_eq!(costs.of(slot), Cost::default());
        assert!(costs.take_shards().contains(&(Shard::of(slot), expected)));
        assert_eq!(costs.take_shards(), []);
    }

    #[test]
    fn a_busy_lane_takes_few_samples_that_stand_for_all_commands() {
        let (mut sampler, costs) = (SlotSampler::default(), SlotCosts::default());
        let mut many: Vec<&[u8]> = vec![b"MGET"];
        many.extend([&b"c"[..], b"c", b"d"].repeat(33));
        for _ in 0..50_000 {
            (0..4).for_each(|_| count(&mut sampler, &costs, 1000, &[b"GET", b"a"]));
            count(&mut sampler, &costs, 6000, &[b"GET", b"b"]);
            count(&mut sampler, &costs, 9900, &many);
        }
        assert!(sampler.samples < 5000, "{} samples in a second", sampler.samples);
        for (key, requests, ns) in
            [(b"a", 4, 4000), (b"b", 1, 6000), (b"c", 66, 6600), (b"d", 33, 3300)]
        {
            let cost = costs.of(Slot::of(key));
            assert_near(cost.requests, 50_000 * requests);
            assert_near(cost.cpu_ns, 50_000 * ns);
        }
        // A long command is always counted, and a stall of the machine is not.
        count(&mut sampler, &costs, 9_000_000, &[b"SORT", b"e"]);
        count(&mut sampler, &costs, 9_000_000, &[b"GET", b"f"]);
        assert_eq!(costs.of(Slot::of(b"e")), Cost { requests: 1, cpu_ns: 9_000_000 });
        assert_eq!(costs.of(Slot::of(b"f")).cpu_ns, (SIMPLE_US_MAX + 1) * 1000);
    }
}
