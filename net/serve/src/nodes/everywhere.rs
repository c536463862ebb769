//! This file splits commands on all shards, such as DBSIZE, FLUSHALL and RANDOMKEY, among the owners. Each shard takes
//! part exactly once, even while shards move: every part names the epochs that its lane is expected to have, and runs
//! under no others. If one part is returned, the whole command starts again.
//!
//! KEYS and SCAN go from shard to shard instead (`multi/scan.rs`).

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Owners, Shard};
use ringlane_cluster_core::{Epoch, Topology};
use ringlane_message::gather::{Gathers, Kind, Recipient};
use ringlane_message::parcel::ReturnTo;

use crate::nodes::table::Table;
use crate::nodes::work::Work;

/// Returns each owner with the digest of its shards' epochs, or None while a shard has no owner.
pub fn parts(table: &Table, owners: &Owners) -> Option<Vec<(LaneId, Epoch)>> {
    let mut lanes: BTreeMap<LaneId, Digest> = BTreeMap::new();
    for shard in Shard::all() {
        lanes.entry(owners.lane_of_shard(shard)).or_default().add(shard, table.shard_epoch(shard));
    }
    if lanes.contains_key(&LaneId::NOBODY) {
        return None;
    }
    Some(lanes.into_iter().map(|(lane, digest)| (lane, digest.finish())).collect())
}

/// Returns the digest of the epochs of the shards whose primary is this lane.
pub fn own_epochs(table: &Table) -> Epoch {
    let mut digest = Digest::default();
    for (shard, row) in table.topology().into_iter().flat_map(Topology::rows) {
        if row.primary.is_some() && row.primary == table.me() {
            digest.add(shard, row.epoch);
        }
    }
    digest.finish()
}

/// Returns the digest of the epochs of all shards, which changes whenever one gets a new primary.
pub fn all_epochs(table: &Table) -> Epoch {
    let mut digest = Digest::default();
    Shard::all().for_each(|shard| digest.add(shard, table.shard_epoch(shard)));
    digest.finish()
}

/// What is left to do after `withdraw`.
pub struct Withdrawn {
    /// The work to route again. None if its command has already started again.
    pub work: Option<Work>,
    /// The gather that waits for one part fewer now.
    pub gather: Option<u32>,
}

/// Takes work of this lane that was returned or could not be sent. A part of a command on all shards is replaced by the
/// whole command, and the replies to the other parts are discarded. Other work is unchanged.
pub fn withdraw<L>(work: Work, gathers: &mut Gathers<L>) -> Withdrawn {
    let unchanged = |work| Withdrawn { work: Some(work), gather: None };
    let Some(ReturnTo::Part { gather: index, .. }) = work.return_to() else {
        return unchanged(work);
    };
    let Some(gather) = gathers.find(index) else { return unchanged(work) };
    let Kind::Replies { whole, .. } = &mut gather.kind else { return unchanged(work) };
    let whole = whole.take();
    if whole.is_none() && !matches!(gather.to, Recipient::Nobody) {
        return unchanged(work);
    }
    gather.to = Recipient::Nobody;
    gather.remaining -= 1;
    Withdrawn { work: whole.map(Work::Broadcast), gather: Some(index) }
}

/// A hash of a set of epochs that does not depend on their order.
#[derive(Clone, Copy, Default)]
struct Digest(u64);

impl Digest {
    fn add(&mut self, shard: Shard, epoch: Epoch) {
        // The last step of SplitMix64 (Steele, Lea, Flood 2014), which maps no two inputs to one output.
        let mut bits = epoch.0 << 10 | u64::from(shard.number());
        bits = (bits ^ bits >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ bits >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.0 = self.0.wrapping_add(bits ^ bits >> 31);
    }

    /// Returns the digest as a request carries it. Epoch 0 is reserved for requests that run under any epochs.
    fn finish(self) -> Epoch {
        Epoch(self.0.max(1))
    }
}

#[cfg(test)]
mod tests {
    use ringlane_command::Merge;
    use ringlane_io::reply_buffer::ReplyBuffer;
    use ringlane_message::exec_options::ExecOptions;
    use ringlane_message::gather::{Broadcast, Gather};
    use ringlane_resp::Version;

    use super::*;
    use crate::nodes::fixtures::{Cluster, HERE, PEER, client, parcel};

    #[test]
    fn each_owner_gets_a_part_unless_a_shard_has_no_owner() {
        let mut cluster = Cluster::new();
        let owners = cluster.owners();
        let found = parts(&cluster.table, &owners).expect("every shard has an owner");
        assert_eq!((found[0], found[1].0), ((HERE, own_epochs(&cluster.table)), PEER));
        cluster.table.set_lease(false);
        let owners = cluster.owners();
        assert!(parts(&cluster.table, &owners).is_none());
    }

    #[test]
    fn a_command_starts_again_once_however_many_parts_are_returned() {
        let to = Recipient::Place { connection: client(1), sequence: 0, barrier: true };
        let (spec, options) = (parcel(&[(1, "DBSIZE")]).requests[0].spec, ExecOptions::default());
        let whole = Some(Box::new(Broadcast { to, spec, options, args: Vec::new(), since: None }));
        let (replies, stretches) = (ReplyBuffer::default(), vec![None; 2]);
        let kind = Kind::Replies {
            repeatable: None,
            merge: Merge::Single.into(),
            replies,
            stretches,
            whole,
        };
        let mut gathers = Gathers::<()>::default();
        let gather = gathers.insert(Gather { to, version: Version::Resp2, remaining: 2, kind });
        let [first, second] = [0, 1].map(|part| {
            let mut parcel = parcel(&[(1, "DBSIZE")]);
            parcel.requests[0].return_to = ReturnTo::Part { gather, part };
            withdraw(Work::Request(parcel), &mut gathers)
        });
        assert!(matches!(first.work, Some(Work::Broadcast(_))) && second.work.is_none());
        assert_eq!((second.gather, gathers.get(gather).remaining), (Some(gather), 0));
    }
}
