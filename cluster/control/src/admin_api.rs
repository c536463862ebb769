//! Defines the requests and replies behind `ringlane cluster status`, `found`, `drain`, `remove`, `weights`, `takeover`,
//! `layout`, `clear-losses` and `watch`. They are sent as JSON, so that a command line of another version can read the
//! fields that it knows.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringlane_cluster_core::usage::NodeMemory;
use serde::{Deserialize, Serialize};

use crate::live::PlainOptions;
use crate::transport::{Answer, Caller, Introduction, Purpose, Request, TransportError};

/// How long a reply may take. It must be longer than the wait of `watch`.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// After this time, `watch` is answered even if nothing has changed.
pub(crate) const WATCH_MS: u64 = 5000;

/// A greater lag makes the cluster `DEGRADED`.
const LAG_MS_MAX: u64 = 1000;

/// An operator's request. A node is named by its id or by the address of its main port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Question {
    Status,
    /// Returns the status once the shard table is newer than this version.
    Watch {
        version: u64,
    },
    /// Bootstraps a cluster with the nodes that are reachable.
    Found,
    /// Moves all shards of this node to other nodes.
    Drain {
        node: String,
    },
    /// Removes this node from the cluster.
    Remove {
        node: String,
    },
    /// Sets each node's share of the data relative to the others. A weight survives restarts.
    Weights {
        weights: Vec<(String, u64)>,
    },
    /// Starts a new generation of the cluster from the shard table of the node that is asked, after a majority of the
    /// voters is lost.
    Takeover,
    /// Changes the layout to `single` or `spread`, and is answered when the change has ended.
    Layout {
        layout: String,
    },
    /// Ends the warning about the shards that have lost their keys.
    ClearLosses,
    /// Tells the Raft leader this node's `NodeStatus::lag_ms`. Only nodes send it.
    Lag {
        node: String,
        lag_ms: u64,
    },
    /// Tells the Raft leader why this node cannot load or write its journal. Only nodes send it.
    NoJournal {
        node: String,
        problem: String,
    },
    /// Tells the Raft leader how this node fares with its origins and its clients. Only nodes send it, and only under protocol 4.
    Origins {
        node: String,
        report: OriginsReport,
    },
}

/// A request from an operator, or one that another node has forwarded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Asked {
    pub question: Question,
    /// The request was forwarded to the Raft leader, and must not be forwarded again.
    pub passed_on: bool,
}

/// The status after the request was carried out, or the reason why it failed.
pub type Reply = Result<Status, String>;

/// A cluster as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Status {
    /// The node that answers. The Raft leader has the most complete view.
    pub answered_by: String,
    /// `None` if the node has not joined a cluster yet. `warnings` then gives the reason.
    pub cluster: Option<String>,
    /// The Raft leader has nothing to change, misses no voter and no bootstrap node, has reached every node since the
    /// request, and knows the current run of the node that was asked.
    pub is_settled: bool,
    /// The number of takeovers.
    pub generation: u32,
    /// The Raft leader.
    pub leader: Option<String>,
    /// Grows with each change of the table.
    pub version: u64,
    pub nodes: Vec<NodeStatus>,
    pub shards: ShardsStatus,
    /// What is wrong, a sentence each.
    #[serde(rename = "troubles")]
    pub warnings: Vec<String>,
    /// The result of `judge`.
    pub health: Option<Health>,
    /// None if no node has a limit, or the Raft leader did not answer.
    pub capacity: Option<CapacityStatus>,
    /// The addresses of running nodes that cannot reach each other.
    pub broken_links: Vec<[String; 2]>,
    pub protocol: u16,
    /// The nodes that have not offered the newest protocol, while the cluster uses an older one.
    pub old_nodes: Vec<String>,
    /// `spread` or `single`. None if the node does not know it yet.
    pub layout: Option<String>,
    /// The layout to which the cluster is changing.
    pub next_layout: Option<String>,
    /// Whether all links between nodes are encrypted, and plain ones are refused.
    pub requires_tls: bool,
    /// The addresses of the nodes that do not offer TLS. The plain links are those to and from these nodes.
    pub plain_nodes: Vec<String>,
    /// The setting `copies`.
    pub copies: Option<usize>,
    pub zones: Vec<ZoneStatus>,
    /// Whether the cluster would keep its keys and its majority if any one zone failed now. `None` if no node has a
    /// zone, or the Raft leader did not answer.
    pub survives_zone_loss: Option<bool>,
    /// Why it would not, a sentence each.
    pub zone_risks: Vec<String>,
    /// The addresses of the nodes that have `appendonly yes` and cannot load or write their journals. `warnings` has the causes.
    pub nodes_without_journal: Vec<String>,
    /// The shards that the answering node reads from its own replicas, because it has no lease and
    /// `cluster-allow-reads-when-down` is on.
    pub shards_read_when_down: usize,
    /// The shards with the most load in the last seconds, the hottest first. Only the Raft leader knows them.
    pub hot_shards: Vec<HotShardStatus>,
    /// The setting `balance-load`, and the shards to which it has given another primary.
    pub balance_load: bool,
    pub shards_shifted: usize,
    /// The alerts about origins that fire on any node. `warnings` has a sentence for each.
    pub alerts: Vec<AlertStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct AlertStatus {
    pub name: String,
    /// The addresses of the nodes on which it fires.
    pub nodes: Vec<String>,
    /// The earliest time and the greatest value among those nodes.
    pub since_unix_ms: u64,
    pub value: u64,
    pub threshold: u64,
    pub summary: String,
    /// Whether it makes the cluster `DEGRADED`.
    pub degrades: bool,
}

