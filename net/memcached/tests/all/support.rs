//! Plays the client and the server around a translator. In all texts of the tests, `|` stands for CR LF.

use ringlane_memcached::{Host, Keyspace, Options, Statistics, Translator};
use ringlane_resp::{Limits, Parser, Step};

pub const ITEM_BYTES_MAX: usize = 16;
pub const NOW: u32 = 1_000_000_000;
/// This follows the output of a connection that must close.
pub const CLOSED: &str = "<closed>";

/// A row has the requests, the script and the output. The script lists the expected commands with their replies, as in
/// `DEL a => :1|; DEL b => :0|`. It leaves out `PING` and `QUIT`.
pub type Row<'a> = (&'a str, &'a str, &'a str);
pub type Command = Vec<Vec<u8>>;

#[derive(Clone)]
pub struct Setup {
    pub needs_login: bool,
    pub may_flush: bool,
    pub options: Options,
}

impl Setup {
    pub fn open() -> Self {
        Self::with_keyspace(Keyspace::Whole)
    }

    pub fn with_login() -> Self {
        Self { needs_login: true, ..Self::open() }
    }

    pub fn with_class() -> Self {
        Self::with_keyspace(Keyspace::Class { name: "c".into(), prefix: b"p:".into() })
    }

    pub fn with_keyspace(keyspace: Keyspace) -> Self {
        let options = Options {
            item_bytes_max: ITEM_BYTES_MAX,
            keyspace,
            connections_max: 9,
            memory_bytes_max: 99,
            evicts: true,
            refusable_bytes_min: usize::MAX,
            has_logins: true,
            is_upgraded: true,
        };
        Self { needs_login: false, may_flush: true, options }
    }

    pub fn connect(&self) -> Connection {
        Connection {
            translator: Translator::new(self.needs_login),
            setup: self.clone(),
            statistics: Statistics::new(1),
            parser: Parser::default(),
            unparsed: Vec::new(),
        }
    }

