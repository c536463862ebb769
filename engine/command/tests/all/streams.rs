//! Tests the replies, options, errors, notifications, blocking and effects of the stream commands.

use ringlane_base::{Database, HashSeed, SLOT_COUNT};
use ringlane_command::Wait;
use ringlane_store::{Detail, Listener, Options, Store};

use crate::support::contents::contents;
use crate::support::lines::stream_line;
use crate::support::{Lane, NOW, check_notifications, compared, script, wait_of};

#[test]
fn adding_and_reading() {
    script(
        r#"
        XADD s * a 1 => "1700000000000-0"
        XADD s * a 2 => "1700000000000-1"
        wait 5
        XADD s * b 3 => "1700000000005-0"
        XADD s 1700000000006-* c 4 => "1700000000006-0"
        XADD s 1700000000006-* c 5 => "1700000000006-1"
        XADD s 5-1 c 5 => -ERR The ID specified in XADD is equal or smaller than the target stream top item
        XADD s 0-0 c 5 => -ERR The ID specified in XADD must be greater than 0-0
        XADD s x c 5 => -ERR Invalid stream ID specified as stream command argument
        XADD s * c => -ERR wrong number of arguments for 'xadd' command
        XADD none NOMKSTREAM * a 1 => nil
        EXISTS none => :0
        XLEN s => :5
        XLEN none => :0
        XRANGE s - + COUNT 2 => [["1700000000000-0" ["a" "1"]] ["1700000000000-1" ["a" "2"]]]
        XRANGE s (1700000000000-0 1700000000000 => [["1700000000000-1" ["a" "2"]]]
        XREVRANGE s + - COUNT 1 => [["1700000000006-1" ["c" "5"]]]
        XRANGE s - + COUNT 0 => nil
        XRANGE none - + => []
        TYPE s => +stream
        OBJECT ENCODING s => "stream"
        XDEL s 1700000000000-0 1-1 => :1
        XADD s MAXLEN 2 * d 6 => "1700000000006-2"
        XLEN s => :2
        XTRIM s MINID 1700000000006-2 => :1
        XTRIM s MAXLEN 0 => :1
        XLEN s => :0
        EXISTS s => :1
        XSETID s 1700000000006-9 => +OK
        XADD s * e 7 => "1700000000006-10"
        SET text text => +OK
        XADD text * a 1 => -WRONGTYPE Operation against a key holding the wrong kind of value
        XLEN text => -WRONGTYPE Operation against a key holding the wrong kind of value
        XADD max 18446744073709551615-18446744073709551615 a 1 => "18446744073709551615-18446744073709551615"
        XADD max * a 1 => -ERR The stream has exhausted the last possible ID, unable to add more items
        COPY s t => :1
        XRANGE t - + => [["1700000000006-10" ["e" "7"]]]
        "#,
    );
}

#[test]
fn groups() {
    script(
        r#"
        XGROUP CREATE s g $ => -ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.
        XGROUP CREATE s g $ MKSTREAM => +OK
        XGROUP CREATE s g $ => -BUSYGROUP Consumer Group name already exists
        XADD s 1-1 a 1 => "1-1"
        XADD s 1-2 a 2 => "1-2"
        XREADGROUP GROUP g alice COUNT 1 STREAMS s > => [["s" [["1-1" ["a" "1"]]]]]
        XREADGROUP GROUP g bob STREAMS s > => [["s" [["1-2" ["a" "2"]]]]]
        XREADGROUP GROUP g bob STREAMS s > => nil
        XREADGROUP GROUP g bob STREAMS s 0 => [["s" [["1-2" ["a" "2"]]]]]
        XREADGROUP GROUP nosuch bob STREAMS s > => -NOGROUP No such key 's' or consumer group 'nosuch' in XREADGROUP with GROUP option
        XPENDING s g => [:2 "1-1" "1-2" [["alice" "1"] ["bob" "1"]]]
        wait 100
        XPENDING s g - + 10 => [["1-1" "alice" :100 :1] ["1-2" "bob" :100 :2]]
        XPENDING s g IDLE 101 - + 10 => []
        XPENDING s g - + 10 bob => [["1-2" "bob" :100 :2]]
        XCLAIM s g carol 100 1-1 => [["1-1" ["a" "1"]]]
        XCLAIM s g carol 100 1-1 JUSTID => []
        XAUTOCLAIM s g carol 100 - => ["0-0" [["1-2" ["a" "2"]]] []]
        XDEL s 1-2 => :1
        XAUTOCLAIM s g carol 0 - JUSTID => ["0-0" ["1-1"] ["1-2"]]
        XACK s g 1-1 1-2 => :1
        XINFO GROUPS s => [["name" "g" "consumers" :3 "pending" :0 "last-delivered-id" "1-2" "entries-read" :2 "lag" :0]]
        XINFO CONSUMERS s g => [["name" "alice" "pending" :0 "idle" :100 "inactive" :100] ["name" "bob" "pending" :0 "idle" :100 "inactive" :100] ["name" "carol" "pending" :0 "idle" :0 "inactive" :0]]
        XGROUP CREATECONSUMER s g dave => :1
        XGROUP CREATECONSUMER s g dave => :0
        XGROUP DELCONSUMER s g dave => :0
        XGROUP SETID s g 0 => +OK
        XREADGROUP GROUP g alice NOACK STREAMS s > => [["s" [["1-1" ["a" "1"]]]]]
        XPENDING s g => [:0 nil nil nil]
        XGROUP DESTROY s g => :1
        XGROUP DESTROY s g => :0
        XGROUP SETID s g 0 => -NOGROUP No such consumer group 'g' for key name 's'
        XGROUP CREATE s g 0 FOO => -ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.
        XINFO STREAM none => -ERR no such key
        "#,
    );
}

#[test]
fn how_far_a_group_is_behind() {
    // The lag is 0 once the group has read everything, even if unread entries were trimmed.
    compared(
        r#"
        XGROUP CREATE s g 0 MKSTREAM ENTRIESREAD 5 => +OK
        XADD s 1-0 a b => "1-0"
        XADD s 2-0 a b => "2-0"
        XREADGROUP GROUP g c COUNT 1 STREAMS s > => [["s" [["1-0" ["a" "b"]]]]]
        XADD s 3-0 a b => "3-0"
        XADD s MAXLEN 2 4-0 a b => "4-0"
        XADD s MAXLEN 2 5-0 a b => "5-0"
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :1 "last-delivered-id" "1-0" "entries-read" :1 "lag" :2]]
        XREADGROUP GROUP g c COUNT 1 STREAMS s > => [["s" [["4-0" ["a" "b"]]]]]
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :2 "last-delivered-id" "4-0" "entries-read" :4 "lag" :1]]
        XREADGROUP GROUP g c STREAMS s > => [["s" [["5-0" ["a" "b"]]]]]
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :3 "last-delivered-id" "5-0" "entries-read" :5 "lag" :0]]
        XADD s 6-0 a b => "6-0"
        XADD s 7-0 a b => "7-0"
        XADD s 8-0 a b => "8-0"
        XDEL s 7-0 => :1
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :3 "last-delivered-id" "5-0" "entries-read" :5 "lag" nil]]
        XREADGROUP GROUP g c COUNT 1 STREAMS s > => [["s" [["6-0" ["a" "b"]]]]]
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :4 "last-delivered-id" "6-0" "entries-read" nil "lag" nil]]
        XREADGROUP GROUP g c STREAMS s > => [["s" [["8-0" ["a" "b"]]]]]
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :5 "last-delivered-id" "8-0" "entries-read" :8 "lag" :0]]
        XGROUP SETID s g - ENTRIESREAD 100 => +OK
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :5 "last-delivered-id" "0-0" "entries-read" :8 "lag" nil]]
        XGROUP SETID s g + => +OK
        XINFO GROUPS s => [["name" "g" "consumers" :1 "pending" :5 "last-delivered-id" "18446744073709551615-18446744073709551615" "entries-read" nil "lag" nil]]
        XGROUP CREATE s h - => -ERR Invalid stream ID specified as stream command argument
        "#,
    );
}

