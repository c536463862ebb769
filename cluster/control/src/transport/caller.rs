//! Opens a connection to a node, on which both sides prove the password and introduce themselves.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlane_cluster_core::settings::PROTOCOL_OLDEST;
use ringlane_cluster_core::upgrade::Offers;
use ringlane_cluster_core::wire::{Reader, Wire, bytes_of, read_whole};
use ringlane_tls::node::NodeTls;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use super::hello::{Handshake, Password};
use super::lookup::Resolver;
use super::message::ANSWER_BYTES_MAX;
use super::{
    Answer, Introduction, Refusal, Request, Stream, Terms, TransportError, Verdict, Welcome, frame,
    hello,
};
use crate::clock;
use crate::live::LiveOptions;

/// How long a peer has to accept a connection, and to send its hello. The name lookup has its own limit.
const HELLO_MAX: Duration = Duration::from_secs(1);

/// The time limit for the whole handshake. On a node that is short of CPU, giving up early only causes more handshakes.
pub const MEETING_MAX: Duration = Duration::from_secs(3);

/// The maximum size of the reply to an introduction.
const VERDICT_BYTES_MAX: usize = 256;

/// Connects to nodes, with the current passwords and an optional source address.
#[derive(Clone, Debug)]
pub struct Caller {
    live: Arc<dyn LiveOptions>,
    source: Option<IpAddr>,
    pub resolver: Resolver,
    offers: Arc<Mutex<Offers>>,
    tls: Arc<NodeTls>,
    is_tls_required: Arc<AtomicBool>,
}

impl Caller {
    pub fn new(live: Arc<dyn LiveOptions>, source: Option<IpAddr>) -> io::Result<Self> {
        let (resolver, offers, is_tls_required) = Default::default();
        Ok(Self {
            live,
            source,
            resolver,
            offers,
            tls: Arc::new(NodeTls::start()?),
            is_tls_required,
        })
    }

    /// Says whether the cluster requires TLS.
    pub fn require_tls(&self, is_required: bool) {
        self.is_tls_required.store(is_required, Ordering::Relaxed);
    }

    /// Whether the cluster or `tls-cluster` forbids plain connections.
    pub fn refuses_plain(&self) -> bool {
        self.is_tls_required.load(Ordering::Relaxed) || self.live.tls().checks_certificates
    }

