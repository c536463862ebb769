//! Serves the Sentinel port, at which clients ask for the address of the primary. It runs on a thread of its own and
//! touches no key. This file owns the sockets, and `session.rs` answers the commands.

mod session;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ringlane_cluster_control::{Endpoint, Referral, listen};
use ringlane_serve::{Lanes, Server};
use ringlane_settings::Settings;
use ringlane_tls::{Accepted, Listening, Service};
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

use session::{Session, Switch, View};

const CONNECTIONS_MAX: u64 = 10_000;

/// How much is read from a connection at a time.
const READ_BYTES_MAX: usize = 512;

/// A client that does not take a reply within this time is disconnected.
const SEND_MAX: Duration = Duration::from_secs(10);

/// After this idle time, the system checks whether a client still exists.
const KEEPALIVE: Duration = Duration::from_secs(300);

/// How often the primary is looked up for subscribers, and how soon a failed `accept` is repeated.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A new primary is announced this much later than it is named, so that clients which are already searching find it first.
/// The failover detector of ioredis closes its client for good if the announcement interrupts a search.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(500);

const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";
const PROTECTED: &[u8] =
    b"-DENIED Ringlane is running in protected mode because no password is set: only this \
                           machine can connect. Set requirepass, or set protected-mode to no.\r\n";

/// A connection with or without TLS.
trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

struct Sentinel {
    settings: Arc<Settings>,
    lanes: Lanes,
    port: u16,
    /// The server has only TLS ports, so this port speaks TLS and names those.
    is_tls: bool,
    next_id: AtomicI64,
    names: Vec<String>,
    room: Semaphore,
    /// Only the latest change of the primary is kept, so a slow subscriber has no queue.
    switches: watch::Sender<Option<Switch>>,
}

/// The port needs no password, so its connections may take only a quarter of the process's files.
pub fn connections_max() -> u64 {
    getrlimit(Resource::Nofile)
        .maximum
        .map_or(CONNECTIONS_MAX, |files| CONNECTIONS_MAX.min(files / 4))
}

/// Opens the Sentinel port on the server's addresses, if one is set, and serves it until the process ends.
///
/// # Errors
/// The port cannot be opened. The message says what to change.
pub fn start(settings: &Arc<Settings>, server: &Server) -> Result<(), String> {
    let Some(own) = settings.start().sentinel else { return Ok(()) };
    if server.client_addresses().is_empty() {
        return Err(
            "Sentinel clients need a TCP port, not only a Unix socket: set --port".to_owned()
        );
    }
    if own.names.is_empty() {
        return Err(
            "sentinel-names is empty: list the names that Sentinel clients ask for".to_owned()
        );
    }
    let failed = |error| format!("cannot start the thread of the Sentinel port: {error}");
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let sentinel = Arc::new(Sentinel {
        settings: Arc::clone(settings),
        lanes: server.lanes(),
        port: own.port,
        is_tls: server.addresses().is_empty(),
        next_id: AtomicI64::new(1),
        names: own.names,
        room: Semaphore::new(connections_max() as usize),
        switches: watch::Sender::new(None),
    });
    let mut tls_listeners = Vec::new();
    for address in server.client_addresses().iter().map(|it| SocketAddr::new(it.ip(), own.port)) {
        let _context = runtime.enter();
        let listener = Arc::clone(&sentinel).listen(address).map_err(|error| {
            format!(
                "cannot listen on the Sentinel port {address}: {error}. Stop the program that uses it, or change \
                 sentinel-port"
            )
        })?;
        tls_listeners.extend(listener);
        tracing::info!("answering Sentinel clients on {address}");
    }
    let run = move || {
        runtime.block_on(sentinel.announce_switches());
        drop(tls_listeners);
    };
    std::thread::Builder::new().name("sentinel".to_owned()).spawn(run).map(drop).map_err(failed)
}

impl Sentinel {
    fn primary(&self) -> Option<Endpoint> {
        self.referral()?.primary
    }

    /// The primary's `port` is of the same kind as the Sentinel port.
    fn referral(&self) -> Option<Referral> {
        let mut referral = self.lanes.referral()?;
        if self.is_tls
            && let Some(primary) = &mut referral.primary
        {
            primary.port = primary.tls_port;
        }
        Some(referral)
    }

