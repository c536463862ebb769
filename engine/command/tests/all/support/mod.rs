//! Provides one lane without a network. Commands pass through lookup, the arity check, merging and their handlers,
//! and the RESP2 reply is returned as bytes or as readable text.

pub mod contents;
pub mod lines;
pub mod peer;
pub mod values;

use bytes::Bytes;
use ringlane_base::{ClientId, Database, HashSeed, Millis, Now, SLOT_COUNT};
use ringlane_command::{
    Access, Args, CommandError, CommandSpec, Context, Handler, HandlerLimits, Reply, RoutedKey,
    Run, ServeCommand, Wait, Waiting, merge, table,
};
use ringlane_store::{Limits, NoticeClasses, Options, Policy, Store};

pub const NOW: Millis = Millis(1_700_000_000_000);

/// A `Reply` that encodes RESP2 into a buffer.
#[derive(Default)]
pub struct Resp2 {
    pub bytes: Vec<u8>,
}

impl Resp2 {
    fn line(&mut self, mark: char, text: &str) {
        assert!(!text.contains(['\r', '\n']), "a line break within a line: {text:?}");
        self.bytes.extend_from_slice(format!("{mark}{text}\r\n").as_bytes());
    }
}

impl Reply for Resp2 {
    fn simple(&mut self, text: &'static str) {
        self.line('+', text);
    }

    fn error(&mut self, error: &CommandError) {
        self.line('-', &error.to_string());
    }

    fn integer(&mut self, value: i64) {
        self.line(':', &value.to_string());
    }

    fn bulk(&mut self, bytes: &[u8]) {
        self.line('$', &bytes.len().to_string());
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }

    fn blob(&mut self, blob: &Bytes) {
        self.bulk(blob);
    }

    fn null(&mut self) {
        self.line('$', "-1");
    }

    fn null_array(&mut self) {
        self.line('*', "-1");
    }

    fn array(&mut self, length: usize) {
        self.line('*', &length.to_string());
    }

    fn map(&mut self, pairs: usize) {
        self.array(2 * pairs);
    }

    fn set(&mut self, length: usize) {
        self.array(length);
    }

    fn double(&mut self, value: f64) {
        self.bulk(value.to_string().as_bytes());
    }

    fn boolean(&mut self, value: bool) {
        self.integer(i64::from(value));
    }

    fn verbatim(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    fn status(&mut self, text: &[u8]) {
        self.line('+', std::str::from_utf8(text).unwrap());
    }

    fn big_number(&mut self, digits: &[u8]) {
        self.bulk(digits);
    }

    fn verbatim_as(&mut self, _: [u8; 3], text: &[u8]) {
        self.bulk(text);
    }
}

/// A lane with all slots, and one connection to it.
pub struct Lane {
    pub store: Store,
    pub database: Database,
    pub limits: HandlerLimits,
    /// Whether a command may return `CommandError::Blocked`.
    pub may_block: bool,
    pub switch: Option<values::Switch>,
}

impl Default for Lane {
    fn default() -> Self {
        let mut store = Store::new(Options {
            hash_seed: HashSeed(7),
            random_seed: 11,
            databases: 16,
            slots: 0..SLOT_COUNT as u16,
        });
        store.begin_turn(Now::both(NOW));
        Self {
            store,
            database: Database(0),
            limits: HandlerLimits::default(),
            may_block: false,
            switch: None,
        }
    }
}

impl Lane {
    /// Runs a command and returns its encoded reply. `args` starts with the command name.
    pub fn run(&mut self, args: &[&[u8]]) -> Vec<u8> {
        if let Some(mut switch) = self.switch.take() {
            let reply = switch.run(self, args);
            self.switch = Some(switch);
            return reply;
        }
        let mut reply = Resp2::default();
        if let Err(error) = self.execute(args, &mut reply) {
            reply.bytes.clear();
            reply.error(&error);
        }
        reply.bytes
    }

    /// Runs a command and returns its error, if any.
    pub fn refusal(&mut self, args: &[&[u8]]) -> Option<CommandError> {
        self.execute(args, &mut Resp2::default()).err()
    }

    fn execute(&mut self, args: &[&[u8]], reply: &mut Resp2) -> Result<(), CommandError> {
        let spec = table::resolve(args)?;
        match spec.run {
            Run::Store(handler) => self.handle(spec, handler, args, reply),
            Run::Serve(ServeCommand::Select) => {
                self.database = Database(str::from_utf8(args[1]).unwrap().parse().unwrap());
                reply.simple("OK");
                Ok(())
            }
            Run::Serve(other) => panic!("{other:?} is not a lane's"),
        }
    }

