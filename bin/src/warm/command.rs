//! This module requests the keys in batches and counts the outcomes.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::PathBuf;
use std::time::Duration;

use ringlane_client::{Connection, Error, accepted};
use ringlane_resp::{Value, write_command};

use super::keys::Keys;
use crate::address::Address;
use crate::remote;

/// How long the server may take to reply. This is twice the longest timeout of an origin.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The number of failed keys that are reported by name. Further ones are only counted.
const FAILURES_REPORTED_MAX: usize = 10;

/// The options of `ringlane warm`.
pub struct Warm {
    pub server: Address,
    /// The list of keys, or None for standard input.
    pub file: Option<PathBuf>,
    pub batch: usize,
}

/// A key that was requested has failed unless it is counted as loaded or absent.
#[derive(Default)]
struct Tally {
    requested: usize,
    loaded: usize,
    absent: usize,
    failures: Vec<String>,
}

impl Warm {
    /// Requests all keys and prints a summary, even if it has to stop early.
    ///
    /// # Errors
    /// Returns one line if a key failed, the list is unreadable, or the server cannot be used.
    pub fn run(&self) -> Result<(), String> {
        let keys = self.open().map_err(|error| self.unreadable(&error))?;
        let mut connection = self.connect().map_err(|error| self.describe(&error))?;
        let mut tally = Tally::default();
        let outcome = self.request_all(keys, &mut connection, &mut tally);
        let Tally { requested, loaded, absent, failures } = tally;
        let failed = requested - loaded - absent;
        // If the output is closed, the exit code still tells the outcome.
        let _ = writeln!(io::stdout(), "{loaded} loaded, {absent} absent, {failed} failed");
        outcome.map_err(|reason| format!("stopped early: {reason}"))?;
        if failed > 0 {
            return Err(format!("some keys failed, including {}", failures.join("; ")));
        }
        Ok(())
    }

    fn connect(&self) -> Result<Connection, Error> {
        let Address { endpoint, login, database, .. } = &self.server;
        let mut connection = Connection::open(endpoint, login.as_ref(), SILENCE_MAX)?;
        if let Some(database) = database.filter(|database| *database != 0) {
            connection.select(database)?;
        }
        Ok(connection)
    }

    fn open(&self) -> io::Result<Keys<BufReader<Box<dyn Read>>>> {
        let input: Box<dyn Read> = match &self.file {
            Some(path) => Box::new(File::open(path)?),
            None => Box::new(io::stdin()),
        };
        Keys::new(BufReader::new(input))
    }

    fn request_all(
        &self,
        mut keys: impl Iterator<Item = io::Result<Vec<u8>>>,
        connection: &mut Connection,
        tally: &mut Tally,
    ) -> Result<(), String> {
        loop {
            let mut batch = Vec::new();
            let read =
                keys.by_ref().take(self.batch).try_for_each(|key| key.map(|key| batch.push(key)));
            request(connection, &batch, tally).map_err(|error| self.describe(&error))?;
            read.map_err(|error| self.unreadable(&error))?;
            if batch.len() < self.batch {
                return Ok(());
            }
        }
    }

    fn unreadable(&self, error: &io::Error) -> String {
        match &self.file {
            Some(path) => format!("cannot read {}: {error}", path.display()),
            None => format!("cannot read standard input: {error}"),
        }
    }

    fn describe(&self, error: &Error) -> String {
        remote::describe(&self.server.endpoint, error)
    }
}

/// Sends a GET for each key, and reads the replies one at a time because values may be large.
fn request(connection: &mut Connection, keys: &[Vec<u8>], tally: &mut Tally) -> Result<(), Error> {
    let mut requests = Vec::new();
    for key in keys {
        write_command(&mut requests, &[&b"GET"[..], key]);
    }
    tally.requested += keys.len();
    connection.send(&requests)?;
    for key in keys {
        match accepted(connection.read()?) {
            Ok(Value::Null) => tally.absent += 1,
            Ok(_) => tally.loaded += 1,
            // All other keys would fail in the same way.
            Err(error) if matches!(error.code(), Some("NOAUTH" | "DENIED")) => return Err(error),
            Err(error) if tally.failures.len() < FAILURES_REPORTED_MAX => {
                tally.failures.push(format!("{}: {error}", key.escape_ascii()));
            }
            Err(_) => {}
        }
    }
    Ok(())
}
