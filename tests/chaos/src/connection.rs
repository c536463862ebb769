//! This module is the connection of one client of the load. It reconnects when it must, and records every failure and
//! every long wait, so that no client can overlook one.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::Result;
use ringlane_perf::{
    client::{Client, ErrorReply, Reply},
    protocol::push_command,
    signals,
};

use crate::{
    failures::{Cause, Failure},
    history::{History, Level},
    load::{Clock, Kind},
    nodes::PASSWORD,
    outages::Wait,
};

const RETRY: Duration = Duration::from_millis(10);
/// Waits shorter than this are not recorded.
const WAIT_MIN: Duration = Duration::from_millis(5);
/// The number of characters of a command that a failure record quotes.
const QUOTED_CHARACTERS_MAX: usize = 40;

/// The words of a command.
pub type Command = Vec<String>;

/// What became of a command.
#[derive(Debug)]
pub enum Outcome {
    Answered { reply: Reply, at: u64 },
    NotRun,
    MayHaveRun,
}

/// What a client's thread shares with the thread that injects faults.
#[derive(Debug, Default)]
pub struct Progress {
    pub should_stop: AtomicBool,
    /// The number of exchanges that have succeeded since the last that failed.
    pub successes: AtomicU32,
}

/// Which client a connection belongs to, and where it goes.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    pub number: usize,
    pub kind: Kind,
    pub node: usize,
    pub address: SocketAddr,
    /// How long it waits for a reply.
    pub patience: Duration,
}

pub struct Connection {
    pub caller: Caller,
    pub clock: Clock,
    pub history: History,
    progress: Arc<Progress>,
    client: Option<Client>,
    /// See `Failure::alive_at`.
    alive_at: u64,
}

impl Connection {
    pub fn new(caller: Caller, clock: Clock, progress: Arc<Progress>) -> Self {
        Self { caller, clock, history: History::default(), progress, client: None, alive_at: 0 }
    }

    pub fn should_stop(&self) -> bool {
        self.progress.should_stop.load(Ordering::Relaxed) || signals::stopping()
    }

    /// Closes the connection, so that the next exchange opens a new one.
    pub fn close(&mut self) {
        self.client = None;
    }

    /// Repeats an attempt until it returns true, as an application would, and records how long that took.
    pub fn until_served(&mut self, level: Level, mut attempt: impl FnMut(&mut Self) -> bool) {
        let began_at = self.clock.now();
        let mut last_try_at = began_at;
        while !attempt(self) && !self.should_stop() {
            thread::sleep(RETRY);
            last_try_at = self.clock.now();
        }
        let (ended_at, Caller { number: client, node, .. }) = (self.clock.now(), self.caller);
        if ended_at - began_at >= WAIT_MIN.as_nanos() as u64 {
            self.history.waits.push(Wait { client, node, level, began_at, last_try_at, ended_at });
        }
    }

    /// Sends one command, and returns its reply unless it fails.
    pub fn call(&mut self, level: Level, command: Command) -> Option<Reply> {
        match self.exchange(level, &[command]).pop()? {
            Outcome::Answered { reply, .. } => Some(reply),
            Outcome::NotRun | Outcome::MayHaveRun => None,
        }
    }

