//! These tests cover scripts that touch undeclared keys, call commands on whole databases, and compete for the same
//! keys. They must behave on any number of lanes as on one.

use std::sync::atomic::{AtomicBool, Ordering};

use ringlane_settings::TestValues;

use crate::support::{Client, Running, encode};

const LANES: [usize; 3] = [1, 2, 4];

fn eval(client: &mut Client, script: &str, words: &[&str]) -> String {
    client.call(&[&["EVAL", script], words].concat())
}

#[allow(clippy::too_many_lines, reason = "a table")]
#[test]
fn any_key_and_any_command_on_databases_works_in_scripts() {
    let table: &[(&str, &[&str], &str)] = &[
        // Written before it turns to keys of whatever lanes.
        (
            "redis.call('incr', KEYS[1]) for i = 1, 20 do redis.call('set', 'job:' .. i, i) end \
             return redis.call('incr', KEYS[1])",
            &["1", "ids"],
            ":2\r\n",
        ),
        (
            "local sum = 0 for i = 1, 20 do sum = sum + redis.call('get', 'job:' .. i) end return sum",
            &["0"],
            ":210\r\n",
        ),
        (
            "return redis.call('mget', 'job:1', 'job:2', 'none')",
            &["0"],
            "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$-1\r\n",
        ),
        ("return redis.call('dbsize')", &["0"], ":21\r\n"),
        ("return #redis.call('keys', 'job:*')", &["0"], ":20\r\n"),
        // What it has written is there for what goes through all keys, and afterwards for itself.
        (
            "redis.call('set', 'new', 'x') local n = #redis.call('keys', '*') redis.call('append', 'new', n) \
             return redis.call('get', 'new')",
            &["0"],
            "$3\r\nx22\r\n",
        ),
        (
            "local cursor, seen = '0', 0 repeat local page = redis.call('scan', cursor, 'count', 5) \
             cursor = page[1] seen = seen + #page[2] until cursor == '0' return seen",
            &["0"],
            ":22\r\n",
        ),
        ("return redis.call('exists', redis.call('randomkey'))", &["0"], ":1\r\n"),
        (
            "redis.call('rename', 'new', 'job:21') return redis.call('get', 'job:21')",
            &["0"],
            "$3\r\nx22\r\n",
        ),
        ("return redis.call('del', 'job:1', 'job:2', 'job:3', 'none')", &["0"], ":3\r\n"),
        // More than are kept at hand at once.
        (
            "for i = 1, 1500 do redis.call('set', 'many:' .. i, i) end local sum = 0 \
             for i = 1, 1500 do sum = sum + redis.call('getdel', 'many:' .. i) end return sum",
            &["0"],
            ":1125750\r\n",
        ),
        // In another database.
        (
            "redis.call('select', 1) redis.call('set', 'ids', 'other') return redis.call('get', 'ids')",
            &["0"],
            "$5\r\nother\r\n",
        ),
        ("return redis.call('get', 'ids')", &["0"], "$1\r\n2\r\n"),
        // SORT names keys itself.
        (
            "redis.call('rpush', 'list', 5, 4) redis.call('set', 'w_5', 2) redis.call('set', 'w_4', 3) \
             return redis.call('sort', 'list', 'by', 'w_*', 'get', 'job:*')",
            &["0"],
            "*2\r\n$1\r\n5\r\n$1\r\n4\r\n",
        ),
        // An error stays where it is, and what was written before it.
        (
            "redis.call('set', 'text', 'x') return redis.pcall('lpush', 'text', 1)['err']:sub(1, 9)",
            &["0"],
            "$9\r\nWRONGTYPE\r\n",
        ),
        ("redis.call('set', 'kept', 1) redis.call('lpush', 'kept', 1)", &["0"], "-WRONGTYPE"),
        ("return redis.call('get', 'kept')", &["0"], "$1\r\n1\r\n"),
        (
            "redis.call('set', 'a', 1) redis.call('flushall') redis.call('set', 'b', 1) \
             return {redis.call('exists', 'a'), redis.call('dbsize')}",
            &["1", "a"],
            "*2\r\n:0\r\n:1\r\n",
        ),
    ];
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        for (script, words, expected) in table {
            let answer = eval(&mut client, script, words);
            assert!(answer.starts_with(expected), "{lanes} lanes: {script}: {answer}");
        }
        assert_eq!(client.say("DBSIZE"), ":1\r\n");
        assert_eq!(client.say("GET b"), "$1\r\n1\r\n");
    }
}

