//! This file decides where work runs, from the table and the owners of the shards. It changes neither. Work that
//! another lane has sent is never forwarded again: it runs here, is returned, or waits.
//!
//! In the layout `single` work stays on its node and has no epoch. Work with one was sent under `spread`, and does not run.
//!
//! The lanes of other nodes are numbered after those of the local node, and receive the same messages. Ownership
//! changes only between two turns. A lane returns a request for keys that it does not own to the sender, and never
//! forwards it.

use ringlane_base::{LaneId, Owners, Shard, Slot};
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_cluster_core::Epoch;
use ringlane_command::RoutedKey;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::{Parcel, Request};

use crate::nodes::everywhere;
use crate::nodes::table::Table;
use crate::nodes::work::{self, Work};

/// Routes work during one turn. A destination of `LaneId::NOBODY` means that the work has to wait.
#[derive(Clone, Copy)]
pub struct Router<'a> {
    table: &'a Table,
    owners: &'a Owners,
}

impl<'a> Router<'a> {
    #[inline]
    pub fn new(table: &'a Table, owners: &'a Owners) -> Self {
        Self { table, owners }
    }

    pub fn table(self) -> &'a Table {
        self.table
    }

    /// Records the current epoch in a request that is about to be sent. `args` excludes the command's name.
    #[inline]
    pub fn stamp_request(self, request: &mut Request, args: &[&[u8]]) {
        let words = |index| if index == 0 { *request.name } else { args[index - 1] };
        let slot = work::slot_of(request, args.len() + 1, words);
        request.epoch = slot.map_or(Epoch(0), |slot| self.table.epoch(slot));
    }

    /// Records the current epoch in commands of one slot that are about to be sent.
    pub fn stamp(self, commands: &mut Parcel) {
        if let Some((slot, _)) = work::route_of(commands) {
            let epoch = self.table.epoch(slot);
            commands.requests.iter_mut().for_each(|request| request.epoch = epoch);
        }
    }

    /// Whether this lane owns the keys of a request, and already did when the request was sent.
    #[inline]
    pub fn may_run(self, from: LaneId, request: &Request, words: &[&[u8]]) -> bool {
        if let Some(RoutedKey { slot, .. }) = request.routed {
            return self.may_run_in(from, slot, request.epoch);
        }
        if self.table.is_single() {
            return request.epoch == Epoch(0);
        }
        let slot = work::slot_of(request, words.len(), |index| words[index]);
        work::all_shards_of(request, words, |shard| self.owns(shard))
            && match slot {
                Some(slot) => self.is_current(from, slot, request.epoch),
                None => self.route_keyless(from, request) == self.table.lane(),
            }
    }

    /// Like `may_run`, for a request whose keys are in this slot.
    #[inline]
    pub fn may_run_in(self, from: LaneId, slot: Slot, epoch: Epoch) -> bool {
        if self.table.is_single() {
            return epoch == Epoch(0);
        }
        self.owns(Shard::of(slot)) && self.is_current(from, slot, epoch)
    }

    /// Whether this lane owns the keys of a transaction, and already did when the transaction was sent. Stale reads
    /// need no owner, and come only from this node.
    pub fn may_run_transaction(self, from: LaneId, transaction: &RemoteTransaction) -> bool {
        let first = transaction.commands.requests.first();
        if first.is_some_and(|it| it.at_replica == Some(FloorAge::STALE)) && self.is_local(from) {
            return true;
        }
        work::route_of(&transaction.commands)
            .is_none_or(|(slot, epoch)| self.may_run_in(from, slot, epoch))
    }

    /// Returns the destination of work of this lane's clients. `returned` is the table version of the lane that
    /// returned the work, if one did.
    pub fn route_own(self, work: &Work, returned: Option<u64>) -> LaneId {
        let route = work.route();
        // The lane that returned the work knows an epoch that this lane has not seen yet.
        let is_behind = |version: u64| {
            if work.is_scan() || matches!(work, Work::Broadcast(_)) {
                version > self.table.version()
            } else {
                route.is_some_and(|(slot, epoch)| self.table.epoch(slot) == epoch)
            }
        };
        if returned.is_some_and(is_behind) || self.table.is_single() {
            return LaneId::NOBODY;
        }
        match route {
            Some((slot, _)) => self.owners.lane_of(slot),
            None if matches!(work, Work::Broadcast(_)) && self.lacks_owners() => LaneId::NOBODY,
            None => self.table.lane(),
        }
    }

    /// Returns the destination of work that another lane has sent: this lane, the sender, or none yet.
    pub fn route_received(self, from: LaneId, work: &Work) -> LaneId {
        let Some((slot, epoch)) = work.route() else {
            return match work {
                Work::Request(parcel) => self.route_keyless(from, &parcel.requests[0]),
                Work::RemoteTransaction(_) | Work::Broadcast(_) => self.table.lane(),
            };
        };
        let known = self.table.epoch(slot);
        if epoch > known {
            LaneId::NOBODY
        } else if epoch < known
            || self.table.is_single()
            || !work.all_shards(|shard| self.table.may_become_primary(shard))
        {
            from
        } else if work.all_shards(|shard| self.owns(shard)) {
            self.table.lane()
        } else {
            LaneId::NOBODY
        }
    }

    /// Returns the destination of a request without a key, which may be one part of a command on all shards.
    fn route_keyless(self, from: LaneId, request: &Request) -> LaneId {
        let lane = self.table.lane();
        if from == lane || request.epoch == Epoch(0) {
            return lane;
        }
        if self.table.is_single() || request.epoch != everywhere::own_epochs(self.table) {
            return from;
        }
        let is_paused = |shard| self.table.names_me_primary(shard) && !self.owns(shard);
        if Shard::all().any(is_paused) { LaneId::NOBODY } else { lane }
    }

    pub fn is_local(self, lane: LaneId) -> bool {
        let node = self.table.me().and_then(|me| self.table.topology()?.node(me.node));
        node.is_some_and(|it| lane.0 < it.lanes)
    }

    fn lacks_owners(self) -> bool {
        self.owners.lanes().contains(&LaneId::NOBODY)
    }

    #[inline]
    fn owns(self, shard: Shard) -> bool {
        self.owners.lane_of_shard(shard) == self.table.lane()
    }

    /// Whether a request was sent under the current epoch of its shard.
    #[inline]
    fn is_current(self, from: LaneId, slot: Slot, epoch: Epoch) -> bool {
        from == self.table.lane() || self.table.epoch(slot) == epoch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::{Cluster, HERE, PEER, member, parcel, shard_of};

    fn get(key: &str, epoch: Epoch) -> Work {
        let mut parcel = parcel(&[(1, &format!("GET {key}"))]);
        parcel.requests[0].epoch = epoch;
        Work::Request(parcel)
    }

    #[test]
    fn received_work_runs_only_under_the_epoch_that_it_names() {
        let mut cluster = Cluster::new();
        let (near, far) = (cluster.key_at(HERE), cluster.key_at(PEER));
        let owners = cluster.owners();
        let router = Router::new(&cluster.table, &owners);
        let Epoch(epoch) = cluster.table.shard_epoch(shard_of(&near));
        for (key, epoch, expected) in [
            (&near, epoch, HERE),
            (&near, epoch - 1, PEER),
            (&near, epoch + 1, LaneId::NOBODY),
            (&far, epoch, PEER),
        ] {
            assert_eq!(router.route_received(PEER, &get(key, Epoch(epoch))), expected, "{epoch}");
        }
    }

    #[test]
    fn returned_work_waits_for_a_newer_epoch() {
        let mut cluster = Cluster::new();
        let key = cluster.key_at(PEER);
        let work = get(&key, cluster.table.shard_epoch(shard_of(&key)));
        let owners = cluster.owners();
        let router = Router::new(&cluster.table, &owners);
        assert_eq!(router.route_own(&work, None), PEER);
        assert_eq!(router.route_own(&work, Some(2)), LaneId::NOBODY);
        cluster.move_shard(shard_of(&key), member(0));
        cluster.table.end_handovers(PEER, 2);
        let owners = cluster.owners();
        assert_eq!(Router::new(&cluster.table, &owners).route_own(&work, Some(2)), HERE);
    }

    #[test]
    fn a_part_of_a_command_on_all_shards_is_returned_after_a_shard_has_moved() {
        let mut cluster = Cluster::new();
        let mut part = parcel(&[(1, "DBSIZE")]);
        part.requests[0].epoch = everywhere::own_epochs(&cluster.table);
        let (part, owners) = (Work::Request(part), cluster.owners());
        assert_eq!(Router::new(&cluster.table, &owners).route_received(PEER, &part), HERE);
        let shard = shard_of(&cluster.key_at(HERE));
        cluster.move_shard(shard, member(1));
        let owners = cluster.owners();
        assert_eq!(Router::new(&cluster.table, &owners).route_received(PEER, &part), PEER);
    }
}
