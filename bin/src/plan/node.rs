//! This module calculates what one node takes whatever its data and load: its links, open files, idle CPU and memory.

use ringlane_cluster_control::capacity::links::NodeLinks;

use super::costs::Costs;

/// The CPU that each further lane adds to that of an idle node with one lane.
const IDLE_LANE_CORES: f64 = 0.001;

/// The buffers that an idle lane keeps for messages to the other lanes of its node.
const POOL_BYTES: f64 = 256.0 * 1024.0;

/// The mailbox from one lane to another.
const MAILBOX_BYTES: f64 = 1024.0;

/// The most that a link keeps while it is busy, in three buffers. The kernel's buffers are not included.
const REQUEST_LINK_BYTES_MAX: f64 = 3.0 * 64.0 * 1024.0;
const REPLICATION_LINK_BYTES_MAX: f64 = 3.0 * 256.0 * 1024.0;

/// What a lane keeps about each lane of another node, including their channel of a shared link.
const PEER_BYTES: f64 = 1024.0;

#[derive(Debug)]
pub struct NodeCosts {
    pub links: NodeLinks,
    /// The most memory that the links keep.
    pub link_bytes: f64,
    /// The open files besides those of clients.
    pub files: u64,
    pub idle_cores: f64,
    pub idle_bytes: f64,
}

impl NodeCosts {
    pub fn new(links: NodeLinks, nodes: usize, lanes: usize, costs: &Costs) -> Self {
        let peers = lanes * lanes * (nodes - 1);
        Self {
            links,
            link_bytes: links.requests as f64 * REQUEST_LINK_BYTES_MAX
                + links.replication as f64 * REPLICATION_LINK_BYTES_MAX
                + peers as f64 * PEER_BYTES,
            files: crate::limits::files_of_lanes(lanes) + links.total() as u64,
            idle_cores: idle_cores(lanes, costs),
            idle_bytes: idle_bytes(lanes, costs),
        }
    }
}

pub fn idle_cores(lanes: usize, costs: &Costs) -> f64 {
    costs.idle_cores + (lanes - 1) as f64 * IDLE_LANE_CORES
}

/// The memory of a node without keys and links.
pub fn idle_bytes(lanes: usize, costs: &Costs) -> f64 {
    let others = (lanes - 1) as f64;
    let messages = if lanes > 1 { POOL_BYTES + others * MAILBOX_BYTES } else { 0.0 };
    costs.memory_bytes.node + others * costs.memory_bytes.lane + lanes as f64 * messages
}
