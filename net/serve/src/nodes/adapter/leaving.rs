//! This file tells the lanes of other nodes that this node is about to stop. Their tables may be older, so they may go
//! on sending requests until the links close. They then know that none of the unanswered ones has run, and repeat them.

use crate::lane::state::LaneState;
use crate::lanes::Lanes;
use crate::nodes::state::Nodes;
use crate::shared::cluster_state::SharedClusterState;

impl Lanes {
    /// Whether these are the lanes of a cluster node.
    pub fn are_in_cluster(&self) -> bool {
        self.shared().cluster_state.is_some()
    }

    /// Stops serving for good, and tells the other nodes so. It is called after the handover, until it returns true. A
    /// node that is still a primary goes on serving, and in the layout `single` no node sends requests.
    pub fn leave(&self) -> bool {
        let Some(cluster_state) = &self.shared().cluster_state else { return true };
        let can_leave = cluster_state.newer_than(0).is_some_and(|published| {
            let table = &published.table;
            let mut primaries = table.rows().filter_map(|(_, row)| row.primary);
            table.speaks(4)
                && !table.is_single()
                && primaries.all(|it| it.node != published.me.node)
        });
        let is_done = !can_leave || cluster_state.try_to_leave();
        self.shared().ring_doorbells();
        is_done
    }
}

/// Does a lane's part, once it has seen the end of the lease and has answered everything that it has run.
pub fn tick(state: &mut LaneState) {
    let is_leaving =
        state.shared.cluster_state.as_ref().is_some_and(SharedClusterState::is_leaving);
    if !is_leaving || may_owe_replies(state) {
        return;
    }
    state.flush_to_peers();
    if let (Some(nodes), Some(cluster_state)) =
        (&mut state.cluster.nodes, &state.shared.cluster_state)
        && nodes.transport.say_leaving()
    {
        cluster_state.note_left(state.lane);
    }
}

fn may_owe_replies(state: &mut LaneState) -> bool {
    let may_run =
        |it: &Nodes| it.may_write() || it.table.is_stale() || it.pending_replies.count() > 0;
    state.cluster.nodes.as_deref().is_some_and(may_run)
        || state.tasks.locks.any()
        || state.tasks.offloads.len() > 0
        || !state.exchange.cut_parcels.is_empty()
        || !state.storage.caching.write_waits().is_empty()
}
