//! Tests the shard table: what each step does, what is refused, and that no input or order of entries can corrupt it.

use proptest::prelude::*;
use ringlane_base::LaneId;
use ringlane_cluster_core::settings::{
    Copies, FailureTimeout, Setting, SettingsChange, SettingsUpdate,
};
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::wire::Malformed;
use ringlane_cluster_core::zones::{ZONE_BYTES_MAX, Zone};
use ringlane_cluster_core::{
    Entry, Epoch, Member, NodeFacts, NodeId, Refusal, Row, RowChange, Shard, Standing, Start, Step,
    Topology, Version,
};

fn member(node: u64, start: u32) -> Member {
    Member { node: NodeId(node), start: Start(start), lane: LaneId(0) }
}

fn node(node: u64, start: u32, standing: Standing) -> Entry {
    let address = Address {
        host: format!("cache{node}"),
        port: 6379,
        node_port: 16379,
        lane_port: 7000,
        ..Address::default()
    };
    let facts = NodeFacts { start: Start(start), lanes: 4, weight: 1 << 30, standing, address };
    Entry::Node { node: NodeId(node), facts }
}

fn shard() -> Shard {
    Shard::new(0).expect("a shard")
}

fn row(table: &Topology) -> &Row {
    table.row(shard()).expect("a row")
}

/// Makes a step for the row as it is.
fn step(table: &mut Topology, step: Step) -> Result<(), Refusal> {
    let change = RowChange { shard: shard(), version: row(table).version, step };
    match table.apply(&Entry::Rows(vec![change])).first() {
        None => Ok(()),
        Some((at, refusal)) => {
            assert_eq!(*at, Some(shard()));
            Err(*refusal)
        }
    }
}

/// Nodes 1 to 3, all in sync, with the first as the primary.
fn three() -> Topology {
    let mut table = Topology::with_shards(2);
    for each in 1..=3 {
        assert_eq!(table.apply(&node(each, 1, Standing::Serves)), []);
    }
    step(&mut table, Step::Begin(member(1, 1))).expect("it fits");
    for each in 2..=3 {
        step(&mut table, Step::Add(member(each, 1))).expect("it fits");
        step(&mut table, Step::InSync(member(each, 1))).expect("it fits");
    }
    table
}

#[test]
fn steps_do_what_they_say_and_refuse_the_rest() {
    let (one, two, three_) = (member(1, 1), member(2, 1), member(3, 1));
    let mut table = three();
    assert_eq!(row(&table).in_sync().collect::<Vec<_>>(), [one, two, three_]);
    assert_eq!(step(&mut table, Step::Begin(two)), Err(Refusal::Already), "a replica has it");
    assert_eq!(step(&mut table, Step::Add(member(4, 1))), Err(Refusal::NodeGone));
    assert_eq!(step(&mut table, Step::Drop(one)), Err(Refusal::NotThere), "the primary");
    step(&mut table, Step::Drop(two)).unwrap();
    assert_eq!(step(&mut table, Step::Drop(three_)), Err(Refusal::TooFewLeft));
    assert_eq!(row(&table).assignments.len(), 3, "who was dropped catches up");
    step(&mut table, Step::Leave(two)).unwrap();
    assert_eq!(row(&table).assignment(two), None);
    step(&mut table, Step::Leave(three_)).unwrap();
    assert!(
        row(&table).assignment(three_).unwrap().in_sync,
        "who leaves counts until it is dropped"
    );
}

#[test]
fn a_change_for_another_version_is_refused() {
    let mut table = three();
    let version = Version(row(&table).version.0 - 1);
    let change = RowChange { shard: shard(), version, step: Step::Fence };
    let before = table.clone();
    assert_eq!(table.apply(&Entry::Rows(vec![change])), [(Some(shard()), Refusal::Stale)]);
    assert_eq!(table, before);
}

#[test]
fn a_failover_is_two_entries_of_one_epoch() {
    let mut table = three();
    step(&mut table, Step::Fence).unwrap();
    assert_eq!((row(&table).epoch, row(&table).primary), (Epoch(2), None));
    assert_eq!(row(&table).in_sync().collect::<Vec<_>>(), [member(2, 1), member(3, 1)]);
    step(&mut table, Step::Promote(member(3, 1))).unwrap();
    assert_eq!((row(&table).epoch, row(&table).primary), (Epoch(2), Some(member(3, 1))));
    // Two are left. The fenced one stays in sync, because it may have the only other replica.
    step(&mut table, Step::Fence).unwrap();
    assert_eq!(row(&table).in_sync().count(), 2);
    // A handover by a live primary starts a new epoch.
    step(&mut table, Step::Promote(member(2, 1))).unwrap();
    step(&mut table, Step::Promote(member(3, 1))).unwrap();
    assert_eq!(row(&table).epoch, Epoch(4));
}

