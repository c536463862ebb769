//! This check requires that the translator of memcached's protocols never panics or stalls, keeps its memory bounded,
//! sends only the commands that it should, and gives the same result however its input is split.
//!
//! ```text
//! | settings 1 | length of a piece, less one 1 | what the client sends |
//! ```

use ringlane_memcached::{
    Host, KEY_BYTES_MAX, Keyspace, LINE_BYTES_MAX, Options, Statistics, Translator, UNANSWERED_MAX,
};
use ringlane_resp::{Limits, Parser, Step};

/// The translator may hold this much beside the input that waits.
const MEMORY_BYTES_MAX: usize = 2 << 20;
/// The `MC` commands refuse longer options.
const OPTIONS_BYTES_MAX: usize = 256;
const PREFIX: &[u8] = b"p:";

type Command = Vec<Vec<u8>>;

/// Panics if the translator mishandles these bytes as requests, as a value or as replies.
pub fn check(data: &[u8]) {
    let [settings, piece, input @ ..] = data else { return };
    let piece_bytes = usize::from(*piece) + 1;
    check_requests(*settings, input, piece_bytes);
    check_value(input);
    check_replies(input, piece_bytes);
}

fn check_requests(settings: u8, input: &[u8], piece_bytes: usize) {
    let [whole, split] = [usize::MAX, piece_bytes].map(|it| Connection::run(settings, input, it));
    assert_eq!(whole.output, split.output);
    assert_eq!(whole.translator.is_finished(), split.translator.is_finished());
    if whole.translator.is_finished() {
        // The sooner a reply closes the connection, the fewer commands have been sent.
        assert!(whole.commands.starts_with(&split.commands));
    } else {
        assert_eq!(whole.commands, split.commands);
    }
    if input.first() == Some(&0x80) {
        check_packets(&whole.output);
    }
}

/// The output of a binary connection consists of whole responses.
fn check_packets(mut output: &[u8]) {
    while !output.is_empty() {
        let (header, rest) = output.split_first_chunk::<24>().expect("a header is complete");
        assert_eq!(header[0], 0x81);
        let body_bytes = u32::from_be_bytes([header[8], header[9], header[10], header[11]]);
        output = &rest[body_bytes as usize..];
    }
}

/// A value is stored or skipped as a whole.
fn check_value(value: &[u8]) {
    for (flags, is_valid) in [("0", true), ("x", false)] {
        let line = format!("set k {flags} 0 {}\r\n", value.len());
        let input = [line.as_bytes(), value, b"\r\n"].concat();
        let stored = [b"MC.STORE".as_slice(), b"k", value, b""].map(<[u8]>::to_vec).to_vec();
        let expected = Vec::from_iter(is_valid.then_some(stored));
        assert_eq!(Connection::run(0, &input, usize::MAX).commands, expected);
    }
}

/// Even malformed replies have one translation.
fn check_replies(resp: &[u8], piece_bytes: usize) {
    let [whole, split] = [usize::MAX, piece_bytes].map(|piece_bytes| {
        let mut connection = Connection::new(0);
        connection.send(b"gets a b\r\nmg k v t s\r\nma k v\r\nmn\r\nme k\r\nstats\r\ndelete k\r\n");
        connection.send(b"flush_all 9\r\nlru_crawler metadump all\r\n");
        connection.reply(resp, piece_bytes);
        connection.output
    });
    assert_eq!(whole, split);
}

/// A translator, and a server whose replies depend only on the commands so far.
struct Connection {
    translator: Translator,
    options: Options,
    statistics: Statistics,
    is_logged_in: bool,
    parser: Parser,
    unparsed: Vec<u8>,
    /// `PING` is left out, because it is sent only if no reply is owed.
    commands: Vec<Command>,
    output: Vec<u8>,
}

