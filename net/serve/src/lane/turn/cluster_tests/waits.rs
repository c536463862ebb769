//! These tests check what WAIT counts after a shard has changed its primary, even if the client's lane missed the
//! change.

use ringlane_cluster_core::settings::SettingsChange;

use super::*;

const NODES: usize = 4;

/// A shard with its primary on the second node and a replica on the third. The client is on the first, which has none.
struct Scene {
    nodes: Nodes,
    client: Client,
    key: String,
    shard: Shard,
}

impl Scene {
    fn new(protocol: u16) -> Self {
        let mut nodes = Nodes::new(NODES);
        nodes.table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed: 0 }));
        nodes.publish();
        nodes.run_until_idle();
        let (client, key) = (nodes.client(0), nodes.key_at(1));
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        nodes.full_sync(&key, member(2, 0));
        Self { nodes, client, key, shard }
    }

    fn with_two_replicas(protocol: u16) -> Self {
        let mut scene = Self::new(protocol);
        scene.nodes.full_sync(&scene.key, member(3, 0));
        scene
    }

    fn write(&mut self) {
        assert_eq!(self.nodes.ask(&mut self.client, &format!("SET {} 1", self.key)), "+OK");
    }

    fn wait(&mut self) -> String {
        self.client.send("WAIT 2 0");
        self.reply()
    }

    fn reply(&mut self) -> String {
        loop {
            self.nodes.run_until_idle();
            let reply = self.client.read_replies();
            if !reply.is_empty() {
                return reply;
            }
        }
    }

    /// Runs the cluster until the table meets a condition. The client's node sees none of the tables.
    fn run_unseen(&mut self, is_reached: impl Fn(&Topology) -> bool) {
        loop {
            self.nodes.version += 1;
            (1..NODES).for_each(|node| self.nodes.show(node));
            self.nodes.run_until_idle();
            if is_reached(&self.nodes.table) {
                return;
            }
            self.nodes.apply_asked();
        }
    }

    fn hand_over_unseen(&mut self, to: Member) {
        let shard = self.shard;
        self.nodes.change(shard, Step::Prefer(to));
        self.run_unseen(|table| table.primary(shard) == Some(to));
    }
}

#[test]
fn a_write_counts_after_handovers_once_the_cluster_speaks_protocol_4() {
    for (protocol, expected) in [(3, ":0"), (4, ":2")] {
        let mut scene = Scene::with_two_replicas(protocol);
        scene.write();
        for node in [2, 3] {
            scene.nodes.hand_over_to_replica(&scene.key, node);
        }
        assert_eq!(scene.wait(), expected);
    }
}

#[test]
fn a_write_counts_after_handovers_that_its_lane_has_skipped() {
    let mut scene = Scene::with_two_replicas(4);
    scene.write();
    for node in [2, 3] {
        scene.hand_over_unseen(member(node, 0));
    }
    scene.nodes.publish();
    assert_eq!(scene.wait(), ":2");
}

#[test]
fn a_wait_follows_its_shard_through_a_handover() {
    let mut scene = Scene::new(4);
    scene.write();
    assert_eq!(scene.nodes.ask(&mut scene.client, "WAIT 2 0"), "");
    scene.nodes.hand_over_to_replica(&scene.key, 2);
    scene.nodes.full_sync(&scene.key, member(3, 0));
    assert_eq!(scene.reply(), ":2");
}

#[test]
fn a_wait_that_ends_while_no_primary_can_count_reports_the_replicas_so_far() {
    let mut scene = Scene::new(4);
    let (id, mut other) = (scene.nodes.ask(&mut scene.client, "CLIENT ID"), scene.nodes.client(0));
    scene.write();
    assert_eq!(scene.nodes.ask(&mut scene.client, "WAIT 2 0"), "");
    scene.hand_over_unseen(member(2, 0));
    scene.nodes.ask(&mut other, &format!("CLIENT UNBLOCK {}", &id[1..]));
    assert_eq!(scene.reply(), ":1");
}

#[test]
fn a_lost_write_does_not_count_although_its_primary_is_back_before_its_lane_knows() {
    let mut scene = Scene::with_two_replicas(4);
    let (shard, primary) = (scene.shard, scene.nodes.owner(&scene.key));
    for replica in [2, 3] {
        scene.nodes.cut(1, replica);
    }
    scene.write();
    scene.nodes.change(shard, Step::Fence);
    scene.nodes.change(shard, Step::Promote(member(2, 0)));
    scene.run_unseen(|_| true);
    for replica in [2, 3] {
        scene.nodes.link(1, replica);
    }
    scene.run_unseen(|table| table.row(shard).is_some_and(|row| row.in_sync().count() == 3));
    scene.hand_over_unseen(primary);
    let early = scene.nodes.ask(&mut scene.client, "WAIT 2 0");
    scene.nodes.publish();
    assert_ne!(early, ":2");
    assert_eq!(if early.is_empty() { scene.reply() } else { scene.wait() }, ":0");
    assert_eq!(scene.nodes.ask(&mut scene.client, &format!("EXISTS {}", scene.key)), ":0");
    scene.write();
    assert_eq!(scene.wait(), ":2");
}