#[test]
fn a_trim_removes_the_entry_with_the_greatest_id() {
    let greatest = format!("{0}-{0}", u64::MAX);
    for options in ["0", "~ 0", "0 DELREF"] {
        script(&format!(
            r#"
            XADD s 1 a 1 => "1-0"
            XADD s {greatest} a 2 => "{greatest}"
            XTRIM s MAXLEN {options} => :2
            XLEN s => :0
            XSETID s 5 => +OK
            "#
        ));
    }
}

#[test]
fn references_to_deleted_entries() {
    script(
        r#"
        XADD s 1 a 1 => "1-0"
        XADD s 2 a 2 => "2-0"
        XADD s 3 a 3 => "3-0"
        XADD s 4 a 4 => "4-0"
        XGROUP CREATE s g 0 => +OK
        XREADGROUP GROUP g alice COUNT 3 STREAMS s > => [["s" [["1-0" ["a" "1"]] ["2-0" ["a" "2"]] ["3-0" ["a" "3"]]]]]
        XDELEX s ACKED IDS 3 1 4 9 => [:2 :2 :-1]
        XDELEX s IDS 1 1 => [:1]
        XPENDING s g => [:3 "1-0" "3-0" [["alice" "3"]]]
        XDELEX s DELREF IDS 1 2 => [:1]
        XPENDING s g => [:2 "1-0" "3-0" [["alice" "2"]]]
        XACKDEL s g ACKED IDS 2 3 4 => [:1 :-1]
        XRANGE s - + => [["4-0" ["a" "4"]]]
        XTRIM s MAXLEN 0 ACKED => :0
        XREADGROUP GROUP g alice STREAMS s > => [["s" [["4-0" ["a" "4"]]]]]
        XTRIM s MAXLEN 0 DELREF => :1
        XPENDING s g => [:1 "1-0" "1-0" [["alice" "1"]]]
        XDELEX none IDS 2 1 2 => [:-1 :-1]
        XACKDEL s nosuch IDS 1 1 => [:-1]
        XDELEX none IDS 1 x => [:-1]
        XACKDEL s nosuch IDS 1 x => [:-1]
        XDELEX s IDS 1 x => -ERR Invalid stream ID specified as stream command argument
        XDELEX s IDS 0 1 => -ERR Number of IDs must be a positive integer
        XDELEX s IDS 2 1 => -ERR The `numids` parameter must match the number of arguments
        XDELEX s FOO IDS 1 1 => -ERR syntax error
        XDELEX s IDS 1 1 2 => -ERR syntax error
        XDELEX s IDS 1 1 IDS 1 2 => -ERR syntax error
        XDELEX s KEEPREF => -ERR wrong number of arguments for 'xdelex' command
        XDELEX s KEEPREF IDS 1 => -ERR The `numids` parameter must match the number of arguments
        XADD s 9 a 1 => "9-0"
        XDELEX s IDS 1 9 DELREF => [:1]
        XADD s KEEPREF DELREF 10 a 1 => -ERR Invalid stream ID specified as stream command argument
        XTRIM s MAXLEN 1 KEEPREF KEEPREF => -ERR syntax error
        "#,
    );
}

