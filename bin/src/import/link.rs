//! This module holds one replication connection to a source. A thread of its own connects, sends PSYNC, spools all that
//! arrives and sends acknowledgements. So a slow target does not hold up the source, and a source that hangs does not
//! hold up the end of an import.

mod acknowledgement;
mod silence;

use std::io::{self, ErrorKind, Read, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use ringlane_client::{Connection, Endpoint, Error, Login, Socket};
use ringlane_resp::write_command;

use self::acknowledgement::Acknowledgement;
use self::silence::Silence;
use super::failure::Failure;
use super::spool::Spool;
use super::stall::{OnStall, STALL_AFTER, Stall};
use super::{POLL_INTERVAL, SILENCE_MAX, lock};

/// The limit on connecting, on each reply before PSYNC, and on each write.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// The timeout that replaces `HANDSHAKE_MAX` for a query on a second connection. The query ends within ten seconds of
/// the source's last bytes.
const ASKING_MAX: Duration = Duration::from_secs(2);
/// A reader that has waited for bytes this recently is taken to be waiting still.
const AWAITED_WITHIN: Duration = Duration::from_secs(1);
/// After a diskless transfer, the source holds its commands back until the next acknowledgement.
const ACK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a source that keeps sending is still read after the import was told to stop.
const DRAIN_MAX: Duration = Duration::from_millis(250);
pub const READ_BYTES: usize = 256 << 10;

const CONNECTING: &str = "the source's name is still being resolved, or the source is slow to accept the connection and the login";
const CLOSED: &str = "the source closed the connection (its log says why; if a replica's output buffer \
    was full, raise its client-output-buffer-limit)";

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
    pub on_stall: OnStall,
}

/// Reads everything from the reply to PSYNC on. Its end is always an error, whose cause `failure` returns.
pub struct Link(Arc<Shared>);

struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// It is set once PSYNC has been sent.
    socket: OnceLock<Socket>,
    writing: Mutex<()>,
    acknowledgement: Mutex<Acknowledgement>,
    opened_at: Instant,
    /// It covers the time until PSYNC has been sent.
    slow_handshake: Mutex<Stall>,
    stop: Arc<AtomicBool>,
    is_dropped: AtomicBool,
}

struct Queue {
    spool: Spool,
    /// Why the spool last refused bytes.
    overflow: Option<String>,
    /// Why nothing more will arrive.
    end: Option<Failure>,
    /// When the reader last waited for bytes.
    awaited_at: Instant,
}

