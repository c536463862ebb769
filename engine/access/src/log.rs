//! Keeps the recent denials for ACL LOG, and counts repeated ones in one entry.

use std::collections::{VecDeque, vec_deque};

use crate::{Denial, LOG_ENTRIES_MAX, SHOWN_BYTES_MAX};

/// A denial joins an entry that is among this many newest ones, and was updated at most this long ago.
const GROUPING_ENTRIES_MAX: usize = 10;
const GROUPING_MS_MAX: u64 = 60_000;

/// Where a denied command was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogContext {
    TopLevel,
    Multi,
    Script,
}

impl LogContext {
    /// Its name in ACL LOG.
    pub fn name(self) -> &'static str {
        match self {
            Self::TopLevel => "toplevel",
            Self::Multi => "multi",
            Self::Script => "lua",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    pub denial: Denial,
    pub context: LogContext,
    pub username: Vec<u8>,
    /// The client's line in CLIENT LIST.
    pub client_info: Vec<u8>,
}

/// Events that differ only in their clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The latest of them.
    pub event: LogEvent,
    pub id: u64,
    pub count: u64,
    pub created_ms: u64,
    pub updated_ms: u64,
}

#[derive(Debug, Default)]
pub struct AclLog {
    entries: VecDeque<LogEntry>,
    next_id: u64,
}

impl AclLog {
    /// `now_ms` is the Unix time, and `entries_max` is `acllog-max-len`.
    pub fn record(&mut self, mut event: LogEvent, now_ms: u64, entries_max: usize) {
        for field in [&mut event.username, &mut event.client_info] {
            field.truncate(SHOWN_BYTES_MAX);
            field.shrink_to(SHOWN_BYTES_MAX);
        }
        let similar = self.entries.iter().take(GROUPING_ENTRIES_MAX).position(|entry| {
            entry.event.denial == event.denial
                && entry.event.context == event.context
                && entry.event.username == event.username
                && entry.updated_ms.abs_diff(now_ms) <= GROUPING_MS_MAX
        });
        let entry = if let Some(entry) = similar.and_then(|at| self.entries.remove(at)) {
            LogEntry { event, count: entry.count + 1, updated_ms: now_ms, ..entry }
        } else {
            self.next_id += 1;
            LogEntry {
                event,
                id: self.next_id - 1,
                count: 1,
                created_ms: now_ms,
                updated_ms: now_ms,
            }
        };
        self.entries.push_front(entry);
        self.entries.truncate(entries_max.min(LOG_ENTRIES_MAX));
    }

    /// The entries, the newest first.
    pub fn entries(&self) -> vec_deque::Iter<'_, LogEntry> {
        self.entries.iter()
    }

    /// Removes all entries. Their ids are not used again.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}
