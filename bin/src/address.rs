//! This module parses server addresses in the URL format of Redis clients:
//! `redis://[user:password@]host[:port][/database]`, the same with `rediss://` for TLS, or `unix:///path`. Each may
//! give the database, the user and the password in its query: `?db=3&user=…&pass=…`. Other parameters are options of
//! client libraries and are ignored.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use ringlane_client::{Endpoint, Login};
use url::Url;

pub const DEFAULT_PORT: u16 = 6379;

/// The names that client libraries give to the parameters of the query.
const DATABASE_PARAMETERS: [&str; 3] = ["db", "database", "dbindex"];
const USER_PARAMETERS: [&str; 2] = ["user", "username"];
const PASSWORD_PARAMETERS: [&str; 2] = ["pass", "password"];

const MALFORMED: &str = "is not a valid address: use redis://[user:password@]host[:port][/database], \
    with %2F, %3F and %23 for /, ? and # in a password";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub endpoint: Endpoint,
    /// Whether the scheme asks for TLS. The caller then applies `TlsArguments::secure` to the endpoint.
    pub is_tls: bool,
    /// This is None without a password.
    pub login: Option<Login>,
    /// The user that the URL names, even without a password.
    user: Option<Vec<u8>>,
    pub database: Option<i64>,
}

impl Address {
    pub fn of(endpoint: Endpoint) -> Self {
        Self { endpoint, is_tls: false, login: None, user: None, database: None }
    }

    /// Works like `parse`, but its error is a whole line.
    pub fn read(url: &str) -> Result<Self, String> {
        Self::parse(url).map_err(|fault| format!("'{}' {fault}", without_password(url)))
    }

    /// Adds the parts of the login that the URL has left out. A user with `nopass` accepts the empty password.
    pub fn complete_login(&mut self, user: Option<&str>, password: &str) {
        let user = self.user.clone().or(user.map(Vec::from));
        let password = self.login.take().map_or_else(|| password.into(), |login| login.password);
        self.login = (user.is_some() || !password.is_empty()).then_some(Login { user, password });
    }

    /// # Errors
    /// Returns the rest of a sentence that begins with the address. The text never contains the password.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let url = Url::parse(text).map_err(|_| MALFORMED)?;
        let (endpoint, database_of_path) = match url.scheme() {
            "redis" | "valkey" | "rediss" | "valkeys" => {
                let host = url.host_str().ok_or(MALFORMED)?.to_owned();
                (
                    Endpoint::Tcp(host, url.port().unwrap_or(DEFAULT_PORT)),
                    url.path().trim_matches('/'),
                )
            }
            "unix" | "redis+unix" | "valkey+unix" => {
                let path =
                    url.to_file_path().map_err(|()| "must give the absolute path of the socket")?;
                (Endpoint::Unix(path), "")
            }
            _ => return Err(MALFORMED),
        };
        let user =
            credential(&url, Some(url.username()).filter(|it| !it.is_empty()), &USER_PARAMETERS);
        let password = credential(&url, url.password(), &PASSWORD_PARAMETERS);
        Ok(Self {
            endpoint,
            is_tls: matches!(url.scheme(), "rediss" | "valkeys"),
            login: password.map(|password| Login { user: user.clone(), password }),
            user,
            database: database(&url, database_of_path)?,
        })
    }
}

/// The values of the query parameters that have one of these names, in any letter case.
fn parameters<'a>(url: &'a Url, names: &'a [&str]) -> impl Iterator<Item = Cow<'a, str>> {
    url.query_pairs().filter(|(name, _)| is_one_of(name, names)).map(|(_, value)| value)
}

fn is_one_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Credentials before the host take precedence over the query, as in redis-py.
fn credential(url: &Url, before_host: Option<&str>, names: &[&str]) -> Option<Vec<u8>> {
    let decoded = before_host.map(|text| percent_decode_str(text).collect());
    decoded.or_else(|| Some(parameters(url, names).last()?.as_bytes().to_vec()))
}

