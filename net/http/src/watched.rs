//! Wraps a socket with timeouts for two cases: the peer has not yet shown which HTTP version it speaks, or it does not
//! read pending output. Other waits are limited by the code that waits.
//!
//! It closes in stages (RFC 9112, section 9.6): it stops sending, then discards input until the peer closes too. To
//! close with unread input would reset the connection, and a client that is still uploading would lose the response.

use std::io::{self, ErrorKind, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// The first bytes that an HTTP/2 client sends. A part of them does not determine the protocol yet.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// How long a closing connection waits for more input. `time_limit` limits the whole time.
const LINGER_IDLE_TIME_MAX: Duration = Duration::from_secs(5);
/// Bytes that a closing connection discards with one read.
const DISCARD_BYTES: usize = 16 << 10;
/// The head and the body of a response are copied together if they have at most so many bytes.
const JOINED_BYTES_MAX: usize = 1 << 10;

/// A connection with or without TLS.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin + 'static {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Socket for S {}

pub struct Watched {
    stream: Box<dyn Socket>,
    peer: SocketAddr,
    time_limit: Duration,
    /// When the peer must have made progress.
    deadline: Pin<Box<Sleep>>,
    /// How many bytes of the preface have arrived, or `None` once the protocol is known.
    preface: Option<usize>,
    /// Output has been waiting for the peer since the deadline was set.
    waits: bool,
    /// Set once sending has ended: when to stop discarding input.
    linger_end: Option<Instant>,
}

impl Watched {
    pub fn new(stream: Box<dyn Socket>, peer: SocketAddr, time_limit: Duration) -> Self {
        let deadline = Box::pin(sleep(time_limit));
        Self {
            stream,
            peer,
            time_limit,
            deadline,
            preface: Some(0),
            waits: false,
            linger_end: None,
        }
    }

    fn note_read(&mut self, bytes: &[u8]) {
        if let Some(seen) = self.preface {
            if seen == 0 && ringlane_tls::is_client_hello(bytes) {
                ringlane_tls::log_tls_at_plain_port(&self.peer);
            }
            let more = PREFACE[seen..].starts_with(bytes) && seen + bytes.len() < PREFACE.len();
            self.preface = more.then_some(seen + bytes.len());
        }
    }

    /// Gives the peer of a closing connection more time to send, up to `end`.
    fn linger(&mut self, end: Instant) {
        self.linger_end = Some(end);
        self.deadline.as_mut().reset(end.min(Instant::now() + LINGER_IDLE_TIME_MAX));
    }

    /// Passes on the result of a write, or fails if the write has been pending too long.
    fn watch<T>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.waits = false;
            return written;
        }
        if !std::mem::replace(&mut self.waits, true) {
            self.deadline.as_mut().reset(Instant::now() + self.time_limit);
        }
        ready!(self.deadline.as_mut().poll(context));
        Poll::Ready(Err(ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_ready() {
            self.note_read(&buffer.filled()[before..]);
        } else if self.preface.is_some() && !self.waits {
            ready!(self.deadline.as_mut().poll(context));
            return Poll::Ready(Err(ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.watch(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // To send one buffer is cheaper for the kernel than to write several.
        if pieces.iter().map(|piece| piece.len()).sum::<usize>() <= JOINED_BYTES_MAX {
            let (mut joined, mut length) = ([0; JOINED_BYTES_MAX], 0);
            for piece in pieces {
                joined[length..length + piece.len()].copy_from_slice(piece);
                length += piece.len();
            }
            return self.poll_write(context, &joined[..length]);
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        self.watch(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS buffers output, so this can wait for the peer too. Without TLS it always succeeds, which is no progress.
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        if flushed.is_pending() { self.watch(context, flushed) } else { flushed }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let end = self.linger_end.unwrap_or_else(|| Instant::now() + self.time_limit);
        if self.linger_end.is_none() {
            let closed = Pin::new(&mut self.stream).poll_shutdown(context);
            ready!(self.watch(context, closed))?;
            self.linger(end);
        }
        let mut discarded = [0; DISCARD_BYTES];
        while Instant::now() < end && self.deadline.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                break;
            }
            self.linger(end);
        }
        Poll::Ready(Ok(()))
    }
}
