//! Defines the shard table, on which all nodes agree: the list of nodes and one row per shard. Applying the entries of
//! the Raft log in order gives every node the same table. An entry that is refused changes nothing, and returns the
//! reason.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::{ShardSet, Slot};

pub use crate::address::{Address, FailoverPorts, HOST_BYTES_MAX, TlsPart};
use crate::behind::{Behind, Reversions};
use crate::classes::ClassesChange;
use crate::hot_shards::{Shift, Shifts};
use crate::ids::{Member, NodeId, SHARD_COUNT, Shard, Start, Version};
use crate::layout::{self, Layout, LayoutChange, LayoutState, LayoutStep, STREAM_ROW};
use crate::losses::{Loss, Losses};
use crate::row::{Refusal, Row, RowContext, Step};
use crate::rules::{Rule, holds};
use crate::settings::{
    Copies, FailureTimeout, PROTOCOL_WITHOUT_SETTINGS, Setting, Settings, SettingsChange,
};
use crate::users::{ClusterUsers, UsersChange};
use crate::wire::{Malformed, Reader, Wire, choices, fields, write_list, write_short_length};
use crate::zones;

/// The maximum number of nodes, including removed ones that a row still names.
pub const NODES_MAX: usize = 1000;

/// The format version that entries and tables begin with. Those with settings have the second one.
pub const FORMAT_VERSION: u8 = 1;
const FORMAT_VERSION_WITH_SETTINGS: u8 = 2;
/// The format version of entries about the layout, and of tables to which one has been applied.
const FORMAT_VERSION_WITH_LAYOUT: u8 = 3;
/// The format version of entries with cache classes, and of tables to which one has been applied.
const FORMAT_VERSION_WITH_CLASSES: u8 = 4;
/// The format version of entries and tables that hold users or anything about TLS.
const FORMAT_VERSION_WITH_ACCESS: u8 = 5;
/// The format version of entries and tables that hold a zone or the setting `copies`.
const FORMAT_VERSION_WITH_ZONES: u8 = 6;
/// The format version of entries and tables that hold anything of protocol 4.
const FORMAT_VERSION_OF_PROTOCOL_4: u8 = 7;
/// The format version of entries and tables that hold anything of protocol 5.
const FORMAT_VERSION_OF_PROTOCOL_5: u8 = 8;
/// The format version of entries and tables that hold anything of protocol 6.
const FORMAT_VERSION_OF_PROTOCOL_6: u8 = 9;

/// A node's administrative state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It holds its share of the shards.
    Serves,
    /// Its shards are moving to other nodes.
    Drains,
    /// This start of the node is no longer part of the cluster.
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFacts {
    pub start: Start,
    pub lanes: u16,
    /// Its share of the data relative to the other nodes.
    pub weight: u64,
    pub standing: Standing,
    pub address: Address,
}

/// A change of one row, made for one version of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowChange {
    pub shard: Shard,
    pub version: Version,
    pub step: Step,
}

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A node has joined or restarted or, if its start is already known, its facts have changed.
    Node {
        node: NodeId,
        facts: NodeFacts,
    },
    /// Independent changes, at most one per shard.
    Rows(Vec<RowChange>),
    Settings(SettingsChange),
    Layout(LayoutChange),
    Classes(ClassesChange),
    Users(UsersChange),
    /// From now on, plain links between nodes are refused or, with `false`, allowed again.
    RequireTls(bool),
    /// Sets or removes the shifts of these shards.
    Shifts(Vec<(Shard, Option<Shift>)>),
    /// An operator has taken note of `Topology::lost_shards` and `Topology::reverted_shards`.
    ClearLostShards,
    /// Of the replicas whose primaries are on this node, just these are behind.
    Behind(NodeId, Behind),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    nodes: BTreeMap<NodeId, NodeFacts>,
    rows: Vec<Row>,
    /// None until the first `Upgrade` entry.
    settings: Option<Settings>,
    layout: LayoutState,
    /// The last change of the classes that was applied.
    classes: Option<ClassesChange>,
    users: ClusterUsers,
    requires_tls: bool,
    losses: Losses,
    shifts: Shifts,
    lost_shards: ShardSet,
    reversions: Reversions,
}

impl Default for Topology {
    fn default() -> Self {
        Self::with_shards(SHARD_COUNT)
    }
}

