//! Serves the Sentinel port, at which clients ask for the primary and its replicas, and hear of changes. It runs on a
//! thread of its own and touches no key. This file owns the clients' sockets.
//!
//! ```text
//! table, probes ─▶ watcher ─▶ monitor ─▶ view ─┬─▶ replies ─┬─▶ session ─▶ client
//!                                              └─▶ events ──┘
//! ```

mod commands;
mod events;
mod monitor;
mod replies;
mod session;
mod view;
mod watcher;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use ringlane_cluster_control::{Options, listen};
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

use monitor::Ports;
use replies::Query;
use session::{Next, Session};
use view::{Place, View};
use watcher::Watcher;

const CONNECTIONS_MAX: u64 = 10_000;

/// How much is read from a connection at a time.
const READ_BYTES_MAX: usize = 512;

/// A client that does not take a reply within this time is disconnected.
const SEND_MAX: Duration = Duration::from_secs(10);

/// After this idle time, the system checks whether a client still exists.
const KEEPALIVE: Duration = Duration::from_secs(300);

/// How soon a failed `accept` is repeated.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How long a node that stops waits for its events to be sent.
const ANNOUNCE_MAX: Duration = Duration::from_millis(100);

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
    /// The main port of the same kind as this one.
    main_port: u16,
    /// The server has only TLS ports, so this port speaks TLS and names those.
    is_tls: bool,
    next_id: AtomicI64,
    names: Vec<String>,
    room: Semaphore,
    started_at: Instant,
    /// None for a standalone server.
    watcher: Option<Arc<Watcher>>,
}

/// Lets a cluster node that stops tell the subscribers of its Sentinel port.
pub struct Announcer {
    watcher: Arc<Watcher>,
    runtime: Handle,
}

/// The port needs no password, so its connections may take only a quarter of the process's files.
pub fn connections_max() -> u64 {
    getrlimit(Resource::Nofile)
        .maximum
        .map_or(CONNECTIONS_MAX, |files| CONNECTIONS_MAX.min(files / 4))
}

/// Opens the Sentinel port on the server's addresses, if one is set, and serves it until the process ends. A
/// cluster node gives the options of its control plane, and gets an announcer.
///
/// # Errors
/// The port cannot be opened. The message says what to change.
pub fn start(
    settings: &Arc<Settings>,
    server: &Server,
    cluster: Option<&Options>,
) -> Result<Option<Announcer>, String> {
    let Some(own) = settings.start().sentinel else { return Ok(None) };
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
    let (lanes, is_tls) = (server.lanes(), server.addresses().is_empty());
    let main_port = if is_tls { lanes.tls_port() } else { lanes.main_port() };
    let has_role_port = settings.start().role_port.is_some();
    let ports = Ports { is_tls, has_role_port, sentinel_offset: own.port.wrapping_sub(main_port) };
    let watch =
        |it| Watcher::start(Arc::clone(settings), lanes.clone(), ports, it, runtime.handle());
    let watcher = cluster.map(watch).transpose().map_err(failed)?;
    let announcer =
        watcher.clone().map(|watcher| Announcer { watcher, runtime: runtime.handle().clone() });
    let sentinel = Arc::new(Sentinel {
        settings: Arc::clone(settings),
        lanes,
        main_port,
        is_tls,
        next_id: AtomicI64::new(1),
        names: own.names,
        room: Semaphore::new(connections_max() as usize),
        started_at: Instant::now(),
        watcher,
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
        runtime.block_on(std::future::pending::<()>());
        drop(tls_listeners);
    };
    std::thread::Builder::new().name("sentinel".to_owned()).spawn(run).map_err(failed)?;
    Ok(announcer)
}

impl Announcer {
    /// Sends clients away from this node, and waits until subscribers have been told all that has happened so far.
    pub fn announce_stop(&self) {
        self.watcher.note_stopping();
        self.watcher.look();
        // This task is queued behind the connections that have just been woken.
        let (done, waits) = mpsc::channel();
        self.runtime.spawn(async move { done.send(()) });
        let _ = waits.recv_timeout(ANNOUNCE_MAX);
    }
}

impl Sentinel {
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
                sleep(ACCEPT_PAUSE).await;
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
        let mut session = Session::new(self.next_id.fetch_add(1, Ordering::Relaxed), &self.names);
        let mut views = self.watcher.as_ref().map(|it| it.subscribe());
        let (mut input, mut is_first_read, mut is_checked) = ([0; READ_BYTES_MAX], true, false);
        while !session.has_ended() {
            // Each reply is sent before the next command runs, which bounds the output.
            let mut output = Vec::new();
            match session.parse_next(&mut output) {
                Next::Command(command) => {
                    // One check is enough for the commands that have arrived together.
                    if let Some(watcher) = &self.watcher
                        && command.query().is_some_and(Query::has_flags)
                        && !std::mem::replace(&mut is_checked, true)
                    {
                        watcher.check_nodes().await;
                    }
                    session.answer(&command, &self.view(host), &mut output);
                }
                Next::Nothing => {}
                Next::Incomplete => tokio::select! {
                    read = socket.read(&mut input) => match read? {
                        0 => break,
                        length => {
                            if std::mem::take(&mut is_first_read) && ringlane_tls::is_client_hello(&input[..length]) {
                                ringlane_tls::log_tls_at_plain_port(&peer);
                                break;
                            }
                            session.receive(&input[..length]);
                            is_checked = false;
                        }
                    },
                    Some(view) = next_view(views.as_mut()) => session.follow(&view, &mut output),
                },
            }
            send(socket, &output).await?;
        }
        Ok(())
    }

    /// A standalone server names itself, by the host that the client has reached.
    fn view(&self, host: &str) -> Arc<View> {
        if let Some(watcher) = &self.watcher {
            return watcher.look();
        }
        let place = Place { host: host.to_owned(), port: self.main_port };
        Arc::new(View::standalone(place, self.started_at, Instant::now()))
    }
}

/// Waits for a view with events. A standalone server has none.
async fn next_view(views: Option<&mut watch::Receiver<Arc<View>>>) -> Option<Arc<View>> {
    let views = views?;
    views.changed().await.ok()?;
    Some(Arc::clone(&views.borrow_and_update()))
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
