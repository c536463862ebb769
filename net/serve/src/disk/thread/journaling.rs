//! This file follows the setting `appendonly`: it begins, rewrites and ends the journal, and recovers from its failures.

use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;

use ringlane_base::Millis;
use ringlane_cluster_copies::disk::Piece;
use ringlane_cluster_core::durable::Durability;
use ringlane_disk::Host;
use ringlane_disk::journal::{self, Chain, Journal};
use ringlane_settings::{Fsync, LiveSettings};
use tracing::{info, warn};

use super::host::Server;
use super::writer::Writer;
use crate::message::disk::{Position, Problem, Promise};

/// The interval at which a journal that has failed is begun again.
const RETRY_MS: u64 = 5000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Rewrite {
    #[default]
    Idle,
    /// The new file has begun, and lacks the copy of all keys.
    Copying,
    Copied,
    Completing,
}

#[derive(Default)]
pub struct Journaling {
    journal: Option<Journal>,
    writer: Option<Writer>,
    rewrite: Rewrite,
    /// A start would load the files, and so would undo any write that they lack.
    is_binding: bool,
    /// There are files that are not kept up to date. They are set aside at the first write.
    is_stale: bool,
    retry_at: Millis,
    /// Why the process has to end.
    failure: Option<String>,
}

impl Journaling {
    /// Continues the files that were loaded, if the stores have all of their keys.
    pub fn new(journal: Option<Journal>, chain: Option<(Chain, bool)>, server: &Server) -> Self {
        let is_stale =
            chain.is_none() && journal.is_none() && journal::exists(&server.paths.journal);
        let mut this = Self { journal, is_binding: chain.is_some(), is_stale, ..Self::default() };
        if server.settings.live().append_only {
            let is_empty_node = server.is_cluster() && chain.is_none();
            let result = this.begin_file(chain.filter(|it| it.1).map(|it| it.0).as_ref(), server);
            if is_empty_node {
                this.note_copied();
            }
            this.check(result, server);
        }
        this
    }

    pub fn is_writing(&self) -> bool {
        self.writer.is_some()
    }

    /// Whether a file is being written that a start would not read yet.
    pub fn is_beginning(&self) -> bool {
        self.writer.as_ref().is_some_and(|writer| !writer.counts())
    }

    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub fn promise(&self, live: &LiveSettings) -> (Promise, Durability) {
        match self.writer.as_ref().map(Writer::counts) {
            Some(true) if live.append_fsync == Fsync::Always => {
                (Promise::Synced, Durability::Always)
            }
            None | Some(false) if self.is_binding => (Promise::Broken, Durability::Always),
            Some(_) => (Promise::Written, Durability::Eventual),
            None => (Promise::Nothing, Durability::Memory),
        }
    }

    pub fn append(
        &mut self,
        pieces: &[Piece],
        copy: Option<u64>,
        position: Position,
        server: &Server,
    ) {
        if let (Some(writer), Some(journal)) = (&mut self.writer, &mut self.journal) {
            let result = writer.append(journal, pieces, copy, server);
            self.check(result.map(|()| server.shared.disk.written.raise(position)), server);
        }
    }

    pub fn needs_copy(&self) -> bool {
        self.rewrite == Rewrite::Copying
    }

    pub fn note_copied(&mut self) {
        self.rewrite = Rewrite::Copied;
    }

    /// Does what is due. The feed has been appended up to `position`, and `may_begin` allows a new file.
    pub fn tend(
        &mut self,
        position: Position,
        may_begin: bool,
        live: &LiveSettings,
        server: &Server,
    ) {
        if live.append_only && self.failure.is_none() {
            let result = self.advance(position, may_begin, live, server);
            self.check(result, server);
        } else {
            self.stop(server);
        }
        // In a cluster, any message from another node may outdate the files.
        if self.is_stale
            && (server.is_cluster() || changes(server) > 0)
            && let Err(error) = self.set_aside(server)
            && error.kind() != ErrorKind::WouldBlock
        {
            self.note_outdated(&error, server);
        }
    }

    fn advance(
        &mut self,
        position: Position,
        may_begin: bool,
        live: &LiveSettings,
        server: &Server,
    ) -> io::Result<()> {
        let (disk, now) = (&server.shared.disk, server.now().steady);
        let (Some(writer), Some(journal)) = (&mut self.writer, &mut self.journal) else {
            let is_due = now >= self.retry_at || disk.status().rewrites.since.is_some();
            return if may_begin && is_due { self.begin_file(None, server) } else { Ok(()) };
        };
        if writer.poll(false, server)? {
            (self.rewrite, self.is_binding) = (Rewrite::Idle, true);
            if server.paths.redis_log().is_some() {
                std::fs::File::create(server.paths.redis_log_marker())?;
            }
            info!("The journal has been rewritten, and has {} bytes.", journal.bytes());
            let mut status = disk.status();
            status.base_bytes = journal.bytes();
            status.problems.remove(&Problem::Journal);
            status.rewrites.end(true, now);
        }
        let mut status = disk.status();
        status.journal_bytes = journal.bytes();
        let growth = status.base_bytes.saturating_mul(live.rewrite_percentage) / 100;
        let has_grown = live.rewrite_percentage > 0
            && journal.bytes() > live.rewrite_bytes_min.max(status.base_bytes + growth);
        let is_wanted = may_begin && (has_grown || status.rewrites.since.is_some());
        drop(status);
        match self.rewrite {
            Rewrite::Idle if is_wanted && !writer.is_syncing() => self.begin_file(None, server),
            Rewrite::Copied if !writer.is_syncing() => {
                self.rewrite = Rewrite::Completing;
                writer.complete(journal, position, now);
                Ok(())
            }
            Rewrite::Idle | Rewrite::Copying | Rewrite::Copied | Rewrite::Completing => {
                writer.sync(journal, position, live.append_fsync, server)
            }
        }
    }