#[test]
fn notices() {
    let mut lane = Lane::default();
    check_notifications(
        &mut lane,
        &[
            ("XADD s 1 a 1", "xadd s"),
            ("XADD s MAXLEN 1 2 a 2", "xadd s,xtrim s"),
            ("XADD s MAXLEN ~ 1 3 a 3", "xadd s"),
            ("XGROUP CREATE s g 0", "xgroup-create s"),
            ("XREADGROUP GROUP g alice STREAMS s >", "xgroup-createconsumer s"),
            ("XREADGROUP GROUP g alice STREAMS s >", ""),
            ("XGROUP CREATECONSUMER s g bob", "xgroup-createconsumer s"),
            ("XGROUP DELCONSUMER s g bob", "xgroup-delconsumer s"),
            ("XGROUP SETID s g 0", "xgroup-setid s"),
            ("XGROUP DESTROY s g", "xgroup-destroy s"),
            ("XDEL s 2", "xdel s"),
            ("XDEL s 2", ""),
            ("XTRIM s MAXLEN 0", "xtrim s"),
            ("XTRIM s MAXLEN 0", ""),
            ("XSETID s 9", "xsetid s"),
        ],
    );
}

#[test]
fn blocking_reads_wait_for_new_entries() {
    let mut lane = Lane::default();
    lane.say("XADD s 5-1 a 1");
    let wait = wait_of(&mut lane, "XREAD BLOCK 0 STREAMS s t $ +").unwrap();
    assert_eq!(wait.until, None);
    let arguments = wait.arguments.unwrap().join(&b' ');
    // `$` resolves to the last id of `s`, and `+` on the missing `t` to 0-0. `+` on `s` would not block.
    assert_eq!(String::from_utf8(arguments).unwrap(), "XREAD BLOCK 0 STREAMS s t 5-1 0-0");
    assert!(wait_of(&mut lane, "XREAD BLOCK 0 STREAMS s +").is_none());
    let wait = wait_of(&mut lane, "XREAD BLOCK 30 STREAMS s 5-1").unwrap();
    assert_eq!(wait, Wait { until: Some(NOW.plus(30)), ..Wait::default() });
    lane.say("XGROUP CREATE s g $");
    lane.say("XGROUP CREATECONSUMER s g alice");
    lane.store.listen(Listener::Replicas, Detail::Changes);
    assert!(wait_of(&mut lane, "XREADGROUP GROUP g alice BLOCK 10 STREAMS s >").is_some());
    assert!(lane.store.take_effects().is_empty(), "waiting wakes nobody else");
    lane.say("XADD s 6-1 a 1");
    assert!(wait_of(&mut lane, "XREADGROUP GROUP g alice BLOCK 10 STREAMS s >").is_none());
    assert!(lane.say("XREAD BLOCK 10 STREAMS s $").starts_with("nil"));
    for (line, refusal) in [
        ("XREAD BLOCK x STREAMS s $", "-ERR timeout is not an integer or out of range"),
        ("XREAD BLOCK -1 STREAMS s $", "-ERR timeout is negative"),
    ] {
        lane.check(line, refusal);
    }
}

