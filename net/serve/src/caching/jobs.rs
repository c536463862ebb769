//! This file runs one lane's part of the commands with `Flags::JOB`, such as `INVALIDATE TAGS`.
//!
//! A job takes no locks. The keys of a locked slot may be on another thread, so the job is applied to them when the slot is
//! released, before any other command sees them. Each client has at most one job.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringlane_access::User;
use ringlane_base::{LaneId, Millis, Owners, Shard, ShardSet, Slot, glob};
use ringlane_cluster_copies::PendingAck;
use ringlane_command::caching::Job;
use ringlane_store::{Invalidated, OwnedKey, PatternWalk, Store};

use crate::message::parcel::Parcel;
use crate::message::slots::SlotSet;

/// The keys or leases that one step compares with a pattern.
const KEYS_A_STEP: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    More,
    Waits,
    Done,
}

pub struct Running {
    pub(super) from: LaneId,
    /// The request, alone in its parcel.
    pub(super) parcel: Box<Parcel>,
    /// The owners of the shards when the job was last checked.
    pub(super) owners: Arc<Owners>,
    /// The acknowledgements that are missing, once the store's part is done.
    pub(super) acks: Option<Vec<(Shard, PendingAck)>>,
    /// Since when the job has waited for other nodes.
    pub(super) waits_since: Option<Millis>,
    job: Job,
    /// The user, if it is restricted.
    user: Option<Arc<User>>,
    tags_done: usize,
    walk: PatternWalk,
    is_walked: bool,
    /// The slots that were locked when a tag was invalidated, and still are.
    locked: Box<SlotSet>,
    /// The keys that matched the pattern while their slots were locked.
    deferred: BTreeMap<Slot, Vec<OwnedKey>>,
    met: Invalidated,
    has_found_tag: bool,
}

impl Running {
    /// The version of the classes that the lane must have first.
    pub fn classes_version(&self) -> Option<u64> {
        if let Job::Classes { version, .. } = self.job { Some(version) } else { None }
    }

    /// Does a bounded step of the store's part.
    pub fn step(&mut self, store: &mut Store, locked: &SlotSet) -> Progress {
        match &self.job {
            Job::Tags(_) | Job::Classes { .. } if self.tags_done == 0 && store.is_marking() => {
                return Progress::Waits;
            }
            Job::Tags(tags) if self.tags_done < tags.len() => {
                add(&mut self.met, store.invalidate(&tags[self.tags_done]));
                self.has_found_tag |= self.met.shards > 0;
                self.locked.add_all(locked);
                self.tags_done += 1;
            }
            Job::Pattern(pattern) if !self.is_walked => {
                let database = self.parcel.requests[0].database;
                self.is_walked = store.invalidate_matching(
                    database,
                    |key| {
                        glob::matches(pattern, key)
                            && self.user.as_ref().is_none_or(|it| it.may_invalidate(key, database))
                    },
                    &mut self.walk,
                    KEYS_A_STEP,
                    |key| {
                        if locked.contains(key.slot) {
                            self.deferred.entry(key.slot).or_default().push((*key).into());
                        }
                        locked.contains(key.slot)
                    },
                );
            }
            Job::Tags(_) | Job::Pattern(_) | Job::Classes { .. } => {
                return if self.locked.is_empty() && self.deferred.is_empty() {
                    Progress::Done
                } else {
                    Progress::Waits
                };
            }
        }
        Progress::More
    }

    fn on_release(&mut self, slots: &[Slot], store: &mut Store) {
        let mut shards = ShardSet::default();
        for slot in slots {
            let shard = Shard::of(*slot);
            if let Job::Tags(tags) = &self.job
                && self.locked.contains(*slot)
                && !shards.has(shard)
            {
                shards.extend([shard]);
                for tag in &tags[..self.tags_done] {
                    add(&mut self.met, store.invalidate_again(tag, shard));
                }
            }
            self.locked.remove(*slot);
            for key in self.deferred.remove(slot).unwrap_or_default() {
                self.walk.removed +=
                    u64::from(store.is_primary_of(shard) && store.invalidate_key(&key.as_key()));
            }
        }
    }

    pub fn has_found_keys(&self) -> bool {
        self.has_found_tag || self.walk.removed > 0
    }

    /// What the invalidations since the last call have met.
    pub fn take_met(&mut self) -> Invalidated {
        std::mem::take(&mut self.met)
    }

    /// The reply, or None for OK.
    pub fn count(&self) -> Option<i64> {
        match self.job {
            Job::Tags(_) => None,
            Job::Pattern(_) => Some(self.walk.removed as i64),
            Job::Classes { count, .. } => count,
        }
    }
}

fn add(sum: &mut Invalidated, met: Invalidated) {
    sum.shards += met.shards;
    sum.was_tracked |= met.was_tracked;
}

#[derive(Default)]
pub struct Jobs {
    running: VecDeque<Running>,
    /// A job has been added or may go on.
    has_news: bool,
}

impl Jobs {
    pub fn add(
        &mut self,
        from: LaneId,
        parcel: Box<Parcel>,
        job: Job,
        user: Option<Arc<User>>,
        owners: Arc<Owners>,
    ) {
        self.has_news = true;
        self.running.push_back(Running {
            from,
            parcel,
            owners,
            acks: None,
            waits_since: None,
            job,
            user,
            tags_done: 0,
            walk: PatternWalk::default(),
            is_walked: false,
            locked: Box::default(),
            deferred: BTreeMap::new(),
            met: Invalidated::default(),
            has_found_tag: false,
        });
    }

    /// Applies the jobs to slots that have just been released. Returns false if there is no job.
    #[inline]
    pub fn on_release(&mut self, slots: &[Slot], store: &mut Store) -> bool {
        self.running.iter_mut().for_each(|job| job.on_release(slots, store));
        self.has_news = !self.is_empty();
        self.has_news
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    #[inline]
    pub fn has_news(&self) -> bool {
        self.has_news
    }

    /// Returns the number of jobs, each of which is to be taken and, unless it has ended, put back.
    pub(super) fn begin_round(&mut self) -> usize {
        self.has_news = false;
        self.running.len()
    }

    pub(super) fn take(&mut self) -> Option<Running> {
        self.running.pop_front()
    }

    pub(super) fn put_back(&mut self, job: Running) {
        self.running.push_back(job);
    }
}
