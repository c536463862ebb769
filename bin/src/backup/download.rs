//! This module receives one snapshot with SYNC, as `redis-cli --rdb` does, and verifies it while it arrives.
//!
//! ```text
//! the reply: | any number of "\n" | "$" length "\r\n" | the RDB file |, or an error
//! ```

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use ringlane_base::ShardSet;
use ringlane_client::{Connection, Endpoint, Error, Socket};
use ringlane_resp::write_command;

use super::directory::Directory;
use super::job::Job;
use super::manifest::Part;
use super::node::{Node, REPLY_MAX};
use super::verify::{Contents, verify};
use crate::remote::describe;

/// While no bytes arrive, the server is asked this often whether it is alive.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a server that is alive may send nothing. It writes the whole snapshot before it sends the first byte.
const SILENCE_MAX: Duration = Duration::from_secs(3600);
const HEAD_BYTES_MAX: u64 = 4096;

/// A verified snapshot that is on disk.
pub struct Downloaded {
    pub name: String,
    /// The shards that are to be restored from it.
    pub shards: ShardSet,
    contents: Contents,
}

impl Downloaded {
    pub fn into_part(self) -> Part {
        let (keys, Self { name, shards, contents }) = (self.keys(), self);
        Part { name, bytes: contents.bytes, sha256: contents.sha256, keys, shards }
    }

    fn keys(&self) -> u64 {
        self.shards.iter().map(|shard| self.contents.rdb.keys_by_shard[shard.index()]).sum()
    }
}

/// Fetches a snapshot on the connection on which the node has described itself. A failure leaves no file, and aborts the
/// job if another attempt would fail too.
pub fn download(
    node: &Node,
    socket: &Socket,
    directory: &Directory,
    job: &Job,
) -> Result<Downloaded, String> {
    let endpoint = &node.endpoint;
    job.set_awaited(endpoint, Some("a snapshot"));
    let incoming = Incoming { socket, endpoint, job, probe: None, silence_max: SILENCE_MAX };
    let mut input = BufReader::new(incoming);
    let length = request(socket).and_then(|()| read_length(&mut input)).map_err(|error| {
        let failure = describe(endpoint, &error);
        let is_forbidden = error.code() == Some("NOPERM") || failure.contains("unknown command");
        if is_forbidden { job.abort(failure) } else { failure }
    })?;
    let (name, file) = directory.add_file().map_err(|reason| job.abort(reason))?;
    let received = receive(input.take(length), &file, directory, job)
        .map_err(|reason| format!("{endpoint}: {reason}"))
        .and_then(|contents| match contents.rdb.shards {
            Some(shards) => Ok((shards, contents)),
            None if !node.is_in_cluster => Ok((ShardSet::ALL, contents)),
            None => Err(job.abort(format!(
                "{endpoint} runs an older release, whose snapshots do not say which shards they hold; \
                 upgrade all nodes first"
            ))),
        });
    let (shards, contents) = received.inspect_err(|_| directory.remove(&name))?;
    job.set_awaited(endpoint, Some("the local disk to store the snapshot"));
    file.sync_all().map_err(|error| job.abort(directory.unwritable(&error)))?;
    let downloaded = Downloaded { name, shards, contents };
    job.progress.note(&format!(
        "received and verified {} keys in {} shards from {endpoint}",
        downloaded.keys(),
        shards.len()
    ));
    Ok(downloaded)
}

fn request(mut socket: &Socket) -> Result<(), Error> {
    let mut request = Vec::new();
    write_command(&mut request, &[b"SYNC"]);
    socket.write_all(&request)?;
    Ok(socket.set_read_timeout(PROBE_INTERVAL)?)
}

