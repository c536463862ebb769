//! This module encrypts and decrypts the bytes of an established connection. It does no I/O. Between calls, it holds
//! at most one incomplete record or message from the peer, and one reply to the peer's key updates.

use std::io::{self, BufRead, ErrorKind, Write};

use rustls::{Connection, ProtocolVersion};

/// How much a peer may send without any plaintext in it, such as key updates and empty records. This is twice the
/// longest message that rustls accepts. A peer that sends more is disconnected.
pub const BYTES_WITHOUT_PLAINTEXT_MAX: usize = 128 << 10;
/// How much may be sent with TLS 1.2, which cannot change its keys. This is the bound for AES-GCM that rustls applies
/// to full records.
pub const TLS12_SENT_BYTES_MAX: u64 = 1 << 38;
/// An estimate of the keys, the configuration and the smallest receive buffer that rustls allocates.
const HEAP_BYTES: usize = 7 << 10;

/// rustls copies plaintext to five bytes past the start of a new buffer. If both buffers begin on a page, AMD's processors take
/// ten times as long for that. A short first record shifts all further ones.
const ALIGNED_BYTES: usize = 4096;
const SHIFT_BYTES: usize = 256;

/// Whether the peer may send more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peer {
    Open,
    /// It has sent `close_notify`.
    Closed,
}

/// A connection whose handshake is complete. After an error, call `close_notify` and close the socket.
#[derive(Debug)]
pub struct Cipher(Box<State>);

#[derive(Debug)]
struct State {
    connection: Connection,
    fixed_bytes: usize,
    /// How far the receive buffer has grown. It shrinks only when the next record arrives.
    buffer_bytes: usize,
    bytes_without_plaintext: usize,
    sendable_bytes: u64,
}

impl Cipher {
    pub fn new(connection: impl Into<Connection>) -> Self {
        let mut connection = connection.into();
        // Every call takes out what it has put in.
        connection.set_buffer_limit(None);
        let chain = connection.peer_certificates().unwrap_or_default();
        let chain_bytes: usize = chain.iter().map(|certificate| certificate.len()).sum();
        let is_tls12 = connection.protocol_version() == Some(ProtocolVersion::TLSv1_2);
        Self(Box::new(State {
            connection,
            fixed_bytes: size_of::<State>() + HEAP_BYTES + chain_bytes,
            buffer_bytes: 0,
            bytes_without_plaintext: 0,
            sendable_bytes: if is_tls12 { TLS12_SENT_BYTES_MAX } else { u64::MAX },
        }))
    }

    /// Consumes all of `received`, and appends the plaintext. Call it once with no bytes to get what arrived with the
    /// handshake. Nothing needs to be sent as a result: the reply to a key update goes with the next records.
    pub fn decrypt(&mut self, received: &[u8], plaintext: &mut Vec<u8>) -> io::Result<Peer> {
        self.decrypt_with(received, |bytes| plaintext.extend_from_slice(bytes))
    }

    /// Works like `decrypt`, but passes the plaintext of each record to `deliver`.
    pub fn decrypt_with(
        &mut self,
        mut received: &[u8],
        mut deliver: impl FnMut(&[u8]),
    ) -> io::Result<Peer> {
        let state = &mut *self.0;
        loop {
            // rustls would take an empty read for the end of the stream.
            if !received.is_empty() && state.connection.wants_read() {
                state.bytes_without_plaintext += state.connection.read_tls(&mut received)?;
                state.buffer_bytes = state.bytes_without_plaintext;
            }
            let outcome = state.connection.process_new_packets();
            let mut reader = state.connection.reader();
            while let Ok(bytes @ [_, ..]) = reader.fill_buf() {
                let length = bytes.len();
                deliver(bytes);
                reader.consume(length);
                state.bytes_without_plaintext = 0;
            }
            if outcome
                .map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?
                .peer_has_closed()
            {
                return Ok(Peer::Closed);
            } else if state.bytes_without_plaintext > BYTES_WITHOUT_PLAINTEXT_MAX {
                return Err(io::Error::other("the peer sent too many TLS records without data"));
            } else if received.is_empty() {
                return Ok(Peer::Open);
            } else if state.connection.is_handshaking() {
                return Err(io::Error::other(rustls::Error::HandshakeNotComplete));
            }
        }
    }

    /// Consumes all of `plaintext`, and appends the records. The caller bounds the length.
    pub fn encrypt(&mut self, plaintext: &[u8], records: &mut Vec<u8>) -> io::Result<()> {
        let is_aligned = plaintext.len() > ALIGNED_BYTES
            && plaintext.as_ptr().addr().is_multiple_of(ALIGNED_BYTES);
        let (first, rest) = plaintext.split_at(if is_aligned { SHIFT_BYTES } else { 0 });
        for part in [first, rest].into_iter().filter(|it| !it.is_empty()) {
            self.0.connection.writer().write_all(part)?;
        }
        self.take_records(records)
    }

    /// Appends `close_notify`, or the alert for an earlier error.
    pub fn close_notify(&mut self, records: &mut Vec<u8>) {
        self.0.connection.send_close_notify();
        // The connection is being closed anyway.
        let _ = self.take_records(records);
    }

    /// Estimates the memory that this holds.
    pub fn memory_bytes(&self) -> usize {
        self.0.fixed_bytes + self.0.buffer_bytes
    }

    fn take_records(&mut self, records: &mut Vec<u8>) -> io::Result<()> {
        let state = &mut *self.0;
        while state.connection.wants_write() {
            let length = state.connection.write_tls(records)?;
            state.sendable_bytes = state.sendable_bytes.saturating_sub(length as u64);
        }
        if state.sendable_bytes == 0 {
            return Err(io::Error::other("the keys of this TLS 1.2 connection are used up"));
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) fn count_as_sent(&mut self, bytes: u64) {
        self.0.sendable_bytes -= bytes;
    }
}
