//! This module stands in for the control plane of two nodes, of which one replicates all keys of the other.

use std::{os::unix::net::UnixDatagram, sync::Arc};

use anyhow::{Result, ensure};
use ringlane_base::{LaneId, Millis, Shard};
use ringlane_cluster_core::{
    Member, NodeFacts, NodeId, RowChange, Standing, Start, Step, Topology,
    identity::Identity,
    interface::{Carries, Link, Published, Report},
    layout::{Layout, LayoutChange, LayoutStep, STREAM_ROW},
    settings::{PROTOCOL_NEWEST, SettingsChange},
    topology::{Address, Entry},
};

use crate::rounds::{Role, Rounds};

/// The most changes of the table until the replica is in sync.
const DECISIONS_MAX: u64 = 100;

pub struct Control {
    table: Topology,
    version: u64,
    shards: Vec<Shard>,
}

impl Control {
    /// Forms the cluster, and runs it until the replica is in sync. All rows name the first lane of each node.
    pub fn form(rounds: &mut Rounds<'_>, layout: Layout, lanes: usize) -> Result<Self> {
        let mut table = Topology::default();
        for Member { node, start, .. } in Role::BOTH.map(member) {
            let address = Address { host: format!("node{}", node.0), ..Address::default() };
            let (lanes, standing) = (lanes as u16, Standing::Serves);
            let facts = NodeFacts { start, lanes, weight: 1, standing, address };
            table.apply(&Entry::Node { node, facts });
        }
        let upgrade = SettingsChange::Upgrade { protocol: PROTOCOL_NEWEST, hash_seed: 1 };
        table.apply(&Entry::Settings(upgrade));
        let shards = match layout {
            Layout::Spread => Shard::all().collect(),
            Layout::Single => {
                let step = LayoutStep::Announce(layout);
                table.apply(&Entry::Layout(LayoutChange { version: 0, step }));
                vec![STREAM_ROW]
            }
        };
        let mut control = Self { table, version: 0, shards };
        control.change_rows(Step::Begin(member(Role::Primary)), rounds)?;
        for role in Role::BOTH {
            let (peer, socket) = (member(role.other()), UnixDatagram::unbound()?.into());
            let link =
                Link { lane: LaneId(0), peer, carries: Carries::Shards, socket, cipher: None };
            rounds.first_lane(role).link(link);
        }
        control.change_rows(Step::Add(member(Role::Replica)), rounds)?;
        for _ in 0..DECISIONS_MAX {
            if control.is_in_sync() {
                break;
            }
            rounds.idle()?;
            control.decide(rounds);
        }
        control.check_replica(rounds, 0)?;
        Ok(control)
    }

    /// Fails unless the replica is in sync and has this many keys.
    pub fn check_replica(&mut self, rounds: &mut Rounds<'_>, keys: u64) -> Result<()> {
        rounds.idle()?;
        self.decide(rounds);
        ensure!(self.is_in_sync(), "the replica is not in sync");
        let state = rounds.first_lane(Role::Replica).cluster_state().expect("it is in a cluster");
        let found = state.usage().replica_keys;
        ensure!(found == keys, "the replica has {found} keys instead of {keys}");
        Ok(())
    }

    fn is_in_sync(&self) -> bool {
        let assignment = |shard| self.table.row(shard)?.assignment(member(Role::Replica));
        self.shards.iter().all(|&shard| assignment(shard).is_some_and(|it| it.in_sync))
    }

    fn change_rows(&mut self, step: Step, rounds: &mut Rounds<'_>) -> Result<()> {
        let change =
            |&shard| Some(RowChange { shard, version: self.table.row(shard)?.version, step });
        let changes = self.shards.iter().filter_map(change).collect();
        ensure!(self.table.apply(&Entry::Rows(changes)).is_empty(), "the table refused {step:?}");
        self.publish(rounds);
        rounds.idle()
    }

    /// Makes the changes for which the lanes have asked.
    fn decide(&mut self, rounds: &mut Rounds<'_>) {
        let mut changes = Vec::new();
        for role in Role::BOTH {
            let state = rounds.first_lane(role).cluster_state().expect("it is in a cluster");
            for report in state.take_reports() {
                if let Report::Ask(change) = report {
                    changes.push(change);
                }
            }
        }
        if !changes.is_empty() {
            self.table.apply(&Entry::Rows(changes));
            self.publish(rounds);
        }
    }

    /// Publishes the table, with a lease that never expires. The lanes see it at their next turn.
    fn publish(&mut self, rounds: &mut Rounds<'_>) {
        self.version += 1;
        for role in Role::BOTH {
            let Member { node, start, .. } = member(role);
            let (version, me, table) = (self.version, Identity { node, start }, self.table.clone());
            let state = rounds.first_lane(role).cluster_state().expect("it is in a cluster");
            state.allow_writes(Millis(u64::MAX));
            state.publish(Arc::new(Published { version, me, table, cluster_id: Vec::new() }));
        }
    }
}

fn member(role: Role) -> Member {
    Member { node: NodeId(role as u64 + 1), start: Start(1), lane: LaneId(0) }
}
