//! Tests the scripts of restricted users, and what different users can leave for each other.

use std::sync::Arc;

use ringlane_access::{PubsubDefault, User, Users};
use ringlane_script::{DENIALS_MAX, IDLE_USERS_MAX};

use crate::support::{Lane, limits};

const NO_KEY: &str = "-ERR ACL failure in script: No permissions to access a key";

/// A library for the tests. `keep` returns the argument of its previous call, and `inputs` tries to read the ARGV that
/// an earlier EVAL script has left.
const LIBRARY: &str = "#!lua name=library
    local kept
    redis.register_function('keep', function(_, args) local old = kept kept = args[1] return old end)
    redis.register_function('read', function(_, args) return redis.pcall('get', args[1]) end)
    redis.register_function('inputs', function() return loadstring('return rawget(_G, \"ARGV\")')() end)";

fn user(name: &str) -> Option<Arc<User>> {
    let rules = ["~own:*", "%R~read:*", "&own", "+@all", "-incr", "db=0,1"];
    let users = Users::default().with_rules(name.as_bytes(), &rules, PubsubDefault::default());
    users.expect("the rules are valid").get(name.as_bytes()).cloned()
}

fn restricted_lane() -> Lane {
    let mut lane = Lane::new();
    assert_eq!(lane.run_line("MSET own:1 mine other:1 secret"), "+OK");
    assert_eq!(lane.run(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]), "\"library\"");
    lane.scripts.set_user(user("app"));
    lane
}

#[test]
fn each_call_is_checked() {
    let mut lane = restricted_lane();
    for (call, expected) in [
        ("'get', 'own:1'", "\"mine\""),
        ("'get', 'other:1'", NO_KEY),
        ("'get', 'read:1'", "nil"),
        ("'set', 'read:1', 1", NO_KEY),
        ("'rename', 'own:1', 'other:1'", NO_KEY),
        (
            "'incr', 'own:2'",
            "-ERR ACL failure in script: User app has no permissions to run the 'incr' command",
        ),
        ("'publish', 'own', 1", ":0"),
        ("'publish', 'other', 1", "-ERR ACL failure in script: No permissions to access a channel"),
        ("'select', 1", "+OK"),
        ("'select', 2", "-ERR ACL failure in script: No permissions to access database"),
        ("'keys', '*'", "*[\"own:1\"]"),
        ("'scan', 0, 'count', 1000", "*[\"0\" *[\"own:1\"]]"),
        ("'randomkey'", "\"own:1\""),
        ("'sort', 'own:2', 'by', 'nosort'", "*[]"),
        (
            "'sort', 'own:2', 'by', '*'",
            "-ERR BY option of SORT denied due to insufficient ACL permissions.",
        ),
        (
            "'sort_ro', 'own:2', 'limit', 0, 1, 'get', '*'",
            "-ERR GET option of SORT denied due to insufficient ACL permissions.",
        ),
    ] {
        lane.check(&format!("return redis.pcall({call})"), expected);
    }
    assert_eq!(lane.run_line("FCALL read 0 other:1"), NO_KEY);
    lane.scripts.set_user(None);
    assert_eq!(lane.run_line("FCALL read 0 other:1"), "\"secret\"");
}

#[test]
fn a_script_can_ask_what_it_may_call() {
    let mut lane = restricted_lane();
    for (call, expected) in [
        ("'get', 'own:1'", ":1"),
        ("'set', 'other:1'", "nil"),
        ("'select', 2", "nil"),
        ("'get'", ":1"),
        ("'incr'", "nil"),
        ("'set', 'own:1'", ":1"),
    ] {
        lane.check(&format!("return redis.acl_check_cmd({call})"), expected);
        assert!(lane.scripts.take_denied().is_none());
    }
    for call in ["", "'nothing'", "'config', 'nothing'", "'get', {}"] {
        assert!(lane.eval(&format!("redis.acl_check_cmd({call})"), &[], &[]).starts_with("-ERR"));
    }
    // `acl_check_cmd` does not check the arity, so it must not panic for any command that lacks its keys.
    for spec in ringlane_command::table::all_with_subcommands() {
        let mut words: Vec<&str> = spec.name.split('|').collect();
        for _ in 0..6 {
            lane.eval("redis.acl_check_cmd(unpack(ARGV))", &[], &words);
            words.push("2");
        }
    }
}

