//! This module opens TCP, TLS and Unix sockets with timeouts.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use crate::Socket;

/// A socket of any kind.
pub trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// The address at which a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Tcp(String, u16),
    #[cfg(feature = "tls")]
    Tls(String, u16, ringlane_tls::Connector),
    Unix(PathBuf),
}

impl Endpoint {
    /// Returns the address of another node of this server's cluster, with TLS if this has it. A node without a host
    /// is on this server's host.
    #[must_use]
    pub fn sibling(&self, host: Option<String>, port: u16) -> Self {
        let or = |own: &str| host.unwrap_or_else(|| own.to_owned());
        match self {
            Self::Tcp(own, _) => Self::Tcp(or(own), port),
            #[cfg(feature = "tls")]
            Self::Tls(own, _, connector) => Self::Tls(or(own), port, connector.clone()),
            Self::Unix(_) => Self::Tcp(or("localhost"), port),
        }
    }

    /// Opens a socket on which each read and write fails after `timeout` without progress.
    pub fn connect(&self, timeout: Duration) -> io::Result<Socket> {
        match self {
            Self::Tcp(host, port) => Ok(Socket::Tcp(connect_host(host, *port, timeout)?)),
            #[cfg(feature = "tls")]
            Self::Tls(host, port, connector) => {
                let (connection, stream) =
                    (connector.begin(host)?, connect_host(host, *port, timeout)?);
                Ok(Socket::Tls(Box::new(crate::tls::TlsSocket::connect(
                    stream, connection, timeout,
                )?)))
            }
            Self::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                Ok(Socket::Unix(stream))
            }
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) => write!(formatter, "{host}:{port}"),
            #[cfg(feature = "tls")]
            Self::Tls(host, port, _) => write!(formatter, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(formatter),
        }
    }
}

/// Connects with `TCP_NODELAY`. `timeout` bounds the connection attempt and each later read and write.
pub fn connect_tcp(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(stream)
}

/// Connects to the first of a host's addresses that accepts.
fn connect_host(host: &str, port: u16, timeout: Duration) -> io::Result<TcpStream> {
    // As in URLs, an IPv6 address may be written in brackets.
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let mut last = io::Error::other("the host name resolves to no address");
    for address in (host, port).to_socket_addrs()? {
        match connect_tcp(address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}
