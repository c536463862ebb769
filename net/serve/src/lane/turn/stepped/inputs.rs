//! This module generates and mutates random inputs. It builds commands from their descriptions in the command table, so
//! a new command is tried without a change here.

use std::io::Write;
use std::sync::OnceLock;

use fastrand::Rng;
use ringlane_command::{CommandSpec, Run, ServeCommand, table};
use ringlane_testing::grammar::{self, Node};
use ringlane_testing::words::{self, Words};

use super::{EVENT, Sent, TWO_NODES};

/// The range of the number of lines in a random input.
const LINES: std::ops::Range<usize> = 5..80;

/// Commands that set up state for others, and that random generation would produce too rarely.
const SETUP_COMMANDS: [&str; 31] = [
    "MULTI",
    "MULTI",
    "EXEC",
    "EXEC",
    "DISCARD",
    "WATCH s1 l1 e1",
    "HELLO 3",
    "RESET",
    "SUBSCRIBE 1 2",
    "PSUBSCRIBE *",
    "UNSUBSCRIBE",
    "PUBLISH 1 hello",
    "CLIENT TRACKING ON",
    "CLIENT TRACKING ON BCAST",
    "CONFIG SET notify-keyspace-events KEA",
    "MONITOR",
    "BLPOP l1 l2 w1 0",
    "BLMOVE w1 l1 LEFT RIGHT 0",
    "BZPOPMIN z1 w2 0",
    "XREAD BLOCK 0 STREAMS x1 x2 $ $",
    "RPUSH w1 a b",
    "BLMOVE {t}w {t}l RIGHT LEFT 0",
    "RPUSH {t}w a b",
    "WATCH {t}l {t}e",
    "AUTH secret",
    "CLASS SET strings s ttl 10s stale 5s lease 10ms tags t:{key}",
    "CLASS SET lists l evict no versions yes sliding yes ttl 1h",
    "SET s1 v PX 9000 SLIDING VERSIONED TAGS 2 a b",
    "TAG.ADD l1 a",
    "INVALIDATE TAGS a",
    "INVALIDATE CLASS lists",
];

/// Commands that restrict, restore and delete the users of clients, whatever those are doing.
const USERS: [&str; 11] = [
    "ACL SETUSER ada on >secret ~s* ~l* ~w* ~{t}* &1 +@all",
    "ACL SETUSER ada on >secret ~* &* +@all",
    "ACL SETUSER ada resetkeys resetchannels (+@read %R~*)",
    "ACL SETUSER default resetkeys ~*1 resetchannels",
    "ACL SETUSER default -@write -select",
    "ACL SETUSER default ~* &* +@all",
    "ACL DELUSER ada",
    "AUTH ada secret",
    "AUTH ada secret",
    "HELLO 3 AUTH ada secret",
    "CLIENT KILL USER ada",
];

/// The cluster events for setups with two nodes.
const EVENTS: [&str; 6] = ["cut", "link", "link", "move s1", "move {t}l", "move e1"];

const SCRIPTS: [&str; 5] = [
    "return redis.call(unpack(ARGV))",
    "return redis.pcall(unpack(ARGV))",
    "redis.setresp(3) return redis.pcall(unpack(ARGV))",
    "redis.call('set', KEYS[1], 'x') return redis.call(unpack(ARGV))",
    "for i = 1, 3000 do redis.call('incr', KEYS[1]) end return redis.pcall(unpack(ARGV))",
];

fn rows() -> &'static [(&'static CommandSpec, Vec<Node>)] {
    static ROWS: OnceLock<Vec<(&CommandSpec, Vec<Node>)>> = OnceLock::new();
    ROWS.get_or_init(|| {
        let ends = |spec: &&CommandSpec| {
            matches!(
                spec.run,
                Run::Serve(
                    ServeCommand::Shutdown
                        | ServeCommand::Save
                        | ServeCommand::Sync
                        | ServeCommand::ReplicaOf
                )
            )
        };
        table::all_with_subcommands()
            .filter(|spec| !ends(spec) && spec.name != "client|pause")
            .map(|spec| (spec, grammar::parse(spec.arguments)))
            .collect()
    })
}

