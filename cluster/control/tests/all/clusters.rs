//! Tests clusters of three and five nodes with real sockets and disks: failures, restarts and operators' commands.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::Duration;

use ringlane_cluster_control::{NodeStatus, Question, StandingStatus, Status};
use ringlane_cluster_core::Shard;

use crate::support::{Cluster, Node, now, wait};

/// They wait most of the time, so all of them run at once.
#[test]
fn clusters_go_on_whatever_happens() {
    let scenarios: [(&str, fn()); 8] = [
        ("a killed leader", a_killed_leader_is_replaced_and_comes_back),
        ("a lost directory", a_node_without_its_directory_is_a_new_node),
        ("a cut-off leader", a_leader_that_is_cut_off_stops_before_others_take_over),
        ("slow answers", nodes_that_answer_slowly_elect_a_leader_and_get_leases),
        ("five nodes", five_nodes_go_on_without_two),
        ("a takeover", who_was_away_while_the_cluster_was_taken_over_joins_anew),
        ("an end in good order", who_is_about_to_end_leads_nothing_and_keeps_its_copies),
        ("weights and drains", operators_change_weights_and_drain_nodes),
    ];
    thread::scope(|scope| {
        for (name, run) in scenarios {
            thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, run).unwrap();
        }
    });
}

fn a_killed_leader_is_replaced_and_comes_back() {
    let mut cluster = Cluster::whole(3);
    cluster.wait_for_voters(3);
    let first = cluster.leader();
    let leader = wait("another leads when the first steps down", || {
        cluster.nodes[first].handle.as_ref().unwrap().leadership().step_down();
        Some(cluster.leader()).filter(|leader| *leader != first)
    });
    let name = cluster.nodes[leader].lanes.name().unwrap();
    cluster.nodes[leader].kill();
    let before = wait("the others have all primaries", || {
        let status = cluster.status().filter(|status| status.shards.led == 1024)?;
        let gone = status.nodes.iter().find(|node| node.node == name)?;
        (status.leader.as_ref() != Some(&name) && gone.leads == 0).then_some(status)
    });
    // With its directory it is the same node, but it has to sync all its shards again.
    cluster.nodes[leader].start().unwrap();
    let status = cluster.wait_until_whole(3);
    let node = status.nodes.iter().find(|node| node.node == name).unwrap();
    assert_eq!((node.starts, node.copies, status.nodes.len()), (2, 1024, 3));
    assert_eq!(status.cluster, before.cluster);
}

fn a_node_without_its_directory_is_a_new_node() {
    let mut cluster = Cluster::whole(3);
    let follower = (cluster.leader() + 1) % 3;
    let old = cluster.nodes[follower].lanes.name().unwrap();
    cluster.nodes[follower].kill();
    for node in [(follower + 1) % 3, (follower + 2) % 3] {
        // Its lease is still valid, but the status must not be reported as settled.
        let status = cluster.nodes[node].ask(Question::Status);
        assert!(!status.as_ref().is_ok_and(Status::is_whole), "{status:?}");
    }
    fs::remove_dir_all(cluster.nodes[follower].directory()).unwrap();
    cluster.nodes[follower].start().unwrap();
    let new = wait("it joins", || {
        let name = cluster.nodes[follower].lanes.name()?;
        let status = cluster.status()?;
        let node = status.nodes.iter().find(|node| node.node == name)?;
        (node.lives == Some(true)).then_some(name)
    });
    assert_ne!(old, new);
    // Only an operator can declare that the old node will not return.
    wait("the old one is removed", || {
        let status = cluster.status()?;
        let gone = status.nodes.iter().find(|node| node.node == old)?;
        if gone.standing != StandingStatus::Removed {
            // On a busy machine there may be no answer in time, and then it is asked again.
            let _ = cluster.nodes[follower].ask(Question::Remove { node: old.clone() });
        }
        ((gone.standing, gone.copies) == (StandingStatus::Removed, 0)).then_some(())
    });
    cluster.wait_until_whole(3);
    // The new one votes in its place.
    cluster.wait_for_voters(3);
}

/// Which node takes writes for each shard at one moment, according to the lanes.
fn who_writes(cluster: &Cluster) -> BTreeMap<Shard, usize> {
    let versions = || -> Vec<Option<u64>> {
        cluster.nodes.iter().map(|node| node.lanes.table().map(|table| table.version)).collect()
    };
    loop {
        let (before, now) = (versions(), now());
        let shards: Vec<Vec<Shard>> =
            cluster.nodes.iter().map(|node| node.lanes.takes_writes_of(now)).collect();
        if versions() != before {
            continue; // What one of them said may have been over before the next was asked.
        }
        let mut writers = BTreeMap::new();
        for (at, shards) in shards.into_iter().enumerate() {
            for shard in shards {
                let other = writers.insert(shard, at);
                assert_eq!(other, None, "{shard:?} has two writers, {at} is one");
            }
        }
        return writers;
    }
}

