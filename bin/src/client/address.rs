//! Where a server is and who asks it, as clients of Redis write that:
//! `redis://[user:password@]host[:port][/database]`, or `unix:///path[?user=…&pass=…]`.

use std::fmt;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;
use url::Url;

const DEFAULT_PORT: u16 = 6379;

const MALFORMED: &str = "is no redis:// address: it reads redis://[user:password@]host[:port][/database], \
    with %2F, %3F and %23 for /, ? and # in a password";

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Door {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl fmt::Display for Door {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) => write!(formatter, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(formatter),
        }
    }
}

/// The arguments of AUTH.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: Option<Vec<u8>>,
    pub password: Vec<u8>,
}

impl Login {
    /// As the default user.
    pub fn by(password: &[u8]) -> Self {
        Self { user: None, password: password.to_vec() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub door: Door,
    pub login: Option<Login>,
    pub database: Option<i64>,
}

impl Address {
    /// # Errors
    /// What is wrong with it, as the rest of a sentence that begins with the address. It names no password.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let url = Url::parse(text).map_err(|_| MALFORMED)?;
        match url.scheme() {
            "redis" | "valkey" => Self::of_host(&url),
            "unix" | "redis+unix" | "valkey+unix" => Self::of_path(&url),
            "rediss" | "valkeys" => Err("needs TLS, which Ringlane does not speak yet"),
            _ => Err(MALFORMED),
        }
    }

    fn of_host(url: &Url) -> Result<Self, &'static str> {
        let host = url.host_str().ok_or(MALFORMED)?.to_owned();
        let database = match url.path().trim_matches('/') {
            "" => None,
            number => Some(number.parse().map_err(|_| "names a database that is no number")?),
        };
        let decode = |text| percent_decode_str(text).collect();
        let user = Some(url.username()).filter(|user| !user.is_empty()).map(decode);
        let login = url.password().map(|password| Login { user, password: decode(password) });
        Ok(Self { door: Door::Tcp(host, url.port().unwrap_or(DEFAULT_PORT)), login, database })
    }

    fn of_path(url: &Url) -> Result<Self, &'static str> {
        let path = url.to_file_path().map_err(|()| "names no socket by its whole path")?;
        let asked = |name: &str| {
            let pair = url.query_pairs().filter(|(its, _)| its == name).last();
            pair.map(|(_, text)| text.as_bytes().to_vec())
        };
        let login = asked("pass").map(|password| Login { user: asked("user"), password });
        Ok(Self { door: Door::Unix(path), login, database: None })
    }
}

/// An address as it may be shown and kept, be it well-formed or not.
pub fn without_password(text: &str) -> String {
    let text = match text.split_once('?') {
        Some((place, query)) if text.contains("unix:") => {
            let rest: Vec<_> = query.split('&').filter(|pair| !pair.starts_with("pass=")).collect();
            if rest.is_empty() { place.to_owned() } else { format!("{place}?{}", rest.join("&")) }
        }
        Some(_) | None => text.to_owned(),
    };
    let Some((before, host)) = text.rsplit_once('@') else { return text };
    before.split_once("://").map_or(host.to_owned(), |(scheme, _)| format!("{scheme}://{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_clients_of_redis_read_them() {
        for (text, expected) in [
            ("redis://host", "host:6379"),
            ("valkey://10.0.0.1:7000/", "10.0.0.1:7000"),
            ("REDIS://[::1]:7000/3?protocol=resp3", "[::1]:7000 database 3"),
            ("redis://:secret@host", "host:6379 as  by secret"),
            ("redis://a%40b:p%2F:@ss@host/0", "host:6379 as a@b by p/:@ss database 0"),
            ("redis://user@host", "host:6379"),
            ("unix:///run/my%20redis.sock", "/run/my redis.sock"),
            ("redis+unix:///r.sock?user=ada&pass=a%26b&db=1", "/r.sock as ada by a&b"),
            ("host:6379", "! is no redis:// address"),
            ("10.0.0.1:6379", "! is no redis:// address"),
            ("redis://host:70000", "! is no redis:// address"),
            ("redis:///3", "! is no redis:// address"),
            ("redis://host/x", "! names a database that is no number"),
            ("rediss://host", "! needs TLS, which Ringlane does not speak yet"),
            ("unix://r.sock", "! names no socket by its whole path"),
        ] {
            let describe = |Address { door, login, database }| {
                let login = login.map(|Login { user, password }| {
                    let user = user.unwrap_or_default();
                    format!(" as {} by {}", user.escape_ascii(), password.escape_ascii())
                });
                let database = database.map(|number| format!(" database {number}"));
                format!("{door}{}{}", login.unwrap_or_default(), database.unwrap_or_default())
            };
            let found = Address::parse(text).map_or_else(|error| format!("! {error}"), describe);
            assert_eq!(found.split(": it reads").next(), Some(expected), "{text}");
        }
    }

    #[test]
    fn no_password_is_shown_even_of_an_address_with_a_slip() {
        for (text, expected) in [
            ("redis://host:1/3?protocol=3", "redis://host:1/3?protocol=3"),
            ("redis://user:se/c@ret@host:1", "redis://host:1"),
            ("redis:/:secret@host:1", "host:1"),
            (":secret@host:1", "host:1"),
            ("unix:///r.sock?pass=secret", "unix:///r.sock"),
            ("unix:///r.sock?user=ada&pass=sec@ret&db=2", "unix:///r.sock?user=ada&db=2"),
        ] {
            assert_eq!(without_password(text), expected);
            assert_eq!(without_password(expected), expected);
        }
    }
}
