//! Tests cache classes in the shard table: their versions, their formats, and their way to the Raft leader.

use ringlane_base::Millis;
use ringlane_cluster_core::classes::{CLASSES_BYTES_MAX, ClassesChange};
use ringlane_cluster_core::control::{Control, ControlInput, ControlMessage, ControlOutput};
use ringlane_cluster_core::documents::DocumentChange;
use ringlane_cluster_core::layout::{LayoutChange, LayoutStep};
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::wire::{bytes_of, write_bytes};
use ringlane_cluster_core::{Entry, Layout, NodeFacts, NodeId, Refusal, Standing, Start, Topology};

const UPGRADE: Entry = Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 0 });

fn change(based_on: u64, classes: &[u8]) -> ClassesChange {
    ClassesChange::new(based_on, classes.into()).expect("the change is within the limits")
}

fn entry(based_on: u64, classes: &[u8]) -> Entry {
    Entry::Classes(change(based_on, classes))
}

#[test]
fn a_change_needs_protocol_3_and_the_current_version() {
    let mut table = Topology::with_shards(2);
    assert_eq!(table.apply(&entry(0, b"a")), [(None, Refusal::NotThere)]);
    table.apply(&UPGRADE);
    assert_eq!(table.classes(), (0, &b""[..]));
    assert_eq!(table.apply(&entry(0, b"a")), []);
    for based_on in [0, 2] {
        assert_eq!(table.apply(&entry(based_on, b"b")), [(None, Refusal::Stale)]);
    }
    assert_eq!(table.classes(), (1, &b"a"[..]));
    table.apply(&entry(1, b"c"));
    assert_eq!(table.classes(), (2, &b"c"[..]));
}

#[test]
fn only_a_table_with_classes_has_format_4_and_it_keeps_them_in_any_layout() {
    let mut table = Topology::with_shards(2);
    let single =
        Entry::Layout(LayoutChange { version: 0, step: LayoutStep::Announce(Layout::Single) });
    for (entry, format_version) in [(UPGRADE, 2), (entry(0, b"ab"), 4), (single, 4)] {
        assert_eq!(table.apply(&entry), []);
        let bytes = table.to_bytes();
        assert_eq!(bytes[0], format_version);
        assert_eq!(Topology::from_bytes(&bytes).as_ref(), Ok(&table));
        assert!((0..bytes.len()).all(|end| Topology::from_bytes(&bytes[..end]).is_err()));
    }
    assert_eq!((table.is_single(), table.classes()), (true, (1, &b"ab"[..])));
    assert!(table.to_bytes().ends_with(b"\0\0\0\0\0\0\0\0\x02\0\0\0ab"));
}

#[test]
fn entries_and_messages_keep_their_format() {
    let bytes = b"\x04\x04\x07\0\0\0\0\0\0\0\x02\0\0\0ab";
    assert_eq!(Entry::from_bytes(bytes), Ok(entry(7, b"ab")));
    assert_eq!(entry(7, b"ab").to_bytes(), bytes);
    let message = bytes_of(&ControlMessage::SetClasses(change(7, b"ab")));
    assert_eq!((message[0], &message[1..]), (8, &bytes[2..]));
}

#[test]
fn a_change_beyond_the_limits_is_neither_made_nor_read() {
    for (based_on, length, fits) in
        [(0, CLASSES_BYTES_MAX, true), (0, CLASSES_BYTES_MAX + 1, false), (u64::MAX, 1, false)]
    {
        let (classes, mut bytes) = (vec![0; length], vec![4, 4]);
        bytes.extend(based_on.to_le_bytes());
        write_bytes(&classes, &mut bytes);
        assert_eq!(Entry::from_bytes(&bytes).is_ok(), fits);
        assert_eq!(ClassesChange::new(based_on, classes.into()).is_some(), fits);
    }
}

#[test]
fn one_change_of_a_version_is_forwarded_or_proposed_at_a_time() {
    for is_leader in [false, true] {
        let (standing, address) = (Standing::Serves, Address::default());
        let facts = NodeFacts { start: Start(1), lanes: 1, weight: 1, standing, address };
        let mut control = Control::new(NodeId(1), facts, Topology::with_shards(1));
        let mut step = |input: ControlInput<'_>, at| {
            let mut out = Vec::new();
            control.step(input, Millis(at), &mut out);
            assert!(out.iter().all(|it| matches!(it, ControlOutput::Propose(_)) == is_leader));
            out.len()
        };
        let set = |based_on| {
            let message = ControlMessage::SetClasses(change(based_on, b"a"));
            if is_leader {
                ControlInput::ControlMessage { from: NodeId(2), message }
            } else {
                ControlInput::Propose(DocumentChange::Catalog(change(based_on, b"a")))
            }
        };
        step(ControlInput::Leader(Some(NodeId(if is_leader { 1 } else { 2 }))), 0);
        assert_eq!(step(set(0), 0), 0, "older nodes could not read it");
        step(ControlInput::Committed(LogIndex(1), &UPGRADE), 0);
        assert_eq!([0, 1, 10_000].map(|at| step(set(0), at)), [1, 0, 1]);
        step(ControlInput::Committed(LogIndex(2), &entry(0, b"a")), 10_000);
        assert_eq!([0, 2, 1].map(|based_on| step(set(based_on), 10_000)), [0, 0, 1]);
    }
}
