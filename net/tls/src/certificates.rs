//! This module holds the server's certificates and the configurations made from them. A reload replaces all of them
//! or nothing. It does not affect open connections, and if it changes anything, it voids all session tickets.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{HandshakeKind, NamedGroup, ServerConfig, ServerConnection};

use crate::authorities::Authorities;
use crate::files::Identity;
use crate::provider::{Algorithms, with_p384, without_record_limit};
use crate::tickets::Tickets;
use crate::verify::{ClientCheck, ServerCheck};
use crate::x509::Fields;
use crate::{AuthClients, Connector, LoadError, TlsOptions, Trust, UserField};

/// What a port speaks inside TLS. Both kinds follow `tls-auth-clients`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Resp,
    /// The port offers `h2` and `http/1.1` by ALPN.
    Http,
}

/// When the certificates in use expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub server: SystemTime,
    pub client: Option<SystemTime>,
    /// The earliest time among the CAs.
    pub ca: Option<SystemTime>,
}

impl Expiry {
    pub fn earliest(&self) -> SystemTime {
        self.client.into_iter().chain(self.ca).fold(self.server, Ord::min)
    }
}

/// The certificates in use. All threads share one of these, and reloads replace its contents.
#[derive(Debug)]
pub struct Certificates {
    current: RwLock<Arc<Loaded>>,
    version: AtomicU64,
}

impl Certificates {
    /// Reads and checks the files.
    pub fn load(options: &TlsOptions) -> Result<Self, LoadError> {
        Ok(Self {
            current: RwLock::new(Arc::new(Loaded::read(options)?)),
            version: AtomicU64::new(0),
        })
    }

    /// Reads the files again, and returns whether anything changed.
    pub fn reload(&self, options: &TlsOptions) -> Result<bool, LoadError> {
        let loaded = Loaded::read(options)?;
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let has_changed = !current.is_same(&loaded);
        if has_changed {
            *current = Arc::new(loaded);
            self.version.fetch_add(1, Ordering::Release);
        }
        Ok(has_changed)
    }

