//! Defines availability zones, which are groups of nodes that may fail together. `docs/decisions/zones.md` explains
//! the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ids::{Member, NodeId};
use crate::row::Row;
use crate::rules::{Rule, holds};
use crate::settings::Copies;
use crate::topology::{Standing, Topology};
use crate::wire::{Malformed, Reader, Wire, write_text};

/// The bytes of a zone's name that count.
pub const ZONE_BYTES_MAX: usize = 255;

/// The zone of a node. The default is no zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Zone(Option<Arc<str>>);

impl Zone {
    /// The zone that any text stands for. Its name is cut to `ZONE_BYTES_MAX`, and has no control characters, so it is
    /// safe in a line of INFO or of the log.
    pub fn new(text: &str) -> Self {
        let fitting =
            text.char_indices().take_while(|(at, it)| at + it.len_utf8() <= ZONE_BYTES_MAX);
        let name: String = fitting.map(|(_, it)| if it.is_control() { '?' } else { it }).collect();
        Self((!name.is_empty()).then(|| name.into()))
    }

    pub fn name(&self) -> Option<&str> {
        self.0.as_deref()
    }
}

impl Wire<'_> for Zone {
    fn write(&self, out: &mut Vec<u8>) {
        write_text(self.name().unwrap_or_default(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let text = from.text(ZONE_BYTES_MAX)?;
        if text.contains(char::is_control) {
            Err(Malformed::Meaningless)
        } else {
            Ok(Self::new(&text))
        }
    }
}

/// What depends on one zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Exposure {
    pub nodes: usize,
    pub voters: usize,
    /// The shards whose running in-sync replicas are all in this zone.
    pub shards: usize,
    /// The running voters outside this zone are no majority.
    pub decides_majority: bool,
}

/// What the loss of each zone would cost now, if `is_there` says which nodes run.
pub fn exposures<'a>(
    table: &'a Topology,
    voters: &BTreeSet<NodeId>,
    is_there: impl Fn(NodeId) -> bool,
) -> BTreeMap<&'a str, Exposure> {
    let mut zones: BTreeMap<&str, Exposure> = BTreeMap::new();
    for (node, facts) in table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed) {
        let Some(zone) = facts.address.zone.name() else { continue };
        let exposure = zones.entry(zone).or_default();
        exposure.nodes += 1;
        exposure.voters += usize::from(voters.contains(&node));
    }
    for (zone, exposure) in &mut zones {
        let left = voters.iter().filter(|it| is_there(**it) && table.zone_of(**it) != Some(zone));
        exposure.decides_majority = 2 * left.count() <= voters.len();
    }
    for zone in zones_of_confined_rows(table, is_there) {
        zones.entry(zone).or_default().shards += table.shards_per_row();
    }
    zones
}

/// The shards that should be in several zones and have all their in-sync replicas in one.
pub fn shards_in_one_zone(table: &Topology) -> usize {
    if table.copies() == Copies::ONE || table.zones().len() < 2 {
        return 0;
    }
    zones_of_confined_rows(table, |_| true).count() * table.shards_per_row()
}

/// The zone of each row whose running in-sync members are all in one.
fn zones_of_confined_rows(
    table: &Topology,
    is_there: impl Fn(NodeId) -> bool,
) -> impl Iterator<Item = &str> {
    table.rows().filter_map(move |(_, row)| {
        common_zone(table, row.in_sync().filter(|it| !table.is_gone(*it) && is_there(it.node)))
    })
}

/// Whether a member is a *zone guard*: it has to stay in sync, because the other in-sync members share a zone and it is in
/// another. Members that are leaving do not count, so the Raft leader releases one with `Step::Leave`.
pub fn is_zone_guard(table: &Topology, row: &Row, member: Member) -> bool {
    let Some(own) = table.zone_of(member.node) else { return false };
    let staying = row.assignments.iter().filter(|it| it.in_sync && !it.leaves);
    let mut staying = staying.map(|it| it.member).filter(|it| !table.is_gone(*it));
    common_zone(table, staying.clone().filter(|it| *it != member)).is_some_and(|zone| zone != own)
        && staying.any(|it| it == member)
        && table.copies() != Copies::ONE
        && holds(Rule::KeepTwoZones)
}

fn common_zone(table: &Topology, mut members: impl Iterator<Item = Member>) -> Option<&str> {
    let zone = table.zone_of(members.next()?.node)?;
    members.all(|it| table.zone_of(it.node) == Some(zone)).then_some(zone)
}
