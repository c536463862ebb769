//! Tests the invalidation of tags, classes and patterns in three regions. Each round of a broadcast reaches the lanes one
//! by one, while links stall, shards move, regions return to old disks and tombstones are folded or forgotten early.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use fastrand::Rng;
use ringlane_base::{Database, Shard};
use ringlane_store::regions::{
    Dot, JobProgress, Pattern, Round, RoundId, RoundJob, RoundReply, Rule, Target, leave_out,
};
use ringlane_store::{Annotations, Expiry, Intent, Invalidated, NewValue, PatternWalk, Stamp};

use super::judge::read;
use super::region::{Region, Succession};
use super::trace::keys;
use super::world::World;

const SHARDS: usize = 3;
const CROWDED_ROOM_BYTES: usize = 16 << 10;
const HOUR_MS: i64 = 3_600_000;
const HEALING_MS: u64 = 65_000;
/// A lane with a slow clock and no shard is promoted 12 s after its region has applied a pattern, and takes a write at once.
const SLOW_SUCCESSOR_SEED: u64 = 1487;

static KEYS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let counts = [("copy", 10), ("invalidate", 6), ("local", 2)];
    counts.into_iter().flat_map(|(class, count)| keys(class, SHARDS).take(count)).collect()
});

struct Flight {
    id: RoundId,
    round: Round,
    from: usize,
    /// The lanes that have yet to apply it.
    lanes: BTreeSet<usize>,
    reply: Option<RoundReply>,
}

/// Carries the rounds of one region, as the server's jobs do.
#[derive(Default)]
struct Rounds {
    flights: Vec<Flight>,
    is_stalled: bool,
    /// A job has waited for the replicas at this time, so a failover keeps all changes before it.
    replicated_at: u64,
}

impl Rounds {
    /// Lets one lane apply one round. Returns whether there is more to do.
    fn step(&mut self, region: &mut Region, at: u64, random: &mut Rng) -> bool {
        let from = region.owners[0];
        if let Some((id, round)) = region.on_lane(from, at, |lane| {
            lane.store.review_broadcast();
            lane.store.next_round()
        }) {
            self.flights.push(Flight { id, round, from, lanes: primaries(region), reply: None });
        }
        random.shuffle(&mut self.flights);
        let flight = self.flights.pop_if(|_| !self.is_stalled);
        let has_stepped = flight.is_some();
        if let Some(mut flight) = flight {
            if let Some(lane) = flight.lanes.pop_first() {
                flight.reply = flight.reply.max(apply(&flight.round, region, lane, at));
                self.flights.push(flight);
            } else {
                if flight.round.has_items() {
                    self.replicated_at = at + 1;
                }
                region.on_lane(flight.from, at, |lane| {
                    lane.store.on_round_reply(flight.id, flight.reply);
                });
            }
        }
        close_uninformed_lanes(region, at);
        has_stepped
    }
}

fn primaries(region: &Region) -> BTreeSet<usize> {
    region.owners.iter().copied().collect()
}

fn apply(round: &Round, region: &mut Region, lane: usize, at: u64) -> Option<RoundReply> {
    let (mut job, mut met) = (RoundJob::default(), Invalidated::default());
    loop {
        match region.on_lane(lane, at, |lane| job.step(round, &mut lane.store, &mut met)) {
            JobProgress::More => {}
            JobProgress::Waits => region.step(lane, at),
            JobProgress::Done => return job.reply(),
        }
    }
}

fn close_uninformed_lanes(region: &mut Region, at: u64) {
    let now = region.now(at);
    for (index, lane) in region.lanes.iter_mut().enumerate() {
        lane.store.review_broadcast();
        let own = Shard::all()
            .zip(&region.owners)
            .filter(|it| *it.1 == index && lane.store.regions().knows_invalidations());
        lane.protocol.set_shards(&own.map(|it| it.0).collect(), now);
    }
}

