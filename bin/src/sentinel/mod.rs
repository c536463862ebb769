//! Serves the Sentinel port, at which clients ask for the address of the primary. It runs on a thread of its own and
//! touches no key. This file owns the sockets, and `session.rs` answers the commands.

mod session;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlane_cluster_control::{Endpoint, Referral, listen};
use ringlane_serve::{Lanes, Server};
use ringlane_settings::Settings;
use rustix::net::sockopt;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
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

struct Sentinel {
    settings: Arc<Settings>,
    lanes: Lanes,
    port: u16,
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
    if server.addresses().is_empty() {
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
        names: own.names,
        room: Semaphore::new(connections_max() as usize),
        switches: watch::Sender::new(None),
    });
    for address in server.addresses().iter().map(|it| SocketAddr::new(it.ip(), own.port)) {
        let _context = runtime.enter();
        let listener = listen(address).and_then(TcpListener::from_std).map_err(|error| {
            format!(
                "cannot listen on the Sentinel port {address}: {error}. Stop the program that uses it, or change \
                 sentinel-port"
            )
        })?;
        runtime.spawn(Arc::clone(&sentinel).accept(listener));
        tracing::info!("answering Sentinel clients on {address}");
    }
    let run = move || runtime.block_on(sentinel.announce_switches());
    std::thread::Builder::new().name("sentinel".to_owned()).spawn(run).map(drop).map_err(failed)
}

impl Sentinel {
    fn primary(&self) -> Option<Endpoint> {
        self.lanes.referral()?.primary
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

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        for id in 1..i64::MAX {
            if let Ok((socket, _)) = listener.accept().await {
                let sentinel = Arc::clone(&self);
                tokio::spawn(async move { sentinel.admit(socket, id).await });
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn admit(&self, mut socket: TcpStream, id: i64) -> io::Result<()> {
        let live = self.settings.live();
        if live.protected_mode
            && live.requirepass.is_none()
            && !socket.peer_addr()?.ip().is_loopback()
        {
            return send(&mut socket, PROTECTED).await;
        }
        let Ok(_permit) = self.room.try_acquire() else { return send(&mut socket, TOO_MANY).await };
        socket.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
        self.serve(socket, Session::new(id)).await
    }

    async fn serve(&self, mut socket: TcpStream, mut session: Session) -> io::Result<()> {
        let (mut switches, local) = (self.switches.subscribe(), socket.local_addr()?);
        let mut input = [0; READ_BYTES_MAX];
        // A client that connects during the delay has no reason to reconnect.
        let mut first_primary = self.primary();
        while !session.has_ended() {
            let mut output = Vec::new();
            // Each reply is sent before the next command runs, which bounds the output.
            if !session.answer_next(&self.view(local), &mut output) {
                tokio::select! {
                    read = socket.read(&mut input) => match read? {
                        0 => break,
                        length => session.receive(&input[..length]),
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
            send(&mut socket, &output).await?;
        }
        Ok(())
    }

    /// A standalone server names itself, at the address that the client has reached.
    fn view(&self, local: SocketAddr) -> View<'_> {
        let port = self.lanes.main_port();
        let referral = self.lanes.referral().unwrap_or_else(|| {
            let (id, host) = (format!("{:040x}", std::process::id()), local.ip().to_string());
            Referral { primary: Some(Endpoint { id, host, port }), ..Referral::default() }
        });
        View { names: &self.names, referral, port_offset: self.port.wrapping_sub(port) }
    }
}

async fn send(socket: &mut TcpStream, bytes: &[u8]) -> io::Result<()> {
    timeout(SEND_MAX, socket.write_all(bytes)).await?
}
