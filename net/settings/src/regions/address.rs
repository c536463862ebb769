//! Parses the address of another region.

use std::fmt;

use crate::web_address::{authority, parse_authority};

const PORT: u16 = 6379;
const MALFORMED: &str =
    "the address of a region must be redis://host:port, or rediss://host:port for TLS";
const HAS_CREDENTIALS: &str = "the address of a region cannot contain a user or password; use the settings \
    region-user and region-password";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionAddress {
    /// A name or an IP address, without brackets.
    pub host: String,
    pub port: u16,
    pub uses_tls: bool,
}

impl RegionAddress {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        if text.contains('@') {
            return Err(HAS_CREDENTIALS);
        }
        let Some((scheme @ ("redis" | "rediss"), rest)) = text.split_once("://") else {
            return Err(MALFORMED);
        };
        let (host, port) = parse_authority(rest.trim_end_matches('/'), PORT).ok_or(MALFORMED)?;
        Ok(Self { host: host.to_owned(), port, uses_tls: scheme == "rediss" })
    }
}

impl fmt::Display for RegionAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.uses_tls { "rediss" } else { "redis" };
        write!(formatter, "{scheme}://{}", authority(&self.host, self.port))
    }
}
