//! A `Socket` is a connected socket together with its TLS state, if it has any. TLS lies above the ring, so both I/O
//! backends move records like any other bytes. Handshakes are finished before a socket gets here.
//!
//! ```text
//! receive buffer ─▶ Tls::decrypt ─▶ input
//! output ─▶ Tls::encrypt ─▶ records ─▶ one or more sends ─▶ on_sent reports the output as sent
//! ```
//!
//! The output of a memcached client also differs from the bytes that are sent, so it takes the same path even without TLS.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

use ringlane_cluster_core::interface;
use ringlane_tls::Peer;
use socket2::SockRef;

use crate::listeners;

/// Dropping it closes the socket, after sending `close_notify` to a TLS client.
pub struct Socket {
    /// None for a channel (`ring/channels.rs`), which only the ring of its lane knows.
    descriptor: Option<OwnedFd>,
    /// The descriptor that is passed to the ring. It is negative for a channel.
    raw: RawFd,
    tls: Option<Box<Tls>>,
    speaks_memcached: bool,
}

/// The TLS state of one connection.
pub struct Tls {
    cipher: Cipher,
    /// The records to send, from `sent` on. They do not change until the kernel has taken all of them.
    records: Vec<u8>,
    sent: usize,
    /// The length of the plaintext in `records`.
    plaintext_bytes: usize,
}

enum Cipher {
    Client(ringlane_tls::Cipher),
    /// Nodes send no `close_notify`, because they discard an incomplete frame or command anyway.
    Node(Box<dyn interface::Cipher>),
    /// The bytes stay as they are.
    Null,
}

impl<T: Into<OwnedFd>> From<T> for Socket {
    fn from(descriptor: T) -> Self {
        Self::new(descriptor.into(), None)
    }
}

impl Socket {
    pub fn of_client(descriptor: OwnedFd, cipher: ringlane_tls::Cipher) -> Self {
        Self::new(descriptor, Some(Cipher::Client(cipher)))
    }

    pub fn of_node(descriptor: OwnedFd, cipher: Option<Box<dyn interface::Cipher>>) -> Self {
        listeners::tune_if_loopback(&descriptor);
        Self::new(descriptor, cipher.map(Cipher::Node))
    }

    pub(crate) fn of_channel(raw: RawFd) -> Self {
        Self { descriptor: None, raw, tls: None, speaks_memcached: false }
    }

    #[inline]
    pub fn is_channel(&self) -> bool {
        self.descriptor.is_none()
    }

    fn new(descriptor: OwnedFd, cipher: Option<Cipher>) -> Self {
        Self {
            raw: descriptor.as_raw_fd(),
            descriptor: Some(descriptor),
            tls: cipher.map(Tls::new).map(Box::new),
            speaks_memcached: false,
        }
    }

    /// If the peer has closed its side, returns the milliseconds since its last bytes arrived, even if they are unread.
    /// A Unix socket does not keep that time, but it tells a half-closed peer from one that is gone. Only the latter counts.
    pub fn closed_and_idle_ms(&self) -> Option<u64> {
        let fd = self.descriptor.as_ref()?.as_raw_fd();
        let mut poll = libc::pollfd { fd, events: libc::POLLRDHUP, revents: 0 };
        // SAFETY: the pointer is to one `pollfd`, as the count says.
        if unsafe { libc::poll(&raw mut poll, 1, 0) } <= 0 {
            return None;
        }
        // SAFETY: `tcp_info` consists of integers.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut length = size_of_val(&info) as libc::socklen_t;
        // SAFETY: the kernel writes at most `length` bytes to `info`.
        let result = unsafe {
            libc::getsockopt(
                fd,
                libc::IPPROTO_TCP,
                libc::TCP_INFO,
                (&raw mut info).cast(),
                &raw mut length,
            )
        };
        if result == 0 {
            Some(info.tcpi_last_data_recv.into())
        } else {
            (poll.revents & libc::POLLHUP != 0).then_some(u64::MAX)
        }
    }

    /// Marks a client of a memcached port, before anything is sent to it.
    pub fn expect_memcached(&mut self) {
        self.speaks_memcached = true;
        self.tls.get_or_insert_with(|| Box::new(Tls::new(Cipher::Null)));
    }

    pub fn speaks_memcached(&self) -> bool {
        self.speaks_memcached
    }

