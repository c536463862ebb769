//! Runs a random sequence of commands and faults in three regions, heals the links, and has the result judged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use fastrand::Rng;
use ringlane_base::{Database, Due, Shard, ShardSet};
use ringlane_cluster_regions::{LinkState, LinkStatus};
use ringlane_store::regions::{Dot, Incarnation};
use ringlane_store::{Expiry, Key, NewValue, Removal, Stamp, Store, Value};

use super::judge::{Evidence, FLOOD_PREFIX, Fact, Knowledge, Severity, read};
use super::region::{Succession, shard_of};
use super::world::World;

const SHARDS: usize = 3;
const HOUR_MS: i64 = 3_600_000;
/// A replica lags by less than this, which is within the age at which reports count.
const TAIL_MS_MAX: u64 = 4000;
/// The longest that a session takes to notice a lost message, and then two rounds of relaying.
const HEALING_MS: u64 = 65_000;
/// The interval of the routine scans, and a margin.
const ROUTINE_MS: u64 = 630_000;
/// Its room fits the tombstones of `SESSIONS`, and filters of a few blocks.
const SMALL_MEMORY_BYTES: usize = 16 * 400;
/// This many evictions saturate such a filter.
const FLOOD_KEYS: usize = 100;
const SEVERITIES: [Severity; 7] = [
    Severity::Calm,
    Severity::Evicting,
    Severity::Crowded,
    Severity::Forgetful,
    Severity::Rough,
    Severity::Rough,
    Severity::Rough,
];

static SESSIONS: LazyLock<Vec<String>> = LazyLock::new(|| keys("kept", SHARDS).take(3).collect());
/// All regions have these keys before the first fault.
static IDLE: LazyLock<Vec<String>> = LazyLock::new(|| {
    ["copy:idle", "sum:idle"].into_iter().flat_map(|it| keys(it, SHARDS).take(2)).collect()
});
static COPIES: LazyLock<Vec<String>> = LazyLock::new(|| keys("copy", SHARDS).take(8).collect());
static FILLS: LazyLock<Vec<String>> =
    LazyLock::new(|| keys("invalidate", SHARDS).take(3).collect());
static COUNTERS: LazyLock<Vec<String>> = LazyLock::new(|| keys("sum", SHARDS).take(2).collect());

/// The keys of a class that lie in the first shards.
pub fn keys(class: &str, shards: usize) -> impl Iterator<Item = String> {
    (0..u32::MAX)
        .map(move |number| format!("{class}:{number}"))
        .filter(move |key| shard_of(key).index() < shards)
}

