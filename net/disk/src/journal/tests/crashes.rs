//! This test drives the journal at random on a failing disk, and cuts the power before every disk operation. What is
//! left must never be damaged, and must load as a state that the model allows.

use fastrand::Rng;
use ringlane_base::wire::{Reader, Wire, bytes_of};

use super::NOW;
use super::simulated_disk::{Faults, Files, SimulatedDisk};
use crate::journal::{Chain, Journal, RewriteEnd, Target};

/// `RINGLANE_SEEDS` overrides this number.
const SEEDS: u64 = 60;
const STEPS: usize = 120;

/// A number that stands for the contents of all keys.
type Version = u64;

/// A change from one version to another, or a slice, which needs no earlier version.
type Entry = (Option<Version>, Version);

fn load(chain: &Chain) -> Version {
    let mut version = None;
    for frame in chain.frames(NOW).map(Result::unwrap) {
        let mut entries = Reader::new(&frame.records);
        while !entries.is_empty() {
            match Entry::read(&mut entries).unwrap() {
                (None, slice) if frame.has_valid_slices => version = Some(slice),
                (Some(before), after) if version.is_some() => {
                    assert_eq!(version.replace(after), Some(before), "a change is missing");
                }
                _ => {}
            }
        }
    }
    version.expect("the chain has a complete copy")
}

/// It uses the journal as a server does.
struct Simulation {
    seed: u64,
    random: Rng,
    disk: SimulatedDisk,
    journal: Journal,
    version: Version,
    /// What a start may find. `None` stands for no journal.
    allowed: Vec<Option<Version>>,
    /// The changes that the current file lacks. None unless a start would read them once they are written.
    unwritten: Option<Vec<u8>>,
    is_rewriting: bool,
    /// How often a failed rewrite and a failed write were followed by a sync of the same file.
    survivals: [u32; 2],
    has_survived: [bool; 2],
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

    /// Returns the records of a new change, which the current file has yet to get.
    fn new_change(&mut self) -> Vec<u8> {
        let before = std::mem::replace(&mut self.version, self.random.u64(..));
        let records = bytes_of(&(Some(before), self.version));
        self.allowed.push(Some(self.version));
        self.unwritten.iter_mut().for_each(|it| it.extend(&records));
        records
    }

    fn change(&mut self) {
        let records = self.new_change();
        if self.is_rewriting && self.journal.append_to(Target::Rewrite, &records, NOW).is_err() {
            self.end_rewrite();
        }
        self.flush();
    }

    fn flush(&mut self) {
        let Some(unwritten) = &mut self.unwritten else { return };
        let mut result = Ok(());
        if !self.journal.has_current_file() {
            if self.is_rewriting {
                return;
            }
            result = self.journal.begin_file(NOW);
        }
        if !unwritten.is_empty() {
            result = result.and_then(|()| self.journal.append_to(Target::Current, unwritten, NOW));
        }
        match result {
            Ok(()) => unwritten.clear(),
            Err(_) if self.journal.can_continue() => self.has_survived[1] = true,
            Err(_) => self.give_up(),
        }
    }

    fn is_written(&self) -> bool {
        self.unwritten.as_ref().is_some_and(Vec::is_empty) && self.journal.has_current_file()
    }

    fn give_up(&mut self) {
        self.journal.give_up();
        (self.unwritten, self.has_survived) = (None, [false; 2]);
    }

    fn end_rewrite(&mut self) -> RewriteEnd {
        self.is_rewriting = false;
        let end = self.journal.end_rewrite();
        match end {
            RewriteEnd::Completed => {
                (self.unwritten, self.has_survived) = (Some(Vec::new()), [false; 2]);
            }
            RewriteEnd::Abandoned => self.has_survived[0] = self.unwritten.is_some(),
            RewriteEnd::Uncertain => self.give_up(),
        }
        end
    }

    fn sync(&mut self) {
        let (version, job) = (self.version, self.journal.sync_job());
        for _ in 0..self.random.u8(..3) {
            self.change();
        }
        if job.run().is_err() {
            return self.give_up();
        }
        self.promise(Some(version));
        for (count, has_survived) in self.survivals.iter_mut().zip(&mut self.has_survived) {
            *count += u32::from(std::mem::take(has_survived));
        }
    }

    /// Changes go to both files during the completion. One that the rewrite refuses waits for the result.
    fn complete(&mut self) {
        let (version, mut refused) = (self.version, None);
        let slice = bytes_of(&(None::<Version>, version));
        if self.journal.append_to(Target::Rewrite, &slice, NOW).is_err() {
            self.end_rewrite();
            return;
        }
        self.allowed.push(Some(version));
        let job = self.journal.completion_job();
        for _ in 0..self.random.u8(..3) {
            let records = self.new_change();
            if self.journal.append_to(Target::Rewrite, &records, NOW).is_err() {
                refused = Some(records);
                break;
            }
            self.flush();
        }
        let result = job.run();
        assert_eq!(result.is_ok(), self.end_rewrite() == RewriteEnd::Completed);
        if result.is_ok() {
            self.promise(Some(version));
            self.unwritten = Some(refused.unwrap_or_default());
        }
    }

    fn restart(&mut self, loses_power: bool) {
        if loses_power {
            self.disk = SimulatedDisk::new(self.disk.after_power_failure(), self.random.u64(..));
            self.check(self.disk.files());
        }
        (self.journal, self.is_rewriting) = (self.disk.journal(), false);
        self.give_up();
        if let Some(chain) = self.disk.scan().unwrap() {
            self.version = load(&chain);
            if self.journal.resume(&chain).is_ok() {
                self.check_crashes();
                (self.allowed, self.unwritten) = (vec![Some(self.version)], Some(Vec::new()));
                self.flush();
            }
        }
    }

    fn remove(&mut self) {
        self.allowed.push(None);
        let result = self.journal.remove();
        self.is_rewriting = false;
        self.give_up();
        if result.is_ok() {
            self.promise(None);
            assert!(self.disk.after_power_failure().is_empty());
        }
    }

    fn step(&mut self) {
        let percent = [0, 0, 3, 30][self.random.usize(..4)];
        let capacity = (self.random.u8(..10) == 0).then(|| self.random.usize(..1_500));
        self.disk.set_faults(Faults { percent, capacity, fails_syncs: false });
        match self.random.u8(..40) {
            0 => self.remove(),
            1..3 => self.restart(true),
            3..6 => self.restart(false),
            6..12 if self.is_rewriting => self.complete(),
            12 if self.is_rewriting => assert_eq!(self.end_rewrite(), RewriteEnd::Abandoned),
            6..13 => self.is_rewriting = self.journal.begin_rewrite(NOW).is_ok(),
            13..22 if self.is_written() => self.sync(),
            _ => self.change(),
        }
        self.check_crashes();
        self.check(self.disk.files());
        if self.is_written() {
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
    let mut survivals = [0; 2];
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
            unwritten: None,
            is_rewriting: false,
            survivals,
            has_survived: [false; 2],
        };
        for _ in 0..STEPS {
            simulation.step();
        }
        survivals = simulation.survivals;
    }
    assert!(survivals.iter().all(|&count| count > 0), "no file was used again after a failure");
}
