//! This file follows the setting `appendonly`: it begins, rewrites and ends the journal, and decides what the server
//! does during an *outage*, while no file takes its changes.
//!
//! | server | during an outage |
//! |---|---|
//! | standalone | It refuses writes under `always`, or if a start would load the files. Otherwise it serves from memory. |
//! | cluster node, `always` | It refuses writes, and ends after `ENDS_AFTER_MS`, so that other nodes take over. |
//! | other cluster node | It sets the files aside, because a recovery would take them for current, and serves from memory. |

use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::sync::atomic::Ordering;

use ringlane_base::Millis;
use ringlane_cluster_copies::disk::Item;
use ringlane_cluster_copies::stream::Number;
use ringlane_cluster_core::durable::Durability;
use ringlane_disk::Host;
use ringlane_disk::journal::{self, Chain, Journal};
use ringlane_settings::{Fsync, LiveSettings};
use tracing::{info, warn};

use crate::host::Server;
use crate::left_out;
use crate::shared::{Position, Problem, Promise};
use crate::start::Start;
use crate::start::last_journal::LoadedFiles;
use crate::writer::Writer;

/// The pause after a failed rewrite doubles from the first value to the second, or during an outage to the third.
const PAUSE_MS_MIN: u64 = 1000;
const PAUSE_MS_MAX: u64 = 300_000;
const OUTAGE_PAUSE_MS_MAX: u64 = 16_000;

/// How long the writes of a cluster node wait for a stalled journal before that is set aside.
const SETS_ASIDE_AFTER_MS: u64 = 2000;

/// How long a cluster node under `always` stays without its journal.
const ENDS_AFTER_MS: u64 = 30_000;

struct Outage {
    since: Millis,
    cause: String,
}

#[derive(Default)]
pub struct Journaling {
    /// It exists while this process has locked the directory.
    writer: Option<Writer>,
    is_cluster: bool,
    /// A start would load the files, and so would undo any write that they lack.
    is_binding: bool,
    /// There are files that are not kept up to date. They are set aside at the first write.
    is_stale: bool,
    outage: Option<Outage>,
    loaded_files: LoadedFiles,
    /// No rewrite begins before this time unless a client asks for it.
    retry_at: Millis,
    /// Why the process has to end.
    failure: Option<String>,
}

impl Journaling {
    /// Continues the files that were loaded.
    pub fn new(Start { journal, chain, needs_rewrite, .. }: Start, server: &Server) -> Self {
        let place = &server.paths.journal;
        let mut this = Self {
            is_cluster: server.is_cluster(),
            is_binding: chain.is_some(),
            loaded_files: chain.as_ref().map_or_default(|it| LoadedFiles::of(&it.0)),
            is_stale: chain.is_none() && (journal::exists(place) || place.avoids_unowned()),
            ..Self::default()
        };
        // The lanes of a cluster node copy nothing before it serves, so `tend` begins that rewrite.
        if server.settings.live().append_only
            && !needs_rewrite
            && let Err(error) = this.start(journal, chain, server)
        {
            this.note_failed_rewrite(&error, server);
        }
        this
    }

    fn start(
        &mut self,
        journal: Option<Journal>,
        chain: Option<(Chain, bool)>,
        server: &Server,
    ) -> io::Result<()> {
        let (is_cluster, is_new) = (self.is_cluster, chain.is_none());
        let lacks_keys = chain.as_ref().is_some_and(|it| !it.1);
        let chain = chain.map(|it| Rc::new(it.0));
        let writer = self.open(journal, chain.clone(), server)?;
        writer.append(&[], None, server);
        if let Some(chain) =
            chain.filter(|_| lacks_keys && (writer.counts() || writer.is_stalled()))
        {
            let mut write = |bytes| {
                let item = Item::Records { bytes, stream: Number::default() };
                writer.append(&[item], None, server);
            };
            if left_out::remove(&chain, server, &mut write).is_none() {
                writer.give_up_current();
            }
        }
        // The lanes of a cluster node copy nothing before it serves, so it cannot wait for a rewrite here.
        if writer.counts() || is_new || !(is_cluster || writer.is_stalled()) {
            server.disk().status().rewrites.since.get_or_insert(server.now().steady);
            writer.begin_rewrite(server)?;
            if is_cluster && is_new {
                writer.note_copied();
            }
        }
        Ok(())
    }