    /// Sends the commands as one pipeline, and returns an outcome for each.
    pub fn exchange(&mut self, level: Level, commands: &[Command]) -> Vec<Outcome> {
        let Some(mut client) = self.client.take().or_else(|| self.open(level)) else {
            return commands.iter().map(|_| Outcome::NotRun).collect();
        };
        let mut request = Vec::new();
        for command in commands {
            let mut words: Vec<&[u8]> = Vec::new();
            if self.caller.kind.names_each_level() && level != Level::Async {
                words.extend([b"WITH", level.name().as_bytes()]);
            }
            words.extend(command.iter().map(String::as_bytes));
            push_command(&words, &mut request);
        }
        let sent_at = self.clock.now();
        let mut unsent = client.send(&request).err();
        let mut outcomes = Vec::new();
        for command in commands {
            match unsent.take().map_or_else(|| client.read(), Err) {
                Ok(reply) => outcomes.push(Outcome::Answered { reply, at: self.clock.now() }),
                Err(error) => {
                    self.fail(level, &command.join(" "), &error);
                    let Some(reply) = error.downcast_ref::<ErrorReply>() else {
                        // In `single`, a closed connection takes the place of the error reply UNKNOWN.
                        outcomes.resize_with(commands.len(), || Outcome::MayHaveRun);
                        return outcomes;
                    };
                    let is_refused =
                        ["NOREPLICAS", "CLUSTERDOWN", "LOADING"].contains(&reply.kind());
                    outcomes.push(if is_refused { Outcome::NotRun } else { Outcome::MayHaveRun });
                }
            }
        }
        (self.client, self.alive_at) = (Some(client), sent_at);
        if outcomes.iter().all(|outcome| matches!(outcome, Outcome::Answered { .. })) {
            self.progress.successes.fetch_add(1, Ordering::Relaxed);
        }
        outcomes
    }

    fn open(&mut self, level: Level) -> Option<Client> {
        self.alive_at = self.clock.now();
        let Caller { address, patience, kind, .. } = self.caller;
        let mut client = self.check(level, "connect", Client::connect(address, patience))?;
        self.check(level, "AUTH", client.log_in(None, PASSWORD))?;
        if let Some(greeting) = kind.greeting() {
            self.check(level, &greeting, client.command(&greeting))?;
        }
        Some(client)
    }

    fn check<T>(&mut self, level: Level, command: &str, result: Result<T>) -> Option<T> {
        result.inspect_err(|error| self.fail(level, command, error)).ok()
    }

    fn fail(&mut self, level: Level, command: &str, error: &anyhow::Error) {
        self.progress.successes.store(0, Ordering::Relaxed);
        let cause = match error.downcast_ref::<io::Error>().map(io::Error::kind) {
            Some(io::ErrorKind::ConnectionRefused) => Cause::Refused,
            Some(io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => Cause::NoAnswer,
            Some(_) => Cause::Closed,
            None => Cause::Reply(error.root_cause().to_string()),
        };
        self.history.failures.push(Failure {
            at: self.clock.now(),
            alive_at: self.alive_at,
            node: self.caller.node,
            kind: self.caller.kind,
            level,
            command: command.chars().take(QUOTED_CHARACTERS_MAX).collect(),
            cause,
        });
    }
}

/// Splits a line into the words of a command.
pub fn command(line: &str) -> Command {
    line.split(' ').map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::{Shutdown, TcpListener},
    };

    use super::*;

    #[test]
    fn each_failure_is_recorded_and_commands_behind_a_closed_connection_may_have_run() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            peer.write_all(b"+OK\r\n+OK\r\n-CLUSTERDOWN no\r\n-UNKNOWN maybe\r\n").unwrap();
            peer.shutdown(Shutdown::Write).unwrap();
            peer.read_to_end(&mut Vec::new()).unwrap();
        });
        let patience = Duration::from_secs(60);
        let caller = Caller { number: 0, kind: Kind::Cache, node: 2, address, patience };
        let mut connection = Connection::new(caller, Clock::start(), Arc::default());
        let commands = ["SET a 1", "SET b 1", "SET c 1", "SET d 1", "SET e 1"].map(command);
        let outcomes = connection.exchange(Level::Quorum, &commands);
        server.join().unwrap();
        let [Outcome::Answered { .. }, Outcome::NotRun, rest @ ..] = &outcomes[..] else {
            panic!("{outcomes:?}")
        };
        assert!(matches!(rest, [Outcome::MayHaveRun, Outcome::MayHaveRun, Outcome::MayHaveRun]));
        let failures = connection.history.failures.iter();
        let failures: Vec<_> = failures.map(|it| format!("{}: {}", it.command, it.cause)).collect();
        assert_eq!(
            failures,
            ["SET b 1: CLUSTERDOWN no", "SET c 1: UNKNOWN maybe", "SET d 1: connection lost"]
        );
    }
}
