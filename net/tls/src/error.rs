//! This module words the failures of loading files and of connections.

use std::sync::Arc;

use rustls::pki_types::alg_id;
use rustls::{
    AlertDescription, CertificateError, Error, InvalidMessage, OtherError, PeerIncompatible,
    PeerMisbehaved,
};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5912::{
    ECDSA_WITH_SHA_512, ID_EC_PUBLIC_KEY, ID_RSASSA_PSS, SHA_1_WITH_RSA_ENCRYPTION,
};
use x509_cert::der::{Decode, SliceReader};

/// The end of a sentence about a certificate.
pub const VERSION_1: &str = "is an X.509 version 1 certificate, which is not supported; issue it again with an \
    extension such as subjectAltName";

const SUPPORTED_KEYS: &str = "use ECDSA with P-256 or P-384, Ed25519, or plain RSA";

/// One line that names a file or setting and says why it cannot be used. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LoadError(String);

impl LoadError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into().replace(char::is_control, " "))
    }
}

/// Why one of our own checks has refused a certificate, as the end of a sentence about it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refusal(String);

/// Returns an error for which `explain` ends its sentence about the certificate with this text.
pub fn refusal(text: String) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Refusal(text))))
}

pub fn unsupported_key(algorithm: &[u8]) -> CertificateError {
    refusal(format!("has {}, which is not supported; {SUPPORTED_KEYS}", key_name(algorithm)))
}

/// Says in one line why a handshake or connection failed. The text calls the peer "it".
pub fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => {
            &format!("its certificate {}", certificate_fault(error))
        }
        Error::NoCertificatesPresented => {
            "it presented no certificate, and one is required (tls-auth-clients); if it has one, its key may be of an \
             unsupported type, such as Ed448 or RSA-PSS"
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "it does not speak TLS",
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "it requires a client certificate"
        }
        Error::AlertReceived(AlertDescription::UnknownCA) => {
            "it does not trust the CA of our certificate"
        }
        Error::AlertReceived(AlertDescription::CertificateExpired) => {
            "it refused our certificate as expired"
        }
        Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnsupportedCertificate,
        ) => "it refused our certificate",
        Error::AlertReceived(AlertDescription::HandshakeFailure) => {
            "it refused the handshake, and may require a client certificate or another cipher suite"
        }
        Error::AlertReceived(AlertDescription::ProtocolVersion)
        | Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired,
        ) => "it supports none of our TLS versions",
        Error::PeerIncompatible(PeerIncompatible::NoCipherSuitesInCommon) => {
            "it supports none of our cipher suites"
        }
        Error::PeerMisbehaved(PeerMisbehaved::ServerNameMustContainOneHostName) => {
            "the server name that it sent (SNI) is not a host name; configure it with a name without a port, or with none"
        }
        other => &other.to_string(),
    };
    text.replace(char::is_control, " ")
}

fn certificate_fault(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet"
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is not signed by a trusted CA"
        }
        CertificateError::NotValidForNameContext { expected, .. } => {
            &format!("is not valid for the name {}", expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "has an extended key usage that does not allow this use"
        }
        CertificateError::ApplicationVerificationFailure => {
            "differs from the one in the certificate file"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id, ..
        } => &format!(
            "or a CA in its chain is signed with {}",
            signature_fault(signature_algorithm_id)
        ),
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
            public_key_algorithm_id,
            ..
        } => &format!(
            "comes from a CA with {}, which is not supported; {SUPPORTED_KEYS}",
            key_name(public_key_algorithm_id)
        ),
        CertificateError::Other(other) if other.0.is::<Refusal>() => &other.0.to_string(),
        // rustls does not export the type of these errors.
        CertificateError::Other(other) => match format!("{:?}", other.0).as_str() {
            "UnsupportedCertVersion" => VERSION_1,
            "CaUsedAsEndEntity" => {
                "is a CA certificate (CA:TRUE), which is accepted only if it is itself in the CA file; issue it again \
                 with basicConstraints=CA:FALSE"
            }
            cause => return format!("is invalid: {cause}"),
        },
        other => &format!("is invalid: {other}"),
    };
    text.to_owned()
}

/// Names an unsupported signature algorithm, and says what to use instead.
fn signature_fault(algorithm: &[u8]) -> String {
    let (name, remedy) = match identifier(algorithm) {
        Some(ECDSA_WITH_SHA_512) => (
            "ECDSA and SHA-512".to_owned(),
            "sign it with SHA-256 or SHA-384 and a P-256 or P-384 key, not P-521",
        ),
        Some(ID_RSASSA_PSS) => (
            "RSA-PSS and a salt whose length differs from that of the hash, or with other unusual parameters".to_owned(),
            "sign it with `-sigopt rsa_pss_saltlen:digest`",
        ),
        Some(SHA_1_WITH_RSA_ENCRYPTION) => ("RSA and SHA-1".to_owned(), "sign it with SHA-256"),
        other => (name_of(other), "sign it with SHA-256 or SHA-384 and an ECDSA or RSA key"),
    };
    format!("{name}, which is not supported; {remedy}")
}

fn key_name(algorithm: &[u8]) -> String {
    match identifier(algorithm) {
        _ if *alg_id::ECDSA_P521 == *algorithm => "a P-521 key".to_owned(),
        _ if *alg_id::ED448 == *algorithm => "an Ed448 key".to_owned(),
        Some(ID_EC_PUBLIC_KEY) => "a key on an uncommon or unnamed curve".to_owned(),
        Some(ID_RSASSA_PSS) => "an RSA-PSS key".to_owned(),
        other => format!("a key for {}", name_of(other)),
    }
}

/// Returns the identifier with which an algorithm's description begins.
fn identifier(algorithm: &[u8]) -> Option<ObjectIdentifier> {
    ObjectIdentifier::decode(&mut SliceReader::new(algorithm).ok()?).ok()
}

fn name_of(identifier: Option<ObjectIdentifier>) -> String {
    identifier.map_or_else(|| "an unknown algorithm".to_owned(), |it| format!("the algorithm {it}"))
}
