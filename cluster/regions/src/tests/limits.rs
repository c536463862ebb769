//! Each queue and each wait of a session ends at its limit.

use ringlane_base::wire::bytes_of;
use ringlane_base::{SHARD_COUNT, Shard, ShardSet};
use ringlane_store::KEY_BYTES_MAX;
use ringlane_store::regions::{VALUE_BYTES_MAX, VersionVector};

use super::{KEY, Lane, Pair, shard};
use crate::format::{
    Answer, AnswerHead, CREDIT_MAX, CREDIT_MIN, Ending, Instruction, RequestHead, SCANS_MAX,
    ScanKind, decode, encode,
};
use crate::sender::{SESSIONS_MAX, SHARD_SENDERS_MAX};
use crate::{ANSWER_BYTES_MAX, Output, PULLS_MAX, REQUEST_BYTES_MAX, SessionId};

/// Sends a request, and returns the first session that ends at once.
fn pull(
    lane: &mut Lane,
    session: usize,
    number: usize,
    instructions: &[Instruction<'_>],
) -> Option<(u64, Ending)> {
    let head = RequestHead { session: SessionId(session as u64), number: number as u64 };
    let open = (number == 0).then_some(Instruction::Open { region: b"us", route: shard() });
    let body: Vec<u8> = open.iter().chain(instructions).flat_map(bytes_of).collect();
    lane.regions.on_pull(head.session, &encode(&head, &body), lane.now);
    let Output::Answer { ticket, payload } = lane.regions.next_output()? else {
        panic!("no answer")
    };
    let Ok((Answer::Ended(ending), _)) = decode(&payload, usize::MAX) else { panic!("no ending") };
    while lane.regions.next_output().is_some() {}
    Some((ticket.0, ending))
}

fn subscribe(shard: Shard) -> Instruction<'static> {
    Instruction::Subscribe { shard, seen: VersionVector::default() }
}

#[test]
fn a_session_that_asks_for_too_much_ends() {
    let mut lane = Lane::new("eu", 1, 1);
    assert!((0..PULLS_MAX).all(|number| pull(&mut lane, 1, number, &[]).is_none()));
    assert_eq!(pull(&mut lane, 1, PULLS_MAX, &[]), Some((1, Ending::Malformed)));
    let scans = vec![Instruction::Scan { shard: shard(), kind: ScanKind::Full }; SCANS_MAX];
    assert_eq!(pull(&mut lane, 2, 0, &[subscribe(shard())]), None);
    assert_eq!(pull(&mut lane, 2, 1, &scans), None);
    assert_eq!(pull(&mut lane, 2, 2, &scans[..1]), Some((2, Ending::Malformed)));
    let long = vec![subscribe(shard()); REQUEST_BYTES_MAX / 5];
    assert_eq!(pull(&mut lane, 3, 0, &long), Some((3, Ending::Malformed)));
}

#[test]
fn the_oldest_session_makes_room_for_a_new_one() {
    for (sessions, shards) in [(SESSIONS_MAX, 0), (SHARD_SENDERS_MAX / SHARD_COUNT, SHARD_COUNT)] {
        let mut lane = Lane::new("eu", 1, 1);
        lane.regions.set_shards(&ShardSet::ALL, lane.now);
        let instructions: Vec<_> = Shard::all().take(shards).map(subscribe).collect();
        assert!((0..sessions).all(|session| pull(&mut lane, session, 0, &instructions).is_none()));
        assert_eq!(pull(&mut lane, sessions, 0, &instructions), Some((0, Ending::Restart)));
    }
}

#[test]
fn a_sender_forgets_a_silent_receiver() {
    let mut lane = Lane::new("eu", 1, 1);
    pull(&mut lane, 1, 0, &[]);
    assert_eq!((0..1600).flat_map(|_| lane.step()).count(), 1);
    assert_eq!(lane.regions.due(&lane.store), None);
    assert_eq!(pull(&mut lane, 1, 1, &[]), Some((1, Ending::Restart)));
}

#[test]
fn failed_connections_are_retried_at_most_two_seconds_apart() {
    let (Pair { mut receiver, .. }, mut attempts) = (Pair::new(), Vec::new());
    while attempts.len() < 12 {
        if let Some(Output::Connect { session, .. }) = receiver.step().first() {
            receiver.regions.on_closed(*session, "refused", receiver.now);
            attempts.push(receiver.now.steady);
        }
    }
    assert!(attempts[1].since(attempts[0]) <= 50);
    assert!((1500..=2000).contains(&attempts[11].since(attempts[10])));
}

/// A link whose sender has had too little credit for a scan.
fn pair_with_full_credit() -> Pair {
    let mut pair = Pair::new();
    pair.sender.regions.set_slice_units(4);
    (0..1000).for_each(|number| pair.sender.set(&format!("{KEY}{number}"), b"value"));
    pair.run_for(100);
    // The answers ask for more, as they do on a link with a long round trip.
    for _ in 0..2 * CREDIT_MAX {
        for output in pair.sender.step() {
            let Output::Answer { ticket, payload } = output else { panic!("{output:?}") };
            let Ok((Answer::Items(head), items)) = decode(&payload, usize::MAX) else {
                panic!("it has ended")
            };
            let items = &payload[payload.len() - items.left()..];
            let payload = encode(&Answer::Items(AnswerHead { wants_credit: true, ..head }), items);
            pair.deliver(Output::Answer { ticket, payload });
        }
        pair.receiver.step().into_iter().for_each(|output| pair.deliver(output));
    }
    pair
}

#[test]
fn credit_bounds_what_waits_for_a_paused_shard_and_is_returned_when_idle() {
    let mut pair = pair_with_full_credit();
    pair.receiver.regions.set_paused(&ShardSet::ALL, pair.receiver.now);
    let (answers, keys) = (pair.answers.len(), pair.status().counts.keys_received);
    pair.run_for(3000);
    assert_eq!(
        (pair.answers.len() - answers, pair.status().counts.keys_received),
        (CREDIT_MAX, keys)
    );
    assert!(pair.receiver.regions.is_blocked_on(shard()) && pair.status().lag_ms >= 3000);
    pair.receiver.regions.set_paused(&ShardSet::default(), pair.receiver.now);
    pair.run_for(20_000);
    assert!(pair.status().is_synced());
    assert_eq!(
        (pair.requests.len() - pair.answers.len(), pair.receiver.regions.queued_bytes()),
        (CREDIT_MIN, 0)
    );
}

#[test]
fn answers_beyond_the_limits_end_the_session() {
    for (count, bytes, error) in
        [(1, ANSWER_BYTES_MAX, "length limit"), (8, 16 << 20, "sends more than")]
    {
        let mut pair = pair_with_full_credit();
        for number in (pair.answers.len() as u64..).take(count) {
            assert_eq!(pair.status().error, None);
            let head = AnswerHead { number, wall: pair.sender.now.wall, ..AnswerHead::default() };
            let (head, mut payload) = (encode(&Answer::Items(head), &[]), vec![0; bytes + 1]);
            payload[..head.len()].copy_from_slice(&head);
            pair.inject_answer(payload);
        }
        pair.assert_error(error);
    }
}

#[test]
fn the_longest_key_arrives_with_the_largest_value() {
    let (mut pair, key) = (Pair::new(), KEY.to_owned() + &"k".repeat(KEY_BYTES_MAX - KEY.len()));
    pair.sender.set(&key, &vec![7; VALUE_BYTES_MAX]);
    pair.run_for(200);
    assert!(pair.receiver.has(&key) && pair.status().is_synced());
}
