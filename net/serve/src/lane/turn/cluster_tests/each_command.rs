//! These tests send every command, with random arguments, to a cluster node and to a standalone server. Both must give
//! the same replies and end with the same data, unless the cluster refuses the command with a known error and changes
//! nothing.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::mem::discriminant;
use std::time::{Duration, Instant};

use ringlane_command::forks::Origin;
use ringlane_command::spec::{CommandSpec, Keys, ServeCommand};
use ringlane_command::{Flags, Run, table};
use ringlane_resp::ReplyEnd;
use ringlane_testing::answer::{Value, same};
use ringlane_testing::encode;
use ringlane_testing::grammar::{self, depends_on_the_clock};
use ringlane_testing::words::Words;

use super::{Client, Nodes};

/// The number of rounds. Each tries every command in one `Manner`.
const ROUNDS: u64 = 6;
/// The timeout for a reply.
const PATIENCE: Duration = Duration::from_secs(20);
/// While a reply is awaited, each lane ticks once in this many turns.
const TICK_EVERY: usize = 8;

/// Commands whose replies are random or specific to the server. Only the types of their replies are compared.
const NONDETERMINISTIC: [&str; 8] = [
    "hrandfield",
    "lolwut",
    "memory|usage",
    "object|freq",
    "object|idletime",
    "randomkey",
    "srandmember",
    "zrandmember",
];
/// This command is skipped because it removes random members.
const LEFT_OUT: &str = "spop";

/// The errors that a cluster node may return where a standalone server succeeds.
const REFUSALS: [&str; 3] =
    ["CROSSSLOT", "ERR Commands on whole databases", "ERR CLIENT TRACKING is not available"];

const SCRIPT: &[u8] = b"return redis.pcall(unpack(ARGV))";

/// How a command is tried.
#[derive(Clone, Copy)]
enum Manner {
    Alone,
    Queued,
    InScript,
}

impl Manner {
    fn of(round: u64) -> Self {
        [Self::Alone, Self::Queued, Self::InScript][round as usize % 3]
    }
}

/// A standalone server and a two-node cluster, which receive the same commands.
struct Both {
    alone: Nodes,
    cluster: Nodes,
    clients: [Client; 2],
    said: Vec<String>,
    /// The command under test, without any surrounding transaction or script.
    last: Line,
    /// The number of replies that were not errors.
    answered: usize,
    /// Refusals of the cluster, by the names of commands.
    refused: BTreeMap<&'static str, Vec<String>>,
}

type Line = Vec<Vec<u8>>;

fn show(words: &[Vec<u8>]) -> String {
    words
        .iter()
        .map(|word| format!("{:?}", String::from_utf8_lossy(word)))
        .collect::<Vec<_>>()
        .join(" ")
}

impl Nodes {
    fn call(&mut self, client: &mut Client, words: &[Vec<u8>]) -> Value {
        client.0.write_all(&encode(words)).expect("room");
        let (mut said, mut bytes, begun) = (Vec::new(), [0; 1 << 14], Instant::now());
        for round in 1.. {
            for lane in self.nodes.iter_mut().flat_map(|node| &mut node.lanes) {
                lane.store_is_due = true;
                lane.turn().expect("the ring works");
                if lane.is_upkeep_due() {
                    lane.upkeep();
                }
                if round % TICK_EVERY == 0 {
                    lane.tick();
                }
            }
            while let Ok(count @ 1..) = client.0.read(&mut bytes) {
                said.extend_from_slice(&bytes[..count]);
            }
            if let Some(length) = ReplyEnd::new().find(&said).expect("a reply") {
                assert_eq!(length, said.len(), "one answer to {}", show(words));
                return Value::parse(&said);
            }
            assert!(begun.elapsed() < PATIENCE, "{} is not answered", show(words));
        }
        unreachable!("it ends by patience")
    }
}

impl Both {
    fn new() -> Self {
        let (mut alone, mut cluster) = (Nodes::alone(), Nodes::new(2));
        let clients = [alone.client(0), cluster.client(0)];
        Self {
            alone,
            cluster,
            clients,
            said: Vec::new(),
            last: Vec::new(),
            answered: 0,
            refused: BTreeMap::new(),
        }
    }

    /// Runs a command directly, in a transaction or in a script.
    fn attempt(&mut self, manner: Manner, spec: &'static CommandSpec, words: &[Vec<u8>]) {
        self.last = words.to_vec();
        match manner {
            Manner::Alone => {
                self.ask(spec, words);
            }
            Manner::Queued => {
                let say = |word: &str| vec![word.as_bytes().to_vec()];
                self.ask(spec, &say("MULTI"));
                let is_queued = self.ask(spec, words);
                self.ask(spec, &say(if is_queued { "EXEC" } else { "DISCARD" }));
            }
            Manner::InScript => {
                let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
                let keys = table::resolve(&args).map_or_else(
                    |_| Vec::new(),
                    |spec| spec.key_positions(args.len(), |index| args[index]).collect::<Vec<_>>(),
                );
                let mut run =
                    vec![b"EVAL".to_vec(), SCRIPT.to_vec(), keys.len().to_string().into()];
                run.extend(keys.into_iter().map(|key| words[key].clone()));
                run.extend(words.iter().cloned());
                self.ask(spec, &run);
            }
        }
    }

