//! This module sends commands on one connection and waits for their replies.

use std::fmt;
use std::io::{Read, Write};
use std::time::Duration;

use ringlane_resp::{Value, write_command};

use crate::{Endpoint, Error, ReplyReader, Stream, accepted, bytes};

/// The arguments of AUTH.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: Option<Vec<u8>>,
    pub password: Vec<u8>,
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_deref().map(String::from_utf8_lossy);
        formatter.debug_struct("Login").field("user", &user).finish_non_exhaustive()
    }
}

/// Commands that are sent together.
#[derive(Default)]
pub struct Pipeline {
    bytes: Vec<u8>,
    commands: usize,
}

impl Pipeline {
    pub fn push(&mut self, words: &[&[u8]]) {
        write_command(&mut self.bytes, words);
        self.commands += 1;
    }
}

/// A connection to a server.
pub struct Connection<S = Box<dyn Stream>> {
    stream: S,
    replies: ReplyReader,
}

impl Connection {
    /// Connects, and authenticates if there is a login. `timeout` bounds the connection attempt and each read and
    /// write.
    pub fn open(
        endpoint: &Endpoint,
        login: Option<&Login>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let mut connection = Self::new(Box::new(endpoint.connect(timeout)?));
        if let Some(login) = login {
            connection.log_in(login)?;
        }
        Ok(connection)
    }
}

impl<S: Read + Write> Connection<S> {
    /// Uses a socket that is already connected.
    pub fn new(stream: S) -> Self {
        Self { stream, replies: ReplyReader::default() }
    }

    /// Returns the socket. Bytes that were received but not yet read as a reply are lost.
    pub fn into_stream(self) -> S {
        self.stream
    }

    /// Sends one command and returns its reply. An error reply becomes `Error::Refused`.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Value, Error> {
        let mut request = Vec::new();
        write_command(&mut request, words);
        self.send(&request)?;
        accepted(self.read()?)
    }

    /// Sends a pipeline and returns the reply to each command, including error replies.
    pub fn call_all(&mut self, pipeline: &Pipeline) -> Result<Vec<Value>, Error> {
        self.send(&pipeline.bytes)?;
        (0..pipeline.commands).map(|_| self.read()).collect()
    }

    /// Returns a section of INFO.
    pub fn info(&mut self, section: &str) -> Result<String, Error> {
        let text = bytes(self.call(&[b"INFO", section.as_bytes()])?)?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    pub fn select(&mut self, database: i64) -> Result<(), Error> {
        self.call(&[b"SELECT", database.to_string().as_bytes()]).map(drop)
    }

    /// Sends requests that are already encoded.
    pub fn send(&mut self, requests: &[u8]) -> Result<(), Error> {
        Ok(self.stream.write_all(requests)?)
    }

    /// Returns the next reply, which may be an error reply.
    pub fn read(&mut self) -> Result<Value, Error> {
        let (value, _) = Value::parse(self.read_raw()?)?.ok_or(Error::Malformed)?;
        Ok(value)
    }

    /// Returns the bytes of the next reply without decoding them.
    pub fn read_raw(&mut self) -> Result<&[u8], Error> {
        self.replies.read(&mut self.stream)
    }

    pub fn log_in(&mut self, Login { user, password }: &Login) -> Result<(), Error> {
        if let Some(user) = user {
            match self.call(&[b"AUTH", user, password]) {
                // Redis before version 6 has no users.
                Err(Error::Refused(text)) if text.contains("wrong number of arguments") => {}
                reply => return reply.map(drop),
            }
        }
        self.call(&[b"AUTH", password]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Shutdown;
    use std::os::unix::net::UnixStream;

    use super::*;

    /// Returns a connection whose server has sent exactly these bytes, and the server's socket.
    fn receiving(replies: &[u8]) -> (Connection<UnixStream>, UnixStream) {
        let (client, mut server) = UnixStream::pair().unwrap();
        server.write_all(replies).unwrap();
        server.shutdown(Shutdown::Write).unwrap();
        (Connection::new(client), server)
    }

    #[test]
    fn a_pipeline_returns_every_reply_including_errors() {
        let (mut connection, _server) = receiving(b":1\r\n-ERR no\r\n$1\r\nx\r\n");
        let mut pipeline = Pipeline::default();
        (0..3).for_each(|_| pipeline.push(&[b"ANY"]));
        let expected =
            [Value::Integer(1), Value::Error(b"ERR no".into()), Value::Bulk(b"x".into())];
        assert_eq!(connection.call_all(&pipeline).unwrap(), expected);
    }

    #[test]
    fn each_failure_has_its_own_message() {
        for (sent, expected) in [
            ("-NOAUTH Authentication required.\r\n", "NOAUTH Authentication required"),
            (":1\r\n", "the server sent an unexpected reply"),
            ("HTTP/1.1 400 Bad Request\r\n", "the server does not speak the Redis protocol"),
            ("$4000000000\r\nnot so many", "the server closed the connection"),
            ("", "the server closed the connection"),
        ] {
            let (mut connection, _server) = receiving(sent.as_bytes());
            assert_eq!(connection.info("server").expect_err(sent).to_string(), expected);
        }
    }

    #[test]
    fn a_server_without_users_is_sent_only_the_password() {
        let (mut connection, mut server) =
            receiving(b"-ERR wrong number of arguments for 'auth' command\r\n+OK\r\n");
        let login = Login { user: Some(b"u".into()), password: b"p".into() };
        connection.log_in(&login).unwrap();
        drop(connection);
        let mut received = String::new();
        server.read_to_string(&mut received).unwrap();
        assert_eq!(received.replace("\r\n", " "), "*3 $4 AUTH $1 u $1 p *2 $4 AUTH $1 p ");
    }
}
