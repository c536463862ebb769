//! These tests check that INFO counts hits, misses, and executed, rejected and failed commands as Redis does, on any
//! number of lanes. `redis.txt` holds the counts on which Redis 8.2.3 and Valkey 9.1.2 agree, one session per line.

use std::fmt::Write;
use std::time::Duration;

use ringlane_resp::reply::Value;

use crate::support::{Client, Running, encode};

/// What there is before each session.
const SCENERY: &str = "flushall
set s hello
set n 10
setbit bits 7 1
rpush l a b c d
rpush m a b
hset h f 1 g 2
sadd e a b c
sadd d b c
zadd z 1 a 2 b
zadd y 3 c
xadd x 1-1 f v
xgroup create x g 0
pfadd p a b
geoadd G 13.36 38.11 Palermo 15.08 37.5 Catania
set t 1 ex 1000";

/// A command as a person types it, with quotes, and its reply.
fn typed(client: &mut Client, line: &str) {
    client.send(format!("{line}\r\n").as_bytes());
    client.reply();
}

/// `hits misses command[:calls/rejected/failed],…` since CONFIG RESETSTAT.
fn counted(client: &mut Client) -> String {
    let info = client.say("INFO stats commandstats");
    let number = |line: &str, name: &str| -> Option<u64> {
        let (_, rest) = line.split_once(&format!("{name}="))?;
        rest.split([',', '\r']).next()?.parse().ok()
    };
    let field = |name: &str| {
        let line = info.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_else(|| panic!("{name} in {info}")).to_owned()
    };
    let mut commands: Vec<String> = info
        .lines()
        .filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(':'))
        .filter(|(name, _)| *name != "config|resetstat")
        .map(|(name, counts)| {
            let [calls, rejected, failed] = ["calls", "rejected_calls", "failed_calls"]
                .map(|name| number(&format!(",{counts}"), &format!(",{name}")).expect("a number"));
            match (calls, rejected, failed) {
                (1, 0, 0) => name.to_owned(),
                _ => format!("{name}:{calls}/{rejected}/{failed}"),
            }
        })
        .collect();
    commands.sort_unstable();
    format!("{} {} {}", field("keyspace_hits:"), field("keyspace_misses:"), commands.join(","))
}

