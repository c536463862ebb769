//! Defines a connection between nodes, plain or encrypted, and how it is handed to a lane.

use std::fmt::Debug;
use std::io;
use std::os::fd::OwnedFd;

use ringlane_cluster_core::interface::Cipher;
use ringlane_tls::node::{self, NodeStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Whatever is written to it must be flushed.
pub type Stream = Box<dyn Connection>;

/// A connection as a lane takes it.
pub type Parts = (OwnedFd, Option<Box<dyn Cipher>>);

pub trait Connection: AsyncRead + AsyncWrite + Debug + Send + Unpin {
    fn is_plain(&self) -> bool;

    fn into_parts(self: Box<Self>) -> io::Result<Parts>;
}

impl Connection for TcpStream {
    fn is_plain(&self) -> bool {
        true
    }

    fn into_parts(self: Box<Self>) -> io::Result<Parts> {
        Ok((self.into_std()?.into(), None))
    }
}

impl Connection for NodeStream {
    fn is_plain(&self) -> bool {
        false
    }

    fn into_parts(self: Box<Self>) -> io::Result<Parts> {
        let (socket, cipher) = node::into_parts(*self);
        Ok((socket.into_std()?.into(), Some(Box::new(LinkCipher(cipher)))))
    }
}

#[derive(Debug)]
struct LinkCipher(ringlane_tls::Cipher);

impl Cipher for LinkCipher {
    /// Nodes end a link by closing its socket, and every message has a length, so `close_notify` means nothing.
    fn decrypt(&mut self, received: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        self.0.decrypt(received, plain).map(drop)
    }

    fn encrypt(&mut self, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
        self.0.encrypt(plain, out)
    }

    fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }
}
