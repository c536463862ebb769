//! This module pipelines commands to the server that is imported into, and checks every reply.

use std::collections::VecDeque;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use ringlane_client::{Connection, Error, bytes, elements};
use ringlane_command::propagated::{self, Step};
use ringlane_command::{renames, table};
use ringlane_resp::{Value, write_command};
use ringlane_serve::Lanes;
use tracing::warn;

use super::commands::Group;
use super::failure::Failure;
use super::overflow::Overflow;
use super::stall::{LocalSocket, OnStall};
use super::unsupported::{Skipped, Treatment, Unsupported};
use super::witnesses::Witnesses;

/// Commands are sent once they take this many bytes.
const BATCH_BYTES: usize = 64 << 10;
/// The limit on the bytes of unanswered commands, apart from the batch that is being sent.
const UNANSWERED_BYTES_MAX: usize = 512 << 10;
/// A larger transaction might exceed the target's limits, so its commands are sent singly.
const TRANSACTION_BYTES_MAX: u64 = 8 << 20;
/// How much of a word an error message shows.
const SHOWN_BYTES_MAX: usize = 100;
/// The codes of errors that end by themselves, such as those of a cluster during a failover.
const PASSING_ERRORS: [&str; 6] =
    ["UNKNOWN", "TRYAGAIN", "CLUSTERDOWN", "NOREPLICAS", "LOADING", "BUSY"];

/// Encoded commands. They are kept until they are answered, so that a refused one can be named.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    starts: Vec<usize>,
}

pub struct Target {
    connection: Connection,
    unsent: Batch,
    unanswered: VecDeque<Batch>,
    database: i64,
    /// The highest database that is known to exist.
    database_max: i64,
    /// Whether a transaction may have keys of several slots.
    takes_transactions: bool,
    /// A transaction stays in one batch.
    is_in_transaction: bool,
    /// The number of keys that already existed, if that is not a failure.
    kept: Option<u64>,
    unsupported: Unsupported,
    /// While it is set, the commands that get OOM are collected in `unsent`.
    overflow: Option<Overflow>,
    witnesses: Option<Witnesses>,
}

impl Target {
    pub fn new(connection: Connection) -> Self {
        Self {
            connection,
            unsent: Batch::default(),
            unanswered: VecDeque::new(),
            database: 0,
            database_max: 0,
            takes_transactions: true,
            is_in_transaction: false,
            kept: None,
            unsupported: Unsupported::new(Unsupported::FLAG_ADVICE),
            overflow: None,
            witnesses: None,
        }
    }

    /// Becomes an importer at a server that is in import mode.
    pub fn importing(connection: Connection) -> Result<Self, String> {
        let mut target = Self::new(connection);
        target.call(&[b"CLIENT", b"IMPORT-SOURCE", b"ON"])?;
        // These keys are in different slots, and do not have to exist.
        target.takes_transactions =
            target.try_call(&[b"SDIFF", b"ringlane:import:1", b"ringlane:import:2"])?.is_ok();
        Ok(target)
    }

    /// Connects as an importer to the lanes of this process, and logs long waits for them.
    pub fn local(lanes: &Lanes) -> Result<Self, Failure> {
        let log = |reason: Option<&str>| {
            if let Some(reason) = reason {
                warn!("{reason}");
            }
        };
        Self::local_reporting(lanes, Arc::new(log))
    }

    pub fn local_reporting(lanes: &Lanes, on_stall: OnStall) -> Result<Self, Failure> {
        let connect = || {
            let (ours, theirs) = UnixStream::pair()?;
            let ours = LocalSocket::new(ours, on_stall)?;
            theirs.set_nonblocking(true)?;
            lanes
                .serve_import(theirs.into())
                .map_err(|_| io::Error::other("the server takes no more clients"))?;
            Ok(ours)
        };
        let mut target = Self::new(Connection::new(Box::new(connect().map_err(broken)?)));
        target.takes_transactions = is_enabled("multi") && is_enabled("exec");
        target.unsupported = Unsupported::new(Unsupported::SETTING_ADVICE);
        Ok(target)
    }

    /// Skips and counts the keys of types that Ringlane lacks, and the commands for them, whenever `is_on` says so.
    pub fn skip_unsupported(&mut self, is_on: impl Fn() -> bool + Send + 'static) {
        self.unsupported.skip_if(is_on);
    }