    #[inline]
    pub fn is_encrypted(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| !matches!(tls.cipher, Cipher::Null))
    }

    /// Whether the bytes on the socket are encrypted or translated.
    #[inline]
    pub fn is_encoded(&self) -> bool {
        self.tls.is_some()
    }

    #[inline]
    pub fn tls(&mut self) -> Option<&mut Tls> {
        self.tls.as_deref_mut()
    }

    /// Appends the plaintext of received bytes. The end of the connection is left for the socket to report.
    ///
    /// # Errors
    /// The bytes are not valid TLS, and the connection must be closed.
    pub fn take_in(&mut self, received: &[u8], plaintext: &mut Vec<u8>) -> io::Result<()> {
        if let Some(tls) = self.tls() {
            return tls.decrypt(received, plaintext).map(drop);
        }
        plaintext.extend_from_slice(received);
        Ok(())
    }

    /// Returns the bytes to send for this output. The caller passes the same output until `on_sent` reports it as sent.
    /// If encryption fails, this returns None and shuts the socket down, so that its receive ends.
    #[inline]
    pub fn outgoing<'a>(&'a mut self, output: &'a [u8]) -> Option<&'a [u8]> {
        let Some(tls) = self.tls.as_deref_mut() else { return Some(output) };
        if tls.records.is_empty() && !tls.encrypt(output) {
            // If this fails, the connection has ended already.
            let _ = SockRef::from(self.descriptor.as_ref()?).shutdown(std::net::Shutdown::Both);
            return None;
        }
        Some(tls.unsent())
    }

    /// Records that the kernel has taken some bytes. Returns how many bytes of plaintext output now count as sent.
    #[inline]
    pub fn on_sent(&mut self, taken: usize) -> usize {
        self.tls().map_or(taken, |tls| tls.on_sent(taken))
    }

    /// Returns the length of the send in progress, which would be `plain_bytes` without TLS.
    #[inline]
    pub fn sending_bytes(&self, plain_bytes: usize) -> usize {
        self.tls.as_ref().map_or(plain_bytes, |tls| tls.unsent().len())
    }

    /// Returns the memory that TLS takes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.tls.as_deref().map_or(0, Tls::memory_bytes)
    }

    /// Frees the buffer for records if it is empty and larger than this.
    #[inline]
    pub fn release_beyond(&mut self, keep_bytes_max: usize) {
        if let Some(tls) = self.tls()
            && tls.records.is_empty()
            && tls.records.capacity() > keep_bytes_max
        {
            tls.records = Vec::new();
        }
    }

    /// Sends an error to a new client that will not be served. A new socket always has room for one line. For a channel,
    /// `Channels::refuse` does this.
    pub fn refuse(&mut self, line: &str) {
        if let Some(bytes) = self.outgoing(line.as_bytes()).map(<[u8]>::to_vec)
            && let Some(descriptor) = &self.descriptor
        {
            self.on_sent(send_now(descriptor, &bytes, 0));
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // The peer could not read an alert that follows an unfinished record.
        if let Some(tls) = self.tls.as_deref_mut().filter(|tls| tls.records.is_empty())
            && let Cipher::Client(cipher) = &mut tls.cipher
            && let Some(descriptor) = &self.descriptor
        {
            cipher.close_notify(&mut tls.records);
            // With `MSG_MORE` the alert shares a packet with the FIN.
            send_now(descriptor, &tls.records, libc::MSG_MORE);
        }
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.as_ref().expect("the kernel is not asked about a channel").as_fd()
    }
}

impl AsRawFd for Socket {
    #[inline]
    fn as_raw_fd(&self) -> RawFd {
        self.raw
    }
}

impl Tls {
    fn new(cipher: Cipher) -> Self {
        Self { cipher, records: Vec::new(), sent: 0, plaintext_bytes: 0 }
    }

    /// Appends the plaintext of all records that are complete. Returns whether the peer has sent `close_notify`.
    ///
    /// # Errors
    /// The bytes are not valid TLS, and the connection must be closed.
    pub fn decrypt(&mut self, received: &[u8], plaintext: &mut Vec<u8>) -> io::Result<bool> {
        match &mut self.cipher {
            Cipher::Client(cipher) => Ok(cipher.decrypt(received, plaintext)? == Peer::Closed),
            Cipher::Node(cipher) => cipher.decrypt(received, plaintext).map(|()| false),
            Cipher::Null => {
                plaintext.extend_from_slice(received);
                Ok(false)
            }
        }
    }

    /// Returns the encrypted bytes that the kernel has not taken yet.
    #[inline]
    pub fn unsent(&self) -> &[u8] {
        &self.records[self.sent..]
    }

    /// Encrypts the next output, after all earlier records have left. Returns false if the connection must be closed.
    #[must_use]
    pub fn encrypt(&mut self, output: &[u8]) -> bool {
        debug_assert!(self.records.is_empty(), "the kernel may still read the earlier records");
        self.plaintext_bytes = output.len();
        let result = match &mut self.cipher {
            Cipher::Client(cipher) => cipher.encrypt(output, &mut self.records),
            Cipher::Node(cipher) => cipher.encrypt(output, &mut self.records),
            Cipher::Null => {
                self.records.extend_from_slice(output);
                Ok(())
            }
        };
        if result.is_err() {
            self.records.clear();
        }
        !self.records.is_empty()
    }

    /// Encrypts `translated`, which may be empty and stands for `output_bytes` of output. Returns false if the
    /// connection must be closed.
    #[must_use]
    pub fn encrypt_translated(&mut self, translated: &[u8], output_bytes: usize) -> bool {
        let is_fine = translated.is_empty() || self.encrypt(translated);
        self.plaintext_bytes = output_bytes;
        is_fine
    }

    fn memory_bytes(&self) -> usize {
        let cipher = match &self.cipher {
            Cipher::Client(cipher) => cipher.memory_bytes(),
            Cipher::Node(cipher) => cipher.memory_bytes(),
            Cipher::Null => 0,
        };
        cipher + self.records.capacity()
    }

    fn on_sent(&mut self, taken: usize) -> usize {
        self.sent += taken;
        if self.sent < self.records.len() {
            return 0;
        }
        self.records.clear();
        self.sent = 0;
        std::mem::take(&mut self.plaintext_bytes)
    }
}

/// Sends as much as the socket takes at once, and returns the number of bytes.
fn send_now(descriptor: &OwnedFd, bytes: &[u8], flags: libc::c_int) -> usize {
    let flags = flags | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    SockRef::from(descriptor).send_with_flags(bytes, flags).unwrap_or(0)
}
