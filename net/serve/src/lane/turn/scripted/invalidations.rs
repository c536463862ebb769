//! An invalidation precedes every message and reply that depends on its write, however late its lane is.

use super::{ALL, Scripted};
use crate::tracking::late_writes::{LATE_KEYS_MAX, LATE_WRITE_MS_MAX};

const READER: usize = 0;
const WRITER: usize = 1;

/// Returns a server whose reader on lane 0 has cached the key of lane 1.
fn with_reader(mode: &str) -> Scripted {
    let mut server = Scripted::with_clients(&[0, 2]);
    server.call(READER, &format!("HELLO 3; CLIENT TRACKING ON {mode}; SUBSCRIBE news; GET @1"));
    server
}

#[test]
fn messages_and_replies_wait_for_a_write_in_a_mailbox() {
    for mode in ["", "BCAST PREFIX @1"] {
        for (write, read, last) in [
            ("SET @1 v; PUBLISH news m", "PING", "message news m"),
            ("SET @1 v; RPUSH @2 job", "BLPOP @2 0", "@2 job"),
            ("SET @1 v; RPUSH @0 job", "BLPOP @2 @0 0", "@0 job"),
            ("MULTI; SET @1 v; RPUSH @0 job; EXEC", "BLPOP @0 0", "@0 job"),
            ("MULTI; SET @1 v; SET @2 v; PUBLISH news m; EXEC", "PING", "message news m"),
            (
                r#"EVAL "redis.call('SET', KEYS[1], 1) redis.call('PUBLISH', 'news', 'm')" 1 @1"#,
                "PING",
                "message news m",
            ),
        ] {
            let mut server = with_reader(mode);
            server.call(READER, read);
            server.send(WRITER, write);
            server.run(&[0, 2]);
            server.run(ALL);
            assert_eq!(server.received(READER), format!("invalidate @1 {last}"), "{mode}: {write}");
        }
    }
}

#[test]
fn the_message_of_a_long_script_follows_its_invalidations() {
    for keys in ["1 @1 @1", "1 @2 @1", "1 {@1}other @1", "2 @1 @2 @1"] {
        let mut server = with_reader("");
        let script = "redis.call('INFO') redis.call('SET', ARGV[1], 1) redis.call('PUBLISH', 'news', 'm') redis.call('INFO') redis.call('INFO')";
        server.call(WRITER, &format!(r#"EVAL "{script}" {keys}"#));
        assert_eq!(server.received(READER), "invalidate @1 message news m", "{keys}");
    }
}

#[test]
fn a_redirected_invalidation_precedes_the_message() {
    let mut server = Scripted::with_clients(&[0, 0, 2]);
    let id = server.call(READER, "CLIENT ID");
    server.call(READER, "SUBSCRIBE __redis__:invalidate news");
    server.call(2, &format!("CLIENT TRACKING ON REDIRECT {}; GET @1", &id[1..]));
    server.send(WRITER, "SET @1 v; PUBLISH news m");
    for lanes in [&[0][..], &[0, 1], ALL] {
        server.run(lanes);
    }
    assert_eq!(server.received(READER), "message __redis__:invalidate @1 message news m");
}

#[test]
fn a_write_behind_a_lock_delays_others_only_for_a_moment() {
    for (writes, waited_ms) in [(1, LATE_WRITE_MS_MAX), (LATE_KEYS_MAX + 1, 0)] {
        let mut server = with_reader("");
        server.lock(1);
        server.call(WRITER, &format!("{}PUBLISH news m", "SET @1 v; ".repeat(writes)));
        (0..5).for_each(|_| server.pass(waited_ms));
        assert_eq!(server.received(READER), "invalidate @1 message news m");
        server.unlock(1);
        assert_eq!(server.call(READER, "GET @1"), "v");
    }
}

#[test]
fn a_late_write_that_nothing_has_overtaken_stops_its_writer_instead() {
    let mut server = with_reader("");
    server.lock(1);
    server.call(WRITER, "SET @1 v");
    server.pass(LATE_WRITE_MS_MAX);
    server.call(WRITER, "PUBLISH news m");
    assert_eq!(server.call(READER, "PING"), "+PONG");
    server.unlock(1);
    assert_eq!(server.received(READER), "invalidate @1 message news m");
}

#[test]
fn an_invalidation_goes_between_the_old_value_and_the_new_one() {
    for (mode, read, expected) in [
        ("", "GET @2; GET @1", "_ _ invalidate @1 v"),
        ("", "GET @2", "invalidate @1 _ v"),
        ("BCAST", "GET @2; GET @1", "invalidate @1 _ _ invalidate @1 v"),
    ] {
        let mut server = with_reader(mode);
        server.lock(2);
        server.send(READER, read);
        server.run(ALL);
        server.call(WRITER, "SET @1 v");
        server.send(READER, "GET @1");
        server.unlock(2);
        assert_eq!(server.received(READER), expected);
    }
}

#[test]
fn the_invalidation_of_an_own_write_follows_its_reply() {
    assert_eq!(with_reader("").call(READER, "SET @1 v; PING"), "+OK invalidate @1 +PONG");
}

#[test]
fn a_message_does_not_stay_behind_a_blocked_command() {
    let mut server = with_reader("");
    server.lock(1);
    server.call(READER, "GET @1; BLPOP @2 0");
    server.call(WRITER, "PUBLISH news m");
    server.unlock(1);
    assert_eq!(server.received(READER), "_ message news m");
}

#[test]
fn waiting_scripts_of_the_reader_do_not_delay_the_invalidation_of_another_write() {
    let mut server = with_reader("");
    let read = r#"EVAL "return redis.call('GET', KEYS[1])" 1 @1"#;
    server.call(READER, read);
    server.lock(1);
    server.call(WRITER, "SET @1 v");
    server.pass(LATE_WRITE_MS_MAX);
    server.call(READER, &format!("{read}; {read}"));
    server.pass(LATE_WRITE_MS_MAX);
    server.unlock(1);
    assert_eq!(server.received(READER), "invalidate @1 v v");
}

#[test]
fn a_flush_precedes_the_reply_of_a_script_with_undeclared_keys() {
    let mut server = with_reader("");
    server.lock(2);
    server.call(READER, r#"EVAL "redis.call('GET', ARGV[1]) return 7" 1 @2 @2"#);
    server.node.lanes[1].state.watchers.tracking.databases_changed();
    server.run(ALL);
    server.unlock(2);
    assert_eq!(server.received(READER), "invalidate _ :7 invalidate _");
}
