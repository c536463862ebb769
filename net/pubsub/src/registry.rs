//! Counts subscribers by lane, for the names that this lane must know: channels whose home or sequencer it is, all
//! patterns, and the channels of keyspace notifications. It does not know individual connections.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use ringlane_base::LaneId;
use ringlane_message::lane_counts::LaneCounts;
use ringlane_message::notes::{Audience, Change, Kind};
use ringlane_script::Listeners;
use smallvec::SmallVec;

use crate::names::Names;
use crate::placement::Placement;

/// The subscribers of one name.
#[derive(Debug, Default)]
struct Entry {
    counts: LaneCounts,
    /// This lane is the channel's home.
    home: bool,
    /// Those of `counts` that have connected through lane ports. Most names have none.
    of_lane_ports: Option<Box<LaneCounts>>,
}

impl Entry {
    fn count(&self, audience: Audience) -> u32 {
        let of_lane_ports = self.of_lane_ports.as_deref();
        match audience {
            Audience::All => self.counts.count(),
            Audience::Nobody => 0,
            Audience::Lane(lane) => self.counts.on(lane),
            Audience::LanePort(lane) => of_lane_ports.map_or(0, |it| it.on(lane)),
            Audience::MainPort => self.counts.count() - of_lane_ports.map_or(0, LaneCounts::count),
        }
    }
}

/// Where a message must be sent.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The lanes with at least one subscriber, each listed once.
    pub lanes: SmallVec<LaneId, 8>,
    /// The number of subscribers on all lanes. A connection counts once for each matching subscription.
    pub receivers: u32,
}

impl Route {
    fn add(&mut self, counts: &LaneCounts) {
        self.receivers += counts.count();
        for lane in counts.lanes() {
            if !self.lanes.contains(&lane) {
                self.lanes.push(lane);
            }
        }
    }
}

/// The names whose subscribers this lane must know.
#[derive(Default)]
pub struct Registry {
    names: Names<Entry>,
    /// The number of channels whose home is another lane.
    foreign: usize,
    /// The numbers of distinct patterns at the main port, and at each lane port.
    main_port_patterns: usize,
    lane_port_patterns: LaneCounts,
}

/// The registries of all lanes. Only its own lane changes a registry, and it holds the lock for one name at a time.
#[derive(Clone)]
pub struct Registries(Arc<[LaneRegistry]>);

#[derive(Default)]
#[repr(align(128))]
struct LaneRegistry(RwLock<Registry>);

impl Registries {
    pub fn new(lanes: usize) -> Self {
        Self((0..lanes).map(|_| LaneRegistry::default()).collect())
    }

    fn read(&self, lane: LaneId) -> RwLockReadGuard<'_, Registry> {
        self.0[lane.index()].0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A lane's access to the registries, which it shares with the scripts that run on it.
pub struct SharedRegistry {
    lane: LaneId,
    registries: Registries,
    /// The number of clients on all lanes that use client-side caching.
    trackings: Arc<AtomicUsize>,
    /// The client of the running command uses it too. It may be connected to another node.
    is_tracked: Cell<bool>,
}

impl SharedRegistry {
    pub fn new(lane: LaneId, registries: Registries, trackings: Arc<AtomicUsize>) -> Self {
        Self { lane, registries, trackings, is_tracked: Cell::new(false) }
    }

    #[inline]
    pub fn set_tracked(&self, is_tracked: bool) {
        self.is_tracked.set(is_tracked);
    }

    pub fn borrow(&self) -> RwLockReadGuard<'_, Registry> {
        self.registries.read(self.lane)
    }

    pub fn borrow_mut(&self) -> RwLockWriteGuard<'_, Registry> {
        self.registries.0[self.lane.index()].0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds the subscribers of any channel, in the registry of its home lane.
    pub fn route_at_home(&self, kind: Kind, channel: &[u8]) -> Route {
        let home = Placement::new(self.registries.0.len()).home_of(channel);
        self.registries.read(home).route(kind, channel)
    }
}

