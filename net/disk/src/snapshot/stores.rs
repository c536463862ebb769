//! This module saves stores that no longer change. The lanes encode while the calling thread sums and writes.

use std::fs::File;
use std::io;
use std::time::Duration;

use flume::{RecvTimeoutError, Sender};
use ringlane_base::{LaneId, ShardSet};
use ringlane_command::dump::file::{Batch, Encoder};
use ringlane_store::{SnapshotWalk, Stamp, Store, TaskStatus};

use super::output::Options;
use crate::{Host, Task};

/// The lanes wait while this many batches have not been written.
const BATCHES_MAX: usize = 16;
/// The save fails if no lane delivers anything for so long.
const SILENCE_MAX: Duration = Duration::from_secs(300);

enum Delivery {
    Batch(Batch),
    /// The lane has finished, and this is its clock.
    End(io::Result<Stamp>),
}

/// Has all lanes write their keys at once, and returns their number. No slot may be locked.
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
    let (sender, deliveries) = flume::bounded(BATCHES_MAX);
    for lane in 0..host.lanes() {
        host.run(LaneId(lane), encoding_task(options.encoder(), sender.clone()))
            .map_err(|_| ended())?;
    }
    drop(sender);
    let (mut busy, mut clock) = (host.lanes(), Stamp::default());
    while busy > 0 {
        match deliveries.recv_timeout(silence_max) {
            Ok(Delivery::Batch(batch)) => writer.add(&batch)?,
            Ok(Delivery::End(result)) => (busy, clock) = (busy - 1, clock.max(result?)),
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

fn encoding_task(encoder: Encoder, sender: Sender<Delivery>) -> Task {
    let mut save = StoreSave { encoder, walk: SnapshotWalk::default(), lost_before: None };
    Box::new(move |store| {
        // Sending fails only if the writer has given up, and that reports its own error.
        let result = save.encode_some(store, &mut |batch| {
            sender.send(Delivery::Batch(batch)).map_err(|_| io::ErrorKind::BrokenPipe.into())
        });
        if let Ok(status @ (TaskStatus::Busy | TaskStatus::Waiting)) = result {
            return status;
        }
        store.end_snapshot(std::mem::take(&mut save.walk));
        let _ = sender.send(Delivery::End(result.map(|_| store.clock())));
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
            if !store.has_cold_values() {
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