#[test]
fn functions_and_scripts_that_only_read_touch_any_key_too() {
    const LIBRARY: &str = "#!lua name=l\n\
        redis.register_function('put', function(keys, args) \
            redis.call('set', args[1], 1) return redis.call('set', args[2], 2) end)\n\
        redis.register_function{function_name='both', flags={'no-writes'}, callback=function(keys, args) \
            return redis.call('get', args[1]) + redis.call('get', args[2]) end}";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        client.call(&["FUNCTION", "LOAD", LIBRARY]);
        for number in 0..8 {
            let (a, b) = (format!("a{number}"), format!("b{number}"));
            assert_eq!(client.call(&["FCALL", "put", "0", &a, &b]), "+OK\r\n");
            assert_eq!(client.call(&["FCALL_RO", "both", "0", &a, &b]), ":3\r\n");
            let script = "return redis.call('get', ARGV[1]) .. redis.call('get', ARGV[2])";
            assert_eq!(client.call(&["EVAL_RO", script, "0", &a, &b]), "$2\r\n12\r\n");
        }
        let answer = client.call(&["EVAL_RO", "return redis.call('set', 'x' .. 'y', 1)", "0"]);
        assert!(answer.starts_with("-ERR Write commands are not allowed"), "{answer}");
    }
}

#[test]
fn a_transaction_has_several_such_scripts() {
    let bump = "local n = 0 for i = 1, 8 do n = n + redis.call('incr', ARGV[1] .. i) end return n";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let (mut client, mut other) = (server.client(), server.client());
        for round in 1..=3 {
            client.say("WATCH k4");
            client.say("MULTI");
            client.say("SET k4 100");
            eval(&mut client, bump, &["0", "k"]);
            client.say("GET k4");
            eval(&mut client, "return #redis.call('keys', 'k*')", &["0"]);
            client.say("INCR k4");
            client.say("DBSIZE");
            eval(&mut client, bump, &["0", "k"]);
            let answer = client.say("EXEC");
            let before = 7 * (2 * round - 1);
            let expected = format!(
                "*7\r\n+OK\r\n:{}\r\n$3\r\n101\r\n:8\r\n:102\r\n:8\r\n:{}\r\n",
                before + 101,
                before + 7 + 103
            );
            assert_eq!(answer, expected, "{lanes} lanes, round {round}");
        }
        // What another script writes, by a name that it forms, touches what is watched.
        client.say("WATCH k5");
        eval(&mut other, bump, &["0", "k"]);
        client.say("MULTI");
        client.say("GET k5");
        assert_eq!(client.say("EXEC"), "*-1\r\n");
    }
}

