//! This module saves stores that no longer change. The lanes encode while the calling thread sums and writes.

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use flume::{RecvTimeoutError, Sender};
use ringlane_base::{LaneId, ShardSet, Share};
use ringlane_command::dump::file::{Batch, Encoder};
use ringlane_store::{SnapshotWalk, Stamp, Store, TaskStatus};

use super::output::Options;
use crate::{Host, Task};

/// The lanes that encode at the same time may take this part of `maxmemory`, which the server keeps free of keys. Each is
/// expected to take these bytes, with values of 1 MiB and a batch that waits to be written.
const MEMORY_PART: u64 = Share::Margin.part() as u64;
const LANE_BYTES: u64 = 4 << 20;
const LANES_AT_ONCE_MIN: u64 = 2;
/// The save fails if no lane delivers anything for so long.
const SILENCE_MAX: Duration = Duration::from_secs(300);

enum Delivery {
    Batch(Batch),
    /// The lane has finished, and this is its clock.
    End(io::Result<Stamp>),
}

/// Has the lanes write their keys, and returns their number. No slot may be locked.
pub fn write_stores(host: &dyn Host, file: &File, options: &Options) -> io::Result<u64> {
    write_within(host, file, options, SILENCE_MAX)
}

pub(super) fn write_within(
    host: &dyn Host,
    file: &File,
    options: &Options,
    silence_max: Duration,
) -> io::Result<u64> {
    let ended = || io::Error::other("a lane has ended before its keys were saved");
    let mut writer = options.begin(file, ShardSet::ALL)?;
    for lane in 0..host.lanes() {
        host.run(LaneId(lane), Box::new(keep_keys)).map_err(|_| ended())?;
    }
    let at_once = host.maxmemory().map_or(u64::MAX, |it| it / MEMORY_PART / LANE_BYTES);
    let at_once = at_once.max(LANES_AT_ONCE_MIN).min(host.lanes().into()) as usize;
    let (sender, deliveries) = flume::bounded(at_once);
    // The channel closes once all tasks have been dropped, and with them the last sender.
    let sender = Arc::new(Mutex::new(sender));
    let mut waiting = (0..host.lanes()).zip(std::iter::repeat_n(sender, host.lanes().into()));
    let mut begin_next = || {
        let Some((lane, sender)) = waiting.next() else { return Ok(()) };
        host.run(LaneId(lane), encoding_task(options.encoder(), sender)).map_err(|_| ended())
    };
    (0..at_once).try_for_each(|_| begin_next())?;
    let (mut busy, mut clock) = (host.lanes(), Stamp::default());
    while busy > 0 {
        match deliveries.recv_timeout(silence_max) {
            Ok(Delivery::Batch(batch)) => writer.add(&batch)?,
            Ok(Delivery::End(result)) => {
                (busy, clock) = (busy - 1, clock.max(result?));
                begin_next()?;
            }
            Err(RecvTimeoutError::Disconnected) => return Err(ended()),
            Err(RecvTimeoutError::Timeout) => {
                let text = format!("a lane has delivered no keys for {silence_max:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, text));
            }
        }
    }
    writer.finish(clock)
}

/// Why a save is given up that would otherwise lack all cold keys.
pub fn stalled_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::TimedOut,
        "the cold values cannot be read, because the disk of cold-dir is stalled",
    )
}

/// Keeps a lane that waits for its turn from evicting keys for the memory of the others.
fn keep_keys(store: &mut Store) -> TaskStatus {
    store.set_import_mode(true);
    TaskStatus::Done
}

/// A lane keeps the sender locked until it has sent all parts of a long value.
fn encoding_task(encoder: Encoder, sender: Arc<Mutex<Sender<Delivery>>>) -> Task {
    let mut save = StoreSave { encoder, walk: SnapshotWalk::default(), lost_before: None };
    Box::new(move |store| {
        let (lock, mut kept) = (|| sender.lock().unwrap_or_else(PoisonError::into_inner), None);
        // Sending fails only if the writer has given up, and that reports its own error.
        let result = save.encode_some(store, &mut |batch| {
            let (sender, is_continued) = (kept.take().unwrap_or_else(lock), batch.is_continued());
            sender.send(Delivery::Batch(batch)).map_err(|_| io::ErrorKind::BrokenPipe)?;
            kept = is_continued.then_some(sender);
            Ok(())
        });
        if let Ok(status @ (TaskStatus::Busy | TaskStatus::Waiting)) = result {
            return status;
        }
        store.end_snapshot(std::mem::take(&mut save.walk));
        let _ = kept.unwrap_or_else(lock).send(Delivery::End(result.map(|_| store.clock())));
        TaskStatus::Done
    })
}

/// The save of one store. It takes a single turn unless there are cold values.
struct StoreSave {
    encoder: Encoder,
    walk: SnapshotWalk,
    /// The store's count of lost values when the walk began.
    lost_before: Option<u64>,
}

impl StoreSave {
    fn encode_some(
        &mut self,
        store: &mut Store,
        emit: &mut dyn FnMut(Batch) -> io::Result<()>,
    ) -> io::Result<TaskStatus> {
        if store.is_too_stalled_to_save() {
            return Err(stalled_error());
        }
        if self.lost_before.is_none() {
            if !store.cold().has_values() {
                return self.encoder.encode(store, emit).map(|()| TaskStatus::Done);
            }
            self.encoder.encode_regions(store, emit)?;
        }
        let lost_before = *self.lost_before.get_or_insert(store.stats().cold.lost);
        let status = self.encoder.encode_fetched(store, &mut self.walk, emit)?;
        let lost = store.stats().cold.lost.saturating_sub(lost_before);
        if status == TaskStatus::Done && lost > 0 {
            tracing::warn!(
                "{lost} keys are not saved, because their cold values could not be read."
            );
            // Their evictions have left tombstones.
            self.encoder.encode_regions(store, emit)?;
        }
        Ok(status)
    }
}
