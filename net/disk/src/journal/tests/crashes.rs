//! This test drives the journal at random on a failing disk, and cuts the power before every disk operation. What is
//! left must never be damaged, and must load as a state that the model allows.

use std::io;

use fastrand::Rng;
use ringlane_base::wire::{bytes_of, read_whole};

use super::NOW;
use super::simulated_disk::{Faults, Files, SimulatedDisk};
use crate::journal::{Chain, Journal};

/// `RINGLANE_SEEDS` overrides this number.
const SEEDS: u64 = 60;
const STEPS: usize = 120;

/// A number that stands for the contents of all keys.
type Version = u64;

/// A change from one version to another, or a slice, which needs no earlier version.
type Entry = (Option<Version>, Version);

fn load(chain: &Chain) -> Version {
    let mut version = None;
    for frame in chain.frames(NOW).map(Result::unwrap).filter(|it| !it.records.is_empty()) {
        match read_whole::<Entry>(&frame.records).unwrap() {
            (None, slice) if frame.has_valid_slices => version = Some(slice),
            (Some(before), after) if version.is_some() => {
                assert_eq!(version.replace(after), Some(before), "a change is missing");
            }
            _ => {}
        }
    }
    version.expect("the chain has a complete copy")
}

struct Simulation {
    seed: u64,
    random: Rng,
    disk: SimulatedDisk,
    journal: Journal,
    version: Version,
    /// What a start may find. `None` stands for no journal.
    allowed: Vec<Option<Version>>,
    /// Whether a start may read what is appended now.
    counts: bool,
}

impl Simulation {
    fn check(&self, files: Files) {
        let chain = SimulatedDisk::new(files, 0).scan();
        let found =
            chain.unwrap_or_else(|it| panic!("seed {}: {it:?}", self.seed)).as_ref().map(load);
        assert!(self.allowed.contains(&found), "seed {}: found {found:?}", self.seed);
    }

    fn check_crashes(&self) {
        for files in self.disk.take_crashes() {
            self.check(files);
        }
    }

    /// Rules out every state before this one.
    fn promise(&mut self, version: Option<Version>) {
        self.check_crashes();
        let at = self.allowed.iter().rposition(|&it| it == version).unwrap();
        self.allowed.drain(..at);
    }

    fn change(&mut self) -> io::Result<()> {
        let before = self.version;
        self.version = self.random.u64(..);
        self.allowed.extend(self.counts.then_some(Some(self.version)));
        self.journal.append(&[&bytes_of(&Some(before)), &bytes_of(&self.version)], NOW)
    }

    fn sync(&mut self, completes: bool) -> io::Result<()> {
        let version = self.version;
        let job = if completes {
            self.journal.append(&[&bytes_of(&(None::<Version>, version))], NOW)?;
            self.counts = true;
            self.allowed.push(Some(version));
            self.journal.completion_job()
        } else {
            self.journal.sync_job()
        };
        let appended = (0..self.random.u8(..3)).try_for_each(|_| self.change());
        job.run()?;
        if self.counts {
            self.promise(Some(version));
        }
        appended
    }

    fn restart(&mut self, loses_power: bool) -> io::Result<()> {
        if loses_power {
            self.disk = SimulatedDisk::new(self.disk.after_power_failure(), self.random.u64(..));
            self.check(self.disk.files());
        }
        self.journal = self.disk.journal();
        self.counts = false;
        if let Some(chain) = self.disk.scan().unwrap() {
            self.version = load(&chain);
            self.journal.resume(&chain)?;
            self.check_crashes();
            (self.allowed, self.counts) = (vec![Some(self.version)], true);
        }
        self.journal.begin_file(NOW)
    }

    fn remove(&mut self) -> io::Result<()> {
        self.counts = false;
        self.allowed.push(None);
        self.journal.remove()?;
        self.promise(None);
        assert!(self.disk.after_power_failure().is_empty());
        Ok(())
    }

    fn step(&mut self) {
        let percent = [0, 0, 3, 30][self.random.usize(..4)];
        let capacity = (self.random.u8(..20) == 0).then(|| self.random.usize(..1_500));
        self.disk.set_faults(Faults { percent, capacity, fails_syncs: false });
        let result = match self.random.u8(..40) {
            0 => self.remove(),
            1..3 => self.restart(true),
            3..7 => self.restart(false),
            _ if self.journal.bytes() == 0 => self.journal.begin_file(NOW),
            // A caller may go on with the old file if a new one cannot be begun.
            7..12 if self.counts => self.journal.begin_file(NOW).or(Ok(())),
            7..12 => self.journal.begin_file(NOW),
            12..17 => self.sync(true),
            17..24 => self.sync(false),
            _ => self.change(),
        };
        if result.is_err() {
            self.journal.give_up();
            (self.version, self.counts) = (self.random.u64(..), false);
        }
        self.check_crashes();
        self.check(self.disk.files());
        if self.counts {
            assert_eq!(
                load(&self.disk.chain()),
                self.version,
                "seed {}: a kill loses a write",
                self.seed
            );
        }
    }
}

#[test]
fn no_crash_damages_the_journal_or_loses_a_synced_change() {
    for seed in 0..std::env::var("RINGLANE_SEEDS").map_or(SEEDS, |it| it.parse().unwrap()) {
        let disk = SimulatedDisk::new(Files::new(), !seed);
        let (random, journal) = (Rng::with_seed(seed), disk.journal());
        let mut simulation = Simulation {
            seed,
            random,
            disk,
            journal,
            version: 0,
            allowed: vec![None],
            counts: false,
        };
        for _ in 0..STEPS {
            simulation.step();
        }
    }
}
