//! Sends full syncs of shards to other members, one slice at a time.

use std::collections::VecDeque;

use ringlane_base::Shard;
use ringlane_cluster_core::Member;
use ringlane_cluster_core::replication::{Read, SyncNumber};
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_store::{Role, Store, SyncId, SyncProgress, begin_group_in};

use crate::group::Group;
use crate::memory::MemoryLinks;

/// The maximum number of concurrent full syncs. Each change to the store is compared with all of them.
const SYNCS_MAX: usize = 4;
/// Like `SYNCS_MAX`, but including syncs that wait for memory at the receiver, which must not hold up the others.
const BEGUN_MAX: usize = 4 * SYNCS_MAX;

/// Identifies a full sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncJob {
    pub shard: Shard,
    pub to: Member,
    pub sync: SyncNumber,
}

/// The approximate size of one slice. A turn reads one, which takes about 100 µs if the values are small.
pub const SLICE_BYTES: usize = 32 << 10;

/// A sync that needs its next slice.
struct Wanted {
    job: SyncJob,
    /// The slice makes the receiver discard its old data of the shard.
    discards: bool,
}

impl Wanted {
    /// Whether an empty slice is due. Evictions do not reach a replica's old data, so a node that is full of such data
    /// would otherwise never accept a sync.
    fn makes_room(&self, memory: &MemoryLinks) -> bool {
        self.discards && memory.is_too_full_for_syncs(self.job.to)
    }
}

pub struct OutgoingSyncs {
    pub slice_bytes: usize,
    /// The syncs that have begun.
    begun: Vec<(SyncJob, SyncId)>,
    /// The syncs that need their next slice, in the order in which they get it.
    wanted: VecDeque<Wanted>,
    /// The receivers of begun syncs that do not answer. Like those without memory, they hold up no others.
    silent: Vec<Member>,
}

impl Default for OutgoingSyncs {
    fn default() -> Self {
        Self {
            slice_bytes: SLICE_BYTES,
            begun: Vec::new(),
            wanted: VecDeque::new(),
            silent: Vec::new(),
        }
    }
}

impl OutgoingSyncs {
    /// Queues the next slice of a sync. `discards` means that it is the first, and does not go into a shadow replica.
    pub fn want(&mut self, job: SyncJob, discards: bool) {
        if discards {
            self.wanted.push_back(Wanted { job, discards });
        } else {
            // Replies wait for a shadow replica, so it must not queue behind all the syncs to a new node.
            self.wanted.push_front(Wanted { job, discards });
        }
    }

    pub fn is_idle(&self) -> bool {
        self.begun.is_empty() && self.wanted.is_empty()
    }

    /// Cancels the syncs that are no longer wanted.
    pub fn keep(&mut self, is_wanted: &dyn Fn(SyncJob) -> bool, store: &mut Store) {
        self.wanted.retain(|wanted| is_wanted(wanted.job));
        self.begun.retain(|(job, id)| {
            let keeps = is_wanted(*job);
            if !keeps {
                store.end_sync(*id);
            }
            keeps
        });
    }

    pub fn follow_links(&mut self, works: impl Fn(Member) -> bool) {
        self.silent.clear();
        let silent = self.begun.iter().map(|(job, _)| job.to).filter(|to| !works(*to));
        self.silent.extend(silent.filter(|_| holds(Rule::EndSyncsToDeadNodes)));
    }

    /// Whether a slice can be read.
    pub fn is_due(&self, store: &Store, memory: &MemoryLinks) -> bool {
        self.next(store, memory).is_some()
    }

    fn next(&self, store: &Store, memory: &MemoryLinks) -> Option<usize> {
        // A shard that rests is about to be handed over, and its new primary will send the sync.
        let moves = |to| memory.accepts_syncs(to) && !self.silent.contains(&to);
        let moving = self.begun.iter().filter(|(job, _)| moves(job.to)).count();
        let has_turn = moving < SYNCS_MAX && self.begun.len() < BEGUN_MAX;
        let begins = |job: &SyncJob| has_turn && store.role(job.shard) == Role::Own;
        let can_read = |job: &SyncJob| {
            self.id(*job).map_or_else(|| begins(job), |id| !store.is_sync_fetching(id))
        };
        // An empty shard needs no room, and its shadow replica replaces data that eviction cannot reach either.
        let fits =
            |job: &SyncJob| memory.accepts_syncs(job.to) || store.shard_counts(job.shard).keys == 0;
        self.wanted.iter().position(|wanted @ Wanted { job, .. }| {
            (can_read(job) && fits(job))
                || (wanted.makes_room(memory) && store.role(job.shard) == Role::Own)
        })
    }

    fn id(&self, job: SyncJob) -> Option<SyncId> {
        self.begun.iter().find(|begun| begun.0 == job).map(|begun| begun.1)
    }

    /// Reads the next slice that is wanted. The store's pending effect groups must have been taken first.
    pub fn read(
        &mut self,
        store: &mut Store,
        memory: &MemoryLinks,
    ) -> Option<(SyncJob, Read<Group>)> {
        let wanted = self.wanted.remove(self.next(store, memory)?)?;
        let (job, now) = (wanted.job, store.now().steady);
        if wanted.makes_room(memory) {
            let mut empty = Vec::new();
            begin_group_in(&mut empty, now);
            let payload = Group::take(&mut empty, now);
            return Some((job, Read::Slice { payload, next: Some(1) }));
        }
        let begun = self.id(job);
        let id = begun.unwrap_or_else(|| store.begin_sync(job.shard));
        if begun.is_none() {
            self.begun.push((job, id));
        }
        let (copied, mut bytes) = store.next_sync_part(id, self.slice_bytes);
        let payload = Group::take(&mut bytes, now);
        let read = match copied {
            SyncProgress::Some => Read::Slice { payload, next: Some(1) },
            SyncProgress::All => Read::Slice { payload, next: None },
            // The first slice is sent in any case. Empty slots have been skipped, so the receiver must get the writes
            // to them from now on.
            SyncProgress::Waits if begun.is_none() => Read::Slice { payload, next: Some(1) },
            // The turn that ends the fetch continues, which is sooner than the primary would ask again.
            SyncProgress::Waits if store.is_sync_fetching(id) => {
                self.wanted.push_back(wanted);
                return None;
            }
            SyncProgress::Waits => Read::Waits,
            SyncProgress::Lost => Read::Lost,
        };
        if matches!(copied, SyncProgress::All | SyncProgress::Lost) {
            store.end_sync(id);
            self.begun.retain(|begun| begun.1 != id);
        }
        Some((job, read))
    }
}
