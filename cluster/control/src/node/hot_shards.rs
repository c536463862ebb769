//! Adds the load of the nodes and the hottest shards to the status. Only the Raft leader knows them.

use ringlane_cluster_core::hot_shards::Cost;
use ringlane_cluster_core::{Shard, Standing};

use super::Node;
use super::status::main_port;
use crate::admin_api::{HotShardStatus, LoadStatus, Status};

/// How many shards the status names.
const HOT_SHARDS_MAX: usize = 5;

impl Node {
    /// `status` must have the nodes of the table, in their order.
    pub fn describe_load(&self, status: &mut Status) {
        let table = self.control.table();
        status.balance_load = table.balances_load();
        status.shards_shifted =
            table.shifts().iter().filter(|(_, it)| it.primary != it.home).count();
        let Some(meter) = self.control.meter() else { return };
        for ((node, _), status) in table.nodes().zip(&mut status.nodes) {
            status.load =
                meter.of_node(node).filter(|_| status.lives != Some(false)).map(load_status);
        }
        let members = table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
        let hottest = meter.hottest(members.map(|(node, _)| node), HOT_SHARDS_MAX);
        let describe = |(shard, cost): (Shard, Cost)| {
            let slots = || shard.slots().map(ringlane_base::Slot::number);
            HotShardStatus {
                shard: shard.number(),
                slots: [slots().min(), slots().max()].map(Option::unwrap_or_default),
                primary: table.primary(shard).and_then(|it| table.node(it.node)).map(main_port),
                load: load_status(cost),
            }
        };
        status.hot_shards = hottest.into_iter().map(describe).collect();
    }
}

fn load_status(cost: Cost) -> LoadStatus {
    LoadStatus { requests: cost.requests, cpu_usec: cost.cpu_ns.div_ceil(1000) }
}
