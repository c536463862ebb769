//! Receives full syncs into shadow replicas in a second store, while the old data stays in sync. This is rare: it happens
//! when an in-sync replica has diverged from a new primary and the shard has no third replica. A complete shadow replica
//! moves into the main store slice by slice, and outputs for the shard wait until it has arrived.

use std::collections::{BTreeSet, VecDeque};

use ringlane_base::Shard;
use ringlane_cluster_core::replication::{Output, Payload};
use ringlane_store::{Budget, Detail, Listener, Misfit, Role, Store, SyncId, SyncProgress};

use crate::disk::Records;
use crate::group::Group;
use crate::outgoing::SLICE_BYTES;

/// The budget for freeing memory in one turn.
const FREED_PER_TURN: Budget = Budget { units: 200 };

/// Full syncs to a lane pause while this many complete shadow replicas wait to move. The second store has no cold file, so
/// together they could take many times the memory.
const MOVES_MAX: usize = 2;

#[derive(Default)]
pub struct ShadowReplicas {
    /// Created on first use.
    store: Option<Store>,
    /// The shards in that store.
    shards: BTreeSet<Shard>,
    moves: VecDeque<Move>,
}

struct Move {
    shard: Shard,
    /// `None` once all of it has moved.
    sync: Option<SyncId>,
    waits: VecDeque<Output<Group>>,
}

impl ShadowReplicas {
    /// Whether there is work to do in each turn.
    pub fn is_needed(&self) -> bool {
        self.store.is_some()
    }

    pub fn bytes(&self) -> usize {
        self.store.as_ref().map_or(0, |store| store.memory().total())
    }

    /// Whether a shadow replica is moving into the main store.
    pub fn moves(&self) -> bool {
        !self.moves.is_empty()
    }

    pub fn is_crowded(&self) -> bool {
        self.moves.len() >= MOVES_MAX
    }

    pub fn is_moving(&self, shard: Shard) -> bool {
        self.moves.iter().any(|moving| moving.shard == shard)
    }

    /// The queue of outputs for a shard that is moving.
    pub fn waits(&mut self, shard: Shard) -> Option<&mut VecDeque<Output<Group>>> {
        self.moves.iter_mut().find(|moving| moving.shard == shard).map(|moving| &mut moving.waits)
    }

    pub fn begin(&mut self, shard: Shard, main: &mut Store) {
        let store = self.store.get_or_insert_with(|| {
            let mut store = main.another();
            store.keep_shards();
            store
        });
        store.set_role(shard, Role::Replica);
        store.empty_shard(shard);
        self.shards.insert(shard);
    }

    pub fn follow(&mut self, shard: Shard, group: &Group) -> Result<(), Misfit> {
        let store = self.store.as_mut().ok_or(Misfit::Differs)?;
        store.follow(shard, &group.bytes, group.made_at)
    }

    /// Starts replacing the shard's old data with its shadow replica.
    pub fn adopt(&mut self, shard: Shard, main: &mut Store) {
        let store = self.store.as_mut().expect("it holds the copy");
        main.empty_shard(shard);
        store.listen(Listener::Replicas, Detail::Changes);
        let sync = Some(store.begin_sync(shard));
        self.moves.push_back(Move { shard, sync, waits: VecDeque::new() });
    }

    pub fn discard(&mut self, shard: Shard) {
        if let Some(store) = &mut self.store {
            store.set_role(shard, Role::Absent);
        }
        self.shards.remove(&shard);
    }

    /// Moves the next slice or, after the last one, returns some of the queued outputs.
    pub(crate) fn move_slice(
        &mut self,
        main: &mut Store,
        records: &mut Records,
    ) -> Vec<(Shard, Output<Group>)> {
        let Some(store) = &mut self.store else { return Vec::new() };
        store.begin_turn(main.now());
        let Some(moving) = self.moves.front_mut() else {
            if self.shards.is_empty() && !store.work(FREED_PER_TURN).more {
                self.store = None;
            }
            return Vec::new();
        };
        let shard = moving.shard;
        if let Some(sync) = moving.sync {
            let (copied, group) = store.next_sync_part(sync, SLICE_BYTES);
            records.group(Some(shard), &group, main.now().steady);
            let fits = main.follow(shard, &group, main.now().steady);
            debug_assert_eq!(fits, Ok(()), "the store has just written it");
            if copied == SyncProgress::All {
                store.end_sync(sync);
                moving.sync = None;
                self.discard(shard);
            }
            return Vec::new();
        }
        let mut bytes = 0;
        let mut due = Vec::new();
        while bytes < SLICE_BYTES
            && let Some(output) = moving.waits.pop_front()
        {
            if let Output::Apply { payload, .. } = &output {
                bytes += payload.bytes();
            }
            due.push((shard, output));
        }
        if moving.waits.is_empty() {
            self.moves.pop_front();
        }
        due
    }
}
