//! This module provides TLS 1.3 between nodes.
//!
//! By default, each side shows a raw public key that its process has drawn, and accepts any key. That authenticates
//! nobody, so both sides must then prove a shared secret over the connection's [`Binding`]. With `tls-cluster`, they show
//! certificates instead, and prove the secret as well.
//!
//! | file | owns |
//! |---|---|
//! | `configs.rs` | the configurations for raw public keys and for certificates |
//! | `raw_keys.rs` | the key pair, and the verifier that accepts any key |
//! | `tickets.rs` | the tickets with which a caller resumes |

mod configs;
mod raw_keys;
mod tickets;

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConnectionCommon};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{Certificates, Cipher};
use configs::{CertificateConfigs, RawConfigs};

/// The exporter's label for channel bindings, from RFC 9266.
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// A value that only the two ends of one TLS connection share.
pub type Binding = [u8; 32];

pub type NodeStream = tokio_rustls::TlsStream<TcpStream>;

/// The certificates of one side.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// A node's own. Other nodes' certificates must be from its CA, and may have any host name.
    Node(Arc<Certificates>),
    /// Those of a command line, with the name that the node's certificate must have.
    Client(Arc<ClientConfig>, ServerName<'static>),
}

/// A key pair, the tickets for resumption, and a thread for handshakes, which ends when this is dropped. The caller
/// limits the number and the duration of handshakes. Dropping the future of one closes its socket.
#[derive(Debug)]
pub struct NodeTls {
    raw: RawConfigs,
    certified: Mutex<Option<Arc<CertificateConfigs>>>,
    names: RandomState,
    thread: Handle,
    _end: oneshot::Sender<()>,
}

impl NodeTls {
    pub fn start() -> io::Result<Self> {
        let raw = RawConfigs::new().map_err(io::Error::other)?;
        // Sockets stay registered with the caller's runtime, so this one needs no I/O driver.
        let runtime = Builder::new_current_thread().build()?;
        let (thread, (end, ended)) = (runtime.handle().clone(), oneshot::channel());
        std::thread::Builder::new()
            .name("cluster-tls".to_owned())
            .spawn(move || runtime.block_on(ended))?;
        Ok(Self { raw, certified: Mutex::default(), names: RandomState::new(), thread, _end: end })
    }

    /// Runs the caller's side of a handshake, with certificates if some are given.
    pub async fn connect(
        &self,
        socket: TcpStream,
        credentials: Option<&Credentials>,
    ) -> io::Result<(NodeStream, Binding)> {
        // Tickets are kept by name, and nodes may share a host. This name is neither sent nor checked.
        let name = format!("node-{:x}", self.names.hash_one(socket.peer_addr()?));
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let (config, name) = match credentials {
            None => (self.raw.client(), name),
            Some(Credentials::Node(certificates)) => {
                (self.certified(certificates)?.client()?, name)
            }
            Some(Credentials::Client(config, name)) => (Arc::clone(config), name.clone()),
        };
        self.on_thread(async move {
            let stream = TlsConnector::from(config).connect(name, socket).await?;
            let binding = binding(stream.get_ref().1)?;
            Ok((stream.into(), binding))
        })
        .await
    }

    /// Runs the called side of a handshake. With `checks_caller`, the caller needs a certificate from the CA.
    pub async fn accept(
        &self,
        socket: TcpStream,
        credentials: Option<&Credentials>,
        checks_caller: bool,
    ) -> io::Result<(NodeStream, Binding)> {
        let config = match credentials {
            Some(Credentials::Node(certificates)) => {
                self.certified(certificates)?.server(checks_caller)?
            }
            None if !checks_caller => self.raw.server(),
            None | Some(Credentials::Client(..)) => return Err(configs::no_ca()),
        };
        self.on_thread(async move {
            let stream = TlsAcceptor::from(config).accept(socket).await?;
            let binding = binding(stream.get_ref().1)?;
            Ok((stream.into(), binding))
        })
        .await
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        handshake: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        // Unlike a `JoinHandle`, a set aborts its task when it is dropped.
        let mut task = JoinSet::new();
        task.spawn_on(handshake, &self.thread);
        task.join_next().await.expect("the set has a task")?
    }

