//! These tests exchange blocks between lanes that take their turns when they are told to.

use ringlane_base::{LaneId, Slot};
use ringlane_command::table;
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::MAILBOX_BLOCKS_MAX;
use ringlane_message::parcel::{Request, ReturnTo};

use crate::lane::turn::Lane;
use crate::lane::turn::harness::{Node, Setup};

/// No lane has this connection, so answers to it are dropped.
const NOBODY: ReturnTo =
    ReturnTo::Place { connection: ConnectionId { index: 7, generation: 7 }, sequence: 0 };

fn node(lanes: u16) -> Node {
    Node::without_ticks(&Setup { lanes, settings: &[], has_helpers: false }, |_| {}, |_, _| None)
}

fn turn(lane: &mut Lane) {
    // Pending upkeep keeps the lane from sleeping.
    lane.store_is_due = true;
    assert!(lane.turn().expect("the ring works"));
}

#[test]
fn a_lane_may_sleep_at_a_full_mailbox_and_is_woken_when_there_is_room() {
    let Node { shared, mut lanes } = node(2);
    let [sender, receiver] = &mut lanes[..] else { unreachable!("there are two") };
    for _ in 0..MAILBOX_BLOCKS_MAX + 5 {
        sender.state.exchange.mailer.post(LaneId(1), LaneMessage::Late(NOBODY));
        turn(sender);
    }
    // Nothing is appended to a block once it has a sequence number.
    assert_eq!(sender.state.exchange.mailer.waiting(), 5);
    assert!(!sender.can_send());
    shared.lines[0].doze.prepare_sleep();

    turn(receiver);
    assert_eq!(receiver.state.metrics.stats.parcels_received, MAILBOX_BLOCKS_MAX as u64);
    assert!(!shared.lines[0].doze.sender_should_wake(), "the receiver has not woken it");
    assert!(sender.can_send());
    turn(sender);
    assert!(sender.state.exchange.mailer.is_empty());
}

#[test]
fn nothing_passes_a_cut_parcel() {
    let mut node = node(4);
    let owners = &node.lanes[0].state.cluster.owners;
    let mut keys = (0..).map(|number: u32| number.to_string());
    let key = keys.find(|key| owners.lane_of(Slot::of(key.as_bytes())) == LaneId(0)).unwrap();
    // Without a routed key, a request travels in a parcel.
    let request = Request::new(NOBODY, table::find(b"incr").unwrap(), None, ExecOptions::default());
    for lane in &mut node.lanes[1..] {
        for _ in 0..100 {
            lane.state.exchange.mailer.request(LaneId(0), request, &[key.as_bytes()], &[]);
        }
        turn(lane);
    }
    let owner = &mut node.lanes[0];
    // Every request exceeds the time budget of a batch.
    owner.state.config.batch_ticks = 0;
    let mut begun = Vec::new();
    for _ in 0..1000 {
        turn(owner);
        let cut = &owner.state.exchange.cut_parcels;
        assert!(cut.len() <= 1);
        begun.extend(cut.iter().map(|(from, ..)| from.0));
    }
    begun.dedup();
    assert!(begun == [1, 2, 3] && owner.state.exchange.cut_parcels.is_empty(), "{begun:?}");
}
