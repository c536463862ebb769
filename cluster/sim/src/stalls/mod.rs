//! Simulates a primary whose replicas are slow or frozen, in both layouts, and checks what its loss would cost. Each fault
//! starts with its kind: lost, lag, stalled or evicted.

mod world;

use ringlane_cluster_core::{Layout, Step};

use crate::{Rule, run_without};
use world::{PRIMARY, REPLICAS, VALUE_BYTES, World};

/// What the manual promises: a failover loses at most this much of `async` writes, beyond the round trip.
const LOST_MS_MAX: u64 = 100;

/// A backlog that an overload does not fill, and one that a stall does.
const LARGE_LOG_BYTES: usize = 64 << 20;
const SMALL_LOG_BYTES: usize = 512 << 10;

const STALL_MS: u64 = 1800;
const POOL_BYTES: usize = 8 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// Clients write more than the links carry. In half of the runs one replica is frozen.
    Overload,
    /// The links deliver only every 200 ms, as a slow one does with long values.
    RareDeliveries,
    /// One replica freezes, and later the other, while the links have room.
    Freeze,
    /// Both replicas stall for longer than the backlog lasts, and the primary is lost during their repair.
    StallAndLoss,
    /// The stall of `StallAndLoss` in a full cache in the layout `single`, with replicas that have to free memory
    /// afterwards.
    StallWhenFull,
}

impl Scenario {
    pub const ALL: [Self; 5] = [
        Self::Overload,
        Self::RareDeliveries,
        Self::Freeze,
        Self::StallAndLoss,
        Self::StallWhenFull,
    ];
}

/// Runs a seed, without one of the rules if one is named.
pub fn run(scenario: Scenario, seed: u64, without: Option<Rule>) -> Result<(), String> {
    let layout = Layout::ALL[seed as usize % 2];
    run_without(without, || match scenario {
        Scenario::Overload => overload(World::new(seed, layout, LARGE_LOG_BYTES, None)?),
        Scenario::RareDeliveries => {
            deliver_rarely(World::new(seed, layout, LARGE_LOG_BYTES, None)?)
        }
        Scenario::Freeze => freeze(World::new(seed, layout, 8 * SMALL_LOG_BYTES, None)?),
        Scenario::StallAndLoss => stall_and_loss(World::new(seed, layout, SMALL_LOG_BYTES, None)?),
        Scenario::StallWhenFull => {
            stall_when_full(World::new(seed, Layout::Single, SMALL_LOG_BYTES, Some(POOL_BYTES))?)
        }
    })
}

fn overload(mut world: World) -> Result<(), String> {
    const MS: usize = 3000;
    world.latency_ms = [0, 2, 40][world.rng.usize(..3)];
    world.link_bytes_per_ms = 2 * VALUE_BYTES;
    world.writes_per_ms = world.rng.usize(3..12);
    world.is_frozen[1] = world.rng.bool();
    let round_trip_ms = 2 * world.latency_ms;
    let mut history = Vec::new();
    for ms in 0..MS {
        world.tick();
        history.push(world.fully_replicated_until());
        let Some(oldest) = world.oldest_unreplicated() else { continue };
        // The lag is that of the slower replica, whose acknowledgements may still be on their way. It sends them a moment late.
        let known_age_ms = world.now.since(history[ms.saturating_sub(round_trip_ms as usize + 3)]);
        let (lost_ms, age_ms) = (world.lost_ms(), world.now.since(oldest));
        if lost_ms > LOST_MS_MAX + round_trip_ms {
            return Err(format!("lost: a failover would cost {lost_ms} ms of writes"));
        }
        // A write reaches the log a few milliseconds late.
        let shown = world.lag_ms();
        let is_too_high = shown > 2 * known_age_ms + LOST_MS_MAX;
        if shown + 10 < age_ms || is_too_high {
            return Err(format!("lag: {shown} ms are shown instead of {age_ms}"));
        }
    }
    match world.written() {
        written if written < MS => {
            Err(format!("stalled: {written} writes leave the links half idle"))
        }
        _ => Ok(()),
    }
}