fn a_leader_that_is_cut_off_stops_before_others_take_over() {
    let cluster = Cluster::whole(3);
    let leader = cluster.leader();
    wait("all shards take writes", || (who_writes(&cluster).len() == 1024).then_some(()));
    cluster.switchboard.cut_off(leader);
    wait("the others take all writes", || {
        let writers = who_writes(&cluster);
        (writers.len() == 1024 && !writers.values().any(|at| *at == leader)).then_some(())
    });
    wait("it knows that it leads no more", || {
        cluster.nodes[leader].status()?.leader.is_none().then_some(())
    });
    cluster.switchboard.heal();
    cluster.wait_until_whole(3);
    wait("all shards take writes", || (who_writes(&cluster).len() == 1024).then_some(()));
}

/// An answer takes longer than a lease's renewal, a voter's loyalty and the first wait between two elections.
fn nodes_that_answer_slowly_elect_a_leader_and_get_leases() {
    let mut cluster = Cluster::whole(3);
    cluster.wait_for_voters(3);
    let leader = cluster.leader();
    cluster.switchboard.delay_answers(Duration::from_millis(600));
    cluster.nodes[leader].kill();
    wait("the others take all writes", || (who_writes(&cluster).len() == 1024).then_some(()));
}

fn five_nodes_go_on_without_two() {
    let mut cluster = Cluster::whole(5);
    cluster.wait_for_voters(5);
    let leader = cluster.leader();
    for node in [leader, (leader + 1) % 5] {
        cluster.nodes[node].kill();
    }
    // Each shard has three replicas, so each has one left, and every primary is on a live node.
    wait("the others take all writes", || (who_writes(&cluster).len() == 1024).then_some(()));
}

fn who_was_away_while_the_cluster_was_taken_over_joins_anew() {
    let mut cluster = Cluster::whole(3);
    let before = cluster.wait_until_whole(3);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    wait("a single one of three decides nothing", || {
        (cluster.nodes[0].status()?.leader.is_none()
            && cluster.nodes[0].lanes.writes_until() < now())
        .then_some(())
    });
    let version = cluster.nodes[0].lanes.table().unwrap().version;
    let done = "needs no takeover";
    wait("it takes over", || match cluster.nodes[0].ask(Question::Takeover) {
        Ok(_) => Some(()),
        // An answer may have come too late.
        Err(error) => error.contains(done).then_some(()),
    });
    let after = wait("it leads", || cluster.status());
    assert_eq!(after.cluster, before.cluster);
    assert!(after.generation > before.generation);
    cluster.nodes[0].is_refused(&Question::Takeover, done);
    assert!(cluster.nodes[0].lanes.table().unwrap().version > version);
    for node in &mut cluster.nodes[1..3] {
        node.start().unwrap();
    }
    let status = cluster.wait_until_whole(3);
    assert_eq!((status.generation, status.nodes.len()), (after.generation, 3));
}

fn who_is_about_to_end_leads_nothing_and_keeps_its_copies() {
    let cluster = Cluster::whole(3);
    let name = cluster.nodes[0].lanes.name();
    cluster.nodes[0].lanes.resign();
    let status = wait("its primaries move to the others and stay there", || {
        let status = cluster.status().filter(Status::is_whole)?;
        let node = status.nodes.iter().find(|node| Some(&node.node) == name.as_ref())?;
        (node.leads == 0).then_some(status)
    });
    assert!(status.nodes.iter().all(|node| node.copies == 1024), "{status:?}");
}

