//! This file records the denials of a lane in the node's ACL LOG.

use ringlane_access::LogEvent;
use ringlane_settings::LiveSettings;

use crate::shared::state::Shared;

#[cold]
pub fn record(live: &LiveSettings, shared: &Shared, event: LogEvent) {
    shared.denials.record(event, live.acl_log_entries_max);
}