    async fn announce_switches(&self) {
        let mut known: Option<Endpoint> = None;
        loop {
            if let Some(to) = self.primary()
                && let Some(from) = known.replace(to.clone()).filter(|from| *from != to)
            {
                sleep(ANNOUNCE_DELAY).await;
                self.switches.send_replace(Some(Switch { from, to }));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// With TLS, the port stays open as long as the result is kept.
    fn listen(self: Arc<Self>, address: SocketAddr) -> io::Result<Option<Listening>> {
        let listener = listen(address)?;
        if !self.is_tls {
            tokio::spawn(self.accept_plain(TcpListener::from_std(listener)?));
            return Ok(None);
        }
        let (lanes, runtime) = (self.lanes.clone(), Handle::current());
        let deliver = move |accepted| drop(runtime.spawn(Arc::clone(&self).admit_tls(accepted)));
        let handshakes =
            lanes.handshakes().ok_or_else(|| io::Error::other("no certificate is loaded"))?;
        handshakes.listen(listener, Service::Resp, deliver).map(Some)
    }

    async fn accept_plain(self: Arc<Self>, listener: TcpListener) {
        loop {
            if let Ok((mut socket, peer)) = listener.accept().await {
                let sentinel = Arc::clone(&self);
                tokio::spawn(async move {
                    let host = prepare(&socket)?;
                    sentinel.admit(&mut socket, peer, &host).await
                });
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn admit_tls(self: Arc<Self>, mut accepted: Accepted) -> io::Result<()> {
        let (peer, server_name) = (accepted.peer, accepted.server_name.take());
        let mut socket = accepted.into_stream().await?;
        let address = prepare(socket.get_ref().0)?;
        // Certificates seldom hold addresses.
        self.admit(&mut socket, peer, server_name.as_deref().unwrap_or(&address)).await
    }

    /// `host` is the name or address by which the client has reached this server.
    async fn admit(&self, socket: &mut dyn Socket, peer: SocketAddr, host: &str) -> io::Result<()> {
        let permit = self.room.try_acquire();
        if self.is_protected() && !peer.ip().is_loopback() {
            send(socket, PROTECTED).await?;
        } else if permit.is_err() {
            send(socket, TOO_MANY).await?;
        } else {
            self.serve(socket, peer, host).await?;
        }
        timeout(SEND_MAX, socket.shutdown()).await?
    }

    fn is_protected(&self) -> bool {
        let live = self.settings.live();
        let default = live.users.default_user();
        live.protected_mode && default.is_enabled() && default.has_no_password()
    }

    async fn serve(&self, socket: &mut dyn Socket, peer: SocketAddr, host: &str) -> io::Result<()> {
        let mut session = Session::new(self.next_id.fetch_add(1, Ordering::Relaxed));
        let (mut switches, mut is_first_read) = (self.switches.subscribe(), true);
        let mut input = [0; READ_BYTES_MAX];
        // A client that connects during the delay has no reason to reconnect.
        let mut first_primary = self.primary();
        while !session.has_ended() {
            let mut output = Vec::new();
            // Each reply is sent before the next command runs, which bounds the output.
            if !session.answer_next(&self.view(host), &mut output) {
                tokio::select! {
                    read = socket.read(&mut input) => match read? {
                        0 => break,
                        length => {
                            if std::mem::take(&mut is_first_read) && ringlane_tls::is_client_hello(&input[..length]) {
                                ringlane_tls::log_tls_at_plain_port(&peer);
                                break;
                            }
                            session.receive(&input[..length]);
                        }
                    },
                    Ok(()) = switches.changed() => {
                        if let Some(switch) = &*switches.borrow_and_update()
                            && first_primary.take().is_none_or(|it| it != switch.to)
                        {
                            session.announce(switch, &self.names, &mut output);
                        }
                    }
                }
            }
            send(socket, &output).await?;
        }
        Ok(())
    }

    /// A standalone server names itself, by the host that the client has reached.
    fn view(&self, host: &str) -> View<'_> {
        let port = if self.is_tls { self.lanes.tls_port() } else { self.lanes.main_port() };
        let referral = self.referral().unwrap_or_else(|| {
            let (id, host) = (format!("{:040x}", std::process::id()), host.to_owned());
            Referral {
                primary: Some(Endpoint { id, host, port, tls_port: port }),
                ..Referral::default()
            }
        });
        View { names: &self.names, referral, port_offset: self.port.wrapping_sub(port) }
    }
}

/// Sets the options of a new connection, and returns the address that the client has reached.
fn prepare(socket: &TcpStream) -> io::Result<String> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
    Ok(socket.local_addr()?.ip().to_string())
}

async fn send(socket: &mut dyn Socket, bytes: &[u8]) -> io::Result<()> {
    let send = async {
        socket.write_all(bytes).await?;
        socket.flush().await
    };
    timeout(SEND_MAX, send).await?
}