    fn open(
        &mut self,
        journal: Option<Journal>,
        loaded: Option<Rc<Chain>>,
        server: &Server,
    ) -> io::Result<&mut Writer> {
        let journal = journal.map_or_else(|| server.paths.journal.open(), Ok)?;
        // The rewrite would delete files that this process has not loaded.
        if !self.is_binding && journal.has_files() {
            keep_outdated(server)?;
        }
        self.is_stale = false;
        server.disk().status().base_bytes = loaded.as_deref().map_or(0, Chain::bytes);
        Ok(self.writer.insert(Writer::new(journal, loaded, server)?))
    }

    fn writer_is(&self, is_so: fn(&Writer) -> bool) -> bool {
        self.writer.as_ref().is_some_and(is_so)
    }

    /// Whether the lanes have to pass their changes on.
    pub fn records(&self, live: &LiveSettings) -> bool {
        self.writer_is(|it| it.counts() || it.is_stalled() || it.is_rewriting())
            // Replies to other nodes wait only for changes that have been recorded.
            || (self.is_cluster && self.promise(live).0 == Promise::Broken)
    }

    /// Whether a start would load the files.
    pub fn is_binding(&self) -> bool {
        self.is_binding
    }

    /// Whether the changes go only to a file that a start would not read yet.
    pub fn is_beginning(&self) -> bool {
        self.writer_is(|it| it.is_rewriting() && !it.counts())
    }

    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub fn promise(&self, live: &LiveSettings) -> (Promise, Durability) {
        let (is_always, counts) =
            (live.append_fsync == Fsync::Always, self.writer_is(Writer::counts));
        let waits = self.is_cluster && !is_always && self.writer_is(Writer::is_stalled);
        let refuses = self.is_binding || (is_always && self.outage.is_some());
        if self.failure.is_some() || (refuses && !counts && !waits) {
            (Promise::Broken, Durability::Always)
        } else if counts && is_always {
            (Promise::Synced, Durability::Always)
        } else if counts || waits || self.is_beginning() {
            (Promise::Written, Durability::Eventual)
        } else {
            (Promise::Nothing, Durability::Memory)
        }
    }

    pub fn append(
        &mut self,
        items: &[Item],
        copy: Option<u64>,
        position: Position,
        server: &Server,
    ) {
        if let Some(writer) = &mut self.writer {
            writer.append(items, copy, server);
            // While a start would load older files, a write that only the rewrite has is not safe.
            if writer.counts()
                || (!self.is_binding && !writer.is_stalled() && writer.is_rewriting())
            {
                writer.note_written(position, server);
            }
        }
    }

    pub fn needs_copy(&self) -> bool {
        self.writer_is(Writer::needs_copy)
    }

    pub fn note_copied(&mut self) {
        self.writer.iter_mut().for_each(Writer::note_copied);
    }

    /// Whether the files are in order, and nothing is being written or synced.
    pub fn is_calm(&self) -> bool {
        let is_busy = |it: &Writer| it.is_syncing() || it.is_rewriting() || it.is_stalled();
        !self.is_stale && self.outage.is_none() && !self.writer.as_ref().is_some_and(is_busy)
    }

    /// Does what is due. `may_begin` allows a rewrite.
    pub fn tend(&mut self, may_begin: bool, live: &LiveSettings, server: &Server) {
        if let Err(reason) = self.loaded_files.keep_if_disowned(server) {
            self.failure = Some(reason);
        }
        if self.failure.is_some() {
            return;
        }
        if live.append_only {
            self.tend_writer(live, server);
            if may_begin
                && self.is_rewrite_due(live, server)
                && let Err(error) = self.begin_rewrite(server)
            {
                self.note_failed_rewrite(&error, server);
            }
            self.tend_outage(live, server);
        } else {
            self.stop(server);
        }
        // In a cluster, any message from another node may outdate the files.
        if self.is_stale && (self.is_cluster || changes(server) > 0) {
            self.is_stale = false;
            let kept = server.paths.journal.open().and_then(|_lock| keep_outdated(server));
            if let Some(error) = kept.err().filter(|it| it.kind() != ErrorKind::WouldBlock) {
                self.note_outdated(&error, server);
            }
        }
    }