    /// Sends a command to the cluster, and compares the reply with the standalone server's. Returns false, without
    /// asking the standalone server, if the cluster refuses the command.
    fn ask(&mut self, spec: &'static CommandSpec, words: &[Vec<u8>]) -> bool {
        let Self { alone, cluster, clients: [at_one, at_cluster], .. } = self;
        let ours = cluster.call(at_cluster, words);
        if let Value::Error(error) = &ours
            && REFUSALS.iter().any(|refusal| error.starts_with(refusal))
        {
            self.refused.entry(spec.name).or_default().push(error.clone());
            return false;
        }
        self.said.push(show(words));
        let theirs = alone.call(at_one, words);
        self.answered += usize::from(!matches!(theirs, Value::Error(_)));
        let is_same = match (&ours, &theirs) {
            _ if NONDETERMINISTIC.contains(&spec.name) => {
                discriminant(&ours) == discriminant(&theirs)
            }
            (Value::Many(_, ours), Value::Many(_, theirs)) if words[0] == b"EXEC" => ours
                .iter()
                .zip(theirs)
                .all(|(ours, theirs)| same(Origin::Valkey, &self.last, ours, theirs)),
            _ if words[0] == b"EVAL" && words[1] == SCRIPT => {
                same(Origin::Valkey, &words[words.len() - self.last.len()..], &ours, &theirs)
            }
            _ => same(Origin::Valkey, words, &ours, &theirs),
        };
        if !is_same {
            let before = self.said.len().saturating_sub(30);
            let before = self.said[before..].join("\n");
            panic!("{before}\nanswered {ours:?}, and alone {theirs:?}");
        }
        true
    }

    /// Checks that most commands succeeded, and that the cluster refused only commands for which `may_be` holds.
    fn check_refusals(&self, may_be: impl Fn(&CommandSpec) -> bool) {
        assert!(self.answered > 2 * self.refused.values().map(Vec::len).sum::<usize>());
        for (name, errors) in &self.refused {
            assert!(may_be(table::find(name.as_bytes()).expect("a command")), "{name}: {errors:?}");
        }
    }

    /// Checks that both sides have the same keys and values.
    fn compare(&mut self) {
        let keys = |command: &str| command.split(' ').map(Into::into).collect::<Line>();
        let all = self.cluster.call(&mut self.clients[1], &keys("KEYS *")).strings();
        let size = self.alone.call(&mut self.clients[0], &keys("DBSIZE"));
        assert_eq!(size, Value::Integer(all.len() as i64), "{all:?}");
        for key in all {
            let is_stream =
                self.cluster.call(&mut self.clients[1], &[b"TYPE".to_vec(), key.clone()])
                    == Value::Line("+stream".into());
            // The DUMP of a stream contains timestamps.
            let words = if is_stream {
                [&b"XINFO"[..], b"STREAM", &key, b"FULL", b"COUNT", b"0"]
                    .map(<[u8]>::to_vec)
                    .to_vec()
            } else {
                vec![b"DUMP".to_vec(), key]
            };
            self.ask(table::lookup(&words[0]).expect("a command"), &words);
        }
    }
}

fn rows() -> impl Iterator<Item = (&'static CommandSpec, Vec<grammar::Node>)> {
    table::all_with_subcommands()
        .filter(|spec| matches!(spec.run, Run::Store(_)) && spec.name != LEFT_OUT)
        // Skip the commands whose replies depend on the clock or on the server's name.
        .filter(|spec| !spec.flags.contains(Flags::NEEDS_UPGRADE) && spec.name != "invalidate")
        .map(|spec| (spec, grammar::parse_common(spec.arguments)))
}

/// Returns a command with random arguments whose result does not depend on the clock.
fn command(spec: &CommandSpec, nodes: &[grammar::Node], random: &mut Words) -> Line {
    loop {
        let mut words = grammar::command(spec, nodes, random);
        if spec.name == "xadd" {
            words.iter_mut().filter(|word| *word == b"*").for_each(|word| *word = random.next_id());
        }
        grammar::shorten(spec, &mut words);
        if !depends_on_the_clock(&words) {
            return words;
        }
    }
}

#[test]
fn single_slot_commands_match_a_standalone_server() {
    let mut both = Both::new();
    let home = both.cluster.key_at(1);
    let mut random = Words::with_seed(1);
    for round in 0..ROUNDS {
        for (spec, nodes) in rows() {
            let mut words = command(spec, &nodes, &mut random);
            let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            if let Ok(spec) = table::resolve(&args) {
                let keys: Vec<usize> =
                    spec.key_positions(args.len(), |index| args[index]).collect();
                for key in keys {
                    words[key] = [format!("{{{home}}}").as_bytes(), &words[key]].concat();
                }
            }
            both.attempt(Manner::of(round), spec, &words);
        }
        both.compare();
    }
    both.check_refusals(|spec| spec.formed_keys.is_some() || spec.is_on_databases());
}