impl Connection {
    fn new(settings: u8) -> Self {
        let needs_login = settings & 1 != 0;
        let keyspace = match settings >> 1 & 3 {
            1 => Keyspace::Class { name: "c".into(), prefix: PREFIX.into() },
            2 => Keyspace::Unavailable("there is no such class".into()),
            _ => Keyspace::Whole,
        };
        let item_bytes_max = if settings & 8 == 0 { 1 << 30 } else { 16 };
        Self {
            translator: Translator::new(needs_login),
            options: Options {
                item_bytes_max,
                keyspace,
                connections_max: 1,
                memory_bytes_max: 1,
                evicts: true,
                refusable_bytes_min: if settings & 64 == 0 { usize::MAX } else { 4 },
                has_logins: needs_login || settings & 16 != 0,
                is_upgraded: settings & 32 == 0,
            },
            statistics: Statistics::new(1),
            is_logged_in: !needs_login,
            parser: Parser::default(),
            unparsed: Vec::new(),
            commands: Vec::new(),
            output: Vec::new(),
        }
    }

    fn run(settings: u8, input: &[u8], piece_bytes: usize) -> Self {
        let mut connection = Self::new(settings);
        for piece in input.chunks(piece_bytes) {
            connection.send(piece);
            connection.settle(piece_bytes);
            if connection.translator.is_finished() {
                break;
            }
        }
        connection
    }

    /// Answers and resumes until only further input can help.
    fn settle(&mut self, piece_bytes: usize) {
        loop {
            let replies = self.execute();
            self.reply(&replies, piece_bytes);
            let waiting_bytes = self.translator.waiting_bytes();
            if self.translator.is_finished() {
                return;
            }
            if !self.translator.can_resume() {
                assert!(waiting_bytes < LINE_BYTES_MAX, "input waits for nothing");
                let is_within_command = !self.parser.is_idle() || !self.unparsed.is_empty();
                assert_eq!(self.translator.has_unanswered(), is_within_command);
                return;
            }
            self.send(b"");
            assert!(
                self.translator.waiting_bytes() < waiting_bytes || !self.translator.can_resume()
            );
        }
    }

    fn send(&mut self, bytes: &[u8]) {
        self.translator.translate_requests(bytes, &self.options, &mut self.unparsed);
        self.check_memory();
    }

    fn reply(&mut self, resp: &[u8], piece_bytes: usize) {
        let (options, statistics) = (&self.options, &self.statistics);
        let host =
            Host { options, statistics, lane: 0, unix_seconds: 1 << 30, may_flush: &|| true };
        for piece in resp.chunks(piece_bytes) {
            self.translator.translate_replies(piece, &host, &mut self.output);
        }
        self.check_memory();
    }

    fn check_memory(&self) {
        let bytes_max = MEMORY_BYTES_MAX + 4 * self.translator.waiting_bytes();
        assert!(self.translator.memory_bytes() <= bytes_max);
    }

    /// Returns the replies to all complete commands.
    fn execute(&mut self) -> Vec<u8> {
        let limits = Limits::authenticated(self.options.item_bytes_max.max(1 << 20));
        let (mut replies, mut start, mut count) = (Vec::new(), 0, 0);
        loop {
            let (input, mut args, mut blobs) = (&self.unparsed[start..], Vec::new(), Vec::new());
            assert!(
                !self.parser.is_idle() || matches!(input, [] | [b'*', ..]),
                "a command is inline"
            );
            let step =
                self.parser.parse(input, &limits, &mut args, &mut blobs).expect("it is RESP");
            start += step.consumed();
            if matches!(step, Step::Incomplete { .. }) {
                break;
            }
            let command: Command =
                args.iter().map(|it| it.resolve(input, &blobs).to_vec()).collect();
            replies.extend_from_slice(self.answer(command).as_bytes());
            count += 1;
        }
        assert!(count <= UNANSWERED_MAX);
        self.unparsed.drain(..start);
        replies
    }

