//! This module defines the addresses of a connection's two ends, as clients and logs see them.

use std::fmt;
use std::net::{AddrParseError, IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlane_access::UserId;

use crate::io::shortcut::Shortcut;

/// An end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// An IPv4 address that arrives as IPv6 (`::ffff:…`) is kept as IPv4.
    Ip(SocketAddr),
    /// Both ends are the path of the server's socket, which lives as long as the process.
    Unix(&'static str),
}

impl Address {
    /// The address of a connection that has gone.
    pub const NOWHERE: Self = Self::Ip(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0));

    /// The address of both ends of a Unix socket that has no path.
    pub const LOCAL: Self = Self::Unix("local");

    /// The IP address; for a Unix socket that of this host.
    pub fn ip(self) -> IpAddr {
        match self {
            Self::Ip(address) => address.ip(),
            Self::Unix(_) => Ipv4Addr::LOCALHOST.into(),
        }
    }

    /// 0 for a Unix socket, as in Redis.
    pub fn port(self) -> u16 {
        match self {
            Self::Ip(address) => address.port(),
            Self::Unix(_) => 0,
        }
    }

    pub fn is_unix(self) -> bool {
        matches!(self, Self::Unix(_))
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self::Ip(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }
}

impl FromStr for Address {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, AddrParseError> {
        text.parse::<SocketAddr>().map(Self::from)
    }
}

impl fmt::Display for Address {
    /// `127.0.0.1:6379`, `[::1]:6379`, `/run/ringlane.sock:0`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(formatter),
            Self::Unix(path) => write!(formatter, "{path}:0"),
        }
    }
}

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

    pub fn shortcut(&self) -> &Shortcut {
        &self.0.shortcut
    }

    /// The sender that a relay has named at the primary.
    pub(crate) fn fixed(sender: Sender) -> Self {
        let latest = Mutex::new(Latest { sender: Some(sender), is_new: false });
        Self(Arc::new(Proxy { latest, shortcut: Shortcut::default() }))
    }

    pub(crate) fn sender(&self) -> Option<Sender> {
        self.lock().sender
    }

    /// Returns the sender once after each call of `set`.
    pub(crate) fn take_new(&self) -> Option<Sender> {
        let Latest { sender, is_new } = &mut *self.lock();
        sender.filter(|_| std::mem::take(is_new))
    }

    fn lock(&self) -> MutexGuard<'_, Latest> {
        self.0.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
