//! These tests inject events while a command waits for a cold value. Disk I/O completes only when a test steps the
//! disks.

use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, SettingsChange};
use ringlane_store::TestDisk;

use super::*;
use crate::lane::turn::harness::{add_cold_file, leaked_state};

/// The disks of the first node, whose strings are all cold.
struct Disks(Vec<TestDisk>);

impl Disks {
    fn finish(&mut self, nodes: &mut Nodes) {
        loop {
            nodes.run_until_idle();
            let lanes = self.0.iter_mut().zip(&mut nodes.nodes[0].lanes);
            if !lanes.fold(false, |any, (disk, lane)| disk.step(&mut lane.state.store) | any) {
                return;
            }
        }
    }
}

/// Two nodes, and a key of the first with the cold value `old`.
fn begin() -> (Nodes, Disks, String) {
    let node = || node_with(&[("join", "nobody"), ("cold-read-timeout", "60000")]);
    let mut nodes = Nodes::of(vec![node(), node()]);
    nodes.table.apply(&Entry::Settings(SettingsChange::Upgrade {
        protocol: PROTOCOL_NEWEST,
        hash_seed: 1,
    }));
    nodes.publish();
    let mut disks =
        Disks(nodes.nodes[0].lanes.iter_mut().map(|lane| add_cold_file(lane, 0)).collect());
    nodes.run_until_idle();
    let (key, mut client) = (nodes.key_at(0), nodes.client(0));
    assert_eq!(nodes.ask(&mut client, &format!("SET {key} old")), "+OK");
    disks.finish(&mut nodes);
    (nodes, disks, key)
}

/// Where the client connects, as (node, lane): each lane of the key's node, and a lane of the other node.
const CLIENT_LANES: [(usize, LaneId); 3] = [(0, LaneId(0)), (0, LaneId(1)), (1, LaneId(0))];

#[test]
fn only_the_connection_of_a_cold_read_waits_for_it() {
    for (node, lane) in CLIENT_LANES {
        let (mut nodes, mut disks, key) = begin();
        let (mut reader, mut other) =
            (nodes.client_of(node, lane, PortKind::Main), nodes.client(0));
        assert_eq!(nodes.ask(&mut reader, &format!("MGET {key} none\nDEL {key}\nDBSIZE")), "");
        assert_eq!(nodes.ask(&mut other, &format!("STRLEN {key}\nGET {{{key}}}other")), ":3 $-1");
        disks.finish(&mut nodes);
        assert_eq!(reader.read_replies(), "*2 $3 old $-1 :1 :0");
    }
}

#[test]
fn requests_follow_a_shard_that_moves_during_their_fetch_in_order() {
    for (node, lane) in CLIENT_LANES {
        let (mut nodes, mut disks, key) = begin();
        nodes.begin_sync(&key, member(1, 1));
        disks.finish(&mut nodes);
        nodes.end_sync(&key, member(1, 1));
        let mut client = nodes.client_of(node, lane, PortKind::Main);
        assert_eq!(nodes.ask(&mut client, &format!("APPEND {key} 1\nAPPEND {key} 2")), "");
        nodes.hand_over_to_replica(&key, 1);
        assert_eq!(nodes.ask(&mut client, &format!("GET {key}")), ":4 :5 $5 old12");
        disks.finish(&mut nodes);
        assert!(nodes.lanes().all(|lane| lane.state.storage.fetches.is_idle()));
    }
}

#[test]
fn a_failed_read_is_a_miss_wherever_the_command_waits() {
    for (commands, reply) in [
        ("GET #", "$-1"),
        ("MULTI\nGET #\nEXEC", "+OK +QUEUED *1 $-1"),
        ("EVAL \"return redis.call('get', '#')\" 1 {#}other", "$-1"),
    ] {
        let (mut nodes, mut disks, key) = begin();
        let mut client = nodes.client(1);
        for disk in &mut disks.0 {
            disk.faults.read_errors = 1.0;
        }
        client.send(&commands.replace('#', &key));
        disks.finish(&mut nodes);
        assert_eq!(client.read_replies(), reply);
    }
}

#[test]
fn a_client_or_a_link_that_goes_during_a_fetch_leaves_nothing_behind() {
    for (node, lane) in CLIENT_LANES {
        let (mut nodes, mut disks, key) = begin();
        let mut client = nodes.client_of(node, lane, PortKind::Main);
        assert_eq!(nodes.ask(&mut client, &format!("GET {key}\nBLPOP {{{key}}}list 0")), "");
        drop(client);
        nodes.cut(0, 1);
        disks.finish(&mut nodes);
        assert_eq!(nodes.nodes[0].lanes.iter().find_map(leaked_state), None);
    }
}
