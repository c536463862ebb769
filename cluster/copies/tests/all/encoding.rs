//! Tests the encoding of replication messages. It must stay compatible with other versions, and no input may cause
//! harm.

use ringlane_base::{HashSeed, LaneId, Millis, SLOT_COUNT, Shard};
use ringlane_cluster_copies::{Group, Outputs, Replicas};
use ringlane_cluster_core::batch::{self, Batch, Part, ReplicationMessage, SteadyMessage};
use ringlane_cluster_core::durable::Durability;
use ringlane_cluster_core::replication::{
    Ack, Append, Beat, Body, BorrowedGroup, GroupId, Have, History, Message, Position, Slice,
    Stage, SyncNumber,
};
use ringlane_cluster_core::topology::{Address, Entry, NodeFacts, RowChange, Standing, Topology};
use ringlane_cluster_core::wire::{Malformed, Wire};
use ringlane_cluster_core::{Epoch, Member, NodeId, Start, Step, Version};
use ringlane_store::{Options, Store};

/// The batch of the sample messages in format version 1.
const FORMAT_1: &str = "\
    01881300000000000000e803000000000000018403000000000000020700030000000000000002000000000000000009\
    000000000000000100000000000000040000000000000002000300000000000000050000000000000005000000000000\
    000a0000000105000000000000000c0300000000000000060000000000000005000000000000000a0000000105000000\
    000000000c02070003000000000000000200000000000000010100000000000000030000000000000006000000000000\
    000100000000000000000200010000000000000004000000000000000300000000000000060000000000000000000500\
    0000000000000a0000000105000000000000000c02070003000000000000000200000000000000010100000001000000\
    0300000000000000060000000000000000010105000000000000000a0000000105000000000000000c02070003000000\
    000000000200000000000000020900000000000000010000000001000000030000000000000006000000000000000207\
    000300000000000000020000000000000002090000000000000001000000010300000000000000060000000000000002\
    070003000000000000000200000000000000020900000000000000010000000203000000000000000600000000000000\
    020700030000000000000002000000000000000209000000000000000100000003030000000000000006000000000000\
    000308000000000000000400000070617274040800000007000300000000000000020000000000000000090000000000\
    00000100000000000000040000000000000001000300000000000000050000000000000005000000000000000a000000\
    0105000000000000000c";

/// An append, its acknowledgement and a request to hurry.
const STEADY: &str = "0607000203ac0205000000000000000261620707000203ac02010000000108";

const SHARD: u16 = 7;

fn shard() -> Shard {
    Shard::new(SHARD).unwrap()
}

fn member(node: u64) -> Member {
    Member { node: NodeId(node), start: Start(1), lane: LaneId(0) }
}

fn place(epoch: u64, number: u64) -> GroupId {
    GroupId { epoch: Epoch(epoch), number }
}

/// One message of each kind.
fn replication_messages() -> Vec<ReplicationMessage<Group>> {
    let message = |body| Message { epoch: Epoch(3), assignment: Version(2), body };
    let say = |body| ReplicationMessage::Shard { shard: shard(), message: message(body) };
    let payload = || Group::take(&mut vec![1, 5, 0, 0, 0, 0, 0, 0, 0, 12], Millis(5));
    let group = |number| ringlane_cluster_core::replication::Group {
        place: place(3, number),
        payload: payload(),
    };
    let mut history = History::default();
    history.push(place(1, 4));
    history.push(place(3, 6));
    let slice = |index, history, is_last| Slice {
        sync: SyncNumber(1),
        index,
        after: place(3, 6),
        history,
        shadow: index > 0,
        is_last,
        payload: payload(),
    };
    let have = |stage| {
        let (beat, sync) = (Beat(9), SyncNumber(1));
        say(Body::Have(Have { beat, sync, stage, last: place(3, 6) }))
    };
    let frame = |groups| Body::Frame { beat: Beat(9), after: place(1, 4), groups };
    vec![
        ReplicationMessage::Ask(1_000),
        ReplicationMessage::Answer(900),
        say(frame(vec![group(5), group(6)])),
        say(Body::Slice(Box::new(slice(0, Some(history), false)))),
        say(Body::Slice(Box::new(slice(1, None, true)))),
        have(Stage::Slices(1)),
        have(Stage::Whole),
        have(Stage::Lost),
        have(Stage::Ends),
        ReplicationMessage::Part(Part { number: 8, offset: 0, bytes: b"part".to_vec() }),
        ReplicationMessage::Rest {
            number: 8,
            shard: shard(),
            message: message(frame(vec![group(5)])),
        },
    ]
}

