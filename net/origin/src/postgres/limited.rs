//! This module limits the size of the messages from PostgreSQL, since the driver would buffer a row of any size.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::failure::too_large;

/// A message begins with a type byte and a length, which counts itself.
const LENGTH_BYTES: usize = 4;
const DATA_ROW: u8 = b'D';
/// A message may exceed `value-max` by this much, so that errors and notifications pass however small that is.
const OVERHEAD_BYTES_MAX: usize = 1024 * 1024;

/// A reader that fails as soon as it sees the header of a message that is too large.
pub struct Limited<R> {
    reader: R,
    value_bytes_max: usize,
    header: [u8; 1 + LENGTH_BYTES],
    header_bytes: usize,
    body_bytes_left: usize,
}

impl<R> Limited<R> {
    pub fn new(reader: R, value_bytes_max: usize) -> Self {
        let header = [0; 1 + LENGTH_BYTES];
        Self { reader, value_bytes_max, header, header_bytes: 0, body_bytes_left: 0 }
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

impl<R: AsyncRead + Unpin> AsyncRead for Limited<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(context, buffer))?;
        let result = self.check(&buffer.filled()[before..]);
        if result.is_err() {
            buffer.set_filled(before);
        }
        Poll::Ready(result.map_err(io::Error::other))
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
