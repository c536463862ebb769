//! This file makes snapshots: when the setting `save` or a client asks for one, and when the server stops.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{LaneId, Millis, ShardSet};
use ringlane_cluster_copies::disk::Item;
use ringlane_command::dump::file::Flavour;
use ringlane_disk::Host;
use ringlane_disk::snapshot::{self, Options, Spool};
use ringlane_journal::Record;
use ringlane_message::returns::{Finished, Written};
use ringlane_settings::{LiveSettings, RdbFlavour};
use tracing::info;

use crate::encoding::{owners_of, record_of};
use crate::host::Server;
use crate::node::Node;
use crate::shared::{Problem, Snapshot};
use crate::start::journal_note::JournalNote;

/// After a failure, the setting `save` begins no save for this long.
const RETRY_MS: u64 = 5000;
const CANCELLED: &str = "The save was cancelled.";

/// The second pass of a background snapshot adds this to its nice value, and so gets a tenth of a busy core.
const BACKGROUND_NICENESS: i32 = 10;

/// The reply to SYNC is sent in parts of this size, and the client has this long to take each.
const PART_BYTES: u64 = 256 << 10;
/// A slower client is disconnected.
const PART_TIME_MAX: Duration = Duration::from_secs(60);

/// The number of keys and, for a download, the file.
type Output = io::Result<(u64, Option<File>)>;

enum Pass {
    First { spool: Box<Spool>, has_shards: bool },
    Second { copy: u64, output: flume::Receiver<Output> },
}

pub struct Saving {
    current: Option<(Snapshot, Pass)>,
    loaded_flavour: Flavour,
    /// The flavour and the capacity in the journal's note.
    noted: Option<(Flavour, u64)>,
    /// The copy of the last successful save, and when that save or else the loading ended.
    saved: (u64, Millis),
    retry_at: Millis,
    /// The directory has not been writable since the start.
    lacks_disk: bool,
}

impl Saving {
    pub fn new(loaded_flavour: Flavour, server: &Server) -> Self {
        let (directory, now) = (&server.paths.directory, server.now().steady);
        let saves = !server.settings.live().save_points.is_empty();
        let error = saves.then(|| snapshot::nameless_file(directory).err()).flatten();
        if let Some(error) = &error {
            server.disk().report(
                Problem::Save,
                &format!(
                    "Nothing is saved, because {} cannot be written: {error}.",
                    directory.display()
                ),
            );
        }
        Self {
            lacks_disk: error.is_some(),
            current: None,
            loaded_flavour,
            noted: None,
            saved: (0, now),
            retry_at: now,
        }
    }

    pub fn lacks_disk(&self) -> bool {
        self.lacks_disk
    }

    pub fn is_calm(&self) -> bool {
        self.current.is_none()
    }

    pub fn saved_copy(&self) -> u64 {
        self.saved.0
    }

    pub fn needs_copy(&self) -> bool {
        matches!(self.current, Some((_, Pass::First { .. })))
    }

    /// Asks for a save if the setting `save` calls for one.
    pub fn schedule(&self, live: &LiveSettings, server: &Server) {
        let (disk, now) = (server.disk(), server.now().steady);
        // Until the lanes have heard of the last save, their counts include its changes.
        if live.save_points.is_empty() || now < self.retry_at || !disk.is_applied() {
            return;
        }
        let unsaved: u64 = disk.lines.iter().map(|line| line.unsaved.load(Ordering::Relaxed)).sum();
        let is_reached = |&(seconds, changes): &(u64, u64)| {
            unsaved >= changes && now.since(self.saved.1) / 1000 >= seconds.max(1)
        };
        let mut status = disk.status();
        if status.has_partial_copy {
            return;
        }
        if live.save_points.iter().any(is_reached)
            || disk.was_flushed.load(Ordering::Relaxed)
            || status.problems.contains_key(&Problem::Save)
        {
            status.ask_for_save(None, now);
        }
    }

    /// Ends the second pass if it has finished and, with `may_begin`, begins the next snapshot.
    pub fn tend(&mut self, may_begin: bool, server: &Server) {
        self.update_journal_note(server);
        if let Some((_, Pass::Second { output, .. })) = &self.current
            && let Ok(output) = output.try_recv()
        {
            self.end(output, server);
        }
        if std::mem::take(&mut server.disk().status().cancels_save) {
            // The copy of the lanes has to end before another snapshot begins.
            return self.cancel_save(server);
        }
        if !may_begin || self.current.is_some() {
            return;
        }
        let Some(target) = server.disk().status().snapshots.pop_front() else { return };
        if matches!(target, Snapshot::File(_)) {
            server.disk().was_flushed.store(false, Ordering::Relaxed);
        }
        let (maxmemory, control) = (server.settings.live().maxmemory, &server.disk().spool);
        let spool =
            Spool::create(&server.paths.directory, maxmemory, control).and_then(|mut spool| {
                spool.push(&Record::Owners { lanes: &owners_of(server) })?;
                Ok(Box::new(spool))
            });
        match spool {
            Ok(spool) => self.current = Some((target, Pass::First { spool, has_shards: false })),
            Err(error) => self.report(target, 0, Err(error), server),
        }
    }

