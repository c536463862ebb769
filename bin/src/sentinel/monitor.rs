//! Builds the view of a cluster node from its table and from the other nodes' answers to probes. It has no socket or
//! clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ringlane_cluster_control::{Endpoint, Referral};
use ringlane_serve::metrics::report::Changes;

use super::view::{Contact, Instance, Place, Primary, Replica, View};

/// This node's ports.
#[derive(Clone, Copy)]
pub struct Ports {
    /// The server has only TLS ports, so the Sentinel port speaks TLS and names those.
    pub is_tls: bool,
    pub has_role_port: bool,
    /// The distance from the main port to the Sentinel port, modulo 65536.
    pub sentinel_offset: u16,
}

/// What is known of one start of a node.
#[derive(Clone, Copy)]
struct Health {
    /// When the latest finished probe began.
    probed_at: Option<Instant>,
    answered_at: Instant,
    disconnected_since: Option<Instant>,
    leaderless_since: Option<Instant>,
}

pub struct Monitor {
    ports: Ports,
    referral: Referral,
    /// By the ids of the table's nodes, including this one.
    health: BTreeMap<String, Health>,
    changes: Changes,
    stopping_since: Option<Instant>,
    /// When this node last had a lease, or saw that no other could have one.
    informed_at: Instant,
    view: View,
}

impl Health {
    fn new(now: Instant) -> Self {
        Self { probed_at: None, answered_at: now, disconnected_since: None, leaderless_since: None }
    }

    fn note(&mut self, hears_leader: Option<bool>, began_at: Instant, now: Instant) {
        self.probed_at = Some(began_at);
        if let Some(hears) = hears_leader {
            (self.answered_at, self.disconnected_since) = (now, None);
            self.leaderless_since = (!hears).then(|| self.leaderless_since.unwrap_or(now));
        } else {
            self.disconnected_since.get_or_insert(now);
        }
    }
}

impl Monitor {
    pub fn new(ports: Ports, now: Instant) -> Self {
        Self {
            ports,
            referral: Referral::default(),
            health: BTreeMap::new(),
            changes: Changes::default(),
            stopping_since: None,
            informed_at: now,
            view: View::empty(now),
        }
    }

    /// The table as of the last `look`.
    pub fn referral(&self) -> &Referral {
        &self.referral
    }

    pub fn failure_timeout(&self) -> Duration {
        Duration::from_millis(self.referral.failure_timeout.lease_ms())
    }

    /// Records the result of a probe: whether the node hears a Raft leader, or `None` if it has not answered.
    pub fn note_probe(&mut self, id: &str, hears: Option<bool>, began_at: Instant, now: Instant) {
        if let Some(health) = self.health.get_mut(id) {
            health.note(hears, began_at, now);
        }
    }

    /// Whether each other node is disconnected, or has answered a probe that began after this time.
    pub fn has_probed_since(&self, time: Instant) -> bool {
        let mut others = self.referral.others().filter_map(|node| self.health.get(&node.id));
        others.all(|it| it.disconnected_since.is_some() || it.probed_at >= Some(time))
    }

    /// Records how far this node and its replicas have got.
    pub fn note_changes(&mut self, changes: Changes) {
        self.changes = changes;
    }

    /// Records that this node has begun to shut down.
    pub fn note_stopping(&mut self, now: Instant) {
        self.stopping_since.get_or_insert(now);
    }

