//! This file delays the writes that would be refused only because the cold file lags, and the imports that would evict
//! keys for that reason. It also delays writes while compression is far behind. A delayed command
//! stays in its connection's input.

use ringlane_base::Millis;
use ringlane_command::{Args, CommandSpec, Flags};
use ringlane_session::Session;
use ringlane_store::{COMPRESSED_BLOCK_BYTES, Store};

/// After this time without any room, writes run and are refused.
pub const WRITE_DELAY_MS_MAX: u64 = 5000;

/// A command that takes memory.
#[derive(Clone, Copy)]
pub struct Write {
    pub bytes: usize,
    pub is_import: bool,
}

impl Write {
    #[inline]
    pub fn of(session: &Session, spec: &CommandSpec, args: Args<'_>) -> Option<Self> {
        (spec.flags.contains(Flags::DENYOOM) || spec.runs_script()).then(|| Self {
            bytes: args.from(1).iter().map(|arg| arg.len()).sum(),
            is_import: spec.flags.contains(Flags::IMPORTS) || session.access_options.is_importing,
        })
    }

    /// Whether only few such writes may be on their way to other lanes, where they can no longer wait.
    pub fn is_paced(self, store: &Store) -> bool {
        self.is_import
            || (self.bytes > COMPRESSED_BLOCK_BYTES && store.compression().has_had_long_values())
    }

    pub fn lags(self, store: &Store) -> bool {
        if store.compression().do_writes_outrun_compression(self.bytes) {
            true
        } else if self.is_import {
            store.import_waits_for_disk(self.bytes)
        } else {
            store.write_waits_for_disk(self.bytes)
        }
    }
}

#[derive(Default)]
pub struct Writers {
    /// The first write that has been delayed, and since when.
    first: Option<(Write, Millis)>,
    /// The cold file of some lane lags. An import waits for all of them, because its keys may belong to any.
    pub(super) is_node_lagging: bool,
    /// This lane counts in `Shared::lagging_cold_files`.
    pub(super) is_lane_lagging: bool,
}

impl Writers {
    /// Returns true if the write has to wait for `end_delay`.
    pub fn delay(&mut self, write: Write, store: &Store) -> bool {
        let waits = self.must_wait(write, store) && !self.is_overdue(store);
        if waits {
            self.first.get_or_insert((write, store.now().steady));
        }
        waits
    }

    #[inline]
    pub(super) fn is_due(&self, store: &Store) -> bool {
        self.first.is_some_and(|(write, _)| !self.must_wait(write, store))
    }

    /// Returns whether the delayed writes may run now.
    pub(super) fn end_delay(&mut self, store: &Store) -> bool {
        let is_due = self.is_due(store);
        if is_due {
            self.first = None;
        }
        is_due || self.is_overdue(store)
    }

    fn must_wait(&self, write: Write, store: &Store) -> bool {
        write.lags(store) || (write.is_import && self.is_node_lagging)
    }

    fn is_overdue(&self, store: &Store) -> bool {
        self.first.is_some_and(|(_, since)| store.now().steady.since(since) >= WRITE_DELAY_MS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, HashSeed, Now, SLOT_COUNT};
    use ringlane_store::{ColdOptions, Expiry, Limits, NewValue, Options, Policy, TestDisk};

    use super::*;

    #[test]
    fn a_write_waits_for_a_lagging_disk_but_not_for_ever() {
        let mut store = Store::new(Options {
            hash_seed: HashSeed(1),
            random_seed: 1,
            databases: 1,
            slots: 0..SLOT_COUNT as u16,
        });
        store.enable_cold(ColdOptions { memory_bytes: 8 << 20, ..ColdOptions::new(256 << 20) });
        store.set_limits(Limits {
            bytes_max: Some(8 << 20),
            entries_max: None,
            policy: Policy::NoEviction,
        });
        let write = Write { bytes: 4096, is_import: false };
        let mut writers = Writers::default();
        for number in 0..100_000_u32 {
            if writers.delay(write, &store) {
                break;
            }
            let name = number.to_be_bytes();
            store
                .set(&store.key(Database(0), &name), NewValue::Text(&[7; 4096]), Expiry::Never)
                .expect("it has not been delayed");
        }
        assert!(!writers.end_delay(&store));

        store.begin_turn(Now { steady: Millis(WRITE_DELAY_MS_MAX), ..Now::default() });
        assert!(writers.end_delay(&store));
        assert!(!writers.delay(write, &store) && !writers.is_due(&store));

        TestDisk::new(1).settle(&mut store);
        assert!(writers.is_due(&store));
    }
}
