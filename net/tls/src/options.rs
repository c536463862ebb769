//! This module defines the `tls-*` settings as plain data.

use std::path::PathBuf;

/// The settings from which `Certificates` are loaded. An empty path or text means that the setting is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsOptions {
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
    /// The certificate for outgoing connections. It defaults to `cert_file`.
    pub client_cert_file: PathBuf,
    pub client_key_file: PathBuf,
    pub ca_cert_file: PathBuf,
    pub ca_cert_dir: PathBuf,
    pub auth_clients: AuthClients,
    pub auth_clients_user: UserField,
    /// Versions separated by spaces, such as `TLSv1.2 TLSv1.3`. Loading validates them.
    pub protocols: String,
    /// TLS 1.3 cipher suites separated by colons. Loading validates them.
    pub ciphersuites: String,
    pub prefer_server_ciphers: bool,
    /// Whether clients get tickets to resume their sessions.
    pub session_caching: bool,
}

impl Default for TlsOptions {
    fn default() -> Self {
        Self {
            cert_file: PathBuf::new(),
            key_file: PathBuf::new(),
            client_cert_file: PathBuf::new(),
            client_key_file: PathBuf::new(),
            ca_cert_file: PathBuf::new(),
            ca_cert_dir: PathBuf::new(),
            auth_clients: AuthClients::Yes,
            auth_clients_user: UserField::Off,
            protocols: String::new(),
            ciphersuites: String::new(),
            prefer_server_ciphers: false,
            session_caching: true,
        }
    }
}

/// Whether a client must present a certificate (`tls-auth-clients`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthClients {
    Yes,
    No,
    /// A client need not present a certificate, but one that it presents must be valid.
    Optional,
}

/// The field of a client certificate that names a user (`tls-auth-clients-user`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserField {
    Off,
    CommonName,
    Uri,
}
