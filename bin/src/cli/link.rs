//! This module keeps the connection of `ringlane cli`. It remembers the login, the protocol and the database, so that
//! a connection after a redirect or a failure continues with them. It never repeats a command that may have run.

use std::time::Duration;

use ringlane_client::{Connection, Endpoint, Error, Login, Socket};
use ringlane_resp::{Value, write_command};

use crate::remote;

/// The timeout that stands for none.
pub const FOREVER: Duration = Duration::from_secs(u32::MAX as u64);

/// How a connection is made.
#[derive(Debug)]
pub struct Options {
    pub endpoint: Endpoint,
    pub login: Option<Login>,
    pub database: i64,
    pub uses_resp3: bool,
    pub follows_redirects: bool,
    pub connect_timeout: Duration,
}

/// A `MOVED` or `ASK` reply.
pub struct Redirect {
    pub slot: u16,
    pub endpoint: Endpoint,
    is_temporary: bool,
}

pub struct Link {
    options: Options,
    /// None before the first command, and after a failure.
    connection: Option<Connection<Socket>>,
    is_in_transaction: bool,
}

impl Link {
    pub fn new(options: Options) -> Self {
        Self { options, connection: None, is_in_transaction: false }
    }

    /// Connects unless there is a connection. As in redis-cli, a refused login is reported, and commands are still sent.
    pub fn connect(&mut self) -> Result<&mut Connection<Socket>, Error> {
        let connection = if let Some(connection) = self.connection.take() {
            connection
        } else {
            self.is_in_transaction = false;
            self.open()?
        };
        Ok(self.connection.insert(connection))
    }

    fn open(&self) -> Result<Connection<Socket>, Error> {
        let Options { endpoint, login, database, uses_resp3, connect_timeout, .. } = &self.options;
        let socket = endpoint.connect(*connect_timeout)?;
        // A command may block for any time.
        socket.set_read_timeout(FOREVER)?;
        let mut connection = Connection::new(socket);
        let report = |step: &str, outcome| match outcome {
            Err(Error::Refused(text)) => {
                eprintln!("{step} failed: {text}");
                Ok(())
            }
            outcome => outcome,
        };
        if let Some(login) = login {
            report("AUTH", connection.log_in(login))?;
        }
        if *database != 0 {
            match connection.select(*database) {
                // The commands would run in another database than they were meant for.
                Err(Error::Refused(text)) => {
                    return Err(Error::Refused(format!("SELECT {database} failed: {text}")));
                }
                outcome => outcome?,
            }
        }
        if *uses_resp3 {
            report("HELLO 3", connection.call(&[b"HELLO", b"3"]).map(drop))?;
        }
        Ok(connection)
    }

    pub fn send(&mut self, words: &[Vec<u8>]) -> Result<(), Error> {
        let mut request = Vec::new();
        write_command(&mut request, &words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let outcome = self.connect()?.send(&request);
        outcome.inspect_err(|_| self.connection = None)
    }

    /// Waits for the next reply or push message.
    pub fn read(&mut self) -> Result<Value, Error> {
        let outcome = self.connect()?.read();
        outcome.inspect_err(|_| self.connection = None)
    }

    /// The redirect in a reply, if redirects are followed.
    pub fn redirect_in(&self, reply: &Value) -> Option<Redirect> {
        let Value::Error(text) = reply else { return None };
        let words: Vec<&str> = str::from_utf8(text).ok()?.split(' ').collect();
        let [code @ ("MOVED" | "ASK"), slot, address] = words[..] else { return None };
        let (host, port) = address.rsplit_once(':').filter(|_| self.options.follows_redirects)?;
        let host = (!host.is_empty()).then(|| host.to_owned());
        let endpoint = self.options.endpoint.sibling(host, port.parse().ok()?);
        Some(Redirect { slot: slot.parse().ok()?, endpoint, is_temporary: code == "ASK" })
    }

    /// Moves to the server of a redirect.
    pub fn follow(&mut self, redirect: Redirect) -> Result<(), Error> {
        (self.options.endpoint, self.connection) = (redirect.endpoint, None);
        if redirect.is_temporary {
            self.send(&[b"ASKING".to_vec()])?;
            self.read()?;
        }
        Ok(())
    }

    /// Notes what a command has changed about the connection. `name` is its first word in lower case.
    pub fn note(&mut self, name: &[u8], arguments: &[Vec<u8>], reply: &Value) {
        let has_run = !matches!(reply, Value::Error(_)) && !self.is_in_transaction;
        let options = &mut self.options;
        match (name, arguments) {
            (b"exec" | b"discard", _) => self.is_in_transaction = false,
            (b"reset", []) => {
                (options.login, options.database, options.uses_resp3) = (None, 0, false);
                self.is_in_transaction = false;
            }
            _ if !has_run => {}
            (b"multi", _) => self.is_in_transaction = true,
            (b"select", [number]) => {
                options.database = String::from_utf8_lossy(number).parse().unwrap_or(0);
            }
            (b"auth", [user @ .., password]) => {
                let (user, password) = (user.first().cloned(), password.clone());
                options.login = Some(Login { user, password });
            }
            (b"hello", _) => options.uses_resp3 = matches!(reply, Value::Map(_)),
            _ => {}
        }
    }

    pub fn prompt(&self) -> String {
        let database = match self.options.database {
            0 => String::new(),
            number => format!("[{number}]"),
        };
        let transaction = if self.is_in_transaction { "(TX)" } else { "" };
        match self.connection {
            Some(_) => format!("{}{database}{transaction}> ", self.options.endpoint),
            None => "not connected> ".to_owned(),
        }
    }

    /// Formats an error with the server's address.
    pub fn describe(&self, error: &Error) -> String {
        remote::describe(&self.options.endpoint, error)
    }
}
