//! This module does the server's side of one handshake. Its caller bounds the time.

use std::io::{self, ErrorKind, Read};
use std::net::{self, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{RecvFlags, recv};
use rustls::pki_types::UnixTime;
use rustls::server::{AcceptedAlert, Acceptor};
use rustls::{ServerConfig, ServerConnection};
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use crate::{Certificates, Service, explain};

/// The first byte of a handshake record.
const HANDSHAKE_RECORD: u8 = 22;
/// A record begins with its type (1), version (2) and length (2).
const RECORD_HEADER_BYTES: usize = 5;
/// A longer first record is not awaited in full. A hello with a post-quantum key takes about 2 KiB.
const PEEKED_BYTES_MAX: usize = 4096;

/// The error reply to a RESP client that connects without TLS.
pub const TLS_REQUIRED: &str = "ERR this port requires TLS; connect with rediss:// or --tls";
const HTTP_REFUSAL: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: text/plain\r\n\r\n\
    This port requires TLS. Connect with https://.\n";

pub type TlsStream = tokio_rustls::server::TlsStream<TcpStream>;

/// Whether the first bytes of a connection begin a TLS handshake.
pub fn is_client_hello(bytes: &[u8]) -> bool {
    matches!(bytes, [HANDSHAKE_RECORD, 3, ..])
}

/// A connection whose handshake is complete.
#[derive(Debug)]
pub struct Accepted {
    /// The socket is non-blocking, and has `TCP_NODELAY`.
    pub socket: net::TcpStream,
    pub peer: SocketAddr,
    /// This has nothing left to send, but may hold the client's first request. Pass it to `Cipher::new`.
    pub connection: ServerConnection,
    /// The name in the client's certificate, according to `tls-auth-clients-user`.
    pub certificate_name: Option<Box<[u8]>>,
    /// The host name that the client asked for (SNI).
    pub server_name: Option<Box<str>>,
    config: Arc<ServerConfig>,
}

impl Accepted {
    /// Registers the socket with the caller's runtime. This never waits.
    pub async fn into_stream(self) -> io::Result<TlsStream> {
        let Self { socket, connection, config, .. } = self;
        // tokio-rustls has no other way to adopt an established connection.
        TlsAcceptor::from(config)
            .accept_with(TcpStream::from_std(socket)?, |new| *new = connection)
            .await
    }
}

/// Why a handshake has ended without a connection.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The client closed the connection without sending anything, as a load balancer's health check does.
    #[error("it sent nothing")]
    Probe,
    #[error("a plain client connected without TLS to the TLS port")]
    Plain,
    #[error("{}", explain(.0))]
    Tls(rustls::Error),
    #[error("{0}")]
    Io(io::Error),
    #[error("it did not finish within {0} bytes")]
    TooLong(usize),
    #[error("it did not finish within {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("too many handshakes are open, and it kept others waiting")]
    Evicted,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// The result of a handshake, without its socket.
pub struct Session {
    connection: ServerConnection,
    config: Arc<ServerConfig>,
    certificate_name: Option<Box<[u8]>>,
}

pub struct Exchange {
    socket: TcpStream,
    first_byte: Option<u8>,
    received_bytes: usize,
    received_bytes_max: usize,
    /// After a failure, this tells the client the cause.
    unsent: Vec<u8>,
}

impl Exchange {
    /// The socket must be non-blocking.
    pub fn new(socket: net::TcpStream, received_bytes_max: usize) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let socket = TcpStream::from_std(socket)?;
        Ok(Self {
            socket,
            first_byte: None,
            received_bytes: 0,
            received_bytes_max,
            unsent: Vec::new(),
        })
    }

    /// Waits until the client's first record has arrived, or it is clear that none will. The bytes stay in the socket,
    /// so a connection needs no buffers before `run`.
    pub async fn await_hello(&self) -> io::Result<()> {
        while !self.socket.ready(Interest::READABLE).await?.is_read_closed() {
            match self.socket.try_io(Interest::READABLE, || self.peek_record()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                // `run` finds out why the connection has ended.
                Ok(()) | Err(_) => break,
            }
        }
        Ok(())
    }

    /// Fails with `WouldBlock` while the first record is incomplete.
    fn peek_record(&self) -> io::Result<()> {
        let mut buffer = [0; PEEKED_BYTES_MAX];
        let (length, _) = recv(&self.socket, &mut buffer[..], RecvFlags::PEEK)?;
        let needed = match buffer[..length] {
            [HANDSHAKE_RECORD, 3, _, high, low, ..] => {
                RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]))
            }
            [HANDSHAKE_RECORD, ..] => RECORD_HEADER_BYTES,
            _ => 0,
        };
        if length < needed.min(PEEKED_BYTES_MAX) {
            Err(ErrorKind::WouldBlock.into())
        } else {
            Ok(())
        }
    }

    pub async fn run(
        &mut self,
        certificates: &Certificates,
        service: Service,
    ) -> Result<Session, Failure> {
        let hello = self.receive_hello(service).await?;
        let loaded = certificates.current();
        let config = loaded.server_config(service, hello.client_hello().named_groups());
        let mut connection =
            hello.into_connection(Arc::clone(&config)).map_err(|error| self.alert(error))?;
        loop {
            let outcome = connection.process_new_packets();
            while connection.wants_write() {
                connection.write_tls(&mut self.unsent)?;
            }
            outcome.map_err(Failure::Tls)?;
            self.send().await?;
            if !connection.is_handshaking() {
                let certificate_name =
                    loaded.identify(&connection, UnixTime::now()).map_err(Failure::Tls)?;
                return Ok(Session { connection, config, certificate_name });
            }
            self.receive(|socket| connection.read_tls(socket)).await?;
        }
    }

    pub fn finish(self, session: Session, peer: SocketAddr) -> io::Result<Accepted> {
        let Session { connection, config, certificate_name } = session;
        let (socket, server_name) =
            (self.socket.into_std()?, connection.server_name().map(Box::from));
        Ok(Accepted { socket, peer, connection, certificate_name, server_name, config })
    }

    /// Sends the cause of a failure, and waits for the client to close. Closing a socket with unread bytes would
    /// reset the connection, and the client would report only that.
    pub async fn refuse(&mut self) -> io::Result<()> {
        if !self.unsent.is_empty() {
            self.send().await?;
            self.socket.shutdown().await?;
            while self.receive(|socket| socket.read(&mut [0; 4096])).await.is_ok() {}
        }
        Ok(())
    }

    async fn receive_hello(
        &mut self,
        service: Service,
    ) -> Result<rustls::server::Accepted, Failure> {
        let mut acceptor = Acceptor::default();
        loop {
            self.receive(|socket| acceptor.read_tls(socket)).await?;
            if self.first_byte != Some(HANDSHAKE_RECORD) {
                self.unsent = match service {
                    Service::Resp => format!("-{TLS_REQUIRED}\r\n").into_bytes(),
                    Service::Http => HTTP_REFUSAL.to_vec(),
                };
                return Err(Failure::Plain);
            }
            if let Some(hello) = acceptor.accept().map_err(|error| self.alert(error))? {
                return Ok(hello);
            }
        }
    }

    fn alert(&mut self, (error, mut alert): (rustls::Error, AcceptedAlert)) -> Failure {
        alert.write_all(&mut self.unsent).map_or_else(Failure::Io, |()| Failure::Tls(error))
    }

    async fn send(&mut self) -> io::Result<()> {
        self.socket.write_all(&std::mem::take(&mut self.unsent)).await
    }

    /// Waits until `read` has got some bytes from the socket.
    async fn receive(
        &mut self,
        mut read: impl FnMut(&mut dyn Read) -> io::Result<usize>,
    ) -> Result<(), Failure> {
        if self.received_bytes == self.received_bytes_max {
            return Err(Failure::TooLong(self.received_bytes_max));
        }
        loop {
            self.socket.readable().await?;
            match read(self) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) | Err(_) if self.first_byte.is_none() => return Err(Failure::Probe),
                Ok(0) => {
                    return Err(io::Error::other(
                        "it closed the connection, and may not trust our certificate",
                    )
                    .into());
                }
                Ok(_) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Read for Exchange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let room = buffer.len().min(self.received_bytes_max - self.received_bytes);
        let length = self.socket.try_read(&mut buffer[..room])?;
        self.received_bytes += length;
        self.first_byte = self.first_byte.or(buffer[..length].first().copied());
        Ok(length)
    }
}
