//! This module keeps a target in step with one source: it applies a full copy and then the replication stream, and
//! resumes after a broken link.

use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringlane_client::{Endpoint, Login};
use ringlane_command::dump::file::Flavour;
use ringlane_command::table;

use super::POLL_INTERVAL;
use super::commands::{Group, length, read_line};
use super::failure::Failure;
use super::link::{Link, Position, READ_BYTES, Request};
use super::snapshot::{Selection, Snapshot};
use super::stall::OnStall;
use super::target::{Target, shown};
use super::topology::Partition;
use super::unsupported::Skipped;

/// The shortest time between two attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the offset advances while the source leaves no pause.
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);
/// This is less than the shortest `timeout` that a target can have.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);

type Input<'a> = BufReader<&'a Link>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The source prepares or sends a full copy.
    Copying,
    /// The target has a full copy from a source of this kind.
    Copied(Flavour),
    /// The target has everything up to this offset, apart from what was skipped.
    Applied(i64, Skipped),
}

/// The part of the target that a source fills.
pub struct Scope {
    /// None stands for all keys.
    pub partition: Option<Partition>,
    /// The primaries of a cluster have the same functions, so only one of them supplies those.
    pub has_functions: bool,
    /// The target has none of these keys.
    pub is_empty: bool,
}

pub struct Follower {
    target: Target,
    scope: Scope,
    spool_directory: PathBuf,
    stop: Arc<AtomicBool>,
    /// It is None until a copy is complete.
    position: Option<Position>,
    /// The last attempt ended with `Failure::Unconfirmed`.
    is_unconfirmed: bool,
    kept_alive_at: Instant,
}

impl Follower {
    pub fn new(
        target: Target,
        scope: Scope,
        spool_directory: PathBuf,
        stop: Arc<AtomicBool>,
    ) -> Self {
        Self {
            target,
            scope,
            spool_directory,
            stop,
            position: None,
            is_unconfirmed: false,
            kept_alive_at: Instant::now(),
        }
    }

    /// The offset that the target has reached, unless it lacks a complete copy.
    pub fn offset(&self) -> Option<i64> {
        self.position.as_ref().map(|position| position.offset)
    }

    /// Whether the import has failed because keys of unsupported types could not be skipped.
    pub fn needs_skipping(&mut self) -> bool {
        self.target.unsupported().has_refused()
    }

    /// See `Target::missing_witness`.
    pub fn missing_witness(&mut self) -> Result<Option<String>, Failure> {
        self.target.missing_witness()
    }

    pub fn has_lost_all_witnesses(&self) -> bool {
        self.target.has_lost_all_witnesses()
    }

    /// Follows over one connection, until that fails or the import is stopped. Everything that has arrived is applied.
    /// It may be called again after `Failure::Source` and `Failure::Unconfirmed`.
    pub fn follow(
        &mut self,
        endpoint: Endpoint,
        login: Option<Login>,
        on_stall: OnStall,
        report: &mut dyn FnMut(Progress),
    ) -> Result<(), Failure> {
        // A copy is costly for the source, so it is not asked for one until the target can take it.
        if self.is_unconfirmed {
            self.target.recover()?;
        }
        let request = Request { endpoint, login, position: self.position.clone(), on_stall };
        let result = self.follow_link(request, report);
        self.is_unconfirmed = matches!(result, Err(Failure::Unconfirmed(_)));
        if self.is_unconfirmed {
            self.position = None;
        }
        result
    }