/// How one node fares with its origins. It counts the writes of the shards of which it is the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct OriginsStatus {
    /// The names of the origins that are failing.
    pub failing: Vec<String>,
    pub undelivered_writes: u64,
    /// Only the classes that have any.
    pub undelivered_by_class: BTreeMap<String, u64>,
    pub refused_writes: u64,
}

/// What the status shows of a node's lanes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct OriginsReport {
    pub origins: OriginsStatus,
    /// The commands that the node has lately refused because the layout is `spread`.
    pub layout_refusals: u64,
    pub alerts: Vec<AlertStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct HotShardStatus {
    pub shard: u16,
    /// Its first and its last slot.
    pub slots: [u16; 2],
    /// The address of its primary's node.
    pub primary: Option<String>,
    pub load: LoadStatus,
}

/// The work of a shard or a node in each second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct LoadStatus {
    /// A command counts once for each of its keys.
    pub requests: u64,
    pub cpu_usec: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct ZoneStatus {
    pub name: String,
    pub nodes: usize,
    pub voters: usize,
    /// The shards of which no running node outside this zone has an in-sync replica.
    pub alone: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Health {
    Ok,
    /// Every key is served, but a replica, a node, a link or a journal is missing, a node is loading or slow, a replica or an
    /// origin does not keep up, or the state of a node is unknown.
    Degraded,
    /// Some or all keys are not served.
    Down,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct CapacityStatus {
    /// The data that fits into the cluster, each key counted once.
    pub bytes: u64,
    /// The address of the node that is full first.
    pub limited_by: String,
}

/// Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct MemoryStatus {
    pub resident: u64,
    /// 0 means that there is no limit.
    pub maxmemory: u64,
    pub primary_keys: u64,
    pub replica_keys: u64,
}

impl From<NodeMemory> for MemoryStatus {
    fn from(
        NodeMemory { resident, maxmemory, primary_keys, replica_keys, .. }: NodeMemory,
    ) -> Self {
        Self { resident, maxmemory, primary_keys, replica_keys }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent fields of the JSON")]
pub struct NodeStatus {
    pub node: String,
    /// The address of its main port.
    pub address: String,
    pub tls_port: Option<u16>,
    pub zone: Option<String>,
    pub standing: StandingStatus,
    /// Whether it has a lease, or `None` if the answering node is not the Raft leader, or cannot tell yet.
    pub lives: Option<bool>,
    /// It runs and is loading its journal. Only the Raft leader knows that.
    pub loading: bool,
    /// It has said that it shuts down, and its lease has not ended yet. Only the Raft leader knows that.
    pub stopping: bool,
    pub votes: bool,
    pub starts: u32,
    pub lanes: u16,
    pub weight: u64,
    /// The shards of which it is the primary.
    pub leads: usize,
    /// Its in-sync replicas, including its primaries.
    pub copies: usize,
    /// The replicas that are still syncing to it.
    pub takes: usize,
    /// The replicas that it keeps only until other nodes have them.
    pub gives: usize,
    /// Those of `gives` that cannot move, because no node can take them.
    pub keeps: usize,
    /// The shards of which no other running node has a complete replica.
    pub alone: usize,
    /// None if the node has not reported to the Raft leader lately. Any other node knows only its own memory.
    pub memory: Option<MemoryStatus>,
    /// None if the node has not reported to the Raft leader lately, or another node answers.
    pub load: Option<LoadStatus>,
    /// The age of its oldest write that an in-sync replica has not acknowledged, or None if that is unknown.
    pub lag_ms: Option<u64>,
    /// The addresses of the nodes whose replicas are far behind its primaries.
    pub lagging_replicas: Vec<String>,
    /// How long other nodes wait for it, if it is slow. Only the Raft leader knows this and the next field.
    pub slow_ms: Option<u64>,
    /// Other nodes have its primaries, because it is or has lately been slow.
    pub relieved: bool,
    /// Only the Raft leader knows this of other nodes.
    pub origins: OriginsStatus,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StandingStatus {
    #[default]
    Serves,
    Drains,
    Removed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct ShardsStatus {
    pub total: usize,
    /// How many have a primary.
    pub led: usize,
    /// How many are fully replicated.
    pub whole: usize,
    /// How many are moving: a replica is being added or removed, or the primary is being handed over.
    pub moving: usize,
    /// How many have no primary that is known to run.
    pub down: usize,
    /// How many have lost their keys or gone back in time since `Question::ClearLosses`.
    pub lost: usize,
}

impl NodeStatus {
    /// Whether the cluster is incomplete without it.
    pub fn is_expected(&self) -> bool {
        self.standing == StandingStatus::Serves || self.votes
    }

    /// Its `lag_ms`, if that makes the cluster `DEGRADED`.
    pub fn excessive_lag_ms(&self) -> Option<u64> {
        self.lag_ms.filter(|lag_ms| *lag_ms > LAG_MS_MAX)
    }

    /// How many shards other nodes could still take from it during a drain.
    pub fn has_to_give(&self) -> usize {
        (self.copies.saturating_sub(self.keeps) + self.takes).max(self.leads)
    }
}

impl Status {
    pub fn judge(&self) -> Health {
        let ShardsStatus { total, led, whole, down, .. } = self.shards;
        let is_missing = |node: &NodeStatus| node.lives != Some(true) && node.is_expected();
        if self.cluster.is_none() || self.leader.is_none() || led < total || down > 0 {
            Health::Down
        } else if whole < total
            || !self.is_from_leader()
            || self.nodes.iter().any(|node| is_missing(node) || node.loading)
            || self
                .nodes
                .iter()
                .any(|node| node.excessive_lag_ms().is_some() || node.slow_ms.is_some())
            || !self.broken_links.is_empty()
            || !self.nodes_without_journal.is_empty()
            || self.alerts.iter().any(|alert| alert.degrades)
        {
            Health::Degraded
        } else {
            Health::Ok
        }
    }

    /// Whether the Raft leader has answered. No other node knows which nodes are running.
    pub fn is_from_leader(&self) -> bool {
        self.leader.as_ref() == Some(&self.answered_by)
    }

    /// Whether nothing is missing and nothing moves, and any node may be stopped without a loss of data.
    pub fn is_whole(&self) -> bool {
        let ShardsStatus { total, led, whole, moving, .. } = self.shards;
        self.is_settled
            && total > 0
            && led == total
            && whole == total
            && moving == 0
            && self.broken_links.is_empty()
            && self.irreplaceable().next().is_none()
    }

    /// The nodes that hold the only replica of some shard, in a cluster of several nodes. With `copies 1` that is
    /// normal for a running node, which hands its shards over when it is stopped.
    pub fn irreplaceable(&self) -> impl Iterator<Item = &NodeStatus> {
        let stay = |node: &&NodeStatus| node.standing != StandingStatus::Removed;
        let are_several = self.nodes.iter().filter(stay).count() > 1;
        let is_normal = |node: &NodeStatus| self.copies == Some(1) && node.lives == Some(true);
        self.nodes.iter().filter(move |node| are_several && node.alone > 0 && !is_normal(node))
    }

    /// The only voter, if other nodes are running too. The cluster stops serving without it.
    pub fn only_voter(&self) -> Option<&NodeStatus> {
        let mut voters = self.nodes.iter().filter(|node| node.votes);
        let only = voters.next().filter(|_| voters.next().is_none())?;
        let is_there = |node: &&NodeStatus| node.node != only.node && node.lives == Some(true);
        self.nodes.iter().any(|node| is_there(&node)).then_some(only)
    }
}

/// Sends a request to the node port at `host:port` and waits for the reply. An error is a single line.
pub fn ask(address: &str, password: &str, question: Question) -> Reply {
    ask_with(address, PlainOptions::new(password), question)
}

/// Like `ask`, with options that may include certificates.
pub fn ask_with(address: &str, options: PlainOptions, question: Question) -> Reply {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    let asked = Asked { question, passed_on: false };
    let asked = serde_json::to_vec(&asked).map_err(|error| error.to_string())?;
    let caller = Caller::new(Arc::new(options), None).map_err(|error| error.to_string())?;
    let introduction = Introduction { from: None, cluster: None, purpose: Purpose::Ask };
    let request = Request::Admin(asked);
    let answer = caller.ask(address, &introduction, &request, ANSWER_MAX);
    let answer = runtime.block_on(answer);
    // Do not wait for name lookups that are still running.
    runtime.shutdown_background();
    match answer {
        Ok((_, Answer::Admin(reply))) => read_reply(&reply),
        Ok(_) => Err(format!("the node at {address} cannot answer at the moment: try again")),
        Err(error) => Err(why_not(address, &error)),
    }
}

/// Describes an error for an operator at the command line, whose remedies differ from a node's.
fn why_not(address: &str, error: &TransportError) -> String {
    match error {
        TransportError::Io(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            format!(
                "no cluster node is listening on {address}: check that the node is running and \
                 was started with --join"
            )
        }
        TransportError::OtherPassword => {
            format!(
                "the node at {address} has a different password: pass its cluster-password, or \
                 its requirepass if that is not set, with --pass or REDISCLI_AUTH"
            )
        }
        TransportError::Silent => {
            format!(
                "the node that you asked did not respond on its node port, {address}: it may be \
                 paused, overloaded or unreachable, so ask another node with -h and -p"
            )
        }
        TransportError::NoOwnCertificate => {
            format!("the node at {address} has tls-cluster yes: pass --cacert, --cert and --key")
        }
        TransportError::NoPeerCertificate => format!(
            "the node at {address} has no certificate: omit rediss:// and the TLS options, which its node port \
             does not need"
        ),
        error => format!("{address}: {error}"),
    }
}

pub(crate) fn read_reply(reply: &[u8]) -> Reply {
    let reply = serde_json::from_slice::<Reply>(reply);
    reply.unwrap_or_else(|error| {
        Err(format!(
            "the node's reply cannot be parsed ({error}): use the same version of Ringlane as the \
         node"
        ))
    })
}

/// Serializes one of these types, which cannot fail.
pub(crate) fn write(what: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(what).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_raft_leader_can_report_a_healthy_cluster() {
        let from = |node: &str| Status {
            answered_by: node.to_owned(),
            cluster: Some("ab".to_owned()),
            leader: Some("01".to_owned()),
            shards: ShardsStatus { total: 4, led: 4, whole: 4, moving: 0, down: 0, lost: 0 },
            ..Status::default()
        };
        assert_eq!((from("01").judge(), from("02").judge()), (Health::Ok, Health::Degraded));
    }

    #[test]
    fn a_status_of_another_version_is_understood() {
        let newer = br#"{"Ok":{"cluster":"00ab","version":7,"weather":"fine","nodes":[{"node":"01","mood":1}]}}"#;
        let status = read_reply(newer).unwrap();
        assert_eq!((status.cluster.as_deref(), status.version), (Some("00ab"), 7));
        assert_eq!((status.nodes[0].node.as_str(), status.is_whole()), ("01", false));
        assert_eq!(read_reply(&write(&Reply::Err("no".to_owned()))), Err("no".to_owned()));
        assert!(read_reply(b"...").is_err());
    }
}