#[test]
fn multi_slot_commands_match_a_standalone_server_or_are_refused() {
    let mut both = Both::new();
    let mut random = Words::with_seed(2);
    for round in 0..ROUNDS / 2 {
        for (spec, nodes) in rows() {
            both.attempt(Manner::of(round), spec, &command(spec, &nodes, &mut random));
        }
        both.compare();
    }
    both.check_refusals(|spec| {
        let takes_one = matches!(spec.keys, Keys::None | Keys::First);
        spec.formed_keys.is_some() || spec.is_on_databases() || !takes_one
    });
}

#[test]
fn commands_of_very_many_keys_go_over_all_nodes() {
    let mut both = Both::new();
    let tag = both.cluster.key_at(1);
    let text =
        |words: &[String]| words.iter().map(|word| word.as_bytes().to_vec()).collect::<Line>();
    for begin in ["k".to_owned(), format!("{{{tag}}}")] {
        let keys: Vec<String> = (0..1000).map(|number| format!("{begin}{number}")).collect();
        let pairs = keys.iter().flat_map(|key| [key.clone(), "v".repeat(key.len())]);
        let mut words = vec!["MSET".to_owned()];
        words.extend(pairs);
        both.last = text(&words);
        assert!(both.ask(table::lookup(b"mset").expect("a command"), &text(&words)));
        for name in ["MGET", "EXISTS", "TOUCH", "DEL", "UNLINK", "MGET"] {
            words.truncate(1);
            name.clone_into(&mut words[0]);
            words.extend(keys.iter().step_by(if name == "DEL" { 2 } else { 1 }).cloned());
            assert!(both.ask(table::lookup(name.as_bytes()).expect("a command"), &text(&words)));
        }
    }
}

/// Server commands that are skipped because they stop or block more than their own connection.
const ENDS: [ServeCommand; 4] =
    [ServeCommand::Shutdown, ServeCommand::Save, ServeCommand::Sync, ServeCommand::Monitor];

#[test]
fn commands_about_the_server_answer() {
    let (mut alone, mut cluster) = (Nodes::alone(), Nodes::new(2));
    let mut random = Words::with_seed(3);
    for _ in 0..3 {
        for spec in table::all_with_subcommands() {
            if !matches!(spec.run, Run::Serve(it) if !ENDS.contains(&it))
                || matches!(spec.name, "client|pause" | "hotkeys|start" | "replicaof" | "slaveof")
                // These nodes have no Raft leader to change classes or users.
                || matches!(spec.name, "acl|deluser" | "acl|setuser")
                || spec.flags.contains(Flags::NEEDS_UPGRADE)
            {
                continue;
            }
            let words = grammar::command(spec, &grammar::parse(spec.arguments), &mut random);
            let [ours, theirs] = [&mut cluster, &mut alone].map(|nodes| {
                let mut client = nodes.client(0);
                client.0.write_all(&encode(&words)).expect("room");
                nodes.run_until_idle();
                client.read_replies()
            });
            let is_same = match (ours.strip_prefix('-'), theirs.strip_prefix('-')) {
                (Some(ours), None) => REFUSALS.iter().any(|refusal| ours.starts_with(refusal)),
                // A cluster may append details to the same error.
                (Some(ours), Some(theirs)) => ours.starts_with(theirs.trim_end()),
                (None, None) => ours.is_empty() == theirs.is_empty(),
                (None, Some(_)) => false,
            };
            assert!(is_same, "{} answered {ours}, and alone {theirs}", show(&words));
        }
    }
}

#[test]
fn refusals_suggest_a_workaround() {
    let mut nodes = Nodes::new(2);
    let mut client = nodes.client(0);
    let (near, far) = (nodes.key_at(0), nodes.key_at(1));
    let script = |call: &str| format!("EVAL \"return redis.call({call})\" 1 {far}");
    for (command, way_out) in [
        ("SELECT 1".to_owned(), "begin with a prefix"),
        (format!("RENAME {far} {near}"), "common hash tag"),
        (format!("MULTI\nSET {far} 1\nSET {near} 1\nEXEC"), "common hash tag"),
        ("MULTI\nDBSIZE\nDISCARD".to_owned(), "before MULTI"),
        (format!("SORT {far} BY weight_*"), "hash tag in each pattern"),
        (script(&format!("'get', '{near}'")), "give it the hash tag"),
        ("CLIENT TRACKING ON".to_owned(), "CLUSTER SLOTS"),
    ] {
        let answer = nodes.ask(&mut client, &command);
        assert!(answer.contains('-') && answer.contains(way_out), "{command}: {answer}");
    }
    assert_eq!(nodes.ask(&mut client, &format!("EXISTS {far} {near}")), ":0");
    for (command, expected) in [
        (script(&format!("'set', '{{{far}}}1', 5")), "+OK"),
        (
            format!("RPUSH {{{far}}}list 1\nSORT {{{far}}}list BY {{{far}}}* GET {{{far}}}*"),
            ":1 *1 $1 5",
        ),
    ] {
        assert_eq!(nodes.ask(&mut client, &command), expected, "{command}");
    }
}
