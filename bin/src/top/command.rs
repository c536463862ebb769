//! This module polls a server and redraws the page in place.

use std::io::{self, IsTerminal, Write};
use std::thread;
use std::time::{Duration, Instant};

use console::Term;
use ringlane_client::{Connection, Error, bytes, elements, number};
use ringlane_resp::Value;

use super::contents::Contents;
use super::keyboard::Keyboard;
use super::screen::{Page, Slow, Step};
use crate::address::Address;
use crate::info::Info;
use crate::remote;

/// How long the server may take to accept and to answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// The time over which rates are measured when only one page is printed.
const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// The least time between two calls of PATTERNS, which costs the server far more than INFO.
const CONTENTS_INTERVAL: Duration = Duration::from_secs(10);
/// To the top left of the terminal.
const HOME: &str = "\x1b[H";
/// Clears what an earlier page has left of the line, or below it.
const LINE_END: &str = "\x1b[K\n";
const END: &str = "\x1b[J";

/// The options of `ringlane top`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Top {
    pub server: Address,
    pub interval: Duration,
    pub once: bool,
}

impl Top {
    /// Updates the page until `q` is pressed or the output is closed, and returns the text to print at the end.
    ///
    /// # Errors
    /// One line: the server cannot be reached, or wants another password.
    pub fn run(&self) -> Result<String, String> {
        let mut connection = self.connect()?;
        let mut page = Page::new(self.server.endpoint.to_string());
        self.sample(&mut connection, &mut page)?;
        let terminal = Term::stdout();
        if self.once || !io::stdout().is_terminal() {
            thread::sleep(SAMPLE_TIME);
            self.sample(&mut connection, &mut page)?;
            return Ok(page.lines(usize::MAX, usize::MAX).join("\n") + "\n");
        }
        let _keyboard = Keyboard::watch();
        loop {
            let (rows, columns) = terminal.size();
            // The last line is where the cursor stands.
            let lines = page.lines(usize::from(rows).saturating_sub(1), usize::from(columns));
            let text = format!("{HOME}{}{LINE_END}{END}", lines.join(LINE_END));
            let mut output = io::stdout().lock();
            if output.write_all(text.as_bytes()).and_then(|()| output.flush()).is_err() {
                return Ok(String::new()); // The output was closed.
            }
            drop(output);
            thread::sleep(self.interval);
            page.error = self.sample(&mut connection, &mut page).err();
            if page.error.is_some()
                && let Ok(again) = self.connect()
            {
                connection = again;
            }
        }
    }

    fn connect(&self) -> Result<Connection, String> {
        Connection::open(&self.server.endpoint, self.server.login.as_ref(), ANSWER_MAX)
            .map_err(|error| self.describe(&error))
    }

    fn describe(&self, error: &Error) -> String {
        remote::describe(&self.server.endpoint, error)
    }

    /// Adds a sample of the server's current state to the page.
    fn sample(&self, connection: &mut Connection, page: &mut Page) -> Result<(), String> {
        if page.contents_at.is_none_or(|at| at.elapsed() >= CONTENTS_INTERVAL) {
            page.contents = self.contents();
            page.contents_at = Some(Instant::now());
        }
        let text = connection.info("everything").map_err(|error| self.describe(&error))?;
        page.add(Info::read(&text, Instant::now()));
        let mut listed = |words: &[&[u8]]| match connection.call(words).and_then(elements) {
            // If the server lacks this command, the page omits that section.
            Err(Error::Refused(_) | Error::Unexpected) => Ok(Vec::new()),
            answer => answer.map_err(|error| self.describe(&error)),
        };
        let slow = listed(&[b"SLOWLOG", b"GET", SLOW_MAX.to_string().as_bytes()])?;
        page.slow = slow.into_iter().filter_map(slow_command).collect();
        page.steps = steps(listed(&[b"MRC"])?);
        Ok(())
    }

    /// Asks for the key patterns and the largest keys. The command waits for other nodes, so it has a connection of its
    /// own, whose failure leaves the rest of the page working.
    fn contents(&self) -> Result<Contents, String> {
        let words: [&[u8]; 1] = [b"PATTERNS"];
        match self.connect()?.call(&words).and_then(Contents::read) {
            Err(Error::Refused(text)) if text.starts_with("ERR unknown command") => {
                Ok(Contents::default())
            }
            answer => answer.map_err(|error| error.to_string()),
        }
    }
}

/// Slow commands that are shown.
const SLOW_MAX: usize = 5;

/// An entry of SLOWLOG: its number, when it ran, what it took, and its words.
fn slow_command(entry: Value) -> Option<Slow> {
    let mut parts = elements(entry).ok()?.into_iter();
    let took_us = number(parts.nth(2)?).ok()?;
    let words = elements(parts.next()?).ok()?.into_iter().map(bytes);
    let words = words.collect::<Result<Vec<_>, _>>().ok()?;
    Some(Slow { took_us, command: String::from_utf8_lossy(&words.join(&b' ')).into_owned() })
}

/// What MRC estimates: names and values, of which `curve` holds a factor, bytes and a hit ratio each.
fn steps(estimate: Vec<Value>) -> Vec<Step> {
    let mut values = estimate
        .into_iter()
        .skip_while(|value| !matches!(value, Value::Bulk(name) if name == b"curve"));
    let curve = values.nth(1).and_then(|curve| elements(curve).ok()).unwrap_or_default();
    let step = |point: Value| {
        let point: [Value; 3] = elements(point).ok()?.try_into().ok()?;
        let [factor, bytes, hit_ratio] = point.map(|value| number(value).ok());
        Some(Step { factor: factor?, bytes: bytes?, hit_ratio: hit_ratio? })
    };
    curve.into_iter().filter_map(step).collect()
}