impl Link {
    /// Starts to connect. The link ends soon after `stop` is set.
    pub fn open(
        request: Request,
        directory: PathBuf,
        stop: Arc<AtomicBool>,
    ) -> Result<Self, Failure> {
        let now = Instant::now();
        let shared = Arc::new(Shared {
            queue: Mutex::new(Queue {
                spool: Spool::new(directory),
                overflow: None,
                end: None,
                awaited_at: now,
            }),
            changed: Condvar::new(),
            socket: OnceLock::new(),
            writing: Mutex::new(()),
            acknowledgement: Mutex::default(),
            opened_at: now,
            slow_handshake: Mutex::new(Stall::new(Arc::clone(&request.on_stall))),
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
        !is_idle(&queue) || (!timeout.is_zero() && !is_idle(&self.await_bytes(queue, timeout)))
    }

    /// Why the link has ended, if it has.
    pub fn failure(&self) -> Option<Failure> {
        let queue = lock(&self.0.queue);
        queue.end.clone().filter(|_| queue.spool.is_empty())
    }

    /// Notes that the target has everything up to `offset`. If that ends with a GETACK of `question_bytes`, the source is
    /// answered at once.
    pub fn set_applied(&self, offset: i64, question_bytes: u64) {
        lock(&self.0.acknowledgement).set_applied(offset, question_bytes);
        if question_bytes > 0 {
            self.0.acknowledge();
        }
    }

    fn await_bytes<'a>(
        &self,
        mut queue: MutexGuard<'a, Queue>,
        timeout: Duration,
    ) -> MutexGuard<'a, Queue> {
        queue.awaited_at = Instant::now();
        // The link's own thread cannot report this, because resolving a name has no timeout.
        if self.0.socket.get().is_none() && self.0.opened_at.elapsed() >= STALL_AFTER {
            lock(&self.0.slow_handshake).set(Some(CONNECTING));
        }
        self.0.wait(queue, timeout)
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
            queue = self.await_bytes(queue, POLL_INTERVAL);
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
                let socket = self.socket.get_or_init(|| socket);
                lock(&self.slow_handshake).set(None);
                let error = Error::Io(self.receive(socket, request));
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
    fn receive(&self, mut socket: &Socket, request: &Request) -> io::Error {
        let (mut buffer, mut unspooled) = (vec![0; READ_BYTES], 0..0);
        let mut silence = Silence::new(Arc::clone(&request.on_stall), self.opened_at);
        let (mut acknowledged_at, mut stopped_at) = (Instant::now(), None::<Instant>);
        while !self.is_dropped.load(Ordering::Relaxed) {
            // A source begins a diskless copy only once the replica has been silent for `repl-diskless-sync-delay`.
            if silence.is_answered() && acknowledged_at.elapsed() >= ACK_INTERVAL {
                self.acknowledge();
                acknowledged_at = Instant::now();
            }
            if !unspooled.is_empty() {
                silence.hear(&buffer[unspooled.clone()]);
                unspooled.start += self.spool(&buffer[unspooled.clone()]);
                continue;
            }
            if self.stop.load(Ordering::Relaxed)
                && stopped_at.get_or_insert_with(Instant::now).elapsed() > DRAIN_MAX
            {
                break;
            }
            match socket.read(&mut buffer) {
                Ok(0) => return io::Error::other(CLOSED),
                Ok(length) => unspooled = 0..length,
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock if stopped_at.is_some() => break,
                    ErrorKind::WouldBlock if silence.duration() < SILENCE_MAX => {
                        self.look_into_pause(request, &mut silence);
                    }
                    ErrorKind::Interrupted => {}
                    _ => return error,
                },
            }
        }
        stopped()
    }

    /// Asks a source that sends nothing whether it is shutting down, or why else it is silent.
    fn look_into_pause(&self, request: &Request, silence: &mut Silence) {
        let pause = lock(&self.acknowledgement).take_pause();
        if let Some(offset) = pause {
            let is_shutting_down =
                request.ask("server").is_ok_and(|info| info.contains("shutdown_in_milliseconds:"));
            lock(&self.acknowledgement).release(offset, is_shutting_down);
            return;
        }
        let queue = lock(&self.queue);
        let is_awaited = queue.spool.is_empty() && queue.awaited_at.elapsed() < AWAITED_WITHIN;
        drop(queue);
        if is_awaited {
            let applied = lock(&self.acknowledgement).applied();
            silence.check(request, applied);
        }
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
        let (mut request, offset) = (Vec::new(), lock(&self.acknowledgement).offset());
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
        let failed_at = |step: &str, error: Error| {
            Failure::Source(if error.is_timeout() {
                format!("{error} while the import was {step}")
            } else {
                error.to_string()
            })
        };
        let failed = |error| failed_at("introducing itself as a replica", error);
        let socket = self
            .endpoint
            .connect(HANDSHAKE_MAX)
            .map_err(|error| failed_at("connecting", error.into()))?;
        let mut source = Connection::new(&socket);
        if let Some(login) = &self.login {
            source.log_in(login).map_err(|error| failed_at("logging in", error))?;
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

    /// Returns a section of the source's INFO, which it asks for on a second connection.
    fn ask(&self, section: &str) -> Result<String, Error> {
        Connection::open(&self.endpoint, self.login.as_ref(), ASKING_MAX)?.info(section)
    }
}

/// Checks by its INFO that a server can be followed.
pub fn check_source(info: &str) -> Result<(), String> {
    if info.contains("ringlane_version:") {
        return Err("the source is a Ringlane server, and REPLICAOF follows only Redis and Valkey; \
            use --join to replicate between Ringlane servers, or `ringlane import --follow` to move the keys"
            .to_owned());
    }
    Ok(())
}

fn stopped() -> io::Error {
    io::Error::other("the import was stopped")
}
