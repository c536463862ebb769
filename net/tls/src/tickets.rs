//! This module holds the keys of session tickets. They exist only in memory, and rustls rotates them every six hours.

use std::sync::{Arc, PoisonError, RwLock};

use rustls::server::ProducesTickets;

use crate::provider::new_ticket_keys;

/// The keys are None if the system had no random bytes. No session is resumed then.
#[derive(Debug)]
pub struct Tickets(RwLock<Option<Arc<dyn ProducesTickets>>>);

impl Tickets {
    pub fn new() -> Self {
        Self(RwLock::new(new_ticket_keys().ok()))
    }

    /// Makes every client's next handshake a full one.
    pub fn void_all(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = new_ticket_keys().ok();
    }

    fn keys(&self) -> Option<Arc<dyn ProducesTickets>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.keys().map_or(0, |keys| keys.lifetime())
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.keys()?.encrypt(session)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.keys()?.decrypt(ticket)
    }
}