    fn certified(&self, certificates: &Certificates) -> io::Result<Arc<CertificateConfigs>> {
        let mut cached = self.certified.lock().unwrap_or_else(PoisonError::into_inner);
        let configs = match cached.take().filter(|it| it.are_current(certificates)) {
            Some(configs) => configs,
            None => Arc::new(CertificateConfigs::new(certificates).map_err(io::Error::other)?),
        };
        Ok(Arc::clone(cached.insert(configs)))
    }
}

/// Separates a flushed stream into its socket and its cipher, which holds what was received and not yet read.
pub fn into_parts(stream: NodeStream) -> (TcpStream, Cipher) {
    match stream {
        NodeStream::Client(stream) => {
            let (socket, connection) = stream.into_inner();
            (socket, Cipher::new(connection))
        }
        NodeStream::Server(stream) => {
            let (socket, connection) = stream.into_inner();
            (socket, Cipher::new(connection))
        }
    }
}

fn binding<Side>(connection: &ConnectionCommon<Side>) -> io::Result<Binding> {
    connection
        .export_keying_material(Binding::default(), BINDING_LABEL, None)
        .map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use rustls::HandshakeKind::{self, Full, Resumed};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn sockets(listener: &TcpListener) -> (TcpStream, TcpStream) {
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let far = listener.accept().await.unwrap().0;
        near.set_nodelay(true).and(far.set_nodelay(true)).unwrap();
        (near, far)
    }

    async fn meet(
        caller: &NodeTls,
        server: &NodeTls,
        at: &TcpListener,
    ) -> (HandshakeKind, Binding) {
        let (near, far) = sockets(at).await;
        let ((mut near, binding), (mut far, same)) =
            tokio::try_join!(caller.connect(near, None), server.accept(far, None, false)).unwrap();
        assert_eq!(binding, same);
        far.write_all(b"abc").await.unwrap();
        assert_eq!(near.read_u8().await.unwrap(), b'a');
        let (kind, mut rest) = (near.get_ref().1.handshake_kind().unwrap(), Vec::new());
        into_parts(near).1.decrypt(&[], &mut rest).unwrap();
        assert_eq!(rest, b"bc");
        (kind, binding)
    }

    #[tokio::test]
    async fn connections_resume_until_their_tickets_are_displaced_or_the_peer_restarts() {
        let [caller, one, other] = [(); 3].map(|()| NodeTls::start().unwrap());
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (here, there) = (listen().await, listen().await);
        let first = meet(&caller, &one, &here).await;
        assert_eq!(meet(&caller, &other, &there).await.0, Full);
        let second = meet(&caller, &one, &here).await;
        assert_eq!((first.0, second.0), (Full, Resumed));
        assert_ne!(first.1, second.1);
        for _ in 0..tickets::TICKETS_MAX {
            assert_eq!(meet(&caller, &other, &there).await.0, Resumed);
        }
        assert_eq!(meet(&caller, &one, &here).await.0, Full);
        assert_eq!(meet(&caller, &NodeTls::start().unwrap(), &here).await.0, Full);
    }

    #[tokio::test]
    async fn a_handshake_that_is_given_up_closes_its_socket() {
        let (mut near, far) = sockets(&TcpListener::bind("127.0.0.1:0").await.unwrap()).await;
        let tls = NodeTls::start().unwrap();
        let handshake = tls.accept(far, None, false);
        assert!(tokio::time::timeout(std::time::Duration::ZERO, handshake).await.is_err());
        assert_eq!(near.read(&mut [0]).await.unwrap(), 0);
    }
}
