//! Finds this node's cluster. The node asks every address in `--join` until it can join or bootstrap one. Later,
//! whenever it has no contact with a Raft leader, it asks the nodes that it knows for the leader's address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::bootstrap::{
    Bootstrap, BootstrapInput, BootstrapOutput, ClusterId, Known,
};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::Node;
use super::status::broken_link;
use crate::disk::NodeRecord;
use crate::event::Event;
use crate::transport::{
    Answer, Leader, Purpose, Refusal, Request, Shared, TransportError, Welcome, fill_randomly,
    host_and_port,
};
use crate::{JOIN_MAX, Options, StartError, clock};

/// How often the names are looked up during a search.
const LOOKUP_MS: u64 = 1000;
const LOOKUP_MAX: Duration = Duration::from_secs(5);

/// How often other nodes are asked for the Raft leader, how many of them, and how long they have to reply.
const SEEK_MS: u64 = 500;
const SEEK_MAX: usize = 16;
const ASK_MAX: Duration = Duration::from_secs(1);

/// The link to the Raft leader counts as broken once only other nodes have heard from it for this long, without a pause of
/// more than `REPORT_GAP_MS_MAX` between their reports.
const UNANSWERED_MS_MAX: u64 = 5000;
const REPORT_GAP_MS_MAX: u64 = 4 * SEEK_MS;

/// How long a restarted node looks for another node with a copy of its directory. Its own node port answers only after
/// the search, so the search usually takes all of this time.
const TWIN_MAX: Duration = Duration::from_millis(250);

/// The maximum number of addresses that the names in `--join` resolve to.
const ADDRESSES_MAX: usize = 1024;

pub struct Joining {
    bootstrap: Bootstrap,
    /// The node ports of the hosts in `--join`.
    names: Vec<String>,
    addresses: BTreeSet<String>,
    /// The questions that are under way, by address.
    asking: BTreeMap<String, JoinHandle<()>>,
    /// When they were last looked up, and whether that is still going on.
    looked_up_at: Option<Millis>,
    looks_up: bool,
    sought_at: Option<Millis>,
    /// The Raft leader, as other nodes report it.
    leader: Option<NodeId>,
    /// The first and the last of the recent reports of that leader, during which it has not answered itself.
    unanswered: Option<(Millis, Millis)>,
}

impl Joining {
    pub fn new(names: Vec<String>, me: NodeId) -> Self {
        Self {
            bootstrap: Bootstrap::new(me),
            names,
            addresses: BTreeSet::new(),
            asking: BTreeMap::new(),
            looked_up_at: None,
            looks_up: false,
            sought_at: None,
            leader: None,
            unanswered: None,
        }
    }

    /// The number of nodes for which this one has bootstrapped the cluster, or 0.
    pub fn founders(&self) -> usize {
        self.bootstrap.founders()
    }

    /// The number of addresses that `--join` resolves to.
    pub fn address_count(&self) -> usize {
        self.addresses.len()
    }

    /// The donors that wait for a bootstrap, with the addresses of their node ports.
    pub fn suppliers(&self) -> BTreeMap<NodeId, &str> {
        self.bootstrap.alone(clock::now()).filter(|(node, _)| node.is_donor()).collect()
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Asks an address a question, unless it has yet to answer the last one. Each costs both nodes a TLS handshake, so
    /// slow nodes must not get more and more of them.
    fn ask(&mut self, address: String, question: impl Future + Send + 'static) {
        self.asking.retain(|_, task| !task.is_finished());
        self.asking.entry(address).or_insert_with(|| tokio::spawn(async { drop(question.await) }));
    }

    /// Notes that a node has named the Raft leader. Returns for how many milliseconds only others have heard from that.
    fn note_leader(&mut self, leader: NodeId, named_by: NodeId, now: Millis) -> u64 {
        let goes_on = self.leader.replace(leader) == Some(leader) && named_by != leader;
        let recent =
            self.unanswered.filter(|(_, last)| goes_on && now.since(*last) <= REPORT_GAP_MS_MAX);
        let first = recent.map_or(now, |(first, _)| first);
        self.unanswered = Some((first, now));
        now.since(first)
    }
}

/// The node ports of the hosts in `--join`. Each is as far above its main port as this node's.
pub fn names(options: &Options) -> Result<Vec<String>, StartError> {
    let count = options.join.len();
    if count == 0 {
        return Err(StartError::JoinEmpty);
    }
    if count > JOIN_MAX {
        return Err(StartError::JoinCount(count));
    }
    let port = options.address.main_port();
    let above = i32::from(options.address.node_port) - i32::from(port);
    let name = |text: &String| {
        let (host, port) = split(text, port).ok_or_else(|| StartError::Join(text.clone()))?;
        let node_port = u16::try_from(i32::from(port) + above);
        let node_port = node_port.map_err(|_| StartError::JoinPort(text.clone()))?;
        Ok(host_and_port(host, node_port))
    };
    options.join.iter().map(name).collect()
}

/// Takes `host`, `host:port`, `[address]` and `[address]:port` apart.
fn split(text: &str, default: u16) -> Option<(&str, u16)> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        // More than one colon: an address without a port.
        None if text.matches(':').count() > 1 => (text, ""),
        None => text.split_at(text.find(':').unwrap_or(text.len())),
    };
    let port = match rest {
        "" | ":" => default,
        _ => rest.strip_prefix(':')?.parse().ok().filter(|port| *port > 0)?,
    };
    is_host(host).then_some((host, port))
}