    fn answer(&mut self, command: Command) -> &'static str {
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        let replies = self.possible_replies(&words);
        match words[0] {
            b"PING" => return replies[0],
            b"AUTH" | b"QUIT" => {}
            _ => assert!(self.is_logged_in, "a command precedes the login"),
        }
        let sum: usize = words.iter().filter_map(|it| it.last()).map(|it| usize::from(*it)).sum();
        let reply = match (sum + self.commands.len()) % 16 {
            13 => "-OOM command not allowed\r\n",
            14 => "-CLUSTERDOWN The cluster is down\r\n",
            // This ends a read of many keys, which should also be able to fill the queue.
            15 if self.commands.len() < 8 && sum % 2 == 1 => "-NOPERM No permissions\r\n",
            choice => replies[choice % replies.len()],
        };
        self.is_logged_in |= words[0] == b"AUTH" && reply.starts_with('+');
        self.commands.push(command);
        reply
    }

    /// Panics unless the translator may send this command.
    fn possible_replies(&self, words: &[&[u8]]) -> &'static [&'static str] {
        match *words {
            [b"MC.GET" | b"MC.TOUCH", key, ref options @ ..] => {
                self.check_item(key, options);
                if options.concat().contains(&b'n') {
                    &["$-1\r\n", "+s1\r\n", "+f5c7t9s1h1l2b64XZ\r\n"]
                } else {
                    &["$-1\r\n", "$3\r\nEND\r\n", "*2\r\n+f5c7t9W\r\n$0\r\n\r\n"]
                }
            }
            [b"MC.STORE", key, value, options] => {
                self.check_item(key, &[options]);
                assert!(value.len() <= self.options.item_bytes_max);
                &["+OK\r\n", "+c7s1\r\n", "+S\r\n", "+E\r\n", "$-1\r\n"]
            }
            [b"MC.COUNT", key, ref options @ ..] => {
                self.check_item(key, options);
                &["+n5t9c7\r\n", "+V\r\n", "+S\r\n", "+E\r\n", "$-1\r\n"]
            }
            [b"DEL", key] => {
                self.check_item(key, &[]);
                &[":0\r\n", ":1\r\n"]
            }
            [b"FLUSHDB"] if self.options.keyspace == Keyspace::Whole => &["+OK\r\n"],
            [b"INVALIDATE", b"CLASS", b"c"] | [b"QUIT"] => &["+OK\r\n"],
            [b"INFO", _, _, _, _, _, _, _] => &["$12\r\ndb0:keys=3\r\n\r\n"],
            [b"SCAN", b"0", b"MATCH", _, b"COUNT", _, b"TYPE", b"string"] => {
                &["*2\r\n$1\r\n7\r\n*2\r\n$3\r\np:a\r\n$5\r\np:b c\r\n", "*2\r\n$1\r\n7\r\n*0\r\n"]
            }
            [b"SCAN", b"7", ..] => &["*2\r\n$1\r\n0\r\n*2\r\n$0\r\n\r\n$3\r\np:d\r\n"],
            [b"AUTH", _, _] => &["+OK\r\n", "-WRONGPASS invalid password\r\n"],
            [b"PING"] if self.is_logged_in => &["+PONG\r\n"],
            [b"PING"] => &["-NOAUTH Authentication required.\r\n"],
            _ => panic!("the command {words:?} is not expected"),
        }
    }

    fn check_item(&self, key: &[u8], options: &[&[u8]]) {
        let key = match self.options.keyspace {
            Keyspace::Whole => key,
            Keyspace::Class { .. } => key.strip_prefix(PREFIX).expect("the key is in the class"),
            Keyspace::Unavailable(_) => panic!("no key is available"),
        };
        assert!((1..=KEY_BYTES_MAX).contains(&key.len()));
        assert!(options.len() <= 1);
        for text in options {
            assert!(text.len() <= OPTIONS_BYTES_MAX && text.iter().all(u8::is_ascii_alphanumeric));
        }
    }
}