/// Scripts move amounts between accounts of all lanes, in any order, beside commands over several lanes and
/// transactions: the sum stays what it was, and all come to their end.
#[test]
fn contending_scripts_are_atomic_and_all_finish() {
    const ACCOUNTS: usize = 12;
    const ROUNDS: usize = 300;
    let transfer = "local from, to = 'account:' .. ARGV[1], 'account:' .. ARGV[2] \
                    redis.call('decr', from) redis.call('incr', to) \
                    redis.call('incr', 'account:' .. ARGV[3]) return redis.call('decr', 'account:' .. ARGV[3])";
    let sum = "local sum = 0 for i = 0, ARGV[1] - 1 do sum = sum + redis.call('get', 'account:' .. i) end \
               return sum";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let over = AtomicBool::new(false);
        let mut client = server.client();
        let name = |number: usize| format!("account:{number}");
        for number in 0..ACCOUNTS {
            client.call(&["SET", &name(number), "1000"]);
        }
        let all: Vec<String> = (0..ACCOUNTS).map(name).collect();
        let whole = format!(":{}\r\n", 1000 * ACCOUNTS);
        std::thread::scope(|scope| {
            let movers: Vec<_> = (0..6)
                .map(|seed| {
                    let (server, all) = (&server, &all);
                    scope.spawn(move || {
                        let mut random = fastrand::Rng::with_seed(seed);
                        let mut client = server.client();
                        for _ in 0..ROUNDS {
                            let some: Vec<String> =
                                (0..3).map(|_| random.usize(..ACCOUNTS).to_string()).collect();
                            if seed < 4 {
                                let words = ["0", &some[0], &some[1], &some[2]];
                                let answer = eval(&mut client, transfer, &words);
                                assert!(answer.starts_with(':'), "{answer}");
                                continue;
                            }
                            let [from, to] =
                                [0, 1].map(|at| &all[some[at].parse::<usize>().expect("a number")]);
                            client.say("MULTI");
                            client.call(&["INCR", from]);
                            client.call(&["DECR", to]);
                            client.call(&["MGET", from, to, &all[0]]);
                            assert!(client.say("EXEC").starts_with("*3\r\n:"));
                            client.call(&[
                                "MSET",
                                &format!("x{to}"),
                                "1",
                                &format!("y{from}"),
                                "1",
                            ]);
                            client.call(&["RENAME", &format!("x{to}"), &format!("z{from}")]);
                        }
                    })
                })
                .collect();
            let watcher = scope.spawn(|| {
                let mut client = server.client();
                let count = ACCOUNTS.to_string();
                while !over.load(Ordering::Relaxed) {
                    assert_eq!(eval(&mut client, sum, &["0", &count]), whole, "{lanes} lanes");
                }
            });
            for mover in movers {
                mover.join().expect("it has moved all");
            }
            over.store(true, Ordering::Relaxed);
            watcher.join().expect("the sum never changed");
        });
        assert_eq!(eval(&mut client, sum, &["0", &ACCOUNTS.to_string()]), whole);
    }
}

#[test]
fn a_script_that_has_to_begin_anew_leaves_nothing_of_its_first_run() {
    for lanes in [2, 4] {
        let server = Running::with(lanes, &[("script-time-limit", "300")]);
        let (mut client, mut listener, mut monitor) =
            (server.client(), server.client(), server.client());
        listener.say("SUBSCRIBE news");
        client.say("SET seen yes");
        // One holds the permit until it is ended; the other has read when it wants it.
        let endless = "redis.call('exists', 'a' .. 1, 'b' .. 1, 'c' .. 1) while true do end";
        client.send_command(&["EVAL", endless, "0"]);
        let mut other = server.client();
        assert_eq!(other.say("PING"), "+PONG\r\n");
        monitor.say("MONITOR");
        let script = "redis.call('get', 'seen') redis.call('publish', 'news', 'once') \
                      return redis.call('incr', 'n' .. 1)";
        let mut second = server.client();
        second.send_command(&["EVAL", script, "1", "seen"]);
        assert_eq!(other.say("SET another x"), "+OK\r\n");
        assert!(client.reply().starts_with("-ERR Script interrupted"));
        assert_eq!(second.reply(), ":1\r\n");
        assert!(listener.reply().ends_with("$4\r\nonce\r\n"));
        other.say("PUBLISH news last");
        assert!(listener.reply().ends_with("$4\r\nlast\r\n"), "it was published once");
        let mut reads = 0;
        loop {
            let line = monitor.reply();
            reads += usize::from(line.contains("\"get\" \"seen\""));
            if line.contains("\"last\"") {
                break;
            }
        }
        assert_eq!(reads, 1, "{lanes} lanes");
    }
}

