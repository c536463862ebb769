//! These tests check that a block returns what was put into it.

use bytes::Bytes;

use super::*;
use crate::parcel::Parcel;
use crate::testing::messages_of;

fn describe(message: &LaneMessage) -> String {
    match message {
        LaneMessage::Requests(parcel) => {
            let it = &parcel.requests[0];
            let options =
                (it.database, it.version, it.access_options, it.sender, it.epoch, it.client);
            format!("{:?}", (it.return_to, it.spec.id, it.routed, options, parcel.first_slices(it)))
        }
        LaneMessage::Answers(it) => format!("{:?}", (it.answers[0].0, it.replies.to_bytes())),
        LaneMessage::Settled(number) => number.to_string(),
        _ => unreachable!("the test adds no other message"),
    }
}

/// Returns a request whose options rarely vary, so that records often share a header.
fn random_request(random: &mut fastrand::Rng) -> Request {
    let mut rare = |most: u32| if random.u8(..12) == 0 { random.u32(..=most) } else { 0 };
    let connection = ConnectionId { index: rare(u32::MAX), generation: rare(0xff_ffff) };
    let access_options = AccessOptions {
        marks_used: rare(1) == 0,
        records_write_time: rare(1) > 0,
        is_importing: rare(1) > 0,
    };
    let options = ExecOptions {
        database: Database(rare(255) as u8),
        version: [Version::Resp2, Version::Resp3][rare(1) as usize],
        access_options,
        sender: NonZeroU64::new(u64::from(rare(u32::MAX)) << 30).map(UserId),
        ..ExecOptions::default()
    };
    let spec = table::lookup([&b"get"[..], b"append"][rare(1) as usize]).expect("a command");
    let (is_part, gather, epoch) = (rare(1) > 0, rare(u32::MAX), rare(u32::MAX));
    let return_to = if is_part {
        ReturnTo::Part { gather, part: random.u32(..) }
    } else {
        ReturnTo::Place { connection, sequence: random.u32(..) }
    };
    let slot = Slot::of(&random.u32(..).to_le_bytes());
    let key = RoutedKey::new(1, slot, KeyHash(random.u64(..)));
    let mut request = Request::new(return_to, spec, Some(key), options).sent_by(connection);
    request.epoch = Epoch(u64::from(epoch) << 20);
    request
}

/// Adds a random answer to a request. Returns the equivalent message, or `None` if the write was rolled back.
fn add_answer(
    open: &mut OpenBlock,
    request: &Request,
    random: &mut fastrand::Rng,
) -> Option<LaneMessage> {
    let mut parcel = Box::<Parcel>::default();
    for _ in 0..random.u8(..4) {
        parcel.replies.bytes.extend((0..random.u8(..9)).map(|_| random.u8(..4)));
        if random.bool() {
            parcel.replies.push_blob(Bytes::from(vec![random.u8(..); 3]));
        }
    }
    parcel.answers.push((request.return_to, parcel.replies.whole()));
    let write = |out: &mut ReplyBuffer| {
        out.append(&parcel.replies, parcel.replies.whole());
        random.u8(..8) > 0
    };
    begin_records(open, &Header::of_request(request, 1).unwrap().of_answers());
    open.add_answer(Record::of(request).unwrap().number, write)
        .then_some(LaneMessage::Answers(parcel))
}

fn begin_records(open: &mut OpenBlock, header: &Header) {
    if !open.continues(header) {
        open.begin_records(header);
    }
}

#[test]
fn a_block_returns_everything_in_the_order_in_which_it_was_added() {
    for seed in 0..300 {
        let (mut random, mut open) = (fastrand::Rng::with_seed(seed), OpenBlock::default());
        let (mut expected, mut keys) = (Vec::new(), Vec::new());
        for number in 0..random.u64(..40) {
            let request = random_request(&mut random);
            match random.u8(..5) {
                0 => {
                    open.add_message(LaneMessage::Settled(number));
                    expected.push(LaneMessage::Settled(number));
                }
                1 | 2 => expected.extend(add_answer(&mut open, &request, &mut random)),
                _ => {
                    let word = vec![random.u8(..4); [0, 1, 300][random.usize(..3)]];
                    let args = &[&word[..]; 11][..random.usize(1..=11)];
                    begin_records(&mut open, &Header::of_request(&request, args.len()).unwrap());
                    let words = Words::new([*request.name].into_iter().chain(args.iter().copied()))
                        .unwrap();
                    open.add_request(Record::of(&request).unwrap(), words);
                    keys.extend(request.routed.map(|key| (key.slot, key.hash)));
                    let mut parcel = Box::<Parcel>::default();
                    parcel.push(request, args, &[]);
                    expected.push(LaneMessage::Requests(parcel));
                }
            }
        }
        let (block, mut listed) = (open.close(), Vec::new());
        block.list_keys(&Cursor::default(), &mut listed);
        assert_eq!((listed.len(), &listed), (block.requests() as usize, &keys), "seed {seed}");
        let read: Vec<String> = messages_of(block).iter().map(describe).collect();
        assert_eq!(read, expected.iter().map(describe).collect::<Vec<_>>(), "seed {seed}");
    }
}

#[test]
fn oversized_arguments_do_not_fit_a_record() {
    let long = vec![0; (1 << 16) - 7];
    let fits = |words: &[&[u8]]| Words::new(words.iter().copied()).is_some();
    assert!(fits(&[b"GET", &long[1..]]));
    assert!(!fits(&[b"GET", &long]) && !fits(&[b"GET", &long[2..], b""]));
}

#[test]
fn the_number_of_a_command_is_its_position_in_the_table() {
    let all = table::all();
    for row in table::all_with_subcommands() {
        assert!(all.get(usize::from(row.id)).is_none_or(|found| std::ptr::eq(found, row)));
    }
}