impl Topology {
    /// A table with only the first shards: simulations need no more of them.
    pub fn with_shards(count: usize) -> Self {
        let rows = vec![Row::default(); count.min(SHARD_COUNT)];
        Self {
            nodes: BTreeMap::new(),
            layout: LayoutState::new(rows.len()),
            rows,
            settings: None,
            classes: None,
            users: ClusterUsers::default(),
            requires_tls: false,
            losses: Losses::default(),
            shifts: Shifts::default(),
            lost_shards: ShardSet::default(),
            reversions: Reversions::default(),
        }
    }

    #[inline]
    pub fn layout(&self) -> &LayoutState {
        &self.layout
    }

    #[inline]
    pub fn is_single(&self) -> bool {
        self.layout.current() == Layout::Single
    }

    /// How many shards each row stands for.
    pub fn shards_per_row(&self) -> usize {
        if self.is_single() { self.layout.shards() } else { 1 }
    }

    /// Every shard with the row that covers it.
    pub fn shards(&self) -> impl Iterator<Item = (Shard, &Row)> {
        Shard::all().zip(self.rows.iter().cycle()).take(self.layout.shards())
    }

    /// Whether any shard has ever had a primary.
    pub fn has_begun(&self) -> bool {
        self.rows.iter().any(|row| !row.assignments.is_empty())
    }

    /// Whether a member of a row keeps the data that its node had under the previous layout.
    pub fn inherits(&self, shard: Shard, member: Member) -> bool {
        let assignment = self.row(shard).and_then(|row| row.assignment(member));
        assignment.is_some_and(|assignment| assignment.since == self.layout.since())
    }

    /// Whether the same nodes hold every shard, which a change to `single` requires.
    pub fn has_same_nodes_for_all_shards(&self) -> bool {
        layout::have_same_nodes(&self.rows, &|member| lanes_of(&self.nodes, member))
    }

    /// None until the first `Upgrade` entry.
    pub fn settings(&self) -> Option<&Settings> {
        self.settings.as_ref()
    }

    /// The newest protocol that every node understands. Nodes send and store only what it has.
    #[inline]
    pub fn protocol(&self) -> u16 {
        self.settings().map_or(PROTOCOL_WITHOUT_SETTINGS, |settings| settings.protocol)
    }

    /// Whether the cluster has reached this protocol.
    #[inline]
    pub fn speaks(&self, protocol: u16) -> bool {
        self.protocol() >= protocol
    }

    /// The version of the cache classes and their encoding. While the log has never held classes, the version is 0 and
    /// there are no bytes.
    pub fn classes(&self) -> (u64, &[u8]) {
        self.classes.as_ref().map_or((0, &[]), ClassesChange::outcome)
    }

    pub fn users(&self) -> &ClusterUsers {
        &self.users
    }

    /// It counts nothing before protocol 4.
    pub fn losses(&self) -> &Losses {
        &self.losses
    }

    /// The shards that have lost all their replicas and begun empty under protocol 5, until an operator clears them.
    pub fn lost_shards(&self) -> &ShardSet {
        &self.lost_shards
    }

    /// The shards in which a replica was promoted although it was behind, until an operator clears them.
    pub fn reverted_shards(&self) -> &ShardSet {
        self.reversions.reverted()
    }

    /// The replicas that are behind the primaries on this node.
    pub fn behind(&self, node: NodeId) -> Behind {
        self.reversions.behind().within(self.rows_with_primary_on(node))
    }

    /// Whether `Entry::Behind` with these would change the table.
    pub fn lacks_behind(&self, node: NodeId, behind: &Behind) -> bool {
        self.speaks(6)
            && !(behind.is_empty() && self.reversions.behind().is_empty())
            && self.behind(node) != behind.within(self.rows_with_primary_on(node))
    }

    fn rows_with_primary_on(&self, node: NodeId) -> ShardSet {
        let rows = self.rows().filter(|(_, row)| row.primary.is_some_and(|it| it.node == node));
        rows.map(|(shard, _)| shard).collect()
    }

    /// The setting `balance-load`.
    pub fn balances_load(&self) -> bool {
        self.settings().is_some_and(|settings| settings.balances_load == Some(true))
    }

    pub fn shifts(&self) -> &Shifts {
        &self.shifts
    }

    /// Whether all plain connections between nodes are closed and refused.
    pub fn requires_tls(&self) -> bool {
        self.requires_tls
    }