    pub fn skipped(&self) -> Skipped {
        self.unsupported.skipped()
    }

    pub fn unsupported(&mut self) -> &mut Unsupported {
        &mut self.unsupported
    }

    /// From now on, `BUSYKEY` replies are only counted.
    pub fn keep_existing(&mut self) {
        self.kept = Some(0);
    }

    /// From now on, commands that get OOM are sent again. Their order within a database must not matter.
    pub fn retry_when_full(&mut self, overflow: Overflow) {
        self.overflow = Some(overflow);
    }

    /// From now on, some of the keys that are written are remembered for `missing_witness`.
    pub fn keep_witnesses(&mut self) {
        self.witnesses = Some(Witnesses::default());
    }

    /// Names a key that was written and has vanished. Under `import-mode`, this connection sees expired keys too.
    pub fn missing_witness(&mut self) -> Result<Option<String>, Failure> {
        for (database, key) in self.witnesses.take().into_iter().flat_map(Witnesses::into_keys) {
            self.select(database)?;
            if self.call(&[b"EXISTS", &key])? == Value::Integer(0) {
                return Ok(Some(format!("'{}' in database {database}", shown(&key))));
            }
        }
        Ok(None)
    }

    pub fn has_lost_all_witnesses(&self) -> bool {
        self.witnesses.as_ref().is_some_and(Witnesses::are_all_lost)
    }

    pub fn kept(&self) -> u64 {
        self.kept.unwrap_or(0)
    }

    /// Queues a command. A failure may concern an earlier one.
    pub fn send(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        let start = self.unsent.bytes.len();
        encode(&mut self.unsent.bytes, words).map_err(|reason| refusal(words, &reason))?;
        self.unsent.starts.push(start);
        if let Some(overflow) = &mut self.overflow {
            overflow.prepare_for(self.unsent.bytes.len() - start);
        }
        if let Some(witnesses) = &mut self.witnesses {
            witnesses.note(self.database, words);
        }
        if self.unsent.bytes.len() >= BATCH_BYTES && !self.is_in_transaction {
            self.exchange(UNANSWERED_BYTES_MAX)?;
        }
        Ok(())
    }

    /// Queues a command of a log or a replication stream.
    pub fn replay(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        if let [name, database] = words
            && name.eq_ignore_ascii_case(b"SELECT")
            && let Some(database) = str::from_utf8(database).ok().and_then(|it| it.parse().ok())
        {
            return self.select(database);
        }
        match propagated::translate(words) {
            Step::Send(words) => self.send_supported(&words),
            Step::Skip => Ok(()),
            Step::RemoveSlots(slots) => self.remove_everywhere(&|key| slots.has_key(key)),
        }
    }

    fn send_supported(&mut self, words: &[&[u8]]) -> Result<(), Failure> {
        match self.unsupported.treat(words) {
            Treatment::Run => self.send(words),
            Treatment::Skip => Ok(()),
            Treatment::Replace(words) => self.send(&words),
            Treatment::RemoveFirst { key, database } => {
                let selected = self.database;
                self.select(database.unwrap_or(selected))?;
                self.send(&[b"UNLINK", key])?;
                self.select(selected)?;
                self.send(words)
            }
            Treatment::Refuse => {
                self.settle()?;
                Err(Failure::Permanent(format!(
                    "`{}` is for a type that Ringlane lacks; {}",
                    named(words),
                    self.unsupported.advice()
                )))
            }
        }
    }

    /// Queues the commands of a group, as a transaction if the target allows that.
    pub fn replay_group(&mut self, group: &Group) -> Result<(), Failure> {
        // Readers must not miss a key that is removed before it is overwritten.
        let may_split =
            self.unsupported.has_skipped() && (group.has(b"RENAME") || group.has(b"COPY"));
        // Removing the keys of slots needs replies, which a transaction would hold back.
        let removes_slots = || group.has(b"TRIMSLOTS") || group.has(b"CLUSTER");
        if self.takes_transactions
            && (group.commands().len() > 1 || may_split)
            && group.encoded_bytes() <= TRANSACTION_BYTES_MAX
            && !removes_slots()
        {
            self.is_in_transaction = true;
            self.send(&[b"MULTI"])?;
        }
        group.commands().try_for_each(|words| self.replay(&words))?;
        if std::mem::take(&mut self.is_in_transaction) {
            self.send(&[b"EXEC"])?;
        }
        Ok(())
    }

