//! A proxy connection, such as one of the HTTP threads, carries the commands of other clients. This module names the
//! client for which it speaks.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlane_access::UserId;
use ringlane_io::shortcut::Shortcut;

/// The sender of a request that comes through a proxy connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    pub client: SocketAddr,
    pub user: UserId,
    /// The proxy has composed the request itself, and its auxiliary commands, such as MULTI, need no permission.
    pub is_composed: bool,
}

/// The client on whose behalf a proxy connection acts. Lanes report it as the connection's address, and run commands as
/// its user.
#[derive(Clone, Debug, Default)]
pub struct SpeaksFor(Arc<Proxy>);

/// What the two ends of a proxy connection share.
#[derive(Debug, Default)]
struct Proxy {
    latest: Mutex<Latest>,
    shortcut: Shortcut,
    is_closed: AtomicBool,
}

#[derive(Debug, Default)]
struct Latest {
    sender: Option<Sender>,
    is_new: bool,
}

impl SpeaksFor {
    /// Follows the last reply on a proxy's connection that a former primary closes: no further command has run. It is a
    /// push, so that no command can return it. Only under protocol 4.
    pub const END_MARK: &[u8] = b">1\r\n$3\r\nend\r\n";

    /// Names the authenticated sender of the next commands. All earlier commands must have been answered.
    pub fn set(&self, client: SocketAddr, user: UserId, is_composed: bool) {
        *self.lock() = Latest { sender: Some(Sender { client, user, is_composed }), is_new: true };
    }

    #[inline]
    pub fn shortcut(&self) -> &Shortcut {
        &self.0.shortcut
    }

    /// Tells the proxy that the lane runs no more commands of this connection. Its socket shows that only later.
    pub fn mark_closed(&self) {
        self.0.is_closed.store(true, Ordering::Release);
    }

    #[inline]
    pub fn is_closed(&self) -> bool {
        self.0.is_closed.load(Ordering::Acquire)
    }

    /// The sender that a relay has named at the primary.
    pub fn fixed(sender: Sender) -> Self {
        let latest = Mutex::new(Latest { sender: Some(sender), is_new: false });
        Self(Arc::new(Proxy { latest, ..Proxy::default() }))
    }

    pub fn sender(&self) -> Option<Sender> {
        self.lock().sender
    }

    /// Returns the sender once after each call of `set`.
    pub fn take_new(&self) -> Option<Sender> {
        let Latest { sender, is_new } = &mut *self.lock();
        sender.filter(|_| std::mem::take(is_new))
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.0.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
