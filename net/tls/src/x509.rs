//! This module reads the fields of a certificate. It verifies no signature.

use std::time::SystemTime;

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use x509_cert::Version;
use x509_cert::certificate::{CertificateInner, Profile, TbsCertificateInner};
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{self, Decode, Encode, Tag, Tagged};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, KeyUsage, SubjectAltName, SubjectKeyIdentifier,
};
use x509_cert::serial_number::SerialNumber;

use crate::UserField;

/// RFC 5280 allows serial numbers of 20 bytes, but CAs issue longer ones, and both OpenSSL and rustls accept them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct AnySerialNumber;

impl Profile for AnySerialNumber {
    fn check_serial_number(_: &SerialNumber<Self>) -> der::Result<()> {
        Ok(())
    }
}

pub struct Fields(TbsCertificateInner<AnySerialNumber>);

impl Fields {
    pub fn parse(der: &[u8]) -> Result<Self, CertificateError> {
        let certificate =
            CertificateInner::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        Ok(Self(certificate.tbs_certificate().clone()))
    }

    pub fn expires_at(&self) -> SystemTime {
        self.0.validity().not_after.to_system_time()
    }

    pub fn check_validity(&self, now: UnixTime) -> Result<(), CertificateError> {
        if now.as_secs() > self.0.validity().not_after.to_unix_duration().as_secs() {
            Err(CertificateError::Expired)
        } else if now.as_secs() < self.0.validity().not_before.to_unix_duration().as_secs() {
            Err(CertificateError::NotValidYet)
        } else {
            Ok(())
        }
    }

    /// Returns the end of a sentence about the certificate, if it is not valid at this time.
    pub fn validity_fault(&self, now: UnixTime) -> Option<String> {
        Some(match self.check_validity(now).err()? {
            CertificateError::Expired => format!("expired at {}", self.0.validity().not_after),
            _ => format!("is not valid before {}", self.0.validity().not_before),
        })
    }

    pub fn is_version_1(&self) -> bool {
        self.0.version() == Version::V1
    }

    /// Whether the certificate may issue others, by the rules of OpenSSL.
    pub fn is_ca(&self) -> bool {
        match self.0.get_extension::<BasicConstraints>() {
            Ok(Some((_, constraints))) => constraints.ca,
            Ok(None) if self.is_version_1() => self.0.subject() == self.0.issuer(),
            Ok(None) => {
                matches!(self.0.get_extension::<KeyUsage>(), Ok(Some((_, usage))) if usage.key_cert_sign())
            }
            Err(_) => false,
        }
    }

    /// Whether the other certificate names this one as its issuer.
    pub fn has_issued(&self, other: &Self) -> bool {
        let own = self.0.get_extension::<SubjectKeyIdentifier>().ok().flatten().map(|(_, it)| it.0);
        let named = other.0.get_extension::<AuthorityKeyIdentifier>().ok().flatten();
        let named = named.and_then(|(_, it)| it.key_identifier);
        self.0.subject() == other.0.issuer()
            && own.zip(named).is_none_or(|(own, named)| own == named)
    }

    /// The algorithm of the public key, in the form of rustls's `AlgorithmIdentifier`.
    pub fn key_algorithm(&self) -> Vec<u8> {
        let algorithm = &self.0.subject_public_key_info().algorithm;
        [algorithm.oid.to_der(), algorithm.parameters.to_der()]
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    pub fn public_key(&self) -> &[u8] {
        self.0.subject_public_key_info().subject_public_key.raw_bytes()
    }

    /// The public key with its algorithm, in DER.
    pub fn public_key_info(&self) -> Result<Vec<u8>, CertificateError> {
        self.0.subject_public_key_info().to_der().map_err(|_| CertificateError::BadEncoding)
    }

    /// Returns all bytes of the field, including zero bytes. A field that occurs more than once names nobody.
    pub fn user_name(&self, field: UserField) -> Option<Box<[u8]>> {
        match field {
            UserField::Off => None,
            UserField::CommonName => self.common_name().map(Box::from),
            UserField::Uri => {
                let (_, names) = self.0.get_extension::<SubjectAltName>().ok()??;
                only(names.0.iter().filter_map(|name| match name {
                    GeneralName::UniformResourceIdentifier(uri) => Some(uri.as_bytes().into()),
                    _ => None,
                }))
            }
        }
    }

    /// Whether the certificate has no alternative names, and has this host as its common name.
    pub fn has_only_common_name(&self, host: &str) -> bool {
        matches!(self.0.get_extension::<SubjectAltName>(), Ok(None))
            && self.common_name().is_some_and(|name| name.eq_ignore_ascii_case(host.as_bytes()))
    }

    fn common_name(&self) -> Option<&[u8]> {
        let attributes = self.0.subject().iter();
        let name = &only(attributes.filter(|attribute| attribute.oid == COMMON_NAME))?.value;
        // The bytes of a wide string could spell a name other than the one that the CA saw.
        matches!(
            name.tag(),
            Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::TeletexString
        )
        .then(|| name.value())
    }
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}
