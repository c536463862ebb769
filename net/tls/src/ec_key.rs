//! ring loads an elliptic-curve key only together with its public part, which a key file may leave out. This module
//! adds that part from the certificate. ring then checks that the two belong together.

use rustls::pki_types::PrivateKeyDer;
use x509_cert::der::asn1::{BitStringRef, ContextSpecific};
use x509_cert::der::{AnyRef, Decode, Encode, TagMode, TagNumber};

/// Returns the key with this public part, or None if it is no elliptic-curve key.
pub fn with_public_part(key: &PrivateKeyDer<'_>, public: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let fields = |der| Vec::<AnyRef<'_>>::from_der(der).ok();
    let sec1 = match key {
        PrivateKeyDer::Sec1(_) => key.secret_der(),
        // The fields are the version, the algorithm and the key (RFC 5208).
        PrivateKeyDer::Pkcs8(_) => fields(key.secret_der())?.get(2)?.value(),
        _ => return None,
    };
    // The fields are the version, the secret, and optionally the curve and the public part (RFC 5915).
    let fields = fields(sec1)?;
    let public = ContextSpecific {
        tag_number: TagNumber(1),
        tag_mode: TagMode::Explicit,
        value: BitStringRef::from_bytes(public).ok()?,
    };
    let public = public.to_der().ok()?;
    let whole = vec![*fields.first()?, *fields.get(1)?, AnyRef::from_der(&public).ok()?];
    Some(PrivateKeyDer::Sec1(whole.to_der().ok()?.into()))
}
