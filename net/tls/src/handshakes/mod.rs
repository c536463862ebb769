//! This module runs the threads that accept connections at TLS ports. A handshake can take longer than a lane's turn
//! may, so lanes get only finished connections. One thread accepts at each port, and all take turns at its handshakes.
//!
//! ```text
//! listen queue ─▶ accepted: awaits the hello, and then its turn ─▶ exchanging: has buffers and keys ─▶ delivered
//! ```
//! A connection waits in its stage until the next has room. Time limits apply only while the server awaits the client.

mod admission;
mod exchange;

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use rustls::HandshakeKind;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::task::AbortHandle;

use self::admission::Admission;
pub use self::admission::Stage;
pub use self::exchange::{Accepted, TLS_REQUIRED, TlsStream, is_client_hello};
use self::exchange::{Exchange, Failure};
use crate::log::LimitedLog;
use crate::{Certificates, Service};

/// How many connections of all ports together may be accepted but not delivered. Each holds a file descriptor.
const ACCEPTED_MAX: usize = 16_384;
/// They take at most `1 / FILES_PART` of the limit of open files.
const FILES_PART: u64 = 2;
/// The limit of open files from which on all of them have room.
pub const FILES_WANTED: u64 = FILES_PART * ACCEPTED_MAX as u64;
/// How many of them may exchange keys at a time.
const HANDSHAKES_MAX: usize = 4096;
/// How long a client may take for its hello, and again for the rest of its handshake. A program that opens
/// thousands of connections on one thread takes many seconds to return to the first.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(60);
/// How much a client may send before its handshake is complete. One that sends more is disconnected.
const HANDSHAKE_BYTES_MAX: usize = 64 << 10;

const LANES_PER_THREAD: usize = 8;
/// At this distance from the lanes' nice value, a thread gets a tenth of a core that it shares with a busy lane.
const NICENESS: i32 = 10;
/// The pause after `accept` has failed, which is usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub accepted: Stage,
    pub exchanging: Stage,
    pub time: Duration,
    pub bytes: usize,
}

pub const LIMITS: Limits = Limits {
    accepted: Stage { places: ACCEPTED_MAX, grace: Duration::from_secs(5) },
    exchanging: Stage { places: HANDSHAKES_MAX, grace: Duration::from_secs(30) },
    time: HANDSHAKE_TIME_MAX,
    bytes: HANDSHAKE_BYTES_MAX,
};

/// The handshakes so far, by their outcome. A connection that closes without sending anything is not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandshakeCounts {
    pub full: u64,
    pub resumed: u64,
    pub failed: u64,
    pub timed_out: u64,
    /// These were closed to make room for newer ones.
    pub evicted: u64,
    /// These are in progress, or wait for their turn.
    pub open: u64,
}

/// The handshake threads. They end when this is dropped.
#[derive(Debug)]
pub struct Handshakes {
    shared: Arc<Shared>,
    _stops: Vec<oneshot::Sender<()>>,
}

/// A port that accepts connections. Dropping this closes its socket shortly afterwards.
#[derive(Debug)]
#[must_use]
pub struct Listening(AbortHandle);

impl Drop for Listening {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[derive(Debug)]
struct Shared {
    certificates: Arc<Certificates>,
    limits: Limits,
    threads: Vec<Handle>,
    turn: AtomicUsize,
    accepted: Admission,
    exchanging: Admission,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    full: AtomicU64,
    resumed: AtomicU64,
    failed: AtomicU64,
    timed_out: AtomicU64,
    evicted: AtomicU64,
}

struct Port {
    shared: Arc<Shared>,
    number: u16,
    service: Service,
    deliver: Box<dyn Fn(Accepted) + Send + Sync>,
}

impl Handshakes {
    /// Starts one thread for every eight lanes. They inherit the caller's CPU affinity and signal mask.
    pub fn start(certificates: Arc<Certificates>, lanes: usize) -> io::Result<Self> {
        let files =
            getrlimit(Resource::Nofile).current.map_or(FILES_WANTED, |it| it.min(FILES_WANTED));
        let accepted = Stage { places: files.div_ceil(FILES_PART) as usize, ..LIMITS.accepted };
        Self::with_limits(certificates, lanes, Limits { accepted, ..LIMITS })
    }

    pub(crate) fn with_limits(
        certificates: Arc<Certificates>,
        lanes: usize,
        limits: Limits,
    ) -> io::Result<Self> {
        let (threads, stops) = (0..lanes.div_ceil(LANES_PER_THREAD).max(1))
            .map(start_thread)
            .collect::<io::Result<_>>()?;
        let shared = Shared {
            certificates,
            limits,
            threads,
            turn: AtomicUsize::new(0),
            accepted: Admission::new(limits.accepted),
            exchanging: Admission::new(limits.exchanging),
            counters: Counters::default(),
        };
        Ok(Self { shared: Arc::new(shared), _stops: stops })
    }

    /// Accepts connections until the result is dropped or the socket is shut down. `deliver` runs on a handshake
    /// thread, whose other handshakes wait while it blocks.
    pub fn listen(
        &self,
        listener: TcpListener,
        service: Service,
        deliver: impl Fn(Accepted) + Send + Sync + 'static,
    ) -> io::Result<Listening> {
        let (shared, number) = (Arc::clone(&self.shared), listener.local_addr()?.port());
        Port { shared, number, service, deliver: Box::new(deliver) }.open(listener)
    }