    /// Adds an item to the first pass. Returns false if the node has dropped all its keys for a full sync.
    pub fn push(&mut self, item: &Item, copy: Option<u64>, server: &Server) -> bool {
        let Some((_, Pass::First { spool, .. })) = &mut self.current else { return true };
        let mut result = record_of(item, copy, server).map_or(Ok(()), |record| spool.push(&record));
        let mut records =
            Reader::new(if let Item::Records { bytes, .. } = item { bytes } else { &[] });
        let mut is_intact = true;
        while result.is_ok() && !records.is_empty() {
            let record = Record::read(&mut records).expect("a lane has encoded them");
            is_intact &= !matches!(record, Record::Empty { shard: None });
            result = spool.push(&record);
        }
        if let Err(error) = result {
            self.end(Err(error), server);
        }
        is_intact
    }

    pub fn freeze(&mut self, shards: ShardSet) {
        if let Some((_, Pass::First { spool, has_shards })) = &mut self.current {
            spool.freeze(shards);
            *has_shards |= !shards.is_empty();
        }
    }

    /// Fails the first pass.
    pub fn fail(&mut self, error: io::Error, server: &Server) {
        self.end(Err(error), server);
    }

    /// Ends the first pass, and begins the second on a thread of its own.
    pub fn note_copied(&mut self, copy: u64, server: &Server) {
        let Some((target, Pass::First { spool, has_shards })) = self.current.take() else { return };
        if !has_shards {
            self.retry_at = server.now().steady.plus(RETRY_MS);
            return refuse(target, "This node has no shards to save.", server);
        }
        let (node, options) = (Arc::clone(&server.node), self.options(server));
        let (directory, old) = (server.paths.directory.clone(), Arc::clone(&server.old_snapshot));
        let (is_download, (done, output)) =
            (matches!(target, Snapshot::Download(..)), flume::bounded(1));
        // The client of SAVE waits for the reply, and on a busy host a low priority would make it time out.
        let is_background = !matches!(&target, Snapshot::File(waiters) if !waiters.is_empty());
        self.current = Some((target, Pass::Second { copy, output }));
        let started = std::thread::Builder::new().name("snapshot".to_owned()).spawn(move || {
            if is_background {
                // On Linux this affects only the calling thread. If it fails, the snapshot is still correct.
                let _ = rustix::process::nice(BACKGROUND_NICENESS);
            }
            let write = |file: &File| spool.write(file, &options);
            let output = if is_download {
                snapshot::nameless_file(&directory).and_then(|file| Ok((write(&file)?, Some(file))))
            } else {
                old.replace(&options.lineage, write).map(|keys| (keys, None))
            };
            // The disk thread waits for this before it ends.
            let _ = done.send(output);
            node.disk().wake_thread();
        });
        if let Err(error) = started {
            self.end(Err(error), server);
        }
    }

    /// Abandons all snapshots, because the server stops.
    pub fn cancel(&mut self, server: &Server) {
        let disk = server.disk();
        if let Some((_, Pass::Second { output, .. })) = &self.current {
            disk.spool.is_cancelled.store(true, Ordering::Relaxed);
            // However it has ended, the file is a whole one.
            let _ = output.recv();
            disk.spool.is_cancelled.store(false, Ordering::Relaxed);
        }
        let waiting = std::mem::take(&mut disk.status().snapshots);
        for target in self.current.take().map(|it| it.0).into_iter().chain(waiting) {
            refuse(target, "The server is shutting down.", server);
        }
    }

    /// Carries out BGSAVE CANCEL. It does not wait for a second pass, because this thread also writes the journal.
    fn cancel_save(&mut self, server: &Server) {
        let (disk, is_file) = (server.disk(), |it: &Snapshot| matches!(it, Snapshot::File(_)));
        self.retry_at = server.now().steady.plus(RETRY_MS);
        let is_writing = matches!(self.current, Some((Snapshot::File(_), Pass::Second { .. })));
        if is_writing {
            disk.spool.is_cancelled.store(true, Ordering::Relaxed);
        }
        let current = self.current.take_if(|(target, _)| !is_writing && is_file(target));
        let mut status = disk.status();
        let (waiting, others): (VecDeque<_>, _) = status.snapshots.drain(..).partition(is_file);
        status.snapshots = others;
        drop(status);
        for target in current.map(|it| it.0).into_iter().chain(waiting) {
            refuse(target, CANCELLED, server);
        }
    }

    /// Saves a standalone server whose keys no longer change.
    pub fn save_stores(&self, server: &Server) -> Result<(), String> {
        let (path, options) = (&server.paths.rdb, self.options(server));
        info!("Saving {} before the shutdown.", path.display());
        let keys = server
            .old_snapshot
            .replace(&options.lineage, |file| snapshot::write_stores(server, file, &options));
        let keys =
            keys.map_err(|error| format!("{} could not be saved: {error}", path.display()))?;
        info!("Saved {keys} keys in {}.", path.display());
        Ok(())
    }

