//! This file runs one lane's part of the commands with `Flags::JOB`, such as `INVALIDATE TAGS`.
//!
//! A job takes no locks. The keys of a locked slot may be on another thread, so the job is applied to them when the slot is
//! released, before any other command sees them. Each client has at most one job.
//!
//! An invalidation takes no locks. It is applied again to each slot that was locked, when that slot is released
//! (`docs/decisions/caching.md`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ringlane_access::User;
use ringlane_base::{Database, LaneId, Millis, Owners, Shard, ShardSet, Slot, glob};
use ringlane_cluster_copies::PendingAck;
use ringlane_command::CommandError;
use ringlane_command::caching::Job;
use ringlane_message::parcel::Parcel;
use ringlane_message::slots::SlotSet;
use ringlane_store::regions::{
    Announcement, JobProgress, PATTERN_BYTES_MAX, Pattern, RoundJob, Target,
};
use ringlane_store::{Invalidated, OwnedKey, PatternCensus, PatternWalk, Store};

use crate::caching::refused_job::RefusedWalk;
use crate::caching::refused_writes::RefusedWrites;

/// The keys or leases that one step compares with a pattern.
const KEYS_PER_STEP: usize = 128;

/// How far the job of a pattern has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WalkStage {
    New,
    /// It waits for the slots that were locked when it began, and then walks the keys.
    Begun,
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
    stage: WalkStage,
    /// The slots that were locked when a tag was invalidated or the job of a pattern began, and still are.
    locked: Box<SlotSet>,
    /// The keys that matched the pattern while their slots were locked.
    deferred: BTreeMap<Slot, Vec<OwnedKey>>,
    met: Invalidated,
    has_found_tag: bool,
    /// Counts the lane's jobs in the order of their arrival.
    number: u64,
    /// What the lane has to tell other regions after its own part, and whether it has come to that.
    announcement: Option<Announcement>,
    is_announcing: bool,
    round: RoundJob,
    pub(super) refused: RefusedWalk,
    pub(super) census: Option<Box<PatternCensus>>,
}

impl Running {
    /// The version of the classes that the lane must have first.
    pub fn classes_version(&self) -> Option<u64> {
        if let Job::Classes { version, .. } = self.job { Some(version) } else { None }
    }

    /// Does a bounded step of the store's part.
    pub fn step(
        &mut self,
        store: &mut Store,
        locked: &SlotSet,
        list: &RefusedWrites,
    ) -> JobProgress {
        match &self.job {
            Job::Refused(job) => return self.refused.step(job, list, store, locked),
            Job::Census => {
                if self
                    .census
                    .get_or_insert_with(|| Box::new(PatternCensus::new(store)))
                    .step(store)
                {
                    return JobProgress::Done;
                }
            }
            Job::Tags(_) | Job::Classes { .. } if self.tags_done == 0 && store.is_marking() => {
                return JobProgress::Waits;
            }
            Job::Tags(tags) if self.tags_done < tags.len() => {
                self.met += store.invalidate(&tags[self.tags_done]);
                self.has_found_tag |= self.met.shards > 0;
                self.locked.add_all(locked);
                self.tags_done += 1;
            }
            Job::Pattern(_) if self.stage == WalkStage::New => {
                // A command over several lanes is answered before its release arrives, which may bring new keys.
                self.locked.add_all(locked);
                self.stage = WalkStage::Begun;
            }
            Job::Pattern(pattern) if self.stage == WalkStage::Begun && self.locked.is_empty() => {
                let database = self.parcel.requests[0].database;
                let is_walked = store.invalidate_matching(
                    database,
                    |key| {
                        glob::matches(pattern, key)
                            && self.user.as_ref().is_none_or(|it| it.may_invalidate(key, database))
                    },
                    &mut self.walk,
                    KEYS_PER_STEP,
                    |key| {
                        if locked.contains(key.slot) {
                            self.deferred.entry(key.slot).or_default().push((*key).into());
                        }
                        locked.contains(key.slot)
                    },
                );
                if is_walked {
                    self.stage = WalkStage::Done;
                }
            }
            Job::Round(round) if self.round.reply().is_none() => {
                if round.has_tags() {
                    self.locked.add_all(locked);
                }
                let mut progress = JobProgress::More;
                let mut step =
                    |store: &mut Store| progress = self.round.step(round, store, &mut self.met);
                if round.is_scan() && !locked.is_empty() {
                    store.with_pinned(locked.iter(), step);
                } else {
                    step(store);
                }
                if progress == JobProgress::Waits {
                    return JobProgress::Waits;
                }
            }
            Job::Tags(_) | Job::Pattern(_) | Job::Classes { .. } | Job::Round(_) => {
                if !self.locked.is_empty() || !self.deferred.is_empty() {
                    return JobProgress::Waits;
                }
                return self.announce(store, locked);
            }
        }
        JobProgress::More
    }

