//! This module reads the trust settings that follow a certificate in OpenSSL's `TRUSTED CERTIFICATE` format:
//!
//! ```text
//! SEQUENCE { trusted SEQUENCE OF OID OPTIONAL, rejected [0] IMPLICIT SEQUENCE OF OID OPTIONAL, other fields }
//! ```

use rustls::pki_types::CertificateDer;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH,
};
use x509_cert::der::{self, AnyRef, Reader, SliceReader, Tag, TagNumber, Tagged};

/// The side of a connection that a peer's certificate identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

/// A certificate from a file, with the purposes for which it is trusted.
pub struct Entry {
    pub certificate: CertificateDer<'static>,
    /// None stands for all purposes.
    trusted: Option<Vec<ObjectIdentifier>>,
    rejected: Vec<ObjectIdentifier>,
}

impl Entry {
    /// Malformed bytes are kept whole, and then fail to parse as a certificate.
    pub fn of(block: CertificateDer<'static>) -> Self {
        Self::split(&block).unwrap_or(Self {
            certificate: block,
            trusted: None,
            rejected: Vec::new(),
        })
    }

    pub fn is_trusted_for(&self, role: Role) -> bool {
        let purpose = match role {
            Role::Client => ID_KP_CLIENT_AUTH,
            Role::Server => ID_KP_SERVER_AUTH,
        };
        let covers = |list: &[ObjectIdentifier]| {
            list.contains(&purpose) || list.contains(&ANY_EXTENDED_KEY_USAGE)
        };
        !covers(&self.rejected) && self.trusted.as_deref().is_none_or(covers)
    }

    fn split(block: &[u8]) -> der::Result<Self> {
        let mut reader = SliceReader::new(block)?;
        let certificate = reader.tlv_bytes()?.to_vec().into();
        let mut entry = Self { certificate, trusted: None, rejected: Vec::new() };
        let settings: Option<Vec<AnyRef<'_>>> = reader.decode()?;
        reader.finish()?;
        for field in settings.unwrap_or_default() {
            let purposes = || AnyRef::new(Tag::Sequence, field.value())?.decode_as();
            match field.tag() {
                Tag::Sequence => entry.trusted = Some(purposes()?),
                Tag::ContextSpecific { number: TagNumber(0), .. } => entry.rejected = purposes()?,
                _ => {}
            }
        }
        Ok(entry)
    }
}