    /// Calls a handler as a server does: with the slot and hash of the first key computed in advance, and with
    /// arguments of 16 KiB or more in allocations of their own.
    fn handle(
        &mut self,
        spec: &CommandSpec,
        handler: Handler,
        args: &[&[u8]],
        reply: &mut Resp2,
    ) -> Result<(), CommandError> {
        let blobs: Vec<Bytes> = args
            .iter()
            .filter(|argument| argument.len() >= ringlane_store::BLOB_BYTES_MIN)
            .map(|argument| Bytes::copy_from_slice(argument))
            .collect();
        let mut left = blobs.iter();
        let slices: Vec<&[u8]> = args
            .iter()
            .map(|argument| {
                let large = argument.len() >= ringlane_store::BLOB_BYTES_MIN;
                if large { &left.next().unwrap()[..] } else { *argument }
            })
            .collect();
        let routed = spec.key_positions(args.len(), |index| args[index]).next().map(|index| {
            let key = self.store.key(self.database, slices[index]);
            RoutedKey::new(index, key.slot, key.hash)
        });
        let mut context = Context {
            store: &mut self.store,
            args: Args::new(&slices, &blobs),
            routed,
            database: self.database,
            limits: self.limits,
            waiting: if self.may_block { Waiting::Allowed } else { Waiting::Never },
            client: ClientId::NOBODY,
            scripts: None,
            lookups: None,
            reply,
        };
        merge::run(spec.merge, handler, &mut context)
    }

    /// Runs a command line, and returns its reply in a readable form: `+OK`, `:1`, `"text"`, `nil`, `[a b]` or `-ERR
    /// …`.
    pub fn say(&mut self, line: &str) -> String {
        let words = words(line);
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        show(&self.run(&args))
    }

    pub fn check(&mut self, line: &str, expected: &str) {
        assert_eq!(self.say(line), expected, "{line}");
    }

    /// Advances both clocks.
    pub fn wait(&mut self, milliseconds: u64) {
        let now = self.store.now().plus(milliseconds);
        self.store.begin_turn(now);
    }

    /// Sets the wall clock to `ahead` milliseconds after the steady clock.
    pub fn set_clock(&mut self, ahead: i64) {
        let steady = self.store.now().steady;
        let wall = Millis(steady.0.saturating_add_signed(ahead));
        self.store.begin_turn(Now { wall, steady });
    }
}

/// Runs lines of `command => answer` on a fresh lane.
pub fn script(lines: &str) {
    let mut lane = Lane::default();
    run_on(&mut lane, lines);
}

/// Like `script`, on an existing lane. The line `wait n` advances the time by n milliseconds, and `clock n` sets the
/// wall clock n milliseconds ahead of the steady clock.
pub fn run_on(lane: &mut Lane, lines: &str) {
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(milliseconds) = line.strip_prefix("wait ") {
            lane.wait(milliseconds.parse().unwrap());
            continue;
        }
        if let Some(ahead) = line.strip_prefix("clock ") {
            lane.set_clock(ahead.parse().unwrap());
            continue;
        }
        let (command, expected) = line.split_once(" => ").expect("command => answer");
        // Some of Redis's messages end with a space, which the expected lines omit.
        assert_eq!(lane.say(command.trim()).trim_end(), expected.trim(), "{line}");
    }
}

/// The commands whose replies are unordered.
const UNORDERED: [&str; 5] = ["SMEMBERS", "SINTER", "SUNION", "SDIFF", "SPOP"];

/// Checks lines of `command => reply` on a new lane and on each installed Redis or Valkey server. A server's check
/// stops at the first write that it lacks or is known to handle differently. Unordered replies must be listed in byte
/// order.
pub fn compared(lines: &str) {
    let mut lane = values::switched_lane();
    for (args, line, expected) in commands(lines) {
        assert_eq!(shown(&args, &lane.run(&slices(&args))), expected, "{line}");
    }
    for mut server in peer::Server::all() {
        for (args, line, expected) in commands(lines) {
            let args = slices(&args);
            if server.should_match(&args) {
                let theirs = shown(&args, &server.run(&args));
                let [theirs, expected] =
                    [theirs, expected].map(|answer| server.comparable(&args, answer));
                assert_eq!(theirs, expected, "{:?}: {line}", server.origin);
            } else if table::resolve(&args).is_ok_and(|spec| spec.access == Access::Write) {
                break;
            }
        }
    }
}

/// Returns the arguments, the whole line and the expected reply for each line.
fn commands(lines: &str) -> impl Iterator<Item = (Vec<Vec<u8>>, &str, String)> {
    lines.lines().map(str::trim).filter(|line| !line.is_empty()).map(|line| {
        let (command, expected) = line.split_once(" => ").expect("command => answer");
        (words(command), line, expected.trim().to_owned())
    })
}

fn slices(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}

/// Formats a reply without trailing spaces, and sorts it if its order is unspecified.
fn shown(args: &[impl AsRef<[u8]>], answer: &[u8]) -> String {
    let answer = show(answer);
    let unordered = UNORDERED.iter().any(|name| name.as_bytes() == args[0].as_ref());
    if unordered { sorted(&answer) } else { answer }.trim_end().to_owned()
}

