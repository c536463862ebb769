//! This module sends and receives bytes on the sockets of one load thread. It knows no protocol.
//!
//! A load has to cost less than the server that it measures. A server that waits for its load takes a turn for
//! each request, and its CPU time per operation rises to that of the load. So sockets go by `io_uring`, and by
//! epoll only where that is forbidden.

mod encrypted;
mod epoll;
mod uring;

use std::{net::TcpStream, sync::Once, time::Duration};

use anyhow::Result;

use crate::tls::Stream;

const CLOSED: &str = "the server closed the connection";
const READING: &str = "reading from the server";
const WRITING: &str = "writing to the server";

/// Takes the bytes that have come on the socket of this number.
pub type Receiver<'a> = &'a mut dyn FnMut(usize, &[u8]) -> Result<()>;

pub trait Sockets {
    /// Sends bytes behind the earlier ones of this socket, from the next `exchange` on at the latest.
    fn send(&mut self, socket: usize, bytes: &[u8]) -> Result<()>;

    /// Goes on sending, and hands over what has come. Waits no longer than `wait` for either.
    fn exchange(&mut self, wait: Duration, receiver: Receiver<'_>) -> Result<()>;
}

/// Sockets that are numbered as these streams stand, for the calling thread alone.
pub fn open(streams: Vec<TcpStream>) -> Result<Box<dyn Sockets>> {
    static WARNED: Once = Once::new();
    match uring::Uring::new() {
        Ok(ring) => Ok(Box::new(ring.with(streams)?)),
        Err(error) => {
            WARNED.call_once(|| {
                eprintln!("warning: no io_uring ({error}): the load may be slower than the server");
            });
            Ok(Box::new(epoll::Epoll::new(streams)?))
        }
    }
}

/// Works like `open`, for streams that are either all plain or all encrypted.
pub fn open_any(streams: Vec<Stream>) -> Result<Box<dyn Sockets>> {
    let (streams, ciphers): (_, Vec<_>) = streams.into_iter().map(Stream::into_parts).unzip();
    let sockets = open(streams)?;
    Ok(match ciphers.into_iter().collect() {
        Some(ciphers) => Box::new(encrypted::Encrypted::new(sockets, ciphers)),
        None => sockets,
    })
}

#[cfg(test)]
mod tests {
    use std::{io::Read, net::TcpListener};

    use super::*;

    /// A stream to a peer that sends back so many bytes and hangs up.
    fn echo(bytes: usize) -> TcpStream {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let stream = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let (peer, _) = listener.accept().expect("it has connected");
        std::thread::spawn(move || std::io::copy(&mut (&peer).take(bytes as u64), &mut &peer));
        stream
    }

    #[test]
    fn more_than_all_buffers_hold_comes_back_in_order_and_then_the_end() {
        let bytes: Vec<u8> = (0..4_000_000u32).flat_map(u32::to_le_bytes).collect();
        let streams = || vec![echo(bytes.len() + 1), echo(bytes.len() + 1)];
        let by_epoll = Box::new(epoll::Epoll::new(streams()).expect("epoll is everywhere"));
        for mut sockets in [open(streams()).expect("one way is open"), by_epoll] {
            for (piece, socket) in bytes.chunks(3_000_001).flat_map(|it| [(it, 0), (it, 1)]) {
                sockets.send(socket, piece).expect("it is open");
            }
            let mut back = [Vec::new(), Vec::new()];
            while back.iter().any(|it| it.len() < bytes.len()) {
                let mut keep = |socket: usize, piece: &[u8]| {
                    back[socket].extend_from_slice(piece);
                    Ok(())
                };
                sockets.exchange(Duration::from_secs(1), &mut keep).expect("it is open");
            }
            assert!(back.iter().all(|it| *it == bytes));
            sockets.send(1, b".").expect("it is open");
            let exchange = || sockets.exchange(Duration::from_secs(1), &mut |_, _| Ok(()));
            let end = std::iter::repeat_with(exchange).find_map(Result::err);
            assert_eq!(end.map(|error| error.to_string()).as_deref(), Some(CLOSED));
        }
    }
}
