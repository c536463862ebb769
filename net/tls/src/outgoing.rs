//! This module configures TLS for connections to other servers. Its functions read files.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection};

use crate::authorities::Authorities;
use crate::files::PemFile;
use crate::provider::{Algorithms, with_p384};
use crate::verify::ServerCheck;
use crate::{IdentityFiles, LoadError};

/// Which server certificates a client accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// Those that the system's CAs have issued for the host name.
    #[default]
    System,
    /// Those that the CAs in this file or directory have issued for the host name.
    Ca(PathBuf),
    /// Those that the CAs in this file or directory have issued for any name.
    CaForAnyName(PathBuf),
    /// Only the first certificate of this file, even if it has expired.
    Exactly(PathBuf),
    /// All of them. This protects only against passive eavesdropping.
    Anyone,
}

impl Trust {
    pub(crate) fn load(
        &self,
        alias: Option<ServerName<'static>>,
    ) -> Result<ServerCheck, LoadError> {
        Ok(match self {
            Self::System => {
                ServerCheck::Named { authorities: Authorities::system()?.into(), alias }
            }
            Self::Ca(path) => {
                ServerCheck::Named { authorities: Authorities::read(&[path])?.into(), alias }
            }
            Self::CaForAnyName(path) => ServerCheck::AnyName(Authorities::read(&[path])?.into()),
            Self::Exactly(path) => {
                ServerCheck::Exactly(PemFile::new("certificate", path).certificates()?.remove(0))
            }
            Self::Anyone => ServerCheck::Anyone,
        })
    }
}

/// Returns a configuration for TLS 1.2 and 1.3, without ALPN.
pub fn client_config(
    trust: &Trust,
    identity: Option<&IdentityFiles>,
) -> Result<ClientConfig, LoadError> {
    let identity = identity.map(IdentityFiles::load).transpose()?;
    Ok(configure(&Algorithms::default(), trust.load(None)?, identity))
}

/// Returns the verifier of `client_config`, for a caller that chooses its own algorithms.
pub fn server_verifier(trust: &Trust) -> Result<Arc<dyn ServerCertVerifier>, LoadError> {
    Ok(Arc::new(trust.load(None)?))
}

/// Begins connections to a server and to the other nodes of its cluster. Only its clones are equal to it.
#[derive(Clone, Debug)]
pub struct Connector {
    config: Arc<ClientConfig>,
    /// The name to send and verify in place of the host.
    sni: Option<ServerName<'static>>,
}

impl Connector {
    /// A certificate for `host` is accepted from every node, because a cluster names its nodes by their addresses,
    /// which certificates seldom hold. `sni` replaces the names of all nodes.
    pub fn new(
        trust: &Trust,
        identity: Option<&IdentityFiles>,
        host: &str,
        sni: Option<&str>,
    ) -> Result<Self, LoadError> {
        let name = server_name(sni.unwrap_or(host))?;
        let sni = sni.map(|_| name.clone());
        let identity = identity.map(IdentityFiles::load).transpose()?;
        Ok(Self { sni, ..Self::of(&Algorithms::default(), trust.load(Some(name))?, identity) })
    }

    /// Returns a connection whose handshake has yet to be done.
    pub fn begin(&self, host: &str) -> io::Result<ClientConnection> {
        let name =
            self.sni.clone().map_or_else(|| server_name(host), Ok).map_err(io::Error::other)?;
        ClientConnection::new(Arc::clone(&self.config), name).map_err(io::Error::other)
    }

    pub(crate) fn of(
        algorithms: &Algorithms,
        check: ServerCheck,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Self {
        Self { config: Arc::new(configure(algorithms, check, identity)), sni: None }
    }
}

impl PartialEq for Connector {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config)
    }
}

impl Eq for Connector {}

fn configure(
    algorithms: &Algorithms,
    check: ServerCheck,
    mut identity: Option<Arc<CertifiedKey>>,
) -> ClientConfig {
    if let ServerCheck::Named { authorities, .. } | ServerCheck::AnyName(authorities) = &check
        && let Some(identity) = &mut identity
    {
        authorities.complete_chain(identity);
    }
    let builder =
        ClientConfig::builder_with_provider(Arc::new(with_p384(algorithms.provider.clone())))
            .with_protocol_versions(&algorithms.versions)
            .expect("each version has a cipher suite")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(check));
    match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    }
}

/// As in URLs, an IPv6 address may be written in brackets.
fn server_name(host: &str) -> Result<ServerName<'static>, LoadError> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
        .map_err(|_| LoadError::new(format!("'{host}' is not a valid server name for TLS")))
}