    /// This takes no lock, so lanes may call it.
    pub fn counts(&self) -> HandshakeCounts {
        let counters = &self.shared.counters;
        HandshakeCounts {
            full: counters.full.load(Ordering::Relaxed),
            resumed: counters.resumed.load(Ordering::Relaxed),
            failed: counters.failed.load(Ordering::Relaxed),
            timed_out: counters.timed_out.load(Ordering::Relaxed),
            evicted: counters.evicted.load(Ordering::Relaxed),
            open: self.shared.accepted.taken() as u64,
        }
    }
}

/// Starts a thread that runs until the sender is dropped.
fn start_thread(index: usize) -> io::Result<(Handle, oneshot::Sender<()>)> {
    let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
    let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
    std::thread::Builder::new().name(format!("tls-{index}")).spawn(move || {
        // On Linux this applies to the calling thread. Handshakes also work at the usual priority.
        let _ = rustix::process::nice(NICENESS);
        let _ = runtime.block_on(stopped);
    })?;
    Ok((handle, stop))
}

impl Shared {
    /// Completes when a client has taken too long in the stage that it has just entered.
    async fn interruption(&self, stage: &Admission) -> Failure {
        let eviction = tokio::time::timeout(self.limits.time, stage.eviction()).await;
        eviction.map_or(Failure::TimedOut(self.limits.time), |()| Failure::Evicted)
    }

    fn next_thread(&self) -> &Handle {
        &self.threads[self.turn.fetch_add(1, Ordering::Relaxed) % self.threads.len()]
    }
}

impl Port {
    fn open(self, listener: TcpListener) -> io::Result<Listening> {
        let thread = self.shared.next_thread().clone();
        let _context = thread.enter();
        listener.set_nonblocking(true)?;
        let listener = tokio::net::TcpListener::from_std(listener)?;
        Ok(Listening(thread.spawn(Arc::new(self).accept_all(listener)).abort_handle()))
    }

    async fn accept_all(self: Arc<Self>, listener: tokio::net::TcpListener) {
        static LOG: LimitedLog = LimitedLog::new();
        loop {
            // The thread that does the handshake registers the socket again.
            match listener.accept().await.and_then(|(socket, peer)| Ok((socket.into_std()?, peer)))
            {
                Ok((socket, peer)) => {
                    let place = self.shared.accepted.admit().await;
                    self.shared.next_thread().spawn(Arc::clone(&self).serve(socket, peer, place));
                }
                // The socket has been shut down.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => return,
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    LOG.warn(format_args!(
                        "cannot accept a connection at the TLS port {}: {error}",
                        self.number
                    ));
                    let _demands = (self.shared.accepted.demand(), self.shared.exchanging.demand());
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(
        self: Arc<Self>,
        socket: TcpStream,
        peer: SocketAddr,
        _place: OwnedSemaphorePermit,
    ) {
        let exchange = match self.await_hello(socket).await {
            Ok(exchange) => exchange,
            Err(failure) => return self.record(peer, &failure),
        };
        let _turn = self.shared.exchanging.admit().await;
        // The box keeps the tasks of waiting connections small.
        Box::pin(self.shake_hands(exchange, peer)).await;
    }

    async fn await_hello(&self, socket: TcpStream) -> Result<Exchange, Failure> {
        let exchange = Exchange::new(socket, self.shared.limits.bytes)?;
        tokio::select! {
            biased;
            arrived = exchange.await_hello() => arrived?,
            failure = self.shared.interruption(&self.shared.accepted) => return Err(failure),
        }
        Ok(exchange)
    }

    async fn shake_hands(&self, mut exchange: Exchange, peer: SocketAddr) {
        let Shared { certificates, exchanging, counters, .. } = &*self.shared;
        let mut interruption = std::pin::pin!(self.shared.interruption(exchanging));
        let outcome = tokio::select! {
            // A client that has answered is not at fault if this thread is late.
            biased;
            outcome = exchange.run(certificates, self.service) => outcome,
            failure = &mut interruption => return self.record(peer, &failure),
        };
        match outcome {
            Ok(session) => match exchange.finish(session, peer) {
                Ok(accepted) => {
                    let is_resumed =
                        accepted.connection.handshake_kind() == Some(HandshakeKind::Resumed);
                    let counter = if is_resumed { &counters.resumed } else { &counters.full };
                    counter.fetch_add(1, Ordering::Relaxed);
                    (self.deliver)(accepted);
                }
                Err(error) => self.record(peer, &error.into()),
            },
            Err(failure) => {
                self.record(peer, &failure);
                tokio::select! {
                    _ = exchange.refuse() => {}
                    _ = interruption => {}
                }
            }
        }
    }

    fn record(&self, peer: SocketAddr, failure: &Failure) {
        static LOGS: [LimitedLog; 6] = [const { LimitedLog::new() }; 6];
        let [plain, certificate, protocol, broken, slow, crowded] = &LOGS;
        let Counters { failed, timed_out, evicted, .. } = &self.shared.counters;
        let (counter, log) = match failure {
            Failure::Probe => return,
            Failure::Plain => (failed, plain),
            Failure::Tls(rustls::Error::InvalidCertificate(_)) => (failed, certificate),
            Failure::Tls(_) | Failure::TooLong(_) => (failed, protocol),
            Failure::Io(_) => (failed, broken),
            Failure::TimedOut(_) => (timed_out, slow),
            Failure::Evicted => (evicted, crowded),
        };
        counter.fetch_add(1, Ordering::Relaxed);
        log.warn(format_args!(
            "the TLS handshake with {peer} failed: {failure} (port {})",
            self.number
        ));
    }
}