/// The value of a write is its position among all writes.
#[derive(Debug)]
struct Write {
    region: usize,
    key: &'static str,
    tag: Option<u8>,
    version: Option<Stamp>,
}

#[derive(Debug)]
struct Invalidation {
    region: usize,
    target: Target,
    dot: Dot,
    ended_at: u64,
    writes_before: usize,
    /// The values that its region had.
    present: Vec<usize>,
}

impl Invalidation {
    fn matches(&self, write: &Write) -> bool {
        match &self.target {
            Target::Tag(tag) => match tag.strip_prefix(b"class:") {
                Some(class) => write.key.as_bytes().starts_with(class),
                None => tag == write.tag.as_slice(),
            },
            Target::Pattern(pattern) => {
                ringlane_base::glob::matches(&pattern.glob, write.key.as_bytes())
            }
            Target::Everything | Target::Tagged => unreachable!("no command names it"),
        }
    }

    fn outdates(&self, value: usize, write: &Write) -> bool {
        let is_older = match write.version {
            Some(version) => version < self.dot.stamp || self.present.contains(&value),
            None => {
                value < self.writes_before
                    && (write.region == self.region || !write.key.starts_with("local"))
            }
        };
        is_older && self.matches(write)
    }
}

struct Trace {
    world: World,
    random: Rng,
    rounds: [Rounds; 3],
    /// Data may be lost.
    is_rough: bool,
    /// Tags overflow their room, so values with tags may be lost. Some values then have none.
    is_crowded: bool,
    writes: Vec<Write>,
    invalidations: Vec<Invalidation>,
}

impl Trace {
    fn run(seed: u64) -> Result<(), String> {
        let mut random = Rng::with_seed(seed);
        let mut world = World::new(seed, &[2, 3, 3], SHARDS);
        world.regions.iter_mut().for_each(|it| it.skew_ms = HOUR_MS * random.i64(-1..=1));
        world.link_all();
        let (is_rough, is_crowded) = (seed % 2 == 1, seed % 3 == 1);
        for region in (0..3).filter(|_| is_crowded) {
            world.on_stores(region, |store| store.set_region_memory(Some(16 * CROWDED_ROOM_BYTES)));
        }
        let (rounds, writes, invalidations) = Default::default();
        let mut trace = Self { world, random, rounds, is_rough, is_crowded, writes, invalidations };
        for _ in 0..trace.random.usize(20..120) {
            let pause_ms = [1, 5, 50, 200, 1500][trace.random.usize(..5)];
            trace.run_for(pause_ms);
            trace.operate()?;
        }
        trace.world.stalled.clear();
        trace.rounds.iter_mut().for_each(|it| it.is_stalled = false);
        trace.run_for(HEALING_MS);
        KEYS.iter().try_for_each(|key| (0..3).try_for_each(|region| trace.judge(key, region)))
    }

    fn run_for(&mut self, duration_ms: u64) {
        let end = self.world.at + duration_ms;
        while self.world.at < end {
            let is_busy = [0, 1, 2].map(|region| self.step(region)).contains(&true);
            self.world.run_for(if is_busy { 1 } else { (end - self.world.at).min(250) });
        }
    }

    fn step(&mut self, region: usize) -> bool {
        self.rounds[region].step(&mut self.world.regions[region], self.world.at, &mut self.random)
    }

    fn operate(&mut self) -> Result<(), String> {
        let (region, at) = (self.random.usize(..3), self.world.at);
        let shard = Shard::new(self.random.u16(..SHARDS as u16)).unwrap();
        match self.random.u8(..100) {
            0..2 if self.is_rough => {
                self.invalidate(region);
                self.forget(region, Shard::new(0).unwrap());
            }
            2..4 => {
                self.invalidate(region);
                self.interrupt_broadcast((region + 1) % 3);
            }
            0..8 => self.invalidate(region),
            8..18 => {
                let link = (region, (region + self.random.usize(1..3)) % 3);
                self.world.stalled = &self.world.stalled ^ &BTreeSet::from([link]);
            }
            18..28 => self.move_shard(region, shard, Succession::Handover),
            28..34 if self.is_rough => {
                let since = at
                    .saturating_sub(self.random.u64(..2000))
                    .max(self.rounds[region].replicated_at);
                self.move_shard(region, shard, Succession::Failover { since });
            }
            34..42 if self.is_rough => self.forget(region, shard),
            42..48 if self.is_rough => self.rounds[region].is_stalled ^= true,
            48 if self.is_rough => self.restore(region),
            _ => return self.write(region),
        }
        Ok(())
    }