fn operators_change_weights_and_drain_nodes() {
    let cluster = Cluster::whole(3);
    let address = |node: usize| {
        let address = &cluster.nodes[node].options.address;
        format!("{}:{}", address.host, address.port)
    };
    let nobody = Question::Drain { node: "cache9".to_owned() };
    cluster.nodes[0].is_refused(&nobody, "there is no node cache9");
    // Any node may be asked.
    let weights = vec![(address(0), 3), (address(1), 1)];
    let status = cluster.nodes[2].insist(&Question::Weights { weights });
    let weight = |status: &Status, node: usize| {
        status.nodes.iter().find(|found| found.address == address(node)).unwrap().weight
    };
    assert_eq!((weight(&status, 0), weight(&status, 1), weight(&status, 2)), (3, 1, 1));
    let heavy = |status: &Status| {
        status.nodes.iter().any(|node| node.address == address(0) && node.leads > 600)
    };
    wait("the heavy one has the most primaries", || cluster.status().filter(heavy));
    let version = cluster.nodes[2].insist(&Question::Drain { node: address(1) }).version;
    wait("who watches sees it go on", || {
        let watched = cluster.nodes[0].ask(Question::Watch { version }).ok()?;
        (watched.version > version).then_some(())
    });
    let drained = |status: &Status| {
        let node = status.nodes.iter().find(|node| node.address == address(1));
        node.is_some_and(|node| node.copies == 0 && node.standing == StandingStatus::Drains)
    };
    let status = wait("it has given all away", || cluster.status().filter(drained));
    assert_eq!(status.shards.led, 1024);
}

#[test]
fn a_takeover_after_a_power_loss_uses_the_whole_raft_log() {
    let mut cluster = Cluster::whole(3);
    let before = cluster.wait_until_whole(3);
    let me = cluster.nodes[0].lanes.name().unwrap();
    let is_member = |node: &&NodeStatus| node.standing != StandingStatus::Removed;
    let members = |status: &Status| -> Vec<String> {
        status.nodes.iter().filter(is_member).map(|node| node.node.clone()).collect()
    };
    // The first round starts without a snapshot, and the second with the outdated one of the first takeover.
    for round in 1..=2 {
        if round == 2 {
            for node in &mut cluster.nodes[1..] {
                fs::remove_dir_all(node.directory()).unwrap();
                node.start().unwrap();
            }
        }
        cluster.wait_for_voters(3);
        let expected = members(&cluster.wait_until_whole(3));
        cluster.nodes.iter_mut().for_each(Node::kill);
        let node = &mut cluster.nodes[0];
        node.start().unwrap();
        // A former Raft leader refuses until it notices that it has no majority.
        wait("it takes over", || {
            if node.status()?.generation == round {
                return Some(());
            }
            node.ask(Question::Takeover).ok().map(drop)
        });
        let after = wait("it is the Raft leader", || cluster.status());
        assert_eq!(after.cluster, before.cluster);
        assert_eq!(members(&after), expected);
        wait("the lost nodes are removed", || {
            let status = cluster.status()?;
            let Some(lost) = status.nodes.iter().filter(is_member).find(|it| it.node != me) else {
                return Some(());
            };
            let _ = cluster.nodes[0].ask(Question::Remove { node: lost.node.clone() });
            None
        });
        wait("all shards take writes", || (who_writes(&cluster).len() == 1024).then_some(()));
    }
}

#[test]
fn five_nodes_that_lost_two_are_whole_only_once_one_more_may_stop() {
    let mut cluster = Cluster::whole(5);
    let leader = cluster.leader();
    for node in [(leader + 1) % 5, (leader + 2) % 5] {
        cluster.nodes[node].kill();
    }
    let status = cluster.wait_until_whole(3);
    let voters = status.nodes.iter().filter(|node| node.votes);
    assert_eq!(voters.map(|node| node.lives).collect::<Vec<_>>(), [Some(true); 3], "{status:?}");
    cluster.nodes[leader].kill();
    wait("the last two take all writes", || (who_writes(&cluster).len() == 1024).then_some(()));
}

#[test]
fn a_new_cluster_is_not_whole_while_its_founder_is_alone() {
    // The others ask twice a second, so they can nearly always be stopped before they hear of the cluster.
    let (cluster, founder) = wait("a founder is alone", || {
        let mut cluster = Cluster::new(3);
        cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
        let founder = wait("one of them founds a cluster", || {
            let has_one = |status: Status| status.cluster.is_some();
            cluster.nodes.iter().position(|node| node.status().is_some_and(has_one))
        });
        cluster.switchboard.cut_off(founder);
        let status = wait("it has all shards, or company", || {
            let status = cluster.nodes[founder].status()?;
            (status.shards.whole == 1024 || status.nodes.len() > 1).then_some(status)
        });
        (status.nodes.len() == 1).then_some((cluster, founder))
    });
    for _ in 0..20 {
        let status = cluster.nodes[founder].insist(&Question::Status);
        assert!(!status.is_whole(), "{status:?}");
        thread::sleep(Duration::from_millis(50));
    }
    cluster.switchboard.heal();
    cluster.wait_until_whole(3);
}
