//! These tests reach the limits of locks, invalidations and origins under simulated clocks.

use ringlane_cluster_core::interface::Carries;
use ringlane_hooks::threshold;

use super::cluster::{Cluster, NODES, TICK_MS, node_of};
use crate::lane::turn::cluster_tests::Client;
use crate::lane::turn::harness::member;
use crate::lane::turn::simulation::Seeded;
use crate::shared::origins::{JOBS_MAX, OriginAction};

/// Returns a cluster in which only the shard of `{a}` has a replica, the primary of that shard, and a client of it.
pub fn begin() -> (Seeded, Cluster, usize, Client) {
    let seeded = Seeded::new(0, None);
    threshold::drawn::from_seed(None);
    let mut cluster = Cluster::new(1);
    let node = node_of(cluster.nodes.owner("{a}"));
    cluster.nodes.full_sync("{a}", member((node + 1) % NODES, 0));
    let client = cluster.nodes.client(node);
    (seeded, cluster, node, client)
}

pub fn pass(cluster: &mut Cluster, ms: u64) {
    for _ in 0..ms / TICK_MS {
        cluster.tick();
        cluster.decide();
        for node in 0..NODES {
            cluster.show(node);
            cluster.nodes.turn_alone(node);
        }
    }
    cluster.nodes.run_until_idle();
}

#[test]
fn a_lock_needs_a_replica_and_an_invalidation_does_not() {
    let (_seeded, mut cluster, ..) = begin();
    for node in 0..NODES {
        let mut client = cluster.nodes.client(node);
        for command in ["LOCK b 1000", "LOCK b 1000 WAIT 1000", "LOCK.RENEW b 1 1000", "UNLOCK b 1"]
        {
            let reply = cluster.nodes.ask(&mut client, command);
            assert!(reply.starts_with("-NOREPLICAS "), "{command}: {reply}");
        }
        let commands = "EXISTS b\nSET b 1 TAGS 1 t\nINVALIDATE TAGS t\nGET b";
        assert_eq!(cluster.nodes.ask(&mut client, commands), ":0 +OK +OK $-1");
        assert!(
            cluster.nodes.ask(&mut client, &format!("LOCK {{a}}{node} 1000")).starts_with("$19 ")
        );
    }
}

#[test]
fn an_invalidation_that_no_replica_confirms_is_unknown_and_can_be_repeated() {
    let (_seeded, mut cluster, node, mut client) = begin();
    assert_eq!(cluster.nodes.ask(&mut client, "WITH quorum SET a 1 TAGS 1 t"), "+OK");
    cluster.cut(node, Carries::Shards);
    assert_eq!(cluster.nodes.ask(&mut client, "INVALIDATE TAGS t"), "");
    pass(&mut cluster, 4400);
    assert_eq!(client.read_replies(), "");
    pass(&mut cluster, 100);
    let reply = client.read_replies();
    assert!(reply.starts_with("-UNKNOWN Some shards have not confirmed"), "{reply}");
    assert_eq!(cluster.nodes.ask(&mut client, "INVALIDATE TAGS t\nGET a"), "");
    cluster.heal();
    pass(&mut cluster, 2000);
    assert_eq!(client.read_replies(), "+OK $-1");
}

#[test]
fn a_full_origin_queue_refuses_loads_and_postpones_writes() {
    const READERS: usize = 32;
    let (_seeded, mut cluster, node, mut client) = begin();
    let jobs = cluster.nodes.nodes[node].shared.origins[0].jobs().clone();
    let mut readers: Vec<Client> = (0..READERS).map(|_| cluster.nodes.client(node)).collect();
    for (at, reader) in readers.iter_mut().enumerate() {
        let reads = (0..JOBS_MAX / READERS).map(|number| format!("GET row:{{a}}{at}:{number}"));
        reader.send(&reads.collect::<Vec<_>>().join("\n"));
    }
    cluster.nodes.run_until_idle();
    assert_eq!(jobs.len(), JOBS_MAX);
    let reply = cluster.nodes.ask(&mut client, "GET row:{a}more");
    assert!(reply.starts_with("-ORIGIN ") && reply.contains("too many calls"), "{reply}");
    assert_eq!(cluster.nodes.ask(&mut client, "SET row:{a} 1\nSET a 2\nGET a"), "+OK +OK $1 2");
    pass(&mut cluster, 1000);
    assert!(jobs.drain().all(|job| job.action == OriginAction::Load));
    pass(&mut cluster, 300);
    assert_eq!(jobs.try_recv().unwrap().action, OriginAction::Store("1".into()));
}
