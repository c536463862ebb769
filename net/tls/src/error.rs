//! This module words the failures of loading files and of connections.

use std::fmt;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

/// The end of a sentence about a certificate.
pub const VERSION_1: &str = "is an X.509 version 1 certificate, which is not supported; issue it again with an \
    extension such as subjectAltName";

/// One line that names a file or setting and says why it cannot be used. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadError(String);

impl LoadError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self(text.into().replace(char::is_control, " "))
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for LoadError {}

/// Says in one line why a handshake or connection failed. The text calls the peer "it".
pub fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => {
            &format!("its certificate {}", certificate_fault(error))
        }
        Error::NoCertificatesPresented => {
            "it presented no certificate, and one is required (tls-auth-clients)"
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
        // rustls does not export the type of these errors.
        CertificateError::Other(other) => match format!("{:?}", other.0).as_str() {
            "UnsupportedCertVersion" => VERSION_1,
            "CaUsedAsEndEntity" => {
                "is a CA certificate, which is accepted only if it is itself in the CA file"
            }
            cause => return format!("is invalid: {cause}"),
        },
        other => &format!("is invalid: {other}"),
    };
    text.to_owned()
}
