//! This module reads libpq's TLS parameters from a URL, since the driver knows only a few of them.

use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use ringlane_tls::{IdentityFiles, Trust};

const PARAMETERS: [&str; 4] = ["sslmode", "sslrootcert", "sslcert", "sslkey"];

/// When a connection uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    Never,
    /// If the server refuses a plain connection.
    Allowed,
    /// Unless the server does not offer it, or the attempt fails.
    Preferred,
    Required,
}

pub struct SslOptions {
    pub encryption: Encryption,
    pub trust: Trust,
    pub identity: Option<IdentityFiles>,
}

impl SslOptions {
    /// Returns the options, and the URL without them. Errors do not quote the URL, which may hold a secret.
    pub fn take(url: &str, ca_file: Option<&Path>) -> Result<(Self, String), &'static str> {
        let ([mode, root, cert, key], rest) = split(url)?;
        if root.is_some() && ca_file.is_some() {
            return Err("give either ca-file or sslrootcert, not both");
        }
        let is_system = root.as_deref() == Some("system");
        let ca = root.filter(|_| !is_system).map(PathBuf::from).or(ca_file.map(Path::to_owned));
        // Whoever names a CA expects it to be checked, which `prefer` does not guarantee.
        let default = if is_system || ca.is_some() { "verify-full" } else { "prefer" };
        let for_any_name = ca.clone().map_or(Trust::Anyone, Trust::CaForAnyName);
        let (encryption, trust) = match mode.as_deref().unwrap_or(default) {
            "verify-full" => (Encryption::Required, ca.map_or(Trust::System, Trust::Ca)),
            _ if is_system => return Err("sslrootcert=system needs sslmode=verify-full"),
            "verify-ca" if ca.is_none() => {
                return Err("sslmode=verify-ca needs ca-file or sslrootcert");
            }
            "verify-ca" | "require" => (Encryption::Required, for_any_name),
            "prefer" => (Encryption::Preferred, for_any_name),
            "allow" => (Encryption::Allowed, for_any_name),
            "disable" => (Encryption::Never, Trust::Anyone),
            _ => {
                return Err(
                    "sslmode must be disable, allow, prefer, require, verify-ca or verify-full",
                );
            }
        };
        if cert.is_some() != key.is_some() {
            return Err("sslcert and sslkey must be given together");
        }
        let identity =
            cert.zip(key).map(|(cert, key)| IdentityFiles { cert: cert.into(), key: key.into() });
        Ok((Self { encryption, trust, identity }, rest))
    }
}

/// Separates the values of `PARAMETERS` from the rest of the URL.
fn split(url: &str) -> Result<([Option<String>; 4], String), &'static str> {
    // As in the driver, a question mark before the first `@` belongs to the password.
    let (credentials, rest) = url.split_at(url.find('@').unwrap_or(0));
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    let decode = |text| {
        percent_decode_str(text).decode_utf8().map_err(|_| "the url has an invalid encoding")
    };
    let (mut values, mut others) = ([const { None }; 4], Vec::new());
    for pair in query.split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name)?;
        match PARAMETERS.iter().position(|known| *known == name) {
            Some(index) => values[index] = Some(decode(value)?.into_owned()),
            None => others.push(pair),
        }
    }
    Ok((values, format!("{credentials}{address}?{}", others.join("&"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_tls_parameters_are_taken_out() {
        let url = "postgres://u:a?b@db/x?port=1&ssl%6dode=require&sslrootcert=%2Fca&user=v";
        let (options, rest) = SslOptions::take(url, None).unwrap();
        assert_eq!(rest, "postgres://u:a?b@db/x?port=1&user=v");
        assert_eq!(
            (options.encryption, options.trust),
            (Encryption::Required, Trust::CaForAnyName("/ca".into()))
        );
    }
}