/// Whether this is an IP address or a name that could ever resolve (RFC 1123). Names of containers may have underscores.
fn is_host(host: &str) -> bool {
    const LABEL_BYTES_MAX: usize = 63;
    const NAME_BYTES_MAX: usize = 253;
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if let Some((address, interface)) = host.split_once('%') {
        return address.parse::<Ipv6Addr>().is_ok() && interface.split('.').all(is_label);
    }
    let name = host.strip_suffix('.').unwrap_or(host);
    // The id of a container may consist of digits, but is too long for a port or a part of an address.
    let is_numeric = name.split('.').all(|label| label.parse::<u16>().is_ok());
    host.parse::<IpAddr>().is_ok()
        || (name.len() <= NAME_BYTES_MAX && !is_numeric && name.split('.').all(is_label))
}

/// Resolves the names. A name that does not resolve causes a warning and is returned as it is, so that the bootstrap
/// waits for it.
async fn look_up_all(shared: &Arc<Shared>, names: Vec<String>) -> BTreeSet<String> {
    let mut searches = JoinSet::new();
    for name in names {
        let shared = Arc::clone(shared);
        searches.spawn(async move {
            let found = match timeout(LOOKUP_MAX, shared.caller.resolver.look_up(&name)).await {
                Ok(found) => found.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no answer within {} s", LOOKUP_MAX.as_secs())),
            };
            let found = found.unwrap_or_else(|error| {
                let host = name.rsplit_once(':').map_or(&*name, |(host, _)| host);
                shared.warnings.raise(&format!(
                    "cannot resolve {host} in --join: {error}. Check the name; this node keeps \
                     trying, and uses the other names meanwhile"
                ));
                Vec::new()
            });
            // A host with addresses of both kinds is one host.
            let has_v4 = found.iter().any(SocketAddr::is_ipv4);
            let wanted = found.iter().filter(|address| address.is_ipv4() == has_v4);
            let wanted: Vec<String> = wanted.map(ToString::to_string).collect();
            if wanted.is_empty() { vec![name] } else { wanted }
        });
    }
    let addresses = searches.join_all().await.into_iter().flatten();
    addresses.take(ADDRESSES_MAX).collect()
}

/// Asks an address which cluster it knows. Returns whether its password or its certificates keep this node out.
async fn ask_for_cluster(shared: Arc<Shared>, address: String, request: Request) -> bool {
    let asked_at = clock::now();
    let introduction = shared.introduction(Purpose::Ask);
    match shared.caller.ask(&address, &introduction, &request, ASK_MAX).await {
        Ok((_, Answer::Known(known))) => {
            // The node may be shutting down.
            let _ = shared.events.send(Event::Heard { address, asked_at, known }).await;
            false
        }
        Ok(_) => false,
        Err(error) => {
            complain(&shared, &address, &error);
            error.is_about_credentials()
        }
    }
}

impl Node {
    /// The address of a running node with this node's id. One of their directories is then a copy of the other.
    pub async fn find_twin(&self) -> Option<String> {
        let me = self.record.identity;
        let search = async {
            let mut asked = JoinSet::new();
            for address in look_up_all(&self.shared, self.joining.names.clone()).await {
                let shared = Arc::clone(&self.shared);
                asked.spawn(async move {
                    let introduction = shared.introduction(Purpose::Ask);
                    let (_, met) = shared.caller.connect(&address, &introduction).await.ok()?;
                    let is_twin = met.identity.node == me.node && met.identity.start != me.start;
                    is_twin.then_some(address)
                });
            }
            while let Some(met) = asked.join_next().await {
                if let Ok(Some(address)) = met {
                    return Some(address);
                }
            }
            None
        };
        timeout(TWIN_MAX, search).await.ok().flatten()
    }

