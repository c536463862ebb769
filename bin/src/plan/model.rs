//! This module turns a workload and measured costs into a plan. It is pure. The figures of a plan are those of one
//! region.

use ringlane_base::SHARD_COUNT;
use ringlane_cluster_control::Layout;
use ringlane_cluster_control::capacity::links::NodeLinks;
use ringlane_cluster_control::capacity::{Limit, Resources, Shape, Sizing};

use super::costs::{Cost, Costs, Steps};
use super::node::{NodeCosts, idle_bytes, idle_cores};
use super::storage::{Item, Room, buffer_bytes};
use super::workload::{RegionMode, Workload};

/// The share of `maxmemory` that the replication logs take once enough has been written.
const LOG_SHARE: f64 = 1.0 / 16.0;

/// A replication link carries at most so many batches of writes, and so many acknowledgements, in a second.
const SINGLE_LINK_MESSAGES_MAX: [f64; 2] = [1000.0, 50.0];
const SPREAD_LINK_MESSAGES_MAX: [f64; 2] = [200.0, 50.0];

/// The requests that a busy lane forwards together.
const TURN_REQUESTS: f64 = 64.0;

/// The costs are measured on three nodes with one lane each. They include the messages of a lane to so many peers.
const MEASURED_PEERS: f64 = 2.0;

/// With more lanes than the first number, fewer requests share a block between two of them. The CPU time for each
/// request that crosses then grows by its own amount for each so many further lanes.
const CROSSING_LANES: (usize, f64) = (8, 26.0);

/// The CPU time of zstd for each value and for each of its plain bytes, and that of a read from a cold file.
const COMPRESSION_NS: (f64, f64) = (1900.0, 3.0);
const DECOMPRESSION_NS: (f64, f64) = (500.0, 0.9);
const COLD_READ_NS: f64 = 35_000.0;

#[derive(Debug)]
pub struct Deployment {
    pub layout: Layout,
    pub copies: usize,
    pub zones: usize,
    pub regions: usize,
    /// A node's `maxmemory`, cores and bandwidth.
    pub node: Resources,
    /// A node's `cold-size`, or 0.
    pub cold_bytes: f64,
    /// A given size to evaluate, instead of the smallest sufficient one.
    pub nodes: Option<usize>,
}

impl Deployment {
    pub fn lanes(&self) -> usize {
        (self.node.cpu as usize).max(1)
    }
}

#[derive(Debug)]
pub struct Plan {
    pub sizing: Sizing,
    pub item: Item,
    /// The items that a node holds before it evicts.
    pub node_items: f64,
    /// The share of the items that are cold, and their bytes in the files of all nodes.
    pub cold_share: f64,
    pub cold_bytes: f64,
    /// Whether the workload asks for compression of values that are not compressed.
    pub misses_compression: bool,
    /// The resident memory of all nodes.
    pub memory_bytes: f64,
    pub cpu: Cpu,
    pub traffic: Traffic,
    pub each_node: NodeCosts,
    /// The shares of its resources that the busiest node uses.
    pub utilisation: Resources,
    pub utilisation_after_loss: Resources,
}

/// CPU time in cores.
#[derive(Debug)]
pub struct Cpu {
    pub total: f64,
    /// What the same requests take on lanes that are too busy to sleep.
    pub saturated: f64,
    /// The part of the total on nodes that have primaries.
    primaries: f64,
}

/// Bytes per second.
#[derive(Debug)]
pub struct Traffic {
    pub clients: f64,
    pub between_nodes: f64,
    /// As much arrives from the other regions.
    pub to_regions: f64,
    /// What the nodes with primaries send, or receive if that is more.
    primaries: f64,
}

#[derive(Clone, Copy, Debug)]
pub enum Refusal {
    /// A node needs more than this `maxmemory` to hold one item.
    NodeTooSmall { bytes_min: f64 },
    /// The largest possible cluster exceeds a limit.
    TooLarge { limit: Limit, nodes_max: usize },
}

