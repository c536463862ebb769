//! Simulates one region: its lanes with their real stores, and the groups that its replicas and disks receive.

use fastrand::Rng;
use ringlane_base::{Database, HashSeed, Millis, Now, SLOTS_PER_SHARD, Shard, ShardSet, Slot};
use ringlane_cluster_regions::{Identity, LinkStatus, Regions, SessionId};
use ringlane_store::{
    Budget, Class, Classes, Detail, Key, Listener, Options, Role, Store, SyncProgress,
};

use super::judge::Knowledge;

/// The wall clock at the start of a run.
const START_MS: u64 = 1_800_000_000_000;
/// The name of each class, which is its prefix too, and its options.
const CLASSES: [(&str, &[&str]); 4] = [
    ("copy", &["regions", "copy"]),
    ("kept", &["regions", "copy", "evict", "no"]),
    ("invalidate", &["regions", "invalidate"]),
    ("sum", &["regions", "sum"]),
];

/// A connection, and the position of a request on it.
pub type RequestId = (SessionId, u64);

pub struct Lane {
    pub store: Store,
    pub protocol: Regions<RequestId>,
    /// The store has upkeep left.
    has_upkeep: bool,
}

pub struct Region {
    pub name: String,
    pub lanes: Vec<Lane>,
    /// The lane that is primary of each shard.
    pub owners: Vec<usize>,
    pub skew_ms: i64,
    /// It is kept only in runs that are judged.
    pub knowledge: Option<Knowledge>,
    /// The groups of each shard with their times. A replica or a disk has the first ones of them.
    groups: Vec<Vec<(u64, Vec<u8>)>>,
    /// The steady clock at the start of the run.
    booted_ms: u64,
}

/// How a shard gets to its next primary.
#[derive(Clone, Copy, Debug)]
pub enum Succession {
    /// A full sync and a handover, which lose nothing.
    Handover,
    /// A replica or a disk has the groups from before this time.
    Failover { since: u64 },
}

pub fn shard_of(key: &str) -> Shard {
    Shard::of(Slot::of(key.as_bytes()))
}

impl Region {
    pub fn new(name: &str, lanes: usize, shards: usize, random: &mut Rng) -> Self {
        let mut region = Self {
            name: name.to_owned(),
            lanes: (0..lanes).map(|_| Lane::new(name, shards, random)).collect(),
            owners: (0..shards).map(|_| random.usize(..lanes)).collect(),
            skew_ms: 0,
            knowledge: None,
            groups: vec![Vec::new(); shards],
            booted_ms: random.u64(1..1 << 30),
        };
        let (identity, now) =
            (Identity { name: Some(name.to_owned()), id: random.u64(..) }, region.now(0));
        for (index, lane) in region.lanes.iter_mut().enumerate() {
            lane.store.begin_turn(now);
            for (shard, _) in Shard::all().zip(&region.owners).filter(|(_, owner)| **owner != index)
            {
                lane.store.set_role(shard, Role::Absent);
            }
            lane.protocol.set_identity(identity.clone(), now);
            lane.announce_shards(shards, now);
        }
        region
    }

    pub fn now(&self, at: u64) -> Now {
        Now {
            wall: Millis((START_MS + at).saturating_add_signed(self.skew_ms)),
            steady: Millis(self.booted_ms + at),
        }
    }

    pub fn set_links(&mut self, names: &[String], at: u64) {
        let now = self.now(at);
        self.lanes.iter_mut().for_each(|lane| lane.protocol.set_links(names, now));
    }

    /// The status of all links together.
    pub fn status(&self, at: u64) -> LinkStatus {
        let mut sum = LinkStatus::default();
        self.lanes
            .iter()
            .flat_map(|lane| lane.protocol.status(self.now(at)))
            .for_each(|it| sum.merge(&it));
        sum
    }

    /// Runs something on a lane, and passes its changes on to the replicas.
    pub fn on_lane<R>(&mut self, lane: usize, at: u64, run: impl FnOnce(&mut Lane) -> R) -> R {
        let (now, lane) = (self.now(at), &mut self.lanes[lane]);
        lane.store.begin_turn(now);
        let result = run(lane);
        let mut changed = ShardSet::default();
        lane.store.take_groups(&mut |shard, group| {
            changed.insert(shard);
            self.groups[shard.index()].push((at, group.clone()));
        });
        lane.has_upkeep |= !changed.is_empty();
        if let Some(knowledge) = &mut self.knowledge {
            changed.iter().for_each(|shard| knowledge.observe(&mut lane.store, shard, at));
        }
        result
    }

