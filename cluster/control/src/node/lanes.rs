//! Connects the control plane to this node's lanes. It gives them the shard table, leases and connections, and takes
//! their requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringlane_cluster_core::control::{ControlInput, ControlMessage};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::{Published, REPORTS_MAX, Report};
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, PROTOCOL_OLDEST, SettingsChange};
use ringlane_cluster_core::wire::bytes_of;
use ringlane_cluster_core::{Entry, Member};

use super::Node;
use super::status::main_port;
use crate::clock;
use crate::event::Event;
use crate::transport::{Shared, name};

/// How often a node reports to the leader.
pub const REPORT_MS: u64 = 250;

impl Node {
    /// Gives lanes the table if it has changed.
    pub fn publish(&mut self) {
        let version = self.version_base.saturating_add(self.control.read().0);
        if version > self.version {
            self.version = version;
            self.learn_access();
            let (me, table) = (self.record.identity, self.control.table().clone());
            let cluster_id = self.data_generation.as_ref().map_or_default(bytes_of);
            self.lanes.publish(Arc::new(Published { version, me, table, cluster_id }));
        }
    }

    pub async fn hear_lanes(&mut self) {
        self.control.set_loading(self.lanes.loading());
        if self.lanes.resigns() {
            self.step(ControlInput::Resign).await;
        }
        let adopted = self.lanes.adopted().and_then(|it| it.checked_sub(self.version_base));
        if let Some(index) = adopted {
            self.step(ControlInput::Lanes(LogIndex(index))).await;
        }
        for report in self.lanes.reports().into_iter().take(REPORTS_MAX) {
            match report {
                Report::Ask(change) => {
                    self.step(ControlInput::Lane(ControlMessage::Ask(change))).await;
                }
                Report::Told { shard, member, epoch, last } => {
                    let told = ControlMessage::Told { shard, member, epoch, last };
                    self.step(ControlInput::Lane(told)).await;
                }
                Report::Inventory { member, inventory } => {
                    self.control.note_inventory(member, *inventory);
                }
                Report::Propose(change) => self.step(ControlInput::Propose(change)).await,
                Report::Relay { lane, to } => self.dialer.open_relay(lane, to),
                Report::Connect { lane, to, carries } => {
                    let Identity { node, start } = self.record.identity;
                    self.dialer.connect(Member { node, start, lane }, to, carries);
                }
            }
        }
        if let Some(until) = self.control.writes_until().filter(|_| !self.is_founding()) {
            self.lanes.allow_writes(until);
        }
    }

    /// Tells the leader how this node is. The first report does not wait until one `is_due`.
    pub async fn report(&mut self, is_due: bool) {
        let now = clock::now();
        if !(is_due || now.since(self.reported_at) >= REPORT_MS) || !self.control.may_write(now) {
            return;
        }
        self.reported_at = now;
        self.adopt_layout();
        self.compare_configuration();
        self.check_node_password();
        self.close_plain_links();
        // This repeats a write that has failed.
        self.learn_access();
        let (usage, table) = (self.lanes.usage(), self.control.table());
        self.event_log.look_at_links(&usage.unreached, table);
        self.event_log.look_at_replicas(&self.control);
        self.event_log.look_at_recovery(&self.control);
        self.event_log.look_at_slow_nodes(&self.control);
        if table.settings().is_some() {
            let report = self.control.usage_report(usage, self.lanes.take_traffic(), now);
            self.step(ControlInput::Lane(report)).await;
        }
        self.step(ControlInput::Lane(ControlMessage::Behind(self.lanes.behind()))).await;
        self.control.note_waits(&self.lanes.waits(), now);
        self.lanes.set_slow_ms(self.control.slow_ms(now));
        self.raise_protocol().await;
    }

    /// As the Raft leader, raises the cluster's protocol to the newest one that all nodes offer.
    async fn raise_protocol(&mut self) {
        let mut newer = self.control.table().protocol() + 1..=PROTOCOL_NEWEST;
        if self.control.grants().is_some()
            && let Some(protocol) = newer.rfind(|it| self.old_nodes(*it).is_empty())
        {
            let hash_seed = self.options.hash_seed;
            let entry = Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed });
            if let Some(proposal) = self.propose(entry).await {
                tokio::spawn(proposal.result());
            }
        }
    }

    /// The nodes that keep the cluster below this protocol, by their addresses where those are known.
    pub fn old_nodes(&self, protocol: u16) -> Vec<String> {
        let table = self.control.table();
        // A node without the oldest protocol is refused, so nothing waits for its offer.
        if protocol <= PROTOCOL_OLDEST || table.speaks(protocol) {
            return Vec::new();
        }
        let old = self.shared.caller.offers().old_nodes(protocol, table, self.me(), clock::now());
        old.into_iter().map(|node| table.node(node).map_or_else(|| name(node), main_port)).collect()
    }
}

/// Returns a function that wakes the thread. Repeated calls before it wakes count as one.
pub fn bell(shared: &Arc<Shared>, rung: &Arc<AtomicBool>) -> Arc<dyn Fn() + Send + Sync> {
    let (events, rung) = (shared.events.clone(), Arc::clone(rung));
    Arc::new(move || {
        // If the queue is full, the thread is awake anyway, and it polls the lanes at the next tick.
        if !rung.swap(true, Ordering::AcqRel) && events.try_send(Event::Bell).is_err() {
            rung.store(false, Ordering::Release);
        }
    })
}