pub fn plan(workload: &Workload, deployment: &Deployment, costs: &Costs) -> Result<Plan, Refusal> {
    let Deployment { layout, copies, zones, node, .. } = *deployment;
    let (item, lanes) = (Item::new(workload, &costs.memory_bytes), deployment.lanes());
    let item_bytes = item.bytes;
    let buffers = if deployment.cold_bytes > 0.0 { buffer_bytes(node.memory, lanes) } else { 0.0 };
    let empty_bytes = idle_bytes(lanes, costs) + buffers;
    let overhead_bytes = empty_bytes + LOG_SHARE * node.memory;
    let memory = node.memory - overhead_bytes;
    if memory <= item_bytes {
        return Err(Refusal::NodeTooSmall {
            bytes_min: (empty_bytes + item_bytes) / (1.0 - LOG_SHARE),
        });
    }
    let room = Room { memory, file: deployment.cold_bytes };
    let model = Model { workload, deployment, costs, item, room };
    let (memory, cpu) = (room.capacity_bytes(item), node.cpu.min(lanes as f64));
    let shape = Shape { layout, copies, zones, lanes, node: Resources { memory, cpu, ..node } };
    let need = |nodes| Resources {
        memory: workload.items * item_bytes,
        cpu: model.cpu(nodes).primaries,
        network: model.traffic(nodes).primaries,
    };
    let too_large = |limit| Refusal::TooLarge { limit, nodes_max: shape.nodes_max() };
    let sizing = match deployment.nodes {
        Some(nodes) => Sizing { nodes, decided_by: None },
        None => shape.fewest_nodes(need).map_err(too_large)?,
    };
    let nodes = sizing.nodes;
    let (items, cold_share) = (copies as f64 * workload.items, model.cold_share(nodes));
    let (saved_bytes, file_bytes) =
        item.cold.map_or((0.0, 0.0), |cold| (item_bytes - cold.memory_bytes, cold.file_bytes));
    Ok(Plan {
        sizing,
        item,
        node_items: memory / item_bytes,
        cold_share,
        cold_bytes: items * cold_share * file_bytes,
        misses_compression: workload.compression_ratio.is_some() && !item.is_compressed,
        memory_bytes: items * (item_bytes - cold_share * saved_bytes)
            + nodes as f64 * overhead_bytes,
        cpu: model.cpu(nodes),
        traffic: model.traffic(nodes),
        each_node: NodeCosts::new(NodeLinks::of(layout, nodes, lanes, copies), nodes, lanes, costs),
        utilisation: shape.utilisation(nodes, need(nodes)),
        utilisation_after_loss: shape.utilisation_after_loss(nodes, need),
    })
}

struct Model<'a> {
    workload: &'a Workload,
    deployment: &'a Deployment,
    costs: &'a Costs,
    item: Item,
    room: Room,
}

/// How often each step happens in a second, or what that costs.
struct Flow {
    reads: f64,
    writes: f64,
    forwarded: f64,
    across_lanes: f64,
    /// The region's own writes that go to a replica, and those of other regions.
    replicated: f64,
    replicated_remote: f64,
    /// The writes that go to another region, and that come from one.
    sent: f64,
    received: f64,
}

