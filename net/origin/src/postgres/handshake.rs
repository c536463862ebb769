//! This module performs the TLS handshake for the driver, and moves the limit on message sizes above TLS.

use std::cell::Cell;
use std::io;
use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::limited::Limited;

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub type Socket = Box<dyn Stream>;
pub type TlsSocket = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;

pub struct Handshake<'a> {
    pub tls: MakeRustlsConnect,
    pub host: &'a str,
    /// Set when the server has agreed to TLS.
    pub has_begun: &'a Cell<bool>,
}

impl<'a> TlsConnect<Limited<Socket>> for Handshake<'a> {
    type Stream = Limited<TlsSocket>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Stream>> + 'a>>;

    fn connect(mut self, socket: Limited<Socket>) -> Self::Future {
        self.has_begun.set(true);
        Box::pin(async move {
            let (socket, value_bytes_max) = socket.into_parts();
            let tls = MakeTlsConnect::<Socket>::make_tls_connect(&mut self.tls, self.host)
                .map_err(io::Error::other)?;
            Ok(Limited::new(tls.connect(socket).await?, value_bytes_max))
        })
    }
}
