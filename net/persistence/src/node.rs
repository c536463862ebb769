//! This file lists all that the disk thread knows of the server.

use std::sync::Arc;

use ringlane_base::{LaneId, Owners};
use ringlane_cluster_core::interface::Published;
use ringlane_message::returns::Written;
use ringlane_script::{LaneScripts, Registry};

use crate::shared::SharedDisk;

pub trait Node: Send + Sync {
    fn disk(&self) -> &SharedDisk;
    fn lanes(&self) -> usize;
    /// The owner of each slot on a standalone server.
    fn owners(&self) -> Arc<Owners>;
    fn is_cluster(&self) -> bool;
    /// The cluster's newest table, once this node has one.
    fn table(&self) -> Option<Arc<Published>>;
    fn scripts(&self) -> &Registry;
    /// A new interpreter, which loads function libraries into `scripts`.
    fn interpreter(&self) -> LaneScripts;
    /// Whether the server has not been told to stop.
    fn is_serving(&self) -> bool;
    /// Whether no lane has had traffic for a while.
    fn is_at_rest(&self) -> bool;
    fn begin_shutdown(&self);
    /// Has a lane take a turn.
    fn wake(&self, lane: LaneId);
    /// Wakes the lanes that wait for the disk thread.
    fn wake_disk_waiters(&self);
    /// Makes every lane run its tick activities.
    fn ring_doorbells(&self);
    /// Brings the result of a save to the lane whose client waits for it.
    fn answer_save(&self, lane: LaneId, result: Written);
}