impl Model<'_> {
    /// The share of the items that are cold on so many nodes.
    fn cold_share(&self, nodes: usize) -> f64 {
        let held = match self.deployment.layout {
            Layout::Spread => self.deployment.copies.min(nodes) as f64 / nodes as f64,
            Layout::Single => 1.0,
        };
        self.room.cold_share(self.item, held * self.workload.items)
    }

    /// The nanoseconds in each second that compression and cold values take at primaries, and at replicas.
    fn storage_ns(&self, nodes: usize, rates: &Flow) -> (f64, f64) {
        let Workload { value_bytes, region_mode, cold_read_share, .. } = *self.workload;
        let each = |(value, byte): (f64, f64)| {
            if self.item.is_compressed { value + byte * value_bytes as f64 } else { 0.0 }
        };
        let copied = f64::from(region_mode == RegionMode::Copy);
        let cold_share = self.cold_share(nodes);
        let cold_reads = cold_read_share.filter(|_| cold_share > 0.0).unwrap_or(cold_share);
        // A value for another region is read from the store.
        let primaries = (rates.reads + copied * rates.sent) * each(DECOMPRESSION_NS)
            + (rates.writes + copied * rates.received) * each(COMPRESSION_NS)
            + rates.reads * cold_reads * COLD_READ_NS;
        (primaries, (rates.replicated + copied * rates.replicated_remote) * each(COMPRESSION_NS))
    }

    fn rates(&self, nodes: usize) -> Flow {
        let Self { workload, deployment, .. } = self;
        let requests = workload.requests / deployment.regions as f64;
        let writes = requests * workload.write_share;
        let links =
            if workload.region_mode == RegionMode::Local { 0 } else { deployment.regions - 1 };
        let (sent, replicas) = (writes * links as f64, (deployment.copies.min(nodes) - 1) as f64);
        let at_main_ports = if workload.has_cluster_clients { 0.0 } else { requests };
        let forwarded = at_main_ports * (1.0 - 1.0 / nodes as f64);
        // A forwarded request goes straight to the lane of its key, but a relayed one does not.
        let at_any_lane = match deployment.layout {
            Layout::Spread => at_main_ports - forwarded,
            Layout::Single => at_main_ports,
        };
        Flow {
            reads: requests - writes,
            writes,
            forwarded,
            across_lanes: at_any_lane * (1.0 - 1.0 / deployment.lanes() as f64),
            replicated: writes * replicas,
            replicated_remote: sent * replicas,
            sent,
            received: sent,
        }
    }

    /// Multiplies the rates by their costs.
    fn spent(&self, nodes: usize, steps: &Steps) -> Flow {
        let Workload { key_bytes, value_bytes, pipeline_depth, region_mode, .. } = *self.workload;
        let own = match self.deployment.layout {
            Layout::Spread => &steps.spread,
            Layout::Single => &steps.single,
        };
        let (rates, bytes) = (self.rates(nodes), key_bytes + value_bytes);
        let remote_bytes = if region_mode == RegionMode::Copy { bytes } else { key_bytes };
        let each = |cost: Cost, bytes| {
            cost.request + cost.pipeline / pipeline_depth + cost.byte * bytes as f64
        };
        let further_lanes = self.deployment.lanes().saturating_sub(CROSSING_LANES.0) as f64;
        let crossing = each(steps.cross_lanes, bytes)
            + steps.cross_lanes.request * further_lanes / CROSSING_LANES.1;
        Flow {
            reads: rates.reads * each(own.read, bytes),
            writes: rates.writes * each(own.write, bytes),
            forwarded: rates.forwarded * each(own.forward, bytes),
            across_lanes: rates.across_lanes * crossing,
            replicated: rates.replicated * each(own.replicate, bytes),
            replicated_remote: rates.replicated_remote * each(own.replicate, remote_bytes),
            sent: rates.sent * each(own.region_send, remote_bytes),
            received: rates.received * each(own.region_receive, remote_bytes),
        }
    }

    fn traffic(&self, nodes: usize) -> Traffic {
        let bytes = self.spent(nodes, &self.costs.network_bytes);
        let replicated = bytes.replicated + bytes.replicated_remote;
        let between_nodes = bytes.forwarded + replicated + bytes.received;
        let primaries = match self.deployment.layout {
            Layout::Spread => bytes.reads.max(bytes.writes) + between_nodes,
            Layout::Single => (bytes.reads + replicated).max(bytes.writes),
        };
        let clients = bytes.reads + bytes.writes;
        Traffic {
            clients,
            between_nodes,
            to_regions: bytes.sent,
            primaries: primaries + bytes.sent,
        }
    }

    fn cpu(&self, nodes: usize) -> Cpu {
        let Self { workload, deployment, costs, .. } = self;
        let (rates, ns) = (self.rates(nodes), self.spent(nodes, &costs.cpu_ns));
        let (at_primaries, at_replicas) = self.storage_ns(nodes, &rates);
        let serving =
            (ns.reads + ns.writes + ns.across_lanes + ns.sent + ns.received + at_primaries) / 1e9;
        let passing = (ns.forwarded + ns.replicated + ns.replicated_remote + at_replicas) / 1e9;
        // A message between busy lanes is one send and one receive, as a client's pipeline is.
        let (idle_messages, busy_messages) = self.messages(nodes, &rates);
        let sending = busy_messages * costs.cpu_ns.spread.read.pipeline / 1e9;
        let idle = idle_cores(deployment.lanes(), costs);
        let saturated = serving + passing + sending + nodes as f64 * idle;

        let inputs =
            (rates.reads + rates.writes + 2.0 * rates.across_lanes) / workload.pipeline_depth;
        let waking = inputs * costs.wake_ns / 1e9;
        let waking_peers = (idle_messages * costs.message_ns / 1e9 - sending).max(0.0);
        let total =
            with_wakeups(saturated, waking + waking_peers, nodes as f64 * deployment.node.cpu);
        let primaries = match deployment.layout {
            Layout::Spread => total,
            Layout::Single => with_wakeups(serving + idle, waking, deployment.node.cpu),
        };
        Cpu { total, saturated, primaries }
    }

    /// Returns the messages per second between nodes whose lanes are mostly idle, and those between busy lanes that the
    /// measured costs do not include. The more peers a lane has, the fewer requests share a message.
    fn messages(&self, nodes: usize, rates: &Flow) -> (f64, f64) {
        let Self { workload, deployment, .. } = self;
        let (lanes, replicas) = (deployment.lanes(), deployment.copies - 1);
        // A lane forwards to all lanes of another node, but replicates only to its partner there.
        let (peers, partners) = match deployment.layout {
            Layout::Spread => (((nodes - 1) * lanes).max(1) as f64, (nodes - 1).max(1) as f64),
            Layout::Single => (1.0, 1.0),
        };
        let (links, messages_max) = match deployment.layout {
            Layout::Spread => {
                let links =
                    ((nodes * lanes) as f64 * partners).min((SHARD_COUNT * replicas) as f64);
                (links, SPREAD_LINK_MESSAGES_MAX)
            }
            Layout::Single => (replicas as f64, SINGLE_LINK_MESSAGES_MAX),
        };
        let forwarding =
            |together: f64, peers| 2.0 * rates.forwarded * occupied(peers, together) / together;
        let writes = rates.replicated + rates.replicated_remote;
        let replication: f64 =
            messages_max.iter().map(|it| occupied(it * links.max(1.0), writes)).sum();
        let unmeasured =
            (forwarding(TURN_REQUESTS, peers) - forwarding(TURN_REQUESTS, MEASURED_PEERS)).max(0.0)
                + replication * (1.0 - MEASURED_PEERS / partners).max(0.0);
        (forwarding(workload.pipeline_depth, peers) + replication, unmeasured)
    }
}

/// The expected number of bins that get any of so many randomly placed items.
fn occupied(bins: f64, items: f64) -> f64 {
    bins * (1.0 - (1.0 - 1.0 / bins).powf(items))
}

/// The cores that are used if `wakeups` are paid only for the idle share of the time. This solves
/// `used = work + wakeups * (1 - used / cores)`.
fn with_wakeups(work: f64, wakeups: f64, cores: f64) -> f64 {
    ((work + wakeups) / (1.0 + wakeups / cores)).max(work)
}