#[test]
fn a_write_by_such_a_script_wakes_a_blocked_client() {
    for lanes in LANES {
        let server = Running::with(lanes, &[("notify-keyspace-events", "Kl")]);
        let (mut client, mut waiter, mut listener) =
            (server.client(), server.client(), server.client());
        let mut tracker = server.client();
        listener.say("PSUBSCRIBE __keyspace@0__:list:*");
        tracker.say("HELLO 3");
        tracker.say("CLIENT TRACKING ON");
        for number in 0..8 {
            let list = format!("list:{number}");
            tracker.call(&["EXISTS", &list]);
            waiter.send_command(&["BLPOP", &list, "0"]);
            while !client.say("INFO clients").contains("blocked_clients:1\r\n") {}
            let script = "redis.call('set', 'x' .. ARGV[1], 1) redis.call('rpush', 'list:' .. ARGV[1], 'a', 'b') \
                          return redis.call('llen', 'list:' .. ARGV[1])";
            assert_eq!(eval(&mut client, script, &["0", &number.to_string()]), ":2\r\n");
            assert!(waiter.reply().ends_with("$1\r\na\r\n"));
            let said = listener.reply() + &listener.reply();
            assert!(said.contains("rpush") && said.contains("lpop"), "{said}");
            assert!(tracker.reply().contains(&list));
        }
    }
}

#[test]
fn a_script_comes_to_its_end_though_its_client_has_gone() {
    let script = "redis.call('incr', 'left' .. ARGV[1]) for i = 1, 300000 do end \
                  return redis.call('incr', 'right' .. ARGV[1])";
    let both =
        "return {redis.call('get', 'left' .. ARGV[1]), redis.call('get', 'right' .. ARGV[1])}";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        for number in 0..20 {
            let number = number.to_string();
            // It may go before its script has begun; then nothing is written.
            let mut gone = server.client();
            gone.send_command(&["EVAL", script, "0", &number]);
            drop(gone);
            for _ in 0..20 {
                let answer = eval(&mut client, both, &["0", &number]);
                let whole = ["*2\r\n$1\r\n1\r\n$1\r\n1\r\n", "*2\r\n$-1\r\n$-1\r\n"];
                assert!(whole.contains(&&*answer), "{lanes} lanes: {answer}");
            }
        }
        // The permit has been released.
        assert_eq!(eval(&mut client, script, &["0", "last"]), ":1\r\n");
    }
}

#[test]
fn whole_databases_go_before_or_after_a_script() {
    let script = "for i = 1, 6 do redis.call('set', ARGV[1] .. i, i) end local found = 0 \
                  for i = 1, 6 do found = found + redis.call('exists', ARGV[1] .. i) end return found";
    let count = "local found = 0 for i = 1, 6 do found = found + redis.call('exists', 'k' .. i) end return found";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for flush in ["FLUSHALL", "FLUSHDB ASYNC", "SWAPDB 0 1"] {
                let (server, over) = (&server, &over);
                scope.spawn(move || {
                    let mut client = server.client();
                    while !over.load(Ordering::Relaxed) {
                        assert_eq!(client.say(flush), "+OK\r\n");
                    }
                });
            }
            let mut client = server.client();
            for _ in 0..200 {
                assert_eq!(eval(&mut client, script, &["0", "k"]), ":6\r\n", "{lanes} lanes");
                let left = eval(&mut client, count, &["0"]);
                assert!([":0\r\n", ":6\r\n"].contains(&&*left), "{lanes} lanes: {left}");
            }
            over.store(true, Ordering::Relaxed);
        });
    }
}

#[test]
fn what_a_script_has_written_is_not_evicted_before_its_end() {
    let script = "for i = 1, 6 do redis.call('set', 'mine:' .. i, ARGV[1]) end local bytes = 0 \
                  for i = 1, 6 do bytes = bytes + redis.call('strlen', 'mine:' .. i) end return bytes";
    // Compressed or cold values would all fit.
    let limits =
        [("maxmemory", "3mb"), ("maxmemory-policy", "allkeys-random"), (TestValues::VARIABLE, "")];
    for lanes in LANES {
        let server = Running::with(lanes, &limits);
        let (mut client, mut other) = (server.client(), server.client());
        let text = "x".repeat(4000);
        for number in 0..3000 {
            other.call(&["SET", &format!("other:{number}"), &text]);
            if number % 20 == 0 {
                assert_eq!(eval(&mut client, script, &["0", &text]), ":24000\r\n", "{lanes} lanes");
            }
        }
        let evicted = other.say("INFO stats");
        assert!(!evicted.contains("\nevicted_keys:0\r\n"), "{evicted}");
    }
}

