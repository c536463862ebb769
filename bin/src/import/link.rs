//! This module holds one replication connection to a source. A thread of its own connects, sends PSYNC, spools all that
//! arrives and sends acknowledgements. So a slow target does not hold up the source, and a source that hangs does not
//! hold up the end of an import.

use std::io::{self, ErrorKind, Read, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Endpoint, Error, Login, Socket};
use ringlane_resp::write_command;

use super::failure::Failure;
use super::spool::Spool;
use super::{POLL_INTERVAL, SILENCE_MAX, lock};

/// The limit on connecting, on each reply before PSYNC, and on each write.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// After a diskless transfer, the source holds its commands back until the next acknowledgement.
const ACK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a source that keeps sending is still read after the import was told to stop.
const DRAIN_MAX: Duration = Duration::from_millis(250);
pub const READ_BYTES: usize = 256 << 10;

/// A point in a source's replication stream.
#[derive(Clone, Debug)]
pub struct Position {
    pub replication_id: String,
    pub offset: i64,
}

pub struct Request {
    pub endpoint: Endpoint,
    pub login: Option<Login>,
    /// What the target already has. None asks for a full copy.
    pub position: Option<Position>,
}

/// Reads everything from the reply to PSYNC on. Its end is always an error, whose cause `failure` returns.
pub struct Link(Arc<Shared>);

struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// It is set once PSYNC has been sent.
    socket: OnceLock<Socket>,
    writing: Mutex<()>,
    applied_offset: AtomicI64,
    stop: Arc<AtomicBool>,
    is_dropped: AtomicBool,
}

struct Queue {
    spool: Spool,
    /// Why the spool last refused bytes.
    overflow: Option<String>,
    /// Why nothing more will arrive.
    end: Option<Failure>,
}

impl Link {
    /// Starts to connect. The link ends soon after `stop` is set.
    pub fn open(
        request: Request,
        directory: PathBuf,
        stop: Arc<AtomicBool>,
    ) -> Result<Self, Failure> {
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue { spool: Spool::new(directory), overflow: None, end: None }),
            changed: Condvar::new(),
            socket: OnceLock::new(),
            writing: Mutex::new(()),
            applied_offset: AtomicI64::new(0),
            stop,
            is_dropped: AtomicBool::new(false),
        });
        let link = Self(Arc::clone(&shared));
        super::spawn("import-link", move || shared.run(&request)).map_err(Failure::Source)?;
        Ok(link)
    }

    /// Waits at most `timeout` until a read would not block, and returns whether that is so.
    pub fn is_readable(&self, timeout: Duration) -> bool {
        let is_idle = |queue: &Queue| queue.spool.is_empty() && queue.end.is_none();
        let queue = lock(&self.0.queue);
        !is_idle(&queue) || (!timeout.is_zero() && !is_idle(&self.0.wait(queue, timeout)))
    }

    /// Why the link has ended, if it has.
    pub fn failure(&self) -> Option<Failure> {
        let queue = lock(&self.0.queue);
        queue.end.clone().filter(|_| queue.spool.is_empty())
    }

    /// Sets the offset that is acknowledged from now on.
    pub fn set_applied(&self, offset: i64) {
        self.0.applied_offset.store(offset, Ordering::Relaxed);
    }

    pub fn acknowledge(&self) {
        self.0.acknowledge();
    }
}

impl Read for &Link {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut queue = lock(&self.0.queue);
        while queue.spool.is_empty() {
            if let Some(failure) = &queue.end {
                return Err(io::Error::other(failure.to_string()));
            }
            if self.0.socket.get().is_none() && self.0.stop.load(Ordering::Relaxed) {
                return Err(stopped());
            }
            queue = self.0.wait(queue, POLL_INTERVAL);
        }
        self.0.changed.notify_all();
        queue
            .spool
            .pop(buffer)
            .map_err(|error| io::Error::other(format!("cannot read the spool file: {error}")))
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn run(&self, request: &Request) {
        let failure = match request.send() {
            Ok(socket) => {
                let error = Error::Io(self.receive(self.socket.get_or_init(|| socket)));
                Failure::Source(match &lock(&self.queue).overflow {
                    Some(overflow) => format!("{error}, after {overflow}"),
                    None => error.to_string(),
                })
            }
            Err(failure) => failure,
        };
        lock(&self.queue).end = Some(failure);
        self.changed.notify_all();
    }

