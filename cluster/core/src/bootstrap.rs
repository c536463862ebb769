//! Lets nodes without a cluster join an existing one or bootstrap exactly one. Each node asks every address in
//! `--join`, and joins if any of them knows a cluster. A bootstrap needs all of them, and each must promise to join the
//! founder, which is the node with the smallest id. A node that the others' lists do not name gets no promise, and
//! joins later.
//!
//! ```text
//! all answered, none has a cluster, own id is smallest ─▶ ask for promises ─▶ hold all at once ─▶ bootstrap
//! ```

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Millis;

use crate::ids::NodeId;
use crate::rules::{Rule, holds};
use crate::wire::{choices, fields};

/// How long a node's promise to a founder binds it.
pub const PROMISE_MS: u64 = 5000;

/// How long the founder may rely on a promise. Clock rates may differ by a tenth.
const COUNTED_MS: u64 = PROMISE_MS / 11 * 10;

/// How often all addresses are asked.
const ASK_MS: u64 = 500;

/// How often missing nodes are reported.
const NAME_MS: u64 = 5000;

/// If `--join` has a single name, it must resolve to this many addresses, because an early lookup may be incomplete.
const ADDRESSES_OF_ONE_NAME_MIN: usize = 3;

/// Identifies a cluster and its generation. `takeover` starts a new generation, and the greater id wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId {
    pub cluster: u64,
    pub generation: u32,
    pub drawn: u64,
}

/// A node's reply about which cluster it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    Cluster(ClusterId),
    /// It has no cluster. `promised` is its promise to join the asking node.
    Alone {
        node: NodeId,
        promised: bool,
    },
}

fields! { ClusterId { cluster, generation, drawn } }

choices! { Known { 0 Cluster(cluster) 1 Alone { node, promised } } }