fn deliver_rarely(mut world: World) -> Result<(), String> {
    const PAUSE_MS: u64 = 200;
    (world.delivery_ms, world.link_bytes_per_ms, world.writes_per_ms) =
        (PAUSE_MS, VALUE_BYTES / 2, 2);
    for _ in 0..40 {
        world.run(PAUSE_MS);
        // A few writes pass after each second of a wait, so their number is bounded, but not their age.
        let lost = world.written() - world.count_held(REPLICAS[0], world.written());
        if (lost / world.writes_per_ms) as u64 > LOST_MS_MAX + PAUSE_MS {
            return Err(format!("lost: a failover would cost {lost} writes"));
        }
    }
    Ok(())
}

fn freeze(mut world: World) -> Result<(), String> {
    world.writes_per_ms = 2;
    // The last replica is waited for until it is known to make no progress.
    for (node, waited_ms_max) in REPLICAS.into_iter().zip([0, LOST_MS_MAX as usize]) {
        world.is_frozen[node] = true;
        let before = world.written();
        world.run(3000);
        let waited_ms = 3000 - (world.written() - before) / world.writes_per_ms;
        if waited_ms > waited_ms_max {
            return Err(format!("stalled: writes have waited {waited_ms} ms for node {node}"));
        }
        world.check_backlog()?;
    }
    Ok(())
}

fn stall_and_loss(mut world: World) -> Result<(), String> {
    world.writes_per_ms = 2;
    world.run(100);
    world.settle()?;
    let on_all = world.written();
    let late = stall(&mut world);
    let resumes_at = world.now.plus(world.rng.u64(..1000) * world.rng.u64(..2));
    let (dies_after, mut left_ms) = (world.changes + world.rng.usize(..5), world.rng.u64(1..300));
    world.writes_per_ms = world.rng.usize(..2);
    for _ in 0..10_000 {
        world.is_frozen[late] &= world.now < resumes_at;
        world.tick();
        world.check_successors()?;
        left_ms -= u64::from(world.changes >= dies_after);
        if left_ms == 0 {
            break;
        }
    }
    (world.is_frozen[late], world.is_frozen[PRIMARY], world.writes_per_ms) = (false, true, 0);
    for row in world.rows() {
        world.change(row, Step::Fence);
    }
    world.run(100);
    for row in world.rows() {
        let (_, successor) = world.successor(row).ok_or("lost: no replica can be promoted")?;
        world.change(row, Step::Promote(successor));
    }
    world.settle()?;
    match REPLICAS.into_iter().find(|node| world.count_held(*node, on_all) < on_all) {
        Some(node) => Err(format!("lost: node {node} lacks writes that were on all three")),
        None => Ok(()),
    }
}

fn stall_when_full(mut world: World) -> Result<(), String> {
    world.writes_per_ms = 8;
    world.run(1500);
    world.settle()?;
    let before = world.count_held(PRIMARY, world.written());
    let late = stall(&mut world);
    (world.is_frozen[late], world.writes_per_ms) = (false, 0);
    for node in REPLICAS {
        world.set_pool(node, POOL_BYTES / 4 * 3);
    }
    world.settle()?;
    match world.count_held(PRIMARY, world.written()) {
        after if after < before * 2 / 3 => {
            Err(format!("evicted: {after} of {before} keys are left"))
        }
        _ => Ok(()),
    }
}

/// Freezes both replicas past the backlog, and resumes either. Returns the other.
fn stall(world: &mut World) -> usize {
    let mut nodes = REPLICAS;
    (world.writes_per_ms, world.link_bytes_per_ms) = (4, 16 * VALUE_BYTES);
    for (node, ms) in nodes.into_iter().zip([world.rng.u64(..100), STALL_MS]) {
        world.is_frozen[node] = true;
        world.run(ms);
    }
    world.rng.shuffle(&mut nodes);
    world.is_frozen[nodes[0]] = false;
    nodes[1]
}
