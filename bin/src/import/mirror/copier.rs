//! This module works in rounds: it copies the keys that have changed, spends as long on any walk over all keys, and
//! records up to when the target is equal to the source. One thread does all of that, so a value never overtakes a newer
//! one. A key that changes after it was read is named again, and copied in a later round.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Shared;
use super::link::{Copying, Link};
use super::nodes::RETRY_INTERVAL;
use super::status::Comparison;
use crate::import::dump::Page;
use crate::import::failure::Failure;
use crate::import::{Import, POLL_INTERVAL, lock};

/// How often the things are checked whose changes the source does not report. This also keeps the connections alive,
/// being less than the shortest `timeout` that a server can have.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// The least time that a round gives to a walk.
const WALK_TIME_MIN: Duration = Duration::from_millis(100);
/// The pause after a search for renewed expiries is this many times as long as the search, and at least `PAUSE_MIN`.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);

pub struct Copier {
    shared: Arc<Shared>,
    batch: usize,
    skips_unsupported: bool,
    /// The changed keys that have been taken and not yet copied.
    changed: Vec<Vec<u8>>,
    /// Up to when all changes have been taken.
    complete_at: Option<Instant>,
    /// Why another full comparison is needed.
    gap: Option<&'static str>,
    /// The databases that either side has been seen to use. A changed key is copied in each of them.
    databases: BTreeSet<i64>,
    /// What remains of a comparison.
    comparison: VecDeque<Walk>,
    renewals: Renewals,
    check_at: Instant,
}

/// A scan of one database.
#[derive(Clone, Copy)]
struct Walk {
    purpose: Purpose,
    database: i64,
    cursor: u64,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// It removes the keys of this node of the target that the source does not have.
    Prune(usize),
    Copy,
    /// It copies the keys whose sliding expiry has been renewed, which the source does not report.
    Renew,
}

/// The repeated search for sliding expiries that have been renewed.
struct Renewals {
    /// What remains of the current search.
    walks: VecDeque<Walk>,
    began_at: Instant,
    /// When the last complete search began.
    complete_at: Instant,
    next_at: Instant,
}

impl Copier {
    pub fn new(import: &Import, shared: Arc<Shared>) -> Self {
        let now = Instant::now();
        Self {
            shared,
            batch: import.batch,
            skips_unsupported: import.skips_unsupported,
            changed: Vec::new(),
            complete_at: None,
            gap: None,
            databases: BTreeSet::new(),
            comparison: VecDeque::new(),
            renewals: Renewals {
                walks: VecDeque::new(),
                began_at: now,
                complete_at: now,
                next_at: now,
            },
            check_at: now,
        }
    }

    /// Copies until the goal in the status has been reached, or until a failure that would repeat itself.
    pub fn run(mut self, mut link: Link) -> Result<(), String> {
        let mut result = self.follow(&mut link);
        while let Err(failure) = result {
            let reason = if let Failure::Permanent(reason) = failure {
                return Err(reason);
            } else if let Failure::Source(reason) = failure {
                // A comparison goes on where it was. The listener reports whether changes have been missed.
                format!("the link to the source is down: {reason}")
            } else {
                // The target may have lost keys, and may come back with other nodes.
                link.abandon_target();
                self.comparison.clear();
                self.gap = Some("the link to the target was down");
                format!("the link to the target is down: {failure}")
            };
            lock(&self.shared.status).copier_failure = Some(reason);
            std::thread::sleep(RETRY_INTERVAL);
            result = link.reconnect().and_then(|()| self.follow(&mut link));
        }
        Ok(())
    }