    pub fn check_rows(&self, rows: &[Row<'_>]) {
        for (requests, script, output) in rows {
            self.check(&wire(requests), script, &wire(output));
        }
    }

    /// Checks an exchange whole, byte by byte, and cut in two at every byte of its requests and replies.
    pub fn check(&self, requests: &[u8], script: &str, output: &[u8]) {
        let cuts = (1..requests.len().max(wire(script).len())).map(Split::At);
        for split in [Split::Never, Split::Everywhere].into_iter().chain(cuts) {
            self.check_split(requests, script, output, split);
        }
    }

    /// Leaves out the cuts in two, which would take too long.
    pub fn check_long(&self, requests: &[u8], script: &str, output: &[u8]) {
        for split in [Split::Never, Split::Everywhere] {
            self.check_split(requests, script, output, split);
        }
    }

    fn check_split(&self, requests: &[u8], script: &str, output: &[u8], split: Split) {
        let (expected, replies): (Vec<_>, Vec<_>) = script
            .split_terminator("; ")
            .map(|it| it.split_once(" => ").expect("a command has a reply"))
            .unzip();
        let (commands, actual) = self.exchange(requests, &replies, split);
        let commands: Vec<_> =
            commands.iter().map(|it| shown(it.join(&b' ').trim_ascii_end())).collect();
        assert_eq!(commands, expected, "{}, {split:?}", shown(requests));
        assert!(
            actual == output,
            "{}, {split:?}:\n{}\nis not\n{}",
            shown(requests),
            shown(&actual),
            shown(output)
        );
    }

    /// Returns the commands and the output. Each piece of the requests is answered before the next one is sent.
    pub fn exchange(
        &self,
        requests: &[u8],
        replies: &[&str],
        split: Split,
    ) -> (Vec<Command>, Vec<u8>) {
        let (mut connection, mut commands, mut output) = (self.connect(), Vec::new(), Vec::new());
        for mut piece in split.pieces(requests) {
            while !piece.is_empty() || connection.translator.can_resume() {
                let mut resp = Vec::new();
                for command in connection.send(std::mem::take(&mut piece)) {
                    if matches!(&command[0][..], b"PING" | b"QUIT") {
                        resp.extend(if self.needs_login { wire("-NOAUTH|") } else { wire("+OK|") });
                    } else {
                        resp.extend(wire(replies.get(commands.len()).unwrap_or(&"+OK|")));
                        commands.push(command);
                    }
                }
                for piece in split.pieces(&resp) {
                    connection.translate_replies(piece, &mut output);
                }
            }
        }
        if connection.translator.is_finished() {
            output.extend_from_slice(CLOSED.as_bytes());
        } else {
            assert!(!connection.translator.has_unanswered(), "{}", shown(requests));
            assert_eq!(connection.translator.waiting_bytes(), 0, "{}", shown(requests));
        }
        (commands, output)
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Split {
    Never,
    Everywhere,
    At(usize),
}

impl Split {
    fn pieces(self, bytes: &[u8]) -> Vec<&[u8]> {
        match self {
            Self::Never => vec![bytes],
            Self::Everywhere => bytes.chunks(1).collect(),
            Self::At(cut) => <[_; 2]>::from(bytes.split_at(cut.min(bytes.len()))).into(),
        }
    }
}

pub struct Connection {
    pub translator: Translator,
    setup: Setup,
    statistics: Statistics,
    parser: Parser,
    unparsed: Vec<u8>,
}

impl Connection {
    /// Calls the translator once, and returns the commands that this has completed.
    pub fn send(&mut self, bytes: &[u8]) -> Vec<Command> {
        self.translator.translate_requests(bytes, &self.setup.options, &mut self.unparsed);
        let (limits, mut commands, mut start) = (Limits::authenticated(1 << 20), Vec::new(), 0);
        while start < self.unparsed.len() {
            let (input, mut args, mut blobs) = (&self.unparsed[start..], Vec::new(), Vec::new());
            let step =
                self.parser.parse(input, &limits, &mut args, &mut blobs).expect("it is RESP");
            start += step.consumed();
            if matches!(step, Step::Incomplete { .. }) {
                break;
            }
            commands.push(args.iter().map(|it| it.resolve(input, &blobs).to_vec()).collect());
        }
        self.unparsed.drain(..start);
        commands
    }

    /// Returns the output for these replies.
    pub fn reply(&mut self, resp: &str) -> String {
        let mut output = Vec::new();
        self.translate_replies(&wire(resp), &mut output);
        shown(&output)
    }

    pub fn translate_replies(&mut self, resp: &[u8], output: &mut Vec<u8>) {
        let host = Host {
            options: &self.setup.options,
            statistics: &self.statistics,
            lane: 0,
            unix_seconds: NOW.into(),
            may_flush: &|| self.setup.may_flush,
        };
        self.translator.translate_replies(resp, &host, output);
    }
}

/// A packet of the binary dialect.
#[derive(Clone, Copy, Default)]
pub struct Packet<'a> {
    pub opcode: u8,
    pub extras: &'a [u8],
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub cas: u64,
}

pub fn packet(opcode: u8) -> Packet<'static> {
    Packet { opcode, ..Packet::default() }
}

impl<'a> Packet<'a> {
    pub fn extras(self, extras: &'a [u8]) -> Self {
        Self { extras, ..self }
    }

    pub fn key(self, key: &'a [u8]) -> Self {
        Self { key, ..self }
    }

    pub fn value(self, value: &'a [u8]) -> Self {
        Self { value, ..self }
    }

    pub fn cas(self, cas: u64) -> Self {
        Self { cas, ..self }
    }

    pub fn request(self) -> Vec<u8> {
        self.encode(0x80, 0)
    }

    pub fn response(self, status: u8) -> Vec<u8> {
        self.encode(0x81, status)
    }

    fn encode(self, magic: u8, status: u8) -> Vec<u8> {
        let body = [self.extras, self.key, self.value].concat();
        let [high, low] = (self.key.len() as u16).to_be_bytes();
        let start = [magic, self.opcode, high, low, self.extras.len() as u8, 0, 0, status];
        let opaque = [1, 2, 3, self.opcode];
        [&start[..], &(body.len() as u32).to_be_bytes(), &opaque, &self.cas.to_be_bytes(), &body]
            .concat()
    }
}

pub fn wire(text: &str) -> Vec<u8> {
    text.replace('|', "\r\n").into_bytes()
}

pub fn closing(output: &[u8]) -> Vec<u8> {
    [output, CLOSED.as_bytes()].concat()
}

fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace("\r\n", "|")
}