    /// Tells other regions of the job, if they must know.
    fn announce(&mut self, store: &mut Store, locked: &SlotSet) -> JobProgress {
        self.is_announcing = self.announcement.is_some();
        let progress = self.announcement.as_mut().map_or(JobProgress::Done, |it| it.step(store));
        // The replicas receive a tombstone in a locked slot only when that is released.
        if progress == JobProgress::More
            && let Some(slot) = Slot::new(0).filter(|it| locked.contains(*it))
        {
            self.locked.add(slot);
        }
        progress
    }

    fn on_release(&mut self, slots: &[Slot], store: &mut Store) {
        if let Job::Round(round) = &self.job {
            self.round.scan_released(slots, round, store);
        }
        let mut shards = ShardSet::default();
        for slot in slots {
            let shard = Shard::of(*slot);
            if self.locked.contains(*slot) && !shards.has(shard) {
                shards.extend([shard]);
                if let Job::Tags(tags) = &self.job {
                    for tag in &tags[..self.tags_done] {
                        self.met += store.invalidate_again(tag, shard);
                    }
                } else if let Job::Round(round) = &self.job {
                    self.round.repeat_in(shard, round, store, &mut self.met);
                }
            }
            self.locked.remove(*slot);
            for key in self.deferred.remove(slot).unwrap_or_default() {
                self.walk.removed +=
                    u64::from(store.is_primary_of(shard) && store.invalidate_key(&key.as_key()));
            }
        }
    }

    pub fn is_announcing(&self) -> bool {
        self.is_announcing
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
            Job::Tags(_) | Job::Census => None,
            Job::Pattern(_) => Some(self.walk.removed as i64),
            Job::Classes { count, .. } => count,
            Job::Refused(_) => Some(self.refused.changed()),
            Job::Round(_) => self.round.reply().map(|it| it.0),
        }
    }
}

/// Returns what this lane has to tell other regions of a job. Every lane refuses a pattern that is too long for that.
pub fn announcement(
    job: &Job,
    user: Option<&User>,
    database: Database,
    store: &Store,
) -> Result<Option<Announcement>, CommandError> {
    match job {
        Job::Tags(tags) => Ok(store.announcement(tags.iter().cloned().map(Target::Tag))),
        Job::Pattern(glob) => {
            let allowed =
                user.map_or_else(|| vec![b"*".to_vec()], |it| it.invalidatable_keys(database));
            let pattern = Pattern { database, glob: glob.clone(), allowed };
            let (bytes, target) = (pattern.bytes(), Target::Pattern(pattern));
            if bytes > PATTERN_BYTES_MAX && store.reaches_other_regions(&target) {
                return Err(CommandError::Text(format!(
                    "ERR the pattern is too long for other regions: with the user's key patterns, it may have \
                     {PATTERN_BYTES_MAX} bytes"
                )));
            }
            Ok(store.announcement([target]))
        }
        Job::Classes { .. } | Job::Round(_) | Job::Refused(_) | Job::Census => Ok(None),
    }
}

#[derive(Default)]
pub struct Jobs {
    running: VecDeque<Running>,
    /// A job has been added or may go on.
    has_updates: bool,
    added: u64,
}

