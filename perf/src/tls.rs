//! This module opens TLS connections. It offers one version, key exchange and cipher suite, and resumes no session, so
//! that every server has to do the same work.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    sync::Arc,
};

use anyhow::{Context, Result, ensure};
use ringlane_tls::{
    Cipher, IdentityFiles, Trust, client_config, provider,
    rustls::{
        CipherSuite, ClientConfig, ClientConnection, NamedGroup, StreamOwned, client::Resumption,
        pki_types::ServerName, version::TLS13,
    },
    server_verifier,
};

#[derive(Clone, Debug)]
pub struct Tls {
    config: Arc<ClientConfig>,
    host: ServerName<'static>,
}

impl Tls {
    pub fn new(host: &str, trust: &Trust, identity: Option<&IdentityFiles>) -> Result<Self> {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
        provider.cipher_suites.retain(|it| it.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
        let mut config = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(server_verifier(trust)?)
            .with_client_cert_resolver(client_config(trust, identity)?.client_auth_cert_resolver);
        config.resumption = Resumption::disabled();
        let host = host.trim_matches(['[', ']']).to_owned().try_into()?;
        Ok(Self { config: config.into(), host })
    }

    pub fn handshake(&self, mut socket: TcpStream) -> Result<Stream> {
        let mut connection = ClientConnection::new(Arc::clone(&self.config), self.host.clone())?;
        connection.complete_io(&mut socket).context("the TLS handshake failed")?;
        ensure!(!connection.is_handshaking(), "the TLS handshake timed out");
        Ok(Stream::Encrypted(Box::new(StreamOwned::new(connection, socket))))
    }
}

/// A blocking connection.
pub enum Stream {
    Plain(TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    pub fn into_parts(self) -> (TcpStream, Option<Cipher>) {
        match self {
            Self::Plain(socket) => (socket, None),
            Self::Encrypted(stream) => (stream.sock, Some(Cipher::new(stream.conn))),
        }
    }

    /// Closes the connection in the way that a server does not count as an error.
    pub fn close(mut self) -> io::Result<()> {
        if let Self::Encrypted(stream) = &mut self {
            stream.conn.send_close_notify();
        }
        self.flush()
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(buffer),
            Self::Encrypted(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.write(bytes),
            Self::Encrypted(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.flush(),
            Self::Encrypted(stream) => stream.flush(),
        }
    }
}
