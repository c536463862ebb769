//! A simulated client writes its requests in fragments, reads the replies, and records both.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;

use ringlane_resp::{Value, write_command};

use super::history::{Event, show};
use super::model::{Call, Request, Word, Words, key_positions, status};

/// The kind of reply that the client expects next.
enum Awaited {
    /// The status reply to MULTI or to a queued command.
    Status(&'static str),
    Request,
}

pub struct Client {
    /// The server's number for the connection.
    pub id: u64,
    /// The client writes its whole pipeline before it reads anything, like most client libraries.
    pub writes_first: bool,
    stream: UnixStream,
    unwritten: VecDeque<u8>,
    /// Requests that have not been fully written, each with the stream offset at which it ends.
    unsent: VecDeque<(usize, Request)>,
    bytes_written: usize,
    unparsed: Vec<u8>,
    awaited: VecDeque<Awaited>,
    /// The requests that have been sent, of which the first `answered` have their replies.
    events: Vec<Event>,
    answered: usize,
    /// The payloads of the messages that it has received as a subscriber.
    pub messages: Vec<Word>,
    /// The invalidations received, each with the number of events answered before it. `None` invalidates all keys.
    pub invalidations: Vec<(usize, Option<Words>)>,
}

impl Client {
    pub fn new(id: u64, stream: UnixStream) -> Self {
        Self {
            id,
            writes_first: false,
            stream,
            unwritten: VecDeque::new(),
            unsent: VecDeque::new(),
            bytes_written: 0,
            unparsed: Vec::new(),
            awaited: VecDeque::new(),
            events: Vec::new(),
            answered: 0,
            messages: Vec::new(),
            invalidations: Vec::new(),
        }
    }

    pub fn queue(&mut self, request: Request) {
        match &request {
            Request::Single(call) => self.encode(&words_of(call), Awaited::Request),
            Request::Transaction(calls) => {
                self.encode(&["MULTI".into()], Awaited::Status("OK"));
                for call in calls {
                    self.encode(&words_of(call), Awaited::Status("QUEUED"));
                }
                self.encode(&["EXEC".into()], Awaited::Request);
            }
        }
        self.unsent.push_back((self.bytes_written + self.unwritten.len(), request));
    }

    fn encode(&mut self, words: &[Word], awaited: Awaited) {
        let mut bytes = Vec::new();
        write_command(&mut bytes, &words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        self.unwritten.extend(bytes);
        self.awaited.push_back(awaited);
    }

    pub fn is_done(&self) -> bool {
        self.awaited.is_empty()
    }

    /// The request whose reply is next, if it has been sent.
    pub fn next_unanswered(&self) -> Option<&Request> {
        self.next_event().map(|event| &event.request)
    }

    pub fn next_event(&self) -> Option<&Event> {
        self.events.get(self.answered)
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        self.answered = 0;
        std::mem::take(&mut self.events)
    }

    /// Writes up to `bytes_max` bytes. Returns whether the socket took any.
    pub fn write(&mut self, bytes_max: usize, now: u64) -> Result<bool, String> {
        let bytes = self.unwritten.make_contiguous();
        if bytes.is_empty() {
            return Ok(false);
        }
        let written = match self.stream.write(&bytes[..bytes.len().min(bytes_max)]) {
            Ok(written) => written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(format!("client {} cannot write: {error}", self.id)),
        };
        self.unwritten.drain(..written);
        self.bytes_written += written;
        while let Some((_, request)) =
            self.unsent.pop_front_if(|(end, _)| *end <= self.bytes_written)
        {
            self.events.push(Event {
                connection: self.id as usize,
                request,
                sent_at: now,
                reply: None,
            });
        }
        Ok(true)
    }

    /// Reads what has arrived. Returns whether there was anything.
    pub fn read(&mut self, now: u64) -> Result<bool, String> {
        if self.writes_first && !self.unwritten.is_empty() {
            return Ok(false);
        }
        let before = self.unparsed.len();
        match self.stream.read_to_end(&mut self.unparsed) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            _ => return Err(format!("the server has closed client {}", self.id)),
        }
        let has_read = self.unparsed.len() > before;
        let malformed = |_| "the server has sent bytes that are no reply";
        while let Some((reply, length)) = Value::parse(&self.unparsed).map_err(malformed)? {
            self.unparsed.drain(..length);
            self.on_reply(without_null_arrays(reply), now)?;
        }
        Ok(has_read)
    }

    fn on_reply(&mut self, reply: Value, now: u64) -> Result<(), String> {
        if let Value::Array(parts) = &reply
            && let [Value::Bulk(kind), _, Value::Bulk(payload)] = &parts[..]
            && kind == b"message"
        {
            self.messages.push(String::from_utf8_lossy(payload).into());
            return Ok(());
        }
        if let Value::Push(parts) = &reply {
            let name = |key: &Value| Word::from(show(key));
            let keys = if let Value::Array(keys) = &parts[1] { Some(keys) } else { None };
            self.invalidations.push((self.answered, keys.map(|it| it.iter().map(name).collect())));
            return Ok(());
        }
        match (self.awaited.pop_front(), self.events.get_mut(self.answered)) {
            (Some(Awaited::Status(text)), _) if reply == status(text) => {}
            (Some(Awaited::Request), Some(event)) => {
                event.reply = Some((now, reply));
                self.answered += 1;
            }
            _ => {
                return Err(format!(
                    "client {} did not expect the reply {}",
                    self.id,
                    show(&reply)
                ));
            }
        }
        Ok(())
    }
}

/// Replaces null arrays with plain nulls, because the model has only one kind of null.
fn without_null_arrays(reply: Value) -> Value {
    match reply {
        Value::NullArray => Value::Null,
        Value::Array(all) => Value::Array(all.into_iter().map(without_null_arrays).collect()),
        other => other,
    }
}

/// Returns the arguments of a command, or those of the EVAL that runs a script.
fn words_of(call: &Call) -> Words {
    let (commands, declared, spins) = match call {
        Call::Command(words) => return words.clone(),
        Call::Script { commands, declared, spins } => (commands, *declared, *spins),
    };
    let (mut keys, mut values, mut calls) = (Words::new(), Words::new(), Vec::new());
    for words in commands {
        let positions = key_positions(words);
        let mut arguments = vec![format!("'{}'", words[0])];
        for (at, word) in words.iter().enumerate().skip(1) {
            let is_declared = positions.contains(&at) && keys.len() < declared;
            let (name, table) =
                if is_declared { ("KEYS", &mut keys) } else { ("ARGV", &mut values) };
            table.push(word.clone());
            arguments.push(format!("{name}[{}]", table.len()));
        }
        calls.push(format!("redis.call({})", arguments.join(", ")));
    }
    let spin = if spins { "for i = 1, 40000 do end " } else { "" };
    let text = format!("{spin}return {{{}}}", calls.join(", "));
    let head = ["EVAL".into(), text.into(), keys.len().to_string().into()];
    head.into_iter().chain(keys).chain(values).collect()
}
