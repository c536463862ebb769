//! Runs a cluster under the usual faults while all nodes change its users and their `node-tls`.

use std::collections::BTreeMap;

use ringlane_cluster_core::control::ControlInput;
use ringlane_cluster_core::documents::DocumentChange;
use ringlane_cluster_core::users::UsersChange;
use ringlane_cluster_core::{Member, Topology};

use crate::clock::MS;
use crate::world::World;
use crate::{FAULT_TIME, HEALING_MAX};

const STEP: u64 = 100 * MS;

/// The user to whose rules each change appends a byte.
const USER: &[u8] = b"user";

/// Runs a seed, and returns how often the users have changed. The error says what went wrong.
pub fn run(seed: u64) -> Result<u64, String> {
    let mut world = World::new(seed, None, false)?;
    world.ends = true;
    let mut versions_at_start = BTreeMap::new();
    while world.at < FAULT_TIME {
        let before = world.log.table().users().version();
        world.run_until(world.at + STEP)?;
        for node in &world.nodes {
            versions_at_start.entry(node.me).or_insert(before);
        }
        check(&world, &versions_at_start)?;
        change(&mut world);
    }
    world.heal();
    for is_required in [true, false] {
        converge(&mut world, is_required)?;
    }
    Ok(world.log.table().users().version())
}

fn change(world: &mut World) {
    let at = world.rng.usize(..world.nodes.len());
    if !world.runs(at) {
        return;
    }
    let (node, mut outputs) = (&mut world.nodes[at], Vec::new());
    node.control.offer_tls(world.rng.u8(..10) > 0);
    let users = node.control.table().users();
    let rules = [users.get(USER).unwrap_or_default(), &[at as u8]].concat();
    let change =
        UsersChange::of_some(users.version(), [(USER, Some(rules))]).expect("a run is short");
    let now = node.clock.now(world.at);
    node.tell(ControlInput::Propose(DocumentChange::Users(change)), now, &mut outputs);
    world.grant(at, outputs);
}

fn check(world: &World, versions_at_start: &BTreeMap<Member, u64>) -> Result<(), String> {
    let table = world.log.table();
    // Under protocol 2, this also shows that the table holds nothing that the old format lacks.
    if Topology::from_bytes(&table.to_bytes()).as_ref() != Ok(table) {
        return Err(format!("a snapshot would differ from {table:?}"));
    }
    if table.users().get(USER).map_or(0, <[u8]>::len) as u64 != table.users().version() {
        return Err("a change of the users has overwritten another".to_owned());
    }
    let outdated = world.nodes.iter().find(|node| {
        node.control.may_write(node.clock.now(world.at))
            && node.control.table().users().version() < versions_at_start[&node.me]
    });
    outdated.map_or(Ok(()), |it| {
        Err(format!("{:?} has a lease, and users from before its start", it.me))
    })
}

/// Waits for the requirement of TLS to follow the offer of the first node, while all others offer it.
fn converge(world: &mut World, is_required: bool) -> Result<(), String> {
    let deadline = world.at + HEALING_MAX;
    while world.log.table().requires_tls() != (is_required && world.plan.upgrades) {
        if world.at > deadline {
            return Err(format!("the requirement of TLS has not become {is_required}"));
        }
        for (at, node) in world.nodes.iter_mut().enumerate() {
            node.control.offer_tls(is_required || at > 0);
        }
        world.remove_lost();
        world.run_until(world.at + STEP)?;
    }
    Ok(())
}