    /// Whether a plain link between these nodes must be closed, because a new one would be encrypted.
    pub fn must_encrypt(&self, one: NodeId, other: NodeId) -> bool {
        let offers = |node| self.node(node).is_some_and(|it| it.address.node_tls == Some(true));
        self.requires_tls || (offers(one) && offers(other))
    }

    /// The value that `requires_tls` should change to: true once all nodes offer TLS, and false once one declines it.
    pub fn next_tls_requirement(&self) -> Option<bool> {
        let members = self.nodes.values().filter(|facts| facts.standing != Standing::Removed);
        let mut offers = members.map(|facts| facts.address.node_tls).peekable();
        let is_due = if self.requires_tls {
            offers.any(|it| it == Some(false))
        } else {
            self.speaks(3) && offers.peek().is_some() && offers.all(|it| it == Some(true))
        };
        is_due.then_some(!self.requires_tls)
    }

    pub fn failure_timeout(&self) -> FailureTimeout {
        self.settings().map_or(FailureTimeout::DEFAULT, Settings::failure_timeout)
    }

    pub fn longest_lease(&self) -> FailureTimeout {
        self.settings().map_or(FailureTimeout::DEFAULT, Settings::longest_lease)
    }

    pub fn copies(&self) -> Copies {
        self.given_copies().unwrap_or_default()
    }

    fn given_copies(&self) -> Option<Copies> {
        self.settings()?.copies
    }

    pub fn zone_of(&self, node: NodeId) -> Option<&str> {
        self.node(node)?.address.zone.name()
    }