    fn tend_writer(&mut self, live: &LiveSettings, server: &Server) {
        let Some(writer) = &mut self.writer else { return };
        writer.tend(live.append_fsync, server);
        let (result, failure) = (writer.take_rewrite_result(), writer.take_failure());
        let bytes = writer.journal().total_bytes();
        server.disk().status().journal_bytes = bytes;
        match result {
            Some(Ok(())) => self.note_rewritten(bytes, server),
            Some(Err(error)) => self.note_failed_rewrite(&error, server),
            None => {}
        }
        if let Some(error) = failure {
            self.note_outage(&error, server);
        }
    }

    fn is_rewrite_due(&self, live: &LiveSettings, server: &Server) -> bool {
        if self.writer_is(|it| it.is_rewriting() || it.is_syncing()) {
            return false;
        }
        let status = server.disk().status();
        let growth = status.base_bytes.saturating_mul(live.rewrite_percentage) / 100;
        let has_grown = live.rewrite_percentage > 0
            && status.journal_bytes > live.rewrite_bytes_min.max(status.base_bytes + growth);
        let is_needed = has_grown
            || status.rewrites.consecutive_failures > 0
            || !self.writer_is(Writer::counts);
        let may_retry =
            server.now().steady >= self.retry_at && !self.writer_is(Writer::waits_for_space);
        status.rewrites.since.is_some() || (is_needed && may_retry)
    }

    fn begin_rewrite(&mut self, server: &Server) -> io::Result<()> {
        server.disk().status().rewrites.since.get_or_insert(server.now().steady);
        match &mut self.writer {
            Some(writer) => writer.begin_rewrite(server),
            None => self.open(None, None, server)?.begin_rewrite(server),
        }
    }

    fn note_rewritten(&mut self, bytes: u64, server: &Server) {
        (self.is_binding, self.retry_at) = (true, Millis(0));
        server.note_complete_journal();
        info!("The journal has been rewritten, and has {bytes} bytes.");
        let mut status = server.disk().status();
        status.base_bytes = bytes;
        status.problems.remove(&Problem::Rewrite);
        status.rewrites.end(true, server.now().steady);
    }

    fn note_failed_rewrite(&mut self, error: &io::Error, server: &Server) {
        let (disk, now, counts) =
            (server.disk(), server.now().steady, self.writer_is(Writer::counts));
        if counts {
            let directory = server.paths.journal.display();
            disk.report(Problem::Rewrite, &format!("The journal in {directory} could not be rewritten: {error}. It stays in use, and grows until a rewrite succeeds."));
        } else {
            // The file may have been renamed as complete before the error.
            self.is_binding |= self.writer_is(|it| it.journal().has_files());
            self.note_outage(error, server);
        }
        let mut status = disk.status();
        status.rewrites.end(false, now);
        self.retry_at = if error.kind() == ErrorKind::WouldBlock {
            // That process may have keys that this one lacks, so only BGREWRITEAOF takes its place.
            self.is_stale &= self.is_cluster;
            Millis(u64::MAX)
        } else {
            let factor = 1 << (status.rewrites.consecutive_failures - 1).min(u32::BITS.into());
            let pause_ms_max = if counts { PAUSE_MS_MAX } else { OUTAGE_PAUSE_MS_MAX };
            now.plus(pause_ms_max.min(PAUSE_MS_MIN * factor))
        };
    }

    fn note_outage(&mut self, error: &io::Error, server: &Server) {
        let (now, mut cause) = (server.now().steady, error.to_string());
        if error.kind() == ErrorKind::WouldBlock {
            cause.push_str(", and only BGREWRITEAOF takes it over once that process has ended");
        }
        if let Some(outage) = &mut self.outage {
            outage.cause = cause;
        } else {
            (self.outage, self.retry_at) =
                (Some(Outage { since: now, cause }), now.plus(PAUSE_MS_MIN));
        }
    }

