//! This model gives the replies of a single-threaded server that runs the simulation's requests one after another.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use ringlane_resp::Value;

pub type Word = Rc<str>;
/// A command's name in capitals, and its arguments.
pub type Words = Vec<Word>;

/// How many connections listen to each channel.
pub const SUBSCRIBERS: usize = 2;

/// A command or a script.
#[derive(Clone, Debug)]
pub enum Call {
    Command(Words),
    /// Calls these commands and returns their replies. Only the first `declared` keys are in KEYS.
    /// If it `spins`, it runs for long enough to be paused before its first call.
    Script {
        commands: Vec<Words>,
        declared: usize,
        spins: bool,
    },
}

#[derive(Clone, Debug)]
pub enum Request {
    Single(Call),
    Transaction(Vec<Call>),
}

impl Call {
    pub fn commands(&self) -> &[Words] {
        match self {
            Self::Command(words) => std::slice::from_ref(words),
            Self::Script { commands, .. } => commands,
        }
    }
}

impl Request {
    pub fn calls(&self) -> &[Call] {
        match self {
            Self::Single(call) => std::slice::from_ref(call),
            Self::Transaction(calls) => calls,
        }
    }

    /// The payloads that it publishes.
    pub fn published(&self) -> impl Iterator<Item = &Word> {
        self.calls()
            .iter()
            .flat_map(Call::commands)
            .filter(|words| &*words[0] == "PUBLISH")
            .map(|words| &words[2])
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |words: &Words| {
            words
                .iter()
                .map(|word| format!("{:.12}", word.escape_debug().to_string()))
                .collect::<Vec<_>>()
                .join(" ")
        };
        let text = |call: &Call| match call {
            Call::Command(words) => line(words),
            Call::Script { commands, declared, .. } => {
                let commands: Vec<String> = commands.iter().map(line).collect();
                let keys = if *declared == usize::MAX { "all keys" } else { "not all keys" };
                format!("EVAL declaring {keys} ({})", commands.join("; "))
            }
        };
        match self {
            Self::Single(call) => formatter.write_str(&text(call)),
            Self::Transaction(calls) => {
                write!(
                    formatter,
                    "MULTI ({})",
                    calls.iter().map(text).collect::<Vec<_>>().join("; ")
                )
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stored {
    Text(Word),
    List(Vec<Word>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Model {
    data: BTreeMap<Word, Stored>,
    /// The keys that each connection watches.
    watched: BTreeSet<(usize, Word)>,
    /// The connections whose next transaction is aborted, because a key that they watch has changed.
    touched: BTreeSet<usize>,
    /// The existing lists, in the order of the requests that created them.
    filled: Vec<Word>,
}

fn bulk(word: &str) -> Value {
    Value::Bulk(word.as_bytes().to_vec())
}

fn count(number: usize) -> Value {
    Value::Integer(number as i64)
}

pub fn status(text: &str) -> Value {
    Value::Simple(text.as_bytes().to_vec())
}

impl Model {
    /// Runs a request of a connection. A blocking command with nothing to take answers null.
    pub fn run(&mut self, connection: usize, request: &Request) -> Value {
        let reply = self.request(connection, request);
        self.filled.retain(|key| self.data.contains_key(key));
        for (key, value) in &self.data {
            if matches!(value, Stored::List(_)) && !self.filled.contains(key) {
                self.filled.push(key.clone());
            }
        }
        reply
    }

    /// Returns what a BLPOP does now if it has been blocked: it pops from the list that was filled first.
    pub fn as_woken(&self, request: &Request) -> Option<Request> {
        let Request::Single(Call::Command(words)) = request else { return None };
        let key = self.filled.iter().find(|key| &*words[0] == "BLPOP" && words.contains(key))?;
        Some(Request::Single(Call::Command(vec![words[0].clone(), key.clone(), "0".into()])))
    }

    fn request(&mut self, connection: usize, request: &Request) -> Value {
        match request {
            Request::Single(call) => self.call(connection, call),
            Request::Transaction(calls) => {
                self.watched.retain(|(watcher, _)| *watcher != connection);
                if self.touched.remove(&connection) {
                    return Value::Null;
                }
                Value::Array(calls.iter().map(|call| self.call(connection, call)).collect())
            }
        }
    }

    /// Forgets all WATCH state at the end of a round, since no transaction will use it.
    pub fn end_round(&mut self) {
        self.watched.clear();
        self.touched.clear();
    }

    fn call(&mut self, connection: usize, call: &Call) -> Value {
        match call {
            Call::Command(words) => self.command(connection, words),
            Call::Script { commands, .. } => {
                Value::Array(commands.iter().map(|words| self.command(connection, words)).collect())
            }
        }
    }

    fn command(&mut self, connection: usize, words: &[Word]) -> Value {
        let arguments = &words[1..];
        match (&*words[0], arguments) {
            ("ECHO", [text]) => bulk(text),
            ("PUBLISH", _) => count(SUBSCRIBERS),
            ("WATCH", keys) => {
                self.watched.extend(keys.iter().map(|key| (connection, key.clone())));
                status("OK")
            }
            ("DBSIZE", []) => count(self.data.len()),
            ("FLUSHDB", []) => {
                for key in self.data.keys().cloned().collect::<Vec<_>>() {
                    self.write(&key, None);
                }
                status("OK")
            }
            ("EXISTS", keys) => {
                count(keys.iter().filter(|key| self.data.contains_key(*key)).count())
            }
            ("DEL", keys) => count(keys.iter().filter(|key| self.write(key, None)).count()),
            ("INVALIDATE", [_, key]) => count(usize::from(self.write(key, None))),
            ("COPY", [from, to, _]) => {
                let value = self.data.get(from).cloned();
                count(usize::from(value.is_some() && self.write(to, value)))
            }
            ("SORT", [key, ..]) => {
                Value::Array(self.list(key).iter().map(|it| self.get(it)).collect())
            }
            ("GET" | "MGET" | "SET" | "MSET" | "MSETNX" | "GETSET" | "APPEND", _) => {
                self.string_command(&words[0], arguments)
            }
            (name, _) => self.list_command(name, arguments),
        }
    }

    fn string_command(&mut self, name: &str, arguments: &[Word]) -> Value {
        match (name, arguments) {
            ("GET", [key]) => self.get(key),
            ("MGET", keys) => Value::Array(keys.iter().map(|key| self.get(key)).collect()),
            ("SET" | "MSET", pairs) => {
                self.set(pairs);
                status("OK")
            }
            ("MSETNX", pairs) => {
                let are_new = !pairs.iter().step_by(2).any(|key| self.data.contains_key(key));
                if are_new {
                    self.set(pairs);
                }
                count(usize::from(are_new))
            }
            ("GETSET", [key, _]) => {
                let before = self.get(key);
                self.set(arguments);
                before
            }
            ("APPEND", [key, more]) => {
                let text: Word = [self.text(key).unwrap_or_default(), more].concat().into();
                self.set(&[key.clone(), text.clone()]);
                count(text.len())
            }
            _ => unreachable!("the workload has no {name} {arguments:?}"),
        }
    }

    fn list_command(&mut self, name: &str, arguments: &[Word]) -> Value {
        match (name, arguments) {
            ("LRANGE", [key, ..]) => {
                Value::Array(self.list(key).iter().map(|it| bulk(it)).collect())
            }
            ("RPUSH", [key, elements @ ..]) => count(self.push(key, elements)),
            ("LPOP", [key]) => self.pop(key).map_or(Value::Null, |element| bulk(&element)),
            ("BLPOP", [keys @ .., _]) => {
                let popped = keys.iter().find_map(|key| Some([key.clone(), self.pop(key)?]));
                popped.map_or(Value::Null, |pair| Value::Array(pair.map(|it| bulk(&it)).into()))
            }
            ("LMOVE" | "BLMOVE", [from, to, ..]) => self.pop(from).map_or(Value::Null, |element| {
                self.push(to, std::slice::from_ref(&element));
                bulk(&element)
            }),
            _ => unreachable!("the workload has no {name} {arguments:?}"),
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        match self.data.get(key)? {
            Stored::Text(text) => Some(text),
            Stored::List(_) => unreachable!("each key has one type"),
        }
    }

    fn get(&self, key: &str) -> Value {
        self.text(key).map_or(Value::Null, bulk)
    }

    fn set(&mut self, pairs: &[Word]) {
        for pair in pairs.chunks(2) {
            self.write(&pair[0], Some(Stored::Text(pair[1].clone())));
        }
    }

    fn list(&self, key: &str) -> &[Word] {
        match self.data.get(key) {
            Some(Stored::List(list)) => list,
            Some(Stored::Text(_)) => unreachable!("each key has one type"),
            None => &[],
        }
    }

    fn push(&mut self, key: &Word, elements: &[Word]) -> usize {
        let list = [self.list(key), elements].concat();
        let length = list.len();
        self.write(key, Some(Stored::List(list)));
        length
    }

    fn pop(&mut self, key: &Word) -> Option<Word> {
        let (first, rest) = self.list(key).split_first()?;
        let (first, rest) =
            (first.clone(), (!rest.is_empty()).then(|| Stored::List(rest.to_vec())));
        self.write(key, rest);
        Some(first)
    }

    /// Stores or deletes a key. False if there was nothing to delete.
    fn write(&mut self, key: &Word, value: Option<Stored>) -> bool {
        match value {
            Some(value) => drop(self.data.insert(key.clone(), value)),
            None if self.data.remove(key).is_some() => {}
            None => return false,
        }
        let watchers = self.watched.iter().filter(|(_, watched)| watched == key);
        self.touched.extend(watchers.map(|(connection, _)| *connection));
        true
    }
}

/// The positions of the keys that a command names.
pub fn key_positions(words: &[Word]) -> Vec<usize> {
    match &*words[0] {
        "ECHO" | "PUBLISH" | "DBSIZE" | "FLUSHDB" => Vec::new(),
        "MGET" | "DEL" | "EXISTS" | "WATCH" => (1..words.len()).collect(),
        "MSET" | "MSETNX" => (1..words.len()).step_by(2).collect(),
        "BLPOP" => (1..words.len() - 1).collect(),
        "INVALIDATE" => vec![2],
        "COPY" | "LMOVE" | "BLMOVE" => vec![1, 2],
        _ => vec![1],
    }
}
