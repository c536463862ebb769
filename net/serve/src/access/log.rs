//! This file records the denials of a lane in the node's ACL LOG.

use ringlane_access::LogEvent;

use crate::lane::state::LaneState;

#[cold]
pub fn record(state: &LaneState, event: LogEvent) {
    state.shared.denials.record(event, state.config.live.acl_log_entries_max);
}
