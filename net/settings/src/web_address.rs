//! Parses URLs of the form `http://host:port/path` and `https://host:port/path`.

use std::net::Ipv6Addr;

use crate::kind::is_host;

const PORT: u16 = 80;
const TLS_PORT: u16 = 443;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebAddress {
    pub is_tls: bool,
    /// A name or an address, that of IPv6 without its brackets.
    pub host: String,
    pub port: u16,
    /// With the query; begins with a slash.
    pub path: String,
}

impl WebAddress {
    /// None: it is something else, or holds what could end a line of a request.
    pub fn parse(text: &str) -> Option<Self> {
        let is_tls = text.starts_with("https://");
        let rest = text.strip_prefix(if is_tls { "https://" } else { "http://" })?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (host, port) = parse_authority(authority, if is_tls { TLS_PORT } else { PORT })?;
        let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
        let slash = if path.starts_with('/') { "" } else { "/" };
        is_plain.then(|| Self {
            is_tls,
            host: host.to_owned(),
            port,
            path: format!("{slash}{path}"),
        })
    }

    /// As the header `Host` has it.
    pub fn authority(&self) -> String {
        authority(&self.host, self.port)
    }
}

/// Reads `host`, `host:port` or `[host]:port`.
pub(crate) fn parse_authority(authority: &str, default_port: u16) -> Option<(&str, u16)> {
    let (host, port) = if let Some(rest) = authority.strip_prefix('[') {
        let (host, port) = rest.split_once(']')?;
        host.parse::<Ipv6Addr>().ok()?;
        (host, port)
    } else {
        let (host, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
        (!host.is_empty() && is_host(host)).then_some((host, port))?
    };
    let port = match port.strip_prefix(':') {
        Some(port) => port.parse().ok().filter(|port| *port > 0)?,
        None => port.is_empty().then_some(default_port)?,
    };
    Some((host, port))
}

pub(crate) fn authority(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_or_refused() {
        for (text, expected) in [
            ("http://alerts", Some("alerts:80 /")),
            ("http://alerts:9093/a/b?c=d", Some("alerts:9093 /a/b?c=d")),
            ("http://alerts?c", Some("alerts:80 /?c")),
            ("http://[::1]:80/", Some("[::1]:80 /")),
            ("http://10.0.0.1:1", Some("10.0.0.1:1 /")),
            ("https://alerts", Some("alerts:443 /")),
            ("alerts:80", None),
            ("http://", None),
            ("http://:80/", None),
            ("http://user:password@alerts/", None),
            ("http://alerts:0/", None),
            ("http://alerts:99999/", None),
            ("http://[::1/", None),
            ("http://alerts/a b", None),
            ("http://alerts/a\r\nHost: b", None),
            ("http://alerts/#a", None),
        ] {
            let read = WebAddress::parse(text);
            let shown = read.map(|it| format!("{} {}", it.authority(), it.path));
            assert_eq!(shown.as_deref(), expected, "{text}");
        }
    }
}