pub struct Trace {
    world: World,
    random: Rng,
    severity: Severity,
    is_printed: bool,
    /// The number of the present operation.
    operation: i64,
    increments: u32,
    written: BTreeMap<&'static str, BTreeMap<i64, Dot>>,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Set {
        key: &'static str,
        ttl_ms: Option<u64>,
    },
    Delete(&'static str),
    Increment(&'static str),
    Evict(&'static str),
    /// Many keys in the slot of this one are written and evicted.
    Flood(&'static str),
    Flush,
    /// The shard forgets its tombstones too early.
    Forget(Shard),
    Move(Shard, Succession),
    /// A command holds a key's slot, or a shard is paused, for a moment.
    Lock(&'static str),
    Pause(Shard),
    SetClock {
        skew_ms: i64,
    },
    ToggleLink {
        sender: usize,
    },
    DisturbConnection,
}

impl Trace {
    pub fn new(seed: u64, is_printed: bool) -> Self {
        let mut random = Rng::with_seed(seed);
        let mut world = World::new(random.u64(..), &[(); 3].map(|()| random.usize(1..=3)), SHARDS);
        world.delay_ms = pick(&mut random, &[1, 5, 40, 150]);
        let severity = SEVERITIES[seed as usize % SEVERITIES.len()];
        for region in &mut world.regions {
            let is_small =
                severity == Severity::Crowded || (severity > Severity::Crowded && random.bool());
            // Without any room, the tombstones of sessions and counters are folded too.
            let memory =
                if severity > Severity::Crowded && random.bool() { 0 } else { SMALL_MEMORY_BYTES };
            let is_upgraded = severity != Severity::Rough || is_small || random.bool();
            region.knowledge = Some(Knowledge::default());
            region.skew_ms = pick(&mut random, &[0, 0, HOUR_MS, -HOUR_MS]);
            let units = pick(&mut random, &[4, 20, usize::MAX]);
            for lane in &mut region.lanes {
                lane.store.set_region_memory(is_small.then_some(memory));
                lane.store.set_summarizes(is_upgraded);
                lane.protocol.set_slice_units(units);
                lane.protocol.set_compression(seed.is_multiple_of(3));
            }
        }
        world.link_all();
        if severity.has_idle_keys() {
            IDLE.iter().for_each(|key| {
                world.regions[0].on_key(key, 0, |store, key| increment(store, key, 1));
            });
            world.run_for(3 * TAIL_MS_MAX);
        }
        Self {
            world,
            random,
            severity,
            is_printed,
            operation: 0,
            increments: 0,
            written: BTreeMap::new(),
        }
    }

    pub fn run(mut self) -> Result<Report, String> {
        for operation in 1..self.random.i64(20..200) {
            self.operation = operation;
            self.world.run_for(pick(&mut self.random, &[1, 1, 5, 5, 20, 100, 300, 3000]));
            let region = self.random.usize(..self.world.regions.len());
            let operation = self.choose(region);
            if self.is_printed {
                println!(
                    "{} at {} ms in region {region}: {operation:?}",
                    self.operation, self.world.at
                );
            }
            self.perform(region, operation)?;
        }
        self.world.stalled.clear();
        if self.random.u8(..10) < 3 {
            self.world.lose_region();
            self.world.run_for(pick(&mut self.random, &[1, 20_000]));
            self.world.link_all();
        }
        self.world.run_for(HEALING_MS);
        let needed_routine_scan = self.judge().is_err();
        if needed_routine_scan {
            self.world.run_for(ROUTINE_MS);
        }
        Ok(Report { status: self.judge()?, needed_routine_scan })
    }

    fn choose(&mut self, region: usize) -> Operation {
        let (random, at, is_rough) =
            (&mut self.random, self.world.at, self.severity == Severity::Rough);
        let (is_crowded, forgets) =
            (self.severity >= Severity::Crowded, self.severity >= Severity::Forgetful);
        let [copy, fill, counter, session] = [&COPIES, &FILLS, &COUNTERS, &SESSIONS]
            .map(|keys| keys[random.usize(..keys.len())].as_str());
        let shard = shard_of(pick(random, &[copy, copy, fill, counter]));
        match random.u8(..100) {
            0..10 => Operation::Delete(copy),
            10..18 => Operation::Set { key: fill, ttl_ms: None },
            18..22 => Operation::Delete(fill),
            22..30 if self.increments < 60 => Operation::Increment(counter),
            30..32 if forgets => Operation::Delete(counter),
            32..40 if is_crowded || (self.severity == Severity::Evicting && region == 0) => {
                Operation::Evict(copy)
            }
            40..44 if is_crowded => Operation::Set { key: copy, ttl_ms: Some(random.u64(1..5000)) },
            44 if is_rough => Operation::Flush,
            45..50 if forgets => Operation::Forget(shard),
            50..53 if is_rough => {
                Operation::Move(shard, Succession::Failover { since: random.u64(..at) })
            }
            53..58 => Operation::Move(
                shard,
                Succession::Failover { since: at.saturating_sub(random.u64(..TAIL_MS_MAX)) },
            ),
            58..61 => Operation::Move(shard, Succession::Handover),
            61 => Operation::Lock(copy),
            62 => Operation::Pause(shard),
            63 => Operation::SetClock { skew_ms: pick(random, &[0, -HOUR_MS]) },
            64..72 => Operation::ToggleLink { sender: (region + random.usize(1..3)) % 3 },
            72..78 => Operation::DisturbConnection,
            78..82 => Operation::Set { key: session, ttl_ms: None },
            82..84 => Operation::Delete(session),
            84..86 if is_crowded => Operation::Flood(pick(random, &[copy, session])),
            _ => Operation::Set { key: copy, ttl_ms: None },
        }
    }

    fn perform(&mut self, index: usize, operation: Operation) -> Result<(), String> {
        let (region, at, number) = (&mut self.world.regions[index], self.world.at, self.operation);
        match operation {
            Operation::Set { key, ttl_ms } => self.write(index, key, |store, key| {
                let expiry = ttl_ms
                    .map_or(Expiry::Never, |ttl_ms| Expiry::At(Due::after(ttl_ms, store.now())));
                let is_fill = key.bytes.starts_with(b"invalidate") && store.peek(key).is_none();
                store.set(key, NewValue::Integer(number), expiry).expect("no limit is set");
                !is_fill
            })?,
            Operation::Delete(key) => self.write(index, key, |store, key| {
                store.remove(key, Removal::Deleted);
                !key.bytes.starts_with(b"sum")
            })?,
            Operation::Increment(key) => {
                region.on_key(key, at, |store, key| increment(store, key, 1 << self.increments));
                self.increments += 1;
            }
            Operation::Evict(key) => {
                _ = region.on_key(key, at, |store, key| store.remove(key, Removal::Evicted));
            }
            Operation::Flood(beside) => region.on_key(beside, at, |store, _| {
                for index in 0..FLOOD_KEYS {
                    let name = format!("{FLOOD_PREFIX}{{{beside}}}{number}:{index}");
                    let key = store.key(Database(0), name.as_bytes());
                    increment(store, &key, 1);
                    store.remove(&key, Removal::Evicted);
                }
            }),
            Operation::Flush => self.flush(index),
            Operation::Forget(shard) => region.on_lane(region.owners[shard.index()], at, |lane| {
                lane.store.forget_up_to(shard, &lane.store.regions().seen(shard).clone());
            }),
            Operation::Move(shard, succession) => {
                region.move_shard(shard, self.random.usize(..region.lanes.len()), succession, at);
            }
            Operation::Lock(key) => {
                region.on_key(key, at, |store, key| store.pin(key.slot));
                self.world.run_for(50);
                self.world.regions[index]
                    .on_key(key, self.world.at, |store, key| store.unpin(key.slot));
            }
            Operation::Pause(shard) => {
                self.pause(index, &ShardSet::from_iter([shard]));
                self.world.run_for(50);
                self.pause(index, &ShardSet::default());
            }
            Operation::SetClock { skew_ms } => region.skew_ms = skew_ms,
            Operation::ToggleLink { sender } => {
                self.world.stalled = &self.world.stalled ^ &BTreeSet::from([(index, sender)]);
            }
            Operation::DisturbConnection => self.world.disturb_connection(),
        }
        Ok(())
    }

    /// Runs a command, which returns whether it must outdate the older values of its key everywhere.
    fn write(
        &mut self,
        region: usize,
        key: &'static str,
        command: impl FnOnce(&mut Store, &Key<'_>) -> bool,
    ) -> Result<(), String> {
        let (shard, at) = (shard_of(key), self.world.at);
        let applied =
            self.knowledge(region).about(shard, key).into_iter().filter_map(Fact::dot).max();
        let dot = self.world.regions[region].on_key(key, at, |store, key| {
            let before = store.regions().seen(shard).clone();
            // The command counts even if the store has given it no dot.
            let stamp = Stamp::at(store.now().wall)
                .max(applied.map_or(Stamp(0), |dot| Stamp(dot.stamp.0 + 1)));
            let owed = Dot { stamp, incarnation: Incarnation(0) };
            command(store, key).then(|| {
                store.regions().seen(shard).iter().find(|dot| !before.covers(*dot)).unwrap_or(owed)
            })
        });
        let Some(dot) = dot else { return Ok(()) };
        self.written.entry(key).or_default().insert(self.operation, dot);
        self.knowledge(region).learn(shard, key.as_bytes(), Fact::Tombstone(dot), at);
        if Some(dot) > applied {
            Ok(())
        } else {
            Err(format!("order: {key} got {dot:?} after {applied:?}"))
        }
    }

    fn flush(&mut self, region: usize) {
        let at = self.world.at;
        for key in COPIES.iter().chain(&*SESSIONS) {
            if let Some(value) = self.world.regions[region].on_key(key, at, read) {
                self.knowledge(region).learn(
                    shard_of(key),
                    key.as_bytes(),
                    Fact::Flushed(value),
                    at,
                );
            }
        }
        let region = &mut self.world.regions[region];
        for lane in 0..region.lanes.len() {
            region.on_lane(lane, at, |lane| lane.store.flush(None));
        }
    }

    fn pause(&mut self, region: usize, shards: &ShardSet) {
        let now = self.world.regions[region].now(self.world.at);
        self.world.regions[region]
            .lanes
            .iter_mut()
            .for_each(|lane| lane.protocol.set_paused(shards, now));
    }

    fn knowledge(&mut self, region: usize) -> &mut Knowledge {
        self.world.regions[region].knowledge.get_or_insert_default()
    }

    fn judge(&mut self) -> Result<LinkStatus, String> {
        self.judge_keys(&COPIES, Evidence::judge_copy)?;
        self.judge_keys(&SESSIONS, Evidence::judge_kept)?;
        self.judge_keys(&IDLE, Evidence::judge_idle)?;
        self.judge_keys(&FILLS, Evidence::judge_invalidate)?;
        self.judge_keys(&COUNTERS, Evidence::judge_sum)?;
        let mut status = LinkStatus::default();
        self.world.regions.iter().for_each(|region| status.merge(&region.status(self.world.at)));
        if status.state != LinkState::Up || !status.is_synced() {
            return Err(format!("a link has not recovered: {status:?}"));
        }
        if status.counts.resets > 0 && self.severity < Severity::Crowded {
            return Err("a shard was reset although nothing was forgotten early".to_owned());
        }
        Ok(status)
    }

    fn judge_keys(
        &mut self,
        keys: &'static [String],
        judge: fn(&Evidence) -> Result<(), &'static str>,
    ) -> Result<(), String> {
        for key in keys {
            let (at, regions) = (self.world.at, 0..self.world.regions.len());
            let evidence = Evidence {
                severity: self.severity,
                values: self
                    .world
                    .regions
                    .iter_mut()
                    .map(|region| region.on_key(key, at, read))
                    .collect(),
                facts: regions
                    .map(|region| self.knowledge(region).about(shard_of(key), key))
                    .collect(),
                written: self.written.entry(key).or_default().clone(),
            };
            judge(&evidence).map_err(|verdict| {
                format!("{verdict}: {key} in {:?} is {:?}", shard_of(key), evidence.values)
            })?;
        }
        Ok(())
    }
}

/// Statistics of a run, which show that it exercised the regions.
#[derive(Debug)]
pub struct Report {
    /// The final status of all links together.
    pub status: LinkStatus,
    /// The regions agreed only after the scans that run every ten minutes.
    pub needed_routine_scan: bool,
}

fn increment(store: &mut Store, key: &Key<'_>, by: i64) {
    let add = |old: Option<Value<'_>>| {
        Ok::<_, ()>(if let Some(Value::Integer(old)) = old { old + by } else { by })
    };
    assert!(matches!(store.set_counted(key, add), Ok(Ok(_))), "no limit is set");
}

fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}
