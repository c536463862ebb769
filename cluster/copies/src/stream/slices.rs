//! Reads one lane's part of the full syncs of its node, shard by shard.

use ringlane_base::{LaneId, Shard};
use ringlane_store::{GROUP_HEAD_BYTES, Role, Store, SyncId, SyncProgress};

use super::changes::Changes;
use super::message::Item;
use super::recorder::Recorder;
use crate::outgoing::{SLICE_BYTES, SyncJob};

/// The most shards in one slice, which bounds its time if they are nearly empty.
const SHARDS_PER_SLICE_MAX: usize = 64;

pub(super) struct SliceReader {
    pub slice_bytes: usize,
    syncs: Vec<Sync>,
}

struct Sync {
    job: SyncJob,
    walk: ShardWalk,
    is_wanted: bool,
}

/// A walk through the keys of some shards.
pub(super) struct ShardWalk {
    /// The shards that remain. The last one is being read.
    shards: Vec<Shard>,
    begun: Option<SyncId>,
}

impl Default for SliceReader {
    fn default() -> Self {
        Self { slice_bytes: SLICE_BYTES, syncs: Vec::new() }
    }
}

impl SliceReader {
    pub fn want(&mut self, job: SyncJob, store: &Store) {
        if let Some(sync) = self.syncs.iter_mut().find(|sync| sync.job == job) {
            sync.is_wanted = true;
        } else {
            let walk = ShardWalk::new(|shard| store.role(shard) != Role::Absent);
            self.syncs.push(Sync { job, walk, is_wanted: true });
        }
    }

    pub fn is_wanted(&self) -> bool {
        self.syncs.iter().any(|sync| sync.is_wanted)
    }

    pub fn end(&mut self, is_over: impl Fn(SyncJob) -> bool, store: &mut Store) {
        let over = self.syncs.extract_if(.., |sync| is_over(sync.job));
        over.for_each(|sync| sync.walk.end(store));
    }

    /// Reads a slice that is wanted, unless its keys are locked. All finished changes must have been numbered.
    pub fn read(&mut self, lane: LaneId, recorder: &Recorder, store: &mut Store) -> Option<Item> {
        self.syncs.iter_mut().filter(|sync| sync.is_wanted).find_map(|sync| {
            let (changes, copied) = sync.walk.read(self.slice_bytes, Some(recorder), store);
            sync.is_wanted = copied == SyncProgress::Waits && changes.is_empty();
            (!sync.is_wanted).then_some(Item::Slice { job: sync.job, lane, changes, copied })
        })
    }
}

impl ShardWalk {
    pub fn new(is_copied: impl Fn(Shard) -> bool) -> Self {
        Self { shards: Shard::all().filter(|shard| is_copied(*shard)).collect(), begun: None }
    }

    pub fn end(self, store: &mut Store) {
        if let Some(id) = self.begun {
            store.end_sync(id);
        }
    }

    pub fn read(
        &mut self,
        bytes: usize,
        recorder: Option<&Recorder>,
        store: &mut Store,
    ) -> (Changes, SyncProgress) {
        let mut changes = Changes::default();
        for _ in 0..SHARDS_PER_SLICE_MAX {
            let Some(&shard) = self.shards.last() else { return (changes, SyncProgress::All) };
            if self.begun.is_none() && store.role(shard) == Role::Absent {
                self.shards.pop();
                continue;
            }
            if recorder.is_some_and(|it| it.holds_changes_of(shard)) {
                return (changes, SyncProgress::Waits);
            }
            let id = *self.begun.get_or_insert_with(|| store.begin_sync(shard));
            let (copied, group) = store.next_sync_part(id, bytes.saturating_sub(changes.len()));
            changes.push(&group[GROUP_HEAD_BYTES..]);
            if copied != SyncProgress::All {
                return (changes, copied);
            }
            store.end_sync(id);
            self.begun = None;
            self.shards.pop();
        }
        (changes, SyncProgress::Some)
    }
}