/// Clients disagree on whether the path or the query takes precedence, so the two must not differ.
fn database(url: &Url, of_path: &str) -> Result<Option<i64>, &'static str> {
    let of_path = (!of_path.is_empty()).then_some(Cow::Borrowed(of_path));
    let mut database = None;
    for text in of_path.into_iter().chain(parameters(url, &DATABASE_PARAMETERS)) {
        let number = text.parse().map_err(|_| "names a database that is not a number")?;
        if database.replace(number).is_some_and(|earlier| earlier != number) {
            return Err("names two different databases");
        }
    }
    Ok(database)
}

/// Removes the password from an address, even a malformed one, so that it can be printed or stored.
pub fn without_password(text: &str) -> String {
    let is_password = |pair: &&str| {
        pair.split_once('=').is_some_and(|(name, _)| is_one_of(name, &PASSWORD_PARAMETERS))
    };
    let text = match text.split_once('?') {
        Some((place, query)) if query.split('&').any(|pair| is_password(&pair)) => {
            let rest: Vec<_> = query.split('&').filter(|pair| !is_password(pair)).collect();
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
    fn addresses_are_parsed_as_redis_clients_parse_them() {
        for (text, expected) in [
            ("redis://host", "host:6379"),
            ("valkey://10.0.0.1:7000/", "10.0.0.1:7000"),
            ("REDIS://[::1]:7000/3?protocol=resp3", "[::1]:7000 database 3"),
            ("redis://:secret@host", "host:6379 as  by secret"),
            ("redis://a%40b:p%2F:@ss@host/0", "host:6379 as a@b by p/:@ss database 0"),
            ("redis://user@host", "host:6379"),
            ("unix:///run/my%20redis.sock", "/run/my redis.sock"),
            ("redis+unix:///r.sock?user=ada&pass=a%26b&db=1", "/r.sock as ada by a&b database 1"),
            ("unix:///r.sock?username=ada&password=p", "/r.sock as ada by p"),
            ("redis://host?db=3", "host:6379 database 3"),
            ("redis://host/?timeout=1&DB=3", "host:6379 database 3"),
            ("redis://host/3?database=3", "host:6379 database 3"),
            ("redis://ada@host?dbindex=3&password=p", "host:6379 as ada by p database 3"),
            ("redis://host/3?db=4", "! names two different databases"),
            ("redis://host?db=", "! names a database that is not a number"),
            ("host:6379", "! is not a valid address"),
            ("10.0.0.1:6379", "! is not a valid address"),
            ("redis://host:70000", "! is not a valid address"),
            ("redis:///3", "! is not a valid address"),
            ("redis://host/x", "! names a database that is not a number"),
            ("rediss://host", "TLS host:6379"),
            ("unix://r.sock", "! must give the absolute path of the socket"),
        ] {
            let describe = |Address { endpoint, is_tls, login, database, .. }| {
                let tls = if is_tls { "TLS " } else { "" };
                let login = login.map(|Login { user, password }| {
                    let user = user.unwrap_or_default();
                    format!(" as {} by {}", user.escape_ascii(), password.escape_ascii())
                });
                let database = database.map(|number| format!(" database {number}"));
                format!(
                    "{tls}{endpoint}{}{}",
                    login.unwrap_or_default(),
                    database.unwrap_or_default()
                )
            };
            let found = Address::parse(text).map_or_else(|error| format!("! {error}"), describe);
            assert_eq!(found.split(": use").next(), Some(expected), "{text}");
        }
    }

    #[test]
    fn the_password_is_removed_even_from_a_malformed_address() {
        for (text, expected) in [
            ("redis://host:1/3?protocol=3", "redis://host:1/3?protocol=3"),
            ("redis://user:se/c@ret@host:1", "redis://host:1"),
            ("redis:/:secret@host:1", "host:1"),
            (":secret@host:1", "host:1"),
            ("unix:///r.sock?pass=secret", "unix:///r.sock"),
            ("redis://host?Password=secret&db=3", "redis://host?db=3"),
            ("unix:///r.sock?user=ada&pass=sec@ret&db=2", "unix:///r.sock?user=ada&db=2"),
        ] {
            assert_eq!(without_password(text), expected);
            assert_eq!(without_password(expected), expected);
        }
    }
}