impl Listeners for SharedRegistry {
    fn count(&self, channel: &[u8], sharded: bool) -> u32 {
        let kind = if sharded { Kind::Shard } else { Kind::Channel };
        self.route_at_home(kind, channel).receivers
    }

    fn has_tracking_clients(&self) -> bool {
        self.is_tracked.get() || self.trackings.load(Ordering::Acquire) > 0
    }
}

impl Registry {
    /// Adds or removes a subscriber on the lane `from`. `home` says whether this lane is the channel's home.
    pub fn change(&mut self, from: LaneId, change: &Change, home: bool) {
        let counts_as_foreign = change.kind == Kind::Channel && !home;
        self.names.update(change.kind, &change.name, |entry| {
            self.foreign += usize::from(counts_as_foreign && entry.counts.is_empty());
            entry.home = home;
            entry.counts.change(from, change.is_added);
            self.foreign -= usize::from(counts_as_foreign && entry.counts.is_empty());
            if change.is_of_lane_port {
                entry.of_lane_ports.get_or_insert_default().change(from, change.is_added);
            }
            let is_first_or_last = |port| entry.count(port) == u32::from(change.is_added);
            if change.kind == Kind::Pattern {
                if change.is_of_lane_port && is_first_or_last(Audience::LanePort(from)) {
                    self.lane_port_patterns.change(from, change.is_added);
                } else if !change.is_of_lane_port && is_first_or_last(Audience::MainPort) {
                    self.main_port_patterns += usize::from(change.is_added);
                    self.main_port_patterns -= usize::from(!change.is_added);
                }
            }
            !entry.counts.is_empty()
        });
    }

    pub fn bytes(&self) -> usize {
        self.names.bytes()
    }

    /// Finds the lanes that are subscribed to a channel, by name or by pattern.
    pub fn route(&self, kind: Kind, channel: &[u8]) -> Route {
        let mut route = Route::default();
        self.names.matching(kind, channel).for_each(|(_, entry)| route.add(&entry.counts));
        route
    }

    /// Whether any channel or pattern is registered here.
    #[inline]
    pub fn has_channels(&self) -> bool {
        self.names.len(Kind::Channel) + self.patterns() > 0
    }

    /// Returns the number of subscribers of a name, or 0 if this lane is not its home.
    pub fn count(&self, kind: Kind, name: &[u8], audience: Audience) -> u32 {
        let entry = self.names.get(kind, name);
        entry.filter(|entry| entry.home).map_or(0, |entry| entry.count(audience))
    }

    /// Returns the number of channels with subscribers whose home is this lane.
    pub fn channels(&self) -> usize {
        self.names.len(Kind::Channel) - self.foreign
    }

    pub fn shard_channels(&self) -> usize {
        self.names.len(Kind::Shard)
    }

    /// Returns the number of distinct patterns on all lanes.
    pub fn patterns(&self) -> usize {
        self.names.len(Kind::Pattern)
    }

    pub fn main_port_patterns(&self) -> usize {
        self.main_port_patterns
    }

    pub fn lane_port_patterns(&self, lane: LaneId) -> usize {
        self.lane_port_patterns.on(lane) as usize
    }

