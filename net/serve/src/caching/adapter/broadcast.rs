//! This file sends the store's rounds of invalidations to all lanes of the region, as the job `REGION INVALIDATE`.

use ringlane_base::wire::bytes_of;
use ringlane_cluster_copies::Level;
use ringlane_command::table;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::gather::{Broadcast, Recipient};

use crate::lane::state::LaneState;

pub(super) fn send_round(state: &mut LaneState) {
    let Some((id, round)) = state.store.next_round() else { return };
    let spec = table::find(b"region|invalidate").expect("it is in the table");
    // Outside the layout `spread`, one stream puts the lanes' changes before the rise of `seen`.
    let level =
        if state.cluster.is_spread && round.has_items() { Level::Quorum } else { Level::Async };
    let options = ExecOptions { level, ..ExecOptions::default() };
    let args = vec![b"region".to_vec(), b"invalidate".to_vec(), bytes_of(&round)];
    state.run_on_primaries(Box::new(Broadcast {
        to: Recipient::Round(id),
        spec,
        options,
        args,
        since: None,
    }));
}