#[test]
fn a_shard_begins_empty_only_when_all_in_sync_replicas_are_certainly_dead() {
    let mut table = three();
    for each in 1..=2 {
        table.apply(&node(each, 2, Standing::Serves));
    }
    assert_eq!(step(&mut table, Step::Begin(member(1, 2))), Err(Refusal::Already));
    table.apply(&node(3, 1, Standing::Removed));
    assert_eq!(table.apply(&node(3, 1, Standing::Serves)), [(None, Refusal::NodeGone)]);
    step(&mut table, Step::Begin(member(1, 2))).unwrap();
    let row = row(&table);
    assert_eq!((row.epoch, row.born, row.assignments.len()), (Epoch(2), row.version, 1));
}

#[test]
fn a_node_can_be_spared_once_others_have_its_primaries_and_replicas() {
    let mut table = three();
    let spared = |table: &Topology| [1, 2, 3].map(|each| table.can_spare(NodeId(each)));
    assert_eq!(spared(&table), [false; 3], "writes wait for all");
    step(&mut table, Step::Drop(member(3, 1))).unwrap();
    assert_eq!(spared(&table), [false, false, true], "one replica would be left");
    table.apply(&node(3, 1, Standing::Removed));
    assert_eq!(spared(&table), [false, true, true], "there are no more nodes");
    table.apply(&node(1, 1, Standing::Removed));
    assert!(table.can_spare(NodeId(2)), "there is no node to hand over to");
    let mut table = three();
    step(&mut table, Step::Drop(member(3, 1))).unwrap();
    for each in 2..=3 {
        table.apply(&node(each, 1, Standing::Drains));
        step(&mut table, Step::Leave(member(each, 1))).unwrap();
    }
    assert_eq!(spared(&table), [true; 3], "a draining node takes no replicas or primaries");
}

/// The bytes of format version 1. They must always decode, because nodes have them in their Raft logs.
const TABLE: &str = "\
    01030001000000000000000100000004000000004000000000000600636163686531eb18fb3f581b02000000\
    000000000100000004000000004000000000000600636163686532eb18fb3f581b0300000000000000010000\
    0004000000004000000000000600636163686533eb18fb3f581b020001000000000000000500000000000000\
    0100000000000000010100000000000000010000000000000300010000000000000001000000000001000000\
    0000000001000200000000000000010000000000020000000000000001000300000000000000010000000000\
    0400000000000000010000000000000000000000000000000000000000000000000000000000";
const ENTRY: &str = "\
    01010200000007000000000000000702000000000000000100000000000000070000000000000006";

fn hex(bytes: &[u8]) -> String {
    let digit = |nibble: u8| char::from_digit(u32::from(nibble), 16).expect("four bits");
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let pairs = text.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).expect("ASCII"));
    pairs.map(|pair| u8::from_str_radix(pair, 16).expect("hex")).collect()
}

#[test]
fn format_version_1_opens() {
    let table = three();
    let change =
        RowChange { shard: shard(), version: Version(7), step: Step::Promote(member(2, 1)) };
    let entry = Entry::Rows(vec![change, RowChange { step: Step::Fence, ..change }]);
    assert_eq!(hex(&table.to_bytes()), TABLE);
    assert_eq!(hex(&entry.to_bytes()), ENTRY);
    assert_eq!(Topology::from_bytes(&unhex(TABLE)), Ok(table));
    assert_eq!(Entry::from_bytes(&unhex(ENTRY)), Ok(entry));
    assert_eq!(Entry::from_bytes(&[10, 0]), Err(Malformed::OtherFormatVersion(10)));
}

#[test]
fn a_replica_that_is_promoted_while_it_is_behind_reverts_its_shard() {
    for (promoted, expected) in [(2, 1), (3, 0)] {
        let mut table = three();
        let behind = [(NodeId(2), [shard()].into_iter().collect())].into_iter().collect();
        let entry = Entry::Behind(NodeId(1), behind);
        assert_eq!(table.apply(&entry), [(None, Refusal::NotThere)]);
        table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 6, hash_seed: 7 }));
        assert_eq!((table.to_bytes()[0], table.apply(&entry)), (8, Vec::new()));
        assert_eq!(Entry::from_bytes(&entry.to_bytes()), Ok(entry));
        for next in [Step::Fence, Step::Promote(member(promoted, 1))] {
            assert_eq!(table.to_bytes()[0], 9);
            assert_eq!(Topology::from_bytes(&table.to_bytes()).as_ref(), Ok(&table));
            assert_eq!(step(&mut table, next), Ok(()));
        }
        assert_eq!(table.reverted_shards().len(), expected);
        table.apply(&Entry::ClearLostShards);
        assert_eq!(table.to_bytes()[0], 8);
    }
}

