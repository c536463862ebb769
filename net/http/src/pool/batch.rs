//! Collects the commands of a request into a batch for the lanes, and tracks what they do to the connection.

use std::fmt;

use axum::http::StatusCode;
use ringlane_command::{Access, CommandSpec, Flags, Run, ServeCommand, renames, table};
use ringlane_resp::limits::LEGACY_ARGS_MAX;
use ringlane_resp::{Value, write_command};
use ringlane_serve::Scope;
use serde::de::{Deserialize, Deserializer, Error, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::problem::Problem;

/// The maximum number of commands in one request.
const COMMANDS_MAX: usize = 1 << 16;
/// The bytes reserved for each command, so that its first words do not each reallocate the buffer.
const USUAL_BYTES: usize = 128;

/// Commands encoded in RESP.
#[derive(Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
pub struct Batch {
    bytes: Vec<u8>,
    commands: usize,
    /// A command has changed the connection, or may have.
    marks: bool,
    /// The last of MULTI, EXEC and DISCARD was MULTI.
    in_transaction: bool,
    /// A command that the route needs, but that `rename-command` has made unavailable.
    unavailable: Option<String>,
    /// A command reports on what its connection did earlier, as WAIT does on its writes.
    looks_back: bool,
    /// The number of commands that only read.
    reads: usize,
    /// A command makes a replica in the layout `single` relay the connection to the primary.
    needs_primary: bool,
    /// The client has chosen a command itself.
    has_asked: bool,
}

/// What is left of a batch whose connection has closed.
pub struct Rest {
    /// The commands that restore the session, and then those that are left.
    pub batch: Batch,
    /// The number of the former.
    pub restoring: usize,
    /// The number of answers that stay valid.
    pub kept: usize,
}

impl Batch {
    pub fn of(words: &[&[u8]]) -> Self {
        let mut batch = Self::default();
        batch.push(words);
        batch
    }

    /// Adds a command that a route needs.
    pub fn push(&mut self, words: &[&[u8]]) {
        if renames::is_lost(words[0]) {
            self.unavailable.get_or_insert_with(|| words[0].escape_ascii().to_string());
        }
        self.write(words);
    }

    /// # Errors
    /// A command that the route needs is unavailable, so none may run: without MULTI, for example, the others would
    /// run one by one.
    pub fn check_available(&self) -> Result<(), Problem> {
        let Some(name) = &self.unavailable else { return Ok(()) };
        let text =
            format!("this request needs {name}, which rename-command has renamed or disabled");
        Err(Problem::new(StatusCode::FORBIDDEN, text))
    }

    fn write(&mut self, words: &[&[u8]]) {
        self.bytes.reserve(USUAL_BYTES);
        write_command(&mut self.bytes, words);
        self.commands += 1;
        let Ok(spec) = table::resolve(words) else {
            // Nothing is known about its effect, so the connection is not used again.
            self.marks = true;
            return;
        };
        self.needs_primary |= Scope::of(spec) == Scope::Primary;
        self.reads += usize::from(spec.access == Access::Read);
        match spec.run {
            Run::Serve(ServeCommand::Multi) => self.in_transaction = true,
            Run::Serve(ServeCommand::Exec | ServeCommand::Discard) => self.in_transaction = false,
            Run::Serve(ServeCommand::Wait | ServeCommand::WaitAof) => self.looks_back = true,
            run => self.marks |= marks(run),
        }
    }

    /// Adds a command that came from a client.
    ///
    /// # Errors
    /// The command would not have exactly one reply.
    pub fn push_asked(&mut self, words: &Words) -> Result<(), Problem> {
        if self.commands >= COMMANDS_MAX {
            let text = format!("a request may contain at most {COMMANDS_MAX} commands");
            return Err(Problem::bad(text));
        }
        let words: Vec<&[u8]> = words.iter().collect();
        if words.is_empty() {
            return Err(Problem::bad("ERR empty command"));
        }
        if let Ok(spec) = table::resolve(&words) {
            let listens = spec.flags.contains(Flags::ANSWERS_BY_PUSH);
            if listens || matches!(spec.run, Run::Serve(ServeCommand::Monitor)) {
                let text = "ERR use an event stream to receive messages over HTTP: GET \
                     /subscribe/CHANNEL, /psubscribe/PATTERN, /ssubscribe/CHANNEL or /monitor";
                return Err(Problem::bad(text));
            }
            if matches!(spec.name, "sync" | "replconf") {
                let text = "ERR SYNC and REPLCONF are not supported over HTTP; use redis-cli --rdb";
                return Err(Problem::bad(text));
            }
            if spec.name == "client|reply" {
                return Err(Problem::bad("ERR CLIENT REPLY is not supported over HTTP"));
            }
        }
        self.has_asked = true;
        self.write(&words);
        Ok(())
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn commands(&self) -> usize {
        self.commands
    }

    /// Whether the batch leaves the connection's state unchanged.
    pub fn leaves_no_trace(&self) -> bool {
        !self.marks && !self.in_transaction
    }

    /// Whether earlier requests on the same connection could change the answers.
    pub fn needs_new_connection(&self) -> bool {
        self.looks_back
    }

    /// Whether a route has built all commands. Only then do its auxiliary ones, such as MULTI, need no permission.
    pub fn is_composed(&self) -> bool {
        !self.has_asked
    }

    pub fn needs_primary(&self) -> bool {
        self.needs_primary
    }

    pub fn only_reads(&self) -> bool {
        self.reads == self.commands
    }

    /// Adds the commands of another batch.
    pub fn append(&mut self, other: &Self) {
        self.bytes.extend_from_slice(&other.bytes);
        self.commands += other.commands;
        self.reads += other.reads;
        self.marks |= other.marks;
        self.has_asked |= other.has_asked;
        self.needs_primary |= other.needs_primary;
        self.unavailable = self.unavailable.take().or_else(|| other.unavailable.clone());
        self.looks_back |= other.looks_back;
        self.in_transaction = other.in_transaction;
    }

    /// Returns what a new connection has to run after so many answers. A transaction begins again. Returns None if the
    /// state of the connection cannot be restored, or if a command that `may_have_run` must not run twice.
    pub fn rest(&self, answered: usize, may_have_run: bool) -> Option<Rest> {
        let commands = self.parse()?;
        let mut batch = Self { has_asked: self.has_asked, ..Self::default() };
        let mut multi = None;
        for (index, words) in commands[..answered].iter().enumerate() {
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            let spec = table::resolve(&words).ok()?;
            match spec.run {
                Run::Serve(ServeCommand::Multi) => multi = multi.or(Some(index)),
                Run::Serve(ServeCommand::Exec | ServeCommand::Discard) => multi = None,
                _ if multi.is_none() && sets_session(spec) => batch.write(&words),
                run if marks(run) => return None,
                Run::Serve(_) | Run::Store(_) => {}
            }
        }
        let (restoring, kept) = (batch.commands, multi.unwrap_or(answered));
        // WAIT on a new connection knows nothing of the earlier writes.
        if self.looks_back && kept > restoring {
            return None;
        }
        for words in &commands[kept..] {
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            if may_have_run && !table::resolve(&words).is_ok_and(can_run_twice) {
                return None;
            }
            batch.write(&words);
        }
        Some(Rest { batch, restoring, kept })
    }

    /// The words of each command.
    fn parse(&self) -> Option<Vec<Vec<Vec<u8>>>> {
        let (mut commands, mut bytes) = (Vec::new(), &self.bytes[..]);
        while !bytes.is_empty() {
            let Ok(Some((Value::Array(words), length))) = Value::parse(bytes) else { return None };
            let word = |it| if let Value::Bulk(word) = it { Some(word) } else { None };
            commands.push(words.into_iter().map(word).collect::<Option<_>>()?);
            bytes = &bytes[length..];
        }
        Some(commands)
    }
}

/// Whether a command only changes the session of its connection.
fn sets_session(spec: &CommandSpec) -> bool {
    use ServeCommand as On;
    Scope::of(spec) == Scope::Node
        && matches!(spec.run, Run::Serve(On::Client | On::Select | On::ReadOnly | On::ReadWrite))
}

fn can_run_twice(spec: &CommandSpec) -> bool {
    let reads = spec.access == Access::Read && !spec.may_replicate();
    (reads && !spec.flags.contains(Flags::BLOCKING))
        || sets_session(spec)
        || matches!(spec.run, Run::Serve(ServeCommand::Multi | ServeCommand::Exec))
}

/// Whether a command may leave something behind on its connection.
fn marks(run: Run) -> bool {
    use ServeCommand as On;
    let Run::Serve(command) = run else { return false };
    match command {
        On::Acl
        | On::BgRewriteAof
        | On::BgSave
        | On::LastSave
        | On::Class
        | On::Cluster
        | On::Config
        | On::Echo
        | On::Function
        | On::HotKeys
        | On::Info
        | On::Latency
        | On::Memory
        | On::Module
        | On::Mrc
        | On::Ping
        | On::Publish
        | On::Pubsub
        | On::Region
        | On::Role
        | On::Script
        | On::Slowlog
        | On::Spublish
        | On::Time
        | On::Wait
        | On::WaitAof
        | On::With => false,
        On::Asking
        | On::Auth
        | On::Client
        | On::Debug
        | On::Discard
        | On::Exec
        | On::Hello
        | On::Monitor
        | On::Multi
        | On::Psubscribe
        | On::Punsubscribe
        | On::Quit
        | On::ReadOnly
        | On::ReadWrite
        | On::ReplConf
        | On::ReplicaOf
        | On::Save
        | On::Sync
        | On::Reset
        | On::Select
        | On::Shutdown
        | On::Ssubscribe
        | On::Subscribe
        | On::Sunsubscribe
        | On::Unsubscribe
        | On::Unwatch
        | On::Watch => true,
    }
}

/// Whether a command may change data or the server. One with an unknown name is assumed to.
pub fn may_change(words: &Words) -> bool {
    use ServeCommand as On;
    let words: Vec<&[u8]> = words.iter().collect();
    match table::resolve(&words) {
        Ok(spec) => {
            let only_reports =
                matches!(spec.run, Run::Serve(On::Echo | On::Info | On::Ping | On::Time));
            // A lease makes other clients wait.
            spec.name == "lease.get" || (spec.access != Access::Read && !only_reports)
        }
        Err(_) => words.first().and_then(|name| table::lookup(name)).is_none(),
    }
}

/// A command and its arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Words {
    text: Vec<u8>,
    ends: Vec<usize>,
}

impl Words {
    pub fn push(&mut self, word: &[u8]) {
        self.text.extend_from_slice(word);
        self.ends.push(self.text.len());
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let begins = std::iter::once(0).chain(self.ends.iter().copied());
        begins.zip(&self.ends).map(|(begin, end)| &self.text[begin..*end])
    }
}

impl<'a> FromIterator<&'a [u8]> for Words {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(words: I) -> Self {
        let mut all = Self::default();
        words.into_iter().for_each(|word| all.push(word));
        all
    }
}

/// An array of strings, numbers and booleans. Numbers keep the spelling they were sent in.
impl<'de> Deserialize<'de> for Words {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Each;
        impl<'de> Visitor<'de> for Each {
            type Value = Words;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a command: an array of strings and numbers")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Words, A::Error> {
                let mut words = Words::default();
                while let Some(word) = array.next_element::<&RawValue>()? {
                    if words.ends.len() == LEGACY_ARGS_MAX {
                        return Err(A::Error::custom(format!(
                            "more than {LEGACY_ARGS_MAX} arguments"
                        )));
                    }
                    match word.get().as_bytes() {
                        [b'"', ..] => {
                            let text: String =
                                serde_json::from_str(word.get()).map_err(A::Error::custom)?;
                            words.push(text.as_bytes());
                        }
                        [b'{' | b'[', ..] | b"null" => {
                            let text = "an argument must be a string, a number or a boolean";
                            return Err(A::Error::custom(text));
                        }
                        other => words.push(other),
                    }
                }
                Ok(words)
            }
        }
        deserializer.deserialize_seq(Each)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read_from_json() {
        let read = |text: &str| -> Result<Vec<String>, String> {
            let words: Words = serde_json::from_str(text).map_err(|error| error.to_string())?;
            Ok(words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect())
        };
        for (text, expected) in [
            ("[]", &[][..]),
            (
                r#"["SET","k",1.50,-7,1e+22,true,""]"#,
                &["SET", "k", "1.50", "-7", "1e+22", "true", ""],
            ),
            (r#" [ "\u00e9\n" , 12345678901234567890123 ] "#, &["é\n", "12345678901234567890123"]),
        ] {
            let expected: Vec<String> = expected.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(read(text), Ok(expected), "{text}");
        }
        for text in [
            r#"["GET",null]"#,
            r#"["GET",["k"]]"#,
            r#"["GET",{}]"#,
            r#"{"GET":"k"}"#,
            "1",
            r#"["\ud800"]"#,
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_changes_a_connection_is_known() {
        for (connection, marks) in [
            ("GET k", false),
            ("BLPOP k 0", false),
            ("WITH ASYNC GET k", false),
            ("SELECT 1", true),
            ("CLIENT SETNAME x", true),
            ("MULTI", true),
            ("EXEC", false),
            ("RESET", true),
            ("NOSUCH x", true),
        ] {
            let words: Vec<&[u8]> = connection.split(' ').map(str::as_bytes).collect();
            assert_eq!(Batch::of(&words).leaves_no_trace(), !marks, "{connection}");
        }
    }

    #[test]
    fn the_rest_of_a_batch_restores_its_session_and_repeats_no_write() {
        let batch_of = |commands: &str| {
            let mut batch = Batch::default();
            for command in commands.split(',') {
                batch.push(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            }
            batch
        };
        for (commands, answered, may_have_run, expected) in [
            ("INCR a,INCR b", 1, false, Some(("INCR b", 0, 1))),
            ("INCR a,INCR b", 1, true, None),
            ("INCR a,MULTI,GET b,EXEC", 1, true, Some(("MULTI,GET b,EXEC", 0, 1))),
            (
                "SELECT 1,INCR a,MULTI,INCR b,EXEC",
                4,
                false,
                Some(("SELECT 1,MULTI,INCR b,EXEC", 1, 2)),
            ),
            ("MULTI,INCR b,EXEC", 2, true, None),
            ("WATCH a,MULTI,INCR b,EXEC", 1, false, None),
            ("QUIT,INCR a", 1, false, None),
            ("INCR a,WAIT 1 0", 1, false, None),
        ] {
            let rest = batch_of(commands).rest(answered, may_have_run);
            let rest = rest.map(|it| (it.batch.bytes, it.restoring, it.kept));
            let expected =
                expected.map(|(left, restoring, kept)| (batch_of(left).bytes, restoring, kept));
            assert_eq!(rest, expected, "{commands} after {answered}");
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_goes_through_json(words: Vec<String>) {
            let text = serde_json::to_string(&words).unwrap();
            let read: Words = serde_json::from_str(&text).unwrap();
            proptest::prop_assert!(read.iter().eq(words.iter().map(String::as_bytes)));
        }

        #[test]
        fn any_bytes_are_a_command_or_an_error(text: Vec<u8>) {
            if let Ok(words) = serde_json::from_slice::<Words>(&text) {
                let _ = Batch::default().push_asked(&words);
            }
        }
    }
}