    /// The zones of the nodes that are neither drained nor removed.
    pub fn zones(&self) -> BTreeSet<&str> {
        let serving = self.nodes.values().filter(|facts| facts.standing == Standing::Serves);
        serving.filter_map(|facts| facts.address.zone.name()).collect()
    }

    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeFacts)> {
        self.nodes.iter().map(|(node, facts)| (*node, facts))
    }

    pub fn node(&self, node: NodeId) -> Option<&NodeFacts> {
        self.nodes.get(&node)
    }

    /// The facts that a node announces, with the standing and weight that were since decided for this start.
    #[must_use]
    pub fn with_decisions(&self, node: NodeId, announced: &NodeFacts) -> NodeFacts {
        match self.nodes.get(&node) {
            Some(known) if known.start == announced.start => {
                NodeFacts { standing: known.standing, weight: known.weight, ..announced.clone() }
            }
            Some(_) | None => announced.clone(),
        }
    }

    pub fn rows(&self) -> impl Iterator<Item = (Shard, &Row)> {
        Shard::all().zip(&self.rows)
    }

    pub fn row(&self, shard: Shard) -> Option<&Row> {
        self.rows.get(shard.index())
    }

    /// The row that covers a shard: its own in `spread`, and the only one in `single`.
    pub fn row_of(&self, shard: Shard) -> Option<&Row> {
        self.row(if self.is_single() { STREAM_ROW } else { shard })
    }

    /// A shard's primary, or `None` if it has none or the primary is certainly dead.
    pub fn primary(&self, shard: Shard) -> Option<Member> {
        let mut primary = self.row_of(shard)?.primary?;
        let lanes = lanes_of(&self.nodes, primary)?;
        if self.is_single() {
            primary.lane = self.layout.lane_of(primary, lanes, shard);
        }
        Some(primary)
    }

    /// The host and lane port of a slot's primary, for a plain or a TLS client.
    pub fn lane_address_for(&self, slot: Slot, is_tls: bool) -> Option<(&str, u16)> {
        let primary = self.primary(Shard::of(slot))?;
        let address = &self.node(primary.node)?.address;
        Some((&address.host, address.lane_port_for(primary.lane, is_tls)))
    }

    /// Whether a member is certainly dead, because its node has restarted or was removed. Being unreachable is not
    /// enough.
    pub fn is_gone(&self, member: Member) -> bool {
        is_gone(&self.nodes, member)
    }

    pub fn context_of(&self, row: &Row) -> RowContext {
        let members = row.assignments.iter().map(|assignment| assignment.member);
        RowContext {
            gone: members.filter(|member| self.is_gone(*member)).collect(),
            zone_guards: row
                .in_sync()
                .filter(|member| zones::is_zone_guard(self, row, *member))
                .collect(),
            copies: self.copies(),
        }
    }

    /// Whether a row had in-sync members and all are certainly dead, so that only journals can have its data. Protocol 2
    /// has no such state, because those shards begin empty at once.
    pub fn is_orphaned(&self, row: &Row) -> bool {
        self.speaks(3)
            && !row.assignments.is_empty()
            && row.in_sync().all(|member| self.is_gone(member))
    }

    /// Whether a node can stop without losing data or stalling writes. For each of its shards, the primary must be
    /// elsewhere, there must be `in_sync_min` replicas elsewhere (or one on each serving node if those are fewer),
    /// and its own replica must be out of sync unless it is still needed. A shard that no other node can take does not
    /// hold it up. The primary alone is enough for a replica that the Raft leader has released (`balance/restart.rs`).
    pub fn can_spare(&self, node: NodeId) -> bool {
        let takes = |(other, facts): &(NodeId, &NodeFacts)| {
            *other != node && facts.standing == Standing::Serves
        };
        let in_sync_min = self.copies().in_sync_min();
        let replicas = self.nodes().filter(takes).count().min(in_sync_min);
        let is_safe = |row: &Row| {
            let others = row.assignments.iter().filter(|assignment| {
                assignment.in_sync
                    && assignment.member.node != node
                    && !self.is_gone(assignment.member)
            });
            let elsewhere = others.clone().count();
            let is_waited_for =
                elsewhere >= in_sync_min && row.in_sync().any(|member| member.node == node);
            let is_released = self.may_restart_uncopied()
                && self.node(node).is_some_and(|facts| facts.standing == Standing::Serves)
                && row.assignments.iter().any(|it| it.member.node == node && it.leaves)
                && self.has_staying_primary(row, node);
            let is_dispensable = row.primary.is_some_and(|primary| primary.node != node)
                && (elsewhere >= replicas || is_released)
                && !is_waited_for;
            // A replica that is leaving cannot become the primary.
            let has_successor = others.clone().any(|assignment| !assignment.leaves);
            is_dispensable || (replicas == 0 && !has_successor)
        };
        let holds =
            |row: &Row| row.assignments.iter().any(|assignment| assignment.member.node == node);
        self.rows.iter().filter(|row| holds(row)).all(is_safe)
    }

    /// Whether `evict-on-shutdown no` applies to the cluster's layout and copies.
    pub(crate) fn may_restart_uncopied(&self) -> bool {
        !self.is_single() && self.copies().count() == 2
    }

    /// Whether a row has a live primary that is not leaving, on another node than this one.
    pub(crate) fn has_staying_primary(&self, row: &Row, except: NodeId) -> bool {
        let primary = row.primary.filter(|it| it.node != except && !self.is_gone(*it));
        primary.and_then(|it| row.assignment(it)).is_some_and(|it| !it.leaves)
    }

    /// The node of which this entry records a new start, if the table has an earlier one.
    pub fn restarted_by(&self, entry: &Entry) -> Option<NodeId> {
        let Entry::Node { node, facts } = entry else { return None };
        self.node(*node).filter(|known| known.start < facts.start).map(|_| *node)
    }

    /// Changes the table as the entry says. What is refused changes nothing, and is returned.
    pub fn apply(&mut self, entry: &Entry) -> Vec<(Option<Shard>, Refusal)> {
        match entry {
            Entry::Node { node, facts } => self
                .apply_node(*node, facts)
                .err()
                .map(|refusal| (None, refusal))
                .into_iter()
                .collect(),
            Entry::Rows(changes) => {
                let refused = |change: &RowChange| {
                    self.apply_row(change).err().map(|refusal| (Some(change.shard), refusal))
                };
                changes.iter().filter_map(refused).collect()
            }
            Entry::Layout(change) => {
                Vec::from_iter(self.apply_layout(*change).err().map(|it| (None, it)))
            }
            Entry::Classes(change) => {
                Vec::from_iter(self.apply_classes(change).err().map(|it| (None, it)))
            }
            Entry::Users(change) => {
                Vec::from_iter(self.apply_users(change).err().map(|it| (None, it)))
            }
            Entry::RequireTls(is_required) if self.next_tls_requirement() == Some(*is_required) => {
                self.requires_tls = *is_required;
                Vec::new()
            }
            Entry::RequireTls(_) => vec![(None, Refusal::Stale)],
            Entry::Shifts(shifts) => {
                let refused = |&(shard, shift): &(Shard, Option<Shift>)| {
                    self.apply_shift(shard, shift).err().map(|refusal| (Some(shard), refusal))
                };
                shifts.iter().filter_map(refused).collect()
            }
            Entry::ClearLostShards => {
                self.lost_shards = ShardSet::default();
                self.reversions.clear_reverted();
                Vec::new()
            }
            Entry::Behind(node, behind) if self.speaks(6) => {
                let known = behind.iter().filter(|(replica, _)| self.nodes.contains_key(replica));
                let known = known.collect();
                self.reversions.replace(self.rows_with_primary_on(*node), &known);
                Vec::new()
            }
            Entry::Behind(..) => vec![(None, Refusal::NotThere)],
            Entry::Settings(change) => {
                let refusal = Settings::apply(&mut self.settings, *change).err();
                refusal.map(|refusal| (None, refusal)).into_iter().collect()
            }
        }
    }

    fn apply_classes(&mut self, change: &ClassesChange) -> Result<(), Refusal> {
        if !self.speaks(3) {
            return Err(Refusal::NotThere);
        }
        if change.based_on() != self.classes().0 {
            return Err(Refusal::Stale);
        }
        self.classes = Some(change.clone());
        Ok(())
    }

    fn apply_users(&mut self, change: &UsersChange) -> Result<(), Refusal> {
        if !self.speaks(3) {
            return Err(Refusal::NotThere);
        }
        self.users = self.users.with(change)?;
        Ok(())
    }

    fn apply_layout(&mut self, change: LayoutChange) -> Result<(), Refusal> {
        if !self.speaks(3) {
            return Err(Refusal::NotThere);
        }
        let before = self.layout.current();
        self.layout.apply(change, &mut self.rows, &|member| lanes_of(&self.nodes, member))?;
        if self.layout.current() != before {
            self.reversions.replace(ShardSet::ALL, &Behind::default());
        }
        if self.is_single() {
            self.shifts = Shifts::default();
        }
        Ok(())
    }

    fn apply_shift(&mut self, shard: Shard, shift: Option<Shift>) -> Result<(), Refusal> {
        // The layout `single` has no other row than that of the first shard.
        if shard == Shard::FIRST || self.row(shard).is_none() {
            return Err(Refusal::NotThere);
        }
        if shift.is_some() && !self.balances_load() {
            return Err(Refusal::Stale);
        }
        self.shifts.set(shard, shift);
        Ok(())
    }

    fn apply_node(&mut self, node: NodeId, facts: &NodeFacts) -> Result<(), Refusal> {
        match self.nodes.get(&node) {
            // A removed start stays removed, because rows already depend on that.
            Some(known) if known.start > facts.start => return Err(Refusal::Stale),
            Some(known) if known.start == facts.start && known.standing == Standing::Removed => {
                return Err(Refusal::NodeGone);
            }
            None if self.nodes.len() >= NODES_MAX => {
                let rows = &self.rows;
                let named = |node: NodeId| {
                    rows.iter().any(|row| {
                        row.assignments.iter().any(|assignment| assignment.member.node == node)
                    })
                };
                self.nodes
                    .retain(|node, facts| facts.standing != Standing::Removed || named(*node));
                if self.nodes.len() >= NODES_MAX {
                    return Err(Refusal::Full);
                }
            }
            Some(_) | None => {}
        }
        self.nodes.insert(node, facts.clone());
        Ok(())
    }

    fn apply_row(&mut self, change: &RowChange) -> Result<(), Refusal> {
        let context = self.context_of(self.row(change.shard).ok_or(Refusal::NotThere)?);
        if matches!(change.step, Step::Abandon(_))
            && context.copies != Copies::ONE
            && !self.speaks(6)
        {
            return Err(Refusal::Stale);
        }
        let Self { nodes, rows, .. } = self;
        let row = &mut rows[change.shard.index()];
        // Without the rule, a change for an older version is accepted too.
        let fits = row.version == change.version
            || (!holds(Rule::CompareVersions) && row.version > change.version);
        if !fits {
            return Err(Refusal::Stale);
        }
        let (epoch, primary, loss) = (row.epoch, row.primary, Loss::of(change.step, row));
        row.step(change.step, &context, &|member| is_gone(nodes, member))?;
        let begins_empty = matches!(change.step, Step::Begin(_) | Step::Abandon(_));
        // No assignment outlives the data that it was made for, so that old data is never journaled as new.
        if begins_empty && self.settings.is_some() {
            row.assignments.retain(|assignment| assignment.in_sync);
            row.preferred = None;
        }
        let has_new_epoch = row.epoch != epoch;
        let new_primary = row.primary.filter(|it| Some(*it) != primary);
        let shards: ShardSet =
            Shard::all().skip(change.shard.index()).take(self.shards_per_row()).collect();
        if let Some(member) = new_primary {
            let is_failover = primary.is_none() && !begins_empty;
            let (row, promoted) =
                ([change.shard].into_iter().collect(), is_failover.then_some(member.node));
            self.reversions.note_primary(row, promoted, shards);
        }
        if let Some(loss) = loss.filter(|_| self.speaks(4)) {
            self.losses.note(loss, shards.iter());
            if begins_empty && self.speaks(5) {
                self.lost_shards = self.lost_shards | shards;
            }
        }
        // A new primary has not checked that its data suits the next layout.
        if has_new_epoch && self.layout.next().is_some() {
            self.apply_layout(LayoutChange {
                version: self.layout.version(),
                step: LayoutStep::Abort,
            })?;
        }
        Ok(())
    }

    /// The oldest format that can hold this table.
    fn format_version(&self) -> u8 {
        let has_tls = self.requires_tls || self.nodes.values().any(|it| it.address.has_tls_part());
        let has_zones = self.nodes.values().any(|it| it.address.zone.name().is_some());
        if !self.speaks(3) {
            FORMAT_VERSION
        } else if self.speaks(6) && self.reversions != Reversions::default() {
            FORMAT_VERSION_OF_PROTOCOL_6
        } else if self.speaks(5) {
            FORMAT_VERSION_OF_PROTOCOL_5
        } else if self.speaks(4) {
            FORMAT_VERSION_OF_PROTOCOL_4
        } else if has_zones || self.given_copies().is_some() {
            FORMAT_VERSION_WITH_ZONES
        } else if has_tls || self.users != ClusterUsers::default() {
            FORMAT_VERSION_WITH_ACCESS
        } else if self.classes.is_some() {
            FORMAT_VERSION_WITH_CLASSES
        } else if self.layout.version() > 0 {
            FORMAT_VERSION_WITH_LAYOUT
        } else {
            FORMAT_VERSION_WITH_SETTINGS
        }
    }

    /// Encodes the whole table, for snapshots of the Raft log.
    pub fn to_bytes(&self) -> Vec<u8> {
        let format_version = self.format_version();
        let mut out = vec![format_version];
        write_short_length(self.nodes.len(), &mut out);
        for (node, facts) in &self.nodes {
            node.write(&mut out);
            facts.write(&mut out);
        }
        write_list(&self.rows, &mut out);
        if let Some(settings) = &self.settings {
            settings.write(&mut out);
        }
        if format_version >= FORMAT_VERSION_WITH_LAYOUT {
            self.layout.write(&mut out);
            self.rows.iter().for_each(|row| row.seal.write(&mut out));
        }
        if format_version >= FORMAT_VERSION_WITH_ACCESS {
            self.classes.write(&mut out);
            self.users.write(&mut out);
            self.requires_tls.write(&mut out);
            self.nodes.values().for_each(|facts| facts.address.tls_part().write(&mut out));
        } else if let Some(classes) = &self.classes {
            classes.write(&mut out);
        }
        if format_version >= FORMAT_VERSION_WITH_ZONES {
            self.given_copies().write(&mut out);
            self.nodes.values().for_each(|facts| facts.address.zone.write(&mut out));
        }
        if format_version >= FORMAT_VERSION_OF_PROTOCOL_4 {
            self.nodes.values().for_each(|facts| facts.address.failover_ports.write(&mut out));
            self.losses.write(&mut out);
            self.settings().and_then(|settings| settings.balances_load).write(&mut out);
            self.shifts.write(&mut out);
        }
        if format_version >= FORMAT_VERSION_OF_PROTOCOL_5 {
            self.lost_shards.write(&mut out);
        }
        if format_version >= FORMAT_VERSION_OF_PROTOCOL_6 {
            self.reversions.write(&mut out);
        }
        out
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let (format_version, mut from) = opened(bytes)?;
        let mut nodes: Vec<(NodeId, NodeFacts)> = from.list(NODES_MAX)?;
        let mut rows: Vec<Row> = from.list(SHARD_COUNT)?;
        let mut settings: Option<Settings> = (format_version >= FORMAT_VERSION_WITH_SETTINGS)
            .then(|| Wire::read(&mut from))
            .transpose()?;
        let mut layout = LayoutState::new(rows.len());
        if format_version >= FORMAT_VERSION_WITH_LAYOUT {
            layout = Wire::read(&mut from)?;
            for row in &mut rows {
                row.seal = Wire::read(&mut from)?;
            }
            let is_valid = match layout.version() {
                0 => layout == LayoutState::new(rows.len()),
                1.. => layout.fits(rows.len()),
            };
            if !is_valid {
                return Err(Malformed::Meaningless);
            }
        }
        let (mut classes, mut users, mut requires_tls) = (None, ClusterUsers::default(), false);
        if format_version >= FORMAT_VERSION_WITH_ACCESS {
            classes = Wire::read(&mut from)?;
            (users, requires_tls) = Wire::read(&mut from)?;
            for (_, facts) in &mut nodes {
                facts.address.set_tls_part(Wire::read(&mut from)?);
            }
        } else if format_version == FORMAT_VERSION_WITH_CLASSES {
            classes = Some(Wire::read(&mut from)?);
        }
        if format_version >= FORMAT_VERSION_WITH_ZONES
            && let Some(settings) = &mut settings
        {
            settings.copies = Wire::read(&mut from)?;
            for (_, facts) in &mut nodes {
                facts.address.zone = Wire::read(&mut from)?;
            }
        }
        let (mut losses, mut shifts) = (Losses::default(), Shifts::default());
        if format_version >= FORMAT_VERSION_OF_PROTOCOL_4
            && let Some(settings) = &mut settings
        {
            for (_, facts) in &mut nodes {
                facts.address.failover_ports = Wire::read(&mut from)?;
            }
            losses = Wire::read(&mut from)?;
            (settings.balances_load, shifts) = Wire::read(&mut from)?;
        }
        let lost_shards = read_if(format_version >= FORMAT_VERSION_OF_PROTOCOL_5, &mut from)?;
        let reversions = read_if(format_version >= FORMAT_VERSION_OF_PROTOCOL_6, &mut from)?;
        from.end()?;
        let count = nodes.len();
        let nodes = nodes.into_iter().collect();
        let table = Self {
            nodes,
            rows,
            settings,
            layout,
            classes,
            users,
            requires_tls,
            losses,
            shifts,
            lost_shards,
            reversions,
        };
        let is_valid = table.nodes.len() == count && table.format_version() == format_version;
        is_valid.then_some(table).ok_or(Malformed::Meaningless)
    }
}

