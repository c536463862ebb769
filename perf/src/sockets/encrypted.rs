//! This module adds TLS to sockets whose handshakes are complete.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringlane_tls::{Cipher, Peer};

use super::{CLOSED, READING, Receiver, Sockets, WRITING};

pub struct Encrypted {
    sockets: Box<dyn Sockets>,
    ciphers: Vec<Cipher>,
    buffer: Vec<u8>,
}

impl Encrypted {
    pub fn new(sockets: Box<dyn Sockets>, ciphers: Vec<Cipher>) -> Self {
        Self { sockets, ciphers, buffer: Vec::new() }
    }
}

impl Sockets for Encrypted {
    fn send(&mut self, socket: usize, bytes: &[u8]) -> Result<()> {
        self.buffer.clear();
        self.ciphers[socket].encrypt(bytes, &mut self.buffer).context(WRITING)?;
        self.sockets.send(socket, &self.buffer)
    }

    fn exchange(&mut self, wait: Duration, receiver: Receiver<'_>) -> Result<()> {
        let Self { sockets, ciphers, buffer } = self;
        sockets.exchange(wait, &mut |socket, records| {
            buffer.clear();
            let peer = ciphers[socket].decrypt(records, buffer).context(READING)?;
            if !buffer.is_empty() {
                receiver(socket, buffer)?;
            }
            ensure!(peer == Peer::Open, CLOSED);
            Ok(())
        })
    }
}