    /// Runs a command on the primary of a key.
    pub fn on_key<R>(
        &mut self,
        key: &str,
        at: u64,
        run: impl FnOnce(&mut Store, &Key<'_>) -> R,
    ) -> R {
        self.on_lane(self.owners[shard_of(key).index()], at, |lane| {
            let key = lane.store.key(Database(0), key.as_bytes());
            run(&mut lane.store, &key)
        })
    }

    pub fn due(&self, lane: usize) -> Option<u64> {
        let Lane { store, protocol, has_upkeep } = &self.lanes[lane];
        if *has_upkeep {
            Some(0)
        } else {
            protocol.due(store).map(|due| due.since(Millis(self.booted_ms)))
        }
    }

    pub fn step(&mut self, lane: usize, at: u64) {
        let now = self.now(at);
        self.on_lane(lane, at, |lane| {
            lane.has_upkeep = lane.store.work(Budget { units: 1000 }).more;
            if lane.protocol.due(&lane.store).is_some_and(|due| due <= now.steady) {
                lane.protocol.step(&mut lane.store, now);
            }
        });
    }

    /// Builds a replica of the shard on the lane `to`, and promotes it.
    pub fn move_shard(&mut self, shard: Shard, to: usize, succession: Succession, at: u64) {
        let (from, shards, now) = (self.owners[shard.index()], self.owners.len(), self.now(at));
        let groups = match succession {
            Succession::Handover => self.on_lane(from, at, |lane| lane.full_sync(shard, at)),
            Succession::Failover { since } => {
                if let Some(knowledge) = &mut self.knowledge {
                    knowledge.lose(shard, since);
                }
                self.groups[shard.index()].retain(|(made_at, _)| *made_at < since);
                self.groups[shard.index()].clone()
            }
        };
        self.lanes[from].store.set_role(shard, Role::Absent);
        self.lanes[from].announce_shards(shards, now);
        self.owners[shard.index()] = to;
        let booted = Millis(self.booted_ms);
        self.on_lane(to, at, |lane| {
            lane.store.set_role(shard, Role::Replica);
            for (made_at, group) in &groups {
                lane.store
                    .follow(shard, group, booted.plus(*made_at))
                    .expect("a replica can follow its primary");
            }
            lane.store.set_role(shard, Role::Own);
            match succession {
                Succession::Handover => lane.store.continue_incarnation(shard),
                Succession::Failover { .. } => lane.store.end_incarnation(shard),
            }
            lane.announce_shards(shards, now);
            lane.has_upkeep = true;
        });
    }
}

impl Lane {
    fn new(region: &str, shards: usize, random: &mut Rng) -> Self {
        let slots = 0..(shards * SLOTS_PER_SHARD) as u16;
        let mut store = Store::new(Options {
            hash_seed: HashSeed(random.u64(..)),
            random_seed: random.u64(..),
            databases: 1,
            slots,
        });
        store.keep_shards();
        store.listen(Listener::Replicas, Detail::Changes);
        store.set_region(Some(region));
        let add = |classes: Classes, (name, options): &(&str, &[&str])| {
            classes.with(Class::parse(&[&[*name, *name], *options].concat())?)
        };
        store.set_classes(
            &CLASSES.iter().try_fold(Classes::default(), add).expect("the classes are valid"),
        );
        Self { store, protocol: Regions::new(random.u64(..)), has_upkeep: true }
    }

    fn announce_shards(&mut self, shards: usize, now: Now) {
        let own = Shard::all().take(shards).filter(|shard| self.store.role(*shard) == Role::Own);
        self.protocol.set_shards(&own.collect(), now);
    }

    fn full_sync(&mut self, shard: Shard, at: u64) -> Vec<(u64, Vec<u8>)> {
        let (id, mut parts) = (self.store.begin_sync(shard), Vec::new());
        loop {
            let (copied, part) = self.store.next_sync_part(id, 256);
            parts.push((at, part));
            if copied != SyncProgress::Some {
                assert_eq!(copied, SyncProgress::All, "no slot is pinned");
                self.store.end_sync(id);
                return parts;
            }
        }
    }
}
