//! This module implements a disk in memory for tests and simulators. It delays, reorders, fails and corrupts jobs as
//! its seed determines, and panics if a job is misaligned or overlaps a write in flight.

use std::io::{self, ErrorKind};

use ringlane_cold::{ColdIo, ColdJob};

use crate::{Budget, Store};

const SECTOR_BYTES: usize = 512;
/// `settle` takes more steps than this for an endless loop.
const SETTLE_STEPS_MAX: usize = 1 << 20;

/// The faults of a `TestDisk`. The fractions are probabilities for each job.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskFaults {
    /// A job completes after up to this many further steps.
    pub delay_steps_max: u32,
    pub read_errors: f64,
    pub write_errors: f64,
    /// A read returns other bytes than were written.
    pub corruptions: f64,
    /// A write reports success and changes nothing.
    pub lost_writes: f64,
    /// No job completes.
    pub is_stalled: bool,
    /// The file system has no space beyond this offset.
    pub bytes_max: Option<u64>,
}

/// The cold file of one store.
pub struct TestDisk {
    pub faults: DiskFaults,
    file: Vec<u8>,
    /// The jobs in flight, each with the steps that it still waits.
    jobs: Vec<(u32, ColdJob)>,
    rng: fastrand::Rng,
}

impl TestDisk {
    pub fn new(seed: u64) -> Self {
        Self {
            faults: DiskFaults::default(),
            file: Vec::new(),
            jobs: Vec::new(),
            rng: fastrand::Rng::with_seed(seed),
        }
    }

    /// The contents of the file, up to the last byte that was written.
    pub fn file_mut(&mut self) -> &mut [u8] {
        &mut self.file
    }

    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Takes the store's jobs, and returns those that are due to it. Returns whether any job was in flight.
    pub fn step(&mut self, store: &mut Store) -> bool {
        while let Some(job) = store.next_cold_job() {
            self.submit(job);
        }
        let is_busy = !self.is_idle();
        for job in self.complete() {
            store.finish_cold_job(job);
        }
        is_busy
    }

    /// Runs jobs and upkeep until all buffers are written and nothing is left to do at the store's present time.
    pub fn settle(&mut self, store: &mut Store) {
        for _ in 0..SETTLE_STEPS_MAX {
            store.work(Budget { units: 10_000 });
            if (!self.step(store) || self.faults.is_stalled) && store.next_due_ms() != Some(0) {
                store.flush_cold();
                if store.cold_due_ms() != Some(0) {
                    return;
                }
            }
        }
        panic!("the store does not come to rest");
    }

    pub fn submit(&mut self, job: ColdJob) {
        for (_, other) in &self.jobs {
            assert!(
                !conflicts(&job, other) && !conflicts(other, &job),
                "the {job:?} overlaps the {other:?}"
            );
        }
        self.jobs.push((self.rng.u32(..=self.faults.delay_steps_max), job));
    }

    /// Lets one step pass, and runs and returns the jobs that are due.
    pub fn complete(&mut self) -> Vec<ColdJob> {
        let mut done = Vec::new();
        if self.faults.is_stalled {
            return done;
        }
        for (steps, mut job) in std::mem::take(&mut self.jobs) {
            if steps == 0 {
                self.run(&mut job);
                done.push(job);
            } else {
                self.jobs.push((steps - 1, job));
            }
        }
        done
    }

    /// Runs a job at once.
    pub fn run(&mut self, job: &mut ColdJob) {
        job.run(|offset, transfer| match transfer {
            ColdIo::Read(buffer) => self.read(offset as usize, buffer),
            ColdIo::Write(buffer) => self.write(offset as usize, buffer),
        });
    }

    fn read(&mut self, offset: usize, buffer: &mut [u8]) -> io::Result<()> {
        assert_aligned(offset, buffer);
        if self.rng.f64() < self.faults.read_errors {
            return Err(ErrorKind::Other.into());
        }
        let stored = self.file.get(offset..).unwrap_or_default();
        let len = stored.len().min(buffer.len());
        buffer[..len].copy_from_slice(&stored[..len]);
        buffer[len..].fill(0);
        if self.rng.f64() < self.faults.corruptions {
            let mask = self.rng.u8(1..);
            for byte in buffer {
                *byte ^= mask;
            }
        }
        Ok(())
    }

    fn write(&mut self, offset: usize, buffer: &[u8]) -> io::Result<()> {
        assert_aligned(offset, buffer);
        let end = offset + buffer.len();
        if self.faults.bytes_max.is_some_and(|max| end as u64 > max) {
            return Err(ErrorKind::StorageFull.into());
        }
        if self.rng.f64() < self.faults.write_errors {
            return Err(ErrorKind::Other.into());
        }
        if self.rng.f64() >= self.faults.lost_writes {
            // This is much faster than `resize` in an unoptimised build.
            self.file.append(&mut vec![0; end.saturating_sub(self.file.len())]);
            self.file[offset..end].copy_from_slice(buffer);
        }
        Ok(())
    }
}

fn assert_aligned(offset: usize, buffer: &[u8]) {
    assert!(
        (offset | buffer.len() | buffer.as_ptr().addr()).is_multiple_of(SECTOR_BYTES),
        "the job is misaligned"
    );
}

/// Whether `job` writes bytes on which `other` depends.
fn conflicts(job: &ColdJob, other: &ColdJob) -> bool {
    let end = |job: &ColdJob| job.offset() + job.bytes() as u64;
    let is_probe = other.is_probe();
    job.is_write() && !is_probe && job.offset() < end(other) && other.offset() < end(job)
}