    /// Takes the current table, and returns the new view. `reads_when_down` is `cluster-allow-reads-when-down`.
    pub fn look(&mut self, referral: Referral, reads_when_down: bool, now: Instant) -> &View {
        let known = |node: &Endpoint| self.health.get(&node.id).copied();
        let health = |node: &Endpoint| (node.id.clone(), known(node).unwrap_or(Health::new(now)));
        self.health = referral.nodes.iter().map(health).collect();
        if let Some(own) = self.health.get_mut(&referral.own_id) {
            own.note(Some(referral.has_lease), now, now);
        }
        self.referral = referral;
        self.view.at = now;
        if self.referral.has_lease || self.is_electing() {
            self.informed_at = now;
        }
        let peers = self.peers();
        let primary = self.primary(&peers);
        let Referral { own_id, epoch, .. } = &self.referral;
        self.view = View {
            at: now,
            own_id: if own_id.is_empty() { &self.view.own_id } else { own_id }.clone(),
            contact: self.contact(),
            epoch: *epoch,
            failure_timeout: self.failure_timeout(),
            replicas: self.replicas(primary.as_ref(), reads_when_down),
            sentinels: self.list_others(|node| self.sentinel_port(node)),
            primary,
            peers,
        };
        &self.view
    }

    fn contact(&self) -> Contact {
        if self.referral.has_lease {
            Contact::Leased
        } else if !self.health.contains_key(&self.referral.own_id)
            || self.informed_at + self.failure_timeout() <= self.view.at
        {
            Contact::CutOff
        } else {
            Contact::Lost
        }
    }

    /// Whether the other nodes report that they have no Raft leader either. One may be missing, because it cannot elect one
    /// alone. This node will then hear the outcome of the election, however long that takes.
    fn is_electing(&self) -> bool {
        let others = self.referral.others().map(|node| &self.health[&node.id]);
        let is_waiting =
            |it: &&Health| it.disconnected_since.is_none() && it.leaderless_since.is_some();
        let waiting = others.clone().filter(is_waiting).count();
        waiting > 0 && others.count() <= waiting + 1
    }

    /// When a node had been without a Raft leader for longer than an election takes.
    fn cut_off(&self, health: &Health) -> Option<Instant> {
        Some(health.leaderless_since? + self.failure_timeout()).filter(|it| *it <= self.view.at)
    }

    /// As Sentinel does, a node names the old primary until there is a new one.
    fn primary(&self, peers: &BTreeMap<Place, Instance>) -> Option<Primary> {
        let (before, now) = (self.view.primary.as_ref(), self.view.at);
        if !self.referral.has_lease {
            return before.cloned();
        }
        let Some(instance) = self.successor(peers).or_else(|| {
            let node = self.referral.node(self.referral.primary_id.as_ref()?)?;
            let main_port = node.address.port_for(self.ports.is_tls);
            Some(self.instance(node, self.role_port(node).unwrap_or(main_port), false))
        }) else {
            let mut deposed = before?.clone();
            deposed.deposed_at.get_or_insert(now);
            deposed.instance.down_since.get_or_insert(now);
            deposed.instance.is_disconnected = self.is_disconnected(&deposed.instance.id);
            return Some(deposed);
        };
        let has_failed =
            |it: &Primary| it.deposed_at.is_some() || self.is_disconnected(&it.instance.id);
        let (named_at, follows_failure) = match before {
            Some(it) if it.instance.place == instance.place => (it.named_at, it.follows_failure),
            Some(_) | None => (now, before.is_some_and(has_failed)),
        };
        Some(Primary { instance, named_at, deposed_at: None, follows_failure })
    }

    /// The peer to which a stopping node sends its clients. Each node chooses the next one, which spreads them.
    fn successor(&self, peers: &BTreeMap<Place, Instance>) -> Option<Instance> {
        self.stopping_since?;
        let running = peers.values().filter(|it| it.is_up());
        running.min_by_key(|it| (it.id < self.referral.own_id, &it.id)).cloned()
    }

    fn is_disconnected(&self, id: &str) -> bool {
        self.health.get(id).is_none_or(|it| it.disconnected_since.is_some())
    }