    /// This side of a handshake under the current settings.
    pub fn handshake(&self) -> Handshake<'_> {
        let is_tls_required = self.is_tls_required.load(Ordering::Relaxed);
        Handshake {
            tls: &self.tls,
            policy: self.live.tls(),
            is_tls_required,
            hello_max: self.stretch(HELLO_MAX),
        }
    }

    pub fn passwords(&self) -> Vec<Password> {
        self.live.passwords().iter().map(|password| Password::new(password)).collect()
    }

    /// Stretches a time limit by `failure-timeout`.
    pub fn stretch(&self, limit: Duration) -> Duration {
        Duration::from_millis(self.live.failure_timeout().stretch(limit.as_millis() as u64))
    }

    /// The protocols of the nodes that have called or were called.
    pub fn offers(&self) -> MutexGuard<'_, Offers> {
        self.offers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Connects to a node and sends the introduction.
    pub async fn connect(
        &self,
        address: &str,
        introduction: &Introduction,
    ) -> Result<(Stream, Welcome), TransportError> {
        self.connect_for(address, introduction, PROTOCOL_OLDEST).await
    }

    /// Like `connect`, but requires the node to offer at least this protocol.
    async fn connect_for(
        &self,
        address: &str,
        introduction: &Introduction,
        protocol: u16,
    ) -> Result<(Stream, Welcome), TransportError> {
        let addresses = self.resolver.look_up(address).await?;
        let met = timeout(self.stretch(MEETING_MAX), async {
            let (mut stream, Terms { protocol: offered, .. }) = self.prove(&addresses).await?;
            if offered < protocol {
                return Err(TransportError::OtherVersion(offered, offered));
            }
            frame::write(&mut stream, [&bytes_of(introduction), &[]]).await?;
            let verdict = frame::read(&mut stream, VERDICT_BYTES_MAX).await?;
            match read_whole(&verdict).map_err(|_| TransportError::Malformed)? {
                Verdict::Welcome(welcome) => {
                    self.offers().note(welcome.identity, offered, clock::now());
                    Ok((stream, welcome))
                }
                Verdict::Refused(refusal) => Err(TransportError::Refused(refusal)),
            }
        });
        met.await.unwrap_or(Err(TransportError::Silent))
    }

    /// Connects with one password after the other.
    async fn prove(&self, addresses: &[SocketAddr]) -> Result<(Stream, Terms), TransportError> {
        let mut handshake = self.handshake();
        for password in self.passwords() {
            let mut met = handshake.call(self.dial(addresses).await?, &password).await;
            if matches!(met, Err(TransportError::Refused(Refusal::Plain))) {
                handshake.is_tls_required = true;
                met = handshake.call(self.dial(addresses).await?, &password).await;
            }
            if !matches!(met, Err(TransportError::OtherPassword)) {
                return met;
            }
        }
        Err(TransportError::OtherPassword)
    }

    /// Calls a node of an older protocol that was refused. It cannot read the refusal, but logs the versions of a
    /// caller that it cannot speak with.
    pub async fn explain_refusal(&self, address: &str) {
        let call = async {
            let addresses = self.resolver.look_up(address).await?;
            hello::offer_newest_only(&mut self.dial(&addresses).await?).await
        };
        // If this fails, it is repeated when that node next connects.
        let _ = timeout(HELLO_MAX, call).await;
    }

    /// Sends a single request to the node at an address.
    pub async fn ask(
        &self,
        address: &str,
        introduction: &Introduction,
        request: &Request,
        within: Duration,
    ) -> Result<(Welcome, Answer), TransportError> {
        let (mut stream, welcome) =
            self.connect_for(address, introduction, request.protocol()).await?;
        let answer = timeout(within, async {
            frame::write(&mut stream, [&0u64.to_le_bytes(), &bytes_of(request)]).await?;
            frame::read(&mut stream, ANSWER_BYTES_MAX).await
        });
        let answer = answer.await.map_err(|_| TransportError::Silent)??;
        let (_, answer) = read_answer(&answer).ok_or(TransportError::Malformed)?;
        Ok((welcome, answer))
    }

    async fn dial(&self, addresses: &[SocketAddr]) -> Result<TcpStream, TransportError> {
        let dialed = timeout(self.stretch(HELLO_MAX), self.dial_any(addresses)).await;
        Ok(dialed.map_err(|_| TransportError::Silent)??)
    }

    /// Connects to the first of a host's addresses that takes it.
    async fn dial_any(&self, addresses: &[SocketAddr]) -> io::Result<TcpStream> {
        let mut error = io::Error::other(
            "the host has no address of the same IP version as this node's source address",
        );
        for &to in addresses {
            if self.source.is_some_and(|source| source.is_ipv4() != to.is_ipv4()) {
                continue;
            }
            match self.dial_one(to).await {
                Ok(stream) => return Ok(stream),
                Err(failure) => error = failure,
            }
        }
        Err(error)
    }

    async fn dial_one(&self, to: SocketAddr) -> io::Result<TcpStream> {
        let socket = if to.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // The system may pick the port of a stopped node as the source port, and that node must still be able to bind
        // it.
        socket.set_reuseaddr(true)?;
        socket.set_nodelay(true)?;
        if let Some(source) = self.source {
            socket.bind(SocketAddr::new(source, 0))?;
        }
        socket.connect(to).await
    }
}

/// Decodes a reply and the number of its request.
pub fn read_answer(bytes: &[u8]) -> Option<(u64, Answer)> {
    let from = &mut Reader::new(bytes);
    let answer = (u64::read(from).ok()?, Answer::read(from).ok()?);
    from.end().ok().map(|()| answer)
}
