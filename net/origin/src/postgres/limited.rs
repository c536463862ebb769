//! This module limits the size of the messages from PostgreSQL, since the driver would buffer a row of any size.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsStream};

use crate::failure::too_large;

/// A message begins with a type byte and a length, which counts itself.
const LENGTH_BYTES: usize = 4;
const DATA_ROW: u8 = b'D';
/// A message may exceed `value-max` by this much, so that errors and notifications pass however small that is.
const OVERHEAD_BYTES_MAX: usize = 1024 * 1024;

/// A stream that fails as soon as it sees the header of a message that is too large.
pub struct Limited<S> {
    stream: S,
    value_bytes_max: usize,
    header: [u8; 1 + LENGTH_BYTES],
    header_bytes: usize,
    body_bytes_left: usize,
}

impl<S> Limited<S> {
    pub fn new(stream: S, value_bytes_max: usize) -> Self {
        let header = [0; 1 + LENGTH_BYTES];
        Self { stream, value_bytes_max, header, header_bytes: 0, body_bytes_left: 0 }
    }

    /// Lets the answer to a request for TLS pass, which is one byte and not a message.
    pub fn expect_tls_answer(&mut self) {
        self.body_bytes_left = 1;
    }

    /// Returns the stream and the limit.
    pub fn into_parts(self) -> (S, usize) {
        (self.stream, self.value_bytes_max)
    }

    fn check(&mut self, mut bytes: &[u8]) -> Result<(), String> {
        loop {
            let skipped = self.body_bytes_left.min(bytes.len());
            self.body_bytes_left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return Ok(()) };
            bytes = rest;
            self.header[self.header_bytes] = *byte;
            self.header_bytes = (self.header_bytes + 1) % self.header.len();
            if self.header_bytes == 0 {
                self.body_bytes_left = self.body_bytes()?;
            }
        }
    }

    fn body_bytes(&self) -> Result<usize, String> {
        let [kind, length @ ..] = self.header;
        let bytes = (u32::from_be_bytes(length) as usize).saturating_sub(LENGTH_BYTES);
        if bytes <= self.value_bytes_max.saturating_add(OVERHEAD_BYTES_MAX) {
            Ok(bytes)
        } else if kind == DATA_ROW {
            Err(too_large(self.value_bytes_max))
        } else {
            Err("the server sent an oversized message, or does not speak PostgreSQL".to_owned())
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Limited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let result = self.check(&buffer.filled()[before..]);
        if result.is_err() {
            buffer.set_filled(before);
        }
        Poll::Ready(result.map_err(io::Error::other))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Limited<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: TlsStream + Unpin> TlsStream for Limited<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.stream.channel_binding()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_row_fails_at_its_header_however_the_bytes_arrive() {
        for size in 1..20 {
            let mut limited = Limited::new((), 10);
            let mut feed = |bytes: &[u8]| bytes.chunks(size).try_for_each(|it| limited.check(it));
            assert_eq!(feed(b"2\0\0\0\x04D\0\0\0\x09D\x7f\0\0\0"), Ok(()));
            assert_eq!(feed(b"D\x7f\0\0\0"), Err(too_large(10)));
        }
    }
}
