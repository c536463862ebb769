//! This module defines the addresses of a connection's two ends, as clients and logs see them.

use std::fmt;
use std::net::{AddrParseError, IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;

/// An end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Address {
    /// An IPv4 address that arrives as IPv6 (`::ffff:…`) is kept as IPv4.
    Ip(SocketAddr),
    /// Both ends are the path of the server's socket, which lives as long as the process.
    Unix(&'static str),
}

impl Address {
    /// The address of a connection that has been closed.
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

    #[inline]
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