    /// Continues the search for a cluster or for its Raft leader.
    pub async fn join(&mut self) -> Result<(), String> {
        let (now, joining) = (clock::now(), &mut self.joining);
        let knows_leader = self.generation.is_some() && self.election.hears_leader(now);
        // Ask at least once after a start, because the directory may belong to another cluster than `--join` does.
        if knows_leader && joining.sought_at.is_some() {
            joining.leader = None;
            return Ok(());
        }
        let is_due = |at: Option<Millis>, ms: u64| at.is_none_or(|at| now.since(at) >= ms);
        if !joining.looks_up && is_due(joining.looked_up_at, LOOKUP_MS) {
            (joining.looks_up, joining.looked_up_at) = (true, Some(now));
            let (names, shared) = (joining.names.clone(), Arc::clone(&self.shared));
            tokio::spawn(async move {
                let addresses = look_up_all(&shared, names).await;
                let _ = shared.events.send(Event::Addresses(addresses)).await;
            });
        }
        if self.generation.is_none() {
            return self.step_bootstrap(BootstrapInput::Tick).await;
        }
        if !joining.addresses.is_empty() && is_due(joining.sought_at, SEEK_MS) {
            joining.sought_at = Some(now);
            self.seek();
        }
        Ok(())
    }

    pub fn take_addresses(&mut self, addresses: BTreeSet<String>) {
        self.joining.looks_up = false;
        self.joining.addresses.clone_from(&addresses);
        let input = BootstrapInput::Addresses { names: self.joining.names.len(), addresses };
        self.joining.bootstrap.step(input, clock::now(), &mut Vec::new());
    }

    /// Answers a node that looks for a cluster.
    pub fn answer_seeker(&mut self, from: NodeId, wants_promise: bool) -> Answer {
        if let Some(cluster) = self.record.cluster.filter(|_| !self.is_founding()) {
            return Answer::Known(Known::Cluster(cluster));
        }
        let (question, mut out) = (BootstrapInput::Question { from, wants_promise }, Vec::new());
        self.joining.bootstrap.step(question, clock::now(), &mut out);
        let Some(BootstrapOutput::Answer { known, .. }) = out.pop() else { return Answer::Cannot };
        Answer::Known(known)
    }

    /// What an address answered.
    pub async fn heard_of_cluster(
        &mut self,
        address: String,
        asked_at: Millis,
        known: Known,
    ) -> Result<(), String> {
        if self.generation.is_some() {
            return Ok(());
        }
        self.step_bootstrap(BootstrapInput::Answer { address, asked_at, known }).await
    }

    /// Tells the bootstrap to try again later.
    pub fn bootstrap_failed(&mut self) {
        self.joining.bootstrap.step(BootstrapInput::Failed, clock::now(), &mut Vec::new());
    }

    /// Passes an input to the bootstrap and carries out its outputs.
    pub async fn step_bootstrap(&mut self, input: BootstrapInput) -> Result<(), String> {
        let mut out = Vec::new();
        self.joining.bootstrap.step(input, clock::now(), &mut out);
        for output in out {
            let line = match output {
                BootstrapOutput::Ask { address, wants_promise } => {
                    let request = Request::Known { from: self.me(), wants_promise };
                    let question =
                        ask_for_cluster(Arc::clone(&self.shared), address.clone(), request);
                    self.joining.ask(address, question);
                    continue;
                }
                BootstrapOutput::Answer { .. } => continue, // `answer_seeker` gives these.
                BootstrapOutput::Join { cluster, .. } => {
                    if !self.give_up_adoption() {
                        continue;
                    }
                    return self.join_cluster(cluster, false).await;
                }
                BootstrapOutput::CreateCluster if self.bootstrap_obstacle().is_some() => {
                    self.bootstrap_failed();
                    continue;
                }
                BootstrapOutput::CreateCluster => {
                    if let Err(error) = self.mark_founding() {
                        self.bootstrap_failed();
                        self.shared.warnings.raise(&error.to_string());
                        continue;
                    }
                    let mut drawn = [0; 16];
                    fill_randomly(&mut drawn).map_err(|error| error.to_string())?;
                    let drawn = u128::from_le_bytes(drawn);
                    let (cluster, drawn) = ((drawn >> 64) as u64, drawn as u64);
                    let cluster = ClusterId { cluster, generation: 0, drawn };
                    return self.join_cluster(cluster, true).await;
                }
                BootstrapOutput::Missing(missing) => format!(
                    "waiting for {}: the cluster is bootstrapped once all nodes in --join are \
                     reachable. Start them, or run `ringlane cluster found` to bootstrap without \
                     them",
                    missing.join(", ")
                ),
                BootstrapOutput::TwoClusters(one, other) => format!(
                    "--join names nodes of two clusters, {:016x} and {:016x}, so this node joins \
                     neither: correct --join",
                    one.cluster, other.cluster
                ),
                BootstrapOutput::TooFewAddresses(count) => format!(
                    "the only name in --join resolves to too few addresses ({count}): make it \
                     resolve to at least three, list each host, or run `ringlane cluster found`"
                ),
            };
            self.shared.warnings.raise(&line);
        }
        Ok(())
    }

