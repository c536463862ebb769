//! This module wraps `ringlane-client` for everything but the load itself: INFO, CONFIG, CLUSTER SLOTS and probes. It
//! gives RESP2 and RESP3 replies the same shape, and names the command in its errors.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context, Result};
use ringlane_client::{Connection, Error, Login, connect_tcp};
use ringlane_resp::Value;

/// A reply, reduced to the types of RESP2.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    Text(Vec<u8>),
    Integer(i64),
    Nil,
    Array(Vec<Reply>),
}

impl Reply {
    /// The text of a string or an integer.
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Text(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
            Self::Integer(number) => Some(number.to_string()),
            Self::Nil | Self::Array(_) => None,
        }
    }

    /// Converts a value. An error reply, at any depth, becomes an `ErrorReply`.
    fn from_value(value: Value) -> Result<Self> {
        let array = |values: Vec<Value>| {
            values.into_iter().map(Self::from_value).collect::<Result<_>>().map(Self::Array)
        };
        Ok(match value {
            Value::Error(text) => {
                return Err(ErrorReply(String::from_utf8_lossy(&text).into_owned()).into());
            }
            Value::Simple(text)
            | Value::Bulk(text)
            | Value::Verbatim(text)
            | Value::BigNumber(text) => Self::Text(text),
            Value::Double(number) => Self::Text(number.to_string().into_bytes()),
            Value::Boolean(is_true) => Self::Text(vec![if is_true { b't' } else { b'f' }]),
            Value::Integer(number) => Self::Integer(number),
            Value::Null | Value::NullArray => Self::Nil,
            Value::Array(values) | Value::Set(values) | Value::Push(values) => array(values)?,
            Value::Map(pairs) => array(pairs.into_iter().flat_map(<[Value; 2]>::from).collect())?,
        })
    }
}

/// The full text of an error reply. The connection remains usable.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ErrorReply(pub String);

impl ErrorReply {
    /// Its first word, such as `UNKNOWN`.
    pub fn kind(&self) -> &str {
        self.0.split(' ').next().unwrap_or_default()
    }
}

/// The number of bytes of a command that an error message quotes.
const QUOTED_BYTES_MAX: usize = 80;

/// One connection.
pub struct Client<S = TcpStream>(Connection<S>);

impl Client {
    /// Connects; every later read or write fails after `timeout` without progress.
    pub fn connect(address: SocketAddr, timeout: Duration) -> Result<Self> {
        let stream =
            connect_tcp(address, timeout).with_context(|| format!("connecting to {address}"))?;
        Ok(Self::new(stream))
    }
}

impl<S: Read + Write> Client<S> {
    pub fn new(stream: S) -> Self {
        Self(Connection::new(stream))
    }

    /// Sends AUTH. Unlike `call`, it does not quote the password in an error.
    pub fn log_in(&mut self, user: Option<&str>, password: &str) -> Result<()> {
        let login = Login { user: user.map(Vec::from), password: password.into() };
        self.0.log_in(&login).map_err(into_cause).context("AUTH")
    }

    /// Returns the socket. No reply may be outstanding.
    pub fn into_stream(self) -> S {
        self.0.into_stream()
    }

    /// Sends a command and waits for its reply; an error reply is an `Err` with an `ErrorReply`.
    pub fn call(&mut self, arguments: &[&[u8]]) -> Result<Reply> {
        self.0.call(arguments).map_err(into_cause).and_then(Reply::from_value).with_context(|| {
            let mut command = arguments.join(&b' ');
            command.truncate(QUOTED_BYTES_MAX);
            String::from_utf8_lossy(&command).into_owned()
        })
    }

    /// Like `call`, for a command whose arguments are separated by spaces.
    pub fn command(&mut self, line: &str) -> Result<Reply> {
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        self.call(&words)
    }

    /// Sends requests that are already encoded.
    pub fn send(&mut self, requests: &[u8]) -> Result<()> {
        self.0.send(requests).map_err(into_cause)
    }

    /// Reads one reply, as `call` does.
    pub fn read(&mut self) -> Result<Reply> {
        Reply::from_value(self.0.read().map_err(into_cause)?)
    }

    /// Reads one reply and discards it; an error reply is an `Err`.
    pub fn skip(&mut self) -> Result<()> {
        let reply = self.0.read_raw().map_err(into_cause)?;
        // Decoding a large reply would take CPU time from the server, so it is done only if it may hold an error.
        let may_hold_error = reply.starts_with(b"-") || reply.windows(2).any(|pair| pair == b"\n-");
        if may_hold_error && let Some((value, _)) = Value::parse(reply)? {
            Reply::from_value(value)?;
        }
        Ok(())
    }

