//! This module says why a connection to another region has failed, and what to do about it.

use std::io;

use ringlane_cluster_regions::ANSWER_BYTES_MAX;
use ringlane_tls::rustls::{self, AlertDescription, CertificateError};
use ringlane_tls::{LoadError, explain};

/// The most characters that are quoted from an error reply.
const QUOTE_MAX: usize = 200;

/// It is displayed as the rest of a sentence that begins with the region's address.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    #[error("has a host name that cannot be resolved")]
    Unresolved,
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    #[error("needs certificates that cannot be loaded: {0}")]
    Certificates(LoadError),
    #[error("failed in TLS: {}{}", explain(.0), hint(.0))]
    Tls(rustls::Error),
    #[error("did not complete a TLS handshake; check that this is its TLS port, or use redis://")]
    NotTls,
    #[error(
        "closed the connection without an answer; check that it is running, and whether it needs TLS"
    )]
    ClosedAtOnce,
    #[error("closed the connection")]
    Closed,
    #[error("accepted the connection, but did not answer in time")]
    Silent,
    #[error("does not answer as Ringlane does; check that this is its main port")]
    NotResp,
    #[error("sent an answer of more than {ANSWER_BYTES_MAX} bytes")]
    TooLarge,
    /// An error reply, already in our words.
    #[error("{0}")]
    Refused(String),
}

/// The beginnings of error replies, and what they mean for a link.
const REFUSALS: [(&str, &str); 6] = [
    ("NOAUTH", "requires a password; set region-password"),
    ("WRONGPASS", "refused the user or the password; check region-user and region-password"),
    (
        "NOPERM",
        "does not let this user pull; give it the ACL rules +region|pull %R~* for all databases",
    ),
    ("MOVED", "is a lane port; use the region's main port"),
    ("ERR unknown", "does not know regions; it is Redis, Valkey or an older Ringlane"),
    ("ERR this port requires TLS", "requires TLS; use an address that begins with rediss://"),
];

impl Failure {
    pub fn unresolved<E>(_: E) -> Self {
        Self::Unresolved
    }

    pub fn of_handshake(error: io::Error) -> Self {
        match error.downcast() {
            Ok(rustls::Error::InvalidMessage(_)) | Err(_) => Self::NotTls,
            Ok(error) => Self::Tls(error),
        }
    }

    pub fn of_login(error: io::Error) -> Self {
        error.downcast().map_or(Self::ClosedAtOnce, Self::Tls)
    }

    /// A server may quote the command that it refuses, so `password` is taken out of the text.
    pub fn of_reply(text: &[u8], password: &str) -> Self {
        let mut text = String::from_utf8_lossy(text).into_owned();
        if let Some((_, meaning)) = REFUSALS.iter().find(|(start, _)| text.starts_with(start)) {
            return Self::Refused((*meaning).to_owned());
        }
        if !password.is_empty() {
            text = text.replace(password, "(redacted)");
        }
        let quote: String = text.chars().filter(|it| !it.is_control()).take(QUOTE_MAX).collect();
        Self::Refused(format!("answered: {}", quote.trim_end_matches('.')))
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        error.downcast().map_or(Self::Closed, Self::Tls)
    }
}

fn hint(error: &rustls::Error) -> &'static str {
    match error {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "; name its CA in region-ca-cert-file",
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "; set tls-client-cert-file and tls-client-key-file"
        }
        _ => "",
    }
}
