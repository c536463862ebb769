//! This crate provides TLS for clients, for nodes and for outgoing connections. It is built on rustls.
//!
//! | file | contents |
//! |---|---|
//! | `options`, `provider` | the settings, and the versions and algorithms that they select |
//! | `files`, `x509` | reading PEM files, and the fields of a certificate |
//! | `ec_key`, `trust` | keys without their public part, and OpenSSL's trust settings |
//! | `authorities`, `verify` | the trusted CAs, and the checks of a peer's certificate |
//! | `certificates`, `tickets` | the server's configuration and its reloads, and session tickets |
//! | `handshakes` | the threads that accept connections at TLS ports |
//! | `cipher` | an established connection, without I/O |
//! | `outgoing` | the configuration of connections to other servers |
//! | `node` | TLS between the nodes of a cluster |
//! | `error`, `log` | the wording of failures, and rate-limited log lines |

mod authorities;
mod certificates;
mod cipher;
mod ec_key;
mod error;
mod files;
mod handshakes;
mod log;
pub mod node;
mod options;
mod outgoing;
mod provider;
#[cfg(test)]
mod tests;
mod tickets;
mod trust;
mod verify;
mod x509;

pub use certificates::{Certificates, Expiry, Service};
pub use cipher::{Cipher, Peer};
pub use error::{LoadError, explain};
pub use files::IdentityFiles;
pub use handshakes::{
    Accepted, FILES_WANTED, HandshakeCounts, Handshakes, Listening, TLS_REQUIRED, TlsStream,
    is_client_hello,
};
pub use log::log_tls_at_plain_port;
pub use options::{AuthClients, TlsOptions, UserField};
pub use outgoing::{Connector, Trust, client_config, server_verifier};
pub use provider::provider;
pub use rustls;