    /// Returns a section of INFO.
    pub fn info(&mut self, section: &str) -> Result<String> {
        self.command(&format!("INFO {section}"))?.text().context("INFO did not return a string")
    }
}

/// Unwraps a client error, so that callers can downcast it to `ErrorReply` or `io::Error`.
fn into_cause(error: Error) -> anyhow::Error {
    match error {
        Error::Refused(text) => ErrorReply(text).into(),
        Error::Io(error) => error.into(),
        Error::Unexpected | Error::Malformed => error.into(),
    }
}

/// The value of the first `name:value` line of an INFO text.
pub fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Every number that stands after a name which contains `part`, as `name:12` or `name=12`, with
/// its name and the line's own name before it: lanes report theirs in one line each.
pub fn info_numbers(info: &str, part: &str) -> Vec<(String, u64)> {
    let mut found = Vec::new();
    for line in info.lines() {
        let owner = line.split([':', '=']).next().unwrap_or_default();
        for field in line.split([',', ' ']) {
            let Some((name, value)) = field.trim().rsplit_once(['=', ':']) else { continue };
            if !name.contains(part) {
                continue;
            }
            if let Ok(number) = value.parse::<f64>() {
                let name = name.rsplit_once(':').map_or(name, |(_, last)| last);
                let label = if name == owner { name.to_owned() } else { format!("{owner}.{name}") };
                found.push((label, number.round() as u64));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// A client whose PING is answered so.
    fn answered<R: Send>(
        reply: &'static str,
        ask: impl FnOnce(&mut Client) -> Result<R>,
    ) -> Result<R> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = std::thread::spawn(move || {
            let (mut peer, _) = listener.accept().unwrap();
            let mut request = [0; 14];
            peer.read_exact(&mut request).unwrap();
            assert_eq!(&request, b"*1\r\n$4\r\nPING\r\n");
            peer.write_all(reply.as_bytes()).unwrap();
        });
        let result = ask(&mut Client::connect(address, Duration::from_secs(10)).unwrap());
        server.join().unwrap();
        result
    }

    fn answer(reply: &'static str) -> Result<Reply> {
        answered(reply, |client| client.command("PING"))
    }

    #[test]
    fn a_reply_of_any_shape_is_skipped_to_its_end() {
        for wire in [
            "+a\r\n",
            "*-1\r\n",
            "*0\r\n",
            "$3\r\n\r\n*\r\n",
            "*2\r\n:1\r\n%1\r\n+a\r\n*1\r\n_\r\n",
        ] {
            let whole: &'static str = format!("{wire}:7\r\n").leak();
            let next = answered(whole, |client| {
                client.send(b"*1\r\n$4\r\nPING\r\n")?;
                client.skip()?;
                client.read()
            });
            assert_eq!(next.unwrap(), Reply::Integer(7), "{wire:?}");
        }
        for wire in ["-ERR no\r\n", "*2\r\n:1\r\n", "*1\r\n-ERR no\r\n"] {
            let skipped = answered(wire, |client| {
                client.send(b"*1\r\n$4\r\nPING\r\n")?;
                client.skip()
            });
            assert!(skipped.is_err(), "{wire:?}");
        }
    }

    #[test]
    fn replies_of_every_shape() {
        let text = |bytes: &str| Reply::Text(bytes.as_bytes().to_vec());
        for (wire, expected) in [
            ("+PONG\r\n", text("PONG")),
            (":-7\r\n", Reply::Integer(-7)),
            ("$-1\r\n", Reply::Nil),
            ("_\r\n", Reply::Nil),
            ("$2\r\na\n\r\n", text("a\n")),
            (
                "*2\r\n:1\r\n*1\r\n$1\r\nx\r\n",
                Reply::Array(vec![Reply::Integer(1), Reply::Array(vec![text("x")])]),
            ),
            ("%1\r\n+a\r\n:1\r\n", Reply::Array(vec![text("a"), Reply::Integer(1)])),
        ] {
            assert_eq!(answer(wire).unwrap(), expected, "{wire:?}");
        }
        for wire in ["-ERR no\r\n", "", "$5\r\nab", "?\r\n", "*9999999\r\n", "\r\n"] {
            assert!(answer(wire).is_err(), "{wire:?}");
        }
    }

    #[test]
    fn info_is_read_by_name() {
        let info = "# Lanes\r\nlane0:ops=5,longest_turn_us=123\r\nlongest_turn_us:200\r\nused_memory:77\r\n";
        assert_eq!(info_field(info, "used_memory"), Some("77"));
        assert_eq!(info_field(info, "memory"), None);
        assert_eq!(
            info_numbers(info, "longest_turn"),
            [("lane0.longest_turn_us".to_owned(), 123), ("longest_turn_us".to_owned(), 200)]
        );
    }
}