    /// `is_founder` means that this node bootstraps the cluster.
    async fn join_cluster(&mut self, cluster: ClusterId, is_founder: bool) -> Result<(), String> {
        let record = NodeRecord { is_founder, ..self.record };
        self.enter(cluster, record).await.map_err(|error| error.to_string())
    }

    /// Asks every current address of `--join` which cluster it knows. Returns whether any keeps this node out.
    pub fn ask_all_for_cluster(&self) -> impl Future<Output = bool> + use<> {
        let (shared, names) = (Arc::clone(&self.shared), self.joining.names.clone());
        let request = Request::Known { from: self.me(), wants_promise: false };
        async move {
            let addresses = look_up_all(&shared, names).await.into_iter();
            let ask = |address| ask_for_cluster(Arc::clone(&shared), address, request.clone());
            addresses.map(ask).collect::<JoinSet<_>>().join_all().await.contains(&true)
        }
    }

    /// Asks a random sample of the known addresses for the Raft leader.
    fn seek(&mut self) {
        let Some(mine) = self.record.cluster else { return };
        let mut addresses = self.joining.addresses.clone();
        addresses.extend(self.links.addresses());
        let mut addresses: Vec<String> = addresses.into_iter().collect();
        fastrand::shuffle(&mut addresses);
        for address in addresses.into_iter().take(SEEK_MAX) {
            let shared = Arc::clone(&self.shared);
            self.joining.ask(address.clone(), async move {
                let introduction = shared.introduction(Purpose::Ask);
                let asked =
                    shared.caller.ask(&address, &introduction, &Request::FindLeader, ASK_MAX);
                let event = match asked.await {
                    Ok((Welcome { identity, cluster: Some(theirs) }, Answer::Leader(leader))) => {
                        if theirs == mine {
                            Event::Met { node: identity.node, address, leader }
                        } else if theirs.cluster == mine.cluster {
                            Event::OtherGeneration(theirs)
                        } else {
                            let error = TransportError::Refused(Refusal::OtherCluster(theirs));
                            return complain(&shared, &address, &error);
                        }
                    }
                    Ok(_) => return,
                    Err(error) => return complain(&shared, &address, &error),
                };
                let _ = shared.events.send(event).await;
            });
        }
    }

    /// Records a node's address and the Raft leader that it reports.
    pub fn met_node(&mut self, node: NodeId, address: String, leader: Option<Leader>) {
        if node != self.me() {
            self.links.know(node, address);
        }
        let Some(leader) = leader.filter(|leader| leader.node != self.me()) else { return };
        if self.links.address_of(leader.node).is_none() {
            self.links.know(leader.node, leader.address);
        }
        // The leader takes this node for dead, so only this node can name the link.
        let (unanswered_ms, table) =
            (self.joining.note_leader(leader.node, node, clock::now()), self.control.table());
        if unanswered_ms >= table.failure_timeout().stretch(UNANSWERED_MS_MAX)
            && !self.hears_leader()
        {
            self.shared.warnings.raise(&broken_link((self.me(), leader.node), table));
        }
    }
}

/// Warns of errors that need action. `Bootstrap` reports the nodes that are merely unreachable.
fn complain(shared: &Shared, address: &str, error: &TransportError) {
    if error.lasts() {
        shared.warnings.raise(&format!("cannot connect to {address}: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_taken_apart() {
        for (text, found) in [
            ("cache1", Some(("cache1", 6379))),
            ("cache1:7000", Some(("cache1", 7000))),
            ("10.0.0.1:7000", Some(("10.0.0.1", 7000))),
            ("::1", Some(("::1", 6379))),
            ("[::1]", Some(("::1", 6379))),
            ("[::1]:7000", Some(("::1", 7000))),
            ("[fe80::1%eth0]:7000", Some(("fe80::1%eth0", 7000))),
            ("app_cache-1.svc.", Some(("app_cache-1.svc.", 6379))),
            ("123456789012", Some(("123456789012", 6379))),
            ("redis://cache1:7000", None),
            ("cache1:7000:7001", None),
            ("cache1;cache2", None),
            ("user@cache1", None),
            ("${HOST}", None),
            ("cache1..svc", None),
            ("-cache1", None),
            ("cache1:0", None),
            ("10.0.0.256", None),
            ("10.0.0", None),
            ("7000", None),
            (":::", None),
            ("::1]", None),
            (&"a".repeat(64), None),
            (&"a.".repeat(128), None),
            ("[::1]7000", None),
            ("cache1:x", None),
            (":7000", None),
            ("", None),
        ] {
            assert_eq!(split(text, 6379), found, "{text}");
        }
    }
}