    pub fn select(&mut self, database: i64) -> Result<(), Failure> {
        if database == self.database {
            return Ok(());
        }
        if self.overflow.is_some() {
            self.settle()?;
        }
        self.send(&[b"SELECT", database.to_string().as_bytes()])?;
        self.database = database;
        // If the database did not exist, the commands after this one would change another.
        if database > self.database_max && !self.is_in_transaction {
            self.settle()?;
            self.database_max = database;
        }
        Ok(())
    }

    /// Waits until every queued command has run.
    pub fn settle(&mut self) -> Result<(), Failure> {
        self.exchange(0)
    }

    /// Keeps the target from closing an idle connection, and notices if it has gone.
    pub fn keep_alive(&mut self) -> Result<(), Failure> {
        self.settle()?;
        self.ask(&[b"PING"]).map(drop)
    }

    /// Prepares for a new copy after `Failure::Unconfirmed`. It fails in that way again until all shards are served.
    pub fn recover(&mut self) -> Result<(), Failure> {
        // The command that failed may have been a SELECT.
        self.call(&[b"SELECT", b"0"])?;
        self.database = 0;
        self.try_call(&[b"DBSIZE"]).map(drop)
    }

    /// Removes all keys, even if FLUSHALL is disabled.
    pub fn remove_all(&mut self) -> Result<(), Failure> {
        self.witnesses.iter_mut().for_each(Witnesses::clear);
        if self.try_call(&[b"FLUSHALL", b"ASYNC"])?.is_err() {
            self.remove_everywhere(&|_| true)?;
        }
        Ok(())
    }