    /// Spools what arrives, and returns the reason why that has ended.
    fn receive(&self, mut socket: &Socket) -> io::Error {
        let (mut buffer, mut unspooled) = (vec![0; READ_BYTES], 0..0);
        let (mut heard_at, mut acknowledged_at) = (Instant::now(), Instant::now());
        let mut stopped_at: Option<Instant> = None;
        // A source begins a diskless copy only once the replica has been silent for `repl-diskless-sync-delay`. Until it
        // answers PSYNC, it sends only newlines.
        let mut is_answered = false;
        while !self.is_dropped.load(Ordering::Relaxed) {
            if is_answered && acknowledged_at.elapsed() >= ACK_INTERVAL {
                self.acknowledge();
                acknowledged_at = Instant::now();
            }
            if !unspooled.is_empty() {
                unspooled.start += self.spool(&buffer[unspooled.clone()]);
                heard_at = Instant::now();
                continue;
            }
            if self.stop.load(Ordering::Relaxed)
                && stopped_at.get_or_insert_with(Instant::now).elapsed() > DRAIN_MAX
            {
                break;
            }
            match socket.read(&mut buffer) {
                Ok(0) => return io::Error::other("the source closed the connection"),
                Ok(length) => {
                    is_answered = is_answered || buffer[..length].iter().any(|byte| *byte != b'\n');
                    unspooled = 0..length;
                }
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock if stopped_at.is_some() => break,
                    ErrorKind::WouldBlock if heard_at.elapsed() < SILENCE_MAX => {}
                    ErrorKind::Interrupted => {}
                    _ => return error,
                },
            }
        }
        stopped()
    }

    /// Returns how many of the bytes the spool took. If it took none, this waits briefly for room.
    fn spool(&self, bytes: &[u8]) -> usize {
        let mut queue = lock(&self.queue);
        queue.overflow = Some(match queue.spool.push(bytes) {
            Ok(0) => "the spool file was full".to_owned(),
            Err(error) => format!("the spool file could not be written: {error}"),
            Ok(length) => {
                self.changed.notify_all();
                return length;
            }
        });
        drop(self.wait(queue, POLL_INTERVAL));
        0
    }

    fn acknowledge(&self) {
        let Some(mut socket) = self.socket.get() else { return };
        let _writing = lock(&self.writing);
        let (mut request, offset) = (Vec::new(), self.applied_offset.load(Ordering::Relaxed));
        write_command(&mut request, &[b"REPLCONF", b"ACK", offset.to_string().as_bytes()]);
        // Reading reports a broken connection, after it has delivered what has arrived.
        let _ = socket.write_all(&request);
    }

    fn wait<'a>(&self, queue: MutexGuard<'a, Queue>, timeout: Duration) -> MutexGuard<'a, Queue> {
        self.changed.wait_timeout(queue, timeout).unwrap_or_else(PoisonError::into_inner).0
    }
}

impl Request {
    fn send(&self) -> Result<Socket, Failure> {
        let failed = |error: Error| Failure::Source(error.to_string());
        let socket = self.endpoint.connect(HANDSHAKE_MAX).map_err(|error| failed(error.into()))?;
        let mut source = Connection::new(&socket);
        if let Some(login) = &self.login {
            source.log_in(login).map_err(failed)?;
        }
        match source.info("server") {
            Ok(info) => check_source(&info).map_err(Failure::Permanent)?,
            // A user for replication needs no access to INFO.
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(failed(error)),
        }
        // No port is announced, so that Sentinel never promotes this replica. Valkey refuses to send expiring hash
        // fields to a replica that names no version.
        for option in [&[&b"capa"[..], b"eof", b"capa", b"psync2"][..], &[b"version", b"9.0.0"]] {
            match source.call(&[&[&b"REPLCONF"[..]], option].concat()) {
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        let (id, next) = self
            .position
            .as_ref()
            .map_or(("?", -1), |it| (&it.replication_id[..], it.offset.saturating_add(1)));
        let mut request = Vec::new();
        write_command(&mut request, &[b"PSYNC", id.as_bytes(), next.to_string().as_bytes()]);
        source.send(&request).map_err(failed)?;
        socket.set_read_timeout(POLL_INTERVAL).map_err(Failure::reading)?;
        Ok(socket)
    }
}

/// Checks by its INFO that a server can be followed.
pub fn check_source(info: &str) -> Result<(), String> {
    if info.contains("ringlane_version:") {
        return Err("the source is a Ringlane server, and only Redis and Valkey can be followed; \
            use --join to replicate between Ringlane servers, or `ringlane import` without --follow to copy the keys"
            .to_owned());
    }
    Ok(())
}

fn stopped() -> io::Error {
    io::Error::other("the import was stopped")
}
