//! Parses and checks the options of an origin, which is a service or a database behind the cache. Its URL and headers
//! may contain credentials, so neither errors nor `Debug` show the value of an option.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use ringlane_store::{check_name, check_template, expand_template, parse_duration};

use crate::units::{format_bytes, parse_bytes};
use crate::web_address::WebAddress;

pub const ORIGINS_MAX: usize = 64;
const TIMEOUT_MS_MAX: u64 = 30_000;
const CONNECTIONS_MAX: usize = 1024;
const VALUE_BYTES_MAX: u64 = 512 << 20;
const HEADERS_MAX: usize = 64;
/// The limit for a URL and for each header.
const LINE_BYTES_MAX: usize = 8192;
/// The database truncates longer identifiers.
const CHANNEL_BYTES_MAX: usize = 63;

/// The only option that may be repeated.
pub(crate) const HEADER: &str = "header";
pub(crate) const OPTIONS: [&str; 10] = [
    "url",
    "timeout",
    "connections",
    "value-max",
    HEADER,
    "load",
    "store",
    "delete",
    "listen",
    "ca-file",
];
const POSTGRES_OPTIONS: [&str; 4] = ["load", "store", "delete", "listen"];
/// The headers that the server controls.
const RESERVED_HEADERS: [&str; 5] =
    ["Connection", "Content-Length", "Ringlane-Version", "Transfer-Encoding", "Upgrade"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginSettings {
    pub name: String,
    /// The time limit of one call.
    pub timeout_ms: u64,
    pub connections: usize,
    /// The size of the largest value that is loaded.
    pub value_bytes_max: usize,
    /// The certificate authorities that are trusted instead of the system's.
    pub ca_file: Option<PathBuf>,
    pub kind: OriginKind,
}

#[derive(Clone, PartialEq, Eq)]
pub enum OriginKind {
    /// The URL is a template, with placeholders only in its path and query.
    Http { url: String, headers: Vec<(String, String)> },
    /// `load`, `store` and `delete` are SQL statements, and `listen` is a channel.
    Postgres {
        url: String,
        load: String,
        store: Option<String>,
        delete: Option<String>,
        listen: Option<String>,
    },
}

impl fmt::Debug for OriginKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Http { .. } => "Http",
            Self::Postgres { .. } => "Postgres",
        };
        formatter.debug_struct(name).finish_non_exhaustive()
    }
}

impl OriginSettings {
    /// Reads `NAME OPTION VALUE ...`.
    pub(crate) fn parse(words: &[String]) -> Result<Self, String> {
        // If the name was left out, the first word may be a URL with a password.
        let (name, words) =
            words.split_first().filter(|(name, _)| check_name("origin", name).is_ok()).ok_or(
                "an origin needs a name of 1 to 64 ASCII letters, digits, hyphens and underscores",
            )?;
        Options::parse(words)
            .and_then(|options| options.settings(name))
            .map_err(|reason| format!("origin {name}: {reason}"))
    }
}

#[derive(Default)]
struct Options<'a> {
    values: BTreeMap<&'static str, &'a str>,
    headers: Vec<(String, String)>,
}

impl<'a> Options<'a> {
    fn parse(words: &'a [String]) -> Result<Self, String> {
        let mut options = Self::default();
        let mut place = "the name".to_owned();
        for pair in words.chunks(2) {
            // An unknown word may be the rest of a secret that lacks its quotes.
            let Some(option) = OPTIONS.into_iter().find(|it| it.eq_ignore_ascii_case(&pair[0]))
            else {
                return Err(format!(
                    "unknown option after {place}; the options are {}, and a value with spaces needs quotes",
                    OPTIONS.join(", ")
                ));
            };
            let value = pair.get(1).filter(|value| !value.trim().is_empty());
            let value = value.ok_or_else(|| format!("{option} needs a value"))?;
            if value.contains('\0') {
                return Err(format!("{option} contains a NUL character"));
            } else if option == HEADER {
                let number = options.headers.len() + 1;
                options
                    .headers
                    .push(parse_header(value).map_err(|fault| format!("header {number} {fault}"))?);
            } else if options.values.insert(option, value).is_some() {
                return Err(format!("{option} is given twice"));
            }
            place = format!("the value of {option}");
        }
        Ok(options)
    }