    fn tend_outage(&mut self, live: &LiveSettings, server: &Server) {
        let Some(Outage { since, cause }) = &self.outage else { return };
        let (disk, directory) = (server.disk(), server.paths.journal.display());
        if self.writer_is(Writer::counts) {
            info!("The journal in {directory} is being written again.");
            self.outage = None;
            disk.status().problems.remove(&Problem::Journal);
            return;
        }
        let (duration_ms, is_always) =
            (server.now().steady.since(*since), live.append_fsync == Fsync::Always);
        let text = format!("The journal in {directory} cannot be written: {cause}.");
        if self.is_cluster && is_always && duration_ms >= ENDS_AFTER_MS && !self.is_beginning() {
            self.failure = Some(format!(
                "{text} This node ends, so that other nodes take over its shards. Repair the disk, and start it again."
            ));
        } else if self.is_cluster
            && !is_always
            && self.is_binding
            && !self.writer_is(Writer::is_syncing)
            && (duration_ms >= SETS_ASIDE_AFTER_MS || !self.writer_is(Writer::is_stalled))
        {
            self.set_aside_own(server);
        }
        let consequence = if self.writer_is(Writer::waits_for_space) {
            "No write is acknowledged until the disk has some free space"
        } else if self.is_binding || is_always {
            "No write is acknowledged until that is repaired"
        } else {
            "Changes are kept only in memory until a new journal is complete, so a restart would lose all keys"
        };
        disk.report(Problem::Journal, &format!("{text} {consequence}."));
    }

    /// Lets a cluster node go on without its files.
    fn set_aside_own(&mut self, server: &Server) {
        if let Some(writer) = &mut self.writer {
            writer.abandon_rewrite(ErrorKind::Interrupted.into(), server);
            writer.give_up_current();
        }
        self.loaded_files = LoadedFiles::default();
        match keep_outdated(server) {
            Ok(()) => self.is_binding = false,
            Err(error) => self.note_outdated(&error, server),
        }
    }

    /// Handles files that will lack later changes, and cannot be set aside. A cluster would take them for current.
    fn note_outdated(&mut self, error: &io::Error, server: &Server) {
        let text = format!(
            "The outdated journal in {} cannot be set aside: {error}. Move it away before the next start.",
            server.paths.journal.display()
        );
        server.disk().report(Problem::Load, &text);
        if self.is_cluster {
            (self.failure, self.is_binding) = (Some(text), true);
        }
    }

    /// Follows `appendonly no`.
    fn stop(&mut self, server: &Server) {
        self.loaded_files = LoadedFiles::default();
        let closed = self.writer.take().map(|writer| writer.close(server));
        if closed.is_some() || self.is_binding {
            let is_removed =
                !self.is_cluster && closed.is_some_and(|(mut journal, _)| journal.remove().is_ok());
            if is_removed {
                info!("The journal has been removed, because appendonly is off.");
            }
            self.is_stale = !is_removed;
        }
        (self.is_binding, self.outage, self.retry_at) = (false, None, Millis(0));
        let mut status = server.disk().status();
        (status.rewrites.since, status.journal_bytes, status.base_bytes) = (None, 0, 0);
        status.problems.retain(|it, _| !matches!(it, Problem::Journal | Problem::Rewrite));
    }

    pub fn close(&mut self, server: &Server) -> Result<(), String> {
        self.writer.take().map_or(Ok(()), |writer| writer.close(server).1).map_err(|error| {
            format!(
                "the journal in {} could not be synced: {error}",
                server.paths.journal.display()
            )
        })
    }
}

fn changes(server: &Server) -> u64 {
    server.disk().lines.iter().map(|line| line.changes.load(Ordering::Relaxed)).sum()
}

fn keep_outdated(server: &Server) -> io::Result<()> {
    if journal::exists(&server.paths.journal) {
        let place = journal::set_aside(&server.paths.journal, "outdated")?;
        warn!(
            "A journal that will lack later changes has been moved to {}, where no start loads it. Delete it to free its space.",
            place.display()
        );
    }
    Ok(())
}
