//! Answers are compressed if the sender wants that and the receiver can read them.

use ringlane_base::Database;
use ringlane_base::wire::write_length;
use ringlane_store::Value;

use super::{KEY, Pair};
use crate::format::{Answer, AnswerHead, COMPRESSED_VERSION, PLAIN_VERSION, encode_as};
use crate::{ANSWER_BYTES_MAX, LinkState, Output};

fn compressing() -> Pair {
    let mut pair = Pair::new();
    pair.sender.regions.set_compression(true);
    pair
}

/// Writes a value, and returns the bytes of the answers until it has arrived.
fn carry(pair: &mut Pair, text: &[u8]) -> usize {
    pair.answers.clear();
    pair.sender.set(KEY, text);
    pair.run_for(200);
    let store = &mut pair.receiver.store;
    assert!(
        matches!(store.peek(&store.key(Database(0), KEY.as_bytes())), Some(Value::Text(it)) if it == text)
    );
    assert_eq!((pair.status().state, pair.status().counts.failures), (LinkState::Up, 0));
    pair.answers.concat().len()
}

#[test]
fn the_setting_changes_within_a_session() {
    let mut pair = Pair::new();
    for (byte, is_on) in [(1, true), (2, false), (1, true)] {
        pair.sender.regions.set_compression(is_on);
        assert_eq!(carry(&mut pair, &[byte; 3000]) < 1000, is_on);
    }
    let totals = pair.sender.regions.compression_totals();
    assert!(totals.input_bytes > 6000 && totals.output_bytes < 1000, "{totals:?}");
}

#[test]
fn answers_are_plain_if_either_end_knows_only_format_1() {
    // A sender refuses the version 99 as an older one refuses the versions 2 to 4.
    for (version, offers) in [(PLAIN_VERSION, 2), (99, 3)] {
        let mut pair = compressing();
        while pair.status().sessions == 0 {
            for mut output in pair.receiver.step().into_iter().chain(pair.sender.step()) {
                if let Output::Pull { payload, .. } = &mut output
                    && payload[0] != PLAIN_VERSION
                {
                    payload[0] = version;
                }
                pair.deliver(output);
            }
        }
        let session = pair.session;
        assert!(carry(&mut pair, &[1; 3000]) > 3000 && pair.session == session);
        assert!(
            pair.requests[offers..].iter().chain(&pair.answers).all(|it| it[0] == PLAIN_VERSION)
        );
    }
}

#[test]
fn a_large_value_takes_several_steps_at_both_ends() {
    let mut pair = compressing();
    pair.run_for(200);
    pair.sender.set(KEY, &vec![1; 1_000_000]);
    let mut steps_until = |is_done: fn(&mut Pair) -> bool| {
        (0..100).position(|_| {
            pair.run_for(10);
            is_done(&mut pair)
        })
    };
    assert!(steps_until(|it| it.receiver.regions.queued_bytes() > 1_000_000) > Some(10));
    assert!(steps_until(|it| it.receiver.has(KEY)) > Some(3));
}

#[test]
fn a_session_that_ends_during_compression_answers_every_request() {
    let mut pair = compressing();
    pair.run_for(200);
    pair.sender.set(KEY, &vec![1; 1_000_000]);
    pair.run_for(50);
    pair.sender.set_classes("profiles p: regions copy");
    assert_eq!(pair.sender.step().len(), pair.requests.len() - pair.answers.len());
}

#[test]
fn a_wrong_length_ends_the_session() {
    for (length, error) in [(ANSWER_BYTES_MAX + 1, "exceeds its length limit"), (1, "truncated")] {
        let mut pair = Pair::new();
        pair.run_for(200);
        let head = AnswerHead {
            number: pair.answers.len() as u64,
            wall: pair.sender.now.wall,
            ..AnswerHead::default()
        };
        let mut payload = encode_as(COMPRESSED_VERSION, &Answer::Items(head), &[]);
        write_length(length, &mut payload);
        pair.inject_answer(payload);
        pair.receiver.step();
        pair.assert_error(error);
    }
}