    fn get(&self, option: &str) -> Option<&'a str> {
        self.values.get(option).copied()
    }

    fn settings(self, name: &str) -> Result<OriginSettings, String> {
        let timeout_ms = parse_duration(self.get("timeout").unwrap_or("2s"))
            .ok()
            .filter(|ms| (1..=TIMEOUT_MS_MAX).contains(ms))
            .ok_or_else(|| {
                format!("timeout must be a duration from 1ms to {}s", TIMEOUT_MS_MAX / 1000)
            })?;
        let connections = str::parse(self.get("connections").unwrap_or("32"))
            .ok()
            .filter(|count| (1..=CONNECTIONS_MAX).contains(count))
            .ok_or_else(|| format!("connections must be a number from 1 to {CONNECTIONS_MAX}"))?;
        let value_bytes_max = parse_bytes(self.get("value-max").unwrap_or("16mb"))
            .filter(|bytes| (1..=VALUE_BYTES_MAX).contains(bytes))
            .ok_or_else(|| {
                format!("value-max must be a size from 1 to {}", format_bytes(VALUE_BYTES_MAX))
            })? as usize;
        let url = self.get("url").ok_or("url is required")?;
        if url.len() > LINE_BYTES_MAX {
            return Err(format!("url may have at most {LINE_BYTES_MAX} bytes"));
        }
        let ca_file = self.get("ca-file").map(PathBuf::from);
        if ca_file.is_some() && url.starts_with("http://") {
            return Err("ca-file needs a url that begins with https://".to_owned());
        }
        let kind = match url.split_once("://") {
            Some(("http" | "https", _)) => self.http(url)?,
            Some(("postgres" | "postgresql", _)) => self.postgres(url)?,
            Some(_) | None => {
                return Err("url must begin with http://, https://, postgres:// or postgresql://"
                    .to_owned());
            }
        };
        Ok(OriginSettings {
            name: name.to_owned(),
            timeout_ms,
            connections,
            value_bytes_max,
            ca_file,
            kind,
        })
    }

    fn http(self, url: &str) -> Result<OriginKind, String> {
        if let Some(option) = POSTGRES_OPTIONS.iter().find(|it| self.get(it).is_some()) {
            return Err(format!("{option} applies only to a PostgreSQL origin"));
        }
        if self.headers.len() > HEADERS_MAX {
            return Err(format!("there may be at most {HEADERS_MAX} headers"));
        }
        check_http_url(url)?;
        Ok(OriginKind::Http { url: url.to_owned(), headers: self.headers })
    }

    fn postgres(&self, url: &str) -> Result<OriginKind, String> {
        if !self.headers.is_empty() {
            return Err("headers apply only to an HTTP origin".to_owned());
        }
        if url.contains('{') && check_template(url).is_ok() {
            return Err(
                "a PostgreSQL url takes no placeholders; use $1 in the statements".to_owned()
            );
        }
        let [load, store, delete, listen] =
            POSTGRES_OPTIONS.map(|option| self.get(option).map(str::to_owned));
        if listen.as_ref().is_some_and(|channel| channel.len() > CHANNEL_BYTES_MAX) {
            return Err(format!("listen must name a channel of at most {CHANNEL_BYTES_MAX} bytes"));
        }
        let load = load.ok_or("load is required for a PostgreSQL origin")?;
        Ok(OriginKind::Postgres { url: url.to_owned(), load, store, delete, listen })
    }
}

/// Checks a URL template. Clients choose the keys, so a key must have no influence on the host or the port.
fn check_http_url(url: &str) -> Result<(), String> {
    let authority = url.split(['/', '?']).nth(2).unwrap_or_default();
    if authority.contains('@') {
        return Err("url cannot contain a user or password; use an Authorization header".to_owned());
    }
    if authority.contains('{') {
        return Err("url may have placeholders only in its path and query".to_owned());
    }
    if WebAddress::parse(&format!("http://{authority}")).is_none() {
        return Err("url has an invalid host or port".to_owned());
    }
    check_template(url).map_err(|reason| format!("in url, {reason}"))?;
    let is_allowed = |byte: &u8| byte.is_ascii_graphic() && !b"\"#<>\\^`}".contains(byte);
    let literals = expand_template(url, b"::::::::", |_, _| true).unwrap_or_default();
    if !literals.iter().all(is_allowed) {
        return Err("url must percent-encode spaces, control characters, non-ASCII characters and any of \"#<>\\^`}".to_owned());
    }
    Ok(())
}

pub(crate) const BAD_HEADER_NAME: &str =
    "has an invalid name: use ASCII letters, digits and hyphens";

/// Whether this is a token, as HTTP defines it.
pub(crate) fn is_header_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !name.is_empty() && name.bytes().all(is_allowed)
}

/// Reads `Name: value`. The error is the rest of a sentence about the header.
fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or("must have the form \"Name: value\"")?;
    if !is_header_name(name) {
        return Err(BAD_HEADER_NAME.to_owned());
    }
    if let Some(name) = RESERVED_HEADERS.iter().find(|it| it.eq_ignore_ascii_case(name)) {
        return Err(format!("is {name}, which the server controls"));
    }
    if !value.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~')) {
        return Err("has an invalid value: use printable ASCII characters on one line".to_owned());
    }
    if text.len() > LINE_BYTES_MAX {
        return Err(format!("is longer than {LINE_BYTES_MAX} bytes"));
    }
    Ok((name.to_owned(), value.trim().to_owned()))
}