fn read_length(input: &mut impl BufRead) -> Result<u64, Error> {
    let (mut input, mut line) = (input.take(HEAD_BYTES_MAX), Vec::new());
    // Redis sends a newline each second while it saves.
    while input.read_until(b'\n', &mut line)? > 0 && line == b"\n" {
        line.clear();
    }
    let line = String::from_utf8_lossy(line.trim_ascii_end());
    if let Some(refusal) = line.strip_prefix('-') {
        return Err(Error::Refused(refusal.to_owned()));
    }
    line.strip_prefix('$').and_then(|length| length.parse().ok()).ok_or(Error::Unexpected)
}

/// Writes the snapshot into the file.
fn receive(
    mut input: io::Take<impl Read>,
    mut file: &File,
    directory: &Directory,
    job: &Job,
) -> Result<Contents, String> {
    job.progress.expect_more(input.limit());
    let contents = verify(Path::new("its snapshot"), &mut input, |bytes| {
        job.progress.advance(bytes.len() as u64);
        file.write_all(bytes)
            .map_err(|error| io::Error::other(job.abort(directory.unwritable(&error))))
    });
    job.progress.expect_fewer(input.limit());
    contents
}

/// The bytes from the server. A read waits as long as the server shows on another connection that it is alive.
struct Incoming<'a> {
    socket: &'a Socket,
    endpoint: &'a Endpoint,
    job: &'a Job,
    probe: Option<Connection>,
    silence_max: Duration,
}

impl Read for Incoming<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let since = Instant::now();
        while since.elapsed() < self.silence_max {
            self.job.check().map_err(io::Error::other)?;
            match self.socket.read(buffer) {
                Ok(0) => return Err(io::Error::other("the server closed the connection")),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.check_alive()?,
                result => return result,
            }
        }
        let seconds = self.silence_max.as_secs();
        Err(io::Error::other(format!("the server has sent nothing for {seconds} s")))
    }
}

impl Incoming<'_> {
    fn check_alive(&mut self) -> io::Result<()> {
        let Self { endpoint, job, probe, .. } = self;
        let open = || Connection::open(endpoint, job.login.as_ref(), REPLY_MAX);
        let reply = probe.take().map_or_else(open, Ok).and_then(|mut connection| {
            connection.call(&[b"PING"])?;
            *probe = Some(connection);
            Ok(())
        });
        match reply {
            // A refusal is a sign of life too.
            Ok(()) | Err(Error::Refused(_)) => Ok(()),
            Err(error) => Err(io::Error::other(error.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_reply_begins_with_a_length_or_is_an_error() {
        let endless = "\n".repeat(HEAD_BYTES_MAX as usize) + "$1\r\n";
        for (reply, expected) in [
            ("$12\r\nREDIS", "12"),
            ("\n\n$7\r\n", "7"),
            ("-LOADING Wait.\r\n", "LOADING Wait"),
            ("+OK\r\n", "the server sent an unexpected reply"),
            (&endless, "the server sent an unexpected reply"),
        ] {
            let length = read_length(&mut reply.as_bytes());
            assert_eq!(length.map_or_else(|it| it.to_string(), |it| it.to_string()), expected);
        }
    }

    #[test]
    fn a_server_that_is_alive_is_not_waited_for_without_end() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = Endpoint::Tcp("127.0.0.1".to_owned(), listener.local_addr().unwrap().port());
        let socket = endpoint.connect(REPLY_MAX).unwrap();
        socket.set_read_timeout(Duration::from_millis(1)).unwrap();
        let _silent = listener.accept().unwrap();
        std::thread::spawn(move || {
            let (mut probe, _) = listener.accept().unwrap();
            while probe.read_exact(&mut [0; b"*1\r\n$4\r\nPING\r\n".len()]).is_ok() {
                probe.write_all(b"+PONG\r\n").unwrap();
            }
        });
        let (job, silence_max) = (&Job::start(None).unwrap(), Duration::from_millis(50));
        let mut incoming =
            Incoming { socket: &socket, endpoint: &endpoint, job, probe: None, silence_max };
        assert!(incoming.read(&mut [0]).unwrap_err().to_string().contains("has sent nothing"));
    }
}
