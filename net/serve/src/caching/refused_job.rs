//! This file runs one lane's part of `CLASS REFUSED`, `CLASS RETRY` and `CLASS DISCARD`, one entry at a time.

use std::ops::Bound;
use std::sync::Arc;

use ringlane_base::{Database, Shard};
use ringlane_command::caching::{RefusedJob, Selection};
use ringlane_message::slots::SlotSet;
use ringlane_store::Store;
use ringlane_store::regions::JobProgress;

use crate::caching::refused_writes::{Place, RefusedWrites};
use crate::shared::refused_reply::Part;

#[derive(Default)]
pub struct RefusedWalk {
    has_begun: bool,
    /// The newest entry at the beginning. A write that is refused again comes after it, so the walk ends.
    end: Option<Place>,
    /// The last entry that is done, or the number of named keys that are.
    done: Option<Place>,
    keys_done: usize,
    changed: i64,
    part: Option<Part>,
}

impl RefusedWalk {
    pub fn step(
        &mut self,
        job: &RefusedJob,
        list: &RefusedWrites,
        store: &mut Store,
        locked: &SlotSet,
    ) -> JobProgress {
        if !self.has_begun {
            // A new primary is still finding its refused writes.
            if store.is_marking() {
                return JobProgress::Waits;
            }
            (self.has_begun, self.end) = (true, list.newest().cloned());
            self.part =
                if let RefusedJob::List(count) = job { Some(Part::new(*count)) } else { None };
        }
        let Some((bytes, place)) = self.next(job, list) else { return JobProgress::Done };
        let key = store.key(Database(0), &bytes);
        if list.has(&bytes) && store.is_primary_of(Shard::of(key.slot)) {
            if locked.contains(key.slot) {
                return JobProgress::Waits;
            }
            match job {
                RefusedJob::List(_) => {
                    if let Some((part, refused)) = self.part.as_mut().zip(store.refused(&key)) {
                        part.add(&bytes, refused);
                    }
                }
                RefusedJob::Retry(_) => self.changed += i64::from(store.retry_refused(&key)),
                RefusedJob::Discard(_) => self.changed += i64::from(store.discard_refused(&key)),
            }
        }
        (self.done, self.keys_done) = (place, self.keys_done + 1);
        JobProgress::More
    }

    /// The next key and, unless the command names it, its place.
    fn next(&self, job: &RefusedJob, list: &RefusedWrites) -> Option<(Arc<[u8]>, Option<Place>)> {
        if let RefusedJob::Retry(Selection::Keys(keys))
        | RefusedJob::Discard(Selection::Keys(keys)) = job
        {
            return Some((keys.get(self.keys_done)?[..].into(), None));
        }
        let place = list.next(self.done.as_ref().map_or(Bound::Unbounded, Bound::Excluded))?;
        let is_wanted = Some(place) <= self.end.as_ref() && !self.part().is_some_and(Part::is_full);
        is_wanted.then(|| (Arc::clone(&place.1), Some(place.clone())))
    }

    /// The number of writes that were retried or discarded.
    pub fn changed(&self) -> i64 {
        self.changed
    }

    /// The entries that were listed.
    pub fn part(&self) -> Option<&Part> {
        self.part.as_ref()
    }
}