    /// Counts the reloads that have changed something.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    pub fn expiry(&self) -> Expiry {
        let current = self.current();
        Expiry {
            server: current.server.expires_at,
            client: current.client.as_ref().map(|client| client.expires_at),
            ca: current.authorities.as_deref().and_then(Authorities::expires_at),
        }
    }

    pub fn server_identity(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.current().server.certified)
    }

    /// Returns the client certificate, or else the server's.
    pub fn client_identity(&self) -> Arc<CertifiedKey> {
        Arc::clone(self.current().client_identity())
    }

    /// Returns a verifier that requires a client certificate from the CA, or None if no CA is set.
    pub fn client_verifier(&self) -> Option<Arc<dyn ClientCertVerifier>> {
        Some(Arc::new(ClientCheck::new(self.current().authorities.as_ref()?, true)))
    }

    /// Returns a verifier that requires a server certificate from the CA for any name, or None if no CA is set.
    pub fn server_verifier(&self) -> Option<Arc<dyn ServerCertVerifier>> {
        Some(Arc::new(ServerCheck::AnyName(self.current().authorities.clone()?)))
    }

    /// Returns the connector for `tls-replication`. As in Redis, it accepts any certificate from the CA. If no CA is
    /// set, this reads the system's CAs, and the certificate must be valid for the host.
    pub fn replication_connector(&self) -> Result<Connector, LoadError> {
        let current = self.current();
        let check = match &current.authorities {
            Some(authorities) => ServerCheck::AnyName(Arc::clone(authorities)),
            None => Trust::System.load(None)?,
        };
        Ok(Connector::of(&current.algorithms, check, Some(Arc::clone(current.client_identity()))))
    }

    pub(crate) fn current(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A set of files that have been read and checked.
#[derive(Debug)]
pub(crate) struct Loaded {
    options: TlsOptions,
    algorithms: Algorithms,
    server: Identity,
    client: Option<Identity>,
    authorities: Option<Arc<Authorities>>,
    client_check: Arc<dyn ClientCertVerifier>,
    tickets: Arc<Tickets>,
}

impl Loaded {
    fn read(options: &TlsOptions) -> Result<Self, LoadError> {
        let algorithms = Algorithms::of(options)?;
        let mut server = read_identity("tls", &options.cert_file, &options.key_file)?
            .ok_or_else(|| LoadError::new("TLS needs tls-cert-file and tls-key-file"))?;
        let mut client =
            read_identity("tls-client", &options.client_cert_file, &options.client_key_file)?;
        let mut paths = vec![options.ca_cert_file.as_path(), &options.ca_cert_dir];
        paths.retain(|path| is_set(path));
        let authorities =
            if paths.is_empty() { None } else { Some(Arc::new(Authorities::read(&paths)?)) };
        if let Some(authorities) = &authorities {
            for identity in client.iter_mut().chain([&mut server]) {
                authorities.complete_chain(&mut identity.certified);
            }
        }
        let client_check: Arc<dyn ClientCertVerifier> = match (options.auth_clients, &authorities) {
            (AuthClients::No, _) => Arc::new(NoClientAuth),
            (AuthClients::Yes, Some(trusted)) => Arc::new(ClientCheck::new(trusted, true)),
            (AuthClients::Optional, Some(trusted)) => Arc::new(ClientCheck::new(trusted, false)),
            (AuthClients::Yes | AuthClients::Optional, None) => {
                return Err(LoadError::new(
                    "verifying client certificates needs tls-ca-cert-file or tls-ca-cert-dir; set one of them, or set \
                     tls-auth-clients to no",
                ));
            }
        };
        let (options, tickets) = (options.clone(), Arc::new(Tickets::new()));
        Ok(Self { options, algorithms, server, client, authorities, client_check, tickets })
    }

    /// Returns the configuration for a client that offers these key exchange groups. It takes a few allocations.
    pub(crate) fn server_config(
        &self,
        service: Service,
        groups: Option<&[NamedGroup]>,
    ) -> Arc<ServerConfig> {
        let mut provider = self.algorithms.provider.clone();
        if groups.is_some_and(|offered| {
            !provider.kx_groups.iter().any(|it| offered.contains(&it.name()))
        }) {
            provider = with_p384(provider);
        }
        let (provider, alpn_protocols) = match service {
            Service::Resp => (without_record_limit(provider), Vec::new()),
            Service::Http => {
                (provider, vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()])
            }
        };
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&self.algorithms.versions)
            .expect("each version has a cipher suite")
            .with_client_cert_verifier(Arc::clone(&self.client_check))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(
                &self.server.certified,
            ))));
        config.alpn_protocols = alpn_protocols;
        config.ignore_client_order = self.options.prefer_server_ciphers;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = usize::from(self.options.session_caching);
        if self.options.session_caching {
            config.ticketer = self.tickets.clone();
        }
        Arc::new(config)
    }

    /// Returns the user name in the certificate of a client whose handshake is complete.
    ///
    /// # Errors
    /// The client has resumed a session whose certificate has expired since. rustls would renew its ticket forever.
    pub(crate) fn identify(
        &self,
        client: &ServerConnection,
        now: UnixTime,
    ) -> Result<Option<Box<[u8]>>, rustls::Error> {
        let Some(chain @ [leaf, intermediates @ ..]) = client.peer_certificates() else {
            return Ok(None);
        };
        if client.handshake_kind() == Some(HandshakeKind::Resumed)
            && chain
                .iter()
                .any(|der| Fields::parse(der).and_then(|it| it.check_validity(now)).is_err())
        {
            // The client may have a new certificate, which it presents only if its ticket is refused.
            self.client_check
                .verify_client_cert(leaf, intermediates, now)
                .inspect_err(|_| self.tickets.void_all())?;
        }
        let field = Some(self.options.auth_clients_user).filter(|field| *field != UserField::Off);
        Ok(field.and_then(|field| Fields::parse(leaf).ok()?.user_name(field)))
    }

    fn client_identity(&self) -> &Arc<CertifiedKey> {
        &self.client.as_ref().unwrap_or(&self.server).certified
    }

    /// The keys need no comparison, because they match their certificates.
    fn is_same(&self, other: &Self) -> bool {
        self.options == other.options
            && self.server.certified.cert == other.server.certified.cert
            && self.client_identity().cert == other.client_identity().cert
            && self.authorities == other.authorities
    }
}

/// Reads the files of the two settings whose names begin with `prefix`.
fn read_identity(prefix: &str, cert: &Path, key: &Path) -> Result<Option<Identity>, LoadError> {
    match (is_set(cert), is_set(key)) {
        (true, true) => Identity::read(cert, key).map(Some),
        (true, false) => Err(LoadError::new(format!("{prefix}-cert-file needs {prefix}-key-file"))),
        (false, true) => Err(LoadError::new(format!("{prefix}-key-file needs {prefix}-cert-file"))),
        (false, false) => Ok(None),
    }
}

fn is_set(path: &Path) -> bool {
    !path.as_os_str().is_empty()
}