#[test]
fn the_setting_still_refuses_keys_that_are_not_named() {
    for lanes in LANES {
        let server = Running::with(lanes, &[("script-allow-undeclared-keys", "no")]);
        let mut client = server.client();
        let script = "return redis.call('get', 'hid' .. 'den')";
        let answer = eval(&mut client, script, &["1", "k"]);
        assert!(answer.starts_with("-ERR Script attempted to access undeclared key 'hidden'"));
        client.say("CONFIG SET script-allow-undeclared-keys yes");
        // Lanes take settings over within a tick.
        while eval(&mut client, script, &["1", "k"]) != "$-1\r\n" {}
    }
}

/// Its value is checked out to the script once, though the command names it twice.
#[test]
fn a_command_of_a_script_may_read_and_replace_a_key_that_is_not_named() {
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        for key in ["a", "b", "c", "d"] {
            let fill = "for i = 1, 500 do redis.call('zadd', KEYS[1], i, i) end";
            eval(&mut client, fill, &["1", key]);
            let unite = format!("return redis.call('zunionstore', '{key}', 1, '{key}')");
            assert_eq!(eval(&mut client, &unite, &["0"]), ":500\r\n", "{key}, {lanes} lanes");
            assert_eq!(client.call(&["ZCARD", key]), ":500\r\n", "{key}, {lanes} lanes");

            client.call(&["DEL", key]);
            client.call(&["XADD", key, "1-1", "field", "value"]);
            let refused =
                format!("return redis.pcall('zunionstore', '{key}', 2, '{key}', '{key}')");
            assert!(eval(&mut client, &refused, &["0"]).starts_with("-WRONGTYPE"));
            assert_eq!(client.call(&["XLEN", key]), ":1\r\n", "{key}, {lanes} lanes");
        }
    }
}

/// Scripts that name their keys or do not, commands of several slots, and one that takes long: sent at once, while
/// another client holds slots of all lanes again and again.
#[test]
fn a_pipeline_runs_in_its_order_whichever_way_each_command_takes() {
    let members: Vec<String> = (0..3000).map(|member| member.to_string()).collect();
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let (mut client, mut other) = (server.client(), server.client());
        let (ended, mut wrong) = (AtomicBool::new(false), None);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let keys: Vec<String> = (0..20).map(|key| format!("busy{key}")).collect();
                let pairs = keys.iter().flat_map(|key| [key.as_str(), "1"]);
                let command: Vec<&str> = ["MSET"].into_iter().chain(pairs).collect();
                while !ended.load(Ordering::Relaxed) {
                    other.call(&command);
                }
            });
            for round in 0..50 {
                let (a, b) = (format!("a{round}"), format!("b{round}"));
                let (a, b) = (a.as_str(), b.as_str());
                let append = format!("return redis.call('append', '{a}', 'b')");
                let add = ["SADD", b].into_iter().chain(members.iter().map(String::as_str));
                let add: Vec<&str> = add.collect();
                let commands: [(&[&str], &str); 9] = [
                    (&["EVAL", "return redis.call('set', KEYS[1], 'a')", "1", a], "+OK\r\n"),
                    (&["EVAL", &append, "0"], ":2\r\n"),
                    (&["RENAME", a, b], "+OK\r\n"),
                    (&["SET", a, "c"], "+OK\r\n"),
                    (&["DEL", a, b], ":2\r\n"),
                    (&add, ":3000\r\n"),
                    (&["SUNIONSTORE", a, b], ":3000\r\n"),
                    (&["DEL", b], ":1\r\n"),
                    (&["SCARD", a], ":3000\r\n"),
                ];
                client.send(&commands.map(|(command, _)| encode(command)).concat());
                let replies = commands.map(|_| client.reply());
                if replies != commands.map(|(_, reply)| reply) {
                    wrong = Some(replies);
                    break;
                }
            }
            ended.store(true, Ordering::Relaxed);
        });
        assert_eq!(wrong, None, "{lanes} lanes");
    }
}
