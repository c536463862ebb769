//! This module builds the configurations for TLS between nodes. Each has its own tickets, so a session never resumes
//! under stricter checks than it began with.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{AlwaysResolvesClientRawPublicKeys, ResolvesClientCert, Resumption};
use rustls::crypto::ring::Ticketer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoClientAuth, ResolvesServerCert};
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, Error, ServerConfig};

use super::raw_keys::{AnyKey, draw_key};
use super::tickets::Tickets;
use crate::{Certificates, provider};

/// Tickets are voided after this time, because resumed sessions would otherwise outlive an expired certificate forever.
const UNCHECKED_MAX: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub struct RawConfigs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

impl RawConfigs {
    pub fn new() -> Result<Self, Error> {
        let key = draw_key()?;
        let identity = AlwaysResolvesClientRawPublicKeys::new(Arc::clone(&key));
        Ok(Self {
            client: client(Arc::new(AnyKey), identity)?,
            server: server(Arc::new(AnyKey), AlwaysResolvesServerRawPublicKeys::new(key))?,
        })
    }

    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.client)
    }

    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }
}

/// The configurations for one version of a node's certificates. Those that check the peer exist only with a CA.
#[derive(Debug)]
pub struct CertificateConfigs {
    version: u64,
    until: Instant,
    client: Option<Arc<ClientConfig>>,
    checking_server: Option<Arc<ServerConfig>>,
    server: Arc<ServerConfig>,
}

impl CertificateConfigs {
    pub fn new(certificates: &Certificates) -> Result<Self, Error> {
        // It is read first, so that a concurrent reload outdates the result.
        let version = certificates.version();
        let client =
            |verifier| client(verifier, SingleCertAndKey::from(certificates.client_identity()));
        let server =
            |verifier| server(verifier, SingleCertAndKey::from(certificates.server_identity()));
        Ok(Self {
            version,
            until: Instant::now() + UNCHECKED_MAX,
            client: certificates.server_verifier().map(client).transpose()?,
            checking_server: certificates.client_verifier().map(server).transpose()?,
            server: server(Arc::new(NoClientAuth))?,
        })
    }

    pub fn are_current(&self, certificates: &Certificates) -> bool {
        self.version == certificates.version() && Instant::now() < self.until
    }

    pub fn client(&self) -> io::Result<Arc<ClientConfig>> {
        self.client.clone().ok_or_else(no_ca)
    }

    pub fn server(&self, checks_caller: bool) -> io::Result<Arc<ServerConfig>> {
        if checks_caller {
            self.checking_server.clone().ok_or_else(no_ca)
        } else {
            Ok(Arc::clone(&self.server))
        }
    }
}

pub fn no_ca() -> io::Error {
    let cause =
        "this node has no CA to check the certificates of other nodes: set tls-ca-cert-file";
    io::Error::other(Error::General(cause.to_owned()))
}

fn client(
    verifier: Arc<dyn ServerCertVerifier>,
    identity: impl ResolvesClientCert + 'static,
) -> Result<Arc<ClientConfig>, Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_cert_resolver(Arc::new(identity));
    config.enable_sni = false;
    config.resumption = Resumption::store(Arc::new(Tickets::default()));
    Ok(Arc::new(config))
}

fn server(
    verifier: Arc<dyn ClientCertVerifier>,
    identity: impl ResolvesServerCert + 'static,
) -> Result<Arc<ServerConfig>, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(identity));
    config.ticketer = Ticketer::new()?;
    Ok(Arc::new(config))
}
