//! Turns what a node has loaded, from its journal or from the files of a standalone server, into replicas of its cluster.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use ringlane_base::wire::read_whole;
use ringlane_base::{LaneId, Owners, Shard, ShardSet};
use ringlane_cluster_core::durable::{ReplicaState, donated_by, found_for, has_other_birth};
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::{Member, Version};
use ringlane_store::{Role, Store};

use crate::Replicas;

/// The replicas of a journal whose keys are in the stores.
#[derive(Debug, Default)]
pub struct Found {
    cluster: Vec<u8>,
    states: BTreeMap<(Version, Shard), Option<ReplicaState>>,
    /// The keys are those of a standalone server, and the shards of a new cluster begin with them.
    is_donated: AtomicBool,
    /// The load has left keys out.
    is_partial: bool,
}

impl Found {
    /// Prepares an empty store for the keys of a journal, whatever its layout is.
    pub fn prepare(store: &mut Store, lane: LaneId, owners: &Owners) {
        store.keep_shards();
        store.begin_whole(|shard| owners.lane_of_shard(shard) == lane);
    }

    /// Takes the last `Record::Cluster`, and for each layout and row the last `Record::Replica` and `Record::Advance`.
    pub fn new(cluster: Vec<u8>, replicas: BTreeMap<(u64, Shard), (Vec<u8>, Option<u64>)>) -> Self {
        let states = replicas.into_iter().map(|((layout, row), (bytes, number))| {
            let mut state = read_whole::<ReplicaState>(&bytes).ok();
            if let (Some(state), Some(number)) = (&mut state, number) {
                state.advance(number);
            }
            ((Version(layout), row), state)
        });
        Self { cluster, states: states.collect(), ..Self::default() }
    }

    /// Notes whether the load has left keys out. See `ReplicaState::mark_partial`.
    #[must_use]
    pub fn partial_if(self, is_partial: bool) -> Self {
        Self { is_partial, ..self }
    }

    /// Stands for the keys of a standalone server, with which this node is going to bootstrap a cluster.
    pub fn supplied() -> Self {
        Self { is_donated: true.into(), ..Self::default() }
    }

    /// Has the lanes drop the supplied keys. It must be called before the node joins an existing cluster.
    pub fn withdraw_supply(&self) {
        self.is_donated.store(false, Ordering::SeqCst);
    }

    /// Whether the keys are those of a standalone server, with which this node is going to bootstrap a cluster.
    pub fn is_donated(&self) -> bool {
        self.is_donated.load(Ordering::SeqCst)
    }

    /// Whether replication can begin with this table. A node that restarts first replays tables that may be outdated.
    pub fn can_begin(&self, table: &Published) -> bool {
        !table.cluster_id.is_empty()
            && (table.table.has_begun() || !self.is_donated())
            && table.table.node(table.me.node).is_some_and(|facts| facts.start >= table.me.start)
    }

    /// Whether the journal has replicas of another cluster, or of an earlier generation of this one.
    pub fn is_foreign(&self, table: &Published) -> bool {
        self.cluster != table.cluster_id && self.states.values().any(Option::is_some)
    }

    /// Whether `begin` drops replicas of which the cluster may have no copy.
    pub fn has_disowned(&self, table: &Published) -> bool {
        self.is_foreign(table) || has_other_birth(&table.table, &self.states)
    }

    /// Creates a lane's replicas, which have to read this table next. The store keeps only the keys that still count.
    pub fn begin(
        &self,
        table: &Published,
        me: Member,
        log_bytes_max: usize,
        store: &mut Store,
    ) -> Replicas {
        let mut found = if self.is_donated() {
            donated_by(table.me, &table.table)
        } else if !self.is_foreign(table) && table.table.speaks(3) {
            found_for(&table.table, &self.states)
        } else {
            Vec::new()
        };
        if self.is_partial {
            for (_, state) in &mut found {
                state.mark_partial();
            }
        }
        if !table.table.is_single() {
            store.end_whole();
            found.retain(|(shard, _)| store.role(*shard) != Role::Absent);
            let mut kept = ShardSet::default();
            kept.extend(found.iter().map(|(shard, _)| *shard));
            Shard::all()
                .filter(|it| !kept.has(*it))
                .for_each(|it| store.set_role(it, Role::Absent));
        }
        Replicas::with_found(me, log_bytes_max, found)
    }
}
