//! This module asks a server which shards it serves, and where the other nodes of its cluster are.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_base::{Shard, ShardSet, Slot};
use ringlane_client::{Connection, Endpoint, Error, Login, Socket, bytes, elements, number};
use ringlane_resp::Value;

/// The limit on connecting, and on each reply other than a snapshot.
pub const REPLY_MAX: Duration = Duration::from_secs(8);
/// The ids in CLUSTER SLOTS begin with this many digits that name the node. The others name its lane.
const NODE_ID_DIGITS: usize = 16;

/// What a server has said at one moment.
pub struct Node {
    pub endpoint: Endpoint,
    /// It tells whether two addresses lead to the same process.
    pub run_id: String,
    pub is_in_cluster: bool,
    pub is_in_redis_cluster: bool,
    /// It follows another server, and has only a part of its keys so far.
    pub is_syncing: bool,
    /// The shards of which it is the primary. A cluster node has none without a lease, because it may have been
    /// replaced. So a later snapshot of these shards has every write that had been acknowledged until now.
    pub shards: ShardSet,
    /// The ids of the cluster's nodes. There are none with `advertise off`.
    pub member_ids: Vec<Vec<u8>>,
    /// The addresses of the cluster's nodes, as far as this one shows them.
    pub members: Vec<Endpoint>,
}

impl Node {
    /// Also returns the connection, which leads to the very process that has answered.
    pub fn ask(endpoint: &Endpoint, login: Option<&Login>) -> Result<(Self, Socket), Error> {
        let mut connection = Connection::new(endpoint.connect(REPLY_MAX)?);
        if let Some(login) = login {
            connection.log_in(login)?;
        }
        let info = connection.info("default")?;
        let is_ringlane = field(&info, "ringlane_version").is_some();
        let mut node = Self {
            endpoint: endpoint.clone(),
            run_id: field(&info, "run_id").unwrap_or_default().to_owned(),
            // Only a cluster node has this section, even before it has joined.
            is_in_cluster: is_ringlane && !connection.info("nodes")?.is_empty(),
            is_in_redis_cluster: !is_ringlane && field(&info, "cluster_enabled") == Some("1"),
            is_syncing: field(&info, "master_sync_in_progress") == Some("1"),
            shards: ShardSet::ALL,
            member_ids: Vec::new(),
            members: Vec::new(),
        };
        if node.is_in_cluster {
            // A replica in a full sync says so at its role port, but it serves no shards anyway.
            (node.shards, node.is_syncing) = (served_shards(&info), false);
            match connection.call(&[b"CLUSTER", b"SLOTS"]) {
                Ok(ranges) => (node.member_ids, node.members) = listed(ranges, endpoint)?,
                Err(error) if matches!(error.code(), Some("ERR" | "CLUSTERDOWN")) => {}
                Err(error) => return Err(error),
            }
            // INFO prefers plain ports, so a TLS client turns to it only as a last resort.
            if node.members.is_empty() || !matches!(endpoint, Endpoint::Tls(..)) {
                node.members.extend(replicas(&info, endpoint));
                node.members.extend(primary(&info, endpoint));
            }
        }
        Ok((node, connection.into_stream()))
    }
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Finds a value in a line such as `lane0:port=7379,slots=0-15 64-79`.
fn subfield<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_once(':')?.1.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn served_shards(info: &str) -> ShardSet {
    // The lanes of a node without a lease, and those of a replica in `single`, still show slots.
    if field(info, "cluster_shards_led").is_none_or(|count| count == "0") {
        return ShardSet::default();
    }
    let lanes = info.lines().filter(|line| line.starts_with("lane"));
    let ranges = lanes.filter_map(|line| subfield(line, "slots")).flat_map(str::split_whitespace);
    let slots = |range: &str| {
        let (first, last) = range.split_once('-')?;
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    ranges.filter_map(slots).flatten().filter_map(Slot::new).map(Shard::of).collect()
}

/// The primary that the role port of a replica names.
fn primary(info: &str, asked: &Endpoint) -> Option<Endpoint> {
    let port = field(info, "master_port")?.parse().ok().filter(|port| *port > 0)?;
    Some(asked.sibling(Some(field(info, "master_host")?.to_owned()), port))
}

/// The addresses of the nodes that have replicas of this node's shards.
fn replicas(info: &str, asked: &Endpoint) -> Vec<Endpoint> {
    let address = |line| {
        let (host, port) = (subfield(line, "ip")?, subfield(line, "port")?);
        Some(asked.sibling(Some(host.to_owned()), port.parse().ok()?))
    };
    info.lines().filter(|line| line.starts_with("slave")).filter_map(address).collect()
}

/// The ids of the nodes in a reply to CLUSTER SLOTS, and one address for each.
fn listed(ranges: Value, asked: &Endpoint) -> Result<(Vec<Vec<u8>>, Vec<Endpoint>), Error> {
    let mut nodes = BTreeMap::new();
    for range in elements(ranges)? {
        for (place, holder) in elements(range)?.into_iter().skip(2).enumerate() {
            let mut fields = elements(holder)?.into_iter();
            let mut next = || fields.next().ok_or(Error::Unexpected);
            let (host, port, mut id) = (bytes(next()?)?, number(next()?)?, bytes(next()?)?);
            id.truncate(NODE_ID_DIGITS);
            // A replica is listed at its main port, which a firewall is more likely to admit than a lane port.
            if place > 0 || !nodes.contains_key(&id) {
                let host = String::from_utf8(host).ok().filter(|host| !host.is_empty());
                nodes.insert(id, asked.sibling(host, port));
            }
        }
    }
    Ok(nodes.into_iter().unzip())
}