#[test]
fn settings_and_a_table_with_them_keep_the_bytes_of_format_2() {
    let timeout = FailureTimeout::from_ms(0x1000).unwrap();
    let mut table = three();
    for (change, bytes) in [
        (SettingsChange::Upgrade { protocol: 3, hash_seed: 7 }, "02020003000700000000000000"),
        (SettingsChange::Set(Setting::FailureTimeout(timeout)), "0202010000100000"),
        (SettingsChange::Set(Setting::ForgetAfter(9)), "0202010109000000"),
        (SettingsChange::LongLeasesEnded { version: 2 }, "0202020200000000000000"),
    ] {
        let entry = Entry::Settings(change);
        assert_eq!(hex(&entry.to_bytes()), bytes);
        assert_eq!(table.apply(&entry), []);
        assert_eq!(Entry::from_bytes(&unhex(bytes)), Ok(entry));
    }
    let settings = "0300070000000000000003000000000000000100100000010900000000100000";
    let bytes = format!("02{}{settings}", &TABLE[2..]);
    assert_eq!(hex(&table.to_bytes()), bytes);
    assert_eq!(Topology::from_bytes(&unhex(&bytes)), Ok(table));
}

const UPGRADE: Entry = Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 7 });
const ONE_COPY: Entry = Entry::Settings(SettingsChange::Set(Setting::Copies(Copies::ONE)));

#[test]
fn an_update_of_the_settings_needs_protocol_4_and_applies_once() {
    let values = [Setting::ForgetAfter(9), Setting::Copies(Copies::ONE)].into_iter().collect();
    let entry = Entry::Settings(SettingsChange::Update(SettingsUpdate { based_on: 1, values }));
    let bytes = "0702030100000000000000020001090000000201";
    assert_eq!(hex(&entry.to_bytes()), bytes);
    assert_eq!(Entry::from_bytes(&unhex(bytes)).as_ref(), Ok(&entry));
    assert!(Entry::from_bytes(&unhex("0702030100000000000000020002010201")).is_err());
    let mut table = three();
    table.apply(&UPGRADE);
    assert_eq!(table.apply(&entry), [(None, Refusal::NotThere)]);
    table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 4, hash_seed: 7 }));
    assert_eq!((table.apply(&entry), table.copies()), (vec![], Copies::ONE));
    assert_eq!(table.apply(&entry), [(None, Refusal::Stale)]);
}

fn in_zone(table: &Topology, node: u64, zone: &str) -> Entry {
    let mut facts = table.node(NodeId(node)).expect("it has joined").clone();
    facts.address.zone = Zone::new(zone);
    Entry::Node { node: NodeId(node), facts }
}

#[test]
fn zones_and_copies_keep_the_bytes_of_format_6() {
    let mut table = three();
    table.apply(&UPGRADE);
    let node = "060001000000000000000100000004000000004000000000000600636163686531eb18fb3f581b000000000002006575";
    for (entry, bytes) in [(in_zone(&table, 1, "eu"), node), (ONE_COPY, "0602010201")] {
        assert_eq!(hex(&entry.to_bytes()), bytes);
        assert_eq!(table.apply(&entry), []);
        assert_eq!(Entry::from_bytes(&unhex(bytes)), Ok(entry));
    }
    for wrong in ["0602010204", "0202010201", &node.replace("6575", "650a")] {
        assert_eq!(Entry::from_bytes(&unhex(wrong)), Err(Malformed::Meaningless), "{wrong}");
    }
    let settings = "0300070000000000000001000000000000000000c4090000";
    let layout = format!("{}0200{}", "00".repeat(18), "00".repeat(14));
    let access = "00".repeat(29);
    let bytes = format!("06{}{settings}{layout}{access}01010200657500000000", &TABLE[2..]);
    assert_eq!(hex(&table.to_bytes()), bytes);
    assert_eq!(Topology::from_bytes(&unhex(&bytes)), Ok(table));
}

#[test]
fn any_text_makes_a_zone_that_can_be_read_back() {
    for (text, bytes) in [("a\tb".to_owned(), 3), ("é".repeat(ZONE_BYTES_MAX), ZONE_BYTES_MAX - 1)]
    {
        assert_eq!(Zone::new(&text).name().map(str::len), Some(bytes));
        let entry = in_zone(&three(), 1, &text);
        assert_eq!(Entry::from_bytes(&entry.to_bytes()), Ok(entry));
    }
}

