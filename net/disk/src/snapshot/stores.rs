//! This module saves stores that no longer change. The lanes encode while the calling thread sums and writes.

use std::fs::File;
use std::io;
use std::time::Duration;

use flume::{RecvTimeoutError, Sender};
use ringlane_base::LaneId;
use ringlane_command::dump::file::{Batch, Encoder};
use ringlane_store::Stamp;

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

/// Has all lanes write their keys at once, each in one turn, and returns their number. No slot may be locked.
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
    let mut writer = options.begin(file)?;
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

fn encoding_task(mut encoder: Encoder, sender: Sender<Delivery>) -> Task {
    Box::new(move |store| {
        // Sending fails only if the writer has given up, and that reports its own error.
        let result = encoder.encode(store, &mut |batch| {
            sender.send(Delivery::Batch(batch)).map_err(|_| io::ErrorKind::BrokenPipe.into())
        });
        let _ = sender.send(Delivery::End(result.map(|()| store.clock())));
        false
    })
}