    fn forget(&mut self, region: usize, shard: Shard) {
        let region = &mut self.world.regions[region];
        region.on_lane(region.owners[shard.index()], self.world.at, |lane| {
            lane.store.forget_up_to(shard, &lane.store.regions().seen(shard).clone());
        });
    }

    /// Lets tombstones arrive, and replaces the primary of the first shard before its rounds reach a lane.
    fn interrupt_broadcast(&mut self, region: usize) {
        self.rounds[region].is_stalled = true;
        self.run_for(200);
        self.rounds[region].flights.clear();
        self.rounds[region].is_stalled = false;
        self.move_shard(region, Shard::new(0).unwrap(), Succession::Handover);
    }

    fn move_shard(&mut self, index: usize, shard: Shard, succession: Succession) {
        let region = &mut self.world.regions[index];
        region.move_shard(
            shard,
            self.random.usize(..region.lanes.len()),
            succession,
            self.world.at,
        );
        self.rounds[index].flights.iter_mut().for_each(|it| it.lanes = primaries(region));
    }

    /// Restarts a region from an old disk.
    fn restore(&mut self, region: usize) {
        let since = self.random.u64(..self.world.at);
        self.invalidations.retain(|it| it.region != region || it.ended_at < since);
        self.rounds[region] = Rounds { replicated_at: self.world.at, ..Rounds::default() };
        for shard in Shard::all().take(SHARDS) {
            self.move_shard(region, shard, Succession::Failover { since });
        }
        while self.step(region) {}
    }

    fn read(&mut self, key: &str, region: usize) -> Option<usize> {
        self.world.regions[region].on_key(key, self.world.at, read).map(|it| it as usize)
    }

    fn write(&mut self, region: usize) -> Result<(), String> {
        let (key, tag) =
            (KEYS[self.random.usize(..KEYS.len())].as_str(), self.random.u8(b'a'..=b'c'));
        let tag = Some(tag).filter(|it| !self.is_crowded || *it != b'c');
        let tags = tag.as_ref().map(std::slice::from_ref);
        let value = NewValue::Integer(self.writes.len() as i64);
        let here = &mut self.world.regions[region];
        let version = here.on_key(key, self.world.at, |store, key| {
            let annotations = Annotations { tags: tags.as_slice(), ..Annotations::default() };
            store.set_with(key, value, Expiry::Never, Intent::Annotated(annotations)).unwrap();
            store.dot(key).map(|it| it.stamp)
        });
        self.writes.push(Write { region, key, tag, version });
        let latest =
            self.invalidations.iter().filter(|it| it.region == region).map(|it| it.dot.stamp).max();
        if version.is_some() && version < latest {
            return Err(format!(
                "order: {key} got {version:?} after an invalidation at {latest:?}"
            ));
        }
        Ok(())
    }