    /// A node without a role port is left out, because its main port would claim to be a second primary.
    fn replicas(
        &self,
        primary: Option<&Primary>,
        reads_when_down: bool,
    ) -> BTreeMap<Place, Replica> {
        let Some(Primary { instance: primary, .. }) = primary else { return BTreeMap::new() };
        let replica = |node: &Endpoint| {
            let mut instance = self.instance(node, self.role_port(node)?, reads_when_down);
            if !node.is_in_sync {
                // Most clients ignore `master-link-status`.
                let before = self.view.replicas.get(&instance.place);
                let since = before.and_then(|it| it.instance.down_since);
                instance.down_since = since.or(Some(self.view.at));
            } else if node.id == self.referral.own_id {
                instance.down_since = instance.down_since.or(self.stopping_since);
            }
            let is_up = instance.is_up();
            Some(Replica {
                is_linked: is_up && self.referral.has_lease && primary.is_up(),
                is_promotable: is_up && !node.leaves,
                offset: if is_up { self.offset_of(node) } else { 0 },
                instance,
            })
        };
        let nodes = self.referral.nodes.iter().filter(|it| it.is_replica && it.id != primary.id);
        let replicas = nodes.filter_map(replica).filter(|it| it.instance.place != primary.place);
        by_place(replicas, |it| &it.instance)
    }

    /// Only the primary knows what each replica lacks. Another replica gives its own offset, and a spare 0.
    fn offset_of(&self, node: &Endpoint) -> u64 {
        self.changes.behind(self.changes.stream.unwrap_or(0), node.identity.node)
    }

    fn peers(&self) -> BTreeMap<Place, Instance> {
        let is_peer =
            |node: &Endpoint| !self.referral.is_single && self.sentinel_port(node).is_some();
        self.list_others(|node| is_peer(node).then(|| node.address.port_for(self.ports.is_tls)))
    }

    /// The other nodes that have a certain port.
    fn list_others(&self, port_of: impl Fn(&Endpoint) -> Option<u16>) -> BTreeMap<Place, Instance> {
        let own = self.referral.node(&self.referral.own_id).map(|it| &it.address);
        let is_elsewhere = |node: &&Endpoint| {
            let address = &node.address;
            own.is_none_or(|own| (&own.host, own.node_port) != (&address.host, address.node_port))
        };
        let nodes = self.referral.others().filter(is_elsewhere);
        by_place(nodes.filter_map(|node| Some(self.instance(node, port_of(node)?, false))), |it| it)
    }

    /// With `serves_alone`, it counts as up without a Raft leader.
    fn instance(&self, node: &Endpoint, port: u16, serves_alone: bool) -> Instance {
        let health = &self.health[&node.id];
        let cut_off = self.cut_off(health).filter(|_| !serves_alone);
        Instance {
            id: node.id.clone(),
            place: Place { host: node.address.host.clone(), port },
            answered_at: health.answered_at,
            down_since: health.disconnected_since.or(cut_off),
            is_disconnected: health.disconnected_since.is_some(),
        }
    }

    /// A node's role port, if this node names role ports and its clients can use that one.
    fn role_port(&self, Endpoint { address, .. }: &Endpoint) -> Option<u16> {
        let Ports { is_tls, has_role_port, .. } = self.ports;
        let is_usable = has_role_port && self.referral.is_single && is_tls == (address.port == 0);
        Some(address.failover_ports.role).filter(|port| is_usable && *port > 0)
    }

    fn sentinel_port(&self, Endpoint { address, .. }: &Endpoint) -> Option<u16> {
        if self.referral.has_failover_ports {
            Some(address.failover_ports.sentinel).filter(|port| *port > 0)
        } else {
            Some(address.main_port().wrapping_add(self.ports.sentinel_offset))
        }
    }
}

/// A node that has lost its directory is in the table twice with one address. The entry that is up counts.
fn by_place<T>(
    items: impl Iterator<Item = T>,
    instance: impl Fn(&T) -> &Instance,
) -> BTreeMap<Place, T> {
    let mut listed = BTreeMap::new();
    for item in items {
        let place = instance(&item).place.clone();
        if listed.get(&place).is_none_or(|other| !instance(other).is_up()) {
            listed.insert(place, item);
        }
    }
    listed
}