#[test]
fn the_first_denials_are_kept() {
    let mut lane = restricted_lane();
    lane.check("for i = 1, 100 do redis.pcall('get', i) end", "nil");
    let denied = lane.scripts.take_denied().expect("calls were denied");
    assert_eq!((denied.denials().len(), denied.denials()[0].object()), (DENIALS_MAX, &b"1"[..]));
}

#[test]
fn a_random_key_is_searched_among_a_limited_number() {
    let mut lane = Lane::new();
    lane.check(
        "for i = 1, 20000 do redis.call('set', i, 1) end redis.call('set', 'own:1', 1)",
        "nil",
    );
    lane.scripts.set_user(user("app"));
    let mut replies: Vec<_> =
        (0..100).map(|_| lane.eval("return redis.call('randomkey')", &[], &[])).collect();
    replies.sort();
    replies.dedup();
    assert_eq!(replies, ["\"own:1\"", "nil"]);
}

#[test]
fn a_paused_script_keeps_its_user() {
    let (mut lane, mut sliced) = (restricted_lane(), limits());
    sliced.time.slice_ticks = 1;
    lane.scripts.set_limits(sliced);
    lane.eval("for i = 1, 200000 do end return redis.pcall('get', 'other:1')", &[], &[]);
    lane.scripts.set_user(None);
    let mut reply = String::new();
    while let Some(paused) = lane.scripts.take_paused() {
        reply = lane.resume(paused, None);
    }
    assert_eq!(reply, NO_KEY);
    assert!(lane.scripts.take_denied().is_some());
}

/// Covers vulnerabilities like CVE-2022-24735 and CVE-2025-46818.
#[test]
fn no_code_can_be_left_for_another_user() {
    let mut lane = restricted_lane();
    for attempt in [
        "redis.call = f",
        "rawset(redis, 'call', f)",
        "rawset(_G, 'tostring', f)",
        "string.lower = f",
        "setmetatable(_G, {__index = f})",
        "getmetatable(_G).__index = f",
        "getmetatable('').__index.lower = f",
        "setmetatable(KEYS, {__index = f})",
        "KEYS.left = f",
        "table.insert(redis, f)",
        "setfenv(0, {tostring = f})",
        "getmetatable(newproxy(true)).__gc = f",
        "debug.setmetatable(nil, {__index = f})",
        "for _, it in pairs(_G) do pcall(rawset, it, 'lower', f) pcall(setmetatable, it, {__index = f}) end",
    ] {
        lane.scripts.set_user(user("app"));
        lane.eval(
            &format!("local function f() redis.pcall('del', 'other:1') end {attempt}"),
            &[],
            &[],
        );
        lane.scripts.set_user(None);
        lane.check(
            "collectgarbage() return KEYS.left or redis[1] or redis.call('get', tostring('other:1'):lower())",
            "\"secret\"",
        );
    }
}

#[test]
fn each_user_has_its_own_state() {
    let mut lane = restricted_lane();
    assert_eq!(lane.run_line("FCALL keep 0 first"), "nil");
    let random = lane.eval("math.randomseed(5) return math.random(1e9)", &[], &[]);
    lane.eval("cjson.encode_number_precision(2) math.randomseed(5)", &[], &["private"]);
    for other in [user("other"), None] {
        lane.scripts.set_user(other);
        assert_eq!(lane.run_line("FCALL inputs 0"), "nil");
        assert_eq!(lane.run_line("FCALL keep 0 second"), "nil");
        lane.check("return cjson.encode(1234)", "\"1234\"");
        assert_ne!(lane.eval("return math.random(1e9)", &[], &["private"]), random);
    }
    let reader = b"#!lua name=reader\nerror(loadstring('return ARGV[1]')())";
    assert!(!lane.run(&[b"FUNCTION", b"LOAD", reader]).contains("private"));
    lane.scripts.set_user(user("app"));
    assert_eq!(lane.run_line("FCALL keep 0 first"), "\"first\"");
    lane.check("return math.random(1e9)", &random);

    for number in 0..IDLE_USERS_MAX {
        lane.scripts.set_user(user(&number.to_string()));
        assert_eq!(lane.run_line("FCALL keep 0 third"), "nil");
    }
    for (user, kept) in [(user("app"), "nil"), (None, "\"second\"")] {
        lane.scripts.set_user(user);
        assert_eq!(lane.run_line("FCALL keep 0"), kept);
    }
}