    /// Runs a client's command until it is answered.
    fn invalidate(&mut self, region: usize) {
        let target = match self.random.u8(..10) {
            0 => Target::Tag("class:copy".into()),
            1 => Target::Tag("class:invalidate".into()),
            2..5 => {
                let glob = ["*[0-3]", "*[4-9]"][self.random.usize(..2)].into();
                Target::Pattern(Pattern { database: Database(0), glob, allowed: vec!["*".into()] })
            }
            _ => Target::Tag(vec![self.random.u8(b'a'..=b'c')]),
        };
        let present = KEYS.iter().filter_map(|key| self.read(key, region)).collect();
        let (here, first_shard) = (&mut self.world.regions[region], Shard::new(0).unwrap());
        invalidate_locally(&target, here, self.world.at);
        let lane = here.owners[0];
        self.announce(region, [target.clone()]);
        let store = &self.world.regions[region].lanes[lane].store;
        let incarnation = store.regions().incarnation(first_shard).unwrap();
        let dot = Dot { stamp: store.regions().seen(first_shard).get(incarnation), incarnation };
        let (ended_at, writes_before) = (self.world.at, self.writes.len());
        self.invalidations.push(Invalidation {
            region,
            target,
            dot,
            ended_at,
            writes_before,
            present,
        });
        if self.is_crowded && self.random.bool() {
            self.announce(region, (0..200).map(|it| Target::Tag(format!("{it:0250}").into())));
        }
    }

    fn announce(&mut self, region: usize, targets: impl IntoIterator<Item = Target>) {
        let here = &self.world.regions[region];
        let lane = here.owners[0];
        let mut announcement = here.lanes[lane].store.announcement(targets).unwrap();
        self.rounds[region].is_stalled = false;
        while self.world.regions[region]
            .on_lane(lane, self.world.at, |it| announcement.step(&mut it.store))
            != JobProgress::Done
        {
            self.run_for(1);
        }
    }

    fn judge(&mut self, key: &str, region: usize) -> Result<(), String> {
        let held = self.read(key, region);
        let cause = |value: usize| {
            self.invalidations.iter().find(|it| it.outdates(value, &self.writes[value]))
        };
        if let Some((value, cause)) = held.zip(held.and_then(cause)) {
            return Err(format!(
                "stale: region {region} has {value}, {:?}, despite {cause:?}",
                self.writes[value]
            ));
        }
        let is_owed = |it: &Write| {
            it.key == key
                && (it.version.is_some() || (key.starts_with("local") && it.region == region))
        };
        let newest =
            self.writes.iter().enumerate().filter(|it| is_owed(it.1)).max_by_key(|it| it.1.version);
        let may_be_lost = |it: &Write| self.is_rough || (self.is_crowded && it.tag.is_some());
        match newest.filter(|it| !may_be_lost(it.1) && held.is_none() && cause(it.0).is_none()) {
            Some(write) => Err(format!("missing: region {region} lacks {write:?}")),
            None => Ok(()),
        }
    }
}

fn invalidate_locally(target: &Target, region: &mut Region, at: u64) {
    for lane in primaries(region) {
        region.on_lane(lane, at, |lane| match target {
            Target::Tag(tag) => _ = lane.store.invalidate(tag),
            Target::Pattern(Pattern { database, glob, .. }) => {
                let (matches, mut walk) =
                    (|key: &[u8]| ringlane_base::glob::matches(glob, key), PatternWalk::default());
                while !lane.store.invalidate_matching(*database, matches, &mut walk, 100, |_| false)
                {
                }
            }
            Target::Everything | Target::Tagged => unreachable!("no command names it"),
        });
    }
}

#[test]
fn invalidations_remove_the_older_values_and_no_others() {
    let seeds = std::env::var("RINGLANE_SEEDS").map_or(100, |it| it.parse().unwrap());
    for seed in 0..seeds {
        assert_eq!(Trace::run(seed), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_new_primary_writes_above_the_invalidations_of_its_region() {
    assert_eq!(Trace::run(SLOW_SUCCESSOR_SEED), Ok(()));
}

#[test]
fn each_rule_is_needed() {
    for rule in Rule::OF_TARGETS {
        leave_out(Some(rule));
        let seed =
            [SLOW_SUCCESSOR_SEED].into_iter().chain(0..500).find(|seed| Trace::run(*seed).is_err());
        let seed = seed.unwrap_or_else(|| panic!("no seed fails without {rule:?}"));
        println!("Without {rule:?}, seed {seed} fails.");
        leave_out(None);
        assert_eq!(Trace::run(seed), Ok(()), "seed {seed}");
    }
}
