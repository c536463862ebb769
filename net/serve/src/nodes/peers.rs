//! This file numbers the lanes of other nodes, starting after the lanes of this node, and keeps the state of each.
//! A tick looks only at the peers that need attention and at a few others, so silent peers cost nothing.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::{Member, Start};
use ringlane_io::ring::ConnectionId;
use ringlane_message::carried::Address;

use crate::nodes::connectivity::Connectivity;
use crate::nodes::in_flight::InFlight;

/// The number of a lane that is gone is not reused for this long, because replies may still be addressed to it.
const NUMBER_KEPT_MS: u64 = 600_000;

/// How many peers a tick looks at in rotation. This finds the request links that have been idle for long.
const SWEPT_PER_TICK: usize = 16;

/// The shared link over which the requests between this lane and a peer go.
#[derive(Clone, Copy)]
pub struct Path {
    pub carrier: LaneId,
    pub far_carrier: Member,
    /// This lane is the smaller member, and so opens the channel.
    pub opens: bool,
}

/// A channel that has been asked for.
#[derive(Clone, Copy)]
pub struct PeerChannel {
    pub address: Address,
    /// None until the peer has accepted it.
    pub link: Option<ConnectionId>,
}

/// One lane of another node.
pub struct Peer {
    pub member: Member,
    pub connectivity: Connectivity,
    pub in_flight: InFlight,
    /// Changes to scripts have been sent to it, and may be lost if its request link is.
    pub got_scripts: bool,
    /// None if the table says that its request link is direct.
    pub path: Option<Path>,
    pub channel: Option<PeerChannel>,
    /// It is in `Peers::attended`.
    is_attended: bool,
}

impl Peer {
    /// Whether this lane waits for a response from the peer, or for a link to it.
    pub fn is_owed(&self) -> bool {
        !self.in_flight.is_empty() || self.connectivity.has_unsent()
    }

    /// Whether no request of this lane can be at the peer or on its way there.
    pub fn has_nothing(&self) -> bool {
        self.connectivity.link(Carries::Requests).is_none() && !self.is_owed()
    }

    /// Whether its request link is direct, although it should be a channel.
    pub fn has_outdated_link(&self) -> bool {
        self.path.is_some()
            && self.connectivity.link(Carries::Requests).is_some()
            && !self.has_channel()
    }

    fn has_channel(&self) -> bool {
        self.channel.is_some_and(|it| it.link.is_some())
    }
}

/// All peers of one lane, by number.
pub struct Peers {
    /// The number of the first peer.
    first: u16,
    entries: Vec<Option<Peer>>,
    /// The indices of the empty entries, each with the time at which it became empty.
    free: VecDeque<(usize, Millis)>,
    by_member: BTreeMap<Member, LaneId>,
    /// The peers that the next tick looks at. It has all that owe a response or lack a link.
    attended: Vec<LaneId>,
    /// The index at which the rotation goes on.
    next_swept: usize,
}

