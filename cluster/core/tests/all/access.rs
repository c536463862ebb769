//! Tests users, TLS ports and the requirement of TLS in the shard table.

use std::collections::BTreeSet;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::control::{Control, ControlInput, ControlMessage, ControlOutput};
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::users::{USERS_BYTES_MAX, UsersChange};
use ringlane_cluster_core::{Entry, NodeFacts, NodeId, Refusal, Standing, Start, Topology};

const UPGRADE: Entry = Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 0 });

fn users(based_on: u64, users: &[(&str, Option<&str>)]) -> Entry {
    Entry::Users(UsersChange::of_some(based_on, users.iter().copied()).expect("the change fits"))
}

fn facts(node_tls: Option<bool>) -> NodeFacts {
    let address = Address { tls_port: 2, tls_lane_port: 20, node_tls, ..Address::default() };
    NodeFacts { start: Start(1), lanes: 1, weight: 1, standing: Standing::Serves, address }
}

/// Applies an entry, and checks that it and the table can be stored.
fn apply(table: &mut Topology, entry: &Entry) -> Option<Refusal> {
    assert_eq!(Entry::from_bytes(&entry.to_bytes()).as_ref(), Ok(entry));
    let refusal = table.apply(entry).pop().map(|(_, refusal)| refusal);
    let bytes = table.to_bytes();
    assert_eq!(Topology::from_bytes(&bytes).as_ref(), Ok(&*table));
    assert!((0..bytes.len().min(500)).all(|end| Topology::from_bytes(&bytes[..end]).is_err()));
    refusal
}

#[test]
fn a_change_of_users_needs_protocol_3_the_current_version_and_room() {
    let (mut table, large) = (Topology::with_shards(1), "r".repeat(USERS_BYTES_MAX - 6));
    assert_eq!(UsersChange::of_all(0, [("xy", &large)]), None);
    for (entry, refusal, version, names) in [
        (users(0, &[("a", Some("on"))]), Some(Refusal::NotThere), 0, ""),
        (UPGRADE, None, 0, ""),
        (users(0, &[("b", Some("on")), ("a", Some("on"))]), None, 1, "ab"),
        (users(0, &[("a", None)]), Some(Refusal::Stale), 1, "ab"),
        (users(1, &[("a", None), ("b", Some("off")), ("c", Some(""))]), None, 2, "bc"),
        (users(2, &[("x", Some(&large))]), Some(Refusal::Full), 2, "bc"),
        (Entry::Users(UsersChange::of_all(2, [("x", &large)]).unwrap()), None, 3, "x"),
        (users(3, &[("x", None)]), None, 4, ""),
    ] {
        assert_eq!(apply(&mut table, &entry), refusal, "{entry:?}");
        let found: Vec<u8> = table.users().iter().map(|(name, _)| name[0]).collect();
        assert_eq!((table.users().version(), &found[..]), (version, names.as_bytes()));
    }
}

#[test]
fn the_entries_keep_their_format() {
    let entry = users(7, &[("a", Some("on")), ("b", None)]);
    assert_eq!(entry.to_bytes(), b"\x05\x05\x07\0\0\0\0\0\0\0\0\x09\0\0\0\x01a\x01\x02on\x01b\0");
    assert_eq!(Entry::RequireTls(true).to_bytes(), [5, 6, 1]);
    let node = Entry::Node { node: NodeId(1), facts: facts(Some(true)) }.to_bytes();
    assert!(node.starts_with(&[5, 0]) && node.ends_with(&[2, 0, 20, 0, 1, 1]));
}

#[test]
fn tls_is_required_once_all_nodes_offer_it_and_until_one_declines() {
    let mut table = Topology::with_shards(1);
    table.apply(&UPGRADE);
    for (node, facts, is_required) in [
        (1, facts(None), false),
        (2, facts(Some(true)), false),
        (1, facts(Some(true)), true),
        (3, facts(None), true),
        (3, facts(Some(false)), false),
        (3, NodeFacts { standing: Standing::Removed, ..facts(Some(false)) }, true),
    ] {
        assert_eq!(apply(&mut table, &Entry::Node { node: NodeId(node), facts }), None);
        apply(&mut table, &Entry::RequireTls(is_required));
        assert_eq!(apply(&mut table, &Entry::RequireTls(!is_required)), Some(Refusal::Stale));
        assert_eq!(table.requires_tls(), is_required);
    }
}

#[test]
fn tls_ports_are_announced_after_the_upgrade_and_kept_through_a_restart() {
    let (me, voters) = (NodeId(1), BTreeSet::new());
    let mut control = Control::new(me, facts(Some(true)), Topology::with_shards(1));
    let mut step = |input: ControlInput<'_>| {
        let mut out = Vec::new();
        control.step(input, Millis(0), &mut out);
        let Some(ControlOutput::Propose(Entry::Node { facts, .. })) = out.first() else {
            return None;
        };
        Some(facts.clone())
    };
    step(ControlInput::Leader(Some(me)));
    let old = step(ControlInput::Tick { voters: &voters }).unwrap();
    assert_eq!(old.address, Address { port: 2, lane_port: 20, ..Address::default() });
    step(ControlInput::Committed(LogIndex(1), &UPGRADE));
    let new = step(ControlInput::Tick { voters: &voters }).unwrap();
    assert_eq!(new, facts(Some(true)));
    step(ControlInput::Committed(LogIndex(2), &Entry::Node { node: me, facts: new }));
    let message = ControlMessage::Here(NodeFacts { start: Start(2), ..old });
    let Address { tls_port, node_tls, .. } =
        step(ControlInput::ControlMessage { from: me, message }).unwrap().address;
    assert_eq!((tls_port, node_tls), (2, Some(true)));
}

#[test]
fn clients_are_given_ports_of_their_own_kind_if_the_node_has_any() {
    for (port, tls_port, expected) in [(1, 2, [11, 21]), (0, 2, [21, 21]), (1, 0, [11, 11])] {
        let address = Address { port, lane_port: 10, tls_port, ..facts(None).address };
        assert_eq!([false, true].map(|is_tls| address.lane_port_for(LaneId(1), is_tls)), expected);
    }
}