#[test]
fn the_last_replica_outside_a_zone_is_a_zone_guard_until_it_leaves() {
    let mut table = three();
    table.apply(&UPGRADE);
    for (node, zone) in [(1, "a"), (2, "b"), (3, "b")] {
        table.apply(&in_zone(&table, node, zone));
    }
    let first = member(1, 1);
    for (next, is_zone_guard) in
        [(Step::Fence, true), (Step::Leave(first), false), (Step::Stay(first), true)]
    {
        assert_eq!(step(&mut table, next), Ok(()));
        assert_eq!(
            table.context_of(row(&table)).zone_guards,
            Vec::from_iter(is_zone_guard.then_some(first))
        );
    }
}

#[test]
fn only_with_one_copy_may_a_primary_be_left_alone_or_abandoned() {
    let mut table = three();
    table.apply(&UPGRADE);
    assert_eq!(step(&mut table, Step::Drop(member(3, 1))), Ok(()));
    let steps = [Step::Drop(member(2, 1)), Step::Abandon(member(3, 1))];
    assert_eq!(
        steps.map(|it| step(&mut table, it)),
        [Err(Refusal::TooFewLeft), Err(Refusal::Stale)]
    );
    table.apply(&ONE_COPY);
    assert_eq!(steps.map(|it| step(&mut table, it)), [Ok(()); 2]);
    let row = row(&table);
    assert_eq!(
        (row.primary, row.assignments.len(), row.born),
        (Some(member(3, 1)), 1, row.version)
    );
}

fn steps() -> impl Strategy<Value = Step> {
    (0..8u8, 1..5u64, 1..3u32).prop_map(|(choice, node, start)| {
        let member = member(node, start);
        match choice {
            0 => Step::Begin(member),
            1 => Step::Add(member),
            2 => Step::InSync(member),
            3 => Step::Drop(member),
            4 => Step::Leave(member),
            5 => Step::Prefer(member),
            6 => Step::Fence,
            _ => Step::Promote(member),
        }
    })
}

fn entries() -> impl Strategy<Value = Entry> {
    let standings = [Standing::Serves, Standing::Drains, Standing::Removed];
    let nodes = (1..5u64, 1..3u32, proptest::sample::select(standings.to_vec()))
        .prop_map(|(id, start, standing)| node(id, start, standing));
    let change = (0..3u16, 0..12u64, steps()).prop_map(|(shard, version, step)| RowChange {
        shard: Shard::new(shard).expect("a shard"),
        version: Version(version),
        step,
    });
    prop_oneof![1 => nodes, 4 => proptest::collection::vec(change, 0..4).prop_map(Entry::Rows)]
}

proptest! {
    #[test]
    fn any_order_of_entries_gives_one_sound_table(entries in proptest::collection::vec(entries(), 0..200)) {
        let (mut table, mut other) = (Topology::with_shards(2), Topology::with_shards(2));
        for entry in &entries {
            let before = table.clone();
            table.apply(entry);
            other.apply(&Entry::from_bytes(&entry.to_bytes()).unwrap());
            prop_assert_eq!(&table, &other);
            for ((_, old), (_, new)) in before.rows().zip(table.rows()) {
                prop_assert!(new.epoch >= old.epoch && new.version >= old.version);
                prop_assert!(new.version > old.version || new == old);
                // The primary is in sync, and a new primary has a new epoch.
                prop_assert!(new.primary.is_none_or(|member| new.assignment(member).unwrap().in_sync));
                let led_on = old.primary == new.primary || new.primary.is_none();
                prop_assert!(led_on || old.primary.is_none() || new.epoch > old.epoch);
            }
            prop_assert_eq!(Topology::from_bytes(&table.to_bytes()), Ok(table.clone()));
        }
    }

    #[test]
    fn any_bytes_give_a_value_or_an_error(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..300),
        at in any::<proptest::sample::Index>(),
        byte in any::<u8>(),
    ) {
        bytes.insert(0, 1);
        let _ = (Topology::from_bytes(&bytes), Entry::from_bytes(&bytes));
        let mut bytes = three().to_bytes();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(mut table) = Topology::from_bytes(&bytes) {
            let _ = step(&mut table, Step::Fence);
            prop_assert_eq!(Topology::from_bytes(&table.to_bytes()), Ok(table));
        }
        prop_assert!(Topology::from_bytes(&bytes[..at]).is_err());
    }
}