/// Generates the input for a seed.
pub fn random(seed: u64) -> Vec<u8> {
    let mut words = Words::with_seed(seed);
    // Only every eighth input has a password, because an unauthenticated client can do little.
    let password = u8::from(words.random.u8(..8) == 0) << 3;
    let slots = [1, 3, TWO_NODES, 3][seed as usize % 4] << 6;
    let mut input = vec![words.random.u8(..1 << 6) & !8 | password | slots];
    for _ in 0..words.random.usize(LINES) {
        input.push(b'\n');
        if slots >> 6 == TWO_NODES && words.random.u8(..12) == 0 {
            input.push(mark(&mut words.random));
            input.extend(EVENT);
            input.extend(words::pick(&mut words.random, &EVENTS).as_bytes());
            continue;
        }
        if seed.is_multiple_of(5) && slots >> 6 != TWO_NODES && words.random.u8(..4) == 0 {
            input.extend(line_about_users(&mut words.random));
            continue;
        }
        input.extend(line(&mut words));
    }
    input
}

/// The input with lines added, replaced, repeated, exchanged or left out.
pub fn change(input: &[u8], seed: u64) -> Vec<u8> {
    let mut words = Words::with_seed(seed);
    let mut lines: Vec<Vec<u8>> = input.split(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
    for _ in 0..words.random.usize(1..4) {
        let at = words.random.usize(..lines.len());
        let other = words.random.usize(..lines.len());
        match words.random.u8(..8) {
            0 => lines[at] = line(&mut words),
            1 if lines.len() > 1 => drop(lines.remove(at)),
            2 => lines.swap(at, other),
            3 => lines.insert(at, lines[other].clone()),
            // Keeps the command, but changes its client, its encoding or the lanes that run after it.
            4 if !lines[at].is_empty() => lines[at][0] = mark(&mut words.random),
            5 => lines.insert(at + 1, line_about_users(&mut words.random)),
            _ => lines.insert(at + 1, line(&mut words)),
        }
    }
    lines.join(&b'\n')
}

/// Returns a random mark for a line. Most lines are sent as RESP arrays, and half run the lanes until they are idle.
fn mark(random: &mut Rng) -> u8 {
    let how = if random.u8(..12) == 0 { random.u8(2..4) } else { 0 };
    let moves = if random.bool() { 3 } else { random.u8(4..8) };
    random.u8(..4) | how << 2 | moves << 4
}

fn line_about_users(random: &mut Rng) -> Vec<u8> {
    [&[mark(random)], words::pick(random, &USERS).as_bytes()].concat()
}

fn line(words: &mut Words) -> Vec<u8> {
    let mark = mark(&mut words.random);
    let mut line = vec![mark];
    if words.random.u8(..4) == 0 {
        line.extend(words::pick(&mut words.random, &SETUP_COMMANDS).as_bytes());
        return line;
    }
    let rows = rows();
    let (spec, nodes) = &rows[words.random.usize(..rows.len())];
    let mut command = grammar::command(spec, nodes, words);
    if words.random.u8(..12) == 0 {
        let script = words::pick(&mut words.random, &SCRIPTS);
        let keys = ["EVAL", script, "3", "s1", "l1", "e1"].map(|word| word.as_bytes().to_vec());
        command.splice(..0, keys);
    }
    let typed = matches!(Sent::of(mark), Sent::Typed);
    for (index, word) in command.iter().enumerate() {
        if index > 0 {
            line.push(b' ');
        }
        line.extend(if typed {
            quote(word, &mut words.random)
        } else {
            fold(word, &mut words.random)
        });
    }
    line
}

/// Formats an argument of an inline command, sometimes with quotes, which may be unbalanced.
fn quote(word: &[u8], random: &mut Rng) -> Vec<u8> {
    let mark = if random.bool() { &b"\""[..] } else { b"'" };
    let word: Vec<u8> = word.iter().copied().filter(|byte| *byte != b'\n').collect();
    match random.u8(..16) {
        0..4 => [mark, &word, mark].concat(),
        4 => [mark, &word].concat(),
        5 => [&word[..], mark].concat(),
        6 => [mark, &word, b"\\x4", mark].concat(),
        _ => word,
    }
}

/// Encodes an argument for `super::words`. Rarely, it returns a long value or an unclosed quote instead.
fn fold(word: &[u8], random: &mut Rng) -> Vec<u8> {
    match random.u16(..400) {
        0 => return format!("%{}", random.u8(..40)).into_bytes(),
        1..4 => return [b"\"", word].concat(),
        _ => {}
    }
    let plain = |byte: &u8| byte.is_ascii_graphic() && !b"\"%".contains(byte);
    if !word.is_empty() && word.iter().all(plain) {
        return word.to_vec();
    }
    if !word.iter().any(|byte| b"\"\n".contains(byte)) {
        return [b"\"", word, b"\""].concat();
    }
    let mut text = b"%x".to_vec();
    for byte in word {
        write!(text, "{byte:02x}").expect("writing to memory");
    }
    text
}