impl Peers {
    /// `lanes` is the number of lanes of this node.
    pub fn new(lanes: usize) -> Self {
        Self {
            first: lanes as u16,
            entries: Vec::new(),
            free: VecDeque::new(),
            by_member: BTreeMap::new(),
            attended: Vec::new(),
            next_swept: 0,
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
        let index = free.map_or(self.entries.len(), |(index, _)| index);
        let number = LaneId(self.first.checked_add(u16::try_from(index).ok()?)?);
        if number == LaneId::NOBODY {
            return None;
        }
        if index == self.entries.len() {
            self.entries.push(None);
        }
        self.entries[index] = Some(Peer {
            member,
            connectivity: Connectivity::default(),
            in_flight: InFlight::default(),
            got_scripts: false,
            path: None,
            channel: None,
            is_attended: false,
        });
        self.by_member.insert(member, number);
        self.attend(number);
        Some(number)
    }

    /// Forgets the peers that `stays` rejects, unless they still have a link or messages wait for one.
    pub fn retain(&mut self, now: Millis, stays: impl Fn(LaneId, Member) -> bool) {
        for (number, entry) in self.entries.iter_mut().enumerate() {
            if let Some(peer) = entry
                && !stays(LaneId(self.first + number as u16), peer.member)
                && peer.connectivity.is_unused()
                && !peer.has_channel()
            {
                self.by_member.remove(&peer.member);
                self.free.push_back((number, now));
                *entry = None;
            }
        }
    }

    /// Takes the paths of a new table, which may also have changed the links that any peer needs.
    pub fn set_paths(&mut self, path_to: impl Fn(Member) -> Option<Path>) {
        for number in self.numbers() {
            if let Some(peer) = self.attend(number) {
                peer.path = path_to(peer.member);
            }
        }
    }

    /// Returns a peer, and has the next tick look at it.
    #[inline]
    pub fn attend(&mut self, number: LaneId) -> Option<&mut Peer> {
        let index = number.0.checked_sub(self.first)?;
        let peer = self.entries.get_mut(usize::from(index))?.as_mut()?;
        if !std::mem::replace(&mut peer.is_attended, true) {
            self.attended.push(number);
        }
        Some(peer)
    }

    /// Returns the peers that the next tick looks at.
    pub fn attended(&self) -> impl Iterator<Item = (LaneId, &Peer)> {
        self.attended.iter().filter_map(|number| Some((*number, self.get(*number)?)))
    }

    /// Shows `look` the peers of this tick. Those for which it returns true are looked at in the next tick again.
    pub fn tick(&mut self, mut look: impl FnMut(LaneId, &mut Peer) -> bool) {
        for _ in 0..SWEPT_PER_TICK.min(self.entries.len()) {
            self.next_swept = (self.next_swept + 1) % self.entries.len();
            self.attend(LaneId(self.first + self.next_swept as u16));
        }
        self.attended.retain(|number| {
            self.entries[usize::from(number.0 - self.first)].as_mut().is_some_and(|peer| {
                peer.is_attended = look(*number, peer);
                peer.is_attended
            })
        });
    }

    pub fn get(&self, number: LaneId) -> Option<&Peer> {
        let index = number.0.checked_sub(self.first)?;
        self.entries.get(usize::from(index))?.as_ref()
    }

    pub fn get_mut(&mut self, number: LaneId) -> Option<&mut Peer> {
        let index = number.0.checked_sub(self.first)?;
        self.entries.get_mut(usize::from(index))?.as_mut()
    }

    /// Returns the index in `Links` of an open link to a member.
    pub fn link_to(&self, member: Member, carries: Carries) -> Option<u32> {
        self.get(self.number(member)?)?.connectivity.link(carries)
    }

    pub fn iter(&self) -> impl Iterator<Item = (LaneId, &Peer)> {
        self.numbers().zip(&self.entries).filter_map(|(number, it)| Some((number, it.as_ref()?)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (LaneId, &mut Peer)> {
        self.numbers()
            .zip(&mut self.entries)
            .filter_map(|(number, it)| Some((number, it.as_mut()?)))
    }

    /// Returns every number that has been assigned, including those whose peers are gone.
    fn numbers(&self) -> impl Iterator<Item = LaneId> + use<> {
        (self.first..self.end() as u16).map(LaneId)
    }

    /// Returns the highest number plus one.
    pub fn end(&self) -> usize {
        usize::from(self.first) + self.entries.len()
    }

    /// Returns the first reachable lane of each other node.
    pub fn one_lane_each(&self, opens_on_demand: bool) -> Vec<LaneId> {
        let is_reachable = |number| {
            self.get(number).is_some_and(|it| it.connectivity.is_reachable(opens_on_demand))
        };
        let (mut lanes, mut rest) = (Vec::new(), self.by_member.range::<Member, _>(..));
        while let Some((member, number)) = rest.find(|(_, number)| is_reachable(**number)) {
            lanes.push(*number);
            let last = Member { node: member.node, start: Start(u32::MAX), lane: LaneId::NOBODY };
            rest = self.by_member.range((Bound::Excluded(last), Bound::Unbounded));
        }
        lanes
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

    #[test]
    fn a_tick_looks_at_few_of_many_silent_peers_and_at_each_in_the_end() {
        let mut peers = Peers::new(32);
        for (node, lane) in (1..21).flat_map(|node| (0..32).map(move |lane| (node, lane))) {
            peers.add(Member { lane: LaneId(lane), ..member(node) }, Millis(0));
        }
        let firsts: Vec<LaneId> = (1..21).map(|node| LaneId(32 * node)).collect();
        assert_eq!(peers.one_lane_each(true), firsts);
        let (owing, mut seen) = (LaneId(100), std::collections::BTreeSet::new());
        peers.tick(|number, _| number == owing);
        for _ in 0..640 / SWEPT_PER_TICK {
            let mut looked_at = Vec::new();
            peers.tick(|number, _| {
                looked_at.push(number);
                number == owing
            });
            assert!(looked_at.len() <= SWEPT_PER_TICK + 1 && looked_at.contains(&owing));
            seen.extend(looked_at);
        }
        assert_eq!(seen.len(), 640);
    }
}