    /// Removes all functions, unless FUNCTION is disabled.
    pub fn remove_functions(&mut self) -> Result<(), Failure> {
        let words: &[&[u8]] = &[b"FUNCTION", b"FLUSH"];
        match self.try_call(words)? {
            Err(reason) if !reason.starts_with("ERR unknown command") => {
                Err(refusal(words, &reason))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Removes the chosen keys from all databases.
    pub fn remove_everywhere(&mut self, is_chosen: &dyn Fn(&[u8]) -> bool) -> Result<(), Failure> {
        let selected = self.database;
        self.select(0)?;
        loop {
            self.remove(is_chosen)?;
            if self.try_call(&[b"SELECT", (self.database + 1).to_string().as_bytes()])?.is_err() {
                return self.select(selected);
            }
            self.database += 1;
        }
    }

    /// The name of a class of the target that writes to an origin, where SET and UNLINK would change the origin too.
    pub fn writing_class(&mut self) -> Result<Option<String>, Failure> {
        let classes = self.try_call(&[b"CLASS", b"LIST"])?.ok().and_then(|it| elements(it).ok());
        Ok(classes.into_iter().flatten().find_map(|class| {
            let words: Vec<Vec<u8>> = elements(class).ok()?.into_iter().flat_map(bytes).collect();
            let field =
                |name: &[u8]| Some(&words.as_chunks::<2>().0.iter().find(|it| it[0] == name)?[1]);
            field(b"write").and(field(b"name")).map(|name| shown(name))
        }))
    }

    /// Removes the chosen keys from the selected database.
    pub fn remove(&mut self, is_chosen: &dyn Fn(&[u8]) -> bool) -> Result<(), Failure> {
        let command: &[&[u8]] =
            if self.writing_class()?.is_some() { &[b"INVALIDATE", b"KEYS"] } else { &[b"UNLINK"] };
        let mut cursor = b"0".to_vec();
        loop {
            let reply =
                elements(self.call(&[b"SCAN", &cursor, b"COUNT", b"1000"])?).map_err(broken)?;
            let [next, keys] =
                <[Value; 2]>::try_from(reply).map_err(|_| broken(Error::Unexpected))?;
            for key in elements(keys).map_err(broken)? {
                let key = bytes(key).map_err(broken)?;
                if is_chosen(&key) {
                    self.send(&[command, &[&key]].concat())?;
                }
            }
            cursor = bytes(next).map_err(broken)?;
            if cursor == b"0" {
                return Ok(());
            }
        }
    }

    fn call(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        self.try_call(words)?.map_err(|reason| refusal(words, &reason))
    }

    /// Runs a command after all queued ones. The inner error is the reason why it was refused for good.
    fn try_call(&mut self, words: &[&[u8]]) -> Result<Result<Value, String>, Failure> {
        self.settle()?;
        match self.ask(words)? {
            Err(reason) if is_passing(&reason) => Err(refusal(words, &reason)),
            reply => Ok(reply),
        }
    }

    /// Runs a command while no other is unanswered.
    fn ask(&mut self, words: &[&[u8]]) -> Result<Result<Value, String>, Failure> {
        let mut request = Vec::new();
        if let Err(reason) = encode(&mut request, words) {
            return Ok(Err(reason));
        }
        self.connection.send(&request).map_err(broken)?;
        let reply = self.connection.read().map_err(broken)?;
        Ok(reason_of(&reply).map_or(Ok(reply), Err))
    }

    /// Sends what is queued, and reads replies until at most `bytes_max` bytes of commands are unanswered.
    fn exchange(&mut self, bytes_max: usize) -> Result<(), Failure> {
        self.exchange_once(bytes_max)?;
        let mut refused = usize::MAX;
        while let count @ 1.. = self.unsent.starts.len() {
            let has_progressed = count < std::mem::replace(&mut refused, count);
            // Without it, the next OOM is a failure.
            self.overflow.take_if(|overflow| !overflow.wait_for_room(has_progressed));
            self.exchange_once(0)?;
        }
        Ok(())
    }

    /// After a refusal it reads all replies, so that no command is still running when the import ends.
    fn exchange_once(&mut self, mut bytes_max: usize) -> Result<(), Failure> {
        if !self.unsent.starts.is_empty() {
            self.connection.send(&self.unsent.bytes).map_err(broken)?;
            self.unanswered.push_back(std::mem::take(&mut self.unsent));
        }
        let mut result = Ok(());
        while self.unanswered.iter().map(|batch| batch.bytes.len()).sum::<usize>() > bytes_max
            && let Some(batch) = self.unanswered.pop_front()
        {
            for index in 0..batch.starts.len() {
                match self.check_reply(&batch, index) {
                    Err(refusal @ (Failure::Permanent(_) | Failure::Unconfirmed(_))) => {
                        (result, bytes_max) = (result.and(Err(refusal)), 0);
                    }
                    checked => checked.or_else(|failure| result.clone().and(Err(failure)))?,
                }
            }
        }
        result
    }

    fn check_reply(&mut self, batch: &Batch, index: usize) -> Result<(), Failure> {
        let raw = self.connection.read_raw().map_err(broken)?;
        if !matches!(raw.first(), Some(b'-' | b'*')) {
            return Ok(());
        }
        if self.overflow.is_some() && raw.starts_with(b"-OOM") {
            let end = batch.starts.get(index + 1).copied().unwrap_or(batch.bytes.len());
            self.unsent.starts.push(self.unsent.bytes.len());
            self.unsent.bytes.extend_from_slice(&batch.bytes[batch.starts[index]..end]);
            return Ok(());
        }
        if let Some(kept) = &mut self.kept
            && raw.starts_with(b"-BUSYKEY")
        {
            *kept += 1;
            return Ok(());
        }
        let Ok(Some((reply, _))) = Value::parse(raw) else { return Err(broken(Error::Malformed)) };
        let check = |index: usize, reply: &Value| {
            let Some(reason) = reason_of(reply) else { return Ok(()) };
            let words = batch.words(index);
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            if words.first().is_some_and(|name| self.unsupported.excuses(own_name(name), &reason)) {
                return Ok(());
            }
            Err(refusal(&words, &reason))
        };
        if let Value::Array(replies) = &reply {
            // The reply to EXEC holds those of the commands before it.
            let first = index.saturating_sub(replies.len());
            (first..=index).zip(replies).try_for_each(|(index, reply)| check(index, reply))
        } else {
            check(index, &reply)
        }
    }
}

impl Batch {
    fn words(&self, index: usize) -> Vec<Vec<u8>> {
        let command = Value::parse(&self.bytes[self.starts[index]..]).ok().flatten();
        let words = command.and_then(|(command, _)| elements(command).ok()).unwrap_or_default();
        words.into_iter().flat_map(bytes).collect()
    }
}

/// Undoes `rename-command`.
fn own_name(name: &[u8]) -> &[u8] {
    table::lookup(name).map_or(name, |spec| spec.name.as_bytes())
}

fn is_passing(reason: &str) -> bool {
    reason.split(' ').next().is_some_and(|code| PASSING_ERRORS.contains(&code))
}

fn is_enabled(name: &'static str) -> bool {
    renames::current_name(name).is_some()
}

/// Encodes a command under the name that `rename-command` has given it in this process.
fn encode(out: &mut Vec<u8>, words: &[&[u8]]) -> Result<(), String> {
    if renames::are_installed()
        && let Ok(spec) = table::resolve_own(words)
    {
        let name = renames::current_name(renames::own_name(spec))
            .ok_or("ERR unknown command: rename-command has disabled it")?;
        write_command(out, &[&[name.as_bytes()], &words[1..]].concat());
    } else {
        write_command(out, words);
    }
    Ok(())
}

fn reason_of(reply: &Value) -> Option<String> {
    let Value::Error(text) = reply else { return None };
    let text = String::from_utf8_lossy(text);
    // The arguments may hold values, which do not belong in a log.
    text.split(", with args").next().map(|text| text.trim_end_matches('.').to_owned())
}

/// Shortens and escapes a word for a message.
pub fn shown(word: &[u8]) -> String {
    word[..word.len().min(SHOWN_BYTES_MAX)].escape_ascii().to_string()
}

/// Names a command by its first two words.
fn named(words: &[&[u8]]) -> String {
    let mut named: Vec<String> = words.iter().take(2).map(|word| shown(word)).collect();
    // The new name of a renamed command is a secret.
    if let Some(spec) = words.first().and_then(|name| table::lookup(name)) {
        named[0] = spec.name.to_ascii_uppercase();
    }
    named.join(" ")
}

fn refusal(words: &[&[u8]], reason: &str) -> Failure {
    let hint = match reason.split(' ').next() {
        Some("OOM") => " (raise the target's maxmemory)",
        Some("CROSSSLOT") => " (this command needs a standalone server or the layout `single`)",
        Some("MOVED") => " (give --to the main port of a Ringlane node)",
        Some(_) | None => "",
    };
    let text = format!("the target refused `{}`: {reason}{hint}", named(words));
    if is_passing(reason) { Failure::Unconfirmed(text) } else { Failure::Permanent(text) }
}

#[allow(clippy::needless_pass_by_value, reason = "it is given to `map_err`")]
fn broken(error: Error) -> Failure {
    Failure::Target(format!("the connection to the target failed: {error}"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::Shutdown;

    use super::*;

    /// Returns a target that sends exactly these replies.
    fn replying(replies: &[u8]) -> Target {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        theirs.write_all(replies).unwrap();
        theirs.shutdown(Shutdown::Write).unwrap();
        std::thread::spawn(move || io::copy(&mut theirs, &mut io::sink()));
        Target::new(Connection::new(Box::new(ours)))
    }

    fn transaction(value: &[u8]) -> Group {
        let (mut input, mut group) = (Vec::new(), Group::default());
        for words in [&[&b"MULTI"[..]][..], &[b"SET", b"a", value], &[b"INCR", b"b"], &[b"EXEC"]] {
            write_command(&mut input, words);
        }
        group.read(&mut &input[..]).unwrap();
        group
    }

    #[test]
    fn a_refused_command_is_named_in_a_transaction_and_in_one_that_is_too_large() {
        for (bytes, replies) in [
            (BATCH_BYTES, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n-ERR no\r\n"),
            (TRANSACTION_BYTES_MAX as usize, "+OK\r\n-ERR no\r\n"),
        ] {
            let mut target = replying(replies.as_bytes());
            target.replay_group(&transaction(&vec![0; bytes])).unwrap();
            assert_eq!(
                target.settle().unwrap_err().to_string(),
                "the target refused `INCR b`: ERR no"
            );
        }
    }

    #[test]
    fn unanswered_commands_are_limited() {
        let (mut target, value) = (replying(b""), vec![0; BATCH_BYTES]);
        let sent = (0..100).take_while(|_| target.send(&[b"SET", b"a", &value]).is_ok()).count();
        assert_eq!(sent, UNANSWERED_BYTES_MAX / BATCH_BYTES - 1);
    }
}
