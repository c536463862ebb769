//! These tests run long and contended pipelines on one, two and four lanes.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{Client, Running, encode};

const LANES: [usize; 3] = [1, 2, 4];

fn lines(lines: impl Iterator<Item = String>) -> Vec<u8> {
    lines.flat_map(|line| encode(&line.split(' ').collect::<Vec<_>>())).collect()
}

fn exec(client: &mut Client, commands: &[Vec<String>]) -> String {
    assert_eq!(client.say("MULTI"), "+OK\r\n");
    for command in commands {
        assert_eq!(client.call(command), "+QUEUED\r\n");
    }
    client.say("EXEC")
}

#[test]
fn a_script_may_be_paused_in_a_transaction_of_very_many_keys() {
    let words = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
    let numbers = |count: usize| (0..count).map(|number| number.to_string());
    let count = words(&["EVAL", "return #redis.call('smembers', KEYS[1])", "1", "members"]);
    let spin = "for i = 1, 2000000 do end return redis.call('incr', KEYS[1])";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        let add: Vec<String> =
            words(&["SADD", "members"]).into_iter().chain(numbers(5000)).collect();
        assert_eq!(client.call(&add), ":5000\r\n");
        let sets = numbers(600).map(|key| words(&["SET", &key, "1"]));
        let reply = exec(&mut client, &sets.chain([count.clone()]).collect::<Vec<_>>());
        assert_eq!(reply, format!("*601\r\n{}:5000\r\n", "+OK\r\n".repeat(600)));
        let get = words(&["MGET"]).into_iter().chain(numbers(600)).collect();
        let reply = exec(&mut client, &[get, words(&["EVAL", spin, "1", "runs"])]);
        assert_eq!(reply, format!("*2\r\n*600\r\n{}:1\r\n", "$1\r\n1\r\n".repeat(600)));
    }
}

#[test]
fn a_script_may_sort_by_more_keys_than_it_can_borrow_at_once() {
    const SCRIPT: &str = "redis.call('set', KEYS[1], 'declared')
        for i = 1, 600 do redis.call('set', 'key:' .. i, i) end
        local names = {}
        for i = 1, ARGV[1] do names[i] = 'key:' .. (i * 7 % 600 + 1) end
        redis.call('del', 'names')
        redis.call('rpush', 'names', KEYS[1], unpack(names))
        local values = redis.call('sort', 'names', 'by', 'nosort', 'get', '*')
        for i = 1, ARGV[1] do assert(values[i + 1] == tostring(i * 7 % 600 + 1)) end
        return values[1]";
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        for names in ["550", "3000"] {
            let transaction = [["EVAL", SCRIPT, "1", "own", names].map(str::to_owned).to_vec()];
            assert_eq!(
                exec(&mut client, &transaction),
                "*1\r\n$8\r\ndeclared\r\n",
                "{lanes} lanes"
            );
        }
    }
}

#[test]
fn commands_on_one_key_keep_their_order_while_others_lock_its_slot() {
    const PUSHES: usize = 100;
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let is_over = AtomicBool::new(false);
        let lock_slots = |mut client: Client| {
            let sets =
                lines((0..20).map(|at| format!("MSET {{s{}}}x 1 {{s{}}}x 2", at % 4, at / 5)));
            while !is_over.load(Ordering::Relaxed) {
                client.send(&sets);
                (0..20).for_each(|_| assert_eq!(client.reply(), "+OK\r\n"));
            }
        };
        let mut writer = server.client();
        let lengths: Vec<String> = std::thread::scope(|scope| {
            for client in [server.client(), server.client(), server.client()] {
                scope.spawn(|| lock_slots(client));
            }
            let lengths = (0..100).flat_map(|_| {
                for _ in 0..PUSHES / 4 {
                    writer.send(&lines((0..4).map(|tag| format!("RPUSH {{s{tag}}}list x"))));
                }
                (0..PUSHES).map(|_| writer.reply()).collect::<Vec<_>>()
            });
            let lengths = lengths.collect();
            is_over.store(true, Ordering::Relaxed);
            lengths
        });
        for (at, length) in lengths.iter().enumerate() {
            assert_eq!(*length, format!(":{}\r\n", at / 4 + 1), "{lanes} lanes");
        }
    }
}

#[test]
fn messages_to_several_channels_arrive_in_the_order_of_their_publisher() {
    const CHANNELS: [&str; 4] = ["foo", "bar", "a", "b"];
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut listeners: Vec<Client> = (0..lanes).map(|_| server.client()).collect();
        for listener in &mut listeners {
            for channel in CHANNELS {
                listener.say(&format!("SUBSCRIBE {channel}"));
            }
        }
        for mut publisher in (0..lanes).map(|_| server.client()).collect::<Vec<_>>() {
            publisher.send(&lines((0..200).map(|at| format!("PUBLISH {} {at}", CHANNELS[at % 4]))));
            for listener in &mut listeners {
                for at in 0..200 {
                    let message = encode(&["message", CHANNELS[at % 4], &at.to_string()]);
                    assert_eq!(listener.reply_bytes(), message, "message {at} of {lanes} lanes");
                }
            }
        }
    }
}

