//! This file numbers the lanes of other nodes, starting after the lanes of this node, and keeps the state of each.

use std::collections::{BTreeMap, HashMap, VecDeque};

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::{Member, NodeId};

use crate::nodes::demand::Demand;
use crate::nodes::in_flight::InFlight;

/// The number of a lane that is gone is not reused for this long, because replies may still be addressed to it.
const NUMBER_KEPT_MS: u64 = 600_000;

/// One lane of another node.
pub struct Peer {
    pub member: Member,
    pub demand: Demand,
    pub in_flight: InFlight,
    /// Changes to scripts have been sent to it, and may be lost if its request link is.
    pub got_scripts: bool,
}

impl Peer {
    /// Whether this lane waits for a response from the peer, or for a link to it.
    pub fn is_owed(&self) -> bool {
        !self.in_flight.is_empty() || self.demand.has_unsent()
    }

    /// Whether no request of this lane can be at the peer or on its way there.
    pub fn has_nothing(&self) -> bool {
        self.demand.link(Carries::Requests).is_none() && !self.is_owed()
    }
}

/// All peers of one lane, by number.
pub struct Peers {
    /// The number of the first peer.
    first: u16,
    places: Vec<Option<Peer>>,
    /// The empty places, each with the time at which it became empty.
    free: VecDeque<(usize, Millis)>,
    by_member: HashMap<Member, LaneId>,
}

impl Peers {
    /// `lanes` is the number of lanes of this node.
    pub fn new(lanes: usize) -> Self {
        Self {
            first: lanes as u16,
            places: Vec::new(),
            free: VecDeque::new(),
            by_member: HashMap::new(),
        }
    }

    /// Returns the number of lanes of this node.
    pub fn local_lanes(&self) -> u16 {
        self.first
    }

    pub fn number(&self, member: Member) -> Option<LaneId> {
        self.by_member.get(&member).copied()
    }

    /// Returns a member's number, and assigns one if it has none. Returns None if the numbers have run out.
    pub fn add(&mut self, member: Member, now: Millis) -> Option<LaneId> {
        if let Some(known) = self.number(member) {
            return Some(known);
        }
        let is_over = |(_, since): &(usize, Millis)| now.since(*since) >= NUMBER_KEPT_MS;
        let free = self.free.front().is_some_and(is_over).then(|| self.free.pop_front()).flatten();
        let place = free.map_or(self.places.len(), |(place, _)| place);
        let number = LaneId(self.first.checked_add(u16::try_from(place).ok()?)?);
        if number == LaneId::NOBODY {
            return None;
        }
        if place == self.places.len() {
            self.places.push(None);
        }
        let (demand, in_flight) = (Demand::default(), InFlight::default());
        self.places[place] = Some(Peer { member, demand, in_flight, got_scripts: false });
        self.by_member.insert(member, number);
        Some(number)
    }

    /// Forgets the peers that `stays` rejects, unless they still have a link or messages wait for one.
    pub fn retain(&mut self, now: Millis, stays: impl Fn(LaneId, Member) -> bool) {
        for (number, place) in self.places.iter_mut().enumerate() {
            if let Some(peer) = place
                && !stays(LaneId(self.first + number as u16), peer.member)
                && peer.demand.is_unused()
            {
                self.by_member.remove(&peer.member);
                self.free.push_back((number, now));
                *place = None;
            }
        }
    }

    pub fn get(&self, number: LaneId) -> Option<&Peer> {
        let place = number.0.checked_sub(self.first)?;
        self.places.get(usize::from(place))?.as_ref()
    }

    pub fn get_mut(&mut self, number: LaneId) -> Option<&mut Peer> {
        let place = number.0.checked_sub(self.first)?;
        self.places.get_mut(usize::from(place))?.as_mut()
    }

    /// Returns the place in `Links` of an open link to a member.
    pub fn link_to(&self, member: Member, carries: Carries) -> Option<u32> {
        self.get(self.number(member)?)?.demand.link(carries)
    }

    pub fn iter(&self) -> impl Iterator<Item = (LaneId, &Peer)> {
        self.numbers().zip(&self.places).filter_map(|(number, it)| Some((number, it.as_ref()?)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (LaneId, &mut Peer)> {
        self.numbers().zip(&mut self.places).filter_map(|(number, it)| Some((number, it.as_mut()?)))
    }

    /// Returns every number that has been assigned, including those whose peers are gone.
    pub fn numbers(&self) -> impl Iterator<Item = LaneId> + use<> {
        (self.first..self.end() as u16).map(LaneId)
    }

    /// Returns the highest number plus one.
    pub fn end(&self) -> usize {
        usize::from(self.first) + self.places.len()
    }

    /// Returns the first reachable lane of each other node.
    pub fn one_lane_each(&self, speaks_3: bool) -> Vec<LaneId> {
        let mut first: BTreeMap<NodeId, (Member, LaneId)> = BTreeMap::new();
        for (number, peer) in self.iter().filter(|(_, it)| it.demand.is_reachable(speaks_3)) {
            let of_node = first.entry(peer.member.node).or_insert((peer.member, number));
            *of_node = (*of_node).min((peer.member, number));
        }
        first.into_values().map(|(_, number)| number).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::fixtures::member;

    #[test]
    fn a_number_is_reused_only_long_after_its_peer_has_gone() {
        let mut peers = Peers::new(2);
        assert_eq!(peers.add(member(1), Millis(0)), Some(LaneId(2)));
        peers.retain(Millis(0), |_, _| false);
        assert_eq!(peers.number(member(1)), None);
        assert_eq!(peers.add(member(2), Millis(NUMBER_KEPT_MS - 1)), Some(LaneId(3)));
        assert_eq!(peers.add(member(3), Millis(NUMBER_KEPT_MS)), Some(LaneId(2)));
    }
}