/// Runs a command, and returns the pending keyspace notifications as a comma-separated list of `event key`.
pub fn notifications_of(lane: &mut Lane, command: &str) -> String {
    lane.say(command);
    let notices = lane.store.take_notices();
    let tell = |key: &[u8]| String::from_utf8(key.to_vec()).unwrap();
    let told: Vec<_> =
        notices.iter().map(|notice| format!("{} {}", notice.event, tell(&notice.key))).collect();
    told.join(",")
}

/// Enables keyspace notifications, and checks those of each command in the format of `notifications_of`.
pub fn check_notifications(lane: &mut Lane, rows: &[(&str, &str)]) {
    lane.store.set_notice_mask(NoticeClasses::parse("EA").unwrap());
    for (command, events) in rows {
        assert_eq!(notifications_of(lane, command), *events, "{command}");
    }
}

/// Lowers the memory limit so that the lane stays full, and checks that each command fails with OOM.
pub fn check_full(lane: &mut Lane, refused: &[&str]) {
    lane.store.set_limits(Limits {
        bytes_max: Some(1),
        entries_max: None,
        policy: Policy::NoEviction,
    });
    for command in refused {
        lane.check(command, "-OOM command not allowed when used memory > 'maxmemory'.");
    }
}

/// Runs a command, and returns its `Wait` if it blocks.
pub fn wait_of(lane: &mut Lane, command: &str) -> Option<Wait> {
    let words = words(command);
    let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    lane.may_block = true;
    let refusal = lane.refusal(&args);
    lane.may_block = false;
    match refusal {
        Some(CommandError::Blocked(wait)) => Some(*wait),
        _ => None,
    }
}

/// The bytes of a bulk reply.
pub fn bulk(reply: &[u8]) -> Vec<u8> {
    let end = reply.windows(2).position(|pair| pair == b"\r\n").expect("a reply has a line");
    reply[end + 2..reply.len() - 2].to_vec()
}

/// Runs a command, and returns the elements of its flat array reply.
pub fn elements(lane: &mut Lane, command: &str) -> Vec<Vec<u8>> {
    let answer = lane.say(command);
    let list = answer.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    words(list.unwrap_or_else(|| panic!("{command}: {answer}")))
}

/// Runs a complete scan, and returns the elements of all replies. `between` runs after each call but the last, with the
/// number of calls so far.
pub fn walk(
    lane: &mut Lane,
    name: &str,
    options: &str,
    mut between: impl FnMut(&mut Lane, usize),
) -> Vec<Vec<u8>> {
    let mut seen = Vec::new();
    let mut cursor = String::from("0");
    for call in 1.. {
        let answer = lane.say(&format!("{name} {cursor} {options}"));
        let (next, found) = answer.trim_matches(['[', ']']).split_once(" [").unwrap();
        seen.extend(words(found));
        cursor = next.replace('"', "");
        if cursor == "0" {
            break;
        }
        between(lane, call);
    }
    seen
}

/// Splits a line into arguments at spaces. A quoted argument may be empty, or contain spaces and `\xNN` escapes.
pub fn words(line: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let (word, after) = if let Some(quoted) = rest.strip_prefix('"') {
            let (word, after) = quoted.split_once('"').expect("quotes in pairs");
            (unescape(word), after)
        } else {
            let end = rest.find(' ').unwrap_or(rest.len());
            (rest.as_bytes()[..end].to_vec(), &rest[end..])
        };
        words.push(word);
        rest = after.trim_start();
    }
    words
}

fn unescape(word: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = word;
    while let Some((before, after)) = rest.split_once("\\x") {
        bytes.extend_from_slice(before.as_bytes());
        bytes.push(u8::from_str_radix(&after[..2], 16).unwrap());
        rest = &after[2..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    bytes
}

/// Formats a RESP2 reply in a readable form.
pub fn show(answer: &[u8]) -> String {
    let mut rest = answer;
    let text = show_one(&mut rest);
    assert!(rest.is_empty(), "more than one answer: {:?}", String::from_utf8_lossy(answer));
    text
}

/// Sorts the elements of a formatted array, which must not contain spaces. Other replies are returned unchanged.
pub fn sorted(answer: &str) -> String {
    let Some(list) = answer.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) else {
        return answer.to_owned();
    };
    let mut elements: Vec<&str> = list.split(' ').collect();
    elements.sort_unstable();
    format!("[{}]", elements.join(" "))
}

fn show_one(rest: &mut &[u8]) -> String {
    let end = rest.windows(2).position(|pair| pair == b"\r\n").expect("a whole line");
    let line = String::from_utf8_lossy(&rest[..end]).into_owned();
    *rest = &rest[end + 2..];
    match (&line[..1], &line[1..]) {
        ("$" | "*", "-1") => "nil".into(),
        ("$", length) => {
            let (text, after) = rest.split_at(length.parse().unwrap());
            *rest = after.strip_prefix(b"\r\n").expect("a line break after a bulk string");
            format!("\"{}\"", text.escape_ascii())
        }
        ("*", length) => {
            let count: usize = length.parse().unwrap();
            let elements: Vec<_> = (0..count).map(|_| show_one(rest)).collect();
            format!("[{}]", elements.join(" "))
        }
        _ => line,
    }
}
