//! Defines the cluster's layout and the steps that change it. In `spread` the table has a row for each shard. In
//! `single` it has one row for all shards, whose members are the first lanes of their nodes.
//!
//! ```text
//! Announce ─▶ Park ─▶ each primary seals its row ─▶ Commit
//!     └────────┴─────────────────────────────────▶ Abort
//! ```
//! A primary seals its row once it has stopped writing and every in-sync replica has all its changes. The commit
//! replaces the rows and moves no key: each node keeps its shards on the lanes that hold them.

use std::collections::BTreeSet;

use ringlane_base::LaneId;
use ringlane_base::owners::lane_in_runs;

use crate::identity::Identity;
use crate::ids::{Member, NodeId, SHARD_COUNT, Shard, Start, Version};
use crate::row::{ASSIGNMENTS_MAX, Assignment, Refusal, Row, Seal};
use crate::wire::{Malformed, Reader, Wire, choices, fields, write_list};

/// The lane of each node that sends or receives the stream of the layout `single`.
pub const STREAM_LANE: LaneId = LaneId(0);

/// The shard under which the only row of the layout `single` is listed.
pub const STREAM_ROW: Shard = Shard::FIRST;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    /// Every node is the primary of some shards.
    #[default]
    Spread,
    /// One node is the primary of all shards.
    Single,
}

impl Layout {
    pub const ALL: [Self; 2] = [Self::Spread, Self::Single];

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|layout| layout.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Spread => "spread",
            Self::Single => "single",
        }
    }
}

/// An entry of the Raft log that advances a change of the layout. It is made for one `LayoutState::version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LayoutChange {
    pub version: u64,
    pub step: LayoutStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LayoutStep {
    /// Nodes hold back new commands and finish those in progress. If no shard has begun, the layout changes at once.
    Announce(Layout),
    /// Primaries stop writing and seal their rows.
    Park,
    Commit,
    Abort,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutState {
    current: Layout,
    /// The layout to which the cluster is changing.
    next: Option<Layout>,
    version: u64,
    since: Version,
    /// The number of rows in `spread`.
    shards: u16,
    /// In `single`, the nodes that have held their shards since the cluster was `spread`.
    inherited: Vec<InheritedLanes>,
    /// The `since` of the previous layout, and the nodes that kept their data from it.
    previous_since: Version,
    in_sync_at_change: Vec<Identity>,
}

/// The lane of each shard on one start of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct InheritedLanes {
    node: NodeId,
    start: Start,
    lanes: Vec<LaneId>,
}

/// Returns the number of lanes of a member's node, or `None` if the member is certainly dead.
type LanesOf<'a> = &'a dyn Fn(Member) -> Option<u16>;

impl LayoutState {
    pub(crate) fn new(shards: usize) -> Self {
        let (current, next, version, since, inherited, previous_since, in_sync_at_change) =
            Default::default();
        Self {
            current,
            next,
            version,
            since,
            shards: shards as u16,
            inherited,
            previous_since,
            in_sync_at_change,
        }
    }

    #[inline]
    pub fn current(&self) -> Layout {
        self.current
    }

    /// The layout to which the cluster is changing, if a change is in progress.
    #[inline]
    pub fn next(&self) -> Option<Layout> {
        self.next
    }

    /// The number of shards, which is the same in both layouts.
    pub fn shards(&self) -> usize {
        self.shards.into()
    }

    /// Counts the steps that have been applied.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The version with which the rows of the current layout began. An assignment of this version keeps the data that
    /// its node had under the previous layout.
    pub fn since(&self) -> Version {
        self.since
    }

    pub(crate) fn previous_since(&self) -> Version {
        self.previous_since
    }

    /// Whether this start of a node was in sync for all shards when the current layout began.
    pub(crate) fn was_in_sync_at_change(&self, node: Identity) -> bool {
        self.in_sync_at_change.contains(&node)
    }

    /// In `single`, the lane that holds a shard on the member's node, which has this many lanes.
    pub fn lane_of(&self, member: Member, lanes: u16, shard: Shard) -> LaneId {
        let is_its = |it: &&InheritedLanes| (it.node, it.start) == (member.node, member.start);
        let inherited =
            self.inherited.iter().find(is_its).and_then(|it| it.lanes.get(shard.index()));
        inherited
            .copied()
            .filter(|lane| lane.0 < lanes)
            .unwrap_or_else(|| lane_in_runs(shard, lanes))
    }

