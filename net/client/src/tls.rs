//! This module speaks TLS over a blocking socket. One thread can read while another writes.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlane_tls::rustls::{self, ClientConnection};
use ringlane_tls::{Cipher, Peer, explain};

/// How much is received or encrypted at a time.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// Redis does not reply to a handshake at its plain port, so a long timeout would only delay the error.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// A connection whose handshake is complete. A read that has timed out may be repeated, but a write may not.
pub struct TlsSocket {
    stream: TcpStream,
    /// This lock is never held during I/O.
    cipher: Mutex<Cipher>,
    input: Mutex<Input>,
    /// The buffer for records. It is None after a failed write, which may have sent part of one.
    output: Mutex<Option<Vec<u8>>>,
}

struct Input {
    records: Box<[u8]>,
    plaintext: VecDeque<u8>,
}

/// The cause of an I/O error that arose in TLS.
#[derive(Debug, thiserror::Error)]
#[error("TLS failed: {}", explain(&self.0))]
pub struct TlsFailure(pub rustls::Error);

impl TlsSocket {
    /// Does the handshake within `timeout`. With TLS 1.3, only the first read shows whether the server has accepted
    /// the client's certificate.
    pub(crate) fn connect(
        stream: TcpStream,
        mut connection: ClientConnection,
        timeout: Duration,
    ) -> io::Result<Self> {
        shake_hands(&stream, &mut connection, Instant::now() + timeout.min(HANDSHAKE_TIME_MAX))
            .map_err(|error| {
                let cause = match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::TimedOut => "did not reply in time",
                    ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
                        "closed the connection"
                    }
                    _ => return error,
                };
                io::Error::other(format!(
                    "the server {cause} during the TLS handshake; this may not be a TLS port"
                ))
            })?;
        stream.set_read_timeout(Some(timeout))?;
        let input = Input { records: vec![0; PIECE_BYTES_MAX].into(), plaintext: VecDeque::new() };
        Ok(Self {
            stream,
            cipher: Cipher::new(connection).into(),
            input: input.into(),
            output: Some(Vec::new()).into(),
        })
    }

    pub(crate) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    pub(crate) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let input = &mut *lock(&self.input);
        self.fill(input)?;
        input.plaintext.read(buffer)
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES_MAX)];
        let mut output = lock(&self.output);
        let mut records = output.take().ok_or(ErrorKind::BrokenPipe)?;
        lock(&self.cipher).encrypt(piece, &mut records).map_err(explained)?;
        (&self.stream)
            .write_all(&records)
            .map_err(|error| self.alert_behind(&error).unwrap_or(error))?;
        records.clear();
        *output = Some(records);
        Ok(piece.len())
    }

    /// Waits for plaintext or the end of the stream. `close_notify` is not required, because RESP shows where a
    /// reply is cut off.
    fn fill(&self, Input { records, plaintext }: &mut Input) -> io::Result<()> {
        let mut length = 0;
        while plaintext.is_empty() {
            let peer = lock(&self.cipher)
                .decrypt_with(&records[..length], |bytes| plaintext.extend(bytes));
            // An error or the end is reported again by the next call.
            if !plaintext.is_empty() || peer.map_err(explained)? == Peer::Closed {
                break;
            }
            length = (&self.stream).read(records)?;
            if length == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Returns the alert that the server sent before it closed the connection.
    fn alert_behind(&self, error: &io::Error) -> Option<io::Error> {
        if !matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) {
            return None;
        }
        self.fill(&mut *self.input.try_lock().ok()?).err()
    }
}

impl Drop for TlsSocket {
    fn drop(&mut self) {
        let Some(mut records) = lock(&self.output).take() else { return };
        lock(&self.cipher).close_notify(&mut records);
        // This only spares the server a log line, so it must not wait.
        let _ = self.stream.set_nonblocking(true).and_then(|()| self.stream.write_all(&records));
    }
}

impl fmt::Debug for TlsSocket {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stream.fmt(formatter)
    }
}

fn shake_hands(
    mut stream: &TcpStream,
    connection: &mut ClientConnection,
    deadline: Instant,
) -> io::Result<()> {
    loop {
        let (outcome, mut records) = (connection.process_new_packets(), Vec::new());
        while connection.wants_write() {
            connection.write_tls(&mut records)?;
        }
        let sent = stream.write_all(&records);
        outcome.map_err(|error| io::Error::other(TlsFailure(error)))?;
        sent?;
        if !connection.is_handshaking() {
            return Ok(());
        }
        let left = deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero());
        stream.set_read_timeout(Some(left.ok_or(ErrorKind::TimedOut)?))?;
        match connection.read_tls(&mut stream) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
}

fn explained(error: io::Error) -> io::Error {
    error.downcast().map_or_else(|other| other, |error| io::Error::other(TlsFailure(error)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