fn batch_of(replication_messages: &[ReplicationMessage<Group>]) -> Vec<u8> {
    let mut batch = batch::begin(Millis(5_000));
    for replication_message in replication_messages {
        replication_message.write(&mut batch);
    }
    batch
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from_digit(digit.into(), 16).unwrap()).collect()
}

fn from_hex(text: &str) -> Vec<u8> {
    let pairs = (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16));
    pairs.collect::<Result<_, _>>().unwrap()
}

#[test]
fn a_batch_keeps_the_bytes_of_format_version_1() {
    assert_eq!(hex(&batch_of(&replication_messages())), FORMAT_1);
    let bytes = from_hex(FORMAT_1);
    let mut batch = Batch::open(&bytes).unwrap();
    assert_eq!(batch.steady, Millis(5_000));
    let read: Result<Vec<ReplicationMessage<Group>>, Malformed> =
        std::iter::from_fn(|| batch.take()).collect();
    assert_eq!(read.as_deref(), Ok(&replication_messages()[..]));
    assert!(
        matches!(Batch::open(&[2]), Err(Malformed::OtherFormatVersion(2))),
        "a form of the future"
    );
}

#[test]
fn steady_messages_keep_their_bytes() {
    let position = Position { shard: shard(), assignment: Version(2), place: place(3, 300) };
    let append = Append { position, group: BorrowedGroup { bytes: b"ab", made_at: Millis(5) } };
    let ack = Ack { position, sync: SyncNumber(1), durability: Durability::Eventual };
    let messages =
        [SteadyMessage::Append { append }, SteadyMessage::Ack { ack }, SteadyMessage::Hurry {}];
    let mut bytes = batch::begin(Millis(0));
    for message in &messages {
        message.write(&mut bytes);
    }
    assert_eq!(hex(&bytes[9..]), STEADY);
    let mut batch = Batch::open(&bytes).unwrap();
    assert!(std::iter::from_fn(|| batch.take_steady()).eq(messages.map(Ok)));
}

#[test]
fn a_request_for_a_sync_is_one_byte() {
    let mut bytes = batch::begin(Millis(0));
    SteadyMessage::SyncJournal {}.write(&mut bytes);
    assert_eq!(hex(&bytes[9..]), "09");
    assert_eq!(Batch::open(&bytes).unwrap().take_steady(), Some(Ok(SteadyMessage::SyncJournal {})));
}

/// A primary lane and a replica lane of one shard.
fn lanes() -> [(Replicas, Store); 2] {
    let mut table = Topology::default();
    for node in 1..=2 {
        let facts = NodeFacts {
            start: Start(1),
            lanes: 1,
            weight: 1,
            standing: Standing::Serves,
            address: Address::default(),
        };
        table.apply(&Entry::Node { node: NodeId(node), facts });
    }
    for (version, step) in (0..).zip([Step::Begin(member(1)), Step::Add(member(2))]) {
        let (shard, version) = (shard(), Version(version));
        assert_eq!(table.apply(&Entry::Rows(vec![RowChange { shard, version, step }])), []);
    }
    table.apply(&crate::world::upgrade());
    [1, 2].map(|node| {
        let slots = 0..SLOT_COUNT as u16;
        let options = Options { hash_seed: HashSeed(7), random_seed: 7, databases: 1, slots };
        let mut store = Store::new(options);
        let mut replicas = Replicas::new(member(node), 1 << 20, &mut store);
        replicas.read_table(&table, &mut store, Millis(0), &mut Outputs::default());
        (replicas, store)
    })
}

#[test]
fn no_bytes_do_harm() {
    let mut random = fastrand::Rng::with_seed(7);
    let whole = from_hex(&[&FORMAT_1[..18], STEADY, &FORMAT_1[18..]].concat());
    let mut lanes = lanes();
    let mut now = 0;
    let mut refused = 0;
    for _ in 0..20_000 {
        let mut bytes = whole.clone();
        bytes.truncate(random.usize(..=bytes.len()));
        for _ in 0..random.usize(..4) {
            if let Some(byte) = random.choice(&mut bytes) {
                *byte = random.u8(..);
            }
        }
        now += random.u64(..100);
        for (from, (replicas, store)) in [2, 1].into_iter().zip(&mut lanes) {
            let (now, mut outputs) = (Millis(now), Outputs::default());
            let heard = replicas.hear(member(from), &bytes, store, now, &mut outputs);
            refused += usize::from(heard.is_err());
            replicas.turn(store, now, &mut outputs);
        }
    }
    assert!(refused > 10_000, "{refused}");
}