    fn follow(&mut self, link: &mut Link) -> Result<(), Failure> {
        while !self.round(link)? {
            if self.comparison.is_empty() && self.renewals.walks.is_empty() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    /// Returns whether the goal has been reached.
    fn round(&mut self, link: &mut Link) -> Result<bool, Failure> {
        if self.changed.is_empty() {
            let batch = lock(&self.shared.changes).take();
            (self.changed, self.complete_at) = (batch.keys, batch.complete_at);
            self.gap = self.gap.or(batch.gap);
        }
        if let Some(reason) = self.gap.filter(|_| self.comparison.is_empty()) {
            self.begin_comparison(link, reason)?;
        }
        let began_at = Instant::now();
        self.copy_changed(link)?;
        let deadline = Instant::now() + began_at.elapsed().max(WALK_TIME_MIN);
        let goal = lock(&self.shared.status).goal;
        if self.comparison.is_empty() {
            self.search_renewals(link, goal, deadline)?;
        } else {
            self.compare(link, deadline)?;
        }
        let is_reached = goal.is_some_and(|goal| {
            self.complete_at >= Some(goal)
                && (!self.has_sliding_keys() || self.renewals.complete_at >= goal)
        });
        let is_equal = (is_reached || Instant::now() >= self.check_at) && self.check(link)?;
        Ok(is_reached && is_equal)
    }

    fn begin_comparison(&mut self, link: &mut Link, reason: &'static str) -> Result<(), Failure> {
        let (sizes, at_target) = (link.source_sizes()?, link.target_databases()?);
        // Pruning comes first, to make room.
        for node in 0..link.target_nodes().len() {
            self.comparison.extend(walks(Purpose::Prune(node), &at_target));
        }
        self.comparison.extend(walks(Purpose::Copy, sizes.keys()));
        self.databases = sizes.keys().copied().chain(at_target).chain([0]).collect();
        self.gap = None;
        let mut status = lock(&self.shared.status);
        status.comparison = Some(Comparison { seen: 0, total: sizes.values().sum() });
        status.comparisons += 1;
        status.comparison_reason = reason;
        status.evicted = 0;
        Ok(())
    }

    fn copy_changed(&mut self, link: &mut Link) -> Result<(), Failure> {
        loop {
            lock(&self.shared.status).taken = self.changed.len();
            if self.changed.is_empty() {
                return Ok(());
            }
            let start = self.changed.len().saturating_sub(self.batch);
            for database in &self.databases {
                self.with_copying(|copying| link.copy(*database, &self.changed[start..], copying))?;
            }
            self.changed.truncate(start);
        }
    }

    fn compare(&mut self, link: &mut Link, deadline: Instant) -> Result<(), Failure> {
        while let Some(walk) = self.comparison.front().filter(|_| Instant::now() < deadline) {
            let cursor = self.step(link, *walk)?;
            advance(&mut self.comparison, cursor);
        }
        if self.comparison.is_empty() {
            self.check_at = Instant::now();
        }
        Ok(())
    }

    /// Goes on with the search for renewed expiries, or begins one if it is due. One must begin after the goal.
    fn search_renewals(
        &mut self,
        link: &mut Link,
        goal: Option<Instant>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let is_due = match goal {
            Some(goal) => self.renewals.began_at < goal,
            None => self.renewals.walks.is_empty() && Instant::now() >= self.renewals.next_at,
        };
        if is_due && self.has_sliding_keys() {
            self.renewals.walks = walks(Purpose::Renew, &self.databases).collect();
            self.renewals.began_at = Instant::now();
        }
        while let Some(walk) = self.renewals.walks.front().filter(|_| Instant::now() < deadline) {
            let cursor = self.step(link, *walk)?;
            let renewals = &mut self.renewals;
            advance(&mut renewals.walks, cursor);
            if renewals.walks.is_empty() {
                let pause = (renewals.began_at.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN);
                (renewals.complete_at, renewals.next_at) =
                    (renewals.began_at, Instant::now() + pause);
            }
        }
        Ok(())
    }

    /// Handles one page of a walk, and returns the next cursor.
    fn step(&self, link: &mut Link, walk: Walk) -> Result<u64, Failure> {
        let Walk { purpose, database, cursor } = walk;
        let page = Page { cursor, count: self.batch, pattern: None };
        let (next, keys) = match purpose {
            Purpose::Prune(node) => {
                return self.with_copying(|copying| link.prune(database, node, page, copying));
            }
            Purpose::Copy => link.scan_source(database, page)?,
            Purpose::Renew => {
                let (next, keys) = link.scan_source(database, page)?;
                (next, link.renewed(keys, self.renewals.complete_at)?)
            }
        };
        self.with_copying(|copying| link.copy(database, &keys, copying))?;
        let mut status = lock(&self.shared.status);
        status.progressed_at = Some(Instant::now());
        if let (Purpose::Copy, Some(comparison)) = (purpose, &mut status.comparison) {
            comparison.seen += keys.len() as u64;
        }
        Ok(next)
    }

    /// Looks for new databases and functions, and for losses at the target. Returns whether the target has everything
    /// up to `complete_at`.
    fn check(&mut self, link: &mut Link) -> Result<bool, Failure> {
        // Before the first comparison, the listener may not yet learn of every change.
        if self.databases.is_empty() {
            return Ok(false);
        }
        link.check_source()?;
        let sizes = link.source_sizes()?;
        let new = sizes.keys().filter(|database| self.databases.insert(**database));
        self.comparison.extend(walks(Purpose::Copy, new));
        link.copy_functions()?;
        let evicted = link.check_target()?;
        self.check_at = Instant::now() + CHECK_INTERVAL;
        let is_equal = self.comparison.is_empty() && self.gap.is_none();
        let mut status = lock(&self.shared.status);
        status.evicted += evicted;
        status.copier_failure = None;
        if is_equal {
            (status.synced_at, status.comparison) = (self.complete_at, None);
        }
        Ok(is_equal)
    }

    fn has_sliding_keys(&self) -> bool {
        lock(&self.shared.status).counts.sliding > 0
    }

    fn with_copying<T>(&self, copy: impl FnOnce(&Copying<'_>) -> T) -> T {
        let on_written = &|counts| lock(&self.shared.status).add(counts);
        copy(&Copying { skips_unsupported: self.skips_unsupported, on_written })
    }
}

fn walks<'a>(
    purpose: Purpose,
    databases: impl IntoIterator<Item = &'a i64>,
) -> impl Iterator<Item = Walk> {
    databases.into_iter().map(move |database| Walk { purpose, database: *database, cursor: 0 })
}

/// Moves the first walk to a cursor, or removes it if it has ended.
fn advance(walks: &mut VecDeque<Walk>, cursor: u64) {
    if cursor == 0 {
        walks.pop_front();
    } else {
        walks[0].cursor = cursor;
    }
}