    fn flavour(&self, live: &LiveSettings) -> Flavour {
        match live.rdb_flavour {
            RdbFlavour::Auto => self.loaded_flavour,
            RdbFlavour::Redis => Flavour::Redis,
            RdbFlavour::Valkey => Flavour::Valkey,
        }
    }

    /// Lets a server that starts from the journal continue the snapshots of this one.
    fn update_journal_note(&mut self, server: &Server) {
        let has_journal = server.disk().status().has_journal;
        let current =
            has_journal.then(|| (self.flavour(&server.settings.live()), server.capacity_bytes()));
        if std::mem::replace(&mut self.noted, current) != current
            && let Some((flavour, capacity_bytes)) = current
        {
            JournalNote { lineage: server.lineage(), flavour, capacity_bytes }
                .write(&server.paths.journal);
        }
    }

    fn options(&self, server: &Server) -> Options {
        let live = server.settings.live();
        Options {
            flavour: self.flavour(&live),
            compresses: live.rdb_compression,
            libraries: server
                .node
                .scripts()
                .libraries()
                .1
                .iter()
                .map(|it| it.text.clone())
                .collect(),
            classes: live.classes.clone(),
            now: server.now(),
            lineage: server.lineage(),
            capacity_bytes: server.capacity_bytes(),
        }
    }

    fn end(&mut self, output: Output, server: &Server) {
        if let Some((target, pass)) = self.current.take() {
            if server.disk().spool.is_cancelled.swap(false, Ordering::Relaxed) && output.is_err() {
                return refuse(target, CANCELLED, server);
            }
            self.report(
                target,
                if let Pass::Second { copy, .. } = pass { copy } else { 0 },
                output,
                server,
            );
        }
    }

    fn report(&mut self, target: Snapshot, copy: u64, output: Output, server: &Server) {
        let (disk, now, path) = (server.disk(), server.now(), server.paths.rdb.display());
        let waiters = match (target, &output) {
            (Snapshot::File(waiters), _) => waiters,
            (target, Err(error)) => {
                return refuse(target, &format!("The snapshot has failed: {error}."), server);
            }
            (Snapshot::Download(lane, parts), Ok(_)) => {
                return begin_download(output.ok().and_then(|it| it.1), lane, parts, server);
            }
        };
        let result = output.map_err(|error| format!("{path} could not be saved: {error}."));
        match &result {
            Ok((keys, _)) => {
                info!("Saved {keys} keys in {path}.");
                (self.saved, self.lacks_disk) = ((copy, now.steady), false);
                let mut status = disk.status();
                (status.saved_at, status.orders.saved, status.orders.refuses_writes) =
                    (Some(now.wall), copy, false);
                status.problems.remove(&Problem::Save);
                disk.raise_version();
                drop(status);
                server.node.ring_doorbells();
            }
            Err(text) => {
                self.retry_at = now.steady.plus(RETRY_MS);
                disk.report(Problem::Save, text);
            }
        }
        disk.status().end_save(Some(result.is_ok()), now.steady);
        for (lane, ticket) in waiters {
            let result =
                result.as_ref().map(|_| Finished::Written).map_err(|text| format!("ERR {text}"));
            server.node.answer_save(lane, Written { ticket, result });
        }
    }
}

/// Ends a snapshot without counting it as a failed save.
fn refuse(target: Snapshot, reason: &str, server: &Server) {
    match target {
        Snapshot::File(waiters) => {
            server.disk().status().end_save(None, server.now().steady);
            for (lane, ticket) in waiters {
                let written = Written { ticket, result: Err(format!("ERR {reason}")) };
                server.node.answer_save(lane, written);
            }
        }
        Snapshot::Download(lane, parts) => {
            server.disk().status().downloads -= 1;
            // The client may have gone.
            let _ = parts.try_send(format!("-ERR {reason}\r\n").into());
            server.node.wake(lane);
        }
    }
}

fn begin_download(file: Option<File>, lane: LaneId, parts: flume::Sender<Bytes>, server: &Server) {
    let node = Arc::clone(&server.node);
    let started = std::thread::Builder::new().name("download".to_owned()).spawn(move || {
        if let Some(Err(error)) = file.map(|file| download(file, lane, &parts, &*node)) {
            info!("A client has not received its whole snapshot: {error}.");
        }
        node.disk().status().downloads -= 1;
        drop(parts);
        node.wake(lane);
    });
    server.disk().status().downloads -= usize::from(started.is_err());
}

fn download(
    mut file: File,
    lane: LaneId,
    parts: &flume::Sender<Bytes>,
    node: &dyn Node,
) -> io::Result<()> {
    file.rewind()?;
    let mut part = format!("${}\r\n", file.metadata()?.len()).into_bytes();
    while (&file).take(PART_BYTES).read_to_end(&mut part)? > 0 {
        let sent = parts.send_timeout(std::mem::take(&mut part).into(), PART_TIME_MAX);
        sent.map_err(|_| io::Error::other("it has disconnected or stopped reading"))?;
        node.wake(lane);
    }
    Ok(())
}
