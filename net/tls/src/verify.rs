//! This module verifies the certificates of peers. rustls checks chains and names. As in OpenSSL, a certificate is
//! also trusted if it is itself in the CA file.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme, crypto,
};

use crate::authorities::Authorities;
use crate::error::unsupported_key;
use crate::provider::{provider, signature_algorithms};
use crate::trust::Role;
use crate::x509::Fields;

/// The limit on the names of CAs that a client is sent to help it choose a certificate. Above it, none are sent.
const HINT_BYTES_MAX: usize = 8 << 10;

/// The schemes of P-521, Ed448 and RSA-PSS keys, which ring lacks. A client that is not offered its key's scheme
/// presents no certificate, and the cause of its failure would stay unknown.
const REFUSED_SCHEMES: [u16; 5] = [0x0603, 0x0808, 0x0809, 0x080a, 0x080b];

/// Checks a client's certificate.
#[derive(Debug)]
pub struct ClientCheck {
    authorities: Arc<Authorities>,
    /// This is None if none of the trusted certificates is a CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    is_mandatory: bool,
}

impl ClientCheck {
    pub fn new(authorities: &Arc<Authorities>, is_mandatory: bool) -> Self {
        let builder = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(authorities.trusted_for(Role::Client).roots()),
            provider(),
        );
        Self { authorities: Arc::clone(authorities), chains: builder.build().ok(), is_mandatory }
    }
}

impl ClientCertVerifier for ClientCheck {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let hints = self.chains.as_ref().map_or_default(|chains| chains.root_hint_subjects());
        if hints.iter().map(|name| name.as_ref().len()).sum::<usize>() > HINT_BYTES_MAX {
            &[]
        } else {
            hints
        }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check_key_algorithm(leaf)?;
        let trusted = self.authorities.trusted_for(Role::Client);
        trusted.check_not_rejected(leaf, intermediates)?;
        if trusted.lists(leaf, now)? {
            return Ok(ClientCertVerified::assertion());
        }
        self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?.verify_client_cert(
            leaf,
            intermediates,
            now,
        )
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = signature_algorithms().supported_schemes();
        if self.is_mandatory {
            schemes.extend(REFUSED_SCHEMES.map(SignatureScheme::from));
        }
        schemes
    }
}

/// Checks a server's certificate. In every case, the server must prove that it has the certificate's key.
#[derive(Debug)]
pub enum ServerCheck {
    /// The certificate must be trusted, and valid for the server's name or for the alias.
    Named {
        authorities: Arc<Authorities>,
        alias: Option<ServerName<'static>>,
    },
    AnyName(Arc<Authorities>),
    Exactly(CertificateDer<'static>),
    Anyone,
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::Named { authorities, alias } => {
                verify_chain(authorities, leaf, intermediates, now)?;
                // rustls does not apply name constraints to the common name, so there must be none.
                let trusted = authorities.trusted_for(Role::Server);
                let is_listed = |it: &CertificateDer<'_>| trusted.lists(it, now) == Ok(true);
                let allows_common_name = is_listed(leaf)
                    || (trusted.are_private_and_unconstrained()
                        && intermediates.iter().all(is_listed));
                let verify = |name: &ServerName<'_>| verify_name(leaf, name, allows_common_name);
                if alias.as_ref().is_none_or(|alias| verify(alias).is_err()) {
                    verify(name)?;
                }
            }
            Self::AnyName(authorities) => verify_chain(authorities, leaf, intermediates, now)?,
            Self::Exactly(expected) if expected != leaf => {
                return Err(CertificateError::ApplicationVerificationFailure.into());
            }
            Self::Exactly(_) | Self::Anyone => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature_algorithms().supported_schemes()
    }
}

/// Names an unsupported key, which rustls would report only as a wrong signature.
fn check_key_algorithm(leaf: &CertificateDer<'_>) -> Result<(), CertificateError> {
    let Ok(algorithm) = Fields::parse(leaf).map(|it| it.key_algorithm()) else { return Ok(()) };
    let mut supported = signature_algorithms().all.iter().map(|it| it.public_key_alg_id());
    if supported.any(|it| *it == algorithm[..]) { Ok(()) } else { Err(unsupported_key(&algorithm)) }
}

fn verify_chain(
    authorities: &Authorities,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let trusted = authorities.trusted_for(Role::Server);
    trusted.check_not_rejected(leaf, intermediates)?;
    if trusted.lists(leaf, now)? {
        return Ok(());
    }
    let (leaf, algorithms) = (ParsedCertificate::try_from(leaf)?, signature_algorithms().all);
    verify_server_cert_signed_by_trust_anchor(
        &leaf,
        trusted.roots(),
        intermediates,
        now,
        algorithms,
    )
}

fn verify_name(
    leaf: &CertificateDer<'_>,
    name: &ServerName<'_>,
    allows_common_name: bool,
) -> Result<(), Error> {
    if allows_common_name
        && Fields::parse(leaf).is_ok_and(|it| it.has_only_common_name(&name.to_str()))
    {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(leaf)?, name)
}

/// Returns the fields of a version 1 certificate, from which rustls cannot take the key.
fn version_1(leaf: &CertificateDer<'_>) -> Option<Fields> {
    ParsedCertificate::try_from(leaf).err()?;
    Fields::parse(leaf).ok().filter(Fields::is_version_1)
}

fn verify_tls12(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(fields) = version_1(leaf) else {
        return crypto::verify_tls12_signature(message, leaf, signed, signature_algorithms());
    };
    let schemes =
        signature_algorithms().mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    schemes
        .flat_map(|(_, algorithms)| *algorithms)
        .any(|algorithm| {
            algorithm.verify_signature(fields.public_key(), message, signed.signature()).is_ok()
        })
        .then(HandshakeSignatureValid::assertion)
        .ok_or(CertificateError::BadSignature.into())
}

fn verify_tls13(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let Some(fields) = version_1(leaf) else {
        return crypto::verify_tls13_signature(message, leaf, signed, signature_algorithms());
    };
    let key = fields.public_key_info()?.into();
    crypto::verify_tls13_signature_with_raw_key(message, &key, signed, signature_algorithms())
}