#[test]
fn every_command_is_counted_as_in_redis() {
    let mut wrong = String::new();
    for lanes in [1, 2, 4] {
        let server = Running::with(lanes, &[]);
        let (mut admin, mut client) = (server.client(), server.client());
        for line in include_str!("redis.txt").lines() {
            let (session, expected) = line.split_once(" => ").expect("a session and its counts");
            for command in SCENERY.lines() {
                admin.say(command);
            }
            admin.say("CONFIG RESETSTAT");
            for command in session.split(" ; ") {
                typed(&mut client, command);
            }
            let got = counted(&mut admin);
            if got != expected {
                writeln!(wrong, "{lanes} lanes: {session}: {got}; right: {expected}")
                    .expect("a text");
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

/// Keys of different slots: both of the first of two lanes, both of the second, one of each.
const PAIRS: [[&str; 2]; 3] = [["b", "c"], ["a", "d"], ["a", "b"]];

/// Commands on the keys x and y, which are sets. `…` are very many keys of their slots.
const ON_TWO_KEYS: &[&str] = &[
    "EXISTS x y",
    "TOUCH x y",
    "MGET x y",
    "DEL x y",
    "UNLINK x y",
    "MSET x 1 y 2",
    "MSETNX x 1 y 2",
    "COPY x y",
    "SMEMBERS x",
    "SINTER x y",
    "SUNIONSTORE x x y",
    "SORT x BY *",
    "BLPOP x:none y:none 0.001",
    "PFCOUNT x y",
    "DBSIZE",
    "KEYS x",
    "EXISTS …",
    "MGET …",
    "UNLINK …",
    "EVAL return{} 2 x y",
];

/// A script that holds the slots of its keys for some milliseconds.
const LONG_SCRIPT: &str = "for i = 1, 2000000 do end";

/// How a command comes to its keys.
#[derive(Clone, Copy, Debug)]
enum Route {
    Straight,
    InTransaction,
    AfterPause,
    BehindScript,
}

/// Has the client run the command, on this way.
fn run_on(route: Route, server: &Running, client: &mut Client, command: &[&str], keys: [&str; 2]) {
    match route {
        Route::Straight => drop(client.call(command)),
        Route::InTransaction => {
            client.say("MULTI");
            client.call(command);
            client.say("EXEC");
        }
        Route::AfterPause => {
            let mut admin = server.client();
            admin.say("CLIENT PAUSE 60000");
            client.send(&encode(command));
            std::thread::sleep(Duration::from_millis(1)); // For it to come.
            admin.say("CLIENT UNPAUSE");
            client.reply();
        }
        Route::BehindScript => {
            let mut other = server.client();
            other.send(&encode(&["EVAL", LONG_SCRIPT, "2", keys[0], keys[1]]));
            client.call(command);
            other.reply();
        }
    }
}

/// How often the command is in `commandstats`, in LATENCY HISTOGRAM and in SLOWLOG.
fn times_counted(admin: &mut Client, name: &str) -> [usize; 3] {
    let number = |text: &str, before: &str| -> usize {
        let rest = text.split_once(before).map_or("0", |(_, rest)| rest);
        rest.split(['\r', ',']).next().and_then(|number| number.parse().ok()).expect("a number")
    };
    let log = admin.say("SLOWLOG GET -1");
    let histogram = admin.say(&format!("LATENCY HISTOGRAM {name}"));
    let stats = admin.say("INFO commandstats");
    [
        number(&stats, &format!("cmdstat_{}:calls=", name.to_lowercase())),
        number(&histogram, "\r\ncalls\r\n:"),
        log.matches(&format!("\r\n${}\r\n{name}\r\n", name.len())).count(),
    ]
}

#[test]
fn a_command_counts_once_whichever_way_it_takes() {
    let mut wrong = String::new();
    for lanes in [1, 2] {
        // SINTER and the like run on helpers.
        let settings = [("slowlog-log-slower-than", "0"), ("aside-elements", "10")];
        let server = Running::with(lanes, &settings);
        let (mut admin, mut client) = (server.client(), server.client());
        for keys in PAIRS {
            let many = (0..600).map(|number| format!("{number}{{{}}}", keys[number % 2]));
            let many: Vec<String> = many.collect();
            for command in ON_TWO_KEYS {
                let words = command.split(' ').flat_map(|word| match word {
                    "x" => vec![keys[0]],
                    "y" => vec![keys[1]],
                    "…" => many.iter().map(String::as_str).collect(),
                    word => vec![word],
                });
                let words: Vec<&str> = words.collect();
                for route in
                    [Route::Straight, Route::InTransaction, Route::AfterPause, Route::BehindScript]
                {
                    admin.say("FLUSHALL");
                    for key in keys {
                        admin.say(&format!("SADD {key} 1 2 3 4 5 6 7 8 9 10 11 12"));
                    }
                    admin.say("CONFIG RESETSTAT");
                    admin.say("SLOWLOG RESET");
                    run_on(route, &server, &mut client, &words, keys);
                    let counted = times_counted(&mut admin, words[0]);
                    let by_script =
                        usize::from(matches!(route, Route::BehindScript) && words[0] == "EVAL");
                    if counted != [1 + by_script; 3] {
                        writeln!(
                            wrong,
                            "{lanes} lanes, {keys:?}, {route:?}: {command}: {counted:?}"
                        )
                        .expect("a text");
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn a_command_over_lanes_tells_how_long_it_took() {
    for lanes in [1, 2] {
        let server = Running::with(lanes, &[("slowlog-log-slower-than", "1000")]);
        let mut client = server.client();
        for keys in PAIRS {
            client.say("SLOWLOG RESET");
            client.call(&["EVAL", LONG_SCRIPT, "2", keys[0], keys[1]]);
            // On a busy machine, SLOWLOG RESET itself can take long enough to be logged.
            let log = slow_log(&mut client);
            let scripts = log.iter().filter(|entry| entry.starts_with(": EVAL "));
            assert_eq!(scripts.count(), 1, "{lanes} lanes, {keys:?}: {log:?}");
        }
    }
}

/// What SLOWLOG has, oldest first: the words of each command, with the client's name.
fn slow_log(admin: &mut Client) -> Vec<String> {
    let log = admin.say("SLOWLOG GET -1");
    let Ok(Some((Value::Array(entries), _))) = Value::parse(log.as_bytes()) else {
        panic!("{log}");
    };
    let text = |value: &Value| match value {
        Value::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        other => panic!("{other:?}"),
    };
    let shown = |entry: &Value| {
        let Value::Array(fields) = entry else { panic!("{entry:?}") };
        let Value::Array(words) = &fields[3] else { panic!("{entry:?}") };
        let words: Vec<String> = words.iter().map(text).collect();
        format!("{}: {}", text(&fields[5]), words.join(" "))
    };
    entries.iter().rev().map(shown).collect()
}

/// As in Valkey 9.1.
#[test]
fn commands_that_scripts_call_are_timed_like_others() {
    const SCRIPT: &str = "redis.call('SeT', KEYS[1], 'x') redis.pcall('incr', KEYS[1]) \
        redis.pcall('incr') redis.call('sinter', KEYS[2]) return redis.call('get', KEYS[1])";
    for lanes in [1, 2, 4] {
        // SINTER runs on a helper.
        let settings = [("slowlog-log-slower-than", "0"), ("aside-elements", "10")];
        let server = Running::with(lanes, &settings);
        let (mut admin, mut client) = (server.client(), server.client());
        client.say("CLIENT SETNAME me");
        let function = format!("redis.register_function('f', function(KEYS) {SCRIPT} end)");
        client.call(&["FUNCTION", "LOAD", &format!("#!lua name=l\n{function}")]);
        admin.say("SADD a:{a} 1 2 3 4 5 6 7 8 9 10 11 12");
        for key in ["a", "b", "c", "d"] {
            for set in ["a:{a}".to_owned(), format!("none:{{{key}}}")] {
                let eval = ["EVAL", SCRIPT, "2", key, &set];
                let call = ["FCALL", "f", "2", key, &set];
                let rows = [(eval, false), (call, false), (eval, true), (call, true)];
                for (command, in_transaction) in rows {
                    admin.say("CONFIG RESETSTAT");
                    admin.say("SLOWLOG RESET");
                    if in_transaction {
                        client.say("MULTI");
                    }
                    client.call(&command);
                    if in_transaction {
                        client.say("EXEC");
                    }
                    let mut log = slow_log(&mut admin);
                    log.retain(|entry| entry.starts_with("me: ") && entry != "me: MULTI");
                    let script = log.pop().expect("it is there itself");
                    assert!(script.starts_with(&format!("me: {} ", command[0])), "{script}");
                    let called = [
                        format!("me: SeT {key} x"),
                        format!("me: incr {key}"),
                        format!("me: sinter {set}"),
                        format!("me: get {key}"),
                    ];
                    assert_eq!(log, called, "{lanes} lanes, {command:?}, {in_transaction}");
                    for name in ["set", "incr", "sinter", "get"] {
                        let histogram = admin.say(&format!("LATENCY HISTOGRAM {name}"));
                        assert!(histogram.contains("\r\ncalls\r\n:1\r\n"), "{name}: {histogram}");
                    }
                }
            }
        }
    }
}

/// The fields of the one client of this name, apart from the one that asks.
#[track_caller]
fn flags(admin: &mut Client, name: &str) -> String {
    let list = admin.say("CLIENT LIST");
    let line =
        list.lines().find(|line| line.contains(&format!(" name={name} "))).expect("is there");
    let (_, flags) = line.split_once(" flags=").expect("has flags");
    flags.split(' ').next().expect("a word").to_owned()
}

#[test]
fn waiting_clients_are_reported() {
    for lanes in [1, 2, 4] {
        let server = Running::with(lanes, &[]);
        let mut admin = server.client();
        let blocked = |admin: &mut Client, count: usize| {
            let wanted = format!("\r\nblocked_clients:{count}\r\n");
            while !admin.say("INFO clients").contains(&wanted) {}
        };
        for key in ["foo", "bar"] {
            let mut client = server.client();
            client.say("CLIENT SETNAME waits");
            client.send(format!("BLPOP {key} 0\r\n").as_bytes());
            blocked(&mut admin, 1);
            assert_eq!(flags(&mut admin, "waits"), "b");
            admin.say(&format!("RPUSH {key} x"));
            client.reply();
            assert_eq!(flags(&mut admin, "waits"), "N");
            client.say(&format!("WATCH {key} other"));
            assert_eq!(flags(&mut admin, "waits"), "N");
            admin.say(&format!("SET {key} 1"));
            while flags(&mut admin, "waits") != "d" {}
            client.say("UNWATCH");
            assert_eq!(flags(&mut admin, "waits"), "N");
            admin.say("CLIENT PAUSE 60000 WRITE");
            client.send(format!("SET {key} 2\r\n").as_bytes());
            blocked(&mut admin, 1);
            assert_eq!(flags(&mut admin, "waits"), "b");
            admin.say("CLIENT UNPAUSE");
            assert_eq!(client.reply(), "+OK\r\n");
            blocked(&mut admin, 0);
            assert_eq!(flags(&mut admin, "waits"), "N");
        }
    }
}

#[test]
fn commands_are_shown_as_they_were_sent() {
    for lanes in [1, 2, 4] {
        let server = Running::with(lanes, &[("slowlog-log-slower-than", "0")]);
        let (mut client, mut monitor) = (server.client(), server.client());
        monitor.say("MONITOR");
        let commands = [
            "GET foo",
            "get bar",
            "gEt foo",
            "MULTI",
            "SET foo 1",
            "set bar 2",
            "EXEC",
            "BLPOP l 0.01",
        ];
        for command in commands {
            client.say(command);
        }
        for command in commands {
            let name = command.split(' ').next().expect("a word");
            let line = monitor.reply();
            assert!(line.contains(&format!("] \"{name}\"")), "{command}: {line}");
        }
        let log = client.say("SLOWLOG GET 100");
        for command in ["GET foo", "get bar", "gEt foo", "SET foo 1", "set bar 2", "BLPOP l 0.01"] {
            let words: Vec<&str> = command.split(' ').collect();
            let mut entry = format!("*{}\r\n", words.len());
            for word in words {
                write!(entry, "${}\r\n{word}\r\n", word.len()).expect("writing to a string");
            }
            assert!(log.contains(&entry), "{command} in {log}");
        }
    }
}

#[test]
fn hashes_with_fields_that_expire_are_counted() {
    for lanes in [1, 2, 4] {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        let mut expect = |commands: &[&str], count: usize| {
            for command in commands {
                client.say(command);
            }
            let text = client.say("INFO keyspace");
            assert!(text.contains(&format!(",subexpiry={count}\r\n")), "{commands:?}: {text}");
        };
        expect(&["SELECT 9", "HSET a f 1 g 2", "HSET b f 1", "SET c 1"], 0);
        expect(&["HEXPIRE a 100 FIELDS 1 f", "HEXPIRE b 100 FIELDS 1 f"], 2);
        expect(&["HPERSIST a FIELDS 1 f"], 1);
        expect(&["RENAME b d", "COPY d e"], 2);
        expect(&["DEL d"], 1);
        expect(&["SET e 1"], 0);
    }
}