    pub(crate) fn apply(
        &mut self,
        change: LayoutChange,
        rows: &mut Vec<Row>,
        lanes_of: LanesOf<'_>,
    ) -> Result<(), Refusal> {
        if change.version != self.version {
            return Err(Refusal::Stale);
        }
        match (change.step, self.next) {
            (LayoutStep::Announce(layout), None) if layout != self.current => {
                if rows.iter().all(|row| row.assignments.is_empty()) {
                    self.replace_rows(layout, rows, lanes_of);
                } else {
                    self.next = Some(layout);
                }
            }
            (LayoutStep::Announce(_), _) => return Err(Refusal::Already),
            (LayoutStep::Park | LayoutStep::Commit | LayoutStep::Abort, None) => {
                return Err(Refusal::NotThere);
            }
            (LayoutStep::Park, Some(_)) => set_seals(rows, Seal::Wanted),
            (LayoutStep::Abort, Some(_)) => {
                self.next = None;
                set_seals(rows, Seal::Open);
            }
            (LayoutStep::Commit, Some(layout)) => {
                let is_ready =
                    |row: &Row| row.seal == Seal::Done && row.primary.and_then(lanes_of).is_some();
                if !rows.iter().all(is_ready) || !have_same_nodes(rows, lanes_of) {
                    return Err(Refusal::NotThere);
                }
                self.replace_rows(layout, rows, lanes_of);
            }
        }
        self.version += 1;
        Ok(())
    }

    /// Replaces the rows with those of another layout. Their members are the live in-sync nodes of the first old row.
    fn replace_rows(&mut self, layout: Layout, rows: &mut Vec<Row>, lanes_of: LanesOf<'_>) {
        let epoch = rows.iter().map(|row| row.epoch).max().unwrap_or_default().next();
        let since = rows.iter().map(|row| row.version).max().unwrap_or_default().next();
        let first = rows.first().cloned().unwrap_or_default();
        let members: Vec<Member> = holders(&first, lanes_of).collect();
        let row_on = |lane_of: &dyn Fn(Member) -> LaneId| {
            let moved = |member: Member| Member { lane: lane_of(member), ..member };
            let assign = |member: &Member| Assignment {
                member: moved(*member),
                since,
                in_sync: true,
                leaves: false,
            };
            let (primary, assignments) =
                (first.primary.map(moved), members.iter().map(assign).collect());
            Row { epoch, version: since, born: since, primary, assignments, ..Row::default() }
        };
        (self.inherited, *rows) = match layout {
            Layout::Single => {
                let inherited = members.iter().map(|member| InheritedLanes::of(*member, rows));
                (inherited.collect(), vec![row_on(&|_| STREAM_LANE)])
            }
            Layout::Spread => {
                let shard_row =
                    |shard| row_on(&|it| self.lane_of(it, lanes_of(it).unwrap_or(1), shard));
                (Vec::new(), Shard::all().take(self.shards.into()).map(shard_row).collect())
            }
        };
        self.in_sync_at_change = members.into_iter().map(Member::identity).collect();
        self.previous_since = self.since;
        (self.current, self.next, self.since) = (layout, None, since);
    }

    /// Whether a decoded state fits a table with this many rows.
    pub(crate) fn fits(&self, rows: usize) -> bool {
        let shards = usize::from(self.shards);
        shards <= SHARD_COUNT && rows == if self.current == Layout::Single { 1 } else { shards }
    }
}

impl InheritedLanes {
    fn of(Member { node, start, .. }: Member, rows: &[Row]) -> Self {
        let member_in = |row: &Row| row.in_sync().find(|it| (it.node, it.start) == (node, start));
        Self { node, start, lanes: rows.iter().filter_map(member_in).map(|it| it.lane).collect() }
    }
}

fn holders(row: &Row, lanes_of: LanesOf<'_>) -> impl Iterator<Item = Member> {
    row.in_sync().filter(move |member| lanes_of(*member).is_some())
}

/// Whether the same live nodes are in sync in every row.
pub(crate) fn have_same_nodes(rows: &[Row], lanes_of: LanesOf<'_>) -> bool {
    let mut sets =
        rows.iter().map(|row| holders(row, lanes_of).map(|it| it.node).collect::<BTreeSet<_>>());
    sets.next().is_none_or(|first| sets.all(|set| set == first))
}

/// The new version of each row voids any request to seal it that is still in flight.
fn set_seals(rows: &mut [Row], seal: Seal) {
    for row in rows {
        (row.seal, row.version) = (seal, row.version.next());
    }
}

fields! { LayoutChange { version, step } }

choices! {
    Layout { 0 Spread 1 Single }
    LayoutStep { 0 Announce(layout) 1 Park 2 Commit 3 Abort }
}

impl Wire<'_> for LayoutState {
    fn write(&self, out: &mut Vec<u8>) {
        self.current.write(out);
        self.next.write(out);
        self.version.write(out);
        self.since.write(out);
        self.shards.write(out);
        write_list(&self.inherited, out);
        self.previous_since.write(out);
        write_list(&self.in_sync_at_change, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            current: Wire::read(from)?,
            next: Wire::read(from)?,
            version: Wire::read(from)?,
            since: Wire::read(from)?,
            shards: Wire::read(from)?,
            inherited: from.list(ASSIGNMENTS_MAX)?,
            previous_since: Wire::read(from)?,
            in_sync_at_change: from.list(ASSIGNMENTS_MAX)?,
        })
    }
}

impl Wire<'_> for InheritedLanes {
    fn write(&self, out: &mut Vec<u8>) {
        self.node.write(out);
        self.start.write(out);
        write_list(&self.lanes, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            node: Wire::read(from)?,
            start: Wire::read(from)?,
            lanes: from.list(SHARD_COUNT)?,
        })
    }
}