    fn begin_file(&mut self, loaded: Option<&Chain>, server: &Server) -> io::Result<()> {
        server.shared.disk.status().rewrites.since.get_or_insert(server.now().steady);
        let journal = if let Some(journal) = &mut self.journal {
            journal
        } else {
            let journal = Journal::open(&server.paths.journal)?;
            // The rewrite would delete files that this process has not loaded.
            if !self.is_binding && journal::exists(&server.paths.journal) {
                keep_outdated(server)?;
            }
            self.is_stale = false;
            self.journal.insert(journal)
        };
        loaded.map_or(Ok(()), |chain| journal.resume(chain))?;
        self.writer =
            Some(Writer::begin(journal, loaded.is_some() || self.writer.is_some(), server)?);
        self.rewrite = Rewrite::Copying;
        Ok(())
    }

    /// Gives the file up after an error. After a failed sync, Linux takes its pages for clean, so a retry proves nothing.
    fn check(&mut self, result: io::Result<()>, server: &Server) {
        let Err(error) = result else { return };
        let (disk, now) = (&server.shared.disk, server.now().steady);
        if let Some(mut writer) = self.writer.take() {
            // The first error is the one to report.
            let _ = writer.poll(true, server);
        }
        (self.rewrite, self.retry_at) = (Rewrite::Idle, now.plus(RETRY_MS));
        disk.status().rewrites.end(false, now);
        let consequence = if self.is_binding && !server.is_cluster() {
            self.journal.iter_mut().for_each(Journal::give_up);
            "Writes are refused"
        } else {
            match self.journal.as_mut().map(Journal::remove) {
                Some(Err(error)) if journal::exists(&server.paths.journal) => {
                    self.note_outdated(&error, server);
                }
                None if self.is_binding => self.note_outdated(&error, server),
                Some(_) | None => self.is_binding = false,
            }
            "Changes are kept only in memory"
        };
        let cause = if error.kind() == ErrorKind::WouldBlock {
            // That process may have keys that this one lacks, so only BGREWRITEAOF takes its place.
            self.retry_at = Millis(u64::MAX);
            "another process has locked it".to_owned()
        } else {
            error.to_string()
        };
        let directory = server.paths.journal.display();
        disk.report(Problem::Journal, &format!("The journal in {directory} cannot be written: {cause}. {consequence} until a rewrite succeeds."));
    }

    /// Handles files that will lack later changes, and cannot be removed. A cluster would take them for current.
    fn note_outdated(&mut self, error: &io::Error, server: &Server) {
        let text = format!(
            "The outdated journal in {} cannot be removed: {error}. Remove it before the next start.",
            server.paths.journal.display()
        );
        server.shared.disk.report(Problem::Load, &text);
        if server.is_cluster() {
            (self.failure, self.is_binding) = (Some(text), true);
        }
    }

    /// Follows `appendonly no`.
    fn stop(&mut self, server: &Server) {
        if self.failure.is_some() {
            return;
        }
        if self.journal.is_some() || self.is_binding {
            if let Err(reason) = self.close(server) {
                warn!("{reason}");
            }
            let removed = self.journal.take().map(|mut it| it.remove());
            (self.rewrite, self.is_binding, self.retry_at) = (Rewrite::Idle, false, Millis(0));
            match removed {
                Some(Ok(())) => info!("The journal has been removed, because appendonly is off."),
                Some(Err(_)) | None => self.is_stale = true,
            }
        }
        let mut status = server.shared.disk.status();
        (status.rewrites.since, status.journal_bytes, status.base_bytes) = (None, 0, 0);
        status.problems.remove(&Problem::Journal);
    }

    fn set_aside(&mut self, server: &Server) -> io::Result<()> {
        self.is_stale = false;
        let _lock = Journal::open(&server.paths.journal)?;
        keep_outdated(server)
    }

    pub fn close(&mut self, server: &Server) -> Result<(), String> {
        let (Some(writer), Some(journal)) = (self.writer.take(), &mut self.journal) else {
            return Ok(());
        };
        writer.close(journal, server).map_err(|error| {
            format!(
                "the journal in {} could not be synced: {error}",
                server.paths.journal.display()
            )
        })
    }
}

fn changes(server: &Server) -> u64 {
    server.shared.disk.lines.iter().map(|line| line.changes.load(Ordering::Relaxed)).sum()
}

fn keep_outdated(server: &Server) -> io::Result<()> {
    let place = journal::set_aside(&server.paths.journal, "outdated")?;
    warn!(
        "A journal that was not loaded is now outdated, and has been moved to {}.",
        place.display()
    );
    Ok(())
}
