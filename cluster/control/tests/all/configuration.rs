//! Tests that cache classes and users reach all nodes of a real cluster, and survive restarts, takeovers and snapshots.

use std::sync::Arc;

use ringlane_cluster_control::{PlainOptions, Question, UsersChange, find_start_facts};
use ringlane_cluster_core::classes::{CLASSES_BYTES_MAX, ClassesChange};
use ringlane_cluster_core::documents::DocumentChange;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::users::USERS_BYTES_MAX;

use crate::support::{Cluster, Node, PASSWORD, wait};

fn all_have(nodes: &[Node], classes: (u64, &[u8])) -> Option<()> {
    let has = |node: &Node| node.lanes.table().is_some_and(|it| it.table.classes() == classes);
    nodes.iter().all(has).then_some(())
}

fn all_have_users(nodes: &[Node], users: &[(&[u8], &[u8])]) -> Option<()> {
    let has =
        |node: &Node| Some(node.lanes.table()?.current_users()?.iter().eq(users.iter().copied()));
    nodes.iter().all(|node| has(node) == Some(true)).then_some(())
}

#[test]
fn configured_classes_and_users_count_once_and_changes_survive_a_takeover() {
    let mut cluster = Cluster::new(3);
    for node in &mut cluster.nodes {
        let users = UsersChange::of_all(0, [("a", "file"), ("b", "file")]).unwrap();
        node.options.live =
            Arc::new(PlainOptions::new(PASSWORD).with_classes(b"file").with_users(users));
        node.options.address.tls_port = 6380;
        node.start().unwrap();
    }
    let first = wait("a shard has a primary", || {
        cluster.nodes.iter().filter_map(|node| node.lanes.table()).find(|it| it.table.has_begun())
    });
    assert_eq!(first.table.classes(), (1, &b"file"[..]));
    assert_eq!(first.table.users().get(b"a"), Some(&b"file"[..]));
    assert!(first.table.nodes().any(|(_, facts)| facts.address.tls_port == 6380));
    cluster.wait_for_voters(3);
    cluster.wait_until_whole(3);

    let largest: Arc<[u8]> = vec![7; CLASSES_BYTES_MAX].into();
    let follower = &cluster.nodes[(cluster.leader() + 1) % 3];
    let change = ClassesChange::new(1, Arc::clone(&largest)).unwrap();
    wait("a follower's change reaches all nodes", || {
        follower.lanes.want(Report::Propose(DocumentChange::Catalog(change.clone())));
        all_have(&cluster.nodes, (2, &largest))
    });
    let rules = vec![7; USERS_BYTES_MAX - 20];
    let users: [(&[u8], &[u8]); 2] = [(b"b", b"file"), (b"c", &rules)];
    let change = UsersChange::of_some(1, [("a", None), ("c", Some(&rules))]).unwrap();
    wait("so does its change of the users", || {
        follower.lanes.want(Report::Propose(DocumentChange::Users(change.clone())));
        all_have_users(&cluster.nodes, &users)
    });

    // The first node reads the changes from its log and writes a snapshot, which the others then receive.
    cluster.nodes.iter_mut().for_each(Node::kill);
    let node = &mut cluster.nodes[0];
    assert!(find_start_facts(&node.options).unwrap().has_users);
    node.start().unwrap();
    wait("it takes over", || {
        if node.status()?.generation > 0 {
            return Some(());
        }
        node.ask(Question::Takeover).ok().map(drop)
    });
    cluster.nodes[1..].iter_mut().for_each(|node| node.start().unwrap());
    assert!(cluster.wait_until_whole(3).requires_tls);
    wait("all nodes have the changed users", || all_have_users(&cluster.nodes, &users));
    wait("all nodes have the changed classes", || all_have(&cluster.nodes, (2, &largest)));

    // Only the node that took over may keep its journal.
    let keeps_id = |node: &Node| node.lanes.table().unwrap().cluster_id == first.cluster_id;
    assert_eq!(cluster.nodes.iter().map(keeps_id).collect::<Vec<_>>(), [true, false, false]);
}
