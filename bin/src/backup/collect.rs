//! This module asks nodes for snapshots until every shard is in one. In each round, all known nodes are asked at once,
//! and those that are the primary of a missing shard send a snapshot. Each snapshot says which shards it holds, so it
//! does not matter how they move meanwhile.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use ringlane_base::{SHARD_COUNT, ShardSet};
use ringlane_client::Endpoint;

use super::directory::Directory;
use super::download::{Downloaded, download};
use super::job::Job;
use super::manifest::Part;
use super::node::Node;
use crate::remote::describe;

/// The pause after a round that has brought no missing shard.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The most addresses that are remembered. Each takes a thread in every round.
const ADDRESSES_MAX: usize = 1024;

pub struct Collection<'a> {
    job: &'a Job,
    directory: &'a Directory,
    is_cluster: bool,
    member_ids: HashSet<Vec<u8>>,
    addresses: Vec<Endpoint>,
    /// The snapshots so far, each with the shards for which no later one has arrived.
    snapshots: Vec<Downloaded>,
}

/// What has come of asking one address.
#[derive(Default)]
struct Visit {
    node: Option<Node>,
    snapshot: Option<Downloaded>,
    failure: Option<String>,
}

impl<'a> Collection<'a> {
    pub fn new(job: &'a Job, directory: &'a Directory, first: &Node) -> Self {
        let mut collection = Self {
            job,
            directory,
            is_cluster: first.is_in_cluster,
            member_ids: HashSet::new(),
            addresses: vec![first.endpoint.clone()],
            snapshots: Vec::new(),
        };
        collection.learn_from(first);
        collection
    }

    /// Returns files that hold each shard exactly once, or gives up after `timeout` without any missing shard arriving.
    pub fn complete(mut self, timeout: Duration) -> Result<Vec<Part>, String> {
        let mut stuck_since = None;
        while !self.missing().is_empty() {
            let before = (self.missing(), self.addresses.len());
            let failures = self.run_round();
            self.job.check()?;
            if (self.missing(), self.addresses.len()) != before {
                stuck_since = None;
                self.job.set_last_failure(None);
                continue;
            }
            let cause = self.describe_missing(&failures);
            if stuck_since.is_none() && !timeout.is_zero() {
                self.job.progress.note(&format!("trying again, because {cause}"));
            }
            if stuck_since.get_or_insert_with(Instant::now).elapsed() >= timeout {
                return Err(format!("no backup was made, because {cause}"));
            }
            self.job.set_last_failure(Some(cause));
            thread::sleep(RETRY_PAUSE);
        }
        Ok(self.snapshots.into_iter().map(Downloaded::into_part).collect())
    }

    fn missing(&self) -> ShardSet {
        self.snapshots.iter().fold(ShardSet::ALL, |missing, it| missing - it.shards)
    }

    /// Returns the failures.
    fn run_round(&mut self) -> BTreeSet<String> {
        let claimed = Mutex::new(HashSet::new());
        let visits: Vec<Visit> = thread::scope(|scope| {
            let (this, claimed) = (&*self, &claimed);
            let start = |address| {
                thread::Builder::new().spawn_scoped(scope, move || {
                    this.job.set_awaited(address, Some("a reply"));
                    let visit = this.visit(address, claimed);
                    this.job.set_awaited(address, None);
                    visit
                })
            };
            let threads: Vec<_> = this.addresses.iter().map(start).collect();
            let visits = threads.into_iter().map(|thread| match thread {
                Ok(thread) => thread.join().expect("a visit does not panic"),
                Err(error) => Visit::failed(format!("cannot start a thread: {error}")),
            });
            visits.collect()
        });
        let mut failures = BTreeSet::new();
        for Visit { node, snapshot, failure } in visits {
            failures.extend(failure);
            if let Some(node) = node {
                self.learn_from(&node);
            }
            if let Some(snapshot) = snapshot {
                self.add(snapshot);
            }
        }
        failures
    }

    /// `claimed` has the processes that another address has led to in this round.
    fn visit(&self, address: &Endpoint, claimed: &Mutex<HashSet<String>>) -> Visit {
        let (node, socket) = match Node::ask(address, self.job.login.as_ref()) {
            Ok(answer) => answer,
            Err(error) => return Visit::failed(describe(address, &error)),
        };
        if !self.is_member(&node) {
            return Visit::failed(format!("{address} now belongs to another server or cluster"));
        }
        if node.is_syncing {
            return Visit::failed(format!("{address} is still copying the keys of its primary"));
        }
        let is_wanted = !(node.shards & self.missing()).is_empty()
            && claimed.lock().unwrap_or_else(PoisonError::into_inner).insert(node.run_id.clone());
        let result = is_wanted.then(|| download(&node, &socket, self.directory, self.job));
        match result.transpose() {
            Ok(snapshot) => Visit { node: Some(node), snapshot, failure: None },
            Err(failure) => Visit { node: Some(node), snapshot: None, failure: Some(failure) },
        }
    }

    /// Another server may have taken over the address of a node that has left.
    fn is_member(&self, node: &Node) -> bool {
        node.is_in_cluster == self.is_cluster
            && (self.member_ids.is_empty()
                || node.member_ids.is_empty()
                || node.member_ids.iter().any(|id| self.member_ids.contains(id)))
    }

    fn learn_from(&mut self, node: &Node) {
        self.member_ids.extend(node.member_ids.iter().cloned());
        for address in &node.members {
            if self.addresses.len() < ADDRESSES_MAX && !self.addresses.contains(address) {
                self.addresses.push(address.clone());
            }
        }
    }

    /// Takes all shards of a snapshot, and removes the earlier files that no shard is taken from any more.
    fn add(&mut self, new: Downloaded) {
        for earlier in &mut self.snapshots {
            earlier.shards = earlier.shards - new.shards;
        }
        self.snapshots.push(new);
        for unused in self.snapshots.extract_if(.., |it| it.shards.is_empty()) {
            self.directory.remove(&unused.name);
        }
    }

    fn describe_missing(&self, failures: &BTreeSet<String>) -> String {
        let failures = failures.iter().map(String::as_str).collect::<Vec<_>>().join("; ");
        if !self.is_cluster {
            return format!("no snapshot has arrived: {failures}");
        }
        format!(
            "{} of {SHARD_COUNT} shards have no primary that sends them (see `ringlane cluster status`){}{failures}",
            self.missing().len(),
            if failures.is_empty() { "" } else { ": " }
        )
    }
}

impl Visit {
    fn failed(failure: String) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }
}
