//! Opens the HTTP ports, and starts and stops the server.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use ringlane_serve::Lanes;
use ringlane_settings::{HttpPort, Settings};
use tokio::sync::watch;

use crate::accept::Acceptor;
use crate::cluster::ClusterStatus;
use crate::observe::Watcher;
use crate::state::State;
use crate::threads::Threads;

/// Why the HTTP server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Listening on this address failed. No socket stays open.
    #[error(
        "cannot listen on {0} for HTTP: {1}; choose another port with \
         --http-port (0 for none) or other addresses with --http-bind"
    )]
    Listen(SocketAddr, io::Error),
    /// The first thread could not be started.
    #[error("cannot start the HTTP thread: {0}")]
    Thread(io::Error),
}

/// Ports that are open but not served yet.
pub struct HttpListeners {
    listeners: Vec<TcpListener>,
    addresses: Vec<SocketAddr>,
}

impl HttpListeners {
    /// No ports. The first thread then only evaluates alerts.
    pub fn none() -> Self {
        Self { listeners: Vec::new(), addresses: Vec::new() }
    }

    /// Opens the ports. If the default port is in use, the system chooses another.
    ///
    /// # Errors
    /// Listening on a required address failed.
    pub fn open(wanted: &HttpPort, backlog: u32) -> Result<Self, StartError> {
        match Self::open_at(wanted, wanted.port, backlog) {
            Err(StartError::Listen(address, error))
                if !wanted.port_is_given && error.kind() == io::ErrorKind::AddrInUse =>
            {
                tracing::info!(
                    "{address} is in use, so HTTP listens on a port that the system chooses"
                );
                Self::open_at(wanted, 0, backlog)
            }
            opened => opened,
        }
    }

    fn open_at(wanted: &HttpPort, port: u16, backlog: u32) -> Result<Self, StartError> {
        let mut ports = Self::none();
        for bind in &wanted.bind {
            // With port 0, the other addresses use the port that the first one got.
            let port = ports.addresses.first().map_or(port, SocketAddr::port);
            let address = SocketAddr::new(bind.address, port);
            match listen(address, backlog) {
                Ok((listener, address)) => {
                    ports.listeners.push(listener);
                    ports.addresses.push(address);
                }
                Err(error) if bind.optional => {
                    tracing::debug!(%address, %error, "skipping an optional HTTP address");
                }
                Err(error) => return Err(StartError::Listen(address, error)),
            }
        }
        Ok(ports)
    }

    /// Starts serving HTTP. `cluster` provides the status if this server is part of a cluster.
    ///
    /// # Errors
    /// The first thread could not be started.
    pub fn serve(
        self,
        settings: &Arc<Settings>,
        lanes: Lanes,
        cluster: Option<ClusterStatus>,
    ) -> Result<Http, StartError> {
        let (end, ends) = watch::channel(());
        let state = Arc::new(State::new(Arc::clone(settings), lanes, cluster));
        let (threads, first) = Threads::start(&state, ends.clone()).map_err(StartError::Thread)?;
        let _context = first.enter();
        tokio::spawn(Watcher::new(Arc::clone(&state)).watch(!self.listeners.is_empty()));
        let acceptor = Acceptor::new(state, Arc::clone(&threads), ends);
        for (listener, address) in self.listeners.into_iter().zip(&self.addresses) {
            Arc::clone(&acceptor)
                .listen(listener)
                .map_err(|error| StartError::Listen(*address, error))?;
        }
        Ok(Http { addresses: self.addresses, end, threads })
    }
}

fn listen(address: SocketAddr, backlog: u32) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::from(ringlane_serve::listen(address, backlog)?);
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}

/// The running HTTP server.
pub struct Http {
    addresses: Vec<SocketAddr>,
    end: watch::Sender<()>,
    threads: Arc<Threads>,
}

impl Http {
    /// The addresses that it listens on, with their actual ports.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stops accepting requests, lets responses in progress finish, and ends the threads.
    pub fn end(self) {
        let _ = self.end.send(());
        self.threads.join();
    }
}