#[test]
fn entries_that_have_been_pending_for_long_are_claimed_while_reading() {
    let mut lane = Lane::default();
    for (line, answer) in [
        ("XADD s 1-0 f a", "\"1-0\""),
        ("XADD s 2-0 f b", "\"2-0\""),
        ("XADD s 3-0 f c", "\"3-0\""),
        ("XGROUP CREATE s g 0", "+OK"),
        // A new entry has an idle time and a delivery count of 0.
        (
            "XREADGROUP GROUP g alice COUNT 1 CLAIM 50 STREAMS s >",
            r#"[["s" [["1-0" ["f" "a"] :0 :0]]]]"#,
        ),
        ("XREADGROUP GROUP g alice COUNT 1 STREAMS s >", r#"[["s" [["2-0" ["f" "b"]]]]]"#),
        ("XCLAIM s g alice 0 2-0 IDLE 90 JUSTID", r#"["2-0"]"#),
    ] {
        lane.check(line, answer);
    }
    lane.wait(60);
    for (line, answer) in [
        // Claimed entries come first, longest idle first, followed by new entries.
        (
            "XREADGROUP GROUP g bob CLAIM 60 STREAMS s >",
            r#"[["s" [["2-0" ["f" "b"] :150 :1] ["1-0" ["f" "a"] :60 :1] ["3-0" ["f" "c"] :0 :0]]]]"#,
        ),
        (
            "XPENDING s g - + 9 bob",
            r#"[["1-0" "bob" :0 :2] ["2-0" "bob" :0 :2] ["3-0" "bob" :0 :1]]"#,
        ),
        ("XREADGROUP GROUP g alice CLAIM 1 STREAMS s >", "nil"),
        // CLAIM 0 accepts any idle time. COUNT covers both claimed and new entries.
        (
            "XREADGROUP CLAIM 0 COUNT 1 GROUP g alice STREAMS s >",
            r#"[["s" [["1-0" ["f" "a"] :0 :2]]]]"#,
        ),
        // CLAIM has no effect when a consumer reads its own history.
        ("XREADGROUP GROUP g alice CLAIM 0 STREAMS s 0", r#"[["s" [["1-0" ["f" "a"]]]]]"#),
        // Deleted entries cannot be delivered, and stay pending.
        ("XDEL s 1-0 2-0 3-0", ":3"),
        ("XREADGROUP GROUP g carol CLAIM 0 STREAMS s >", "nil"),
        ("XADD s 4-0 f d", "\"4-0\""),
        // NOACK applies only to new entries.
        (
            "XREADGROUP GROUP g carol CLAIM 0 NOACK STREAMS s >",
            r#"[["s" [["4-0" ["f" "d"] :0 :0]]]]"#,
        ),
        ("XPENDING s g", r#"[:3 "1-0" "3-0" [["alice" "1"] ["bob" "2"]]]"#),
        ("XADD s 5-0 f e", "\"5-0\""),
        ("XREADGROUP GROUP g carol STREAMS s >", r#"[["s" [["5-0" ["f" "e"]]]]]"#),
        (
            "XREADGROUP GROUP g dave CLAIM 0 NOACK STREAMS s >",
            r#"[["s" [["5-0" ["f" "e"] :0 :1]]]]"#,
        ),
        ("XPENDING s g - + 9 dave", r#"[["5-0" "dave" :0 :2]]"#),
    ] {
        lane.check(line, answer);
    }
    // A blocked reader retries when the pending entry reaches the minimum idle time.
    let wait = wait_of(&mut lane, "XREADGROUP GROUP g erin BLOCK 0 CLAIM 500 STREAMS s >").unwrap();
    let again = Some(lane.store.now().steady.plus(500));
    assert_eq!(wait, Wait { again, ..Wait::default() });
    lane.check("XACK s g 5-0", ":1");
    let wait = wait_of(&mut lane, "XREADGROUP GROUP g erin BLOCK 0 CLAIM 500 STREAMS s >").unwrap();
    assert_eq!(wait, Wait::default());
}

#[test]
fn a_malformed_claim_is_refused() {
    let mut lane = Lane::default();
    lane.check("XGROUP CREATE s g 0 MKSTREAM", "+OK");
    for (line, answer) in [
        (
            "XREADGROUP GROUP g c CLAIM x STREAMS s >",
            "-ERR min-idle-time is not an integer or out of range",
        ),
        (
            "XREADGROUP GROUP g c CLAIM -0 STREAMS s >",
            "-ERR min-idle-time is not an integer or out of range",
        ),
        (
            "XREADGROUP GROUP g c CLAIM STREAMS s >",
            "-ERR min-idle-time is not an integer or out of range",
        ),
        (
            "XREADGROUP GROUP g c CLAIM -10 STREAMS s >",
            "-ERR min-idle-time must be a positive integer",
        ),
        (
            "XREAD CLAIM 10 STREAMS s 0",
            "-ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.",
        ),
    ] {
        lane.check(line, answer);
    }
}

#[test]
fn effects_make_the_same_streams() {
    for seed in 1..=4 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut lane = Lane::default();
        lane.store.listen(Listener::Replicas, Detail::Changes);
        let mut follower = Store::new(Options {
            hash_seed: HashSeed(7),
            random_seed: 5,
            databases: 16,
            slots: 0..SLOT_COUNT as u16,
        });
        let mut applied = 0;
        for step in 0..1_500 {
            let command = stream_line(&mut random, ["s", "t"]);
            lane.wait(random.u64(..3));
            follower.begin_turn(lane.store.now());
            lane.say(&command);
            for effect in &lane.store.take_effects() {
                follower.apply(&effect).expect("the effect applies to the replica");
                applied += 1;
            }
            for key in ["s", "t"] {
                let [ours, theirs] = [&mut lane.store, &mut follower]
                    .map(|store| contents(store, Database(0), key.as_bytes()));
                assert_eq!(ours, theirs, "seed {seed}, step {step}: {command}");
            }
        }
        assert!(applied > 800, "{applied}");
    }
}
