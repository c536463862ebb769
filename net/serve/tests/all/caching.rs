//! These tests run invalidations beside commands that lock slots, and reach the limit of waiting reads.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{Running, encode};

const KEYS: [&str; 6] = ["k:a", "k:b", "k:c", "k:d", "k:e", "k:f"];

#[test]
fn an_invalidation_reaches_keys_that_a_script_has_checked_out() {
    const SCRIPT: &str =
        "for i = 1, 50000 do end for _, key in ipairs(KEYS) do redis.call('append', key, '+') end";
    for lanes in [1, 4] {
        let server = Running::with(lanes, &[]);
        let (mut client, mut other) = (server.client(), server.client());
        assert_eq!(client.say("CLASS SET all k:"), "+OK\r\n");
        let is_over = AtomicBool::new(false);
        let survivor = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    other.call(&[&["EVAL", SCRIPT, "6"][..], &KEYS].concat());
                }
            });
            let forms =
                ["TAGS other old", "MATCH k:*", "CLASS all", "KEYS k:a k:b k:c k:d k:e k:f"];
            let survivor = forms.into_iter().cycle().take(120).find(|form| {
                let are_set = KEYS
                    .iter()
                    .all(|key| client.say(&format!("SET {key} old TAGS 1 old")) == "+OK\r\n");
                client.say(&format!("INVALIDATE {form}"));
                !are_set || client.call(&[&["MGET"][..], &KEYS].concat()).contains("old")
            });
            is_over.store(true, Ordering::Relaxed);
            survivor
        });
        assert_eq!(survivor, None, "{lanes} lanes");
    }
}

#[test]
fn reads_beyond_the_limit_of_waiters_are_answered_at_once() {
    const EACH: usize = 2048;
    let server = Running::with(1, &[]);
    let mut client = server.client();
    assert!(client.say("LEASE.GET key 3600000").contains("miss"));
    let mut waiters: Vec<_> = (0..32).map(|_| server.client()).collect();
    for waiter in &mut waiters {
        waiter.send(&encode(&["LEASE.GET", "key", "3600000"]).repeat(EACH));
    }
    while !client.say("INFO clients").contains("blocked_clients:65536\r\n") {
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    assert!(client.say("LEASE.GET key 3600000").contains("busy"));
    assert_eq!(client.say("SET key value"), "+OK\r\n");
    for waiter in &mut waiters {
        (0..EACH).for_each(|_| {
            assert_eq!(waiter.reply_bytes(), b"*3\r\n$3\r\nhit\r\n$5\r\nvalue\r\n$-1\r\n");
        });
    }
}

#[test]
fn the_removal_of_an_invalidated_key_is_an_event() {
    let server = Running::with(2, &[("notify-keyspace-events", "Ex")]);
    let (mut client, mut listener) = (server.client(), server.client());
    listener.say("SUBSCRIBE __keyevent@0__:invalidated");
    for form in ["TAGS tag", "KEYS key", "MATCH k*"] {
        client.say("SET key value TAGS 1 tag");
        client.say(&format!("INVALIDATE {form}"));
        assert!(listener.reply_bytes().ends_with(b"$3\r\nkey\r\n"), "{form}");
    }
}

#[test]
fn a_waiter_that_has_left_takes_no_lease() {
    let server = Running::with(1, &[]);
    let (mut holder, mut waiter) = (server.client(), server.client());
    assert!(holder.say("LEASE.GET key 3600000").contains("miss"));
    waiter.send(&encode(&["LEASE.GET", "key", "3600000"]));
    while !holder.say("INFO clients").contains("blocked_clients:1\r\n") {}
    waiter.stream.shutdown(std::net::Shutdown::Write).unwrap();
    // The lane sees the shutdown no later than a connection that is made after it.
    assert_eq!(server.client().say("PING"), "+PONG\r\n");
    holder.say("DEL key");
    assert!(waiter.reply_bytes().starts_with(b"*3\r\n$4\r\nbusy"));
    assert!(holder.say("LEASE.GET key 3600000 WAIT 0").contains("miss"));
}