    /// Scans about `count` channels from `cursor`, and visits those of the audience whose home is this lane. Returns the
    /// next cursor. A scan starts and ends with 0.
    pub fn scan(
        &self,
        kind: Kind,
        audience: Audience,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&[u8]),
    ) -> u64 {
        self.names.scan(kind, cursor, count, |name, entry| {
            if entry.home && entry.count(audience) > 0 {
                visit(name);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn change(registry: &mut Registry, lane: u16, kind: Kind, name: &'static str, is_added: bool) {
        let change = Change {
            kind,
            name: Bytes::from_static(name.as_bytes()),
            is_added,
            is_of_lane_port: false,
        };
        registry.change(LaneId(lane), &change, kind != Kind::Pattern && name != "away");
    }

    fn route(registry: &Registry, kind: Kind, channel: &str) -> (Vec<u16>, u32) {
        let route = registry.route(kind, channel.as_bytes());
        let mut lanes: Vec<u16> = route.lanes.iter().map(|lane| lane.0).collect();
        lanes.sort_unstable();
        (lanes, route.receivers)
    }

    #[test]
    fn a_message_goes_once_to_each_lane_with_subscribers() {
        let mut registry = Registry::default();
        for (lane, kind, name) in [
            (0, Kind::Channel, "news"),
            (2, Kind::Channel, "news"),
            (2, Kind::Channel, "news"),
            (1, Kind::Pattern, "n*s"),
            (2, Kind::Pattern, "n*"),
            (3, Kind::Pattern, "x*"),
            (3, Kind::Shard, "news"),
        ] {
            change(&mut registry, lane, kind, name, true);
        }
        assert_eq!(route(&registry, Kind::Channel, "news"), (vec![0, 1, 2], 5));
        assert_eq!(route(&registry, Kind::Channel, "nothing"), (vec![2], 1));
        assert_eq!(route(&registry, Kind::Shard, "news"), (vec![3], 1));
        assert_eq!(route(&registry, Kind::Channel, "other"), (vec![], 0));
        change(&mut registry, 2, Kind::Channel, "news", false);
        change(&mut registry, 2, Kind::Pattern, "n*", false);
        assert_eq!(route(&registry, Kind::Channel, "news"), (vec![0, 1, 2], 3));
        change(&mut registry, 2, Kind::Channel, "news", false);
        assert_eq!(route(&registry, Kind::Channel, "news"), (vec![0, 1], 2));
    }

    #[test]
    fn each_port_counts_its_own_subscribers() {
        let mut registry = Registry::default();
        let mut apply = |lane, is_of_lane_port, is_added| {
            for kind in [Kind::Channel, Kind::Pattern] {
                let name = Bytes::from_static(b"a");
                registry.change(
                    LaneId(lane),
                    &Change { kind, name, is_added, is_of_lane_port },
                    true,
                );
            }
            let ports =
                [Audience::MainPort, Audience::LanePort(LaneId(0)), Audience::LanePort(LaneId(1))];
            let [first, second] = [0, 1].map(|it| registry.lane_port_patterns(LaneId(it)));
            let counts = ports.map(|port| registry.count(Kind::Channel, b"a", port));
            (counts, [registry.main_port_patterns(), first, second])
        };
        assert_eq!(apply(0, false, true), ([1, 0, 0], [1, 0, 0]));
        assert_eq!(apply(0, true, true), ([1, 1, 0], [1, 1, 0]));
        assert_eq!(apply(0, true, true), ([1, 2, 0], [1, 1, 0]));
        assert_eq!(apply(1, false, true), ([2, 2, 0], [1, 1, 0]));
        assert_eq!(apply(0, false, false), ([1, 2, 0], [1, 1, 0]));
        assert_eq!(apply(1, false, false), ([0, 2, 0], [0, 1, 0]));
        assert_eq!(apply(0, true, false), ([0, 1, 0], [0, 1, 0]));
        assert_eq!(apply(0, true, false), ([0, 0, 0], [0, 0, 0]));
    }

    #[test]
    fn names_are_counted_and_listed_on_their_home_lane() {
        let mut registry = Registry::default();
        for name in ["a", "b", "ab", "away"] {
            change(&mut registry, 1, Kind::Channel, name, true);
        }
        assert_eq!((registry.channels(), registry.patterns()), (3, 0));
        assert_eq!(registry.count(Kind::Channel, b"a", Audience::All), 1);
        assert_eq!(registry.count(Kind::Channel, b"away", Audience::All), 0);
        assert_eq!(registry.count(Kind::Channel, b"z", Audience::All), 0);
        let mut all = Vec::new();
        let mut cursor = 0;
        loop {
            cursor = registry
                .scan(Kind::Channel, Audience::All, cursor, 2, |name| all.push(name.to_vec()));
            if cursor == 0 {
                break;
            }
        }
        all.sort();
        assert_eq!(all, [b"a".to_vec(), b"ab".to_vec(), b"b".to_vec()]);
        for name in ["a", "b", "ab", "away"] {
            change(&mut registry, 1, Kind::Channel, name, false);
        }
        assert_eq!(registry.channels(), 0);
        assert!(!registry.has_channels());
    }
}