impl Jobs {
    pub fn add(
        &mut self,
        from: LaneId,
        parcel: Box<Parcel>,
        job: Job,
        announcement: Option<Announcement>,
        user: Option<Arc<User>>,
        owners: Arc<Owners>,
    ) {
        self.has_updates = true;
        self.added += 1;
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
            stage: WalkStage::New,
            locked: Box::default(),
            deferred: BTreeMap::new(),
            met: Invalidated::default(),
            has_found_tag: false,
            number: self.added,
            announcement,
            is_announcing: false,
            round: RoundJob::default(),
            refused: RefusedWalk::default(),
            census: None,
        });
    }

    /// Whether a round has to wait for an earlier `INVALIDATE MATCH`, which would otherwise not find and count its keys.
    pub(super) fn holds_back(&self, job: &Running) -> bool {
        matches!(&job.job, Job::Round(round) if round.is_scan())
            && self.running.iter().any(|it| {
                matches!(it.job, Job::Pattern(_))
                    && it.stage != WalkStage::Done
                    && it.number < job.number
            })
    }

    /// Applies the jobs to slots that have just been released. Returns false if there is no job.
    #[inline]
    pub fn on_release(&mut self, slots: &[Slot], store: &mut Store) -> bool {
        self.running.iter_mut().for_each(|job| job.on_release(slots, store));
        self.has_updates = !self.is_empty();
        self.has_updates
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    #[inline]
    pub fn has_updates(&self) -> bool {
        self.has_updates
    }

    /// Returns the number of jobs, each of which is to be taken and, unless it has ended, put back.
    pub(super) fn begin_round(&mut self) -> usize {
        self.has_updates = false;
        // The first job may have used up the last slice.
        self.running.rotate_left(self.running.len().min(1));
        self.running.len()
    }

    pub(super) fn take(&mut self) -> Option<Running> {
        self.running.pop_front()
    }

    /// Puts back a job that does its next step at once, however many others wait.
    pub(super) fn resume(&mut self, job: Running) {
        self.running.push_front(job);
    }

    pub(super) fn put_back(&mut self, job: Running) {
        self.running.push_back(job);
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{HashSeed, SLOT_COUNT};
    use ringlane_command::{Args, table};
    use ringlane_message::exec_options::ExecOptions;
    use ringlane_message::parcel::{Request, ReturnTo};
    use ringlane_store::{Expiry, NewValue, Options};

    use super::*;

    #[test]
    fn a_pattern_reaches_a_key_that_an_outstanding_release_creates() {
        let mut store = Store::new(Options {
            hash_seed: HashSeed(7),
            random_seed: 7,
            databases: 3,
            slots: 0..SLOT_COUNT as u16,
        });
        let words: [&[u8]; 3] = [b"INVALIDATE", b"MATCH", b"k*"];
        let (to, spec) = (ReturnTo::Part { gather: 0, part: 0 }, table::resolve(&words).unwrap());
        let request = Request::new(to, spec, None, ExecOptions::default());
        let parcel = Parcel::of_one(request, Args::new(&words, &[]));
        let (mut jobs, owners) = (Jobs::default(), Arc::new(Owners::in_runs(1)));
        jobs.add(LaneId(0), parcel, Job::Pattern(b"k*".to_vec()), None, None, owners);
        let (mut job, list) = (jobs.take().unwrap(), RefusedWrites::default());

        let (key, mut locked) = (store.key(Database(0), b"key"), SlotSet::default());
        locked.add(key.slot);
        while job.step(&mut store, &locked, &list) == JobProgress::More {}
        store.set(&key, NewValue::Text(b"old"), Expiry::Keep).unwrap();
        job.on_release(&[key.slot], &mut store);
        while job.step(&mut store, &SlotSet::default(), &list) == JobProgress::More {}
        assert_eq!((job.count(), store.exists(&key)), (Some(1), false));
    }

    #[test]
    fn a_job_goes_on_while_another_waits_and_yields_in_the_next_round() {
        let (mut jobs, owners) = (Jobs::default(), Arc::new(Owners::in_runs(1)));
        for _ in 0..2 {
            let job = Job::Tags(Vec::new());
            jobs.add(LaneId(0), Box::default(), job, None, None, Arc::clone(&owners));
        }
        assert_eq!(jobs.begin_round(), 2);
        let job = jobs.take().unwrap();
        let waiting = job.number;
        jobs.put_back(job);
        for _ in 0..3 {
            let job = jobs.take().unwrap();
            assert_ne!(job.number, waiting);
            jobs.resume(job);
        }
        assert_eq!(jobs.begin_round(), 2);
        assert_eq!(jobs.take().unwrap().number, waiting);
    }
}