#[derive(Clone, Debug)]
pub enum BootstrapInput {
    /// The current addresses of `--join`, whose names are looked up repeatedly.
    Addresses {
        names: usize,
        addresses: BTreeSet<String>,
    },
    /// Another node asks for this node's id, and optionally for its promise.
    Question {
        from: NodeId,
        wants_promise: bool,
    },
    Answer {
        address: String,
        asked_at: Millis,
        known: Known,
    },
    /// `ringlane cluster found`: bootstrap with the nodes that are reachable.
    BeginAnyway,
    /// The first entry could not be written, or must not be written yet.
    Failed,
    Tick,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapOutput {
    Ask {
        address: String,
        wants_promise: bool,
    },
    Answer {
        to: NodeId,
        known: Known,
    },
    /// Join the cluster that the node at this address knows.
    Join {
        address: String,
        cluster: ClusterId,
    },
    /// Write the first entry of a new cluster.
    CreateCluster,
    /// A warning that these addresses do not answer.
    Missing(Vec<String>),
    /// A warning that the list names two clusters, so this node joins neither.
    TwoClusters(ClusterId, ClusterId),
    /// A warning that the only name resolves to too few addresses for a bootstrap.
    TooFewAddresses(usize),
}

#[derive(Clone, Debug)]
pub struct Bootstrap {
    me: NodeId,
    names: usize,
    addresses: BTreeSet<String>,
    /// The last reply of each address, and when it was requested.
    heard: BTreeMap<String, (Millis, Known)>,
    promised: Option<(NodeId, Millis)>,
    /// This node has all promises, and writes the first entry.
    is_founder: bool,
    /// The number of nodes, including this one, for which it bootstrapped the cluster.
    founders: usize,
    asked_at: Option<Millis>,
    named_at: Option<Millis>,
}

impl Bootstrap {
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            names: 0,
            addresses: BTreeSet::new(),
            heard: BTreeMap::new(),
            promised: None,
            is_founder: false,
            founders: 0,
            asked_at: None,
            named_at: None,
        }
    }

    /// How many nodes are known to be about to join, including this one, if this node has bootstrapped a cluster with
    /// their promises. Otherwise 0.
    pub fn founders(&self) -> usize {
        self.founders
    }

    pub fn step(&mut self, input: BootstrapInput, now: Millis, out: &mut Vec<BootstrapOutput>) {
        match input {
            BootstrapInput::Addresses { names, addresses } => {
                self.heard.retain(|address, _| addresses.contains(address));
                (self.names, self.addresses) = (names, addresses);
            }
            BootstrapInput::Question { from, wants_promise } => {
                let promised = wants_promise && self.promise(from, now);
                let known = Known::Alone { node: self.me, promised };
                out.push(BootstrapOutput::Answer { to: from, known });
            }
            BootstrapInput::Answer { address, asked_at, known } => {
                if self.addresses.contains(&address) {
                    self.heard.insert(address, (asked_at, known));
                    self.decide(now, out);
                }
            }
            BootstrapInput::BeginAnyway => {
                if !self.is_founder && self.clusters().next().is_none() {
                    self.is_founder = true;
                    out.push(BootstrapOutput::CreateCluster);
                }
            }
            BootstrapInput::Failed => (self.is_founder, self.founders) = (false, 0),
            BootstrapInput::Tick => self.tick(now, out),
        }
    }

    /// Promises this node to a founder, if no other promise is in effect and the founder has the smallest known id. The
    /// founder must be among the nodes that this one asks, or this node would never learn of the new cluster.
    fn promise(&mut self, to: NodeId, now: Millis) -> bool {
        if self.is_founder {
            return to == self.me;
        }
        let free = self.promised.is_none_or(|(whom, until)| whom == to || now >= until);
        let unknown = (!holds(Rule::PromiseKnownFounder)).then_some(to);
        let first = self.nodes(now).chain(unknown).min() == Some(to);
        if free && first {
            self.promised = Some((to, now.plus(PROMISE_MS)));
        }
        free && first
    }

    /// The nodes that have recently answered that they have no cluster, with their addresses.
    pub fn alone(&self, now: Millis) -> impl Iterator<Item = (NodeId, &str)> {
        self.heard.iter().filter_map(move |(address, (asked_at, known))| match known {
            Known::Alone { node, .. } if now.since(*asked_at) < PROMISE_MS => {
                Some((*node, &**address))
            }
            Known::Alone { .. } | Known::Cluster(_) => None,
        })
    }

    /// The nodes that have answered recently, including this one.
    fn nodes(&self, now: Millis) -> impl Iterator<Item = NodeId> {
        self.alone(now).map(|(node, _)| node).chain([self.me])
    }

    fn clusters(&self) -> impl Iterator<Item = (&String, ClusterId)> {
        self.heard.iter().filter_map(|(address, (_, known))| match known {
            Known::Cluster(cluster) => Some((address, *cluster)),
            Known::Alone { .. } => None,
        })
    }

    /// Joins the newest generation of a cluster. An operator has to resolve a conflict between two clusters.
    fn join(&self, out: &mut Vec<BootstrapOutput>) {
        if let Some((address, cluster)) = self.clusters().max_by_key(|(_, cluster)| *cluster)
            && self.clusters().all(|(_, other)| other.cluster == cluster.cluster)
        {
            out.push(BootstrapOutput::Join { address: address.clone(), cluster });
        }
    }

    /// Bootstraps the cluster once all nodes have promised to join.
    fn decide(&mut self, now: Millis, out: &mut Vec<BootstrapOutput>) {
        if self.is_founder || self.clusters().next().is_some() {
            return;
        }
        let promised = |address: &String| {
            self.heard.get(address).is_some_and(|(asked_at, known)| {
                matches!(known, Known::Alone { promised: true, .. })
                    && now.since(*asked_at) < COUNTED_MS
            })
        };
        if self.are_enough() && self.addresses.iter().all(promised) && self.promise(self.me, now) {
            self.is_founder = true;
            self.founders = self.nodes(now).collect::<BTreeSet<NodeId>>().len();
            out.push(BootstrapOutput::CreateCluster);
        }
    }

    fn are_enough(&self) -> bool {
        self.names > 1 || self.addresses.len() >= ADDRESSES_OF_ONE_NAME_MIN
    }

    fn tick(&mut self, now: Millis, out: &mut Vec<BootstrapOutput>) {
        if self.asked_at.is_none_or(|at| now.since(at) >= ASK_MS) {
            self.asked_at = Some(now);
            // Join only after all nodes have had time to answer, because there may be two clusters.
            self.join(out);
            // Only the would-be founder asks for promises, so that no node is bound needlessly.
            let all = self.addresses.iter().all(|address| self.heard.contains_key(address));
            let wants_promise = all && self.nodes(now).all(|node| node >= self.me);
            let ask =
                |address: &String| BootstrapOutput::Ask { address: address.clone(), wants_promise };
            out.extend(self.addresses.iter().map(ask));
        }
        if self.named_at.is_none_or(|at| now.since(at) >= NAME_MS) {
            let first = self.named_at.replace(now).is_none();
            if !first && !self.is_founder {
                self.name(now, out);
            }
        }
    }

    /// Reports what keeps this node from joining or bootstrapping a cluster.
    fn name(&self, now: Millis, out: &mut Vec<BootstrapOutput>) {
        let silent = |address: &&String| {
            let heard = self.heard.get(*address);
            heard.is_none_or(|(asked_at, _)| now.since(*asked_at) >= NAME_MS)
        };
        let missing: Vec<String> = self.addresses.iter().filter(silent).cloned().collect();
        let mut clusters = self.clusters().map(|(_, cluster)| cluster);
        if let Some(first) = clusters.next() {
            if let Some(other) = clusters.find(|other| other.cluster != first.cluster) {
                out.push(BootstrapOutput::TwoClusters(first, other));
            }
        } else if !missing.is_empty() {
            out.push(BootstrapOutput::Missing(missing));
        } else if !self.are_enough() {
            out.push(BootstrapOutput::TooFewAddresses(self.addresses.len()));
        }
    }
}