#[test]
fn a_pipeline_that_is_written_whole_before_any_reply_is_read_is_answered() {
    const PAIRS: usize = 3000;
    const GETS: usize = 250_000;
    let (page, key) = ("x".repeat(10_000), "k".repeat(100));
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut client = server.client();
        let pair =
            |at: usize| [format!("SET page:{} {page}", at % 8), format!("GET page:{}", at % 8)];
        client.send(&lines((0..PAIRS).flat_map(pair)));
        for _ in 0..PAIRS {
            assert_eq!((client.reply().len(), client.reply().len()), (5, 10_010));
        }
        assert_eq!(client.call(&["SET", &key, &page[..200]]), "+OK\r\n");
        client.send(&encode(&["GET", &key]).repeat(GETS));
        (0..GETS).for_each(|_| assert_eq!(client.reply_bytes().len(), 208));
    }
}

#[test]
fn commands_with_short_replies_run_though_their_client_does_not_read() {
    let echo = encode(&["ECHO", &"x".repeat(10_000)]);
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut deaf = server.client();
        deaf.send(&[echo.repeat(2000), encode(&["RPUSH", "done", "yes"])].concat());
        assert_eq!(server.client().say("BLPOP done 0"), "*2\r\n$4\r\ndone\r\n$3\r\nyes\r\n");
    }
}

#[test]
fn a_client_that_writes_without_end_and_never_reads_is_closed() {
    let key = "k".repeat(1000);
    let gets = encode(&["GET", &key]).repeat(1000);
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let mut bystander = server.client();
        assert_eq!(bystander.call(&["SET", &key, &"v".repeat(100_000)]), "+OK\r\n");
        let mut deaf = server.client();
        // The backlog takes 64 MiB, and the sockets some more.
        let is_closed = (0..200).any(|_| {
            assert_eq!(bystander.say("PING"), "+PONG\r\n");
            deaf.stream.write_all(&gets).is_err()
        });
        assert!(is_closed, "{lanes} lanes");
        let stats = bystander.say("INFO stats");
        assert!(stats.contains("client_output_buffer_limit_disconnections:1\r\n"), "{stats}");
    }
}

#[test]
fn a_blocked_client_that_leaves_behind_a_long_pipeline_takes_nothing() {
    for lanes in LANES {
        let server = Running::with(lanes, &[]);
        let (mut producer, mut worker) = (server.client(), server.client());
        worker.send(&[encode(&["BLPOP", "jobs", "0"]), b"PING\r\n".repeat(4_000_000)].concat());
        drop(worker);
        // The lane of the key learns of the disconnection after the lane of the client.
        for line in ["connected_clients:1\r\n", "blocked_clients:0\r\n"] {
            while !producer.say("INFO clients").contains(line) {
                std::thread::yield_now();
            }
        }
        assert_eq!(producer.say("RPUSH jobs job"), ":1\r\n");
        assert_eq!(producer.say("LLEN jobs"), ":1\r\n");
    }
}

#[test]
fn a_client_that_reads_may_ask_for_more_large_values_than_its_output_limit_holds() {
    const GETS: usize = 200;
    let value = "v".repeat(200_000);
    for lanes in LANES {
        let server = Running::with(lanes, &[("client-output-buffer-limit", "normal 8mb 0 0")]);
        let mut client = server.client();
        for key in ["a", "b", "c", "d"] {
            assert_eq!(client.call(&["SET", key, &value]), "+OK\r\n");
            client.send(&encode(&["GET", key]).repeat(GETS));
            (0..GETS).for_each(|_| assert_eq!(client.reply_bytes().len(), value.len() + 11));
        }
    }
}

#[test]
fn one_pipeline_may_take_the_buffer_memory_of_all_lanes() {
    const ECHOES: usize = 3500;
    let echo = encode(&["ECHO", &"x".repeat(10_000)]);
    for lanes in LANES {
        let server = Running::with(lanes, &[("maxmemory", "400mb")]);
        let mut client = server.client();
        client.send(&echo.repeat(ECHOES));
        (0..ECHOES).for_each(|_| assert_eq!(client.reply_bytes().len(), 10_010));
    }
}

#[test]
fn the_input_of_tracking_clients_stays_in_order() {
    let server = Running::with(3, &[]);
    let value = "INCR marker\r\n".repeat(5000);
    std::thread::scope(|scope| {
        for number in 0..5 {
            let (mut client, value) = (server.client(), &value);
            scope.spawn(move || {
                assert_eq!(client.say("CLIENT TRACKING ON"), "+OK\r\n");
                for round in 0..100 {
                    let [a, b, c] =
                        [0, 1, 2].map(|step| format!("k{}", (number + round + step) % 6));
                    client.send(
                        &[
                            encode(&["MSET", &a, "1", &b, "1"]),
                            encode(&["SET", &c, value]),
                            encode(&["EXISTS", &a]),
                        ]
                        .concat()
                        .repeat(3),
                    );
                    for reply in ["+OK\r\n", "+OK\r\n", ":1\r\n"].repeat(3) {
                        assert_eq!(client.reply_bytes(), reply.as_bytes());
                    }
                }
            });
        }
    });
    assert_eq!(server.client().say("EXISTS marker"), ":0\r\n");
}
