//! This file shows the server to the disk thread.

use std::sync::Arc;

use ringlane_base::{LaneId, Owners};
use ringlane_cluster_core::interface::Published;
use ringlane_message::returns::Written;
use ringlane_persistence::{Node, SharedDisk};
use ringlane_script::{LaneScripts, Registry};

use crate::lane::state::SCRIPT_CLOCKS;
use crate::shared::inbox::Message;
use crate::shared::state::{Running, Shared};

impl Node for Shared {
    fn disk(&self) -> &SharedDisk {
        &self.disk
    }

    fn lanes(&self) -> usize {
        self.lanes()
    }

    fn owners(&self) -> Arc<Owners> {
        Arc::clone(&self.owners)
    }

    fn is_cluster(&self) -> bool {
        self.cluster_state.is_some()
    }

    fn table(&self) -> Option<Arc<Published>> {
        self.cluster_state.as_ref()?.newer_than(0)
    }

    fn scripts(&self) -> &Registry {
        &self.scripts
    }

    fn interpreter(&self) -> LaneScripts {
        LaneScripts::new(Arc::clone(&self.scripts), SCRIPT_CLOCKS)
    }

    fn is_serving(&self) -> bool {
        self.running() == Running::Serving
    }

    fn is_at_rest(&self) -> bool {
        self.is_at_rest()
    }

    fn begin_shutdown(&self) {
        self.set_running(Running::Draining);
        self.ring_doorbells();
    }

    fn wake(&self, lane: LaneId) {
        self.wake(lane);
    }

    fn wake_disk_waiters(&self) {
        self.wake_disk_waiters();
    }

    fn ring_doorbells(&self) {
        self.ring_doorbells();
    }

    fn answer_save(&self, lane: LaneId, result: Written) {
        self.send_back(lane, Message::Written(Box::new(result)));
    }
}