    fn follow_link(
        &mut self,
        request: Request,
        report: &mut dyn FnMut(Progress),
    ) -> Result<(), Failure> {
        let link = Link::open(request, self.spool_directory.clone(), Arc::clone(&self.stop))?;
        let input = &mut BufReader::with_capacity(READ_BYTES, &link);
        match self.synchronize(input, report).and_then(|()| self.stream(input, report)) {
            Err(Failure::Source(reason)) => {
                self.target.settle()?;
                match link.failure() {
                    _ if self.is_stopped() => Ok(()),
                    Some(failure @ Failure::Permanent(_)) => Err(failure),
                    Some(Failure::Source(_) | Failure::Target(_) | Failure::Unconfirmed(_))
                    | None => Err(Failure::Source(reason)),
                }
            }
            result => result,
        }
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Handles the reply to PSYNC.
    fn synchronize(
        &mut self,
        input: &mut Input<'_>,
        report: &mut dyn FnMut(Progress),
    ) -> Result<(), Failure> {
        let reply = self.next_line(input)?;
        let text = String::from_utf8_lossy(&reply);
        match (&text.split(' ').collect::<Vec<_>>()[..], &mut self.position) {
            (["+CONTINUE"], Some(_)) => {}
            (["+CONTINUE", id], Some(position)) => (*id).clone_into(&mut position.replication_id),
            (["+FULLRESYNC", id, offset], _) => {
                let offset = offset.parse().map_err(|_| unexpected(&reply))?;
                report(Progress::Copying);
                report(Progress::Copied(self.copy(input)?));
                self.position = Some(Position { replication_id: (*id).to_owned(), offset });
            }
            _ => return Err(unexpected(&reply)),
        }
        Ok(())
    }

    /// Replaces the target's keys with a full copy.
    fn copy(&mut self, input: &mut Input<'_>) -> Result<Flavour, Failure> {
        let header = self.next_line(input)?;
        // A diskless transfer has no length, and ends with a random mark instead.
        let (bytes, mark) = match header.strip_prefix(b"$EOF:") {
            Some(mark) => (u64::MAX, mark),
            None => (length(&header, b'$').ok_or_else(|| unexpected(&header))?, &[][..]),
        };
        let mut transfer = input.take(bytes);
        let snapshot = Snapshot::open(&mut transfer)?;
        if self.is_stopped() {
            return Err(Failure::Source("the import was stopped".to_owned()));
        }
        self.position = None;
        self.clear()?;
        let selection = Selection { only_keys: !self.scope.has_functions, ..Selection::default() };
        let copied = snapshot.copy(&mut self.target, &selection)?;
        self.target.settle()?;
        copied.check_complete().map_err(Failure::Permanent)?;
        let mut end = vec![0; mark.len()];
        transfer.read_exact(&mut end).map_err(Failure::reading)?;
        if end != mark || (mark.is_empty() && transfer.limit() > 0) {
            return Err(Failure::Permanent(
                "the source's copy has unexpected bytes at its end".to_owned(),
            ));
        }
        self.target.select(copied.stream_database)?;
        Ok(copied.flavour)
    }

    fn clear(&mut self) -> Result<(), Failure> {
        self.target.unsupported().reset();
        if !std::mem::take(&mut self.scope.is_empty) {
            match &self.scope.partition {
                Some(partition) => self.target.remove_everywhere(&|key| partition.has_key(key))?,
                None => self.target.remove_all()?,
            }
            if self.scope.has_functions {
                self.target.remove_functions()?;
            }
        }
        Ok(())
    }

    /// Applies commands until the link ends.
    fn stream(
        &mut self,
        input: &mut Input<'_>,
        report: &mut dyn FnMut(Progress),
    ) -> Result<(), Failure> {
        let (link, mut group) = (*input.get_ref(), Group::default());
        let mut settled_at: Option<Instant> = None;
        loop {
            // GETACK is the only REPLCONF in a stream.
            let question_bytes = if group.has(b"REPLCONF") { group.encoded_bytes() } else { 0 };
            let is_idle = input.buffer().is_empty() && !link.is_readable(Duration::ZERO);
            if question_bytes > 0
                || is_idle
                || settled_at.is_none_or(|at| at.elapsed() >= SETTLE_INTERVAL)
            {
                self.target.settle()?;
                let offset = self.offset().unwrap_or(0);
                report(Progress::Applied(offset, self.target.skipped()));
                link.set_applied(offset, question_bytes);
                self.wait_for(input)?;
                settled_at = Some(Instant::now());
            }
            group.read(input).map_err(Failure::reading)?;
            self.apply(&group)?;
            if let Some(position) = &mut self.position {
                position.offset = position.offset.saturating_add_unsigned(group.encoded_bytes());
            }
        }
    }

    fn apply(&mut self, group: &Group) -> Result<(), Failure> {
        let Some(partition) = &self.scope.partition else { return self.target.replay_group(group) };
        group.commands().try_for_each(|words| check_slot(partition, &words))?;
        if !(group.has(b"FLUSHALL") || group.has(b"FLUSHDB") || group.has(b"FUNCTION")) {
            return self.target.replay_group(group);
        }
        // These commands must not touch what the other primaries have sent.
        group.commands().try_for_each(|words| match &words[0].to_ascii_uppercase()[..] {
            b"FLUSHALL" => self.target.remove_everywhere(&|key| partition.has_key(key)),
            b"FLUSHDB" => self.target.remove(&|key| partition.has_key(key)),
            b"FUNCTION" if !self.scope.has_functions => Ok(()),
            _ => self.target.replay(&words),
        })
    }

    /// Skips the empty lines that a source sends while it prepares a copy.
    fn next_line(&mut self, input: &mut Input<'_>) -> Result<Vec<u8>, Failure> {
        let mut line = Vec::new();
        while line.is_empty() {
            self.wait_for(input)?;
            read_line(input, &mut line).map_err(Failure::reading)?;
        }
        Ok(line)
    }

    /// Waits for more input, and keeps the connection to the target alive meanwhile.
    fn wait_for(&mut self, input: &mut Input<'_>) -> Result<(), Failure> {
        loop {
            if self.kept_alive_at.elapsed() >= KEEP_ALIVE_INTERVAL {
                self.target.keep_alive()?;
                self.kept_alive_at = Instant::now();
            }
            if !input.buffer().is_empty()
                || self.is_stopped()
                || input.get_ref().is_readable(POLL_INTERVAL)
            {
                return input.fill_buf().map(drop).map_err(Failure::reading);
            }
        }
    }
}

/// Waits until an attempt that began at `attempted_at` may be repeated. Returns false if the import is stopped.
pub fn wait_to_retry(attempted_at: Instant, stop: &AtomicBool) -> bool {
    while !stop.load(Ordering::Relaxed) {
        if attempted_at.elapsed() >= RETRY_INTERVAL {
            return true;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    false
}

/// Refuses a key that has moved between primaries. Their streams have no common order, so its deletion at the old
/// primary could overtake its arrival at the new one.
fn check_slot(partition: &Partition, words: &[&[u8]]) -> Result<(), Failure> {
    let moved = |what: &str| {
        Err(Failure::Permanent(format!(
            "{what} has moved to another primary; start again when the resharding has ended"
        )))
    };
    if words[0].eq_ignore_ascii_case(b"TRIMSLOTS") {
        return moved("a slot");
    }
    let position = if words[0].eq_ignore_ascii_case(b"RESTORE-ASKING") {
        Some(1)
    } else {
        table::resolve_own(words)
            .ok()
            .and_then(|spec| spec.key_positions(words.len(), |index| words[index]).next())
    };
    match position.and_then(|position| words.get(position)) {
        Some(key) if !partition.has_key(key) => {
            moved(&format!("the slot of the key '{}'", shown(key)))
        }
        Some(_) | None => Ok(()),
    }
}

fn unexpected(reply: &[u8]) -> Failure {
    let text = String::from_utf8_lossy(reply).replace(char::is_control, " ");
    Failure::Source(match text.strip_prefix('-') {
        Some(reason) if reason.starts_with("ERR") || reason.starts_with("NOPERM") => {
            format!(
                "the source refused PSYNC: {reason} (`ringlane import` without --follow does not need it)"
            )
        }
        Some(reason) => format!("the source refused PSYNC: {}", reason.trim_end_matches('.')),
        None => format!("the source sent an unexpected reply to PSYNC: {}", shown(reply)),
    })
}