/// Reads a field that older formats lack.
fn read_if<'a, T: Wire<'a> + Default>(
    is_present: bool,
    from: &mut Reader<'a>,
) -> Result<T, Malformed> {
    if is_present { T::read(from) } else { Ok(T::default()) }
}

fn is_gone(nodes: &BTreeMap<NodeId, NodeFacts>, member: Member) -> bool {
    lanes_of(nodes, member).is_none()
}

/// The number of lanes of a member's node, unless the member is certainly dead.
fn lanes_of(nodes: &BTreeMap<NodeId, NodeFacts>, member: Member) -> Option<u16> {
    let facts = nodes.get(&member.node)?;
    (facts.start == member.start && facts.standing != Standing::Removed).then_some(facts.lanes)
}

/// Reads the format version at the start of the bytes.
fn opened(bytes: &[u8]) -> Result<(u8, Reader<'_>), Malformed> {
    let mut from = Reader::new(bytes);
    match u8::read(&mut from)? {
        format_version @ FORMAT_VERSION..=FORMAT_VERSION_OF_PROTOCOL_6 => {
            Ok((format_version, from))
        }
        other => Err(Malformed::OtherFormatVersion(other)),
    }
}

impl Entry {
    /// The oldest format that can hold this entry.
    fn format_version(&self) -> u8 {
        match self {
            Self::Node { facts, .. } if facts.address.failover_ports.are_set() => {
                FORMAT_VERSION_OF_PROTOCOL_4
            }
            Self::Node { facts, .. } if facts.address.zone.name().is_some() => {
                FORMAT_VERSION_WITH_ZONES
            }
            Self::Node { facts, .. } if facts.address.has_tls_part() => FORMAT_VERSION_WITH_ACCESS,
            Self::Node { .. } | Self::Rows(_) => FORMAT_VERSION,
            Self::Settings(SettingsChange::Set(Setting::Copies(_))) => FORMAT_VERSION_WITH_ZONES,
            Self::Settings(
                SettingsChange::Set(Setting::BalanceLoad(_)) | SettingsChange::Update(_),
            )
            | Self::Shifts(_) => FORMAT_VERSION_OF_PROTOCOL_4,
            Self::ClearLostShards => FORMAT_VERSION_OF_PROTOCOL_5,
            Self::Behind(..) => FORMAT_VERSION_OF_PROTOCOL_6,
            Self::Settings(_) => FORMAT_VERSION_WITH_SETTINGS,
            Self::Layout(_) => FORMAT_VERSION_WITH_LAYOUT,
            Self::Classes(_) => FORMAT_VERSION_WITH_CLASSES,
            Self::Users(_) | Self::RequireTls(_) => FORMAT_VERSION_WITH_ACCESS,
        }
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let format_version = self.format_version();
        let mut out = vec![format_version];
        match self {
            Self::Node { node, facts } => {
                0u8.write(&mut out);
                node.write(&mut out);
                facts.write(&mut out);
                if format_version >= FORMAT_VERSION_WITH_ACCESS {
                    facts.address.tls_part().write(&mut out);
                }
                if format_version >= FORMAT_VERSION_WITH_ZONES {
                    facts.address.zone.write(&mut out);
                }
                if format_version >= FORMAT_VERSION_OF_PROTOCOL_4 {
                    facts.address.failover_ports.write(&mut out);
                }
            }
            Self::Rows(changes) => {
                1u8.write(&mut out);
                write_list(changes, &mut out);
            }
            Self::Settings(change) => {
                2u8.write(&mut out);
                change.write(&mut out);
            }
            Self::Layout(change) => {
                3u8.write(&mut out);
                change.write(&mut out);
            }
            Self::Classes(change) => {
                4u8.write(&mut out);
                change.write(&mut out);
            }
            Self::Users(change) => {
                5u8.write(&mut out);
                change.write(&mut out);
            }
            Self::RequireTls(is_required) => {
                6u8.write(&mut out);
                is_required.write(&mut out);
            }
            Self::Shifts(shifts) => {
                7u8.write(&mut out);
                write_list(shifts, &mut out);
            }
            Self::ClearLostShards => 8u8.write(&mut out),
            Self::Behind(node, behind) => {
                9u8.write(&mut out);
                node.write(&mut out);
                behind.write(&mut out);
            }
        }
        out
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let (format_version, mut from) = opened(bytes)?;
        let entry = match u8::read(&mut from)? {
            0 => {
                let (node, mut facts): (NodeId, NodeFacts) = Wire::read(&mut from)?;
                if format_version >= FORMAT_VERSION_WITH_ACCESS {
                    facts.address.set_tls_part(Wire::read(&mut from)?);
                }
                if format_version >= FORMAT_VERSION_WITH_ZONES {
                    facts.address.zone = Wire::read(&mut from)?;
                }
                if format_version >= FORMAT_VERSION_OF_PROTOCOL_4 {
                    facts.address.failover_ports = Wire::read(&mut from)?;
                }
                Self::Node { node, facts }
            }
            1 => Self::Rows(from.list(SHARD_COUNT)?),
            2 => Self::Settings(Wire::read(&mut from)?),
            3 => Self::Layout(Wire::read(&mut from)?),
            4 => Self::Classes(Wire::read(&mut from)?),
            5 => Self::Users(Wire::read(&mut from)?),
            6 => Self::RequireTls(Wire::read(&mut from)?),
            7 => Self::Shifts(from.list(SHARD_COUNT)?),
            8 => Self::ClearLostShards,
            9 => Self::Behind(Wire::read(&mut from)?, Wire::read(&mut from)?),
            _ => return Err(Malformed::Meaningless),
        };
        from.end()?;
        (entry.format_version() == format_version).then_some(entry).ok_or(Malformed::Meaningless)
    }
}

fields! {
    RowChange { shard, version, step }
    NodeFacts { start, lanes, weight, standing, address }
}

choices! { Standing { 0 Serves 1 Drains 2 Removed } }
